"""`run.pod_usage` in runs that enforce nothing."""

import pandas as pd
import pytest

import k8slab
from k8slab.errors import InputError, UnknownName
from k8slab.simulation import Deployment, ListedFailures, Load, OomKills, Usage, VerticalAutoscaler


def nodes(count=1):
    return k8slab.Cluster.from_frame({"node": [f"n{i}" for i in range(count)], "cpu": 4, "memory": "16Gi"})


@pytest.mark.long
def test_pod_is_split_between_bins_and_its_neighbor_bounds_what_it_could_get():
    pods = {"pod": ["a", "b"], "cpu": [1, 2], "memory": "1Gi", "arrival_s": [0, 30], "duration_s": [90, 60]}
    usage = k8slab.Simulation(nodes(), k8slab.Workload.from_frame(pods)).run(200).pod_usage(60)
    assert list(usage) == [
        "pod", "namespace", "workload", "node", "pod_row", "start_s", "end_s", "running_s", "serving_s",
        "serving_from_s", "cpu_requested_milli", "cpu_demand_milli", "cpu_used_milli", "cpu_available_milli",
        "memory_requested_bytes", "memory_used_bytes",
    ]  # fmt: skip
    assert usage[["pod", "start_s", "running_s", "cpu_used_milli", "cpu_available_milli"]].to_numpy().tolist() == [
        ["a", 0, 60, 1000, 3000],
        ["a", 60, 30, 1000, 2000],
        ["b", 0, 30, 2000, 3000],
        ["b", 60, 30, 2000, 3000],
    ]


@pytest.mark.long
def test_only_serving_pods_share_a_load_and_a_limit_bounds_what_is_available():
    load = pd.Series([2.0, 3.0], index=pd.to_timedelta([0, 90], unit="s"))
    web = Deployment("web", {"cpu": 1}, replicas=2, startup=30, load=load, limits={"cpu": "1200m"})
    run = k8slab.Simulation(nodes(), [web, Deployment("other", {"cpu": 1})], start_ready=False).run(120)
    usage = run.pod_usage(60, workload="web")
    assert usage["serving_s"].tolist() == [30, 60, 30, 60]
    assert usage["serving_from_s"].tolist() == [30, 60, 30, 60]
    assert usage["cpu_demand_milli"].tolist() == [500, 1250, 500, 1250]
    assert usage["cpu_used_milli"].tolist() == [500, 1100, 500, 1100]
    assert usage["cpu_available_milli"].tolist() == [1200] * 4
    everything = run.pod_usage(60)
    pd.testing.assert_frame_equal(usage, everything[everything["workload"] == "web"].reset_index(drop=True))


@pytest.mark.long
def test_cosine_load_adds_up_to_node_usage():
    web = Deployment("web", {"cpu": 1}, replicas=3, load=Load(2, swing=0.8))
    run = k8slab.Simulation(nodes(2), web).run("1d")
    by_pods = run.pod_usage("6h").groupby(["node", "start_s"])["cpu_used_milli"].sum()
    assert by_pods.tolist() == pytest.approx((run.node_usage("6h")["cpu_used_percent"] * 40).tolist(), rel=1e-4)


@pytest.mark.long
def test_pod_does_not_run_during_a_backoff_or_on_a_failed_machine():
    hog = Deployment("hog", {"memory": "1Gi"}, usage=Usage(memory=2))
    # It is killed at 100 s and restarts at once, and again at 200 s, after which it waits for 10 s.
    run = k8slab.Simulation(nodes(), hog, faults=[OomKills(ramp=200)]).run(250)
    assert run.pod_usage(250)["running_s"].tolist() == [240]
    outage = ListedFailures(events=[{"at": 20, "duration": 15, "node": "n0"}])
    run = k8slab.Simulation(nodes(), hog, faults=[outage]).run(100)
    assert run.pod_usage(100)[["running_s", "serving_s"]].to_numpy().tolist() == [[85, 85]]


@pytest.mark.long
def test_requests_and_limits_follow_a_resize_in_place():
    web = Deployment("web", {"cpu": 1, "memory": "1Gi"}, replicas=2, usage=Usage(0.1), limits={"cpu": 2})
    run = k8slab.Simulation(nodes(2), web, autoscalers=[VerticalAutoscaler("web", "in-place")]).run("1d")
    usage, resizes = run.pod_usage("1h"), run.frames.right_sizing.query("action == 'resize'")
    assert usage["cpu_requested_milli"].iloc[-1] == resizes["cpu_milli"].iloc[-1] < 200
    assert usage["cpu_available_milli"].tolist() == pytest.approx((2 * usage["cpu_requested_milli"]).tolist())
    by_nodes = run.node_usage("1h")["cpu_requested_percent"].sum() * 40
    assert usage["cpu_requested_milli"].sum() == pytest.approx(by_nodes)


def test_run_without_running_pods_has_no_rows():
    assert k8slab.Simulation(nodes(), Deployment("big", {"cpu": 9})).run(10).pod_usage().empty


def test_unknown_workload_and_tiny_step_are_refused():
    run = k8slab.Simulation(nodes(), Deployment("web", {"cpu": 1})).run("1d")
    with pytest.raises(UnknownName, match="web"):
        run.pod_usage(workload="wbe")
    with pytest.raises(InputError, match="longer step"):
        run.pod_usage("1ms")
