"""The benchmark of rankings and intervals measures what `replay` says, and its limits hold."""

import warnings

import pytest
from scipy import stats

import k8slab
from benchmarks import interval_coverage as coverage
from benchmarks.interval_cases import CASES, Case
from k8slab.analysis.trials.statistics import Interval
from k8slab.errors import InputWarning

CASE = {f"{case.name} at {case.load}": case for case in CASES}
EASY = CASE["Exponential at 0.6"]


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(
    ("name", "doubt"),
    [
        ("Exponential at 0.6", None),
        ("Pareto, shape 2.2 at 0.7", "heavy-tail"),
        ("Log-normal, sigma 2 at 0.7", "heavy-tail"),
        ("Drift, wide jobs at 0.3", "drift"),
    ],
)
def test_benchmark_equals_replay(name, doubt):
    case = CASE[name]
    queues = [queue for queue in ("fcfs", "sjf", "easy") if queue in case.queues]
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always", InputWarning)
        result = k8slab.replay(case.trace(0), queues=queues, processors=case.processors, resample=4, workers=1)
    assert result.doubts("wait_mean").get("fcfs") == doubt
    assert any("Unreliable intervals" in str(item.message) for item in caught) == bool(doubt)
    expected = coverage.examine(case, 0, 4)
    for metric, (interval, flagged) in expected.estimates.items():
        found = result.trials.intervals(metric).loc[0]
        assert (found.low, found.high) == pytest.approx((interval.low, interval.high))
        assert ("fcfs" in result.doubts(metric)) == flagged
    for rank in result.ranking().itertuples():
        order = expected.orders[rank.queue, "fcfs"]
        assert (rank.ratio < 1, not rank.doubt) == (order.sign < 0, order.stands)
    jobs = case.jobs(0)
    waits_s = [coverage.QUEUES[queue].waits(jobs, case.processors).mean() for queue in queues]
    assert result.own_summary["wait_mean"].tolist() == pytest.approx(waits_s)


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(
    "case",
    [*CASES[:6], Case("Log-normal, sigma 1.8", stats.lognorm(1.8), 0.5), CASE["Drift at 0.6"]],
    ids=lambda case: f"{case.name} at {case.load}",
)
def test_rates_are_within_their_limits(case):
    traces = 60 if case is EASY else 20
    truth = coverage.Truth(case.true_waits_s(300), case.true_median_s(50))
    found = [coverage.examine(case, seed, 20) for seed in range(traces)]
    intervals, orders = coverage.interval_rates(case, truth, found), coverage.order_rates(case, truth, found)
    assert coverage.case_failures(case, intervals, orders, traces) == []
    assert intervals.loc["wait_mean", "missed"] <= 0.1
    assert orders.loc["sjf / fcfs", "stands"] >= 0.7
    assert case is not CASES[4] or intervals.loc["wait_p50", "flagged"] >= 0.9
    assert case is not EASY or intervals["flagged"].max() <= 0.15


@pytest.mark.parametrize(
    ("high", "flagged", "sign", "stands", "failure"),
    [
        (2000, False, -1, True, None),
        (1, False, -1, True, "wait_mean missed in 100%"),
        (2000, True, -1, True, "wait_mean flagged in 100%"),
        (2000, False, 1, True, "sjf / fcfs wrong in 100%"),
        (2000, False, -1, False, "100% of the clear orders are in doubt"),
    ],
)
def test_each_limit_can_fail(high, flagged, sign, stands, failure):
    truth = coverage.Truth({"fcfs": 900, "sjf": 500, "random": 900, "last first": 900}, 300)
    estimates = dict.fromkeys(coverage.METRICS, coverage.Estimate(Interval(1, 0, high), flagged))
    orders = dict.fromkeys(EASY.pairs, coverage.Order(1, False)) | {("sjf", "fcfs"): coverage.Order(sign, stands)}
    failures = coverage.report([(EASY, truth, [coverage.Findings(estimates, orders)] * 10)])
    assert failure in failures[0] if failure else failures == []
