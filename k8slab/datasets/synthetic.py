"""Generate clusters and workloads of any size from a seed."""

from typing import Any, Final

import numpy as np
import numpy.typing as npt

from k8slab.datasets import _parts
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import Codes, Names
from k8slab.domain.cluster.overcommit import physical_size
from k8slab.domain.cluster.pod_spec import ZONE
from k8slab.domain.cluster.resources import CPU, MEMORY, PODS
from k8slab.errors import InputError
from k8slab.limits import NODES
from k8slab.limits import PODS as POD_LIMIT
from k8slab.validation import check_integer
lazy from k8slab.datasets.cluster import Cluster

GIB: Final = 2**30
SHAPES: Final = ((16_000, 128 * GIB, 110), (32_000, 128 * GIB, 110), (64_000, 256 * GIB, 250))
NAMESPACES: Final = 8

# Target allocation. Memory is lower than CPU because the node shapes differ in memory per core: with both at 80 %, some
# nodes would exhaust one resource early and leave pods unschedulable.
CPU_FILL: Final = 0.80
MEMORY_FILL: Final = 0.70
# Requests range from 1/4 to 7/4 of the mean. With ten pods per node, the largest is 14 % of an average node, so it
# fits in the 20 % that stay free even if all nodes are filled evenly. With fewer pods, the cap of LARGEST_SHARE of
# the largest node keeps this true.
SPAN: Final = (0.25, 1.75)
LARGEST_SHARE: Final = 1 / 7


def synthetic_cluster(nodes: int, zones: int, seed: int) -> dict[str, Any]:
    """Return the arguments of Cluster.of for Cluster.synthetic."""
    nodes, zones = check_integer(nodes, "nodes", 1), check_integer(zones, "zones", 1)
    seed = check_integer(seed, "seed", 0)
    NODES.check(nodes, "Cluster.synthetic")
    shape = np.arange(nodes) % len(SHAPES)
    rng = np.random.default_rng([seed, 1])
    rng.shuffle(shape)
    zone = _parts.freeze((np.arange(nodes) % min(zones, nodes)).astype(np.int32))
    names = tuple(f"zone-{number + 1}" for number in range(min(zones, nodes)))
    return {
        "names": Names(prefix="node-", count=nodes),
        "allocatable": _parts.freeze(np.ascontiguousarray(np.array(SHAPES, dtype=np.int64).T[:, shape])),
        "labels": {ZONE: Codes(zone, names)},
        "source": f"Cluster.synthetic({nodes}, zones={zones}, seed={seed})",
    }


def synthetic_workload(pods: int, classes: int, seed: int, cluster: Cluster | None) -> dict[str, Any]:
    """Return the arguments of Workload.of for Workload.synthetic."""
    pods = check_integer(pods, "pods", 1)
    POD_LIMIT.check(pods, "Workload.synthetic")
    classes, seed = min(check_integer(classes, "classes", 1), pods), check_integer(seed, "seed", 0)
    if cluster is not None and not hasattr(cluster, "new_state"):
        raise InputError(f"cluster has type {type(cluster).__name__}; expected a k8slab.Cluster, or None")
    rng = np.random.default_rng([seed, 2])
    demand, largest = _target_demand(cluster, pods) if cluster else _default_target_demand(pods)
    code = _zipf_classes(pods, classes, rng)
    requests = _class_requests(np.bincount(code, minlength=classes), demand, largest, rng)
    team = rng.integers(NAMESPACES, size=classes).astype(np.int32)
    sized = "" if cluster is None else f", sized for {len(cluster):,} nodes given"
    return {
        "names": Names(prefix="pod-", count=pods),
        "requests": _parts.freeze(requests[code]),
        "namespaces": Codes(_parts.freeze(team[code]), tuple(f"team-{n + 1}" for n in range(NAMESPACES))),
        "source": f"Workload.synthetic({pods}, classes={classes}, seed={seed}){sized}",
    }


def _zipf_classes(pods: int, classes: int, rng: np.random.Generator) -> Ints:
    """Return each pod's class, int64[P], shuffled: every class once, then with probability proportional to 1/rank."""
    chance = 1.0 / np.arange(1, classes + 1)
    edges = np.cumsum(chance / chance.sum())
    drawn = np.searchsorted(edges, rng.random(pods - classes), side="right").clip(max=classes - 1)
    code = np.concatenate([np.arange(classes), drawn])
    rng.shuffle(code)
    return code


def _class_requests(counts: Ints, demand: list[float], largest: list[int], rng: np.random.Generator) -> Ints:
    """Return distinct requests int64[C, 3] (cpu, memory, pods) that reach the target with `counts` pods per class."""
    pods, classes = int(counts.sum()), len(counts)
    columns, steps = [], []
    for r, units in enumerate((_CPU_STEPS, _MEMORY_STEPS)):
        mean = demand[r] / pods
        size = rng.uniform(*SPAN, size=classes)
        size = _cap_sizes(size * (demand[r] / float(counts @ size)), mean, largest[r] * LARGEST_SHARE)
        # Rounding changes the sum by at most 2 %, and 8 grid cells per class keep collisions rare.
        step = _step(units, mean * (SPAN[1] - SPAN[0]) / max(36.0, np.sqrt(8.0 * classes)))
        columns.append(np.maximum(np.rint(size / step).astype(np.int64), 1) * step)
        steps.append(step)
    requests = np.stack([*columns, np.ones(classes, dtype=np.int64)], axis=1)
    _make_distinct(requests, steps[1], rng)
    return requests


def _cap_sizes(size: npt.NDArray[np.float64], mean: float, limit: float) -> npt.NDArray[np.float64]:
    """Bring sizes under a limit by shrinking their spread around the mean, or else by scaling them all down."""
    maximum = float(size.max())
    if maximum <= limit:
        return size
    return mean + (size - mean) * ((limit - mean) / (maximum - mean)) if mean < limit else size * (limit / maximum)


def _target_demand(cluster: Cluster, pods: int) -> tuple[list[float], list[int]]:
    """Return the total cpu and memory to request, and the largest free amounts, over the schedulable nodes."""
    eligible = (cluster.states == 0) & np.array(
        [taints is None or all(t.effect == "PreferNoSchedule" for t in taints) for taints in cluster.taints.to_array()]
    )
    allocatable = physical_size(cluster)[:, eligible]
    free = np.maximum(allocatable - cluster.requested()[:, eligible], 0)
    if not allocatable.size:
        raise InputError(f"cannot size a workload for {cluster!r}: no node is ready, uncordoned and untainted")
    slots = int(free[cluster.schema.index(PODS)].sum())
    if slots < pods:
        raise InputError(f"{pods:,} pods do not fit {cluster!r}: its nodes allow {slots:,} more pods")
    demand, largest = [], []
    for resource, fill in ((CPU, CPU_FILL), (MEMORY, MEMORY_FILL)):
        r = cluster.schema.index(resource)
        total = float(allocatable[r].sum())
        demand.append(float(free[r].sum()) - (1.0 - fill) * total)
        largest.append(int(free[r].max()))
        if not total:
            raise InputError(f"cannot size pods for {cluster!r}: its nodes have no allocatable {resource}")
        if demand[-1] <= 0 or largest[-1] <= 0:
            raise InputError(f"cannot size pods for {cluster!r}: {fill:.0%} of its {resource} is already in use")
    cores, memory = (free[cluster.schema.index(name)] for name in (CPU, MEMORY))
    return _limit_memory_demand(demand, cores, memory), largest


def _default_target_demand(pods: int) -> tuple[list[float], list[int]]:
    """Return `_target_demand` of an empty synthetic cluster with one node per ten pods."""
    allocatable = synthetic_cluster(-(-pods // 10), zones=3, seed=0)["allocatable"][:2]
    totals = zip(map(float, allocatable.sum(axis=1)), (CPU_FILL, MEMORY_FILL), strict=True)
    demand = [total - (1.0 - fill) * total for total, fill in totals]
    return _limit_memory_demand(demand, *allocatable), allocatable.max(axis=1).tolist()


def _limit_memory_demand(demand: list[float], free_cpu: Ints, free_memory: Ints) -> list[float]:
    """Return the cpu and memory `demand`, with less memory if the free amounts per node require it."""
    demand, cores, memory = [*demand], free_cpu.astype(np.float64), free_memory.astype(np.float64)
    # On nodes with little memory per core, pods of the average shape would strand cores. Reduce the memory demand until
    # 99 % of the cores are usable.
    while np.minimum(cores, memory * (demand[0] / demand[1])).sum() < 0.99 * np.where(memory > 0, cores, 0.0).sum():
        demand[1] *= 0.95
    return demand


_CPU_STEPS: Final = (1, 2, 5, 10, 25, 50)
_MEMORY_STEPS: Final = tuple(2**power for power in range(10, 27))  # 1 KiB .. 64 MiB


def _step(steps: tuple[int, ...], coarsest: float) -> int:
    """Return the largest step that does not exceed `coarsest`, or else the smallest step."""
    return max((step for step in steps if step <= coarsest), default=steps[0])


def _make_distinct(requests: Ints, memory_step: int, rng: np.random.Generator) -> None:
    """Add a few memory steps to classes with equal requests until all are distinct."""
    while True:
        _, first = _parts.request_classes(requests)
        if len(first) == len(requests):
            return
        repeated = np.ones(len(requests), dtype=np.bool_)
        repeated[first] = False
        requests[repeated, 1] += memory_step * rng.integers(1, 4, size=int(repeated.sum()))
