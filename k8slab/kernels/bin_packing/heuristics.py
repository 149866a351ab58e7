"""First fit, and the heuristics that fill one bin at a time.

The definitions follow Mommessin, Erlebach and Shakhlevich, "Classification and evaluation of the algorithms for vector
bin packing". `words` describes the packed arguments.
"""

from typing import Any, Final

import numpy as np
import numpy.typing as npt

from k8slab.kernels._numba.jit import inlined_kernel, kernel
from k8slab.kernels.arrays import Ints
from k8slab.kernels.bin_packing.words import fits

BLOCK: Final = 128


@kernel
def first_fit(sizes: Ints, guards: Ints, classes: Ints, free: Ints, starts: Ints, bins: Ints) -> None:
    """Put each class in `classes` into the first bin that has room. The state carries over between calls.

    sizes   : int64[C, W]  packed
    classes : int64[items]  the class of each item, in packing order
    free    : int64[W, B]  packed; B is a multiple of BLOCK, and at least one bin stays empty until the last item
    starts  : int64[C]  the bin of each class's latest item; earlier bins cannot have gained room since then
    bins    : int64[items]  output
    """
    for item in range(len(classes)):
        size = classes[item]
        chosen = starts[size]
        while not fits(free, chosen, sizes, size, guards):
            chosen += 1
            while chosen % BLOCK == 0 and not _block_may_fit(free, chosen, sizes, size, guards):
                chosen += BLOCK
        for word in range(len(guards)):
            free[word, chosen] -= sizes[size, word]
        starts[size] = bins[item] = chosen


@inlined_kernel
def _block_may_fit(free: Ints, start: int, sizes: Ints, item: int, guards: Ints) -> bool:
    """Test BLOCK bins in SIMD, on their first three words. Unsigned indices spare the check for negative ones."""
    first, count = np.uint64(start), 0
    size0, guard0 = sizes[item, 0], guards[0]
    if len(guards) == 1:
        for offset in range(BLOCK):
            count += (~(free[0, first + np.uint64(offset)] - size0) & guard0) == 0
        return count > 0
    last = np.uint64(min(2, len(guards) - 1))
    size1, guard1, size2, guard2 = sizes[item, 1], guards[1], sizes[item, last], guards[last]
    for offset in range(BLOCK):
        at = first + np.uint64(offset)
        missing = (~(free[0, at] - size0) & guard0) | (~(free[1, at] - size1) & guard1)
        count += (missing | (~(free[last, at] - size2) & guard2)) == 0
    return count > 0


@kernel
def fill_bins(
    sizes: Ints,
    empty: Ints,
    guards: Ints,
    shares: npt.NDArray[Any],
    full: npt.NDArray[Any],
    by_gap: bool,
    heads: Ints,
    following: Ints,
    bins: Ints,
    first_bin: int,
    budget: int,
) -> int:
    """Fill bins from `first_bin` on, until all items are packed or `budget` comparisons are spent. Return the next bin.

    Each step adds the item with the largest dot product with the free space or, with `by_gap`, the one at the
    smallest Euclidean distance from it. The earliest item wins a tie.

    sizes     : int64[C, W]  packed
    shares    : [C, dims]  the sizes on a common scale, on which the capacity is `full` ([dims])
    heads     : int64[C]  the next unpacked item of each class, or -1; updated
    following : int64[items]  the next item of the same class, or -1
    bins      : int64[items]  output
    """
    candidates = np.empty(len(heads), np.int64)
    free, room = np.empty((len(empty), 1), np.int64), full.copy()
    current = first_bin
    while budget > 0:
        count = 0
        for size in range(len(heads)):
            candidates[count] = size
            count += heads[size] >= 0
        if count == 0:
            break
        for word in range(len(empty)):
            free[word, 0] = empty[word]
        for dim in range(len(full)):
            room[dim] = full[dim]
        while count:
            budget -= count
            best = _best_candidate(candidates, count, shares, room, by_gap, heads)
            bins[heads[best]] = current
            heads[best] = following[heads[best]]
            for word in range(len(empty)):
                free[word, 0] -= sizes[best, word]
            for dim in range(len(full)):
                room[dim] -= shares[best, dim]
            before, count = count, 0
            for at in range(before):
                size = candidates[count] = candidates[at]
                count += (heads[size] >= 0) & fits(free, 0, sizes, size, guards)
        current += 1
    return current


@inlined_kernel
def _best_candidate(
    candidates: Ints, count: int, shares: npt.NDArray[Any], room: npt.NDArray[Any], by_gap: bool, heads: Ints
) -> int:
    best, best_score = -1, 0
    for at in range(count):
        size, score = candidates[at], 0
        for dim in range(len(room)):
            gap = room[dim] - shares[size, dim]
            score += -gap * gap if by_gap else shares[size, dim] * room[dim]
        if best < 0 or score > best_score or (score == best_score and heads[size] < heads[best]):
            best, best_score = size, score
    return best
