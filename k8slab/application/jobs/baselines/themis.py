"""The finish-time fairness of Themis."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, field
from functools import cached_property
from itertools import filterfalse
from typing import TYPE_CHECKING, NamedTuple

from k8slab.application.jobs.baselines.amounts import by_number, usual_size
from k8slab.application.jobs.baselines.bids import Bid, current_bid
from k8slab.application.jobs.division import Division
from k8slab.application.jobs.reservations import Demand, Profile, Reservation, nodes_mask
from k8slab.domain.columns import NEVER
from k8slab.units import duration_ns

if TYPE_CHECKING:
    from k8slab.application.jobs.active_job import ActiveJob
    from k8slab.application.jobs.allocation_capacity import Capacity
    from k8slab.domain.arrays import Ints, Mask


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

    @cached_property
    def bids(self) -> dict[int, Bid]:
        """The last bid of each job."""
        return {}

    def record(self, jobs: Collection[int], now_s: float) -> None:
        self.job_seconds += self.job_count * (now_s - self.time_s)
        self.time_s = now_s
        self.job_count = len(jobs)
        for job in [*filterfalse(self.at_arrival.__contains__, jobs)]:
            self.at_arrival[job] = self.job_seconds
        if len(self.at_arrival) > len(jobs):
            for job in [*filterfalse(jobs.__contains__, self.at_arrival)]:
                del self.at_arrival[job]
                self.lease_end_ns.pop(job, None)
                self.bids.pop(job, None)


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
        views = by_number(jobs)
        ends = self._history.lease_end_ns
        sizes = capacity._sizes
        # The jobs that keep their leases come first, in the queue's order.
        kept = {view: sizes[job] for job, view in views.items() if job in sizes and ends.get(job, 0) > capacity._now_ns}
        revised = self._revise_sizes(views, capacity)
        return kept | {job: size for job, size in revised.items() if size}

    @cached_property
    def _lease_ns(self) -> int:
        return duration_ns(self.lease)

    def _revise_sizes(self, views: dict[int, ActiveJob], capacity: Capacity) -> dict[ActiveJob, int]:
        """Return the sizes of the jobs that grow, get a lease, or stop. `views` has all jobs by number."""
        history = self._history
        lease_ns = self._lease_ns
        bids = history.bids
        waiting = [*filterfalse(capacity._sizes.__contains__, views)]
        for job in waiting:
            bids[job] = current_bid(views[job], capacity, bids.get(job))
        # A job that cannot run would hold back the rest for good.
        if too_large := {job for job in waiting if not bids[job].could_run}:
            views = {job: view for job, view in views.items() if job not in too_large}
        history.record(views, capacity.now_s)
        leases = history.lease_end_ns
        for job in waiting + [job for job, end_ns in leases.items() if end_ns <= capacity._now_ns]:
            leases.pop(job, None)
        ranked = bidders = [views[job] for job in filterfalse(leases.__contains__, views)]
        elastic = [view for view in views.values() if view._is_elastic] if capacity._parts.table.has_elastic else []
        # An elastic job takes part in the offers during its lease too, because it may grow.
        if growing := {view.number for view in elastic if _can_grow(view, view.size)}:
            ranked = [view for job, view in views.items() if job not in leases or job in growing]
        for view in ranked:
            if view.number in capacity._sizes:
                bids[view.number] = current_bid(view, capacity, bids.get(view.number))
        if len(ranked) > 1:
            ranked = sorted(ranked, key=lambda job: -self._unfairness(job, lease_ns / 1e9, bids[job.number].share))
        offers = _Offers(
            capacity, {job: bids[job.number] for job in ranked if job.number not in leases}, leases, lease_ns
        )
        offers.make(history.next if history.next is not None and history.next.job in views else None)
        if elastic:
            offers.grow(ranked)
        history.lease_end_ns = offers.leases
        history.next = offers.next
        capacity._profile = offers.profile()
        grown = [job for job in elastic if job.number in leases and offers.size(job) != job.size]
        revised = {job: offers.size(job) for job in grown + offers.granted}
        refused = [job for job in bidders if job.number not in offers.leases]
        if refused or any(_can_grow(job, offers.size(job)) for job in elastic):
            capacity._call_at_ns(min(offers.leases.values(), default=NEVER))
        return revised | {job: 0 for job in refused if job.number in capacity._sizes}

    def _unfairness(self, job: ActiveJob, lease_s: float, share: float) -> float:
        history = self._history
        duration_s = job.duration_s
        if duration_s == float("inf"):
            return 0.0
        ahead_s = lease_s + job.remaining_s
        life_s = job.wait_s + ahead_s
        mean_jobs = (history.job_seconds - history.at_arrival[job.number] + history.job_count * ahead_s) / life_s
        least_slowdown = usual_size(job) / job.max_size if job._is_elastic else 1.0
        slowdown = max(mean_jobs * share, least_slowdown)
        return float(life_s / max(duration_s * slowdown, 1e-9))


def _can_grow(job: ActiveJob, size: int) -> bool:
    return job._is_elastic and size < job.max_size


class _Offers:
    """The offers of one call.

    bidders : the jobs without a lease and their bids, from the most unfairly treated
    leases  : when the lease of each job ends, by its number
    granted : the bidders that have got a lease
    """

    def __init__(
        self, capacity: Capacity, bidders: dict[ActiveJob, Bid], leases: dict[int, int], lease_ns: int
    ) -> None:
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

    def make(self, last: _Next | None) -> None:
        """Give each bidder a lease if there is room. `last` is the reservation of the previous call."""
        if last is not None:
            self._avoided = nodes_mask(last.reservation.room.nodes, self._capacity)
        for job, bid in self._bidders.items():
            if last is not None and job.number == last.job and self.next is None:
                self._avoided = None
            demand = bid.demand
            least = demand if bid.least == bid.size else demand._replace(pods=demand.pods[: bid.least])
            if self._grant(job, demand) or (least is not demand and self._grant(job, least)):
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

    def _grant(self, job: ActiveJob, demand: Demand) -> bool:
        return self._division.grant(job, len(demand.pods), avoided=self._avoided, demand=demand)

    def _add_pod(self, job: ActiveJob) -> bool:
        """Give a job one more pod if there is room and that makes it faster."""
        size = self.size(job)
        room = self._division.rooms.get(job.number)
        before = self._speed(job, job.node_rows if room is None else room.nodes)
        return self._division.grant(job, size + 1, accepts=lambda room: self._speed(job, room.nodes) > before)

    def _speed(self, job: ActiveJob, nodes: Ints) -> float:
        return job.speed_on([self._capacity._state.node_name(row) for row in nodes.tolist()])

    def _reserve(self, job: ActiveJob, demand: Demand) -> None:
        reservation = self._division.profile(self.leases).earliest(job.number, demand, self._lease_ns)
        if reservation is not None:
            self.next = _Next(job.number, reservation)
            self._avoided = nodes_mask(reservation.room.nodes, self._capacity)

    def _shorten_lease(self, job: int) -> None:
        """End a job's lease at the start of the reservation if it has been granted a reserved node."""
        if self.next is not None and self._avoided is not None and self._avoided[self._division.rooms[job].nodes].any():
            self.leases[job] = min(self.leases[job], self.next.reservation.start_ns)
