"""Create and delete pods as the workload controllers would, up to the state after any rollout.

A controller's existing pods count toward its replicas. Pods are deleted only on behalf of a
manifest, never of a live controller, so a dump taken during a rollout is read as it is.

A live object was read from a cluster, and a manifest is yet to be applied; `previous` is the live object that a
manifest replaces. The expansion first plans, for each controller, how many pods it should have and which it keeps, and
then creates the missing pods from the template.
"""

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import count, islice
from typing import Final

from k8slab import limits
from k8slab.datasets.kubernetes import templates
from k8slab.datasets.kubernetes.columns import NodeSource
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.keda import Target, horizontal_autoscalers, report_scaled_objects
from k8slab.datasets.kubernetes.ownership import REVISION_HASH, TEMPLATE_HASH, is_applied, pods_by_controller
from k8slab.datasets.kubernetes.pod_index import PodIndex
from k8slab.datasets.kubernetes.pods import is_finished, node_of, owner_of
from k8slab.datasets.kubernetes.replicas import (
    REPLICA_FAILURE,
    SUSPENDED,
    desired_job_pods,
    desired_replicas,
    has_limits,
    inactive_reason,
    is_not_ready,
    youngest_first,
)
from k8slab.datasets.kubernetes.templates import with_metadata
from k8slab.domain.node_autoscaling.disruption_labels import DELETION_COST, deletion_cost
from k8slab.limits import MAX_INT32

_JOB_INDEX: Final = "batch.kubernetes.io/job-completion-index"


@dataclass(frozen=True)
class _ControllerPlan:
    """The pods that one controller should have.

    controller : the Deployment, StatefulSet or other workload object
    template   : the controller's template, as a pod
    kept       : the existing pods that the controller keeps
    replicas   : the desired number of pods, including the kept pods
    """

    controller: ApiObject
    template: ApiObject
    kept: list[ApiObject]
    replicas: int


def expand_controllers(dump: Dump, nodes: NodeSource, *, simulated: bool = False) -> list[ApiObject]:
    """Return all pods in input order, and add the ReplicaSets of new Deployments to `dump`.

    With `simulated`, existing pods stay, because simulated controllers will scale down and roll out.
    """
    report_scaled_objects(dump)
    return _Expansion(dump, nodes, simulated).run()


class _Expansion:
    def __init__(self, dump: Dump, nodes: NodeSource, simulated: bool) -> None:
        self._dump = dump
        self._nodes = nodes
        self._report = dump.report
        self._simulated = simulated
        # The existing pods that the plans have deleted.
        self._deleted: set[ApiObject] = set()
        # By namespace: the names of the existing and the new pods. `_names_in` fills it on demand.
        self._used_names: dict[str, set[str]] = {}
        self._pods = [self._applied_pod(pod) for pod in dump.of("Pod")]
        self._index = dump.reused(PodIndex, self._pods)
        # The HorizontalPodAutoscalers by the kind, namespace and name of their target.
        self._autoscalers = {Target.of(item): item for item in horizontal_autoscalers(dump)}

    @cached_property
    def _now_ns(self) -> int | None:
        return self._dump.taken_ns

    def run(self) -> list[ApiObject]:
        owned = pods_by_controller(self._dump, self._pods)
        plans = [plan for controller in owned if (plan := self._plan(controller, owned[controller]))]
        pods = [pod for pod in self._pods if pod not in self._deleted]
        if not plans:
            return pods
        limits.PODS.check(sum(plan.replicas for plan in plans), f"{self._dump.origin}, all controllers")
        distinct = sum(plan.replicas for plan in plans if _has_distinct_pods(plan.controller))
        limits.DISTINCT_PODS.check(distinct, self._dump.origin)
        for pod in self._deleted:
            self._names_in(pod.namespace).discard(pod.name)
        for plan in plans:
            created = list(self._create(plan))
            if created and plan.controller.is_live and not plan.controller.previous:
                self._report.add("missing-replicas", plan.controller.title, sum(pod.count for pod in created))
            pods += created
        # The pending pods of a controller in the workload belong to the workload, whichever input lists them.
        nodes = self._index.node
        claimed = {pod for plan in plans if plan.controller.in_workload for pod in plan.kept if not nodes[pod]}
        pods = [replace(pod, in_workload=True) if pod in claimed else pod for pod in pods]
        return sorted(pods, key=lambda pod: pod.number)

    def _names_in(self, namespace: str) -> set[str]:
        """Return the names of the pods in a namespace, as a set to which the caller adds the names of new pods."""
        if namespace not in self._used_names:
            self._used_names[namespace] = set(self._index.names.get(namespace, ()))
        return self._used_names[namespace]

    def _applied_pod(self, pod: ApiObject) -> ApiObject:
        """Return the live pod in place of a Pod manifest that does not change it. Return any other pod as it is."""
        if pod.previous is None or pod.is_live or is_finished(pod.previous):
            return pod
        unchanged = templates.matches_template(pod.previous, pod)
        self._report.add("unchanged" if unchanged else "rolled-out", pod.title)
        return replace(pod.previous, in_workload=pod.in_workload) if unchanged else pod

    def _plan(self, controller: ApiObject, pods: list[ApiObject]) -> _ControllerPlan | None:
        """Decide how many pods a controller should have and which existing pods it keeps. None if it is inactive.

        Only an applied controller deletes pods: one that comes from a manifest which is yet to take effect.
        """
        if reason := inactive_reason(controller, pods):
            self._handle_inactive(controller, pods, reason)
            return None
        template = templates.template_pod(controller)
        applied = is_applied(controller, pods)
        if controller.kind == "DaemonSet":
            kept = [pod for pod in pods if not is_finished(pod)]  # A replacement waits until the old pod is gone.
        else:
            kept = [pod for pod in pods if pod not in self._index.ended]
        if controller.kind == "Job" and pods and not applied:
            replicas = len(kept)  # A live Job with fewer pods than its parallelism is in backoff.
        else:
            replicas = self._desired_pods(controller, template, pods, len(kept))
        if applied:
            kept = self._apply_manifest(controller, template, kept, replicas)
        else:
            # The controller is part of a dump, so its pods stay as they are.
            self._report_other_template(controller, template, kept)
        # Say why a manifest or a DaemonSet results in no pod at all.
        if not replicas and not pods and (applied or controller.kind == "DaemonSet"):
            reason = "no matching node in the input" if controller.kind == "DaemonSet" else "0 replicas"
            self._report.add("inactive", f"{controller.title} ({reason})")
        return _ControllerPlan(controller, template, kept, replicas)

    def _apply_manifest(
        self, controller: ApiObject, template: ApiObject, pods: list[ApiObject], replicas: int
    ) -> list[ApiObject]:
        """Delete the existing pods that an applied controller does not want, and return the remaining pods."""
        if not self._simulated:
            # No simulated controller will act on the manifest, so go to the state after its scale-down and rollout.
            remaining = self._scale_down(controller, pods, replicas)
            return self._roll_out(controller, template, remaining)
        # A simulation scales down and rolls out by itself. Only a Job that wants no pods loses them here.
        if controller.kind == "Job" and not replicas:
            return self._delete(pods, deleted=pods, code="scaled-down", owner=controller)
        return pods

    def _handle_inactive(self, controller: ApiObject, pods: list[ApiObject], reason: str) -> None:
        """Report a controller that creates no pods, and delete its pods if a manifest suspends it."""
        if reason == SUSPENDED and controller.previous is not None:
            self._delete(pods, [pod for pod in pods if not is_finished(pod)], "scaled-down", controller)
        is_simulated = self._simulated and reason == REPLICA_FAILURE and has_limits(self._dump, controller)
        # An object with nothing but a selector serves the default topology spread constraints.
        if controller.spec.content.keys() != {"selector"} and not is_simulated:
            self._report.add("inactive", f"{controller.title} ({reason})")

    def _desired_pods(self, controller: ApiObject, template: ApiObject, pods: list[ApiObject], running: int) -> int:
        if controller.kind == "DaemonSet":
            return len(templates.daemon_nodes(template, self._nodes))
        if controller.kind == "Job":
            return desired_job_pods(controller, pods)
        autoscaler = self._autoscalers.get(Target(controller.kind, controller.namespace, controller.name))
        replicas = desired_replicas(controller, autoscaler, self._report)
        if controller.spec.get("replicas") is None:
            return max(replicas, running)  # An object without the field does not scale its pods down.
        return replicas

    def _report_other_template(self, controller: ApiObject, template: ApiObject, pods: list[ApiObject]) -> None:
        """Report that a controller which is not applied keeps its pods, although they differ from its template.

        Only the first pod is compared with the template.
        """
        with_its_pods = any(pod.file_start == controller.file_start for pod in pods)
        if controller.is_live and with_its_pods:  # An ordinary dump, which is read as it is.
            return
        # Pods of several revisions show a rollout in progress, which a simulation continues.
        revisions = {(pod.labels.get(TEMPLATE_HASH), pod.labels.get(REVISION_HASH)) for pod in pods}
        is_rollout = controller.is_live and self._simulated and len(revisions) > 1
        if pods and not is_rollout and not templates.matches_template(pods[0], template):
            reason = "in one file with its pods" if with_its_pods else "a live object, not a manifest"
            self._report.add("not-rolled-out", f"{controller.title} ({reason})", len(pods))

    def _scale_down(self, controller: ApiObject, pods: list[ApiObject], replicas: int) -> list[ApiObject]:
        """Delete the pods beyond the replica count, and return the remaining pods."""
        if controller.kind in ("DaemonSet", "Job"):
            return pods
        if controller.kind == "StatefulSet":
            surplus = [pod for pod in pods if _ordinal(pod) not in _ordinals(controller, replicas)]
        elif len(pods) > replicas:
            surplus = _deletion_order(pods, self._now_ns)[: len(pods) - replicas]
        else:
            surplus = []
        return self._delete(pods, surplus, "scaled-down", controller)

    def _roll_out(self, controller: ApiObject, template: ApiObject, pods: list[ApiObject]) -> list[ApiObject]:
        """Delete the pods that a changed template replaces, and return the remaining pods."""
        if controller.previous and controller.kind != "Job":  # The API server adds labels to a Job's template.
            changed = [] if templates.same_template(template, templates.template_pod(controller.previous)) else pods
        else:
            changed = [pod for pod in pods if not templates.matches_template(pod, template)]
        updated = [pod for pod in changed if _updates(controller, pod)]
        self._report.add("unchanged", controller.title, len(pods) - len(changed))
        self._report.add("not-rolled-out", f"{controller.title} (no rolling update)", len(changed) - len(updated))
        return self._delete(pods, updated, "rolled-out", controller)

    def _delete(self, pods: list[ApiObject], deleted: list[ApiObject], code: str, owner: ApiObject) -> list[ApiObject]:
        """Report the `deleted` pods under the notice `code`, and return the rest of `pods`."""
        self._report.add(code, owner.title, len(deleted))
        self._deleted.update(deleted)
        return [pod for pod in pods if pod not in self._deleted]

    def _create(self, plan: _ControllerPlan) -> Iterator[ApiObject]:
        """Yield the pods that a plan lacks. Identical pods are yielded as one object with several `replica_names`."""
        kind = plan.controller.kind
        missing = plan.replicas - len(plan.kept)
        if kind == "DaemonSet":
            yield from self._daemon_pods(plan)
        elif missing <= 0:
            return
        elif kind == "StatefulSet":
            yield from islice(self._stateful_pods(plan), missing)
        elif kind == "Job":
            yield from self._job_pods(plan, missing)
        else:
            pod = self._deployment_pod(plan) if kind == "Deployment" else plan.template
            yield replace(pod, replica_names=self._new_names(pod, missing))

    def _daemon_pods(self, plan: _ControllerPlan) -> Iterator[ApiObject]:
        covered = set(map(templates.target_node, plan.kept))
        nodes = [node for node in templates.daemon_nodes(plan.template, self._nodes) if node not in covered]
        for node, name in zip(nodes, self._new_names(plan.template, len(nodes)), strict=True):
            yield with_metadata(templates.pin_to_node(plan.template, node), {}, name=name)

    def _stateful_pods(self, plan: _ControllerPlan) -> Iterator[ApiObject]:
        used = self._names_in(plan.controller.namespace)
        revision = _revision(plan, REVISION_HASH)
        for ordinal in _ordinals(plan.controller, plan.replicas):
            name = f"{plan.controller.name}-{ordinal}"
            existing = self._dump.get("Pod", f"{plan.controller.namespace}/{name}")
            if name not in used or (existing and is_finished(existing)):
                used.add(name)
                labels = {"statefulset.kubernetes.io/pod-name": name, "apps.kubernetes.io/pod-index": str(ordinal)}
                yield with_metadata(plan.template, {**labels, REVISION_HASH: revision}, name=name)

    def _job_pods(self, plan: _ControllerPlan, missing: int) -> Iterator[ApiObject]:
        job = plan.controller
        pod = plan.template
        if not job.spec.flag("manualSelector"):
            pod = with_metadata(pod, {"job-name": job.name, "batch.kubernetes.io/job-name": job.name})
        names = self._new_names(pod, missing)
        if not _has_distinct_pods(job):
            yield replace(pod, replica_names=names)
            return
        # Each pod of an indexed Job gets the lowest completion index that no kept pod has.
        active = {kept_pod.labels.get(_JOB_INDEX) for kept_pod in plan.kept}
        indexes = (index for index in map(str, count()) if index not in active)
        yield from (with_metadata(pod, {_JOB_INDEX: next(indexes)}, name=name) for name in names)

    def _deployment_pod(self, plan: _ControllerPlan) -> ApiObject:
        """Return the template pod as a member of a ReplicaSet, whose selector the default topology spreading uses."""
        deployment = plan.controller
        revision = _revision(plan, TEMPLATE_HASH)
        owner = owner_of(plan.kept[-1]) if plan.kept else None
        name = owner.name if owner else f"{deployment.name}-{revision}"
        selector = deployment.spec.inside("selector")
        labels = (selector.pairs("matchLabels") or {}) if selector.content else plan.template.labels
        # The selector must also match the kept pods, so it has the hash only if they do.
        if not plan.kept or TEMPLATE_HASH in plan.kept[-1].labels:
            labels[TEMPLATE_HASH] = revision
        owners = templates.owner_references("Deployment", deployment.name)
        metadata = {"name": name, "namespace": deployment.namespace, "ownerReferences": owners}
        spec = {"selector": {**selector.content, "matchLabels": labels}}
        self._dump.add_if_absent(ApiObject("ReplicaSet", {"metadata": metadata, "spec": spec}, in_workload=False))
        references = templates.owner_references("ReplicaSet", name)
        return with_metadata(plan.template, {TEMPLATE_HASH: revision}, ownerReferences=references)

    def _new_names(self, template: ApiObject, number: int) -> tuple[str, ...]:
        """Reserve and return the first `number` unused names of the form NAME-0, NAME-1 and so on."""
        used = self._names_in(template.namespace)
        prefix = template.name
        candidates = (f"{prefix}-{index}" for index in count())
        unused = (name for name in candidates if name not in used)
        names = tuple(islice(unused, number))
        used.update(names)
        return names


def _deletion_order(pods: list[ApiObject], now_ns: int | None) -> list[ApiObject]:
    """Return the pods of a ReplicaSet in the order in which it deletes them (ActivePodsWithRanks)."""
    per_node = Counter(map(node_of, pods))

    def key(pod: ApiObject) -> tuple[bool, bool, bool, int, int]:
        node = node_of(pod)
        cost = deletion_cost(str(pod.metadata.inside("annotations").get(DELETION_COST)))
        # The criteria, in order: no node, Pending, not ready, a low deletion cost, many replicas on the same node.
        return bool(node), pod.status.get("phase") != "Pending", not is_not_ready(pod), cost, -per_node[node]

    return sorted(youngest_first(pods, now_ns), key=key)


def _has_distinct_pods(controller: ApiObject) -> bool:
    """Return whether a controller's pods differ in more than their names."""
    return controller.kind in ("StatefulSet", "DaemonSet") or controller.spec.text("completionMode") == "Indexed"


def _revision(plan: _ControllerPlan, label: str) -> str:
    """Return the revision of new pods: the label of the last kept pod, or else a hash of the template."""
    existing = plan.kept[-1].labels.get(label) if plan.kept else None
    return existing or templates.template_hash(plan.template)


def _ordinals(stateful_set: ApiObject, replicas: int) -> range:
    start = stateful_set.spec.inside("ordinals").integer("start", 0, MAX_INT32, 0)
    return range(start, start + replicas)


def _ordinal(pod: ApiObject) -> int:
    """Return the number at the end of a pod's name, or -1. An ordinal is an int32, which has at most 10 digits."""
    suffix = pod.name.rpartition("-")[2]
    return int(suffix) if suffix.isdecimal() and len(suffix) <= 10 else -1


def _updates(controller: ApiObject, pod: ApiObject) -> bool:
    """Return whether a controller replaces this pod when its template changes."""
    if controller.kind == "Deployment":
        return not controller.spec.flag("paused")
    strategy = controller.spec.inside("updateStrategy")
    if controller.kind not in ("StatefulSet", "DaemonSet") or strategy.text("type") == "OnDelete":
        return False
    # A rolling update leaves the first `partition` pods alone.
    partition = strategy.inside("rollingUpdate").integer("partition", 0, MAX_INT32, 0)
    return _ordinal(pod) not in _ordinals(controller, partition)
