"""Parse and format the taints of a node, or the tolerations of a pod, as one table cell."""

import re
from functools import lru_cache
from typing import Final

from k8slab.domain.cluster.columns import Taints, Tolerations
from k8slab.domain.cluster.taints import EFFECTS, parse_taint, parse_toleration, taint_text, toleration_text

TAINTS_EXPECTED: Final = f"key=value:Effect, joined by commas, where an Effect is {', '.join(EFFECTS)}"
TOLERATIONS_EXPECTED: Final = (
    "key=value:Effect, key:Effect (any value) or * (any key), joined by commas. "
    "For tolerationSeconds, write key:NoExecute@60"
)
_SECONDS: Final = r"(?<=:NoExecute)@[0-9]+$"


def taints_text(taints: Taints) -> str:
    """Format taints in kubectl syntax, separated by commas."""
    return ",".join(map(taint_text, taints))


def tolerations_text(tolerations: Tolerations) -> str:
    """Format tolerations like taints. A missing "=" means any value, and "*" means any key."""
    return ",".join(map(toleration_text, tolerations))


def parse_taints(text: str) -> Taints:
    """Parse a cell of taints. Raises ValueError for a missing key or an unknown effect.

    >>> taints_text(parse_taints("dedicated=gpu:NoExecute, old"))
    'dedicated=gpu:NoExecute,old:NoSchedule'
    """
    return tuple(parse_taint(item) for item in _items(text))


@lru_cache(maxsize=1024)  # The workloads of a dump repeat few distinct tolerations.
def parse_tolerations(text: str) -> Tolerations:
    """Parse a cell of tolerations. Raises ValueError for a missing key or an unknown effect.

    >>> tolerations_text(parse_tolerations("gpu,team=ml:NoSchedule,*:NoExecute"))
    'gpu,team=ml:NoSchedule,*:NoExecute'
    """
    return tuple(parse_toleration(item) for item in _items(text, timed=True))


def _items(text: str, *, timed: bool = False) -> list[str]:
    """Split a cell at its commas, and check each part. With `timed`, a part may end in "@SECONDS"."""
    items = [item for item in map(str.strip, text.split(",")) if item]
    without_seconds = (re.sub(_SECONDS, "", item) for item in items) if timed else items
    for item in without_seconds:
        pair, _, effect = item.rpartition(":")
        # Cells may contain typos, so an unknown effect is an error here, although `parse_taint` and `parse_toleration`
        # would read it as part of the key or the value. A part that starts with ":" or "=" lacks its key.
        if (":" in item and (effect not in EFFECTS or ":" in pair)) or item[0] in ":=":
            raise ValueError(item)
    return items
