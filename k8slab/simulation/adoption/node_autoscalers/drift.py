"""Find out whether a node of a dump has drifted from its Karpenter NodePool.

Karpenter compares a node's labels with the pool's requirements, and a hash of the pool's other template fields with the
hash at the node's launch.

That hash is the node's annotation karpenter.sh/nodepool-hash. A change to a NodeClass counts only if the dump's
NodeClaim already has the condition Drifted.
"""

from collections.abc import Iterable
from typing import Any, Final

from k8slab.application.node_autoscaling.karpenter.pools import CAPACITY_TYPE
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.domain.cluster.pod_spec import Requirement
from k8slab.domain.cluster.selectors import node_value_matches
from k8slab.errors import InputError
from k8slab.simulation.adoption.provider_labels import is_provider_label
from k8slab.units import duration_ns

_HASH: Final = "karpenter.sh/nodepool-hash"
_HASH_VERSION: Final = "karpenter.sh/nodepool-hash-version"


def has_drifted(node: ApiObject, pool: ApiObject, requirements: Iterable[Requirement]) -> bool:
    """Return whether Karpenter replaces a node of this pool."""
    if any(_violates(node, rule) for rule in requirements):
        return True
    if pool.previous is not None and _hashed_fields(pool) != _hashed_fields(pool.previous):
        return True
    return _has_earlier_hash(node, pool.previous or pool)


def _violates(node: ApiObject, rule: Requirement) -> bool:
    value = node.labels.get(rule.key)
    # A real node has all labels of its provider. If one is absent, the dump was edited, and the value is unknown.
    is_well_known = is_provider_label(rule.key) or "kubernetes.io/" in rule.key or rule.key == CAPACITY_TYPE
    if value is None and is_well_known:
        return False
    return not node_value_matches(rule, value)


def _has_earlier_hash(node: ApiObject, pool: ApiObject) -> bool:
    """Return whether a node was launched with another hash than the pool has now."""
    node_annotations = node.metadata.inside("annotations")
    pool_annotations = pool.metadata.inside("annotations")
    # Hashes are comparable only if both exist and the same version of the hash function has computed them.
    has_both_hashes = node_annotations.get(_HASH) and pool_annotations.get(_HASH)
    if not has_both_hashes or node_annotations.get(_HASH_VERSION) != pool_annotations.get(_HASH_VERSION):
        return False
    return bool(node_annotations.get(_HASH) != pool_annotations.get(_HASH))


def _hashed_fields(pool: ApiObject) -> dict[str, Any]:
    """Return the template without its requirements, in a form that ignores defaults and the order of taints."""
    template = pool.spec.inside("template")
    spec = template.inside("spec")
    return {
        "labels": template.inside("metadata").pairs("labels") or {},
        "annotations": template.inside("metadata").pairs("annotations") or {},
        "taints": _taints(spec.items("taints")),
        "startupTaints": _taints(spec.items("startupTaints")),
        "nodeClassRef": spec.get("nodeClassRef"),
        "expireAfter": _duration(spec.text("expireAfter") or "720h"),
        "terminationGracePeriod": _duration(spec.text("terminationGracePeriod")),
    }


def _taints(entries: Iterable[Any]) -> set[tuple[str, str, str]]:
    return {(entry.text("key"), entry.text("value"), entry.text("effect")) for entry in entries}


def _duration(text: str) -> int | str:
    """Return a duration in ns, so that "720h" equals "720h0m0s". Other text, such as "Never", stays as it is."""
    try:
        return duration_ns(text)
    except InputError:
        return text
