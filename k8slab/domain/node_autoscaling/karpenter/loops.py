"""Detect consolidations that Karpenter undoes again and again.

Karpenter plans where the pods of a node fit, but kube-scheduler places them. If it chooses otherwise, a pod can stay
pending and get a new node, which Karpenter then consolidates again. Upstream has no rule that ends this.
"""

from collections.abc import Collection
from typing import Final, NamedTuple

from k8slab.domain.instants import SECOND_NS

# The event for a launch that continues a loop.
LOOP_EVENT: Final = "ConsolidationLoop"
# A launch this soon after the start of a drain is taken to be caused by it.
UNDO_NS: Final = 120 * SECOND_NS
# This many undone consolidations in a row are a loop.
MIN_REPEATS: Final = 3


class _Consolidation(NamedTuple):
    """The last consolidation that moved a workload's pods.

    at_ns         : when it began to evict pods
    savings       : the cost per hour that it saves
    undone_before : how many consolidations in a row were undone before it
    is_undone     : whether a launch has undone it
    """

    at_ns: int
    savings: float
    undone_before: int
    is_undone: bool = False


class LoopDetector:
    """Follows the consolidations of each workload. Workloads are identified by number."""

    def __init__(self) -> None:
        self._last: dict[int, _Consolidation] = {}

    def consolidated(self, workloads: Collection[int], savings: float, now_ns: int) -> None:
        """Record that a consolidation which saves so much per hour starts to evict pods of these workloads."""
        for workload in workloads:
            last = self._last.get(workload)
            undone = last.undone_before + 1 if last is not None and last.is_undone else 0
            self._last[workload] = _Consolidation(now_ns, savings, undone)

    def interrupted(self, workloads: Collection[int]) -> None:
        """Record that pods of these workloads lose a spot node, so that their next launch undoes nothing."""
        for workload in workloads:
            self._last.pop(workload, None)

    def launched(self, workloads: Collection[int], price: float, now_ns: int) -> bool:
        """Record a launch for pods of these workloads, and return whether it continues a loop.

        A launch undoes a recent consolidation if the new node costs at least as much as the consolidation has saved.
        """
        is_loop = False
        for workload in workloads:
            last = self._last.get(workload)
            if last is None or last.is_undone or now_ns - last.at_ns > UNDO_NS or price < last.savings:
                continue
            self._last[workload] = last._replace(is_undone=True)
            is_loop |= last.undone_before + 1 >= MIN_REPEATS
        return is_loop
