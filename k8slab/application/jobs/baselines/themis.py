"""The finish-time fairness of Themis. It uses only the public API, so a copy of this file runs as it is.

A lease is a job's right to its resources until a given time. The jobs without a lease are the bidders. Each call ranks
them by unfairness, and `_Offers` gives each a lease if there is room, which means free capacity on particular nodes.
The first bidder that gets no lease reserves nodes for a later time, so that smaller jobs cannot delay it forever.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.application.jobs.planning import (
    NEVER,
    ActiveJob,
    Bid,
    Capacity,
    Demand,
    Division,
    Profile,
    Reservation,
    duration_ns,
    usual_size,
)


class _Next(NamedTuple):
    """The first job that got no offer, and the earliest lease that it can get."""

    job: int
    reservation: Reservation


@dataclass
class _History:
    """What the policy remembers between calls. Jobs are given by their numbers.

    time_s, job_count : the time of the last call, and the number of jobs then
    job_seconds  : the integral of the number of jobs over time
    at_arrival   : the value of `job_seconds` at each job's arrival
    lease_end_ns : when the lease of each job ends
    next         : the reservation of the last call
    """

    time_s: float = 0.0
    job_count: int = 0
    job_seconds: float = 0.0
    at_arrival: dict[int, float] = field(default_factory=dict)
    lease_end_ns: dict[int, int] = field(default_factory=dict)
    next: _Next | None = None

    def record(self, jobs: Collection[int], now_s: float) -> None:
        """Advance to the time of a call with these jobs."""
        self.job_seconds += self.job_count * (now_s - self.time_s)
        self.time_s = now_s
        self.job_count = len(jobs)
        at_arrival = self.at_arrival
        for number in jobs:
            if number not in at_arrival:
                at_arrival[number] = self.job_seconds
        if len(at_arrival) > len(jobs):
            ended = [number for number in at_arrival if number not in jobs]
            for number in ended:
                del at_arrival[number]
                self.lease_end_ns.pop(number, None)

    def end_leases(self, waiting: list[int], now_ns: int) -> None:
        """End the leases that have expired, and the leases of jobs that no longer run, as after a node failure."""
        expired = [number for number, end_ns in self.lease_end_ns.items() if end_ns <= now_ns]
        for number in waiting + expired:
            self.lease_end_ns.pop(number, None)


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

    A job that needs the whole cluster can wait for hours. It would be slow on 1/N of the cluster too, so its unfairness
    stays low. For example, take 8 GPUs that are 75 % busy with one-hour jobs of one GPU. A job of 8 GPUs waits 7 h.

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
        running = capacity.sizes
        leased = {number for number, end_ns in self._history.lease_end_ns.items() if end_ns > capacity.now_ns}
        # The jobs that keep their leases come first, in the queue's order.
        kept = {job: running[job.number] for job in jobs if job.number in running and job.number in leased}
        revised = self.__k8slab_revise__({job.number: job for job in jobs}, capacity)
        return kept | {job: size for job, size in revised.items() if size}

    def __k8slab_revise__(self, jobs: Mapping[int, ActiveJob], capacity: Capacity) -> dict[ActiveJob, int]:
        """Return the sizes of the jobs that grow, get a lease, or stop. A run calls this instead of `__call__`."""
        history = self._history
        running = capacity.sizes
        waiting = [number for number in jobs if number not in running]
        jobs = _without_too_large(jobs, waiting, capacity)
        history.record(jobs, capacity.now_s)
        history.end_leases(waiting, capacity.now_ns)

        leases = history.lease_end_ns
        bidders = [job for number, job in jobs.items() if number not in leases]
        elastic = _elastic_jobs(jobs, capacity)
        offers = self._make_offers(jobs, bidders, elastic, capacity)
        capacity.follow(offers.profile())
        history.lease_end_ns = offers.leases
        history.next = offers.next

        refused = [job for job in bidders if job.number not in offers.leases]
        # If any job wants more, ask for a call when the first lease ends.
        if refused or any(_can_grow(job, offers.size(job)) for job in elastic):
            capacity.call_at_ns(min(offers.leases.values(), default=NEVER))
        grown = [job for job in elastic if job.number in leases and offers.size(job) != job.size]
        sizes = {job: offers.size(job) for job in grown + offers.granted}
        return sizes | {job: 0 for job in refused if job.number in running}

    @cached_property
    def _lease_ns(self) -> int:
        return duration_ns(self.lease)

    def _make_offers(
        self, jobs: Mapping[int, ActiveJob], bidders: list[ActiveJob], elastic: list[ActiveJob], capacity: Capacity
    ) -> _Offers:
        """Offer leases to the bidders, and then the rest to the elastic jobs, both from the most unfairly treated."""
        leases = self._history.lease_end_ns
        # An elastic job takes part in the offers during its lease too, because it may grow.
        growing = {job.number for job in elastic if _can_grow(job, job.size)}
        candidates = bidders
        if growing:
            candidates = [job for number, job in jobs.items() if number not in leases or number in growing]
        ranked = self._ranked_bids(candidates, capacity)
        bids = {job: bid for job, bid in ranked if job.number not in leases}
        offers = _Offers(capacity, bids, leases, self._lease_ns)
        last = self._history.next
        offers.make(last if last is not None and last.job in jobs else None)
        if elastic:
            offers.grow([job for job, _ in ranked])
        return offers

    def _ranked_bids(self, jobs: list[ActiveJob], capacity: Capacity) -> list[tuple[ActiveJob, Bid]]:
        """Return the jobs with their bids, from the most unfairly treated. Ties keep their order."""
        bids = [(job, capacity.bid(job)) for job in jobs]
        if len(bids) > 1:  # Most calls have one new job, and need no estimate.
            lease_s = self._lease_ns / 1e9
            bids.sort(key=lambda item: -self._unfairness(item[0], lease_s, item[1].share))
        return bids

    def _unfairness(self, job: ActiveJob, lease_s: float, share: float) -> float:
        """Return a job's life if it waits for one more lease, divided by its run time on a fair part of the cluster.

        share : the job's dominant share of the whole cluster
        """
        history = self._history
        duration_s = job.duration_s
        if duration_s == float("inf"):
            return 0.0  # A job that never ends has no finish time, so it comes last.
        ahead_s = lease_s + job.remaining_s
        life_s = job.wait_s + ahead_s
        # The number of jobs is assumed to stay as it is now.
        # `mean_jobs` is the integral of the number of jobs over this job's life, divided by that life.
        mean_jobs = (history.job_seconds - history.at_arrival[job.number] + history.job_count * ahead_s) / life_s
        # Only an elastic job can run faster than in its trace, if its part of the cluster is large enough.
        least_slowdown = usual_size(job) / job.max_size if job.is_elastic else 1.0
        # On 1 / mean_jobs of the cluster, a job that needs `share` of the cluster is slower by their ratio.
        slowdown = max(mean_jobs * share, least_slowdown)
        return float(life_s / max(duration_s * slowdown, 1e-9))


def _without_too_large(
    jobs: Mapping[int, ActiveJob], waiting: list[int], capacity: Capacity
) -> Mapping[int, ActiveJob]:
    """Leave out the waiting jobs that can never run, which would hold back the rest for good."""
    too_large = {number for number in waiting if not capacity.bid(jobs[number]).could_run}
    if not too_large:
        return jobs
    return {number: job for number, job in jobs.items() if number not in too_large}


def _elastic_jobs(jobs: Mapping[int, ActiveJob], capacity: Capacity) -> list[ActiveJob]:
    if not capacity.has_elastic_jobs:  # This saves asking every job at every event.
        return []
    return [job for job in jobs.values() if job.is_elastic]


def _can_grow(job: ActiveJob, size: int) -> bool:
    return job.is_elastic and size < job.max_size


class _Offers:
    """The offers of one call.

    bidders : the jobs without a lease and their bids, from the most unfairly treated
    leases  : when the lease of each job ends, by its number
    granted : the bidders that have got a lease
    next    : the reservation of the first bidder that has got none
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
        # The reserved nodes, which later bidders take only if there is no other room.
        self._avoided: npt.NDArray[np.bool_] | None = None

    def size(self, job: ActiveJob) -> int:
        """Return the number of pods of a job that has a lease."""
        room = self._division.rooms.get(job.number)
        return job.size if room is None else len(room.pods)

    def make(self, last: _Next | None) -> None:
        """Give each bidder a lease if there is room. `last` is the reservation of the previous call."""
        if last is not None:
            self._avoided = self._capacity.node_mask(last.reservation.room.nodes)
        for job, bid in self._bidders.items():
            if last is not None and job.number == last.job and self.next is None:
                self._avoided = None  # The nodes were kept for this job.
            # Try the job's full size, and then its fewest pods. `least` is the smallest demand that was tried.
            least = bid.demand
            is_granted = self._grant(job, bid.demand)
            if not is_granted and bid.least < bid.size:
                least = self._capacity.demand(job, bid.least)
                is_granted = self._grant(job, least)
            if is_granted:
                self.leases[job.number] = min(self._capacity.now_ns + self._lease_ns, NEVER)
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
            profile.reserve(self.next.job, self.next.reservation)
        return profile

    def _grant(self, job: ActiveJob, demand: Demand) -> bool:
        return self._division.grant(job, len(demand.pods), avoided=self._avoided, demand=demand)

    def _add_pod(self, job: ActiveJob) -> bool:
        """Give a job one more pod if there is room and that makes it faster."""
        size = self.size(job)
        room = self._division.rooms.get(job.number)
        before = self._speed(job, job.node_rows if room is None else room.nodes)
        return self._division.grant(job, size + 1, accepts=lambda room: self._speed(job, room.nodes) > before)

    def _speed(self, job: ActiveJob, nodes: npt.NDArray[np.int64]) -> float:
        return job.speed_on(self._capacity.node_names(nodes))

    def _reserve(self, job: ActiveJob, demand: Demand) -> None:
        """Reserve the earliest lease that the current leases leave room for."""
        reservation = self._division.profile(self.leases).earliest(job.number, demand, self._lease_ns)
        if reservation is not None:
            self.next = _Next(job.number, reservation)
            self._avoided = self._capacity.node_mask(reservation.room.nodes)

    def _shorten_lease(self, job: int) -> None:
        """End a job's lease at the start of the reservation if it has been granted a reserved node."""
        if self.next is not None and self._avoided is not None and self._avoided[self._division.rooms[job].nodes].any():
            self.leases[job] = min(self.leases[job], self.next.reservation.start_ns)
