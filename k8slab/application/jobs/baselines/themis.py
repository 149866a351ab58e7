"""The finish-time fairness of Themis."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from k8slab.application.jobs.baselines.amounts import dominant_share, request, runnable, total, usual_size
from k8slab.units import duration_ns

if TYPE_CHECKING:
    from k8slab.application.jobs.active_job import ActiveJob
    from k8slab.application.jobs.allocation_capacity import Capacity
    from k8slab.domain.arrays import Floats


@dataclass
class _History:
    """The integral of the number of jobs over time, its value at each job's arrival, and the ends of leases."""

    time_s: float = 0.0
    job_count: int = 0
    job_seconds: float = 0.0
    at_arrival: dict[ActiveJob, float] = field(default_factory=dict)
    lease_end_s: dict[ActiveJob, float] = field(default_factory=dict)


@dataclass(frozen=True)
class Themis:
    """Free resources are leased to the jobs that are furthest from finish-time fairness. The queue "themis".

    It follows Mahajan et al., "Themis: Fair and Efficient GPU Cluster Scheduling", NSDI 2020. A job's unfairness is its
    completion time in the shared cluster, divided by that on 1/N of the cluster, where N is the mean number of jobs
    during its life. The differences from the paper are:

    - There is no auction. Each job bids for its size in the trace only, so the offers go down the order of unfairness,
      which the paper gets with a fairness knob close to 1. No job pays with a part of its allocation.
    - Unfairness is estimated for the case that the job waits for one more lease, from its true run time at speed 1.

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
        now_s = capacity.now_s
        lease_s = duration_ns(self.lease) / 1e9
        jobs = runnable(jobs, capacity)
        history.job_seconds += history.job_count * (now_s - history.time_s)
        history.time_s = now_s
        history.job_count = len(jobs)
        history.at_arrival = {job: history.at_arrival.get(job, history.job_seconds) for job in jobs}
        # The margin absorbs the rounding of times to nanoseconds.
        leases = {job: end_s for job, end_s in history.lease_end_s.items() if job.size and end_s > now_s + 1e-6}
        sizes = {job: job.size for job in jobs if job in leases}
        resources = total(capacity)
        free = resources - sum(request(job, size) for job, size in sizes.items())
        bidders = [job for job in jobs if job not in sizes]
        for job in sorted(bidders, key=lambda job: -self._unfairness(job, lease_s, resources)):
            amounts = request(job, usual_size(job))
            if (amounts <= free).all():
                sizes[job] = usual_size(job)
                leases[job] = now_s + lease_s
                free -= amounts
        history.lease_end_s = leases
        if len(sizes) < len(jobs) and leases:
            capacity.call_at(min(leases.values()))
        return sizes

    def _unfairness(self, job: ActiveJob, lease_s: float, resources: Floats) -> float:
        history = self._history
        if job.duration_s == float("inf"):
            return 0.0
        ahead_s = lease_s + job.remaining_s
        life_s = job.wait_s + ahead_s
        mean_jobs = (history.job_seconds - history.at_arrival[job] + history.job_count * ahead_s) / life_s
        slowdown = max(mean_jobs * dominant_share(request(job, usual_size(job)), resources), 1.0)
        return float(life_s / max(job.duration_s * slowdown, 1e-9))
