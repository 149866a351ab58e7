"""A warning that affects the numbers is issued once, and reaches the table, the methods and the saved figure."""

import math
import re
import warnings
from itertools import permutations

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab.analysis.reports.cautions import MergedCautions, cautions_in, with_cautions
from k8slab.analysis.runtime.metric_text import format_metric
from k8slab.domain.metrics.study_metrics import SOURCES
from k8slab.domain.notices import Notice, collected_warnings, observed_notices, warn_of_input

QUIET = {"workers": 1, "progress": False}


def nodes():
    return k8slab.Cluster.from_frame({"node": ["n"], "count": 4, "cpu": 8, "memory": "32Gi"})


def saved_words(plot, folder, **options):
    """Return the texts of a saved figure. An SVG of matplotlib has each line in a comment."""
    svg = k8slab.save_figure(plot, folder / "figure.svg", **options).read_text(encoding="utf-8")
    return " ".join(re.findall("<!-- (.*?) -->", svg))


@pytest.mark.parametrize(
    ("by_run", "expected"),
    [
        ([["Skipped 12 pods."], ["Skipped 9 pods."], ["Skipped 1,200 pods."]], ["Skipped 9 to 1,200 pods."]),
        ([["Skipped 1 pod"], ["Skipped 2 pods"]], ["Skipped 1 pod. The numbers differ in other runs."]),
        ([["Late: job-17."], ["Late: job-3."]], ["Late: job-17. The numbers differ in other runs."]),
        ([["Skipped 2 pods."], ["Skipped 2 nodes."]], ["Skipped 2 pods.", "Skipped 2 nodes."]),
        ([["'hpa-50' is late."], ["'hpa-70' is late."]], ["'hpa-50' is late.", "'hpa-70' is late."]),
        ([["n-1 is full.", "n-2 is full."]] * 2, ["n-1 is full.", "n-2 is full."]),
    ],
)
def test_warnings_of_different_runs_merge_only_if_their_numbers_differ(by_run, expected):
    for runs in permutations(enumerate(by_run)):
        merged = MergedCautions()
        for run in runs:
            merged.add(*run)
        assert merged.texts() == expected


def test_details_of_a_dump_do_not_displace_other_warnings():
    details = [Notice("other-scheduler", f"Detail {number}.") for number in range(20)]
    note = with_cautions("", cautions_in([*details, *(Notice("warning", f"Bias {name}.") for name in "abcdef")]))
    assert (note.count("Bias"), note.count("Detail"), note.count("omitted")) == (6, 5, 1)


def test_observer_misses_the_warnings_that_an_inner_block_collects():
    outer, inner = [], []
    with collected_warnings() as messages, observed_notices(outer):
        warn_of_input("first")
        with collected_warnings(), observed_notices(inner):
            warn_of_input("second")
    assert (messages, list(map(str, outer)), list(map(str, inner))) == (["first"], ["first"], ["second"])


def with_energy(policy, seed):
    shapes = k8slab.Workload.from_frame({"pod": ["s"], "cpu": 1, "memory": "1Gi"})
    stream = k8slab.PodStream("job", shapes, k8slab.Poisson("20s"), "2m")
    energy = k8slab.Energy({"node_type": ["*"], "idle_watts": 100, "max_watts": 300})
    return k8slab.Simulation(nodes(), stream, policy=policy, reporters=[energy], seed=seed).run("10m")


@pytest.mark.long
@pytest.mark.parametrize("returns_run", [True, False])
def test_warning_that_counts_pods_appears_once_in_each_output(returns_run, tmp_path):
    def trial(policy, seed):
        run = with_energy(policy, seed)
        return run if returns_run else {"energy": run.metrics["energy"][0]}

    with pytest.warns(k8slab.InputWarning, match="assumed") as caught:
        result = k8slab.sweep(trial, {"policy": ["first-fit", "worst-fit"]}, seeds=4, metric="energy", **QUIET)
    assert len(caught) == 1
    result.save(tmp_path / "sweep")
    for text in (
        result.to_latex(),
        k8slab.load(tmp_path / "sweep").methods(),
        saved_words(result.plot(), tmp_path, width=20),
    ):
        assert len(re.findall(r"usage of \d+ to \d+ pods is assumed", text)) == text.count("assumed") == 1
    assert "See the methods for 1 warning." in saved_words(result.plot(), tmp_path)
    assert "warning" not in saved_words(result.plot(), tmp_path, notes=False).lower()
    assert ("Pods had a constant CPU usage of 60% of the requests." in result.methods()) == returns_run


@pytest.mark.long
def test_methods_of_a_run_do_not_repeat_the_sentence_of_a_warning():
    with pytest.warns(k8slab.InputWarning, match="assumed"):
        assert with_energy("first-fit", 0).methods().count("The CPU usage of") == 1


class Scaler:
    scaled_workloads = ("web",)

    def __init__(self, period):
        self.period = period

    def reconcile(self, cluster, actions):
        if usage := cluster.workload("web").cpu_usage_milli:
            actions.scale("web", math.ceil(usage / 700))


def scaled(scaler, seed=0):
    times = np.arange(0, 600, 30)
    load = k8slab.RecordedLoad(pd.Series(6 - 4 * np.cos(times / 100), index=times))
    web = k8slab.Deployment("web", {"cpu": 1}, replicas=4, load=load)
    return k8slab.Simulation(nodes(), web, autoscalers=[scaler], start_ready=True, seed=seed)


HPA = k8slab.HorizontalAutoscaler("web", 2, 30, target=70)
STUDIES = {
    "run": lambda own: scaled(own).run("9m"),
    "stepped": lambda own: scaled(own).start("9m").finish(),
    "counterfactual": lambda own: scaled(HPA).run("9m").counterfactual(autoscalers=[own], seeds=2, **QUIET),
    "backtest": lambda own: k8slab.backtest(scaled(HPA), {"HPA": HPA, "own": own}, until="9m", seeds=2, **QUIET),
    "sweep": lambda own: k8slab.sweep(
        lambda scaler, seed: scaled(scaler, seed).run("9m"), {"scaler": {"HPA": HPA, "own": own}}, seeds=2, **QUIET
    ),
}


@pytest.mark.long
@pytest.mark.parametrize("kind", STUDIES)
def test_warning_during_a_run_reaches_every_output(kind, tmp_path):
    for period, count in ("15s", 1), ("14.6s", 0):
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always", k8slab.InputWarning)
            result = STUDIES[kind](Scaler(period))
        plot = result.plot.timeline() if isinstance(result, k8slab.Run) else result.plot.means()
        texts = result.to_latex(), result.methods(), saved_words(plot, tmp_path, width=20)
        assert [len(caught), *(text.count("which favors it") for text in texts)] == [count] * 4


@pytest.mark.long
@pytest.mark.parametrize(("outages", "title"), [(3, False), (17, False), (17, True)])
def test_saved_figure_says_once_that_it_shows_a_selection(outages, title, tmp_path):
    events = [{"at": 300 * (number + 1), "duration": 20, "node": "n-0"} for number in range(outages)]
    web = k8slab.Deployment("web", {"cpu": 1}, replicas=4)
    run = k8slab.Simulation(nodes(), web, faults=[k8slab.ListedFailures(events=events)]).run("2h")
    words = saved_words(run.plot.recoveries(), tmp_path, width=5.5, height=4, title=title)
    assert words.count("The 15 worst of") == (outages > 15)
    assert 'width="396pt" height="288pt"' in (tmp_path / "figure.svg").read_text(encoding="utf-8")


@pytest.mark.parametrize(
    ("value", "unit", "text"), [(0.03, "count", "0.03"), (0.004, "percent", "0.004 %"), (1e-12, "percent", "0.0 %")]
)
def test_only_a_rounding_error_is_shown_as_zero(value, unit, text):
    assert format_metric(value, unit) == text


@pytest.mark.long
def test_run_gives_a_fraction_of_a_running_pod():
    job = k8slab.Workload.from_frame({"pod": ["x"], "cpu": 1, "memory": "1Gi", "arrival_s": 0, "duration_s": 300})
    assert "0.5 were running on average" in k8slab.Simulation(nodes(), job).run("10m").text


def test_guardrails_of_different_columns_have_different_words():
    metrics = [metric for metric in SOURCES["run"].values() if metric.guardrail]
    # A text uses pods_evicted only for a result that lacks pods_disrupted.
    metrics = [metric for metric in metrics if metric.name != "pods_evicted"]
    losses = [metric.guardrail.loss.replace("{label}", metric.label) for metric in metrics]
    assert len(set(losses)) == len(losses)


@pytest.mark.long
def test_users_column_wins_over_the_pods_of_a_sweep_of_comparisons():
    def trial(size, seed):
        return k8slab.compare(k8slab.Cluster.synthetic(10), k8slab.Workload.synthetic(size), ["best-fit"], 1, **QUIET)

    result = k8slab.sweep(trial, {"size": [4, 8]}, 2, metric="nodes_used", **QUIET)
    assert result.means("pods")["pods"].tolist() == [4, 8]
    result.frame["pods"] = 100 - result.frame["size"]
    assert result.means("pods")["pods"].tolist() == result.to_frame()["pods"].unique().tolist() == [96, 92]
    assert "unplaced" not in result.text
    result.frame["placed"] = 0
    with pytest.warns(k8slab.InputWarning, match="overwritten"):
        assert result.means("placed")["placed"].tolist() == [4, 8]
