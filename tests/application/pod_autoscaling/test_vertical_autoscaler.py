"""The vertical autoscaler in a simulation: requests follow usage."""

import numpy as np
import pytest

import k8slab
from k8slab.application.pod_autoscaling.vertical_autoscaler import needs_update, update_order
from k8slab.domain.instants import SECOND_NS
from k8slab.errors import InputError, UnknownName
from k8slab.policies import policy
from k8slab.policies.incremental.indexed_placer import IndexedPlacer
from k8slab.policies.incremental.placer import Placer
from k8slab.simulation import (
    Deployment,
    HorizontalAutoscaler,
    LimitRange,
    Load,
    Metric,
    Namespace,
    Quota,
    Usage,
    VerticalAutoscaler,
)
from k8slab.simulation.health.container_faults import OomKills
from k8slab.simulation.health.specs import DisruptionBudget, Health
from k8slab.state import ClusterState
from tests.support.simulation.calendars import controller_named

CLUSTER = k8slab.Cluster.synthetic(nodes=6, seed=0)
OVERSIZED = {"cpu": "4", "memory": "8Gi"}
HOUR = 3600 * SECOND_NS


def simulated(mode="recreate", until="1d", replicas=4, health=None, faults=(), usage=None, **options):
    web = Deployment("web", OVERSIZED, replicas=replicas, usage=usage or Usage(cpu=0.1, memory=0.2))
    run = k8slab.Simulation(
        CLUSTER, web, autoscalers=[VerticalAutoscaler("web", mode, **options)], health=health, faults=faults
    ).run(until)
    run._world.state.check()
    return run


def alive(run):
    pods = run.frames.pods
    return pods[pods["ended_s"].isna()]


@pytest.mark.parametrize(
    ("target", "hours", "wrong"),
    [
        ((940, 1000), 12, False),
        ((940, 1060), 12, True),  # 6 % of each are 12 % together
        ((940, 1060), 11.9, False),
        ((900, 1000), 12, True),
        ((700, 1000), 1, False),
    ],
)
def test_old_pod_needs_update_at_ten_percent_combined_difference(target, hours, wrong):
    asked, bounds = np.array([[1000, 1000]]), (np.array([500, 500]), np.array([1500, 1500]))
    assert needs_update(asked, np.array(target), *bounds, np.array([int(hours * HOUR)])).tolist() == [wrong]
    assert needs_update(asked * 2, np.array(target), *bounds, np.array([0])).tolist() == [True]


@pytest.mark.long
def test_recreate_mode_lowers_oversized_requests():
    run = simulated()
    pods = alive(run)
    assert len(pods) == 4
    assert (pods["cpu_milli"] < 1000).all()
    assert (pods["memory_bytes"] < 4 * 2**30).all()
    assert set(run.frames.right_sizing["action"]) == {"evict"}
    assert (
        run.frames.utilization["cpu_requested_percent"].iloc[-1]
        < run.frames.utilization["cpu_requested_percent"].iloc[0] / 3
    )


@pytest.mark.long
def test_recreate_mode_evicts_at_most_half_of_replicas():
    actions = simulated(until="6h", replicas=5).frames.right_sizing.groupby("time_ns").size()
    assert actions.tolist()[:3] == [2, 2, 1]


@pytest.mark.long
def test_in_place_mode_resizes_without_eviction():
    run = simulated("in-place")
    assert len(run.frames.pods) == 4
    assert (alive(run)["cpu_milli"] < 1000).all()
    assert set(run.frames.right_sizing["action"]) == {"resize"}


@pytest.mark.long
def test_in_place_mode_resizes_half_at_a_time_and_skips_single_replica():
    actions = simulated("in-place", "6h", replicas=5).frames.right_sizing.groupby("time_ns").size()
    assert actions.tolist()[:3] == [2, 2, 1]
    assert not len(simulated("in-place", replicas=1).frames.right_sizing)


@pytest.mark.long
def test_off_and_initial_modes_do_not_update_pods():
    for mode in ("off", "initial"):
        run = simulated(mode, until="6h")
        assert (run.frames.pods["cpu_milli"] == 4000).all()
        assert not len(run.frames.right_sizing)
        assert controller_named(run._world, "vertical-autoscaler").recommendations().target_cpu_milli[0] < 1000


@pytest.mark.long
def test_updater_respects_budgets_and_min_replicas():
    held = Health(budgets=[DisruptionBudget(name="web", workload="web", max_unavailable=0)])
    assert not len(simulated(health=held, until="2h").frames.right_sizing)
    assert not len(simulated(replicas=1, until="2h").frames.right_sizing)
    one = Health(budgets=[DisruptionBudget(name="web", workload="web", max_unavailable=1)])
    run = simulated(health=one)
    ready = run.frames.availability.query("workload == 'web'")["ready"]
    assert ready.min() >= 3


@pytest.mark.long
def test_infeasible_resize_does_not_block_other_pods():
    """The first two fill a small node."""
    cluster = k8slab.Cluster.from_frame({"node": ["small", "large"], "cpu": [1, 16], "memory": ["32Gi"] * 2})
    web = Deployment("web", {"cpu": "500m", "memory": "1Gi"}, replicas=4, load=Load(cpu=8))
    scaler = VerticalAutoscaler("web", "in-place")
    run = k8slab.Simulation(cluster, web, autoscalers=[scaler], policy="most-allocated").run("1h")
    assert run.frames.right_sizing["pod"].tolist()[:2] == ["web-2", "web-3"]


@pytest.mark.long
def test_pending_pods_are_not_updated():
    """The upstream updater lists only bound pods, and counts only those as replicas."""
    cluster = k8slab.Cluster.from_frame({"node": ["large", "a", "b"], "cpu": [8, 4, 4], "memory": ["32Gi"] * 3})
    web = Deployment("web", {"cpu": 5}, replicas=4, usage=Usage(cpu=0.1))
    run = k8slab.Simulation(cluster, web, autoscalers=[VerticalAutoscaler("web")]).run("1d")
    run._world.state.check()
    assert sorted(alive(run)["cpu_milli"]) == [5000] * 4
    assert alive(run)["node"].notna().sum() == 1
    # A pod that is recreated for another reason gets the lower request.
    assert run._world.workloads.request(run._world.workloads.owner("web"))[0] < 1000


@pytest.mark.long
def test_min_and_max_allowed_bound_requests():
    run = simulated("in-place", min_allowed={"cpu": "2"}, max_allowed={"memory": "1Gi"})
    assert (alive(run)["cpu_milli"] == 2000).all()
    assert (alive(run)["memory_bytes"] == 2**30).all()


@pytest.mark.long
def test_oom_kill_raises_memory_recommendation():
    usage = Usage(cpu=0.5, memory=0.95)
    kills = OomKills(limit_factor=1.0, ramp="1h", name="oom")
    calm = simulated("in-place", until="6h", usage=usage)
    killed = simulated("in-place", until="6h", usage=usage, faults=[kills])
    by_kills, without = (
        controller_named(run._world, "vertical-autoscaler").recommendations().target_memory_bytes[0]
        for run in (killed, calm)
    )
    if (killed.frames.healing["reason"] == "OOMKilled").any():
        assert by_kills > without


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("mode", ["recreate", "in-place"])
def test_quick_oom_kill_triggers_immediate_update(mode):
    """All requests are within the recommended bounds, so without this rule the kills would continue for 12 hours."""
    uneven = Usage(cpu=0.5, memory=0.8, spread=0.3)
    run = simulated(mode, "3h", replicas=10, usage=uneven, faults=[OomKills()])
    killed = run.frames.healing.query("reason == 'OOMKilled'")
    assert 0 < len(killed) < 20
    assert killed["time_ns"].max() < HOUR
    assert set(run.frames.right_sizing["pod"]) == set(killed["pod"])


@pytest.mark.long
def test_pods_in_restart_backoff_count_as_running():
    """Their phase is Running in Kubernetes. Otherwise the last two would wait until both are up, at 6 minutes."""
    run = simulated("recreate", "8m", usage=Usage(cpu=0.5, memory=1.3), faults=[OomKills(ramp="10s")])
    assert run.frames.right_sizing.groupby("time_ns").size().to_dict() == {60 * SECOND_NS: 2, 120 * SECOND_NS: 2}


def test_update_order_is_scale_ups_first_then_largest_difference():
    asked, target = np.array([[100, 50], [110, 50], [60, 50], [50, 50], [100, 40], [60, 50]]), np.array([100, 40])
    assert update_order(asked, target).tolist() == [3, 2, 5, 1, 0, 4]


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("mode", ["recreate", "in-place"])
def test_requests_converge_to_usage_plus_margin(mode):
    """A larger request does not increase usage."""
    run = simulated(mode, "26h", usage=Usage(cpu=0.5, memory=1.3), faults=[OomKills(ramp="5m")])
    pods = alive(run)
    assert pods["cpu_milli"].between(2000 * 1.1, 2000 * 1.25).all()
    # An OOM kill counts as 1.2 times the usage.
    assert (pods["memory_bytes"] / (1.3 * 8 * 2**30)).between(1.1, 1.2 * 1.25).all()
    assert run.frames.pods["restarts"].sum() <= 8
    assert run.frames.right_sizing["time_ns"].max() < 13 * HOUR


@pytest.mark.long
def test_timely_resize_prevents_oom_kill():
    run = simulated("in-place", "2h", usage=Usage(memory=1.3), faults=[OomKills(ramp="1h")])
    assert set(run.frames.right_sizing["action"]) == {"resize"}
    assert not run.frames.pods["restarts"].any()


@pytest.mark.long
def test_hpa_utilization_uses_resized_requests():
    web = Deployment("web", OVERSIZED, replicas=4, usage=Usage(cpu=0.1))
    scaler = HorizontalAutoscaler("web", 4, 8, [Metric(utilization=99)])
    run = k8slab.Simulation(CLUSTER, web, autoscalers=[scaler, VerticalAutoscaler("web", "in-place")]).run("1h")
    seen = run.frames.autoscaling["value"].dropna()
    (asked,) = set(alive(run)["cpu_milli"])
    assert (seen.iloc[0], seen.iloc[-1]) == (10, 100 * 400 // asked)


@pytest.mark.long
def test_workload_without_samples_keeps_its_requests():
    queue = Metric(kind="External", name="queue", average=10, source=lambda now_ns: 40 if now_ns >= HOUR else 0)
    web = Deployment("web", OVERSIZED, replicas=0, usage=Usage(cpu=0.1))
    for mode in ("initial", "recreate", "in-place"):
        scalers = [HorizontalAutoscaler("web", 0, 8, [queue]), VerticalAutoscaler("web", mode)]
        pods = k8slab.Simulation(CLUSTER, web, autoscalers=scalers).run("61m").frames.pods
        assert pods["cpu_milli"].tolist() == [4000] * 4


@pytest.mark.long
def test_resize_does_not_rewrite_past_utilization():
    run = simulated("in-place", until="4h", usage=Usage(cpu=0.1, memory=0.1))
    actions, pods = run.frames.right_sizing, run.frames.pods
    assert sorted(actions["pod"]) == sorted(pods["pod"])
    assert set(actions["cpu_milli_before"]) == {4000}
    assert sorted(actions["cpu_milli"]) == sorted(pods["cpu_milli"])
    cores = run._world.state.allocatable[0].sum()
    asked, over = run.frames.utilization["cpu_requested_percent"], 100 * pods["cpu_milli"].sum() / cores
    assert asked.iloc[0] == pytest.approx(100 * 16_000 / cores)
    assert asked.iloc[-1] == pytest.approx(over)
    share = actions["time_ns"] / (4 * HOUR)
    mean = 100 * (actions["cpu_milli_before"] * share + actions["cpu_milli"] * (1 - share)).sum() / cores
    assert run.metrics["cpu_requested_mean"][0] == pytest.approx(mean)
    by_node = run.frames.nodes["cpu_requested_percent"] * run._world.state.allocatable[0]
    assert by_node.sum() / cores == pytest.approx(mean)


def simulate_busy_deployment(mode, until, **rules):
    """Four pods of 500m that share a load of 8 cores."""
    web = Deployment("web", {"cpu": "500m", "memory": "1Gi"}, replicas=4, load=Load(cpu=8))
    scaler = VerticalAutoscaler("web", mode)
    return k8slab.Simulation(CLUSTER, web, autoscalers=[scaler], namespaces=[Namespace(**rules)]).run(until)


@pytest.mark.long
def test_resize_respects_quota():
    run = simulate_busy_deployment("in-place", "1h", quotas=[Quota(hard={"requests.cpu": 4})])
    asked = sorted(alive(run)["cpu_milli"])
    assert asked[:3] == [500] * 3
    assert 2000 < asked[3] <= 2500
    (quota,) = controller_named(run._world, "admission").quotas("default")
    assert quota.used["requests.cpu"] * 1000 == sum(asked)


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("mode", ["initial", "in-place"])
def test_rejected_pod_is_admitted_after_requests_shrink(mode):
    """Two of three 4-core pods fit the quota. The other workload's pod fits only after those two are resized."""
    parts = [Deployment("web", OVERSIZED, replicas=3, usage=Usage(cpu=0.1)), Deployment("api", OVERSIZED, replicas=1)]
    quotas = Namespace(quotas=[Quota(hard={"requests.cpu": 10})])
    scaler = VerticalAutoscaler("web", mode)
    run = k8slab.Simulation(CLUSTER, parts, autoscalers=[scaler], namespaces=[quotas]).run("6h")
    names = alive(run)["pod"].str.partition("-")[0].value_counts().to_dict()
    assert names == ({"web": 3} if mode == "initial" else {"web": 3, "api": 1})


@pytest.mark.long
@pytest.mark.parametrize("mode", ["recreate", "in-place"])
@pytest.mark.parametrize(
    ("limits", "asked"),
    [
        # Limits are 1 by default, twice the request: both would grow, so neither can.
        ({"max": {"cpu": 1}}, 500),
        ({"max": {"cpu": 2}, "default": {"cpu": "500m"}}, 2000),
        ({"min": {"memory": "1Gi"}, "max": {"cpu": 1}, "default": {"cpu": "500m"}}, 1000),
    ],
)
def test_recommendations_stay_within_limit_ranges(mode, limits, asked):
    run = simulate_busy_deployment(mode, "3d", limits=[LimitRange(**limits)])
    assert alive(run)["cpu_milli"].tolist() == [asked] * 4
    assert not len(run.frames.events)


def test_resizing_class_representative_does_not_corrupt_score_index():
    """Adding a node rebuilds the index, which must not take the resized pod's request for that of its class."""
    state = ClusterState()
    state.add_nodes(["a"], [[2000], [10], [10]])
    pods = state.add_pods(["p", "q", "r"], [[1000, 1, 1]] * 3)
    placer = IndexedPlacer(policy("most-allocated"), state)
    state.bind(pods[:1], placer.place(pods[:1]))
    state.update_pod(0, request=[100, 1, 1])
    state.add_nodes(["b"], [[1500], [10], [10]])
    rows = placer.place(pods[1:])
    assert rows.tolist() == Placer(policy("most-allocated"), state).place(pods[1:]).tolist() == [1, 0]
    state.bind(pods[1:], rows)


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("make", "error", "message"),
    [
        (lambda: VerticalAutoscaler("web", "recreat"), UnknownName, "'recreat'; did you mean 'recreate'"),
        (
            lambda: VerticalAutoscaler("web", min_allowed={"cpu": 2}, max_allowed={"cpu": 1}),
            InputError,
            "is above max_allowed",
        ),
        (lambda: VerticalAutoscaler("web", min_allowed={"cpu": -1}), InputError, "expected 0 or more for each"),
        (lambda: VerticalAutoscaler("web", min_allowed=2), InputError, "min_allowed: 2; expected a mapping"),
        (lambda: VerticalAutoscaler("web", min_allowed={"gpu": 2}), UnknownName, "unknown resource 'gpu'"),
        (
            lambda: simulated(name="x", until="1m").counterfactual(autoscalers=[VerticalAutoscaler("wep")]),
            UnknownName,
            "unknown deployment 'wep'; did you mean 'web'",
        ),
    ],
)
def test_invalid_vertical_autoscaler_arguments_raise(make, error, message):
    with pytest.raises(error, match=message):
        make()
