"""What a text, a table and a figure lead with, and what they leave out."""

import re
import warnings

import numpy as np
import pytest
from matplotlib.figure import Figure

import k8slab
from k8slab import raft
from k8slab import simulation as sim
from k8slab.analysis import style
from k8slab.analysis.outcomes import choose_outcomes
from k8slab.analysis.plotting.figure_export import _add_note
from k8slab.analysis.reports.cautions import MergedCautions
from k8slab.analysis.trials.amounts import change
from k8slab.analysis.trials.price import algorithm_parameters
from k8slab.domain.metrics.metric import Metric
from k8slab.domain.metrics.study_metrics import SOURCES
from k8slab.experiments.seeds import default_seed_count
from tests.support.answers import finding, findings, numbers

QUIET = {"workers": 1, "progress": False}
NODES = k8slab.Cluster.from_frame({"node": ["n"], "count": [2], "cpu": 4, "memory": "64Gi"})


def swept(trial, grid, seeds=10, **question):
    return k8slab.sweep(trial, grid, seeds, **question, **QUIET)


# -- Algorithms and conditions


@pytest.mark.parametrize(
    ("grid", "algorithms"),
    [
        ({"delay": ["1ms", "5ms"], "protocol": ["Raft", "mine"]}, ["protocol"]),
        ({"loss": [0.1, 0.2], "pre_vote": [False, True]}, ["pre_vote"]),
        ({"load": ["low", "high"], "timeout": [1, 2]}, ["timeout"]),
        ({"a": [1, 2], "b": [None, 2], "policy": ["only"]}, ["a", "b"]),
        ({"load": [1, 2]}, ["load"]),
    ],
)
def test_amounts_and_loads_are_conditions_only_beside_an_algorithm(grid, algorithms):
    assert algorithm_parameters(grid) == algorithms


def delayed(delay, protocol, seed, gain=3):
    """The delay worsens three outcomes that rank above the only one that the protocol improves."""
    return {
        "leaderless": (100 * delay + seed, "s"),
        "oom_kills": (10 * delay + seed, "count"),
        "false_alarms": (10 * delay + seed, "count"),
        "cost": (10 - gain * (protocol == "mine") + seed, "money"),
    }


@pytest.mark.long
def test_only_the_algorithms_have_a_finding():
    (found,) = findings(swept(delayed, {"delay": [1, 2, 4], "protocol": ["stock", "mine"]}))
    assert (found.metric, found.variant, found.condition, found.means) == ("cost", "mine", "delay=1", [11.5, 14.5])


@pytest.mark.long
def test_equal_algorithms_leave_the_finding_to_the_condition():
    def trial(delay, protocol, seed):
        return delayed(delay, protocol, seed, gain=0)

    of_delay, of_protocol = findings(swept(trial, {"delay": [1, 4], "protocol": ["stock", "mine"]}))
    assert (of_delay.metric, of_delay.variant, of_delay.values[2]) == ("leaderless", "delay=4", 300)
    assert (of_protocol.variant, of_protocol.baseline) == ("", "stock")


@pytest.mark.long
def test_condition_without_an_order_is_compared_but_wins_nothing():
    def trial(trace, policy, seed):
        easy = trace == "easy"
        return {"cost": (10 - 5 * easy + seed, "money"), "jobs_unfinished": (5 * easy, "count")}

    result = swept(trial, {"trace": ["hard", "easy"], "policy": ["stock", "mine"]})
    assert (finding(result).variant, finding(result).baseline) == ("easy", "hard")
    assert not re.search("Trade-off|Side effect", result.text)


# -- The largest difference, and the end of a run


@pytest.mark.parametrize(
    ("never_placed", "longest_wait_s", "expected"),
    [
        (1, 90, ["pending_mean"]),
        (1, 7200, ["pending_mean", "pods_never_placed"]),
        (1, 0, ["pending_mean", "pods_never_placed"]),  # It was refused, and never waited.
        (30, 90, ["pods_never_placed", "pending_mean"]),
    ],
)
def test_one_pod_at_the_time_limit_is_no_outcome(never_placed, longest_wait_s, expected):
    means = {"pods_never_placed": [never_placed, 0], "pending_mean": [36, 8], "pending_max": [longest_wait_s] * 2}
    assert choose_outcomes(means) == expected


@pytest.mark.parametrize(("costs", "first"), [([10, 7], "pending_p95"), ([10, 1], "cost")])
def test_largest_change_of_a_main_metric_leads(costs, first):
    assert choose_outcomes({"pending_p95": [200, 100], "cost": costs})[0] == first


@pytest.mark.long
@pytest.mark.parametrize(("arrival", "has_note"), [("58m", True), ("10m", False)])
def test_pod_that_arrives_just_before_the_end_is_a_note(arrival, has_note):
    late = sim.Job("late", {"cpu": 6}, at=arrival, durations="1h")
    run = k8slab.Simulation(NODES, [sim.Deployment("web", {"cpu": 1}), late]).run("1h", progress=False)
    larger = k8slab.Cluster.from_frame({"node": ["n"], "count": [1], "cpu": 8, "memory": "128Gi"})
    text = run.counterfactual(cluster=larger, **QUIET).text
    assert ("1 more pod was still pending when the run ended." in text) is has_note
    assert ("pods never scheduled" in text) is not has_note
    assert "unscheduled" not in text


# -- The winner


def ranked(unfinished):
    costs = {"stock": 10, "best": 5, "good": 8, "fair": 9, "bad": 12, "worst": 30}

    def trial(design, seed):
        cost = costs[design] + np.random.default_rng([seed, costs[design]]).normal(0, 0.1)
        return {"cost": (cost, "money"), "jobs_unfinished": (unfinished.get(design, 0), "count")}

    return swept(trial, {"design": list(costs)}, metric="cost")


@pytest.mark.long
def test_first_sentence_has_the_winner_its_lead_and_the_interval():
    found = finding(ranked({}))
    assert (found.variant, found.is_best, found.others) == ("best", True, ["good"])
    assert found.values == pytest.approx([5, 10, -5, -5, -5], abs=0.15)


@pytest.mark.long
def test_trade_off_concerns_the_winner():
    trade_off = ranked({"best": 4}).text.splitlines()[1]
    assert (trade_off.split()[:2], numbers(trade_off)) == (["Trade-off:", "best"], [4])
    assert len(ranked({"stock": 4, "best": 4}).text.splitlines()) == 1


# -- Warnings


def test_warning_names_its_runs_unless_it_concerns_all():
    cautions = MergedCautions([["Always."], ["Always.", "2 pods left."], ["Always.", "3 pods left."], ["Always."]])
    settings = {0: ["a=0", "b=0"], 1: ["a=1", "b=0"], 2: ["a=1", "b=1"], 3: ["a=0", "b=1"]}
    assert cautions.texts(settings) == ["Always.", "2 to 3 pods left. This concerns 2 of 4 runs, all with a=1."]


@pytest.mark.long
def test_crashes_that_miss_are_told_once():
    def trial(early, seed):
        times = ["1ms", "2ms"][: 1 + seed] if early else []
        return raft.RaftLab(3, seed).run(*[raft.Crash(at, raft.LEADER) for at in times], until="1s")

    with warnings.catch_warnings(action="ignore"):
        (caveat,) = k8slab.sweep(trial, {"early": [False, True]}, 2, **QUIET).caveats()
    assert caveat.startswith("Crash at 1ms hit no member")
    assert "This concerns 2 of 4 runs, all with early=True" in caveat


@pytest.mark.parametrize(("count", "ending"), [(1, "Pod 0 is late."), (20, "See the methods for 20 warnings.")])
def test_figure_has_one_line_of_warnings(count, ending):
    figure = Figure()
    style.caveats(figure.subplots()).update({f"Pod {number} is late.": False for number in range(count)})
    _add_note(figure, 3.3, 8, has_subtitle=False)
    (line,) = figure.texts[0].get_text().splitlines()
    assert " ".join(line.split()).endswith(ending)


# -- Tables


@pytest.mark.long
def test_default_table_has_at_most_eight_columns_and_no_copy():
    def trial(x, seed):
        counts = {"jobs_unfinished": 5 * x, "failed_jobs": 5 * x, "pods_refused": 7 * x}
        own = {f"m{number}": (number + x + seed, "") for number in range(1, 9)}
        return own | {name: (count, "count") for name, count in counts.items()}

    result = k8slab.sweep(trial, {"x": [0, 1]}, 6, **QUIET)
    table = result.table()
    assert table.shape[1] == 8
    assert list(table)[:4] == ["x", "m1", "m1: difference", "m1: verdict"]
    assert ("jobs unfinished" in table) != ("failed jobs" in table)
    rows = re.findall(r"<tbody>\s*<tr>(.*?)</tr>", result._repr_html_(), re.DOTALL)
    assert max(row.count("<td") for row in rows) <= 8
    assert result.table(result.metrics).shape[1] == result.to_frame().shape[1] - 2 == 12


# -- Seeds


@pytest.mark.parametrize(("variants", "seeds"), [(1, 10), (26, 10), (27, 11)])
def test_default_seeds_allow_for_the_number_of_variants(variants, seeds):
    assert default_seed_count(variants) == seeds


@pytest.mark.long
@pytest.mark.parametrize(("is_random", "seeds"), [(True, 10), (False, 3)])
def test_random_backtest_has_enough_seeds_for_a_verdict(is_random, seeds):
    web = sim.Deployment("web", {"cpu": 1}, replicas=2, load=sim.Load(cpu=2))
    job = sim.Job("job", {"cpu": 1}, durations=sim.Exponential(mean="1m") if is_random else "1m")
    variants = {f"target {target}": sim.HorizontalAutoscaler("web", 2, 6, target=target) for target in (40, 90)}
    result = k8slab.backtest(k8slab.Simulation(NODES, [web, job]), variants, until="3m", **QUIET)
    assert result.frame["seed"].unique().tolist() == list(range(seeds))
    assert result.differences(metric="cpu_requested_percent")["verdict"].tolist() == ["lower"]


@pytest.mark.long
@pytest.mark.parametrize(("is_random", "options", "seeds"), [(True, {}, 10), (True, {"seed": 4}, 1), (False, {}, 1)])
def test_random_replay_has_enough_seeds_for_a_verdict_unless_its_seed_is_given(is_random, options, seeds):
    jobs = k8slab.Workload.from_frame({"pod": ["a", "b"], "cpu": 4, "memory": "1Gi", "duration_s": 60, "submit_s": 0})
    faults = [sim.NodeFailures(mtbf="1h", repair="1m")] * is_random
    result = k8slab.replay(jobs, NODES, ["fcfs", "sjf"], faults=faults, **options, **QUIET)
    assert result.frame["seed"].nunique() == seeds


# -- Wording


@pytest.mark.parametrize(
    ("value", "text"),
    [(2.9, "+190 %"), (3, "3-fold"), (421, "421-fold"), (0.1, "-90 %"), (0.01, "100-fold"), (0, "-100 %")],
)
def test_large_change_is_a_factor(value, text):
    assert change(Metric("wait", "wait", "s"), value - 1, 1) == text


def test_metric_has_one_name_in_texts_and_tables():
    for metrics in SOURCES.values():
        for metric in metrics.values():
            name = metric.label.partition(" (")[0]
            assert metric.heading.startswith(name)
            if metric.name not in ("ended_ns", "replica_hours_ratio", "bound_replica_hours"):
                assert metric.subject.endswith(name.removeprefix("mean "))
    assert SOURCES["run"]["jain_slowdown"].subject == "Jain's index of tenant slowdowns"


@pytest.mark.long
@pytest.mark.parametrize("setting", ["target", "utilization"])
def test_counterfactual_names_a_setting_once_as_it_was_written(setting):
    def scaler(percent):
        given = {"target": percent} if setting == "target" else {"metrics": [sim.Metric(utilization=percent)]}
        return [sim.HorizontalAutoscaler("web", 1, 8, **given)]

    web = sim.Deployment("web", {"cpu": 1}, replicas=2, load=sim.Load(cpu=2))
    run = k8slab.Simulation(NODES, web, autoscalers=scaler(40)).run("5m", progress=False)
    result = run.counterfactual(autoscalers=scaler(80), **QUIET)
    assert len(result.changes) == 1
    assert (finding(result).baseline, finding(result).variant) == (f"{setting}=40", f"{setting}=80")
