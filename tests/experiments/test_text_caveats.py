"""The text of a result keeps its caveats, and a report gives each warning once."""

import warnings

import pytest

import k8slab
from k8slab.analysis.node_autoscaling.backtest_metrics import METRICS, OVERLOAD
from k8slab.errors import InputWarning
from k8slab.experiments.node_autoscaling.backtest_result import Backtest


def test_backtest_keeps_all_usual_caveats():
    variants = {"cheap": (1.0, 90.0, 2.0, 1.0), "fast": (2.0, 30.0, 1.0, 0.0)}
    rows = [
        dict.fromkeys(METRICS, 0.0)
        | {"autoscaler": name, "seed": seed, "cost": cost + seed, "pending_p95": wait}
        | {OVERLOAD: overload, "pods_never_placed": never}
        for seed in range(3)
        for name, (cost, wait, overload, never) in variants.items()
    ]
    result = Backtest.of(rows, tuple(variants), 10**9, 3600 * 10**9)
    for caveat in "never scheduled", "CPU demand above requests", "node cost", "needs at least 6 seeds":
        assert caveat in result.text


@pytest.mark.long
def test_sweep_names_missing_and_failed_runs():
    def measure(timeout_s, load_percent, seed):
        return {"delay": float("nan") if (timeout_s, seed) == (30, 0) else timeout_s + 1 / (load_percent + seed - 64)}

    with warnings.catch_warnings(action="ignore"):
        result = k8slab.sweep(measure, {"timeout_s": [30, 120, 300], "load_percent": [60, 95]}, seeds=5, workers=1)
        text = result.text
    for caveat in "ranked", "have no value", "runs failed":
        assert caveat in text


@pytest.mark.long
@pytest.mark.compiled
def test_resampled_replay_keeps_its_caveat():
    trace = k8slab.datasets.example_trace(500).with_load(0.4)
    with pytest.warns(InputWarning):
        result = k8slab.replay(trace, queues=["fcfs", "easy", "sjf"], resample=3, block="6h", workers=1)
    assert "in 3 of 3 samples" in result.text
    assert "Unreliable intervals" in result.text
    assert any(caveat.startswith("Unreliable intervals") for caveat in result.caveats())
    assert result.methods().count("Unreliable intervals") == result.to_latex().count("Unreliable intervals") == 1
    assert k8slab.replay(trace, queues=["fcfs", "easy"]).caveats() == []


@pytest.mark.long
def test_suite_gives_its_warning_once(undrawn):
    policies = ["best-fit", "first-fit", "worst-fit"]
    with pytest.warns(InputWarning, match="no loss can be significant") as caught:
        result = k8slab.compare(suite="gpu:four nodes", policies=policies, seeds=2, workers=1)
    warning = str(result._cautions[0])
    assert [str(item.message) for item in caught].count(warning) == 1
    for output in result.text, result._report_html(), result._repr_html_():
        assert output.count(warning) == 1


@pytest.mark.long
def test_caveats_list_only_warnings():
    cluster = k8slab.Cluster.from_frame({"node": ["a"], "cpu": 4, "memory": "8Gi"})

    def place(cpu, seed):
        return k8slab.schedule(cluster, k8slab.Workload.from_frame({"pod": ["p"], "cpu": cpu, "memory": "1Gi"}))

    assert k8slab.sweep(place, {"cpu": [0.001]}, seeds=1, workers=1).caveats() == []
    with pytest.warns(InputWarning, match="rounded up"):
        (caveat,) = k8slab.sweep(place, {"cpu": [0.0001]}, seeds=2, workers=1).caveats()
    assert "rounded up to 1m" in caveat
