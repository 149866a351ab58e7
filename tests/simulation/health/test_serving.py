"""A replica serves if it is ready, its node is up, and its application has started and does not hang."""

import math

import numpy as np
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.analysis import ResponseTime
from k8slab.simulation.workloads.availability import PodIntervals, outside_gaps

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
NODES = k8slab.Cluster.from_frame({"node": list("abcd"), "cpu": 8, "memory": "32Gi"})
WEB = sim.Deployment("web", {"cpu": 1}, replicas=4, startup="20s")


def simulate(faults, until, parts=WEB, probes=None, start_ready=True, **settings):
    health = sim.Health(probes={"web": probes} if probes else {})
    return k8slab.Simulation(NODES, parts, faults=faults, health=health, start_ready=start_ready, **settings).run(until)


def values(run, *names):
    return [run.metrics[name][0] for name in names]


@pytest.mark.long
def test_hung_replica_serves_nothing_without_a_probe():
    web = sim.Deployment("web", {"cpu": 1}, replicas=2, load=sim.Load(cpu=1))
    run = simulate([sim.PodHangs(mtbf="30m", shape=0, duration=None)], "50m", web)
    assert values(run, "unavailable_mean", "overload_percent", "misrouted_traffic_percent") == pytest.approx([40] * 3)
    (row,) = run.recoveries.itertuples()
    assert (row.cause, row.start_s, row.lost_replica_s) == ("hang", 1800, 2400)
    assert math.isnan(row.detected_s)


@pytest.mark.long
def test_requests_to_a_hung_replica_fail():
    web = sim.Deployment("web", {"cpu": 1}, replicas=2, load=sim.Load(cpu=1))
    reporter = ResponseTime("web", "10ms", "1s")
    run = simulate([sim.PodHangs(mtbf="30m", shape=0, duration=None)], "50m", web, reporters=[reporter])
    assert run.frames.response_time_total["failed_percent"].item() == pytest.approx(40)


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(
    ("probes", "cycle_s", "down_s", "misrouted_s"),
    [
        # A hang follows 3,600 s, and lasts 600 s. Three probes time out in 26 s on average, and a start takes 20 s.
        (None, 4200, 600, 600),
        ({"readiness": {}}, 4200, 605, 26),
        ({"liveness": {}}, 3626, 46, 46),
        ({"liveness": {}, "readiness": {}}, 3626, 46, 26),
    ],
)
def test_probes_rank_as_renewal_reward_says(probes, cycle_s, down_s, misrouted_s):
    web = sim.Deployment("web", {"cpu": 1}, replicas=1, startup="20s")
    run = simulate([sim.PodHangs(mtbf="1h", shape=5, duration="10m")], "10d", web, probes)
    expected = [100 * down_s / cycle_s, 100 * misrouted_s / cycle_s]
    assert values(run, "unavailable_mean", "misrouted_traffic_percent") == pytest.approx(expected, rel=0.05)


def test_liveness_probe_does_not_shorten_the_startup():
    run = simulate([sim.PodCrashes(mtbf="30m", shape=0)], "50m", probes={"liveness": {}}, start_ready=False)
    names = "lost_replica_seconds", "unavailable_mean", "unavailable_after_start_mean", "misrouted_traffic_percent"
    assert values(run, *names) == pytest.approx([4 * 20, 40 / 30, 20 / 30, 40 / 30])


def test_end_of_a_slowdown_does_not_hide_a_hang_from_the_probes():
    events = [{"at": 95, "duration": 10, "node": node, "effect": "slow", "amount": 20} for node in "abcd"]
    faults = [sim.PodHangs(mtbf=100, shape=0, duration=None), sim.ListedFailures(events=events)]
    assert simulate(faults, 150, probes={"liveness": {}}).frames.pods["restarts"].tolist() == [1] * 4


@pytest.mark.long
@pytest.mark.parametrize(("other_load", "percent"), [(sim.Load(cpu=9), 5), (None, 12.5)])
def test_misrouted_traffic_is_weighted_by_loads_or_else_by_replicas(other_load, percent):
    web = sim.Deployment("web", {"cpu": 1}, replicas=1, startup="20s", load=sim.Load(cpu=1))
    api = sim.Deployment("api", {"cpu": 1}, replicas=3, load=other_load)
    run = simulate([], 40, [web, api], {"liveness": {}}, start_ready=False)
    assert run.metrics["misrouted_traffic_percent"][0] == pytest.approx(percent)


@pytest.mark.long
@pytest.mark.parametrize(("kind", "store", "lost_s"), [(sim.Deployment, sim.Store(), 20), (sim.StatefulSet, None, 270)])
def test_eviction_costs_the_time_until_the_owners_replacement_has_started(kind, store, lost_s):
    partition = sim.ListedFailures(events=[{"at": "10m", "duration": "10m", "node": "a", "effect": "partition"}])
    run = simulate([partition], "1h", kind("web", {"cpu": 1}, replicas=4, startup="20s"), store=store)
    assert run.frames.detectors["lost_pod_s"].item() == pytest.approx(lost_s, abs=0.1)


@pytest.mark.parametrize(
    ("limits", "first_kill_s"), [({}, [300]), ({"memory": "1.5Gi"}, [450]), ({"memory": "4Gi"}, [])]
)
def test_oom_kills_apply_the_declared_limit(limits, first_kill_s):
    web = sim.Deployment("web", {"cpu": 1, "memory": "1Gi"}, limits=limits, usage=sim.Usage(memory=2))
    assert (simulate([sim.OomKills()], "15m", web).frames.faults["start_ns"][:1] / 1e9).tolist() == first_kill_s


def test_removing_gaps_equals_removing_their_seconds():
    rng = np.random.default_rng(0)
    for _ in range(50):
        keys, gap_keys = rng.integers(-1, 3, (2, 6))
        (start, end), (gap_start, gap_end) = np.sort(rng.integers(0, 20, (2, 2, 6)), axis=1)
        gaps = {(key, at) for key, *span in zip(gap_keys, gap_start, gap_end, strict=True) for at in range(*span)}
        left = outside_gaps(PodIntervals(np.arange(6), keys, start, end), keys, gap_keys, gap_start, gap_end)
        expected = [(row, at) for row in range(6) for at in range(start[row], end[row]) if (keys[row], at) not in gaps]
        assert sorted((row, at) for row, _, *span in zip(*left, strict=True) for at in range(*span)) == expected
