"""The ranking of queues on the samples of a trace, and the metric that a replay recommends."""

import heapq
import math
import warnings

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab.analysis.trials.statistics import resampled_p
from k8slab.datasets import load_trace
from k8slab.errors import InputError, UnknownName
from k8slab.experiments.jobs.comparison import QueueComparison
from k8slab.experiments.jobs.ranking import order_doubt
from tests.support.answers import finding, has_name, note_with, numbers

DAY = 86_400
# The samples differ a hundredfold in their waits.
WAITS = np.array([10, 20, 1000, 40, 15, 300, 25, 60.0])
NOISE = np.array([1, -1, 0.5, -0.5, 0, 1, -1, 0])


def compared(waits, own=None, doubts=(), **columns):
    """Return a result whose jobs run for 100 s, from the mean waits of the samples by queue."""
    frame = pd.concat(
        pd.DataFrame({"queue": queue, "seed": range(len(WAITS)), "wait_mean": values})
        for queue, values in waits.items()
    ).reset_index(drop=True)
    wait = frame["wait_mean"]
    times = {"total_wait_mean": wait, "jct_mean": wait + 100, "wait_p50": wait / 2, "bounded_slowdown_mean": 1}
    frame = frame.assign(**{**times, "jobs_submitted": 50, "jobs_completed": 50, "jobs_unfinished": 0, **columns})
    means = frame.drop(columns="seed").groupby("queue").mean()
    for queue, wait_s in (own or {}).items():
        means.loc[queue, ["wait_mean", "total_wait_mean", "jct_mean"]] = wait_s, wait_s, wait_s + 100
    result = QueueComparison.__new__(QueueComparison)
    result.frame, result.notices, result.warmup_ns = frame, (), 0
    result.runs = result.metrics = dict.fromkeys(waits)
    own_runs = {queue: {"metrics": means.loc[queue].to_dict(), "doubts": doubts} for queue in waits}
    result._about = {"deterministic": True, "blocks": 14, "own": own_runs}
    return result


@pytest.mark.long
def test_order_stands_although_the_size_of_the_difference_is_unknown():
    result = compared({"a": WAITS, "b": WAITS * (0.5 + 0.05 * NOISE)})
    assert result.differences(metric="jct_mean")["verdict"].tolist() == ["not distinguishable"]
    (rank,) = result.ranking().itertuples(index=False)
    ratio = pytest.approx((100 + 96.53125) / (100 + 183.75))
    assert rank == ("b", "a", "jct_mean", 8, 0, 8, ratio, ratio, "")
    assert result.ranking("b", "wait_mean").loc[0, ["queue", "lower", "higher", "doubt"]].tolist() == ["a", 0, 8, ""]
    assert numbers(finding(result).sentences[0]) == [8, 8, 197, 284]
    assert "same order" in note_with(result, "trace itself")


@pytest.mark.long
def test_answer_doubts_only_the_orders_that_are_in_doubt():
    waits = {"a": WAITS, "noisy": WAITS * (1 + 0.1 * NOISE), "same": WAITS, "slow": 2 * WAITS, "fast": WAITS / 2}
    result = compared(waits, doubts=["drift"])
    assert result.ranking().set_index("queue")["doubt"].to_dict() == {
        "fast": "",
        "same": "",
        "noisy": "spread",
        "slow": "",
    }
    assert has_name(finding(result).sentences[0], "fast")
    assert [name for name in waits if has_name(note_with(result, "in doubt"), name)] == ["noisy"]
    assert "the load may drift from block to block." in result.text


@pytest.mark.long
def test_answer_says_if_the_average_contradicts_most_samples():
    waits = np.where(WAITS == 1000, 1300, WAITS - 5)
    result = compared({"a": WAITS, "b": waits})
    assert finding(result).values[2] > 0
    assert numbers(note_with(result, "lower with b")) == [7, 8]


@pytest.mark.parametrize(
    ("own", "expected"),
    [([1, 2], None), ([2, 1], "disagreement"), ([0, 0], "disagreement"), ([math.nan] * 2, "unchecked")],
)
def test_trace_itself_must_give_the_same_order(own, expected):
    assert order_doubt(np.array([WAITS / 2, WAITS]), np.array(own), 14, drifts=False) == expected


@pytest.mark.parametrize(
    ("shift", "p_value", "steady", "drifting"),
    [(0.25, 0.04, "spread", "spread"), (0.36, 0.011, None, "spread"), (0.48, 0.003, None, None)],
)
def test_order_needs_a_small_p_value_and_a_smaller_one_with_drift(shift, p_value, steady, drifting):
    relative = shift + 0.1 * NOISE
    assert resampled_p(relative, 14) == pytest.approx(p_value, abs=0.003)
    pair = np.array([WAITS * (1 - relative), WAITS * (1 + relative)])
    assert [order_doubt(pair, pair[:, 0], 14, drifts=drifts) for drifts in (False, True)] == [steady, drifting]


@pytest.mark.parametrize(
    ("waits", "drifts", "expected"),
    [
        ([1, 9] * 10, False, None),
        ([1, 9] * 10, True, None),
        ([1, 9] * 9, False, "spread"),
        ([1.1, 9] * 10, False, "spread"),
        ([1, 8] * 9 + [1, 10], False, "spread"),
    ],
)
def test_half_the_wait_needs_no_test_if_all_of_twenty_samples_agree(waits, drifts, expected):
    pair = np.array([waits, [10] * len(waits)], dtype=float)
    assert order_doubt(pair, np.array([1, 2]), 14, drifts=drifts) == expected


def test_order_is_in_doubt_if_one_large_loss_outweighs_many_wins():
    pair = np.array([[1] * 99 + [1100], [2] * 99 + [900]], dtype=float)
    assert order_doubt(pair, np.array([2, 1]), 100, drifts=False) == "spread"


@pytest.mark.long
def test_queue_cannot_win_by_leaving_jobs_unfinished_or_values_out():
    waits = {"a": WAITS, "b": WAITS / 2}
    assert "in doubt for b (other jobs completed)" in compared(waits, jobs_unfinished=[0] * 15 + [1]).text
    assert compared(waits, jobs_unfinished=1).ranking()["doubt"].tolist() == [""]
    with pytest.warns(k8slab.errors.InputWarning, match="NaN in 1 run"):
        ranks = compared(waits, cost=[2] * 8 + [1] * 7 + [math.nan]).ranking(metric="cost")
    assert ranks[["samples", "doubt"]].to_numpy().tolist() == [[7, "omissions"]]


@pytest.mark.long
def test_completion_time_has_the_flag_of_the_wait_only_if_their_differences_are_equal():
    waits = {"a": WAITS, "b": WAITS / 2}
    for columns, expected in ({}, True), ({"jct_mean": [110] * 8 + [100] * 8}, False):
        result = compared({queue: values / 100 for queue, values in waits.items()}, doubts=["few-backlogs"], **columns)
        flags = result.differences().set_index("metric")["unreliable"]
        assert flags[["wait_mean", "jct_mean"]].tolist() == [True, expected]


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("doubts", "columns", "is_recommended"),
    [
        (["heavy-tail"], {}, True),
        (["heavy-tail", "saturation"], {}, False),
        (["heavy-tail"], {"wait_p50": 0}, False),
        (["heavy-tail"], {"wait_p50": [*WAITS, *WAITS / 2, *WAITS / 2]}, False),
        (["heavy-tail"], {"wait_p50": [*WAITS, *WAITS / 2, *WAITS * (1 + 0.1 * NOISE)]}, False),
        (["heavy-tail"], {"total_wait_mean": 5000}, False),
    ],
)
def test_median_is_recommended_only_if_it_is_reliable_and_tells_the_queues_apart(doubts, columns, is_recommended):
    caution = compared({"a": WAITS, "b": WAITS / 2, "c": WAITS / 4}, doubts=doubts, **columns).caution()
    assert caution.startswith("Unreliable intervals")
    assert ("Report the median wait" in caution) is is_recommended


def test_ranking_rejects_unknown_names_and_a_replay_without_samples():
    result = compared({"a": WAITS, "b": WAITS})
    for arguments in {"baseline": "c"}, {"metric": "jct"}:
        with pytest.raises(UnknownName):
            result.ranking(**arguments)
    result = compared({"a": WAITS, "b": WAITS})
    result._about["blocks"] = 0
    with pytest.raises(InputError, match="resample=20"):
        result.ranking()


def replayed(submit, duration, width, processors):
    trace = load_trace(pd.DataFrame({"submit": submit, "duration": duration, "processors": width}))
    with warnings.catch_warnings(action="ignore"):
        return k8slab.replay(trace, queues=["fcfs", "easy"], processors=processors, resample=10, workers=1)


@pytest.mark.long
@pytest.mark.compiled
def test_equal_differences_get_equal_flags_if_only_the_samples_wait():
    random = np.random.default_rng(7)
    width = random.choice([1, 4, 16, 32], 900, p=[0.5, 0.3, 0.15, 0.05])
    duration = random.exponential(3000, 900).round() + 1
    # The submit times are the start times of an earlier schedule, as in many logs.
    now, free, running, starts = 0.0, 32, [], []
    for arrival, size, seconds in zip(np.sort(random.integers(0, 14 * DAY, 900)), width, duration, strict=True):
        now = max(now, arrival)
        while running and (running[0][0] <= now or free < size):
            end, released = heapq.heappop(running)
            now, free = max(now, end), free + released
        free -= size
        heapq.heappush(running, (now + seconds, size))
        starts.append(now)
    result = replayed(starts, duration, width, 32)
    assert result.differences().set_index("metric")["unreliable"][["wait_mean", "jct_mean"]].tolist() == [True, True]
    assert "in doubt for easy" in result.text


@pytest.mark.long
@pytest.mark.compiled
def test_median_of_zero_is_not_recommended():
    random = np.random.default_rng(8)
    submit = np.sort(random.integers(0, 14 * DAY, 3000))
    duration = random.lognormal(7, 1, 3000).round() + 1
    result = replayed(
        submit, duration, random.choice([1, 2, 4, 8, 16, 32], 3000, p=[0.3, 0.2, 0.2, 0.15, 0.1, 0.05]), 64
    )
    assert result.summary["wait_p50"].tolist() == [0, 0]
    assert result.caution().startswith("Unreliable intervals")
    assert "median" not in result.caution()


@pytest.mark.long
@pytest.mark.compiled
def test_unanimous_order_stands_although_a_job_array_looks_like_a_drift():
    random = np.random.default_rng(0)
    submit = (np.sort(np.append(random.random(400) * 30, np.full(150, 22.5))) * DAY).round()
    jobs = pd.DataFrame({"submit": submit, "duration": random.lognormal(7, 1.1, 550).round() + 1, "processors": 1})
    with warnings.catch_warnings(action="ignore"):
        result = k8slab.replay(load_trace(jobs), queues=["fcfs", "sjf"], processors=1, resample=20, workers=1)
    assert "drift" in result.doubts("wait_p95").values()
    assert result.ranking()[["lower", "doubt"]].to_numpy().tolist() == [[20, ""]]


@pytest.mark.long
def test_samples_do_not_repeat_a_notice_of_the_trace():
    jobs = pd.DataFrame({"job": list("abcdefghijkl"), "submit": np.arange(12) * DAY / 2, "duration": 100})
    trace = load_trace(jobs.assign(processors=[9, 1, 1, 1] * 3))
    with pytest.warns(k8slab.errors.InputWarning) as caught:
        result = k8slab.replay(trace, queues=["fcfs", "easy"], processors=8, resample=4, workers=1)
    (notice,) = [notice for notice in result.notices if notice.code == "too-large"]
    assert notice.message.endswith("a, e, i.")
    assert [str(warning.message) for warning in caught if "too small" in str(warning.message)] == [notice.message]
    assert result.to_latex().count("too small") == 1


@pytest.mark.parametrize("metric", ["cpu_utilization", "nvidia.com/gpu_utilization", "useful_work_percent"])
def test_interval_of_a_share_ends_at_100_percent(metric):
    assert compared({"a": WAITS}, **{metric: 90 + 9 * NOISE}).trials.intervals(metric)["high"].tolist() == [100]
