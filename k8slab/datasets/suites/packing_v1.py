"""The suite packing-v1: CPU and memory. It is released, so a change needs a new version in a new file."""

from typing import Final

import numpy as np

from k8slab.datasets.suites.families import Family, Nodes, OpenbShapes, Order, Pods
from k8slab.datasets.suites.suite import DOMINANT_ALLOCATION, Generator, Suite, generated_inputs

# The arguments are Nodes(number, GPUs, cores, GiB), Pods(weight, GPUs, cores, GiB) and Family(nodes, pods, load).
SMALL: Final = [Nodes(150, 0, 8, 32)]
LARGE: Final = [Nodes(60, 0, 32, 128)]
SIZES: Final = [Nodes(60, 0, 4, 16), Nodes(40, 0, 16, 64), Nodes(12, 0, 64, 256)]
RATIOS: Final = [Nodes(30, 0, 16, 32), Nodes(30, 0, 16, 64), Nodes(30, 0, 16, 128)]

NO_GPU: Final = (0,)
LITTLE: Final = Pods(4, NO_GPU, (0.25, 0.5, 1), (0.5, 1, 2, 4))
MEDIUM: Final = Pods(2, NO_GPU, (1, 2, 3), (4, 8, 12))
BIG: Final = Pods(0.5, NO_GPU, (6, 8, 12), (24, 32, 48))
GENERAL: Final = [LITTLE, MEDIUM, BIG]
CPU_HEAVY: Final = Pods(1, NO_GPU, (2, 3, 4), (1, 2, 4))
MEMORY_HEAVY: Final = Pods(1, NO_GPU, (0.5, 1), (10, 14, 18))
ANY_SMALL: Final = Pods(1, NO_GPU, np.arange(1, 41) / 10, np.arange(1, 17))
ANY_LARGE: Final = Pods(1, NO_GPU, np.arange(1, 21), np.arange(4, 81))

_TUNE: Final[dict[str, Generator]] = {
    "general": Family(LARGE, GENERAL),
    "any size on small nodes": Family(SMALL, [ANY_SMALL]),
    "powers of two in proportion": Family(LARGE, [Pods(1, NO_GPU, [n], [4 * n]) for n in (1, 2, 4, 8, 16)]),
    "CPU-heavy or memory-heavy": Family(SMALL, [CPU_HEAVY, MEMORY_HEAVY]),
    "mixed node sizes": Family(SIZES, GENERAL),
    "mixed memory per core": Family(RATIOS, [CPU_HEAVY, MEMORY_HEAVY, MEDIUM]),
    "smallest first": Family(LARGE, GENERAL, order=Order.SMALLEST_FIRST),
    "drift to memory-heavy pods": Family(LARGE, [CPU_HEAVY, MEMORY_HEAVY], order=Order.DRIFT),
    "rare whole nodes": Family(SMALL, [MEDIUM, Pods(0.1, NO_GPU, [8], [30])]),
    "ten nodes": Family([Nodes(10, 0, 16, 64)], GENERAL),
    "150 % load": Family(SIZES, [ANY_SMALL, BIG], 1.5),
    "100 openb nodes without GPUs": OpenbShapes(100, with_gpus=False),
}

_REPORT: Final[dict[str, Generator]] = {
    "any size on large nodes": Family(LARGE, [ANY_LARGE]),
    "pods near a third of a node": Family(SMALL, [Pods(1, NO_GPU, np.arange(20, 36) / 10, np.arange(8, 15))]),
    "pods above half a node": Family(LARGE, [Pods(1, NO_GPU, (17, 20, 24), (64, 80)), MEDIUM._replace(weight=5)]),
    "memory runs out first": Family(LARGE, [MEMORY_HEAVY, BIG]),
    "opposite shapes on large nodes": Family(
        LARGE, [Pods(1, NO_GPU, (8, 12), (4, 8)), Pods(1, NO_GPU, (1, 2), (32, 48))]
    ),
    "large pods fit only large nodes": Family(SIZES, [LITTLE, MEDIUM, Pods(0.1, NO_GPU, (24, 48), (96, 192))]),
    "any size, mixed memory per core": Family(RATIOS, [Pods(1, NO_GPU, np.arange(1, 9), np.arange(1, 41))]),
    "largest first": Family(SIZES, [ANY_SMALL, BIG], order=Order.LARGEST_FIRST),
    "drift to larger pods": Family(SIZES, GENERAL, order=Order.DRIFT),
    "bursts of equal pods": Family(RATIOS, [CPU_HEAVY, MEMORY_HEAVY, BIG], order=Order.BURSTS),
    "90 % load": Family(RATIOS, [ANY_SMALL, BIG], 0.9),
    "500 nodes": Family([Nodes(300, 0, 8, 32), Nodes(200, 0, 16, 128)], [MEDIUM, MEMORY_HEAVY, BIG]),
    "300 openb nodes without GPUs, 110 % load": OpenbShapes(300, 1.1, with_gpus=False),
}

SUITE: Final = Suite(
    "packing-v1",
    "compare",
    DOMINANT_ALLOCATION,
    higher_is_better=True,
    seeds=16,
    inputs=generated_inputs(_TUNE, _REPORT, order="given"),
)
