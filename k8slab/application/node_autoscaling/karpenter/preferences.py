"""The relaxation steps of the pods in a scheduling simulation."""

from dataclasses import replace
from typing import NamedTuple

import numpy as np

from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import Codes, NodeColumns, Tolerations
from k8slab.domain.cluster.pod_spec import NodeTerm
from k8slab.domain.cluster.selectors import node_term_mask
from k8slab.domain.cluster.taints import soft_tainted_nodes
from k8slab.domain.node_autoscaling.karpenter.preferences import RelaxationPolicy, relaxations
from k8slab.domain.ports import ClusterStatePort


class NodeRequirements(NamedTuple):
    """Requirements on a node's labels and taints.

    terms     : the node must match each term
    tolerated : tolerations that must cover its PreferNoSchedule taints, or None to ignore those taints
    """

    terms: tuple[NodeTerm, ...]
    tolerated: Tolerations | None


class PodStep(NamedTuple):
    """The requirements of one relaxation step. A node must pass the filters for all `rows` of the pod columns."""

    rows: list[int]
    node: NodeRequirements


class PodPreferences:
    """The relaxation steps of some pods. An inter-pod preference becomes a requirement on a copy of the pod.

    count   : number of pods
    columns : the pods, followed by the copies
    """

    def __init__(self, state: ClusterStatePort, rows: Ints, relaxation: RelaxationPolicy) -> None:
        pods = self.columns = state.pod_columns(rows)
        self.count = len(pods)
        self._relaxation = relaxation
        steps = [relaxations(pods.spec(pod), relaxation) for pod in range(len(pods))]
        row_of = {(pod, pods.spec(pod)): pod for pod in range(len(pods))}
        for pod, pod_steps in enumerate(steps):
            for spec in (spec for step in pod_steps for spec in step.specs):
                row_of.setdefault((pod, spec), len(row_of))
        self._steps = [
            [
                PodStep(
                    [row_of[pod, spec] for spec in step.specs],
                    NodeRequirements(step.terms, (pods.tolerations[pod] or ()) if step.avoid_taints else None),
                )
                for step in pod_steps
            ]
            for pod, pod_steps in enumerate(steps)
        ]
        copies = [*row_of][len(pods) :]
        if copies:
            specs = pods.specs.joined(Codes.of(spec for _, spec in copies))
            owners = np.array([pod for pod, _ in copies], dtype=np.int64)
            self.columns = replace(state.pod_columns(np.concatenate([rows, rows[owners]])), specs=specs)

    def steps(self, pod: int) -> list[PodStep]:
        """Return a pod's relaxation steps, strictest first."""
        return self._steps[pod]

    def is_retryable(self, pod: int) -> bool:
        """Return whether placing other pods can make this pod feasible, so that a retry is worthwhile."""
        spec = self.columns.spec(pod)
        # Required node terms other than the last are tried only with all preferences in force.
        soft_is_required = self._relaxation.preferences and len(spec.node_required or ()) > 1
        return bool(spec.affinity or (soft_is_required and spec.near_preferred)) or any(
            constraint.hard or soft_is_required for constraint in spec.spread
        )


def matching_nodes(requirements: NodeRequirements, nodes: NodeColumns) -> Mask:
    """Return which nodes meet the requirements, bool[N]."""
    matches = np.ones(len(nodes), dtype=np.bool_)
    for term in requirements.terms:
        matches &= node_term_mask(term, nodes.labels, nodes.names)
    return (
        matches
        if requirements.tolerated is None
        else matches & ~soft_tainted_nodes(nodes.taints, requirements.tolerated)
    )
