"""TaintToleration: hard taints reject a node, and soft taints lower its score."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np

from k8slab.domain.arrays import Floats, Mask
from k8slab.domain.cluster.columns import NodeColumns, Taint, Taints, Tolerations
from k8slab.policies.plugins.base import Decision, Rejection, RejectionKind, scaled_to_100
from k8slab.policies.snapshot import SchedulingSnapshot


def tainted(nodes: NodeColumns, tolerations: Tolerations) -> Mask:
    """Return the nodes, bool[N], that have an untolerated NoSchedule or NoExecute taint."""

    def has_untolerated(taints: Taints) -> bool:
        return any(
            taint.hard and not any(toleration.tolerates(taint) for toleration in tolerations) for taint in taints
        )

    # The final False is for code -1, a node without taints.
    return np.array([*map(has_untolerated, nodes.taints.values), False], dtype=np.bool_)[nodes.taints.codes]


@dataclass(frozen=True)
class TaintToleration:
    """Rejects untolerated NoSchedule and NoExecute taints, and penalizes PreferNoSchedule taints."""

    name = "TaintToleration"
    highest = 100.0

    def refuse(self, decision: Decision) -> Sequence[Rejection]:
        """Reject nodes, grouped by their first untolerated taint."""
        tolerations = decision.tolerations
        rejected: dict[str, Mask] = {}
        taints = decision.nodes.taints
        for code, taint_set in enumerate(taints.values):
            for taint in taint_set:
                if taint.hard and not any(toleration.tolerates(taint) for toleration in tolerations):
                    reason = f"node(s) had untolerated taint {taint}"
                    nodes = taints.codes == code
                    rejected[reason] = rejected[reason] | nodes if reason in rejected else nodes
                    break
        return [
            Rejection(reason, nodes, final=True, kind=RejectionKind.TAINT)
            for reason, nodes in rejected.items()
            if nodes.any()
        ]

    def raw(self, decision: Decision) -> Floats:
        """Return each node's number of untolerated PreferNoSchedule taints."""
        soft = [toleration for toleration in decision.tolerations if toleration.effect in ("", "PreferNoSchedule")]

        def is_untolerated(taint: Taint) -> bool:
            return taint.effect == "PreferNoSchedule" and not any(toleration.tolerates(taint) for toleration in soft)

        taints = decision.nodes.taints
        counts = [sum(map(is_untolerated, taint_set)) for taint_set in taints.values]
        return np.array([*counts, 0], dtype=np.float64)[taints.codes]  # code -1, no taints, selects the final 0

    def idle(self, snapshot: SchedulingSnapshot) -> bool:
        """Return whether no node has a PreferNoSchedule taint."""
        return all(taint.hard for taints in snapshot.nodes.taints.values for taint in taints)

    def by_itself(self, decision: Decision) -> Floats | None:
        """Return the node-independent penalty, or None if a node has several untolerated soft taints."""
        raw = self.raw(decision)
        return None if raw.max(initial=0.0) > 1 else -self.highest * raw

    def normalize(self, raw: Floats, decision: Decision) -> Floats:
        """Map the highest taint count to 0, and no taints to 100."""
        return scaled_to_100(raw, decision.feasible, lowest_best=True)

    def arguments(self) -> dict[str, Any]:
        """Return no settings."""
        return {}
