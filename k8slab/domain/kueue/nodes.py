"""The nodes as Kueue's topology-aware scheduling sees them, and what admitted workloads hold on them.

Kueue counts only requests, node selectors, required node affinity and taints. It ignores the other constraints of a
pod, so kube-scheduler can still refuse the node that Kueue has chosen. Source: pkg/cache/scheduler/tas_*.go.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

import numpy as np

from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import Codes, Names, Taints, Tolerations
from k8slab.domain.cluster.devices import MODEL_LABELS
from k8slab.domain.cluster.pod_spec import HOSTNAME, NodeTerm, NodeTerms, Requirement
from k8slab.domain.cluster.selectors import node_terms_mask, selector_mask
from k8slab.domain.cluster.taints import any_untolerated
from k8slab.domain.kueue.config import Flavor
from k8slab.domain.topology.placement import DomainTree, fitting_pods, place
from k8slab.domain.topology.request import TopologyRequest

UNCONSTRAINED: Final = TopologyRequest()
NodeSelector = tuple[tuple[str, str], ...]


class PodNeeds(NamedTuple):
    """What one pod of a pod set needs of a node. `amounts` includes the resource `pods`."""

    amounts: tuple[tuple[str, int], ...] = ()
    tolerations: Tolerations = ()
    node_selector: NodeSelector = ()
    node_required: NodeTerms | None = None
    gpu_models: tuple[str, ...] = ()


class Nodes(NamedTuple):
    """The attributes of N nodes. `is_ready`, bool[N], is false for a cordoned node too."""

    names: Names
    resources: tuple[str, ...]
    labels: Mapping[str, Codes[str]]
    taints: Codes[Taints]
    is_ready: Mask


class Pods(NamedTuple):
    """The pods of a pod set."""

    name: str
    size: int
    needs: PodNeeds


class Group(NamedTuple):
    """A pod set that is to be placed in the topology of a flavor, possibly together with a leader of one pod."""

    flavor: str
    request: TopologyRequest
    workers: Pods
    leader: Pods | None = None


class Assigned(NamedTuple):
    """The nodes of one pod set, int64[n], one for each pod. If a leaf has several nodes, the first stands for it."""

    flavor: str
    needs: PodNeeds
    nodes: Ints


# By the name of the pod set.
Placement = Mapping[str, Assigned]


class Misfit(NamedTuple):
    """Why a workload has no placement in the topology of a flavor, as a sentence."""

    flavor: str
    text: str


class NodeUsage:
    """The free resources of the nodes. All flavors share them.

    _unclaimed : int64[N, R]  the allocatable resources, less the requests of the pods without a topology assignment
    _held      : int64[N, R]  the requests of the topology assignments
    """

    def __init__(self, flavors: Mapping[str, Flavor], nodes: Nodes, unclaimed: Ints) -> None:
        self._flavors = flavors
        self._held = np.zeros_like(unclaimed)
        self._on_empty: dict[tuple[Group, ...], Placement | Misfit] = {}
        self.set_nodes(nodes, unclaimed)

    def set_nodes(self, nodes: Nodes, unclaimed: Ints) -> None:
        """Replace the nodes. Those that were known keep their rows."""
        self._nodes = nodes
        self._unclaimed = unclaimed
        self._held = np.pad(self._held, ((0, len(unclaimed) - len(self._held)), (0, 0)))
        self._trees: dict[str, DomainTree] = {}
        self._usable: dict[tuple[str, PodNeeds], Mask] = {}
        self._on_empty.clear()

    def set_unclaimed(self, unclaimed: Ints) -> bool:
        """Replace what the pods without a topology assignment leave. Return whether that is more on some node."""
        has_grown = bool((unclaimed > self._unclaimed).any())
        if (unclaimed != self._unclaimed).any():
            self._on_empty.clear()
        self._unclaimed = unclaimed
        return has_grown

    def add(self, placement: Placement, sign: int = 1) -> None:
        """Charge the nodes of a placement, or release them with a sign of -1."""
        for assigned in placement.values():
            np.add.at(self._held, assigned.nodes, sign * self._vector(assigned.needs))

    def fits(self, placement: Placement) -> bool:
        """Return whether a placement that was found earlier still has room."""
        self.add(placement)
        free = self._unclaimed - self._held
        self.add(placement, -1)
        for assigned in placement.values():
            tree = self.tree(assigned.flavor)
            is_taken = tree.by_leaf(np.bincount(assigned.nodes, minlength=len(free))) > 0
            requested = self._vector(assigned.needs) > 0
            if (self._free_by_leaf(assigned.flavor, assigned.needs, free)[is_taken][:, requested] < 0).any():
                return False
        return True

    def place(self, groups: Sequence[Group]) -> Placement | Misfit:
        """Place the pod sets of a workload one after the other."""
        return self._place_all(groups, self._unclaimed - self._held)

    def place_on_empty(self, groups: tuple[Group, ...]) -> Placement | Misfit:
        """Like `place`, as if no workload were admitted."""
        if groups not in self._on_empty:
            self._on_empty[groups] = self._place_all(groups, self._unclaimed.copy())
        return self._on_empty[groups]

    def selectors(self, assigned: Assigned) -> Iterator[NodeSelector]:
        """Yield for each pod the node labels that tie it to its leaf."""
        levels = self._flavors[assigned.flavor].levels
        keys = (HOSTNAME,) if levels[-1] == HOSTNAME else levels
        for node in assigned.nodes.tolist():
            yield tuple((key, self._nodes.labels[key][node] or "") for key in keys)

    def node_for(self, flavor: str, selector: NodeSelector) -> list[int]:
        """Return the row of a node of the leaf with these labels, or none if the leaf does not exist."""
        nodes = self.tree(flavor).nodes
        return list(nodes[self._labeled(selector)[nodes]][:1])

    def has_lost_node(self, placement: Placement) -> bool:
        """Return whether a placement has a node that its pods cannot use. Kueue watches only leaves that are nodes."""
        watched = (one for one in placement.values() if self._flavors[one.flavor].levels[-1] == HOSTNAME)
        return not all(self._usable_nodes(one.flavor, one.needs)[one.nodes].all() for one in watched)

    def tree(self, flavor: str) -> DomainTree:
        """Return the domains of a flavor's topology."""
        if flavor not in self._trees:
            self._trees[flavor] = DomainTree(self._flavors[flavor].levels, self._nodes.labels, len(self._unclaimed))
        return self._trees[flavor]

    def _place_all(self, groups: Sequence[Group], free: Ints) -> Placement | Misfit:
        placement: dict[str, Assigned] = {}
        for group in groups:
            found = self._place_group(group, free)
            if isinstance(found, str):
                start = f"For its pod set {group.workers.name}, the" if len(groups) > 1 else "The"
                return Misfit(group.flavor, f"{start} topology of flavor {group.flavor} has {found}.")
            for assigned in found.values():
                np.subtract.at(free, assigned.nodes, self._vector(assigned.needs))
            placement |= found
        return placement

    def _place_group(self, group: Group, free: Ints) -> dict[str, Assigned] | str:
        tree = self.tree(group.flavor)
        workers = group.workers
        if not self._usable_nodes(group.flavor, workers.needs)[tree.nodes].any():
            return f"no ready node that the pods may use and that has the labels {', '.join(tree.levels)}"
        # Kueue applies the workers' node constraints to the leader too, and ignores the leader's own.
        room = self._free_by_leaf(group.flavor, workers.needs, free)
        beside = None
        if group.leader is not None:
            leader_fits = self._fitting(room, group.leader.needs) > 0
            beside = np.where(leader_fits, self._fitting(room - self._vector(group.leader.needs), workers.needs), -1)
        leaves = place(tree, group.request, workers.size, self._fitting(room, workers.needs), beside)
        if isinstance(leaves, str):
            return leaves
        found = {workers.name: Assigned(group.flavor, workers.needs, tree.first_nodes(leaves.pods))}
        if group.leader is not None:
            nodes = tree.first_nodes(np.array([leaves.leader]))
            found[group.leader.name] = Assigned(group.flavor, group.leader.needs, nodes)
        return found

    def _free_by_leaf(self, flavor: str, needs: PodNeeds, free: Ints) -> Ints:
        """Return int64[L, R]. A node that the pods cannot use adds nothing, but what is held on it still counts."""
        is_usable = self._usable_nodes(flavor, needs)
        return self.tree(flavor).by_leaf(free - self._unclaimed * ~is_usable[:, None])

    def _fitting(self, room: Ints, needs: PodNeeds) -> Ints:
        if any(amount and name not in self._nodes.resources for name, amount in needs.amounts):
            return np.zeros(len(room), dtype=np.int64)
        return fitting_pods(room, self._vector(needs))

    def _vector(self, needs: PodNeeds) -> Ints:
        amounts = dict(needs.amounts)
        return np.array([amounts.get(name, 0) for name in self._nodes.resources], dtype=np.int64)

    def _usable_nodes(self, flavor_name: str, needs: PodNeeds) -> Mask:
        if (flavor_name, needs) not in self._usable:
            flavor = self._flavors[flavor_name]
            usable = self._nodes.is_ready & self._labeled(tuple(flavor.labels.items()))
            if flavor.levels[-1] == HOSTNAME:  # Of larger leaves, Kueue knows only the sums.
                usable &= self._suitable(needs, (*needs.tolerations, *flavor.tolerations))
            self._usable[flavor_name, needs] = usable
        return self._usable[flavor_name, needs]

    def _suitable(self, needs: PodNeeds, tolerations: Tolerations) -> Mask:
        nodes = self._nodes
        is_tainted = [
            any_untolerated((one for one in taints if one.hard), tolerations) for taints in nodes.taints.values
        ]
        suitable = ~np.array([*is_tainted, False])[nodes.taints.codes] & self._labeled(needs.node_selector)
        if needs.gpu_models:
            by_model = tuple(NodeTerm((Requirement(key, "In", needs.gpu_models),)) for key in MODEL_LABELS)
            suitable &= node_terms_mask(by_model, nodes.labels, nodes.names)
        return np.asarray(suitable & node_terms_mask(needs.node_required, nodes.labels, nodes.names))

    def _labeled(self, pairs: NodeSelector) -> Mask:
        selector = tuple(Requirement(key, "In", (value,)) for key, value in pairs)
        return selector_mask(selector, self._nodes.labels, len(self._unclaimed))
