"""The pending workloads of one ClusterQueue. Source: pkg/cache/queue."""

from bisect import bisect_left, insort
from typing import NamedTuple

from k8slab.domain.kueue.bounds import QuotaBound
from k8slab.domain.kueue.quota import PodSet, Queue, Workload


class Entry(NamedTuple):
    """A pending workload. The first three fields are its sort key, which is unique."""

    minus_priority: int
    queued_ns: int
    number: int
    workload: Workload


# A *shape* is the sorted list of the pending workloads that have the same priority and pod sets, and so fit or fail
# alike. Lists compare by their first items, so shapes are ordered as their first workloads are.
Shape = list[Entry]


class PendingWorkloads:
    """The pending workloads of one ClusterQueue, grouped into shapes and ordered by priority and then by `queued_ns`.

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
        # All shapes by priority and pod sets, including the shapes that have become empty.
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
            # The next attempt of the shape's first workload starts at the first flavor again.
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
        # A list of only the first entry sorts just before the whole shape.
        position = bisect_left(active, shape[:1])
        return position if position < len(active) and active[position] is shape else -1

    def _take_from_active(self, shape: Shape) -> bool:
        """Remove a shape from `active`, and return whether it was there."""
        position = self._position(shape)
        if position >= 0:
            del self.active[position]
        return position >= 0


def leading_failures(queue: Queue, shapes: list[Shape], is_fair: bool) -> int:
    """Count the first shapes of a queue whose first workloads surely fail in all flavors, even with preemption.

    This is much faster than `assign`, and may stop early.
    """
    available: dict[int, int] = {}
    for count, shape in enumerate(shapes):
        if not lacks_quota(shape[0].workload, available, is_fair):
            return count
    return len(shapes)


def lacks_quota(workload: Workload, available: dict[int, int], is_fair: bool) -> bool:
    """Return whether one of a workload's resource groups fits no flavor.

    `available` caches the available quota by slot, which is the index of a pair of flavor and resource.
    """
    for usage_by_flavor in workload.demand.usages:  # One item for each resource group.
        for usage in usage_by_flavor:
            is_short = False
            for slot, amount in usage:
                if slot not in available:
                    available[slot] = workload.queue.available(slot)
                if amount > available[slot] and amount and not _may_preempt_for(workload, slot, amount, is_fair):
                    is_short = True
                    break
            if not is_short:
                break  # The group may fit this flavor, so go on to the next group.
        else:
            return True  # Every flavor is short of quota for this group.
    return False


def _may_preempt_for(workload: Workload, slot: int, amount: int, is_fair: bool) -> bool:
    queue = workload.queue
    if not queue.preempts:
        return False
    # The search for victims ignores the number of pods, so it can succeed without freeing enough of them.
    return slot in queue.pod_slots or QuotaBound.of(queue, workload.priority, is_fair).may_fit(slot, amount)
