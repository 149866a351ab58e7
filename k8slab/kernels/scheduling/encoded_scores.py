"""The scores of `fused_score` in 32-bit fixed point, computed with SIMD vectors.

An encoded score is the score plus 1, or 0 if the pod does not fit.

The capacity that would remain is expressed in units of 2^-24 percent of the node's allocatable amount. If there are
few node sizes, requests are scaled in advance, and the remainder is a single integer subtraction. The remainders of the
two resources give the allocation score exactly. They also give the balance score, unless it is so close to an integer
that kube-scheduler's floating-point rounding decides. Such ambiguous scores are recomputed in floating point.
"""

from __future__ import annotations

from functools import reduce
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt
from llvmlite import ir
from numba import types
from numba.core import cgutils
from numba.extending import intrinsic

from k8slab.kernels._numba.jit import borrowing_kernel
from k8slab.kernels._numba.vectors import Rows, Vector, splat
from k8slab.kernels.scheduling.lanes import FANOUT, LANES

_ABREAST = 8
_PERCENT_BITS = 24
_ALL = 100.0 * (1 << _PERCENT_BITS)
# |x - y| shifted by this many bits is the imbalance in percent: half the difference between the two fractions.
_APART_BITS = 25
_APART = 1 << _APART_BITS
# x and y are truncated and their bias is rounded, so a balance this close to an integer is ambiguous.
_NEAR = 4
# Added to the free amount, so that an exact integer percentage never rounds down.
_HALF = 0.005
# Upper limits on a node's allocatable amount, in resource units. Above them, rounding errors could exceed the bias.
_LARGEST = 2.0**30
_LARGEST_USED = 2.0**21
# The limit with scaled requests, where both operands are rounded: the bias is then two units, and the error is one.
_LARGEST_KNOWN = 2.0**22
# A weighted sum of scores 0..100 is divided by the total weight W as (sum * ceil(2^22 / W)) >> 22. This is exact for W
# up to 200.
MEAN_BITS = 22
MOST_WEIGHT = 200


class Points(NamedTuple):
    """Precomputed constants for fixed-point scoring. S node sizes.

    mean_factor       : int32[2]     each resource's weight times ceil(2^22 / the sum of both); 0 if that is not exact
    allocation_weight : int          the weight of the allocation score
    balance_weight    : int32[1, C]  the weight of the balance score; 0 for a class that requests neither resource
    size_class        : int32[N]     the index of each node's size; -1 if there are no scaled requests
    scaled_request    : int32[2 * S, C]  each class's request for the first and second resource, in units of 2^-24
                        percent of each node size
    """

    share: npt.NDArray[np.int32]
    use: int
    balance: npt.NDArray[np.int32]
    size: npt.NDArray[np.int32]
    asked: npt.NDArray[np.int32]


def parts_asked(request: npt.NDArray[np.float64], sizes: npt.NDArray[np.float64]) -> npt.NDArray[np.int32] | None:
    """Return `scaled_request`, int32[2 * S, C], or None if rounding could change an integer percentage.

    request : float64[2, C]
    sizes   : float64[S, 2]  the allocatable amounts of each node size
    """
    if not ((sizes > 0) & (sizes <= _LARGEST_KNOWN)).all():
        return None
    parts = np.rint(request * (_ALL / sizes[:, :, None]))
    # Clamping is safe: any request above the node's capacity leaves a negative remainder.
    return np.minimum(parts, 2.0**31 - 1).astype(np.int32).reshape(-1, request.shape[1])


@borrowing_kernel
def are_whole(has, holds, pair, points):
    """Return whether fixed-point scoring is exact for a node. allocatable, requested : float64[R]"""
    can0, can1 = has[pair.first], has[pair.second]
    most = _LARGEST if pair.least else _LARGEST_USED
    known = (points.share[0] > 0) & (can0 > 0.0) & (can0 < most) & (can1 > 0.0) & (can1 < most)
    return known & (holds[pair.first] <= can0) & (holds[pair.second] <= can1)


@borrowing_kernel
def score_whole(has, holds, request, extra, pair, points, allowed, kind, best, first, size):
    """Fill a node's tree row with encoded scores. The fit is checked only for the two scored resources.

    request    : float64[R, C]  C is a multiple of 64
    bonus      : a score that depends only on the node
    allowed    : int32[K, C]    -1 if a class may use nodes of a kind, else 0
    best       : uint[., 64]    see `tree.ScoreTree`; the row's strips start at `first` and are eight apart
    size_class : see FixedPointScorer
    """
    can0, can1 = has[pair.first], has[pair.second]
    part0, part1 = _ALL / can0, _ALL / can1
    left0, left1 = can0 - holds[pair.first] + _HALF, can1 - holds[pair.second] + _HALF
    whole0, whole1 = np.int32(np.rint(left0 * part0)), np.int32(np.rint(left1 * part1))
    asked = points.asked
    # MostAllocated needs 100% minus the remainder, which is computed as its bitwise complement plus an offset.
    turn = np.int32(0 if pair.least else -1)
    top0 = np.int32(0 if pair.least else np.rint(_ALL + 2 * _HALF * part0) + 1)
    top1 = np.int32(0 if pair.least else np.rint(_ALL + 2 * _HALF * part1) + 1)
    raised = np.int32(np.rint(_HALF * part0 - _HALF * part1))
    weights = (np.int32(points.share[0]), np.int32(points.share[1]), np.int32(points.use), np.int32(extra + 1))
    for c in range(0, request.shape[1], LANES):
        strip = first + c // LANES * FANOUT
        turned = (turn, top0, top1, raised)
        if size >= 0:
            is_open = _score_lanes(
                asked, 2 * size, 2 * size + 1, c, (whole0, whole1), turned, weights, points.balance, allowed, kind,
                best, strip
            )  # fmt: skip
        else:
            is_open = _score_lanes(
                request, pair.first, pair.second, c, (left0, part0, left1, part1), turned, weights, points.balance,
                allowed, kind, best, strip
            )  # fmt: skip
        if is_open:
            _score_exactly(has, holds, request, c, is_open, pair, points, weights[3], allowed[kind], best[strip])


@borrowing_kernel
def _score_exactly(has, holds, request, start, is_open, pair, points, bonus, allowed, strip):
    """Rescore the lanes whose bits are set in `ambiguous`, rounding the balance as kube-scheduler does."""
    can0, can1, weight0, weight1 = has[pair.first], has[pair.second], pair.weight[1], pair.weight[2]
    for lane in range(LANES):
        if not (is_open >> lane) & 1:
            continue
        c = start + lane
        used0, used1 = holds[pair.first] + request[pair.first, c], holds[pair.second] + request[pair.second, c]
        part0, part1 = (can0 - used0, can1 - used1) if pair.least else (used0, used1)
        percent0, percent1 = np.floor((100.0 * part0 + 0.5) / can0), np.floor((100.0 * part1 + 0.5) / can1)
        mean = np.floor((weight0 * percent0 + weight1 * percent1 + 0.5) / (weight0 + weight1))
        balance = np.floor((1.0 - np.abs(used1 / can1 - used0 / can0) * 0.5) * 100.0)
        fits = (used0 <= can0) & (used1 <= can1)
        score = points.use * mean + points.balance[0, c] * balance
        strip[lane] = np.int32(score + bonus) & allowed[c] if fits else 0


@intrinsic
def _score_lanes(
    typing: Any, request: Any, first: Any, second: Any, c: Any, amounts: Any, turned: Any, weights: Any,
    balance: Any, allowed: Any, kind: Any, best: Any, strip: Any,
) -> Any:  # fmt: skip
    """Fill best[strip] for 64 classes from `c` on, and return a bit mask of the ambiguous ones.

    With float64 `request`, `amounts` holds the free amount and the scale of each resource. With scaled int32 `request`,
    it holds the two scaled free amounts. See `score_fixed_point` for the other arguments.
    """

    def generate(context: Any, builder: Any, signature: Any, given: Any) -> Any:
        tables = [
            Rows(context, builder, kind, value)
            for kind, value in zip(signature.args, given, strict=True)
            if isinstance(kind, types.Array)
        ]
        numbers = [cgutils.unpack_tuple(builder, given[place]) for place in (4, 5, 6)]
        first, second, start, kind, strip = (given[place] for place in (1, 2, 3, 9, 11))
        totals: list[Vector] = []
        doubts: list[Vector] = []
        abreast = _ABREAST if request.dtype == types.float64 else 2 * _ABREAST
        for step in range(0, LANES, abreast):
            c = builder.add(start, ir.Constant(start.type, step))
            total, near = _points(tables, (first, second, kind, c), numbers, abreast)
            totals.append(total)
            doubts.append(near)
        while len(totals) > 1:
            totals = [one.beside(two) for one, two in zip(totals[::2], totals[1::2], strict=True)]
        found, wanted = totals[0].value, ir.VectorType(tables[3].number, LANES)
        found = found if found.type == wanted else builder.trunc(found, wanted)
        tables[3].store(strip, ir.Constant(start.type, 0), found)
        bits = (builder.zext(doubt.negative(), start.type) for doubt in doubts)
        return reduce(
            builder.or_, (builder.shl(each, ir.Constant(start.type, k * abreast)) for k, each in enumerate(bits))
        )

    number = types.intp
    told = (amounts, types.UniTuple(types.int32, 4), types.UniTuple(types.int32, 4))
    arguments = (request, number, number, number, *told, balance, allowed, number, best, number)
    return number(*arguments), generate


def _points(tables: list[Rows], at: tuple[Any, ...], numbers: list[Any], abreast: int) -> tuple[Vector, Vector]:
    """Emit the encoded scores of `width` classes, and a vector that is negative where a score is ambiguous."""
    request, balances, allowed, _ = tables
    first, second, kind, c = at
    amounts, turned, weights = numbers
    builder = request.builder
    asked = request.load(first, c, abreast), request.load(second, c, abreast)
    if len(amounts) == 2:
        x, y = (splat(builder, left, abreast) - ask for left, ask in zip(amounts, asked, strict=True))
    else:
        free0, part0, free1, part1 = amounts
        x = ((splat(builder, free0, abreast) - asked[0]).at_least(-1.0) * part0).whole()
        y = ((splat(builder, free1, abreast) - asked[1]).at_least(-1.0) * part1).whole()
    total, near = _of_left(x, y, turned, weights, balances.load(ir.Constant(c.type, 0), c, abreast))
    return total & allowed.load(kind, c, abreast), near


def _of_left(x: Vector, y: Vector, turned: Any, weights: Any, of_balance: Any) -> tuple[Vector, Vector]:
    """Emit the encoded scores for the remainders x and y, and a vector that is negative where one is ambiguous."""
    (turn, top0, top1, raised), (share0, share1, use, bonus) = turned, weights
    fits = ((x | y) >> 31) ^ -1
    percent0, percent1 = ((x ^ turn) + top0) >> _PERCENT_BITS, ((y ^ turn) + top1) >> _PERCENT_BITS
    mean = (percent0 * share0 + percent1 * share1) >> MEAN_BITS
    apart = (x - y - raised).distance()
    # 100 - n is (n ^ -1) + 101.
    balance = (((apart + (_APART - 1)) >> _APART_BITS) ^ -1) + 101
    near = (((apart + _NEAR) & (_APART - 1)) - 2 * _NEAR) & fits
    return (mean * use + balance * of_balance + bonus) & fits, near


# -- One pod on many nodes -----------------------------------------------------------


@borrowing_kernel
def enter_whole(has, holds, pair, left, part, raised, slot):
    """Store a node's inputs for `score_slots` in a slot."""
    for k in range(2):
        r = pair.second if k else pair.first
        left[k, slot], part[k, slot] = has[r] - holds[r] + _HALF, _ALL / has[r]
    raised[0, slot] = np.int32(np.rint(_HALF * part[0, slot] - _HALF * part[1, slot]))


@borrowing_kernel
def score_slots(left, part, raised, first, ask0, ask1, weights, found):
    """Fill encoded[0] with one pod's encoded scores on the slots from `first` on. LeastAllocated only.

    Returns True if any score is ambiguous, in which case the output is invalid.

    free      : float64[2, S]  the free amount of both resources; -inf in an empty slot
    scale     : float64[2, S]  fixed-point units per resource unit
    bias_diff : int32[1, S]    the difference between the scaled biases of the two resources
    weights   : five int32     the two mean factors, the allocation and balance weights, and 1 + the node's bonus
    encoded   : int32[1, .]    output; its length is a multiple of 8
    """
    is_open = False
    for i in range(0, found.shape[1], _ABREAST):
        is_open |= _score_eight(left, part, raised, first + i, (ask0, ask1), weights, found, i)
    return is_open


@intrinsic
def _score_eight(
    typing: Any, left: Any, part: Any, raised: Any, slot: Any, asks: Any, weights: Any, found: Any, i: Any
) -> Any:
    def generate(context: Any, builder: Any, signature: Any, given: Any) -> Any:
        tables = [Rows(context, builder, signature.args[place], given[place]) for place in (0, 1, 2, 6)]
        asked, (share0, share1, use, of_balance, bonus) = (cgutils.unpack_tuple(builder, given[k]) for k in (4, 5))
        slot, rows = given[3], [ir.Constant(given[3].type, row) for row in (0, 1)]
        free, parts = ([table.load(row, slot, _ABREAST) for row in rows] for table in tables[:2])
        x, y = (((free[k] - asked[k]).at_least(-1.0) * parts[k]).whole() for k in (0, 1))
        turned = (0, 0, 0, tables[2].load(rows[0], slot, _ABREAST))
        total, near = _of_left(x, y, turned, (share0, share1, use, bonus), of_balance)
        tables[3].store(rows[0], given[7], total.value)
        return near.any_negative()

    told = (types.UniTuple(types.float64, 2), types.UniTuple(types.int32, 5))
    return types.boolean(left, part, raised, types.intp, *told, found, types.intp), generate
