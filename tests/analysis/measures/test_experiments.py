"""The three reporters in scenario files, reports, saved runs, counterfactuals, backtests and sweeps."""

import pandas as pd
import pytest

import k8slab
from k8slab.errors import InputError, InputWarning
from k8slab.simulation import Deployment, HorizontalAutoscaler, Load
from tests.support.simulation.scenarios import load_scenario

SCENARIO = """
cluster = { file = "nodes.csv" }
deployment = [{ name = "web", requests = { cpu = 1 }, limits = { cpu = 1 }, replicas = 2, load = { cpu = 1 } }]
reporter = [
    { kind = "response-time", workload = "web", cpu_time = "10ms", goal = "50ms", threads = 1 },
    { kind = "energy", power = "power.csv", carbon = 500 },
    { kind = "traffic", flows = [{ source = "web", destination = "web", bytes_per_second = 1e6 }] },
]
"""
METRICS = ["response_time_mean", "energy", "carbon", "traffic_between_zones"]
EXPECTED = [20, 0.25, 0.125, 1.8]
ASSUMPTIONS = ("Poisson process", "interpolated linearly", "topology-aware routing")


def read_scenario(folder, text=SCENARIO):
    (folder / "nodes.csv").write_text("node,zone,cpu,memory\na,east,4,8Gi\nb,west,4,8Gi\n")
    (folder / "power.csv").write_text("node_type,idle_watts,max_watts\n*,100,300\n")
    (folder / "scenario.toml").write_text(text)
    return load_scenario(folder / "scenario.toml").simulation


@pytest.fixture(scope="module")
def run(tmp_path_factory):
    return read_scenario(tmp_path_factory.mktemp("scenario")).run("1h")


@pytest.mark.long
def test_scenario_gives_the_metrics_and_the_assumptions(run):
    assert [run.metrics[name][0] for name in METRICS] == pytest.approx(EXPECTED)
    assert all(text in run.methods() for text in ASSUMPTIONS)


def test_error_in_a_scenario_names_the_reporter(tmp_path):
    with pytest.raises(InputError, match=r"\[\[reporter\]\] 1: unknown key 'gaol'"):
        read_scenario(tmp_path, SCENARIO.replace("goal", "gaol"))


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
def test_results_and_report_survive_saving(run, tmp_path):
    run.save(tmp_path / "run")
    loaded = k8slab.load(tmp_path / "run")
    assert [loaded.metrics[name] for name in run.custom_metrics] == [run.metrics[name] for name in run.custom_metrics]
    for name in ("response_time", "energy", "energy_by_workload", "power", "traffic"):
        pd.testing.assert_frame_equal(loaded.frames[name], run.frames[name])
    assert loaded.methods() == run.methods()
    page = loaded.to_html(tmp_path / "run.html").read_text(encoding="utf-8")
    assert "flows: 1 row, sha256" in page
    assert all(f"<h2>{title}</h2>" in page for title in ("Response times of web", "Energy", "Traffic"))


@pytest.mark.long
def test_counterfactual_compares_the_metrics(run):
    web = Deployment("web", {"cpu": 1}, limits={"cpu": 1}, replicas=4, load=Load(cpu=1))
    frame = run.counterfactual(workload=web, progress=False).frame.set_index("metric")
    assert frame.loc["response_time_mean", "difference"] == pytest.approx(10 / 0.75 - 20)


@pytest.mark.long
def test_backtest_has_the_metrics_and_the_assumptions(run):
    variants = {"fixed": [], "four": HorizontalAutoscaler("web", 4, 4)}
    result = k8slab.backtest(run, variants, seeds=1, workers=1, progress=False)
    assert result.frame.loc[0, METRICS].tolist() == pytest.approx(EXPECTED)
    assert result.frame.loc[1, "response_time_p99"] < result.frame.loc[0, "response_time_p99"]
    assert "depending on the assumed sigma or balancer" in result.text
    assert all(text in result.methods() for text in ASSUMPTIONS)


@pytest.mark.long
def test_sweep_has_the_metrics_also_of_runs_with_failed_requests(run, tmp_path):
    def simulate(startup, seed):
        return run.simulation.replaced(startups={"web": startup}, start_ready=False, seed=seed).run("1h")

    with pytest.warns(InputWarning):
        k8slab.sweep(simulate, {"startup": [0, 60]}, seeds=1, workers=1, out=tmp_path, progress=False)
    result = k8slab.load(tmp_path)
    assert result.frame.loc[0, METRICS].tolist() == pytest.approx(EXPECTED)
    assert result.frame["response_time_p99"].iloc[-1] == pytest.approx(30_000)
