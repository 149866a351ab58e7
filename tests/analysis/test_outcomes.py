"""A result leads with the effect under study."""

import re

import numpy as np
import pandas as pd
import pytest
from matplotlib.figure import Figure

import k8slab
from k8slab import simulation as sim
from k8slab.analysis.frames.run_metrics import OUTCOMES
from k8slab.analysis.node_autoscaling.backtest_metrics import METRICS, UNITS
from k8slab.analysis.outcomes import choose_outcomes
from k8slab.analysis.trials.contrast import Clarity
from k8slab.domain.metrics.study_metrics import definition_of
from k8slab.experiments.node_autoscaling.backtest_result import Backtest
from k8slab.experiments.runtime.counterfactual import Counterfactual
from k8slab.raft import RaftLab
from tests.support.answers import finding, findings, numbers
from tests.support.outcome_cases import placed
from tests.support.simulation.incidents import DOWN, incident, nodes, web

QUIET = {"workers": 1, "progress": False}
NAN = float("nan")


def lead(result):
    """Return the first two sentences."""
    return " ".join(re.split(r"(?<=\.) ", result.text.replace("\u00a0", " "))[:2])


@pytest.mark.parametrize(
    ("means", "expected"),
    [
        ({"pending_p95": 9.9, "overload_percent": 1.0, "cost": 500}, ["overload_percent"]),
        ({"pending_p95": [0, 9.9], "recovery_mean": [1000, 1040]}, []),
        ({"pending_p95": [0, 10], "recovery_mean": [1000, 1060]}, ["pending_p95", "recovery_mean"]),
        ({"pending_p95": [0, 10], "recovery_mean": [1000, 1300]}, ["recovery_mean", "pending_p95"]),
        ({"pending_mean": [0, 900], "pending_p95": [0, 20], "attempts": [1, 99]}, ["pending_p95"]),
        ({"recovery_mean": [NAN, 400], "lost_replica_seconds": [0, 800]}, ["lost_replica_seconds"]),
        (
            {"recovery_mean": [248, 14], "recoveries_completed": [1, 30], "lost_replica_seconds": [7, 90]},
            ["lost_replica_seconds"],
        ),
        (
            {"recovery_mean": [248, 14], "recoveries_completed": [9, 10], "lost_replica_seconds": [90, 7]},
            ["recovery_mean"],
        ),
        ({"jct_mean": [100, 200], "wait_max": [100, 900]}, ["jct_mean"]),
        ({"jct_mean": [100, 200], "wait_max": [900, 100]}, ["jct_mean", "wait_max"]),
        (
            {"availability_percent": [99.9, 97], "cpu_requested_mean": [0.1, 0.2]},
            ["availability_percent", "cpu_requested_mean"],
        ),
        ({"spot_interruptions": [NAN, 4], "cost": [NAN, 4]}, ["spot_interruptions"]),
        (
            {"cost": [1, 9], "pods_evicted": [0, 9], "overload_percent": [0, 9], "oom_kills": [0, 1]},
            ["oom_kills", "overload_percent", "pods_evicted"],
        ),
    ],
)
def test_rule_takes_what_is_bad_or_moved_by_rank_and_one_per_topic(means, expected):
    assert choose_outcomes(means) == expected


def test_metrics_of_the_user_come_first_and_doubtful_differences_last():
    means = {"oom_kills": [0, 5], "cost": [1, 2], "mine": [100, 101], "flat": [3, 3]}
    assert choose_outcomes(means, ["flat", "mine"]) == ["mine", "oom_kills", "cost"]
    assert choose_outcomes(means, is_doubtful=lambda metric: metric == "oom_kills") == ["cost", "oom_kills"]


@pytest.mark.long
def test_every_outcome_is_a_metric():
    others = {*UNITS, *RaftLab(1).run(until="1ms").metrics, *placed(1).metrics.index}
    assert [name for name in OUTCOMES if not definition_of(name) and name not in others] == []


def backtest_of(**waits):
    """Return a backtest whose variants have these waits, by seed."""
    rows = [
        {"autoscaler": name, "seed": seed, **dict.fromkeys(METRICS, 0.0), "cost": 2.0, "pending_p95": wait}
        for name, by_seed in waits.items()
        for seed, wait in enumerate(by_seed)
    ]
    return Backtest.of(rows, tuple(waits), 60 * 10**9, 3600 * 10**9)


@pytest.mark.long
def test_difference_whose_direction_depends_on_the_seed_is_no_finding():
    result = backtest_of(a=[10, 90, 20, 80, 30, 70, 40], b=[90, 10, 80, 20, 70, 30, 190])
    assert result.differences(metric="pending_p95")["verdict"].tolist() == ["not distinguishable"]
    assert (finding(result).metric, finding(result).clarity) == ("pending_p95", Clarity.UNCLEAR)


@pytest.mark.long
def test_significance_is_that_of_the_differences_from_the_baseline():
    short, long = np.arange(7.0), 100 + 2 * np.arange(7.0)
    found = finding(backtest_of(a=short, b=long, c=[-1, *short[1:]]))
    assert (found.variant, found.means, found.clarity) == ("b", [106, 3], Clarity.SIGNIFICANT)
    assert (found.others, found.is_best) == (["a", "c"], False)


@pytest.mark.long
def test_tables_start_with_the_leading_metrics():
    frame = backtest_of(a=[0], b=[0]).frame.assign(oom_kills=[0.0, 7.0])
    result = Backtest(frame, ("a", "b"), 60 * 10**9, 3600 * 10**9)
    assert result.leading_metrics == ["oom_kills"]
    assert list(result.table().filter(regex="^[^:]*$"))[1:3] == ["OOM kills", result.heading(result.main_metrics[0])]
    assert "OOM kills" in result.to_latex()


@pytest.mark.long
def test_sweep_of_a_dict_of_built_in_metrics_leads_with_an_outcome():
    def measure(size, seed):
        return {"attempts": (10 * size, "count"), "pending_p95": (60.0 * size, "s"), "pending_mean": (size, "s")}

    assert k8slab.sweep(measure, {"size": [1, 2]}, seeds=1, **QUIET).leading_metrics == ["pending_p95"]
    assert "no outcome differs" in k8slab.sweep(measure, {"size": [1, 1.01]}, seeds=1, **QUIET).text


@pytest.mark.long
def test_small_change_of_a_custom_metric_is_not_rounded_to_zero():
    run = incident([])
    result = Counterfactual(run, run, [({"errors": (0.01, "percent")}, {"errors": (0.02, "percent")})])
    assert finding(result).means == [0.02, 0.01]


@pytest.mark.long
def test_run_names_the_preempted_workload():
    urgent = sim.Job("urgent", {"cpu": 4}, completions=3, parallelism=3, at=100, durations=200, priority=1000)
    assert lead(incident([], [web(startup=0), urgent])).startswith("3 pods of web were preempted.")


@pytest.mark.long
def test_run_names_a_workload_that_a_failure_displaced():
    high = sim.Deployment("high", {"cpu": 4}, replicas=1, priority=100)
    simulation = k8slab.Simulation(nodes("ab"), [high, web(replicas=4, startup=0)])
    home = simulation.run(1).frames.pods.set_index("pod").loc["high-0", "node"]
    run = simulation.replaced(faults=[sim.ListedFailures(events=[{"at": 100, "node": home}])]).run(900)
    assert "4 pods of web were preempted" in run.text


@pytest.mark.long
def test_recoveries_follow_their_own_cause_and_not_another_fault():
    crashes = sim.PodCrashes(mtbf=800, shape=0)  # Without a startup time, a first crash costs nothing.
    instant = sim.Deployment("web", {"cpu": 1}, replicas=3)
    run = incident([{**DOWN, "duration": 240, "effect": "silent"}], instant, faults=[crashes])
    assert "crashed" in run.text
    assert re.search(r"\(missed heartbeats\); recovery took", lead(run))


def test_run_does_not_present_assumed_usage_as_a_result():
    assert incident([], web(startup=0)).text.endswith("of the allocatable CPU of ready nodes.")


@pytest.mark.long
def test_pods_that_queue_at_the_end_are_not_called_never_scheduled():
    shapes = k8slab.Workload.from_frame({"pod": ["task"], "cpu": 4, "memory": "1Gi"})
    run = incident([], sim.PodStream("tasks", shapes, sim.Poisson(every=30), sim.Exponential(mean=90)), seed=1)
    assert run.metrics["pods_never_placed"][0]
    assert run.text.startswith("The p95 wait time")
    assert "not yet scheduled at the end" in run.text


@pytest.mark.long
def test_tie_in_allocation_gives_the_pods_that_the_policies_leave_unplaced():
    cluster = k8slab.Cluster.from_frame({"node": list("abc"), "cpu": 10, "memory": "64Gi"})
    shapes = {"pod": ["small", "large"], "count": [40, 8], "cpu": [1, 4], "memory": "1Gi", "priority": [0, 9]}
    result = k8slab.compare(cluster, k8slab.Workload.from_frame(shapes), ["kube-default", "first-fit"], 8, **QUIET)
    placed = result.frame.groupby("policy")["placed"].mean()
    assert numbers(result.text.splitlines()[0])[-2:] == pytest.approx(sorted(48 - placed), abs=0.5)


@pytest.mark.long
def test_counterfactual_reports_a_harm_that_only_one_side_can_have():
    result = incident([]).counterfactual(faults=[sim.ListedFailures(events=[{**DOWN, "duration": 30}])], **QUIET)
    lost = result.other.metrics["lost_replica_seconds"][0]
    assert {one.metric: one.means for one in findings(result)}["lost_replica_seconds"] == [
        pytest.approx(lost, abs=0.5),
        0,
    ]


@pytest.mark.long
def test_runs_that_differ_only_in_their_seed_show_no_effect():
    result = incident([], faults=[sim.NodeFailures(mtbf=600, repair=60)]).counterfactual(seed=1, **QUIET)
    assert result.changed_metrics
    assert not result.leading_metrics
    assert "every difference is chance" in result.text


@pytest.mark.long
def test_counterfactual_gives_the_overload_that_a_store_outage_causes():
    service = web(replicas=4, startup=0, load=pd.Series([2.0, 5.0, 5.0], index=[0, 300, 600]))
    run = incident([], service, autoscalers=[sim.HorizontalAutoscaler("web", 4, 12, target=50)], store=sim.Store())
    result = run.counterfactual(store=sim.Store(losses=[{"at": 280, "duration": 360, "members": 2}]), **QUIET)
    overload, _ = {one.metric: one.means for one in findings(result)}["overload_percent"]
    assert overload == pytest.approx(result.other.metrics["overload_percent"][0], abs=0.05)
    assert "wait" not in result.text


@pytest.mark.long
def test_default_pareto_plot_separates_pod_autoscalers_on_both_axes():
    service = web(replicas=4, load=pd.Series([2.0, 5.0, 2.0], index=[0, 300, 600]))
    variants = {f"target {target}": sim.HorizontalAutoscaler("web", 1, 12, target=target) for target in (45, 90)}
    result = k8slab.backtest(k8slab.Simulation(nodes(), service), variants, until=900, seeds=1, **QUIET)
    ax = result.plot.pareto(ax=Figure().subplots())
    assert "CPU demand above requests" in ax.get_xlabel()
    assert np.ptp(np.vstack([points.get_offsets() for points in ax.collections]), axis=0).all()


def planted(effect, size):
    """Return the settings of a simulation with an effect, or with a harmless form of it if `size` is 0."""
    match effect:
        case "recover":
            toleration = f"node.kubernetes.io/unreachable:NoExecute@{30 + 100 * size}"
            return {"tolerations": [toleration]}, [], {"faults": [sim.ListedFailures(events=[DOWN])]}
        case "never scheduled":
            return {}, [sim.Deployment("cache", {"memory": "20Gi" if size else "1Gi"}, replicas=2)], {}
        case "drain":
            budget = sim.DisruptionBudget(name="web", workload="web", max_unavailable=0 if size else 9)
            return {}, [], {"health": sim.Health(budgets=[budget], drains=[sim.Drain(node="a", at=100)])}
        case "rollout":
            return {}, [], {"updates": [sim.WorkloadUpdate("web", at=60, startup="1d" if size else 1)]}
        case "OOM":
            usage = sim.Usage(memory=0.7 + 0.4 * size)
            cache = sim.Deployment("cache", {"memory": "1Gi"}, limits={"memory": "1Gi"}, usage=usage)
            return {}, [cache], {"usage": "workloads"}
        case "above requests|[Tt]hrottl":
            return {"load": sim.Load(cpu=1 + 8 * size, swing=0)}, [], {}


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
@pytest.mark.parametrize("seed", range(18))
def test_random_study_leads_with_its_planted_effect(seed):
    rng = np.random.default_rng(seed)
    effect = ["recover", "never scheduled", "drain", "rollout", "OOM", "above requests|[Tt]hrottl"][seed % 6]
    size = int(rng.integers(1, 5))
    cluster = nodes("abcdef"[: rng.integers(4, 7)])
    replicas = len(cluster) + int(rng.integers(0, 3))
    shapes = k8slab.Workload.from_frame({"pod": ["task"], "cpu": "100m", "memory": "100Mi"})
    noise = sim.PodStream("tasks", shapes, sim.Poisson(every=int(rng.integers(40, 120))), sim.Exponential(mean=60))

    def settings(size):
        options, others, arguments = planted(effect, size)
        return {"workload": [web(replicas=replicas, startup=0, **options), *others, noise], **arguments}

    def simulate(size, seed):
        return k8slab.Simulation(cluster, **settings(size), seed=seed).run(900, progress=False)

    if seed < 6:
        result = simulate(size, seed)
    elif seed < 12:
        result = simulate(0, seed).counterfactual(**settings(size), **QUIET)
    else:
        result = k8slab.sweep(simulate, {"size": [0, size]}, seeds=2, **QUIET)
        assert re.search(effect, result.plot.means(ax=Figure().subplots()).get_xlabel(), re.IGNORECASE)
    assert re.search(effect, lead(result)), result.text
