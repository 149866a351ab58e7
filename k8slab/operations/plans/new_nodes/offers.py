"""The cluster with one more node of each kind that a plan may choose.

Nodes are numbered in three ways:

- by their row in the original cluster, as in `Offers.replaced`;
- by their row in `Offers.cluster`, which also has a node of each kind. A node's name leads from one row to the other;
- by their position in the result of `Offers.nodes`: first the new nodes, and then those that stay.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from copy import copy
from dataclasses import replace

import numpy as np

from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import Codes, Names, NodeColumns, PlacedPods
from k8slab.domain.cluster.resources import CPU, MEMORY
from k8slab.operations.plans.limits import nodes_left_alone
from k8slab.operations.plans.new_nodes.node_kinds import NodeKinds, Offer, node_objects
from k8slab.operations.plans.same_platform import Needs, with_needs
from k8slab.operations.plans.settled import Settled
from k8slab.operations.what_if.baseline import adopt_for_steady_state
from k8slab.operations.what_if.new_nodes import attached_objects
from k8slab.policies import Policy
from k8slab.simulation.node_autoscaling.instance_catalogue import InstanceCatalogue


class Offers:
    """The cluster with one more node of each kind, on which the DaemonSets have started their pods.

    kinds    : the K kinds on which all DaemonSet pods fit
    cluster  : that cluster
    policy   : its filters, and one that keeps pods on their capacity type
    replaced : bool[N]  the nodes of the original cluster that the plan replaces: at first, the worker machines
    rows     : the pods of `cluster` that need a new node
    """

    def __init__(self, original: Settled, catalogue: InstanceCatalogue, headroom: float) -> None:
        self.replaced = original.workers.copy()
        self.replaced[list(nodes_left_alone(original, catalogue))] = False
        kinds = NodeKinds(original, self.replaced, catalogue).offers()
        offers = {f"offer-{number}": offer for number, offer in enumerate(kinds)}
        self.cluster = _with_nodes(original, offers)
        self.policy = _with_capacity_types(self.cluster, original, catalogue)
        row_of = self.cluster.nodes.names.row
        too_small = set(_nodes_of_pending_daemons(self.cluster))
        offers = {name: offer for name, offer in offers.items() if name not in too_small}
        self.kinds = list(offers.values())
        # The row in `cluster` of each kind's node.
        self._kind_nodes = np.array([row_of(name) for name in offers], dtype=np.int64)
        self._original = original
        self._headroom = headroom
        # This also sets `rows`, `_kept` (the nodes that stay) and `_emptied` (all nodes without the pods that move).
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

    def only(self, is_offered: Mask) -> Offers:
        """Return the offers of some kinds, bool[K]."""
        fewer = copy(self)
        fewer.kinds = [self.kinds[kind] for kind in np.flatnonzero(is_offered).tolist()]
        fewer._kind_nodes = self._kind_nodes[is_offered]
        return fewer

    def model_name(self, kind: int) -> str:
        """Return the name of the node of a kind in `cluster`."""
        return self.cluster.nodes.names[int(self._kind_nodes[kind])]

    def nodes(self, kinds: Ints, names: Sequence[str] = (), *, with_headroom: bool = True) -> NodeColumns:
        """Return a new node for each entry of `kinds`, with these names, followed by the nodes that stay."""
        source = self._emptied
        rows = np.concatenate([self._kind_nodes[kinds], self._kept])
        old_names = [source.names[row] for row in rows.tolist()]
        added_names = names or [f"new-node-{number}" for number in range(len(kinds))]
        new_names = [*added_names, *old_names[len(kinds) :]]
        nodes = source.take(rows)
        allocatable = nodes.allocatable.copy()
        for resource in (CPU, MEMORY):
            # `amounts` is a view, so this takes the headroom off the new nodes in `allocatable`.
            amounts = allocatable[nodes.schema.index(resource), : len(kinds)]
            amounts -= np.ceil(amounts * (self._headroom if with_headroom else 0)).astype(np.int64)
        state = nodes.state.copy()
        state[: len(kinds)] = 0  # The nodes that are copied are cordoned, but the new nodes are not.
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
        # The pods of node n are by_node[start[n] : start[n + 1]].
        by_node = np.argsort(placed.node_rows, kind="stable")
        start = np.searchsorted(placed.node_rows[by_node], np.arange(len(self._emptied) + 1))
        pods_of_rows = [by_node[start[row] : start[row + 1]] for row in rows.tolist()]
        no_pods = by_node[:0]  # np.concatenate needs at least one array.
        pods = np.concatenate([no_pods, *pods_of_rows])
        # In the result, the number of a node is its position in `rows`.
        pod_counts = np.diff(start)[rows]
        new_node_of_pod = np.repeat(np.arange(len(rows)), pod_counts)
        return PlacedPods(placed.pods.take(pods), new_node_of_pod)


def _with_capacity_types(cluster: Settled, original: Settled, catalogue: InstanceCatalogue) -> Policy:
    """Return the policy of `cluster`, with which no saving comes from a move of on-demand pods to spot nodes.

    The pods of a spot node may move to on-demand nodes if its price is known, so that the plan counts the difference.
    """
    spot = np.flatnonzero(original.spot & original.workers)
    if not len(spot):
        return cluster.policy
    names = original.nodes.names
    by_node = {names[node]: Needs(is_spot=False) for node in np.flatnonzero(original.workers & ~original.spot).tolist()}
    by_node |= dict.fromkeys(original.unpriced(catalogue, spot), Needs(is_spot=True))
    return with_needs(cluster.policy, {pod.name: by_node.get(pod.node, Needs()) for pod in cluster.pods.values()})


def _renamed(column: Codes[str], old_names: list[str], new_names: list[str]) -> Codes[str]:
    """Return a label column in which a node's own name, as in the hostname, is its new name."""
    if set(column.values).isdisjoint(old_names):
        return column
    values = zip(column.to_array().tolist(), old_names, new_names, strict=True)
    return Codes.of(new if value == old else value for value, old, new in values)


def _with_nodes(original: Settled, offers: Mapping[str, Offer]) -> Settled:
    """Return the cluster with these nodes, which are cordoned so that only DaemonSets use them."""
    baseline = original.baseline
    dump = baseline.dump.copy()
    attached = {like: attached_objects(dump, like) for like in {offer.like for offer in offers.values()}}
    objects = []
    for name, offer in offers.items():
        like = dump.get("Node", offer.like)
        assert like is not None
        objects += node_objects(name, offer, like, attached[offer.like])
    dump.add_source(objects)
    adoption = adopt_for_steady_state(dump, baseline.adoption)
    return Settled(replace(baseline, dump=dump, adoption=adoption, steady_states={}), allow=original.allow)


def _nodes_of_pending_daemons(cluster: Settled) -> Iterator[str]:
    """Yield the nodes that lack room for a DaemonSet pod. Such a pod names its node in its node affinity."""
    rows = np.array([pod.row for pod in cluster.pods.values() if pod.is_node_bound and not pod.node], dtype=np.int64)
    pods = cluster.state.pod_columns(rows)
    for index in range(len(rows)):
        for term in pods.spec(index).node_required or ():
            yield from (name for rule in term.fields for name in rule.values)
