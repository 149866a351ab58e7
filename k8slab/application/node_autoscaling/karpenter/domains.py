"""The topology domains (zone, rack, ...) in which Karpenter's simulation can open a NodeClaim."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final, NamedTuple

import numpy as np

from k8slab.domain.arrays import Ints
from k8slab.domain.claims.index import INSTANCE_TYPE, ClaimIndex
from k8slab.domain.cluster.pod_spec import HOSTNAME, PodSpec
from k8slab.domain.node_autoscaling.node_template import NodeTemplate
from k8slab.kernels.node_autoscaling.node_claims_columns import OWN_VALUE
from k8slab.policies.resident.layouts import EACH_NODE
from k8slab.policies.selection.specs import cached_by_identity

# The factor by which the empty nodes of the domains grow when a simulation opens more claims than they can represent.
HOST_GROWTH: Final = 4


class ClaimDomains(NamedTuple):
    """The launch options, grouped into topology domains.

    of_option : int64[G]  the domain of each launch option
    templates : an empty node for each domain
    """

    of_option: Ints
    templates: list[NodeTemplate]

    def values(self, keys: Sequence[str]) -> Ints:
        """Return a code for each domain's value of each topology key, int64[n, D], or OWN_VALUE for a hostname."""
        codes = np.full((len(keys), len(self.templates)), OWN_VALUE, dtype=np.int64)
        for row, key in enumerate(keys):
            if key not in (HOSTNAME, EACH_NODE):
                values = [template.labels.get(key) for template in self.templates]
                # The code of a value is the index of the first domain that has it.
                codes[row] = [values.index(value) for value in values]
        return codes


def claim_domains(
    templates: Sequence[NodeTemplate], pools: Ints, keys: frozenset[str], index: ClaimIndex | None
) -> ClaimDomains:
    """Group the options by pool, by these topology keys and, if a pod has claims, by what their `index` depends on."""
    if index is not None:
        keys |= index.topology_keys() - {HOSTNAME}
    # Each option gets a signature, and the options with equal signatures form a domain. The signature has the pool,
    # the attach limits and devices of the instance type (None without an index), and the value of each key.
    signatures = [
        (pool, index and index.equipment(template.labels.get(INSTANCE_TYPE, "")), *map(template.labels.get, keys))
        for pool, template in zip(pools.tolist(), templates, strict=True)
    ]
    distinct = list(dict.fromkeys(signatures))
    empty_nodes = []
    for domain in distinct:
        members = [template for template, other in zip(templates, signatures, strict=True) if other == domain]
        # The domain's empty node has only the labels that all options in the domain share.
        shared = set.intersection(*(set(template.labels.items()) for template in members))
        if index is not None:  # the instance type tells which attach limits and devices the members have
            shared |= {label for label in members[0].labels.items() if label[0] == INSTANCE_TYPE}
        empty_nodes.append(replace(members[0], labels=dict(sorted(shared))))
    return ClaimDomains(np.array([distinct.index(domain) for domain in signatures], dtype=np.int64), empty_nodes)


@cached_by_identity
def topology_keys(specs: tuple[PodSpec, ...]) -> frozenset[str]:
    """Return the result of `keys_of` for all of these specs."""
    return frozenset().union(*map(keys_of, specs))


def keys_of(spec: PodSpec) -> frozenset[str]:
    """Return the node labels, except the hostname, on which the required inter-pod constraints of a spec depend."""
    keys = {term.topology_key for term in (*spec.affinity, *spec.anti_affinity)}
    spread = {constraint.topology_key for constraint in spec.spread if constraint.hard}
    if spread:
        # A spread constraint ignores nodes that the pod may not use, so these keys matter too.
        keys |= {key for key, _ in spec.node_selector}
        keys |= {rule.key for term in spec.node_required or () for rule in term.expressions}
    return frozenset(keys | spread) - {HOSTNAME}
