"""The finish-time fairness of Themis."""

from __future__ import annotations

from collections.abc import Set
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple

from k8slab.application.jobs.baselines.amounts import by_number, dominant_share, request, total, usual_size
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

    job: int
    reservation: Reservation


@dataclass
class _History:
    """The integral of the number of jobs over time, its value at each job's arrival, and the last call's leases."""

    time_s: float = 0.0
    job_count: int = 0
    job_seconds: float = 0.0
    at_arrival: dict[int, float] = field(default_factory=dict)
    lease_end_ns: dict[int, int] = field(default_factory=dict)
    next: _Next | None = None

    def record(self, jobs: Set[int], now_s: float) -> None:
        self.job_seconds += self.job_count * (now_s - self.time_s)
        self.time_s = now_s
        self.job_count = len(jobs)
        for job in self.at_arrival.keys() ^ jobs:
            if job in jobs:
                self.at_arrival[job] = self.job_seconds
            else:
                del self.at_arrival[job]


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
        now_ns = capacity._now_ns
        views = by_number(jobs)
        for job in views.keys() - capacity._sizes.keys():
            if not capacity.could_run(views[job]):  # it would hold back the rest for good
                del views[job]
        history.record(views.keys(), capacity.now_s)
        leases = {job: end_ns for job, end_ns in history.lease_end_ns.items() if end_ns > now_ns}
        for job in (leases.keys() - views.keys()) | (leases.keys() - capacity._sizes.keys()):
            del leases[job]
        elastic = [view for view in views.values() if view._is_elastic] if capacity._parts.table.has_elastic else []
        # An elastic job takes part in the offers during its lease too, because it may grow.
        growing = {view.number for view in elastic if _can_grow(view, view.size)}
        ranked = [view for job, view in views.items() if job not in leases or job in growing]
        if len(ranked) > 1:
            resources = total(capacity)
            ranked.sort(key=lambda job: -self._unfairness(job, lease_ns / 1e9, resources))
        offers = _Offers(capacity, [job for job in ranked if job.number not in leases], leases, lease_ns)
        offers.make(history.next if history.next is not None and history.next.job in views else None)
        offers.grow(ranked)
        history.lease_end_ns = offers.leases
        history.next = offers.next
        capacity._profile = offers.profile()
        sizes = offers.sizes()
        # The jobs that keep their leases come first, in the queue's order.
        answer = {view: sizes[job] for job, view in views.items() if job in leases}
        answer.update({job: sizes[job.number] for job in offers.granted})
        if len(answer) < len(views) or any(_can_grow(job, answer[job]) for job in elastic):
            capacity._call_at_ns(min(offers.leases.values(), default=NEVER))
        return answer

    def _unfairness(self, job: ActiveJob, lease_s: float, resources: Floats) -> float:
        history = self._history
        duration_s = job.duration_s
        if duration_s == float("inf"):
            return 0.0
        ahead_s = lease_s + job.remaining_s
        life_s = job.wait_s + ahead_s
        mean_jobs = (history.job_seconds - history.at_arrival[job.number] + history.job_count * ahead_s) / life_s
        size = usual_size(job)
        least_slowdown = size / job.max_size if job._is_elastic else 1.0
        slowdown = max(mean_jobs * dominant_share(request(job, size), resources), least_slowdown)
        return float(life_s / max(duration_s * slowdown, 1e-9))


def _can_grow(job: ActiveJob, size: int) -> bool:
    return job._is_elastic and size < job.max_size


class _Offers:
    """The offers of one call.

    bidders : the jobs without a lease, from the most unfairly treated
    leases  : when the lease of each job ends, by its number
    granted : the bidders that have got a lease
    """

    def __init__(self, capacity: Capacity, bidders: list[ActiveJob], leases: dict[int, int], lease_ns: int) -> None:
        self.leases = dict(leases)
        self.granted: list[ActiveJob] = []
        self.next: _Next | None = None
        self._capacity = capacity
        self._bidders = bidders
        self._lease_ns = lease_ns
        self._division = Division(capacity, bidders, leases)
        self._avoided: Mask | None = None

    def size(self, job: ActiveJob) -> int:
        """Return the number of pods of a job that has a lease."""
        room = self._division.rooms.get(job.number)
        return job.size if room is None else len(room.pods)

    def sizes(self) -> dict[int, int]:
        """Return `size` by job number."""
        return {**self._capacity._sizes, **{job: len(room.pods) for job, room in self._division.rooms.items()}}

    def make(self, last: _Next | None) -> None:
        """Give each bidder a lease if there is room. `last` is the reservation of the previous call."""
        if last is not None:
            self._avoided = nodes_mask(last.reservation.room.nodes, self._capacity)
        for job in self._bidders:
            if last is not None and job.number == last.job and self.next is None:
                self._avoided = None
            size = usual_size(job)
            least = min(job.min_size, size) if job._is_elastic else size
            if self._grant(job, size) or (least < size and self._grant(job, least)):
                self.leases[job.number] = min(self._capacity._now_ns + self._lease_ns, NEVER)
                self.granted.append(job)
                self._shorten_lease(job.number)
            elif self.next is None:
                self._reserve(job, least)

    def grow(self, jobs: list[ActiveJob]) -> None:
        """Give the remaining room to the elastic ones of these jobs, one pod for each in turn."""
        growing = [job for job in jobs if job.number in self.leases and _can_grow(job, self.size(job))]
        while growing:
            growing = [job for job in growing if _can_grow(job, self.size(job))]
            for job in list(growing):
                if self._add_pod(job):
                    self._shorten_lease(job.number)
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
        room = self._division.rooms.get(job.number)
        before = self._speed(job, job.node_rows if room is None else room.nodes)
        return self._division.grant(job, size + 1, accepts=lambda room: self._speed(job, room.nodes) > before)

    def _speed(self, job: ActiveJob, nodes: Ints) -> float:
        return job.speed_on([self._capacity._state.node_name(row) for row in nodes.tolist()])

    def _reserve(self, job: ActiveJob, size: int) -> None:
        demand = Demand.of(job, size, self._capacity)
        reservation = self._division.profile(self.leases).earliest(job.number, demand, self._lease_ns)
        if reservation is not None:
            self.next = _Next(job.number, reservation)
            self._avoided = nodes_mask(reservation.room.nodes, self._capacity)

    def _shorten_lease(self, job: int) -> None:
        """End a job's lease at the start of the reservation if it has been granted a reserved node."""
        if self.next is not None and self._avoided is not None and self._avoided[self._division.rooms[job].nodes].any():
            self.leases[job] = min(self.leases[job], self.next.reservation.start_ns)
