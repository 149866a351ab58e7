"""Create pods from a controller's template, and check whether existing pods match it."""

import hashlib
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any, Final

import numpy as np

from k8slab.datasets.kubernetes.columns import NodeSource
from k8slab.datasets.kubernetes.dump import API_VERSIONS
from k8slab.datasets.kubernetes.fields import ApiObject, once_per_object
from k8slab.datasets.kubernetes.ownership import TEMPLATE_HASH
from k8slab.datasets.kubernetes.pods import OWN_SECONDS, PodReader, host_ports, node_of, scheduler_of, tolerations_of
from k8slab.datasets.kubernetes.pruning import template_identity
from k8slab.datasets.kubernetes.requests import effective_requests
from k8slab.domain.cluster.pod_spec import Requirement
from k8slab.domain.cluster.selectors import node_terms_mask, selector_mask
from k8slab.domain.cluster.taints import any_untolerated

# A field of a controller's spec that the simulated Kueue sets at admission: a `nodeSelector` for each pod, or [].
ASSIGNED_NODES: Final = "k8slab.io/assigned-nodes"
_REQUIRED: Final = "requiredDuringSchedulingIgnoredDuringExecution"
# The DaemonSet controller makes its pods tolerate these node.kubernetes.io/ taints.
_DAEMON_TAINTS: Final = {
    "not-ready": "NoExecute",
    "unreachable": "NoExecute",
    "disk-pressure": "NoSchedule",
    "memory-pressure": "NoSchedule",
    "pid-pressure": "NoSchedule",
    "unschedulable": "NoSchedule",
}


@once_per_object
def template_pod(controller: ApiObject) -> ApiObject:
    """Return a pod of a controller's template. It has the controller's name."""
    template = controller.spec.inside("template")
    metadata = {key: template.inside("metadata").get(key) for key in ("labels", "annotations")}
    metadata |= {"name": controller.name, "namespace": controller.namespace}
    metadata["ownerReferences"] = owner_references(controller.kind, controller.name)
    spec = dict(template.inside("spec").content)
    if controller.kind == "DaemonSet":
        spec["tolerations"] = _daemon_tolerations(controller)
    content = {"metadata": metadata, "spec": spec}
    return replace(controller, kind="Pod", content=content, previous=None, controller=controller)


def _daemon_tolerations(daemon_set: ApiObject) -> list[Mapping[str, Any]]:
    """Return the tolerations of a DaemonSet's template, with those that the controller adds or makes unlimited."""
    spec = daemon_set.spec.inside("template").inside("spec")
    effects = dict(_DAEMON_TAINTS)
    if spec.content.get("hostNetwork"):
        effects["network-unavailable"] = "NoSchedule"
    tolerations: list[Mapping[str, Any]] = [toleration.content for toleration in spec.items("tolerations")]
    for key, effect in effects.items():
        added = {"key": f"node.kubernetes.io/{key}", "operator": "Exists", "effect": effect}
        for position, own in enumerate(tolerations):
            if added.items() <= own.items():
                tolerations[position] = {**own, "tolerationSeconds": None, OWN_SECONDS: own.get("tolerationSeconds")}
        tolerations.append(added)
    return tolerations


def owner_references(kind: str, name: str) -> list[dict[str, Any]]:
    """Return the metadata.ownerReferences of a controller's pods."""
    return [{"apiVersion": API_VERSIONS[kind], "kind": kind, "name": name, "controller": True}]


def with_metadata(pod: ApiObject, labels: Mapping[str, str], **fields: Any) -> ApiObject:
    """Return the pod with additional labels, and with other metadata fields replaced."""
    metadata = {**pod.metadata.content, "labels": {**pod.labels, **labels}, **fields}
    return replace(pod, content={**pod.content, "metadata": metadata})


def template_hash(pod: ApiObject) -> str:
    """Return a reproducible revision name for a template. It leaves out the environment, which may hold secrets."""
    parsed = PodReader().read(pod)
    return hashlib.sha256(repr((sorted(parsed.request.items()), parsed.spec)).encode()).hexdigest()[:10]


def daemon_nodes(pod: ApiObject, nodes: NodeSource) -> list[str]:
    """Return the nodes that a DaemonSet's template selects and tolerates."""
    parsed = PodReader().read(pod)
    selector = tuple(Requirement(key, "In", (value,)) for key, value in parsed.spec.node_selector)
    eligible = selector_mask(selector, nodes.labels, len(nodes.names))
    eligible &= node_terms_mask(parsed.spec.node_required, nodes.labels, nodes.names)
    tolerated = [
        not any_untolerated((t for t in taints if t.hard), parsed.tolerations) for taints in nodes.taints.values
    ]
    # The last entry is for code -1, a node without taints.
    eligible &= np.array([*tolerated, True])[nodes.taints.codes]
    return [name for name in nodes.names.take(np.flatnonzero(eligible)) if node_of(pod) in ("", name)]


def pin_to_node(pod: ApiObject, node: str) -> ApiObject:
    """Replace a daemon pod's required node affinity with its node's name, as the controller does."""
    affinity = pod.spec.inside("affinity")
    term = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}
    node_affinity = {**affinity.inside("nodeAffinity").content, _REQUIRED: {"nodeSelectorTerms": [term]}}
    spec = {**pod.spec.content, "affinity": {**affinity.content, "nodeAffinity": node_affinity}}
    return replace(pod, content={**pod.content, "spec": spec})


def target_node(pod: ApiObject) -> str:
    """Return the node that a daemon pod runs on or is pinned to; "" if it has none."""
    if node_of(pod):
        return node_of(pod)
    terms = pod.spec.inside("affinity", "nodeAffinity", _REQUIRED).items("nodeSelectorTerms")
    return next((name for term in terms for rule in term.items("matchFields") for name in rule.texts("values")), "")


def same_template(new: ApiObject, old: ApiObject) -> bool:
    """Return whether two template pods have equal templates, so that changing between them starts no rollout."""
    return _as_written(new) == _as_written(old) or _identity(new) == _identity(old)


def same_pod_spec(new: ApiObject, old: ApiObject) -> bool:
    """Return whether two template pods have equal specs, whatever their labels and annotations."""
    _, new_spec, _, new_digests = _identity(new)
    _, old_spec, _, old_digests = _identity(old)
    return bool(new_spec == old_spec and new_digests.partition("-")[0] == old_digests.partition("-")[0])


def same_pruned_annotations(new: ApiObject, old: ApiObject) -> bool:
    """Return whether two template pods agree in the annotations that a snapshot keeps only as a digest."""
    # The last entry of an identity is a text of digests. The digest of the annotations follows its first "-".
    new_digests: str = _identity(new)[-1]
    old_digests: str = _identity(old)[-1]
    return new_digests.partition("-")[2] == old_digests.partition("-")[2]


def _as_written(pod: ApiObject) -> tuple[Any, ...]:
    """Return the inputs of `_identity`, which are equal for a Deployment and its current ReplicaSet."""
    assert pod.controller is not None
    template = pod.controller.spec.inside("template")
    return _template_labels(pod), template.inside("metadata").get("annotations"), template.get("spec")


@once_per_object
def _identity(pod: ApiObject) -> tuple[Any, ...]:
    """Return the labels of a pod's template, followed by its `template_identity`."""
    assert pod.controller is not None
    return _template_labels(pod), *template_identity(pod.controller.spec.inside("template").content)


def _template_labels(pod: ApiObject) -> dict[str, str]:
    return {key: value for key, value in pod.labels.items() if key != TEMPLATE_HASH}


def matches_template(pod: ApiObject, template: ApiObject) -> bool:
    """Return whether a pod has every setting of a template. Admission may have added more, such as a sidecar."""
    is_daemon = template.controller is not None and template.controller.kind == "DaemonSet"
    if is_daemon and template.spec.inside("affinity", "nodeAffinity").get(_REQUIRED):
        # The controller replaces a daemon pod's required node affinity, so do the same to the template.
        template = pin_to_node(template, target_node(pod))
    return set(_settings(template)) <= set(_settings(pod))


def _settings(pod: ApiObject) -> Iterator[tuple[Any, ...]]:
    """Yield the settings that `matches_template` compares, each as a tuple that ends in the value."""
    yield from _leaves(pod.labels, ("labels",))
    yield from (("port", port) for port in host_ports(pod))
    yield from (
        ("toleration", toleration)
        for toleration in tolerations_of(pod)
        if not toleration.key.startswith("node.kubernetes.io/")
    )
    yield from effective_requests(pod.spec.inside("resources")).items()
    yield "schedulerName", scheduler_of(pod)
    for key in ("nodeSelector", "affinity", "topologySpreadConstraints", "priorityClassName", "runtimeClassName"):
        yield from _leaves(pod.spec.get(key) or None, (key,))
    for container in (*pod.spec.items("initContainers"), *pod.spec.items("containers")):
        name = container.text("name")
        yield name, "image", container.text("image")
        yield from ((name, *request) for request in effective_requests(container.inside("resources")).items())


def _leaves(value: Any, path: tuple[Any, ...]) -> Iterator[tuple[Any, ...]]:
    """Yield each scalar in nested mappings and lists, as its path followed by its text."""
    if isinstance(value, Mapping | list):
        for key, child in value.items() if isinstance(value, Mapping) else enumerate(value):
            yield from _leaves(child, (*path, key))
    elif value is not None:
        yield *path, str(value)
