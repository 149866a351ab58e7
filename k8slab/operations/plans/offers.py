"""The new nodes that a plan may choose: each instance type, in each zone and node pool that the cluster has."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

import numpy as np

from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.tables.frames import DEFAULT_PODS
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.claims.subjects import label_keys
from k8slab.domain.columns import Codes, Names, NodeColumns, PlacedPods
from k8slab.domain.pod_spec import HOSTNAME, ZONE, PodSpec
from k8slab.domain.resources import CPU, MEMORY
from k8slab.operations.plans.settled import Settled
from k8slab.operations.what_if.evaluation import adopt_without_autoscalers
from k8slab.operations.what_if.new_nodes import attached_copy, attached_objects, lasting_taints, node_copy
from k8slab.simulation.node_autoscaling.instance_catalogue import InstanceCatalogue
from k8slab.simulation.node_autoscaling.instance_types import PLATFORM_LABELS, TYPE_LABEL, InstanceType, NodeGroup
from k8slab.simulation.node_autoscaling.node_labels import pod_specs

ARCH: Final = "kubernetes.io/arch"
# The labels that describe a machine and not its pool. A new node inherits them only from a node of its own type.
_HARDWARE_PREFIXES: Final = (
    TYPE_LABEL, "beta.kubernetes.io/instance-type", ARCH, "beta.kubernetes.io/arch", "karpenter.k8s.aws/instance-",
    "eks.amazonaws.com/instance-", "karpenter.azure.com/sku-", "cloud.google.com/machine-family",
    "cloud.google.com/gke-accelerator", "k8s.amazonaws.com/accelerator", "nvidia.com/", "amd.com/",
    "feature.node.kubernetes.io/",
)  # fmt: skip


class Offer(NamedTuple):
    """A kind of new node. `like` is the node whose labels and taints it has."""

    instance_type: InstanceType
    zone: str
    like: str


class Offers:
    """The cluster with one more node of each kind, on which the DaemonSets have started their pods.

    kinds    : the K kinds on which all DaemonSet pods fit
    cluster  : that cluster
    replaced : bool[N]  the nodes of the original cluster that the plan replaces: at first, all but the control plane
    rows     : the pods of `cluster` that need a new node
    """

    def __init__(self, original: Settled, catalogue: InstanceCatalogue, headroom: float) -> None:
        self.replaced = original.nodes.alive & ~original.control_plane
        if not self.replaced.any():
            self.replaced = original.nodes.alive
        offers = {f"offer-{number}": offer for number, offer in enumerate(_offers(original, self.replaced, catalogue))}
        self.cluster = _with_nodes(original, offers)
        row_of = self.cluster.nodes.names.row
        too_small = set(_nodes_of_pending_daemons(self.cluster))
        offers = {name: offer for name, offer in offers.items() if name not in too_small}
        self.kinds = list(offers.values())
        self._kind_nodes = np.array([row_of(name) for name in offers], dtype=np.int64)
        self._original = original
        self._headroom = headroom
        self.keep([])

    def keep(self, names: Collection[str]) -> None:
        """Leave these nodes and their pods as they are."""
        nodes = self._original.nodes
        self.replaced = self.replaced & ~np.isin(list(nodes.names), list(names))
        kept = np.flatnonzero(nodes.alive & ~self.replaced).tolist()
        self._kept = np.array([self.cluster.nodes.names.row(nodes.names[node]) for node in kept], dtype=np.int64)
        running = self.cluster.relocating
        running = running[~np.isin(self.cluster.state.pod_node[running], self._kept)]
        self.rows = np.concatenate([running, self.cluster.pending])
        self._emptied = self.cluster.without(running)

    def model_name(self, kind: int) -> str:
        """Return the name of the node of a kind in `cluster`."""
        return self.cluster.nodes.names[int(self._kind_nodes[kind])]

    def nodes(self, kinds: Ints, names: Sequence[str] = (), *, with_headroom: bool = True) -> NodeColumns:
        """Return a new node for each entry of `kinds`, with these names, followed by the nodes that stay."""
        source = self._emptied
        rows = np.concatenate([self._kind_nodes[kinds], self._kept])
        old_names = [source.names[row] for row in rows.tolist()]
        new_names = [*(names or (f"new-node-{number}" for number in range(len(kinds)))), *old_names[len(kinds) :]]
        nodes = source.take(rows)
        allocatable = nodes.allocatable.copy()
        for resource in (CPU, MEMORY):
            amounts = allocatable[nodes.schema.index(resource), : len(kinds)]
            amounts -= np.ceil(amounts * (self._headroom if with_headroom else 0)).astype(np.int64)
        state = nodes.state.copy()
        state[: len(kinds)] = 0
        placed = self._pods_on(rows)
        return replace(
            nodes,
            names=Names(new_names),
            allocatable=allocatable,
            state=state,
            labels={key: _renamed(column, old_names, new_names) for key, column in nodes.labels.items()},
            bound=lambda: placed,
            bound_specs=source.bound_specs,
        )

    def _pods_on(self, rows: Ints) -> PlacedPods:
        """Return the pods that stay on these nodes, once for each time that a node is listed."""
        assert self._emptied.bound is not None
        placed = self._emptied.bound()
        order = np.argsort(placed.node_rows, kind="stable")
        start = np.searchsorted(placed.node_rows[order], np.arange(len(self._emptied) + 1))
        pods = np.concatenate([order[:0], *(order[start[row] : start[row + 1]] for row in rows.tolist())])
        return PlacedPods(placed.pods.take(pods), np.repeat(np.arange(len(rows)), np.diff(start)[rows]))


def _renamed(column: Codes[str], old_names: list[str], new_names: list[str]) -> Codes[str]:
    """Return a label column in which a node's own name, as in the hostname, is its new name."""
    if set(column.values).isdisjoint(old_names):
        return column
    values = zip(column.to_array().tolist(), old_names, new_names, strict=True)
    return Codes.of(new if value == old else value for value, old, new in values)


def _offers(cluster: Settled, replaced: Mask, catalogue: InstanceCatalogue) -> Iterator[Offer]:
    """Yield each type for each pool: the nodes that agree in their taints and in the labels that pods depend on."""
    keys = sorted(key for key in _label_keys(cluster) if not key.startswith(_HARDWARE_PREFIXES))
    pools: dict[str, dict[str, ApiObject]] = {}
    for row in np.flatnonzero(replaced).tolist():
        node = cluster.baseline.dump.get("Node", cluster.nodes.names[row])
        assert node is not None
        labels = node_copy(node, "")["metadata"]["labels"]
        pool = repr(([labels.get(key) for key in keys], lasting_taints(node)))
        pools.setdefault(pool, {}).setdefault(labels.get(TYPE_LABEL, ""), node)
    for by_type in pools.values():
        for instance_type in catalogue.values():
            like = by_type.get(instance_type.name) or next(iter(by_type.values()))
            zone = like.labels.get(ZONE, "")
            if instance_type.limit != 0 and instance_type.labels.get(ZONE, zone) == zone:
                yield Offer(instance_type, zone, like.name)


def _label_keys(cluster: Settled) -> set[str]:
    """Return the node labels on which the pods, the DaemonSets and the volumes depend."""
    specs: list[PodSpec] = [*cluster.nodes.bound_specs]
    specs += [spec for item in cluster.baseline.adoption.workloads for spec in pod_specs(item.part)]
    keys = {ZONE, "kubernetes.io/os"}
    for spec in specs:
        keys |= {key for key, _ in spec.node_selector} | label_keys(spec.node_required)
        keys |= {term.topology_key for term in (*spec.affinity, *spec.anti_affinity)}
        keys |= {item.topology_key for item in spec.spread if item.hard}
    for volume in cluster.nodes.objects.claims.volumes.values():
        keys |= label_keys(volume.node_affinity)
    return keys - {HOSTNAME}


def _with_nodes(original: Settled, offers: Mapping[str, Offer]) -> Settled:
    """Return the cluster with these nodes, which are cordoned so that only DaemonSets use them."""
    baseline = original.baseline
    dump = baseline.dump.copy()
    attached = {like: attached_objects(dump, like) for like in {offer.like for offer in offers.values()}}
    objects = []
    for name, offer in offers.items():
        like = dump.get("Node", offer.like)
        assert like is not None
        is_same_type = like.labels.get(TYPE_LABEL) == offer.instance_type.name
        objects.append(_node(name, offer, like, is_same_type=is_same_type))
        inherited = [item for item in attached[offer.like] if is_same_type or item.kind != "ResourceSlice"]
        objects += [attached_copy(item, name) for item in inherited]
    dump.add_source(objects)
    adoption = adopt_without_autoscalers(dump, baseline.adoption)
    return Settled(replace(baseline, dump=dump, adoption=adoption, steady_states={}), allow=original.allow)


def _node(name: str, offer: Offer, like: ApiObject, *, is_same_type: bool) -> dict[str, object]:
    instance_type = offer.instance_type
    node = node_copy(like, name)
    inherited = node["metadata"]["labels"].items()
    labels = {key: value for key, value in inherited if is_same_type or not key.startswith(_HARDWARE_PREFIXES)}
    labels |= {HOSTNAME: name, TYPE_LABEL: instance_type.name, **instance_type.labels}
    for key, default in PLATFORM_LABELS.items():
        labels[f"beta.{key}"] = labels.setdefault(key, default)
    own_taints = NodeGroup(name=name, instance_type=instance_type).node_taints()
    taints = [item for item in node["spec"]["taints"] if item.get("key") not in {taint.key for taint in own_taints}]
    taints += [{"key": taint.key, "value": taint.value, "effect": taint.effect} for taint in own_taints]
    # A catalog seldom states the disk, which a node pool sets.
    disk = like.status.inside("allocatable").get("ephemeral-storage")
    allocatable = {"pods": DEFAULT_PODS, **({"ephemeral-storage": disk} if disk else {}), **instance_type.resources}
    return {
        "kind": "Node",
        "metadata": {"name": name, "labels": labels},
        "spec": {"taints": taints, "unschedulable": True},
        "status": {"allocatable": {key: str(value) for key, value in allocatable.items()}},
    }


def _nodes_of_pending_daemons(cluster: Settled) -> Iterator[str]:
    rows = np.array([pod.row for pod in cluster.pods.values() if pod.is_node_bound and not pod.node], dtype=np.int64)
    pods = cluster.state.pod_columns(rows)
    for index in range(len(rows)):
        for term in pods.spec(index).node_required or ():
            yield from (name for rule in term.fields for name in rule.values)
