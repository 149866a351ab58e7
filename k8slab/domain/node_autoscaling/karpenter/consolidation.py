"""The order of consolidation candidates, and the rules for their replacements.

Follows single-node and multi-node consolidation in Karpenter's disruption package.
"""

from collections.abc import Callable, Mapping
from typing import Final

import numpy as np

from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.domain.cluster.columns import NEVER
from k8slab.units import counted

# The maximum number of nodes in one multi-node consolidation.
MAX_CONSOLIDATION_NODES: Final = 100
# Single-node spot-to-spot consolidation needs this many cheaper instance types, and launches from this many.
MIN_SPOT_TYPES: Final = 15
SPOT: Final = "spot"


def order_by_cost(cost: Floats, age_ns: Ints, expire_after_ns: Ints) -> Ints:
    """Return candidate indices, int64[N], by increasing disruption cost. The sort is stable.

    cost            : float64[N]  the eviction cost of all pods of each node
    expire_after_ns : int64[N]    the age at which each node expires, or NEVER

    The cost of a node that expires falls to 0 over its lifetime.

    >>> order_by_cost(np.array([2.0, 1.0, 3.0]), np.array([0, 0, 9]), np.array([10, 10, 10])).tolist()
    [2, 1, 0]
    """
    lifetime_left = np.where(expire_after_ns == NEVER, 1.0, np.maximum(1 - age_ns / expire_after_ns, 0.0))
    return (cost * lifetime_left).argsort(kind="stable")


def order_by_price(price: Floats, cost: Floats) -> Ints:
    """Return candidate indices, int64[N], by decreasing price / disruption cost. The sort is stable.

    >>> order_by_price(np.array([1.0, 3.0, 2.0]), np.array([1.0, 6.0, 1.0])).tolist()
    [2, 0, 1]
    """
    return (-(price / cost)).argsort(kind="stable")


def interleave_pools(pool: Ints) -> Ints:
    """Return candidate indices, int64[N], round-robin by pool: each pool's first candidate, then each second, etc.

    >>> interleave_pools(np.array([4, 4, 7, 4, 7])).tolist()
    [0, 2, 1, 4, 3]
    """
    return _rank_in_pool(pool).argsort(kind="stable")


def within_budgets(pool: Ints, allowed: Mapping[int, int]) -> Mask:
    """Return a mask, bool[N], of the first `allowed[p]` candidates of each pool p.

    >>> within_budgets(np.array([0, 0, 1, 0]), {0: 2, 1: 0}).tolist()
    [True, True, False, False]
    """
    # The limit of each pool, indexed by the pool's number.
    limits = np.array([allowed.get(number, 0) for number in range(max(allowed, default=-1) + 1)], dtype=np.int64)
    return np.asarray(_rank_in_pool(pool) < limits[pool])


def _rank_in_pool(pool: Ints) -> Ints:
    """Return each candidate's position within its pool, int64[N]."""
    rank = np.arange(len(pool))
    if not np.count_nonzero(pool):  # most clusters have one pool
        return rank
    for number in range(pool.max() + 1):
        (members,) = (pool == number).nonzero()
        rank[members] = np.arange(len(members))
    return rank


def largest_prefix[T](count: int, attempt: Callable[[int], T | None]) -> T | None:
    """Binary-search for the longest prefix of 2 to `count` candidates that succeeds, and return its result.

    `attempt` takes a prefix length and returns a result, or None on failure. As upstream, the search assumes that if a
    prefix succeeds, so do all shorter ones.

    >>> largest_prefix(9, lambda length: length if length <= 6 else None)
    6
    """
    best = None
    low = 2
    high = count
    while low <= high:
        # As upstream, bisect on the index of the prefix's last candidate and not on its length.
        middle = (low - 1 + high - 1) // 2 + 1
        result = attempt(middle)
        if result is None:
            high = middle - 1
        else:
            best = result
            low = middle + 1
    return best


def cheaper_options(options: Mask, price: Floats, kind: Ints, removed_kind: Ints, removed_price: Floats) -> Mask:
    """Return the launch options, bool[G], that are cheaper than the nodes that they replace.

    options       : bool[G]     options that can hold the pods
    price         : float64[G]  price of each option
    kind          : int64[G]    instance type of each option
    removed_kind  : int64[N]    instance type of each replaced node
    removed_price : float64[N]  price of each replaced node

    An option must be strictly cheaper than all replaced nodes together. If several nodes are replaced and an option
    has the type of one of them, options must be cheaper than the cheapest such node, because keeping it would suffice.
    """
    limit = float(removed_price.sum())
    if len(removed_kind) > 1:
        cheaper = options & (price < limit)
        same_type = np.isin(removed_kind, kind[cheaper])
        limit = min([limit, *removed_price[same_type].tolist()])
    return options & (price < limit)


def spot_options(
    options: Mask, price: Floats, spot: Mask, removed_spot: Mask, *, spot_to_spot: bool, kind: Ints | None = None
) -> tuple[Mask, str]:
    """Apply the spot-to-spot rules. Return the remaining options, bool[G], and a reason if none remain.

    options      : bool[G]  result of `cheaper_options`
    spot         : bool[G]  whether each option is spot capacity
    removed_spot : bool[N]  whether each replaced node is spot capacity
    spot_to_spot : the SpotToSpotConsolidation feature gate
    kind         : int64[G] instance type of each option. By default, each is a type of its own

    Spot may replace nodes that are all spot only if the gate is enabled. A single node also needs 15 cheaper spot
    types and launches from the cheapest 15, because always moving to the cheapest type leads to early interruptions.
    """
    if not removed_spot.all() or not (options & spot).any():
        return options, ""
    if not spot_to_spot:
        return options & False, "SpotToSpotConsolidation is disabled: a spot node is not replaced with a spot node"
    spot_only = options & spot
    if len(removed_spot) > 1:
        return spot_only, ""
    kind = np.arange(len(options)) if kind is None else kind
    # The distinct instance types of the spot options, cheapest first.
    cheapest_first = np.argsort(price[spot_only], kind="stable")
    spot_kinds = kind[spot_only]
    by_price = list(dict.fromkeys(spot_kinds[cheapest_first].tolist()))
    count = len(by_price)
    if count < MIN_SPOT_TYPES:
        return (
            options & False,
            f"{counted(count, 'cheaper spot type')}; replacing a single spot node requires {MIN_SPOT_TYPES}",
        )
    return spot_only & np.isin(kind, by_price[:MIN_SPOT_TYPES]), ""
