"""What pods that are tried still prefer."""

from __future__ import annotations

from dataclasses import replace
from typing import NamedTuple

import numpy as np

from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.columns import Codes, NodeColumns, Tolerations
from k8slab.domain.node_autoscaling.karpenter.preferences import Relaxing, relaxations
from k8slab.domain.pod_spec import NodeTerm
from k8slab.domain.ports import ClusterStatePort
from k8slab.domain.selectors import node_term_mask
from k8slab.domain.taints import avoided


class Description(NamedTuple):
    """What a node must be. terms : it matches each; tolerated : its PreferNoSchedule taints are, None for any"""

    terms: tuple[NodeTerm, ...]
    tolerated: Tolerations | None


class Step(NamedTuple):
    """What a pod wants of a place, all in all. rows : of the columns, all of which it must suit"""

    rows: list[int]
    node: Description


class Preferences:
    """What each of some pods prefers. Where that is about other pods, a copy of the pod has it as a rule.

    count   : of the pods
    columns : of the pods, and then of the copies
    """

    def __init__(self, state: ClusterStatePort, rows: Ints, relaxing: Relaxing) -> None:
        pods = self.columns = state.pod_columns(rows)
        self.count = len(pods)
        self._relaxing = relaxing
        steps = [relaxations(pods.spec(pod), relaxing) for pod in range(len(pods))]
        known = {(pod, pods.spec(pod)): pod for pod in range(len(pods))}
        for pod, wishes in enumerate(steps):
            for spec in (spec for one in wishes for spec in one.specs):
                known.setdefault((pod, spec), len(known))
        self._steps = [
            [
                Step(
                    [known[pod, spec] for spec in one.specs],
                    Description(one.terms, (pods.tolerations[pod] or ()) if one.avoids else None),
                )
                for one in wishes
            ]
            for pod, wishes in enumerate(steps)
        ]
        copies = [*known][len(pods) :]
        if copies:
            specs = pods.specs.joined(Codes.of(spec for _, spec in copies))
            owners = np.array([pod for pod, _ in copies], dtype=np.int64)
            self.columns = replace(state.pod_columns(np.concatenate([rows, rows[owners]])), specs=specs)

    def steps(self, pod: int) -> list[Step]:
        """All that it wants, then one thing less each time."""
        return self._steps[pod]

    def wants_others(self, pod: int) -> bool:
        """Whether pods that find a place can make one for it; to all else they only leave less."""
        spec = self.columns.spec(pod)
        # All but the last required term are tried together with all preferences alone.
        held = self._relaxing.wishes and len(spec.node_required or ()) > 1
        return bool(spec.affinity or (held and spec.near_preferred)) or any(one.hard or held for one in spec.spread)


def matching(wanted: Description, nodes: NodeColumns) -> Mask:
    """bool[N]: nodes that are as wanted."""
    found = np.ones(len(nodes), dtype=np.bool_)
    for term in wanted.terms:
        found &= node_term_mask(term, nodes.labels, nodes.names)
    return found if wanted.tolerated is None else found & ~avoided(nodes.taints, wanted.tolerated)
