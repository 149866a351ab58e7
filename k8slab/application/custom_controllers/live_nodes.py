"""The node groups of an orchestrator, whose nodes are repository entries that join immediately."""

from collections.abc import Callable, Sequence
from itertools import count as count_from
from typing import Any

import numpy as np

from k8slab.application.node_autoscaling.node_provider import ManagedGroup
from k8slab.application.node_autoscaling.node_removal import remove_node_with_pods
from k8slab.application.runtime.calendar import Rank
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import Codes32
from k8slab.domain.cluster.pod_spec import HOSTNAME
from k8slab.domain.cluster.resources import CPU, MEMORY
from k8slab.domain.cluster.taints import taint_text
from k8slab.domain.instants import from_ns
from k8slab.domain.metrics.run_tables import emit_node_scaling
from k8slab.domain.models import Node, NodeState
from k8slab.domain.node_autoscaling.node_template import GROUP_LABEL, NodeTemplate
from k8slab.domain.ports import ClusterStatePort, EventSinkPort, NodeRepositoryPort
from k8slab.errors import InputError
from k8slab.units import bytes_to_mib, milli_to_cores


def no_daemons(rows: Ints) -> Mask:
    """Return bool[n], all False: an orchestrator has no DaemonSets."""
    return np.zeros(len(rows), dtype=np.bool_)


class LiveNodeProvider:
    """A `NodeSourcePort` over a node repository. As a controller, it creates the initial nodes of new groups.

    Membership is read from the nodes' labels, so every Raft member agrees on it.

    on_join : called with the name of each node of a group, to start its heartbeats
    """

    name = "node-groups"
    rank: int = Rank.FAULTS

    def __init__(
        self, state: ClusterStatePort, nodes: NodeRepositoryPort, sink: EventSinkPort, on_join: Callable[[str], None]
    ) -> None:
        self._state = state
        self._nodes = nodes
        self._sink = sink
        self._on_join = on_join
        self._declared: dict[str, Any] = {}
        self.groups: tuple[ManagedGroup, ...] = ()
        self._uninitialized: list[int] = []

    def check_groups(self, groups: Sequence[Any]) -> None:
        """Raise InputError if two different `NodeGroup` objects would have the same name."""
        known = dict(self._declared)
        for group in groups:
            if known.setdefault(group.name, group) != group:
                raise InputError(f"two different node groups are named {group.name!r}; expected unique names")

    def add_groups(self, groups: Sequence[Any]) -> None:
        """Register `NodeGroup` objects. Several controllers may declare the same group."""
        for group in groups:
            if group.name in self._declared:
                continue
            self._declared[group.name] = group
            kind = group.instance_type
            allocatable = kind.vector(self._state.schema)
            template = NodeTemplate(
                group.name, allocatable, np.zeros_like(allocatable), group.node_labels(), group.node_taints()
            )
            managed = ManagedGroup(
                group.name,
                template,
                group.min_size,
                group.max_size,
                kind.price_per_hour,
                kind.name,
                kind.limit,
                group.all_or_nothing,
            )
            self._uninitialized.append(len(self.groups))
            self.groups = (*self.groups, managed)

    def group_of(self) -> Codes32:
        """Return the group of each node row, int32[N], or -1 for a node in no group."""
        column = self._state.node_label(GROUP_LABEL)
        if column is None:
            return np.full(self._state.node_count, -1, dtype=np.int32)
        index = {group.name: number for number, group in enumerate(self.groups)}
        return np.array([*(index.get(name, -1) for name in column.values), -1], dtype=np.int32)[column.codes]

    def upcoming(self) -> Ints:
        """Return int64[G], all zero, because nodes join immediately."""
        return np.zeros(len(self.groups), dtype=np.int64)

    def launch(self, group: int, count: int, now_ns: int) -> list[str]:
        """Add ready nodes, and return their names. Names of removed nodes are not reused."""
        state, template = self._state, self.groups[group].template
        cpu = milli_to_cores(int(template.allocatable[state.schema.index(CPU)]))
        memory = bytes_to_mib(int(template.allocatable[state.schema.index(MEMORY)]))
        taken = set(state.node_names)
        unused = (name for number in count_from() if (name := f"{template.name}-{number}") not in taken)
        names = [next(unused) for _ in range(count)]
        for name in names:
            node = Node(
                name,
                name,
                NodeState.READY,
                cpu,
                memory,
                cpu,
                memory,
                labels={**template.labels, HOSTNAME: name},
                taints=[taint_text(taint) for taint in template.taints],
                last_heartbeat=from_ns(now_ns),
            )
            self._nodes.save_node(node)
            self._on_join(name)
            emit_node_scaling(self._sink, now_ns, self.name, "joined", template.name, "", node=state.node_row(name))
        return names

    def terminate(self, node_row: int, now_ns: int) -> None:
        """Remove a node, with the pods that remain on it."""
        remove_node_with_pods(self._state, node_row, no_daemons)

    def take_over(self) -> None:
        """Adopt the nodes that another Raft leader added."""
        self._uninitialized = list(range(len(self.groups)))

    def next_ns(self, now_ns: int) -> int | None:
        return now_ns if self._uninitialized else None

    def run_once(self, now_ns: int) -> None:
        while self._uninitialized:
            group = self._uninitialized.pop(0)
            # Removed nodes keep their rows, so a group that was scaled to zero is not filled again.
            members = self.group_of() == group
            for row in np.flatnonzero(members & self._state.node_alive).tolist():
                self._on_join(self._state.node_name(row))
            if not members.any():
                self.launch(group, self._declared[self.groups[group].name].first_size, now_ns)
