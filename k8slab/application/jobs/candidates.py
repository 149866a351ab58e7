"""The running jobs that the waiting jobs of one pass of a preemptive queue may stop."""

from __future__ import annotations

import numpy as np

from k8slab import kernels
from k8slab.application.jobs.scheduling_pass import QueueParts
from k8slab.domain.arrays import Ints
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

        # Sort the pods by the place of their job, and count the pods at each place.
        place_of = np.empty(parts.table.count, dtype=np.int64)
        place_of[jobs] = np.arange(len(jobs))
        pod_places = place_of[parts.table.job_of[pods]]
        pods = pods[pod_places.argsort(kind="stable")]
        sizes = np.bincount(pod_places)
        # The place in the queue of each running job.
        (self._place,) = sizes.nonzero()
        # Running job i is at `_place[i]`, and has `pods[bounds[i] : bounds[i + 1]]`.
        bounds = np.zeros(len(self._place) + 1, dtype=np.int64)
        sizes[self._place].cumsum(out=bounds[1:])
        self._running = kernels.victims.RunningJobs(bounds, pods, *parts.model.held(pods))

        # For each running job: whether none of its pods is terminating, and the sum of its pods' requests.
        stays = ~np.logical_or.reduceat(is_terminating(parts.state, pods), bounds[:-1])
        requests = np.add.reduceat(parts.state.pod_request.take(pods, axis=0), bounds[:-1])
        # A terminating job keeps its capacity, so it neither frees nor asks for any.
        requests[~stays] = 0

        # Fill the emptied cluster in the queue's order. `within_capacity` says, by place, which jobs fit.
        # The `einsum` sums the requests over the jobs.
        wanted = least.copy()
        wanted[self._place] = requests
        within_capacity = np.empty(len(jobs), dtype=np.bool_)
        kernels.victims.fill_in_order(free_total + np.einsum("ij->j", requests), wanted, within_capacity)

        # The sort key puts the jobs that did not fit first, and later places before earlier ones within each group.
        order = (within_capacity[self._place] * len(jobs) - self._place).argsort()
        # The running jobs that can still be stopped, as indices into `_place`, in the order in which they are tried.
        self._order = order[stays[order]]

    def victims(self, place: int) -> list[int]:
        """Return the places of the jobs that must stop for the job at `place`. Empty if stopping all is not enough."""
        model = self._parts.model
        job = self._jobs.item(place)
        waiting = self._parts.tracker.waiting[job]
        later = self._order[self._place[self._order] > place]
        free = self._parts.free_now.capacity.copy()
        count = kernels.victims.select_victims(
            free, model.needs, waiting.pods, waiting.needed, model.domains(job, waiting), self._running, later
        )
        # The kernel has tried the first `count` candidates, and has overwritten those that may keep running with -1.
        tried = later[:count]
        places: list[int] = self._place[tried[tried >= 0]].tolist()
        return places

    def remove(self, places: list[int]) -> None:
        """Record that the jobs at these places have stopped."""
        is_stopped = np.zeros(len(self._jobs), dtype=np.bool_)
        is_stopped[places] = True
        self._order = self._order[~is_stopped[self._place[self._order]]]
