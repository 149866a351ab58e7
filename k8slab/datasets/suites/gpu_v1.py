"""The suite gpu-v1: GPU sharing. It is released, so a change needs a new version in a new file."""

from typing import Final

import numpy as np

from k8slab.datasets.suites.families import Family, Nodes, OpenbShapes, Order, Pods
from k8slab.datasets.suites.suite import Generator, Suite, generated_inputs

# The arguments are Nodes(number, GPUs, cores, GiB, model), Pods(weight, GPUs, cores, GiB, models) and
# Family(nodes, pods, load, order).
EIGHTS: Final = [Nodes(40, 8, 96, 768)]
FOURS: Final = [Nodes(60, 4, 48, 192)]
MIXED: Final = [Nodes(12, 8, 96, 768), Nodes(30, 2, 32, 128), Nodes(20, 4, 32, 256), Nodes(24, 1, 16, 64)]
RATIOS: Final = [Nodes(16, 8, 128, 1024), Nodes(16, 8, 48, 256), Nodes(16, 4, 96, 192)]
MODELS: Final = [Nodes(12, 8, 96, 768, "A"), Nodes(24, 4, 48, 384, "B"), Nodes(50, 2, 32, 128, "C")]

TENTHS: Final = np.arange(1, 10) / 10
ANY_SHARE: Final = np.arange(5, 96) / 100
QUARTERS: Final = (0.25, 0.5, 0.75)
WHOLE: Final = Pods(1, [1], cores=(4, 8, 12), gib=(16, 32, 48))
MULTI: Final = Pods(0.3, [2, 2, 4, 8], cores=(4, 8, 12), gib=(16, 32, 48))
GENERAL: Final = [Pods(1.5, TENTHS), WHOLE, MULTI]
NO_GPU: Final = Pods(1, [0], cores=(2, 8, 16), gib=(8, 32))

# `least-stranded` was tuned on these families.
_TUNE: Final[dict[str, Generator]] = {
    "sevenths among whole GPUs": Family(FOURS, [Pods(2, [0.142, 0.285, 0.428, 0.571]), WHOLE]),
    "tenths": Family(FOURS, [Pods(1, TENTHS)]),
    "any share": Family(EIGHTS, [Pods(1, ANY_SHARE)], 1.1),
    "shares near a third": Family(EIGHTS, [Pods(3, [0.26, 0.3, 0.34, 0.37, 0.41]), WHOLE]),
    "rare shares": Family(EIGHTS, [Pods(0.1, TENTHS), WHOLE]),
    "odd GPU counts": Family(EIGHTS, [Pods(1, [1, 2, 3, 5, 6, 7])]),
    "whole nodes among shares": Family(EIGHTS, [Pods(12, QUARTERS), Pods(1, [8], [10], [80])]),
    "rare whole nodes": Family(EIGHTS, [WHOLE, Pods(0.02, [8], [11], [90])]),
    "CPU runs out first": Family(FOURS, [Pods(1, [0.5, 1], (4, 8, 16, 24))]),
    "memory-heavy": Family(EIGHTS, [Pods(1, TENTHS, gib=(16, 64)), Pods(1, [1, 2], gib=(32, 96, 192))]),
    "CPU-heavy or memory-heavy": Family(EIGHTS, [Pods(1, [1], [18, 22], [16]), Pods(1, [1], [2], [150, 180])]),
    "pods without GPUs": Family(EIGHTS, [*GENERAL, NO_GPU]),
    "any CPU and memory": Family(FOURS, [Pods(1, [0.5, 1, 1, 2], np.arange(1, 19), np.arange(2, 75))]),
    "requests in proportion": Family(EIGHTS, [Pods(1, [n / 4], [3 * n], [24 * n]) for n in (1, 2, 4)]),
    "rare pods with much CPU": Family(EIGHTS, [*GENERAL, Pods(0.08, [1], [48, 64], [256])]),
    "mixed node sizes, whole GPUs": Family(MIXED[::-1], [WHOLE, MULTI], 1.1),
    "one GPU per node": Family([Nodes(200, 1, 8, 32)], [Pods(3, TENTHS), Pods(1, [1], (4, 8))]),
    "overlapping models": Family(MODELS, [Pods(1, [0.25, 0.5, 1], models=models) for models in ("A|B", "B|C", "B")]),
    "smallest first": Family(EIGHTS, GENERAL, order=Order.SMALLEST_FIRST),
    "smallest first, any share": Family(FOURS, [Pods(3, ANY_SHARE), WHOLE], order=Order.SMALLEST_FIRST),
    "largest first, mixed nodes": Family(MIXED, [*GENERAL, NO_GPU], 1.1, Order.LARGEST_FIRST),
    "drift to CPU-heavy pods": Family(FOURS, [Pods(1, [0.5, 1]), Pods(1, [0.5, 1], (12, 16))], order=Order.DRIFT),
    "bursts of equal pods": Family(EIGHTS, GENERAL, order=Order.BURSTS),
    "90 % load": Family(MIXED, [Pods(2, ANY_SHARE), WHOLE, MULTI], 0.9),
    "openb": OpenbShapes(),
}

_REPORT: Final[dict[str, Generator]] = {
    "small shares among whole GPUs": Family(EIGHTS, [Pods(3, [0.05, 0.1, 0.15, 0.2], [0.5, 1]), WHOLE]),
    "quarters": Family(EIGHTS, [Pods(1, QUARTERS)]),
    "large shares": Family(FOURS, [Pods(3, [0.55, 0.6, 0.7, 0.8]), Pods(1, [0.2, 0.3, 0.4])]),
    "tiny and large shares": Family(FOURS, [Pods(2, [0.03, 0.06], [0.25], [1]), Pods(1, [0.85, 0.9])]),
    "two shares": Family(FOURS, [Pods(1, [0.3, 0.45]), WHOLE], 1.2),
    "powers of two": Family(EIGHTS, [WHOLE, MULTI._replace(weight=1)]),
    "sixteen GPUs per node": Family([Nodes(20, 16, 192, 1536)], [*GENERAL, Pods(0.05, [16])]),
    "pairs and triples": Family(FOURS, [Pods(2, [2, 3]), Pods(1, [0.5, 1])], 1.1),
    "CPU-heavy": Family(EIGHTS, [Pods(1, QUARTERS, (2, 6, 12)), Pods(1, [1, 1, 2], (4, 12, 24))]),
    "memory runs out first": Family(FOURS, [Pods(1, [0.25, 0.5, 1], gib=(8, 32, 80))], 1.1),
    "nodes without GPUs": Family(
        [*FOURS, Nodes(30, 0, 64, 256)], [Pods(1, QUARTERS), WHOLE, NO_GPU._replace(weight=2)]
    ),
    "mixed node sizes": Family(MIXED, GENERAL),
    "mixed CPU per GPU": Family(RATIOS, [Pods(1, [0.5, 1, 2], (2, 4)), Pods(1, [1], (16, 20), (32, 64))]),
    "mixed memory per GPU": Family(RATIOS[::-1], [Pods(2, TENTHS), Pods(1, [1, 2], gib=(24, 64, 120))]),
    "four nodes": Family([Nodes(4, 8, 96, 768)], GENERAL),
    "ten small nodes": Family([Nodes(10, 2, 24, 96)], [Pods(2, QUARTERS), WHOLE]),
    "400 nodes": Family([Nodes(150, 8, 96, 768), Nodes(250, 2, 32, 128)], GENERAL),
    "some pods name a model": Family(MODELS, [*GENERAL, Pods(0.3, [1], models="A"), Pods(0.5, QUARTERS, models="C")]),
    "all pods name a model": Family(MODELS, [Pods(1, [0.3, 0.5, 1, 2], models=model) for model in "ABC"]),
    "one scarce model": Family([Nodes(4, 8, 96, 768, "B"), *FOURS], [*GENERAL[:2], Pods(0.1, [1, 4], models="B")]),
    "largest first": Family(EIGHTS, GENERAL, order=Order.LARGEST_FIRST),
    "drift to larger pods": Family(MIXED, GENERAL, order=Order.DRIFT),
    "drift to smaller pods": Family(EIGHTS, GENERAL[::-1], order=Order.DRIFT),
    "200 % load": Family(FOURS, [Pods(2, ANY_SHARE), WHOLE, Pods(0.2, [2, 4])], 2.0),
    "300 openb nodes, 130 % load": OpenbShapes(300, 1.3),
    # In each of these, many pods fit only some of the node types.
    "pods name a model on whose nodes half of them cannot fit": Family(
        [Nodes(4, 8, 96, 256, "A"), Nodes(32, 1, 8, 96, "B")],
        [Pods(1, [1], (4, 12), (13, 51)), Pods(0.4, [1], (4, 12), (13, 51), "B")],
    ),
    "half of the pods fit only the large nodes": Family(
        [Nodes(16, 4, 48, 384), Nodes(64, 1, 8, 96)], [Pods(1, [1], (3, 6, 9), (22, 45, 134))]
    ),
    "pods that strand GPUs fit only the large nodes, 130 % load": Family(
        [Nodes(8, 4, 48, 256), Nodes(32, 1, 16, 96)], [Pods(1, [1], (5.6, 5.6, 22.4), [8])], 1.3
    ),
    "pods without GPUs fit only the large nodes": Family(
        [Nodes(8, 8, 96, 512), Nodes(32, 2, 32, 128)],
        [Pods(2, [0.38, 0.75, 0.88], (1, 4), [6]), Pods(0.03, [2, 3], [2], (39, 78)), Pods(0.3, [0], [8], [155])],
        0.95,
    ),
}

SUITE: Final = Suite(
    "gpu-v1",
    "compare",
    "gpu_allocated_percent",
    higher_is_better=True,
    seeds=16,
    inputs=generated_inputs(_TUNE, _REPORT, order="given"),
)
