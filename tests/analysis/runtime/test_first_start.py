"""No answer presents the first start of a workload as overload, or as the cost of a failure."""

from dataclasses import replace

import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from tests.support.answers import finding

NODES = k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": 4, "memory": "16Gi"})
WEB = sim.Deployment("web", {"cpu": 1}, replicas=4, startup="1m", load=sim.Load(cpu=1))
SPIKY = replace(WEB, load=pd.Series([1.0, 8.0, 1.0, 1.0], index=[0, 200, 400, 600]))
QUIET = {"workers": 1, "progress": False}


def simulate(workload=WEB, cluster=NODES, start_ready=False, **settings):
    return k8slab.Simulation(cluster, workload, start_ready=start_ready, **settings).run("10m", progress=False)


def after_start(run):
    return [run.metrics[name][0] for name in ("overload_after_start_percent", "unavailable_after_start_mean")]


def whole(run):
    return [run.metrics[name][0] for name in ("overload_percent", "unavailable_mean")]


@pytest.mark.long
def test_service_with_spare_capacity_is_not_called_overloaded():
    run = simulate()
    assert (whole(run), after_start(run)) == ([10, 10], [0, 0])
    assert "overloaded" not in run.text
    assert "unavailable" not in run.text


@pytest.mark.long
def test_ordered_start_through_a_store_is_left_out():
    run = simulate(sim.StatefulSet("db", {"cpu": 1}, replicas=3, startup="1m", load=WEB.load), store=sim.Store())
    assert whole(run) == pytest.approx([10, 20], abs=0.01)
    assert after_start(run) == [0, 0]


@pytest.mark.long
def test_wait_for_the_first_nodes_is_left_out():
    scaler = sim.ClusterAutoscaler(groups=[{"name": "pool", "instance_type": "general-16", "max_size": 2}])
    run = simulate(cluster=sim.cluster_of(scaler.groups), autoscalers=[scaler])
    assert min(whole(run)) > 10
    assert after_start(run) == [0, 0]


@pytest.mark.long
def test_wait_for_room_is_not_left_out():
    run = simulate([WEB, sim.Job("batch", {"cpu": 4}, completions=2, parallelism=2, durations="3m", priority=10)])
    assert (whole(run), after_start(run)) == ([40, 40], [30, 30])


def test_start_that_never_ends_is_not_left_out():
    assert after_start(simulate(replace(WEB, startup="1d"))) == [100, 100]


@pytest.mark.long
def test_later_harm_is_what_a_run_with_ready_replicas_has():
    faults = [sim.ListedFailures(events=[{"at": "2m", "node": "a"}])]
    cold, ready = (simulate(SPIKY, faults=faults, start_ready=option) for option in (False, True))
    assert after_start(cold) == pytest.approx(whole(ready))
    assert after_start(ready) == pytest.approx(whole(ready))
    assert min(whole(ready)) > 30
    assert f"{whole(cold)[0]:.1f}" not in cold.text


@pytest.mark.long
def test_startup_time_has_no_effect_on_a_service_that_never_scales():
    result = simulate().counterfactual(startups={"web": "3m"}, **QUIET)
    assert result.frame.set_index("metric")["difference"]["overload_percent"] == pytest.approx(20)
    assert result.leading_metrics == []


@pytest.mark.long
def test_experiments_lead_with_the_overload_after_the_first_start():
    def serve(replicas, start_ready, seed):
        return simulate(replace(SPIKY, replicas=replicas), start_ready=start_ready, seed=seed)

    for start_ready, metric in (False, "overload_after_start_percent"), (True, "overload_percent"):
        result = k8slab.sweep(serve, {"replicas": [4, 8], "start_ready": [start_ready]}, seeds=1, **QUIET)
        assert result.leading_metrics[0] == metric
    scalers = {f"{count} replicas": sim.HorizontalAutoscaler("web", count, count) for count in (4, 8)}
    result = k8slab.backtest(k8slab.Simulation(NODES, SPIKY, start_ready=False), scalers, until="10m", seeds=1, **QUIET)
    assert result.leading_metrics[0] == "overload_after_start_percent"
    assert (finding(result).variant, finding(result).means[0]) == ("8 replicas", 0)
