"""Similar node groups, and the division of a scale-up among them. Follows processors/nodegroupset."""

import heapq
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from k8slab.domain.cluster.pod_spec import HOSTNAME, ZONE
from k8slab.domain.cluster.resources import MEMORY
from k8slab.domain.node_autoscaling.cluster_autoscaler.limiter import GroupSize

# The labels that never make two groups differ.
IGNORED_LABELS: Final = frozenset({
    HOSTNAME, ZONE, "topology.kubernetes.io/region", "failure-domain.beta.kubernetes.io/zone",
    "failure-domain.beta.kubernetes.io/region", "beta.kubernetes.io/fluentd-ds-ready", "kops.k8s.io/instancegroup",
})  # fmt: skip
# The largest relative differences: of the memory capacity, and of any allocatable or free amount.
_MEMORY_TOLERANCE: Final = 0.015
_AVAILABLE_TOLERANCE: Final = 0.05


@dataclass(frozen=True)
class GroupNode:
    """The node that stands for a group. `free` is what DaemonSet pods leave of `allocatable`."""

    labels: Mapping[str, str]
    capacity: Mapping[str, int]
    allocatable: Mapping[str, int]
    free: Mapping[str, int]


def are_similar(first: GroupNode, second: GroupNode, ignored_labels: Collection[str]) -> bool:
    """Return whether two nodes have about the same resources, and the same labels apart from the ignored ones."""
    keys = {*first.labels, *second.labels}.difference(IGNORED_LABELS, ignored_labels)
    if any(first.labels.get(key) != second.labels.get(key) for key in keys):
        return False
    for name in {*first.capacity, *second.capacity}:
        if not _is_close(first.capacity, second.capacity, name, _MEMORY_TOLERANCE if name == MEMORY else 0.0):
            return False
    return all(
        _is_close(one, other, name, _AVAILABLE_TOLERANCE)
        for one, other in ((first.allocatable, second.allocatable), (first.free, second.free))
        for name in {*one, *other}
    )


def share_labels(first: GroupNode, second: GroupNode, keys: Collection[str]) -> bool:
    """Return whether both nodes have all of these labels, with equal values."""
    return all(key in first.labels and first.labels[key] == second.labels.get(key) for key in keys)


def balance(groups: Sequence[GroupSize], count: int) -> list[int]:
    """Give each of `count` nodes to the smallest group that is below its maximum. Return the increase of each group.

    A tie goes to the group that was smaller at first, and then to the earlier one.

    >>> balance([GroupSize(3, 9), GroupSize(1, 9), GroupSize(0, 1)], 4)
    [0, 3, 1]
    """
    added = [0] * len(groups)
    smallest = [(group.current, group.current, k) for k, group in enumerate(groups) if group.current < group.max]
    heapq.heapify(smallest)
    for _ in range(count):
        if not smallest:
            break
        size, initial, index = heapq.heappop(smallest)
        added[index] += 1
        if size + 1 < groups[index].max:
            heapq.heappush(smallest, (size + 1, initial, index))
    return added


def _is_close(first: Mapping[str, int], second: Mapping[str, int], name: str, tolerance: float) -> bool:
    smaller, larger = sorted((first.get(name, 0), second.get(name, 0)))
    return larger - smaller <= larger * tolerance
