"""The intervals that one trace cannot support, and how a resampled replay reports them."""

import math
import warnings

import numpy as np
import pandas as pd
import pytest
from scipy import stats

import k8slab
from k8slab.analysis.trials.statistics import Interval
from k8slab.datasets import load_trace
from k8slab.datasets.traces.resampling import Blocks
from k8slab.errors import InputWarning, Interrupted
from k8slab.experiments.jobs.doubts import Doubt, OwnRun, doubt_about, wait_doubts
from k8slab.experiments.jobs.drift import load_drifts
from k8slab.experiments.jobs.samples import caution_text, own_run
from tests.support.paths import ROOT

HOUR, DAY = 3600, 86_400


def doubts(waits, submit=None, durations=None, block=1000):
    """By default, each job has a backlog of its own, and all run equally long."""
    submit = np.arange(len(waits)) * 10_000 if submit is None else submit
    durations = np.ones(len(waits)) if durations is None else durations
    return wait_doubts(*(np.array(values, dtype=float) for values in (submit, waits, durations)), block)


def test_three_backlogs_may_carry_three_quarters_of_the_wait():
    assert doubts([10] * 4) == []
    assert doubts([10] * 3 + [11]) == [Doubt.FEW_BACKLOGS]


def test_backlog_lasts_until_its_longest_wait_ends():
    # The job at 4 s joins the backlog of those at 0 s and 1 s, which then lasts 5 s and has 6 s of the 15 s of waiting.
    waits = [1, 4, 1] + [1] * 9
    later = list(range(100, 1000, 100))
    assert Doubt.LONG_BACKLOGS in doubts(waits, [4, 0, 1, *later], block=4.5)
    assert Doubt.LONG_BACKLOGS not in doubts(waits, [4.5, 0, 1, *later], block=4.5)


def test_a_third_of_the_wait_may_be_in_backlogs_that_outlast_a_block():
    assert doubts([1001] + [1] * 2003) == []
    assert doubts([1001] + [1] * 2001) == [Doubt.LONG_BACKLOGS]
    assert doubts([1000] + [1] * 1800) == []


def test_queue_is_saturated_if_most_jobs_wait_in_backlogs_that_outlast_a_block():
    assert Doubt.SATURATION in doubts([1001, 1, 0], [0, 1, 5000])
    assert Doubt.SATURATION not in doubts([1000, 1, 0], [0, 1, 5000])
    assert Doubt.SATURATION not in doubts([1001, 1, 0, 0], [0, 1, 5000, 6000])


# Of 1,200 exponential run times, the five longest have 8.7 % of the squares, so the limit is 13.0 %. Of 10,000, they
# have 1.8 %, so the limit is the least one, 5 %.
@pytest.mark.parametrize(("count", "limit"), [(1200, 0.1304), (10_000, 0.05)])
def test_tail_is_heavy_if_five_jobs_have_too_much_of_the_squared_run_times(count, limit):
    for share, expected in (limit - 0.002, []), (limit + 0.002, [Doubt.HEAVY_TAIL]):
        longest = math.sqrt(share / (1 - share) * (count - 5) / 5)
        durations = [longest] * 5 + [1] * (count - 5) + [math.inf]
        assert doubts([1] * (count + 1), durations=durations) == expected
        assert doubts([0] * (count + 1), durations=durations) == []


@pytest.mark.parametrize(
    ("run_times", "expected"),
    [(stats.pareto(2.2), [Doubt.HEAVY_TAIL]), (stats.weibull_min(0.7), []), (stats.lognorm(1), [])],
)
def test_tail_is_heavy_only_if_it_decays_slowly(run_times, expected):
    durations = run_times.ppf((np.arange(1200) + 0.5) / 1200)
    assert doubts([1] * 1200, durations=durations) == expected


def test_outliers_are_a_heavy_tail_whatever_the_other_run_times():
    usual = stats.expon.ppf((np.arange(1200) + 0.5) / 1200)
    assert doubts([1] * 1201, durations=[*usual, 30]) == []
    assert doubts([1] * 1201, durations=[*usual, 40]) == [Doubt.HEAVY_TAIL]


def hourly_trace(jobs_per_hour, duration_s=60):
    """Return 14 days of evenly spaced jobs. Both arguments have one value, or one for each hour."""
    counts = np.broadcast_to(jobs_per_hour, 14 * 24).astype(int)
    submit = np.concatenate([(hour + np.arange(count) / count) * HOUR for hour, count in enumerate(counts)])
    durations = np.repeat(np.broadcast_to(duration_s, 14 * 24), counts)
    return load_trace(pd.DataFrame({"submit": submit, "duration": durations, "cpu": 1}))


@pytest.mark.parametrize(
    ("jobs_per_hour", "duration_s", "expected"),
    [
        pytest.param(3, 60, False, id="steady"),
        pytest.param(np.linspace(2, 5, 336), 60, True, id="more jobs"),
        pytest.param(3, np.linspace(60, 120, 336), True, id="longer jobs"),
        pytest.param(np.tile([1] * 12 + [5] * 12, 14), np.tile([10] * 12 + [99] * 12, 14), False, id="daily cycle"),
        pytest.param(np.repeat([1, 5, 5, 1, 5, 1, 1] * 2, 24), 60, False, id="uneven days"),
        pytest.param(3 + (np.arange(336) % 12 == 0) * (np.arange(336) > 168), 60, False, id="less than chance"),
    ],
)
def test_load_drifts_if_its_level_carries_over_to_the_next_block(jobs_per_hour, duration_s, expected):
    assert load_drifts(Blocks.of(hourly_trace(jobs_per_hour, duration_s), DAY * 10**9)) is expected


@pytest.mark.parametrize("metric", ["jct_mean", "wait_mean", "wait_p50"])
def test_drift_is_a_doubt_even_if_jobs_hardly_wait(metric):
    own = OwnRun({"jct_mean": 100, "total_wait_mean": 0}, [Doubt.DRIFT])
    assert doubt_about(metric, Interval(100, 90, 110), own) is Doubt.DRIFT


def test_median_is_in_doubt_if_five_jobs_have_an_eighth_of_the_run_time():
    for longest, expected in (28, None), (29, Doubt.DOMINANT_JOBS):
        found = doubts([1] * 1005, durations=[longest] * 5 + [1] * 1000)
        assert doubt_about("wait_p50", Interval(1, 0, 2), OwnRun({}, found)) is expected


def test_own_run_leaves_out_the_warmup_and_the_jobs_that_never_started():
    jobs = pd.DataFrame({"submit_s": np.arange(8) * 1000.0, "total_wait_s": [99, *[1] * 6, 99], "duration_s": 1})
    jobs["start_s"] = [*jobs["submit_s"][:-1], math.nan]
    assert own_run({"wait_mean": (1, "s")}, jobs, 10**9, DAY) == OwnRun({"wait_mean": 1}, [])
    assert own_run({}, jobs, 0, DAY).doubts == [Doubt.FEW_BACKLOGS]


@pytest.mark.parametrize(
    ("metric", "own", "expected"),
    [
        ("makespan", 9, Doubt.DISAGREEMENT),
        ("makespan", 10, None),
        ("makespan", math.nan, None),
        ("overhead_mean", 49, Doubt.DISAGREEMENT),
        ("overhead_mean", 50, None),
        ("overhead_mean", 200, None),
        ("overhead_mean", 201, Doubt.DISAGREEMENT),
        ("wait_max", 100, Doubt.MAXIMUM),
        ("wait_p95", 100, Doubt.HEAVY_TAIL),
        ("bounded_slowdown_mean", 100, Doubt.HEAVY_TAIL),
        ("wait_p50", 100, None),
    ],
)
def test_doubt_depends_on_the_metric_and_the_own_result(metric, own, expected):
    assert doubt_about(metric, Interval(100, 10, 300), OwnRun({metric: own}, [Doubt.HEAVY_TAIL])) is expected


def test_rounding_is_no_disagreement_and_saturation_affects_medians():
    own = OwnRun({"makespan": 0.1 + 0.2}, [Doubt.LONG_BACKLOGS, Doubt.SATURATION])
    assert doubt_about("makespan", Interval(0.3, 0.3, 0.3), own) is None
    assert doubt_about("wait_p50", Interval(1, 0, 2), own) is Doubt.SATURATION


def test_completion_times_are_in_doubt_only_if_waiting_is_a_twentieth_of_them():
    for wait, expected in (4.9, None), (5, Doubt.FEW_BACKLOGS):
        own = OwnRun({"jct_mean": 100, "total_wait_mean": wait}, [Doubt.FEW_BACKLOGS])
        assert doubt_about("jct_mean", Interval(100, 90, 110), own) is expected


@pytest.fixture(scope="module")
def night_jobs():
    """The night job and the morning jobs never meet in the trace, but they do in its samples."""
    rows = []
    for day in range(0, 10, 2):
        rows += [(day * DAY + minute * 60, 300, 1) for minute in (0, 30, 60)]
        rows += [(day * DAY + 20 * HOUR, 9 * HOUR, 8), ((day + 1) * DAY + 23 * HOUR, 300, 1)]
    trace = load_trace(pd.DataFrame(rows, columns=["submit", "duration", "cpu"]))
    with pytest.warns(InputWarning, match="disagree with the trace's own result"):
        return k8slab.replay(trace, queues=["fcfs", "sjf"], processors=8, resample=4, workers=1)


@pytest.mark.long
def test_samples_that_disagree_with_the_trace_are_reported_everywhere(night_jobs):
    assert night_jobs.own_summary["wait_mean"].tolist() == [0, 0]
    assert night_jobs.summary["wait_mean"].min() > 600
    assert night_jobs.doubts("wait_mean") == dict.fromkeys(["fcfs", "sjf"], Doubt.DISAGREEMENT)
    assert "On the trace itself" in night_jobs.answer()
    assert "Unreliable intervals: for the mean first-start wait" in night_jobs.text
    table = night_jobs.table(["wait_mean", "jobs_too_large"])
    assert [cell.endswith(") (*)") for cell in table.iloc[0, 1:3]] == [True, False]
    assert table.columns[3].endswith("trace itself")
    assert float(table.iloc[0, 3]) == 0
    assert table["note"][1].startswith(
        "(*) Unreliable intervals: for the mean first-start wait under sjf, the samples disagree"
    )
    assert "note" not in night_jobs.table("jobs_too_large")
    latex = night_jobs.to_latex(metrics="wait_mean")
    assert "trace itself" in latex.replace(r" \\ ", " ")
    assert r") \dag{} & 0 \\" in latex
    assert r"\dag{} Unreliable intervals" in latex
    assert "median" not in latex
    unreliable = night_jobs.differences().set_index("metric")["unreliable"]
    assert unreliable[["wait_mean", "jobs_too_large"]].tolist() == [True, False]


@pytest.mark.long
def test_doubts_are_saved_and_shown_in_the_report(night_jobs, tmp_path, undrawn):
    night_jobs.save(tmp_path)
    loaded = k8slab.load(tmp_path)
    assert loaded.text == loaded.answer() == night_jobs.answer()
    assert loaded.to_latex() == night_jobs.to_latex()
    assert loaded.own_summary.equals(night_jobs.own_summary)
    report = (tmp_path / "report.html").read_text()
    assert "mean JCT (s), trace itself" in report
    assert "(unreliable interval)" in report
    assert "lower in samples" in report
    assert loaded.ranking().equals(night_jobs.ranking())
    assert report.count("Unreliable intervals") == 3  # in the text, beside the table of intervals, and in the methods
    assert [label.get_text() for label in night_jobs.plot.means("wait_mean").get_yticklabels()] == ["fcfs †", "sjf †"]


def test_caution_gives_each_metric_queue_and_reason_once():
    found = {"a": {"x": Doubt.HEAVY_TAIL, "y": Doubt.MAXIMUM}, "b": {"x": Doubt.HEAVY_TAIL}, "c": {}}
    assert caution_text(found) == (
        "Unreliable intervals: for some of a and b under x and y, a few very long jobs dominate the run times, or a "
        "maximum depends on one job."
    )
    assert caution_text({"c": {}}) == ""


@pytest.mark.long
def test_interrupted_run_of_the_trace_itself_keeps_the_samples_as_unchecked(monkeypatch):
    def interrupt(*_, **__):
        raise KeyboardInterrupt

    monkeypatch.setattr("k8slab.experiments.jobs.samples.own_run", interrupt)
    trace = load_trace(pd.DataFrame({"submit": np.arange(21) * 6 * HOUR, "duration": 60, "cpu": 1}).iloc[:-1])
    with warnings.catch_warnings(action="ignore"), pytest.raises(Interrupted, match="of the trace itself") as caught:
        k8slab.replay(trace, queues="fcfs", processors=1, resample=2, block="12h", workers=1)
    assert len(caught.value.partial.frame) == 2
    assert "were not checked" in caught.value.partial.answer()


@pytest.mark.long
def test_result_of_an_earlier_release_says_that_its_intervals_are_unchecked():
    result = k8slab.load(ROOT / "tests/compat/v0_3/stored/replay")
    assert result.own_summary is None
    assert result.ranking()["own_ratio"].isna().all()
    for text in result.answer(), result.to_latex(), result.table()["note"][0]:
        assert "were not checked against a run of the trace itself" in text
