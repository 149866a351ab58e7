"""Conservative backfilling."""

from __future__ import annotations

from dataclasses import dataclass, field
from itertools import filterfalse
from operator import attrgetter
from typing import TYPE_CHECKING, Final

import numpy as np

from k8slab.application.jobs.baselines.amounts import by_number, total, usual_size
from k8slab.application.jobs.reservations import Demand, Profile, Reservation, held_room
from k8slab.domain.columns import NEVER
from k8slab.domain.instants import SECOND_NS

if TYPE_CHECKING:
    from k8slab.application.jobs.active_job import ActiveJob
    from k8slab.application.jobs.allocation_capacity import Capacity
    from k8slab.domain.arrays import Floats

_MIN_OVERRUN_S: Final = 60.0


@dataclass(frozen=True)
class ConservativeBackfilling:
    """Every job gets a reservation when it arrives, and no later job may delay it. The queue "conservative".

    It follows Mu'alem and Feitelson, "Utilization, Predictability, Workloads, and User Runtime Estimates in Scheduling
    the IBM SP2 with Backfilling", IEEE TPDS 12(6), 2001. When a job ends, each reservation in turn moves to the
    earliest time that is free. The differences from the paper are:

    - A job that exceeds its estimate is not killed, but expected to double its run time. If that or a loss of capacity
      breaks a reservation, all of them are made anew.
    - A reservation names nodes and GPUs, which it finds by first fit, and assumes a speed of 1. When the job starts,
      the placement policy may choose any other nodes that break no reservation. If a custom filter or a constraint
      between pods rejects all of those, the job takes any nodes, which can delay others. The run then has a notice.
    """

    _reserved: dict[int, Reservation] = field(default_factory=dict, init=False, repr=False, compare=False)
    _resources: Floats = field(default_factory=lambda: np.zeros(3), init=False, repr=False, compare=False)

    def __call__(self, jobs: list[ActiveJob], capacity: Capacity) -> dict[ActiveJob, int]:
        """Start the jobs whose reservations have come.

        Parameters
        ----------
        jobs : list of ActiveJob
            The running and the waiting jobs.
        capacity : Capacity
            The resources to divide.

        Returns
        -------
        dict
            The answer of an allocation function.
        """
        views = by_number(jobs)
        starting = self._revise_sizes(views, capacity)
        granted = capacity._sizes | {job.number: size for job, size in starting.items()}
        return {view: granted[job] for job, view in views.items() if job in granted}

    def _revise_sizes(self, views: dict[int, ActiveJob], capacity: Capacity) -> dict[ActiveJob, int]:
        """Return the sizes of the jobs that start, in the queue's order. `views` has all jobs by number."""
        now_ns = capacity._now_ns
        reserved = self._reserved
        sizes = capacity._sizes
        ended = [*filterfalse(views.__contains__, reserved)]
        for job in ended:
            del reserved[job]
        resources = total(capacity)
        may_move = bool(ended) or (resources > self._resources).any()
        self._resources[:] = resources
        waiting = [*filterfalse(sizes.__contains__, views)]
        earlier = {job: reserved.pop(job) for job in waiting if job in reserved}
        running = dict(zip(reserved, map(attrgetter("end_ns"), reserved.values()), strict=True))
        if min(running.values(), default=NEVER) <= now_ns:
            running = {job: end_ns for job, end_ns in running.items() if end_ns > now_ns}
        if len(running) + len(waiting) < len(views):
            for job in views.keys() - running.keys() - set(waiting):
                running[job] = self._extend(views[job], capacity)
        profile = Profile(capacity, running, earlier)
        missed = {job for job, reservation in earlier.items() if reservation.start_ns < now_ns}
        if missed or profile.is_overbooked():
            profile = Profile(capacity, running, {})
        for job in waiting:
            if job not in profile.reserved:
                _reserve(views[job], profile, capacity, has_missed=job in missed)
            elif may_move:
                profile.move_forward(job)
        reserved.update(profile.reserved)
        capacity._profile = profile
        later_ns = [item.start_ns for item in profile.reserved.values() if item.start_ns > now_ns]
        capacity._call_at_ns(min(later_ns, default=NEVER))
        starting = {job for job, item in profile.reserved.items() if item.start_ns == now_ns}
        return {views[job]: usual_size(views[job]) for job in waiting if job in starting}

    def _extend(self, job: ActiveJob, capacity: Capacity) -> int:
        """Give a running job that has exceeded its estimate a new reservation, and return its end."""
        end_ns = capacity._now_ns + _length_ns(max(job.attained_s, _MIN_OVERRUN_S))
        self._reserved[job.number] = Reservation(capacity._now_ns, end_ns, held_room(job.pod_rows, capacity))
        return end_ns


def _reserve(job: ActiveJob, profile: Profile, capacity: Capacity, *, has_missed: bool) -> None:
    """Give a job the earliest reservation. It gets none if it will never fit, so that it holds back no other job."""
    # A very short job that a filter rejects would otherwise be retried without a pause.
    length_s = max(job.estimate_s - job.done_s, _MIN_OVERRUN_S if has_missed else 0.0)
    reservation = profile.earliest(job.number, Demand.of(job, usual_size(job), capacity), _length_ns(length_s))
    if reservation is not None:
        profile.reserve(job.number, reservation)


def _length_ns(length_s: float) -> int:
    """Return at least 1 ns, so that a job without a run time holds its room too."""
    return max(round(min(float(length_s) * SECOND_NS, NEVER)), 1)
