"""Generated clusters and workloads on which GPU policies are compared. Each family stresses another part of a score."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Sequence
from enum import Enum, auto
from typing import Final, NamedTuple

import numpy as np
import pandas as pd

import k8slab


class Nodes(NamedTuple):
    """Nodes of one type."""

    number: int
    gpus: int
    cores: int
    gib: int
    model: str = "A"


class Pods(NamedTuple):
    """Pods of one kind. Each draws one value from each sequence. Cores and GiB are multiplied by a request above 1 GPU.

    weight : the kind's relative number of pods
    models : the accepted GPU models, joined by "|"
    """

    weight: float
    gpus: Sequence[float]
    cores: Sequence[float] = (1, 2, 4)
    gib: Sequence[float] = (4, 8, 16)
    models: str | None = None


class Order(Enum):
    """The order in which pods arrive. A drift moves from the first kind of pods to the last, with overlap."""

    SHUFFLED = auto()
    SMALLEST_FIRST = auto()
    LARGEST_FIRST = auto()
    DRIFT = auto()
    BURSTS = auto()


class Family(NamedTuple):
    """A cluster and a distribution of workloads. `load` is the GPU demand as a share of the capacity."""

    nodes: Sequence[Nodes]
    pods: Sequence[Pods]
    load: float = 1.0
    order: Order = Order.SHUFFLED

    def cluster(self) -> k8slab.Cluster:
        """Return the nodes, type by type."""
        types = pd.DataFrame(self.nodes)
        nodes = types.loc[types.index.repeat(types["number"])].reset_index(drop=True)
        columns = {"cpu": nodes["cores"], "memory_bytes": nodes["gib"] * 2**30, "gpu": nodes["gpus"]}
        names = [f"n{row:04}" for row in nodes.index]
        return k8slab.Cluster.from_frame({"node": names, **columns, "label:gpu-model": nodes["model"]})

    def workload(self, seed: int) -> k8slab.Workload:
        """Draw pods until they reach the load, and return them in their order of arrival."""
        rng = np.random.default_rng(seed)
        demand = self.load * sum(nodes.number * nodes.gpus for nodes in self.nodes)
        gpus_per_round = sum(kind.weight * np.mean(kind.gpus) for kind in self.pods)
        rounds = 2 * demand / gpus_per_round
        kinds = [_draw(kind, int(rounds * kind.weight) + 1, rng) for kind in self.pods]
        pods = pd.concat(kinds, keys=range(len(kinds)), names=["kind", None]).reset_index("kind")
        pods = pods.sample(frac=1, random_state=rng, ignore_index=True)
        pods = pods[pods["gpu_milli"].cumsum() <= 1000 * demand]
        pods = pods.iloc[np.argsort(_arrival_times(pods, self.order, rng), kind="stable")]
        names = [f"p{row}" for row in range(len(pods))]
        return k8slab.Workload.from_frame(pods.drop(columns="kind").assign(pod=names))


def _draw(kind: Pods, count: int, rng: np.random.Generator) -> pd.DataFrame:
    gpus = rng.choice(kind.gpus, count)
    scale = np.maximum(gpus, 1)
    amounts = {
        "gpu_milli": 1000 * gpus,
        "cpu_milli": 1000 * scale * rng.choice(kind.cores, count),
        "memory_bytes": 2**30 * scale * rng.choice(kind.gib, count),
    }
    return pd.DataFrame(amounts).round().astype(np.int64).assign(**{"label:gpu-spec": kind.models})


def _arrival_times(pods: pd.DataFrame, order: Order, rng: np.random.Generator) -> np.ndarray:
    match order:
        case Order.SHUFFLED:
            return np.arange(len(pods))
        case Order.SMALLEST_FIRST:
            return pods["gpu_milli"].to_numpy()
        case Order.LARGEST_FIRST:
            return -pods["gpu_milli"].to_numpy()
        case Order.DRIFT:
            return pods["kind"].to_numpy() + rng.normal(0, 0.7, len(pods))
        case Order.BURSTS:
            by_size = pods.groupby("gpu_milli")
            burst = by_size.ngroup() * len(pods) + by_size.cumcount() // 20
            return rng.random(burst.max() + 1)[burst]


def set_aside(names: Iterable[str]) -> list[str]:
    """Return the half of the inputs that must not be used for tuning: those whose names have the lowest SHA-256."""
    ranked = sorted(names, key=lambda name: hashlib.sha256(name.encode()).digest())
    return ranked[: len(ranked) // 2]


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

FAMILIES: Final = {
    # Sizes of shares
    "small shares among whole GPUs": Family(EIGHTS, [Pods(3, [0.05, 0.1, 0.15, 0.2], [0.5, 1]), WHOLE]),
    "sevenths among whole GPUs": Family(FOURS, [Pods(2, [0.142, 0.285, 0.428, 0.571]), WHOLE]),
    "quarters": Family(EIGHTS, [Pods(1, QUARTERS)]),
    "tenths": Family(FOURS, [Pods(1, TENTHS)]),
    "any share": Family(EIGHTS, [Pods(1, ANY_SHARE)], 1.1),
    "large shares": Family(FOURS, [Pods(3, [0.55, 0.6, 0.7, 0.8]), Pods(1, [0.2, 0.3, 0.4])]),
    "shares near a third": Family(EIGHTS, [Pods(3, [0.26, 0.3, 0.34, 0.37, 0.41]), WHOLE]),
    "tiny and large shares": Family(FOURS, [Pods(2, [0.03, 0.06], [0.25], [1]), Pods(1, [0.85, 0.9])]),
    "rare shares": Family(EIGHTS, [Pods(0.1, TENTHS), WHOLE]),
    "two shares": Family(FOURS, [Pods(1, [0.3, 0.45]), WHOLE], 1.2),
    # Pods with several GPUs
    "powers of two": Family(EIGHTS, [WHOLE, MULTI._replace(weight=1)]),
    "odd GPU counts": Family(EIGHTS, [Pods(1, [1, 2, 3, 5, 6, 7])]),
    "whole nodes among shares": Family(EIGHTS, [Pods(12, QUARTERS), Pods(1, [8], [10], [80])]),
    "rare whole nodes": Family(EIGHTS, [WHOLE, Pods(0.02, [8], [11], [90])]),
    "sixteen GPUs per node": Family([Nodes(20, 16, 192, 1536)], [*GENERAL, Pods(0.05, [16])]),
    "pairs and triples": Family(FOURS, [Pods(2, [2, 3]), Pods(1, [0.5, 1])], 1.1),
    # CPU and memory
    "CPU-heavy": Family(EIGHTS, [Pods(1, QUARTERS, (2, 6, 12)), Pods(1, [1, 1, 2], (4, 12, 24))]),
    "CPU runs out first": Family(FOURS, [Pods(1, [0.5, 1], (4, 8, 16, 24))]),
    "memory-heavy": Family(EIGHTS, [Pods(1, TENTHS, gib=(16, 64)), Pods(1, [1, 2], gib=(32, 96, 192))]),
    "memory runs out first": Family(FOURS, [Pods(1, [0.25, 0.5, 1], gib=(8, 32, 80))], 1.1),
    "CPU-heavy or memory-heavy": Family(EIGHTS, [Pods(1, [1], [18, 22], [16]), Pods(1, [1], [2], [150, 180])]),
    "pods without GPUs": Family(EIGHTS, [*GENERAL, NO_GPU]),
    "nodes without GPUs": Family(
        [*FOURS, Nodes(30, 0, 64, 256)], [Pods(1, QUARTERS), WHOLE, NO_GPU._replace(weight=2)]
    ),
    "any CPU and memory": Family(FOURS, [Pods(1, [0.5, 1, 1, 2], np.arange(1, 19), np.arange(2, 75))]),
    "requests in proportion": Family(EIGHTS, [Pods(1, [n / 4], [3 * n], [24 * n]) for n in (1, 2, 4)]),
    "rare pods with much CPU": Family(EIGHTS, [*GENERAL, Pods(0.08, [1], [48, 64], [256])]),
    # Nodes
    "mixed node sizes": Family(MIXED, GENERAL),
    "mixed node sizes, whole GPUs": Family(MIXED[::-1], [WHOLE, MULTI], 1.1),
    "mixed CPU per GPU": Family(RATIOS, [Pods(1, [0.5, 1, 2], (2, 4)), Pods(1, [1], (16, 20), (32, 64))]),
    "mixed memory per GPU": Family(RATIOS[::-1], [Pods(2, TENTHS), Pods(1, [1, 2], gib=(24, 64, 120))]),
    "one GPU per node": Family([Nodes(200, 1, 8, 32)], [Pods(3, TENTHS), Pods(1, [1], (4, 8))]),
    "four nodes": Family([Nodes(4, 8, 96, 768)], GENERAL),
    "ten small nodes": Family([Nodes(10, 2, 24, 96)], [Pods(2, QUARTERS), WHOLE]),
    "400 nodes": Family([Nodes(150, 8, 96, 768), Nodes(250, 2, 32, 128)], GENERAL),
    # GPU models
    "some pods name a model": Family(MODELS, [*GENERAL, Pods(0.3, [1], models="A"), Pods(0.5, QUARTERS, models="C")]),
    "all pods name a model": Family(MODELS, [Pods(1, [0.3, 0.5, 1, 2], models=model) for model in "ABC"]),
    "overlapping models": Family(MODELS, [Pods(1, [0.25, 0.5, 1], models=models) for models in ("A|B", "B|C", "B")]),
    "one scarce model": Family([Nodes(4, 8, 96, 768, "B"), *FOURS], [*GENERAL[:2], Pods(0.1, [1, 4], models="B")]),
    # Order and load
    "smallest first": Family(EIGHTS, GENERAL, order=Order.SMALLEST_FIRST),
    "largest first": Family(EIGHTS, GENERAL, order=Order.LARGEST_FIRST),
    "smallest first, any share": Family(FOURS, [Pods(3, ANY_SHARE), WHOLE], order=Order.SMALLEST_FIRST),
    "largest first, mixed nodes": Family(MIXED, [*GENERAL, NO_GPU], 1.1, Order.LARGEST_FIRST),
    "drift to larger pods": Family(MIXED, GENERAL, order=Order.DRIFT),
    "drift to smaller pods": Family(EIGHTS, GENERAL[::-1], order=Order.DRIFT),
    "drift to CPU-heavy pods": Family(FOURS, [Pods(1, [0.5, 1]), Pods(1, [0.5, 1], (12, 16))], order=Order.DRIFT),
    "bursts of equal pods": Family(EIGHTS, GENERAL, order=Order.BURSTS),
    "90 % load": Family(MIXED, [Pods(2, ANY_SHARE), WHOLE, MULTI], 0.9),
    "200 % load": Family(FOURS, [Pods(2, ANY_SHARE), WHOLE, Pods(0.2, [2, 4])], 2.0),
}

# Inputs on which `least-stranded` is known to lose. In each, many pods fit only some of the node types.
LOSSES: Final = {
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
