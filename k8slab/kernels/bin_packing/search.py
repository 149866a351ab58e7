"""A local search with item weights, which removes one bin at a time.

The items of the least-filled bin go to a pool. Each iteration puts one pool item into a bin in exchange for up to two
packed items, choosing the exchange that lowers the pool's weight most. Items that stay in the pool gain weight, and an
item that was just packed is tabu for a few iterations. An empty pool is a solution with one bin less.

An *exchange* is a set of up to two items of one bin, with the room that their removal leaves. Each bin has a fixed
number of exchanges in one table. Only pool items change weight, so an iteration rewrites the exchanges of one bin, and
the search for the best one is a SIMD scan.
"""

from typing import Final, NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.kernels._numba.jit import inlined_kernel, no_refcount_kernel
from k8slab.kernels.arrays import Ints
from k8slab.kernels.bin_packing.words import fits
from k8slab.kernels.choice import mix

BLOCK: Final = 32
UNUSED: Final = 2**62  # the cost of a table entry that holds no exchange
BINS, POOL_SIZE, ITERATION = range(3)  # the entries of `SearchState.counters`
BIN_VOLUME: Final = 2**16  # an item's initial weight is its volume
_WEIGHT_STEP: Final = 100
_TABU_ITERATIONS: Final = 5  # at least this many, and fewer than three times as many
_MAX_TRIED: Final = 8  # pool items per iteration
_MAX_SCANNED: Final = 2**14  # exchanges per item and iteration


class SearchState(NamedTuple):
    """The arrays of a search over N items in at most B bins. E is B * stride, rounded up to a multiple of BLOCK.

    Row N of the item arrays stands for "no item". It has no size and no weight.
    """

    sizes: Ints  # [N + 1, W], packed
    empty: Ints  # [W]
    guards: Ints  # [W]
    volumes: Ints  # [N + 1]  the item's mean share of the capacity, times BIN_VOLUME
    weights: Ints  # [N + 1]
    tabu_until: Ints  # [N + 1]  the iteration from which the item may leave its bin
    following: Ints  # [N]  the next item of the same bin, or -1
    heads: Ints  # [B]  the first item of each bin, or -1
    loads: Ints  # [B]  the volume of each bin's items
    pool: Ints  # [N]
    members: Ints  # [N]  scratch space
    stride: int  # exchanges per bin
    room: Ints  # [W, E], packed
    costs: Ints  # [E]  the weight of the exchange's items
    leaving: Ints  # [E, 2]  the exchange's items
    counters: Ints
    rng: npt.NDArray[np.uint64]  # [1]
    best: Ints  # [N]  the bin of each item in the best solution


@no_refcount_kernel
def start_search(state: SearchState) -> None:
    """Load the solution in `state.best`. The bins must be empty."""
    for item in range(len(state.best)):
        _insert(state, item, state.best[item])
    for index in range(state.counters[BINS]):
        _list_exchanges(state, index)


@no_refcount_kernel
def search(state: SearchState, iterations: int, target: int) -> int:
    """Continue for some iterations, or until there are `target` bins. Return the number of bins in `state.best`."""
    counters = state.counters
    for _ in range(iterations):
        if counters[POOL_SIZE] == 0:
            if counters[BINS] <= target:
                break
            _remove_lightest_bin(state)
        counters[ITERATION] += 1
        _exchange(state)
        for at in range(counters[POOL_SIZE]):
            state.weights[state.pool[at]] += _WEIGHT_STEP
        if counters[POOL_SIZE] == 0:
            _record(state)
    return int(counters[BINS] + (counters[POOL_SIZE] > 0))


@inlined_kernel
def _below(state: SearchState, limit: int) -> int:
    """Return a random integer in [0, limit), by SplitMix64."""
    state.rng[0] += np.uint64(0x9E3779B97F4A7C15)
    return int(np.int64(mix(state.rng[0]) >> np.uint64(33)) * limit >> 31)


@inlined_kernel
def _exchange(state: SearchState) -> None:
    """Make the best exchange for a few random pool items, if there is one that is not tabu."""
    pooled = state.counters[POOL_SIZE]
    best_gain, position, entry = -UNUSED // 2, -1, -1
    offset = _below(state, pooled)
    for step in range(min(pooled, _MAX_TRIED)):
        at = (offset + step) % pooled
        weight = state.weights[state.pool[at]]
        found = _cheapest_exchange(state, state.pool[at], weight - best_gain)
        if found >= 0:
            best_gain, position, entry = weight - state.costs[found], at, found
    if entry < 0:
        return
    item, index = state.pool[position], entry // state.stride
    state.counters[POOL_SIZE] -= 1
    state.pool[position] = state.pool[pooled - 1]
    for side in range(2):
        if state.leaving[entry, side] < len(state.best):
            _move_to_pool(state, state.leaving[entry, side], index)
    _insert(state, item, index)
    state.tabu_until[item] = state.counters[ITERATION] + _TABU_ITERATIONS + _below(state, 2 * _TABU_ITERATIONS)
    _list_exchanges(state, index)


@inlined_kernel
def _cheapest_exchange(state: SearchState, item: int, limit: int) -> int:
    """Return the cheapest exchange that makes room for an item, costs less than `limit` and is not tabu, or -1."""
    room, costs, now = state.room, state.costs, state.counters[ITERATION]
    last = np.uint64(len(state.guards) - 1)
    size0, guard0, size1, guard1 = state.sizes[item, 0], state.guards[0], state.sizes[item, last], state.guards[last]
    blocks = (state.counters[BINS] * state.stride + BLOCK - 1) // BLOCK
    block, best = _below(state, blocks), -1
    for _ in range(min(blocks, _MAX_SCANNED // BLOCK)):
        block = block + 1 if block + 1 < blocks else 0
        # Each block is first filtered on two words. Unsigned indices spare the check for negative ones.
        cheapest = UNUSED
        for offset in range(BLOCK):
            at = np.uint64(block * BLOCK) + np.uint64(offset)
            missing = (~(room[0, at] - size0) & guard0) | (~(room[last, at] - size1) & guard1)
            cheapest = min(cheapest, costs[at] | (UNUSED * (missing != 0)))
        if cheapest >= limit:
            continue
        for entry in range(block * BLOCK, (block + 1) * BLOCK):
            if costs[entry] < limit and fits(room, entry, state.sizes, item, state.guards):
                first, second = state.leaving[entry, 0], state.leaving[entry, 1]
                if max(state.tabu_until[first], state.tabu_until[second]) <= now:
                    best, limit = entry, costs[entry]
    return best


@no_refcount_kernel
def _list_exchanges(state: SearchState, index: int) -> None:
    """Rewrite a bin's exchanges: no item, each item and each pair. If they are too many, take a random sample."""
    members, none = state.members, len(state.best)
    count, item = 0, state.heads[index]
    while item >= 0:
        members[count] = item
        count, item = count + 1, state.following[item]
    base = index * state.stride
    for word in range(len(state.empty)):
        free = state.empty[word]
        for at in range(count):
            free -= state.sizes[members[at], word]
        state.room[word, base] = free
    _write_exchange(state, base, base, none, none)
    entry, end = base + 1, base + state.stride
    if count * (count + 1) // 2 < state.stride:
        for first in range(count):
            for second in range(first + 1):
                _write_exchange(state, base, entry, members[first], members[second] if second < first else none)
                entry += 1
        for unused in range(entry, end):
            state.costs[unused] = UNUSED
        return
    first, singles = _below(state, count), min(count, state.stride * 2 // 3)
    for step in range(state.stride - 1):
        first = first + 1 if first + 1 < count else 0
        other = none if step < singles else members[(first + 1 + _below(state, count - 1)) % count]
        _write_exchange(state, base, entry + step, members[first], other)


@inlined_kernel
def _write_exchange(state: SearchState, base: int, entry: int, first: int, second: int) -> None:
    for word in range(len(state.empty)):
        state.room[word, entry] = state.room[word, base] + state.sizes[first, word] + state.sizes[second, word]
    state.costs[entry] = state.weights[first] + state.weights[second]
    state.leaving[entry, 0], state.leaving[entry, 1] = first, second


@inlined_kernel
def _insert(state: SearchState, item: int, index: int) -> None:
    state.following[item], state.heads[index] = state.heads[index], item
    state.loads[index] += state.volumes[item]


@inlined_kernel
def _move_to_pool(state: SearchState, item: int, index: int) -> None:
    previous = state.heads[index]
    if previous == item:
        state.heads[index] = state.following[item]
    else:
        while state.following[previous] != item:
            previous = state.following[previous]
        state.following[previous] = state.following[item]
    state.loads[index] -= state.volumes[item]
    state.pool[state.counters[POOL_SIZE]] = item
    state.counters[POOL_SIZE] += 1


@no_refcount_kernel
def _remove_lightest_bin(state: SearchState) -> None:
    """Move the items of the least-filled bin to the pool, and give its number to the last bin."""
    last = lightest = state.counters[BINS] - 1
    for index in range(last):
        if state.loads[index] < state.loads[lightest]:
            lightest = index
    while state.heads[lightest] >= 0:
        _move_to_pool(state, state.heads[lightest], lightest)
    state.heads[lightest], state.loads[lightest] = state.heads[last], state.loads[last]
    state.counters[BINS] = last
    _list_exchanges(state, lightest)
    for entry in range(last * state.stride, (last + 1) * state.stride):
        state.costs[entry] = UNUSED


@no_refcount_kernel
def _record(state: SearchState) -> None:
    for index in range(state.counters[BINS]):
        item = state.heads[index]
        while item >= 0:
            state.best[item] = index
            item = state.following[item]
