"""An answer without a stated question may be incomplete, but is never false."""

import re

import numpy as np
import pandas as pd
import pytest
from matplotlib.figure import Figure

import k8slab
from k8slab import simulation as sim
from k8slab.analysis.outcomes import choose_outcomes
from k8slab.experiments.scheduling.placement_metrics import workload_fits
from tests.support.answers import finding, has_name, numbers

QUIET = {"workers": 1, "progress": False}


def cluster_of(count, **resources):
    return k8slab.Cluster.from_frame({"node": ["n"], "count": [count], "cpu": 16, "memory": "64Gi", **resources})


def pods_of(cpu, **requests):
    return k8slab.Workload.from_frame(
        {"pod": [f"p{i}" for i in range(len(cpu))], "cpu": cpu, "memory": "1Gi", **requests}
    )


@pytest.mark.long
@pytest.mark.parametrize("others", [{}, {"y": [0, 1]}])
def test_p_value_belongs_to_the_quoted_pair(others):
    def latency(x, seed, y=0):
        return {"latency": 100 + y + [0, 9 + seed / 1000, 10 + 14 * (-1) ** seed * (1 if others else 5)][x]}

    result = k8slab.sweep(latency, {"x": [0, 1, 2], **others}, **QUIET)
    row = result.effects().set_index("parameter").loc["x"]
    pairs = result.differences({"x": 0}).groupby("x").first()
    assert pairs["distinguishable"].tolist() == [True, False]
    if row["distinguishable"] or not others:
        assert row[["from_value", "to_value", "verdict"]].tolist() == [0, 1, "significant"]
    assert others or row["p_value"] == pairs.loc[1, "p_value"] == 2 * 2 / 2**10
    assert "from 0 to 2" not in result.text
    assert "no detectable" not in result.text


def test_small_firm_difference_counts_after_those_that_matter():
    means = {"pending_p95": [0, 1], "cost": [10, 11]}
    assert choose_outcomes(means) == ["cost"]
    assert choose_outcomes(means, is_firm=lambda metric: True) == ["cost", "pending_p95"]


@pytest.mark.long
def test_gain_of_three_percent_leads_the_text_and_the_plot():
    def place(order, seed):
        pods = pods_of(np.random.default_rng(seed).integers(3, 12, 200))
        return k8slab.schedule(cluster_of(150), pods, "first-fit", order=order, seed=seed)

    result = k8slab.sweep(place, {"order": ["shuffled", "decreasing"]}, seeds=8, **QUIET)
    assert (finding(result).metric, finding(result).means) == ("nodes_used", [90.9, 94.1])
    assert result.plot(ax=Figure().subplots()).get_ylabel() == "Nodes used"


@pytest.mark.long
def test_replicas_that_start_after_a_scale_up_are_not_the_leading_harm():
    load = pd.Series([6, 8, 10.2] * 4, index=range(0, 7200, 600))
    web = sim.Deployment("web", {"cpu": 1}, replicas=10, startup="3m", load=load)
    hpa = sim.HorizontalAutoscaler("web", 2, 40, target=60)
    simulation = k8slab.Simulation(cluster_of(4), web, start_ready=True)
    result = k8slab.backtest(simulation, {"HPA": hpa, "fixed": []}, until="2h", seeds=2, **QUIET)
    assert result.leading_metrics == ["overload_percent", "cpu_requested_percent"]
    run = simulation.replaced(autoscalers=[hpa]).run("2h")
    assert run.metrics["unavailable_mean"][0] > 4
    assert "unavailable" not in run.text
    assert run.counterfactual(autoscalers=[], **QUIET).leading_metrics == ["overload_percent", "cpu_requested_mean"]


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
def test_grid_compares_with_the_first_value_within_conditions():
    outage = {"stock": [230, 300, 560], "slow": [1300, 1450, 1650], "mine": [260, 330, 460]}

    def trial(protocol, delay, seed):
        return {"outage": outage[protocol][delay] + seed}

    result = k8slab.sweep(trial, {"protocol": list(outage), "delay": range(3)}, **QUIET)
    found = finding(result)
    assert (found.variant, found.baseline, found.condition, found.values[2]) == ("slow", "stock", "delay=1", 1150)
    assert re.search(r"mine 2 outage .100 \S+ lower", re.sub(r"(<[^>]*>|\s)+", " ", result._report_html()))
    assert set(result.differences()["baseline"]) == {"protocol=stock, delay=0"}


@pytest.mark.long
def test_first_value_of_one_parameter_is_the_baseline():
    result = k8slab.sweep(lambda x, seed: x + seed, {"x": [5, 1, 9]}, **QUIET)
    assert (finding(result).baseline, finding(result).means) == ("x=5", [5.5, 9.5])


@pytest.mark.long
def test_change_that_failed_its_test_is_not_called_significant():
    def trial(policy, load, seed):
        return 12 * (policy and not load) + np.random.default_rng([seed, policy, load]).normal(0, 2)

    found = finding(k8slab.sweep(trial, {"policy": [0, 1], "load": [0, 1]}, **QUIET))
    assert (found.variant, found.condition, len(found.sentences)) == ("policy=1", "load=0", 1)


@pytest.mark.long
def test_each_compared_parameter_has_a_finding():
    def trial(a, b, c, seed):
        return {"first": a, "second": a, "third": 9 * a + 2 * b + c}

    text = k8slab.sweep(trial, dict.fromkeys("abc", (0, 1)), seeds=1, **QUIET).text.splitlines()
    assert has_name(text[0], "a=1")
    assert [has_name(text[1], name) for name in "abc"] == [False, True, True]
    assert has_name(text[3], "b=1")


@pytest.mark.long
def test_sweep_of_placements_that_do_not_fit_leads_with_the_allocation():
    def place(cores, seed):
        return k8slab.schedule(cluster_of(1), pods_of([cores] * 20))

    assert k8slab.sweep(place, {"cores": [3, 4]}, 1, **QUIET).leading_metrics[0] == "cpu_allocated_percent"


def test_one_run_or_one_pod_does_not_decide_whether_a_workload_fits():
    runs = pd.DataFrame({"pods": 50, "placed": [50, 50, 9, 49, 49, 49, 50, 48, 48]})
    assert workload_fits(runs, np.repeat([0, 1, 2], 3)).tolist() == [True, True, False]


@pytest.mark.long
def test_one_light_load_does_not_hide_the_allocation():
    def place(pods, policy, seed):
        gpus = np.random.default_rng(seed).choice([1, 8], pods, p=[0.8, 0.2])
        return k8slab.schedule(cluster_of(20, gpu=8), pods_of(gpus, gpu=gpus), policy, seed=seed)

    result = k8slab.sweep(place, {"pods": [26, 80], "policy": ["least-allocated", "best-fit"]}, 7, **QUIET)
    assert result.leading_metrics[0] == "gpu_allocated_percent"


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("packers", [["first-fit"], ["first-fit", "most-allocated"]])
def test_policy_that_places_all_pods_wins_and_the_other_is_named_with_its_unplaced_pods(packers):
    pods = pods_of([1] * 8 + [16] * 3)
    result = k8slab.compare(cluster_of(8), pods, ["least-allocated", *packers], 1, order="given", **QUIET)
    assert result.frame["placed"].tolist()[:2] == [8, 11]
    assert finding(result).variant == "first-fit"
    assert numbers(result.text.splitlines()[0].rpartition("least-allocated")[2]) == [3, 11]


@pytest.mark.long
def test_replay_leads_with_the_completion_time_unless_it_hardly_moved():
    cluster, jobs = k8slab.datasets.example_trace(jobs=200, seed=2).pool()
    restarting = k8slab.QueuePolicy(lambda job: job.estimate_s, "skip", preemption="restart", name="restarting")

    def lead(*queues):
        return finding(k8slab.replay(jobs, cluster, queues, load_factor=1.5, **QUIET))

    assert lead("fcfs", "srtf").metric == "jct_mean"
    assert "useful work" in lead("sjf", restarting).sentences[0]
