"""Studies of Deployments, against loops that a user would write by hand.

The loops record nothing and model less, so a ratio of 1 is not the goal. Their headline number must be within 5 % of
that of k8slab. The time of k8slab covers building the simulation, the run and its metrics.
"""

import heapq
import itertools
import math
from collections import deque
from collections.abc import Callable
from typing import NamedTuple

import numpy as np
import pandas as pd
import pytest

import k8slab
from benchmarks.figures import publish_against, publish_own_algorithm
from benchmarks.measuring import cpu_seconds
from benchmarks.sizes import assert_full_size, check_answer, sized
from benchmarks.test_own_algorithms import NODE_MILLI
from k8slab import simulation as sim
from k8slab.analysis import ResponseTime

pytestmark = [pytest.mark.published, pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")]

HOUR_S = 3600
DAY_S = 86_400
STARTUP_S = 20
SERVICES = sized(20, 2)


class Study(NamedTuple):
    """`headline` takes the finished run, and returns the number that `by_hand` also computes."""

    build: Callable
    seconds: int
    by_hand: Callable
    headline: Callable


def cluster_of(nodes):
    names = [f"n{row}" for row in range(nodes)]
    zones = [f"z{row % 3}" for row in range(nodes)]
    return k8slab.Cluster.from_frame({"node": names, "zone": zones, "cpu": 16, "memory": "64Gi"})


def services(count, seconds):
    """Return the request, the replicas and the load in mCPU for each minute: a daily wave with 15 % of noise."""
    rng = np.random.default_rng(0)
    result = []
    minutes = np.arange(seconds // 60)
    for _ in range(count):
        cpu = int(rng.choice([250, 500, 1000]))
        size = int(rng.integers(6, 25))
        wave = 1 + 0.6 * np.cos(2 * np.pi * (minutes - rng.integers(600, 1080)) / 1440)
        load = np.round(0.6 * cpu * size * wave * rng.lognormal(0, 0.15, len(minutes)))
        result.append((cpu, max(2, math.ceil(load[0] / (0.6 * cpu))), load))
    return result


def deployments(table):
    result = []
    for row, (cpu, replicas, load) in enumerate(table):
        recorded = sim.RecordedLoad(pd.Series(load, index=60 * np.arange(len(load))), cpu_per_unit="1m")
        requests = {"cpu": f"{cpu}m", "memory": "512Mi"}
        result.append(sim.Deployment(f"s{row}", requests, replicas=replicas, startup=STARTUP_S, load=recorded))
    return result


def hpas(table):
    return [sim.HorizontalAutoscaler(f"s{row}", 2, 100, target=60) for row in range(len(table))]


def pod_hours(run):
    stays = run.frames.pod_intervals
    return (stays["end_s"].fillna(run.until_ns / 1e9) - stays["start_s"]).sum() / HOUR_S


def hpa_rule():
    """The HPA at 60 %, with its tolerance and its window of five minutes."""
    window = deque(maxlen=20)

    def rule(load, cpu, replicas, ready):
        ratio = load / (0.6 * cpu * max(ready, 1))
        is_starting = ready < replicas and ratio > 1 and ratio * ready / replicas < 1.1
        window.append(replicas if abs(ratio - 1) <= 0.1 or is_starting else math.ceil(ratio * ready))
        return min(max(max(window), 2), max(2 * replicas, 4), 100)

    return rule


def scale_by_hand(table, seconds, nodes, new_rule, *, scales_nodes=False):
    """Call a rule every 15 s, and put each new pod on the emptiest node. Return the pod-hours.

    With `scales_nodes`, a node boots in 90 s for pending pods, and is drained after ten minutes below half.
    """
    free = np.full(100 if scales_nodes else nodes, -1)  # -1 is a node that does not exist
    free[:nodes] = NODE_MILLI
    pods = [[] for _ in table]  # by service, the node of each pod and the time at which it is ready
    rules = [new_rule() for _ in table]
    wanted = [replicas for _, replicas, _ in table]
    loads = [load.tolist() for _, _, load in table]
    booting = deque()
    busy_s = np.zeros(len(free))
    total = 0
    for now in range(0, seconds, 15):
        pending = 0
        for row, (cpu, _, _) in enumerate(table):
            own = pods[row]
            if now:
                ready = sum(ready_s <= now - 15 for _, ready_s in own)
                wanted[row] = rules[row](loads[row][now // 60], cpu, wanted[row], ready)
            while len(own) > wanted[row]:
                free[own.pop()[0]] += cpu
            while len(own) < wanted[row] and free[node := free.argmax()] >= cpu:
                free[node] -= cpu
                own.append((node, now + STARTUP_S if now else -15))
            pending += (wanted[row] - len(own)) * cpu
            total += len(own)
        if scales_nodes:
            booting.extend([now + 90] * max(math.ceil(pending / NODE_MILLI) - len(booting), 0))
            while booting and booting[0] <= now:
                node = free.argmin()
                free[node] = NODE_MILLI
                busy_s[node] = booting.popleft()
            busy_s[free < NODE_MILLI / 2] = now
            if now - busy_s[node := busy_s.argmin()] >= 600 and free[free > 0].sum() >= NODE_MILLI:
                free[node] = -1
                pods = [[pod for pod in own if pod[0] != node] for own in pods]
    return total * 15 / HOUR_S


def own_rule(usage, cpu, replicas, p99_ms):
    """Grow at once and shrink by one, and add a replica while the responses are slow."""
    return max(2, math.ceil(usage / (0.6 * cpu)), replicas + 1 if p99_ms > 400 else replicas - 1)


class OwnAutoscaler:
    period = "15s"

    def __init__(self, names):
        self.scaled_workloads = names

    def reconcile(self, cluster, actions):
        for name in self.scaled_workloads:
            status = cluster.workload(name)
            times = cluster.response_time(name)
            if status.cpu_usage_milli is not None and times is not None:
                replicas = own_rule(status.cpu_usage_milli, status.cpu_request_milli, status.replicas, times.p99_ms)
                actions.scale(name, replicas)


def hpa_study(count, nodes, seconds):
    table = services(count, seconds)
    return Study(
        build=lambda: k8slab.Simulation(cluster_of(nodes), deployments(table), autoscalers=hpas(table)),
        seconds=seconds,
        by_hand=lambda: scale_by_hand(table, seconds, nodes, hpa_rule),
        headline=pod_hours,
    )


def node_autoscaler_study(seconds):
    table = services(SERVICES, seconds)
    machine = sim.InstanceType(name="m16", resources={"cpu": 16, "memory": "64Gi"}, price_per_hour=0.8, boot="90s")

    def build():
        group = sim.NodeGroup(name="pool", instance_type=machine, min_size=1, initial=10, max_size=100)
        autoscalers = [*hpas(table), sim.ClusterAutoscaler([group])]
        return k8slab.Simulation(sim.cluster_of([group]), deployments(table), autoscalers=autoscalers)

    return Study(build, seconds, lambda: scale_by_hand(table, seconds, 10, hpa_rule, scales_nodes=True), pod_hours)


def controller_study(seconds):
    table = services(SERVICES, seconds)
    names = [f"s{row}" for row in range(len(table))]

    def build():
        times = zip(names, itertools.cycle(["15ms", "20ms", "25ms"]))
        reporters = [ResponseTime(name, cpu_time, "400ms", name=f"{name}_response_time") for name, cpu_time in times]
        scalers = [OwnAutoscaler(names)]
        return k8slab.Simulation(cluster_of(40), deployments(table), autoscalers=scalers, reporters=reporters)

    def rule(load, cpu, replicas, ready):  # Each replica is an M/M/1 queue.
        return own_rule(load, cpu, replicas, 20 * math.log(100) / max(1 - load / (1000 * max(ready, 1)), 0.01))

    return Study(build, seconds, lambda: scale_by_hand(table, seconds, 40, lambda: rule), pod_hours)


def rollout_study(count):
    """Each service has 20 replicas, which are replaced two at a time. The headline is the mean length of a rollout."""
    starts_s = [600 + 31 * row for row in range(count)]

    def build():
        parts = [sim.Deployment(f"s{row}", {"cpu": "750m"}, replicas=20, startup=STARTUP_S) for row in range(count)]
        updates = [
            sim.WorkloadUpdate(f"s{row}", at_s, restart=True, max_surge=2, max_unavailable=0)
            for row, at_s in enumerate(starts_s)
        ]
        return k8slab.Simulation(cluster_of(150), parts, updates=updates)

    def mean_length_s(run):
        return (run.frames.rollouts["end_s"] - run.frames.rollouts["start_s"]).mean()

    return Study(build, 2 * HOUR_S, lambda: roll_out_by_hand(starts_s), mean_length_s)


def roll_out_by_hand(starts_s):
    free = np.full(150, NODE_MILLI)

    def place():
        node = free.argmax()
        free[node] -= 750
        return node

    nodes_by_service = [deque(place() for _ in range(20)) for _ in starts_s]
    lengths_s = []
    # Each event has its time, the service, and the number of old pods that have no replacement yet.
    events = [(at_s, row, 20) for row, at_s in enumerate(starts_s)]
    while events:
        now_s, row, left = heapq.heappop(events)
        nodes = nodes_by_service[row]
        while len(nodes) > 20:
            free[nodes.popleft()] += 750
        if left:
            nodes.extend([place(), place()])
            heapq.heappush(events, (now_s + STARTUP_S, row, left - 2))
        else:
            lengths_s.append(now_s - starts_s[row])
    return np.mean(lengths_s)


def both_times(study):
    """Return the CPU seconds of k8slab and of the loop by hand."""

    def simulate():
        run = study.build().run(study.seconds, progress=False)
        assert run.metrics
        return run

    run, seconds = cpu_seconds(simulate, rounds=sized(3, 1))
    expected, by_hand_s = cpu_seconds(study.by_hand, rounds=sized(3, 1))
    check_answer(float(study.headline(run)), run.frames.pods["node"])
    assert_full_size(study.headline(run) == pytest.approx(expected, rel=0.05))
    return seconds, by_hand_s


def test_autoscaler_that_reads_response_times():
    case = "An autoscaler that reads the response times of 20 services every 15 s, for 15 minutes"
    publish_own_algorithm(case, *both_times(controller_study(sized(900, 120))), limit=1600)


# The description, the study and the limit of each case.
CASES = {
    "day": ("A day of 20 Deployments under HPAs", lambda: hpa_study(SERVICES, 40, sized(DAY_S, HOUR_S)), 28),
    "nodes": ("That day with cluster-autoscaler", lambda: node_autoscaler_study(sized(DAY_S, HOUR_S)), 28),
    "week": ("A week of one Deployment under an HPA", lambda: hpa_study(1, 5, sized(7 * DAY_S, HOUR_S)), 28),
    "rollouts": ("Roll out 100 Deployments of 20 replicas", lambda: rollout_study(sized(100, 2)), 1000),
}


@pytest.mark.parametrize("name", CASES)
def test_built_in_controllers(name):
    case, new_study, limit = CASES[name]
    publish_against("A minimal loop by hand", case, *both_times(new_study()), limit=limit)
