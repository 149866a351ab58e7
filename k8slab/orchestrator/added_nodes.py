"""Add and update the nodes of an orchestrator, and remember the source of each node's heartbeats."""

from collections.abc import Iterable, Mapping, Set
from dataclasses import replace
from typing import Final

from k8slab.application.runtime.ledger import after_commit, lock_of, state_of
from k8slab.application.storage.parts import Part
from k8slab.application.storage.values import Marker
from k8slab.application.workloads.restorable import OS_LABEL
from k8slab.domain.cluster.entity_columns import check_node, tracked_vector
from k8slab.domain.cluster.pod_spec import HOSTNAME
from k8slab.domain.cluster.silent_nodes import RETURNS_AS
from k8slab.domain.health.node_lifecycle.node_taints import UNSCHEDULABLE
from k8slab.domain.instants import from_ns
from k8slab.domain.models import Node, NodeState
from k8slab.domain.ports import HealthSourcePort, NodeRepositoryPort, TimePort
from k8slab.errors import UnknownName
from k8slab.infrastructure.health import ReportedHealth
from k8slab.orchestrator.nodes import OWN_NODES
lazy from k8slab.application.runtime.live_cluster import Outcome

# The taints that controllers set, such as those of a cordoned or unreachable node.
_CONTROLLER_TAINTS: Final = ("node.kubernetes.io/", "ToBeDeletedBy")
_SOURCE_LABEL: Final = "k8slab.io/heartbeats"


class AddedNodes:
    """Adds and updates nodes.

    uses_labels : whether a label holds each node's source of heartbeats, because nothing stores `parts`
    parts       : the nodes that send heartbeats automatically, and those that must report their own
    """

    def __init__(
        self, nodes: NodeRepositoryPort, health: HealthSourcePort, clock: TimePort, *, uses_labels: bool
    ) -> None:
        self._nodes, self._health, self._clock = nodes, health, clock
        self._uses_labels = uses_labels
        self._beating: Mapping[str, Marker] = {}
        self._reporting: Mapping[str, Marker] = {}
        # The nodes whose heartbeats were started, and the default nodes that were silenced, as of the last commit.
        self._started: Set[str] = frozenset()
        self._silenced: Set[str] = frozenset()
        self.parts = [
            Part("AutomaticHeartbeats", Marker, lambda: self._beating, self._set_beating),
            Part("ReportedHeartbeats", Marker, lambda: self._reporting, self._set_reporting),
        ]

    def add(self, node: Node, others: Mapping[str, int], heartbeats: bool | None) -> Outcome:
        """Add a node, or update its capacity, labels and taints.

        others     : the amounts that `Node` cannot hold
        heartbeats : whether they are automatic. None keeps the source of a known node, and is True for a new one
        """
        check_node(node)
        with lock_of(self._nodes):
            known = self._nodes.get_node(node.node_id)
            if known is None and heartbeats is None:
                heartbeats = True
            saved = replace(node, last_heartbeat=from_ns(self._clock.now())) if known is None else _merged(known, node)
            is_edited = saved != known
            if self._uses_labels and heartbeats is not None:
                saved.labels = {**saved.labels, _SOURCE_LABEL: "automatic" if heartbeats else "reported"}
            if saved != known:
                self._nodes.save_node(saved)
            is_edited |= self._set_amounts(node.node_id, others)
            if heartbeats is not None:
                self.set_heartbeats(node.node_id, heartbeats)
        return "created" if known is None else "configured" if is_edited else "unchanged"

    def uncordon(self, node_id: str) -> None:
        """Undo a cordon in repositories that share no state, and so have no drains."""
        with lock_of(self._nodes):
            node = self._nodes.get_node(node_id)
            if node is None:
                raise UnknownName("node", node_id, [other.node_id for other in self._nodes.list_nodes()])
            node.taints = [taint for taint in node.taints if not taint.startswith(UNSCHEDULABLE)]
            if RETURNS_AS in node.labels:
                node.labels = {**node.labels, RETURNS_AS: NodeState.READY.value}
            elif node.state is NodeState.CORDONED:
                node.state = NodeState.READY
            self._nodes.save_node(node)

    def _set_amounts(self, node_id: str, amounts: Mapping[str, int]) -> bool:
        state = state_of(self._nodes)
        if state is None or not amounts:
            return False
        row = state.node_row(node_id)
        current = state.allocatable[:, row]
        wanted = tracked_vector(state.schema, amounts, f"node {node_id!r}")
        wanted[:2] = current[:2]
        if (wanted == current).all():
            return False
        state.update_node(row, allocatable=wanted)
        return True

    def has_source(self, node_id: str) -> bool:
        """Return whether a node's source of heartbeats has been chosen. `save_node` chooses none."""
        return node_id in self._beating or node_id in self._reporting or node_id in OWN_NODES

    def set_heartbeats(self, node_id: str, automatic: bool | None) -> None:
        """Choose a node's source of heartbeats. None forgets the node."""
        self._beating = _marked(self._beating, node_id, bool(automatic))
        self._reporting = _marked(self._reporting, node_id, automatic is not None and not automatic)
        after_commit(lock_of(self._nodes), self._switch_all)

    def start_heartbeats(self, node_ids: Iterable[str]) -> None:
        """Start the automatic heartbeats of nodes."""
        self._beating = {**self._beating, **dict.fromkeys(node_ids, Marker())}
        after_commit(lock_of(self._nodes), self._switch_all)

    def read_labels(self) -> None:
        """Continue with the sources of heartbeats that an earlier process has stored in labels."""
        for node in self._nodes.list_nodes():
            if _SOURCE_LABEL in node.labels:
                self.set_heartbeats(node.node_id, node.labels[_SOURCE_LABEL] == "automatic")

    def _switch_all(self) -> None:
        self._set_beating(self._beating)
        self._set_reporting(self._reporting)

    def _set_beating(self, values: Mapping[str, Marker]) -> None:
        """Take committed values, and pass on to the health source how they differ from the last ones."""
        before = self._started
        self._beating = values
        self._started = values.keys()
        self._switch(started=values.keys() - before, stopped=before - values.keys() - OWN_NODES.keys())

    def _set_reporting(self, values: Mapping[str, Marker]) -> None:
        # A default node sends automatic heartbeats unless it is listed here.
        before = self._silenced
        self._reporting = values
        self._silenced = values.keys() & OWN_NODES
        self._switch(started=before - self._silenced, stopped=self._silenced - before)

    def _switch(self, started: Iterable[str], stopped: Iterable[str]) -> None:
        if isinstance(self._health, ReportedHealth):
            for name in started:
                self._health.start_heartbeats(name)
            for name in stopped:
                self._health.silence(name)


def _marked(markers: Mapping[str, Marker], name: str, is_marked: bool) -> dict[str, Marker]:
    return {**markers, name: Marker()} if is_marked else {key: one for key, one in markers.items() if key != name}


def _merged(known: Node, new: Node) -> Node:
    """Return the new node with what the cluster has recorded about the known one."""
    kept = [taint for taint in known.taints if taint.startswith(_CONTROLLER_TAINTS) and taint not in new.taints]
    taints = [*new.taints, *kept]
    host: dict[str, str] = {
        key: known.labels[key] for key in (HOSTNAME, OS_LABEL, RETURNS_AS, _SOURCE_LABEL) if key in known.labels
    }
    return replace(
        new,
        state=known.state,
        cpu_used=known.cpu_used,
        memory_used=known.memory_used,
        pods=known.pods,
        last_heartbeat=known.last_heartbeat,
        labels={**host, **new.labels},
        taints=known.taints if set(taints) == set(known.taints) else taints,
    )
