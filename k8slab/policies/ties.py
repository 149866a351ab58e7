"""Tie-breaking among nodes with equal scores."""

from typing import Literal

import numpy as np

from k8slab.domain.arrays import Floats, Mask
from k8slab.errors import UnknownName

Ties = Literal["lowest", "random"]
TIES = ("lowest", "random")
_WORD = 2**64


def _mix(x: int) -> int:
    x = ((x ^ (x >> 30)) * 0xBF58476D1CE4E5B9) % _WORD
    x = ((x ^ (x >> 27)) * 0x94D049BB133111EB) % _WORD
    return x ^ (x >> 31)


def draw01(seed: int, pod_row: int) -> float:
    """Return a number in [0, 1) that depends only on the seed and the pod, equal to the kernels' `draw01`.

    >>> draw01(0, 0) == draw01(0, 0) != draw01(0, 1)
    True
    """
    golden = 0x9E3779B97F4A7C15
    return float(_mix((_mix((seed + golden) % _WORD) + golden * (pod_row + 1)) % _WORD) >> 11) * 2.0**-53


def best_node(total: Floats, feasible: Mask, seed: int, pod_row: int, ties: Ties) -> int:
    """Return the feasible node with the highest total score, or -1 if none is feasible."""
    if not feasible.any():
        return -1
    best = np.flatnonzero(feasible & (total == total[feasible].max()))
    return int(best[int(draw01(seed, pod_row) * len(best)) if ties == "random" else 0])


def check_ties(ties: str) -> Ties:
    """Return the name of a tie-breaking rule. Raises UnknownName for any other value."""
    if ties not in TIES:
        raise UnknownName("tie rule", ties, TIES)
    return "random" if ties == "random" else "lowest"
