"""The time that writing a checkpoint takes, and the share of useful work."""

import math
import pickle

import numpy as np
import pytest

import k8slab
from k8slab import Checkpoints, QueuePolicy
from k8slab import simulation as sim
from k8slab.errors import InputError
from tests.support.simulation.jobs import job, nodes, run, trace

WRITES = Checkpoints(100, cost=10)


def totals(result, name="a"):
    return result.frames.jobs.set_index("job").loc[name, ["end_s", "overhead_s", "lost_work_s"]].tolist()


def useful(result, **options):
    return result.job_metrics(**options)["useful_work_percent"][0]


def outages(*times, duration=20):
    return [sim.ListedFailures(events=[{"node": "n0", "at": at, "duration": duration} for at in times])]


@pytest.mark.parametrize("queue", ["fcfs", "srtf"])
@pytest.mark.parametrize(("work", "overhead"), [(100, 0), (101, 10), (300, 20), (350, 30)])
def test_job_pauses_after_each_interval_but_not_at_its_end(queue, work, overhead):
    result = run(nodes(4), trace(job("a", 0, work)), queue=queue, checkpoints=WRITES)
    assert totals(result) == [work + overhead, overhead, 0]
    assert useful(result) == pytest.approx(100 * work / (work + overhead))


@pytest.mark.parametrize(("at", "expected"), [(105, [445, 25, 100]), (110, [340, 20, 0]), (150, [380, 20, 40])])
def test_checkpoint_is_valid_only_once_it_is_written(at, expected):
    result = run(nodes(4), trace(job("a", 0, 300)), checkpoints=WRITES, faults=outages(at))
    assert totals(result) == expected
    assert useful(result) == pytest.approx(100 * 300 / expected[0])


def test_speed_changes_the_work_of_an_interval_and_not_the_cost():
    result = run(nodes(4), trace(job("a", 0, 150)), checkpoints=WRITES, speed=lambda job: 0.5, faults=outages(150))
    assert totals(result) == [380, 20, 20]
    assert useful(result) == pytest.approx(100 * 300 / 380)


def test_order_sees_no_progress_during_a_write():
    """At 108 s, the long job has 50 s left and not 42 s, so the job of 45 s takes its place."""
    result = run(nodes(4), trace(job("a", 0, 150, 4), job("b", 108, 45, 4)), queue="srtf", checkpoints=WRITES)
    assert totals(result, "b") == [153, 0, 0]
    assert totals(result) == [313, 18, 100]


@pytest.mark.parametrize(("work", "start"), [(195, 2), (205, 220)])
def test_backfilling_expects_the_writes(work, start):
    """The first job ends at 210 s. With its two writes, a job of 205 s would delay the reserved job."""
    jobs = trace(job("a", 0, 200, 2), job("wide", 1, 10, 4), job("small", 2, work, 2))
    result = run(nodes(4), jobs, queue="easy", checkpoints=WRITES)
    assert result.frames.jobs["start_s"].tolist() == [0, 210, start]


def by_the_second(work, interval, cost, failures, repair):
    """Return the end, the overhead and the lost work of one job."""
    now = done = saved = phase = overhead = lost = 0
    while done < work:
        if now in failures:
            lost += done - saved
            done, phase, now = saved, 0, now + repair
        done += phase < interval
        overhead += phase >= interval
        now, phase = now + 1, phase + 1
        if phase == interval + cost:
            saved, phase = done, 0
    return [now, overhead, lost]


@pytest.mark.mostly_long
@pytest.mark.parametrize("seed", range(8))
def test_totals_equal_those_of_a_simulation_by_the_second(seed):
    rng = np.random.default_rng(seed)
    interval, cost = rng.integers(1, 30, 2).tolist()
    failures = np.cumsum(rng.integers(10, 80, 4)).tolist()
    # The short jobs make the queue settle the long job's accounts in the middle of intervals and of writes.
    others = [job(f"j{at}", at, 1) for at in range(3, 200, 37)]
    queue = QueuePolicy(lambda job: job.submit_s, preemption="suspend", timer=None)
    result = run(
        nodes(4, 1),
        trace(job("a", 0, 400, 4), *others),
        queue=queue,
        checkpoints=Checkpoints(interval, cost=cost),
        speed=lambda job: 1 + 0 * job.done_s,
        faults=outages(*failures, duration=5),
    )
    assert totals(result) == by_the_second(400, interval, cost, failures, repair=5)


@pytest.mark.long
def test_useful_work_is_weighted_by_size_and_needs_no_checkpoints():
    jobs = trace(job("a", 0, 100, 3), job("b", 1, 100, 1))
    result = run(nodes(3, 1), jobs, queue="fcfs", faults=outages(30))
    assert useful(result) == pytest.approx(100 * (3 * 100 + 100) / (3 * 150 + 100))
    assert useful(result, warmup=1) == 100


@pytest.mark.parametrize(("interval", "useful_s", "held_s"), [(None, 200, 270), (20, 160, 190)])
def test_useful_work_counts_time_if_the_speed_changes(interval, useful_s, held_s):
    """The job runs for 50 s at speed 1 until its node fails, and from 70 s on at half the speed."""
    settings = {"speed": lambda job: 0.5 if job.attained_s else 1.0, "checkpoints": Checkpoints(interval)}
    result = run(nodes(1), trace(job("a", 0, 100)), queue="fcfs", faults=outages(50), **settings)
    assert useful(result) == pytest.approx(100 * useful_s / held_s)


def test_useful_work_of_a_running_job_counts_until_the_end_of_the_run():
    result = k8slab.Simulation(nodes(4), trace(job("a", 0, 300)), checkpoints=WRITES).run(215)
    assert useful(result) == pytest.approx(100 * 200 / 215)


@pytest.mark.parametrize("interval", [None, 0])
def test_cost_needs_an_interval(interval):
    with pytest.raises(InputError, match="expected an interval above 0"):
        Checkpoints(interval, cost="30s")


def test_settings_without_a_cost_are_those_of_earlier_releases():
    old = Checkpoints("5m")
    del vars(old)["cost"]
    assert pickle.loads(pickle.dumps(old)) == Checkpoints("5m")
    assert repr(old) == "Checkpoints(interval='5m', restart_cost=0, start_cost=0, on_preemption=False)"
    assert repr(WRITES).endswith("cost=10)")


@pytest.mark.long
def test_best_interval_of_a_sweep_agrees_with_young_and_daly():
    """Young (1974) gives the best interval, and Daly (2006) the expected run time under exponential failures."""
    mtbf_s, cost_s = 4 * 3600, 120
    young_s = round(math.sqrt(2 * cost_s * mtbf_s))
    intervals_s = [young_s // 4, young_s // 2, young_s, young_s * 2, young_s * 4]
    failures = sim.NodeFailures(mtbf=mtbf_s, repair=1, repair_shape=0)

    def train(interval_s, seed):
        checkpoints = Checkpoints(interval_s, cost=cost_s)
        jobs = trace(job("a", 0, 400 * mtbf_s))
        return k8slab.Simulation(nodes(1), jobs, faults=[failures], checkpoints=checkpoints, seed=seed).run(
            "completion"
        )

    result = k8slab.sweep(train, {"interval_s": intervals_s}, seeds=1, workers=1, progress=False)
    shares = result.to_frame()["useful_work_percent"].to_numpy()
    assert intervals_s[shares.argmax()] == young_s
    assert result.leading_metrics[0] == "useful_work_percent"
    expected = [100 * work_s / (mtbf_s * math.expm1((work_s + cost_s) / mtbf_s)) for work_s in intervals_s]
    assert shares == pytest.approx(expected, rel=0.03)


def test_schedulers_that_take_time_order_the_new_pods_of_a_job_with_checkpoints():
    work = sim.Job("work", {"cpu": 1}, at=10, durations=20, completions=2, parallelism=2)
    settings = {"schedulers": sim.Schedulers(1, "1s"), "checkpoints": Checkpoints(5), "queue": "sjf"}
    result = k8slab.Simulation(k8slab.Cluster.synthetic(1), work, **settings).run(60)
    assert sorted(result.frames.jobs["end_s"]) == [31, 32]
