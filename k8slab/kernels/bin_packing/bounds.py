"""Searches over sets of items, for the lower bounds. `words` describes the packed arguments."""

from typing import Final

import numpy as np

from k8slab.kernels._numba.jit import kernel
from k8slab.kernels.arrays import Floats, Ints, Mask
from k8slab.kernels.bin_packing.words import fits

MAX_PATTERN_ITEMS: Final = 128


@kernel
def select_without_triples(sizes: Ints, empty: Ints, guards: Ints, chosen: Mask) -> None:
    """Choose items greedily, in order, such that no three of them fit into one bin.

    sizes  : int64[N + 1, W]  packed; the last row is at most every item in every dimension
    chosen : bool[N]  output; initially False
    """
    count = len(chosen)
    # The free space next to each chosen pair, if a third item might fit there.
    free, pairs = np.empty((len(empty), count * count // 2 + 1), np.int64), 0
    for item in range(count):
        pair = 0
        while pair < pairs and not fits(free, pair, sizes, item, guards):
            pair += 1
        if pair < pairs:
            continue
        for other in range(item):
            for word in range(len(empty)):
                free[word, pairs] = empty[word] - sizes[item, word]
            if chosen[other] and fits(free, pairs, sizes, other, guards):
                for word in range(len(empty)):
                    free[word, pairs] -= sizes[other, word]
                pairs += fits(free, pairs, sizes, count, guards)
        chosen[item] = True


@kernel
def best_patterns(
    sizes: Ints,
    empty: Ints,
    guards: Ints,
    counts: Ints,
    values: Floats,
    volumes: Floats,
    patterns: Ints,
    totals: Floats,
    budget: int,
) -> int:
    """For each class, find the most valuable content of a bin with that class and later ones, by branch and bound.

    Return the remaining budget of comparisons. If it is negative, the search is incomplete.

    sizes    : int64[C, W]  packed, by decreasing value per volume
    counts   : int64[C]  the available items of each class
    volumes  : float64[C]  positive; those of a bin's items add up to at most 1
    patterns : int64[C, C]  output: the number of items of each class; unchanged unless the value exceeds `totals`
    totals   : float64[C]  the value to exceed; updated
    """
    classes, levels = len(counts), MAX_PATTERN_ITEMS + 2
    # At each depth: the classes that still fit, how many there are, and which one is being tried.
    candidates = np.empty((levels, classes), np.int64)
    lengths, cursor = np.zeros(levels, np.int64), np.zeros(levels, np.int64)
    free, value, room = np.empty((len(empty), levels), np.int64), np.zeros(levels), np.ones(levels)
    taken = np.zeros(classes, np.int64)
    for size in range(classes):
        candidates[0, size] = size
    for word in range(len(empty)):
        free[word, 0] = empty[word]
    lengths[0], depth = classes, 0
    while cursor[0] < classes:
        root, size = cursor[0], candidates[depth, min(cursor[depth], classes - 1)]
        exhausted = cursor[depth] >= lengths[depth]
        if depth and (exhausted or value[depth] + room[depth] * values[size] / volumes[size] <= totals[root]):
            depth -= 1
            taken[candidates[depth, cursor[depth]]] -= 1
            cursor[depth] += 1
            continue
        budget -= lengths[depth] - cursor[depth]
        if budget < 0 or depth > MAX_PATTERN_ITEMS:
            return -1
        taken[size] += 1
        depth += 1
        value[depth], room[depth] = value[depth - 1] + values[size], room[depth - 1] - volumes[size]
        for word in range(len(empty)):
            free[word, depth] = free[word, depth - 1] - sizes[size, word]
        if value[depth] > totals[root]:
            totals[root] = value[depth]
            for other in range(classes):
                patterns[root, other] = taken[other]
        length = 0
        for at in range(cursor[depth - 1] + (taken[size] == counts[size]), lengths[depth - 1]):
            other = candidates[depth, length] = candidates[depth - 1, at]
            length += fits(free, depth, sizes, other, guards)
        lengths[depth], cursor[depth] = length, 0
    return budget
