"""The nodes of a running cluster, as rows of a `ClusterState`."""

import logging
from collections.abc import Callable, Iterable, Mapping
from typing import Final, NamedTuple

from k8slab.datasets import _parts
from k8slab.datasets.kubernetes.columns import NodeTable, node_table
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.live.unreadable import read_each, readable_part
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import NodeColumns, Taint
from k8slab.domain.cluster.resources import PODS, ResourceSchema
from k8slab.domain.cluster.state_codes import READY
from k8slab.domain.ports.object_store import Body, ObjectKey, StoredObject
from k8slab.state.cluster_state import ClusterState

_LOG: Final = logging.getLogger("k8slab")


class NodeStanding(NamedTuple):
    """What speaks against a node. A policy can choose it nonetheless, for example for a pod that tolerates a cordon.

    state       : the code of the node's state, such as READY
    hard_taints : the taints that keep pods without a toleration away
    shortage    : by resource, how far the requests exceed the allocatable amount, as after the failure of a GPU
    """

    state: int
    hard_taints: frozenset[Taint]
    shortage: Mapping[str, int]

    @classmethod
    def of(cls, nodes: NodeColumns, row: int) -> NodeStanding:
        """Read the standing of one node."""
        excess = (nodes.requested[:, row] - nodes.allocatable[:, row]).tolist()
        shortage = {name: amount for name, amount in zip(nodes.schema.names, excess, strict=True) if amount > 0}
        hard_taints = frozenset(taint for taint in nodes.taints[row] or () if taint.hard)
        return cls(nodes.state.item(row), hard_taints, shortage)

    def is_worse_than(self, earlier: NodeStanding, resources: Iterable[str]) -> bool:
        """Return whether there is a new objection to a pod that requests these resources."""
        if self.state not in (READY, earlier.state) or not self.hard_taints <= earlier.hard_taints:
            return True
        return any(self.shortage.get(name, 0) > earlier.shortage.get(name, 0) for name in resources)


class NodeRows:
    """Writes Node objects to a state. A *closed* node keeps its labels and pods, and has room for no further pod.

    require : returns the state's schema, or raises if that lacks some of the given resources

    Attributes
    ----------
    rows : dict
        The row of each node, by name.
    """

    def __init__(
        self,
        state: ClusterState,
        objects: Mapping[ObjectKey, StoredObject],
        require: Callable[[ResourceSchema], ResourceSchema],
    ) -> None:
        self.rows: dict[str, int] = {}
        self._state = state
        self._objects = objects
        self._require = require
        # For each pod or node that cannot be read, the name of the node that it closes. `close` and `write` add
        # entries. `release`, `remove` and a later `write` of the node delete them.
        self._closed_by: dict[ObjectKey, str] = {}

    @property
    def closed(self) -> dict[str, ObjectKey]:
        """The closed nodes, each with an unreadable object that closes it."""
        return {name: key for key, name in self._closed_by.items()}

    def write(self, keys: list[ObjectKey]) -> bool:
        """Add or update nodes. Return whether the images of an earlier node have changed."""
        for key in keys:
            self._closed_by.pop(key, None)
        updated = [key for key in keys if key.name in self.rows]
        added = [key for key in keys if key.name not in self.rows]
        images = self._images(updated)
        # New nodes are written together, but `_write` updates only one existing node per call.
        problems = read_each(added, self._write_whole)
        for key in updated:
            problems += read_each([key], self._write_whole)
        # A node that cannot be read in full is written with its readable fields.
        for key, problem in problems:
            part = readable_part(self._objects[key].body, lambda body: _table([body]))
            if part.closes_node():
                self._closed_by[key] = key.name
            outcome = "takes no further pods" if part.closes_node() else "is used without that field"
            _LOG.warning("%s. Node %s %s.", problem, key.name, outcome)
            self._write([part.body])
        return images != self._images(updated)

    def remove(self, name: str) -> None:
        """Remove a node that has no pods in the state."""
        self._closed_by = {key: node for key, node in self._closed_by.items() if node != name}
        self._state.remove_node(self.rows.pop(name))

    def close(self, name: str, pod: ObjectKey) -> None:
        """Close a node because of one of its pods."""
        self._closed_by[pod] = name
        allocatable = self._state.allocatable[:, self.rows[name]].copy()
        allocatable[self._state.schema.names.index(PODS)] = 0
        self._state.update_node(self.rows[name], allocatable=allocatable)

    def release(self, pods: Iterable[ObjectKey]) -> list[ObjectKey]:
        """Stop keeping nodes closed for these pods. Return the nodes, which open when they are written again."""
        return [ObjectKey("Node", "", self._closed_by.pop(key)) for key in pods if key in self._closed_by]

    def _images(self, keys: list[ObjectKey]) -> list[object]:
        if not keys:
            return []
        images = self._state.node_columns().images
        return [images[self.rows[key.name]] or () for key in keys]

    def _write_whole(self, keys: list[ObjectKey]) -> None:
        self._write([self._objects[key].body for key in keys])

    def _write(self, bodies: list[Body]) -> None:
        """Add any number of nodes, or update one."""
        table = _table(bodies)
        allocatable = self._allocatable(table)
        row = self.rows.get(table.names[0])
        if row is None:
            rows = self._state.add_nodes(
                table.names,
                allocatable,
                states=table.states,
                taints=table.taints,
                labels=table.labels,
                images=table.images,
            )
            self.rows.update(zip(table.names, rows.tolist(), strict=True))
            return
        labels = {name: value for name, column in table.labels.items() if (value := column[0]) is not None}
        self._state.update_node(
            row,
            allocatable=allocatable[:, 0],
            taints=table.taints[0] or (),
            labels=labels,
            images=table.images[0] or (),
        )
        self._state.set_node_state(row, table.states[0])

    def _allocatable(self, table: NodeTable) -> Ints:
        schema = self._require(table.schema)
        allocatable = _parts.widen(table.allocatable, table.schema, schema).copy()
        closed = self.closed
        # A closed node has no pod slots.
        allocatable[schema.names.index(PODS), [name in closed for name in table.names]] = 0
        return allocatable


def _table(bodies: list[Body]) -> NodeTable:
    return node_table([ApiObject("Node", body) for body in bodies])
