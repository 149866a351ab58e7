"""Karpenter batching and consolidation rules, against worked examples and reference implementations."""

import math
from datetime import UTC, datetime, timedelta

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from k8slab.application.node_autoscaling.karpenter.reasons import KeepReasons
from k8slab.domain.cluster.pod_spec import NodeTerm, PodSpec, PodTerm, Requirement, SpreadConstraint
from k8slab.domain.node_autoscaling.karpenter.batching import BatchWindow
from k8slab.domain.node_autoscaling.karpenter.budgets import NodeBudget
from k8slab.domain.node_autoscaling.karpenter.consolidation import (
    MIN_SPOT_TYPES,
    cheaper_options,
    interleave_pools,
    largest_prefix,
    order_by_price,
    spot_options,
    within_budgets,
)
from k8slab.domain.node_autoscaling.karpenter.preferences import RelaxationPolicy, relaxations
from k8slab.errors import InputError


@given(st.lists(st.integers(0, 40), min_size=1, max_size=30), st.integers(0, 5), st.integers(0, 8))
def test_batch_closes_after_idle_or_maximum_duration(times, idle, more):
    most = idle + more
    window, opened, last, closed = BatchWindow(idle, most), None, None, []
    expected = []
    for now in range(60):
        if now in times:
            window.trigger(now)
            opened, last = (now if opened is None else opened), now
        if opened is not None and (now - last >= idle or now - opened >= most):
            expected.append(now)
            opened = None
        if window.closes_ns is not None and window.closes_ns <= now:
            closed.append(now)
            window.close()
    assert closed == expected


def test_idle_duration_above_maximum_is_rejected():
    with pytest.raises(InputError, match="batch idle duration is 5 ns and maximum duration is 4 ns"):
        BatchWindow(5, 4)


@pytest.mark.long
@given(st.lists(st.lists(st.tuples(st.integers(0, 5), st.sampled_from(["budget", "no room", "pdb"])), max_size=9)))
def test_only_changed_reasons_are_reported(looks):
    reasons, reported = KeepReasons(), {}
    for scan in looks:
        reasons.begin()
        recorded = {}
        for row, why in scan:
            reasons.record(np.array([row]), why)
            recorded[row] = why
        rows, why = reasons.take_changed()
        assert list(zip(rows.tolist(), why, strict=True)) == [
            one for one in recorded.items() if reported.get(one[0]) != one[1]
        ]
        reported |= recorded
        reasons.forget(3)
        reported.pop(3, None)


@pytest.mark.long
@given(
    st.datetimes(datetime(2024, 1, 1), datetime(2024, 3, 1)),
    st.sampled_from(["*/7 3 * * *", "0 0 1 * *", "30 6 * * mon", "@hourly", "0 0 30 2 *"]),
    st.integers(1, 300),
    st.integers(0, 20_000),
)
def test_budget_state_is_constant_until_reported_time(moment, schedule, minutes, later):
    budget = NodeBudget(schedule=schedule, duration=timedelta(minutes=minutes))
    now = moment.replace(tzinfo=UTC)
    active, until = budget.active_until(now)
    other = now + timedelta(seconds=later)
    assert until is None or until > now
    if until is None or other < until:
        assert budget.is_active(other) is active


def test_budget_without_schedule_is_always_active():
    assert NodeBudget().active_until(datetime(2024, 1, 1, tzinfo=UTC)) == (True, None)


@given(st.lists(st.integers(0, 4), max_size=20))
def test_pools_are_interleaved_round_robin(pools):
    order = interleave_pools(np.array(pools, dtype=np.int64)).tolist()
    queues = {pool: [place for place, other in enumerate(pools) if other == pool] for pool in dict.fromkeys(pools)}
    turns = []
    while any(queues.values()):
        turns += sorted(queue.pop(0) for queue in queues.values() if queue)
    assert order == turns


@given(st.lists(st.tuples(st.integers(1, 9), st.integers(1, 9)), max_size=12))
def test_candidates_are_ordered_by_price_per_disruption_cost(nodes):
    price, cost = (np.array([node[k] for node in nodes], dtype=np.float64) for k in (0, 1))
    assert order_by_price(price, cost).tolist() == sorted(range(len(nodes)), key=lambda n: -nodes[n][0] / nodes[n][1])


@given(st.lists(st.integers(0, 2), max_size=20), st.lists(st.integers(0, 5), min_size=3, max_size=3))
def test_no_pool_loses_more_than_its_budget(pools, allowed):
    taken = within_budgets(np.array(pools, dtype=np.int64), dict(enumerate(allowed)))
    for pool, most in enumerate(allowed):
        mine = [bool(taken[place]) for place, other in enumerate(pools) if other == pool]
        assert mine == [number < most for number in range(len(mine))]


@given(st.integers(0, 120), st.integers(0, 130))
def test_largest_prefix_needs_logarithmic_attempts(count, works):
    attempts = []

    def attempt(length):
        attempts.append(length)
        return length if length <= works else None

    assert largest_prefix(count, attempt) == (min(count, works) if count >= 2 and works >= 2 else None)
    assert len(attempts) <= math.ceil(math.log2(max(count, 1) + 1)) + 1
    assert all(2 <= length <= count for length in attempts)


def test_binary_search_order_matches_upstream():
    """With 9 candidates the indices are 1 to 8 and the midpoint is 4, so five nodes are tried first."""
    attempts = []
    assert largest_prefix(9, lambda length: attempts.append(length)) is None
    assert attempts == [5, 3, 2]


@given(
    st.lists(st.tuples(st.booleans(), st.integers(0, 9), st.integers(0, 2)), max_size=8),
    st.lists(st.tuples(st.integers(0, 9), st.integers(0, 2)), min_size=1, max_size=4),
)
def test_replacement_options_are_cheaper_than_removed_nodes(options, gone):
    found = cheaper_options(
        np.array([one[0] for one in options], dtype=np.bool_),
        np.array([one[1] for one in options], dtype=np.float64),
        np.array([one[2] for one in options], dtype=np.int64),
        np.array([one[1] for one in gone], dtype=np.int64),
        np.array([one[0] for one in gone], dtype=np.float64),
    )
    whole = sum(price for price, _ in gone)
    within = [number for number, (possible, price, _) in enumerate(options) if possible and price < whole]
    if len(gone) > 1:
        kinds = {options[number][2] for number in within}
        alike = [price for price, kind in gone if kind in kinds]
        within = [number for number in within if options[number][1] < min(alike, default=math.inf)]
    assert np.flatnonzero(found).tolist() == within


def test_two_nodes_are_not_replaced_if_keeping_one_suffices():
    """Two nodes of type 0 at 2.0 each may be replaced by type 1 at 3.0 only if type 0 is not an option."""
    price, kind = np.array([2.0, 3.0]), np.array([0, 1])
    gone = np.array([0, 0]), np.array([2.0, 2.0])
    assert cheaper_options(np.array([True, True]), price, kind, *gone).tolist() == [False, False]
    assert cheaper_options(np.array([False, True]), price, kind, *gone).tolist() == [False, True]


def spot_case(spot_types, nodes=1, gate=True, mixed=False):
    """Evaluate `spot_types` spot options, most expensive first, and one on-demand option."""
    price = np.array([*range(spot_types, 0, -1), 0.5])
    spot = np.array([True] * spot_types + [False])
    gone = np.array([True] * nodes)
    gone[-1] &= not mixed
    return spot_options(np.ones(len(price), dtype=np.bool_), price, spot, gone, spot_to_spot=gate)


def test_spot_to_spot_requires_feature_gate():
    assert not spot_case(20, gate=False)[0].any()
    assert "is disabled" in spot_case(20, gate=False)[1]
    assert spot_case(20, gate=False, mixed=True)[0].all()
    assert spot_case(0, gate=False)[0].tolist() == [True]


def test_single_spot_node_needs_fifteen_cheaper_types():
    few, why = spot_case(MIN_SPOT_TYPES - 1)
    assert not few.any()
    assert why == "14 cheaper spot types; replacing a single spot node requires 15"
    many, _ = spot_case(MIN_SPOT_TYPES + 3)
    assert np.flatnonzero(many).tolist() == list(range(3, MIN_SPOT_TYPES + 3))
    assert spot_case(3, nodes=2)[0].tolist() == [True] * 3 + [False]


@pytest.mark.parametrize(("types", "kept"), [(14, 0), (15, 30), (16, 30)])
def test_spot_type_counts_once_for_all_of_its_zones(types, kept):
    kind, every = np.repeat(np.arange(types), 2), np.ones(2 * types, dtype=np.bool_)
    options, _ = spot_options(every, 1.0 + kind, every, every[:1], spot_to_spot=True, kind=kind)
    assert np.flatnonzero(options).tolist() == list(range(kept))


def test_preferences_are_relaxed_in_upstream_order():
    def near(key):
        return PodTerm(key, ())

    def node(key):
        return NodeTerm((Requirement(key, "Exists"),))

    spread = tuple(SpreadConstraint(key, 1, hard, ()) for key, hard in [("s1", False), ("rule", True), ("s2", False)])
    spec = PodSpec(
        near_preferred=((1, near("near 1")), (9, near("near 9"))),
        far_preferred=((50, near("far 50")),),
        node_preferred=((2, node("node 2")), (7, node("node 7")), (8, NodeTerm())),
        spread=spread,
    )
    steps = [
        [
            *(term.topology_key for one in variant.specs for term in (*one.affinity, *one.anti_affinity)),
            *(one.topology_key for one in variant.specs[0].spread if one.hard),
            *(rule.key for term in variant.terms for rule in term.expressions),
        ]
        for variant in relaxations(spec, RelaxationPolicy(preferences=True, taints=False))
    ]
    assert steps == [
        ["far 50", "near 9", "near 1", "s1", "rule", "s2"],
        ["far 50", "near 1", "s1", "rule", "s2"],
        ["far 50", "s1", "rule", "s2"],
        ["s1", "rule", "s2"],
        ["s1", "rule", "s2", "node 7"],
        ["s1", "rule", "s2", "node 2"],
        ["s1", "rule", "s2"],
        ["rule", "s2"],
        ["rule"],
    ]
    for variant in (True, False):
        assert relaxations(spec, RelaxationPolicy(preferences=variant, taints=False))[-1].specs == (spec,)
