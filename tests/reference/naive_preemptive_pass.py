"""A pass of a preemptive queue that visits every job, and tests the capacity after every candidate."""

from k8slab.application.jobs.preemptive_pass import PreemptivePass
from k8slab.domain.ports.state import is_terminating


class NaivePass(PreemptivePass):
    def _start_in_order(self, jobs):
        jobs = jobs.tolist()
        candidates = self._all_candidates(jobs)
        for job in jobs:
            candidates = [other for other in candidates if other != job]
            if job not in self._waiting or self._waiting[job].is_extra or self._try_start(job):
                continue
            victims = self._victims(job, candidates)
            if victims and self._start_in_place_of(job, victims):
                candidates = [other for other in candidates if other not in victims]
            elif self._parts.queue.when_blocked == "wait" and self._blocks(job):
                return
        for job in jobs:
            if job in self._waiting and self._waiting[job].is_extra:
                self._try_start(job)

    def _all_candidates(self, jobs):
        state = self._parts.state
        running = self._progress.running
        requests = {
            job: state.pod_request[pods].sum(axis=0)
            for job, pods in running.items()
            if not is_terminating(state, pods).any()
        }
        left = self._free.total + sum(requests.values())
        fitting = set()
        for job in jobs:
            request = requests.get(job, self._parts.tracker.least[job])
            if (job in requests or job not in running) and (request <= left).all():
                fitting.add(job)
                left = left - request
        return sorted((job for job in reversed(jobs) if job in requests), key=lambda job: job in fitting)

    def _victims(self, job, candidates):
        model = self._parts.model

        def fits_without(others):
            free = model.free()
            for other in others:
                model.release(free, self._progress.running[other])
            return model.fits(free, job, self._waiting[job])

        count = next((count for count in range(len(candidates) + 1) if fits_without(candidates[:count])), 0)
        victims = candidates[:count]
        for victim in reversed(victims[:-1]):
            if fits_without(fewer := [other for other in victims if other != victim]):
                victims = fewer
        return victims
