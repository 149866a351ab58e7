"""The reads and heartbeats of the orchestrator's services, on the columns behind the built-in repositories."""

from collections.abc import Callable, Iterator, Sequence
from functools import cached_property
from typing import Any, Final, overload

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.cluster.entity_columns import request_of, used_of
from k8slab.domain.cluster.resources import CPU, MEMORY
from k8slab.domain.cluster.state_codes import SUCCEEDED
from k8slab.domain.instants import to_ns
from k8slab.domain.models import Node, Pod
from k8slab.domain.ports import CommandPort
from k8slab.infrastructure.entity_view import EntityView
from k8slab.infrastructure.field_columns import FieldColumns

# Each pair is CPU and memory: in cores and MiB as the entity was saved, and for `units` in milli-CPU and bytes.
_POD_AMOUNTS: Final = np.dtype([("saved", np.float64, 2), ("units", np.int64, 2), ("limit", np.float64, 2)])
_NODE_AMOUNTS: Final = np.dtype([("saved", np.float64, 2), ("units", np.int64, 2), ("capacity", np.float64, 2)])
_UNITS_PER_AMOUNT: Final = np.array([[1000], [2**20]])


class LazyEntities[Entity: (Pod, Node)](Sequence[Entity]):
    """Pods or nodes that are built on access. Read them only while the state is locked."""

    def __init__(
        self, rows: Callable[[], Ints], names: Callable[[Ints], list[str]], build: Callable[[Ints], list[Entity]]
    ) -> None:
        self._find_rows = rows
        self._names = names
        self._build: Callable[[Ints], list[Entity]] = build

    @cached_property
    def _rows(self) -> Ints:
        return self._find_rows()

    @cached_property
    def ids(self) -> list[str]:
        """The ID of each entity."""
        return self._names(self._rows)

    def __len__(self) -> int:
        return len(self._rows)

    def __iter__(self) -> Iterator[Entity]:
        return iter(self._build(self._rows))

    @overload
    def __getitem__(self, index: int) -> Entity: ...
    @overload
    def __getitem__(self, index: slice) -> Sequence[Entity]: ...
    def __getitem__(self, index: int | slice) -> Entity | Sequence[Entity]:
        return self._build(self._rows[index]) if isinstance(index, slice) else self._build(self._rows[[index]])[0]


def ids_of(entities: Sequence[Pod] | Sequence[Node]) -> list[str]:
    """Return the IDs of pods or nodes, without building those that are lazy."""
    if isinstance(entities, LazyEntities):
        return entities.ids
    return [entity.pod_id if isinstance(entity, Pod) else entity.node_id for entity in entities]


class ColumnReads:
    """Implements `ColumnReadsPort`, which documents the methods.

    commands : the channel for replicated commands, or None without Raft peers
    """

    def __init__(self, view: EntityView, commands: CommandPort | None = None) -> None:
        self.state = view.state
        self._view = view
        self._commands = commands
        if commands is not None:
            commands.register("nodes.heartbeats", self._store_heartbeats)

    def pods(self, rows: Ints) -> list[Pod]:
        return self._view.pods_at(rows)

    def lazy_pods(self, find_rows: Callable[[], Ints]) -> Sequence[Pod]:
        return LazyEntities(find_rows, lambda rows: _take(self.state.pod_names, rows), self.pods)

    def nodes(self) -> Sequence[Node]:
        return LazyEntities(self._node_rows, lambda rows: _take(self.state.node_names, rows), self._view.nodes_at)

    def node_ids(self) -> list[str]:
        return _take(self.state.node_names, self._node_rows())

    def _node_rows(self) -> Ints:
        return np.flatnonzero(self.state.node_alive)

    def heartbeats_ns(self) -> Ints:
        return self._read_heartbeats(self._node_rows())

    def _read_heartbeats(self, rows: Ints) -> Ints:
        def saved_ns(stale: Ints) -> list[int]:
            return [to_ns(node.last_heartbeat) for node in self._view.saved_nodes(stale)]

        return self._view.records.heartbeats.read(rows, saved_ns)

    def store_heartbeats(self, rows: Ints, at_ns: int) -> None:
        if self._commands is None:
            self._store_heartbeats(rows, at_ns)
        elif len(rows):
            self._commands.decide("nodes.heartbeats", rows, at_ns)

    def _store_heartbeats(self, rows: Ints, at_ns: int) -> None:
        self._read_heartbeats(rows)
        self._view.set_heartbeats(rows, at_ns)

    def node_amounts(self) -> tuple[Floats, Floats]:
        def amounts(stale: Ints) -> list[Any]:
            return [
                ((node.cpu_used, node.memory_used), _pair(used_of(node)), (node.cpu_capacity, node.memory_capacity))
                for node in self._view.saved_nodes(stale)
            ]

        rows = self._node_rows()
        fields = _cached(self._view.records.node_fields, "amounts", _NODE_AMOUNTS).read(rows, amounts)
        return _exact(fields, self.state.requested[:2].take(rows, axis=1).T), fields["capacity"]

    def pod_amounts(self, rows: Ints) -> tuple[Floats, Floats]:
        def amounts(stale: Ints) -> list[Any]:
            return [
                ((pod.cpu_request, pod.memory_request), _pair(request_of(pod)), (pod.cpu_limit, pod.memory_limit))
                for pod in self.pods(stale)
            ]

        fields = _cached(self._view.records.pod_fields, "amounts", _POD_AMOUNTS).read(rows, amounts)
        return _exact(fields, self.state.pod_request[rows, :2]), fields["limit"]

    def replica_rows(self, namespace: str, prefix: str) -> Ints:
        def has_prefix(stale: Ints) -> list[bool]:
            return [self._view.pod_name(row).startswith(prefix) for row in stale.tolist()]

        state = self.state
        rows = np.flatnonzero(state.pod_alive & (state.pod_phase != SUCCEEDED) & (state.pod_owner < 0))
        rows = rows[_cached(self._view.records.pod_fields, ("prefix", prefix), np.bool_).read(rows, has_prefix)]
        return np.asarray(rows[state.pod_columns(rows).namespaces.equals(namespace)])


def _take(names: Sequence[str], rows: Ints) -> list[str]:
    listed = list(names)
    return listed if len(rows) == len(listed) else [listed[row] for row in rows.tolist()]


def _cached(fields: dict[object, FieldColumns], key: object, dtype: npt.DTypeLike) -> FieldColumns:
    if key not in fields:
        fields[key] = FieldColumns(dtype)
    return fields[key]


def _pair(amounts: dict[str, int]) -> tuple[int, int]:
    return amounts[CPU], amounts[MEMORY]


def _exact(fields: npt.NDArray[Any], units: Ints) -> Floats:
    """Return the amounts that the entities would show: each saved float while it agrees with the state's column."""
    # With a row for each resource, NumPy's inner loop runs over the entities instead of over a pair.
    by_resource = np.ascontiguousarray(units.T)
    return np.where(by_resource == fields["units"].T, fields["saved"].T, by_resource / _UNITS_PER_AMOUNT).T
