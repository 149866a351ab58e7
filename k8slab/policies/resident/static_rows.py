"""The results of the static plugins for the pods that are being placed. A change of a node expires them."""

from __future__ import annotations

from collections.abc import Hashable
from dataclasses import replace
from typing import Any

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Ints
from k8slab.domain.columns import NodeColumns, PodColumns, with_room
from k8slab.domain.devices import SPEC_LABEL
from k8slab.kernels.scheduling.scan import StaticTables
from k8slab.policies.engine.scan import STATIC_TABLE_BYTES
from k8slab.policies.engine.static_tables import static_tables
from k8slab.policies.policy import Policy
from k8slab.policies.snapshot import SchedulingSnapshot


def _bare_snapshot(nodes: NodeColumns, pods: PodColumns) -> SchedulingSnapshot:
    """Return a snapshot without running pods, whose cost does not depend on their number."""
    return SchedulingSnapshot(replace(nodes, bound=None, bound_specs=(), nominated=None), pods)


def _with_rows(table: npt.NDArray[Any], rows: npt.NDArray[Any]) -> npt.NDArray[Any]:
    """Return a table with more rows, which lack the spare columns."""
    joined = np.zeros((len(table) + len(rows), table.shape[1]), dtype=table.dtype)
    joined[: len(table)] = table
    joined[len(table) :, : rows.shape[1]] = rows
    return joined


class StaticRows:
    """A row of each static table for each constraint class in use. Without scores, only `allowed` has rows."""

    _append_only = ("_numbers",)

    def __init__(self, policy: Policy, width: int) -> None:
        self._policy = policy
        self._numbers: dict[Hashable, int] = {}
        self.clear(width)

    def clear(self, width: int) -> None:
        """Drop all rows."""
        # The row of each constraint class, or -1.
        self._rows: Ints = np.full(len(self._numbers), -1, dtype=np.int64)
        self.tables = StaticTables(np.zeros((0, width), dtype=np.bool_), *np.zeros((3, 0, width)))

    def constraint_class(self, pods: PodColumns, pod: int, requests_gpu: bool) -> int:
        """Return a number that is equal for pods with equal static results."""
        spec = pods.spec(pod)
        models = pods.labels[SPEC_LABEL][pod] if requests_gpu and SPEC_LABEL in pods.labels else None
        placement = spec.node_name, spec.node_selector, spec.node_required, spec.node_features
        scored = (spec.node_preferred, spec.images, spec.volume_images) if self._policy.scores else ()
        key = pods.tolerations[pod] or (), placement, scored, models, bool(spec.gates)
        number = self._numbers.setdefault(key, len(self._numbers))
        self._rows = with_room(self._rows, number + 1, -1)
        return number

    def rows(self, constraint_classes: Ints, pods: PodColumns, nodes: NodeColumns) -> Ints:
        """Return the row of each pod, int64[n], and compute the missing ones. This can drop the rows of other pods."""
        if (self._rows[constraint_classes] < 0).any():
            if sum(table.nbytes for table in self.tables) > STATIC_TABLE_BYTES:
                self.clear(self.tables.allowed.shape[1])
            numbers, samples = np.unique(constraint_classes, return_index=True)
            is_missing = self._rows[numbers] < 0
            self._rows[numbers[is_missing]] = len(self.tables.allowed) + np.arange(np.count_nonzero(is_missing))
            added = self.evaluate(pods.take(samples[is_missing]), nodes)
            self.tables = StaticTables(*map(_with_rows, self.tables, added))
        return np.asarray(self._rows[constraint_classes])

    def evaluate(self, pods: PodColumns, nodes: NodeColumns) -> StaticTables:
        """Return tables with one row for each of these pods, and one column for each of these nodes."""
        snapshot = _bare_snapshot(nodes, replace(pods, specs=pods.specs.compact()))
        rows, tables = static_tables(self._policy, snapshot, np.zeros(len(nodes)), [*range(len(pods))])
        scored = len(pods) if self._policy.scores else 0
        allowed, bonus, taints, preferences = rows
        return StaticTables(
            allowed=tables.allowed[allowed],
            bonus=tables.bonus[bonus[:scored]],
            taints=tables.taints[taints[:scored]],
            preferences=tables.preferences[preferences[:scored]],
        )

    def widen(self, extra: int) -> None:
        """Add columns for spare nodes."""
        self.tables = StaticTables._make(np.pad(table, ((0, 0), (0, extra))) for table in self.tables)
