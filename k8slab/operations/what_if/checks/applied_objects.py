"""Report the applied objects, and the updates of existing ones, whose effect on pods is not simulated."""

import re
from collections.abc import Collection, Iterator, Mapping
from typing import Any, Final

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.kinds.custom_fields import CUSTOM_SPECS
from k8slab.datasets.kubernetes.kinds.field_checks import check_spec
from k8slab.datasets.kubernetes.kinds.field_table import CRON_JOB_SPEC, SCHEMAS, Field, Schema, Use
from k8slab.datasets.kubernetes.kinds.kind_table import api_group
from k8slab.datasets.kubernetes.kinds.nested import list_items
from k8slab.datasets.kubernetes.kinds.template_form import canonical
from k8slab.datasets.kubernetes.ownership import CONTROLLER_KINDS
from k8slab.datasets.kubernetes.pods import is_finished
from k8slab.datasets.kubernetes.report import Report
from k8slab.datasets.kubernetes.sources import Item
from k8slab.datasets.kubernetes.templates import matches_template
from k8slab.operations.what_if.checks.affected_pods import is_queue_name, queue_keys
from k8slab.operations.what_if.checks.components import changed_metadata_keys
from k8slab.operations.what_if.checks.pod_security import ENFORCE_LABEL
from k8slab.simulation.adoption.hpa_versions import as_version_2
from k8slab.simulation.adoption.mutations import only_recommends

# Dumps of old clusters have these versions, but no supported Kubernetes release accepts them.
REMOVED_VERSIONS: Final = (
    "apiextensions.k8s.io/v1beta1",
    "apps/v1beta1",
    "apps/v1beta2",
    "autoscaling/v2beta1",
    "autoscaling/v2beta2",
    "batch/v1beta1",
    "extensions/v1beta1",
    "networking.k8s.io/v1beta1",
    "node.k8s.io/v1beta1",
    "rbac.authorization.k8s.io/v1beta1",
)
# By kind, the fields of an existing object whose update is simulated. The API server refuses most other updates, and
# the rest act through something that is not simulated. Of a controller, `workloads.refusal` checks every update.
SIMULATED_UPDATES: Final = {
    "Node": ("taints", "unschedulable"),
    "Service": ("selector",),
    "HorizontalPodAutoscaler": ("minReplicas", "maxReplicas", "scaleTargetRef", "behavior", "metrics"),
    "PodDisruptionBudget": ("minAvailable", "maxUnavailable", "unhealthyPodEvictionPolicy", "selector"),
    "LimitRange": ("limits",),
    "ResourceQuota": ("hard",),
    "PodGroup": ("minMember",),
    "PersistentVolume": ("accessModes", "capacity", "claimRef", "storageClassName", "volumeAttributesClassName"),
    "PersistentVolumeClaim": ("resources", "volumeAttributesClassName"),
    "StorageClass": ("allowedTopologies",),
    "CSIDriver": ("storageCapacity",),
    "CSINode": ("drivers",),
    "CSIStorageCapacity": ("capacity", "maximumVolumeSize"),
    "DeviceClass": ("extendedResourceName", "selectors"),
    "DeviceTaintRule": ("deviceSelector", "taint"),
}
# What the API server fills in, so that a manifest without these fields equals the stored object.
_DEFAULTS: Final[Mapping[str, object]] = {
    "allocationMode": "ExactCount",
    "attachRequired": True,
    "budgets": [{"nodes": "10%"}],
    "consolidationPolicy": "WhenEmptyOrUnderutilized",
    "count": 1,
    "expireAfter": "720h",
    "globalDefault": False,
    "metrics": [{"type": "Resource", "resource": {"name": "cpu", "target": {"averageUtilization": 80}}}],
    "preemptionPolicy": "PreemptLowerPriority",
    "preventPodSchedulingIfMissing": False,
    "volumeBindingMode": "Immediate",
}
# What follows from an object of these kinds, for messages.
_CONSEQUENCES: Final = {
    "NodePool": "Karpenter may launch nodes, and replaces those that have drifted; --with-autoscalers simulates it",
    "NodeClaim": "Karpenter launches a node for it",
    "VerticalPodAutoscaler": "it may evict pods and change their requests",
    "Namespace": "admission may then change or reject its pods",
}
# By convention, a key with a domain belongs to a tool. These tools do not act on pods.
_INERT_NAMESPACE_KEYS: Final = (
    "app.kubernetes.io/",
    "argocd.argoproj.io/",
    "helm.sh/",
    "helm.toolkit.fluxcd.io/",
    "k8slab.io/",
    "kubectl.kubernetes.io/",
    "kubernetes.io/description",
    "kubernetes.io/metadata.name",
    "kustomize.toolkit.fluxcd.io/",
    "meta.helm.sh/",
    "pod-security.kubernetes.io/",
)
# The control plane and well-known operators read such labels of a namespace in their code, which no object shows.
_BUILT_IN_READERS: Final = re.compile(
    r"inject|(^|\.)(kubernetes\.io|k8s\.io|x-k8s\.io|openshift\.io|istio\.io|linkerd\.io|kuma\.io|fairwinds\.com)/"
)


def is_open_label(key: str) -> bool:
    """Return whether a label of a namespace acts on pods only through a selector, a webhook or a policy."""
    return not (key.startswith(_INERT_NAMESPACE_KEYS) or _BUILT_IN_READERS.search(key) or is_queue_name(key))


def is_tool_key(key: str) -> bool:
    """Return whether a label or an annotation may ask a controller or a webhook to act."""
    return "inject" in key or ("/" in key and not key.startswith(_INERT_NAMESPACE_KEYS))


def check_manifest(item: Item, obj: ApiObject, report: Report) -> None:
    """Check what is lost when a manifest is read: its API version, and the parts of a kind that becomes another."""
    if item.api_version in REMOVED_VERSIONS:
        report.add("refused-manifest", f"{obj.title} ({item.api_version} is no longer served)")
    group = api_group(item.api_version)
    is_cron_job = item.kind == "CronJob" and group in ("", "batch")
    schema = CRON_JOB_SPEC if is_cron_job else CUSTOM_SPECS.get(f"{item.kind}.{group}")
    if schema is not None:
        check_spec(obj, schema, report)
        if is_queue_name(group):
            report.add("other-queue", f"{obj.title} (the queues of {group})")
    # The controllers that stand for such an object do not have its labels and annotations.
    if schema is not None or (item.kind not in SCHEMAS and list_items(obj.spec.content, "containers")):
        for key in queue_keys(obj.content):
            report.add("other-queue", f"{obj.title} ({key})")


def check_update(new: ApiObject, before: Dump, report: Report, judged_labels: Collection[str] = ()) -> None:
    """Report an applied object of a modeled kind if its creation, or a field that it changes, is not simulated.

    judged_labels : the labels of a Namespace on which a dry run has decided
    """
    old = before.get(new.kind, new.full_name)
    if new.kind == "Namespace":
        changed = [key for key in _namespace_settings(old, new, before) if key not in judged_labels]
    elif old is None:
        changed = []
        if consequence := _unsimulated_creation(new):
            report.add("unsimulated-change", f"{new.title} ({consequence})")
    else:
        changed = list(_unsimulated_updates(old, new))
    if changed:
        consequence = f"; {_CONSEQUENCES[new.kind]}" if new.kind in _CONSEQUENCES else ""
        report.add("unsimulated-change", f"{new.title} (changes {', '.join(changed)}{consequence})")


def _unsimulated_creation(obj: ApiObject) -> str:
    """Return what a new object does that is not simulated, or ""."""
    if obj.kind in ("NodePool", "NodeClaim") or (obj.kind == "VerticalPodAutoscaler" and not only_recommends(obj)):
        return _CONSEQUENCES[obj.kind]
    if obj.kind == "PriorityClass" and obj.root.flag("globalDefault"):
        return "a new global default changes the priority of replacement pods"
    return ""


def _unsimulated_updates(old: ApiObject, new: ApiObject) -> Iterator[str]:
    if new.kind in CONTROLLER_KINDS:
        return
    if new.kind == "Pod":
        if not is_finished(old) and not matches_template(old, new):
            yield "an existing pod"
        return
    if new.kind == "VerticalPodAutoscaler" and only_recommends(old) and only_recommends(new):
        return
    old_fields = _significant_fields(old)
    new_fields = _significant_fields(new)
    for key in {**old_fields, **new_fields}:
        if old_fields.get(key) != new_fields.get(key) and key not in SIMULATED_UPDATES.get(new.kind, ()):
            yield key


def _significant_fields(obj: ApiObject) -> Any:
    """Return the fields of the spec, or of a kind that has no spec, in a form that can be compared."""
    if obj.kind == "HorizontalPodAutoscaler":
        obj = as_version_2(obj)
    if obj.kind == "NodePool":  # No field is irrelevant, because any change to the template makes the nodes drift.
        return _significant(canonical(obj.spec.content), {})
    schema = SCHEMAS[obj.kind]
    if "spec" in schema:
        return _significant(canonical(obj.spec.content), schema["spec"].fields or {})
    content = {key: value for key, value in obj.content.items() if key not in ("apiVersion", "kind", "metadata")}
    return _significant(canonical(content), schema)


def _significant(value: Any, schema: Schema) -> Any:
    """Return a value without its irrelevant fields and without those that have their default."""
    if isinstance(value, list):
        return [_significant(item, schema) for item in value]
    if not isinstance(value, Mapping):
        return value
    fields = {}
    for key, child in value.items():
        field = schema.get(key, Field(Use.MODELED))
        is_implied = key == "type" and "averageUtilization" in value  # The type of a metric's target.
        if field.use is Use.IRRELEVANT or is_implied:
            continue
        form = _significant(child, field.fields or {})
        if form not in ({}, _DEFAULTS.get(key)):
            fields[key] = form
    return fields


def _namespace_settings(old: ApiObject | None, new: ApiObject, before: Dump) -> Iterator[str]:
    """Yield the changed labels and annotations of a namespace by which admission may select it."""
    for key in changed_metadata_keys(old, new):
        if key == ENFORCE_LABEL:
            # Applied pods are checked against the new level. A snapshot lacks the fields to check the others.
            has_pods = any(pod.namespace == new.name for pod in before.of("Pod"))
            if has_pods and new.labels.get(key) not in (None, "privileged"):
                yield key
        elif is_tool_key(key):
            yield key
