"""The scores of `fused_score` in 32-bit fixed point, computed with SIMD vectors.

An encoded score is the score plus 1, or 0 if the pod does not fit.

The capacity that would remain is expressed in units of 2^-24 percent of the node's allocatable amount. If there are
few node sizes, requests are scaled in advance, and the remainder is a single integer subtraction. The remainders of the
two resources give the allocation score exactly. They also give the balance score, unless it is so close to an integer
that kube-scheduler's floating-point rounding decides. Such ambiguous scores are recomputed in floating point.

Names that end in 0 and 1 belong to the first and the second scored resource, and x and y are the two remainders.
`fused` holds the settings of `fused_score`. A class is a group of pods that get equal scores, and there are C classes.
A lane is one class in a SIMD vector, and a strip is 64 lanes of one node. The functions marked `@intrinsic` and those
named `_emit...` run at compile time: they emit LLVM instructions, and their `args` are the LLVM values of a call.
"""

from functools import reduce
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.kernels._numba.deferred import cgutils, intrinsic, ir, types
from k8slab.kernels._numba.jit import no_refcount_kernel
from k8slab.kernels._numba.vectors import RowAccessor, Vector, splat
from k8slab.kernels.scheduling.lanes import FANOUT, LANES

_VECTOR_WIDTH = 8
_PERCENT_BITS = 24
_FULL_SCALE = 100.0 * (1 << _PERCENT_BITS)
# |x - y| shifted by this many bits is the imbalance in percent: half the difference between the two fractions.
_IMBALANCE_BITS = 25
_IMBALANCE_UNIT = 1 << _IMBALANCE_BITS
# x and y are truncated and their bias is rounded, so a balance this close to an integer is ambiguous.
_TOLERANCE = 4
# Added to the free amount, so that an exact integer percentage never rounds down.
_BIAS = 0.005
# Upper limits on a node's allocatable amount, in resource units. Above them, rounding errors could exceed the bias.
_MAX_LEAST_ALLOCATED = 2.0**30
_MAX_MOST_ALLOCATED = 2.0**21
# The limit with scaled requests, where both operands are rounded: the bias is then two units, and the error is one.
_MAX_PRESCALED = 2.0**22
# A weighted sum of scores 0..100 is divided by the total weight W as (sum * ceil(2^22 / W)) >> 22. This is exact for W
# up to 200.
MEAN_BITS = 22
MAX_WEIGHT = 200


class FixedPointScorer(NamedTuple):
    """Precomputed constants for fixed-point scoring. S node sizes.

    mean_factor       : int32[2]     each resource's weight times ceil(2^22 / the sum of both); 0 if that is not exact
    allocation_weight : int          the weight of the allocation score
    balance_weight    : int32[1, C]  the weight of the balance score; 0 for a class that requests neither resource
    size_class        : int32[N]     the index of each node's size; -1 if there are no scaled requests
    scaled_request    : int32[2 * S, C]  each class's request for the first and second resource, in units of 2^-24
                        percent of each node size
    """

    mean_factor: npt.NDArray[np.int32]
    allocation_weight: int
    balance_weight: npt.NDArray[np.int32]
    size_class: npt.NDArray[np.int32]
    scaled_request: npt.NDArray[np.int32]


def scale_requests(request: npt.NDArray[np.float64], sizes: npt.NDArray[np.float64]) -> npt.NDArray[np.int32] | None:
    """Return `scaled_request`, int32[2 * S, C], or None if rounding could change an integer percentage.

    request : float64[2, C]
    sizes   : float64[S, 2]  the allocatable amounts of each node size
    """
    if not ((sizes > 0) & (sizes <= _MAX_PRESCALED)).all():
        return None
    scaled = np.rint(request * (_FULL_SCALE / sizes[:, :, None]))
    # Clamping is safe: any request above the node's capacity leaves a negative remainder.
    return np.minimum(scaled, 2.0**31 - 1).astype(np.int32).reshape(-1, request.shape[1])


@no_refcount_kernel
def is_fixed_point_exact(allocatable, requested, fused, fixed_point):
    """Return whether fixed-point scoring is exact for a node. allocatable, requested : float64[R]"""
    cap0 = allocatable[fused.first]
    cap1 = allocatable[fused.second]
    limit = _MAX_LEAST_ALLOCATED if fused.least_allocated else _MAX_MOST_ALLOCATED
    in_range = (fixed_point.mean_factor[0] > 0) & (cap0 > 0.0) & (cap0 < limit) & (cap1 > 0.0) & (cap1 < limit)
    return in_range & (requested[fused.first] <= cap0) & (requested[fused.second] <= cap1)


@no_refcount_kernel
def score_fixed_point(
    allocatable, requested, request, bonus, fused, fixed_point, allowed, kind, best, first, size_class
):
    """Fill a node's tree row with encoded scores. The fit is checked only for the two scored resources.

    request    : float64[R, C]  C is a multiple of 64
    bonus      : a score that depends only on the node
    allowed    : int32[K, C]    -1 if a class may use nodes of a kind, else 0
    best       : uint[., 64]    see `tree.ScoreTree`; the row's strips start at `first` and are eight apart
    size_class : see FixedPointScorer
    """
    cap0 = allocatable[fused.first]
    cap1 = allocatable[fused.second]
    scale0 = _FULL_SCALE / cap0
    scale1 = _FULL_SCALE / cap1
    free0 = cap0 - requested[fused.first] + _BIAS
    free1 = cap1 - requested[fused.second] + _BIAS
    scaled0 = np.int32(np.rint(free0 * scale0))
    scaled1 = np.int32(np.rint(free1 * scale1))
    requests = fixed_point.scaled_request
    # MostAllocated needs 100% minus the remainder, which is computed as its bitwise complement plus an offset.
    flip = np.int32(0 if fused.least_allocated else -1)
    top0 = np.int32(0 if fused.least_allocated else np.rint(_FULL_SCALE + 2 * _BIAS * scale0) + 1)
    top1 = np.int32(0 if fused.least_allocated else np.rint(_FULL_SCALE + 2 * _BIAS * scale1) + 1)
    # The balance score uses x - y, from which the two biases must be removed again.
    bias_diff = np.int32(np.rint(_BIAS * scale0 - _BIAS * scale1))
    # The two mean factors, the weight of the allocation score, and the bonus plus the 1 that encodes a score.
    weights = (
        np.int32(fixed_point.mean_factor[0]),
        np.int32(fixed_point.mean_factor[1]),
        np.int32(fixed_point.allocation_weight),
        np.int32(bonus + 1),
    )
    for c in range(0, request.shape[1], LANES):
        strip = first + c // LANES * FANOUT
        offsets = (flip, top0, top1, bias_diff)
        # Use the requests that were scaled for this node size if there are any, and else the float64 requests.
        if size_class >= 0:
            ambiguous = _score_lanes(
                requests,
                2 * size_class,
                2 * size_class + 1,
                c,
                (scaled0, scaled1),
                offsets,
                weights,
                fixed_point.balance_weight,
                allowed,
                kind,
                best,
                strip,
            )
        else:
            ambiguous = _score_lanes(
                request,
                fused.first,
                fused.second,
                c,
                (free0, scale0, free1, scale1),
                offsets,
                weights,
                fixed_point.balance_weight,
                allowed,
                kind,
                best,
                strip,
            )
        if ambiguous:
            _score_exactly(
                allocatable,
                requested,
                request,
                c,
                ambiguous,
                fused,
                fixed_point,
                weights[3],
                allowed[kind],
                best[strip],
            )


@no_refcount_kernel
def _score_exactly(allocatable, requested, request, start, ambiguous, fused, fixed_point, bonus, allowed, strip):
    """Rescore the lanes whose bits are set in `ambiguous`, rounding the balance as kube-scheduler does."""
    cap0 = allocatable[fused.first]
    cap1 = allocatable[fused.second]
    weight0 = fused.weight[1]
    weight1 = fused.weight[2]
    for lane in range(LANES):
        if not (ambiguous >> lane) & 1:
            continue
        c = start + lane
        used0 = requested[fused.first] + request[fused.first, c]
        used1 = requested[fused.second] + request[fused.second, c]
        amount0, amount1 = (cap0 - used0, cap1 - used1) if fused.least_allocated else (used0, used1)
        # These are integer divisions. The added 0.5 keeps an exact quotient from being rounded down.
        percent0 = np.floor((100.0 * amount0 + 0.5) / cap0)
        percent1 = np.floor((100.0 * amount1 + 0.5) / cap1)
        mean = np.floor((weight0 * percent0 + weight1 * percent1 + 0.5) / (weight0 + weight1))
        balance = np.floor((1.0 - np.abs(used1 / cap1 - used0 / cap0) * 0.5) * 100.0)
        fits = (used0 <= cap0) & (used1 <= cap1)
        score = fixed_point.allocation_weight * mean + fixed_point.balance_weight[0, c] * balance
        strip[lane] = np.int32(score + bonus) & allowed[c] if fits else 0


@intrinsic
def _score_lanes(
    typing: Any,
    request: Any,
    first: Any,
    second: Any,
    c: Any,
    amounts: Any,
    offsets: Any,
    weights: Any,
    balance: Any,
    allowed: Any,
    kind: Any,
    best: Any,
    strip: Any,
) -> Any:
    """Fill best[strip] for 64 classes from `c` on, and return a bit mask of the ambiguous ones.

    With float64 `request`, `amounts` holds the free amount and the scale of each resource. With scaled int32 `request`,
    it holds the two scaled free amounts. See `score_fixed_point` for the other arguments.
    """

    def generate(context: Any, builder: Any, signature: Any, args: Any) -> Any:
        # The array arguments: request, balance, allowed and best.
        tables = [
            RowAccessor(context, builder, kind, value)
            for kind, value in zip(signature.args, args, strict=True)
            if isinstance(kind, types.Array)
        ]
        # The tuple arguments: amounts, offsets and weights.
        numbers = [cgutils.unpack_tuple(builder, args[position]) for position in (4, 5, 6)]
        first, second, start, kind, strip = (args[position] for position in (1, 2, 3, 9, 11))
        totals: list[Vector] = []
        ambiguities: list[Vector] = []
        width = _VECTOR_WIDTH if request.dtype == types.float64 else 2 * _VECTOR_WIDTH
        for step in range(0, LANES, width):
            c = builder.add(start, ir.Constant(start.type, step))
            total, margin = _emit_scores(tables, (first, second, kind, c), numbers, width)
            totals.append(total)
            ambiguities.append(margin)

        # Join the pieces into one vector of 64 scores, narrow it to the dtype of `best`, and store it there.
        while len(totals) > 1:
            totals = [one.concatenate(two) for one, two in zip(totals[::2], totals[1::2], strict=True)]
        encoded = totals[0].value
        best_rows = tables[3]
        output_type = ir.VectorType(best_rows.element_type, LANES)
        encoded = encoded if encoded.type == output_type else builder.trunc(encoded, output_type)
        best_rows.store(strip, ir.Constant(start.type, 0), encoded)

        # Join the sign bits of the pieces into one 64-bit mask.
        bits = (builder.zext(ambiguity.sign_mask(), start.type) for ambiguity in ambiguities)
        return reduce(
            builder.or_, (builder.shl(each, ir.Constant(start.type, k * width)) for k, each in enumerate(bits))
        )

    intp = types.intp
    tuple_types = (amounts, types.UniTuple(types.int32, 4), types.UniTuple(types.int32, 4))
    arguments = (request, intp, intp, intp, *tuple_types, balance, allowed, intp, best, intp)
    return intp(*arguments), generate


def _emit_scores(
    tables: list[RowAccessor], at: tuple[Any, ...], numbers: list[Any], width: int
) -> tuple[Vector, Vector]:
    """Emit the encoded scores of `width` classes, and a vector that is negative where a score is ambiguous."""
    # The three arguments group the values of `_score_lanes`, and `c` is the first of the classes.
    request, balances, allowed, _ = tables
    first, second, kind, c = at
    amounts, offsets, weights = numbers
    builder = request.builder
    requests = request.load(first, c, width), request.load(second, c, width)
    # Two amounts are scaled already, as are the requests. Four amounts are float64, and the remainder must be scaled.
    # A negative remainder is clamped first, so that it stays within int32.
    if len(amounts) == 2:
        x, y = (
            splat(builder, scaled_free, width) - scaled_request
            for scaled_free, scaled_request in zip(amounts, requests, strict=True)
        )
    else:
        free0, scale0, free1, scale1 = amounts
        x = ((splat(builder, free0, width) - requests[0]).maximum(-1.0) * scale0).to_int32()
        y = ((splat(builder, free1, width) - requests[1]).maximum(-1.0) * scale1).to_int32()
    total, margin = _emit_from_remainders(x, y, offsets, weights, balances.load(ir.Constant(c.type, 0), c, width))
    return total & allowed.load(kind, c, width), margin


def _emit_from_remainders(
    x: Vector, y: Vector, offsets: Any, weights: Any, balance_weight: Any
) -> tuple[Vector, Vector]:
    """Emit the encoded scores for the remainders x and y, and a vector that is negative where one is ambiguous."""
    flip, top0, top1, bias_diff = offsets
    factor0, factor1, allocation_weight, bonus = weights
    # All bits are set if neither remainder is negative, and none otherwise. `^ -1` is the bitwise complement.
    fits = ((x | y) >> 31) ^ -1
    # The whole percentages that remain free, or that are in use under MostAllocated.
    percent0 = ((x ^ flip) + top0) >> _PERCENT_BITS
    percent1 = ((y ^ flip) + top1) >> _PERCENT_BITS
    mean = (percent0 * factor0 + percent1 * factor1) >> MEAN_BITS
    imbalance = (x - y - bias_diff).absolute()
    # The balance is 100 - n, where n is the imbalance in percent, rounded up. 100 - n is (n ^ -1) + 101.
    balance = (((imbalance + (_IMBALANCE_UNIT - 1)) >> _IMBALANCE_BITS) ^ -1) + 101
    # The margin is negative if the pod fits and the imbalance is within _TOLERANCE of a whole percentage.
    margin = (((imbalance + _TOLERANCE) & (_IMBALANCE_UNIT - 1)) - 2 * _TOLERANCE) & fits
    return (mean * allocation_weight + balance * balance_weight + bonus) & fits, margin


# -- One pod on many nodes -----------------------------------------------------------


@no_refcount_kernel
def store_slot(allocatable, requested, fused, free, scale, bias_diff, slot):
    """Store a node's inputs for `score_slots` in a slot."""
    for k in range(2):
        r = fused.second if k else fused.first
        free[k, slot] = allocatable[r] - requested[r] + _BIAS
        scale[k, slot] = _FULL_SCALE / allocatable[r]
    bias_diff[0, slot] = np.int32(np.rint(_BIAS * scale[0, slot] - _BIAS * scale[1, slot]))


@no_refcount_kernel
def score_slots(free, scale, bias_diff, first, request0, request1, weights, encoded):
    """Fill encoded[0] with one pod's encoded scores on the slots from `first` on. LeastAllocated only.

    Returns True if any score is ambiguous, in which case the output is invalid.

    free      : float64[2, S]  the free amount of both resources; -inf in an empty slot
    scale     : float64[2, S]  fixed-point units per resource unit
    bias_diff : int32[1, S]    the difference between the scaled biases of the two resources
    weights   : five int32     the two mean factors, the allocation and balance weights, and 1 + the node's bonus
    encoded   : int32[1, .]    output; its length is a multiple of 8
    """
    ambiguous = False
    for i in range(0, encoded.shape[1], _VECTOR_WIDTH):
        ambiguous |= _score_eight(free, scale, bias_diff, first + i, (request0, request1), weights, encoded, i)
    return ambiguous


@intrinsic
def _score_eight(
    typing: Any,
    free_table: Any,
    scale_table: Any,
    bias_diff: Any,
    slot: Any,
    pod_request: Any,
    weights: Any,
    encoded: Any,
    i: Any,
) -> Any:
    """Write one pod's scores on the eight slots from `slot` on to encoded[0, i:]. Return whether one is ambiguous."""

    def generate(context: Any, builder: Any, signature: Any, args: Any) -> Any:
        # The array arguments: free_table, scale_table, bias_diff and encoded.
        free_rows, scale_rows, bias_rows, encoded_rows = (
            RowAccessor(context, builder, signature.args[position], args[position]) for position in (0, 1, 2, 6)
        )
        slot = args[3]
        requests = cgutils.unpack_tuple(builder, args[4])
        factor0, factor1, allocation_weight, balance_weight, bonus = cgutils.unpack_tuple(builder, args[5])
        rows = [ir.Constant(slot.type, row) for row in (0, 1)]  # one row for each resource
        free = [free_rows.load(row, slot, _VECTOR_WIDTH) for row in rows]
        scales = [scale_rows.load(row, slot, _VECTOR_WIDTH) for row in rows]
        x = ((free[0] - requests[0]).maximum(-1.0) * scales[0]).to_int32()
        y = ((free[1] - requests[1]).maximum(-1.0) * scales[1]).to_int32()
        # LeastAllocated needs neither the complement nor its offsets, so only the bias difference is set.
        offsets = (0, 0, 0, bias_rows.load(rows[0], slot, _VECTOR_WIDTH))
        total, margin = _emit_from_remainders(
            x, y, offsets, (factor0, factor1, allocation_weight, bonus), balance_weight
        )
        encoded_rows.store(rows[0], args[7], total.value)
        return margin.any_negative()

    tuple_types = (types.UniTuple(types.float64, 2), types.UniTuple(types.int32, 5))
    return types.boolean(free_table, scale_table, bias_diff, types.intp, *tuple_types, encoded, types.intp), generate
