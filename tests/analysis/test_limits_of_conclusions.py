"""What limits a conclusion reaches the text, and a warning appears only where it applies."""

from dataclasses import replace

import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.analysis import ResponseTime
from tests.support.simulation.mmc_queue import queue

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")]
QUIET = {"workers": 1, "progress": False}
NODES = k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": 4, "memory": "32Gi"})


@pytest.fixture(autouse=True)
def without_p99_range(monkeypatch):
    """The range of the p99 takes seconds of sampling."""
    monkeypatch.setattr(ResponseTime, "_extreme_servers", lambda self: [])


def test_missed_share_names_its_service_and_the_total_follows(tmp_path):
    # Two M/M/1 queues at half load. A share of exp(-1) of checkout's 5 requests per second is slow, and none of 500.
    cpu_times = {"checkout": "100ms", "frontend": "1ms"}
    services = [sim.Deployment(name, {"cpu": 1}, load=sim.Load(cpu=0.5)) for name in cpu_times]
    reporters = [
        ResponseTime(name, cpu_time, "200ms", threads=1, name=f"{name}_response_time")
        for name, cpu_time in cpu_times.items()
    ]
    run = k8slab.Simulation(NODES, services, reporters=reporters).run("2m")
    assert "to checkout, 36.8 %" in run.text
    assert "to all services, 0.4 %" in run.text
    assert "to frontend," not in run.text
    run.save(tmp_path / "run")
    assert k8slab.load(tmp_path / "run").text == run.text


def test_two_goals_for_one_service_have_no_total():
    web = sim.Deployment("web", {"cpu": 1}, load=sim.Load(cpu=0.5))
    goals = {"strict_response_time": "200ms", "loose_response_time": "2s"}
    reporters = [ResponseTime("web", "100ms", goal, threads=1, name=name) for name, goal in goals.items()]
    text = k8slab.Simulation(NODES, web, reporters=reporters).run("2m").text
    assert "to web, 36.8 % missed the goal of 200ms" in text
    assert "all services" not in text


@pytest.mark.parametrize(("first_s", "warmup", "is_advised"), [(1, None, True), (1, "2m", False), (60, None, False)])
def test_warmup_is_advised_only_if_requests_fail_from_the_start(first_s, warmup, is_advised):
    web = sim.Deployment("web", {"cpu": 1}, replicas=4, load=sim.Load(cpu=1))
    outage = sim.ListedFailures(events=[{"at": at_s, "duration": 20, "node": "a"} for at_s in (first_s, 180)])
    reporter = ResponseTime("web", "10ms", "200ms", threads=1)
    run = k8slab.Simulation(NODES, web, faults=[outage], warmup=warmup, reporters=[reporter]).run("5m")
    (caveat,) = (text for text in run.caveats() if "no serving replica" in text)
    assert ("pass warmup" in caveat) is is_advised


class GiveUp:
    period = "1m"

    def reconcile(self, cluster, actions):
        actions.scale("web", cluster.workload("web").ready)


@pytest.mark.parametrize("metric", ["recoveries_unfinished", "lost_replica_seconds"])
def test_gain_in_recoveries_names_the_replicas_given_up(metric):
    def trial(gives_up, seed):
        web = sim.Deployment("web", {"cpu": 1}, replicas=8)
        outage = sim.ListedFailures(events=[{"at": 90, "node": "a"}])
        return k8slab.Simulation(NODES, web, faults=[outage], controllers=[GiveUp()] if gives_up else []).run("10m")

    assert "gives up 4 more" in k8slab.sweep(trial, {"gives_up": [False, True]}, seeds=1, metric=metric, **QUIET).text


class MoveTo:
    period = "1m"

    def __init__(self, nodes):
        self.nodes = nodes

    def reconcile(self, cluster, actions):
        for pod in cluster.pods(workload="web"):
            for node in self.nodes:
                actions.move(pod.name, node)


def test_sweep_says_if_every_move_was_rejected():
    def trial(targets, seed):
        nodes = k8slab.Cluster.from_frame({"node": ["a", "b", "tiny"], "cpu": [4, 4, 0.5], "memory": "32Gi"})
        web = sim.Deployment("web", {"cpu": 1})
        return k8slab.Simulation(nodes, web, controllers=[MoveTo(targets.split())]).run("90s")

    result = k8slab.sweep(trial, {"targets": ["tiny a b", "tiny"]}, seeds=1, metric="pods_moved", **QUIET)
    (caveat,) = result.caveats()
    assert caveat.startswith("Every move of the controller 'MoveTo' was rejected")
    assert caveat.endswith("1 of 2 runs, with targets=tiny.")
    assert caveat in result.text


def test_impossible_placement_has_one_verdict_everywhere():
    pods = k8slab.Workload.from_frame({"count": [12], "cpu": 1, "memory": "1Gi"})
    unfiltered = replace(k8slab.policy("first-fit"), filters=(), name="unfiltered")
    result = k8slab.compare(NODES, pods, ["best-fit", "first-fit", unfiltered], seeds=2, metric="placed", **QUIET)
    differences = result.differences(metric="placed").set_index("policy")
    assert differences["verdict"].to_dict() == {"first-fit": "equal", "unfiltered": "not ranked"}
    assert differences.loc["unfiltered", "difference"] == 4
    assert not differences["distinguishable"].any()
    assert "not ranked" in result.table()["verdict"].tolist()


def test_saved_figure_explains_the_mark_only_if_it_shows_one(tmp_path):
    def study(load, seed):
        return queue(load, seed=seed).run("2h", progress=False)

    result = k8slab.sweep(study, {"load": [0.3, 2]}, seeds=2, **QUIET)
    for metric, is_explained in ("pending_mean", True), ("cpu_requested_mean", False):
        path = k8slab.save_figure(result.plot.means(metric), tmp_path / f"{metric}.svg", width="page")
        assert ("warning" in path.read_text(encoding="utf-8").lower()) is is_explained
