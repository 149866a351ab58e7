"""What an administrator does to a Node object: set and remove taints, and delete it."""

import re
from typing import Final

from k8slab.domain.cluster.columns import Taint
from k8slab.domain.cluster.manifest_taints import taints_as_text
from k8slab.domain.cluster.taints import EFFECTS
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.ports import ClusterStatePort
from k8slab.errors import InputError

# The pods of a deleted node stay bound for a while, so the state keeps the node, with this taint, until they are gone.
DELETED_TAINT: Final = Taint("k8slab/deleted")
# The pod garbage collector's gcCheckPeriod and quarantineTime.
_GC_PERIOD_NS: Final = 20 * SECOND_NS
_QUARANTINE_NS: Final = 40 * SECOND_NS
_TAINT: Final = re.compile(rf"([\w./-]*\w)(?:=([\w.-]*))?:({'|'.join(EFFECTS)})", re.ASCII)


def checked_taint(text: object, where: str) -> Taint:
    """Parse a taint as `kubectl taint` takes it. Raises InputError if it is invalid.

    >>> checked_taint("gpu=broken:NoExecute", "taint")
    Taint(key='gpu', value='broken', effect='NoExecute')
    """
    if isinstance(text, dict):
        (text,) = taints_as_text(text, where)
    match = _TAINT.fullmatch(text) if isinstance(text, str) else None
    if match is None:
        raise InputError(f"{where}: {text!r}; expected KEY[=VALUE]:EFFECT, with an effect of {', '.join(EFFECTS)}")
    return Taint(match[1], match[2] or "", match[3])


def set_taint(state: ClusterStatePort, node_row: int, taint: Taint) -> bool:
    """Give a node a taint, in place of any with the same key and effect. Return whether that changed the node."""
    taints = state.node_taints(node_row)
    if taint in taints:
        return False
    others = [item for item in taints if (item.key, item.effect) != (taint.key, taint.effect)]
    state.update_node(node_row, taints=(*others, taint))
    return True


def remove_taint(state: ClusterStatePort, node_row: int, taint: Taint) -> bool:
    """Remove the taint with this key and effect from a node. Return whether it had one."""
    taints = state.node_taints(node_row)
    others = tuple(item for item in taints if (item.key, item.effect) != (taint.key, taint.effect))
    if others != taints:
        state.update_node(node_row, taints=others)
    return others != taints


def is_deleted(state: ClusterStatePort, node_row: int) -> bool:
    """Return whether a node's object has been deleted, so that only its pods remain."""
    return DELETED_TAINT in state.node_taints(node_row)


def orphans_deleted_ns(node_deleted_ns: int) -> int:
    """Return when the garbage collector deletes the pods of a deleted node.

    It notices them in its next pass, and then waits, in case its cache merely lacks a new node.

    >>> orphans_deleted_ns(150 * SECOND_NS) // SECOND_NS
    200
    """
    return (node_deleted_ns // _GC_PERIOD_NS + 1) * _GC_PERIOD_NS + _QUARANTINE_NS
