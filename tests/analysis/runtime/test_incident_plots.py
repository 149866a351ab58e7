"""One picture of an incident: load, replicas, node outages, drains and store outages."""

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.analysis.runtime.plots.autoscaling_plots import _with_gaps
from k8slab.errors import UnknownName

CLUSTER = k8slab.Cluster.from_frame({"node": list("abcd"), "cpu": 16, "memory": "64Gi"})
# The load needs 2, then 10, and then 4 replicas.
WEB = sim.Deployment("web", {"cpu": 2}, replicas=4, load=pd.Series([4.0, 20.0, 8.0], index=[0, 1200, 2400]))


@pytest.fixture(scope="module")
def run():
    return k8slab.Simulation(
        CLUSTER,
        WEB,
        autoscalers=[sim.HorizontalAutoscaler("web", 1, 50, target=50)],
        store=sim.Store(losses=[{"at": "19m", "duration": "6m", "members": 2}]),
        faults=[sim.ListedFailures(events=[{"at": "30m", "node": "a", "duration": "8m"}])],
        health=sim.Health(drains=[sim.Drain(node="b", at="45m", uncordon="5m")]),
    ).run("1h")


def by_label(ax):
    return {patch.get_label(): patch for patch in ax.patches}


def minutes(span):
    return span.get_window_extent().transformed(span.axes.transData.inverted()).intervalx


def value_at(steps, minute):
    values, edges, _ = steps.get_data()
    return values[np.searchsorted(edges, minute, side="right") - 1]


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("is_loaded", [False, True])
def test_plots_show_the_whole_incident(run, is_loaded, tmp_path, undrawn):
    if is_loaded:
        run.save(tmp_path / "run")
        run = k8slab.load(tmp_path / "run")
    replicas = [run.plot.autoscaling().axes[0], run.plot.timeline(workload="web")]
    for ax in (*replicas, run.plot.timeline()):
        for label, expected in {"store outage": [19, 25], "node outage": [30, 38], "drain": [45, 50]}.items():
            assert minutes(by_label(ax)[label]) == pytest.approx(expected, abs=0.1)
    for curves in map(by_label, replicas):
        # The load rises during the store's outage, and the failed node had 5 of the 20 replicas.
        assert [value_at(curves[name], 22) for name in ("load", "desired", "serving")] == [10, 4, 4]
        assert [value_at(curves[name], 30.2) for name in ("load", "desired", "serving")] == [10, 20, 15]


@pytest.mark.long
def test_metric_has_a_gap_while_the_store_is_down(run):
    at_minutes, percent = run.plot.autoscaling().axes[-1].lines[0].get_data()
    drawn = ~np.isnan(np.diff(percent))
    assert np.diff(at_minutes)[drawn].max() < 0.5
    with pytest.raises(UnknownName, match="did you mean 'web'"):
        run.plot.timeline(workload="wep")


@pytest.mark.parametrize(
    ("outages", "expected"),
    [([], [1, 2, 3, np.nan, 4]), ([(11, 12)], [1, 2, 3, np.nan, 4]), ([(0, 10)], [1, np.nan, 2, 3, np.nan, 4])],
)
def test_gap_follows_a_long_interval_or_an_outage_of_a_whole_interval(outages, expected):
    samples = pd.DataFrame({"time_ns": [0, 10, 20, 60], "value": [1.0, 2, 3, 4]})
    np.testing.assert_array_equal(_with_gaps(samples, outages)[1], expected)


@pytest.mark.long
def test_timeline_shows_the_desired_replicas_without_an_autoscaler():
    run = k8slab.Simulation(CLUSTER, sim.Deployment("web", {"cpu": 16}, replicas=5)).run("10m")
    curves = by_label(run.plot.timeline(workload="web"))
    assert {name: value_at(steps, 5) for name, steps in curves.items()} == {"serving": 4, "desired": 5}


def test_load_in_replicas_follows_a_change_of_the_request():
    web = sim.Deployment("web", {"cpu": 1}, replicas=2, load=sim.Load(cpu=8, swing=0))
    update = sim.WorkloadUpdate("web", at="30s", requests={"cpu": 2})
    loads = k8slab.Simulation(CLUSTER, web, updates=[update]).run("2m").frames.loads
    assert set(loads["load_cpu_milli"]) == {8000}
    assert loads["load_replicas"].iloc[[0, -1]].tolist() == [8, 4]
