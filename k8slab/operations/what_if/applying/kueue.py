"""Let Kueue decide on applied jobs and quotas, given the Workloads of a dump, and apply its decisions to the dump.

`admit_applied` rebuilds Kueue's queues from the dump, submits the applied jobs, and runs Kueue's scheduler. A Workload
with a capital letter is Kueue's API object, and the class `Workload` is the same in the simulated scheduler.

What this does not decide is reported: by `kueue.gating` for pods, and by `kueue.changes` for Kueue's own objects.
"""

from collections.abc import Iterator
from itertools import islice
from typing import Final, NamedTuple

import pandas as pd

from k8slab.datasets.kubernetes.dump import KUEUE_KINDS, Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.pods import is_finished
from k8slab.datasets.kubernetes.replicas import inactive_reason
from k8slab.datasets.kubernetes.report import Report
from k8slab.datasets.kubernetes.templates import template_pod
from k8slab.datasets.kueue.manifests import read_config, stop_policy
from k8slab.datasets.kueue.topology import annotated_request
from k8slab.domain.kueue.config import PRIORITY_LABEL, QUEUE_LABEL
from k8slab.domain.kueue.explanation import flavor_text, why_pending
from k8slab.domain.kueue.flavors import may_ever_fit
from k8slab.domain.kueue.quota import Flavors, Workload
from k8slab.domain.kueue.scheduler import Event, EventKind
from k8slab.domain.kueue.topology import uneven_slices, why_invalid
from k8slab.errors import UnknownName
from k8slab.limits import MAX_INT32
from k8slab.operations.kueue.applied_jobs import AppliedJob, Part, queued_controllers, source_title, workloads_of
from k8slab.operations.kueue.changes import Applied, applied_objects, report_unsimulated, why_evicted
from k8slab.operations.kueue.gating import MANAGED_LABEL
from k8slab.operations.kueue.job_pods import Admitted, resume, stop_pods, suspend
from k8slab.operations.kueue.queues import DumpQueues
from k8slab.operations.kueue.workloads import holds_quota, is_active, job_title, owners_of
from k8slab.units import counted, format_amount, joined

ADMITTED: Final = "admitted"
NOT_ADMITTED: Final = "not admitted"
PREEMPTED: Final = "preempted"
EVICTED: Final = "evicted"
_VERBS: Final = {NOT_ADMITTED: "does not admit", PREEMPTED: "preempts", EVICTED: "evicts"}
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
    for row in map(Decision._make, table.head(_MAX_NAMED).to_numpy().tolist()):
        if row.decision == ADMITTED:
            flavors = f" with flavor {row.flavors}" if row.flavors else ""
            sentences.append(f"Kueue admits {row.workload} to ClusterQueue {row.cluster_queue}{flavors}.")
        else:
            sentences.append(f"Kueue {_VERBS[row.decision]} {row.workload}. {row.reason}")
    if len(table) > _MAX_NAMED:
        sentences.append(f"Kueue decides on {counted(len(table) - _MAX_NAMED, 'other workload')} too.")
    return sentences


def admit_applied(before: Dump, dump: Dump) -> list[Decision]:
    """Run Kueue with instant evictions if a change concerns it, and edit `dump` to match."""
    jobs = queued_controllers(before, dump)
    applied = applied_objects(before, dump)
    if not dump.kueue_objects("ClusterQueue"):
        for title in (*jobs, *(change.new.title for change in applied if change.is_change)):
            dump.report.add("kueue-incomplete", f"the ClusterQueues for {title}")
        return []
    if not (jobs or applied or _relabels_namespace(before, dump) or _changes_topology(before, dump)):
        return []
    return _Admission(before, dump, applied, jobs).decide()


def _relabels_namespace(before: Dump, dump: Dump) -> bool:
    """Return whether a namespace with a LocalQueue has new labels, which a namespaceSelector may select."""
    for queue in dump.kueue_objects("LocalQueue"):
        old = before.get("Namespace", queue.namespace)
        new = dump.get("Namespace", queue.namespace)
        if new is not None and (old is None or old.labels != new.labels):
            return True
    return False


def _changes_topology(before: Dump, dump: Dump) -> bool:
    """Return whether nodes have changed while a Workload may wait for room in a topology."""
    if not dump.kueue_objects("Topology") or before.of("Node") == dump.of("Node"):
        return False
    return any(is_active(obj) and not holds_quota(obj) for obj in dump.kueue_objects("Workload"))


def _sentence(text: str) -> str:
    return f"{text[0].upper()}{text[1:]}."


class _Admission:
    """One run of Kueue after a change. Call `decide` once. It edits `dump`, and leaves `before` as it is.

    _changes   : the applied objects of Kueue that differ from the earlier ones
    _jobs      : the applied controllers by job; a Job, or one for each pod template of another kind
    _concerned : the workloads that get a decision even if they stay pending. `_add_workload` and `_submit` add them
    _submitted : the applied job of each workload that `_submit` has queued
    _admitted  : by controller, the pods that it may create. `_start` records them, and `decide` applies them
    """

    def __init__(self, before: Dump, dump: Dump, applied: list[Applied], jobs: dict[str, list[ApiObject]]) -> None:
        self._before = before
        self._dump = dump
        self._jobs = jobs
        self._changes = [change for change in applied if change.is_change]
        existing = {*before.kueue_objects(*KUEUE_KINDS), *(one.new for one in applied if not one.is_change)}
        self._queues = DumpQueues(dump, read_config(dump, dump.report, existing=existing))
        self._kueue = self._queues.scheduler
        self._concerned: list[Workload] = []
        self._submitted: dict[Workload, AppliedJob] = {}
        self._admitted: dict[ApiObject, list[Admitted]] = {}
        self._decisions: list[Decision] = []

    def decide(self) -> list[Decision]:
        for change in self._changes:
            report_unsimulated(change, self._before, self._dump)
        self._add_workloads()
        for missing in self._missing_workloads():
            self._dump.report.add("kueue-incomplete", missing)
        for limit in self._new_limits():
            self._dump.report.add("kueue-limited", limit)

        # Only the events after entry `logged` of Kueue's log are due to this run.
        now_ns = self._queues.now_ns + 1
        logged = len(self._kueue.log)
        self._kueue.run(now_ns)  # The waiting Workloads come before the applied Jobs.
        for title, jobs in self._jobs.items():
            if title in self._queues.titles or not jobs[0].labels.get(QUEUE_LABEL):
                self._dump.report.add("unmodeled-field", f"the change to {title}, which Kueue already manages")
                continue
            for controller in jobs:
                suspend(controller, self._dump)
            for job in workloads_of(title, jobs, self._dump):
                self._submit(job, now_ns)
        self._kueue.run(now_ns)
        self._apply_events(self._kueue.log[logged:])
        for controller, admitted in self._admitted.items():
            resume(controller, admitted, self._dump)
        return self._decisions

    def _add_workloads(self) -> None:
        """Add the Workloads as they are after the change, and evict those that it stops."""
        changed = {one.new.title: one.new for one in self._changes if one.new.kind == "Workload"}
        could_be_admitted = self._admissible_before()
        for old in self._before.kueue_objects("Workload"):
            # An applied Workload replaces its old version. What remains in `changed` afterward is new.
            obj = changed.pop(old.title, old)
            if reason := why_evicted(old, self._changes):
                queue = old.status.inside("admission").text("clusterQueue")
                self._decisions.append(Decision(job_title(old), queue, EVICTED, reason=reason))
                stop_pods(old, self._dump, keep_job=False)
            elif not obj.status.true_condition("Finished"):
                self._add_workload(obj, is_applied=obj is not old, could_be_admitted=old in could_be_admitted)
        for obj in changed.values():
            self._check_local_queue(obj, obj.spec.text("queueName"))
            self._add_workload(obj, is_applied=True, could_be_admitted=False)

    def _admissible_before(self) -> set[ApiObject]:
        """Return the pending Workloads that could have been admitted at some time without the change."""
        before = self._before
        pending = [obj for obj in before.kueue_objects("Workload") if not holds_quota(obj)]
        if not pending or not before.kueue_objects("ClusterQueue"):
            return set()
        queues = DumpQueues(before, read_config(before, Report(), existing=set(before.kueue_objects(*KUEUE_KINDS))))
        return {obj for obj in pending if queues.can_be_admitted(obj)}

    def _add_workload(self, obj: ApiObject, *, is_applied: bool, could_be_admitted: bool) -> None:
        """Add a Workload to its queue. One that holds no quota gets a decision if the change is to blame.

        The change is to blame if it applies the Workload, or if the Workload could have been admitted before and now
        never can.
        """
        workload = self._queues.add_workload(obj)
        if holds_quota(obj):
            return
        if workload is not None:
            if is_applied or (could_be_admitted and not may_ever_fit(workload.queue, workload.pod_sets)):
                self._concerned.append(workload)
            return
        # The Workload has not entered a queue, so the scheduler will not decide on it.
        if not (is_applied or could_be_admitted):
            return
        if blocked := self._queues.why_blocked(obj):
            reason = _sentence(blocked)
            queue = self._queues.cluster_queue_of(obj)
            self._decisions.append(Decision(job_title(obj), queue, NOT_ADMITTED, reason=reason))

    def _missing_workloads(self) -> Iterator[str]:
        """Yield the Workloads that other objects of the dump show to exist, but that it lacks."""
        workloads = self._before.kueue_objects("Workload")
        with_admission = {obj.status.inside("admission").text("clusterQueue") for obj in workloads}
        for queue in self._before.kueue_objects("ClusterQueue"):
            stated = max(
                queue.status.integer(key, 0, MAX_INT32, 0) for key in ("reservingWorkloads", "admittedWorkloads")
            )
            if stated and queue.name not in with_admission:
                yield f"the Workloads of {queue.title}"
        known = {owner for obj in workloads for owner in owners_of(obj)}

        def is_known(obj: ApiObject) -> bool:
            return obj.title in known or not known.isdisjoint(owners_of(obj))

        for job in self._before.of("Job"):
            if QUEUE_LABEL in job.labels and not is_known(job) and not inactive_reason(job, []):
                yield f"the Workload of {job.title}"
        for pod in self._before.of("Pod"):
            if MANAGED_LABEL in pod.labels and not is_known(pod) and not is_finished(pod):
                yield f"the Workload of {pod.title}"

    def _new_limits(self) -> Iterator[str]:
        """Yield the changed queues that keep their admitted workloads, although they would not admit them now."""
        for obj, _ in self._changes:
            if obj.kind in ("ClusterQueue", "LocalQueue") and stop_policy(obj) == "Hold":
                yield f"{obj.title} (stopPolicy Hold)"
            elif obj.kind == "ClusterQueue":
                queue = self._kueue.queues[obj.name]
                for (flavor, resource), slot in queue.slots.items():
                    if queue.usage[slot] and queue.available(slot) < 0:
                        excess = format_amount(resource, -queue.available(slot))
                        yield f"{obj.title} (the usage of {resource} in flavor {flavor} is {excess} above the quota)"

    def _check_local_queue(self, obj: ApiObject, name: str) -> None:
        known = self._kueue.config.local_queues
        if f"{obj.namespace}/{name}" not in known:
            raise UnknownName("LocalQueue", f"{obj.namespace}/{name}", known, f"Found in {obj}.")

    def _submit(self, job: AppliedJob, now_ns: int) -> None:
        first = job.controllers[0]
        level = self._priority(job.controllers)
        self._check_local_queue(self._dump.expanded.get(source_title(first), first), first.labels[QUEUE_LABEL])
        queue, blocked = self._kueue.config.local_queues[f"{first.namespace}/{first.labels[QUEUE_LABEL]}"]
        # Besides its queue, uneven slices of a topology or an invalid manifest can keep a job from being submitted.
        pod_sets = []
        for name, parts in job.pod_sets.items():
            pod = template_pod(parts[0].controller)
            pod_sets.append(self._queues.pod_set(name, sum(part.size for part in parts), pod, annotated_request(pod)))
        if uneven := uneven_slices(pod_sets):
            self._dump.report.add("kueue-gated", f"{job.title} ({uneven}, so Kueue would leave some pods gated)")
            return
        if problem := job.refusal or why_invalid(pod_sets):
            blocked = f"its manifest is invalid: {problem}"
        if blocked:
            self._decisions.append(Decision(job.title, queue, NOT_ADMITTED, reason=_sentence(blocked)))
            return
        workload = self._queues.submit(first, job.title, queue, level, now_ns, pod_sets)
        self._submitted[workload] = job
        self._concerned.append(workload)

    def _priority(self, jobs: list[ApiObject]) -> int:
        """Return the value of the WorkloadPriorityClass, or else the priority of the first pod that names a class."""
        classes = self._kueue.config.priority_classes
        if name := jobs[0].labels.get(PRIORITY_LABEL):
            if name not in classes:
                raise UnknownName("WorkloadPriorityClass", name, classes, f"Found in {jobs[0]}.")
            return classes[name]
        pods = [template_pod(job) for job in jobs]
        return self._queues.pod_priority(next((pod for pod in pods if pod.spec.text("priorityClassName")), pods[0]))

    def _apply_events(self, events: list[Event]) -> None:
        """Start and stop the pods of the workloads whose admission has changed."""
        titles = self._queues.titles
        flavors = {event.workload: event.flavors or {} for event in events if event.kind is EventKind.ADMIT}
        preemptions = {event.workload: event for event in events if event.kind is EventKind.PREEMPT}
        if any(event.kind is EventKind.CYCLE for event in events):
            self._dump.report.add("kueue-cycle", joined(sorted({one.queue.name for one in (*flavors, *preemptions)})))
        for workload in dict.fromkeys([*self._concerned, *preemptions, *flavors]):
            title = titles[workload.number]
            obj = self._queues.objects[workload.number]
            queue = workload.queue.name
            preemption = preemptions.get(workload)
            # Only a Workload that was admitted in the dump has pods to stop. `usage` is set if it is admitted now.
            if preemption and preemption.preemptor and obj.status.get("admission"):
                stop_pods(obj, self._dump, keep_job=workload.usage is not None)
                reason = f"{titles[preemption.preemptor.number]} takes its quota ({preemption.reason})."
                self._decisions.append(Decision(title, queue, PREEMPTED, reason=reason))
            if workload.usage is not None:
                self._start(workload, flavors[workload])
                self._decisions.append(Decision(title, queue, ADMITTED, flavor_text(flavors[workload])))
            elif workload in self._concerned:
                reason = why_pending(self._kueue, workload, titles)
                self._decisions.append(Decision(title, queue, NOT_ADMITTED, reason=reason))

    def _start(self, workload: Workload, flavors: Flavors) -> None:
        """Record the pods that the controllers of an admitted workload may create."""
        title = self._queues.titles[workload.number]
        if workload in self._submitted:
            pod_sets = self._submitted[workload].pod_sets
        elif job := self._dump.get("Job", title.removeprefix("Job ")):
            pod_sets = {pod_set.name: [Part(job, pod_set.size)] for pod_set in workload.pod_sets[:1]}
        else:
            self._dump.report.add("unexpanded", f"{title} (Kueue admits it, but only the pods of Jobs are placed)")
            return
        for name, parts in pod_sets.items():
            # With topology-aware scheduling, each pod also gets the node selector of its assigned domain.
            assigned = (workload.placement or {}).get(name)
            leaves = self._kueue.nodes.selectors(assigned) if assigned and self._kueue.nodes else iter(())
            for controller, size in parts:
                pods = Admitted(size, set(flavors[name].values()), list(islice(leaves, size)))
                self._admitted.setdefault(controller, []).append(pods)
