"""The lower bound of the linear program over bin contents (Gilmore and Gomory, 1961), by column generation.

For any item values, the total value divided by that of the most valuable bin is a lower bound (Farley, 1990). The LP
only proposes the values, and an exact search finds that bin. The bound therefore holds whenever the effort limits end
the process, and it does not depend on the solver's tolerances. The limits count steps, so the result is repeatable.
"""

import math
from typing import Final

import numpy as np
from scipy.optimize import linprog
from scipy.sparse import csr_matrix, vstack

from k8slab.domain.arrays import Floats, Ints
from k8slab.kernels.bin_packing.bounds import best_patterns
from k8slab.policies.bin_packing.heuristics import run_heuristic
from k8slab.policies.bin_packing.instance import Instance

_MAX_CLASSES: Final = 600
_MAX_ITEMS: Final = 10**6
_MAX_ROUNDS: Final = 40
_MAX_COMPARISONS: Final = 10**8
_MAX_LP_ENTRIES: Final = 15 * 10**5  # classes times patterns, summed over the rounds
_SMOOTHING: Final = 0.6  # the weight of the best values so far in the next ones
_FLOOR: Final = 0.98  # bins of lower value are of no use to the LP
_TOLERANCE: Final = 1e-9


def lp_bound(instance: Instance, known: int) -> int:
    """Return the bound, or 0 for an instance that is too large. Stop early once it cannot exceed `known`."""
    if len(instance.sizes) > _MAX_CLASSES or len(instance) > _MAX_ITEMS:
        return 0
    counts, patterns = instance.counts, _initial_patterns(instance)
    volumes = instance.shares.mean(axis=1)
    best_values = instance.shares[:, np.argmax(counts @ instance.shares)]
    best, comparisons, entries, smoothing = float(counts @ best_values), _MAX_COMPARISONS, 0, _SMOOTHING
    for _ in range(_MAX_ROUNDS):
        entries += math.prod(patterns.shape)
        solved = linprog(np.ones(patterns.shape[0]), A_ub=-patterns.T, b_ub=-counts, method="highs")
        if solved.status != 0 or _round_up(solved.fun) <= max(known, _round_up(best)):
            break
        duals = np.maximum(-solved.ineqlin.marginals, 0) * (volumes > 0)
        values = smoothing * best_values + (1 - smoothing) * duals
        found, most, comparisons = _price(instance, values, volumes, comparisons)
        if comparisons < 0:
            break
        if counts @ values / most > best:
            best, best_values = float(counts @ values / most), values / most
        useful = found[found @ duals > 1 + 1e-7]
        if entries > _MAX_LP_ENTRIES or not (len(useful) or smoothing):
            break
        smoothing = _SMOOTHING if len(useful) else 0
        cheapest = np.argsort(1 - patterns @ duals - (solved.x > 0), kind="stable")[: 4 * len(counts)]
        patterns = vstack([patterns[np.sort(cheapest)], csr_matrix(useful)], format="csr")
    return _round_up(best)


def _round_up(bins: float) -> int:
    return math.ceil(bins * (1 - _TOLERANCE))


def _initial_patterns(instance: Instance) -> csr_matrix:
    """Return the distinct bins of some heuristics, as counts of each class."""
    found = []
    for name in ("ffd-l2", "dot", "l2-gap"):
        bins = run_heuristic(instance, name)
        contents = csr_matrix((np.ones(len(instance), dtype=np.int64), (bins, instance.classes)))
        # Equal sums of random keys identify equal bins. A collision would only lose a pattern.
        keys = contents @ np.random.default_rng(0).integers(2**40, size=len(instance.sizes))
        found.append(contents[np.unique(keys, return_index=True)[1]])
    return vstack(found, format="csr")


def _price(instance: Instance, values: Floats, volumes: Floats, comparisons: int) -> tuple[Ints, float, int]:
    """Return valuable bins, an upper bound on the value of any bin, and the comparisons left."""
    valued = np.flatnonzero(values > 0)
    order = valued[np.argsort(-values[valued] / volumes[valued], kind="stable")]
    sizes, empty, guards = instance.words
    found, totals = np.zeros((len(order), len(order)), dtype=np.int64), np.full(len(order), _FLOOR)
    left = best_patterns(
        sizes[order], empty, guards, instance.counts[order], values[order], volumes[order], found, totals, comparisons
    )
    patterns = np.zeros((len(order), len(values)), dtype=np.int64)
    patterns[:, order] = found
    return patterns, float(totals.max(initial=_FLOOR)), left
