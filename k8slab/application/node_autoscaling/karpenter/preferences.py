"""The relaxation steps of the pods in a scheduling simulation."""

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
    """Requirements on a node's labels and taints.

    terms     : the node must match each term
    tolerated : tolerations that must cover its PreferNoSchedule taints, or None to ignore those taints
    """

    terms: tuple[NodeTerm, ...]
    tolerated: Tolerations | None


class Step(NamedTuple):
    """The requirements of one relaxation step. A node must pass the filters for all `rows` of the pod columns."""

    rows: list[int]
    node: Description


class Preferences:
    """The relaxation steps of some pods. An inter-pod preference becomes a requirement on a copy of the pod.

    count   : number of pods
    columns : the pods, followed by the copies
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
        """Return a pod's relaxation steps, strictest first."""
        return self._steps[pod]

    def wants_others(self, pod: int) -> bool:
        """Return whether placing other pods can make this pod feasible, so that a retry is worthwhile."""
        spec = self.columns.spec(pod)
        # Required node terms other than the last are tried only with all preferences in force.
        held = self._relaxing.wishes and len(spec.node_required or ()) > 1
        return bool(spec.affinity or (held and spec.near_preferred)) or any(one.hard or held for one in spec.spread)


def matching(wanted: Description, nodes: NodeColumns) -> Mask:
    """Return which nodes meet the requirements, bool[N]."""
    found = np.ones(len(nodes), dtype=np.bool_)
    for term in wanted.terms:
        found &= node_term_mask(term, nodes.labels, nodes.names)
    return found if wanted.tolerated is None else found & ~avoided(nodes.taints, wanted.tolerated)
