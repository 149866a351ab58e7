"""Hold each job back from the job queue while Kueue has not admitted it."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from k8slab.application.jobs.scheduler import JobScheduler
from k8slab.application.runtime.calendar import Rank
from k8slab.domain.arrays import Ints
from k8slab.domain.columns import Tolerations
from k8slab.domain.kueue.quota import Flavors, PodSet, Workload
from k8slab.domain.kueue.scheduler import KueueScheduler
from k8slab.domain.notices import Notice
from k8slab.domain.pod_spec import PodSpec

_ENDS: Final = ("FINISHED", "POD_REMOVED")


class Template(NamedTuple):
    """What the pods of one class have in common before admission. `name` is that of their pod set, or ""."""

    name: str
    tolerations: Tolerations
    spec: PodSpec
    unsuitable: frozenset[str]


class ManagedJobs(NamedTuple):
    """The constant inputs of the controller.

    queues    : job -> its LocalQueue and its priority
    template  : int64[P]  an index into `templates`
    resources : for each column of the requests that counts, its index, its name in the quotas, and the divisor
    """

    queues: Mapping[int, tuple[str, int]]
    template: Ints
    templates: list[Template]
    resources: list[tuple[int, str, int]]


class KueueController:
    """Submits a job when its first pod arrives, and releases its quota when the last has ended.

    Within a time step, only the net effect of the decisions reaches the pods.

    arrival_ns : job -> the time of its arrival, for those that have arrived
    stopped    : the job of each preemption that has stopped pods
    """

    name = "kueue"
    rank: int = Rank.SCHEDULING - 1
    notices: tuple[Notice, ...] = ()

    def __init__(self, kueue: KueueScheduler, scheduler: JobScheduler, jobs: ManagedJobs) -> None:
        self.kueue = kueue
        self.jobs = jobs
        self._scheduler = scheduler
        self._state, self._table = scheduler.parts.state, scheduler.parts.table
        self._seen = self._state.version
        self.arrival_ns: dict[int, int] = {}
        self.stopped: list[int] = []
        self._live_pods: dict[int, set[int]] = {}
        self._workloads: dict[int, Workload] = {}
        self._pod_sets: dict[int, list[str]] = {}
        self._shapes: dict[tuple[tuple[int, ...], ...], tuple[tuple[PodSet, ...], list[str]]] = {}
        self._edits_pods = any(flavor.labels or flavor.tolerations for flavor in kueue.config.flavors.values())
        for job in jobs.queues:
            scheduler.set_held(job, True)

    def next_ns(self, now_ns: int) -> int | None:
        return now_ns if self._state.version != self._seen else self.kueue.next_ns

    def run_once(self, now_ns: int) -> None:
        kueue, logged = self.kueue, len(self.kueue.log)
        self._read_journal(now_ns)
        if len(kueue.log) > logged or (kueue.next_ns is not None and kueue.next_ns <= now_ns):
            kueue.run(now_ns)
        admitted: dict[int, Flavors] = {}
        for event in kueue.log[logged:]:
            if event.kind == "admit":
                admitted[event.workload.number] = event.flavors or {}
            elif event.kind == "evict" and admitted.pop(event.workload.number, None) is None:
                self._stop(event.workload.number, now_ns)
        for job, flavors in admitted.items():
            if self._edits_pods:
                self._apply_flavors(job, flavors)
            self._scheduler.set_held(job, False)
        self._seen = self._state.version

    def _read_journal(self, now_ns: int) -> None:
        arrived, live = [], self._live_pods
        for change in self._state.changes(self._seen):
            if change.verb != "POD_ADDED" and change.verb not in _ENDS:
                continue
            for pod, job in zip(change.pod_rows.tolist(), self._table.jobs_of(change.pod_rows).tolist(), strict=True):
                if change.verb == "POD_ADDED" and job in self.jobs.queues:
                    arrived += [] if job in live else [job]
                    live.setdefault(job, set()).add(pod)
                elif job in live:
                    live[job].discard(pod)
                    if not live[job]:
                        self._finish(job, now_ns)
        for job in dict.fromkeys(arrived):
            name, priority = self.jobs.queues[job]
            self.arrival_ns.setdefault(job, now_ns)
            if job in live and not (local_queue := self.kueue.config.local_queues[name]).blocked:
                pod_sets, self._pod_sets[job] = self._shape(self._table.pods_of(job))
                queue = self.kueue.queues[local_queue.cluster_queue]
                self._workloads[job] = Workload(job, queue, priority, now_ns, pod_sets)
                self.kueue.submit(self._workloads[job], now_ns)

    def _finish(self, job: int, now_ns: int) -> None:
        del self._live_pods[job]
        if (workload := self._workloads.pop(job, None)) is not None:
            self._scheduler.set_held(job, True)  # in case more of its pods arrive
            self.kueue.finish(workload, now_ns)

    def _shape(self, pods: Ints) -> tuple[tuple[PodSet, ...], list[str]]:
        """Return the pod sets of a job in the order of their first pods, and the pod set of each pod by row."""
        rows = pods if len(pods) == 1 else sorted(pods.tolist())
        columns = zip(self.jobs.template[rows].tolist(), self._state.pod_request[rows].tolist(), strict=True)
        kinds = tuple((template, *request) for template, request in columns)
        if kinds not in self._shapes:
            sets: dict[tuple[int, ...], PodSet] = {}
            for kind, size in Counter(kinds).items():
                template, request = self.jobs.templates[kind[0]], kind[1:]
                name = template.name or "main"
                name += f"-{len(sets) + 1}" if any(other.name == name for other in sets.values()) else ""
                totals = [(key, -(-request[at] // unit) * size) for at, key, unit in self.jobs.resources if request[at]]
                sets[kind] = PodSet(name, size, tuple(totals), template.unsuitable)
            self._shapes[kinds] = tuple(sets.values()), [sets[kind].name for kind in kinds]
        return self._shapes[kinds]

    def _apply_flavors(self, job: int, flavors: Flavors) -> None:
        state: Any = self._state  # the released port updates only requests
        for pod, pod_set in zip(sorted(self._table.pods_of(job).tolist()), self._pod_sets[job], strict=True):
            _, tolerations, spec, _ = self.jobs.templates[self.jobs.template[pod]]
            for name in dict.fromkeys(flavors[pod_set].values()):
                tolerations, spec = self.kueue.config.flavors[name].applied_to(tolerations, spec)
            if pod in self._live_pods[job]:
                state.update_pod(pod, tolerations=tolerations, spec=spec)

    def _stop(self, job: int, now_ns: int) -> None:
        state, pods, progress = self._state, self._table.pods_of(job), self._scheduler.progress
        self._scheduler.set_held(job, True)
        if progress is not None:
            progress.sync(now_ns)
        # The evictor completes the eviction of terminating pods.
        state.unbind(bound := pods[(state.pod_node[pods] >= 0) & (state.pod_leaving[pods] == 0)])
        if len(bound) and (state.pod_node[pods] < 0).all():
            self.stopped.append(job)
            if progress is not None:
                progress.stop(job, "restart", now_ns)
        if len(nominated := pods[state.pod_nominated[pods] >= 0]):
            state.nominate(nominated, -1)
