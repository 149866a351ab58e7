"""Turn the PodGroups of Kubernetes, scheduler-plugins and Volcano into the gang labels of their pods."""

from dataclasses import replace
from typing import Final

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject, Fields, once_per_object
from k8slab.datasets.kubernetes.pods import is_pending
from k8slab.domain.cluster.job_columns import GANG, MIN_COUNT_LABEL, TOPOLOGY_KEY
from k8slab.limits import MAX_INT32

# The labels and annotations by which a pod names the PodGroup of a scheduler other than kube-scheduler.
_GROUP_KEYS: Final = (
    "scheduling.x-k8s.io/pod-group",
    "pod-group.scheduling.sigs.k8s.io",
    "scheduling.k8s.io/group-name",
    "scheduling.volcano.sh/group-name",
)
_UNMODELED_FIELDS: Final = ("minResources", "minTaskMember", "networkTopology", "subGroupPolicy")


def with_gang_labels(pod: ApiObject, dump: Dump) -> ApiObject:
    """Return the pod with the labels of its gang, or unchanged if it has none."""
    labels = _gang_labels(pod, dump)
    # The key may be an annotation: an API server rejects a label value with a slash, which most topology keys have.
    if key := _annotated_topology_key(pod):
        labels = {TOPOLOGY_KEY: key, **labels}
    if not labels:
        return pod
    metadata = {**pod.metadata.content, "labels": {**pod.labels, **labels}}
    return replace(pod, content={**pod.content, "metadata": metadata})


def names_gang_settings(pod: ApiObject) -> bool:
    """Return whether `with_gang_labels` has anything to look up or to add for a pod."""
    return pod.spec.get("workloadRef") is not None or bool(_group_name(pod) or _annotated_topology_key(pod))


@once_per_object
def _annotated_topology_key(pod: ApiObject) -> str:
    return pod.metadata.inside("annotations").text(TOPOLOGY_KEY) if pod.metadata.get("annotations") else ""


def group_reference(pod: ApiObject) -> tuple[str, ...]:
    """Return a value that the pods of one group share, or (). It starts with the name of the PodGroup or Workload."""
    if (reference := pod.spec.child("workloadRef")) is not None:
        return tuple(filter(None, map(reference.text, ("name", "podGroup", "podGroupReplicaKey"))))
    name = _group_name(pod) or pod.labels.get(GANG)
    return (name,) if name else ()


def missing_group(pod: ApiObject, dump: Dump) -> str:
    """Return the PodGroup or Workload that a pod names and the dump lacks, or ""."""
    if (reference := pod.spec.child("workloadRef")) is not None:
        kind = "Workload"
        name = reference.text("name")
    else:
        kind = "PodGroup"
        name = _group_name(pod)
    return f"{kind} {name}" if name and dump.get(kind, f"{pod.namespace}/{name}") is None else ""


def _gang_labels(pod: ApiObject, dump: Dump) -> dict[str, str]:
    if (reference := pod.spec.child("workloadRef")) is not None:
        return _workload_labels(pod, reference, dump)
    name = _group_name(pod)
    if not name:
        return {}
    group = dump.get("PodGroup", f"{pod.namespace}/{name}")
    if group is None:
        # The notices about groups count only pending pods.
        dump.report.add("missing-pod-group", f"{pod.namespace}/{name}", pod.count * is_pending(pod))
        return {}
    for field in _UNMODELED_FIELDS:
        if group.spec.get(field):
            dump.report.add("pod-group-field", f"spec.{field}", pod.count * is_pending(pod))
    # The PodGroups of scheduler-plugins and Volcano have minMember in place of a policy.
    if (policy := group.spec.child("schedulingPolicy")) is None:
        return {GANG: name, MIN_COUNT_LABEL: str(max(group.spec.integer("minMember", 0, MAX_INT32), 1))}
    labels = _policy_labels(name, policy)
    topology = group.spec.inside("schedulingConstraints").items("topology")
    if len(topology) > 1:
        group.spec.fail("schedulingConstraints.topology", [entry.content for entry in topology], "one constraint")
    if topology:
        # The policy "basic" gives no labels, so a group with a topology constraint becomes a gang with a minimum of 1.
        labels = {GANG: name, MIN_COUNT_LABEL: "1", **labels, TOPOLOGY_KEY: topology[0].required_text("key")}
    return labels


@once_per_object
def _group_name(pod: ApiObject) -> str:
    if (group := pod.spec.child("schedulingGroup")) is not None:
        return group.required_text("podGroupName")
    annotations = pod.metadata.inside("annotations")
    labels = pod.labels
    if labels.keys().isdisjoint(_GROUP_KEYS) and annotations.content.keys().isdisjoint(_GROUP_KEYS):
        return ""
    for key in _GROUP_KEYS:
        if name := labels.get(key) or annotations.text(key):
            return name
    return ""


def _workload_labels(pod: ApiObject, reference: Fields, dump: Dump) -> dict[str, str]:
    """Resolve a reference to a pod group inside a Workload, as in Kubernetes 1.35."""
    name = reference.required_text("name")
    group_name = reference.required_text("podGroup")
    workload = dump.get("Workload", f"{pod.namespace}/{name}")
    if workload is not None:
        for group in workload.spec.items("podGroups"):
            if group.text("name") == group_name:
                parts = name, group_name, reference.text("podGroupReplicaKey")
                return _policy_labels("-".join(filter(None, parts)), group.inside("policy"))
    dump.report.add("missing-pod-group", f"{pod.namespace}/{name}/{group_name}", pod.count * is_pending(pod))
    return {}


def _policy_labels(name: str, policy: Fields) -> dict[str, str]:
    """Return the labels for the policy "gang", and none for "basic"."""
    if (gang := policy.child("gang")) is not None:
        return {GANG: name, MIN_COUNT_LABEL: str(gang.integer("minCount", 1, MAX_INT32))}
    if policy.get("basic") is None:
        policy.fail("gang", None, "the policy gang or basic")
    return {}
