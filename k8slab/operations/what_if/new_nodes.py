"""Add copies of existing nodes to a dump."""

from collections import defaultdict
from collections.abc import Iterator
from itertools import count, cycle, islice
from typing import Any

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.pod_index import PodIndex
from k8slab.datasets.kubernetes.pods import owner_of
from k8slab.domain.cluster.pod_spec import HOSTNAME, ZONE
from k8slab.domain.node_autoscaling.disruption_labels import CONTROL_PLANE_ROLES
from k8slab.errors import InputError, UnknownName
from k8slab.simulation.node_autoscaling.instance_types import TYPE_LABEL
from k8slab.simulation.node_autoscaling.node_labels import TRANSIENT_TAINTS

Content = dict[str, Any]


def add_nodes(dump: Dump, number: int, like: str | None) -> None:
    """Add empty nodes named new-node-N, in turn to each zone that has a node like `like`.

    `like` is a node name, an instance type or KEY=VALUE. By default, it is the most common kind of node.
    A control-plane node is copied only if no other node matches.
    """
    by_zone = models_by_zone(dump, like)
    attached = {model: attached_objects(dump, model.name) for model in by_zone.values()}
    candidates = (f"new-node-{index}" for index in count())
    names = (name for name in candidates if dump.get("Node", name) is None)
    objects = []
    for model, name in islice(zip(cycle(by_zone.values()), names), number):
        objects += [node_copy(model, name), *(attached_copy(item, name) for item in attached[model])]
    dump.add_source(objects)


def models_by_zone(dump: Dump, like: str | None) -> dict[str | None, ApiObject]:
    """Return the node that `add_nodes` copies in each zone."""
    nodes = _matching(dump, like)
    workers = [node for node in nodes if not _is_control_plane(node)]
    by_zone: dict[str | None, ApiObject] = {}
    for node in _most_common_kind(workers or nodes):
        by_zone.setdefault(node.labels.get(ZONE), node)
    return by_zone


def nodes_with_label(dump: Dump, selector: str) -> list[ApiObject]:
    """Return the nodes with the label KEY=VALUE. Raises InputError if there is none."""
    key, _, value = selector.partition("=")
    nodes = [node for node in dump.of("Node") if node.labels.get(key) == value]
    if not nodes:
        values = sorted({node.labels[key] for node in dump.of("Node") if key in node.labels})
        if values:
            raise UnknownName(f"value of the node label {key}", value, values)
        raise InputError(f"{dump.origin}: no node has the label {key!r}")
    return nodes


def _matching(dump: Dump, like: str | None) -> list[ApiObject]:
    nodes = dump.of("Node")
    if like is None:
        return nodes
    if "=" in like:
        return nodes_with_label(dump, like)
    matches = [node for node in nodes if like in (node.name, node.labels.get(TYPE_LABEL))]
    if not matches:
        types = sorted({node.labels[TYPE_LABEL] for node in nodes if TYPE_LABEL in node.labels})
        raise UnknownName("node or instance type", like, [*types, *(node.name for node in nodes)])
    return matches


def _is_control_plane(node: ApiObject) -> bool:
    is_tainted = any(taint.text("key") in CONTROL_PLANE_ROLES for taint in node.spec.items("taints"))
    return is_tainted or any(node.labels.get(role, "false") != "false" for role in CONTROL_PLANE_ROLES)


def _most_common_kind(nodes: list[ApiObject]) -> list[ApiObject]:
    """Return the largest group of nodes with equal type, CPUs and taints. Memory varies slightly within a type."""
    kinds: defaultdict[str, list[ApiObject]] = defaultdict(list)
    for node in nodes:
        cpu = node.status.inside("allocatable").get("cpu")
        kinds[repr((node.labels.get(TYPE_LABEL), cpu, lasting_taints(node)))].append(node)
    return max(kinds.values(), key=len)


def lasting_taints(node: ApiObject) -> list[Any]:
    """Return a node's taints without the temporary ones, which a copy of the node would not have."""
    return [taint.content for taint in node.spec.items("taints") if not taint.text("key").startswith(TRANSIENT_TAINTS)]


def node_copy(model: ApiObject, name: str) -> Content:
    """Return an empty node with the labels, lasting taints and resources of `model`."""
    # Volume drivers also put the node's name in topology labels.
    own_names = (model.name, model.labels.get(HOSTNAME))
    labels = {key: name if value in own_names else value for key, value in model.labels.items()}
    return {
        "kind": "Node",
        "metadata": {"name": name, "labels": labels},
        "spec": {"taints": lasting_taints(model)},
        "status": {key: model.status.get(key) for key in ("allocatable", "capacity")},
    }


def attached_objects(dump: Dump, node: str) -> list[ApiObject]:
    """Return the objects that come with a node: its attach limits, its devices, and pods that no controller adds."""
    limits = [item for item in dump.of("CSINode") if item.name == node]
    slices = [item for item in dump.of("ResourceSlice") if item.spec.get("nodeName") == node]
    return [*limits, *slices, *_node_bound_pods(dump, node)]


def _node_bound_pods(dump: Dump, node: str) -> Iterator[ApiObject]:
    """Yield a node's static pods, and its pods of DaemonSets that are not in the dump."""
    for pod, its_node in dump.reused(PodIndex, dump.of("Pod")).node.items():
        owner = owner_of(pod) if its_node == node else None
        if owner is None or pod.metadata.get("deletionTimestamp"):
            continue
        is_unknown_daemon = owner.kind == "DaemonSet" and not dump.get("DaemonSet", f"{pod.namespace}/{owner.name}")
        if is_unknown_daemon or owner.kind == "Node":
            yield pod


def attached_copy(item: ApiObject, node: str) -> Content:
    """Return the copy of one of the `attached_objects` for another node."""
    if item.kind == "CSINode":
        return {"kind": item.kind, "metadata": {"name": node}, "spec": item.spec.content}
    metadata = {**item.metadata.content, "name": f"{item.name}-{node}", "uid": f"{item.name}-{node}"}
    spec = {**item.spec.content, "nodeName": node}
    if item.kind == "ResourceSlice":
        pool = item.spec.inside("pool")
        spec["pool"] = {**pool.content, "name": f"{pool.text('name')}-{node}"}
    return {"kind": item.kind, "metadata": metadata, "spec": spec}
