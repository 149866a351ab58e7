"""Why Kueue had not admitted a job at an earlier time.

Kueue's log is replayed up to that time, and its flavor assignment is repeated for the job. The assignment's mode is
FIT if the quota suffices, PREEMPT if it suffices after preemptions, and lower if it does not suffice.
"""

from dataclasses import replace

import numpy as np

from k8slab.analysis.explain.causes import Cause, Finding
from k8slab.analysis.explain.fit import Demand, Fit
from k8slab.analysis.explain.obstacles import Obstacles
from k8slab.application.kueue.controller import KueueController
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.kueue.explanation import PastScheduler, has_no_usable_flavor, latest_misfits
from k8slab.domain.kueue.flavors import Assignment, FitMode, assign
from k8slab.domain.kueue.quota import Workload
from k8slab.units import listed
lazy from k8slab.analysis.explain.diagnosis import Diagnosis


class PastAdmission:
    """Kueue's queues, at the time of a `PastState`."""

    def __init__(self, diagnosis: Diagnosis, controller: KueueController) -> None:
        self._diagnosis = diagnosis
        self._controller = controller
        self._past = PastScheduler(controller.kueue)

    def find(self, job: int, demand: Demand) -> Finding:
        """Say why a job with these pending pods is not admitted. `KueueOutcomes.describe` has Kueue's own account."""
        past = self._past
        past.seek(self._diagnosis.state.now_ns)
        workload = past.workloads.get(job)
        if workload is None:
            return Finding(Cause.NOT_ADMITTED, "")
        queue = workload.queue
        pending = past.scheduler.pending[queue]
        # The job was not waiting for quota, but for something else, such as the end of a backoff.
        if workload not in pending or has_no_usable_flavor(workload):
            return Finding(Cause.NOT_ADMITTED, "", queue.name)

        entry = assign(replace(workload, resume=()), past.scheduler.config.fair_strategies)
        if entry.mode is FitMode.PREEMPT and all(victim.is_evicting for victim in entry.victims):
            return Finding(Cause.PREEMPTION, "", queue.name)
        # In a strict queue, only the first job can be admitted.
        is_behind = queue.config.is_strict and pending.head() is not workload
        if entry.mode < FitMode.PREEMPT:
            return Finding(Cause.QUOTA, "", queue.name).along_with(
                self._overtaken(workload) or self._full(entry, demand)
            )

        # The quota was within reach. A misfit is a flavor in whose topology Kueue found no place for the pods.
        misfits = latest_misfits(past.scheduler, workload)
        if misfits:
            flavors = [misfit.flavor for misfit in misfits if misfit.flavor]
            return self._without_placement(self._fit(demand, flavors[:1]))

        if not is_behind:
            return Finding(Cause.QUEUE_ORDER if entry.mode is FitMode.FIT else Cause.QUOTA, "", queue.name)
        # A job behind another in a strict queue is held by the order, unless the nodes were full anyway.
        behind = Finding(Cause.QUEUE_ORDER, "", queue.name, "queueingStrategy")
        full = self._full(entry, demand) if entry.mode is FitMode.FIT else None
        return behind if full is None else full.along_with(behind)

    def _fit(self, demand: Demand, flavors: list[str]) -> Fit:
        """Return the fit of pods as if they had been admitted to some flavors."""
        filters = self._diagnosis.filters
        if not (flavors and self._controller.edits_pods):
            return Fit(filters, demand)
        pods = filters.state.pod_columns(demand.pods)
        jobs = self._controller.jobs
        # Edit each distinct pod template once. `codes` is the position of each pod's template in `numbers`.
        numbers, codes = np.unique(jobs.template[demand.pods], return_inverse=True)
        edited = []
        for number in numbers.tolist():
            tolerations = jobs.templates[number].tolerations
            spec = jobs.templates[number].spec
            for name in flavors:
                tolerations, spec = self._controller.kueue.config.flavors[name].applied_to(tolerations, spec)
            edited.append((tolerations, spec))
        template_tolerations, template_specs = zip(*edited, strict=True)
        pod_tolerations = Codes.of(template_tolerations).take(codes)
        pod_specs = Codes.of(template_specs).take(codes)
        return Fit(filters, demand, pods=replace(pods, tolerations=pod_tolerations, specs=pod_specs))

    def _without_placement(self, fit: Fit) -> Finding:
        """Blame the topology only if the flavor's nodes have room for the pods without the topology."""
        obstacles = Obstacles(self._diagnosis, fit)
        if fit.fits:
            return obstacles.unless_full(Finding(Cause.TOPOLOGY, ""))
        return obstacles.find(np.zeros(0, dtype=np.int64))

    def _full(self, entry: Assignment, demand: Demand) -> Finding | None:
        """Return a finding if an admission would not help, because the nodes of each flavor have too little free."""
        flavors = list(entry.workload.queue.levels)
        if not self._controller.edits_pods:
            flavors = flavors[:1]  # All flavors give the same fit.
        full = None
        for flavor in flavors:
            fit = self._fit(demand, [flavor])
            if not fit.matching.any():
                continue
            if not len(fit.lacking):
                return None  # This flavor's nodes have enough free.
            full = fit
        if full is None:
            return None
        return Finding(Cause.FULL, full.shortage(full.free, "free"), self._diagnosis.state.schema.names[full.scarcest])

    def _overtaken(self, workload: Workload) -> Finding | None:
        """Name the admitted jobs of the same queue that arrived later, but have a higher priority."""
        later = [
            other.number
            for other in workload.queue.admitted
            if other.created_ns > workload.created_ns and other.priority > workload.priority
        ]
        if not later:
            return None
        names = listed(self._diagnosis.run.kueue_outcomes.names[job] for job in later)
        return Finding(
            Cause.OVERTAKEN, f"Quota went to {names}, which arrived later but had a higher priority.", "", "priority"
        )
