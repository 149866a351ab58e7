"""A job runs at the share of its current CPU demand that it gets."""

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.errors import InputError
from tests.support.simulation.overcommit import nodes

pytestmark = pytest.mark.long
HALF_SPEED = sim.Usage(cpu=2)


def jobs(count=1, **columns):
    frame = {"pod": [f"p{i}" for i in range(count)], "cpu": 1, "memory": "1Gi", "arrival_s": 0, "duration_s": 600}
    return k8slab.Workload.from_frame(frame | columns)


def end_s(cluster, parts, **settings):
    return k8slab.Simulation(cluster, parts, **settings).run("completion").until_ns / 1e9


@pytest.mark.parametrize(
    "settings",
    [
        {},
        {"queue": "easy"},
        {"queue": "srtf"},
        {"checkpoints": k8slab.Checkpoints("1m")},
        {"schedulers": sim.Schedulers(count=2, decision_time=0)},
    ],
)
@pytest.mark.parametrize(("fixed", "expected_s"), [(False, 1200), (True, 600)])
def test_job_at_half_its_demand_takes_twice_as_long_unless_its_duration_is_fixed(settings, fixed, expected_s):
    assert end_s(nodes(), jobs(cpu_limit=1), usage=HALF_SPEED, fixed_durations=fixed, **settings) == expected_s


def test_limit_of_a_job_holds_without_the_argument_usage():
    job = sim.Job("job", {"cpu": 1}, durations=600, limits={"cpu": 1}, usage=HALF_SPEED)
    assert end_s(nodes(), job) == 1200


def test_job_speeds_up_when_its_neighbors_end():
    """Eight jobs share four cores, until four of them have done their 100 s of work."""
    crowded = nodes().with_overcommit(cpu=2)
    assert end_s(crowded, jobs(8, duration_s=[100, 600] * 4), usage="workloads") == 200 + 500


def test_job_within_its_request_keeps_its_speed_beside_noisy_pods():
    noisy = [
        sim.Deployment("noisy", {"cpu": 3}, usage=sim.Usage(cpu=4)),
        sim.Deployment("free", {"memory": "1Mi"}, load=sim.Load(9)),
    ]
    assert end_s(nodes(), [jobs(), *noisy]) == 600


@pytest.mark.parametrize("speed", [None, sim.CpuContention()])
def test_speed_follows_the_samples_of_the_demand(speed):
    """The job wants twice its limit for 300 s, in which it does 150 s of its work."""
    usage = pd.DataFrame({"pod": "p0", "time": [0, 300, 900], "cpu": [2, 0.5, 0.5]})
    assert end_s(nodes(), jobs(cpu_limit=1), usage=usage, speed=speed) == 750


@pytest.mark.parametrize(("speed", "expected_s"), [(lambda job: 0.8, 1500), (sim.CpuContention(), 1200)])
def test_throttling_multiplies_with_any_speed_but_cpu_contention(speed, expected_s):
    assert end_s(nodes(), jobs(cpu_limit=1), usage=HALF_SPEED, speed=speed) == expected_s


@pytest.mark.parametrize("checkpoints", [None, k8slab.Checkpoints("10h")])
def test_gang_runs_at_the_speed_of_its_slowest_pod(checkpoints):
    gang = jobs(2, gang="g", cpu_limit=[1, 2])
    run = k8slab.Simulation(nodes(), gang, usage=HALF_SPEED, checkpoints=checkpoints).run("completion")
    assert run.frames.jobs["end_s"].tolist() == [1200]
    assert run.pod_usage(2000)["running_s"].tolist() == [1200, 1200]


@pytest.mark.parametrize("checkpoints", [None, k8slab.Checkpoints("10h")])
def test_lost_work_of_a_throttled_job_is_work_and_not_time(checkpoints):
    faults = [sim.ListedFailures(events=[{"at": 500, "duration": "1h", "node": "n0"}])]
    settings = {"usage": HALF_SPEED, "policy": "first-fit", "faults": faults, "checkpoints": checkpoints}
    run = k8slab.Simulation(nodes(2), jobs(cpu_limit=1), **settings).run("completion")
    assert run.frames.jobs["lost_work_s"].tolist() == [250]
    assert run.metrics["useful_work_percent"][0] == pytest.approx(100 * 1200 / (run.until_ns / 1e9))


@pytest.mark.parametrize("seed", range(6))
def test_throttled_jobs_end_at_the_same_times_whether_or_not_the_run_tracks_progress(seed):
    rng = np.random.default_rng(seed)
    table = jobs(
        24,
        cpu=rng.integers(1, 3, 24),
        memory="100Mi",
        arrival_s=np.repeat(np.sort(rng.integers(0, 900, 12)), 2),
        duration_s=rng.integers(60, 600, 24),
        gang=[f"g{row // 2}" if row % 6 < 2 else None for row in range(24)],
    )
    cluster = k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": 4, "memory": "8Gi"}).with_overcommit(cpu=2)
    outage = sim.ListedFailures(events=[{"at": "7m", "duration": "2m", "node": "a"}])
    plain = k8slab.Simulation(cluster, table, usage=sim.RandomUsage(cpu=1, memory=0.5), faults=[outage], seed=seed)
    runs = plain.run("completion"), plain.replaced(speed=lambda job: 1).run("completion")
    assert runs[0].metrics["cpu_throttled_percent"][0] > 5
    for column in "end_s", "lost_work_s":
        np.testing.assert_allclose(runs[0].frames.jobs[column], runs[1].frames.jobs[column], atol=1e-3)


def test_throttled_job_works_on_while_its_node_is_cut_off():
    usage = pd.DataFrame({"pod": "p0", "time": [0, 300, 900], "cpu": [2, 0.5, 0.5]})
    faults = [sim.ListedFailures(events=[{"at": 290, "duration": 20, "node": "n0", "effect": "partition"}])]
    assert end_s(nodes(), jobs(cpu_limit=1), usage=usage, faults=faults) == 750


def test_fixed_durations_must_be_true_or_false():
    with pytest.raises(InputError, match="fixed_durations is 'yes'"):
        k8slab.Simulation(nodes(), jobs(), fixed_durations="yes")
