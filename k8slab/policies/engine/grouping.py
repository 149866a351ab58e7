"""Partitioning of nodes into groups that are equivalent for score normalization.

A layout (a mapping from nodes to topology domains) either helps define the groups or is fine-grained. A read is a use
of one counter at one layout by a selector class. Fine-grained reads mark single nodes. See
`kernels.scheduling.group_forest`.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Ints, Mask
from k8slab.policies.engine.compiled import group_equal_rows
lazy from k8slab.kernels.scheduling.group_forest import FANOUT
lazy from k8slab.kernels.scheduling.inter_pod import (
    AFFINITY,
    ANTI_AFFINITY,
    HARD_SPREAD,
    INCREMENTS,
    PREFERRED,
    SOFT_SPREAD,
    InterPodTables,
)
lazy from k8slab.kernels.scheduling.scan import NodeUsage, StaticTables

Ints32 = npt.NDArray[np.int32]
# A topology key splits groups only while the number of groups stays within this fraction of the nodes.
MAX_GROUP_FRACTION: Final = 1 / 8
_SELECTOR, _COUNTER, _LAYOUT, _ROW = range(4)  # columns of _reads


@dataclass(frozen=True, eq=False)
class Grouping:
    """The node groups, and the fine-grained reads of each selector class.

    group, leaf : int64[N]  each node's group and leaf row
    size, first : int64[G]  each group's number of nodes and first leaf
    leaves      : the number of leaf rows, including padding

    The other fields become parts of `kernels.scheduling.group_counts.Marks`.
    """

    group: Ints
    leaf: Ints
    size: Ints
    first: Ints
    leaves: int
    start: Ints
    read_start: Ints
    read: Ints
    column: Ints
    reader_start: Ints
    reader: Ints
    member_first: Ints
    member_start: Ints
    member: Ints32

    @classmethod
    def build(
        cls, inter_pod: InterPodTables, static_tables: StaticTables, usage: NodeUsage, pods_per_selector: Ints
    ) -> Grouping:
        """Group the nodes in their current state, given the number of pods of each selector class."""
        reads = _reads(inter_pod, len(pods_per_selector))
        fine, group = _groups(inter_pod, reads, static_tables)
        reads = reads[fine[reads[:, _LAYOUT]]]
        distinct, inverse = np.unique(reads[:, :_ROW], axis=0, return_inverse=True)
        read_start = np.searchsorted(distinct[:, _SELECTOR], np.arange(len(pods_per_selector) + 1))
        column = np.full(len(inter_pod.rows), -1, dtype=np.int64)
        column[reads[:, _ROW]] = inverse.reshape(-1) - read_start[reads[:, _SELECTOR]]
        by_counter = distinct[np.argsort(distinct[:, _COUNTER], kind="stable")]
        return cls(
            group=group,
            **_leaves(group),
            start=_list_starts(distinct, inter_pod, usage, pods_per_selector),
            read_start=read_start,
            read=np.ascontiguousarray(distinct[:, [_COUNTER, _LAYOUT]]),
            column=column,
            reader_start=np.searchsorted(by_counter[:, _COUNTER], np.arange(len(inter_pod.counter) + 1)),
            reader=np.ascontiguousarray(by_counter[:, [_SELECTOR, _LAYOUT]]),
            **_members(distinct, inter_pod),
        )

    @property
    def mean_list_length(self) -> float:
        """The expected length of the list of marked nodes that a pod scans. Lists grow as pods are placed."""
        return float(self.start[-1]) / max(len(self.start) - 1, 1) / 2

    def levels(self) -> tuple[Ints, Ints]:
        """Return the first row of each level of each tree, int64[G, levels], and the tree heights, int64[G]."""
        offset, levels = [self.first], np.ones_like(self.size)
        rows, next_row = self.size, self.leaves
        while (rows > 1).any():
            has_parent = rows > 1
            rows = np.where(has_parent, -(-rows // FANOUT), 0)
            padded = np.where(rows > 1, -(-rows // FANOUT) * FANOUT, rows)
            offset.append(next_row + np.cumsum(padded) - padded)
            levels += has_parent
            next_row += int(padded.sum())
        return np.ascontiguousarray(np.column_stack(offset)), levels

    def members(self, slots: Ints) -> Iterator[Ints32]:
        """Yield the nodes of these (counter, slot) pairs, for each fine-grained layout that reads them."""
        for counter, slot in slots.tolist():
            for layout in self.reader[self.reader_start[counter] : self.reader_start[counter + 1], 1].tolist():
                domain = self.member_first[layout] + slot
                yield self.member[self.member_start[domain] : self.member_start[domain + 1]]


# -- Reads --------------------------------------------------------------------------------


def table_rows(inter_pod: InterPodTables, table: int) -> Ints:
    """Return all rows of one inter-pod table, int64[., 5], ordered by selector class."""
    start = inter_pod.start[table]
    return inter_pod.rows[start[0] : start[-1]]


def _reads(inter_pod: InterPodTables, selector_classes: int) -> Ints:
    """Return int64[., 4]: the selector class, counter, layout and inter-pod table row of every read."""
    parts = [np.zeros((0, 4), dtype=np.int64)]
    for table in (HARD_SPREAD, SOFT_SPREAD, ANTI_AFFINITY, AFFINITY, PREFERRED):
        rows, sizes = table_rows(inter_pod, table), np.diff(inter_pod.start[table])[:selector_classes]
        number = inter_pod.start[table, 0] + np.arange(len(rows))
        parts.append(np.column_stack([np.repeat(np.arange(len(sizes)), sizes), rows[:, 0], rows[:, 1], number]))
    return np.concatenate(parts)


# -- groups -------------------------------------------------------------------------------


def _groups(inter_pod: InterPodTables, reads: Ints, static_tables: StaticTables) -> tuple[Mask, Ints]:
    """Return which layouts are fine-grained, bool[L], and each node's group, int64[N].

    The layouts by which a spread score counts domains always define groups. The others are added, coarsest first, while
    the number of groups stays small.
    """
    soft, layout = table_rows(inter_pod, SOFT_SPREAD), inter_pod.layout
    nodes = layout.shape[1] if len(layout) else static_tables.allowed.shape[1]
    required = {int(row) for row in np.unique(soft[:, [2, 4]]) if row >= 0}
    others = [int(row) for row in np.unique(reads[:, _LAYOUT]) if row not in required]
    static = [*static_tables.taints, *static_tables.preferences, *(layout[row] for row in required)]
    # Always separate the nodes that lack a topology key from those that have it.
    group = _refine(np.zeros(nodes, dtype=np.int64), [*static, *(layout[row] > 0 for row in others)])
    fine = np.zeros(len(layout), dtype=np.bool_)
    for row in sorted(others, key=lambda row: int(layout[row].max(initial=0))):
        finer = _refine(group, [layout[row]])
        fine[row] = finer.max(initial=0) >= max(group.max(initial=0) + 1, MAX_GROUP_FRACTION * nodes)
        group = group if fine[row] else finer
    return fine, group


def _refine(group: Ints, columns: list[npt.NDArray[Any]]) -> Ints:
    """Split groups so that the nodes of each agree in all `columns`. Returns int64[N]."""
    varied = [column for column in columns if len(column) and (column != column[0]).any()]
    if not varied:
        return group
    # Integer-valued floats can be grouped by their bit patterns.
    keys = np.ascontiguousarray(np.column_stack([group, *varied]), dtype=np.float64).view(np.int64)
    return group_equal_rows(keys)[0].astype(np.int64)


def _leaves(group: Ints) -> dict[str, Any]:
    size = np.bincount(group)
    padded = np.where(size > 1, -(-size // FANOUT) * FANOUT, size)
    first = np.cumsum(padded) - padded
    order = np.argsort(group, kind="stable")
    leaf = np.empty(len(group), dtype=np.int64)
    leaf[order] = np.arange(len(group)) - (np.cumsum(size) - size - first)[group[order]]
    return {"leaf": leaf, "size": size, "first": first, "leaves": int(padded.sum())}


# -- Marked nodes ----------------------------------------------------------------------------


def _list_starts(reads: Ints, inter_pod: InterPodTables, usage: NodeUsage, pods_per_selector: Ints) -> Ints:
    """Return the start of each selector class's list, int64[K + 1], sized for all nodes that can become marked."""
    increments, selector_classes = table_rows(inter_pod, INCREMENTS), len(pods_per_selector)
    selector_of_row = np.repeat(np.arange(selector_classes), np.diff(inter_pod.start[INCREMENTS])[:selector_classes])
    expected_pods = np.bincount(
        increments[:, 0], weights=pods_per_selector[selector_of_row], minlength=len(inter_pod.counter)
    )
    capacity, nodes = np.zeros(selector_classes), inter_pod.layout.shape[1] if len(inter_pod.layout) else 0
    largest = {row: _largest_domain(inter_pod.layout[row]) for row in np.unique(reads[:, _LAYOUT]).tolist()}
    for selector_class, counter, layout in reads.tolist():
        capacity[selector_class] += expected_pods[counter] * largest[layout]
        if usage.totals[counter]:
            capacity[selector_class] += (
                usage.counts[inter_pod.counter[counter, 1] + inter_pod.layout[layout]] != 0
            ).sum()
    return np.cumsum([0, *np.minimum(capacity, nodes)]).astype(np.int64)


def _largest_domain(domain: npt.NDArray[np.int32]) -> int:
    """Return the number of nodes in the largest domain of a layout."""
    return int(np.bincount(domain)[1:].max(initial=0))


def _members(reads: Ints, inter_pod: InterPodTables) -> dict[str, Any]:
    """Return the `member_first`, `member_start` and `member` fields, for the layouts that are read."""
    first, starts, members = np.zeros(len(inter_pod.layout), dtype=np.int64), [0], [np.zeros(0, dtype=np.int32)]
    for layout in np.unique(reads[:, _LAYOUT]).tolist():
        slots = 1 + int(inter_pod.counter[reads[reads[:, _LAYOUT] == layout, _COUNTER], 2].max())
        domain = inter_pod.layout[layout]
        first[layout] = len(starts) - 1
        starts += (starts[-1] + np.cumsum(np.bincount(domain, minlength=slots))).tolist()
        members.append(np.argsort(domain, kind="stable").astype(np.int32))
    start = np.array(starts, dtype=np.int64)
    return {"member_first": first, "member_start": start, "member": np.concatenate(members)}
