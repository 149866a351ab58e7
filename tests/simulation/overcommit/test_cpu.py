"""All readers of usage see the CPU that pods get."""

import pandas as pd
import pytest

import k8slab
from k8slab.simulation import Deployment, Drain, Health, HorizontalAutoscaler, Load, Metric, Usage, VerticalAutoscaler
from tests.support.simulation.overcommit import nodes


@pytest.mark.long
def test_cpu_is_shared_by_requests_and_capped_by_limits():
    parts = [
        Deployment("capped", {"cpu": "500m"}, usage=Usage(cpu=4), limits={"cpu": 1}),
        Deployment("large", {"cpu": 2}, load=Load(3)),
        Deployment("small", {"cpu": 1}, usage=Usage(cpu=3)),
    ]
    run = k8slab.Simulation(nodes(), parts, usage="workloads").run(100)
    usage = run.pod_usage()
    assert usage["cpu_demand_milli"].tolist() == [2000, 3000, 3000]
    assert usage["cpu_used_milli"].tolist() == pytest.approx([4000 / 7, 16000 / 7, 8000 / 7])
    assert run.node_usage()["cpu_used_percent"].item() == pytest.approx(100)
    assert run.metrics["cpu_throttled_percent"][0] == pytest.approx(50)
    assert run.answer().startswith("Throttling withheld 50.0 %")
    assert run.metrics["cpu_used_mean"][0] == pytest.approx(100, abs=0.05)
    alone = k8slab.Simulation(nodes(), parts[0], usage="workloads").run(100)
    assert alone.metrics["cpu_used_mean"][0] == alone.node_usage()["cpu_used_percent"].item() == pytest.approx(25)


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("requests", "limits", "others_shares"),
    [({}, None, 2), ({"memory": "8Mi"}, None, 20 * 2), ({}, {"memory": "8Mi"}, 20 * 2)],
)
def test_best_effort_pods_share_one_weight_and_burstable_pods_have_their_own(requests, limits, others_shares):
    class Meter:
        period = 10

        def reconcile(self, cluster, actions):
            self.milli = cluster.workload("api").cpu_usage_milli

    api = Deployment("api", {"cpu": "100m"}, load=Load(4))
    others = Deployment("others", requests, replicas=20, load=Load(20), limits=limits, usage=Usage(memory=0.1))
    run = k8slab.Simulation(nodes(), [api, others], usage="workloads", controllers=[Meter()]).run(30)
    expected = 4000 * 102 / (102 + others_shares)
    assert run.controllers["Meter"].milli == round(expected)
    used = run.pod_usage()["cpu_used_milli"].tolist()
    assert used == pytest.approx([expected, *[(4000 - expected) / 20] * 20])


def test_node_caps_a_load_without_the_argument_usage():
    run = k8slab.Simulation(nodes(), Deployment("web", {"cpu": 1}, load=Load(6))).run(100)
    assert run.node_usage()["cpu_used_percent"].item() == pytest.approx(100)
    assert run.metrics["cpu_throttled_percent"][0] == pytest.approx(100 / 3)


@pytest.mark.long
def test_peaks_at_different_times_are_no_excess():
    parts = [
        Deployment(name, {"cpu": 1}, load=Load(1.9, swing=1, peak=peak)) for name, peak in (("a", 0), ("b", "12h"))
    ]
    assert not k8slab.Simulation(nodes(), parts).run("1d").notices
    assert k8slab.Simulation(nodes(), parts, usage="workloads").run("1d").metrics["cpu_throttled_percent"][0] == 0


@pytest.mark.long
def test_utilization_leaves_out_a_throttled_node_while_it_is_cordoned():
    agent = k8slab.simulation.DaemonSet("agent", {"cpu": 1}, usage=Usage(cpu=3), limits={"cpu": 2})
    health = Health(drains=[Drain(at=25, node="n0", uncordon=30)])
    run = k8slab.Simulation(nodes(2), agent, usage="workloads", health=health).run(100)
    assert run.frames.utilization["cpu_used_percent"].tolist() == pytest.approx([50] * len(run.frames.utilization))


@pytest.mark.long
@pytest.mark.parametrize(("limits", "replicas"), [({}, 4), ({"cpu": "500m"}, 1)])
def test_limit_hides_the_load_from_the_horizontal_autoscaler(limits, replicas):
    web = Deployment("web", {"cpu": "500m"}, load=Load(2), limits=limits)
    scaler = HorizontalAutoscaler("web", max_replicas=8, metrics=[Metric(utilization=100)])
    run = k8slab.Simulation(nodes(), web, autoscalers=[scaler]).run("10m")
    assert run.frames.autoscaling["replicas"].iloc[-1] == replicas


@pytest.mark.long
def test_vertical_autoscaler_sees_no_more_than_the_node_has():
    web = Deployment("web", {"cpu": 1}, replicas=2, usage=Usage(cpu=9))
    run = k8slab.Simulation(nodes(), web, autoscalers=[VerticalAutoscaler("web")]).run("1h")
    assert 2000 < run.frames.right_sizing["cpu_milli"].iloc[0] < 2600


@pytest.mark.long
def test_plugin_sees_what_pods_get():
    @k8slab.node_score
    def busiest(node, pod):
        return node.usage_cpu_milli / 100

    pods = {
        "pod": ["a", "b", "c"],
        "cpu": [1, 3.5, 0.1],
        "memory": "1Gi",
        "arrival_s": [0, 1, 2],
        "cpu_limit": [1, 4, 1],
    }
    usage = pd.DataFrame({"pod": ["a", "b", "c"], "cpu": [3, 2, 0.1]})
    policy = k8slab.policy("first-fit").with_score(busiest)
    run = k8slab.Simulation(nodes(2), k8slab.Workload.from_frame(pods), usage=usage, policy=policy).run(10)
    node_of = run.frames.pods.set_index("pod")["node"]
    assert node_of["c"] == node_of["b"] != node_of["a"]


@pytest.mark.long
def test_job_that_wants_more_than_its_node_has_takes_longer():
    pods = k8slab.Workload.from_frame({"pod": ["a"], "cpu": 1, "memory": "1Gi", "duration_s": 10})
    assert k8slab.Simulation(nodes(), pods, usage=Usage(cpu=5)).run("completion").until_ns == 12.5e9
