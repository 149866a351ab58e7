"""A user's autoscaler beside the built-in ones, and the warnings about what decided the replicas."""

import re

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.errors import InputError, InputWarning

# The worked answers need calls at the times of the steps.
pytestmark = pytest.mark.filterwarnings("ignore:.* in step with the samples")

HPA = sim.HorizontalAutoscaler("web", 1, 40)
BOTH = sim.HorizontalAutoscaler(
    "web", 2, 9, [sim.Metric(utilization=70), sim.Metric(resource="memory", utilization=70)]
)
THRESHOLD = sim.ThresholdAutoscaler("web", 1, 40, scale_up_cooldown=0, scale_down_cooldown=0, period="1m")
STEPS = pd.Series([4] * 2 + [15] * 4 + [1] * 4, index=range(0, 600, 60))
WITH_MEMORY = {"cpu": 1, "memory": "1Gi"}


class Threshold:
    period = "1m"
    scaled_workloads = "web"

    def reconcile(self, cluster, actions):
        web = cluster.workload("web")
        percent = 100 * web.cpu_usage_milli / (web.sampled * web.cpu_request_milli)
        actions.scale("web", max(1, web.replicas + (percent > 70) - (percent < 35)))


class Undeclared(Threshold):
    scaled_workloads = None


def simulation(*autoscalers, controllers=(), requests=None, **settings):
    web = sim.Deployment("web", requests or {"cpu": 1}, **{"replicas": 6, "load": STEPS, **settings})
    nodes = k8slab.Cluster.synthetic(3)
    return k8slab.Simulation(nodes, web, autoscalers=autoscalers, controllers=controllers, start_ready=True)


@pytest.mark.long
def test_rewritten_threshold_rule_gives_the_built_in_metrics():
    own = simulation(Threshold())
    built_in = own.replaced(autoscalers=[THRESHOLD]).run("10m")
    for run in own.run("10m"), own.start("10m").advance("5m").fork().finish():
        assert run.frames.scaling["desired"].tolist() == [7, 8, 9, 10, 9, 8, 7, 6, 5]
        # A custom controller also records its actions as events.
        np.testing.assert_equal(run.metrics | {"events_told": 0}, built_in.metrics | {"events_told": 0})
    assert own.manifest()["autoscalers"] == ["Threshold(period='1m', scaled_workloads='web')"]


def test_autoscalers_take_any_controller_and_check_the_names_of_its_workloads():
    assert [type(item) for item in simulation(Undeclared()).autoscalers] == [Undeclared]
    misspelled = Threshold()
    misspelled.scaled_workloads = [3]
    with pytest.raises(InputError, match=r"Threshold\.scaled_workloads.*names of workloads"):
        simulation(misspelled)
    misspelled.scaled_workloads = ["wbe"]
    with pytest.warns(InputWarning, match="unknown workload .wbe."):
        simulation(misspelled).check()


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("present", [HPA, Threshold()])
def test_variant_replaces_the_autoscaler_of_its_workload_or_the_answer_names_the_conflict(present):
    variants = {"stock": HPA, "mine": Threshold(), "undeclared": Undeclared()}
    with pytest.warns(InputWarning, match="controller 'Undeclared' compete to scale web"):
        result = k8slab.backtest(simulation(present), variants, until="10m", seeds=1, workers=1)
    alone = [simulation(item).run("10m").metrics["overload_percent"][0] for item in (HPA, Threshold())]
    assert result.frame["overload_percent"].tolist()[:2] == alone
    assert result.text.count("compete") == len(re.findall(r"Under undeclared, [^.]*compete", result.text)) == 1


@pytest.mark.long
def test_run_names_competing_autoscalers():
    with pytest.warns(InputWarning, match="autoscaler 'web' and controller 'Undeclared' compete"):
        run = simulation(THRESHOLD, controllers=[Undeclared()]).run("3m")
    assert "compete to scale web" in run.text


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:.* compete to scale web")
def test_saved_counterfactual_and_sweep_name_competing_autoscalers(tmp_path):
    changed = simulation(HPA).run("5m").counterfactual(controllers=[Undeclared()])
    swept = k8slab.sweep(lambda own, seed: changed.other if own else changed.base, {"own": [False, True]}, 1, workers=1)
    for name, result in ("changed", changed), ("swept", swept):
        result.save(tmp_path / name)
        assert "compete to scale web" in k8slab.load(tmp_path / name).text


@pytest.mark.long
def test_plot_shows_a_workload_that_a_controller_scaled(tmp_path):
    run = simulation(controllers=[Undeclared()]).run("10m")
    run.save(tmp_path)
    for figure in run.plot.autoscaling(), k8slab.load(tmp_path).plot.autoscaling("web"):
        curves = {patch.get_label(): patch.get_data().values.max() for patch in figure.axes[0].patches}
        assert curves == {"serving": 10, "desired": 10, "load": 15}


@pytest.mark.parametrize("requests", [{"cpu": 1}, {"memory": "1Gi"}])
def test_threshold_rule_leaves_out_a_resource_without_a_request(requests):
    run = simulation(THRESHOLD, requests=requests, load=None, usage=sim.Usage(0.1, 0.1)).run("3m")
    assert run.frames.scaling["desired"].tolist() == [5, 4, 3]
    assert set(run.frames.scaling["metric"]) == set(requests)


@pytest.mark.long
@pytest.mark.parametrize(("autoscaler", "replicas"), [(THRESHOLD, 6), (BOTH, 9)], ids=["holds", "drives"])
def test_assumed_memory_is_named_if_it_decides(autoscaler, replicas):
    settings = {"requests": WITH_MEMORY, "load": sim.Load(1)}
    with pytest.warns(InputWarning, match=r"assumed memory usage of 80 % .* of web.*usage=Usage\(memory=...\)"):
        assumed = simulation(autoscaler, **settings).run("3m")
    given = simulation(autoscaler, usage=sim.Usage(memory=0.8), **settings).run("3m")
    assert "An assumed memory usage of 80 % of the request decided the replicas of web." in assumed.text
    assert len(assumed.frames.pods) == len(given.frames.pods) == replicas


@pytest.mark.long
@pytest.mark.parametrize("autoscaler", [THRESHOLD, BOTH])
def test_assumed_memory_is_not_named_if_the_load_decides(autoscaler):
    assert "assumed" not in simulation(autoscaler, requests=WITH_MEMORY, load=sim.Load(30)).run("3m").text
