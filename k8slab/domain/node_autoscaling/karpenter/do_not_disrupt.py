"""The value of a pod's karpenter.sh/do-not-disrupt annotation. Follows pkg/utils/pod/scheduling.go."""

from k8slab.domain.cluster.columns import NEVER
from k8slab.errors import QuantityError
from k8slab.units import configured_duration_ns


def protection_ns(value: str) -> int:
    """Return how long after its start a pod is protected: NEVER for "true", and 0 for an invalid value.

    >>> protection_ns("1h30m") // 10**9, protection_ns("true") == NEVER, protection_ns("1d"), protection_ns("-5m")
    (5400, True, 0, 0)
    """
    if value == "true":
        return NEVER
    try:
        return configured_duration_ns(value)
    except QuantityError:
        return 0
