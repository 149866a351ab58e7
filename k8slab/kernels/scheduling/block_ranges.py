"""Upper bounds on the general scores of `scores`, for the search in `blocks`.

Each block keeps the range of its nodes' amounts, for each resource. If a packing score is monotonic in the free
amounts, the score of a range's better end is a bound. Only the scores in `scores.BOUNDED` have a bound.

R resources, B blocks.
"""

from typing import NamedTuple

import numpy as np

from k8slab.kernels._numba.jit import inlined_kernel, no_refcount_kernel
from k8slab.kernels.arrays import Floats, Mask
from k8slab.kernels.scheduling import scores
from k8slab.kernels.scheduling.scores import STRATEGIES, Scoring, score_packing, score_strategy

# Rows of Ranges.low and Ranges.high: the free amount, the requested fraction and 1 / allocatable.
FREE, _FRACTION, _INVERSE = 0, 1, 2
# Bounds use a different formula than scores, so rounding can make them smaller by up to this much.
SLACK = 1e-6


class Ranges(NamedTuple):
    """The ranges of the blocks' amounts, and the scores that they bound.

    is_scored  : bool[R]
    low, high  : float64[3, R, B]
    extremes   : float64[2, 101, 101]  the minimum and maximum of RequestedToCapacityRatio's shape between two
                 percentages. None if no NodeResourcesFit strategy is enabled, so that Numba compiles none of them
    packs      : True if a packing score is enabled, and otherwise None, for the same reason
    amounts    : float64[3, R, B]  the pod's request in every column; and `used` and `allocatable` of a block's nodes
    scores     : float64[3, B]     scratch
    """

    scoring: Scoring
    is_scored: Mask
    low: Floats
    high: Floats
    extremes: Floats | None
    packs: bool | None
    amounts: Floats
    scores: Floats


def empty_ranges(scoring: Scoring, blocks: int) -> Ranges:
    """Allocate the ranges of some blocks. There must be at least as many as a block has nodes."""
    percent = np.arange(101)
    run, rise = np.diff(scoring.shape_x), np.diff(scoring.shape_y)
    covered = np.clip(percent[:, None] - scoring.shape_x[:-1], 0.0, run)
    shape = scoring.shape_y[0] + np.trunc(rise * covered / run).sum(axis=1)
    from_each_start = shape[np.maximum.outer(percent, percent)]
    extremes = np.array([extreme.accumulate(from_each_start, axis=1) for extreme in (np.minimum, np.maximum)])
    has_strategy = scoring.plugin_weight[:STRATEGIES].any()
    packs = True if scoring.plugin_weight[STRATEGIES:].any() else None
    low, high, amounts = np.zeros((3, 3, len(scoring.largest), blocks))
    scratch = np.zeros((3, blocks))
    is_scored = np.asarray(scoring.resource_weight.any(axis=0))
    return Ranges(scoring, is_scored, low, high, extremes if has_strategy else None, packs, amounts, scratch)


@inlined_kernel
def widen_ranges(ranges: Ranges, b: int, r: int, capacity: float, requested: float, is_first: bool) -> None:
    """Include a node's amounts of resource `r` in the ranges of block `b`, whose first node replaces the ranges."""
    inverse = 1.0 / capacity if capacity > 0.0 else 0.0
    values = (capacity - requested, requested * inverse, inverse)
    for row in range(3):
        ranges.low[row, r, b] = values[row] if is_first else min(ranges.low[row, r, b], values[row])
        ranges.high[row, r, b] = values[row] if is_first else max(ranges.high[row, r, b], values[row])


@no_refcount_kernel
def sum_scores(ranges: Ranges, extremes: Floats | None, packs: bool | None, count: int, as_bounds: bool) -> None:
    """Fill `ranges.scores[0]` with the scores of `count` nodes in `ranges.amounts`, or the bounds of `count` blocks."""
    scoring = ranges.scoring
    request, used, capacity = ranges.amounts[0], ranges.amounts[1], ranges.amounts[2]
    total, part = ranges.scores[0], ranges.scores[1][:count]
    for i in range(count):
        total[i] = 0.0
    for plugin in range(scoring.plugin_weight.shape[0]):
        plugin_weight = scoring.plugin_weight[plugin]
        if plugin_weight == 0.0:
            continue
        if packs is not None and plugin >= STRATEGIES:
            if as_bounds:
                # A block is scored like an idle node whose allocatable amounts are one end of the block's free amounts.
                used = request
                capacity = ranges.low[FREE] if plugin in scores.PREFERS_FULL else ranges.high[FREE]
            score_packing(plugin, used, capacity, request, scoring, part)
        elif extremes is not None:
            if as_bounds:
                for b in range(count):
                    part[b] = _bound_strategy(ranges, extremes, plugin, request, b)
            else:
                score_strategy(plugin, used, capacity, request, scoring, part)
        for i in range(count):
            total[i] += plugin_weight * part[i]


@inlined_kernel
def _bound_strategy(ranges: Ranges, extremes: Floats, plugin: int, request: Floats, b: int) -> float:
    """Return the bound of a NodeResourcesFit strategy. A block's nodes all have a resource, or all lack it."""
    low, high = ranges.low, ranges.high
    total = weights = top = 0.0
    omits_resource = False
    for r in range(request.shape[0]):
        amount, weight = request[r, 0], ranges.scoring.resource_weight[plugin, r]
        if weight == 0.0 or high[_INVERSE, r, b] == 0.0 or (ranges.scoring.scalar[r] and amount == 0.0):
            continue
        # The range of the requested percentage, with the pod.
        least = min(100.0 * (low[_FRACTION, r, b] + amount * low[_INVERSE, r, b]) - SLACK, 100.0)
        most = min(100.0 * (high[_FRACTION, r, b] + amount * high[_INVERSE, r, b]) + SLACK, 100.0)
        if plugin == scores.LEAST_ALLOCATED:
            score = np.floor(100.0 - least)
        elif plugin == scores.MOST_ALLOCATED:
            score = np.floor(most)
        else:
            score = extremes[1, int(least), int(most)]
            omits_resource |= score > 0.0 and extremes[0, int(least), int(most)] == 0.0
            weight = weight if score > 0.0 else 0.0
        total += weight * score
        weights += weight
        top = max(top, score)
    # RequestedToCapacityRatio rounds its mean, and omits a resource that scores 0, which can raise the mean.
    mean = np.floor(total / max(weights, 1.0) + (0.5 if plugin == scores.REQUESTED_TO_CAPACITY else 0.0))
    return float(top if omits_resource else mean)
