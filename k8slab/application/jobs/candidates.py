"""The running jobs that the waiting jobs of one pass of a preemptive queue may stop."""

import numpy as np

from k8slab import kernels
from k8slab.application.jobs.scheduling_pass import QueueParts
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.ports.state import is_terminating


class Candidates:
    """The jobs that run at the start of a pass, except those that an eviction is already stopping.

    A job's place is its index in `jobs`. A waiting job may stop the running jobs at later places. It first takes the
    jobs that would get no capacity if the cluster were emptied and filled in the queue's order, because they must make
    way in any case. Within each of the two groups, the last in the queue goes first.

    jobs       : int64[n]     the waiting and the running jobs, in the queue's order
    pods       : int64[p]     the bound pods of the running jobs; one or more
    least      : int64[n, R]  a lower bound on the total request of each waiting job, at the start of the pass
    free_total : int64[R]     the free capacity at that time
    """

    def __init__(self, parts: QueueParts, jobs: Ints, pods: Ints, least: Ints, free_total: Ints) -> None:
        self._parts = parts
        self._jobs = jobs

        # The running jobs are numbered in the queue's order. Running job i is at the place `_place[i]`.
        place_of_job = np.empty(parts.table.count, dtype=np.int64)
        place_of_job[jobs] = np.arange(len(jobs))
        job_of_pod = parts.table.job_of[pods]
        place_of_pod = place_of_job[job_of_pod]
        pod_count_at_place = np.bincount(place_of_pod)
        (self._place,) = pod_count_at_place.nonzero()

        # Running job i has the pods `sorted_pods[bounds[i] : bounds[i + 1]]`.
        sorted_pods = pods[place_of_pod.argsort(kind="stable")]
        bounds = np.zeros(len(self._place) + 1, dtype=np.int64)
        pod_count_at_place[self._place].cumsum(out=bounds[1:])
        self._running = kernels.victims.RunningJobs(bounds, sorted_pods, *parts.model.held(sorted_pods))

        # The remaining arrays are indexed by running job. `reduceat` combines the values of each job's pods.
        is_stopping = np.logical_or.reduceat(is_terminating(parts.state, sorted_pods), bounds[:-1])
        requests = np.add.reduceat(parts.state.pod_request.take(sorted_pods, axis=0), bounds[:-1])
        # A job that is already stopping keeps its capacity, so it neither frees nor asks for any.
        requests[is_stopping] = 0
        would_fit = self._would_fit_if_refilled(requests, least, free_total)

        # Later places get lower keys. Adding the number of places puts the jobs that would fit after all others.
        sort_key = would_fit * len(jobs) - self._place
        order = sort_key.argsort()
        # The running jobs that can still be stopped, in the order in which they are tried.
        self._order = order[~is_stopping[order]]

    def _would_fit_if_refilled(self, running_requests: Ints, least: Ints, free_total: Ints) -> Mask:
        """Return which running jobs would fit if the cluster were emptied and then filled in the queue's order."""
        request_at_place = least.copy()
        request_at_place[self._place] = running_requests
        emptied_total = free_total + np.einsum("ij->j", running_requests)  # The `einsum` sums over the jobs.
        fits_at_place = np.empty(len(self._jobs), dtype=np.bool_)
        kernels.victims.fill_in_order(emptied_total, request_at_place, fits_at_place)
        return fits_at_place[self._place]

    def victims(self, place: int) -> list[int]:
        """Return the places of the jobs that must stop for the job at `place`. Empty if stopping all is not enough."""
        model = self._parts.model
        job = self._jobs.item(place)
        waiting = self._parts.tracker.waiting[job]
        candidate_places = self._place[self._order]
        later = self._order[candidate_places > place]
        free = self._parts.free_now.capacity.copy()
        count = kernels.victims.select_victims(
            free, model.needs, waiting.pods, waiting.needed, model.domains(job, waiting), self._running, later
        )
        # The kernel has tried the first `count` candidates, and has overwritten those that may keep running with -1.
        tried = later[:count]
        must_stop = tried[tried >= 0]
        places: list[int] = self._place[must_stop].tolist()
        return places

    def remove(self, places: list[int]) -> None:
        """Record that the jobs at these places have stopped."""
        is_stopped = np.zeros(len(self._jobs), dtype=np.bool_)
        is_stopped[places] = True
        candidate_places = self._place[self._order]
        self._order = self._order[~is_stopped[candidate_places]]
