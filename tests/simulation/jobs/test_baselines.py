"""The queue policies of papers have the properties that their papers state."""

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import QueuePolicy
from k8slab import simulation as sim
from k8slab.application.jobs.baselines.gavel import time_shares
from tests.support.simulation.gpu_jobs import gangs, gpu_nodes, jobs_of


def on_pool(table, queue, **size):
    inputs = k8slab.datasets.load_trace(pd.DataFrame(table)).pool(**size)
    return k8slab.Simulation(*inputs, queue=queue).run("completion", progress=False).frames.jobs


def random_jobs(seed, count=40):
    random = np.random.default_rng(seed)
    submit = np.sort(random.integers(0, 600, count))
    return {
        "submit": submit - submit[0],
        "duration": random.integers(1, 90, count),
        "cpu": random.integers(1, 9, count),
    }


def reserved_starts(table, processors):
    """Give each job in turn the first seconds in which it fits beside all earlier jobs."""
    free = np.full(10_000, processors)
    starts = []
    for submit, duration, cpu in zip(table["submit"], table["duration"], table["cpu"], strict=True):
        start = next(at for at in range(submit, len(free)) if free[at : at + duration].min() >= cpu)
        free[start : start + duration] -= cpu
        starts.append(start)
    return starts


@pytest.mark.long
@pytest.mark.parametrize("seed", range(2))
def test_conservative_starts_each_job_at_its_reservation(seed):
    table = random_jobs(seed)
    assert on_pool(table, "conservative", processors=8)["start_s"].tolist() == reserved_starts(table, 8)


@pytest.mark.long
def test_conservative_protects_the_second_waiting_job_and_easy_does_not():
    table = {"submit": [0, 1, 2, 3], "duration": [100, 100, 100, 300], "cpu": [3, 3, 4, 1]}
    assert on_pool(table, "conservative", processors=4)["start_s"].tolist() == [0, 100, 200, 300]
    assert on_pool(table, "easy", processors=4)["start_s"].tolist() == [0, 100, 303, 3]


class Promises(sim.ConservativeBackfilling):
    def __call__(self, jobs, capacity):
        answer = super().__call__(jobs, capacity)
        for job in jobs:
            if reservation := self._reserved.get(job.number):
                vars(self).setdefault("promised_s", {}).setdefault(job.name, reservation.start_ns / 1e9)
        return answer


@pytest.mark.long
@pytest.mark.parametrize("seed", range(2))
def test_conservative_keeps_its_first_promise_when_jobs_end_early(seed):
    table = pd.DataFrame(random_jobs(seed))
    trace = k8slab.datasets.load_trace(table.assign(estimate=table["duration"] * 1.7 + 3))
    run = k8slab.Simulation(*trace.pool(8), queue=QueuePolicy(allocate=Promises())).run("completion")
    jobs = run.frames.jobs
    early_s = jobs["job"].map(run.allocator.promised_s) - jobs["start_s"]
    assert early_s.min() >= -1e-6
    assert early_s.max() > 100


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(("seed", "recorded_s"), [(0, 8_856_871), (3, 9_883_151), (4, 9_018_000)])
def test_conservative_has_the_total_wait_that_pyss_gives(seed, recorded_s):
    random = np.random.default_rng(seed)
    table = {
        "submit": np.sort(random.integers(0, 600_000, 40)),
        "duration": random.integers(1000, 90_000, 40),
        "cpu": random.integers(1, 9, 40),
        "estimate": random.integers(90_000, 300_000, 40),
    }
    assert on_pool(table, "conservative", processors=8)["wait_s"].sum() == recorded_s


def test_conservative_moves_reservations_when_a_node_returns():
    pods = gangs([0, 400], [5000, 100], np.array([4, 4]), np.array([4, 4]))
    outage = sim.ListedFailures(events=[{"at": 0, "duration": 1000, "node": "n1"}])
    simulation = k8slab.Simulation(gpu_nodes([4, 4]), pods, queue="conservative", faults=[outage], policy="first-fit")
    assert simulation.run("completion").frames.jobs["start_s"].tolist() == pytest.approx([0, 1000], abs=20)


def test_conservative_starts_a_job_without_run_time_when_a_node_has_room():
    pods = gangs([0, 0, 1, 1], [100, 100, 0, 10], np.array([5, 5, 6, 2]), np.array([5, 5, 6, 2]))
    jobs = jobs_of(gpu_nodes([8, 8]), pods, queue="conservative")
    assert jobs["start_s"].tolist()[:3] == [0, 0, 100]


@pytest.mark.long
def test_conservative_survives_overruns():
    table = pd.DataFrame(random_jobs(0))
    jobs = on_pool(table.assign(estimate=table["duration"] / 3), "conservative", processors=8)
    assert (jobs["status"] == "completed").all()
    assert not jobs["preemptions"].any()


@pytest.mark.long
def test_optimus_gives_pods_to_the_jobs_that_gain_most():
    # The long job saves 3000, 1000, 500 and 300 s with its second to fifth pod, and the short one 600 and 200 s.
    pods = gangs([0, 0], [6000, 1200], np.array([1, 1]), min_gpus=[1, 1], max_gpus=[8, 8])
    run = k8slab.Simulation(gpu_nodes([6]), pods, queue="optimus").run("completion")
    assert run.frames.job_segments.groupby("job")["pods"].first().tolist() == [4, 2]


SPEEDS = np.array([[40.0, 10.0], [12.0, 4.0], [100.0, 50.0]])
# Three jobs on one V100 and one K80, as the authors' policy max_min_fairness_perf divides them.
SHARES = np.array([[0.45, 0.0], [0.45, 0.09], [0.09, 0.91]])


def test_gavel_gives_the_fractions_of_the_authors_policy():
    assert time_shares(SPEEDS, np.ones(3), np.ones(2)).round(2) == pytest.approx(SHARES)


@pytest.mark.parametrize("seed", range(10))
def test_gavel_gives_each_job_at_least_the_speed_of_an_equal_split(seed):
    random = np.random.default_rng(seed)
    speeds = random.uniform(0.1, 10, (12, 3))
    gpus = random.integers(1, 5, 3).astype(float)
    shares = time_shares(speeds, np.ones(12), gpus)
    assert ((shares * speeds).sum(axis=1) >= speeds @ gpus / 12 - 1e-7).all()
    assert (shares.sum(axis=0) <= gpus + 1e-7).all()
    assert (shares.sum(axis=1) <= 1 + 1e-7).all()


@pytest.mark.parametrize("seed", range(10))
def test_gavel_uses_no_slow_type_while_the_fastest_is_idle(seed):
    random = np.random.default_rng(seed)
    speeds = random.uniform(0.1, 1, (4, 3))
    shares = time_shares(speeds, random.choice([1.0, 2.0, 4.0], 4), np.full(3, 16.0))
    assert ((shares > 1e-9) == (speeds == speeds.max(axis=1, keepdims=True))).all()


@pytest.mark.long
def test_gavel_divides_a_gpu_among_many_small_shares():
    assert time_shares(np.ones((2000, 1)), np.full(2000, 0.001), np.ones(1)) == pytest.approx(0.5)


# The mean completion times in the authors' simulator, with max_min_fairness_perf and a new allocation at each change.
@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(
    ("seed", "sizes", "gap_s", "type_gpus", "recorded_s"),
    [(0, [1], 600, 4, 24_413), (3, [1, 1, 2, 4], 2400, 8, 10_964)],
)
def test_gavel_is_close_to_the_authors_simulator(seed, sizes, gap_s, type_gpus, recorded_s):
    random = np.random.default_rng(seed)
    types = ["V100", "P100", "K80"]
    work_s = random.integers(3000, 20_000, 30)
    gpus = random.choice(sizes, 30)
    speeds = pd.DataFrame({"V100": 1.0, "P100": random.uniform(0.4, 0.9, 30), "K80": random.uniform(0.1, 0.4, 30)})
    speed = speeds.assign(job=speeds.index).melt("job", types, "label:gpu-model", "speed")
    pods = gangs(gap_s * np.arange(30), work_s, gpus, gpus)
    jobs = jobs_of(gpu_nodes([type_gpus] * 3, types), pods, queue="gavel-las", speed=speed)
    assert jobs["jct_s"].mean() == pytest.approx(recorded_s, rel=0.02)


@pytest.mark.long
def test_gavel_rounds_approach_the_fractions():
    types = ["V100", "K80"]
    speed = pd.DataFrame({"job": np.repeat(list("012"), 2), "label:gpu-model": types * 3, "speed": SPEEDS.ravel()})
    pods = gangs([0, 0, 0], [1e9] * 3, np.ones(3, dtype=int))
    with pytest.warns(k8slab.errors.InputWarning, match="before its trace"):
        run = k8slab.Simulation(gpu_nodes([1, 1], types), pods, queue="gavel-las", speed=speed).run("11h")
    stays = run.frames.pod_intervals.fillna({"end_s": 11 * 3600})
    seconds = pd.crosstab(stays["pod"], stays["node"], stays["end_s"] - stays["start_s"], aggfunc="sum").fillna(0)
    assert seconds.to_numpy() / (11 * 3600) == pytest.approx(SHARES, abs=0.02)


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("seed", range(3))
def test_themis_has_the_sharing_incentive(seed):
    """None of 12 jobs is slower than on its own twelfth of the cluster, although the long ones came first."""
    random = np.random.default_rng(seed)
    durations = [*random.integers(20_000, 40_000, 4), *random.integers(3000, 8000, 8)]
    table = {"submit": [0] * 4 + list(range(100, 900, 100)), "duration": durations, "gpus": 1}
    private_s = np.array(durations) * 12 / 4
    assert (on_pool(table, "themis", gpus=4)["jct_s"] <= private_s).all()
    assert (on_pool(table, "fcfs", gpus=4)["jct_s"] > 2 * private_s).any()


@pytest.mark.long
@pytest.mark.parametrize("queue", ["conservative", "optimus", "gavel-las", "themis"])
def test_job_that_fits_no_node_holds_back_no_other(queue):
    pods = gangs([0, 1, 2], [500] * 3, np.array([6, 4, 4]), np.array([6, 4, 4]))
    with pytest.warns(k8slab.errors.InputWarning, match="too small for 1 job"):
        jobs = k8slab.Simulation(gpu_nodes([4, 4]), pods, queue=queue).run("completion").frames.jobs
    assert jobs["status"].tolist() == ["too_large", "completed", "completed"]
