"""The results of the static plugins for the pods that are being placed, while nodes change.

A static plugin reads only a node's own attributes, such as its labels and taints. A constraint class is a set of pods
with equal static results. Nodes with equal `node_key` have equal results too, so these can be copied.
"""

from collections.abc import Hashable
from dataclasses import replace
from typing import Any, Final

import numpy as np

from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import NodeColumns, PodColumns
from k8slab.domain.cluster.devices import SPEC_LABEL
from k8slab.domain.cluster.pod_spec import PodSpec
from k8slab.kernels.scheduling.scan import StaticTables
from k8slab.policies.engine.scan import STATIC_TABLE_BYTES
from k8slab.policies.engine.static_tables import static_tables
from k8slab.policies.incremental.node_classes import ignores_hostnames, node_key, selects_hosts
from k8slab.policies.plugins import ImageLocality
from k8slab.policies.policy import Policy
from k8slab.policies.snapshot import SchedulingSnapshot

# Beyond this many changed nodes, running the plugins takes less time than computing the nodes' keys.
_MAX_KEYS: Final = 16
# The limit on the remembered results, which grow without end if each node has a label value of its own.
_MAX_RESULTS: Final = 4096


def bare_snapshot(nodes: NodeColumns, pods: PodColumns) -> SchedulingSnapshot:
    """Return a snapshot without running pods, whose cost does not depend on their number."""
    return SchedulingSnapshot(replace(nodes, bound=None, bound_specs=(), nominated=None), pods)


class StaticRows:
    """A row of each static table for each constraint class in use. Without scores, only `allowed` has rows.

    A row is updated when it is next needed. The plugins run again unless the key of each changed node is known.
    """

    # For checkpoints: this dictionary only grows, so its length is enough to restore it.
    _append_only = ("_numbers",)

    def __init__(self, policy: Policy, width: int) -> None:
        self._policy = policy
        self._ignores_hostnames = ignores_hostnames(policy, ())
        # The number of each constraint class, by the pod fields that define it.
        self._numbers: dict[Hashable, int] = {}
        # The number of changes to nodes so far, and that number after each node's last change.
        self._changes = 0
        self._changed_at: Ints = np.zeros(width, dtype=np.int64)
        # By constraint class and `node_key`: a node's value in each table that has rows.
        self._by_key: dict[tuple[int, Hashable], list[Any]] = {}
        self._clear()

    def _clear(self) -> None:
        """Drop all rows."""
        # By constraint class: its row, and the number of changes that the row includes.
        self._rows: dict[int, int] = {}
        self._included: dict[int, int] = {}
        # Once nodes have changed their images, the constraint classes whose rows include that.
        self._has_images: set[int] | None = None
        width = len(self._changed_at)
        self.tables = StaticTables(np.zeros((0, width), dtype=np.bool_), *np.zeros((3, 0, width)))

    def nodes_changed(self, rows: Ints) -> None:
        """Record that nodes were added, updated or removed."""
        self._changes += 1
        self._changed_at[rows] = self._changes

    def images_changed(self) -> None:
        """Record that nodes have other images, and are otherwise unchanged."""
        self._has_images = set()

    def scores_images(self, spec: PodSpec, nodes: NodeColumns) -> bool:
        """Return whether the static scores of a pod can depend on how many nodes have its images."""
        return bool(self._policy.scores and (spec.images or spec.volume_images) and any(nodes.images.values))

    def constraint_class(self, pods: PodColumns, pod: int, requests_gpu: bool) -> int:
        """Return a number that is equal for pods with equal static results."""
        spec = pods.spec(pod)
        models = pods.labels[SPEC_LABEL][pod] if requests_gpu and SPEC_LABEL in pods.labels else None
        placement = spec.node_name, spec.node_selector, spec.node_required, spec.node_features
        scored = (spec.node_preferred, spec.images, spec.volume_images) if self._policy.scores else ()
        key = pods.tolerations[pod] or (), placement, scored, models, bool(spec.gates)
        return self._numbers.setdefault(key, len(self._numbers))

    def rows(self, constraint_classes: Ints, pods: PodColumns, nodes: NodeColumns) -> Ints:
        """Return the row of each pod, int64[n], and make these rows current. This can drop the rows of other pods."""
        numbers = constraint_classes.tolist()
        # For each constraint class, the index of one of its pods.
        samples = dict(zip(numbers, range(len(numbers)), strict=True))
        # If a new row is needed and the tables exceed their memory limit, start again.
        has_all_rows = self._rows.keys() >= samples.keys()
        if not has_all_rows and sum(table.nbytes for table in self.tables) > STATIC_TABLE_BYTES:
            self._clear()
        outdated = {number: pod for number, pod in samples.items() if self._included.get(number) != self._changes}
        if outdated:
            self._update(outdated, pods, nodes)
        if self._has_images is not None:
            for number in samples.keys() - self._has_images:
                self._score_images(self._rows[number], pods.spec(samples[number]), nodes)
            self._has_images.update(samples)
        return np.fromiter(map(self._rows.__getitem__, numbers), dtype=np.int64)

    def _score_images(self, row: int, spec: PodSpec, nodes: NodeColumns) -> None:
        """Update the only table that depends on images."""
        for score, weight in self._policy.scores:
            if type(score) is ImageLocality:
                self.tables.bonus[row, : len(nodes)] = weight * score._node_scores(spec, nodes)

    def _update(self, samples: dict[int, int], pods: PodColumns, nodes: NodeColumns) -> None:
        """Update the rows of some constraint classes, given one of `pods` for each."""
        keys = {number: self._keys_of_changed(number, pods.spec(pod), nodes) for number, pod in samples.items()}
        # Copy the remembered results where every changed node has some. The other classes are `unknown`.
        unknown = {}
        for number, changed in keys.items():
            if changed and all(key in self._by_key for key in changed.values()):
                self._copy_remembered(self._rows[number], changed)
            else:
                unknown[number] = samples[number]
            self._included[number] = self._changes
        if not unknown:
            return
        # Run the plugins on all nodes for the unknown classes, and remember the results of the changed nodes.
        examples = pods.take(np.array(list(unknown.values())))
        self._store(list(unknown), self.evaluate(examples, nodes))
        if len(self._by_key) > _MAX_RESULTS:
            self._by_key.clear()
        for number in unknown:
            for node, key in keys[number].items():
                self._by_key[key] = [table[self._rows[number], node] for table in self.tables if len(table)]

    def _copy_remembered(self, row: int, keys_by_node: dict[int, tuple[int, Hashable]]) -> None:
        """Write the remembered results of some nodes into one row of the tables."""
        for node, key in keys_by_node.items():
            # Without scores, only the first table has a value.
            for table, value in zip(self.tables, self._by_key[key], strict=False):
                table[row, node] = value

    def _keys_of_changed(self, number: int, spec: PodSpec, nodes: NodeColumns) -> dict[int, tuple[int, Hashable]]:
        """Return the key in `_by_key` of each node that has changed since a row was updated; {} if keys do not help."""
        if number not in self._rows or self.scores_images(spec, nodes):
            return {}
        (changed,) = (self._changed_at > self._included[number]).nonzero()
        if len(changed) > _MAX_KEYS or not self._ignores_hostnames or selects_hosts(spec):
            return {}
        # No class may use a removed node, so all removed nodes share one key.
        return {
            node: (number, node_key(nodes, node, False, ignore_hostname=True) if nodes.alive[node] else None)
            for node in changed.tolist()
        }

    def _store(self, numbers: list[int], results: StaticTables) -> None:
        """Write the rows of these constraint classes. `results` has no columns for the spare nodes."""
        rows = [self._rows.setdefault(number, len(self._rows)) for number in numbers]
        missing = len(self._rows) - len(self.tables.allowed)
        if missing > 0:
            # Without scores, the score tables have no results and stay empty.
            self.tables = StaticTables._make(
                np.concatenate([table, np.zeros((missing if len(new) else 0, table.shape[1]), dtype=table.dtype)])
                for table, new in zip(self.tables, results, strict=True)
            )
        for table, new in zip(self.tables, results, strict=True):
            table[rows[: len(new)], : new.shape[1]] = new

    def evaluate(self, pods: PodColumns, nodes: NodeColumns) -> StaticTables:
        """Return tables with one row for each of these pods, and one column for each of these nodes."""
        snapshot = bare_snapshot(nodes, replace(pods, specs=pods.specs.compact()))
        rows, tables = static_tables(self._policy, snapshot, np.zeros(len(nodes)), [*range(len(pods))])
        scored = len(pods) if self._policy.scores else 0
        # `static_tables` stores equal rows once. These four arrays give each pod's row in each table.
        allowed, bonus, taints, preferences = rows
        return StaticTables(
            allowed=tables.allowed[allowed],
            bonus=tables.bonus[bonus[:scored]],
            taints=tables.taints[taints[:scored]],
            preferences=tables.preferences[preferences[:scored]],
        )

    def widen(self, extra: int) -> None:
        """Add columns for spare nodes."""
        self._changed_at = np.pad(self._changed_at, (0, extra))
        self.tables = StaticTables._make(np.pad(table, ((0, 0), (0, extra))) for table in self.tables)
