"""Node lifecycle: zone states, heartbeats, taints and the eviction queue."""

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from k8slab.application.disruption.evictor import Evictor
from k8slab.application.health.node_lifecycle import NodeLifecycleController
from k8slab.application.runtime.calendar import Calendar
from k8slab.application.runtime.event_log import EventLog
from k8slab.domain.cluster.columns import Codes, Taint, Toleration
from k8slab.domain.cluster.pod_spec import ZONE
from k8slab.domain.cluster.state_codes import UNKNOWN
from k8slab.domain.health.node_lifecycle.eviction_queue import EvictionQueue, TokenBucket
from k8slab.domain.health.node_lifecycle.heartbeats import NodeMonitor, NodeObservation
from k8slab.domain.health.node_lifecycle.node_taints import (
    NOT_READY,
    UNREACHABLE,
    UNSCHEDULABLE,
    excluded_from_disruption,
    no_execute_taints,
    no_schedule_taints,
)
from k8slab.domain.health.node_lifecycle.taint_eviction import (
    EvictionTimer,
    TimedToleration,
    admitted_tolerations,
    default_tolerations,
    eviction_timer,
    min_toleration_seconds,
)
from k8slab.domain.health.node_lifecycle.zones import (
    DisruptionStep,
    EvictionRates,
    ZoneState,
    evaluate_zones,
    zone_key,
    zone_state,
)
from k8slab.domain.instants import SECOND_NS as S
from k8slab.errors import InputError
from k8slab.infrastructure import VirtualClock
from k8slab.state import ClusterState

NORMAL, PARTIAL, FULL = ZoneState
RATES = EvictionRates()


# -- zones -------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("ready", "not_ready", "state"),
    [(0, 0, NORMAL), (5, 0, NORMAL), (0, 1, FULL), (1, 2, NORMAL), (2, 3, PARTIAL), (9, 11, PARTIAL), (46, 54, NORMAL)],
)
def test_zone_state_follows_ready_counts(ready, not_ready, state):
    assert zone_state(ready, not_ready) is state


def test_eviction_rate_depends_on_zone_state_and_size():
    assert RATES.for_zone(NORMAL, 10) == RATES.for_zone(FULL, 10) == 0.1
    assert (RATES.for_zone(PARTIAL, 51), RATES.for_zone(PARTIAL, 50)) == (0.01, 0.0)
    assert RATES.for_zone(FULL, 99, all_zones_full=True) == 0.0


def test_evictions_stop_while_all_zones_are_fully_disrupted():
    first = evaluate_zones({"a": (5, 0), "b": (5, 0)}, {}, RATES)
    assert (first.step, first.rates) == (DisruptionStep.NONE, {"a": 0.1, "b": 0.1})
    one = evaluate_zones({"a": (0, 5), "b": (5, 0)}, first.states, RATES)
    assert (one.step, one.rates, one.states["a"]) == (DisruptionStep.NONE, {"a": 0.1}, FULL)
    dark = evaluate_zones({"a": (0, 5), "b": (0, 5)}, one.states, RATES)
    assert (dark.step, dark.rates) == (DisruptionStep.ENTERED, {"a": 0.0, "b": 0.0})
    still = evaluate_zones({"a": (0, 5), "b": (0, 5)}, dark.states, RATES)
    assert (still.step, still.rates) == (DisruptionStep.NONE, {})
    back = evaluate_zones({"a": (0, 5), "b": (1, 4)}, still.states, RATES)
    assert (back.step, back.rates) == (DisruptionStep.LEFT, {"a": 0.1, "b": 0.0})


def test_zone_with_only_excluded_nodes_is_ignored():
    found = evaluate_zones({"a": (0, 5), "b": (0, 0)}, {}, RATES)
    assert (found.step, dict(found.states)) == (DisruptionStep.ENTERED, {"a": FULL})


def test_labels_determine_exclusion_and_zone_key():
    assert excluded_from_disruption({"node.kubernetes.io/exclude-disruption": "false"})
    assert not excluded_from_disruption({})
    assert zone_key({"topology.kubernetes.io/region": "eu", "topology.kubernetes.io/zone": "a"}) == "eu:a"
    assert zone_key({"topology.kubernetes.io/zone": "a"}) == ":a"
    assert zone_key({}) == ""


@pytest.mark.parametrize("counts", [(-1, 0), (0, -1)])
def test_negative_node_count_is_rejected(counts):
    with pytest.raises(InputError, match="expected 0 or more of each"):
        zone_state(*counts)


@given(st.integers(0, 300), st.integers(0, 300))
def test_more_unready_nodes_never_improve_zone_state(ready, not_ready):
    order = [NORMAL, PARTIAL, FULL]
    worse = zone_state(max(0, ready - 1), not_ready + 1)
    assert order.index(worse) >= order.index(zone_state(ready, not_ready))


# -- heartbeats --------------------------------------------------------------------


MONITOR = NodeMonitor(40 * S, 60 * S)


def observation(heartbeat=0, lease=None, ready="True"):
    return NodeObservation(-(10**6) * S, ready, heartbeat, lease)


def test_node_becomes_unknown_strictly_after_grace_period():
    health, change = MONITOR.observe(observation(-900 * S), None, 0)
    assert change is None  # the grace period starts at the first observation, whatever the heartbeat time
    assert MONITOR.observe(observation(-900 * S), health, 40 * S)[1] is None
    _, change = MONITOR.observe(observation(-900 * S), health, 40 * S + 1)
    assert (change.ready, change.reason, change.pods_not_ready) == ("Unknown", "NodeStatusUnknown", True)
    _, not_ready = MONITOR.observe(observation(-900 * S, ready="False"), health, 41 * S)
    assert (not_ready.reason, not_ready.pods_not_ready) == ("NodeStatusUnknown", False)
    assert MONITOR.observe(observation(-900 * S, ready="Unknown"), health, 41 * S)[1] is None


@pytest.mark.parametrize("news", [{"heartbeat": 1}, {"lease": 2}])
def test_new_heartbeat_or_lease_counts_from_observation_time(news):
    health, _ = MONITOR.observe(observation(lease=1), None, 0)
    health, change = MONITOR.observe(observation(**{"lease": 1, **news}), health, 3600 * S)
    assert change is None
    assert health.probe_ns == 3600 * S


def test_older_or_equal_lease_does_not_reset_grace_period():
    health, _ = MONITOR.observe(observation(lease=5), None, 0)
    for lease in (4, 5):
        assert MONITOR.observe(observation(lease=lease), health, 41 * S)[1].reason == "NodeStatusUnknown"


def test_default_grace_periods_match_kube_controller_manager():
    assert (NodeMonitor().grace_ns, NodeMonitor().startup_grace_ns) == (50 * S, 60 * S)


def test_node_without_status_gets_startup_grace_from_creation():
    silent = NodeObservation(0)
    health, change = MONITOR.observe(silent, None, 60 * S)
    assert change is None
    _, change = MONITOR.observe(silent, health, 60 * S + 1)
    assert (change.reason, change.pods_not_ready) == ("NodeStatusNeverUpdated", False)
    renewed, _ = MONITOR.observe(NodeObservation(0, lease_renewed_ns=3600 * S), health, 3600 * S)
    assert renewed.probe_ns == 3600 * S


def test_removed_status_does_not_reset_grace_period():
    health, _ = MONITOR.observe(observation(), None, 0)
    gone, change = MONITOR.observe(observation(None, ready=None), health, 60 * S)
    assert (gone.probe_ns, change) == (0, None)
    assert MONITOR.observe(observation(None, ready=None), gone, 61 * S)[1].reason == "NodeStatusNeverUpdated"


def test_condition_without_heartbeat_is_rejected():
    with pytest.raises(InputError, match="expected both ready and heartbeat_ns, or neither"):
        NodeObservation(0, "True")


# -- taints ------------------------------------------------------------------------


def test_conditions_map_to_no_schedule_taints():
    foreign = [Taint("gpu", "", "NoSchedule"), Taint(UNREACHABLE, "", "NoExecute")]
    stale = Taint("node.kubernetes.io/disk-pressure", "", "NoSchedule")
    conditions = {"Ready": "False", "MemoryPressure": "True", "DiskPressure": "False"}
    after = no_schedule_taints(conditions, [*foreign, stale], unschedulable=True)
    assert after[:2] == foreign
    assert [taint.key for taint in after[2:]] == [NOT_READY, "node.kubernetes.io/memory-pressure", UNSCHEDULABLE]
    assert no_schedule_taints({"Ready": "True"}, after)[:] == foreign


def test_ready_condition_maps_to_one_no_execute_taint():
    other = Taint("maintenance", "", "NoExecute")
    unreachable = no_execute_taints("Unknown", [other])
    assert unreachable == [other, Taint(UNREACHABLE, "", "NoExecute")]
    assert no_execute_taints("False", unreachable) == [other, Taint(NOT_READY, "", "NoExecute")]
    assert no_execute_taints("True", unreachable) == [other]


# -- eviction by taint -------------------------------------------------------------


ONE, TWO = Taint("one", "", "NoExecute"), Taint("two", "", "NoExecute")


def tolerates(taint, seconds=None):
    return TimedToleration(Toleration(taint.key, "Exists", "", "NoExecute"), seconds)


def test_every_taint_must_be_tolerated():
    assert eviction_timer([ONE, TWO], [tolerates(ONE, 9)], None, 5) == EvictionTimer(5, 5)
    assert eviction_timer([ONE, TWO], [tolerates(ONE, 9), tolerates(TWO)], None, 5) == EvictionTimer(5, 5 + 9 * S)
    assert eviction_timer([ONE], [tolerates(ONE)], EvictionTimer(0, 1), 5) is None
    assert eviction_timer([], [], EvictionTimer(0, 1), 5) is None


def test_running_timer_is_kept_but_fires_when_toleration_is_removed():
    running = eviction_timer([ONE], [tolerates(ONE, 100)], None, 0)
    assert eviction_timer([ONE], [tolerates(ONE, 1)], running, 5) == running
    assert eviction_timer([ONE], [tolerates(ONE, 900)], running, 5) == running
    assert eviction_timer([ONE], [], running, 5) == EvictionTimer(5, 5)
    # The timer is also kept at its creation time, because the second call is later whatever the clock's resolution.
    assert eviction_timer([ONE], [tolerates(ONE, 1)], running, 0) == running


def test_default_tolerations_last_300_seconds_except_for_daemon_sets():
    assert [timed.toleration_seconds for timed in default_tolerations()] == [300, 300]
    dead = no_execute_taints("Unknown", [])
    assert eviction_timer(dead, default_tolerations(), None, 0) == EvictionTimer(0, 300 * S)
    assert eviction_timer(dead, admitted_tolerations((), daemon_set=True), None, 0) is None


@pytest.mark.parametrize(
    ("seconds", "least"), [([], 0), ([None], None), ([5, None], 5), ([-1, 9], 0), ([0], 0), ([7, 3], 3)]
)
def test_min_toleration_seconds(seconds, least):
    assert min_toleration_seconds(seconds) == least


# -- the queue ---------------------------------------------------------------------


def test_processed_node_can_be_queued_again_only_after_removal():
    queue = EvictionQueue(float("inf"))
    assert [queue.add(name, 0) for name in ("a", "b", "a")] == [True, True, False]
    assert queue.process_due(lambda name: True, 0) == ["a", "b"]
    assert not queue.add("a", 1)
    assert queue.remove("a")
    assert not queue.remove("a")
    assert queue.add("a", 2)
    queue.clear()
    assert list(queue) == []
    assert queue.add("b", 3)


def test_failed_node_is_retried_without_blocking_others():
    queue = EvictionQueue(float("inf"))
    for name in "abc":
        queue.add(name, 0)
    assert queue.process_due(lambda name: name != "b", 0, retry_after_ns=5) == ["a", "b", "c"]
    assert queue.process_due(lambda name: True, 5) == []
    assert queue.process_due(lambda name: True, 6) == ["b"]


def test_eviction_queue_respects_rate_with_burst_of_one():
    queue = EvictionQueue(0.1)
    for row in range(100):
        queue.add(f"n{row}", 0)
    out = [queue.process_due(lambda name: True, second * S) for second in range(0, 101, 5)]
    assert [len(names) for names in out] == [1, 0] * 10 + [1]
    queue.swap_rate(0.0, 101 * S)
    assert queue.process_due(lambda name: True, 999 * S) == []
    assert queue.rate_per_s == 0.0


def test_swapping_rate_keeps_bucket_empty():
    queue = EvictionQueue(1.0)
    queue.add("a", 0)
    queue.add("b", 0)
    assert queue.process_due(lambda name: True, 0) == ["a"]
    queue.swap_rate(0.5, 0)
    assert queue.process_due(lambda name: True, S) == []
    assert queue.process_due(lambda name: True, 2 * S) == ["b"]
    queue.swap_rate(-1.0, 2 * S)
    assert queue.rate_per_s == 0.0


def test_a_negative_rate_is_an_error():
    with pytest.raises(InputError, match="rate_per_s=-1; expected 0 or more"):
        TokenBucket(-1)
    with pytest.raises(InputError, match="nan"):
        EvictionQueue(float("nan"))


@given(st.lists(st.integers(0, 60), max_size=40), st.sampled_from([0.1, 0.5, 1.0, 3.0]))
def test_token_bucket_never_exceeds_rate(gaps, rate):
    bucket, now, taken = TokenBucket(rate), 0, 0
    for gap in gaps:
        now += gap * S
        taken += bucket.take(now)
    assert taken <= 1 + rate * now / S + 1e-6


# -- the controller ----------------------------------------------------------------


@pytest.mark.parametrize(
    ("history", "tainted"),
    [
        # If all nodes are silent, the control plane assumes that it is partitioned, until a healthy node joins.
        (["a0 falls silent"], []),
        (["a0 falls silent", "a1 comes"], ["a0"]),
        (["a1 comes", "a0 falls silent", "a1 goes"], []),
        # A zone that was empty for a while does not keep its earlier full disruption.
        (
            ["b0 comes", "b0 falls silent", "a0 falls silent", "b0 goes", "a0 speaks", "b1 comes", "b1 falls silent"],
            ["b1"],
        ),
    ],
)
def test_added_and_removed_nodes_update_zone_disruption(history, tainted):
    clock = VirtualClock()
    state, sink = ClusterState(clock=clock), EventLog()

    def add_node(name: str) -> None:
        state.add_nodes([name], [[1000], [1000], [10]], labels={ZONE: Codes.of([name[0]])})

    add_node("a0")
    lifecycle = NodeLifecycleController(state, sink, Evictor(state, sink))
    calendar = Calendar(clock, [lifecycle])
    for minute, event in enumerate(history):
        calendar.run_until(minute * 60 * S)
        name, what = event.split(maxsplit=1)
        if what == "comes":
            add_node(name)
            continue
        row = list(state.node_names).index(name)
        if what == "goes":
            state.remove_node(row)
        else:
            state.set_node_state(row, UNKNOWN if what == "falls silent" else 0)
            lifecycle.changed(row, clock.now())
    calendar.run_until(len(history) * 60 * S)
    evicts = Taint(UNREACHABLE, "", "NoExecute")
    found = [row for row in np.flatnonzero(state.node_alive).tolist() if evicts in state.node_taints(row)]
    assert [state.node_name(row) for row in found] == tainted


@given(st.lists(st.integers(1, 10 * S - 1)))
def test_failed_take_does_not_delay_next_token(instants):
    bucket = TokenBucket(0.1)
    assert bucket.take(0)
    assert not any(bucket.take(at_ns) for at_ns in sorted([5 * S, 8_755_528_194, *instants]))
    assert bucket.next_ns(9 * S) == 10 * S
    assert bucket.take(10 * S)
