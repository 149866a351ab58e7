"""Taints that the node lifecycle controller derives from a node's conditions."""

from collections.abc import Iterable, Mapping
from typing import Final

from k8slab.domain.cluster.columns import Taint

NOT_READY: Final = "node.kubernetes.io/not-ready"
UNREACHABLE: Final = "node.kubernetes.io/unreachable"
UNSCHEDULABLE: Final = "node.kubernetes.io/unschedulable"
MEMORY_PRESSURE: Final = "node.kubernetes.io/memory-pressure"
EXCLUDE_DISRUPTION: Final = "node.kubernetes.io/exclude-disruption"

# Condition type -> status -> taint key.
CONDITION_TAINTS: Final[Mapping[str, Mapping[str, str]]] = {
    "Ready": {"False": NOT_READY, "Unknown": UNREACHABLE},
    "MemoryPressure": {"True": MEMORY_PRESSURE},
    "DiskPressure": {"True": "node.kubernetes.io/disk-pressure"},
    "NetworkUnavailable": {"True": "node.kubernetes.io/network-unavailable"},
    "PIDPressure": {"True": "node.kubernetes.io/pid-pressure"},
}
_MANAGED: Final = {key for keys in CONDITION_TAINTS.values() for key in keys.values()} | {UNSCHEDULABLE}


def no_schedule_taints(
    conditions: Mapping[str, str], taints: Iterable[Taint], *, unschedulable: bool = False
) -> list[Taint]:
    """Return `taints` with the managed NoSchedule taints set to match `conditions`.

    >>> no_schedule_taints({"Ready": "Unknown"}, [])
    [Taint(key='node.kubernetes.io/unreachable', value='', effect='NoSchedule')]
    """
    condition_keys = [
        key_by_status[conditions[kind]]
        for kind, key_by_status in CONDITION_TAINTS.items()
        if conditions.get(kind) in key_by_status
    ]
    desired_keys = [*condition_keys, *([UNSCHEDULABLE] if unschedulable else [])]
    kept = [taint for taint in taints if not (taint.effect == "NoSchedule" and taint.key in _MANAGED)]
    return [*kept, *(Taint(key, "", "NoSchedule") for key in desired_keys)]


def no_execute_taints(ready: str, taints: Iterable[Taint]) -> list[Taint]:
    """Return `taints` with the NoExecute taint that matches `ready`; a ready node has none.

    The controller removes or swaps this taint immediately. A node without such a taint gets it through the zone's
    rate-limited queue (see `eviction_queue`).
    """
    desired_key = CONDITION_TAINTS["Ready"].get(ready)
    kept = [taint for taint in taints if not (taint.effect == "NoExecute" and taint.key in (NOT_READY, UNREACHABLE))]
    added = [Taint(desired_key, "", "NoExecute")] if desired_key is not None else []
    return [*kept, *added]


def excluded_from_disruption(labels: Mapping[str, str]) -> bool:
    """Return whether a node is excluded from its zone's state. The label's value is ignored."""
    return EXCLUDE_DISRUPTION in labels
