"""The flag for a growing backlog, and the amounts that texts give."""

import heapq

import numpy as np
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.analysis.runtime.backlog_growth import backlog_levels
from tests.support.simulation.mmc_queue import SERVERS, queue

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
QUIET = {"workers": 1, "progress": False}
NODE = k8slab.Cluster.from_frame({"node": ["a"], "cpu": 4, "memory": "32Gi", "gpu": 2})


def starts_of(arrival_s, length_s, outage):
    free_s = [0.0] * SERVERS
    starts_s = []
    for at_s, run_s in zip(arrival_s, length_s, strict=True):
        start_s = max(at_s, free_s[0])
        start_s = outage[1] if outage[0] <= start_s < outage[1] else start_s
        heapq.heapreplace(free_s, start_s + run_s)
        starts_s.append(start_s)
    return np.array(starts_s)


def flags(load, *, warmup=0.0, outage=(0, 0), swing=0.0):
    """Return which of 200 M/M/4 queues of 1,000 jobs are flagged. Times are shares of the whole length."""
    found = []
    for seed in range(200):
        rng = np.random.default_rng(seed)
        arrival_s = rng.exponential(100 / (SERVERS * load), 1000).cumsum()
        end_s = arrival_s[-1]
        arrival_s += swing * end_s / (2 * np.pi) * np.sin(2 * np.pi * arrival_s / end_s)
        length_s = rng.exponential(100, 1000)
        start_s = starts_of(arrival_s, length_s, np.multiply(outage, end_s))
        waited = start_s > arrival_s
        levels = backlog_levels(arrival_s, arrival_s[waited], start_s[waited], length_s[waited], warmup * end_s)
        assert levels is None or levels[0] < levels[1]
        found.append(levels is not None)
    return np.array(found)


def test_rule_separates_overload_from_high_load_peaks_and_outages():
    assert flags(0.9).mean() <= 0.02
    assert flags(1.2).mean() >= 0.9
    assert flags(0.8, swing=0.6).mean() <= 0.02
    for outage in (0.1, 0.3), (0.45, 0.7), (0.8, 0.95):
        assert flags(0.7, outage=outage).mean() <= 0.02
    # A large cluster takes long to fill, and then its backlog rises steadily.
    arrival_s = np.arange(1000.0)
    late_s = arrival_s[401:]
    assert backlog_levels(arrival_s, late_s, late_s + (late_s - 400) / 5, np.ones(len(late_s))) == (0, 100)
    assert backlog_levels(np.zeros(100), np.zeros(100), np.arange(1.0, 101), np.ones(100)) is None


@pytest.mark.long
@pytest.mark.parametrize("warmup", [0.2, 0.6, 0.99])
def test_warmup_hides_no_growth_and_invents_little(warmup):
    assert flags(1.2, warmup=warmup)[flags(1.2)].all()
    assert flags(0.8, warmup=warmup).mean() <= 0.02


def steady_jobs(**requests):
    """Every 10 s, a job of 36 s arrives that needs the whole node. At 990 s, 28 have started and 72 wait."""
    table = {"pod": [f"p{row}" for row in range(100)], "cpu": 1, "memory": "1Gi", "duration_s": 36}
    return k8slab.Workload.from_frame(table | {"submit_s": 10 * np.arange(100)} | requests)


@pytest.mark.long
@pytest.mark.parametrize("settings", [{}, {"queue": "fcfs"}], ids=["pods", "jobs"])
@pytest.mark.parametrize(
    ("requests", "per_job", "unit"),
    [({"cpu": 4}, 0.04, "core-hours"), ({"gpu": 2}, 0.02, "GPU-hours"), ({"memory": "32Gi"}, 0.32, "GiB-hours")],
)
def test_backlog_is_the_waiting_work_in_the_scarce_resource(settings, requests, per_job, unit):
    run = k8slab.Simulation(NODE, steady_jobs(**requests), warmup=505, **settings).run("completion")
    # At 505 s, 51 jobs have arrived and 15 have started.
    assert run._backlog[:2] == pytest.approx((36 * per_job, 72 * per_job))
    assert run._backlog.unit.startswith(unit)
    assert run._backlog.words in run.text


@pytest.mark.long
def test_pods_that_never_end_count_with_their_requests():
    run = k8slab.Simulation(NODE, steady_jobs(duration_s=np.inf)).run(1000)
    assert run._backlog == (0, 96, "cores")


@pytest.mark.long
def test_replica_that_never_starts_hides_no_growth():
    stuck = sim.Deployment("stuck", {"cpu": 0.001, "gpu": 2}, replicas=2)
    run = k8slab.Simulation(NODE, [stuck, steady_jobs(cpu=3)]).run(1000)
    assert run._backlog.unit == "core-hours"


@pytest.mark.long
def test_every_queue_falls_behind_by_the_work_that_the_cluster_cannot_do(tmp_path):
    rng = np.random.default_rng(4)
    duration_s = rng.lognormal(0, 1.5, 1000)
    duration_s *= 100 / duration_s.mean()
    submit_s = rng.exponential(25 / 1.5, 1000).cumsum()
    table = {"pod": [f"p{row}" for row in range(1000)], "cpu": 1, "memory": "1Gi"}
    jobs = k8slab.Workload.from_frame(table | {"submit_s": submit_s, "duration_s": duration_s})
    result = k8slab.replay(jobs, NODE, ["fcfs", "sjf", "srtf"], **QUIET)
    excess_h = (duration_s.sum() - 4 * submit_s[-1]) / 3600
    result.save(tmp_path / "replay")
    for run in result.runs.values():
        assert run._backlog.last == pytest.approx(excess_h, rel=0.25)  # The running jobs have the rest.
        assert run._backlog.words in result.text
        assert run._backlog.words in k8slab.load(tmp_path / "replay").text


@pytest.mark.long
def test_sweep_says_whose_backlog_grew_and_gives_no_percentage(tmp_path):
    def study(load, seed):
        return queue(load, seed=seed).run("8h", progress=False)

    result = k8slab.sweep(study, {"load": [1.5, 0.5]}, seeds=6, **QUIET)
    result.save(tmp_path / "sweep")
    mean_h = np.mean([study(1.5, seed)._backlog.last for seed in result.seeds])
    for text in result.answer("pending_mean"), k8slab.load(tmp_path / "sweep").answer("pending_mean"):
        assert f"load=1.5 (from 0 to {mean_h:.0f} core-hours)" in text
        assert "keep" not in text
        assert "%" not in text.replace("95 % CI", "")
