"""Whole runs with a call graph, against a SimPy model, and at ten times the requests, services and replicas."""

import heapq
import random
from itertools import pairwise

import pytest
import simpy

import k8slab
from benchmarks.figures import publish_against, publish_growth
from benchmarks.measuring import cpu_seconds, report
from benchmarks.sizes import assert_full_size, check_answer, sized
from k8slab import simulation as sim

pytestmark = [pytest.mark.published, pytest.mark.filterwarnings("ignore:The run ended with")]

CPU_S = 0.01


def chain(services, replicas, rate, until_s):
    """Run a chain of services whose replicas have one core each. Return its metrics and its finished calls."""
    names = [f"service-{number}" for number in range(services)]
    calls = [{"source": source, "destination": destination} for source, destination in pairwise(names)]
    graph = sim.CallGraph(calls, cpu_time=CPU_S, rate=rate, goal="1s", timeout="1h", max_in_flight=10**6)
    cluster = k8slab.Cluster.from_frame({"count": [services * replicas], "cpu": 1, "memory": "4Gi"})
    parts = [sim.Deployment(name, {"cpu": 1}, replicas=replicas) for name in names]
    run = k8slab.Simulation(cluster, parts, call_graph=graph).run(until_s, progress=False)
    return run.metrics["end_to_end_mean"][0], int(run.frames.service_calls["finished"].sum())


class SharedCore:
    """Processor sharing in SimPy. Like the kernel, it has a virtual clock and a heap, so a backlog costs little."""

    def __init__(self, env):
        self.env = env
        self.heap = []
        self.clock_s = 0.0
        self.settled_s = 0.0
        self.timer = None

    def serve(self, work_s):
        self._settle()
        done = self.env.event()
        heapq.heappush(self.heap, (self.clock_s + work_s, done))
        self._set_timer()
        return done

    def _settle(self):
        if self.heap:
            self.clock_s += (self.env.now - self.settled_s) / len(self.heap)
        self.settled_s = self.env.now

    def _set_timer(self):
        if self.heap:
            self.timer = self.env.timeout(max(self.heap[0][0] - self.clock_s, 0) * len(self.heap))
            self.timer.callbacks.append(self._complete)

    def _complete(self, timer):
        if timer is self.timer:
            self._settle()
            heapq.heappop(self.heap)[1].succeed()
            self._set_timer()


def chain_in_simpy(services, replicas, rate, until_s):
    """Like `chain`, without timeouts, percentiles, steps or a cluster."""
    env = simpy.Environment()
    rng = random.Random(0)
    pools = [[SharedCore(env) for _ in range(replicas)] for _ in range(services)]
    times_s = []

    def request():
        start_s = env.now
        for pool in pools:
            yield rng.choice(pool).serve(rng.expovariate(1 / CPU_S))
        times_s.append(env.now - start_s)

    def arrivals():
        while True:
            yield env.timeout(rng.expovariate(rate))
            env.process(request())

    env.process(arrivals())
    env.run(until_s)
    return 1000 * sum(times_s) / len(times_s), services * len(times_s)


@pytest.mark.parametrize("load_percent", [90, 110])
def test_against_simpy(load_percent):
    model = 3, 4, 4 * load_percent, sized(1800, 20)
    chain(*model[:3], 15)  # loads the kernels
    (mean_ms, calls), seconds = cpu_seconds(lambda: chain(*model))
    (peer_mean_ms, peer_calls), peer_s = cpu_seconds(lambda: chain_in_simpy(*model), rounds=1)
    check_answer(mean_ms, calls)
    assert_full_size(mean_ms == pytest.approx(peer_mean_ms, rel=0.1) and calls == pytest.approx(peer_calls, rel=0.01))
    report("calls per second", f"{calls / seconds:,.0f}, and {peer_calls / peer_s:,.0f} in SimPy")
    case = f"Simulate {calls / 1e6:.1f} million calls through three services at {load_percent} % load"
    publish_against("A SimPy model without a cluster", case, seconds, peer_s, limit=0.1)


# The services, the replicas of each, the rate and the length, before and after the growth. The load is 70 %.
GROWTH = {
    "requests": ((5, 4, 280, 900), (5, 4, 280, 9000)),
    "services": ((5, 4, 280, 900), (50, 4, 280, 900)),
    "replicas and rate": ((5, 4, 280, 900), (5, 40, 2800, 900)),
}


@pytest.mark.parametrize("what", GROWTH)
def test_growth(what):
    chain(2, 1, 1, 15)  # loads the kernels
    times_s = []
    for services, replicas, rate, until_s in GROWTH[what]:
        model = services, replicas, rate, sized(until_s, until_s / 300)
        (mean_ms, calls), seconds = cpu_seconds(lambda model=model: chain(*model))
        check_answer(mean_ms, calls)
        assert_full_size(mean_ms == pytest.approx(services * 1000 * CPU_S / 0.3, rel=0.05))
        times_s.append(seconds)
    publish_growth(f"A call graph of 5 services with 4 replicas each, for 15 minutes: its {what}", *times_s, limit=12)
