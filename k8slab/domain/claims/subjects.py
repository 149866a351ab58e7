"""A pod and a node, as the rules for claims see them."""

from collections.abc import Callable
from typing import NamedTuple

import numpy as np

from k8slab.domain.arrays import Mask
from k8slab.domain.cluster.columns import Codes, NodeColumns, PodColumns
from k8slab.domain.cluster.pod_spec import POD_NAME, NodeTerm, NodeTerms, PodClaims, PodSpec
from k8slab.domain.cluster.selectors import node_value_matches


class ClaimingPod(NamedTuple):
    """A pod that has claims. `name` has no namespace prefix."""

    namespace: str
    name: str
    claims: PodClaims

    @classmethod
    def of(cls, pods: PodColumns, pod: int) -> ClaimingPod | None:
        """Return one pod of the columns, or None if it has no claims."""
        claims = pods.spec(pod).claims
        if claims is None:
            return None
        return cls(pods.namespaces[pod] or "default", pods.names[pod].rpartition("/")[2], claims)

    @property
    def key(self) -> str:
        """namespace/name."""
        return f"{self.namespace}/{self.name}"

    def claim_key(self, pattern: str) -> str:
        """Return the namespace/name of one of its claims."""
        return f"{self.namespace}/{pattern.replace(POD_NAME, self.name)}"


def has_claims(specs: Codes[PodSpec]) -> Mask:
    """Return which pods, bool[P], have claims."""
    if len(specs) < len(specs.values):  # a state lists all of its specs, even for a single pod
        codes = specs.codes.tolist()
        return np.array([code >= 0 and specs.values[code].claims is not None for code in codes], dtype=np.bool_)
    return np.asarray(np.array([*(spec.claims is not None for spec in specs.values), False])[specs.codes])


def claiming_pods(pods: PodColumns) -> dict[int, ClaimingPod]:
    """Return the pods that have claims, by index."""
    indices = np.flatnonzero(has_claims(pods.specs)).tolist()
    return {index: pod for index in indices if (pod := ClaimingPod.of(pods, index))}


class NodeFacts(NamedTuple):
    """A node's name, and a function that returns its value of a label, or None."""

    name: str
    label: Callable[[str], str | None]

    @classmethod
    def of(cls, nodes: NodeColumns, row: int) -> NodeFacts:
        """Return one node of the columns."""

        def label(key: str) -> str | None:
            column = nodes.labels.get(key)
            return None if column is None else column[row]

        return cls(nodes.names[row], label)

    def matches(self, terms: NodeTerms | None) -> bool:
        """Return whether the node matches any term of a node selector. None matches every node."""
        return terms is None or any(map(self._matches_term, terms))

    def _matches_term(self, term: NodeTerm) -> bool:
        return (
            bool(term.expressions or term.fields)
            and all(node_value_matches(rule, self.label(rule.key)) for rule in term.expressions)
            and all((self.name in rule.values) == (rule.operator == "In") for rule in term.fields)
        )


def label_keys(terms: NodeTerms | None) -> set[str]:
    """Return the labels that a node selector reads."""
    return {rule.key for term in terms or () for rule in term.expressions}
