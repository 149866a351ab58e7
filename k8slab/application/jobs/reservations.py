"""Reservations of nodes and GPU devices over time, for the built-in allocation functions."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cached_property
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import numpy as np

from k8slab import kernels
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.columns import NEVER
from k8slab.domain.models import POD_PHASES, PodPhase

if TYPE_CHECKING:
    from k8slab.application.jobs.active_job import ActiveJob
    from k8slab.application.jobs.allocation_capacity import Capacity
    from k8slab.kernels.jobs.capacity import Domains, FreeCapacity, PodNeeds

_SUCCEEDED: Final = POD_PHASES.index(PodPhase.SUCCEEDED)
_PAST_NS: Final = -1


class Room(NamedTuple):
    """Pods, int64[n], with the node of each, int64[n], and its units on the node's GPU devices, int64[n, D]."""

    pods: Ints
    nodes: Ints
    units: Ints

    def first(self, count: int) -> Room:
        """Return the part of the first pods."""
        return Room(self.pods[:count], self.nodes[:count], self.units[:count])


class Reservation(NamedTuple):
    """The room that a job holds from one time until just before another."""

    start_ns: int
    end_ns: int
    room: Room


class Demand(NamedTuple):
    """The pods, int64[n], that a job needs room for, and the topology domains of which they must share one."""

    pods: Ints
    domains: Domains

    @classmethod
    def of(cls, job: ActiveJob, size: int, capacity: Capacity) -> Demand:
        """Return the demand of a job that starts with this many pods."""
        parts = capacity._parts
        pods = parts.table.pods_of(job.number)
        pods = pods[parts.state.pod_alive[pods] & (parts.state.pod_phase[pods] < _SUCCEEDED)][:size]
        return cls.of_pods(job, pods, capacity)

    @classmethod
    def of_pods(cls, job: ActiveJob, pods: Ints, capacity: Capacity) -> Demand:
        """Return the demand of a job that starts with these pods."""
        parts = capacity._parts
        return cls(pods, parts.model.domains_by(parts.table.topology.item(job.number))[0])

    def found_room(self, needs: PodNeeds) -> Room:
        """Return the room that the last successful trial packing has found for the pods."""
        count = len(self.pods)
        return Room(self.pods, needs.trial_node[:count].copy(), needs.trial_units[:count].copy())


def held_room(pods: Ints, capacity: Capacity) -> Room:
    """Return the room of running pods."""
    return Room(pods, *capacity._parts.model.held(pods))


class Profile:
    """The reservations of all jobs in one call of an allocation function.

    As `Capacity._profile`, it confines the starts of the answer: the placement policy may choose any nodes that break
    no other reservation.

    running  : when each job that stays on its nodes is expected to end
    reserved : the reservations of the other jobs. The profile changes this mapping.
    """

    def __init__(
        self, capacity: Capacity, running: Mapping[ActiveJob, int], reserved: dict[ActiveJob, Reservation]
    ) -> None:
        self.reserved = reserved
        self._capacity = capacity
        self._running = running
        self._needs = capacity._parts.model.needs

    @cached_property
    def _events(self) -> Ints:
        """The table of `kernels.jobs.reservations`."""
        pods = [job.pod_rows for job in self._running]
        held = held_room(np.concatenate([np.zeros(0, dtype=np.int64), *pods]), self._capacity)
        spans = [(job.number, _PAST_NS, end_ns) for job, end_ns in self._running.items()]
        spans += [(job.number, item.start_ns, item.end_ns) for job, item in self.reserved.items()]
        rooms = [item.room for item in self.reserved.values()]
        counts = [*map(len, pods), *(len(room.pods) for room in rooms)]
        return _in_order(_events_of(spans, counts, Room(*map(np.concatenate, zip(held, *rooms, strict=True)))))

    def reserve(self, job: ActiveJob, reservation: Reservation) -> None:
        """Add a job's reservation, in place of its earlier one."""
        others = self._events[self._events[:, kernels.reservations.JOB] != job.number]
        span = (job.number, reservation.start_ns, reservation.end_ns)
        own = _events_of([span], [len(reservation.room.pods)], reservation.room)
        self._events = _in_order(np.concatenate([others, own]))
        self.reserved[job] = reservation

    def earliest(self, job: ActiveJob, demand: Demand, length_ns: int, before_ns: int = NEVER) -> Reservation | None:
        """Return the first interval that starts before `before_ns` and in which the other jobs leave room for a job."""
        capacity = self._capacity
        start_ns = kernels.reservations.earliest_start(
            capacity._free,
            self._needs,
            self._events,
            job.number,
            demand.pods,
            demand.domains,
            capacity._now_ns,
            before_ns,
            length_ns,
        )
        if start_ns == NEVER:
            return None
        return Reservation(start_ns, min(start_ns + length_ns, NEVER), demand.found_room(self._needs))

    def move_forward(self, job: ActiveJob) -> None:
        """Move a job's reservation to the earliest time at which there is room, if that is earlier."""
        reservation = self.reserved[job]
        demand = Demand.of_pods(job, reservation.room.pods, self._capacity)
        length_ns = NEVER if reservation.end_ns == NEVER else reservation.end_ns - reservation.start_ns
        if (earlier := self.earliest(job, demand, length_ns, reservation.start_ns)) is not None:
            self.reserve(job, earlier)

    def is_overbooked(self) -> bool:
        """Return whether any reservation has lost its room, as to a job that overruns or with a node that has gone."""
        devices = self._capacity._parts.model.device_count
        if any(item.room.units.shape[1] != devices for item in self.reserved.values()):
            return True
        capacity = self._capacity
        return bool(kernels.reservations.is_overbooked(capacity._free, self._needs, self._events, capacity._now_ns))

    def starts_now(self, job: ActiveJob, size: int) -> bool:
        """Return whether a job has a reservation for this many pods that begins now."""
        reservation = self.reserved.get(job)
        is_due = reservation is not None and reservation.start_ns == self._capacity._now_ns
        return is_due and len(self.reserved[job].room.pods) == size

    def free_for(self, job: ActiveJob) -> FreeCapacity:
        """Return what the other jobs leave free during a job's reservation."""
        reservation = self.reserved[job]
        return kernels.reservations.free_during(  # type: ignore[no-any-return]
            self._capacity._free, self._needs, self._events, job.number, reservation.start_ns, reservation.end_ns
        )


def nodes_mask(nodes: Ints, capacity: Capacity) -> Mask:
    """Return bool[N] for node rows."""
    mask = np.zeros(capacity._parts.state.node_count, dtype=np.bool_)
    mask[nodes] = True
    return mask


def nodes_with_labels(state: Any, labels: Mapping[str, str]) -> Mask:
    """Return bool[N]: the nodes that have all of these labels."""
    matches = np.ones(state.node_count, dtype=np.bool_)
    for key, value in labels.items():
        column = state.node_label(key)
        matches &= False if column is None else column.equals(value)
    return matches


def _events_of(spans: list[tuple[int, int, int]], counts: list[int], room: Room) -> Ints:
    """Return the takes and the returns of pods. A span is (job, start, end), and covers the next `counts` pods."""
    columns = kernels.reservations
    jobs, start_ns, end_ns = np.array(spans, dtype=np.int64).reshape(-1, 3).repeat(counts, axis=0).T
    events = np.empty((2, len(jobs), columns.UNITS + room.units.shape[1]), dtype=np.int64)
    events[:, :, columns.TIME] = start_ns, end_ns
    events[:, :, columns.SIGN] = (-1,), (1,)
    events[:, :, columns.JOB] = jobs
    events[:, :, columns.POD] = room.pods
    events[:, :, columns.NODE] = room.nodes
    events[:, :, columns.UNITS :] = room.units
    return events.reshape(-1, events.shape[2])


def _in_order(events: Ints) -> Ints:
    columns = kernels.reservations
    return events.take(np.lexsort((-events[:, columns.SIGN], events[:, columns.TIME])), axis=0)
