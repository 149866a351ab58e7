"""The results of the static plugins for the pods that are being placed. A change of a node expires them."""

from __future__ import annotations

from collections.abc import Hashable
from dataclasses import replace

import numpy as np

from k8slab.domain.arrays import Ints
from k8slab.domain.columns import NodeColumns, PodColumns
from k8slab.domain.devices import SPEC_LABEL
from k8slab.kernels.scheduling.scan import StaticTables
from k8slab.policies.engine.scan import STATIC_TABLE_BYTES
from k8slab.policies.engine.static_tables import static_tables
from k8slab.policies.policy import Policy
from k8slab.policies.snapshot import SchedulingSnapshot


def bare_snapshot(nodes: NodeColumns, pods: PodColumns) -> SchedulingSnapshot:
    """Return a snapshot without running pods, whose cost does not depend on their number."""
    return SchedulingSnapshot(replace(nodes, bound=None, bound_specs=(), nominated=None), pods)


class StaticRows:
    """A row of each static table for each constraint class in use. Without scores, only `allowed` has rows."""

    def __init__(self, policy: Policy, width: int) -> None:
        self._policy = policy
        self._numbers: dict[Hashable, int] = {}
        self.clear(width)

    def clear(self, width: int) -> None:
        """Drop all rows."""
        self._rows: dict[int, int] = {}
        self.tables = StaticTables(np.zeros((0, width), dtype=np.bool_), *np.zeros((3, 0, width)))

    def constraint_class(self, pods: PodColumns, pod: int, requests_gpu: bool) -> int:
        """Return a number that is equal for pods with equal static results."""
        spec = pods.spec(pod)
        models = pods.labels[SPEC_LABEL][pod] if requests_gpu and SPEC_LABEL in pods.labels else None
        placement = spec.node_name, spec.node_selector, spec.node_required, spec.node_features
        scored = (spec.node_preferred, spec.images, spec.volume_images) if self._policy.scores else ()
        key = pods.tolerations[pod] or (), placement, scored, models, bool(spec.gates)
        return self._numbers.setdefault(key, len(self._numbers))

    def rows(self, constraint_classes: Ints, pods: PodColumns, nodes: NodeColumns) -> Ints:
        """Return the row of each pod, int64[n], and compute the missing ones. This can drop the rows of other pods."""
        numbers = constraint_classes.tolist()
        if not self._rows.keys() >= set(numbers):
            width = self.tables.allowed.shape[1]
            if sum(table.nbytes for table in self.tables) > STATIC_TABLE_BYTES:
                self.clear(width)
            missing = {number: pod for pod, number in enumerate(numbers) if number not in self._rows}
            for number in missing:
                self._rows[number] = len(self._rows)
            added = self.evaluate(pods.take(np.array([*missing.values()])), nodes)
            tables = []
            for known, new in zip(self.tables, added, strict=True):
                table = np.zeros((len(known) + len(new), width), dtype=known.dtype)
                table[: len(known)] = known
                table[len(known) :, : len(nodes)] = new
                tables.append(table)
            self.tables = StaticTables(*tables)
        return np.array([self._rows[number] for number in numbers], dtype=np.int64)

    def evaluate(self, pods: PodColumns, nodes: NodeColumns) -> StaticTables:
        """Return tables with one row for each of these pods, and one column for each of these nodes."""
        snapshot = bare_snapshot(nodes, replace(pods, specs=pods.specs.compact()))
        rows, tables = static_tables(self._policy, snapshot, np.zeros(len(nodes)), [*range(len(pods))])
        scored = len(pods) if self._policy.scores else 0
        scores = (table[numbers[:scored]] for table, numbers in zip(tables[1:], rows[1:], strict=True))
        return StaticTables(tables.allowed[rows[0]], *scores)

    def widen(self, extra: int) -> None:
        """Add columns for spare nodes."""
        self.tables = StaticTables(*(np.pad(table, ((0, 0), (0, extra))) for table in self.tables))
