"""The elasticity metrics: worked answers, the same demand for all autoscalers, and use in experiments."""

import matplotlib.pyplot as plt
import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab.analysis import Elasticity
from k8slab.analysis.measures.elasticity import elasticity_metrics
from k8slab.errors import InputError, InputWarning
from k8slab.experiments.node_autoscaling.backtest_result import Backtest
from k8slab.simulation import (
    Deployment,
    HorizontalAutoscaler,
    ListedFailures,
    Load,
    RecordedLoad,
    VerticalAutoscaler,
    WorkloadUpdate,
)
from tests.support.answers import finding
from tests.support.simulation.scenarios import load_scenario

NAMES = [
    f"elasticity_{name}" for name in ("under_accuracy", "over_accuracy", "under_timeshare", "over_timeshare", "jitter")
]
# The demand is 2, 5, 1 and 1 replicas in four quarters of 100 s.
STEPS = RecordedLoad(pd.Series([2.0, 4.1, 0.5, 1.0], index=[0, 100, 200, 300]))


@pytest.fixture(autouse=True)
def _close_figures():
    yield
    plt.close("all")


def simulation(reporter=None, *, load=STEPS, replicas=2, startup=0, requests=None, **options):
    web = Deployment("web", requests or {"cpu": 1}, replicas=replicas, load=load, startup=startup)
    cluster = k8slab.Cluster.from_frame({"node": ["a"], "cpu": 64, "memory": "64Gi"})
    return k8slab.Simulation(cluster, web, reporters=[reporter or Elasticity("web")], **options)


def values(run):
    return [run.metrics[name][0] for name in NAMES]


@pytest.mark.long
def test_metrics_of_a_worked_case():
    # Pods that are added at 120 s serve from 150 s.
    updates = [WorkloadUpdate("web", at=120, replicas=5), WorkloadUpdate("web", at=260, replicas=3)]
    run = simulation(Elasticity("web", warmup=40), startup=30, updates=updates).run(400)
    rows = [[40, 100, 2, 2], [100, 150, 5, 2], [150, 200, 5, 5], [200, 260, 1, 5], [260, 400, 1, 3]]
    assert run.frames.elasticity.drop(columns="workload").to_numpy().tolist() == rows
    expected = [3 * 50 / 360, (4 * 60 + 2 * 140) / 360, 100 * 50 / 360, 100 * 200 / 360, (5 - 7) / 6]
    assert values(run) == pytest.approx(expected)


def test_supply_that_oscillates_has_positive_jitter():
    frame = pd.DataFrame({"start_s": [0, 10, 20], "end_s": [10, 20, 30], "demand": 2, "supply": [2, 4, 2]})
    assert elasticity_metrics(frame)["jitter"] == (8, "replicas/min")


@pytest.mark.long
def test_demand_of_a_cosine_changes_at_the_exact_times():
    # The load is above 3 cores for a third of its period, and below 1 core for another third.
    load = Load(cpu=2000, swing=1, peak=0, period=600)
    frame = simulation(Elasticity("web", cpu_per_replica=1000), load=load).run(600).frames.elasticity
    assert frame["demand"].tolist() == [4, 3, 2, 1, 0, 1, 2, 3, 4]
    assert frame["end_s"].tolist() == pytest.approx([100, 150, 200, 300, 300, 400, 450, 500, 600], abs=0.1)


@pytest.mark.long
@pytest.mark.parametrize("peak", [0, 77, "14h"])
def test_demand_agrees_with_samples_of_the_load(peak):
    load = Load(cpu=7.3, swing=0.8, peak=peak, period=130)
    frame = simulation(Elasticity("web", cpu_per_replica="700m"), load=load).run(400).frames.elasticity
    times_s = np.arange(0.013, 400, 0.1)
    demand = frame["demand"].to_numpy()[frame["end_s"].searchsorted(times_s)]
    assert demand.tolist() == np.ceil(load.at((times_s * 1e9).astype(np.int64)) / 700).tolist()


@pytest.mark.long
def test_replicas_on_a_failed_node_are_no_supply():
    outage = ListedFailures(events=[{"at": 100, "duration": 20, "node": "a"}])
    run = simulation(load=Load(cpu=2), faults=[outage]).run(110)
    assert values(run)[:3] == pytest.approx([2 * 10 / 110, 0, 100 * 10 / 110])


@pytest.mark.long
def test_demand_is_the_same_under_two_autoscalers():
    load = Load(cpu=10, swing=0.8, period="30m")
    curves = []
    for target in (50, 90):
        frame = (
            simulation(load=load, autoscalers=[HorizontalAutoscaler("web", 1, 50, target=target)])
            .run("1h")
            .frames.elasticity
        )
        curves.append(frame.loc[frame["demand"].diff() != 0, ["start_s", "demand"]].to_numpy().tolist())
    assert len(curves[0]) > 30
    assert curves[0] == curves[1]


@pytest.mark.parametrize(
    ("build", "message"),
    [
        (lambda: simulation(load=None), "'web' has no load, so its demand for replicas is unknown"),
        (lambda: simulation(Elasticity("wep")), "did you mean 'web'"),
        (lambda: simulation(requests={"memory": "1Gi"}), "requests no CPU.*cpu_per_replica"),
        (lambda: Elasticity("web", cpu_per_replica=0), "expected more than 0"),
        (lambda: Elasticity("web", name="web"), "expected a name such as"),
        (lambda: simulation().replaced(reporters=[Elasticity("web")] * 2), "two reporters"),
        (lambda: simulation().replaced(reporters=[]).run(1).plot.elasticity(), "no Elasticity reporter"),
    ],
)
def test_invalid_input_is_refused(build, message):
    with pytest.raises(InputError, match=message):
        build()


@pytest.mark.long
def test_start_without_replicas_and_changing_requests_warn():
    with pytest.warns(InputWarning, match="no replica served in the first 30s"):
        simulation(startup=30, start_ready=False).run(60)
    with pytest.warns(InputWarning, match="its requests can change"):
        simulation(autoscalers=[VerticalAutoscaler("web")]).run(10)


@pytest.mark.long
def test_plot_shows_supply_and_demand():
    curves = {patch.get_label(): patch.get_data() for patch in simulation().run(400).plot.elasticity("web").patches}
    assert curves["demand"].values.tolist() == [2, 5, 1]
    assert curves["supply"].values.tolist() == [2, 2, 2]


def test_pareto_front_prefers_jitter_near_zero():
    rows = [{"autoscaler": name, "seed": 0, "cost": 1, NAMES[4]: jitter} for name, jitter in (("a", -3), ("b", 1))]
    result = Backtest(pd.DataFrame(rows), ("a", "b"), 1, 1, {"custom_units": {NAMES[4]: "replicas/min"}})
    assert result.pareto(NAMES[4]) == ["b"]


# With two replicas throughout: 3 are missing for 100 s, 1 is in excess for 200 s, and the demand moves by 7.
FIXED = [0.75, 0.5, 25, 50, -7 * 60 / 400]


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
def test_scenario_run_survives_saving(tmp_path):
    (tmp_path / "load.csv").write_text("Time,cpu\n0,2\n100,4.1\n200,0.5\n300,1\n")
    (tmp_path / "scenario.toml").write_text(
        'cluster = { nodes = 2 }\nreporter = [{ kind = "elasticity", workload = "web" }]\n'
        'deployment = [{ name = "web", requests = { cpu = 1 }, replicas = 2, load = { file = "load.csv" } }]\n'
    )
    run = load_scenario(tmp_path / "scenario.toml").simulation.run(400)
    run.save(tmp_path / "run")
    loaded = k8slab.load(tmp_path / "run")
    assert values(loaded) == pytest.approx(FIXED)
    pd.testing.assert_frame_equal(loaded.frames["elasticity"], run.frames.elasticity)
    assert loaded.plot.elasticity().get_title(loc="left") == "Supply and demand of web"
    assert "Herbst et al." in loaded.methods()
    assert "<h2>Elasticity of web</h2>" in loaded.to_html(tmp_path / "run.html").read_text(encoding="utf-8")


@pytest.mark.long
def test_backtest_and_sweep_have_the_metrics(tmp_path):
    variants = {"two": [], "five": HorizontalAutoscaler("web", 5, 5)}
    k8slab.backtest(simulation(), variants, until=400, seeds=1, workers=1, progress=False).save(tmp_path)
    result = k8slab.load(tmp_path)
    assert result.frame.loc[0, NAMES].tolist() == pytest.approx(FIXED)
    assert ("under-provisioning" in finding(result).sentences[0], finding(result).means) == (True, [0, 25])
    assert [bar.get_width() for bar in result.plot.elasticity().axes[1].patches] == [25, 0]

    def simulate(replicas, seed):
        return simulation(replicas=replicas, seed=seed).run(400)

    sweep = k8slab.sweep(simulate, {"replicas": [2, 5]}, seeds=1, workers=1, progress=False)
    assert sweep.frame.loc[0, NAMES].tolist() == pytest.approx(FIXED)


def test_warmup_that_leaves_nothing_is_refused_before_the_run():
    class NeverCalled:
        period = "1s"

        def reconcile(self, cluster, actions):
            raise AssertionError("the run has started")

    with pytest.raises(InputError, match=r"^warmup=40 leaves nothing of a run of 40s"):
        simulation(Elasticity("web", warmup=40), controllers=[NeverCalled()]).run(40)
