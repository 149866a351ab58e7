"""HorizontalPodAutoscaler v2: worked examples and properties."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from k8slab.domain.instants import SECOND_NS as S
from k8slab.domain.pod_autoscaling.horizontal.pod_groups import group_pods, request_of
from k8slab.domain.pod_autoscaling.horizontal.proposals import (
    average_proposal,
    per_pod_proposal,
    usage_ratio,
    utilization_proposal,
    utilization_ratio,
    value_proposal,
)
from k8slab.domain.pod_autoscaling.horizontal.rates import (
    ScaleEvent,
    clamp,
    limit_rate,
    scale_down_limit,
    scale_up_limit,
    store_event,
)
from k8slab.domain.pod_autoscaling.horizontal.recommendations import Recommendation, stabilize, stabilize_with_behavior
from k8slab.domain.pod_autoscaling.horizontal.reconcile import Condition, HpaMemory, ScaleTarget, decide, record_write
from k8slab.domain.pod_autoscaling.horizontal.values import (
    MAX_INT32,
    MAX_INT64,
    HorizontalPodAutoscaler,
    HpaConfig,
    MetricSample,
    MetricSpec,
    MetricUnavailable,
    Readiness,
    ScaledContainer,
    ScaledPod,
    ScalingPolicy,
    ScalingRules,
    Tolerance,
    with_defaults,
)
from k8slab.errors import InputError, UnknownName

LONG_AGO = -(10**6) * S
CONFIG = HpaConfig()
READINESS = Readiness(120 * S, 10 * S)
TOLERANCE = Tolerance()


def pod(name, request=1000, **more):
    container = ScaledContainer("c", {"cpu": request} if request is not None else {})
    return ScaledPod(name, **{"ready_since_ns": LONG_AGO, "start_ns": LONG_AGO, "containers": (container,), **more})


def pods(count, request=1000, **more):
    return [pod(f"p{row}", request, **more) for row in range(count)]


def samples(*values):
    return {f"p{row}": MetricSample(value) for row, value in enumerate(values) if value is not None}


def cpu(matched, used, current, target, config=CONFIG):
    return utilization_proposal(matched, used, current, "cpu", target, config, 0)


# -- pod grouping ------------------------------------------------------------------


@pytest.mark.parametrize(
    ("change", "sample", "resource", "group"),
    [
        ({}, MetricSample(1), "cpu", "ready"),
        ({"deleting": True}, MetricSample(1), "cpu", "ignored"),
        ({"phase": "Failed"}, MetricSample(1), "memory", "ignored"),
        ({"phase": "Pending"}, None, "cpu", "unready"),
        ({}, None, "cpu", "missing"),
        ({"ready": None}, MetricSample(1), "cpu", "unready"),
        ({"ready": None}, MetricSample(1), "memory", "ready"),
        ({"start_ns": None}, MetricSample(1), "cpu", "unready"),
        # During the initialization period: unready if not ready, or if the sample window starts before readiness.
        ({"start_ns": -60 * S, "ready": "False", "ready_since_ns": -5 * S}, MetricSample(1), "cpu", "unready"),
        ({"start_ns": -90 * S, "ready_since_ns": -60 * S}, MetricSample(1, 0, 60 * S), "cpu", "ready"),
        ({"start_ns": -90 * S, "ready_since_ns": -60 * S}, MetricSample(1, -1, 60 * S), "cpu", "unready"),
        # The period excludes its end.
        ({"start_ns": -120 * S, "ready_since_ns": -60 * S}, MetricSample(1, -1, 60 * S), "cpu", "ready"),
        # After the period: unready only if the pod has never been ready.
        ({"ready": "False", "start_ns": -200 * S, "ready_since_ns": -191 * S}, MetricSample(1), "cpu", "unready"),
        ({"ready": "False", "start_ns": -200 * S, "ready_since_ns": -190 * S}, MetricSample(1), "cpu", "ready"),
    ],
)
def test_pod_belongs_to_exactly_one_group(change, sample, resource, group):
    groups = group_pods([pod("p", **change)], {"p": sample} if sample else {}, resource, READINESS, 0)
    assert groups.ready_count == (group == "ready")
    assert {"unready": groups.unready, "missing": groups.missing, "ignored": groups.ignored} == {
        name: (("p",) if name == group else ()) for name in ("unready", "missing", "ignored")
    }


def test_request_sums_containers_and_sidecars_unless_set_at_pod_level():
    side, init = ScaledContainer("side", {"cpu": 7}, restart_always=True), ScaledContainer("init", {"cpu": 900})
    two = ScaledPod(
        "p",
        containers=(ScaledContainer("a", {"cpu": 100}), ScaledContainer("b", {"cpu": 50})),
        init_containers=(side, init),
        pod_requests={"cpu": 800},
    )
    assert request_of(two, "cpu") == 800
    assert request_of(two, "cpu", pod_level_resources=False) == 157
    assert request_of(two, "cpu", "b") == 50
    # With any pod-level request, not every container has to request the resource.
    half = ScaledPod(
        "p", pod_requests={"memory": 10}, containers=(ScaledContainer("a", {"cpu": 100}), ScaledContainer("b"))
    )
    assert request_of(half, "cpu") == 100
    with pytest.raises(MetricUnavailable, match="no container 'x'") as missing:
        request_of(two, "cpu", "x")
    assert missing.value.code == "container_not_found"
    with pytest.raises(MetricUnavailable, match="pod 'p' has no memory request") as unstated:
        request_of(two, "memory")
    assert unstated.value.code == "missing_request"


# -- proposals of one metric ---------------------------------------------------------


def test_utilization_is_truncated_to_whole_percent():
    # 166 of 300 is 55.3 %, taken as 55 %: 1.1 times the target, which is within tolerance.
    assert cpu(pods(3, 100), samples(56, 55, 55), 3, 50).replicas == 3
    proposal = cpu(pods(3, 100), samples(57, 57, 57), 3, 50)  # 57 / 50 * 3 = 3.42
    assert (proposal.replicas, proposal.utilization, proposal.usage) == (4, 57, 57)


def test_proposal_scales_ready_pod_count_not_current_replicas():
    assert cpu(pods(3), samples(2000, 2000, 2000), 7, 100).replicas == 6


def test_missing_pods_count_as_zero_for_scale_up_and_full_request_for_scale_down():
    up = cpu(pods(4), samples(3000, 3000, None, None), 4, 100)  # 6000 / 4000 * 4
    assert (up.replicas, up.utilization) == (6, 300)
    down = cpu(pods(4), samples(100, 100, None, None), 4, 100)  # (200 + 2000) / 4000 -> 55 % of 4
    assert (down.replicas, down.utilization) == (3, 10)
    assert cpu(pods(2), samples(1000, None), 2, 100).replicas == 2  # on target, so no usage is assumed


def test_missing_pods_count_as_target_if_above_request():
    assert cpu(pods(2), samples(200, None), 2, 200).replicas == 2  # (200 + 2000) / 2000 = 110 %: 0.55 * 2 -> 2
    assert cpu(pods(4), samples(200, None, 200, 200), 4, 200).replicas == 2  # (600 + 2000) / 4000 = 65 %: 1.3 -> 2


def test_unready_pods_count_as_zero_only_for_scale_up():
    young = {"ready": "False"}
    mixed = [*pods(2), pod("p2", **young), pod("p3", **young)]
    assert cpu(mixed, samples(3000, 3000, 0, 0), 4, 100).replicas == 6
    assert cpu(mixed, samples(300, 300, 0, 0), 4, 100).replicas == 1  # 0.3 of the two ready ones


def test_no_change_if_assumed_usage_reverses_direction():
    # One of four pods is at 1.5 times the target. With zeros for the others, the ratio is 0.375.
    turned = average_proposal(pods(4), samples(15000), 4, 10000, CONFIG, 0)
    assert (turned.replicas, turned.usage) == (4, 15000)


def test_no_change_on_target_with_missing_and_unready_pods():
    # Exactly on target, with one missing and one unready pod.
    mixed = [*pods(3), pod("p3", ready="False")]
    assert average_proposal(mixed, samples(1000, 1000, None, 9), 9, 1000, CONFIG, 0, resource="cpu").replicas == 9
    # The replica count also stays at 9 with zero tolerance, although only 2 pods report.
    strict = replace(CONFIG, tolerance=Tolerance(0.0, 0.0))
    assert average_proposal(mixed, samples(1000, 1000, None, 9), 9, 1000, strict, 0, resource="cpu").replicas == 9


def test_proposal_with_assumed_usage_never_scales_against_ratio():
    # The ratio is below 1, but there are more pods than replicas: no scale-up.
    down = average_proposal(pods(6), samples(100, 100, 100, 100, 100, None), 2, 1000, CONFIG, 0)
    assert down.replicas == 2  # (500 + 1000) / 6 -> 0.25 * 6 -> 2, not above
    assert average_proposal(pods(6), samples(700, 700, 700, 700, 700, None), 2, 1000, CONFIG, 0).replicas == 2
    # The ratio is above 1, but there are fewer pods than replicas: no scale-down.
    assert average_proposal(pods(3), samples(4000, 4000, None), 9, 1000, CONFIG, 0).replicas == 9
    assert average_proposal(pods(3), samples(4000, 4000, None), 7, 1000, CONFIG, 0).replicas == 8
    assert average_proposal(pods(3), samples(4000, 4000, None), 8, 1000, CONFIG, 0).replicas == 8


def test_no_change_if_assumed_usage_meets_target_exactly():
    strict = replace(CONFIG, tolerance=Tolerance(0.0, 0.0))
    # Two of four pods are at twice the target. With zeros for the others, the ratio is exactly 1.
    assert average_proposal(pods(4), samples(2000, 2000, None, None), 6, 1000, strict, 0).replicas == 6


def test_metric_is_unavailable_without_usable_samples():
    for matched, used in [(pods(2), {}), ([], samples(1)), ([pod("p0", phase="Pending")], samples(1))]:
        with pytest.raises(MetricUnavailable) as error:
            cpu(matched, used, 2, 50)
        assert error.value.code == "no_metrics_returned"
    with pytest.raises(MetricUnavailable) as error:
        utilization_ratio({"a": 1}, {"b": 1}, 50)
    assert error.value.code == "no_metrics_match_pods"


def test_pods_metric_skips_cpu_readiness_check():
    fresh = [pod("p0", start_ns=0, ready="False")]
    assert average_proposal(fresh, samples(30000), 1, 10000, CONFIG, 0).replicas == 3
    with pytest.raises(MetricUnavailable):
        average_proposal(fresh, samples(30000), 1, 10000, CONFIG, 0, resource="cpu")


def test_average_usage_rounds_toward_zero():
    assert usage_ratio({"a": -3, "b": 0}, 2).usage == -1
    assert usage_ratio({"a": 50000, "b": 15000, "c": 30000}, 15000).usage == 31666


def test_value_target_scales_ready_pods_by_ratio():
    ready = pods(3)
    assert value_proposal(ready, [20666], 3, 20000, TOLERANCE).replicas == 3
    assert value_proposal(ready, [20666], 3, 20000, Tolerance(0.1, 0.01)).replicas == 4
    assert value_proposal([*ready, pod("q", ready="False")], [40000], 4, 20000, TOLERANCE).replicas == 6
    assert value_proposal([], [1], 0, 20000, TOLERANCE).replicas == 1  # from zero replicas, the ratio is used directly
    assert value_proposal([], [0], 0, 20000, TOLERANCE).replicas == 0
    assert value_proposal(ready, [MAX_INT64, 1], 3, 1, TOLERANCE).replicas == MAX_INT32


def test_value_metric_fails_without_pods_or_series():
    # As upstream, so that a workload whose pods do not exist yet is not scaled to zero.
    with pytest.raises(MetricUnavailable) as caught:
        value_proposal([], [40000], 4, 20000, TOLERANCE)
    assert caught.value.code == "no_pods"
    assert value_proposal([], [20000], 4, 20000, TOLERANCE).replicas == 4  # within tolerance, so pods are not counted
    assert value_proposal([pod("p", ready="False")], [40000], 4, 20000, TOLERANCE).replicas == 0
    with pytest.raises(MetricUnavailable, match="no series"):
        value_proposal(pods(3), [], 3, 1, TOLERANCE)
    with pytest.raises(MetricUnavailable, match="no series"):
        per_pod_proposal([], 3, 1, TOLERANCE)


def test_per_pod_value_uses_current_replicas():
    assert per_pod_proposal([200, 200], 2, 100, TOLERANCE).replicas == 4
    assert per_pod_proposal([8600], 3, 2200, TOLERANCE).replicas == 4  # 1.3 times the target of the three
    within = per_pod_proposal([8600], 4, 2200, TOLERANCE)
    assert (within.replicas, within.usage) == (4, 2150)
    beyond = per_pod_proposal([20208], 4, 5000, Tolerance(0.1, 0.01))
    assert (beyond.replicas, beyond.usage) == (5, 5052)
    assert per_pod_proposal([10000], 0, 5000, TOLERANCE).replicas == 2


def test_metric_sum_saturates_at_int64_maximum():
    assert value_proposal(pods(3), [MAX_INT64, 1, -5000], 3, 1000, TOLERANCE).usage == MAX_INT64
    assert per_pod_proposal([MAX_INT64, 1], 4, 1000, TOLERANCE).usage == MAX_INT64
    assert per_pod_proposal([2**62], 4, 1000, TOLERANCE).usage == 2**60


@given(st.lists(st.integers(0, 5000), min_size=1, max_size=8), st.integers(1, 200), st.integers(1, 20))
def test_replicas_change_only_beyond_tolerance_and_in_direction_of_ratio(used, target, current):
    matched = pods(len(used))
    ratio = utilization_ratio(dict(enumerate(used)), dict.fromkeys(range(len(used)), 1000), target).ratio
    replicas = cpu(matched, samples(*used), current, target).replicas
    if TOLERANCE.contains(ratio):
        assert replicas == current
    else:
        assert (replicas <= len(used)) == (ratio < 1) or replicas == len(used)


# -- windows and limits ----------------------------------------------------------------


def log(*entries):
    return tuple(Recommendation(replicas, at * S) for replicas, at in entries)


def test_window_without_behavior_includes_its_boundary():
    held = stabilize(log((9, -300)), 3, 300 * S, 0)
    assert (held.replicas, len(held.log)) == (9, 2)
    passed = stabilize(log((9, -301), (5, -400)), 3, 300 * S, 0)
    assert (passed.replicas, passed.log) == (3, (Recommendation(9, -301 * S), Recommendation(3, 0)))


def test_window_with_behavior_excludes_boundary_but_keeps_its_entry():
    found = stabilize_with_behavior(log((9, -300)), 9, 3, 0, 300 * S, 0)
    assert (found.replicas, [past.replicas for past in found.log]) == (3, [9, 3])
    up = stabilize_with_behavior(log((4, -10)), 3, 8, 60 * S, 0, 0)
    assert (up.replicas, up.reason) == (4, "ScaleUpStabilized")


def test_scale_up_window_excludes_its_boundary():
    assert stabilize_with_behavior(log((4, -60)), 3, 8, 60 * S, 0, 0).replicas == 8
    assert stabilize_with_behavior(log((4, -59)), 3, 8, 60 * S, 0, 0).replicas == 4
    assert stabilize_with_behavior(log(), 3, 3, 0, 0, 0).reason == "ScaleUpStabilized"


def test_last_expired_recommendation_slot_is_reused():
    entries = log((1, -900), (2, -301), (3, -300), (4, -10))
    found = stabilize_with_behavior(entries, 4, 9, 60 * S, 300 * S, 0)
    assert [past.replicas for past in found.log] == [1, 9, 3, 4]
    assert [past.replicas for past in stabilize(entries, 9, 300 * S, 0).log] == [1, 9, 3, 4]


@given(
    st.lists(st.tuples(st.integers(0, 50), st.integers(-600, 0)), max_size=6),
    st.integers(0, 50),
    st.integers(0, 50),
    st.integers(0, 600),
    st.integers(0, 600),
)
def test_stabilized_replicas_lie_between_current_and_desired(past, current, desired, up, down):
    found = stabilize_with_behavior(log(*past), current, desired, up * S, down * S, 0)
    assert min(current, desired) <= found.replicas <= max(current, desired)
    assert Recommendation(desired, 0) in found.log


def test_scale_up_without_behavior_at_most_doubles():
    assert clamp(4, 50, 1, 20) == clamp(4, 9, 1, 20) == replace(clamp(4, 8, 1, 20), reason="ScaleUpLimit")
    assert clamp(1, 50, 1, 20).replicas == 4
    assert clamp(50, 90, 1, 60).reason == "TooManyReplicas"


def test_desired_replicas_exactly_at_limit_are_not_limited():
    within = "DesiredWithinRange"
    assert [clamp(4, desired, 2, 20).reason for desired in (2, 8)] == [within, within]
    # If the rate limit equals the maximum, the reason names the maximum.
    assert clamp(4, 9, 2, 8).reason == "TooManyReplicas"
    slow = with_defaults(ScalingRules(policies=(policy("Pods", 2),)), ScalingRules(policies=(policy("Pods", 2),)))

    def limited(desired, least=1, most=100):
        return limit_rate(10, desired, least, most, slow, (), (), 0)

    assert [limited(desired).reason for desired in (8, 10, 12)] == [within] * 3
    assert (limited(13).replicas, limited(13).reason) == (12, "ScaleUpLimit")
    assert (limited(7).replicas, limited(7).reason) == (8, "ScaleDownLimit")
    assert limited(13, most=12).reason == "TooManyReplicas"
    assert limited(7, least=8).reason == "TooFewReplicas"
    # Bounds do not apply if the replica count does not change.
    assert limited(10, least=11) == limited(10, most=9) == limited(10)


def test_rules_without_policies_allow_no_step():
    assert scale_up_limit(7, ScalingRules(policies=()), (), (), 0) == 7
    assert scale_down_limit(7, ScalingRules(policies=()), (), (), 0) == 7


def policy(kind, value, period=60):
    return ScalingPolicy(kind, value, period)


def test_policies_use_replica_count_at_start_of_period():
    events = (ScaleEvent(5, -30 * S), ScaleEvent(7, -60 * S))
    rules = ScalingRules(0, "Max", (policy("Pods", 4), policy("Percent", 50)))
    # There were 15 replicas before the 5 of the last minute. An event that is exactly 60 s old does not count.
    assert scale_up_limit(20, rules, events, (), 0) == 23  # max(19, ceil(22.5))
    assert scale_up_limit(20, replace(rules, select_policy="Min"), events, (), 0) == 19
    assert scale_up_limit(20, replace(rules, select_policy="Disabled"), events, (), 0) == 20
    assert scale_down_limit(20, rules, (), events, 0) == 12  # 25 before: min(21, int(12.5))
    assert scale_down_limit(20, replace(rules, select_policy="Min"), (), events, 0) == 21


def test_rate_limit_never_reverses_direction():
    slow = with_defaults(ScalingRules(policies=(policy("Pods", 1),)), ScalingRules(policies=(policy("Pods", 1),)))
    spent = (ScaleEvent(9, -1),)
    assert limit_rate(20, 30, 1, 100, slow, spent, (), 0).replicas == 20
    assert limit_rate(20, 10, 1, 100, slow, (), spent, 0).replicas == 20


def test_scale_events_are_kept_for_longest_policy_period():
    rules = ScalingRules(0, "Max", (policy("Pods", 4, 60), policy("Pods", 4, 30)))
    events = (ScaleEvent(7, -61 * S), ScaleEvent(8, -60 * S), ScaleEvent(9, -62 * S))
    stored = store_event(events, 5, rules, 0)
    assert stored == (ScaleEvent(7, -61 * S, outdated=True), ScaleEvent(8, -60 * S), ScaleEvent(5, 0))
    assert store_event(events, 5, None, 0) == events


# -- reconciliation --------------------------------------------------------------------


HPA = HorizontalPodAutoscaler(10, 2, (MetricSpec("Resource", "Utilization", 50, "cpu"),))
BUSY = [samples(1000, 1000, 1000)]
EMPTY_MEMORY = HpaMemory(recommendations=())


def reconcile(hpa=HPA, spec=3, readings=BUSY, memory=EMPTY_MEMORY, **more):
    target = ScaleTarget(spec, spec, pods(3), **more)
    return decide(hpa, target, readings, memory, CONFIG, 0)


def reasons(decision):
    return {kind: (found.status, found.reason) for kind, found in decision.conditions.items()}


def test_reconcile_scales_and_sets_conditions():
    decision = reconcile()
    assert (decision.desired_replicas, decision.rescale) == (6, True)
    done = record_write(HPA, decision, 3, 0, written=True)
    assert reasons(done) == {
        "AbleToScale": ("True", "SucceededRescale"),
        "ScalingActive": ("True", "ValidMetricFound"),
        "ScalingLimited": ("False", "DesiredWithinRange"),
    }
    assert done.memory.recommendations == (Recommendation(6, 0),)
    assert done.memory.up_events == ()  # scale events are stored only with behavior
    failed = record_write(HPA, decision, 3, 0, written=False)
    assert (failed.desired_replicas, failed.rescale) == (3, False)
    assert failed.conditions["AbleToScale"] == Condition("False", "FailedUpdateScale")


def test_scale_events_are_stored_with_behavior():
    hpa = replace(HPA, behavior=with_defaults(None, None))
    done = record_write(hpa, reconcile(hpa), 3, 7, written=True)
    assert done.memory.up_events == (ScaleEvent(3, 7),)
    idle = reconcile(hpa, readings=[samples(0, 0, 0)])
    assert record_write(hpa, idle, 3, 7, written=True).memory.down_events == (ScaleEvent(1, 7),)


def test_metrics_are_not_read_outside_replica_bounds():
    unread = [MetricUnavailable("x", "never looked at")]
    assert reconcile(spec=12, readings=unread).desired_replicas == 10
    assert reconcile(spec=1, readings=unread).desired_replicas == 2
    assert reasons(reconcile(spec=12, readings=unread)) == {"AbleToScale": ("True", "SucceededGetScale")}


def test_metrics_are_read_at_replica_bounds():
    for spec in (2, 10):
        assert reconcile(spec=spec).conditions["ScalingActive"].reason == "ValidMetricFound"


def test_behavior_windows_are_in_seconds():
    hpa = replace(HPA, behavior=with_defaults(ScalingRules(60), ScalingRules(120)))
    idle, past = [samples(0, 0, 0)], {"up": log((3, -59)), "down": log((3, -119))}
    held_up = reconcile(hpa, memory=HpaMemory(past["up"]))
    assert (held_up.desired_replicas, held_up.conditions["AbleToScale"].reason) == (3, "ScaleUpStabilized")
    assert reconcile(hpa, readings=idle, memory=HpaMemory(past["down"])).desired_replicas == 3
    assert reconcile(hpa, memory=HpaMemory(log((3, -60)))).desired_replicas == 6
    assert reconcile(hpa, readings=idle, memory=HpaMemory(log((3, -120)))).desired_replicas == 2


def test_zero_replicas_disable_scaling():
    decision = reconcile(spec=0)
    assert not decision.rescale
    assert decision.conditions["ScalingActive"] == Condition("False", "ScalingDisabled")


def test_new_autoscaler_stabilizes_at_current_replicas():
    first = reconcile(spec=3, readings=[samples(0, 0, 0)], memory=HpaMemory())
    assert first.desired_replicas == 3
    assert first.conditions["AbleToScale"].reason == "ScaleDownStabilized"


def test_failed_metric_blocks_scale_down_but_not_scale_up():
    two = replace(HPA, metrics=(MetricSpec("External", "Value", 10), *HPA.metrics))
    broken = MetricUnavailable("api_error", "down")
    assert reconcile(two, readings=[broken, *BUSY]).desired_replicas == 6
    blocked = reconcile(two, readings=[broken, samples(0, 0, 0)])
    assert (blocked.rescale, blocked.desired_replicas) == (False, 3)
    assert blocked.conditions["ScalingActive"] == Condition("False", "FailedGetExternalMetric")
    same = reconcile(two, readings=[broken, samples(500, 500, 500)])  # proposes the current count
    assert same.conditions["ScalingActive"].reason == "ValidMetricFound"
    none = replace(
        HPA, min_replicas=0, metrics=(MetricSpec("External", "Value", 10), MetricSpec("External", "Value", 9))
    )
    assert reconcile(none, spec=0, readings=[broken, broken]).conditions["ScalingActive"].status == "False"
    odd = reconcile(replace(HPA, metrics=(MetricSpec("Weather"),)), readings=[()])
    assert odd.conditions["ScalingActive"] == Condition("False", "InvalidMetricSourceType")


def test_the_largest_proposal_wins():
    two = replace(HPA, metrics=(*HPA.metrics, MetricSpec("Object", "Value", 1000)))
    assert reconcile(two, readings=[*BUSY, (2500,)]).desired_replicas == 6  # 2.5 * 3 = 8, but a step doubles at most
    assert [found.replicas for found in reconcile(two, readings=[*BUSY, (2500,)]).proposals] == [6, 8]


def test_unreadable_scale_or_selector_sets_condition():
    assert reasons(decide(HPA, None, [], EMPTY_MEMORY, CONFIG, 0)) == {"AbleToScale": ("False", "FailedGetScale")}
    assert reconcile(selector_fault="AmbiguousSelector").conditions["ScalingActive"].reason == "AmbiguousSelector"


def test_directional_tolerance_overrides_cluster_tolerance():
    near = [samples(540, 540, 540)]
    assert reconcile(readings=near).desired_replicas == 3
    strict = replace(HPA, behavior=with_defaults(ScalingRules(tolerance=0.05), None))
    assert reconcile(strict, readings=near).desired_replicas == 4


@given(st.integers(0, 15), st.lists(st.integers(0, 4000), min_size=3, max_size=3), st.booleans())
def test_rescale_stays_within_bounds(spec, used, with_behavior):
    hpa = replace(HPA, behavior=with_defaults(None, None) if with_behavior else None)
    decision = reconcile(hpa, spec=spec, readings=[samples(*used)])
    if decision.rescale:
        assert 2 <= decision.desired_replicas <= 10
    else:
        assert decision.desired_replicas == spec


@pytest.mark.parametrize(
    ("make", "error", "message"),
    [
        (lambda: HorizontalPodAutoscaler(1, 2), InputError, "minReplicas 2 and maxReplicas 1"),
        (lambda: HorizontalPodAutoscaler(0, 0), InputError, "expected 0 <= minReplicas"),
        (lambda: MetricSpec("Pods", "Average", 1), UnknownName, "unknown target type 'Average'"),
        (lambda: MetricSpec("Pods", "AverageValue", 0), InputError, "target is 0; expected a value above 0"),
        (lambda: ScalingPolicy("Pod", 1, 1), UnknownName, "did you mean 'Pods'"),
        (lambda: ScalingPolicy("Pods", 1, 0), InputError, "expected a value and a period above 0"),
        (lambda: ScalingRules(select_policy="Most"), UnknownName, "unknown select policy 'Most'"),
    ],
)
def test_invalid_spec_is_rejected(make, error, message):
    with pytest.raises(error, match=message):
        make()


@pytest.mark.parametrize(
    ("metric", "reading", "reason"),
    [
        (MetricSpec("Resource", "Value", 500, "cpu"), samples(900, 900, 900), "FailedGetResourceMetric"),
        (MetricSpec("ContainerResource", "Value", 9, "cpu", "c"), samples(9, 9, 9), "FailedGetContainerResourceMetric"),
        (MetricSpec("Object", "Utilization", 50), (9000,), "FailedGetObjectMetric"),
        (MetricSpec("External", "Utilization", 50), (9000,), "FailedGetExternalMetric"),
    ],
)
def test_unsupported_target_type_fails_the_metric(metric, reading, reason):
    decision = reconcile(replace(HPA, metrics=(metric,)), readings=[reading])
    assert decision.conditions["ScalingActive"] == Condition("False", reason)
    assert not decision.rescale


def test_pods_metric_is_an_average_for_any_target_type():
    decisions = [
        reconcile(replace(HPA, metrics=(MetricSpec("Pods", kind, 300),)), readings=[samples(600, 600, 600)])
        for kind in ("AverageValue", "Utilization", "Value")
    ]
    assert {decision.desired_replicas for decision in decisions} == {6}


def test_negative_value_is_rounded_up():
    assert value_proposal(pods(3), [-2500], 3, 1000, TOLERANCE).replicas == -7
    assert value_proposal([], [-2500], 0, 1000, TOLERANCE).replicas == -2
    assert per_pod_proposal([-2500], 2, 1000, TOLERANCE).replicas == -2


def test_negative_value_proposes_zero_and_is_clamped_to_minimum():
    hpa = replace(HPA, metrics=(MetricSpec("Object", "Value", 1000),))
    decision = reconcile(hpa, readings=[(-5000,)], memory=HpaMemory(()))
    assert decision.conditions["ScalingActive"] == Condition("True", "ValidMetricFound")
    assert decision.desired_replicas == 2
    assert [found.replicas for found in decision.proposals] == [0]


def test_default_metric_is_80_percent_cpu():
    assert HorizontalPodAutoscaler(9, metrics=()).metrics == (MetricSpec("Resource", "Utilization", 80, "cpu"),)
