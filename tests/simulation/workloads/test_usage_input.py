"""The argument `usage` of a simulation."""

import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.errors import InputWarning
from k8slab.experiments.runtime.scenario import parse_scenario


def run(usage, seed=0):
    cluster = k8slab.Cluster.from_frame({"node": ["a"], "cpu": 4, "memory": "16Gi"})
    web = sim.Deployment("web", {"cpu": 1, "memory": "1Gi"}, replicas=2)
    return k8slab.Simulation(cluster, web, usage=usage, seed=seed).run("20m")


def cpu_percent(result):
    return result.node_usage("10m")["cpu_used_percent"].tolist()


@pytest.mark.parametrize("usage", [sim.Usage(cpu=0.5), {"web": sim.Usage(cpu=0.5)}])
def test_constant_usage_replaces_that_of_the_workload(usage):
    assert cpu_percent(run(usage)) == pytest.approx([25, 25])


@pytest.mark.long
def test_each_sample_holds_until_the_next():
    result = run(pd.DataFrame({"workload": "web", "time": [0, 900], "cpu": ["250m", "1"]}))
    assert cpu_percent(result) == pytest.approx([12.5, 31.25])
    assert result.pod_usage("10m")["cpu_demand_milli"].tolist() == pytest.approx([250, 625, 250, 625])


@pytest.mark.long
def test_random_usage_follows_the_seed():
    first, again, other = (cpu_percent(run(sim.RandomUsage(), seed)) for seed in (1, 1, 2))
    assert first == again != other


def jobs(cluster, **columns):
    table = {"job": ["a", "b"], "submit": [0, 1200], "duration": 3600, "cpu": 2, "memory": "2Gi"} | columns
    return k8slab.datasets.load_trace(pd.DataFrame(table)).workload(cluster)


def two_nodes():
    return k8slab.Cluster.from_frame({"node": ["ash", "birch"], "cpu": 4, "memory": "16Gi"})


def web(**options):
    return sim.Deployment("web", {"cpu": 1, "memory": "1Gi"}, **options)


@pytest.mark.long
def test_samples_of_a_job_count_from_its_start():
    usage = pd.DataFrame({"job": list("aabb"), "age": [0, 1800] * 2, "cpu": [1, 2, 0.5, 1]})
    result = k8slab.Simulation(two_nodes(), jobs(two_nodes()), usage=usage).run("80m")
    assert (result.node_usage("80m")["cpu_used_percent"] / 100 * 4 * 80 / 60).sum() == pytest.approx(1.5 + 0.75)
    assert result.metrics["cpu_used_mean"][0] == pytest.approx(100 * 2.25 / (8 * 80 / 60))
    assert result.assumed_usage() == ""
    assert "memory usage of 2 pods is assumed, not measured: a constant 100% of the requests" in result.methods()


@pytest.mark.long
def test_pods_of_a_job_share_its_usage():
    pods = jobs(two_nodes(), pods=[2, 1])
    result = k8slab.Simulation(two_nodes(), pods, usage=pd.DataFrame({"job": ["a", "b"], "cpu": 1})).run("completion")
    assert result.pod_usage("1d")["cpu_demand_milli"].tolist() == [500, 500, 1000]


@pytest.mark.long
def test_cordoned_node_is_left_out_of_the_cluster_mean():
    usage = pd.DataFrame({"job": ["a", "b"], "cpu": 1})
    pods = jobs(two_nodes(), submit=0, cpu=3)
    drain = sim.Drain(node="ash", at="30m")
    result = k8slab.Simulation(two_nodes(), pods, usage=usage, health=sim.Health(drains=[drain])).run("completion")
    assert result.frames.utilization["cpu_used_percent"].max() == pytest.approx(25)


@pytest.mark.long
@pytest.mark.parametrize(("cores", "shares_node"), [([0.1, 3.0], False), ([3.0, 0.1], True)])
def test_plugin_reads_the_current_sample(cores, shares_node):
    usage = pd.DataFrame({"job": list("aab"), "age": [0, 600, 0], "cpu": [*cores, 1]})
    pods = jobs(two_nodes(), cpu=0.5)
    nodes = k8slab.Simulation(two_nodes(), pods, policy="trimaran", usage=usage).run("completion").frames.pods["node"]
    assert (nodes[0] == nodes[1]) == shares_node


@pytest.mark.long
def test_horizontal_autoscaler_reads_the_samples():
    usage = pd.DataFrame({"workload": "web", "time": [0, 600], "cpu": [0.5, 1.0]})
    hpa = sim.HorizontalAutoscaler("web", 2, 4, metrics=[sim.Metric(utilization=50)])
    result = k8slab.Simulation(two_nodes(), web(replicas=2), autoscalers=[hpa], usage=usage).run("20m")
    assert result.pod_usage("5m").groupby("start_s").size().tolist() == [2, 2, 4, 4]


@pytest.mark.long
def test_vertical_autoscaler_reads_the_samples():
    def last_request(cores):
        usage = pd.DataFrame({"workload": ["web"], "cpu": cores})
        vpa = sim.VerticalAutoscaler("web")
        result = k8slab.Simulation(two_nodes(), web(replicas=2), autoscalers=[vpa], usage=usage).run("1d")
        return result.pod_usage("1h")["cpu_requested_milli"].iloc[-1]

    # The recommender adds a margin of 15 % to the end of a bucket, which is 5 % wide.
    assert last_request(2.0) == pytest.approx(2300, rel=0.06)


@pytest.mark.long
@pytest.mark.parametrize(("by_usage", "evictions"), [(False, 0), (True, 1)])
def test_descheduler_reads_the_samples(by_usage, evictions):
    pods = jobs(two_nodes(), submit=0, cpu=0.5)
    limits = {"thresholds": {"cpu": 20}, "targets": {"cpu": 50}}
    descheduler = sim.Descheduler(**limits, evict_bare_pods=True, by_usage=by_usage)
    usage = pd.DataFrame({"job": ["a", "b"], "cpu": 1.5})
    settings = {"policy": "most-allocated", "autoscalers": [descheduler], "usage": usage}
    result = k8slab.Simulation(two_nodes(), pods, **settings).run("6m")
    assert result.frames.nodes["pods_evicted"].sum() == evictions


@pytest.mark.long
def test_policy_that_reads_usage_says_that_a_trace_has_none():
    with pytest.warns(InputWarning, match="the usage of 2 pods without measurements equals their requests"):
        result = k8slab.Simulation(two_nodes(), jobs(two_nodes()), policy="trimaran").run("completion")
    assert "CPU usage of 2 pods is assumed" in result.methods()


@pytest.mark.long
def test_rows_and_pods_without_a_match_are_reported():
    usage = pd.DataFrame({"job": ["a", "typo"], "cpu": 1})
    with pytest.warns(InputWarning) as caught:
        k8slab.Simulation(two_nodes(), jobs(two_nodes()), usage=usage).run("completion")
    assert [str(item.message) for item in caught] == [
        "the usage table: the usage of 1 of 2 jobs matches no pod of this run, such as 'typo'",
        "The CPU usage of 1 of 2 pods is assumed, not measured: a constant 100% of the requests.",
    ]


def test_run_that_outlasts_the_samples_is_reported():
    with pytest.warns(InputWarning, match="its samples end after 10m of the run's 20m"):
        run(pd.DataFrame({"workload": "web", "time": [0, 300], "cpu": 1}))


@pytest.mark.long
def test_manifest_of_a_saved_run_identifies_the_samples(tmp_path):
    first, second = (run(pd.DataFrame({"workload": ["web"], "cpu": cores})) for cores in (1, 2))
    first.save(tmp_path)
    assert k8slab.load(tmp_path).manifest()["usage"] == first.manifest()["usage"] != second.manifest()["usage"]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ('"workloads"', "workloads"),
        ("{cpu = 0.3}", sim.Usage(cpu=0.3)),
        ("{web = {cpu = 0.3}}", {"web": sim.Usage(cpu=0.3)}),
        ('{kind = "random", spread = 0.2}', sim.RandomUsage(spread=0.2)),
        ('"usage.csv"', sim.RecordedUsage(pd.DataFrame({"workload": ["web"], "cpu": 0.25}))),
    ],
)
def test_scenario_key(tmp_path, text, expected):
    (tmp_path / "usage.csv").write_text("workload,cpu\nweb,250m\n")
    scenario = f'usage = {text}\ncluster = {{nodes = 1}}\ndeployment = [{{name = "web", requests = {{cpu = 1}}}}]'
    assert parse_scenario(scenario, folder=tmp_path).simulation.usage == expected
