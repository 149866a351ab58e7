"""The kernel of call graphs, against a simple implementation and against queueing theory."""

import math
import random
from copy import deepcopy

import numpy as np
import pytest

from k8slab.simulation import CallGraph
from k8slab.simulation.call_graph.engine import COUNTERS, PodStates, RequestEngine
from k8slab.simulation.call_graph.topology import BALANCERS, topology_of
from tests.reference.naive_call_graph import NaiveGraph

pytestmark = [pytest.mark.long, pytest.mark.compiled]

NAMES = "abcd"
ROUND_TRIPS_S = np.array([[0.0, 0.0213], [0.0157, 0.0011]])
WORKING = {"node": 0, "zone": 0, "weight": 1.0, "limit": math.inf}
WORKING |= {"is_working": True, "is_paused": False, "is_restarted": False, "is_endpoint": True}


def set_pod(engine, pod, service, **state):
    columns = {"pod": pod, "service": service, **WORKING, **state}
    engine.set_pods(PodStates(**{name: np.array([value]) for name, value in columns.items()}))


def set_cores(engine, node, cores):
    engine.set_cores(np.array([node]), np.array([float(cores)]))


def random_topology(rng):
    rows = []
    for kind, entry in ("read", 0), ("write", rng.randrange(2)):
        for callee in [*range(entry + 1, 4), rng.randrange(entry + 1, 4)]:
            row = {"kind": kind, "source": NAMES[rng.randrange(entry, callee)], "destination": NAMES[callee]}
            rows.append(row | {"per_request": rng.choice([0.4, 1, 1.5, 2]), "parallel": rng.random() < 0.5})

    def each(values):
        return {name: rng.choice(values) for name in NAMES}

    graph = CallGraph(
        rows,
        cpu_time=each([0.004, 0.02]),
        rate={"read": 1, "write": 1},
        goal="100ms",
        timeout={name: rng.uniform(0.05, 0.6) for name in NAMES},
        retries=each([0, 0, 2]),
        threads=each([None, 1, 2]),
        sigma=each([None, 0.5]),
        balancer=each(list(BALANCERS)),
        max_in_flight=each([3, 100]),
    )
    return topology_of(graph)


def random_state(rng, *, is_healthy):
    state = {"node": rng.randrange(3), "zone": rng.randrange(2), "weight": rng.choice([0.2, 1.0])}
    state["limit"] = rng.choice([0.15, 0.7, 1.3, math.inf])
    if is_healthy:
        return WORKING | state
    chances = {"is_working": 0.7, "is_paused": 0.1, "is_restarted": 0.3, "is_endpoint": 0.8}
    return state | {name: rng.random() < chance for name, chance in chances.items()}


def random_run(seed, *, cuts=()):
    """Return an engine and its reference, after four seconds of requests and of random changes."""
    rng = random.Random(seed)
    topology = random_topology(rng)
    rates = [(np.array([0, 1.3, 1.9, 4]), np.array([rng.uniform(5, 30), 0, 25, 0])) for _ in topology.kinds]
    seeds = np.array([rng.getrandbits(63) for _ in range(3)])
    engine, naive = RequestEngine(topology, rates, seeds), NaiveGraph(topology, rates, seeds, ROUND_TRIPS_S)
    engine.set_round_trips(ROUND_TRIPS_S)
    for at_s in [0, *sorted(rng.uniform(0, 4) for _ in range(15)), 4]:
        for cut_s in [cut_s for cut_s in cuts if engine.now_s < cut_s < at_s]:
            engine = deepcopy(engine)
            engine.advance(cut_s)
        engine.advance(at_s)
        naive.advance(at_s)
        for node in [rng.randrange(3)] if at_s else range(3):
            naive.cores[node] = rng.choice([0.6, 1.5, 8])
            set_cores(engine, node, naive.cores[node])
        for pod in [rng.randrange(12)] if at_s else range(9):
            state = random_state(rng, is_healthy=not at_s)
            set_pod(engine, pod, pod % 4, **state)
            naive.set_pod(pod, pod % 4, **state)
    return engine, naive


@pytest.mark.parametrize("seed", range(40))
def test_kernel_matches_reference(seed):
    engine, naive = random_run(seed)
    counts = engine.take_counts()
    counter = dict(zip(COUNTERS, counts.counters, strict=True))
    assert counter["finished"].tolist() == [len(calls) for calls in naive.finished]
    assert counter["failed"].tolist() == [sum(failed for _, failed in calls) for calls in naive.finished]
    missed = [sum(failed or time_s > 0.1 for time_s, failed in calls) for calls in naive.finished]
    assert counter["missed"].tolist() == missed
    assert counter["total_s"] == pytest.approx([sum(time_s for time_s, _ in calls) for calls in naive.finished])
    assert counts.used_s == pytest.approx([replica.used_s for replica in naive.replicas.values()])
    held = [sum(len(one.held) for one in naive.replicas.values() if one.service == row) for row in range(4)]
    assert counts.in_flight[:4].tolist() == held
    for calls, found_s in zip(naive.finished, counts.histograms.quantiles_s(0.9), strict=True):
        exact_s = np.quantile([time_s for time_s, _ in calls], 0.9, method="inverted_cdf")
        assert found_s == pytest.approx(exact_s, rel=0.02)


@pytest.mark.parametrize("seed", range(3))
def test_result_does_not_depend_on_cuts_and_copies(seed):
    whole = random_run(seed)[0].take_counts()
    cut = random_run(seed, cuts=np.linspace(0.01, 4, 90))[0].take_counts()
    np.testing.assert_equal(cut, whole)


@pytest.mark.parametrize("seed", range(5))
def test_every_call_ends_once_and_returns_its_record(seed):
    engine, _ = random_run(seed)
    for pod in engine.pods.tolist():
        set_pod(engine, pod, pod % 4)
    engine.advance(100)
    counts = engine.take_counts()
    counter = dict(zip(COUNTERS, counts.counters, strict=True))
    assert counter["started"].tolist() == counter["finished"].tolist()
    assert not counts.in_flight.any()
    assert engine.graph.engine["free_count"] == len(engine.graph.calls)


def one_replica(rate, cores, *, limit=math.inf, requests=1_000_000, **settings):
    topology = topology_of(CallGraph(cpu_time={"a": "10ms"}, rate=rate, goal="1s", **settings))
    engine = RequestEngine(topology, [(np.zeros(1), np.array([float(rate)]))], np.array([1, 2]))
    set_cores(engine, 0, cores)
    set_pod(engine, 0, 0, limit=limit)
    engine.advance(requests / rate)
    counts = engine.take_counts()
    return engine, counts, dict(zip(COUNTERS, counts.counters[:, 0], strict=True))


@pytest.mark.parametrize(
    ("rate", "cores", "settings", "mean_ms"),
    [
        (80, 1, {}, 50),  # M/M/1 with processor sharing
        (80, 1, {"sigma": 1}, 50),  # Its mean does not depend on the distribution.
        (80, 8, {"threads": 1}, 50),  # M/M/1
        (80, 8, {"threads": 1, "sigma": 0}, 30),  # M/D/1
        (320, 8, {"threads": 4}, 17.46),  # M/M/4, by Erlang's C formula
    ],
)
def test_mean_follows_queueing_theory(rate, cores, settings, mean_ms):
    engine, _, counter = one_replica(rate, cores, **settings)
    assert 1000 * counter["total_s"] / counter["finished"] == pytest.approx(mean_ms, rel=0.03)
    assert counter["occupied_s"] == pytest.approx(counter["total_s"], rel=1e-3)
    assert len(engine.graph.calls) == 1024  # Memory does not grow with the requests.


def test_overloaded_replica_uses_its_quota_and_is_throttled_in_every_period():
    engine, counts, counter = one_replica(100, 8, limit=0.5, requests=10_000, max_in_flight=50)
    assert counts.used_s[0] / engine.now_s == pytest.approx(0.5, rel=0.002)
    assert counter["busy_periods"] == pytest.approx(1000, abs=2)
    assert counter["throttled_periods"] == pytest.approx(1000, abs=2)
    assert counter["dropped"] == counter["failed"] == pytest.approx(5000, rel=0.05)


def test_rarely_called_replica_has_one_busy_period_for_each_call_and_is_not_throttled():
    _, _, counter = one_replica(0.01, 8, limit=0.5, requests=2000, sigma=0)
    # A call of 10 ms reaches into a second period one time in ten.
    assert counter["busy_periods"] == pytest.approx(1.1 * counter["finished"], rel=0.02)
    assert counter["throttled_periods"] == 0
