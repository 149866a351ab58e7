"""Windows, loads and samples of a trace, and the intervals that a replay gets from samples."""

import heapq
import math

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab.analysis.trials import statistics
from k8slab.datasets import load_trace
from k8slab.datasets.traces.resampling import Blocks
from k8slab.errors import InputError, InputWarning
from tests.support.answers import note_with, numbers

DAY = 86_400


def daily(days=6, **columns):
    """Two jobs a day, and a last one that completes the last day."""
    submit = [day * DAY + hour * 3600 for day in range(days) for hour in (0, 9)] + [days * DAY - 60]
    return pd.DataFrame(
        {"job": [f"j{n}" for n in range(len(submit))], "submit": submit, "duration": 600, "cpu": 1} | columns
    )


@pytest.mark.long
def test_window_starts_at_its_warmup_which_replay_leaves_out():
    window = load_trace(daily()).window("2d", "4d", warmup="1d")
    assert window.jobs["job"].tolist() == [f"j{n}" for n in range(2, 8)]
    assert window.jobs["submit_s"].tolist()[:3] == [0, 9 * 3600, DAY]
    for factor in (1, 2):
        result = k8slab.replay(window, processors=1, queues="fcfs", load_factor=factor)
        assert result.summary["jobs_submitted"].tolist() == [4]
    for arguments, message in (("1h", "2d", "2h"), "before the trace"), (("10h", "11h"), "no job was submitted"):
        with pytest.raises(InputError, match=message):
            load_trace(daily()).window(*arguments)


def test_load_is_work_over_capacity_and_the_blocks_keep_the_original_days():
    trace = load_trace(daily())
    assert trace.offered_load(2) == pytest.approx(13 * 600 / (2 * (6 * DAY - 60)))
    scaled = trace.with_load(0.5, 2)
    assert scaled.offered_load(2) == pytest.approx(0.5)
    assert scaled.resample(3).jobs["job"].tolist() == trace.resample(3).jobs["job"].tolist()
    with pytest.raises(InputError, match="request no gpus"):
        trace.with_load(0.5, gpus=8)


@pytest.mark.long
def test_sample_is_seeded_and_keeps_the_time_of_day():
    trace = load_trace(daily())
    first, again, other = (trace.resample(seed).jobs for seed in (1, 1, 2))
    assert first.equals(again)
    assert not first.equals(other)
    assert first["job"].is_unique
    original_s = first["job"].str.partition(".")[0].map(trace.jobs.set_index("job")["submit_s"])
    assert ((first["submit_s"] - original_s) % DAY == 0).all()


@pytest.mark.long
def test_sessions_and_workflows_stay_together_across_midnight():
    extra = pd.DataFrame(
        {
            "job": ["late", "early", "parent", "child"],
            "submit": [2 * DAY - 600, 2 * DAY + 600, 3 * DAY - 9000, 3 * DAY + 9000],
            "tenant": ["ana", "ana", "bo", "cy"],
            "depends_on": [None, None, None, "parent"],
        }
    )
    trace = load_trace(pd.concat([daily(), extra.assign(duration=60, cpu=1)], ignore_index=True))
    copies = 0
    for seed in range(12):
        sample = trace.resample(seed)
        jobs = sample.jobs.set_index("job")
        for first, second, gap_s in ("late", "early", 1200), ("parent", "child", 18_000):
            starts, ends = (jobs["submit_s"].filter(like=name).to_numpy() for name in (first, second))
            assert (ends - starts).tolist() == [gap_s] * len(starts)
        children = jobs.filter(like="child", axis="index")
        assert children["depends_on"].tolist() == [name.replace("child", "parent") for name in children.index]
        copies = max(copies, len(children))
        sample.pool(2)  # warns of a missing parent
    assert copies > 1


@pytest.mark.long
def test_sample_of_listed_pods_has_separate_gangs_at_the_new_times():
    jobs = daily()
    pods = jobs.loc[jobs.index.repeat(2)].rename(columns={"job": "gang"}).reset_index(drop=True)
    trace = load_trace(pods.assign(pod=[f"p{n}" for n in pods.index], memory="1Gi"), format="workload")
    sample = trace.resample(1)
    cluster = k8slab.Cluster.from_frame({"node": ["n"], "cpu": 8, "memory": "8Gi"})
    found = k8slab.replay(sample, cluster, "fcfs").jobs
    assert found[["job", "submit_s"]].to_numpy().tolist() == sample.jobs[["job", "submit_s"]].to_numpy().tolist()
    assert (found["pods"] == 2).all()


@pytest.mark.long
def test_doubtful_blocks_are_reported():
    with pytest.raises(InputError, match="3 blocks of 1d; resampling needs at least 5"):
        load_trace(daily(3)).resample()
    with pytest.warns(InputWarning, match="leaves out 1 job of the last, incomplete block"):
        load_trace(daily().iloc[:-2]).resample()
    with pytest.warns(InputWarning, match="do not keep the daily cycle"):
        load_trace(daily()).resample(block="12h")
    with pytest.warns(InputWarning, match="consecutive blocks of 1d have similar loads"):
        load_trace(daily(20, duration=[60] * 20 + [6000] * 21)).resample()


@pytest.mark.long
def test_replay_reports_a_queue_that_grows_across_blocks():
    trace = load_trace(daily(duration=DAY))
    with (
        pytest.warns(InputWarning, match="Unreliable intervals"),
        pytest.warns(InputWarning, match="Under fcfs, jobs wait 3d.* and a block lasts 1d"),
    ):
        result = k8slab.replay(trace, processors=1, queues="fcfs", resample=2, workers=1)
    assert "a trace of this length" in result.notices[-1].message


@pytest.mark.long
def test_speed_table_finds_the_copies_of_its_jobs():
    jobs = daily()
    speed = pd.DataFrame({"job": jobs["job"], "speed": np.linspace(1, 2, len(jobs))})
    found = k8slab.replay(load_trace(jobs), processors=2, queues="fcfs", speed=speed, resample=2, workers=1).jobs
    speeds = found["job"].str.partition(".")[0].map(speed.set_index("job")["speed"])
    assert found["jct_s"].tolist() == pytest.approx((600 / speeds).tolist())


SERVERS, LOAD, SERVICE_S = 2, 0.6, 600.0
# Erlang's formula for two servers.
TRUE_WAIT_S = SERVICE_S * LOAD**2 / (1 - LOAD**2)


def markov_trace(seed, days):
    random = np.random.default_rng(seed)
    count = random.poisson(days * DAY * LOAD * SERVERS / SERVICE_S)
    submit = np.sort(random.uniform(0, days * DAY, count))
    return load_trace(pd.DataFrame({"submit": submit, "duration": random.exponential(SERVICE_S, count), "cpu": 1}))


def mean_wait_s(trace):
    free_s = [0.0] * SERVERS
    total_s = 0.0
    for submit_s, duration_s in zip(trace.jobs["submit_s"].tolist(), trace.jobs["duration_s"].tolist(), strict=True):
        start_s = max(submit_s, free_s[0])
        heapq.heapreplace(free_s, start_s + duration_s)
        total_s += start_s - submit_s
    return total_s / len(trace)


def coverage(traces, samples=10, days=14):
    """Return how often the interval holds the true mean wait of M/M/2, and how often one for independent runs does."""
    held = np.zeros(2)
    for seed in range(traces):
        blocks = Blocks.of(markov_trace(seed, days), DAY * 10**9)
        waits = np.array([mean_wait_s(blocks.sample(seed * samples + number)) for number in range(samples)])
        intervals = statistics.skewed_mean(waits, blocks.count), statistics.bootstrap_mean(waits)
        held += [interval.holds(TRUE_WAIT_S) for interval in intervals]
    return held / traces


@pytest.mark.long
def test_intervals_cover_the_mean_wait_of_an_mmc_queue():
    resampled, as_if_independent = coverage(60, samples=8)
    assert resampled >= 0.88
    assert as_if_independent < 0.7


@pytest.mark.long
@pytest.mark.compiled
def test_replay_pairs_the_queues_on_each_sample_and_keeps_the_intervals_when_saved(tmp_path, undrawn):
    trace = markov_trace(0, 8)
    result = k8slab.replay(trace, queues=["fcfs", "sjf"], processors=SERVERS, resample=6, workers=1)
    waits = [mean_wait_s(trace.resample(seed)) for seed in range(6)]
    assert result.frame.query("queue == 'fcfs'")["wait_mean"].tolist() == pytest.approx(waits)
    expected = statistics.skewed_mean(np.array(waits), 8)
    assert result.trials.intervals("wait_mean").loc[0, "high"] == pytest.approx(expected.high)
    assert result.differences(metric="jobs_submitted")["verdict"].tolist() == ["equal"]
    assert result.differences(metric="wait_mean")["verdict"].tolist() == ["lower"]
    assert numbers(note_with(result, "lower with sjf")) == [6, 6]
    assert "8 blocks of 1d" in result.methods()
    result.save(tmp_path / "replay")
    loaded = k8slab.load(tmp_path / "replay")
    assert loaded.differences().equals(result.differences())
    assert loaded.methods() == result.methods()


def test_p_value_agrees_with_the_interval():
    differences = np.array([1.0, 2.0, 4.0, 3.0, 2.5])
    p = statistics.resampled_p(differences, 10)
    assert math.isclose(statistics.resampled_mean(differences, 10, confidence=1 - p).low, 0, abs_tol=1e-9)


@pytest.mark.long
def test_replay_whose_seeds_cannot_differ_names_the_option():
    trace = load_trace(daily())
    assert "--resample" in k8slab.replay(trace, processors=1, seeds=2, workers=1).answer()
    assert "--resample" not in k8slab.replay(trace, processors=1).answer()
    for arguments, message in ({"block": "1d"}, "add resample"), ({"resample": 5, "seeds": 3}, "its own seed"):
        with pytest.raises(InputError, match=message):
            k8slab.replay(trace, processors=1, **arguments)
