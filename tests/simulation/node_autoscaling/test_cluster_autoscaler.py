"""Cluster Autoscaler in simulations: timing, choice and cost of added and removed nodes."""

import re
from collections import Counter
from dataclasses import replace

import matplotlib.pyplot as plt
import numpy as np
import pytest

import k8slab
from k8slab.analysis.node_autoscaling.node_frames import _mean_count
from k8slab.application.node_autoscaling.cluster_autoscaler import ClusterAutoscaler as Loop
from k8slab.application.runtime.calendar import Calendar
from k8slab.domain.cluster.columns import NEVER, Codes
from k8slab.domain.cluster.pod_spec import HOSTNAME, Owner, PodSpec, PodTerm, Requirement
from k8slab.domain.instants import SECOND_NS as S
from k8slab.domain.metrics.run_tables import TABLES
from k8slab.domain.node_autoscaling.cluster_autoscaler.backoff import GroupBackoff
from k8slab.domain.node_autoscaling.cluster_autoscaler.utilization import IgnoredPods
from k8slab.errors import InputError, UnknownName
from k8slab.experiments.runtime.scenario import build_scenario
from k8slab.simulation import (
    ClusterAutoscaler,
    DaemonSet,
    Deployment,
    Exponential,
    HorizontalAutoscaler,
    InstanceType,
    Job,
    Metric,
    NodeGroup,
    PodStream,
    Poisson,
    Replay,
    Uniform,
    cluster_of,
)
from k8slab.simulation.health.node_failures import ListedFailures, NodeFailures
from k8slab.simulation.health.specs import DisruptionBudget, Drain, Health
from k8slab.simulation.node_autoscaling.cloud import Cloud

FOUR = InstanceType(name="four", resources={"cpu": 4, "memory": "16Gi"}, price_per_hour=0.2, boot="90s")
EIGHT = InstanceType(name="eight", resources={"cpu": 8, "memory": "32Gi"}, price_per_hour=0.5, boot="120s")
ONE_CORE = {"cpu": "1", "memory": "1Gi"}
# Deterministic ties let these tests name the node of each pod.
LOWEST = k8slab.policy("kube-default").with_ties("lowest")


def simulate(groups, parts, until="1h", health=None, seed=0, **options):
    autoscaler = ClusterAutoscaler(groups=groups, **options)
    simulation = k8slab.Simulation(
        cluster_of(groups), parts, policy=LOWEST, autoscalers=[autoscaler], health=health, seed=seed
    )
    run = simulation.run(until)
    check(run, groups)
    return run


def check(run, groups):
    """Check that the state is valid, costs add up, and group sizes stay within bounds."""
    run._world.state.check()
    intervals = run.frames.node_intervals
    hours = (intervals["ended_s"] - intervals["launched_s"]) / 3600
    np.testing.assert_allclose(intervals["cost"], hours * intervals["price_per_hour"])
    assert run.metrics["cost"][0] == pytest.approx(intervals["cost"].sum())
    over_time = run.frames.node_groups
    spans = (over_time["end_ns"] - over_time["start_ns"]) / 3.6e12
    assert (over_time["cost_per_hour"] * spans).sum() == pytest.approx(run.metrics["cost"][0])
    for group in groups:
        mine = intervals[intervals["group"] == group.name]
        times = np.concatenate([mine["launched_s"], mine["ended_s"]])
        change = np.concatenate([np.ones(len(mine)), -np.ones(len(mine))])
        order = np.lexsort((change, times))
        size = np.cumsum(change[order])[times[order] < run.until_ns / S]
        assert (size <= group.max_size).all(), group
        assert (size[times[order][: len(size)] > 0] >= group.min_size).all(), group


def steps(run, *columns):
    frame = run.frames.node_scaling
    return [tuple(row) for row in frame[list(columns)].itertuples(index=False)]


@pytest.mark.long
def test_pending_pods_are_scheduled_after_new_nodes_boot():
    groups = [NodeGroup(name="web", instance_type=FOUR, initial=1, max_size=5)]
    run = simulate(groups, Deployment("app", ONE_CORE, replicas=10), until="10m")
    assert steps(run, "time_ns", "action", "nodes", "pods") == [
        (10 * S, "scale-up", 2, 6),
        (100 * S, "joined", 1, 0),
        (100 * S, "joined", 1, 0),
    ]
    assert steps(run, "reason")[0] == ("6 waiting pods; the best of 1 group",)
    alone = simulate(groups, Deployment("app", ONE_CORE, replicas=5), until="1m")
    assert steps(alone, "reason") == [("1 waiting pod; the best of 1 group",)]
    pods = run.frames.pods
    assert pods["pending_s"].tolist() == [0.0] * 4 + [100.0] * 6
    assert pods["node"].tolist()[4:] == ["web-1", "web-2"] * 3
    assert run.metrics["cost"][0] == pytest.approx(0.2 * (600 + 2 * 590) / 3600)
    assert run.metrics["node_hours"][0] == pytest.approx((600 + 2 * 590) / 3600)


@pytest.mark.long
def test_node_join_and_new_pod_class_between_scans_cause_no_extra_scale_up():
    groups = [NodeGroup(name="web", instance_type=FOUR, initial=1, max_size=5)]
    late = Job("late", {"cpu": "700m", "memory": "1Gi"}, durations="5m", at="95s")
    run = simulate(groups, [Deployment("app", ONE_CORE, replicas=10), late], until="3m")
    # Two nodes join at 100 s, with capacity for this pod and the six pending ones.
    assert steps(run, "action") == [("scale-up",), ("joined",), ("joined",)]


def test_unneeded_nodes_are_removed_after_ten_minutes_down_to_minimum():
    groups = [NodeGroup(name="batch", instance_type=FOUR, min_size=1, initial=1, max_size=9)]
    jobs = Job("crunch", ONE_CORE, completions=12, parallelism=12, durations="5m")
    run = simulate(groups, jobs, until="1h")
    recorded = run.frames.node_scaling
    gone = recorded[recorded["action"] == "removed"]
    assert len(recorded[recorded["action"] == "joined"]) == 2
    assert len(gone) == 2
    # A node is unneeded from the first scan after its jobs end. After ten minutes it is tainted, and removed 5 s later.
    assert (gone["time_ns"] // S).tolist() == [300 + 610 + 5, 400 + 610 + 5]
    assert gone["reason"].str.contains("utilization 0.00").all()
    assert run.frames.node_intervals["end"].value_counts().to_dict() == {"removed": 2, "still there": 1}


@pytest.mark.long
@pytest.mark.parametrize("scoring", [False, True])
def test_group_at_minimum_receives_pods_from_removable_nodes(scoring):
    """The node of the first group is equally underutilized, but is not a candidate for removal."""
    groups = [
        NodeGroup(name="base", instance_type=FOUR, min_size=1, initial=1, max_size=1),
        NodeGroup(name="more", instance_type=FOUR, initial=1),
    ]
    run = simulate(groups, Deployment("app", ONE_CORE, replicas=2), scoring=scoring)  # one a node
    assert steps(run, "time_ns", "action", "node")[0] == (620 * S, "scale-down", "more-0")


@pytest.mark.long
def test_node_can_become_unneeded_when_its_group_grows_above_minimum():
    groups = [
        NodeGroup(name="home", instance_type=FOUR, min_size=1, initial=1, max_size=1),
        NodeGroup(name="web", instance_type=FOUR, min_size=1, initial=1),
    ]
    pods = k8slab.Workload.from_frame(
        {"pod": ["base", "app", "late"], "cpu": [2.5, 1, 3.5], "memory": ["1Gi"] * 3, "arrival_ns": [0, 0, 995 * S]}
    )
    run = simulate(groups, pods, until="30m", evict_bare_pods=True, new_pod_delay="1m")
    # The home node had capacity for "app" throughout.
    assert steps(run, "time_ns", "action", "group")[:3] == [
        (1060 * S, "scale-up", "web"),
        (1150 * S, "joined", "web"),
        (1670 * S, "scale-down", "web"),
    ]


@pytest.mark.mostly_long
@pytest.mark.parametrize("scoring", [False, True])
def test_empty_node_is_removed_before_node_whose_pods_would_move_there(scoring):
    groups = [NodeGroup(name="web", instance_type=FOUR, initial=2)]
    pods = k8slab.Workload.from_frame(
        {"pod": ["stays", "ends"], "cpu": [1, 2.5], "memory": ["1Gi"] * 2, "duration_ns": [NEVER, 100 * S]}
    )
    run = simulate(groups, pods, until="20m", evict_bare_pods=True, scoring=scoring)
    # web-0 is unneeded from 10 s, because its pod fits on web-1. web-1 is unneeded from 100 s.
    assert steps(run, "time_ns", "action", "node") == [
        (710 * S, "scale-down-empty", "web-1"),
        (715 * S, "removed", "web-1"),
    ]


@pytest.mark.long
@pytest.mark.parametrize("scoring", [False, True])
def test_expendable_pods_do_not_block_scale_down(scoring):
    groups = [NodeGroup(name="web", instance_type=FOUR, min_size=1, initial=4, max_size=5)]
    spare = Deployment("spare", {"cpu": 3}, replicas=3, priority=-20)
    app = Job("app", {"cpu": 3}, at="5m", durations="1h")
    run = simulate(groups, [spare, app], "25m", scoring=scoring)
    assert steps(run, "action", "node") == [("scale-down-empty", f"web-{n}") for n in range(3)] + [
        ("removed", f"web-{n}") for n in range(3)
    ]
    # The expendable pods are recreated, but trigger no scale-up.
    assert run.frames.pods["node"].isna().sum() == 3


@pytest.mark.long
def test_bare_expendable_pods_are_rescheduled_after_scale_down():
    groups = [NodeGroup(name="web", instance_type=FOUR, min_size=1, initial=2, max_size=5)]
    shape = k8slab.Workload.from_frame({"pod": ["a"], "cpu": [3], "memory": ["1Gi"], "priority": [-20]})
    run = simulate(groups, PodStream("spare", shape, Replay([S, 2 * S]), "15m"), "1h")
    pods = run.frames.pods
    assert pods["evictions"].tolist() == [1, 0]
    assert (pods["outcome"] == "succeeded").all()


@pytest.mark.long
def test_terminating_bare_pods_are_rescheduled_after_scale_down():
    groups = [NodeGroup(name="web", instance_type=FOUR, min_size=1, initial=2, max_size=5)]
    shape = k8slab.Workload.from_frame({"pod": ["a"], "cpu": [3], "memory": ["1Gi"], "priority": [-20]})
    patient = Health(drains=[Drain(node="web-0", at="605s")], pod_grace="3m")
    run = simulate(groups, PodStream("spare", shape, Replay([S]), "15m"), "1h", health=patient)
    # The node is deleted a minute after it was tainted, before the pod's grace period ends.
    assert run.frames.node_intervals["ended_s"][0] == 680
    assert run.frames.pods[["outcome", "node"]].to_numpy().tolist() == [["succeeded", "web-1"]]


@pytest.mark.long
def test_expendable_pods_are_deleted_with_node_without_eviction():
    groups = [NodeGroup(name="web", instance_type=FOUR, min_size=1, initial=2, max_size=5)]
    parts = [Deployment("app", ONE_CORE, replicas=2), Deployment("spare", ONE_CORE, replicas=2, priority=-20)]
    run = simulate(groups, parts, "25m")
    assert run.frames.node_intervals["end"].tolist() == ["removed", "still there"]
    assert run.frames.healing.query("action == 'evict'")["pod"].tolist() == ["app-0"]
    ended_s = run.frames.pods.set_index("pod")["ended_s"]
    assert ended_s["spare-0"] == run.frames.node_intervals["ended_s"][0]


@pytest.mark.long
def test_delay_after_delete_postpones_next_scale_down():
    groups = [NodeGroup(name="web", instance_type=FOUR, initial=6, max_size=6)]
    job = Job("job", {"cpu": 3}, completions=4, parallelism=4, durations="25s")
    run = simulate(groups, [job, Deployment("app", {"cpu": "1600m"}, replicas=2)], "25m", delay_after_delete="10m")
    began = [at // S for at, action in steps(run, "time_ns", "action") if action.startswith("scale-down")]
    # The Job's four nodes become removable while the first node is draining.
    assert began == [620, 1220, 1220, 1220, 1220]


@pytest.mark.long
def test_oversized_pod_is_reported_once_and_triggers_no_scale_up():
    groups = [NodeGroup(name="web", instance_type=FOUR, min_size=1, initial=1, max_size=5)]
    huge = Deployment("huge", {"cpu": "64", "memory": "1Gi"}, replicas=1)
    run = simulate(groups, huge, until="2h")
    assert steps(run, "action") == []
    events = run.frames.events
    recorded = events[events["event"] == "NotTriggerScaleUp"]
    assert recorded["detail"].tolist() == ["pod didn't trigger scale-up: 1 Insufficient cpu"]
    assert run.metrics["pods_never_placed"][0] == 1


@pytest.mark.long
@pytest.mark.parametrize("scoring", [False, True])
def test_preemptor_triggers_no_scale_up(scoring):
    groups = [NodeGroup(name="web", instance_type=FOUR, initial=2, max_size=5)]
    important = Job("important", {"cpu": 3}, at="5m", durations="1h", priority=1000)
    small = Job("small", {"cpu": 1}, at="6m", durations="1h")
    run = simulate(groups, [Deployment("app", {"cpu": 3}, replicas=2), important, small], "15m", scoring=scoring)
    # One node is added for the preempted pod. The small pod fits on an existing node.
    assert steps(run, "action", "nodes", "pods") == [("scale-up", 1, 1), ("joined", 1, 0)]
    assert run.frames.pods.set_index("pod").loc["important-0", "pending_s"] == 30


@pytest.mark.long
def test_nominated_capacity_is_unavailable_to_other_pods():
    groups = [NodeGroup(name="web", instance_type=FOUR, initial=1, max_size=5)]
    important = Job("important", {"cpu": 4}, at="5m", durations="1h", priority=1000)
    small = Job("small", {"cpu": 1}, at="5m", durations="1h")
    run = simulate(groups, [Deployment("app", {"cpu": 3}), important, small], "15m")
    assert steps(run, "action", "nodes", "pods")[0] == ("scale-up", 1, 2)


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("at", "resources", "delay", "asked"),
    [
        ("8s", {"cpu": 4}, 0, 10),
        ("9s", {"cpu": 4}, 0, 20),
        ("9s", {"cpu": 4}, "11s", 30),
        ("9s", {"cpu": 4}, "10s", 20),
        ("10s", {"cpu": 1, "nvidia.com/gpu": 1}, 0, 40),
        ("9s", {"cpu": 1, "nvidia.com/gpu": 1}, 0, 40),
    ],
)
def test_scale_up_waits_while_all_pending_pods_are_new(at, resources, delay, asked):
    kind = replace(FOUR, resources={"cpu": 4, "memory": "16Gi", "nvidia.com/gpu": 1})
    groups = [NodeGroup(name="web", instance_type=kind, initial=1, max_size=5)]
    job = Job("job", resources, durations="1h", at=at)
    busy = Deployment("app", {"cpu": 1, "nvidia.com/gpu": 1})
    run = simulate(groups, [busy, job], "1m", new_pod_delay=delay)
    assert steps(run, "time_ns", "action") == [(asked * S, "scale-up")]


@pytest.mark.long
def test_scale_down_waits_while_all_pending_pods_are_new():
    groups = [NodeGroup(name="web", instance_type=FOUR, initial=2, max_size=2)]
    for at, gone in (("618s", 620), ("619s", 630)):
        run = simulate(groups, Job("large", {"cpu": 8}, at=at), "15m")
        assert steps(run, "time_ns", "action")[0] == (gone * S, "scale-down-empty")


@pytest.mark.long
def test_group_at_maximum_emits_event():
    groups = [NodeGroup(name="web", instance_type=FOUR, initial=1, max_size=2)]
    run = simulate(groups, Deployment("app", ONE_CORE, replicas=12), until="20m")
    events = run.frames.events
    recorded = events[events["event"] == "NotTriggerScaleUp"]["detail"]
    assert recorded.tolist() == ["pod didn't trigger scale-up: 1 max node group size reached"] * 4
    assert len(run.frames.node_intervals) == 2


@pytest.mark.long
@pytest.mark.parametrize(
    ("expander", "options", "chosen"),
    [
        ("least-waste", {}, "small"),  # the large type would leave cores idle, the small type none
        ("least-nodes", {}, "large"),
        (["priority", "least-waste"], {"priorities": {"9": ["^large$"], "1": [".*"]}}, "large"),
        ("price", {}, "small"),
        (["most-pods", "least-nodes"], {}, "large"),
    ],
)
def test_expander_selects_expected_group(expander, options, chosen):
    groups = [
        NodeGroup(name="small", instance_type=FOUR, initial=1, max_size=5),
        NodeGroup(name="large", instance_type=EIGHT, max_size=5),
    ]
    parts = [Deployment("app", {"cpu": "4", "memory": "16Gi"}, replicas=4)]
    run = simulate(groups, parts, until="5m", expander=expander, **options)
    ups = [group for action, group in steps(run, "action", "group") if action == "scale-up"]
    assert ups[0] == chosen


@pytest.mark.long
def test_random_expander_is_deterministic_for_a_seed():
    groups = [NodeGroup(name=name, instance_type=FOUR, initial=int(name == "a"), max_size=5) for name in "abcd"]
    parts = Deployment("app", ONE_CORE, replicas=9)
    chosen = [
        next(g for a, g in steps(simulate(groups, parts, "2m", seed=s, expander="random"), "action", "group"))
        for s in (0, 0, 1, 2, 3, 4, 5)
    ]
    assert chosen[0] == chosen[1]
    assert len(set(chosen)) > 1


@pytest.mark.long
def test_launch_failure_backs_off_the_group():
    never = InstanceType(name="rare", resources={"cpu": 4, "memory": "16Gi"}, price_per_hour=0.1, launch_failure=1.0)
    groups = [
        NodeGroup(name="home", instance_type=FOUR, initial=1, max_size=1),
        NodeGroup(name="rare", instance_type=never, max_size=5),
    ]
    run = simulate(groups, Deployment("app", ONE_CORE, replicas=6), until="70m")
    failed = [at // S for at, action in steps(run, "time_ns", "action") if action == "scale-up-failed"]
    # Backoffs of 5, 10, 20 and 30 minutes. Each failure is observed at the next scan.
    assert failed == [20, 340, 960, 2180, 4000]
    assert run.metrics["launches_failed"][0] == 5
    assert run.metrics["cost"][0] == pytest.approx(0.2 * 70 / 60)


@pytest.mark.long
def test_successful_launch_does_not_reset_the_backoff():
    unreliable = replace(FOUR, launch_failure=0.5, boot="2m")
    groups = [NodeGroup(name="web", instance_type=unreliable, initial=1, max_size=30)]
    queue = Metric(kind="External", name="jobs", average=1, source=lambda now_ns: 3 + now_ns / (600 * S))
    growing = HorizontalAutoscaler("app", 3, 80, [queue])
    run = k8slab.Simulation(
        cluster_of(groups),
        Deployment("app", ONE_CORE, replicas=3),
        autoscalers=[growing, ClusterAutoscaler(groups=groups)],
        seed=2,
    ).run("6h")
    log = steps(run, "action", "reason")
    failures = [index for index, (action, _) in enumerate(log) if action == "scale-up-failed"]
    assert [int(log[index][1].split()[-2]) for index in failures[:5]] == [300, 600, 1200, 1800, 1800]
    assert "joined" in [action for action, _ in log[failures[0] : failures[3]]]


@pytest.mark.long
def test_launch_fails_after_max_provision_time():
    slow = InstanceType(name="slow", resources={"cpu": 4, "memory": "16Gi"}, price_per_hour=0.1, boot="1h")
    groups = [
        NodeGroup(name="home", instance_type=FOUR, initial=1, max_size=1),
        NodeGroup(name="slow", instance_type=slow, max_size=5),
    ]
    run = simulate(groups, Deployment("app", ONE_CORE, replicas=6), until="20m")
    assert [(at // S, action) for at, action in steps(run, "time_ns", "action")] == [
        (10, "scale-up"),
        (920, "scale-up-failed"),
    ]
    interval = run.frames.node_intervals.iloc[1]
    assert (interval["launched_s"], interval["ended_s"], interval["end"]) == (
        10.0,
        920.0,
        "the node did not register in time",
    )


def test_group_backoff_doubles_and_resets():
    backoff = GroupBackoff()
    assert backoff.record_failure("g", 0) == 300 * S
    assert [backoff.is_backed_off("g", at * S) for at in (0, 300, 301)] == [True, True, False]
    assert backoff.record_failure("g", 301 * S) == 901 * S
    assert backoff.record_failure("g", 3000 * S) == 4200 * S
    assert backoff.record_failure("g", 9000 * S) == 10_800 * S
    assert backoff.record_failure("g", 30_000 * S) == 30_300 * S


@pytest.mark.long
def test_drain_respects_disruption_budget():
    groups = [NodeGroup(name="web", instance_type=FOUR, initial=4, max_size=4)]
    parts = Deployment("app", ONE_CORE, replicas=4, startup="60s")  # one a node, by kube-default's spreading
    free = simulate(groups, parts, until="1h")
    assert free.metrics["nodes_removed"][0] == 3
    assert free.metrics["pods_evicted"][0] >= 3
    held = Health(budgets=[DisruptionBudget(name="app", workload="app", max_unavailable=0)])
    kept = simulate(groups, parts, until="1h", health=held)
    assert kept.metrics["nodes_removed"][0] == 0
    one = Health(budgets=[DisruptionBudget(name="app", workload="app", max_unavailable=1)])
    slow = simulate(groups, parts, until="2h", health=one)
    assert slow.metrics["nodes_removed"][0] == 3
    ready = slow.frames.availability.query("workload == 'app' and time_s > 61")["ready"]
    assert ready.min() >= 3


@pytest.mark.long
def test_scale_down_fails_if_eviction_is_blocked_for_two_minutes():
    groups = [NodeGroup(name="web", instance_type=FOUR, initial=2)]
    one = Health(budgets=[DisruptionBudget(name="app", workload="app", max_unavailable=1)])
    run = simulate(groups, Deployment("app", ONE_CORE, replicas=4, startup="3m"), until="20m", health=one)
    # Each node has two pods. The second can be evicted only when the first one's replacement is ready, after 3 minutes.
    assert steps(run, "time_ns", "action") == [(620 * S, "scale-down"), (745 * S, "scale-down-failed")]


STATIC = k8slab.Workload.of(
    ["agent-0", "agent-1"], [[1500, 2**30, 1]] * 2, specs=Codes.constant(PodSpec(owner=Owner("v1", "Node", "web")), 2)
)


@pytest.mark.long
@pytest.mark.parametrize(
    ("agents", "key"),
    [
        (DaemonSet("agent", {"cpu": "1500m", "memory": "1Gi"}), "ignore_daemonsets_utilization"),
        (STATIC, "ignore_mirror_pods_utilization"),
    ],
)
def test_daemon_set_and_mirror_pod_utilization_can_be_ignored(agents, key):
    groups = [NodeGroup(name="web", instance_type=FOUR, initial=2)]
    parts = [agents, Deployment("app", ONE_CORE, replicas=2)]  # one a node, by kube-default's spreading
    assert steps(simulate(groups, parts), "action") == []  # 2.5 cores of 4 are more than a half
    others = {"ignore_daemonsets_utilization": True, "ignore_mirror_pods_utilization": True, key: False}
    assert steps(simulate(groups, parts, **others), "action") == []
    gone = steps(simulate(groups, parts, **{key: True}), "action", "reason")[0]
    assert gone == ("scale-down", "unneeded for 610 s, utilization 0.40")  # 1 of the 2.5 that are left


def test_zero_unneeded_time_removes_node_immediately():
    groups, app = [NodeGroup(name="web", instance_type=FOUR, initial=2)], Deployment("app", ONE_CORE, replicas=1)
    run = simulate(groups, app, until="2m", unneeded_time="0s")
    assert steps(run, "action", "reason")[0] == ("scale-down-empty", "unneeded for 0 s, utilization 0.00")


@pytest.mark.long
@pytest.mark.compiled
def test_fast_forward_matches_stepped_run_when_daemon_sets_are_ignored(monkeypatch):
    """A node can then be underutilized although its total requests exceed the threshold."""
    groups = [NodeGroup(name="web", instance_type=FOUR, min_size=1, initial=4)]
    shapes = k8slab.Workload.from_frame({"pod": list("ab"), "cpu": ["500m", 1], "memory": ["1Gi", "1Gi"]})
    parts = [
        DaemonSet("agent", {"cpu": "2500m", "memory": "1Gi"}),
        PodStream("batch", shapes, Poisson("60s"), Exponential("6m")),
    ]
    options = {"evict_bare_pods": True, "ignore_daemonsets_utilization": True}
    found = steps(simulate(groups, parts, "2h", **options), "time_ns", "action", "node", "reason")
    monkeypatch.setattr(Calendar, "_try_fast_forward", lambda *_: False)
    assert found == steps(simulate(groups, parts, "2h", **options), "time_ns", "action", "node", "reason")
    assert len(found) > 10


@pytest.mark.long
def test_recovered_unneeded_node_is_removed_at_next_scan_during_pod_stream():
    groups = [NodeGroup(name="web", instance_type=FOUR, min_size=1, initial=2, unready_time="1h")]
    pods = k8slab.Workload.from_frame({"pod": ["big", "tiny"], "cpu": [3, "1m"], "memory": ["1Gi", "1Mi"]})
    parts = [pods.take(np.array([0])), PodStream("batch", pods.take(np.array([1])), Poisson("2s"), Exponential("5s"))]
    down = ListedFailures(events=[{"node": "web-1", "at": "1m", "duration": "841s"}])
    scalers = [ClusterAutoscaler(groups=groups, evict_bare_pods=True)]
    run = k8slab.Simulation(cluster_of(groups), parts, policy=LOWEST, autoscalers=scalers, faults=[down]).run("30m")
    assert steps(run, "time_ns", "node")[0] == (910 * S, "web-1")


@pytest.mark.long
def test_bare_pods_block_scale_down_unless_evictable():
    groups = [NodeGroup(name="web", instance_type=FOUR, initial=3, max_size=3)]
    pods = k8slab.Workload.from_frame({"pod": ["a", "b", "c"], "cpu": [1, 1, 1], "memory": ["1Gi"] * 3})
    assert simulate(groups, pods).metrics["nodes_removed"][0] == 0
    assert simulate(groups, pods, evict_bare_pods=True).metrics["nodes_removed"][0] == 2


@pytest.mark.long
@pytest.mark.parametrize("scoring", [False, True])
def test_planned_removal_consumes_disruption_budget(scoring):
    groups = [NodeGroup(name="web", instance_type=FOUR, initial=3)]
    one = Health(budgets=[DisruptionBudget(name="web", workload="web", max_unavailable=1)])
    web = Deployment("web", ONE_CORE, replicas=3)
    run = simulate(groups, web, until="40m", health=one, scoring=scoring)
    # The second is tried again at 910 s, and must be unneeded for ten minutes from then on.
    assert steps(run, "time_ns", "action") == [
        (620 * S, "scale-down"),
        (655 * S, "removed"),
        (1520 * S, "scale-down"),
        (1560 * S, "removed"),
    ]


@pytest.mark.long
def test_budget_allows_eviction_of_late_system_pods():
    groups = [NodeGroup(name="web", instance_type=FOUR, initial=2)]
    dns = k8slab.Workload.from_frame(
        {
            "pod": ["dns-0", "dns-1"],
            "cpu": ["500m"] * 2,
            "memory": ["1Gi"] * 2,
            "namespace": ["kube-system"] * 2,
            "arrival_ns": [120 * S] * 2,
        }
    )
    held = Health(budgets=[DisruptionBudget(name="dns", labels={}, namespace="kube-system", min_available=1)])
    for health, left in ((held, 1), (None, 2)):
        run = simulate(groups, dns, until="20m", health=health, evict_bare_pods=True)
        assert int(run.frames.node_intervals["end"].eq("still there").sum()) == left


SMALL_AND_LARGE = [
    NodeGroup(name="small", instance_type=FOUR, initial=2),
    NodeGroup(name="large", instance_type=EIGHT, initial=1),
]


def pods_of(*given):
    """Build pods from (name, cores, arrival_s, duration_s). The first pod's memory fits only on a large node."""
    names, cores, arrive, last = zip(*given, strict=True)
    return k8slab.Workload.from_frame(
        {
            "pod": names,
            "cpu": cores,
            "memory": ["20Gi"] + ["1Gi"] * (len(given) - 1),
            "arrival_ns": [at * S for at in arrive],
            "duration_ns": [last_s * S if last_s else NEVER for last_s in last],
        }
    )


@pytest.mark.long
@pytest.mark.parametrize("scoring", [False, True])
def test_capacity_for_evicted_pod_is_reserved(scoring):
    # b's node is drained at 620 s, and b is pending again at 655 s. The late pod leaves capacity for only one of a and
    # b. At 640 s, a's node has been unneeded for long enough.
    pods = pods_of(("base", 3, 0, 0), ("a", 1, 0, 0), ("b", 1, 0, 0), ("busy", 1.5, 0, 25), ("late", 3.5, 622, 0))
    options = {"evict_bare_pods": True, "max_drain_parallelism": 2, "scoring": scoring}
    run = simulate(SMALL_AND_LARGE, pods, "15m", **options)
    assert steps(run, "time_ns", "action", "node") == [
        (620 * S, "scale-down", "small-1"),
        (655 * S, "removed", "small-1"),
    ]


@pytest.mark.long
@pytest.mark.parametrize("scoring", [False, True])
def test_evicted_pod_that_lost_its_capacity_triggers_early_scale_up(scoring):
    groups = [NodeGroup(name="small", instance_type=FOUR, initial=1), SMALL_AND_LARGE[1]]
    pods = pods_of(("base", 3, 0, 0), ("a", 1, 0, 0), ("late", 4.5, 622, 0))
    run = simulate(groups, pods, "15m", evict_bare_pods=True, scoring=scoring)
    assert steps(run, "time_ns", "action", "nodes")[:3] == [
        (620 * S, "scale-down", 1),
        (630 * S, "scale-up", 1),
        (655 * S, "removed", 1),
    ]
    assert run.metrics["nodes_launched"][0] == 1


@pytest.mark.long
def test_recreated_pod_triggers_only_one_scale_up():
    groups = [NodeGroup(name="small", instance_type=FOUR, initial=1), SMALL_AND_LARGE[1]]
    parts = [pods_of(("base", 3, 0, 0), ("late", 4.5, 605, 0)), Deployment("app", {"cpu": 3, "memory": "1Gi"})]
    run = simulate(groups, parts, "15m", scan_interval="2s", utilization_threshold=0.8)
    # The pod is evicted at 609 s. Before that the evicted pod needs a node, and afterward its replacement.
    assert steps(run, "time_ns", "action", "nodes")[:2] == [(604 * S, "scale-down", 1), (606 * S, "scale-up", 1)]
    assert run.metrics["nodes_launched"][0] == 1


@pytest.mark.long
def test_late_bare_pod_aborts_scale_down():
    groups = [NodeGroup(name="web", instance_type=FOUR, initial=2)]
    # The node is tainted at 620 s and would be removed at 625 s.
    late = k8slab.Workload.from_frame(
        {"pod": ["late"], "cpu": [3], "memory": ["1Gi"], "tolerations": ["*"], "arrival_ns": [622 * S]}
    )
    run = simulate(groups, [late, Deployment("app", {"cpu": 3, "memory": "1Gi"})], until="12m")
    assert steps(run, "action", "node") == [("scale-down-empty", "web-1"), ("scale-down-failed", "web-1")]
    assert run.frames.pods["outcome"].tolist() == ["running", "running"]


@pytest.mark.long
def test_all_or_nothing_group_scales_as_a_whole():
    groups = [
        NodeGroup(name="home", instance_type=FOUR, min_size=1, initial=1, max_size=1),
        NodeGroup(name="slice", instance_type=EIGHT, max_size=4, all_or_nothing=True),
    ]
    parts = Job("train", {"cpu": "6", "memory": "8Gi"}, completions=2, parallelism=2, durations="5m")
    run = simulate(groups, parts, until="1h")
    ups = [nodes for action, nodes in steps(run, "action", "nodes") if action == "scale-up"]
    assert ups == [4]
    gone = [at for at, action in steps(run, "time_ns", "action") if action == "scale-down-empty"]
    assert len(gone) == 4
    assert len(set(gone)) == 1


@pytest.mark.long
def test_node_template_includes_taints_labels_and_daemon_sets():
    gpu = InstanceType(
        name="gpu", resources={"cpu": 8, "memory": "32Gi", "nvidia.com/gpu": 1}, price_per_hour=2.0, taints="gpu"
    )
    groups = [
        NodeGroup(name="home", instance_type=FOUR, initial=1, max_size=3),
        NodeGroup(name="ml", instance_type=gpu, max_size=3),
    ]
    agent = DaemonSet("agent", {"cpu": "500m", "memory": "100Mi"})
    plain = Deployment("plain", {"cpu": "7", "memory": "1Gi"}, replicas=1)
    learns = Deployment(
        "learns", {"cpu": "7500m", "memory": "1Gi", "nvidia.com/gpu": 1}, replicas=2, tolerations=("gpu",)
    )
    run = simulate(groups, [agent, plain, learns], until="10m")
    assert [(g, n) for a, g, n in steps(run, "action", "group", "nodes") if a == "scale-up"] == [("ml", 2)]
    pods = run.frames.pods.set_index("pod")
    assert pods.loc[["learns-0", "learns-1"], "node"].tolist() == ["ml-0", "ml-1"]
    assert pods["node"].isna().sum() == 1  # plain, which tolerates nothing
    big = DaemonSet("big", {"cpu": "5", "memory": "1Gi"})
    with pytest.raises(InputError, match=r"node group 'home': instance type 'four' is too small for DaemonSet 'big'"):
        simulate(groups, [big])


@pytest.mark.long
@pytest.mark.parametrize(("tolerations", "nodes"), [((), ["home-0"]), (("dedicated",), ["home-0", "ml-0"])])
def test_daemon_set_skips_nodes_with_untolerated_taints(tolerations, nodes):
    groups = [
        NodeGroup(name="home", instance_type=FOUR, initial=1, max_size=1),
        NodeGroup(name="ml", instance_type=FOUR, initial=1, max_size=3, taints="dedicated=ml:NoSchedule"),
    ]
    agent = DaemonSet("agent", {"cpu": "1", "memory": "1Gi"}, tolerations=tolerations)
    learns = Deployment("learns", {"cpu": 4, "memory": "1Gi"}, replicas=2, tolerations=("dedicated",))
    pods = simulate(groups, [agent, learns], until="10m").frames.pods
    assert pods.loc[pods["workload"] == "agent", "node"].tolist()[:2] == nodes
    # A 4-core pod fits on a node of the second group only if no agent runs there.
    assert pods.loc[pods["workload"] == "learns", "node"].notna().sum() == (0 if tolerations else 2)


@pytest.mark.long
def test_initial_node_taint_does_not_affect_group_template():
    groups = [NodeGroup(name="web", instance_type=FOUR, initial=2, max_size=5)]
    frame = cluster_of(groups).to_frame()
    frame["taints"] = ["", "dedicated=db:NoSchedule"]
    cluster, app = k8slab.Cluster.from_frame(frame), Deployment("app", {"cpu": 3, "memory": "1Gi"}, replicas=2)
    run = k8slab.Simulation(cluster, app, autoscalers=[ClusterAutoscaler(groups=groups)]).run("5m")
    assert run.frames.pods["node"].tolist() == ["web-0", "web-2"]


@pytest.mark.long
def test_hostname_anti_affinity_adds_one_node_per_pod_in_one_scale_up():
    web = (Requirement("app", "In", ("web",)),)
    apart = PodSpec(anti_affinity=(PodTerm(HOSTNAME, web, ("default",)),))
    pods = k8slab.Workload.of(
        [f"web-{n}" for n in range(4)],
        [[500, 2**30, 1]] * 4,
        labels={"app": Codes.constant("web", 4)},
        specs=Codes.constant(apart, 4),
    )
    run = simulate([NodeGroup(name="a", instance_type=FOUR, initial=1, max_size=9)], pods)
    assert steps(run, "action", "nodes")[0] == ("scale-up", 3)
    assert run.frames.pods["node"].nunique() == 4


@pytest.mark.long
def test_scoring_gives_same_cost_as_first_fit():
    groups = [NodeGroup(name="web", instance_type=FOUR, initial=1, max_size=9)]
    parts = Deployment("app", ONE_CORE, replicas=10)
    first_fit, scored = (simulate(groups, parts, until="10m", scoring=scoring) for scoring in (False, True))
    assert first_fit.metrics["cost"] == scored.metrics["cost"]


@pytest.mark.long
@pytest.mark.compiled
def test_pod_stream_scales_up_and_down_deterministically():
    groups = [
        NodeGroup(
            name="web",
            instance_type=InstanceType(
                name="x",
                resources={"cpu": 4, "memory": "16Gi"},
                price_per_hour=0.2,
                boot=Uniform("30s", "5m"),
                launch_failure=0.1,
            ),
            min_size=1,
            initial=2,
            max_size=20,
        ),
    ]
    shapes = k8slab.Workload.from_frame({"pod": ["a", "b"], "cpu": ["500m", 2], "memory": ["1Gi", "2Gi"]})
    stream = PodStream("batch", shapes, Poisson("20s"), Exponential("10m"))
    runs = [simulate(groups, stream, until="6h", evict_bare_pods=True, seed=3) for _ in range(2)]
    first, again = (run.frames.node_intervals for run in runs)
    assert first.equals(again)
    assert runs[0].metrics["nodes_removed"][0] > 0
    assert runs[0].metrics["launches_failed"][0] > 0
    assert (runs[0].frames.node_groups["nodes"] <= 20).all()


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.parametrize(
    ("every", "least", "joins", "scans"),
    [("8s", 0, 20, 1.0), ("50s", 0, 1, 0.95), ("50s", 4, 0, 0.5)],
)
def test_fast_forwarded_joins_and_scans_match_stepped_run(monkeypatch, every, least, joins, scans):
    """Scans are skipped while no pod is pending and no node can be removed.

    scans : the maximum fraction of scans that still run
    """
    kinds = [
        InstanceType(name=f"x{cpu}", resources={"cpu": cpu, "memory": "16Gi"}, price_per_hour=cpu, boot=Uniform(1, 60))
        for cpu in (4, 6)
    ]
    groups = [
        NodeGroup(
            name=kind.name,
            instance_type=kind,
            min_size=least,
            initial=max(least, 1),
            max_size=15,
            labels={kind.name: "yes"},
        )
        for kind in kinds
    ]
    shapes = k8slab.Workload.from_frame({"pod": list("abc"), "cpu": ["900m", 2, 5], "memory": ["1Gi", "2Gi", "3Gi"]})
    stream = PodStream("batch", shapes, Poisson(every), Exponential("6m"))
    found, joined, scan_counts = [], Counter(), []
    ahead, scan = Cloud.join_ahead, Loop._scan
    monkeypatch.setattr(Cloud, "join_ahead", lambda cloud, n: joined.update(ahead=n) or ahead(cloud, n))
    monkeypatch.setattr(Loop, "_scan", lambda loop, now_ns: joined.update(scans=1) or scan(loop, now_ns))
    for fast_forward in (True, False):
        if not fast_forward:
            monkeypatch.setattr(Calendar, "_try_fast_forward", lambda *_: False)
        options = {"evict_bare_pods": True, "unneeded_time": "2m", "max_bulk_soft_taint_count": 0}
        run = simulate(groups, stream, until="90m", seed=3, **options)
        world = run._world
        columns = {name: column.tolist() for name, column in world.state.journal.columns().items()}
        tables = {name: {k: v.tolist() for k, v in world.sink.columns(name).items()} for name in TABLES}
        (loop,) = (one for one in world.calendar.controllers if isinstance(one, Loop))
        found.append((columns, tables, world.scheduler.attempts, run.frames.node_intervals.to_csv(), loop.unneeded))
        scan_counts.append(joined.pop("scans"))
    assert found[0] == found[1]
    assert joined["ahead"] >= joins
    assert run.metrics["nodes_removed"][0] >= joins / 10
    assert scan_counts[0] <= scans * scan_counts[1], scan_counts


@pytest.mark.parametrize(
    ("given", "error", "message"),
    [
        ({"expander": "least-wast"}, UnknownName, r"unknown expander 'least-wast'; did you mean 'least-waste'"),
        ({"expander": "priority"}, InputError, "needs priorities"),
        ({"expander": "priority", "priorities": {"high": []}}, InputError, "priority 'high'; expected an integer"),
        ({"expander": "priority", "priorities": {1: ["("]}}, InputError, r"'\(' is not a valid regular expression"),
        ({"scan_interval": 0}, InputError, "scan_interval"),
        ({"utilization_threshold": 1.5}, InputError, "utilization_threshold=1.5; expected a number from 0 to 1"),
        ({"max_nodes_total": -1}, InputError, "max_nodes_total=-1; expected an integer"),
        ({"groups": []}, InputError, "no node groups"),
        (
            {"groups": NodeGroup(name="web", instance_type=FOUR)},
            InputError,
            "groups: a single NodeGroup; expected a list of NodeGroups",
        ),
        (
            {"expander": "priority", "priorities": {1: "spot-.*"}},
            InputError,
            "priority 1: 'spot-.*'; expected a list of regular expressions",
        ),
        (
            {"expander": "priority", "priorities": {1: [3]}},
            InputError,
            "priority 1 contains 3; expected a list of regular",
        ),
        ({"expander": "priority", "priorities": {"--1": ["a"]}}, InputError, "'--1'; expected an integer"),
        ({"expander": "priority", "priorities": ["spot"]}, InputError, r"priorities: \['spot'\]; expected a mapping"),
        ({"expander": None}, InputError, "expander: None; expected a list of names from least-waste, "),
        ({"expander": []}, InputError, "expander is empty; expected names from least-waste, "),
        ({"expendable_pods_priority_cutoff": "low"}, InputError, "cutoff is 'low'; expected an integer"),
        (
            {"scale_down": "off"},
            InputError,
            "autoscaler 'cluster-autoscaler': scale_down: 'off'; expected True or False",
        ),
        ({"name": 3}, InputError, "name: 3; expected a string"),
        ({"max_unready_percent": "45%"}, InputError, "max_unready_percent='45%'; expected a number from 0 to 100"),
        ({"ok_unready": -1}, InputError, "ok_unready=-1; expected an integer"),
        ({"groups": [{"name": "a", "instance_type": "general-3"}]}, InputError, "did you mean .general-"),
        (
            {"groups": [{"name": "a", "instance_type": "general-4", "min_size": 3, "max_size": 2}]},
            InputError,
            "group 'a': .*min_size=3 is above max_size=2",
        ),
    ],
)
def test_invalid_autoscaler_options_are_rejected(given, error, message):
    with pytest.raises(error, match=message):
        ClusterAutoscaler(**{"groups": [NodeGroup(name="web", instance_type=FOUR)], **given})


def test_mismatched_cluster_or_second_autoscaler_is_rejected():
    groups = [NodeGroup(name="web", instance_type=FOUR, min_size=2)]
    autoscaler = ClusterAutoscaler(groups=groups)
    app = Deployment("app", ONE_CORE)
    with pytest.raises(InputError, match=r"'web': the cluster has 0 nodes with .* node-group label; expected 2 to 10"):
        k8slab.Simulation(k8slab.Cluster.synthetic(2), app, autoscalers=[autoscaler]).run("1m")
    two = [autoscaler, ClusterAutoscaler(groups=groups, name="other")]
    with pytest.raises(InputError, match="2 node autoscalers; expected one"):
        k8slab.Simulation(cluster_of(groups), app, autoscalers=two).run("1m")


@pytest.mark.long
def test_autoscaling_works_with_node_failures():
    groups = [NodeGroup(name="web", instance_type=FOUR, min_size=2, initial=4, max_size=12)]
    parts = [Deployment("app", ONE_CORE, replicas=14), DaemonSet("agent", {"cpu": "100m", "memory": "1Mi"})]
    autoscaler = ClusterAutoscaler(groups=groups)
    faults = [NodeFailures(name="crash", mtbf="2h", repair="20m")]
    run = k8slab.Simulation(cluster_of(groups), parts, autoscalers=[autoscaler], faults=faults, seed=2).run("8h")
    run._world.state.check()
    assert len(run.frames.faults)
    assert (run.frames.node_scaling["action"] == "joined").any()
    for name in run.frames:
        assert run.frames[name] is not None
    assert run.frames.node_groups["nodes"].max() <= 12


@pytest.mark.long
def test_unhealthy_cluster_halts_autoscaler_at_next_scan_during_pod_stream():
    groups = [NodeGroup(name="web", instance_type=FOUR, initial=8, min_size=8)]
    dark = ListedFailures(events=[{"node": f"web-{k}", "at": "5m", "duration": "15m"} for k in range(4, 8)])
    shapes = k8slab.Workload.from_frame({"pod": ["a"], "cpu": ["10m"], "memory": ["1Mi"]})
    run = k8slab.Simulation(
        cluster_of(groups),
        PodStream("batch", shapes, Poisson("1s"), Exponential("5s")),
        faults=[dark],
        autoscalers=[ClusterAutoscaler(groups=groups, scan_interval="30s")],
        health=Health(node_eviction_rate=0),
    ).run("10m")
    assert run.frames.health["time_ns"].max() == 350 * S
    assert steps(run, "action", "time_ns") == [("halt", 360 * S)]


@pytest.mark.long
def test_halt_resets_unneeded_time():
    groups = [NodeGroup(name="web", instance_type=FOUR, initial=8)]
    dark = ListedFailures(events=[{"node": f"web-{k}", "at": "5m", "duration": "15m"} for k in range(5)])
    app = Deployment("app", ONE_CORE, replicas=9)
    run = k8slab.Simulation(cluster_of(groups), app, autoscalers=[ClusterAutoscaler(groups=groups)], faults=[dark]).run(
        "40m"
    )
    (halt, _), (resume, back_ns), (first, gone_ns) = steps(run, "action", "time_ns")[:3]
    assert (halt, resume, first[:10]) == ("halt", "resume", "scale-down")
    assert gone_ns - back_ns > 600 * S


@pytest.mark.long
def test_required_unneeded_time_depends_on_current_readiness():
    groups = [NodeGroup(name="web", instance_type=FOUR, initial=4)]
    faults = [ListedFailures(events=[{"node": f"web-{k}", "at": "5m", "duration": f"{4 + 6 * k}m"} for k in (0, 1)])]
    run = k8slab.Simulation(
        cluster_of(groups),
        Deployment("app", ONE_CORE, replicas=0),
        autoscalers=[ClusterAutoscaler(groups=groups)],
        faults=faults,
    ).run("1h")
    began = run.frames.node_scaling.query("action == 'scale-down-empty'").set_index("node")["time_ns"] // S
    # All nodes are unneeded from 10 s. web-0 recovers in time. web-1 recovers at 15 minutes and is removed immediately.
    assert began.to_dict() == {"web-0": 620, "web-1": 900, "web-2": 620, "web-3": 620}


@pytest.mark.long
def test_a_group_whose_nodes_are_down_does_not_grow():
    groups = [NodeGroup(name=name, instance_type=FOUR, initial=count) for name, count in (("dark", 4), ("light", 6))]
    dark = ListedFailures(events=[{"node": f"dark-{k}", "at": "5m", "duration": "1h"} for k in range(4)])
    # Both groups fit the pods, and the failed one has priority.
    autoscaler = ClusterAutoscaler(groups=groups, expander="priority", priorities={1: ["light"], 2: ["dark"]})
    app = Deployment("app", {"cpu": 3, "memory": "1Gi"}, replicas=10)
    run = k8slab.Simulation(cluster_of(groups), app, autoscalers=[autoscaler], faults=[dark]).run("30m")
    assert [group for action, group in steps(run, "action", "group") if action == "scale-up"] == ["light"] * 4


@pytest.mark.long
def test_removed_failed_node_is_no_longer_shown_as_unreachable():
    groups = [NodeGroup(name="web", instance_type=FOUR, initial=3)]
    faults = [ListedFailures(events=[{"node": "web-0", "at": "10m", "duration": "6h"}])]
    autoscaler = ClusterAutoscaler(groups=groups)
    app = Deployment("app", ONE_CORE, replicas=6)
    run = k8slab.Simulation(cluster_of(groups), app, autoscalers=[autoscaler], faults=faults).run("2h")
    assert run.frames.health["condition"].tolist() == ["Unknown"]
    # The drain fails because no kubelet terminates the pods. The node then counts as empty and is removed after 20
    # minutes.
    assert steps(run, "action", "node") == [
        ("scale-down", "web-0"),
        ("scale-down-failed", "web-0"),
        ("scale-down-empty", "web-0"),
        ("removed", "web-0"),
    ]
    assert run.metrics["unavailable_mean"][0] < 1.0
    (held,) = [patch for patch in run.plot.failures().patches if patch.get_label() == "marked unreachable"]
    assert held.get_data().values.tolist() == [0, 1, 0]
    assert re.fullmatch(r"<Run kube-default: 2h of \d+ to 3 nodes, \d+ pods arrived>", repr(run))
    plt.close("all")


@pytest.mark.long
def test_nodes_that_are_not_ready_stay_if_scaling_them_down_is_disabled():
    groups = [NodeGroup(name="web", instance_type=FOUR, initial=3)]
    faults = [ListedFailures(events=[{"node": "web-0", "at": "5m", "duration": "6h"}])]
    autoscaler = ClusterAutoscaler(groups=groups, scale_down_unready_enabled=False)
    app = Deployment("app", ONE_CORE, replicas=6)
    run = k8slab.Simulation(cluster_of(groups), app, autoscalers=[autoscaler], faults=faults).run("2h")
    assert run.frames.health["condition"].tolist() == ["Unknown"]
    assert steps(run, "action", "node") == []


@pytest.mark.long
def test_node_group_plot_merges_smallest_groups():
    groups = [NodeGroup(name=f"g{n}", instance_type=FOUR, initial=n, max_size=12) for n in range(11)]
    run = simulate(groups, Deployment("app", ONE_CORE), until="1m")
    ax = run.plot.node_groups()
    names = [text.get_text() for text in ax.get_legend().get_texts()]
    # g0 never has a node.
    assert names == ["g4", "g5", "g6", "g7", "g8", "g9", "g10", "other groups (3)"]
    assert max(patch.get_data().values.max() for patch in ax.patches) == 55
    assert [patch.get_facecolor() for patch in ax.patches].count(ax.patches[0].get_facecolor()) == 1
    plt.close("all")


def test_mean_count_averages_over_bins():
    start, end = np.array([0, 5]), np.array([NEVER, 15])
    np.testing.assert_allclose(_mean_count(start, end, np.array([0, 10, 20])), [1.5, 1.5])


@pytest.mark.long
def test_scenario_configures_cluster_autoscaler():
    groups = [{"name": "web", "instance_type": "general-4", "initial": 1}]
    flags = {
        "scale_down_unready_enabled": False,
        "ignore_daemonsets_utilization": True,
        "ignore_mirror_pods_utilization": True,
    }
    scenario = build_scenario(
        {
            "cluster": {"groups": groups},
            "deployment": [{"name": "app", "requests": {"cpu": "1", "memory": "1Gi"}, "replicas": 9}],
            "autoscaler": [{"kind": "cluster", "groups": groups, "expander": ["most-pods", "least-waste"], **flags}],
            "until": "10m",
        }
    )
    rules = scenario.simulation.autoscalers[0].config().rules
    assert (rules.unready_enabled, rules.ignored) == (False, IgnoredPods(daemon_sets=True, mirrors=True))
    run = scenario.simulation.run(scenario.until)
    assert run.metrics["nodes_launched"][0] == 2
    alone = {"deployment": [{"name": "app", "requests": {"cpu": "1", "memory": "1Gi"}}]}
    started = build_scenario({**alone, "autoscaler": [{"kind": "cluster", "groups": groups}]}).simulation.cluster
    assert started.names.to_array().tolist() == ["web-0"]
    assert len(build_scenario({**alone, "autoscaler": [{"kind": "karpenter"}]}).simulation.cluster) == 0
    with pytest.raises(InputError, match=r"unknown expander 'cheapest'"):
        build_scenario(
            {
                "cluster": {"groups": groups},
                "deployment": [{"name": "app", "requests": {"cpu": "1", "memory": "1Gi"}}],
                "autoscaler": [{"kind": "cluster", "groups": groups, "expander": "cheapest"}],
            }
        )
