"""Runs without a finite value are counted wherever a mean is shown, and no variant wins by failing."""

import math

import numpy as np
import pytest
from matplotlib.figure import Figure

import k8slab
from k8slab.analysis.node_autoscaling.backtest_metrics import METRICS
from k8slab.analysis.trials.contrast import Clarity
from k8slab.errors import InputWarning
from k8slab.experiments.node_autoscaling.backtest_result import Backtest
from k8slab.experiments.runtime.counterfactual import Counterfactual
from tests.support.answers import finding, findings, note_with, numbers

HOUR_NS = 3600 * 10**9


def sweep_of(measure, seeds=20):
    return k8slab.sweep(measure, {"setting": ["safe", "risky"]}, seeds=seeds, workers=1, progress=False)


def recovering(otherwise):
    """Return a function with which "risky" is twice as fast in seven runs, and gives `otherwise` in the rest."""

    def recover(setting, seed):
        if setting == "safe":
            return {"recovery_s": 100.0 + seed}
        return {"recovery_s": 50.0 + seed if seed < 7 else float(otherwise)}

    return recover


@pytest.mark.long
@pytest.mark.parametrize(("value", "kind", "lack"), [("nan", "NaN", "value"), ("inf", "infinite", "finite value")])
def test_sweep_warns_once_and_counts_the_runs_behind_a_mean(value, kind, lack):
    result = sweep_of(recovering(value), seeds=10)
    with pytest.warns(InputWarning, match=f"recovery_s is {kind} in 3 runs") as caught:
        text = result.text
    assert len(caught) == 1
    assert (finding(result).clarity, finding(result).values) == (Clarity.NOT_RANKED, [104])
    assert numbers(note_with(result, "risky", f"no {lack} ")) == [3, 10]
    assert "recovery (s)" in text
    assert result.summary()["seeds"].tolist() == [10, 7]
    assert result.differences()["verdict"].tolist() == ["not ranked"]
    assert result.table().iloc[1, 1].endswith("; 7 of 10 runs")
    assert "7 of 10 runs" in result.to_latex()
    assert f"Warning: 3 of 10 runs with setting=risky have no {lack} for recovery (s)" in result.to_latex()


@pytest.mark.long
def test_plots_count_the_runs_behind_a_mean():
    result = sweep_of(recovering("nan"))
    with pytest.warns(InputWarning):
        means = result.plot.means(ax=Figure().subplots())
    assert [label.get_text() for label in means.get_yticklabels()] == ["setting=safe", "setting=risky (7 of 20 runs)"]
    assert "7 of 20 runs" in [text.get_text() for text in result.plot.line(ax=Figure().subplots()).texts]


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:A run failed with")
def test_setting_does_not_win_by_raising_errors():
    with pytest.warns(RuntimeWarning, match="3 of 20 runs failed"):
        result = sweep_of(recovering("no number"), seeds=10)
    assert finding(result).clarity is Clarity.NOT_RANKED
    assert numbers(note_with(result, "failed"))[:2] == [3, 20]
    assert result.differences()["verdict"].tolist() == ["not ranked"]
    assert result.table().iloc[1, 1].endswith("; 7 of 10 runs")


@pytest.mark.long
def test_seed_that_all_settings_lack_favors_none():
    result = sweep_of(lambda setting, seed: {"delay": len(setting) + seed / 9 if seed else math.nan}, seeds=8)
    with pytest.warns(InputWarning, match="delay is NaN in 2 runs"):
        assert "higher with risky" in result.text
    assert result.differences()["verdict"].tolist() == ["higher"]


def recoveries(mean_s, unfinished):
    return {"recovery_mean": mean_s, "recoveries_unfinished": unfinished}


@pytest.mark.long
def test_setting_does_not_win_by_unfinished_recoveries():
    result = sweep_of(lambda setting, seed: recoveries(*((9 + seed, 0) if setting == "safe" else (seed, 1))), seeds=6)
    assert "is not ranked with risky" in result.text
    assert numbers(note_with(result, "leaves out", "unfinished", "risky")) == [6]
    assert result.differences(metric="recovery_mean")["verdict"].tolist() == ["not ranked"]


@pytest.mark.long
def test_undefined_metric_and_runs_without_failures_give_no_warning():
    def measure(setting, seed):
        nothing_failed = setting == "risky" and seed == 0
        return {**recoveries(math.nan if nothing_failed else len(setting) + seed, 0), "gpu": math.nan}

    result = sweep_of(measure, seeds=7)
    assert result.summary()["seeds"].tolist() == [7, 6, 7, 7, 0, 0]
    assert numbers(note_with(result, "without a lost replica")) == [1]
    assert "in 6 shared seeds" in result.text
    assert result.differences(metric="recovery_mean")["verdict"].tolist() == ["higher"]


@pytest.mark.long
@pytest.mark.parametrize("metric", ["cost", "pending_p95"])
def test_autoscaler_with_missing_values_is_neither_best_nor_on_the_front(metric):
    rows = [
        {"autoscaler": name, "seed": seed, **dict.fromkeys(METRICS, 0.0), "cost": value, "pending_p95": 10 * value}
        for seed in range(3)
        for name, value in {"safe": 9.0, "risky": 1.0}.items()
    ]
    rows[1][metric] = math.nan
    result = Backtest.of(rows, ("safe", "risky"), HOUR_NS, HOUR_NS)
    with pytest.warns(InputWarning, match=f"{metric} is NaN in 1 run"):
        assert result.pareto() == ["safe"]
    (found,) = (one for one in findings(result) if one.metric == metric)
    assert (found.clarity, found.values) == (Clarity.NOT_RANKED, [9 if metric == "cost" else 90])
    assert "1 of 3 runs with risky has no value for" in result.text
    assert result.table(metric).iloc[1, 1] == f"{1 if metric == 'cost' else 10}; 2 of 3 runs"


@pytest.mark.long
def test_counterfactual_counts_the_pairs_behind_a_difference():
    run = k8slab.Simulation(k8slab.Cluster.synthetic(1), []).run("1s", progress=False)
    pairs = [({"delay": (9.0 + seed, "s")}, {"delay": (1.0 if seed else np.nan, "s")}) for seed in range(8)]
    result = Counterfactual(run, run, pairs)
    with pytest.warns(InputWarning, match="delay is NaN in 1 run"):
        row = result.frame.iloc[0]
    assert row[["other", "difference", "pairs", "verdict"]].tolist() == [1, -12, 7, "not ranked"]
    assert "1 of 8 runs with the alternative has no value" in result.text
