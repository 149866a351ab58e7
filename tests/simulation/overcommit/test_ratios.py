"""Overcommitted nodes. Requests are compared with what a node offers, and usage with its physical size."""

import pickle
import re
import warnings
from dataclasses import replace
from pathlib import Path

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.analysis.frames import check_frame
from k8slab.domain.cluster.overcommit import offered, physical_size
from k8slab.errors import InputError, InputWarning
from k8slab.experiments.runtime.scenario import parse_scenario
from k8slab.infrastructure import SqlStorage

OVERLOADED = "nodes_overloaded_percent"
GIB = 2**30
POWER = {"node_type": ["*"], "idle_watts": 40, "max_watts": 130}


class Twin:
    """Builds a study with a ratio of 2 on the nodes, or with plain nodes and halved requests."""

    def __init__(self, has_ratio):
        self.ratios = {"cpu_overcommit": 2, "memory_overcommit": 2} if has_ratio else {}
        self.divisor = 1 if has_ratio else 2

    def cluster(self, count=3):
        nodes = k8slab.Cluster.from_frame({"count": [count], "cpu": 4, "memory": "8Gi"})
        return nodes.with_overcommit(cpu=2, memory=2) if self.ratios else nodes

    def machine(self, cores):
        resources = {"cpu": cores, "memory": 2 * cores * GIB}
        return sim.InstanceType(name=f"m{cores}", resources=resources, price_per_hour=cores**0.9, **self.ratios)

    def web(self, name="web", cpu=0.7, memory=0.4, **settings):
        requests = {"cpu": 1 / self.divisor, "memory": GIB // self.divisor}
        usage = sim.Usage(cpu=cpu * self.divisor, memory=memory * self.divisor)
        return sim.Deployment(name, requests, usage=usage, **settings)

    def jobs(self):
        rng = np.random.default_rng(1)
        cpu_milli = rng.choice([1000, 2000, 4000], 60) // self.divisor
        times = {"arrival_s": np.sort(rng.integers(0, 1500, 60)), "duration_s": rng.integers(60, 900, 60)}
        pods = {"pod": [f"j{at}" for at in range(60)], "cpu_milli": cpu_milli, "memory_bytes": GIB // self.divisor}
        usage = sim.Usage(cpu=0.8 * self.divisor, memory=0.5 * self.divisor)
        return {"workload": k8slab.Workload.from_frame(pods | times), "usage": usage, "speed": sim.CpuContention()}

    def scaled(self, autoscaler):
        web = self.web(replicas=4, load=sim.Load(14, swing=0.8, period="1h"), limits={"cpu": 1})
        hpa = sim.HorizontalAutoscaler("web", 2, 60, metrics=[sim.Metric(average="400m")])
        return {"cluster": sim.cluster_of(autoscaler.groups), "workload": web, "autoscalers": [autoscaler, hpa]}

    def groups(self):
        return [sim.NodeGroup(name=f"g{cores}", instance_type=self.machine(cores), initial=1) for cores in (2, 4)]


STUDIES = {
    "measures": lambda twin: {
        "workload": [twin.web(replicas=8, load=sim.Load(6, swing=0.5, period="1h")), twin.web("other", replicas=9)],
        "reporters": [k8slab.Energy(POWER), k8slab.ResponseTime("web", cpu_time="20ms", goal="200ms")],
    },
    "faults": lambda twin: {
        "workload": twin.web(replicas=15),
        "faults": [sim.NodeFailures(mtbf="1h")],
        "health": sim.Health(drains=[sim.Drain(at="20m", node="node-1")]),
        "store": sim.Store(),
        "updates": [sim.WorkloadUpdate("web", "30m", restart=True)],
    },
    "memory": lambda twin: {"workload": twin.web(replicas=20, memory=1.5)},
    "descheduler": lambda twin: {
        "workload": twin.web(replicas=8, cpu=0.45),
        "policy": "most-allocated",
        "autoscalers": [sim.Descheduler(thresholds={"cpu": 20}, targets={"cpu": 60}, by_usage=True)],
    },
    "cluster-autoscaler": lambda twin: twin.scaled(sim.ClusterAutoscaler(twin.groups(), cores_total=(0, 18))),
    "karpenter": lambda twin: twin.scaled(
        sim.Karpenter(node_pools=[sim.NodePool(instance_types=[twin.machine(2), twin.machine(4)], limits={"cpu": 18})])
    ),
    "kubernetes": lambda twin: twin.jobs(),
    "easy": lambda twin: twin.jobs() | {"queue": "easy", "load_factor": 2},
    "srtf": lambda twin: twin.jobs() | {"queue": "srtf", "checkpoints": k8slab.Checkpoints("1m"), "load_factor": 2},
    "fixed run times": lambda twin: twin.jobs() | {"queue": "fcfs", "speed": None},
}
# These compare the demand with the requests, which the twins do not share.
OF_REQUESTS = re.compile("overload_(after_start_)?percent|unserved_load_percent|lost_cpu_hours")


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
@pytest.mark.parametrize("name", STUDIES)
def test_ratio_equals_divided_requests(name):
    """A metric, a frame or a controller that reads the wrong size of a node fails here."""
    twins = Twin(True), Twin(False)
    run, expected = (
        k8slab.Simulation(**{"cluster": twin.cluster(), "usage": "workloads"} | STUDIES[name](twin)).run("1h")
        for twin in twins
    )
    values = {name: value for name, (value, _) in expected.metrics.items() if not OF_REQUESTS.fullmatch(name)}
    assert {name: run.metrics[name][0] for name in values} == pytest.approx(values, nan_ok=True)
    assert set(run.metrics) - set(expected.metrics) == {OVERLOADED}
    assert run.metrics[OVERLOADED][0] > 0 or name == "descheduler"
    pd.testing.assert_frame_equal(run.node_usage("10m").drop(columns=list(twins[0].ratios)), expected.node_usage("10m"))
    for frame in {"utilization", "energy", "energy_by_workload", "response_time"} & set(expected.frames):
        pd.testing.assert_frame_equal(run.frames[frame], expected.frames[frame])
    pd.testing.assert_frame_equal(run.wait_causes(), expected.wait_causes())


@pytest.mark.filterwarnings("ignore:.*CpuContention")
@pytest.mark.parametrize(("ratio", "percent"), [(2, 100 * 20 / 100), (1, 0)])
def test_overload_is_a_share_of_the_time_in_which_nodes_run_pods(ratio, percent):
    """With the ratio, the first node runs pods for 100 s, and both of them for 20 s. The other nodes stay empty."""
    pods = {"pod": ["a", "b"], "cpu": 3, "memory": "1Gi", "arrival_s": [0, 30], "duration_s": [100, 20]}
    cluster = Twin(False).cluster().with_overcommit(cpu=ratio)
    run = k8slab.Simulation(
        cluster, k8slab.Workload.from_frame(pods), policy="first-fit", usage="workloads", fixed_durations=True
    ).run(200)
    assert run.metrics[OVERLOADED] == (percent, "percent")


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
@pytest.mark.parametrize(("limits", "percent"), [({}, 100), ({"cpu": 1}, 0)])
def test_demand_above_the_limits_overloads_no_node(limits, percent):
    web = sim.Deployment("web", {"cpu": 1}, replicas=4, limits=limits, usage=sim.Usage(cpu=1.5))
    run = k8slab.Simulation(Twin(True).cluster(1), web, usage="workloads").run("1m")
    assert (run.metrics[OVERLOADED][0], round(run.metrics["cpu_throttled_percent"][0])) == (percent, 33)


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
@pytest.mark.parametrize("cpu", [1, 3])
def test_time_without_enough_cpu_and_memory_counts_once(cpu):
    """The pods want 10 of the 8 GiB for 5 s, which is too short for an eviction."""
    pods = {"pod": ["a", "b"], "cpu": cpu, "memory": "5Gi", "arrival_s": [0, 30.5], "duration_s": [100, 5]}
    run = k8slab.Simulation(
        Twin(True).cluster(1), k8slab.Workload.from_frame(pods), usage="workloads", fixed_durations=True
    ).run(200)
    assert (run.metrics[OVERLOADED][0], run.metrics["memory_evictions"][0]) == (pytest.approx(5), 0)


def test_code_about_usage_does_not_read_the_offered_size():
    root = Path(k8slab.__file__).parent
    folders = "simulation/overcommit", "analysis/overcommit", "analysis/measures", "simulation/workloads"
    lines = [
        line for folder in folders for file in root.glob(f"{folder}/*.py") for line in file.read_text().split("\n")
    ]
    assert [line for line in lines if re.search(r"\.allocatable\b", line) and ".requested" not in line] == []


def test_physical_size_is_exact_and_survives_a_file(tmp_path):
    rng = np.random.default_rng(0)
    sizes, ratios = rng.integers(2**30, 2**42, 2000), 1 + rng.random(2000) ** 4 * 99
    nodes = {"node": np.arange(2000).astype(str), "cpu": 3, "memory_bytes": sizes}
    cluster = k8slab.Cluster.from_frame(nodes).with_overcommit(cpu=[4 / 3, 1] * 1000, memory=ratios)
    assert physical_size(cluster)[1].tolist() == sizes.tolist()
    assert cluster.allocatable[0, :2].tolist() == [offered(3000, 4 / 3), 3000] == [4000, 3000]
    cluster.save(tmp_path / "nodes.csv")
    assert k8slab.Cluster.load(tmp_path / "nodes.csv").content_hash() == cluster.content_hash()


@pytest.mark.parametrize("resource", ["cpu", "memory"])
@pytest.mark.parametrize("ratio", [0.5, 101, np.nan, "2", True, None, [2, 0], [2], [[2, 2]], [2, [2]], {"a": 2}])
def test_invalid_ratio_is_refused(ratio, resource):
    with pytest.raises(InputError, match=f"^{resource}.*expected a number"):
        k8slab.Cluster.synthetic(2).with_overcommit(**{resource: ratio})


def test_another_call_replaces_both_ratios():
    plain = k8slab.Cluster.synthetic(3)
    again = plain.with_overcommit(cpu=2.7, memory=1.5).with_overcommit(cpu=pd.Series([1, 2, 3]))
    assert again.content_hash() == plain.with_overcommit(cpu=[1, 2, 3]).content_hash()
    assert again.allocatable.tolist() == [(plain.allocatable[0] * [1, 2, 3]).tolist(), *plain.allocatable[1:].tolist()]
    assert again.with_overcommit().allocatable.tolist() == plain.allocatable.tolist()


def test_column_with_the_name_of_a_ratio_is_not_read():
    with pytest.warns(InputWarning, match="cpu_overcommit"):
        cluster = k8slab.Cluster.from_frame({"node": ["a"], "cpu": 4, "memory": "8Gi", "cpu_overcommit": 2})
    assert cluster.allocatable[0, 0] == 4000


@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
def test_frames_of_nodes_give_an_equal_cluster():
    cluster = Twin(False).cluster().with_overcommit(cpu=[1, 4 / 3, 2], memory=1.5)
    run = k8slab.Simulation(cluster, Twin(True).web(), usage="workloads").run("1m")
    for kind, frame in ("cluster", cluster.to_frame()), ("run_nodes", run.frames.nodes):
        check_frame(kind, frame)
        assert k8slab.Cluster.from_frame(frame).content_hash() == cluster.content_hash()


def test_scenario_gives_its_nodes_ratios():
    text = 'usage = "workloads"\n[[deployment]]\nname = "web"\nrequests = {cpu = 1}\n[cluster]\nnodes = 2\n'
    cluster = parse_scenario(text + "cpu_overcommit = [2, 3]\nmemory_overcommit = 1.5").simulation.cluster
    assert cluster.content_hash() == k8slab.Cluster.synthetic(2).with_overcommit([2, 3], 1.5).content_hash()
    with pytest.raises(InputError, match=r"\[cluster\] overcommit: cpu=0.5"):
        parse_scenario(text + "cpu_overcommit = 0.5")


@pytest.mark.parametrize("ratio", [1, 2])
def test_placements_have_no_overload_metric_and_refer_to_a_simulation(ratio):
    cluster = Twin(False).cluster().with_overcommit(cpu=ratio)
    pods = k8slab.Workload.from_frame({"count": [10], "cpu": 1, "memory": "1Mi"})
    comparison = k8slab.compare(cluster, pods, ["first-fit", "least-allocated"], seeds=1, workers=1)
    assert OVERLOADED not in comparison.to_frame()
    for result in k8slab.schedule(cluster, pods), comparison, comparison.focus("nodes_used"):
        assert ("Only a simulation shows the harm" in result.text) == (ratio > 1)


@pytest.mark.long
def test_backtest_moves_only_the_variant_that_changes_a_ratio():
    def scaler(ratio):
        machine = replace(Twin(False).machine(4), cpu_overcommit=ratio)
        return sim.ClusterAutoscaler([sim.NodeGroup(name="g", instance_type=machine, initial=4, min_size=1)])

    def simulation(ratio):
        web = sim.Deployment("web", {"cpu": 1}, replicas=14, usage=sim.Usage(cpu=0.2))
        nodes = sim.cluster_of(scaler(ratio).groups)
        return k8slab.Simulation(nodes, web, autoscalers=[scaler(ratio)], usage="workloads")

    result = k8slab.backtest(simulation(None), {"one": scaler(1), "three": scaler(3)}, until="1h", seeds=1, workers=1)
    alone = [simulation(ratio).run("1h").metrics["cost"][0] for ratio in (1, 3)]
    assert result.frame["cost"].tolist() == pytest.approx(alone)
    assert alone[1] < alone[0]
    assert result.setup["notices"][-1].endswith("not on the run's cluster: 'three'.")


@pytest.mark.long
def test_replay_shows_the_used_share_beside_the_utilization():
    jobs = Twin(True).jobs()
    result = k8slab.replay(jobs.pop("workload"), Twin(True).cluster(), ["fcfs"], workers=1, **jobs)
    assert {"cpu_utilization", "cpu_used_mean"} <= set(result.main_metrics)


def test_run_without_usage_is_refused():
    twin = Twin(True)
    plain = Twin(False).cluster()
    with pytest.raises(InputError, match="need the argument usage"):
        k8slab.Simulation(twin.cluster(), twin.web())
    with pytest.raises(InputError, match="need the argument usage"):
        k8slab.Simulation(plain, twin.web(), autoscalers=[sim.ClusterAutoscaler(twin.groups())])
    with pytest.raises(InputError, match="need the argument usage"):
        k8slab.Simulation(plain, twin.web()).start("1h", node_groups=twin.groups())


def _largest_per_node(node, pod):
    return node.physical_cpu_milli


def _largest_in_array(nodes, score):
    score[:] = nodes.physical_cpu_milli


@pytest.mark.long
@pytest.mark.parametrize("queue", ["kubernetes", "fcfs"])
@pytest.mark.parametrize("is_per_node", [True, False])
def test_plugins_read_the_physical_size_of_launched_nodes(is_per_node, queue):
    """All nodes offer 8 cores. Only the one that joins later has them."""
    score = k8slab.node_score(_largest_per_node) if is_per_node else k8slab.score_plugin(_largest_in_array)
    real = sim.InstanceType(name="real", resources={"cpu": 8, "memory": "8Gi"}, price_per_hour=1)
    pods = {"pod": list("abcd"), "cpu": 1, "memory": "1Gi", "arrival_s": [0, 200, 300, 400], "duration_s": 900}
    cluster = k8slab.Cluster.from_frame({"node": ["x", "y"], "cpu": [2, 4], "memory": "8Gi"}).with_overcommit(
        cpu=[4, 2]
    )
    simulation = k8slab.Simulation(
        cluster, k8slab.Workload.from_frame(pods), policy=score, queue=queue, usage="workloads"
    )
    stepped = simulation.start("10m", node_groups=[sim.NodeGroup(name="new", instance_type=real)])
    stepped.advance("10s")
    assert [node.physical["cpu"] for node in stepped.view.nodes()] == [2000, 4000]
    stepped.actions.add_node("new")
    assert stepped.finish().frames.pods["node"].tolist() == ["y", "new-0", "new-0", "new-0"]


@pytest.mark.long
def test_plain_baseline_that_is_throttled_does_not_count_as_never_overloaded():
    def run(ratio, seed):
        nodes = Twin(False).cluster(1)
        nodes = nodes.with_overcommit(cpu=ratio) if ratio > 1 else nodes
        web = sim.Deployment("web", {"cpu": 1}, replicas=8, usage=sim.Usage(cpu=1.5))
        return k8slab.Simulation(nodes, web, usage="workloads", seed=seed).run("10m")

    means = k8slab.sweep(run, {"ratio": [1, 2]}, seeds=1, workers=1).means(OVERLOADED)[OVERLOADED]
    assert means.tolist() == pytest.approx([np.nan, 100], nan_ok=True)


def scaled_run(type_ratio, initial_ratio=None):
    machine = replace(Twin(False).machine(4), cpu_overcommit=type_ratio)
    groups = [sim.NodeGroup(name="g", instance_type=machine, initial=1)]
    cluster = sim.cluster_of(groups)
    cluster = cluster.with_overcommit(cpu=initial_ratio) if initial_ratio else cluster
    web = sim.Deployment("web", {"cpu": 1}, replicas=16, usage=sim.Usage(cpu=0.2))
    return k8slab.Simulation(cluster, web, autoscalers=[sim.ClusterAutoscaler(groups)], usage="workloads").run("5m")


@pytest.mark.long
@pytest.mark.parametrize(("type_ratio", "initial_ratio", "cores"), [(None, 2, [8, 4, 4]), (3, 1, [4, 12])])
def test_launched_nodes_take_the_ratio_of_their_type_with_a_warning(type_ratio, initial_ratio, cores):
    with pytest.warns(UserWarning, match="initial nodes of node group 'g' have another overcommit"):
        run = scaled_run(type_ratio, initial_ratio)
    assert (run.frames.nodes["allocatable_cpu_milli"] / 1000).tolist() == cores


@pytest.mark.long
@pytest.mark.parametrize(("type_ratio", "initial_ratio"), [(4 / 3, None), (4 / 3, 4 / 3), (None, 1)])
def test_group_with_one_ratio_gives_no_warning(type_ratio, initial_ratio):
    assert scaled_run(type_ratio, initial_ratio).notices == ()


@pytest.mark.parametrize("name", ["trimaran", "tetris"])
def test_pickled_simulation_keeps_the_hash_of_a_shipped_score(name):
    simulation = k8slab.Simulation(Twin(True).cluster(), Twin(True).web(), policy=name, usage="workloads")
    assert pickle.loads(pickle.dumps(simulation)).run("1m").methods() == simulation.run("1m").methods()


@pytest.mark.long
def test_suite_of_traces_refuses_a_ratio_above_one():
    log = {"log": k8slab.datasets.example_trace(jobs=200)}
    nodes = k8slab.Cluster.from_frame({"count": [64], "cpu": 16, "memory": "256Gi"})
    assert k8slab.datasets.window_suite(log, "6h", cluster=nodes.with_overcommit()).inputs
    with pytest.raises(InputError, match="a suite has no usage, which overcommitted nodes need"):
        k8slab.datasets.window_suite(log, "6h", cluster=nodes.with_overcommit(memory=2))


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
def test_suite_of_placements_books_the_offered_size(tmp_path):
    Twin(True).cluster().save(tmp_path / "nodes.csv")
    k8slab.Workload.from_frame({"count": [18], "cpu": 1, "memory": "1Mi"}).save(tmp_path / "pods.csv")
    (tmp_path / "suite.toml").write_text('[inputs.a]\ncluster = "nodes.csv"\nworkload = "pods.csv"')
    result = k8slab.compare(suite=tmp_path / "suite.toml", policies=["first-fit", "best-fit"], seeds=1, workers=1)
    assert result.to_frame()["cpu_allocated_percent"].tolist() == [100 * 18 / 24] * 2


@pytest.mark.long
def test_stored_orchestrator_keeps_both_sizes(tmp_path):
    url = f"sqlite:///{tmp_path}/state.db"
    k8slab.KubernetesOrchestrator(cluster=Twin(True).cluster(), storage=SqlStorage(url)).close()
    reopened = k8slab.KubernetesOrchestrator(storage=SqlStorage(url))
    node = reopened.get_node_status("node-0")
    reopened.close()
    assert (node.cpu_allocatable, node.labels["k8slab.io/cpu-overcommit"]) == (8, "2")


@pytest.mark.long
@pytest.mark.parametrize("route", ["schedule", "kubernetes", "fcfs"])
def test_nodes_that_offer_the_same_are_told_apart_by_their_physical_size(route):
    """An index that groups nodes by what they offer must not give them one score."""
    cores = np.array([2, 8, 4, 8, 2, 4])
    nodes = k8slab.Cluster.from_frame({"node": list("abcdef"), "cpu": cores, "memory": "64Gi"})
    nodes = nodes.with_overcommit(cpu=8 / cores)
    pods = k8slab.Workload.from_frame({"count": [28], "cpu": 1, "memory": "1Gi"})
    least_loaded = k8slab.node_score(lambda node, pod: -(node.requested_cpu_milli + 1000) / node.physical_cpu_milli)
    if route == "schedule":
        placed = k8slab.schedule(nodes, pods, least_loaded).to_frame()
    else:
        placed = k8slab.Simulation(nodes, pods, policy=least_loaded, queue=route, usage="workloads").run(1).frames.pods
    assert placed["node"].value_counts().sort_index().tolist() == cores.tolist()


@pytest.mark.long
def test_trimaran_places_as_on_the_physical_nodes():
    plain = k8slab.Cluster.from_frame({"node": list("abc"), "cpu": [4, 8, 16], "memory": "64Gi"})
    pods = k8slab.Workload.from_frame({"count": [12], "cpu": 1, "memory": "1Gi"})
    rows = [k8slab.schedule(nodes, pods, "trimaran").node_rows for nodes in (plain, plain.with_overcommit([4, 2, 1]))]
    assert rows[0].tolist() == rows[1].tolist()


@pytest.mark.long
@pytest.mark.parametrize("is_physical", [False, True])
def test_plugin_that_compares_usage_with_the_offered_size_gets_a_warning(is_physical):
    by_offer = k8slab.node_score(lambda node, pod: node.allocatable_cpu_milli - node.usage_cpu_milli)
    by_machine = k8slab.node_score(lambda node, pod: node.physical_cpu_milli - node.usage_cpu_milli)
    policy = by_machine if is_physical else by_offer
    with warnings.catch_warnings(action="ignore"):
        run = k8slab.Simulation(Twin(True).cluster(), Twin(True).web(), policy=policy, usage="workloads").run("1m")
    assert [notice.code for notice in run.notices] == ([] if is_physical else ["offered-size"])
