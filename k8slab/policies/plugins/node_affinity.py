"""NodeAffinity: the node labels that a pod or a profile requires or prefers."""

from collections.abc import Sequence
from dataclasses import asdict, dataclass
from typing import Any

import numpy as np

from k8slab.domain.arrays import Floats, Mask
from k8slab.domain.cluster.columns import NodeColumns
from k8slab.domain.cluster.pod_spec import NodeTerm, NodeTerms, PodSpec
from k8slab.domain.cluster.selectors import node_term_mask, node_terms_mask
from k8slab.policies.plugins.base import Decision, Narrowing, Rejection, scaled_to_100
from k8slab.policies.snapshot import SchedulingSnapshot


def matching_nodes(spec: PodSpec, nodes: NodeColumns) -> Mask:
    """Return the nodes, bool[N], that match both nodeSelector and required node affinity."""
    mask = node_terms_mask(spec.node_required, nodes.labels, nodes.names)
    for key, value in spec.node_selector:
        column = nodes.labels.get(key)
        mask &= np.zeros(len(nodes), dtype=np.bool_) if column is None else column.equals(value)
    return mask


@dataclass(frozen=True)
class NodeAffinity:
    """Filters by nodeSelector and required node affinity, and scores by preferred terms.

    Parameters
    ----------
    added_required : tuple of NodeTerm, optional
        The required terms of the profile's addedAffinity, which apply to every pod. By default none.
    added_preferred : tuple of (int, NodeTerm), default ()
        The preferred terms of addedAffinity, with their weights.
    """

    added_required: NodeTerms | None = None
    added_preferred: tuple[tuple[int, NodeTerm], ...] = ()

    name = "NodeAffinity"
    highest = 100.0

    def skips(self, decision: Decision) -> bool:
        """Return whether neither the pod nor the profile has requirements."""
        spec = decision.spec
        return self.added_required is None and spec.node_required is None and not spec.node_selector

    def narrow(self, decision: Decision) -> Narrowing | None:
        """Return the named nodes if every required term selects nodes by metadata.name; otherwise None."""
        terms = decision.spec.node_required or ()
        remaining: set[str] = set()
        for term in terms:
            named = [set(r.values) for r in term.fields if (r.key, r.operator) == ("metadata.name", "In")]
            if not named:
                return None
            remaining |= set.intersection(*named)
        if not terms:
            return None
        return Narrowing(tuple(sorted(remaining)), "" if remaining else "pod affinity terms conflict")

    def refuse(self, decision: Decision) -> Sequence[Rejection]:
        """Reject the nodes that fail the profile's terms, then those that fail the pod's."""
        nodes = decision.nodes
        enforced = node_terms_mask(self.added_required, nodes.labels, nodes.names)
        mismatched = enforced & ~matching_nodes(decision.spec, nodes)
        return [
            Rejection("node(s) didn't match scheduler-enforced node affinity", ~enforced, final=True),
            Rejection("node(s) didn't match Pod's node affinity/selector", mismatched, final=True),
        ]

    def passes_over(self, decision: Decision) -> bool:
        """Return whether neither the pod nor the profile has preferred terms."""
        return not (decision.spec.node_preferred or self.added_preferred)

    def idle(self, snapshot: SchedulingSnapshot) -> bool:
        """Return whether no preferred terms apply to any pending pod. Required terms are a static filter."""
        return not (self.added_preferred or any(spec.node_preferred for spec in snapshot.pods.specs.values))

    def raw(self, decision: Decision) -> Floats:
        """Return the sum of the weights of the matching preferred terms."""
        nodes, score = decision.nodes, np.zeros(len(decision.nodes))
        for weight, term in (*decision.spec.node_preferred, *self.added_preferred):
            score += weight * node_term_mask(term, nodes.labels, nodes.names)
        return score

    def by_itself(self, decision: Decision) -> Floats | None:
        """Return the node-independent score of a single preferred term, or None if there are several."""
        preferred = (*decision.spec.node_preferred, *self.added_preferred)
        return None if len(preferred) > 1 else np.where(self.raw(decision) > 0, self.highest, 0.0)

    def normalize(self, raw: Floats, decision: Decision) -> Floats:
        """Scale the scores so that the highest feasible one is 100."""
        return scaled_to_100(raw, decision.feasible)

    def arguments(self) -> dict[str, Any]:
        """Return the settings that differ from the defaults, for manifests."""
        changed: dict[str, Any] = {}
        if self.added_required is not None:
            changed["added_required"] = [asdict(term) for term in self.added_required]
        if self.added_preferred:
            changed["added_preferred"] = [[weight, asdict(term)] for weight, term in self.added_preferred]
        return changed
