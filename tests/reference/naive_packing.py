"""Bin packing by its definitions, in exact fractions, and optima by exhaustive search."""

from fractions import Fraction
from functools import cache
from itertools import product

import numpy as np

KEYS = {"ff": lambda size: 0, "ffd-l1": sum, "ffd-l2": lambda size: sum(x * x for x in size), "ffd-linf": max}
SCORES = {
    "dot": lambda size, room: sum(s * r for s, r in zip(size, room, strict=True)),
    "l2-gap": lambda size, room: -sum((r - s) ** 2 for s, r in zip(size, room, strict=True)),
}


def _fits(size, room):
    return all(s <= r for s, r in zip(size, room, strict=True))


def heuristic(sizes, capacity, name):
    """Return the bin of each item."""
    shares = [[Fraction(int(s), int(c)) for s, c in zip(size, capacity, strict=True)] for size in sizes]
    waiting = sorted(range(len(shares)), key=lambda item: -KEYS.get(name, KEYS["ff"])(shares[item]))
    bins, current = [0] * len(shares), 0
    while waiting:
        # First fit also fills one bin at a time: each bin takes the first waiting items that fit.
        room = [1] * len(capacity)
        while fitting := [item for item in waiting if _fits(shares[item], room)]:
            scores = [SCORES[name](shares[item], room) if name in SCORES else 0 for item in fitting]
            item = fitting[scores.index(max(scores))]
            waiting.remove(item)
            bins[item] = current
            room = [r - s for s, r in zip(shares[item], room, strict=True)]
        current += 1
    return bins


def fewest_bins(sizes, capacity):
    """Return the optimum, by dynamic programming over the subsets of the items."""
    members = (np.arange(2 ** len(sizes))[:, None] >> np.arange(len(sizes))) & 1
    feasible = np.flatnonzero((members @ sizes <= capacity).all(axis=1)).tolist()

    @cache
    def solve(left):
        lowest = left & -left
        return left and 1 + min(solve(left ^ subset) for subset in feasible if subset & lowest and not subset & ~left)

    return solve(2 ** len(sizes) - 1)


def all_placements(requests, free):
    """Return every assignment of pods to nodes (-1 for none) that respects the free capacity, one per row."""
    rows = np.array(list(product(range(-1, len(free)), repeat=len(requests))))
    fitting = [((rows == node) @ requests <= room).all(axis=1) for node, room in enumerate(free)]
    return rows[np.all(fitting, axis=0)]
