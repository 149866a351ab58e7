"""Branch-and-bound search for the best node, for pods with arbitrary requests.

Nodes are stored in blocks of 64. The nodes of a block belong to one group (equal for static filters and scores) and
have similar utilization. Each block keeps bounds on its nodes' utilization, which give an upper bound on their score
for any request. A lookup computes the bound of every block, and scores only the blocks that could contain the best
node: typically a few dozen out of thousands.

Bounds only widen between rebuilds. A node that changes moves to an overflow block, and all blocks are rebuilt when the
overflow blocks are full.

The scores are those of `fused_score`, or else the general ones that `block_ranges` bounds. Exactly one of the arguments
`fused` and `ranges` is None, so that Numba compiles only the other's branches.

S slots, B blocks, G groups.
"""

from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.kernels._numba.jit import kernel, no_refcount_kernel
from k8slab.kernels.arrays import Floats, Ints
from k8slab.kernels.scheduling.block_ranges import FREE, SLACK, Ranges, sum_scores, widen_ranges
from k8slab.kernels.scheduling.encoded_scores import is_fixed_point_exact, score_slots, store_slot
from k8slab.kernels.scheduling.fused_score import FusedScorer
from k8slab.kernels.scheduling.lanes import LANES, count_equal
from k8slab.kernels.scheduling.scores import copy_plus

SIZE = 64
# Resolution of the counting sort by utilization.
_BINS = 1024
_RISEN, _FALLEN = 0, 1


class Blocks(NamedTuple):
    """Nodes stored in blocks, with the bounds of each block.

    By slot:

    allocatable, requested : float64[R, S]
    inverse   : float64[2, S]  1 / allocatable of the two scored resources; 0 if the node has none
    node      : int32[S]       -1 for an empty slot
    slot_free, scale : float64[2, S], and bias_diff : int32[1, S]  see `score_slots`

    By block:

    fixed_point_exact        : bool[B]        whether fixed-point scoring is exact for all of its nodes
    max_free                 : float64[R, B]  the largest free amount on any of its nodes
    min_inverse, max_inverse : float64[2, B]  the range of 1 / allocatable
    share                    : float64[2, B]  each resource's share of the allocation mean
    half                     : float64[B]     1/2, or 0 if a resource is missing and there can be no imbalance
    min_mean, max_mean       : float64[B]     the range of the mean requested fraction
    min_tilt, max_tilt       : float64[B]     the range of the first fraction minus the second
    lowest_row               : int32[B]       the lowest node row that was ever in the block
    kind, bonus              : int32[B], float64[B]  see `tree.LeafInputs`

    Other:

    slot, group : int32[N]      of each node
    next_slot   : int64[2, G]   each group's next overflow slot for nodes whose usage rose, or fell; -1 for none
    counters    : int64[3]      blocks in use, blocks filled by the last rebuild, and the current tie stamp
    bound       : int32[B]      scratch
    encoded     : int32[1, 64]  scratch
    tie_stamps  : uint8[1, .]   scratch: each node's latest stamp, padded to a multiple of 64
    axes        : float64[D, 2, R]  the keys that order nodes, as weights of the requested fractions and free amounts
    ranges      : the bounds of the general scores; None with the fused scorer
    """

    allocatable: Floats
    requested: Floats
    inverse: Floats
    node: npt.NDArray[np.int32]
    slot: npt.NDArray[np.int32]
    slot_free: Floats
    scale: Floats
    bias_diff: npt.NDArray[np.int32]
    fixed_point_exact: npt.NDArray[np.bool_]
    max_free: Floats
    min_inverse: Floats
    max_inverse: Floats
    share: Floats
    half: Floats
    min_mean: Floats
    max_mean: Floats
    min_tilt: Floats
    max_tilt: Floats
    lowest_row: npt.NDArray[np.int32]
    kind: npt.NDArray[np.int32]
    bonus: Floats
    group: npt.NDArray[np.int32]
    next_slot: Ints
    counters: Ints
    bound: npt.NDArray[np.int32]
    encoded: npt.NDArray[np.int32]
    tie_stamps: npt.NDArray[np.uint8]
    axes: Floats
    ranges: Ranges | None


# -- Lookup ------------------------------------------------------------------------


@no_refcount_kernel
def _bound_blocks(blocks: Blocks, request: Floats, c: int, fused: FusedScorer | None, ranges: Ranges | None) -> None:
    """Fill `blocks.bound` with an upper bound on each block's encoded scores; 0 if the pod fits none of it."""
    count, bound = blocks.counters[0], blocks.bound
    if fused is not None:
        _bound_fused(blocks, request, c, fused)
    if ranges is not None:
        for r in range(request.shape[0]):
            ranges.amounts[0, r][:] = request[r, c]
        sum_scores(ranges, ranges.extremes, ranges.packs, count, True)
        total = ranges.scores[0]
        for b in range(count):
            bound[b] = np.int32(total[b] + blocks.bonus[b]) + 1
    for r in range(request.shape[0]):
        amount, free = request[r, c], blocks.max_free[r]
        if amount > 0.0:
            for b in range(count):
                bound[b] = bound[b] if amount <= free[b] else 0


@no_refcount_kernel
def _bound_fused(blocks: Blocks, request: Floats, c: int, fused: FusedScorer) -> None:
    """Fill `blocks.bound` for the fused scorer, ignoring the fit.

    If the pod fits, a requested fraction f becomes f + request / allocatable. The mean fraction and the imbalance of
    all nodes of one size therefore shift by the same amount as the block's bounds. Flooring each resource's score can
    only lower the result.
    """
    count, bound = blocks.counters[0], blocks.bound
    request0, request1 = request[fused.first, c], request[fused.second, c]
    share0, share1 = blocks.share[0], blocks.share[1]
    max_inverse0, max_inverse1 = blocks.max_inverse[0], blocks.max_inverse[1]
    min_inverse0, min_inverse1 = blocks.min_inverse[0], blocks.min_inverse[1]
    min_mean, max_mean = blocks.min_mean, blocks.max_mean
    min_tilt, max_tilt, half = blocks.min_tilt, blocks.max_tilt, blocks.half
    bonus, allocation_weight = blocks.bonus, fused.weight[0]
    balance_weight = fused.weight[3] if request0 + request1 > 0.0 else 0.0
    sign = 1.0 if fused.least_allocated else 0.0
    for b in range(count):
        empty = 1.0 - min_mean[b] - share0[b] * request0 * min_inverse0[b] - share1[b] * request1 * min_inverse1[b]
        full = max_mean[b] + share0[b] * request0 * max_inverse0[b] + share1[b] * request1 * max_inverse1[b]
        allocation = np.floor(100.0 * (sign * empty + (1.0 - sign) * full) + SLACK)
        allocation = allocation if allocation < 100.0 else 100.0
        allocation = allocation if allocation > 0.0 else 0.0
        over = min_tilt[b] + request0 * min_inverse0[b] - request1 * max_inverse1[b]
        under = request1 * min_inverse1[b] - request0 * max_inverse0[b] - max_tilt[b]
        imbalance = over if over > under else under
        imbalance = imbalance if imbalance > 0.0 else 0.0
        balance = np.floor((1.0 - imbalance * half[b]) * 100.0 + SLACK)
        balance = balance if balance > 0.0 else 0.0
        bound[b] = np.int32(allocation_weight * allocation + balance_weight * balance + bonus[b]) + 1


@no_refcount_kernel
def _score_block(blocks, b, request, c, fused, ranges, mean_factor):
    """Fill `blocks.encoded` with the encoded score of each slot of block `b`."""
    if ranges is not None:
        _score_general(blocks, b, ranges)
    is_exact = blocks.fixed_point_exact[b]
    if fused is not None and (not is_exact or _score_fixed_point(blocks, b, request, c, fused, mean_factor)):
        _score_exactly(blocks, b, request, c, fused)


@no_refcount_kernel
def _score_general(blocks: Blocks, b: int, ranges: Ranges) -> None:
    """Score a block for the request that `_bound_blocks` has left in `ranges.amounts[0]`."""
    encoded, bonus, node = blocks.encoded[0], blocks.bonus[b], blocks.node[b * SIZE :]
    request, used, capacity = ranges.amounts[0], ranges.amounts[1], ranges.amounts[2]
    total, misses = ranges.scores[0], ranges.scores[2]
    slots = encoded.shape[0]
    for i in range(slots):
        misses[i] = 1.0 if node[i] < 0 else 0.0
    fitting = slots
    for r in range(request.shape[0]):
        amount, allocatable, held = request[r, 0], blocks.allocatable[r][b * SIZE :], blocks.requested[r][b * SIZE :]
        if amount > max(ranges.low[FREE, r, b], 0.0):
            fitting = 0
            for i in range(slots):
                misses[i] += 1.0 if held[i] + amount > allocatable[i] else 0.0
                fitting += misses[i] == 0.0
        if fitting == 0:
            encoded[:] = 0
            return
    for r in range(request.shape[0]):
        if ranges.is_scored[r]:
            copy_plus(blocks.allocatable[r][b * SIZE :], 0.0, capacity[r][:slots])
            copy_plus(blocks.requested[r][b * SIZE :], request[r, 0], used[r][:slots])
    sum_scores(ranges, ranges.extremes, ranges.packs, slots, False)
    for i in range(slots):
        score = total[i] + bonus + 1.0
        encoded[i] = np.int32(score if misses[i] == 0.0 else 0.0)


@no_refcount_kernel
def _score_fixed_point(blocks, b, request, c, fused, mean_factor):
    """Score a block in fixed point. Return True if the result is ambiguous and must be recomputed."""
    encoded, first = blocks.encoded[0], b * SIZE
    stop = first + SIZE
    request0, request1 = request[fused.first, c], request[fused.second, c]
    balance_weight = np.int32(fused.weight[3] if request0 + request1 > 0.0 else 0.0)
    weights = (
        mean_factor[0],
        mean_factor[1],
        np.int32(fused.weight[0]),
        balance_weight,
        np.int32(blocks.bonus[b] + 1.0),
    )
    if score_slots(
        blocks.slot_free, blocks.scale, blocks.bias_diff, first, request0, request1, weights, blocks.encoded
    ):
        return True
    for r in range(request.shape[0]):
        amount, capacity, held = request[r, c], blocks.allocatable[r][first:stop], blocks.requested[r][first:stop]
        if amount > 0.0 and r != fused.first and r != fused.second:
            for i in range(encoded.shape[0]):
                encoded[i] = encoded[i] if held[i] + amount <= capacity[i] else 0
    return False


@no_refcount_kernel
def _score_exactly(blocks, b, request, c, fused):
    encoded, first = blocks.encoded[0], b * SIZE
    stop = first + SIZE
    request0, request1 = request[fused.first, c], request[fused.second, c]
    cap0, cap1 = blocks.allocatable[fused.first][first:stop], blocks.allocatable[fused.second][first:stop]
    held0, held1 = blocks.requested[fused.first][first:stop], blocks.requested[fused.second][first:stop]
    inverse0, inverse1 = blocks.inverse[0][first:stop], blocks.inverse[1][first:stop]
    allocation_weight, weight0, weight1 = fused.weight[0], fused.weight[1], fused.weight[2]
    balance_weight = fused.weight[3] if request0 + request1 > 0.0 else 0.0
    active0 = weight0 if blocks.share[0, b] > 0.0 else 0.0
    active1 = weight1 if blocks.share[1, b] > 0.0 else 0.0
    inverse_weight, half = 1.0 / (active0 + active1) if active0 + active1 > 0.0 else 1.0, blocks.half[b]
    start, sign, bonus = (1.0, -1.0, blocks.bonus[b]) if fused.least_allocated else (0.0, 1.0, blocks.bonus[b])
    for i in range(encoded.shape[0]):
        used0, used1 = held0[i] + request0, held1[i] + request1
        amount0, amount1 = start * cap0[i] + sign * used0, start * cap1[i] + sign * used1
        amount0, amount1 = amount0 if amount0 > 0.0 else 0.0, amount1 if amount1 > 0.0 else 0.0
        amount0, amount1 = amount0 if amount0 < cap0[i] else cap0[i], amount1 if amount1 < cap1[i] else cap1[i]
        score0 = np.floor((100.0 * amount0 + 0.5) * inverse0[i])
        score1 = np.floor((100.0 * amount1 + 0.5) * inverse1[i])
        allocation = np.floor((active0 * score0 + active1 * score1 + 0.5) * inverse_weight)
        fraction0 = used0 / (cap0[i] if cap0[i] > 0.0 else 1.0)
        fraction1 = used1 / (cap1[i] if cap1[i] > 0.0 else 1.0)
        fraction0, fraction1 = fraction0 if fraction0 < 1.0 else 1.0, fraction1 if fraction1 < 1.0 else 1.0
        balance = np.floor((1.0 - np.abs(fraction1 - fraction0) * half) * 100.0)
        encoded[i] = np.int32(allocation_weight * allocation + balance_weight * balance + bonus) + 1
    for r in range(request.shape[0]):
        amount, capacity, held = request[r, c], blocks.allocatable[r][first:stop], blocks.requested[r][first:stop]
        if amount > 0.0:
            for i in range(encoded.shape[0]):
                encoded[i] = encoded[i] if held[i] + amount <= capacity[i] else 0
    node = blocks.node[first:stop]
    for i in range(encoded.shape[0]):
        encoded[i] = encoded[i] if node[i] >= 0 else 0


@no_refcount_kernel
def best_in_blocks(blocks, request, c, allowed, fused, mean_factor, random_ties, draw):
    """Return the best node for a class, or -1. Ties go to the lowest row, or to the one that `draw` picks.

    request     : float64[R, C]
    allowed     : int32[K, C]  -1 if a class may use nodes of a kind, else 0
    mean_factor : int32[2]     see `encoded_scores.FixedPointScorer`
    draw        : in [0, 1)
    """
    _bound_blocks(blocks, request, c, fused, blocks.ranges)
    bound, encoded, stamps = blocks.bound, blocks.encoded[0], blocks.tie_stamps[0]
    top_block = 0
    for b in range(blocks.counters[0]):
        bound[b] &= allowed[blocks.kind[b], c]
        top_block = b if bound[b] > bound[top_block] else top_block
    best, ties, row, stamp = np.int32(1), 0, -1, _next_stamp(blocks)
    for k in range(-1, blocks.counters[0]):
        # Start with the highest bound: a good early result prunes more blocks.
        b = top_block if k < 0 else k
        if (
            bound[b] < best
            or (k == top_block)
            or (not random_ties and bound[b] == best and blocks.lowest_row[b] > row >= 0)
        ):
            continue
        _score_block(blocks, b, request, c, fused, blocks.ranges, mean_factor)
        block_best = np.int32(0)
        for i in range(encoded.shape[0]):
            block_best = encoded[i] if encoded[i] > block_best else block_best
        if block_best < best:
            continue
        if block_best > best:
            best, ties, row = block_best, 0, -1
            stamp = _next_stamp(blocks)
        for i in range(encoded.shape[0]):
            if encoded[i] == best:
                node = blocks.node[b * SIZE + i]
                if random_ties:
                    stamps[node] = stamp
                    ties += 1
                else:
                    row = node if row < 0 or node < row else row
    return _select_stamped(blocks.tie_stamps, stamp, int(draw * ties)) if ties > 0 else np.int64(row)


@no_refcount_kernel
def _next_stamp(blocks):
    """Return a stamp that no node has."""
    counters, stamps = blocks.counters, blocks.tie_stamps
    counters[2] += 1
    if counters[2] == 256:
        counters[2] = 1
        stamps[:, :] = 0
    return np.uint8(counters[2])


@no_refcount_kernel
def _select_stamped(stamps, stamp, rank):
    """Return the row with this rank among those that have `stamp`. There must be more than `rank` such rows.

    Stamps avoid a sorted list of ties: an empty cluster has tens of thousands of tied nodes, and listing them in order
    would take as long as scoring them.
    """
    rows, start = stamps[0], 0
    count = count_equal(stamps, 0, stamp)
    while count <= rank:
        rank -= count
        start += LANES
        count = count_equal(stamps, start, stamp)
    for row in range(start, start + LANES):
        if rows[row] == stamp:
            if rank == 0:
                return np.int64(row)
            rank -= 1
    return np.int64(-1)


# -- Updates -------------------------------------------------------------------------


@no_refcount_kernel
def _insert(blocks, slot, node, leaves, fused, ranges):
    """Store a node in a slot, and widen the block's bounds to include it."""
    b = slot // SIZE
    blocks.node[slot] = node
    blocks.slot[node] = slot
    blocks.lowest_row[b] = min(blocks.lowest_row[b], node)
    for r in range(blocks.max_free.shape[0]):
        capacity, requested = leaves.allocatable[node, r], leaves.requested[node, r]
        blocks.allocatable[r, slot], blocks.requested[r, slot] = capacity, requested
        if ranges is not None:
            widen_ranges(ranges, b, r, capacity, requested, blocks.max_free[r, b] == -np.inf)
        blocks.max_free[r, b] = max(blocks.max_free[r, b], capacity - requested)
    if fused is not None:
        allocatable, requested = leaves.allocatable[node], leaves.requested[node]
        if fused.least_allocated and is_fixed_point_exact(allocatable, requested, fused, leaves.fixed_point):
            store_slot(allocatable, requested, fused, blocks.slot_free, blocks.scale, blocks.bias_diff, slot)
        else:
            blocks.fixed_point_exact[b] = False
        inverse0, fraction0 = _requested_fraction(leaves, node, fused.first)
        inverse1, fraction1 = _requested_fraction(leaves, node, fused.second)
        for row, inverse in enumerate((inverse0, inverse1)):
            blocks.inverse[row, slot] = inverse
            blocks.min_inverse[row, b] = min(blocks.min_inverse[row, b], inverse)
            blocks.max_inverse[row, b] = max(blocks.max_inverse[row, b], inverse)
        weight0 = fused.weight[1] if inverse0 > 0.0 else 0.0
        weight1 = fused.weight[2] if inverse1 > 0.0 else 0.0
        weights = weight0 + weight1 if weight0 + weight1 > 0.0 else 1.0
        # These are equal for all nodes of a group.
        blocks.share[0, b], blocks.share[1, b] = weight0 / weights, weight1 / weights
        blocks.half[b] = 0.5 if (inverse0 > 0.0) & (inverse1 > 0.0) else 0.0
        mean = (weight0 * fraction0 + weight1 * fraction1) / weights
        blocks.min_mean[b], blocks.max_mean[b] = min(blocks.min_mean[b], mean), max(blocks.max_mean[b], mean)
        blocks.min_tilt[b] = min(blocks.min_tilt[b], fraction0 - fraction1)
        blocks.max_tilt[b] = max(blocks.max_tilt[b], fraction0 - fraction1)


@no_refcount_kernel
def _clear_slot(blocks, slot):
    blocks.node[slot] = -1
    blocks.slot_free[0, slot], blocks.scale[0, slot] = -np.inf, 1.0


@no_refcount_kernel
def _requested_fraction(leaves, node, r):
    """Return 1 / allocatable and the requested fraction, capped at 1. Both are 0 if the node lacks the resource."""
    capacity = leaves.allocatable[node, r]
    inverse = 1.0 / capacity if capacity > 0.0 else 0.0
    return inverse, min(leaves.requested[node, r] * inverse, 1.0)


@no_refcount_kernel
def _next_block(blocks, kind, bonus):
    """Start an empty block, and return its first slot."""
    b = blocks.counters[0]
    blocks.counters[0] += 1
    blocks.kind[b], blocks.bonus[b], blocks.lowest_row[b] = kind, bonus, 2**31 - 1
    blocks.max_free[:, b] = -np.inf
    blocks.max_inverse[:, b], blocks.min_inverse[:, b] = 0.0, np.inf
    blocks.min_mean[b], blocks.max_mean[b] = np.inf, -np.inf
    blocks.min_tilt[b], blocks.max_tilt[b] = np.inf, -np.inf
    blocks.fixed_point_exact[b] = True
    for slot in range(b * SIZE, (b + 1) * SIZE):
        _clear_slot(blocks, slot)
    return b * SIZE


@no_refcount_kernel
def move_node(blocks, node, leaves, fused):
    """Update a node from `leaves`. Return False, and change nothing, if the overflow blocks are full."""
    old = slot = np.int64(blocks.slot[node])
    group = blocks.group[node]
    if old < blocks.counters[1] * SIZE:
        fallen = leaves.requested[node, 0] < blocks.requested[0, old]
        direction = _FALLEN if fallen else _RISEN
        slot = blocks.next_slot[direction, group]
        if slot < 0 or slot % SIZE == 0:
            if blocks.counters[0] == blocks.bound.shape[0]:
                return False
            slot = _next_block(blocks, leaves.kind[node], leaves.bonus[node])
        blocks.next_slot[direction, group] = slot + 1
        _clear_slot(blocks, old)
    _insert(blocks, slot, node, leaves, fused, blocks.ranges)
    return True


@kernel
def fill_blocks(blocks, leaves, fused):
    """Rebuild all blocks, ordering nodes by group, and then by each of `blocks.axes`."""
    nodes, axes = blocks.slot.shape[0], blocks.axes
    keys = np.zeros((axes.shape[0], nodes))
    for axis in range(axes.shape[0]):
        for r in range(axes.shape[2]):
            fraction_weight, free_weight = axes[axis, 0, r], axes[axis, 1, r]
            if fraction_weight != 0.0 or free_weight != 0.0:
                for node in range(nodes):
                    free = leaves.allocatable[node, r] - leaves.requested[node, r]
                    keys[axis, node] += fraction_weight * _requested_fraction(leaves, node, r)[1] + free_weight * free
    order, first = _counting_sort(blocks.group, blocks.next_slot.shape[1], np.arange(nodes))
    blocks.counters[0] = 0
    for group in range(blocks.next_slot.shape[1]):
        blocks.next_slot[:, group] = -1
        members = order[first[group] : first[group + 1]]
        slot = 0
        _sort_into_tiles(members, keys)
        for node in members:
            if slot % SIZE == 0:
                slot = _next_block(blocks, leaves.kind[node], leaves.bonus[node])
            _insert(blocks, slot, node, leaves, fused, blocks.ranges)
            slot += 1
    blocks.counters[1] = blocks.counters[0]


@kernel
def _sort_into_tiles(members: Ints, keys: Floats) -> None:
    """Sort nodes into bands by the first key, each band into bands by the next key, and so on. keys : float64[D, N]"""
    count = members.shape[0]
    # Each key but the last divides a band into `parts` bands, which consist of whole blocks.
    parts = max(int((count / SIZE) ** (1.0 / keys.shape[0])), 1)
    multiple = SIZE * parts ** (keys.shape[0] - 1)
    band_size = (count // multiple + 1) * multiple
    for axis in range(keys.shape[0]):
        for start in range(0, count, band_size):
            band = members[start : start + band_size]
            ordered = _counting_sort(_quantize(band, keys[axis]), _BINS, band)[0]
            # For a slice assignment, Numba also compiles the shape mismatch message, which takes 4 seconds.
            for i in range(band.shape[0]):
                band[i] = ordered[i]
        band_size //= parts


@kernel
def _quantize(members, values):
    """Return int32[M]: each member's value, quantized to 1,024 bins between the minimum and the maximum."""
    low, high = np.inf, -np.inf
    for node in members:
        low, high = min(low, values[node]), max(high, values[node])
    scale = (_BINS - 1) / (high - low) if high > low else 0.0
    bins = np.empty(members.shape[0], np.int32)
    for i in range(members.shape[0]):
        bins[i] = np.int32((values[members[i]] - low) * scale)
    return bins


@kernel
def _counting_sort(keys, count, values):
    """Stably sort `values` by their keys 0..count-1. Also return the start offset of each key."""
    first = np.zeros(count + 1, np.int64)
    for key in keys:
        first[key + 1] += 1
    for key in range(count):
        first[key + 1] += first[key]
    cursor, ordered = first.copy(), np.empty_like(values)
    for i in range(keys.shape[0]):
        ordered[cursor[keys[i]]] = values[i]
        cursor[keys[i]] += 1
    return ordered, first
