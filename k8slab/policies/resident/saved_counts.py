"""Restore the topology counts of a checkpoint by copying only the counters that may have changed.

A counter has the number of matching pods in each topology domain. With a count for each workload and host, copying all
of them back each time that a run returns to the checkpoint would take too long.
"""

import numpy as np

from k8slab.domain.arrays import Ints
from k8slab.kernels.scheduling.inter_pod import INCREMENTS
from k8slab.kernels.scheduling.scan import SELECTOR_KEY
from k8slab.kernels.trials.tables import COUNTER, Tables
lazy from k8slab.policies.resident.tables import ResidentTables


class SavedCounts:
    """The topology counts of a `ResidentTables` at a checkpoint.

    The counts follow from the node and the class of each pod, and from the layouts, which map nodes to domains.
    Comparing these shows which counters may have changed. That holds only while the tables' undo log is empty.

    arrays : the arrays that the checkpoint need not record: `counts`, which `restore` puts back, and `seen`, which is
             computed before each use
    """

    def __init__(self, tables: ResidentTables) -> None:
        self._tables = tables
        arrays = tables.arrays()
        self.arrays = arrays.counts, arrays.inter_pod.seen
        # `_counts` is the array that the tables use. The attributes after it keep the values at the checkpoint.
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
        # The comparison does not apply if the counts have moved to a new array, or if the undo log had or has entries.
        if now.counts is not self._counts or self._log_size or self._tables.log_size:
            self._counts[:] = self._recorded
            return
        counters = now.inter_pod.counter
        # The counters to restore: those added since the checkpoint, and those that count a pod of a changed class.
        changed = {*range(self._counters, len(counters))}
        selector_keys = now.classes.key[SELECTOR_KEY, self._changed_classes(now)]
        for key in np.unique(selector_keys).tolist():
            # The rows from `start` to `stop` name the counters that a pod of this class increments.
            start, stop = now.inter_pod.start[INCREMENTS, key : key + 2]
            changed.update(now.inter_pod.rows[start:stop, COUNTER].tolist())
        for _, first, domains in counters[list(changed)].tolist():
            slots = slice(first, first + domains + 1)  # The extra slot is for the nodes without a domain.
            self._counts[slots] = self._recorded[slots]

    def _changed_classes(self, now: Tables) -> Ints:
        """Return the earlier and the current class of each pod that may be counted in another way.

        Such a pod is new, has another node or class, or is on a node whose domain has changed in some layout.
        """
        known = len(self._pod_node)
        layouts, width = self._layouts.shape
        slot_differs = _present_layouts(now)[:layouts, :width] != self._layouts
        # By node. The appended entry is for the pods without a node, whose node is -1.
        has_other_domains = np.append(slot_differs.any(axis=0), False)
        has_changed = (now.bound.node[:known] != self._pod_node) | (now.pod_class[:known] != self._pod_class)
        pods = np.flatnonzero(has_changed | has_other_domains[self._pod_node])
        classes = np.concatenate([self._pod_class[pods], now.pod_class[pods], now.pod_class[known:]])
        return classes[classes >= 0]


def _present_layouts(tables: Tables) -> Ints:
    """Return the slot in which each layout counts the pods of each node, int64[L, W]."""
    return np.where(tables.present, tables.inter_pod.layout, np.int64(0))
