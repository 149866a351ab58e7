"""Reservations of nodes and GPU devices over time, for allocation functions.

A job's room is the nodes and GPU devices that its pods occupy. `Profile` keeps the reservations as a table of events,
each of which says when one pod takes or returns its resources. `kernels.jobs.reservations` describes the table and
searches it. D is the number of GPU devices per node.
"""

from collections.abc import Mapping
from itertools import repeat
from typing import Final, NamedTuple

import numpy as np

from k8slab import kernels
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.ports import StateReadPort
from k8slab.kernels.jobs.capacity import Domains, FreeCapacity, PodNeeds
lazy from k8slab.application.jobs.allocating.allocation_capacity import Capacity

# The end time of a running pod that does not stay. `charge_until` skips the pods with a negative end.
_PAST_NS: Final = -1


class Room(NamedTuple):
    """The place of a job's pods on the nodes.

    Attributes
    ----------
    pods : int64[n]
        The rows of the pods.
    nodes : int64[n]
        The row of each pod's node.
    units : int64[n, D]
        The units of each pod on its node's GPU devices.
    """

    pods: Ints
    nodes: Ints
    units: Ints

    def first(self, count: int) -> Room:
        """Return the room of the first `count` pods."""
        return self if count >= len(self.pods) else Room(self.pods[:count], self.nodes[:count], self.units[:count])


class Reservation(NamedTuple):
    """The room that a job holds from one time until just before another.

    Attributes
    ----------
    start_ns, end_ns : int
        The start of the reservation, and its exclusive end.
    room : Room
        The reserved room.
    """

    start_ns: int
    end_ns: int
    room: Room


class Demand(NamedTuple):
    """What a job needs room for. `Capacity.demand` returns it.

    Attributes
    ----------
    pods : int64[n]
        The rows of the pods.
    domains : tuple
        The topology domains, of which the pods must share one.
    """

    pods: Ints
    domains: Domains

    @classmethod
    def of_pods(cls, job: int, pods: Ints, capacity: Capacity) -> Demand:
        """Return the demand of a job that starts with these pods."""
        parts = capacity._parts
        return cls(pods, parts.model.domains_by(parts.table.topology.item(job))[0])

    def found_room(self, needs: PodNeeds) -> Room:
        """Return the room that the last successful trial packing has found for the pods."""
        count = len(self.pods)
        return Room(self.pods, needs.trial_node[:count].copy(), needs.trial_units[:count].copy())


class Staying(NamedTuple):
    """The effect of the jobs that stay on their nodes.

    free    : the capacity that these jobs leave free
    returns : the events at which these jobs return their room
    """

    free: FreeCapacity
    returns: Ints

    @classmethod
    def until(cls, end_ns: Mapping[int, int], capacity: Capacity) -> Staying:
        """Build the result for the running jobs in `end_ns`, which maps a job's number to its end."""
        room, job_of_pod, job_list = capacity._holdings
        pod_end_ns = np.fromiter(map(end_ns.get, job_list, repeat(_PAST_NS)), np.int64, len(job_of_pod))
        free = capacity._free.copy()
        # At most one event for each pod: UNITS fixed columns, followed by one column for each device.
        returns = np.empty((len(job_of_pod), kernels.reservations.UNITS + room.units.shape[1]), dtype=np.int64)
        count = kernels.reservations.charge_until(free, capacity._needs, *room, job_of_pod, pod_end_ns, returns)
        return cls(free, returns[:count])


class _Timeline(NamedTuple):
    """The free capacity before the first event, and the table of `kernels.jobs.reservations`."""

    free: FreeCapacity
    events: Ints


class Profile:
    """The reservations of all jobs in one call of an allocation function. Jobs are given by their numbers.

    Pass it to `Capacity.follow`, so that the jobs start in their reserved room.

    Parameters
    ----------
    capacity : Capacity
        The capacity of this call.
    running : mapping of int to int
        When each job that stays on its nodes is expected to end, in nanoseconds.
    reserved : dict of int to Reservation
        The reservations of the other jobs. The profile keeps this dict as `reserved`, and changes it.
    """

    def __init__(self, capacity: Capacity, running: Mapping[int, int], reserved: dict[int, Reservation]) -> None:
        self.reserved = reserved
        self._capacity = capacity
        self._running = running
        # The jobs whose reservations have changed since their events were written. The dict is an ordered set.
        self._outdated: dict[int, None] = {}
        self._needs = capacity._needs
        # `_current` builds the timeline when it is first needed, and updates it for the outdated jobs.
        self._timeline: _Timeline | None = None

    def reserve(self, job: int, reservation: Reservation) -> None:
        """Add a job's reservation, in place of its earlier one.

        Parameters
        ----------
        job : int
            The job's number.
        reservation : Reservation
            The reservation, such as a result of `earliest`.
        """
        # The table is not needed again after the last start of a call, so it is updated when it is read.
        self._outdated[job] = None
        self.reserved[job] = reservation

    def _current(self, ignored: int = -1) -> _Timeline:
        """Return the timeline, after updating the events of all outdated jobs except `ignored` (-1 for none).

        A search for one job skips the events of that job, so they need no update.
        """
        if self._timeline is None:
            free, returns = Staying.until(self._running, self._capacity)
            self._timeline = _Timeline(free, self._with_reservations(returns, -1, self.reserved))
            self._outdated.clear()
        if not self._outdated:
            return self._timeline
        for job in self._outdated.keys() - {ignored}:
            free, events = self._timeline
            self._timeline = _Timeline(free, self._with_reservations(events, job, {job: self.reserved[job]}))
            del self._outdated[job]
        return self._timeline

    def _with_reservations(self, events: Ints, dropped_job: int, reserved: Mapping[int, Reservation]) -> Ints:
        """Return the events without those of `dropped_job` (-1 for none), and with the events of `reserved`."""
        spans = [(job, item.start_ns, item.end_ns, len(item.room.pods)) for job, item in reserved.items()]
        # Join the rooms into one array each of pods, nodes and units. An empty room gives the arrays their shapes.
        rooms = [item.room for item in reserved.values()] or [self._capacity._holdings.room.first(0)]
        columns = map(np.concatenate, zip(*rooms, strict=True)) if len(rooms) > 1 else rooms[0]
        return kernels.reservations.with_reservations(  # type: ignore[no-any-return]
            events, dropped_job, np.array(spans, dtype=np.int64).reshape(-1, 4), *columns
        )

    def earliest(self, job: int, demand: Demand, length_ns: int, before_ns: int = NEVER) -> Reservation | None:
        """Return the first interval in which the other jobs leave room for a job. This reserves nothing.

        Parameters
        ----------
        job : int
            The job's number.
        demand : Demand
            Its pods.
        length_ns : int
            The length of the interval.
        before_ns : int, optional
            The interval must start before this time.

        Returns
        -------
        Reservation or None
            None if there is no such interval.
        """
        capacity = self._capacity
        free, events = self._current(job)
        start_ns = kernels.reservations.earliest_start(
            free, self._needs, events, job, demand.pods, demand.domains, capacity.now_ns, before_ns, length_ns
        )
        if start_ns == NEVER:
            return None
        return Reservation(start_ns, min(start_ns + length_ns, NEVER), demand.found_room(self._needs))

    def move_forward(self, job: int) -> None:
        """Move a job's reservation to the earliest time at which there is room, if that is earlier.

        Parameters
        ----------
        job : int
            The number of a job in `reserved`.
        """
        reservation = self.reserved[job]
        demand = Demand.of_pods(job, reservation.room.pods, self._capacity)
        length_ns = NEVER if reservation.end_ns == NEVER else reservation.end_ns - reservation.start_ns
        if (earlier := self.earliest(job, demand, length_ns, reservation.start_ns)) is not None:
            self.reserve(job, earlier)

    def is_overbooked(self, *, only_later: bool = False) -> bool:
        """Return whether any reservation has lost its room, for example because a job overruns or a node is gone.

        Parameters
        ----------
        only_later : bool, default False
            Ignore the reservations that begin now.

        Returns
        -------
        bool
        """
        if not self.reserved:
            return False
        devices = self._capacity._parts.model.device_count
        # A reservation is invalid if the number of devices per node has changed since it was made.
        if any(item.room.units.shape[1] != devices for item in self.reserved.values()):
            return True
        # With `only_later`, the check starts one nanosecond from now.
        from_ns = self._capacity.now_ns + only_later
        free, events = self._current()
        return bool(kernels.reservations.is_overbooked(free, self._needs, events, from_ns))

    def starts_now(self, job: int, size: int) -> bool:
        """Return whether a job has a reservation for this many pods that begins now."""
        reservation = self.reserved.get(job)
        is_due = reservation is not None and reservation.start_ns == self._capacity.now_ns
        return is_due and len(self.reserved[job].room.pods) == size

    def free_for(self, job: int) -> FreeCapacity:
        """Return what the other jobs leave free during a job's reservation."""
        reservation = self.reserved[job]
        free, events = self._current(job)
        return kernels.reservations.free_during(  # type: ignore[no-any-return]
            free, self._needs, events, job, reservation.start_ns, reservation.end_ns
        )


def nodes_with_labels(state: StateReadPort, labels: Mapping[str, str]) -> Mask:
    """Return bool[N]: the nodes that have all of these labels."""
    matches = np.ones(state.node_count, dtype=np.bool_)
    for key, value in labels.items():
        column = state.node_label(key)
        matches &= False if column is None else column.equals(value)
    return matches
