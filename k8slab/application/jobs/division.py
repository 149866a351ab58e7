"""Divide the nodes among jobs in order of precedence, for the built-in allocation functions that suspend jobs."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from typing import TYPE_CHECKING

import numpy as np

from k8slab import kernels
from k8slab.application.jobs.reservations import Demand, Profile, Reservation, Room, held_room
from k8slab.domain.arrays import Mask
from k8slab.domain.columns import NEVER

if TYPE_CHECKING:
    from k8slab.application.jobs.active_job import ActiveJob
    from k8slab.application.jobs.allocation_capacity import Capacity
    from k8slab.kernels.jobs.capacity import FreeCapacity


class Division:
    """Grants jobs room on the nodes, one after the other.

    A running job stays on its nodes unless an earlier grant has taken them. Another job gets idle room if there is any,
    and otherwise that of the running jobs that come last.

    bidders : the jobs that will ask for room, in order
    kept    : running jobs that keep their room in any case
    rooms   : the room of each job that has got a grant
    """

    def __init__(self, capacity: Capacity, bidders: Iterable[ActiveJob], kept: Collection[ActiveJob] = ()) -> None:
        self.rooms: dict[ActiveJob, Room] = {}
        self._capacity = capacity
        self._needs = capacity._parts.model.needs
        self._kept = kept
        self._undecided = {job: held_room(job.pod_rows, capacity) for job in bidders if job.size}
        # The jobs whose room is not where they run.
        self._moved: set[ActiveJob] = set()
        # What no job has been granted, and the part of that on which no undecided job runs.
        self._ungranted = _copy(capacity._free)
        kept_pods = np.concatenate([np.zeros(0, dtype=np.int64), *(job.pod_rows for job in kept)])
        self._add(self._ungranted, held_room(kept_pods, capacity), -1)
        self._idle = _copy(self._ungranted)
        for room in self._undecided.values():
            self._add(self._idle, room, -1)

    def grant(
        self,
        job: ActiveJob,
        size: int,
        allowed: Mask | None = None,
        avoided: Mask | None = None,
        accepts: Callable[[Room], bool] | None = None,
    ) -> bool:
        """Give a job room for this many pods, in place of its earlier grant. Return False if there is none.

        allowed : bool[N]  the nodes that it may use
        avoided : bool[N]  nodes that it leaves or does not take if there is idle room elsewhere
        accepts : returns whether the job wants the room that was found
        """
        if job in self._undecided:
            self._add(self._idle, self._undecided.pop(job), 1)
        earlier = self.rooms.get(job) or (held_room(job.pod_rows, self._capacity) if job in self._kept else None)
        if earlier is not None:
            self._add_grant(earlier, 1)
        own = self._own_room(job, size, allowed)
        room = own
        if avoided is not None and (own is None or avoided[own.nodes].any()):
            others = ~avoided if allowed is None else allowed & ~avoided
            room = self._pack(self._idle, Demand.of(job, size, self._capacity), others) or own
        room = room or self._take_room(Demand.of(job, size, self._capacity), allowed)
        if room is None or (accepts is not None and not accepts(room)):
            if earlier is not None:
                self._add_grant(earlier, -1)
            return False
        self._add_grant(room, -1)
        self.rooms[job] = room
        if room is own:
            self._moved.discard(job)
        else:
            self._moved.add(job)
        return True

    def profile(self, end_ns: dict[ActiveJob, int]) -> Profile:
        """Return the kept jobs and the grants as reservations that last until these times, by default for good."""
        now_ns = self._capacity._now_ns
        staying = [job for job in {**dict.fromkeys(self._kept), **self.rooms} if self._stays(job)]
        running = {job: end_ns.get(job, NEVER) for job in staying}
        starting = [job for job in self.rooms if job not in running]
        reserved = {job: Reservation(now_ns, end_ns.get(job, NEVER), self.rooms[job]) for job in starting}
        return Profile(self._capacity, running, reserved)

    def _stays(self, job: ActiveJob) -> bool:
        return job not in self.rooms or (job not in self._moved and len(self.rooms[job].pods) == job.size)

    def _own_room(self, job: ActiveJob, size: int, allowed: Mask | None) -> Room | None:
        """Return the room of a running job's first pods, if it has that many and no other job has been granted it."""
        if size > job.size:
            return None
        room = held_room(job.pod_rows[:size], self._capacity)
        if allowed is not None and not allowed[room.nodes].all():
            return None
        return room if kernels.reservations.has_room(self._ungranted, self._needs, *room) else None

    def _take_room(self, demand: Demand, allowed: Mask | None) -> Room | None:
        """Return idle room, after displacing as few of the last running jobs as it takes."""
        if self._pack(self._ungranted, demand, allowed) is None:
            return None
        room = self._pack(self._idle, demand, allowed)
        while room is None:  # Without undecided jobs, all ungranted room is idle.
            self._add(self._idle, self._undecided.popitem()[1], 1)
            room = self._pack(self._idle, demand, allowed)
        return room

    def _pack(self, free: FreeCapacity, demand: Demand, allowed: Mask | None) -> Room | None:
        needs = self._needs if allowed is None else self._needs._replace(allowed=self._needs.allowed & allowed)
        domain = kernels.capacity.first_domain(free, needs, demand.pods, len(demand.pods), demand.domains, 0)
        return demand.found_room(needs) if domain >= 0 else None

    def _add_grant(self, room: Room, sign: int) -> None:
        self._add(self._ungranted, room, sign)
        self._add(self._idle, room, sign)

    def _add(self, free: FreeCapacity, room: Room, sign: int) -> None:
        """Release room with a sign of 1, or charge it with -1."""
        kernels.capacity.add_pods(free, self._needs, *room, sign)


def _copy(free: FreeCapacity) -> FreeCapacity:
    return free._replace(resources=free.resources.copy(), gpus=free.gpus.copy(), total=free.total.copy())
