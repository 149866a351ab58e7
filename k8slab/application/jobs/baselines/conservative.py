"""Conservative backfilling.

"Room" means free capacity on particular nodes and GPUs. A `Profile` holds the reservations of all jobs over time, and
finds the earliest time at which there is room for another job.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

import numpy as np
import numpy.typing as npt

from k8slab.application.jobs.planning import NEVER, ActiveJob, Capacity, Profile, Reservation, total, usual_size

# A job that has exceeded its estimate is expected to run for at least this much longer.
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

    # The reservations of the running and the waiting jobs, by number, and the total capacity at the last call.
    _reserved: dict[int, Reservation] = field(default_factory=dict, init=False, repr=False, compare=False)
    _resources: npt.NDArray[np.float64] = field(
        default_factory=lambda: np.zeros(3), init=False, repr=False, compare=False
    )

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
        starting = self.__k8slab_revise__({job.number: job for job in jobs}, capacity)
        sizes = {**capacity.sizes, **{job.number: size for job, size in starting.items()}}
        return {job: sizes[job.number] for job in jobs if job.number in sizes}

    def __k8slab_revise__(self, jobs: Mapping[int, ActiveJob], capacity: Capacity) -> dict[ActiveJob, int]:
        """Return the sizes of the jobs that start, in the queue's order. A run calls this instead of `__call__`."""
        now_ns = capacity.now_ns
        running = capacity.sizes
        waiting = [number for number in jobs if number not in running]
        has_more_room = self._release_room(jobs, capacity)
        # Take the waiting jobs' reservations out of `_reserved`, because `_expected_ends` needs only running jobs.
        earlier = {number: self._reserved.pop(number) for number in waiting if number in self._reserved}
        end_ns = self._expected_ends(jobs, capacity)

        profile = Profile(capacity, end_ns, earlier)
        missed = {number for number, reservation in earlier.items() if reservation.start_ns < now_ns}
        if missed or profile.is_overbooked():
            profile = Profile(capacity, end_ns, {})  # All reservations are made anew.
        for number in waiting:
            if number not in profile.reserved:
                _reserve(jobs[number], profile, capacity, has_missed=number in missed)
            elif has_more_room:
                profile.move_forward(number)
        self._reserved.update(profile.reserved)
        capacity.follow(profile)

        later_ns = [item.start_ns for item in profile.reserved.values() if item.start_ns > now_ns]
        capacity.call_at_ns(min(later_ns, default=NEVER))
        starting = {number for number, item in profile.reserved.items() if item.start_ns == now_ns}
        return {jobs[number]: usual_size(jobs[number]) for number in waiting if number in starting}

    def _release_room(self, jobs: Mapping[int, ActiveJob], capacity: Capacity) -> bool:
        """Drop the reservations of the jobs that have ended. Return whether any has, or the capacity has grown."""
        ended = [number for number in self._reserved if number not in jobs]
        for number in ended:
            del self._reserved[number]
        resources = total(capacity)
        has_grown = bool((resources > self._resources).any())
        self._resources[:] = resources
        return bool(ended) or has_grown

    def _expected_ends(self, jobs: Mapping[int, ActiveJob], capacity: Capacity) -> dict[int, int]:
        """Return when each running job is expected to end. `_reserved` must hold no waiting job."""
        now_ns = capacity.now_ns
        end_ns = {number: item.end_ns for number, item in self._reserved.items() if item.end_ns > now_ns}
        if len(end_ns) == len(capacity.sizes):
            return end_ns
        # The other running jobs have exceeded their estimates, or have started without a reservation.
        for number in capacity.sizes.keys() - end_ns.keys():
            job = jobs[number]
            end_ns[number] = now_ns + _length_ns(max(job.attained_s, _MIN_OVERRUN_S))
            self._reserved[number] = Reservation(now_ns, end_ns[number], capacity.room_of(job))
        return end_ns


def _reserve(job: ActiveJob, profile: Profile, capacity: Capacity, *, has_missed: bool) -> None:
    """Give a job the earliest reservation. It gets none if it will never fit, so that it holds back no other job."""
    # A very short job that a filter rejects would otherwise be retried without a pause.
    length_s = max(job.estimate_s - job.done_s, _MIN_OVERRUN_S if has_missed else 0.0)
    reservation = profile.earliest(job.number, capacity.demand(job, usual_size(job)), _length_ns(length_s))
    if reservation is not None:
        profile.reserve(job.number, reservation)


def _length_ns(length_s: float) -> int:
    """Return at least 1 ns, so that a job without a run time holds its room too."""
    return max(round(min(float(length_s) * 1e9, NEVER)), 1)
