"""The warning about an autoscaler that runs in step with a recording. Any unexpected warning fails a test."""

import math
import re

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.errors import InputWarning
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


def simulation(load, *autoscalers):
    web = sim.Deployment("web", {"cpu": 1}, load=load)
    return k8slab.Simulation(nodes(1), web, autoscalers=autoscalers, start_ready=True)


def test_backtest_warns_once_and_the_proposed_period_removes_the_advantage():
    with pytest.warns(InputWarning, match="every 300 s, in step with .* load of 'web'") as caught:
        result = k8slab.backtest(simulation(square_wave()), [Track("5m")], until="2h", seeds=2, **QUIET)
    (warning,) = caught
    assert result.frame["overload_percent"].tolist() == [0, 0]
    period = re.search('period = "(.+)"', str(warning.message))[1]
    overload, _ = simulation(square_wave(), Track(period)).run("2h").metrics["overload_percent"]
    # Of the 3 cores of two samples, 1 is missing for half a sample.
    assert overload == pytest.approx(100 / 6, rel=0.2)


@pytest.mark.parametrize("period_s", [60, 15, 120, 900])
def test_other_periods_in_step_warn_and_keep_their_times(period_s):
    with pytest.warns(InputWarning, match="in step"):
        run = simulation(square_wave(), Track(period_s)).run("2h")
    assert set(run.frames.scaling["time_ns"] % (period_s * 10**9)) == {0}


def test_counterfactual_warns_once_for_all_seeds():
    run = simulation(square_wave()).run("10m")
    with pytest.warns(InputWarning, match="in step") as caught:
        run.counterfactual(autoscalers=[Track("5m")], seeds=3, **QUIET)
    assert len(caught) == 1


def test_recorded_metric_warns():
    scaler = TrackMetric("1m")
    scaler.metric_sources = {"queue": square_wave()}
    with pytest.warns(InputWarning, match="samples of the metric 'queue'"):
        simulation(None, scaler).run("10m")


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
