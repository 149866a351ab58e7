"""The order of consolidation candidates, and the rules for their replacements.

Follows single-node and multi-node consolidation in Karpenter's disruption package.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final, TypeVar

import numpy as np

from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.units import counted

T = TypeVar("T")
# The maximum number of nodes in one multi-node consolidation.
MOST_NODES: Final = 100
# Single-node spot-to-spot consolidation needs this many cheaper instance types, and launches from this many.
SPOT_TYPES: Final = 15
SPOT: Final = "spot"


def candidate_order(price: Floats, cost: Floats) -> Ints:
    """Return candidate indices, int64[N], by decreasing price / disruption cost. The sort is stable.

    >>> candidate_order(np.array([1.0, 3.0, 2.0]), np.array([1.0, 6.0, 1.0])).tolist()
    [2, 0, 1]
    """
    return np.argsort(-(price / cost), kind="stable")


def interleaved(pool: Ints) -> Ints:
    """Return candidate indices, int64[N], round-robin by pool: each pool's first candidate, then each second, etc.

    >>> interleaved(np.array([4, 4, 7, 4, 7])).tolist()
    [0, 2, 1, 4, 3]
    """
    return np.argsort(_turns(pool), kind="stable")


def within_budgets(pool: Ints, allowed: Mapping[int, int]) -> Mask:
    """Return a mask, bool[N], of the first `allowed[p]` candidates of each pool p.

    >>> within_budgets(np.array([0, 0, 1, 0]), {0: 2, 1: 0}).tolist()
    [True, True, False, False]
    """
    most = np.zeros(max(allowed, default=-1) + 1, dtype=np.int64)
    most[list(allowed)] = list(allowed.values())
    return np.asarray(_turns(pool) < most[pool])


def _turns(pool: Ints) -> Ints:
    """Return each candidate's position within its pool, int64[N]."""
    turn = np.empty(len(pool), dtype=np.int64)
    for number in range(pool.max(initial=-1) + 1):
        (mine,) = (pool == number).nonzero()
        turn[mine] = np.arange(len(mine))
    return turn


def largest_prefix(count: int, attempt: Callable[[int], T | None]) -> T | None:
    """Binary-search for the longest prefix of 2 to `count` candidates that succeeds, and return its result.

    `attempt` takes a prefix length and returns a result, or None on failure. As upstream, the search assumes that if a
    prefix succeeds, so do all shorter ones.

    >>> largest_prefix(9, lambda length: length if length <= 6 else None)
    6
    """
    best = None
    low, high = 2, count
    while low <= high:
        # As upstream, bisect on the index of the prefix's last candidate and not on its length.
        middle = (low - 1 + high - 1) // 2 + 1
        found = attempt(middle)
        if found is None:
            high = middle - 1
        else:
            best, low = found, middle + 1
    return best


def cheaper_options(options: Mask, price: Floats, kind: Ints, gone_kind: Ints, gone_price: Floats) -> Mask:
    """Return the launch options, bool[G], that are cheaper than the nodes that they replace.

    options       : bool[G]     options that can hold the pods
    price         : float64[G]  price of each option
    kind          : int64[G]    instance type of each option
    removed_kind  : int64[N]    instance type of each replaced node
    removed_price : float64[N]  price of each replaced node

    An option must be strictly cheaper than all replaced nodes together. If several nodes are replaced and an option
    has the type of one of them, options must be cheaper than the cheapest such node, because keeping it would suffice.
    """
    limit = float(gone_price.sum())
    if len(gone_kind) > 1:
        within = options & (price < limit)
        alike = np.isin(gone_kind, kind[within])
        limit = min([limit, *gone_price[alike].tolist()])
    return options & (price < limit)


def spot_options(options: Mask, price: Floats, spot: Mask, gone_spot: Mask, *, spot_to_spot: bool) -> tuple[Mask, str]:
    """Apply the spot-to-spot rules. Return the remaining options, bool[G], and a reason if none remain.

    options      : bool[G]  result of `cheaper_options`
    spot         : bool[G]  whether each option is spot capacity
    removed_spot : bool[N]  whether each replaced node is spot capacity
    spot_to_spot : the SpotToSpotConsolidation feature gate

    Spot may replace nodes that are all spot only if the gate is enabled. A single node also needs 15 cheaper spot
    options and launches from the cheapest 15, because always moving to the cheapest type leads to early interruptions.
    """
    if not gone_spot.all() or not (options & spot).any():
        return options, ""
    if not spot_to_spot:
        return options & False, "SpotToSpotConsolidation is off: spot isn't replaced where spot could come"
    left = options & spot
    if len(gone_spot) > 1:
        return left, ""
    count = int(left.sum())
    if count < SPOT_TYPES:
        return options & False, f"{counted(count, 'cheaper spot type')}; wanted {SPOT_TYPES} for a single spot node"
    ranked = np.flatnonzero(left)[np.argsort(price[left], kind="stable")][:SPOT_TYPES]
    found = np.zeros(len(options), dtype=np.bool_)
    found[ranked] = True
    return found, ""
