"""A user's own algorithm in a simulation, against a loop by hand with heapq and NumPy that gives the same answers.

The cases without such a loop are compared with a run in which NumPy makes every decision.
"""

import heapq
import sys
from functools import partial

import numpy as np
import pandas as pd
import pytest

import k8slab
from benchmarks.figures import publish_own_algorithm
from benchmarks.measuring import cpu_seconds, report
from benchmarks.sizes import assert_full_size, check_answer, sized
from k8slab import simulation as sim

NODE_MILLI = 16_000


def stream(pods, mean_s, gap_s=1.0):
    random = np.random.default_rng(0)
    columns = {"pod": [f"p{row}" for row in range(pods)], "cpu_milli": random.integers(1, 9, pods) * 500}
    arrivals = (random.exponential(gap_s, pods) + 1e-4).cumsum().round(6)
    durations = random.exponential(mean_s, pods).round(6) + 1
    return pd.DataFrame(columns | {"memory_mib": 1024, "arrival_s": arrivals, "duration_s": durations})


def cluster_of(nodes):
    return k8slab.Cluster.from_frame({"node": [f"n{row}" for row in range(nodes)], "cpu": 16, "memory": "64Gi"})


def final_nodes(simulation, until="completion"):
    """Return a function that runs the simulation, and returns a function for the node of each pod."""

    def run():
        result = simulation.run(until, progress=False)
        return lambda: result.frames.pods["node"].tolist()

    return run


def best_times(ours, other):
    """Assert that the answers are equal, and return the least CPU time of each side."""
    answer = ours()()
    assert answer == other()()
    check_answer(answer)
    return np.min([[cpu_seconds(run, rounds=1)[1] for run in (ours, other)] for _ in range(sized(5, 1))], axis=0)


def named(rows):
    return lambda: [f"n{row}" for row in rows]


def place_by_hand(table, nodes, choose):
    """Place the pods of a stream that always fits. `choose` gets the free CPU and the request."""
    free, running, chosen = np.full(nodes, NODE_MILLI), [], []
    for cpu, arrival_s, duration_s in zip(table["cpu_milli"], table["arrival_s"], table["duration_s"], strict=True):
        while running and running[0][0] <= arrival_s:
            _, node, amount = heapq.heappop(running)
            free[node] += amount
        node = choose(free, cpu)
        free[node] -= cpu
        heapq.heappush(running, (arrival_s + duration_s, node, cpu))
        chosen.append(node)
    return named(chosen)


@k8slab.score_plugin
def near_mean(nodes, pod, score):
    score[:] = -abs(nodes.free_cpu_milli - pod.cpu_milli - nodes.free_cpu_milli.mean())


@k8slab.score_plugin
def near_mean_of_arrays(free_cpu_milli, request_cpu_milli, score):
    score[:] = -abs(free_cpu_milli - request_cpu_milli - free_cpu_milli.mean())


@k8slab.filter_plugin
def no_sliver(nodes, pod, feasible):
    feasible[:] = nodes.free_cpu_milli - pod.cpu_milli != 500


def choose_near_mean(free, cpu, has_filter=False):
    fits = (free >= cpu) & (free - cpu != 500) if has_filter else free >= cpu
    return np.where(fits, -abs(free - cpu - free.mean()), -np.inf).argmax()


@pytest.mark.published
@pytest.mark.parametrize("case", ["score", "filter", "arrays", "ten times"])
def test_array_plugin_in_a_stream(case):
    scale = sized(10, 2) if case == "ten times" else 1
    pods, nodes = scale * sized(5000, 300), scale * sized(200, 100)
    table = stream(pods, sized(600, 100), 1 / scale)
    policy = k8slab.policy("first-fit").with_score(near_mean_of_arrays if case == "arrays" else near_mean)
    policy = policy.with_filter(no_sliver) if case == "filter" else policy
    simulation = k8slab.Simulation(cluster_of(nodes), k8slab.Workload.from_frame(table), policy=policy)
    choose = partial(choose_near_mean, has_filter=case == "filter")
    times = best_times(final_nodes(simulation), partial(place_by_hand, table, nodes, choose))
    plugins = {"filter": "an array score and filter", "arrays": "an array score on `free_cpu_milli`"}
    text = f"Simulate {pods:,} pods on {nodes:,} nodes with {plugins.get(case, 'an array score on `nodes`')}"
    publish_own_algorithm(text, *times, limit=6 if case == "ten times" else 8)


def plan_moves(hosts, requests, free, step):
    """Move every fifth pod to the fullest other node with room, among a quarter of the nodes that changes by step."""
    free, moves = free.copy(), {}
    is_target = np.arange(len(free)) % 4 == step % 4
    for pod in range(step % 5, len(hosts), 5):
        node = int(np.where(is_target & (free >= requests[pod]), free, 10**9).argmin())
        if node != hosts[pod] and is_target[node] and free[node] >= requests[pod]:
            moves[pod] = node
            free[node] -= requests[pod]
            free[hosts[pod]] += requests[pod]
    return moves


class Consolidate:
    period = "5m"

    def reconcile(self, cluster, actions):
        pods = cluster.pods()
        free = np.array([node.allocatable["cpu"] - node.requested["cpu"] for node in cluster.nodes()])
        hosts, requests = [int(pod.node[1:]) for pod in pods], [pod.cpu_request_milli for pod in pods]
        moves = plan_moves(hosts, requests, free, round(cluster.time_s / 300))
        assert actions.move_all({pods[pod].name: f"n{node}" for pod, node in moves.items()}, live=True)


@pytest.mark.published
def test_consolidation():
    pods, nodes, steps = sized((1000, 800, 36), (50, 40, 4))
    table = stream(pods, 1).drop(columns=["arrival_s", "duration_s"]).assign(memory_mib=64)
    round_robin = k8slab.batch_policy(lambda nodes, pods: np.arange(len(pods)) % len(nodes))
    workload = k8slab.Workload.from_frame(table)
    simulation = k8slab.Simulation(cluster_of(nodes), workload, policy=round_robin, controllers=[Consolidate()])

    def by_hand():
        hosts, requests = np.arange(pods) % nodes, table["cpu_milli"].to_numpy()
        for step in range(1, steps + 1):
            moves = plan_moves(hosts, requests, NODE_MILLI - np.bincount(hosts, requests, nodes), step)
            hosts[list(moves)] = list(moves.values())
        return named(hosts)

    text = f"Consolidate {pods:,} pods on {nodes} nodes {steps} times, with live moves"
    publish_own_algorithm(text, *best_times(final_nodes(simulation, 300 * steps + 1), by_hand), limit=16)


class Scaler:
    """Changes the replicas of ten Deployments every minute."""

    period = "1m"
    scaled_workloads = tuple(f"web{row}" for row in range(10))

    def reconcile(self, cluster, actions):
        for row, name in enumerate(self.scaled_workloads):
            actions.scale(name, 5 + (int(cluster.time_s // 60) + row) * 7 % 11)


def beside_controller():
    pods = k8slab.Workload.from_frame(stream(sized(5000, 300), 500))
    parts = [pods, *(sim.Deployment(name, {"cpu": "100m"}) for name in Scaler.scaled_workloads)]
    return k8slab.Simulation(cluster_of(200), parts, policy=near_mean, autoscalers=[Scaler()]), sized("90m", "6m")


def beside_node_autoscaler():
    scaler = sim.ClusterAutoscaler(groups=[{"name": "g", "instance_type": "general-16", "max_size": 200}])
    pods = k8slab.Workload.from_frame(stream(sized(5000, 300), 600))
    return k8slab.Simulation(cluster_of(20), pods, policy=near_mean, autoscalers=[scaler]), "completion"


def reading_usage():
    policy = k8slab.score_plugin(lambda nodes, score: np.copyto(score, -nodes.usage_cpu_milli))
    pods = k8slab.Workload.from_frame(stream(sized(2000, 300), 600))
    return k8slab.Simulation(cluster_of(200), pods, policy=policy), "completion"


def under_kube_default():
    parts = [sim.Deployment(name, {"cpu": 1 + row % 3}) for row, name in enumerate(Scaler.scaled_workloads)]
    policy = k8slab.policy("kube-default").with_score(near_mean)
    return k8slab.Simulation(cluster_of(200), parts, policy=policy, autoscalers=[Scaler()]), sized("3h", "10m")


@pytest.mark.parametrize(
    ("study", "least_gain"),
    [(beside_controller, 5), (beside_node_autoscaler, 2.5), (reading_usage, 1.3), (under_kube_default, 0.8)],
)
@pytest.mark.filterwarnings("ignore:Assumed for the plugin")
def test_array_score_against_numpy(study, least_gain):
    ours = final_nodes(*study())

    def in_numpy():
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr("k8slab.policies.incremental.optional_kernels.SHORT_RUN", sys.maxsize)
            return ours()

    ours_s, numpy_s = best_times(ours, in_numpy)
    report(f"an array score, {study.__name__}", f"{ours_s:.2f} s, {numpy_s / ours_s:.1f} times as fast as in NumPy")
    assert_full_size(numpy_s >= least_gain * ours_s)
