"""Kernel tables for pods whose only inter-pod constraints are soft topology spread constraints."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Ints
from k8slab.domain.columns import NodeColumns
from k8slab.domain.pod_spec import HOSTNAME
from k8slab.policies.incremental.match_counts import MatchCounts
from k8slab.policies.plugins import PodTopologySpread
from k8slab.policies.plugins.base import Decision
from k8slab.policies.policy import Policy
from k8slab.policies.snapshot import SchedulingSnapshot

if TYPE_CHECKING:
    from k8slab.kernels.scheduling.spreading import SpreadTables


class SoftSpread(NamedTuple):
    """The soft spread constraints of the C pod classes of a score index.

    spreads : the kernel's tables, without nodes
    keys    : the T topology keys
    strict  : bool[T]  whether the score ignores nodes that lack the key
    checked : for each key, the number of its values that are known to be nonempty. Values are only appended, so each is
              checked once
    """

    spreads: SpreadTables
    keys: tuple[str, ...]
    strict: npt.NDArray[np.bool_]
    checked: list[int]

    @property
    def classes(self) -> npt.NDArray[np.bool_]:
        """bool[C]: the classes that have constraints."""
        return self.spreads.first[1:] > self.spreads.first[:-1]

    def for_nodes(self, nodes: NodeColumns, rows: Ints, counts: Ints) -> SpreadTables | None:
        """Return the tables for these nodes, or None if a node lacks a strict key or has an empty value."""
        columns = [nodes.labels.get(key) for key in self.keys]
        domain = np.zeros((len(self.keys), len(rows)), dtype=np.int64)
        for number, column in enumerate(columns):
            if column is not None:
                domain[number] = column.codes[rows] + 1
                if "" in column.values[self.checked[number] :]:
                    return None
                self.checked[number] = len(column.values)
        return None if (domain[self.strict] == 0).any() else self.spreads._replace(domain=domain, match_counts=counts)


def build_soft_spread(policy: Policy, snapshot: SchedulingSnapshot, match_counts: MatchCounts) -> SoftSpread | None:
    """Build the tables with one class per pod of the snapshot. Return None if the kernel applies to no pod."""
    from k8slab.kernels.scheduling.spreading import SpreadTables

    scores = [(item, weight) for item, weight in policy.scores if type(item) is PodTopologySpread]
    if not scores or snapshot.prepared(scores[0][0]) is None or scores[0][1] != int(scores[0][1]):
        return None
    (item, weight), pods = scores[0], snapshot.pods
    by_pod = [item.soft_alone(Decision.on(snapshot, pod)) for pod in range(len(pods))]
    pairs = [(pod, constraint) for pod, constraints in enumerate(by_pod) for constraint in constraints]
    if not pairs:
        return None
    # Only kube-scheduler's system default constraints tolerate nodes without the topology key.
    strict_by_key = {constraint.topology_key: False for _, constraint in pairs}
    strict_by_key |= {
        constraint.topology_key: True for pod, constraint in pairs if pods.spec(pod).spread or item.defaults
    }
    keys = tuple(strict_by_key)
    spreads = SpreadTables(
        first=np.cumsum([0, *map(len, by_pod)]),
        key=np.array([keys.index(constraint.topology_key) for _, constraint in pairs], dtype=np.int64),
        host=np.array([constraint.topology_key == HOSTNAME for _, constraint in pairs], dtype=np.bool_),
        group=match_counts.register(
            [(pods.namespaces[pod] or "", constraint.selector or ()) for pod, constraint in pairs]
        ),
        skew=np.array([constraint.max_skew - 1 for _, constraint in pairs], dtype=np.float64),
        domain=np.zeros((len(keys), 0), dtype=np.int64),
        match_counts=match_counts.counts,
        matches=match_counts.match(pods.rows),
        weight=int(weight),
    )
    return SoftSpread(spreads, keys, np.array([*strict_by_key.values()], dtype=np.bool_), [0] * len(keys))
