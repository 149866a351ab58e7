"""Fault sampling and the resulting heartbeats, against reference implementations."""

from dataclasses import replace
from math import log

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from k8slab.domain.cluster.columns import Codes, Names
from k8slab.domain.cluster.pod_spec import ZONE
from k8slab.domain.health.detectors import FixedTimeout, LeaseMonitor, PhiAccrual
from k8slab.domain.instants import SECOND_NS
from k8slab.errors import InputError, UnknownName
from k8slab.simulation.health.fault_kinds import KINDS
from k8slab.simulation.health.fault_times import (
    DOWN,
    EFFECTS,
    LATE,
    SILENT,
    SLOW,
    FaultTargets,
    Weibull,
    combine_faults,
    draw_renewals,
    fault_times,
    merge_intervals,
)
from k8slab.simulation.health.heartbeat_faults import FlappingHeartbeats, LateHeartbeats, LostHeartbeats, SlowNodes
from k8slab.simulation.health.heartbeats import Heartbeats
from k8slab.simulation.health.node_failures import (
    CorrelatedFailures,
    ListedFailures,
    NodeFailures,
    RackFailures,
    ZoneFailures,
)

HOUR, DAY = 3600 * SECOND_NS, 86_400 * SECOND_NS
WEEK = 7 * DAY


def targets(nodes: int = 60, zones: int = 3, racks: int = 6) -> FaultTargets:
    rows = np.arange(nodes)
    labels = {
        ZONE: Codes.of(f"zone-{row % zones}" for row in rows.tolist()),
        "rack": Codes.of(f"rack-{row % racks}" for row in rows.tolist()),
    }
    return FaultTargets(Names(prefix="node-", count=nodes), labels)


def rng(seed: int = 1) -> np.random.Generator:
    return np.random.default_rng(seed)


# -- sampling -----------------------------------------------------------------------


@pytest.mark.parametrize("shape", [0.6, 1.0, 3.0, 0])
def test_weibull_durations_have_requested_mean(shape):
    drawn = Weibull(5 * HOUR, shape).draw(40_000, rng())
    assert drawn.mean() == pytest.approx(5 * HOUR, rel=0.03)
    assert drawn.min() >= 1


def test_weibull_shape_controls_variability():
    def spread(shape: float) -> float:
        drawn = Weibull(HOUR, shape).draw(40_000, rng())
        return float(drawn.std() / drawn.mean())

    assert spread(1.0) == pytest.approx(1.0, rel=0.03)
    assert spread(0.5) > 2
    assert spread(4.0) < 0.3


def test_node_fails_again_only_after_repair():
    which, start, duration = draw_renewals(20, Weibull(HOUR), Weibull(HOUR), WEEK, rng())
    for node in range(20):
        mine = np.argsort(start[which == node])
        begins, ends = start[which == node][mine], (start + duration)[which == node][mine]
        assert (begins[1:] > ends[:-1]).all()
    # One hour up and one hour down gives each node 84 failures per week.
    assert len(start) / 20 == pytest.approx(84, rel=0.1)
    assert start.max() < WEEK


def test_zone_failure_hits_all_its_nodes_at_once():
    found = ZoneFailures(mtbf="1d", repair="30m", repair_shape=0).draw(targets(), WEEK, rng())
    found = combine_faults([found])
    assert len(found.start_ns)
    for start in np.unique(found.start_ns):
        hit = found.node_row[found.start_ns == start]
        assert (hit % 3 == hit[0] % 3).all()
        assert len(hit) == 20
    assert (found.duration_ns == 30 * 60 * SECOND_NS).all()


def test_rack_failures_can_be_limited_to_named_racks():
    found = RackFailures(mtbf="12h", values=["rack-2"]).draw(targets(), WEEK, rng())
    assert len(found.node_row)
    assert (found.node_row % 6 == 2).all()


def test_correlated_failure_spreads_only_within_rack():
    fault = CorrelatedFailures(mtbf="100d", probability=0.5, lag="20s")
    found = combine_faults([fault.draw(targets(600, racks=20), WEEK, rng())])
    firsts = found.start_ns[np.append(True, np.diff(found.start_ns) > 600 * SECOND_NS)]
    bursts = np.searchsorted(firsts, found.start_ns, side="right")
    assert len(firsts) == pytest.approx(600 / 100 * 7, rel=0.4)
    sizes = []
    for burst in range(1, len(firsts) + 1):
        racks = found.node_row[bursts == burst] % 20
        sizes.append(len(racks))
        assert (racks == racks[0]).all()
    # The first node, and half of the other 29 in its rack.
    assert np.mean(sizes) == pytest.approx(1 + 29 / 2, rel=0.1)


def test_correlated_failure_spreads_to_none_at_probability_zero_and_all_at_one():
    def struck(probability: float) -> int:
        found = CorrelatedFailures(mtbf="1000d", probability=probability).draw(targets(600), 100 * DAY, rng())
        return len(found.start_ns)

    alone = struck(0.0)
    assert alone == pytest.approx(60, rel=0.5)
    assert struck(1.0) == 100 * alone


def test_listed_failures_match_their_events():
    fault = ListedFailures(
        events=[
            {"at": "2h", "duration": "10m", "label": ZONE, "value": "zone-1"},
            {"at": "1h", "duration": "5m", "node": "node-7"},
            {"at": "1h", "duration": "5m", "node": "node-8", "effect": "slow", "amount": 4},
            {"at": 60, "duration": 30, "node": "node-9", "effect": "late", "amount": "20s"},
            {"at": "9d", "duration": "5m", "node": "node-1"},
        ]
    )
    found = fault.draw(targets(), WEEK, rng())
    rows = [(s // SECOND_NS, EFFECTS[e], n, d // SECOND_NS, v) for s, e, n, d, v, _ in zip(*found, strict=True)][:3]
    assert rows == [(60, "late", 9, 30, 20e9), (3600, "down", 7, 300, 0), (3600, "slow", 8, 300, 4)]
    assert found.node_row[3:].tolist() == list(range(1, 60, 3))


def test_a_lost_heartbeat_is_lost_with_its_probability():
    found = combine_faults([LostHeartbeats(probability=0.05).draw(targets(40), DAY, rng())])
    beats = Heartbeats(np.zeros(40, dtype=np.int64), found, DAY)
    arrived = sum(len(beats.arrivals(row)) for row in range(40))
    assert arrived / (40 * 8640) == pytest.approx(0.95, abs=0.002)


def test_a_late_heartbeat_arrives_within_its_delay():
    found = combine_faults([LateHeartbeats(probability=0.1, delay=("2s", "4s")).draw(targets(4), DAY, rng())])
    beats = Heartbeats(np.zeros(4, dtype=np.int64), found, DAY)
    offset = np.concatenate([beats.arrivals(row) % (10 * SECOND_NS) for row in range(4)])
    late = offset > 0
    assert late.mean() == pytest.approx(0.1, abs=0.01)
    assert offset[late].min() >= 2 * SECOND_NS
    assert offset[late].max() <= 4 * SECOND_NS


def test_flapping_loses_the_expected_share_of_heartbeats():
    fault = FlappingHeartbeats(mtbf="6h", duration="20m", lost="60s", heard="30s")
    found = combine_faults([fault.draw(targets(50), WEEK, rng())])
    assert (found.effect == SILENT).all()
    # Two thirds of the flapping intervals, which cover 20 of every 380 minutes.
    lost = found.duration_ns.sum() / (50 * WEEK)
    assert lost == pytest.approx(2 / 3 * 20 / 380, rel=0.15)


def test_slow_nodes_are_slow_by_a_factor_in_the_range():
    found = SlowNodes(mtbf="1d", factor=(3, 5)).draw(targets(), WEEK, rng())
    assert (found.effect == SLOW).all()
    assert len(found.value) > 100
    assert (found.value >= 3).all()
    assert (found.value <= 5).all()


def test_node_failure_draws_are_reproducible_and_grow_with_duration():
    fault = NodeFailures(mtbf="2d")
    again = replace(fault, nodes=[])
    one, other = fault.draw(targets(), WEEK, rng(3)), again.draw(targets(), WEEK, rng(3))
    assert all((a == b).all() for a, b in zip(one, other, strict=True))
    longer = fault.draw(targets(), 2 * WEEK, rng(3))
    assert len(longer.start_ns) > len(one.start_ns)


@pytest.mark.long
def test_large_fault_draw_is_stored_as_arrays():
    found = NodeFailures(mtbf="1h", repair="1m").draw(targets(10_000), 4 * DAY, rng())
    assert len(found.start_ns) > 900_000
    assert all(isinstance(column, np.ndarray) for column in found)


intervals = st.lists(st.tuples(st.integers(0, 3), st.integers(0, 30), st.integers(1, 12)), max_size=12)


@given(intervals)
def test_merged_intervals_cover_what_the_single_ones_cover(given_intervals):
    node, start, length = (np.array([row[c] for row in given_intervals], dtype=np.int64) for c in range(3))
    found = merge_intervals(node, start, start + length)
    covered = {(n, t) for n, s, d in given_intervals for t in range(s, s + d)}
    again = [(n, t) for n, s, e in zip(*(column.tolist() for column in found), strict=True) for t in range(s, e)]
    assert sorted(again) == sorted(covered)
    for n in set(node.tolist()):
        mine = found[0] == n
        assert (found[1][mine][1:] > found[2][mine][:-1]).all()


# -- heartbeats -----------------------------------------------------------------------


@st.composite
def schedules(draw):
    """Draw a few faults on three nodes, at whole seconds so that some coincide with heartbeats."""
    count = draw(st.integers(0, 6))
    at = [draw(st.integers(0, 900)) for _ in range(count)]
    length = [draw(st.integers(1, 400)) for _ in range(count)]
    node = [draw(st.integers(0, 2)) for _ in range(count)]
    effect = [draw(st.sampled_from([DOWN, SILENT, LATE, SLOW])) for _ in range(count)]
    size = [draw(st.integers(1, 40)) for _ in range(count)]
    value = [{LATE: s * 1e9, SLOW: 1 + s / 8}.get(e, 0.0) for s, e in zip(size, effect, strict=True)]
    rows = [
        fault_times(np.array([s * SECOND_NS]), e, np.array([n]), np.array([d * SECOND_NS]), v)
        for s, e, n, d, v in zip(at, effect, node, length, value, strict=True)
    ]
    phase = np.array([draw(st.integers(0, 9)) for _ in range(3)], dtype=np.int64) * SECOND_NS
    # Some nodes join later, possibly during one of their faults.
    joined = [draw(st.integers(-1, 900)) * draw(st.booleans()) for _ in range(3)]
    joined_ns = np.array([s * SECOND_NS if s > 0 else -1 for s in joined], dtype=np.int64)
    return Heartbeats(phase, combine_faults(rows), 2000 * SECOND_NS, joined_ns=draw(st.sampled_from([joined_ns, None])))


DETECTORS = [
    FixedTimeout(25 * SECOND_NS),
    LeaseMonitor(40 * SECOND_NS),
    PhiAccrual(threshold=5, window=7),
    FixedTimeout(9 * SECOND_NS),  # suspects every node between two heartbeats
]


@pytest.mark.long
@given(schedules(), st.sampled_from(DETECTORS), st.booleans())
def test_search_near_faults_matches_exhaustive_search(beats, detector, has_history):
    beats = replace(beats, has_history=has_history)
    near, everywhere = beats.suspicions(detector), beats.suspicions(detector, exhaustive=True)
    assert [column.tolist() for column in near] == [column.tolist() for column in everywhere]


@pytest.mark.long
@pytest.mark.compiled
@given(schedules())
def test_heartbeat_arrivals_match_loop_reference(beats):
    for row in range(3):
        assert beats.arrivals(row).tolist() == reference_arrivals(beats, row)


def reference_arrivals(beats: Heartbeats, row: int) -> list[int]:
    """Return the heartbeat arrivals of one node by simulating its kubelet in a loop."""
    faults = [f for f in zip(*(c.tolist() for c in beats.faults), strict=True) if f[2] == row]

    def holds(effect: int, at: float) -> list[float]:
        return [f[4] for f in faults if f[1] == effect and f[0] <= at < f[0] + f[3]]

    edges = sorted({t for f in faults if f[1] in (DOWN, SLOW) for t in (f[0], f[0] + f[3])} | {beats.until_ns})
    now, wait, was_down, found = 0, int(beats.phase_ns[row]), False, []
    joined = -1 if beats.joined_ns is None else int(beats.joined_ns[row])
    if joined >= 0:
        now, wait = joined, 0
    factor = 1.0
    while now < beats.until_ns:
        if holds(DOWN, now):
            now, was_down = next(e for e in edges if e > now), True
            continue
        new = max([1.0, *holds(SLOW, now)])
        interval = int(beats.interval_ns * new)
        wait = 0 if was_down else wait * interval // int(beats.interval_ns * factor)
        factor, was_down = new, False
        end = next(e for e in edges if e > now)
        while now + wait < min(end, beats.until_ns):
            now, wait = now + wait, interval
            if not holds(SILENT, now):
                found.append(now + max([0, *(int(v) for v in holds(LATE, now))]))
        now, wait = end, now + wait - end
    if joined >= 0 and joined not in found:
        found.append(joined)
    return sorted(t for t in found if t < beats.until_ns)


def test_heartbeats_of_healthy_nodes_are_not_evaluated():
    asked = []

    class Counting:
        memory = 1

        def deadlines(self, arrivals_ns):
            asked.append(len(arrivals_ns))
            return arrivals_ns + 40 * SECOND_NS

    fault = fault_times(np.array([DAY]), DOWN, np.array([3]), np.array([HOUR]))
    beats = Heartbeats(np.zeros(5000, dtype=np.int64), combine_faults([fault]), WEEK)
    found = beats.suspicions(Counting())
    # 302 million heartbeats in this week.
    assert sum(asked) < 1000
    assert found.node_rows.tolist() == [3]
    assert (found.start_ns[0] - DAY) / SECOND_NS == 30
    assert found.end_ns[0] == DAY + HOUR


@pytest.mark.long
def test_a_dead_node_is_unknown_35_to_50_seconds_after_its_death():
    at = np.arange(1000, dtype=np.int64) * 1_234_567_891 + DAY
    fault = fault_times(at, DOWN, np.arange(1000), np.full(1000, HOUR))
    beats = Heartbeats.with_random_phases(1000, combine_faults([fault]), 2 * DAY, rng())
    delay = (beats.suspicions(LeaseMonitor(40 * SECOND_NS)).start_ns - at) / SECOND_NS
    # The first monitor pass beyond the 40 s grace period is 45 s after the pass that saw the last heartbeat. That
    # heartbeat came up to 10 s before the failure, and up to 5 s before that pass.
    assert 35 < delay.min() < 36
    assert 49 < delay.max() <= 50


# -- bad input ------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("table", "message"),
    [
        ({"kind": "node", "mtbf": "-3d"}, "fault 'node', mtbf: '-3d' is negative; expected"),
        ({"kind": "node", "mtbf": 0}, "fault 'node', mtbf: 0 is too short; expected"),
        ({"kind": "node", "mtbf": "soon"}, "mtbf: 'soon' is not a duration; expected"),
        ({"kind": "node", "mtbf": "1d", "repair": "-5m"}, "fault 'node', repair: '-5m' is negative; expected"),
        ({"kind": "node", "mtbf": "1d", "shape": -1}, "fault 'node', shape: -1; expected a Weibull shape"),
        ({"kind": "slow", "mtbf": "1d", "factor": [5, 2]}, "factor: minimum 5 is above maximum 2"),
        ({"kind": "slow", "mtbf": "1d", "factor": 0.5}, "factor: 0.5; expected a factor of 1 or more"),
        (
            {"kind": "late-heartbeats", "probability": 0.1, "delay": ["60s", "5s"]},
            "delay: minimum '60s' is above maximum '5s'",
        ),
        (
            {"kind": "lost-heartbeats", "probability": 1.0},
            "probability: 1.0; expected a probability of at least 0 and less than 1",
        ),
        ({"kind": "correlated", "mtbf": "1d", "probability": "half"}, "probability: 'half'; expected a number"),
        ({"kind": "list", "events": [{"at": "1h"}]}, r"events\[0\]: .* expected either a node"),
        ({"kind": "list", "events": [{"at": 1, "duration": 1}]}, "expected either a node, or a label and its value"),
        ({"kind": "list", "events": [{"at": 1, "duration": 1, "nod": "a"}]}, "did you mean 'node'"),
        (
            {"kind": "list", "events": [{"at": 1, "duration": 1, "node": "a", "effect": "dwn"}]},
            r"unknown effect 'dwn'; did you mean 'down'\?",
        ),
        (
            {"kind": "list", "events": [{"at": 1, "duration": 1, "node": "a", "effect": "slow"}]},
            "need an amount; other effects take none",
        ),
    ],
)
def test_invalid_fault_names_key_and_value(table, message):
    with pytest.raises(InputError, match=message):
        KINDS[table["kind"]](**{key: value for key, value in table.items() if key != "kind"})


@pytest.mark.parametrize(
    ("fault", "message"),
    [
        (NodeFailures(mtbf="1d", nodes=["node-600"]), r"unknown node 'node-600'; did you mean 'node-60?0?'\?"),
        (RackFailures(mtbf="1d", values=["rack-9"]), r"unknown value of node label 'rack' 'rack-9'; did you mean"),
        (RackFailures(mtbf="1d", label="rak"), r"unknown node label 'rak'; did you mean 'rack'\?"),
        (ListedFailures(events=[{"at": 1, "duration": 1, "node": "nde-5"}]), r"did you mean 'node-5'\?"),
    ],
)
def test_unknown_fault_target_suggests_close_match(fault, message):
    with pytest.raises(UnknownName, match=message):
        fault.draw(targets(), DAY, rng())


def test_poisson_window_rate_gives_loss_probability():
    # The probability that a window of a Poisson process with this rate covers a given heartbeat.
    assert 1 - np.exp(np.log1p(-0.3)) == pytest.approx(0.3)
    assert -log(1 - 0.3) == pytest.approx(0.3567, abs=1e-4)
