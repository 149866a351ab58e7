"""Derive the pods that a controller will create from its template and its existing pods."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from k8slab.application.workloads.imported import POD_INDEX_LABEL, POD_NAME_LABEL
from k8slab.datasets.kubernetes import templates
from k8slab.datasets.kubernetes.admission import Admission, limits_of
from k8slab.datasets.kubernetes.columns import pod_columns
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.ownership import TEMPLATE_HASH
from k8slab.datasets.kubernetes.pods import PodReader, node_of
from k8slab.datasets.workload import Workload
from k8slab.domain.pod_spec import PLAIN, PodSpec

_PER_POD_LABELS: Final = (POD_NAME_LABEL, POD_INDEX_LABEL, "batch.kubernetes.io/job-completion-index")
_REQUIRED: Final = "requiredDuringSchedulingIgnoredDuringExecution"


def next_pod(controller: ApiObject, pods: list[ApiObject], admission: Admission) -> tuple[ApiObject, str]:
    """Return a pod like the next one of a controller, and why admission rejects it ("" if it does not).

    The newest existing pod is the best model if it matches the template, because it has the sidecars and other changes
    of admission webhooks. `pods` also holds those that the expansion of controllers has created.
    """
    template = templates.template_pod(controller)
    newest = max(pods, key=_age_key, default=None)
    if newest is not None and templates.matches_template(newest, template):
        return _unscheduled(newest, template, controller), ""
    if reason := admission.rejection(template):
        return template, reason
    admitted = next(admission.admit([template]))
    if newest is None or TEMPLATE_HASH not in newest.labels:
        return admitted, ""
    # Default topology spreading needs a ReplicaSet.
    labels, owners = {TEMPLATE_HASH: newest.labels[TEMPLATE_HASH]}, newest.metadata.get("ownerReferences")
    return templates.with_metadata(admitted, labels, ownerReferences=owners), ""


def as_workload(pod: ApiObject) -> Workload:
    """Return the columns of one pod."""
    return Workload.of(**pod_columns([pod], PodReader(keep_node=True), ""))


def constraints_of(pod: ApiObject, columns: Workload) -> PodSpec:
    """Return the spec of a pod, with the limits that quotas count."""
    return replace(columns.specs[0] or PLAIN, limits=limits_of(pod))


def _age_key(pod: ApiObject) -> tuple[bool, str]:
    return pod.controller is None, str(pod.metadata.get("creationTimestamp") or "")


def _unscheduled(pod: ApiObject, template: ApiObject, controller: ApiObject) -> ApiObject:
    """Return a pod without what belongs to it alone: its name, node, claims and status."""
    metadata = {
        **template.metadata.content,
        "labels": {key: value for key, value in pod.labels.items() if key not in _PER_POD_LABELS},
        "ownerReferences": pod.metadata.get("ownerReferences") or template.metadata.get("ownerReferences"),
        "uid": pod.metadata.get("uid"),
    }
    spec = {**pod.spec.content, "nodeName": node_of(template)}
    if controller.kind == "StatefulSet":
        spec["volumes"] = template.spec.get("volumes")
    if controller.kind == "DaemonSet":
        affinity = pod.spec.inside("affinity")
        required = template.spec.inside("affinity", "nodeAffinity").get(_REQUIRED)
        node_affinity = {**affinity.inside("nodeAffinity").content, _REQUIRED: required}
        spec["affinity"] = {**affinity.content, "nodeAffinity": node_affinity}
    status = {"qosClass": pod.status.get("qosClass")}
    return replace(template, content={"metadata": metadata, "spec": spec, "status": status})
