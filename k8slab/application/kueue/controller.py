"""Hold each job back from the job queue while Kueue has not admitted it."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from itertools import repeat
from typing import Any, Final, NamedTuple

from k8slab.application.jobs.scheduler import JobScheduler
from k8slab.application.runtime.calendar import Rank
from k8slab.domain.arrays import Ints
from k8slab.domain.columns import Tolerations
from k8slab.domain.kueue.quota import Flavors, PodSet, Workload
from k8slab.domain.kueue.scheduler import Event, KueueScheduler
from k8slab.domain.notices import Notice
from k8slab.domain.pod_spec import PodSpec
from k8slab.domain.ports.state import is_terminating

_POD_EVENTS: Final = ("POD_ADDED", "FINISHED", "POD_REMOVED")


class Template(NamedTuple):
    """What the pods of one class have in common before admission.

    name      : that of their pod set, or ""
    resources : for each column of the requests that counts, its index, its name in the quotas, and the divisor
    """

    name: str
    tolerations: Tolerations
    spec: PodSpec
    unsuitable: frozenset[str]
    resources: list[tuple[int, str, int]]


class ManagedJobs(NamedTuple):
    """The constant inputs of the controller.

    queues    : job -> its LocalQueue and its priority
    template  : int64[P]  an index into `templates`
    """

    queues: Mapping[int, tuple[str, int]]
    template: Ints
    templates: list[Template]


def net_effect(events: Iterable[Event]) -> tuple[list[int], dict[int, Flavors]]:
    """Return the jobs that lose their earlier admission in a time step, and the flavors of those that gain one."""
    evicted, admitted = [], {}
    for event in events:
        if event.kind == "admit":
            admitted[event.workload.number] = event.flavors or {}
        elif event.kind == "evict" and admitted.pop(event.workload.number, None) is None:
            evicted.append(event.workload.number)
    return evicted, admitted


class KueueController:
    """Submits a job when its first pod arrives, and releases its quota when the last has ended.

    Within a time step, only the net effect of the decisions reaches the pods.

    arrival_ns : job -> the time of its arrival, for those that have arrived
    stopped    : the job of each preemption that has stopped pods
    applied    : the number of log entries that have reached the pods. The compiled queue loop can leave the entries of
                 the next time step, in which that step's arrivals and completions are then ignored
    edits_pods : whether admissions change the pods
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
        self.applied = 0
        self._live_pods: dict[int, set[int]] = {}
        self._workloads: dict[int, Workload] = {}
        self._pod_sets: dict[int, list[str]] = {}
        self._shapes: dict[tuple[tuple[int, ...], ...], tuple[tuple[PodSet, ...], list[str]]] = {}
        self.edits_pods = any(flavor.labels or flavor.tolerations for flavor in kueue.config.flavors.values())
        scheduler.set_held(jobs.queues, True)

    def next_ns(self, now_ns: int) -> int | None:
        if self._state.version != self._seen:
            return now_ns
        return self.kueue.log[self.applied].time_ns if self.applied < len(self.kueue.log) else self.kueue.next_ns

    def run_once(self, now_ns: int) -> None:
        self.decide(self._read_journal(), now_ns)
        events, self.applied = self.kueue.log[self.applied :], len(self.kueue.log)
        # More pods of a finished job may arrive.
        self._scheduler.set_held([event.workload.number for event in events if event.kind == "finish"], True)
        evicted, admitted = net_effect(events)
        for job in evicted:
            self._stop(job, now_ns)
        for job, flavors in admitted.items() if self.edits_pods else ():
            self._apply_flavors(job, flavors)
        self._scheduler.set_held(admitted, False)
        self.skip_journal()

    def skip_journal(self) -> None:
        """Mark the journal as read."""
        self._seen = self._state.version

    def is_whole(self, job: int) -> bool:
        """Return whether all pods of a job have arrived and none has ended."""
        return len(self._live_pods[job]) == self._table.size.item(job)

    def decide(self, changes: Iterable[tuple[bool, int, int]], now_ns: int) -> None:
        """Run Kueue for a time step. Each change says whether a pod has arrived or ended, with the pod and its job."""
        kueue, live, queues, logged = self.kueue, self._live_pods, self.jobs.queues, len(self.kueue.log)
        arrived = []
        for has_arrived, pod, job in changes:
            if job not in live:
                if has_arrived and job in queues:
                    live[job] = {pod}
                    arrived.append(job)
            elif has_arrived:
                live[job].add(pod)
            else:
                live[job].discard(pod)
                if not live[job]:
                    del live[job]
                    if job in self._workloads:
                        kueue.finish(self._workloads.pop(job), now_ns)
        for job in arrived:
            name, priority = queues[job]
            self.arrival_ns.setdefault(job, now_ns)
            local_queue = kueue.config.local_queues[name]
            if job in live and job not in self._workloads and not local_queue.blocked:
                pod_sets, self._pod_sets[job] = self._shape(self._table.pods_of(job))
                queue = kueue.queues[local_queue.cluster_queue]
                self._workloads[job] = Workload(job, queue, priority, now_ns, pod_sets)
                kueue.submit(self._workloads[job], now_ns)
        if len(kueue.log) > logged or (kueue.next_ns is not None and kueue.next_ns <= now_ns):
            kueue.run(now_ns)

    def _read_journal(self) -> Iterator[tuple[bool, int, int]]:
        for change in self._state.changes(self._seen):
            if change.event_type in _POD_EVENTS:
                jobs = self._table.jobs_of(change.pod_rows).tolist()
                yield from zip(repeat(change.event_type == "POD_ADDED"), change.pod_rows.tolist(), jobs)

    def _shape(self, pods: Ints) -> tuple[tuple[PodSet, ...], list[str]]:
        """Return the pod sets of a job in the order of their first pods, and the pod set of each pod by row."""
        templates, requests = self.jobs.template, self._state.pod_request
        kinds = tuple([(templates.item(pod), *requests[pod].tolist()) for pod in sorted(pods.tolist())])
        if kinds not in self._shapes:
            sets: dict[tuple[int, ...], PodSet] = {}
            for kind, size in Counter(kinds).items():
                template, request = self.jobs.templates[kind[0]], kind[1:]
                name = template.name or "main"
                name += f"-{len(sets) + 1}" if any(other.name == name for other in sets.values()) else ""
                totals = [(key, -(-request[at] // unit) * size) for at, key, unit in template.resources if request[at]]
                sets[kind] = PodSet(name, size, tuple(totals), template.unsuitable)
            self._shapes[kinds] = tuple(sets.values()), [sets[kind].name for kind in kinds]
        return self._shapes[kinds]

    def _apply_flavors(self, job: int, flavors: Flavors) -> None:
        state: Any = self._state  # the released port updates only requests
        for pod, pod_set in zip(sorted(self._table.pods_of(job).tolist()), self._pod_sets[job], strict=True):
            _, tolerations, spec, _, _ = self.jobs.templates[self.jobs.template[pod]]
            for name in dict.fromkeys(flavors[pod_set].values()):
                tolerations, spec = self.kueue.config.flavors[name].applied_to(tolerations, spec)
            if pod in self._live_pods[job]:
                state.update_pod(pod, tolerations=tolerations, spec=spec)

    def _stop(self, job: int, now_ns: int) -> None:
        state, pods, progress = self._state, self._table.pods_of(job), self._scheduler.progress
        self._scheduler.set_held([job], True)
        if progress is not None:
            progress.sync(now_ns)
        # The evictor completes the eviction of terminating pods.
        state.unbind(bound := pods[(state.pod_node[pods] >= 0) & ~is_terminating(state, pods)])
        if len(bound) and (state.pod_node[pods] < 0).all():
            self.stopped.append(job)
            if progress is not None:
                progress.stop(job, "restart", now_ns)
        if len(nominated := pods[state.pod_nominated[pods] >= 0]):
            state.nominate(nominated, -1)
