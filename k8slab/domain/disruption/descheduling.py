"""Descheduler strategies, which select pods to evict so that the scheduler can place them better.

Based on the plugins of sigs.k8s.io/descheduler. Nodes and pods are identified by integers. The amounts of a node
or pod are a sequence with one entry per resource.
"""

import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass

from k8slab.domain.cluster.columns import Taints, Tolerations
from k8slab.domain.cluster.taints import any_untolerated
from k8slab.errors import InputError

Amounts = Sequence[float]
# Called with (pod, node) to request an eviction; returns whether the pod is evicted.
Evict = Callable[[int, int], bool]


@dataclass(frozen=True)
class EvictablePod:
    """A pod that may be evicted. `qos` is 0 for BestEffort, 1 for Burstable and 2 for Guaranteed."""

    pod: int
    request: Amounts
    priority: int = 0
    qos: int = 1
    tolerations: Tolerations = ()
    prefers_to_stay: bool = False


@dataclass(frozen=True)
class NodeUsage:
    """A node's requested and allocatable resources, and its evictable pods."""

    node: int
    used: Amounts
    allocatable: Amounts
    pods: Sequence[EvictablePod] = ()
    schedulable: bool = True
    taints: Taints = ()

    def percent(self, resource: int) -> float:
        """Return the requested amount as a percentage of allocatable, or 0 if none is allocatable."""
        allocatable = self.allocatable[resource]
        # Keep upstream's order of operations: 100 * used / allocatable rounds differently.
        return self.used[resource] / allocatable * 100.0 if allocatable else 0.0

    def amount_at(self, resource: int, percent: float) -> int:
        """Return a percentage of the allocatable amount, truncated: 33% of 15 pods is 4."""
        return int(percent * 0.01 * self.allocatable[resource])


def eviction_order(pods: Iterable[EvictablePod]) -> list[EvictablePod]:
    """Sort pods by ascending priority, then by QoS class: BestEffort, Burstable, Guaranteed, then by preference."""
    return sorted(pods, key=lambda pod: (pod.priority, pod.qos, pod.prefers_to_stay))


def deviation_thresholds(nodes: Sequence[NodeUsage], low: Amounts, high: Amounts) -> tuple[list[float], list[float]]:
    """Return the thresholds mean - `low` and mean + `high`, clipped to [0, 100].

    The mean of a resource is taken over the nodes that have it.
    """
    shares = [[node.percent(r) for node in nodes if node.allocatable[r]] for r in range(len(low))]
    means = [sum(share) / max(len(share), 1) for share in shares]
    return (
        [min(max(mean - less, 0.0), 100.0) for mean, less in zip(means, low, strict=True)],
        [min(max(mean + more, 0.0), 100.0) for mean, more in zip(means, high, strict=True)],
    )


def _always_evict(pod: int, node: int) -> bool:
    return True


def low_node_utilization(
    nodes: Sequence[NodeUsage],
    thresholds: Amounts,
    targets: Amounts,
    number_of_nodes: int = 0,
    evict: Evict = _always_evict,
    max_per_node: int | None = None,
) -> list[tuple[int, int]]:
    """Evict pods from nodes above any target, while the nodes under all thresholds have capacity.

    thresholds, targets : percentage per resource
    evict               : called for one pod at a time; if it returns False, the next pod is tried
    max_per_node        : the most evictions from one node

    Returns the evicted (pod, node) pairs in order. Raises InputError if a threshold is above its target.
    """
    for low, high in zip(thresholds, targets, strict=True):
        if not 0 <= low <= high <= 100:
            settings = f"thresholds {list(thresholds)} and targets {list(targets)}"
            raise InputError(f"{settings}; expected 0 <= threshold <= target <= 100")
    resources = range(len(targets))
    under = [n for n in nodes if n.schedulable and all(n.percent(r) <= thresholds[r] for r in resources)]
    over = [n for n in nodes if any(n.percent(r) > targets[r] for r in resources)]
    if not under or len(under) <= number_of_nodes or len(under) == len(nodes) or not over:
        return []
    free = [sum(n.amount_at(r, targets[r]) - n.used[r] for n in under) for r in resources]
    return _evict_from_nodes(
        sorted(over, key=lambda n: -_total_usage(n)),
        under,
        free,
        lambda node, used: any(used[r] > node.amount_at(r, targets[r]) for r in resources),
        evict,
        max_per_node,
    )


def high_node_utilization(
    nodes: Sequence[NodeUsage], thresholds: Amounts, number_of_nodes: int = 0, evict: Evict = _always_evict
) -> list[tuple[int, int]]:
    """Empty the nodes at or under all thresholds, while other schedulable nodes have capacity.

    The least used node is emptied first. `evict` and the result are as in `low_node_utilization`.
    """
    resources = range(len(thresholds))
    under = [n for n in nodes if all(n.percent(r) <= thresholds[r] for r in resources)]
    underused_ids = {n.node for n in under}
    destinations = [n for n in nodes if n.node not in underused_ids and n.schedulable]
    if not under or len(under) <= number_of_nodes or len(under) == len(nodes) or not destinations:
        return []
    free = [sum(n.allocatable[r] - n.used[r] for n in destinations) for r in resources]
    return _evict_from_nodes(sorted(under, key=_total_usage), destinations, free, lambda node, used: True, evict)


def _total_usage(node: NodeUsage) -> float:
    return float(sum(node.used))


def _evict_from_nodes(
    nodes: Sequence[NodeUsage],
    destinations: Sequence[NodeUsage],
    free: list[float],
    should_continue: Callable[[NodeUsage, list[float]], bool],
    evict: Evict,
    max_per_node: int | None = None,
) -> list[tuple[int, int]]:
    """Evict pods from `nodes` while capacity remains. Skip pods that tolerate no destination's taints."""
    victims = []
    taints = {node.taints for node in destinations}
    for node in nodes:
        used = list(node.used)
        evicted = 0
        for pod in eviction_order(node.pods):
            if not should_continue(node, used) or min(free, default=0.0) <= 0 or evicted == max_per_node:
                break
            has_destination = any(_tolerates(pod.tolerations, node_taints) for node_taints in taints)
            if not has_destination or not evict(pod.pod, node.node):
                continue
            evicted += 1
            victims.append((pod.pod, node.node))
            for r, amount in enumerate(pod.request):
                used[r] -= amount
                free[r] -= amount
    return victims


def _tolerates(tolerations: Tolerations, taints: Taints) -> bool:
    # Upstream also rejects more taints than tolerations, even if one toleration covers them all.
    return len(taints) <= len(tolerations) and not any_untolerated(taints, tolerations)


def remove_duplicates(
    groups: Mapping[object, Mapping[int, Sequence[int]]], feasible_nodes: int
) -> list[tuple[int, int]]:
    """Return (pod, node) for each duplicate beyond ceil(group size / feasible nodes) on a node.

    groups : duplicate key (owners, namespace, images) -> node -> its pods, in arrival order
    """
    victims: list[tuple[int, int]] = []
    if feasible_nodes < 2:
        return victims
    for by_node in groups.values():
        count = sum(len(pods) for pods in by_node.values())
        limit = -(-count // feasible_nodes)
        for node, pods in by_node.items():
            victims += [(pod, node) for pod in pods[limit:]] if len(pods) > 1 else []
    return victims


def spread_evictions(domains: Sequence[Sequence[int]], max_skew: int) -> list[int]:
    """Return the pods to evict to bring the topology domains within `max_skew`.

    Each domain lists its pods with the preferred victims last. A move from the largest domain to the smallest
    takes at most half of the excess skew, and takes neither domain past the mean.
    """
    if max_skew < 1:
        raise InputError(f"max_skew={max_skew}; expected 1 or more")
    sizes = sorted((list(pods) for pods in domains), key=len)
    victims: list[int] = []
    if not sizes:
        return victims
    mean = sum(map(len, sizes)) / len(sizes)
    low, high = 0, len(sizes) - 1
    while low < high:
        if len(sizes[high]) <= mean:
            high -= 1  # Upstream goes on with the next domain without testing it against the mean.
        skew = len(sizes[high]) - len(sizes[low])
        if skew <= max_skew:
            low += 1
            continue
        above, below = math.ceil(len(sizes[high]) - mean), math.ceil(mean - len(sizes[low]))
        moving = min(above, below, math.ceil((skew - max_skew) / 2))
        if moving <= 0:
            low += 1
            continue
        moved = sizes[high][-moving:]
        del sizes[high][-moving:]
        sizes[low] += moved
        victims += moved
    return victims
