"""SIMD primitives against NumPy and scalar references."""

from fractions import Fraction
from math import floor

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from k8slab.kernels._numba.jit import no_refcount_kernel
from k8slab.kernels.scheduling.encoded_scores import (
    MEAN_BITS,
    FixedPointScorer,
    is_fixed_point_exact,
    scale_requests,
    score_fixed_point,
    score_slots,
    store_slot,
)
from k8slab.kernels.scheduling.fused_score import FusedScorer, score_fused
from k8slab.kernels.scheduling.lanes import (
    CHANGED,
    LANES,
    SAME,
    UNRESOLVED,
    count_equal,
    count_tied,
    pick_first,
    pick_tied,
    recompute_parent,
    sibling_max,
    update_parent,
)
from tests.support.strategies import examples


@no_refcount_kernel
def _recompute(rows, child, row, held, counts, was, had):
    if held is None:
        return recompute_parent(rows, child, row, None, 0, counts, 0, was, had)
    return recompute_parent(rows, child, row, held, 1, counts, 0, was, had)


def _random_rows(dtype, held, seed, values):
    """Draw twelve rows, where 2 to 9 are siblings and 11 is their parent, and the tie count of each sibling."""
    draw = np.random.default_rng(seed)
    rows = (draw.integers(0, values, (12, LANES)) + np.iinfo(dtype).max - values).astype(dtype)
    child_counts = np.ones((9, LANES), "u1") if held is None else draw.integers(1, 32, (9, LANES)).astype(held)
    return draw, rows, child_counts


def _expected_parent(rows, child_counts):
    """Return the expected maxima and tie counts of row 11."""
    most = rows[2:10].max(axis=0)
    return most.tolist(), (child_counts[1:] * (rows[2:10] == most).astype("u2")).sum(axis=0).tolist()


COUNTED = pytest.mark.parametrize(("held", "counts"), [(None, "u1"), ("u1", "u1"), ("u1", "u2"), ("u2", "u2")])


@pytest.mark.long
@COUNTED
@settings(max_examples=examples(40))
@given(dtype=st.sampled_from(["u1", "u2", "u4"]), seed=st.integers(0, 2**32), values=st.integers(1, 9))
def test_recompute_parent_gives_maxima_and_tie_counts(held, counts, dtype, seed, values):
    _, rows, child_counts = _random_rows(dtype, held, seed, values)
    found, before = np.full((1, LANES), 3, counts), rows[11].tolist()
    was, had = np.zeros((1, LANES), dtype), np.zeros((1, LANES), counts)
    given_held = None if held is None else child_counts
    most, many = _expected_parent(rows, child_counts)
    assert _recompute(rows, 2, 11, given_held, found, was, had) == (before != most or found[0].tolist() != [3] * LANES)
    assert (rows[11].tolist(), found[0].tolist()) == (most, many)
    assert (was[0].tolist(), had[0].tolist()) == (before, [3] * LANES)
    assert not _recompute(rows, 2, 11, given_held, found, None, None)


@no_refcount_kernel
def _update(rows, was, held, had, counts, kept):
    return update_parent(rows, 4, 11, was, held, 3, had, counts, 0, kept)


@pytest.mark.long
@COUNTED
@settings(max_examples=examples(40))
@given(dtype=st.sampled_from(["u1", "u2", "u4"]), seed=st.integers(0, 2**32), values=st.integers(1, 9))
def test_update_parent_matches_full_recompute(held, counts, dtype, seed, values):
    held = held or "u1"
    draw, rows, child_counts = _random_rows(dtype, held, seed, values)
    found = np.zeros((1, LANES), counts)
    _recompute(rows, 2, 11, child_counts, found, None, None)
    was, had, kept = rows[4:5].copy(), child_counts[3:4].copy(), np.zeros_like(found)
    before, many_before = rows[11].tolist(), found[0].tolist()
    some = draw.random(LANES) < draw.choice([0, 0.02, 0.5])
    rows[4] = np.where(some, (draw.integers(0, values + 1, LANES) + np.iinfo(dtype).max - values), rows[4])
    child_counts[3] = np.where(some, draw.integers(1, 32, LANES), child_counts[3])
    most, many = _expected_parent(rows, child_counts)
    status = _update(rows, was, child_counts, had, found, kept)
    assert (was[0].tolist(), kept[0].tolist()) == (before, many_before)
    if status == UNRESOLVED:
        assert (np.array(most) < before).any()
        _recompute(rows, 2, 11, child_counts, found, None, None)
    else:
        assert status == (SAME if (most, many) == (before, many_before) else CHANGED)
    assert (rows[11].tolist(), found[0].tolist()) == (most, many)


@no_refcount_kernel
def _pick(rows, first, c, best, counts, rank):
    below = 0 if counts is None else 1
    return (
        sibling_max(rows, first, c),
        count_tied(rows, first, c, best, counts, below),
        pick_tied(rows, first, c, best, counts, below, rank),
        pick_first(rows, first, c, best),
    )


@pytest.mark.long
@settings(max_examples=examples(60))
@given(
    dtype=st.sampled_from(["u1", "u2", "u4"]),
    held=st.sampled_from([None, "u1", "u2"]),
    seed=st.integers(0, 2**32),
    values=st.integers(1, 4),
)
def test_pick_tied_finds_sibling_by_rank(dtype, held, seed, values):
    draw = np.random.default_rng(seed)
    rows = (draw.integers(0, values, (12, LANES)) + np.iinfo(dtype).max - values).astype(dtype)
    top = 9 if held is None else np.iinfo(held).max
    counts = None if held is None else draw.integers(1, top + 1, (9, LANES)).astype(held)
    first, c = 3, int(draw.integers(LANES))
    column = rows[first : first + 8, c]
    best = column.max()
    # The number of tied nodes below each sibling.
    each = np.where(column == best, 1 if counts is None else counts[1:, c].astype(int), 0)
    for rank in {0, int(draw.integers(each.sum())), int(each.sum()) - 1}:
        row = int(np.searchsorted(np.cumsum(each), rank, side="right"))
        tied = (row, rank - each[:row].sum())
        assert _pick(rows, first, c, best, counts, rank) == (best, each.sum(), tied, column.argmax())
    assert _pick(rows, first, c, 0, counts, 0)[-1] < 8


@no_refcount_kernel
def _count_equal(numbers, first, wanted):
    return count_equal(numbers, first, wanted)


@pytest.mark.long
@given(seed=st.integers(0, 2**32), values=st.sampled_from([1, 3, 256]), first=st.sampled_from([0, 7, LANES]))
def test_count_equal_matches_numpy(seed, values, first):
    numbers = (255 - np.random.default_rng(seed).integers(0, values, (1, 2 * LANES))).astype(np.uint8)
    for wanted in (numbers[0, first], np.uint8(255), np.uint8(0)):
        assert _count_equal(numbers, first, wanted) == (numbers[0, first : first + LANES] == wanted).sum()


@settings(max_examples=examples(150))
@given(
    has=st.tuples(*[st.sampled_from([1, 4, 100, 1600, 2**17, 2**21 - 1, 2**22, 2**30 - 1])] * 2),
    least=st.booleans(),
    weights=st.tuples(st.integers(0, 3), st.integers(1, 100), st.integers(1, 100), st.integers(0, 3)),
    seed=st.integers(0, 2**32),
)
def test_fixed_point_scores_match_fused_scores(has, least, weights, seed):
    draw = np.random.default_rng(seed)
    steps = np.array([[max(amount // 8, 1)] for amount in has]) if seed % 2 else np.ones((2, 1))
    request = (
        draw.integers(0, 9, (2, LANES)) * steps
        if seed % 2
        else draw.integers(0, np.array(has)[:, None] + 2, (2, LANES))
    )
    request, has = request.astype(np.float64), np.array(has, dtype=np.float64)
    holds = np.floor(has * draw.choice([0, 0.25, 0.37, 0.5, 1.0], 2))
    pair = FusedScorer(0, 1, least, np.array(weights, dtype=np.float64))
    whole = weights[1] + weights[2]
    share = np.array(weights[1:3]) * -(-(1 << MEAN_BITS) // whole)
    balance = np.where(request.sum(axis=0) > 0, weights[3], 0).astype(np.int32)
    sizes = scale_requests(request, np.array([[9.0, 11.0], has]))
    assert (sizes is None) == (has.max() > 2**22)
    asked = np.zeros((0, LANES), np.int32) if sizes is None else sizes
    points = FixedPointScorer(share.astype(np.int32), weights[0], balance[None], np.zeros(0, np.int32), asked)
    wanted = np.zeros(LANES, np.int32)
    score_fused(has, holds, request, 7.0, pair, wanted)
    fits = ((holds[:, None] + request <= has[:, None]) | (request <= 0)).all(axis=0)
    allowed = -draw.integers(0, 2, (2, LANES)).astype(np.int32)
    best = np.zeros((4, LANES), np.uint16)
    if not is_fixed_point_exact(has, holds, pair, points):
        assert not least
        assert has.max() >= 2**21
        return
    score_fixed_point(has, holds, request, 7.0, pair, points, allowed, 1, best, 2, -1)
    assert best[2].tolist() == (wanted * fits & allowed[1]).tolist()
    if sizes is not None:
        score_fixed_point(has, holds, request, 7.0, pair, points, allowed, 1, best, 3, 1)
        assert best[3].tolist() == best[2].tolist()
    assert not best[:2].any()


@pytest.mark.long
def test_fixed_point_is_rejected_when_inexact():

    pair = FusedScorer(0, 1, True, np.ones(4))
    none = np.zeros((1, LANES), np.int32)
    points = FixedPointScorer(np.array([1, 1], np.int32), 1, none, none[0], none)
    has, none = np.array([10.0, 20.0]), np.zeros(2)
    assert is_fixed_point_exact(has, none, pair, points)
    assert not is_fixed_point_exact(np.array([0.0, 20.0]), none, pair, points)
    assert not is_fixed_point_exact(np.array([2.0**30, 20.0]), none, pair, points)
    assert not is_fixed_point_exact(has, np.array([11.0, 0.0]), pair, points)
    assert not is_fixed_point_exact(has, none, pair, points._replace(mean_factor=np.zeros(2, np.int32)))


@no_refcount_kernel
def _slots(has, holds, pair, ask, whole, first, left, part, raised, found):
    """Score one pod on the nodes in the slots from `first` on. has, holds : float64[2, M]"""
    for i in range(has.shape[1]):
        store_slot(has[:, i], holds[:, i], pair, left, part, raised, first + i)
    weights = (whole[0], whole[1], whole[2], whole[3], whole[4])
    return score_slots(left, part, raised, first, ask[0], ask[1], weights, found)


def naive_slot(can, held, ask, weights, bonus):
    """Return score + 1, or 0 if the pod does not fit, and the balance before flooring."""
    left = [Fraction(c - h - a) for c, h, a in zip(can, held, ask, strict=True)]
    of_use, *of_each, of_balance = weights
    percent = [floor(100 * free / c) for free, c in zip(left, can, strict=True)]
    mean = floor(Fraction(sum(w * p for w, p in zip(of_each, percent, strict=True)), sum(of_each)))
    balance = 100 * (1 - abs(left[0] / can[0] - left[1] / can[1]) / 2)
    points = 1 + of_use * mean + (of_balance if any(ask) else 0) * floor(balance) + bonus
    return (points if min(left) >= 0 else 0), balance


@pytest.mark.long
@settings(max_examples=examples(150))
@given(
    shape=st.tuples(*[st.sampled_from([1, 4, 100, 1600, 2**17, 2**30 - 1])] * 2),
    ask=st.tuples(st.integers(0, 60), st.integers(0, 60)),
    weights=st.tuples(st.integers(0, 3), st.integers(1, 100), st.integers(1, 100), st.integers(0, 3)),
    seed=st.integers(0, 2**32),
)
def test_slot_scores_match_exact_fractions(shape, ask, weights, seed):
    draw, first, nodes, slots = np.random.default_rng(seed), 8, 13, 16
    can = np.array(shape)[:, None] * draw.integers(1, 3, (2, nodes))
    can = np.minimum(can, 2**30 - 1)
    held = np.floor(can * draw.choice([0, 0.25, 0.37, 0.5, 1.0], (2, nodes))).astype(np.int64)
    ask = [amount * max(most // 50, 1) for amount, most in zip(ask, shape, strict=True)]
    share = np.array(weights[1:3]) * -(-(1 << MEAN_BITS) // (weights[1] + weights[2]))
    whole = np.array([*share, weights[0], weights[3] if any(ask) else 0, 1 + 7], dtype=np.int32)
    pair = FusedScorer(0, 1, True, np.array(weights, dtype=np.float64))
    left, part = np.full((2, first + slots), -np.inf), np.ones((2, first + slots))
    raised, found = np.zeros((1, first + slots), np.int32), np.full((1, slots), -9, np.int32)
    asked = np.array(ask, dtype=np.float64)
    is_open = _slots(can * 1.0, held * 1.0, pair, asked, whole, first, left, part, raised, found)
    wanted = [naive_slot(c, h, ask, weights, 7) for c, h in zip(can.T.tolist(), held.T.tolist(), strict=True)]
    if is_open:
        assert any(points and abs(balance - round(balance)) < 1e-6 for points, balance in wanted)
    else:
        assert found[0].tolist() == [points for points, _ in wanted] + [0] * (slots - nodes)


@pytest.mark.long
def test_empty_slots_are_infeasible():
    left, part, raised = np.full((2, 8), -np.inf), np.ones((2, 8)), np.zeros((1, 8), np.int32)
    found, whole, none = np.full((1, 8), 5, np.int32), np.ones(5, np.int32), np.zeros((2, 0))
    assert not _slots(none, none, FusedScorer(0, 1, True, np.ones(4)), np.zeros(2), whole, 0, left, part, raised, found)
    assert not found.any()
