"""A fast estimate of where kube-scheduler's default profile puts the pods of a drain. See `packing` for the shapes.

It scores as LeastAllocated, BalancedAllocation and the default topology spread do, and leaves out preferred affinity,
soft taints and images. It only selects the drains that are worth simulating.
"""

from __future__ import annotations

from typing import Final, NamedTuple

import numpy as np

from k8slab.kernels._numba.jit import inlined_kernel, no_refcount_kernel
from k8slab.kernels.arrays import Floats, Ints
from k8slab.kernels.plans.packing import EFFORT, Model, Packing, admits, move, move_all, uniform

# Stands for the rounding of scores, and for the random choice among equal ones.
_NOISE: Final = 1.5
_SPREAD_WEIGHT: Final = 2
# The sum of maxSkew - 1 over the default constraints, by hostname and by zone.
_SPREAD_OFFSET: Final = 6


class Scoring(NamedTuple):
    """What the scores read besides the packing. W workloads, Z zones."""

    resources: Ints  # [2]  CPU and memory among the model's resources
    capacity: Floats  # [N, 2]
    zone_of: Ints  # [N]
    workload_of: Ints  # [P]
    workload_start: Ints  # [W + 1]  offsets into `replicas`
    replicas: Ints  # [P]  the pods by workload
    on_node: Ints  # [N]  scratch space, all 0
    in_zone: Ints  # [Z]  scratch space, all 0
    feasible: Ints  # [N]  scratch space


@no_refcount_kernel
def try_drains(model: Model, packing: Packing, scoring: Scoring, orders: Ints, misses: Ints) -> int:
    """Place the pods of the closed nodes in each of some orders. Return the number of orders in which a pod fails.

    All pods are on their home nodes before and afterward.

    orders : int64[T, P]  permutations of the pods
    misses : int64[P]     incremented for each pod that finds no node
    """
    failures = 0
    for trial in range(len(orders)):
        for pod in range(len(model.home)):
            if not packing.is_open[model.home[pod]]:
                move(model, packing, pod, -1)
        has_failed = False
        for pod in orders[trial]:
            if packing.node_of[pod] >= 0:
                continue
            _count_replicas(packing, scoring, pod, 1)
            node = _choose(model, packing, scoring, model.class_of[pod])
            _count_replicas(packing, scoring, pod, -1)
            if node >= 0:
                move(model, packing, pod, node)
            else:
                misses[pod] += 1
                has_failed = True
        failures += has_failed
    move_all(model, packing, model.home)
    return failures


@inlined_kernel
def _count_replicas(packing: Packing, scoring: Scoring, pod: int, sign: int) -> None:
    workload = scoring.workload_of[pod]
    for index in range(scoring.workload_start[workload], scoring.workload_start[workload + 1]):
        node = packing.node_of[scoring.replicas[index]]
        if node >= 0:
            scoring.on_node[node] += sign
            scoring.in_zone[scoring.zone_of[node]] += sign


@inlined_kernel
def _crowding(scoring: Scoring, node: int, host_weight: float, zone_weight: float) -> float:
    raw = scoring.on_node[node] * host_weight + scoring.in_zone[scoring.zone_of[node]] * zone_weight
    return float(int(raw + 0.5) + _SPREAD_OFFSET)


@no_refcount_kernel
def _choose(model: Model, packing: Packing, scoring: Scoring, pod_class: int) -> int:
    count = 0
    for node in range(len(packing.is_open)):
        if packing.is_open[node] and admits(model, packing, pod_class, node):
            scoring.feasible[count] = node
            count += 1
    packing.totals[EFFORT] += len(packing.is_open) + 2 * count
    host_weight = np.log(count + 2)
    zone_weight = np.log(len(scoring.in_zone) + 2)
    most = 0.0
    for node in scoring.feasible[:count]:
        most = max(most, _crowding(scoring, node, host_weight, zone_weight))
    best = -1
    best_score = -np.inf
    for node in scoring.feasible[:count]:
        cpu = _free_share(model, packing, scoring, pod_class, node, 0)
        memory = _free_share(model, packing, scoring, pod_class, node, 1)
        crowding = _crowding(scoring, node, host_weight, zone_weight) / most
        score = 100 * ((cpu + memory) / 2 - abs(cpu - memory) / 2 - _SPREAD_WEIGHT * crowding)
        if score + _NOISE > best_score:
            score += _NOISE * uniform(packing)
        if score > best_score:
            best = node
            best_score = score
    return best


@inlined_kernel
def _free_share(model: Model, packing: Packing, scoring: Scoring, pod_class: int, node: int, index: int) -> float:
    resource = scoring.resources[index]
    return float((packing.free[node, resource] - model.request[pod_class, resource]) / scoring.capacity[node, index])
