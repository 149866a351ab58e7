"""Worked examples of what a variant gave up, of impossible placements, and of the direction of metrics."""

import dataclasses
import itertools

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab.analysis.frames.added_metrics import ADDED_METRICS
from k8slab.analysis.frames.run_metrics import OUTCOMES
from k8slab.domain.metrics.run_metrics import OVERFILLED
from k8slab.domain.metrics.study_metrics import direction_of
from k8slab.errors import InputWarning
from k8slab.experiments.node_autoscaling.backtest_result import Backtest
from k8slab.simulation import Deployment, Load
from tests.support import bad_designs as bad
from tests.support.answers import finding
from tests.support.bad_designs import QUIET, nodes, pods

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")


def trade_off(metrics, grid=None, metric="cost", **question):
    """Return the last line of a sweep's answer, if it is about guardrails. Each metric has a value per combination."""
    grid = grid or {"design": ["old", "new"]}
    combinations = list(itertools.product(*grid.values()))

    def trial(seed, **values):
        row = combinations.index(tuple(values[name] for name in grid))
        return {name: (np.resize(column[row], 8)[seed], "") for name, column in metrics.items()}

    result = k8slab.sweep(trial, grid, 8, metric=metric, **question, **QUIET)
    return "".join(line for line in result.text.splitlines() if line.startswith(("Trade-off", "Side effect")))


@pytest.mark.long
@pytest.mark.parametrize(
    ("metrics", "expected"),
    [
        ({"cost": [2, 1], "placed": [9, 8]}, "new leaves 1 more pod unplaced, compared with old"),
        ({"cost": [1, 2], "evictions": [5, 2]}, "old evicts 3 more running pods, compared with new"),
        (
            {"cost": [2, 1], "jobs_unfinished": [0, [1] + [0] * 7]},
            "new leaves 1 more job unfinished (in 1 of 8 seeds), compared with old",
        ),
        (
            {"cost": [2, 1], "overload_percent": [1, 91], "recoveries_unfinished": [0, 1]},
            "new adds 90 percentage points to the CPU demand above requests "
            "and leaves 1 more recovery unfinished, compared with old",
        ),
        ({"cost": [2, 1], "replica_hours": [8, 1]}, "new provides 7 fewer replica-hours, compared with old"),
        ({"cost": [2, 1], "replica_hours": [8, 1], "unserved_load_percent": [0, 0]}, ""),
        (
            {"cost": [2, 1], "availability_percent": [88, 27], "availability_after_start_percent": [95, 100]},
            "new spends 61 percentage points more of the time without a leader (with the first election), "
            "compared with old",
        ),
        ({"cost": [2, 1], "availability_percent": [88, 86], "availability_after_start_percent": [95, 95]}, ""),
        ({"cost": [2, 1], "placed": [8, 9]}, ""),
        ({"cost": [2, 1], "placed": [9, 4], "pods": [9, 4]}, ""),
        ({"cost": [2, 1], "overload_percent": [1, 1.09]}, ""),
        ({"cost": [2, 1], "jobs_unfinished": [5, [9, 2]]}, ""),
        ({"cost": [2, 1], "pods_evicted": [0, 2], "undetected_outages": [0, 0]}, ""),
    ],
)
def test_winner_is_named_with_what_it_gave_up(metrics, expected):
    assert trade_off(metrics) == (expected and f"Trade-off: {expected}.")


@pytest.mark.long
def test_grid_gives_the_condition_in_which_the_favored_value_gave_up_most():
    grid = {"design": ["old", "new"], "size": [1, 2]}
    text = trade_off({"cost": [2, 20, 1, 10], "placed": [9, 9, 8, 2]}, grid)
    assert text == "Trade-off: at size=2, new leaves 7 more pods unplaced, compared with old."


@pytest.mark.long
@pytest.mark.parametrize(("available", "is_named"), [(96, False), (60, True)])
def test_lost_time_is_named_unless_the_stated_outages_explain_it(available, is_named):
    # The outages are three times as long, which explains up to five times the 1 % without a leader.
    metrics = {"cost": [2, 1], "without_leader_max_ms": [100, 300], "availability_after_start_percent": [99, available]}
    assert ("without a leader" in trade_off(metrics, metric=["cost", "without_leader_max_ms"])) is is_named


@pytest.mark.long
@pytest.mark.parametrize(
    ("unfinished", "expected"),
    [
        ([1] + [0] * 7, ""),
        (5, "Side effect: old leaves 5 more jobs unfinished, compared with new."),
        ([500] * 3 + [0] * 5, "Side effect: old leaves 500 more jobs unfinished (in 3 of 8 seeds), compared with new."),
    ],
)
def test_baseline_that_loses_in_the_first_metric_is_named_unless_it_rarely_loses_one_item(unfinished, expected):
    metrics = {"cost": [2, 1], "pending_mean": [1, 2], "jobs_unfinished": [unfinished, 0]}
    assert trade_off(metrics, metric=["cost", "pending_mean"]) == expected


@pytest.mark.long
def test_stated_guardrail_is_left_to_its_own_sentence():
    assert trade_off({"cost": [2, 1], "overload_percent": [1, 91]}, metric=["cost", "overload_percent"]) == ""


@pytest.mark.long
def test_tie_favors_a_variant_only_if_no_metric_has_a_winner():
    metrics = {"cost": [1, 2], "energy": [5, 5], "placed": [9, 8]}
    assert (
        trade_off(metrics, metric="energy")
        == "Side effect: new leaves 1 more pod unplaced and adds 1 to the cost, compared with old."
    )
    assert trade_off(metrics, metric=["cost", "energy"]) == ""


@pytest.mark.long
def test_both_ends_are_favored_without_a_direction():
    metrics = {"mine": [1, 2], "placed": [8, 9], "evictions": [0, 3]}
    assert trade_off(metrics, metric="mine") == (
        "Side effect: new evicts 3 more running pods, compared with old; "
        "old leaves 1 more pod unplaced, compared with new."
    )
    assert (
        trade_off(metrics, metric="mine", better="lower")
        == "Trade-off: old leaves 1 more pod unplaced, compared with new."
    )


@pytest.mark.long
@pytest.mark.parametrize("name", ["score", "cost", "cache_utilization"])
def test_name_gives_no_direction_to_a_metric_of_the_user(name):
    result = k8slab.sweep(lambda x, seed: {name: x, "other": x}, {"x": [1, 2]}, 1, **QUIET)
    assert (result.trials.record(name).direction, result.trials.record(name).is_users) == (None, True)
    focused = result.focus(["other", name], better="higher")
    assert [focused.trials.record(one).direction for one in (name, "other")] == ["higher", "higher"]
    assert result.trials.record(name).direction is None


@pytest.mark.long
def test_custom_metric_that_replaces_a_built_in_one_stays_the_users_after_loading(tmp_path):
    def run(count, seed):
        return k8slab.Simulation(nodes(count), pods()).run("1s")

    k8slab.sweep(run, {"count": [1]}, 1, metrics={"pending_mean": lambda run: 1}, out=tmp_path, **QUIET)
    records = k8slab.load(tmp_path).trials.records
    assert (records["pending_mean"].direction, records["pending_p95"].direction) == (None, "lower")


def test_every_outcome_has_a_direction_unless_it_is_neutral():
    assert {name for name in OUTCOMES if not direction_of(name)} == {"recoveries_completed", "running_mean"}


def backtest_of(**metrics):
    return Backtest(pd.DataFrame({"autoscaler": ["good", "bad"], "seed": 0, **metrics}), ("good", "bad"), 1, 1)


def test_pareto_front_prefers_more_useful_work():
    assert backtest_of(cost=[1, 1], useful_work_percent=[100, 76]).pareto("useful_work_percent") == ["good"]


@pytest.mark.mostly_long
@pytest.mark.parametrize("wait", [0, 60])
def test_default_pareto_front_has_the_autoscaler_that_serves_the_load(wait):
    result = backtest_of(cost=[5, 1], pending_p95=[wait, 0], overload_percent=[1, 91])
    assert result.pareto() == ["good", "bad"]
    assert result.pareto("pending_p95") == ["bad"]


@pytest.mark.long
def test_overfilling_policy_comes_last_and_has_no_gap():
    with pytest.warns(InputWarning, match=r'with_weight\("NodeResourcesFit", 0\)'):
        result = k8slab.compare(nodes(), pods(), [bad.OVERFILLING, "best-fit"], 1, **QUIET)
    assert result.frame[["nodes_used", OVERFILLED]].to_numpy().tolist() == [[1, 1], [2, 0]]
    assert result.ranked() == ["best-fit", "bad"]
    np.testing.assert_equal(result.gaps()[["bound", "gap"]].to_numpy(), [[2, 0], [2, np.nan]])
    assert np.isnan(result.placement("bad", 0).gap())


def test_score_of_weight_zero_keeps_the_filter():
    policy = k8slab.policy("kube-default").with_weight("NodeResourcesFit", 0)
    assert k8slab.schedule(nodes(1), pods(), policy).placed == 2


@pytest.mark.parametrize(("departures", "overfilled"), [([3, 3, 3, -1], 1), ([2, 3, -1, -1], 0)])
def test_node_counts_as_overfilled_even_if_its_pods_depart(departures, overfilled):
    placement = k8slab.schedule(nodes(1), pods(), bad.OVERFILLING, departures=departures)
    assert placement.metrics.get(OVERFILLED, 0) == overfilled


def test_run_counts_the_nodes_that_its_policy_overfilled():
    with pytest.warns(InputWarning, match="NodeResourcesFit"):
        run = k8slab.Simulation(nodes(1), pods(3, duration_s=10), policy=bad.OVERFILLING).run("1m")
    assert run.metrics[OVERFILLED] == (1, "count")


@pytest.mark.long
def test_node_that_was_overfilled_at_the_start_is_not_blamed_on_the_policy():
    cluster = dataclasses.replace(bad.half_full_cluster(), bound_node=np.full(4, 3))
    policy = k8slab.policy("first-fit").without("NodeResourcesFit")
    assert OVERFILLED not in k8slab.schedule(cluster, pods(2), policy).metrics
    assert OVERFILLED not in k8slab.Simulation(cluster, pods(2), policy=policy).run("1m").metrics


@pytest.mark.long
def test_custom_metrics_keep_the_names_of_added_metrics():
    custom = dict.fromkeys(ADDED_METRICS, lambda placement: 7.5)
    result = k8slab.compare(bad.half_full_cluster(), pods(), ["best-fit", "first-fit"], 1, metrics=custom, **QUIET)
    assert (result.frame[list(custom)] == 7.5).all(axis=None)
    assert "impossible" not in result.text


@pytest.mark.long
def test_occupied_capacity_stands_beside_the_count_of_unequal_nodes():
    cluster = k8slab.Cluster.from_frame({"node": ["huge", "s"], "cpu": [184, 4], "memory": "64Gi", "count": [1, 4]})
    result = k8slab.compare(cluster, pods(8, cpu=1), ["best-fit", "first-fit"], 1, **QUIET)
    assert result.table().iloc[:, [0, 1, 4]].to_numpy().tolist() == [["first-fit", "1", "92"], ["best-fit", "2", "4"]]
    assert "first-fit occupies 88 percentage points more of the cluster's capacity" in result.text


@pytest.mark.long
def test_tenant_without_a_completed_job_leaves_the_fairness_undefined():
    cluster, jobs = bad.two_tenants()
    result = k8slab.replay(jobs, cluster, ["fcfs", bad.REJECTING], **QUIET)
    assert result.frame["jain_slowdown"].isna().tolist() == [False, True]


@pytest.mark.long
def test_replay_shows_the_wait_of_a_job_that_never_started():
    cluster, jobs = bad.one_wide_job()
    result = k8slab.replay(jobs, cluster, ["easy", bad.STARVING], until="1h", **QUIET)
    assert result.frame[["wait_max", "unstarted_wait_max"]].to_numpy().tolist() == [[670, 0], [3590, 3590]]
    assert result.table()["longest wait of jobs never started (s)"].tolist() == ["0", "3,590"]


@pytest.mark.long
def test_load_without_requests_is_named_beside_the_overload():
    def run(cpu, seed):
        web = Deployment("web", {"cpu": cpu, "memory": "1Gi"}, replicas=4, load=Load(cpu=8))
        api = Deployment("api", {"cpu": 1}, replicas=4, load=Load(cpu=2))
        return k8slab.Simulation(nodes(), [web, api], start_ready=True, seed=seed).run("1m")

    result = k8slab.sweep(run, {"cpu": [1, 0]}, 1, **QUIET)
    assert result.frame[["overload_percent", "unrequested_load_percent"]].to_numpy().tolist() == [[40, 0], [0, 80]]
    assert "cpu=0 requests no CPU for 80 percentage points more of the load" in result.text
    assert "The overload leaves out 80.0" in run(0, 0).text


@pytest.mark.long
def test_cheapest_autoscaler_is_named_with_the_replicas_that_it_removed():
    result = backtest_of(cost=[5, 1], pending_p95=0, pods_never_placed=0, running_mean=[10, 0.2])
    for shown in (result, result.focus("cost")):
        assert "bad runs 9.8 fewer pods on average, compared with good." in shown.text
    assert result.pareto() == ["good", "bad"]


def mixed_pods(cpu, count):
    return k8slab.Workload.from_frame({"pod": ["a", "b"], "cpu": cpu, "memory": "1Gi", "count": count})


@pytest.mark.long
def test_policy_that_places_only_small_pods_is_named_with_its_allocation():
    workload = mixed_pods([8, 1], [2, 6])
    result = k8slab.compare(nodes(2), workload, ["best-fit", bad.REFUSING], 1, order="given", metric="placed", **QUIET)
    assert "bad allocates 62 percentage points less" in result.text  # 6 of 16 cores, against all
    assert "CPU allocated (%)" in result.table()


@pytest.mark.long
def test_baseline_alone_keeps_the_winner_and_the_cells_of_a_comparison():
    result = k8slab.compare(
        nodes(8), mixed_pods([8, 1], [2, 6]), ["kube-default", "best-fit", bad.REFUSING], 1, **QUIET
    )
    focused = result.focus(baseline="kube-default")
    assert (finding(focused).variant, finding(focused).means) == ("best-fit", [3, 8])
    assert focused.table().to_dict() == result.table().to_dict()


@pytest.mark.long
def test_tie_in_nodes_does_not_replace_a_difference_in_allocation():
    policies = ["kube-default", "best-fit", "first-fit"]
    result = k8slab.compare(nodes(2), mixed_pods([4, 8], [2, 1]), policies, 1, order="given", **QUIET)
    assert result.frame[["placed", "nodes_used"]].to_numpy().tolist() == [[2, 2], [3, 2], [3, 2]]
    assert result.gaps()["gap"].tolist() == [0, 0, 50]


@pytest.mark.long
def test_refusing_policy_neither_lowers_the_bound_nor_reaches_it():
    policies = ["kube-default", "best-fit", bad.REFUSING]
    result = k8slab.compare(nodes(8), mixed_pods([8, 1], [2, 6]), policies, 1, **QUIET)
    np.testing.assert_equal(result.gaps()[["bound", "gap"]].to_numpy(), [[3, 0], [3, 5], [3, np.nan]])


@pytest.mark.long
def test_sweep_of_comparisons_names_their_bad_variants():
    def run(count, seed):
        policies = {"good": "best-fit", "refusing": bad.REFUSING, "overfilling": bad.OVERFILLING}
        return k8slab.compare(nodes(count), pods(), policies, [seed], **QUIET)

    text = k8slab.sweep(run, {"count": [2, 4]}, 1, **QUIET).text
    assert "left work undone; compare the metrics *.placed" in text
    assert "With overfilling, requests exceed" in text
