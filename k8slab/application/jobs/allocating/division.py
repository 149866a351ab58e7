"""Divide the nodes among jobs in order of precedence, for allocation functions that suspend jobs.

A job's room is the nodes and GPU devices that its pods occupy, and a grant assigns room to a job in the plan. A running
bidder is undecided until it has asked for a grant, or an earlier bidder has displaced it. Nothing here changes the
cluster.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Final, NamedTuple

from k8slab import kernels
from k8slab.application.jobs.allocating.reservations import Demand, Profile, Reservation, Room, Staying
from k8slab.domain.arrays import Mask
from k8slab.domain.cluster.columns import NEVER
from k8slab.kernels.jobs.capacity import FreeCapacity, PodNeeds
lazy from k8slab.application.jobs.active_job import ActiveJob
lazy from k8slab.application.jobs.allocating.allocation_capacity import Capacity

# The signs with which a room is added to a free capacity.
_RELEASE: Final = 1
_CHARGE: Final = -1


class _Restriction(NamedTuple):
    """The needs of pods that are restricted to some nodes.

    allowed : bool[N]  the nodes that the pods may use, or None for all nodes
    avoided : bool[N]  the nodes that the pods must not use, or None
    needs   : the pods' needs under both restrictions
    """

    allowed: Mask | None
    avoided: Mask | None
    needs: PodNeeds


class Division:
    """Grants jobs room on the nodes, one after the other.

    A running job stays on its nodes unless an earlier grant has taken them. Another job gets idle room if there is any,
    and otherwise the room of the running jobs that come last.

    Parameters
    ----------
    capacity : Capacity
        The capacity of this call.
    bidders : iterable of ActiveJob
        The jobs that will ask for room, in order.
    kept : mapping of int to int, optional
        The numbers of the running jobs that keep their room in any case, and until when in nanoseconds.

    Attributes
    ----------
    rooms : dict of int to Room
        The room of each job that has got a grant, by the job's number.
    """

    def __init__(self, capacity: Capacity, bidders: Iterable[ActiveJob], kept: Mapping[int, int] | None = None) -> None:
        self.rooms: dict[int, Room] = {}
        self._capacity = capacity
        self._needs = capacity._needs
        self._kept = kept or {}
        self._sizes = capacity.sizes
        # By job number, where each running bidder runs now. `_undecided` keeps the bidders' order, so `popitem`
        # displaces the last bidder.
        self._held = {job.number: capacity.room_of(job) for job in bidders if job.number in self._sizes}
        self._undecided = dict(self._held)
        # The jobs whose room is not where they run.
        self._moved: set[int] = set()
        # `_ungranted` is the room that no job has been granted. `_idle` is the part on which no undecided job runs.
        self._ungranted = Staying.until(kept, capacity).free if kept else capacity._free.copy()
        self._idle = self._ungranted.copy()
        for room in self._undecided.values():
            self._add(self._idle, room, _CHARGE)
        # The last result of `_needs_within`.
        self._restriction = _Restriction(None, None, self._needs)

    def grant(
        self,
        job: ActiveJob,
        size: int,
        allowed: Mask | None = None,
        avoided: Mask | None = None,
        accepts: Callable[[Room], bool] | None = None,
        demand: Demand | None = None,
    ) -> bool:
        """Give a job room for a number of pods, in place of its earlier grant.

        Parameters
        ----------
        job : ActiveJob
            One of the bidders or of the kept jobs.
        size : int
            The number of pods.
        allowed : bool[N], optional
            The nodes that the job may use.
        avoided : bool[N], optional
            Nodes that the job leaves, or does not take, if there is idle room elsewhere.
        accepts : callable, optional
            Takes the `Room` that was found, and returns whether the job wants it.
        demand : Demand, optional
            The job's demand at this size, if the caller has it already.

        Returns
        -------
        bool
            False if there is no room. The job then keeps its earlier grant.
        """
        number = job.number

        # An undecided job that can stay as it is keeps its room. Otherwise its room becomes idle.
        held = self._undecided.pop(number, None)
        if held is not None:
            if accepts is None and self._may_stay(held, size, allowed, avoided):  # as most jobs do
                self._add(self._ungranted, held, _CHARGE)
                self.rooms[number] = held
                return True
            self._add(self._idle, held, _RELEASE)

        # The job may reuse the room of its earlier grant, so release that room for the search.
        earlier = self.rooms.get(number) or (self._held_room(job) if number in self._kept else None)
        if earlier is not None:
            self._add_grant(earlier, _RELEASE)

        current = self._own_room(job, size, allowed)
        if current is not None and (avoided is None or not any(avoided[current.nodes].tolist())):
            room: Room | None = current
        else:
            room = self._best_room(demand or self._capacity.demand(job, size), current, allowed, avoided)

        if room is None or (accepts is not None and not accepts(room)):
            if earlier is not None:
                self._add_grant(earlier, _CHARGE)
            return False
        self._add_grant(room, _CHARGE)
        self.rooms[number] = room
        if room is current:
            self._moved.discard(number)
        else:
            self._moved.add(number)
        return True

    def profile(self, end_ns: Mapping[int, int] | None = None) -> Profile:
        """Return the kept jobs and the grants as reservations, for `Capacity.follow`.

        Parameters
        ----------
        end_ns : mapping of int to int, optional
            When the reservation of each of these jobs ends, by the job's number. By default, none ends.

        Returns
        -------
        Profile
        """
        capacity = self._capacity
        running = dict.fromkeys([*self._kept, *self.rooms], NEVER) if end_ns is None else dict(end_ns)
        reserved = {}
        # A job that moves, starts or changes its size needs a reservation that begins now. The others keep running.
        for job, room in self.rooms.items():
            if job in self._moved or len(room.pods) != self._sizes[job]:
                reserved[job] = Reservation(capacity.now_ns, running.pop(job), room)
        return Profile(capacity, running, reserved)

    def _held_room(self, job: ActiveJob) -> Room:
        return self._held.get(job.number) or self._capacity.room_of(job)

    def _may_stay(self, held: Room, size: int, allowed: Mask | None, avoided: Mask | None) -> bool:
        """Return whether an undecided job asks for all the room that it holds, and may keep it."""
        if size != len(held.pods) or (avoided is not None and any(avoided[held.nodes].tolist())):
            return False
        is_allowed = allowed is None or all(allowed[held.nodes].tolist())
        return is_allowed and bool(kernels.reservations.has_room(self._ungranted, self._needs, *held))

    def _own_room(self, job: ActiveJob, size: int, allowed: Mask | None) -> Room | None:
        """Return the room of a job's first `size` running pods, or None if the job cannot keep that much room."""
        if size > job.size:
            return None
        room = self._held_room(job).first(size)
        if allowed is not None and not all(allowed[room.nodes].tolist()):
            return None
        return room if kernels.reservations.has_room(self._ungranted, self._needs, *room) else None

    def _best_room(
        self, demand: Demand, current: Room | None, allowed: Mask | None, avoided: Mask | None
    ) -> Room | None:
        """Return room for a job that cannot keep its room (`current` is None), or whose room is on avoided nodes.

        The choices are, in order: idle room outside the avoided nodes, the current room, and any allowed room.
        """
        if avoided is not None:
            elsewhere = self._pack(self._idle, demand, self._needs_within(allowed, avoided))
            if elsewhere is not None:
                return elsewhere
        if current is not None:
            return current
        return self._take_room(demand, self._needs_within(allowed, None))

    def _needs_within(self, allowed: Mask | None, avoided: Mask | None) -> PodNeeds:
        """Return the needs of pods that are restricted to some nodes. Consecutive grants mostly share the result."""
        if allowed is None and avoided is None:
            return self._needs
        if self._restriction.allowed is not allowed or self._restriction.avoided is not avoided:
            table = self._needs.allowed if allowed is None else self._needs.allowed & allowed
            table = table if avoided is None else table & ~avoided
            self._restriction = _Restriction(allowed, avoided, self._needs._replace(allowed=table))
        return self._restriction.needs

    def _take_room(self, demand: Demand, needs: PodNeeds) -> Room | None:
        """Return idle room, after displacing as few of the last running jobs as it takes."""
        # First test whether the pods fit if all undecided jobs are displaced, so that none is displaced in vain.
        room = self._pack(self._ungranted, demand, needs)
        if room is None or not self._undecided:  # Without undecided jobs, all ungranted room is idle.
            return room
        while (room := self._pack(self._idle, demand, needs)) is None:
            _, displaced_room = self._undecided.popitem()
            self._add(self._idle, displaced_room, _RELEASE)
        return room

    def _pack(self, free: FreeCapacity, demand: Demand, needs: PodNeeds) -> Room | None:
        """Return the room that first fit finds for all pods within one topology domain, or None."""
        domain = kernels.capacity.first_domain(free, needs, demand.pods, len(demand.pods), demand.domains, 0)
        return demand.found_room(needs) if domain >= 0 else None

    def _add_grant(self, room: Room, sign: int) -> None:
        self._add(self._ungranted, room, sign)
        self._add(self._idle, room, sign)

    def _add(self, free: FreeCapacity, room: Room, sign: int) -> None:
        """Change the free capacity by a room. `sign` is _RELEASE or _CHARGE."""
        kernels.capacity.add_pods(free, self._needs, *room, sign)
