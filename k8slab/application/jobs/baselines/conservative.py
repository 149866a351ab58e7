"""Conservative backfilling."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, NamedTuple

import numpy as np

from k8slab.application.jobs.baselines.amounts import request, runnable, total, usual_size

if TYPE_CHECKING:
    from k8slab.application.jobs.active_job import ActiveJob
    from k8slab.application.jobs.allocation_capacity import Capacity
    from k8slab.domain.arrays import Floats

# Times closer than this are equal. It absorbs the rounding of sums of seconds.
_TOLERANCE_S: Final = 1e-6
_MIN_OVERRUN_S: Final = 60.0


class _Reservation(NamedTuple):
    start_s: float
    end_s: float
    amounts: Floats


@dataclass(frozen=True)
class ConservativeBackfilling:
    """Every job gets a reservation when it arrives, and no later job may delay it. The queue "conservative".

    It follows Mu'alem and Feitelson, "Utilization, Predictability, Workloads, and User Runtime Estimates in Scheduling
    the IBM SP2 with Backfilling", IEEE TPDS 12(6), 2001. When a job ends, each reservation in turn moves to the
    earliest time that is free. The differences from the paper are:

    - A job that exceeds its estimate is not killed, but expected to double its run time. If that or a loss of capacity
      breaks a reservation, all of them are made anew.
    - Reservations count cores, memory and GPUs in total, not by node, and assume a speed of 1.
    """

    _reserved: dict[ActiveJob, _Reservation] = field(default_factory=dict, init=False, repr=False, compare=False)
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
        now_s = capacity.now_s
        reserved = self._reserved
        jobs = runnable(jobs, capacity)
        ended = reserved.keys() - set(jobs)
        for job in ended:
            del reserved[job]
        resources = total(capacity)
        may_move = bool(ended) or (resources > self._resources).any()
        self._resources[:] = resources
        waiting = [job for job in jobs if not job.size]
        for job in jobs:
            if job.size and (job not in reserved or reserved[job].end_s <= now_s + _TOLERANCE_S):
                end_s = now_s + max(job.attained_s, _MIN_OVERRUN_S)
                reserved[job] = _Reservation(now_s, end_s, request(job, job.size))
        profile = _Profile(now_s, resources, list(reserved.values()))
        missed = {job for job in waiting if job in reserved and reserved[job].start_s < now_s - _TOLERANCE_S}
        if missed or profile.is_overbooked():
            for job in waiting:
                reserved.pop(job, None)
            profile = _Profile(now_s, resources, list(reserved.values()))
        for job in waiting:
            if job in reserved:
                if not may_move:
                    continue
                profile.add(reserved[job], 1)
            # A very short job that finds no node would otherwise be retried without a pause.
            length_s = max(job.estimate_s - job.done_s, _MIN_OVERRUN_S if job in missed else 0.0)
            reserved[job] = profile.earliest(length_s, request(job, usual_size(job)))
            profile.add(reserved[job], -1)
        later = {job: reserved[job].start_s for job in waiting if reserved[job].start_s > now_s + _TOLERANCE_S}
        if later:
            capacity.call_at(min(later.values()))
        return {job: job.size or usual_size(job) for job in jobs if job not in later}


class _Profile:
    """The free resources from now on: `free[k]` holds from `times[k]` until the next time."""

    def __init__(self, now_s: float, capacity: Floats, reservations: list[_Reservation]) -> None:
        self._times = np.array([now_s])
        self._free = capacity[None, :].copy()
        for reservation in reservations:
            self.add(reservation, -1)

    def add(self, reservation: _Reservation, sign: int) -> None:
        """Take the resources of a reservation with a sign of -1, or return them with 1."""
        first = self._step_at(reservation.start_s)
        last = self._step_at(reservation.end_s)
        self._free[first:last] += sign * reservation.amounts

    def is_overbooked(self) -> bool:
        """Return whether the reservations exceed the capacity at any time."""
        return bool((self._free < 0).any())

    def earliest(self, length_s: float, amounts: Floats) -> _Reservation:
        """Return the first interval of this length in which the amounts are free."""
        length_s = max(length_s, 3 * _TOLERANCE_S)
        is_short = (self._free < amounts).any(axis=1)
        next_shortage_s = np.minimum.accumulate(np.where(is_short, self._times, np.inf)[::-1])[::-1]
        starts = self._times[~is_short & (self._times + length_s <= next_shortage_s + _TOLERANCE_S)]
        start_s = float(starts[0]) if len(starts) else np.inf
        return _Reservation(start_s, start_s + length_s, amounts)

    def _step_at(self, time_s: float) -> int:
        """Return the step that begins at a time, after splitting one if necessary."""
        step = int(np.searchsorted(self._times, time_s - _TOLERANCE_S))
        is_new = step == len(self._times) or self._times[step] > time_s + _TOLERANCE_S
        if is_new and step > 0 and time_s < np.inf:
            self._times = np.concatenate([self._times[:step], [time_s], self._times[step:]])
            self._free = np.concatenate([self._free[:step], self._free[step - 1 :]])
        return step
