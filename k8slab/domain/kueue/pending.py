"""The pending workloads of one ClusterQueue. Source: pkg/cache/queue."""

from __future__ import annotations

from bisect import bisect_left, insort
from typing import NamedTuple

from k8slab.domain.kueue.bounds import QuotaBound
from k8slab.domain.kueue.quota import PodSet, Queue, Workload


class Entry(NamedTuple):
    """A pending workload after its sort key, which is unique."""

    minus_priority: int
    queued_ns: int
    number: int
    workload: Workload


# The pending workloads of one shape, sorted. Shapes compare as their first workloads do.
Shape = list[Entry]


class PendingWorkloads:
    """Orders workloads by priority and then by `queued_ns`. Those of equal priority and pod sets have one shape.

    A shape that does not fit is parked as a whole until quota is released, so the cost of a release does not grow with
    the number of equal jobs. Each shape that is not empty is either in `active`, which is sorted, or in `parked`.

    sticky : the workload that has preempted others. It is first unless it is parked, so that no other workload of its
             queue takes the quota that it has freed
    """

    def __init__(self, queue: Queue) -> None:
        self.queue = queue
        self.active: list[Shape] = []
        self.parked: list[Shape] = []
        self.sticky: Workload | None = None
        self._shape_of: dict[Workload, Shape] = {}
        self._shapes: dict[tuple[int, tuple[PodSet, ...]], Shape] = {}

    def __contains__(self, workload: Workload) -> bool:
        return workload in self._shape_of

    def head(self) -> Workload:
        """Return the next workload to try. `active` must not be empty."""
        if self.sticky is not None and self._position(self._shape_of[self.sticky]) >= 0:
            return self.sticky
        return self.active[0][0].workload

    def add(self, workload: Workload) -> None:
        """Add a workload, which is parked if its shape is."""
        shape = self._shapes.setdefault((workload.priority, workload.pod_sets), [])
        self._shape_of[workload] = shape
        # The shape's position depends on its first workload, so it is taken out and inserted again.
        is_active = not shape or self._take_from_active(shape)
        insort(shape, Entry(-workload.priority, workload.queued_ns, workload.number, workload))
        if is_active:
            insort(self.active, shape)

    def remove(self, workload: Workload) -> None:
        """Remove a pending workload."""
        shape = self._shape_of.pop(workload)
        is_active = self._take_from_active(shape)
        del shape[bisect_left(shape, (-workload.priority, workload.queued_ns, workload.number))]
        if is_active and shape:
            insort(self.active, shape)
        elif not is_active and not shape:
            self.parked.remove(shape)
        if self.sticky is workload:
            self.sticky = None

    def park(self, workload: Workload) -> None:
        """Set aside all workloads of the shape of an active one."""
        position = self._position(self._shape_of[workload])
        self.parked.append(self.active.pop(position))

    def park_first(self, count: int) -> None:
        """Set aside the first shapes, as after failed attempts. No sticky workload may be active."""
        for shape in self.active[:count]:
            shape[0].workload.resume = ()
            self.parked.append(shape)
        del self.active[:count]

    def flush(self) -> None:
        """Make all parked workloads active."""
        self.active = sorted(self.parked + self.active)
        self.parked = []

    def _position(self, shape: Shape) -> int:
        """Return the position in `active` of a shape that is not empty, or -1."""
        active = self.active
        if active and active[0] is shape:
            return 0
        position = bisect_left(active, shape[:1])
        return position if position < len(active) and active[position] is shape else -1

    def _take_from_active(self, shape: Shape) -> bool:
        """Remove a shape from `active`, and return whether it was there."""
        position = self._position(shape)
        if position >= 0:
            del self.active[position]
        return position >= 0


def leading_failures(queue: Queue, shapes: list[Shape], is_fair: bool) -> int:
    """Count the first shapes of a queue for whose heads `assign` surely finds no room, victims or resume position.

    This is much faster than `assign`, and may stop early.
    """
    available: dict[int, int] = {}
    for count, shape in enumerate(shapes):
        if not lacks_quota(shape[0].workload, available, is_fair):
            return count
    return len(shapes)


def lacks_quota(workload: Workload, available: dict[int, int], is_fair: bool) -> bool:
    """Return whether one of a workload's resource groups fits no flavor. `available` caches the amounts by slot."""
    for options in workload.demand.usages:
        for usage in options:
            for slot, amount in usage:
                if slot not in available:
                    available[slot] = workload.queue.available(slot)
                if amount > available[slot] and amount and not _may_preempt_for(workload, slot, amount, is_fair):
                    break  # Try the next flavor.
            else:
                break  # The group may fit this flavor.
        else:
            return True
    return False


def _may_preempt_for(workload: Workload, slot: int, amount: int, is_fair: bool) -> bool:
    queue = workload.queue
    if not queue.preempts:
        return False
    # The search for victims ignores the number of pods, so it can succeed without freeing enough of them.
    return slot in queue.pod_slots or QuotaBound.of(queue, workload.priority, is_fair).may_fit(slot, amount)
