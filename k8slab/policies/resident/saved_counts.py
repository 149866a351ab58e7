"""Restore the topology counts for a checkpoint, in time for the counters that have changed.

There is a count for each workload and host, which is too many to copy for each continuation of a run.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import numpy as np

from k8slab.domain.arrays import Ints
from k8slab.kernels.scheduling.inter_pod import INCREMENTS
from k8slab.kernels.scheduling.scan import SELECTOR_KEY
from k8slab.kernels.trials.tables import COUNTER, Tables

if TYPE_CHECKING:
    from k8slab.policies.resident.tables import ResidentTables


class SavedCounts:
    """The counts of some tables. While the log is empty, they follow from the pods' nodes and classes, and the layouts.

    arrays : those that the checkpoint need not record. `seen` is computed before each use
    """

    def __init__(self, tables: ResidentTables) -> None:
        self._tables = tables
        arrays = tables.arrays()
        self.arrays = arrays.counts, arrays.inter_pod.seen
        self._counts = arrays.counts
        self._recorded = arrays.counts.copy()
        self._log_size = tables.log_size
        self._counters = len(arrays.inter_pod.counter)
        self._pod_node = arrays.bound.node.copy()
        self._pod_class = arrays.pod_class.copy()
        self._layouts = _present_layouts(arrays)

    def restore(self) -> None:
        """Put the counts back. The other arrays must not have been restored yet."""
        now = self._tables.arrays()
        if now.counts is not self._counts or self._log_size or self._tables.log_size:
            self._counts[:] = self._recorded
            return
        counters = now.inter_pod.counter
        changed = {*range(self._counters, len(counters))}
        for key in np.unique(now.classes.key[SELECTOR_KEY, self._changed_classes(now)]).tolist():
            start, stop = now.inter_pod.start[INCREMENTS, key : key + 2]
            changed.update(now.inter_pod.rows[start:stop, COUNTER].tolist())
        for _, first, domains in counters[list(changed)].tolist():
            slots = slice(first, first + domains + 1)
            self._counts[slots] = self._recorded[slots]

    def _changed_classes(self, now: Tables) -> Ints:
        """Return the earlier and the current class of each pod that may be counted in another way."""
        known = len(self._pod_node)
        layouts, width = self._layouts.shape
        # The last entry is for the pods without a node.
        has_other_domains = np.append((_present_layouts(now)[:layouts, :width] != self._layouts).any(axis=0), False)
        has_changed = (now.bound.node[:known] != self._pod_node) | (now.pod_class[:known] != self._pod_class)
        pods = np.flatnonzero(has_changed | has_other_domains[self._pod_node])
        classes = np.concatenate([self._pod_class[pods], now.pod_class[pods], now.pod_class[known:]])
        return classes[classes >= 0]


def _present_layouts(tables: Tables) -> Ints:
    """Return the slot in which each layout counts the pods of each node, int64[L, W]."""
    return np.where(tables.present, tables.inter_pod.layout, np.int64(0))
