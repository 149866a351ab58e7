"""A run lasts a day by default, unless that would cut a trace or a recording short."""

import pickle
import re

import pandas as pd
import pytest
from typer.testing import CliRunner

import k8slab
from k8slab import simulation as sim
from k8slab.cli import app
from k8slab.errors import InputError
from k8slab.experiments.runtime.scenario import parse_scenario
lazy from k8slab.envs import AutoscalingEnv

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")

DAY_S = 86_400
NODES = k8slab.Cluster.from_frame({"node": ["a"], "cpu": 8, "memory": "32Gi"})
WEB = sim.Deployment("web", {"cpu": 1})
REFUSAL = "but a run lasts 1d by default"


def pods(arrival_s, **columns):
    return k8slab.Workload.from_frame({"count": 1, "arrival_s": arrival_s, "cpu": 1, "memory": "1Gi", **columns})


def series(last_s):
    return pd.Series([1.0, 2.0], index=[0, last_s])


def loaded(last_s):
    return sim.Deployment("web", {"cpu": 1}, load=series(last_s))


def scaled_by(last_s):
    metric = sim.Metric(kind="External", name="queue", value=1, source=series(last_s))
    return sim.HorizontalAutoscaler("web", metrics=[metric])


class Reader:
    period = "1h"

    def __init__(self, last_s):
        self.metric_sources = {"queue": series(last_s)}

    def reconcile(self, cluster, actions):
        pass


# The arguments of a simulation whose input ends at a given time.
INPUTS = {
    "arrivals": lambda end_s: {"workload": pods([0, end_s - 1])},
    "run times": lambda end_s: {"workload": pods([0], duration_s=end_s)},
    "beside a service": lambda end_s: {"workload": [WEB, pods([end_s - 60], duration_s=60)]},
    "load factor": lambda end_s: {"workload": pods([0, (end_s - 2) / 2]), "load_factor": 0.5},
    "stream": lambda end_s: {"workload": sim.PodStream("s", pods([0]), sim.Replay([(end_s - 1) * 10**9]), 60)},
    "own load": lambda end_s: {"workload": loaded(end_s)},
    "given load": lambda end_s: {"workload": loaded(9 * DAY_S), "loads": {"web": series(end_s)}},
    "usage": lambda end_s: {"workload": WEB, "usage": pd.DataFrame({"workload": "web", "time": [0, end_s], "cpu": 1})},
    "metric": lambda end_s: {"workload": WEB, "autoscalers": [scaled_by(end_s)]},
    "controller": lambda end_s: {"workload": WEB, "controllers": [Reader(end_s)]},
}


@pytest.mark.parametrize("name", INPUTS)
def test_a_longer_input_is_refused_with_a_length_that_covers_it(name):
    simulation = k8slab.Simulation(NODES, **INPUTS[name](2 * DAY_S))
    for call in simulation.run, simulation.start:
        with pytest.raises(InputError, match=re.escape(f'{REFUSAL}. Set the length with until="48h"')):
            call()


@pytest.mark.mostly_long
@pytest.mark.parametrize("name", INPUTS)
def test_an_input_of_a_day_runs_for_a_day(name):
    assert k8slab.Simulation(NODES, **INPUTS[name](DAY_S)).run().until_ns == DAY_S * 10**9


def test_a_stated_day_runs_the_beginning_of_a_trace():
    assert k8slab.Simulation(NODES, pods([0, 2 * DAY_S])).run("1d").metrics["pods_arrived"][0] == 1


def test_later_failures_and_usage_by_age_do_not_ask_for_a_length():
    failure = sim.ListedFailures(events=[{"at": "9d", "node": "a"}])
    usage = pd.DataFrame({"workload": "web", "age": [0, 9 * DAY_S], "cpu": 1})
    assert k8slab.Simulation(NODES, WEB, faults=[failure], usage=usage).run().until_ns == DAY_S * 10**9


@pytest.mark.long
def test_studies_of_a_run_inherit_its_default():
    simulation = k8slab.Simulation(NODES, WEB)
    week = [WEB, pods([0, 7 * DAY_S])]
    with pytest.raises(InputError, match=REFUSAL):
        simulation.run().counterfactual(workload=week)
    with pytest.raises(InputError, match=REFUSAL):
        simulation.start().fork().finish().counterfactual(workload=week)
    with pytest.raises(InputError, match=REFUSAL):
        k8slab.backtest(simulation.run(), {"long": scaled_by(7 * DAY_S)})
    assert simulation.run("1d").counterfactual(workload=week).other.until_ns == DAY_S * 10**9


@pytest.mark.long
def test_scenarios_and_commands_need_until(tmp_path):
    pods([0, 2 * DAY_S]).save(tmp_path / "pods.csv")
    text = '[cluster]\nnodes = 1\n[[trace]]\nfile = "pods.csv"\n'
    scenario = pickle.loads(pickle.dumps(parse_scenario(text, folder=tmp_path)))
    with pytest.raises(InputError, match=REFUSAL):
        scenario.simulation.run(scenario.until)
    (tmp_path / "week.toml").write_text(text)

    def command(name, *options):
        return CliRunner().invoke(app, [name, f"{tmp_path}/week.toml", "--out", f"{tmp_path}/{name}", *options])

    assert "--until 49h" in " ".join(command("simulate").stderr.split())
    assert "--until 49h" in " ".join(command("sweep", "--set", "load_factor=1,4").stderr.split())
    assert command("simulate", "--until", "1d", "--no-report").exit_code == 0


@pytest.mark.long
def test_an_episode_does_not_cut_a_recorded_load():
    with pytest.raises(InputError, match="but a run lasts 6h by default"):
        AutoscalingEnv(NODES, loaded(DAY_S))
    assert AutoscalingEnv(NODES, loaded(DAY_S), until="6h").until == AutoscalingEnv().until == "6h"


def recording(count, step_s=600):
    return pd.Series([1.0, 2.0] * (count // 2), index=range(0, count * step_s, step_s))


def test_default_length_that_outlasts_a_recording_is_refused():
    metric = sim.Metric(kind="External", name="queue", value=1, source=recording(10))
    loaded_web = sim.Deployment("web", {"cpu": 1}, load=recording(12))
    for length, simulation in {
        "2h": k8slab.Simulation(NODES, loaded_web),
        "100m": k8slab.Simulation(NODES, WEB, autoscalers=[sim.HorizontalAutoscaler("web", metrics=[metric])]),
    }.items():
        with pytest.raises(InputError, match=f'ends after .*{REFUSAL}. Set the length with until="{length}"'):
            simulation.run()
        assert "short-load" not in [notice.code for notice in simulation.run(length).notices]


@pytest.mark.parametrize("load", [recording(4), recording(24, 3600)])
def test_few_steps_and_a_recording_of_a_day_keep_the_default_length(load):
    assert k8slab.Simulation(NODES, sim.Deployment("web", {"cpu": 1}, load=load)).run().until_ns == DAY_S * 10**9
