"""Convert Kubernetes manifests to the Deployments, nodes and budgets of an orchestrator, and apply them."""

import hashlib
import json
from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final

from k8slab.application.disruption.budgets import Budget
from k8slab.application.runtime.labels import TEMPLATE_DIGEST
from k8slab.application.runtime.live_cluster import Outcome
from k8slab.application.workloads.restorable import OS_LABEL
from k8slab.application.workloads.spec import Strategy, WorkloadSpec
from k8slab.datasets.kubernetes import templates
from k8slab.datasets.kubernetes.admission import Admission, limits_of
from k8slab.datasets.kubernetes.columns import node_table, pod_columns
from k8slab.datasets.kubernetes.dump import API_VERSIONS, Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.objects import api_objects
from k8slab.datasets.kubernetes.ownership import TEMPLATE_HASH
from k8slab.datasets.kubernetes.pods import DEFAULT_SCHEDULER, PodReader, scheduler_of
from k8slab.datasets.kubernetes.pruning import template_identity
from k8slab.datasets.kubernetes.replicas import strategy_fields
from k8slab.datasets.kubernetes.requests import running_labels
from k8slab.datasets.kubernetes.sources import Source
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.entity_columns import UNLIMITED_PODS, tracked_vector
from k8slab.domain.cluster.job_columns import GANG
from k8slab.domain.cluster.pod_spec import HOSTNAME, PLAIN, PodSpec
from k8slab.domain.cluster.resources import CPU, MEMORY, PODS, ResourceSchema
from k8slab.domain.cluster.taints import taint_text
from k8slab.domain.health.node_lifecycle.node_taints import UNSCHEDULABLE
from k8slab.domain.models import NODE_STATES, Node, NodeState, Pod
from k8slab.domain.notices import Notice, emit_warnings
from k8slab.errors import InputError
from k8slab.limits import REPLICAS
from k8slab.orchestrator.base import Coordinator
from k8slab.orchestrator.requirements import check_requirements, warn_of_missing_labels
from k8slab.orchestrator.services import Services
from k8slab.policies import Policy
from k8slab.units import bytes_to_mib, milli_to_cores

_APPLIED_KINDS: Final = ("Node", "Deployment", "PodDisruptionBudget")
# These apply to the Deployments of the same input.
_ADMISSION_KINDS: Final = ("PriorityClass", "RuntimeClass", "LimitRange")
_OTHER_WORKLOADS: Final = ("Pod", "ReplicationController", "ReplicaSet", "StatefulSet", "DaemonSet", "Job")


class Manifests:
    """The objects of an input. Reading raises InputError for whatever would run differently than it is written.

    nodes       : each node, with the amounts that `Node` has no field for
    deployments : each Deployment, with spec.replicas
    """

    def __init__(
        self, source: Source, schema: ResourceSchema, policy: Policy, priority_classes: Mapping[str, int]
    ) -> None:
        self._schema, self._policy, self._ignored = schema, policy, dict[str, None]()
        dump = Dump.read(source)
        self._origin = dump.origin
        if others := [found for kind in _OTHER_WORKLOADS for found in dump.of(kind)]:
            raise InputError(
                f"{others[0]}: the only workloads of an orchestrator are Deployments. Remove or convert it"
            )
        if not any(map(dump.of, _APPLIED_KINDS)):
            raise InputError(f"{dump.origin}: no {' or '.join(_APPLIED_KINDS)} in it ({dump.describe_counts()})")
        for kind in API_VERSIONS.keys() - {*_APPLIED_KINDS, *_ADMISSION_KINDS}:
            self._ignored |= dict.fromkeys(found.title for found in dump.of(kind))
        for name in priority_classes.keys() - {found.name for found in dump.of("PriorityClass")}:
            header = {"apiVersion": API_VERSIONS["PriorityClass"], "kind": "PriorityClass"}
            dump.add_source({**header, "metadata": {"name": name}, "value": priority_classes[name]})
        self.nodes = [self._node(node) for node in dump.of("Node")]
        admission = Admission(dump)
        self.deployments = [self._deployment(deployment, admission) for deployment in dump.of("Deployment")]
        self.budgets = [Budget(one.name, one.spec, one.namespace, one.selector) for one in api_objects(dump).budgets]
        for kind in ("Deployment", "PodDisruptionBudget"):
            names = [found.name for found in dump.of(kind)]
            if repeated := [found for found in dump.of(kind) if names.count(found.name) > 1]:
                raise InputError(f"{repeated[0]}: an orchestrator needs names that are unique across namespaces")
        ignored = Notice("not-applied", f"The orchestrator ignores {', '.join(sorted(self._ignored))}.")
        emit_warnings([*dump.report.notices(), *([ignored] if self._ignored else [])])

    def only_node(self) -> tuple[Node, dict[str, int]]:
        """Return the node, or raise InputError if the input has anything else."""
        self._expect_one("Node", len(self.nodes))
        return self.nodes[0]

    def only_deployment(self) -> tuple[WorkloadSpec, int | None]:
        """Return the Deployment, or raise InputError if the input has anything else."""
        self._expect_one("Deployment", len(self.deployments))
        return self.deployments[0]

    def _expect_one(self, kind: str, count: int) -> None:
        if count != 1 or len([*self.nodes, *self.deployments, *self.budgets]) != 1:
            raise InputError(f"{self._origin}: expected one {kind}. To apply other objects, use apply(manifests)")

    def _node(self, manifest: ApiObject) -> tuple[Node, dict[str, int]]:
        table = node_table([manifest])
        amounts = dict(zip(table.schema.names, table.allocatable[:, 0].tolist(), strict=True))
        if not (amounts[CPU] and amounts[MEMORY]):
            raise InputError(f"{manifest}: expected cpu and memory in status.allocatable")
        self._ignored |= {f"the nodes' {name} (see resources=)": None for name in amounts.keys() - self._schema.names}
        self._ignored |= {"the nodes' images": None} if table.images[0] else {}
        cpu, memory, state = milli_to_cores(amounts[CPU]), bytes_to_mib(amounts[MEMORY]), NODE_STATES[table.states[0]]
        taints = [taint_text(taint) for taint in table.taints[0] or ()]
        if state is NodeState.CORDONED:
            taints = list(dict.fromkeys([*taints, f"{UNSCHEDULABLE}:NoSchedule"]))
        labels = {key: value for key, column in table.labels.items() if (value := column[0]) is not None}
        node = Node(manifest.name, manifest.name, state, cpu, memory, cpu, memory, labels=labels, taints=taints)
        others = {name: amounts.get(name, 0) for name in self._schema.names}
        return node, others | {PODS: amounts[PODS] or UNLIMITED_PODS}

    def _deployment(self, manifest: ApiObject, admission: Admission) -> tuple[WorkloadSpec, int | None]:
        text = json.dumps(template_identity(manifest.spec.inside("template").content), sort_keys=True, default=str)
        labels = {TEMPLATE_HASH: "1", TEMPLATE_DIGEST: hashlib.sha256(text.encode()).hexdigest()[:10]}
        pod = templates.with_metadata(templates.template_pod(manifest), labels, ownerReferences=None)
        if not pod.spec.items("containers"):
            raise InputError(f"{manifest}: spec.template.spec.containers is empty; expected at least one container")
        if reason := admission.rejection(pod):
            raise InputError(f"{manifest}: the API server would reject its pods: {reason}")
        pod = next(admission.admit([pod]))
        columns = pod_columns([pod], PodReader(keep_node=True), "")
        constraints = replace(columns["specs"][0] or PLAIN, limits=limits_of(pod))
        labels = {key: column[0] for key, column in columns["labels"].items()}
        self._check(manifest, constraints, labels)
        if scheduler_of(pod) != DEFAULT_SCHEDULER:
            self._ignored[f"the schedulerName of {manifest.title}"] = None
        amounts = dict(zip(columns["schema"].names, columns["requests"][0].tolist(), strict=True))
        spec = WorkloadSpec(
            manifest.name,
            "Deployment",
            tracked_vector(self._schema, amounts, str(manifest)),
            1,
            manifest.namespace,
            labels | running_labels(pod, amounts),
            columns["tolerations"][0] or (),
            int(columns["priority"][0]),
            constraints,
            strategy=Strategy(**strategy_fields(manifest)),
        )
        spec.strategy.check("Deployment", str(manifest))
        given = manifest.spec.get("replicas") is not None
        return spec, manifest.spec.integer("replicas", 0, REPLICAS.maximum) if given else None

    def _check(self, manifest: ApiObject, spec: PodSpec, labels: Mapping[str, str]) -> None:
        """Reject the requirements that nothing would enforce, and note the preferences that nothing would score."""
        policy = self._policy.profiles[0].name
        for plugin in check_requirements(f"{manifest}: its pods have", spec, GANG in labels, self._policy):
            self._ignored[f"the {plugin} preferences of {manifest.title} (policy {policy})"] = None


def read(services: Services, source: Source) -> Manifests:
    """Read manifests for an orchestrator's cluster."""
    schema = services.live.workloads.state.schema
    manifests = Manifests(source, schema, services.scheduler.policy, services.options.priority_classes)
    if manifests.nodes or services.live.workloads.state.node_count:
        added = {HOSTNAME, OS_LABEL}.union(*(node.labels for node, _ in manifests.nodes))
        for spec, replicas in manifests.deployments:
            warn_of_missing_labels(Codes.constant(spec.spec, 1 if replicas is None else replicas), services, added)
    return manifests


def apply(
    coordinator: Coordinator,
    name: Source,
    template: Pod | Source | None,
    replicas: int | None,
    limits: Mapping[str, Any],
) -> Outcome | dict[str, Outcome]:
    """Do the work of `KubernetesOrchestrator.apply`. `limits` has the fields of `Strategy` that the caller passed."""
    services = coordinator.services
    has_one_argument = template is None and replicas is None and not limits
    if has_one_argument and not isinstance(name, Pod):
        manifests = read(services, name)
        with coordinator.changing():
            return _apply_all(services, manifests)
    if template is None or not isinstance(name, str) or not name:
        raise InputError("apply: expected a name and a template, as in apply('web', pod), or only manifests")
    live = services.live
    if isinstance(template, Pod):
        spec = live.deployment_spec(name, template)
        count = None
    else:
        spec, count = read(services, template).only_deployment()
    with coordinator.changing():
        strategy = replace(live.strategy(name) if isinstance(template, Pod) else spec.strategy, **limits)
        return live.apply(replace(spec, name=name, strategy=strategy), count if replicas is None else replicas)


def _apply_all(services: Services, manifests: Manifests) -> dict[str, Outcome]:
    """Apply all objects, unless any object is invalid. Return the outcomes by KIND/NAME."""
    live = services.live
    for spec, replicas in manifests.deployments:
        live.check_apply(spec, replicas)
    return {
        **{f"Node/{node.node_id}": services.add_node(node, others, None) for node, others in manifests.nodes},
        **{f"Deployment/{spec.name}": live.apply(spec, replicas) for spec, replicas in manifests.deployments},
        **{f"PodDisruptionBudget/{budget.name}": live.apply_budget(budget) for budget in manifests.budgets},
    }
