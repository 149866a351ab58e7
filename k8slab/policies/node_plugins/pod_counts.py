"""The number of pods of some workloads on each node or in its topology domain, as an input of per-node plugins."""

import difflib
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np

from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.cluster.columns import NodeColumns, PlacedPods, PodColumns
from k8slab.domain.cluster.pod_spec import WORKLOAD
from k8slab.domain.notices import Notice, emit_warnings
from k8slab.errors import PluginError
from k8slab.policies.label_use import LabelUse
from k8slab.policies.snapshot import SchedulingSnapshot

_NONE: Final = -1


@dataclass(frozen=True)
class PodCounts:
    """The input that `pod_counts` declares.

    workloads : the K values of `label` whose pods are counted
    by        : the node label that defines the domains, or None to count per node
    label     : the pod label that names the workload
    """

    workloads: tuple[str, ...]
    by: str | None
    label: str

    @property
    def describe(self) -> str:
        """The declaration, for manifests."""
        return f"pod_counts({list(self.workloads)!r}, by={self.by!r}, label={self.label!r})"

    def workload_of(self, pods: PodColumns, rows: Ints | slice = slice(None)) -> Floats:
        """Return float64[n]: the index of each pod's workload, or -1 for a workload that is not counted."""
        column = pods.labels.get(self.label)
        if column is None:
            return np.full(len(pods.priority[rows]), float(_NONE))
        # The extra entry is for code -1, a pod without the label.
        index = np.full(len(column.values) + 1, float(_NONE))
        for position, name in enumerate(self.workloads):
            if name in column.values:
                index[column.values.index(name)] = position
        return index[column.codes[rows]]

    def domains(self, nodes: NodeColumns) -> Ints:
        """Return int64[N]: each node's domain, or -1 if it lacks the label."""
        if self.by is None:
            return np.arange(len(nodes))
        column = nodes.labels.get(self.by)
        return np.full(len(nodes), _NONE) if column is None else column.codes.astype(np.int64)

    def count(self, nodes: NodeColumns, parts: Iterable[PlacedPods]) -> Floats:
        """Return float64[K, N]: the pods of each workload in each node's domain. A node row of -1 means no node."""
        domains = self.domains(nodes)
        # The last column stays 0. Nodes without a domain read it, through their domain -1.
        counts = np.zeros((len(self.workloads), domains.max(initial=_NONE) + 2))
        for part in parts:
            rows = np.flatnonzero(part.node_rows >= 0)
            workload = self.workload_of(part.pods, rows).astype(np.int64)
            node_rows = part.node_rows[rows]
            is_counted = (workload >= 0) & (domains[node_rows] >= 0) & nodes.alive[node_rows]
            np.add.at(counts, (workload[is_counted], domains[node_rows[is_counted]]), 1.0)
        return counts[:, domains]

    def count_current(self, snapshot: SchedulingSnapshot) -> Floats:
        """Return `count` with the pods that a snapshot has assumed, and without the pods that it has evicted."""
        parts = [PlacedPods(pod_set.pods, snapshot.nodes_of(pod_set)) for pod_set in snapshot.pod_sets]
        return self.count(snapshot.nodes, parts)

    @property
    def label_use(self) -> LabelUse | None:
        """The node label by which the pods are counted, if any."""
        return None if self.by is None else LabelUse(self.by)

    def warn_if_unmatched(self, plugin: str, snapshot: SchedulingSnapshot) -> None:
        """Warn about a pod label or a name that leaves the counts at 0."""
        columns = [pod_set.pods.labels.get(self.label) for pod_set in (snapshot.incoming, snapshot.bound)]
        known = {value for column in columns if column is not None for value in column.values}
        problems = []
        if not known:
            problems.append(f"no pod has the label {self.label!r}; name another one with label=")
        # In a simulation, the pods of a workload may not exist yet, so only a likely misspelling is reported.
        for name in sorted(set(self.workloads) - known):
            if similar := difflib.get_close_matches(name, known - set(self.workloads), n=1, cutoff=0.75):
                problems.append(f"no pod belongs to {name!r}; did you mean {similar[0]!r}?")
        emit_warnings([Notice("no-pods-counted", f"Plugin {plugin!r} counts nothing: {text}") for text in problems])


def pod_counts(workloads: str | Sequence[str], by: str | None = None, label: str = WORKLOAD) -> PodCounts:
    """Declare the number of pods of some workloads as an input of `node_score` or `node_filter`.

    For an input named NAME, ``node.NAME`` is a tuple with one count per workload, and ``pod.NAME`` is the index of the
    pod's own workload, or -1. The counts include the pods that were placed just before, in any namespace.

    Parameters
    ----------
    workloads : str or sequence of str
        The values of `label`.
    by : str, optional
        A node label, such as "topology.kubernetes.io/zone". The counts then cover all nodes with the same value, and
        are 0 on a node without the label. By default they cover the node alone.
    label : str, default "k8slab.io/workload"
        The pod label that names the workload. A simulation sets the default one on the pods of its Deployments.

    Returns
    -------
    PodCounts

    Raises
    ------
    PluginError
        If the names are missing, repeated or not strings.

    Examples
    --------
    >>> pod_counts(["web", "cache"], by="rack", label="app").describe
    "pod_counts(['web', 'cache'], by='rack', label='app')"
    """
    names = tuple(workloads) if isinstance(workloads, Iterable) and not isinstance(workloads, str) else (workloads,)
    if not (names and all(isinstance(name, str) for name in names) and len(set(names)) == len(names)):
        raise PluginError(f"pod_counts: workloads={workloads!r}; expected one or more distinct names")
    if not (isinstance(label, str) and isinstance(by, str | None)):
        raise PluginError(f"pod_counts: by={by!r}, label={label!r}; expected the keys of labels")
    return PodCounts(tuple(map(str, names)), by, label)
