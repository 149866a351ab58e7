"""The pending workloads of one ClusterQueue. Source: pkg/cache/queue."""

from __future__ import annotations

from bisect import bisect_left, insort
from typing import NamedTuple

from k8slab.domain.kueue.quota import PodSet, Workload


class _Entry(NamedTuple):
    """A workload's sort key, the workload, and the sorted entries of all pending workloads of its shape."""

    negative_priority: int
    created_ns: int
    number: int
    workload: Workload
    shape: list[_Entry]


class PendingWorkloads:
    """Orders workloads by priority and creation time. Those of equal priority and pod sets have one shape.

    A shape that does not fit is parked as a whole until quota is released. Only the first workload of each shape is in
    `active`, so the cost of a release does not grow with the number of equal jobs.

    sticky : the workload that has preempted others. It is first unless it is parked
    """

    def __init__(self) -> None:
        self.active: list[_Entry] = []
        self.sticky: Workload | None = None
        self.entries: dict[Workload, _Entry] = {}
        self._shapes: dict[tuple[int, tuple[PodSet, ...]], list[_Entry]] = {}
        self._parked: dict[int, list[_Entry]] = {}

    def head(self) -> Workload:
        """Return the next workload to try. `active` must not be empty."""
        if self.sticky is not None and id(self.entries[self.sticky].shape) not in self._parked:
            return self.sticky
        return self.active[0].workload

    def add(self, workload: Workload) -> None:
        """Add a workload, which is parked if its shape is."""
        shape = self._shapes.setdefault((workload.priority, workload.pod_sets), [])
        entry = self.entries[workload] = _Entry(
            -workload.priority, workload.created_ns, workload.number, workload, shape
        )
        self._deactivate(shape)
        insort(shape, entry)
        self._activate(shape)

    def remove(self, workload: Workload) -> None:
        """Remove a pending workload."""
        entry = self.entries.pop(workload)
        self._deactivate(entry.shape)
        del entry.shape[bisect_left(entry.shape, entry[:3])]
        self._activate(entry.shape)
        if self.sticky is workload:
            self.sticky = None

    def park(self, workload: Workload) -> None:
        """Set aside all workloads of the shape of an active one."""
        shape = self.entries[workload].shape
        self._deactivate(shape)
        self._parked[id(shape)] = shape

    def park_first(self, count: int) -> None:
        """Set aside the first shapes, as after failed attempts. No sticky workload may be active."""
        for entry in self.active[:count]:
            entry.workload.resume, self._parked[id(entry.shape)] = (), entry.shape
        del self.active[:count]

    def flush(self) -> None:
        """Make all parked workloads active."""
        if self._parked:
            self.active += [shape[0] for shape in self._parked.values() if shape]
            self.active.sort()
            self._parked.clear()

    def _deactivate(self, shape: list[_Entry]) -> None:
        if shape and id(shape) not in self._parked:
            del self.active[0 if self.active[0] is shape[0] else bisect_left(self.active, shape[0][:3])]

    def _activate(self, shape: list[_Entry]) -> None:
        if shape and id(shape) not in self._parked:
            insort(self.active, shape[0])
