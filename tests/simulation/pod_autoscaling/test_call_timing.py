"""An autoscaler that runs in step with a recording. Any unexpected warning fails a test."""

import math
import re

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.errors import InputError, InputWarning
from tests.support.bad_designs import QUIET, nodes

pytestmark = pytest.mark.long


def square_wave(step_s=300, samples=24):
    return pd.Series(np.resize([1, 2], samples), index=np.arange(samples) * step_s)


class Track:
    scaled_workloads = "web"

    def __init__(self, period):
        self.period = period

    def reconcile(self, cluster, actions):
        if usage := cluster.workload("web").cpu_usage_milli:
            actions.scale("web", math.ceil(usage / 1000))


class Timetable(Track):
    def reconcile(self, cluster, actions):
        actions.scale("web", 2)


class TrackMetric(Track):
    def reconcile(self, cluster, actions):
        actions.scale("web", int(cluster.metric("queue")))


def early(series):
    """Return the samples a second before their times, so that no scrape coincides with one."""
    return series.set_axis((series.index.to_numpy() - 1).clip(min=0))


def simulation(load, *autoscalers):
    web = sim.Deployment("web", {"cpu": 1}, load=load)
    return k8slab.Simulation(nodes(1), web, autoscalers=autoscalers, start_ready=True)


def test_backtest_warns_once_and_the_proposed_period_removes_the_advantage():
    with pytest.warns(InputWarning, match="every 5m, in step with .* load of 'web'") as caught:
        result = k8slab.backtest(
            simulation(early(square_wave(samples=25))), [Track("5m")], until="2h", seeds=2, **QUIET
        )
    (warning,) = caught
    assert result.frame["overload_percent"].tolist() == pytest.approx([100 / 900] * 2, rel=0.1)
    period = re.search('period = "(.+)"', str(warning.message))[1]
    overload, _ = simulation(early(square_wave(samples=25)), Track(period)).run("2h").metrics["overload_percent"]
    # Of the 3 cores of two samples, 1 is missing for half a sample.
    assert overload == pytest.approx(100 / 6, rel=0.2)


@pytest.mark.parametrize("period_s", [60, 15, 120, 900])
def test_calls_in_step_keep_their_times(period_s):
    run = simulation(square_wave(), Track(period_s)).run("2h")
    assert set(run.frames.scaling["time_ns"] % (period_s * 10**9)) == {0}


CORES = pd.Series(np.random.default_rng(0).integers(1, 4, 60), index=300 * np.arange(60))


@pytest.mark.parametrize("period_s", [300, 60])
def test_rise_in_step_waits_half_a_period_on_average(period_s):
    run = simulation(CORES, Track(period_s)).run("5h")
    missing_core_s = np.diff(CORES, prepend=1).clip(min=0).sum() * period_s / 2
    assert run.metrics["overload_percent"][0] == pytest.approx(100 * missing_core_s / (300 * CORES.sum()), rel=0.2)


class Reader:
    period = "5m"

    def __init__(self):
        self.cores = []

    def reconcile(self, cluster, actions):
        self.cores.append(cluster.pods()[0].cpu_usage_milli / 1000)


@pytest.mark.parametrize("column", ["time", "age", "load"])
def test_scrape_misses_half_of_the_rises_at_its_own_instant(column):
    web = sim.Deployment("web", {"cpu": 4}, load=CORES if column == "load" else None)
    usage = None if column == "load" else pd.DataFrame({"workload": "web", column: CORES.index, "cpu": CORES})
    run = k8slab.Simulation(nodes(1), web, usage=usage, controllers=[Reader()]).run("5h")
    seen = np.array(run.controllers["Reader"].cores[:-1])
    before, after = CORES.to_numpy()[:-1], CORES.to_numpy()[1:]
    assert ((seen == before) | (seen == after)).all()
    rises = (after - before).clip(min=0)
    assert np.average(seen == before, weights=rises) == pytest.approx(0.5, abs=0.1)


def test_missed_fall_still_shows_the_limit():
    wave = pd.Series(np.resize([3, 1], 24), index=3600 * np.arange(24))
    spec = {"containers": [{"name": "web", "resources": {"requests": {"cpu": "2"}, "limits": {"cpu": "2"}}}]}
    template = {"metadata": {"labels": {"app": "web"}}, "spec": spec}
    web = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}}
    web["spec"] = {"selector": {"matchLabels": {"app": "web"}}, "template": template}
    node = {
        "kind": "Node",
        "metadata": {"name": "n"},
        "status": {"allocatable": {"cpu": 8, "memory": "8Gi", "pods": 9}},
    }
    run = k8slab.Simulation.from_kubernetes([[node, web]], loads={"default/web": wave}, controllers=[Reader()]).run(
        "1d"
    )
    assert set(run.controllers["Reader"].cores) == {1, 2}


def test_counterfactual_warns_once_for_all_seeds():
    run = simulation(early(square_wave())).run("1h")
    with pytest.warns(InputWarning, match="in step") as caught:
        run.counterfactual(autoscalers=[Track("5m")], seeds=3, **QUIET)
    assert len(caught) == 1


def tracks_queue(period):
    scaler = TrackMetric(period)
    scaler.metric_sources = {"queue": square_wave()}
    return scaler


def hpa_of_queue(period):
    metric = sim.Metric(kind="External", name="queue", average=1, source=square_wave())
    return sim.HorizontalAutoscaler("web", 1, 2, metrics=[metric], flags=sim.AutoscalerFlags(period=period))


@pytest.mark.parametrize("scaler", [tracks_queue, hpa_of_queue])
def test_calls_in_step_with_a_recorded_metric_are_refused_with_a_period_that_works(scaler):
    with pytest.raises(InputError, match="every 1m, in step with the samples of the metric 'queue'") as refusal:
        simulation(None, scaler("1m")).run("2h")
    period = re.search('period = "(.+)"', str(refusal.value))[1]
    assert simulation(None, scaler(period)).run("2h").frames.scaling["desired"].max() == 2


def test_default_hpa_waits_long_enough_for_a_recorded_metric():
    scaling = simulation(None, hpa_of_queue("15s")).run("2h").frames.scaling
    assert scaling.loc[scaling["desired"] == 2, "time_ns"].iloc[0] == 307 * 10**9


@pytest.mark.parametrize(
    ("load", "scaler"),
    [
        (square_wave(), Track("290s")),
        (square_wave(), Timetable("5m")),
        (square_wave().clip(lower=2), Track("5m")),
        (square_wave(1, 1800) + 1, Track("1m")),
        (sim.Load(cpu=2, swing=0.5, period="10m"), Track("5m")),
    ],
)
def test_autoscaler_without_the_advantage_gets_no_warning(load, scaler):
    assert len(simulation(load, scaler).run("30m").frames.scaling)


READINGS = {
    "pods": lambda cluster: cluster.pods()[0].cpu_usage_milli,
    "pod": lambda cluster: cluster.pod("web-0").cpu_usage_milli,
    "workload": lambda cluster: cluster.workload("web").cpu_usage_milli,
    "nodes": lambda cluster: cluster.nodes()[0].cpu_usage_milli,
    "node": lambda cluster: cluster.node("a").memory_usage_bytes,
    "capacity": lambda cluster: cluster.nodes()[0].requested,
    "other": lambda cluster: cluster.workload("other").cpu_usage_milli,
}
ACTIONS = {
    "move": lambda actions: actions.move("other-0", "b", live=True),
    "resize": lambda actions: actions.resize("other", {"cpu": 2}),
    "scale": lambda actions: actions.scale("other", 2),
    "cordon": lambda actions: actions.cordon("b"),
}


class ReadAndAct:
    def __init__(self, reading, action, period):
        self.reading, self.action, self.period = reading, action, period

    def reconcile(self, cluster, actions):
        READINGS[self.reading](cluster)
        ACTIONS[self.action](actions)


def run_beside_recording(reading, action, period="5m", column="time", shift_s=0):
    """Run a controller that acts on "other", while "web" has a recorded load, or usage by time or by age."""
    cluster = k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": 8, "memory": "8Gi"})
    wave = early(square_wave())
    web = sim.Deployment("web", {"cpu": 1}, load=wave if column == "load" else None)
    usage = None
    if column != "load":
        constant = pd.DataFrame({"workload": ["other"], column: 0, "cpu": 1})
        usage = pd.concat([pd.DataFrame({"workload": "web", column: wave.index + shift_s, "cpu": wave}), constant])
    settings = {"usage": usage, "policy": "first-fit", "controllers": [ReadAndAct(reading, action, period)]}
    return k8slab.Simulation(cluster, [web, sim.Deployment("other", {"cpu": 1})], **settings).run("1h")


@pytest.mark.parametrize(
    ("reading", "action", "column"),
    [
        ("pods", "move", "time"),
        ("pod", "resize", "age"),
        ("workload", "scale", "time"),
        ("nodes", "move", "time"),
        ("node", "resize", "load"),
        ("workload", "scale", "load"),
    ],
)
def test_each_reading_of_samples_just_before_the_calls_warns(reading, action, column):
    with pytest.warns(InputWarning, match="every 5m, in step with the samples of") as caught:
        run_beside_recording(reading, action, column=column)
    (warning,) = caught
    run_beside_recording(reading, action, re.search('period = "(.+)"', str(warning.message))[1], column)


@pytest.mark.parametrize(
    ("reading", "action", "shift_s"),
    [("capacity", "move", 0), ("other", "resize", 0), ("pods", "cordon", 0), ("pods", "move", 150)],
)
def test_controller_that_gains_nothing_from_recorded_usage_gets_no_warning(reading, action, shift_s):
    run = run_beside_recording(reading, action, shift_s=shift_s)
    assert len(run.frames.events) + len(run.frames.right_sizing)


@pytest.mark.filterwarnings("ignore:.*(load|assumed):k8slab.errors.InputWarning")
def test_recorded_memory_warns_if_a_load_replaces_the_samples_of_cpu():
    wave = early(square_wave())
    usage = pd.DataFrame({"workload": "web", "time": wave.index, "cpu": 1, "memory_bytes": wave * 2**20})
    web = sim.Deployment("web", {"cpu": 1, "memory": "1Gi"}, load=sim.Load(cpu=2))
    with pytest.warns(InputWarning, match="in step with the samples of the pods' usage"):
        k8slab.Simulation(nodes(1), web, usage=usage, controllers=[Track("5m")]).run("1h")


def test_scrape_misses_no_sample_of_a_pod_without_a_workload():
    pod = k8slab.Workload.from_frame({"pod": ["vm"], "cpu": 4, "memory": "1Gi"})
    usage = pd.DataFrame({"pod": "vm", "time": CORES.index, "cpu": CORES})
    run = k8slab.Simulation(nodes(1), pod, usage=usage, controllers=[Reader()]).run("5h")
    assert run.controllers["Reader"].cores[:-1] == CORES.tolist()[1:]
