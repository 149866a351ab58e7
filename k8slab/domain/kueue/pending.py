"""The pending workloads of one ClusterQueue. Source: pkg/cache/queue."""

from __future__ import annotations

from bisect import bisect_left, insort

from k8slab.domain.kueue.quota import PodSet, Queue, Workload

# The pending workloads of one shape, sorted, each after its sort key. Shapes compare as their first workloads do.
Shape = list[tuple[int, int, int, Workload]]


class PendingWorkloads:
    """Orders workloads by priority and creation time. Those of equal priority and pod sets have one shape.

    A shape that does not fit is parked as a whole until quota is released, so the cost of a release does not grow with
    the number of equal jobs. Each shape that is not empty is either in `active`, which is sorted, or in `parked`.

    sticky : the workload that has preempted others. It is first unless it is parked
    """

    def __init__(self, queue: Queue) -> None:
        self.queue = queue
        self.active: list[Shape] = []
        self.parked: list[Shape] = []
        self.sticky: Workload | None = None
        self._shape_of: dict[Workload, Shape] = {}
        self._shapes: dict[tuple[int, tuple[PodSet, ...]], Shape] = {}

    def head(self) -> Workload:
        """Return the next workload to try. `active` must not be empty."""
        if self.sticky is not None and self._position(self._shape_of[self.sticky]) >= 0:
            return self.sticky
        return self.active[0][0][3]

    def add(self, workload: Workload) -> None:
        """Add a workload, which is parked if its shape is."""
        shape = self._shape_of[workload] = self._shapes.setdefault((workload.priority, workload.pod_sets), [])
        is_active = not shape or self._deactivate(shape)
        insort(shape, (-workload.priority, workload.created_ns, workload.number, workload))
        if is_active:
            insort(self.active, shape)

    def remove(self, workload: Workload) -> None:
        """Remove a pending workload."""
        shape = self._shape_of.pop(workload)
        is_active = self._deactivate(shape)
        del shape[bisect_left(shape, (-workload.priority, workload.created_ns, workload.number))]
        if is_active and shape:
            insort(self.active, shape)
        elif not (is_active or shape):
            self.parked.remove(shape)
        if self.sticky is workload:
            self.sticky = None

    def park(self, workload: Workload) -> None:
        """Set aside all workloads of the shape of an active one."""
        self.parked.append(self.active.pop(self._position(self._shape_of[workload])))

    def park_first(self, count: int) -> None:
        """Set aside the first shapes, as after failed attempts. No sticky workload may be active."""
        for shape in self.active[:count]:
            shape[0][3].resume = ()
            self.parked.append(shape)
        del self.active[:count]

    def flush(self) -> None:
        """Make all parked workloads active."""
        self.parked += self.active
        self.parked.sort()
        self.active, self.parked = self.parked, []

    def _position(self, shape: Shape) -> int:
        """Return the position in `active` of a shape that is not empty, or -1."""
        active = self.active
        position = bisect_left(active, shape[:1]) if active and active[0] is not shape else 0
        return position if position < len(active) and active[position] is shape else -1

    def _deactivate(self, shape: Shape) -> bool:
        if (position := self._position(shape)) >= 0:
            del self.active[position]
        return position >= 0
