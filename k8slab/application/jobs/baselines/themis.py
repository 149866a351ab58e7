"""The finish-time fairness of Themis."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple

from k8slab.application.jobs.baselines.amounts import dominant_share, request, runnable, total, usual_size
from k8slab.application.jobs.division import Division
from k8slab.application.jobs.reservations import Demand, Profile, Reservation, nodes_mask
from k8slab.domain.columns import NEVER
from k8slab.units import duration_ns

if TYPE_CHECKING:
    from k8slab.application.jobs.active_job import ActiveJob
    from k8slab.application.jobs.allocation_capacity import Capacity
    from k8slab.domain.arrays import Floats, Ints, Mask


class _Next(NamedTuple):
    """The first job that got no offer, and the earliest lease that it can get."""

    job: ActiveJob
    reservation: Reservation


@dataclass
class _History:
    """The integral of the number of jobs over time, its value at each job's arrival, and the last call's leases."""

    time_s: float = 0.0
    job_count: int = 0
    job_seconds: float = 0.0
    at_arrival: dict[ActiveJob, float] = field(default_factory=dict)
    lease_end_ns: dict[ActiveJob, int] | None = None
    next: _Next | None = None

    def record(self, jobs: list[ActiveJob], now_s: float) -> None:
        self.job_seconds += self.job_count * (now_s - self.time_s)
        self.time_s = now_s
        self.job_count = len(jobs)
        self.at_arrival = {job: self.at_arrival.get(job, self.job_seconds) for job in jobs}


@dataclass(frozen=True)
class Themis:
    """Free resources are leased to the jobs that are furthest from finish-time fairness. The queue "themis".

    It follows Mahajan et al., "Themis: Fair and Efficient GPU Cluster Scheduling", NSDI 2020. A job's unfairness is its
    completion time in the shared cluster, divided by that on 1/N of the cluster, where N is the mean number of jobs
    during its life. The differences from the paper are:

    - There is no auction. The offers go down the order of unfairness, which the paper gets with a fairness knob close
      to 1. No job pays with a part of its allocation.
    - A job bids for its size in the trace, and an elastic one otherwise for its fewest pods. Elastic jobs then take
      turns at the rest, one pod at a time, while that makes them faster.
    - Unfairness is estimated for the case that the job waits for one more lease, from its true run time at speed 1.
    - Leases end at different times, so the first job without an offer reserves nodes. Other jobs leave these nodes
      at the end of their leases if there is idle room, and the leases of later jobs on them end with the wait.

    Parameters
    ----------
    lease : str or float, default "10m"
        How long a job keeps its resources before they are offered again.
    """

    lease: str | float = "10m"
    _history: _History = field(default_factory=_History, init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        duration_ns(self.lease, "Themis: lease", least_ns=1)

    def __call__(self, jobs: list[ActiveJob], capacity: Capacity) -> dict[ActiveJob, int]:
        """Offer the resources that are free or whose lease has ended.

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
        history = self._history
        lease_ns = duration_ns(self.lease)
        jobs = runnable(jobs, capacity)
        history.record(jobs, capacity.now_s)
        earlier = history.lease_end_ns or {}
        leases = {job: earlier[job] for job in jobs if earlier.get(job, 0) > capacity._now_ns and job.size}
        resources = total(capacity)
        # An elastic job takes part in the offers during its lease too, because it may grow.
        ranked = [job for job in jobs if job not in leases or _can_grow(job, job.size)]
        if len(ranked) > 1:
            ranked.sort(key=lambda job: -self._unfairness(job, lease_ns / 1e9, resources))
        offers = _Offers(capacity, [job for job in ranked if job not in leases], leases, lease_ns)
        offers.make(history.next if history.next is not None and history.next.job in jobs else None)
        offers.grow(ranked)
        history.lease_end_ns = offers.leases
        history.next = offers.next
        capacity._profile = offers.profile()
        sizes = {job: offers.size(job) for job in offers.leases}
        if len(sizes) < len(jobs) or any(_can_grow(job, size) for job, size in sizes.items()):
            capacity._call_at_ns(min(offers.leases.values(), default=NEVER))
        return sizes

    def _unfairness(self, job: ActiveJob, lease_s: float, resources: Floats) -> float:
        history = self._history
        if job.duration_s == float("inf"):
            return 0.0
        ahead_s = lease_s + job.remaining_s
        life_s = job.wait_s + ahead_s
        mean_jobs = (history.job_seconds - history.at_arrival[job] + history.job_count * ahead_s) / life_s
        size = usual_size(job)
        least_slowdown = size / job.max_size if job._is_elastic else 1.0
        slowdown = max(mean_jobs * dominant_share(request(job, size), resources), least_slowdown)
        return float(life_s / max(job.duration_s * slowdown, 1e-9))


def _can_grow(job: ActiveJob, size: int) -> bool:
    return job._is_elastic and size < job.max_size


class _Offers:
    """The offers of one call.

    bidders : the jobs without a lease, from the most unfairly treated
    leases  : when the lease of each job ends
    """

    def __init__(
        self, capacity: Capacity, bidders: list[ActiveJob], leases: dict[ActiveJob, int], lease_ns: int
    ) -> None:
        self.leases = dict(leases)
        self.next: _Next | None = None
        self._capacity = capacity
        self._bidders = bidders
        self._lease_ns = lease_ns
        self._division = Division(capacity, bidders, leases)
        self._avoided: Mask | None = None

    def size(self, job: ActiveJob) -> int:
        """Return the number of pods of a job that has a lease."""
        room = self._division.rooms.get(job)
        return job.size if room is None else len(room.pods)

    def make(self, last: _Next | None) -> None:
        """Give each bidder a lease if there is room. `last` is the reservation of the previous call."""
        if last is not None:
            self._avoided = nodes_mask(last.reservation.room.nodes, self._capacity)
        for job in self._bidders:
            if last is not None and job == last.job and self.next is None:
                self._avoided = None
            size = usual_size(job)
            least = min(job.min_size, size) if job._is_elastic else size
            if self._grant(job, size) or (least < size and self._grant(job, least)):
                self.leases[job] = min(self._capacity._now_ns + self._lease_ns, NEVER)
                self._shorten_lease(job)
            elif self.next is None:
                self._reserve(job, least)

    def grow(self, jobs: list[ActiveJob]) -> None:
        """Give the remaining room to the elastic ones of these jobs, one pod for each in turn."""
        growing = [job for job in jobs if job in self.leases and _can_grow(job, self.size(job))]
        while growing:
            growing = [job for job in growing if _can_grow(job, self.size(job))]
            for job in list(growing):
                if self._add_pod(job):
                    self._shorten_lease(job)
                else:
                    growing.remove(job)

    def profile(self) -> Profile:
        """Return the leases and the reservation."""
        profile = self._division.profile(self.leases)
        if self.next is not None:
            profile.reserved[self.next.job] = self.next.reservation
        return profile

    def _grant(self, job: ActiveJob, size: int) -> bool:
        return self._division.grant(job, size, avoided=self._avoided)

    def _add_pod(self, job: ActiveJob) -> bool:
        """Give a job one more pod if there is room and that makes it faster."""
        size = self.size(job)
        room = self._division.rooms.get(job)
        before = self._speed(job, job.node_rows if room is None else room.nodes)
        return self._division.grant(job, size + 1, accepts=lambda room: self._speed(job, room.nodes) > before)

    def _speed(self, job: ActiveJob, nodes: Ints) -> float:
        return job.speed_on([self._capacity._state.node_name(row) for row in nodes.tolist()])

    def _reserve(self, job: ActiveJob, size: int) -> None:
        demand = Demand.of(job, size, self._capacity)
        reservation = self._division.profile(self.leases).earliest(job, demand, self._lease_ns)
        if reservation is not None:
            self.next = _Next(job, reservation)
            self._avoided = nodes_mask(reservation.room.nodes, self._capacity)

    def _shorten_lease(self, job: ActiveJob) -> None:
        """End a job's lease at the start of the reservation if it has been granted a reserved node."""
        if self.next is not None and self._avoided is not None and self._avoided[self._division.rooms[job].nodes].any():
            self.leases[job] = min(self.leases[job], self.next.reservation.start_ns)
