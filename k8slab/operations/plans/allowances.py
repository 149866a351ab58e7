"""The instance types and the moves that a plan uses only if it is asked to."""

from collections.abc import Collection
from enum import StrEnum
from typing import Final

from k8slab.errors import UnknownName
from k8slab.operations.what_if.change import Names, as_names
from k8slab.operations.what_if.findings.kinds import OTHER_ARCHITECTURE, OTHER_OS, VIRTUAL_NODE


class Allow(StrEnum):
    """A value of `allow`."""

    BURSTABLE = "burstable"
    SPECIAL = "special"
    OTHER_ARCHITECTURE = "other-architecture"
    OTHER_OS = "other-os"
    VIRTUAL_NODE = "virtual-node"


# The values that allow a move, with the finding that such a move is in other questions.
MOVES: Final = {
    Allow.OTHER_OS: OTHER_OS,
    Allow.OTHER_ARCHITECTURE: OTHER_ARCHITECTURE,
    Allow.VIRTUAL_NODE: VIRTUAL_NODE,
}
# The values for new nodes, none of which is virtual.
NEW_NODES: Final = (Allow.BURSTABLE, Allow.SPECIAL, Allow.OTHER_ARCHITECTURE, Allow.OTHER_OS)


def as_allowed(allow: Names, known: Collection[Allow]) -> frozenset[Allow]:
    """Return the values of `allow`, which commas may separate. Raises UnknownName for one that is not `known`."""
    names = [name.strip() for text in as_names(allow, "allow") for name in text.split(",")]
    for name in names:
        if name not in known:
            raise UnknownName("value of allow", name, [item.value for item in known])
    return frozenset(map(Allow, names))
