"""Let Kueue decide on applied Jobs and quotas, given the Workloads of a dump, and apply its decisions to the dump."""

from __future__ import annotations

from dataclasses import replace
from typing import Final, NamedTuple

import pandas as pd

from k8slab.datasets.kubernetes.admission import Admission
from k8slab.datasets.kubernetes.dump import KUEUE_KINDS, Dump
from k8slab.datasets.kubernetes.fields import ApiObject, Fields
from k8slab.datasets.kubernetes.kinds.custom import EXPANDED_FROM
from k8slab.datasets.kubernetes.pods import PodReader, priority
from k8slab.datasets.kubernetes.replicas import desired_job_pods, inactive_reason
from k8slab.datasets.kubernetes.requests import integer_amount
from k8slab.datasets.kubernetes.templates import template_pod
from k8slab.datasets.kueue.manifests import read_config
from k8slab.domain.kueue.config import PRIORITY_LABEL, QUEUE_LABEL
from k8slab.domain.kueue.explanation import flavor_text, why_pending
from k8slab.domain.kueue.quota import Flavors, PodSet, Workload
from k8slab.domain.kueue.scheduler import KueueScheduler
from k8slab.domain.resources import PODS
from k8slab.errors import UnknownName
from k8slab.units import counted, joined

ADMITTED, NOT_ADMITTED, PREEMPTED = "admitted", "not admitted", "preempted"
_INT32: Final = 2**31 - 1
_MAX_NAMED: Final = 5


class Decision(NamedTuple):
    """A row of `ChangeAnswer.admissions`."""

    workload: str
    cluster_queue: str
    decision: str
    flavors: str = ""
    reason: str = ""


def decisions_table(decisions: list[Decision] | None = None) -> pd.DataFrame:
    """Return decisions as a frame."""
    return pd.DataFrame(decisions or [], columns=Decision._fields, dtype=object)


def describe_decisions(table: pd.DataFrame) -> list[str]:
    """Return a sentence on each of the first decisions."""
    sentences = []
    for name, queue, decision, flavors, reason in table.head(_MAX_NAMED).to_numpy().tolist():
        if decision == ADMITTED:
            sentences.append(f"Kueue admits {name} to ClusterQueue {queue}{f' with flavor {flavors}' * bool(flavors)}.")
        else:
            sentences.append(f"Kueue {'preempts' if decision == PREEMPTED else 'does not admit'} {name}. {reason}")
    rest = len(table) - _MAX_NAMED
    return sentences + [f"It decides on {counted(rest, 'other workload')} too."] * (rest > 0)


def admit_applied(before: Dump, dump: Dump) -> list[Decision]:
    """Run Kueue with instant evictions if a queued Job or one of its objects was applied, and edit `dump` to match."""
    jobs = [job for job in dump.of("Job") if QUEUE_LABEL in job.labels and job is not before.get("Job", job.full_name)]
    if not dump.kueue_objects("ClusterQueue"):
        for job in jobs:
            dump.report.add("kueue-incomplete", f"the ClusterQueue of {_title(job)}")
        return []
    if not jobs and dump.kueue_objects(*KUEUE_KINDS) == before.kueue_objects(*KUEUE_KINDS):
        return []
    return _Cluster(before, dump).decide(jobs)


def _title(job: ApiObject) -> str:
    """Return the title of a Job, or that of the JobSet for which it stands."""
    kind, _, name = job.metadata.inside("annotations").text(EXPANDED_FROM).partition("/")
    return f"{kind} {job.namespace}/{name}" if name else job.title


def _owners(obj: ApiObject) -> list[str]:
    references = obj.metadata.items("ownerReferences")
    return [f"{owner.text('kind')} {obj.namespace}/{owner.text('name')}" for owner in references]


def _condition(obj: ApiObject, kind: str) -> Fields | None:
    conditions = obj.status.items("conditions")
    return next((one for one in conditions if one.text("type") == kind and one.get("status") in ("True", True)), None)


class _Cluster:
    """Kueue's queues, with the Workloads of a dump. `_names` has the Job or other owner of each workload."""

    def __init__(self, before: Dump, dump: Dump) -> None:
        self._before, self._dump, self._admission = before, dump, Admission(dump.copy())
        self._kueue = KueueScheduler(read_config(dump, dump.report))
        self._names: list[str] = []
        self._objects: list[ApiObject] = []
        self._applied: list[Workload] = []
        self._jobs: dict[str, list[ApiObject]] = {}
        self._blocked: list[Decision] = []
        self._now_ns = dump.taken_ns or 0

    def decide(self, jobs: list[ApiObject]) -> list[Decision]:
        dump, kueue, existing = self._dump, self._kueue, set(self._before.kueue_objects("Workload"))
        for obj in dump.kueue_objects("Workload"):
            if obj.spec.get("active") is not False and not _condition(obj, "Finished"):
                self._add_workload(obj, is_applied=obj not in existing)
        self._report_missing_workloads()
        self._now_ns, logged = self._now_ns + 1, len(kueue.log)
        kueue.run(self._now_ns)
        for job in jobs:
            self._jobs.setdefault(_title(job), []).append(job)
        for title, parts in self._jobs.items():
            if title in self._names:
                dump.report.add("unmodeled-field", f"the change to {title}, which Kueue already manages")
            else:
                self._add_jobs(parts)
        kueue.run(self._now_ns)
        return [*self._blocked, *self._apply(logged)]

    def _report_missing_workloads(self) -> None:
        for queue in self._before.kueue_objects("ClusterQueue"):
            stated = max(queue.status.integer(key, 0, _INT32, 0) for key in ("reservingWorkloads", "admittedWorkloads"))
            is_missing = stated > 0 and not self._kueue.queues[queue.name].admitted
            self._dump.report.add("kueue-incomplete", f"the Workloads of {queue.title}", is_missing)
        known = {owner for obj in self._dump.kueue_objects("Workload") for owner in _owners(obj)}
        for job in self._before.of("Job"):
            if QUEUE_LABEL in job.labels and job.title not in known and not inactive_reason(job, []):
                self._dump.report.add("kueue-incomplete", f"the Workload of {job.title}")

    def _pod_set(self, name: str, count: int, pod: ApiObject) -> PodSet:
        config, parsed = self._kueue.config, PodReader().read(next(self._admission.admit([pod]), pod))
        totals = [(key, value * count) for key, value in sorted(parsed.request.items()) if key != PODS and value]
        unsuitable = [
            key for key, flavor in config.flavors.items() if not flavor.suits(parsed.tolerations, parsed.spec)
        ]
        requests = tuple(total for total in totals if not total[0].startswith(config.excluded_prefixes))
        return PodSet(name, count, requests, frozenset(unsuitable))

    def _submit(self, obj: ApiObject, queue: str, level: int, created_ns: int, pod_sets: list[PodSet]) -> Workload:
        workload = Workload(len(self._names), self._kueue.queues[queue], level, created_ns, tuple(pod_sets))
        self._names.append(_title(obj) if obj.kind == "Job" else (*_owners(obj), obj.title)[0])
        self._objects.append(obj)
        self._kueue.submit(workload, created_ns)
        return workload

    def _open_queue(self, obj: ApiObject, name: str) -> str:
        """Return the ClusterQueue of an applied object, or "" if its LocalQueue admits nothing."""
        queues, full_name = self._kueue.config.local_queues, f"{obj.namespace}/{name}"
        if full_name not in queues:
            raise UnknownName("LocalQueue", full_name, queues, f"Found in {obj}.")
        queue, reason = queues[full_name]
        if reason:
            self._blocked.append(Decision(_title(obj), queue, NOT_ADMITTED, reason=f"{reason[0].upper()}{reason[1:]}."))
        return "" if reason else queue

    def _add_workload(self, obj: ApiObject, *, is_applied: bool) -> None:
        admission, name = obj.status.inside("admission"), obj.spec.text("queueName")
        local = self._kueue.config.local_queues.get(f"{obj.namespace}/{name}")
        queue = admission.text("clusterQueue") or (local.cluster_queue if local and not local.blocked else "")
        if (queue := self._open_queue(obj, name) if is_applied else queue) not in self._kueue.queues:
            return
        done = {one.text("name"): one.integer("count", 0, _INT32) for one in obj.status.items("reclaimablePods")}
        pod_sets = []
        for one in obj.spec.items("podSets"):
            pod = replace(
                obj,
                kind="Pod",
                content={"metadata": obj.metadata.content, "spec": one.inside("template", "spec").content},
            )
            key = one.text("name") or "main"
            pod_sets.append(self._pod_set(key, one.integer("count", 0, _INT32, 1) - done.get(key, 0), pod))
        created_ns = obj.metadata.timestamp_ns("creationTimestamp") or self._now_ns
        workload = self._submit(obj, queue, obj.spec.integer("priority", -_INT32 - 1, _INT32, 0), created_ns, pod_sets)
        self._applied += [workload] * is_applied
        reserved = _condition(obj, "QuotaReserved")
        admitted_ns = (reserved and reserved.timestamp_ns("lastTransitionTime")) or created_ns
        self._now_ns = max(self._now_ns, created_ns, admitted_ns)
        if admission.content and not is_applied:
            self._kueue.admit(workload, self._usage(workload, admission), {}, admitted_ns)
            if _condition(obj, "Evicted"):
                self._kueue.evict(workload, admitted_ns)

    def _usage(self, workload: Workload, admission: Fields) -> dict[int, int]:
        """Return the quota that an admitted Workload holds, without that of its reclaimable pods."""
        usage: dict[int, int] = {}
        for assigned, pod_set in zip(admission.items("podSetAssignments"), workload.pod_sets, strict=False):
            count, stated = assigned.integer("count", 0, _INT32, pod_set.size), assigned.quantities("resourceUsage")
            amounts = {**dict(pod_set.requests), PODS: pod_set.size}
            for resource, value in stated.items():
                amounts[resource] = (
                    integer_amount(admission.owner, resource, value) * min(count, pod_set.size) // max(count, 1)
                )
            for resource, flavor in (assigned.pairs("flavors") or {}).items():
                if (slot := workload.queue.slots.get((flavor, resource))) is not None:
                    usage[slot] = usage.get(slot, 0) + amounts.get(resource, 0)
        return usage

    def _add_jobs(self, jobs: list[ApiObject]) -> None:
        """Submit one workload, with a pod set for each Job."""
        job, classes, pods = jobs[0], self._kueue.config.priority_classes, [*map(template_pod, jobs)]
        for key in (key for obj in (job, *pods) for key in obj.metadata.inside("annotations").content):
            self._dump.report.add("unmodeled-field", f"{key} in {_title(job)}", str(key).startswith("kueue.x-k8s.io/"))
        if (name := job.labels.get(PRIORITY_LABEL)) and name not in classes:
            raise UnknownName("WorkloadPriorityClass", name, classes, f"Found in {job}.")
        for one in jobs:
            self._dump.patch(one, {"suspend": True})
        if queue := self._open_queue(job, job.labels[QUEUE_LABEL]):
            pod = next((pod for pod in pods if pod.spec.text("priorityClassName")), pods[0])
            level = classes[name] if name else priority(next(self._admission.admit([pod]), pod))
            pod_sets = [self._pod_set(one.name, desired_job_pods(one, []), template_pod(one)) for one in jobs]
            self._applied.append(self._submit(job, queue, level, self._now_ns, pod_sets))

    def _apply(self, logged: int) -> list[Decision]:
        """Start and stop the pods of the workloads whose admission has changed."""
        names, log = self._names, self._kueue.log[logged:]
        flavors = {event.workload: event.flavors or {} for event in log if event.kind == "admit"}
        preemptions = {event.workload: event for event in log if event.preemptor}
        if any(event.kind == "cycle" for event in log):
            self._dump.report.add("kueue-cycle", joined(sorted({one.queue.name for one in (*flavors, *preemptions)})))
        decisions = []
        for workload in dict.fromkeys([*self._applied, *preemptions, *flavors]):
            name, queue, event = names[workload.number], workload.queue.name, preemptions.get(workload)
            if event and event.preemptor and self._objects[workload.number].status.get("admission"):
                self._remove_pods(self._objects[workload.number], keep_job=workload.usage is not None)
                reason = f"{names[event.preemptor.number]} takes its quota ({event.reason})."
                decisions.append(Decision(name, queue, PREEMPTED, reason=reason))
            if workload.usage is not None:
                self._start(name, flavors[workload], is_applied=self._objects[workload.number].kind == "Job")
                decisions.append(Decision(name, queue, ADMITTED, flavor_text(flavors[workload])))
            elif workload in self._applied:
                decisions.append(Decision(name, queue, NOT_ADMITTED, reason=why_pending(self._kueue, workload, names)))
        return decisions

    def _remove_pods(self, workload: ApiObject, *, keep_job: bool) -> None:
        owners = set(_owners(workload))
        for kind in ("Job", "StatefulSet", "Pod"):
            for obj in self._dump.of(kind):
                if obj.title in owners or not owners.isdisjoint(_owners(obj)):
                    owners.add(obj.title)
                    if not (keep_job and kind == "Job"):
                        self._dump.restore(obj, Dump())

    def _start(self, name: str, flavors: Flavors, *, is_applied: bool) -> None:
        names = [job.full_name for job in self._jobs[name]] if is_applied else [name.removeprefix("Job ")]
        for full_name, chosen in zip(names, flavors.values(), strict=False):
            if (job := self._dump.get("Job", full_name)) is None:
                self._dump.report.add("unexpanded", f"{name} (Kueue admits it, but only the pods of Jobs are placed)")
            else:
                self._resume(job, set(chosen.values()))

    def _resume(self, job: ApiObject, chosen: set[str]) -> None:
        spec = job.spec.inside("template", "spec")
        selector, tolerations = spec.pairs("nodeSelector") or {}, spec.items("tolerations")
        for flavor in (obj for obj in self._dump.kueue_objects("ResourceFlavor") if obj.name in chosen):
            selector |= flavor.spec.pairs("nodeLabels") or {}
            tolerations += flavor.spec.items("tolerations")
        edited = {"nodeSelector": selector, "tolerations": [toleration.content for toleration in tolerations]}
        self._dump.patch(job, {"suspend": False, "template": {"spec": edited}})
