"""Batch policies, decision times, start delays and the hooks of jobs against loops by hand, and two cases of growth.

A loop by hand for a full cluster would repeat kube-scheduler's queue, so those cases are compared with single steps.
"""

import heapq
from functools import partial
from unittest import mock

import numpy as np
import pandas as pd
import pytest

import k8slab
from benchmarks.figures import publish_own_algorithm
from benchmarks.measuring import cpu_seconds, report
from benchmarks.sizes import assert_full_size, check_answer, sized
from benchmarks.test_own_algorithms import NODE_MILLI, best_times, cluster_of, final_nodes, named, stream
from k8slab import simulation as sim
from k8slab.simulation.runtime.fast_forward import FastForwarder
from tests.support.simulation.timed import decline

MEAN_MILLI = 2250
GPUS = 64


def loaded_stream(scale, load):
    """Return the nodes, and pods that request a share `load` of them, over at least four mean run times."""
    nodes, mean_s = scale * sized(200, 10), 600
    gap_s = MEAN_MILLI * mean_s / (nodes * NODE_MILLI * load)
    table = stream(sized(round(4 * mean_s / gap_s), 50), mean_s, gap_s)
    table["label:image"] = [f"image-{number}" for number in np.random.default_rng(1).integers(0, 20, len(table))]
    return nodes, table


def simulate(nodes, table, **settings):
    return final_nodes(k8slab.Simulation(cluster_of(nodes), k8slab.Workload.from_frame(table), **settings))


def best_fit(free, requests):
    """Return the node of each request that fits, in order."""
    free, chosen = np.array(free), {}
    for index, request in enumerate(requests):
        node = np.where(free >= request, free, 10**9).argmin()
        if free[node] >= request:
            chosen[index] = node
            free[node] -= request
    return chosen


def rounds_by_hand(table, nodes, every_s):
    """Offer the pending pods to `best_fit` after each event, or at the multiples of `every_s`."""
    cpu, arrival_s, duration_s = (table[name].tolist() for name in ("cpu_milli", "arrival_s", "duration_s"))
    arrival_s.append(np.inf)
    free, running, pending, chosen = np.full(nodes, NODE_MILLI), [(np.inf, 0, 0)], [], [0] * len(cpu)
    now_s = arrived = 0
    while pending or arrived < len(cpu):
        if every_s:
            now_s = now_s + every_s if pending else -(-arrival_s[arrived] // every_s) * every_s
        else:
            now_s = min(arrival_s[arrived], running[0][0]) if pending else arrival_s[arrived]
        while running[0][0] <= now_s:
            _, node, amount = heapq.heappop(running)
            free[node] += amount
        while arrival_s[arrived] <= now_s:
            pending.append(arrived)
            arrived += 1
        answer = best_fit(free, [cpu[pod] for pod in pending])
        for index, node in answer.items():
            pod = pending[index]
            chosen[pod] = node
            free[node] -= cpu[pod]
            heapq.heappush(running, (now_s + duration_s[pod], node, cpu[pod]))
        pending = [pod for index, pod in enumerate(pending) if index not in answer]
    return named(chosen)


@pytest.mark.published
@pytest.mark.parametrize(
    ("scale", "load", "every_s"),
    [(1, 0.4, 0), (1, 0.95, 0), (1, 0.4, 5), (10, 0.4, 0)],
    ids=["plain", "full", "every", "large"],
)
def test_batch_policy(scale, load, every_s):
    nodes, table = loaded_stream(scale, load)
    policy = k8slab.batch_policy(
        lambda nodes, pods, feasible: best_fit(nodes.free_cpu_milli, pods.cpu_milli), every=every_s or None
    )
    times = best_times(simulate(nodes, table, policy=policy), partial(rounds_by_hand, table, nodes, every_s))
    period = f" every {every_s} s" if every_s else ""
    text = f"Simulate {len(table):,} pods on {nodes:,} nodes at {100 * load:.0f} % load with a batch policy{period}"
    publish_own_algorithm(text, *times, limit=12)


def first_fit_by_hand(table, nodes, delay_s):
    """Place a stream that always fits. `delay_s` gets the pod, its node and the time."""
    free, running, chosen = np.full(nodes, NODE_MILLI), [], []
    columns = table["cpu_milli"], table["arrival_s"], table["duration_s"]
    for pod, (cpu, now_s, duration_s) in enumerate(zip(*columns, strict=True)):
        while running and running[0][0] <= now_s:
            _, node, amount = heapq.heappop(running)
            free[node] += amount
        node = (free >= cpu).argmax()
        free[node] -= cpu
        heapq.heappush(running, (now_s + delay_s(pod, node, now_s) + duration_s, node, cpu))
        chosen.append(node)
    return named(chosen)


@pytest.mark.published
@pytest.mark.parametrize("scale", [1, 10])
def test_schedulers(scale):
    nodes, table = loaded_stream(scale, 0.4)
    # `stream` leaves 0.1 ms between arrivals, so no decisions overlap.
    ours = simulate(nodes, table, policy="first-fit", schedulers=sim.Schedulers(count=4, decision_time=5e-5))
    times = best_times(ours, partial(first_fit_by_hand, table, nodes, lambda *_: 5e-5))
    text = f"Simulate {len(table):,} pods on {nodes:,} nodes with four schedulers that take time"
    publish_own_algorithm(text, *times, limit=8)


@pytest.mark.published
@pytest.mark.parametrize("scale", [1, 10])
def test_image_pulls(scale):
    nodes, table = loaded_stream(scale, 0.4)
    images = table["label:image"].tolist()

    def by_hand():
        ready_s, busy_s = {}, [0.0] * nodes

        def delay_s(pod, node, now_s):
            if (node, images[pod]) not in ready_s:
                ready_s[node, images[pod]] = busy_s[node] = max(busy_s[node], now_s) + 10
            return max(ready_s[node, images[pod]] - now_s, 0)

        return first_fit_by_hand(table, nodes, delay_s)

    ours = simulate(nodes, table, policy="first-fit", start_delays=sim.ImagePulls("500M", "50M"))
    text = f"Simulate {len(table):,} pods on {nodes:,} nodes that pull images"
    publish_own_algorithm(text, *best_times(ours, by_hand), limit=20)


@pytest.mark.parametrize(
    "settings",
    [{"schedulers": sim.Schedulers(count=4, decision_time="50ms")}, {"start_delays": sim.ImagePulls("500M", "50M")}],
    ids=["schedulers", "start_delays"],
)
def test_full_cluster_against_single_steps(settings):
    ours = simulate(*loaded_stream(1, 0.95), policy="first-fit", **settings)

    def in_steps():
        with mock.patch.object(FastForwarder, "fast_forward", decline):
            return ours()

    ours_s, steps_s = best_times(ours, in_steps)
    report(f"{', '.join(settings)} at 95 % load", f"{ours_s:.2f} s, {steps_s / ours_s:.1f} times as fast as in steps")
    assert_full_size(steps_s >= 3 * ours_s)


def job_table(jobs):
    """Return GPU jobs that load the GPUs to 90 %."""
    rng = np.random.default_rng(0)
    size, duration = rng.choice([1, 2, 4, 8], jobs, p=[0.5, 0.2, 0.2, 0.1]), np.ceil(rng.lognormal(7, 1, jobs))
    submit = np.ceil(rng.exponential((size * duration).mean() / (GPUS * 0.9), jobs)).cumsum()
    estimate = np.ceil(duration * rng.uniform(1, 3, jobs))
    columns = {"submit": submit, "duration": duration, "estimate": estimate, "gpus": size, "cpu": size}
    return pd.DataFrame({"job": [f"j{row}" for row in range(jobs)], **columns})


def job_total(table, column, **settings):
    simulation = k8slab.Simulation(*k8slab.datasets.load_trace(table).pool(gpus=GPUS), **settings)

    def run():
        total = round(simulation.run("completion", progress=False).frames.jobs[column].sum())
        return lambda: total

    return run


@pytest.mark.published
@pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what the trace lacks
def test_allocation_function():
    table = job_table(sized(600, 40))

    def shortest_first(jobs, capacity):
        free, sizes = int(capacity.gpus), {}
        for job in sorted(jobs, key=lambda job: job.estimate_s):
            if job.gpus <= free:
                sizes[job] = job.pods
                free -= job.gpus
        return sizes

    def by_hand():
        submit, left, gpus, estimate = (table[name].tolist() for name in ("submit", "duration", "gpus", "estimate"))
        now, arrived, active, running, total = 0.0, 0, [], [], 0.0
        while active or arrived < len(submit):
            then = min([now + left[job] for job in running] + submit[arrived : arrived + 1])
            for job in running:
                left[job] -= then - now
                if not left[job]:
                    active.remove(job)
                    total += then - submit[job]
            now, free, running = then, GPUS, []
            while arrived < len(submit) and submit[arrived] <= now:
                active.append(arrived)
                arrived += 1
            for job in sorted(active, key=estimate.__getitem__):
                if gpus[job] <= free:
                    running.append(job)
                    free -= gpus[job]
        return lambda: round(total)

    ours = job_total(table, "jct_s", queue=k8slab.QueuePolicy(allocate=shortest_first))
    text = f"Replay {len(table):,} jobs on {GPUS} GPUs with an allocation function"
    publish_own_algorithm(text, *best_times(ours, by_hand), limit=50)


@pytest.mark.published
@pytest.mark.filterwarnings("ignore::UserWarning")
def test_checkpoints():
    table = job_table(sized(10_000, 40))

    def by_hand():
        now, free, ends, total = 0.0, GPUS, [], 0.0
        for submit, duration, gpus in zip(table["submit"], table["duration"], table["gpus"], strict=True):
            now = max(now, submit)
            while free < gpus:
                end, size = heapq.heappop(ends)
                now = max(now, end)
                free += size
            heapq.heappush(ends, (now + duration + (duration - 1) // 600 * 5, gpus))
            free -= gpus
            total += now - submit
        return lambda: round(total)

    ours = job_total(table, "wait_s", queue="fcfs", checkpoints=k8slab.Checkpoints("10m", cost=5))
    text = f"Replay {len(table):,} jobs under `fcfs`, with checkpoints that take time"
    publish_own_algorithm(text, *best_times(ours, by_hand), limit=11)


def test_growth_of_jobs_with_one_pod():
    def timed(count):
        jobs = [sim.Job(f"j{row}", {"cpu": 1}, at=60 * row, durations=100 + row % 200) for row in range(count)]
        simulation = k8slab.Simulation(cluster_of(10), jobs, policy="first-fit")
        pods, seconds = cpu_seconds(lambda: simulation.run("completion", progress=False).frames.pods, rounds=2)
        assert pods["ended_s"].tolist() == [60 * row + 100 + row % 200 for row in range(count)]
        check_answer(pods["node"].tolist())
        return seconds

    small_s, large_s = timed(sized(500, 5)), timed(sized(5000, 50))
    report("5,000 Jobs of one pod", f"{large_s:.1f} s, {large_s / small_s:.1f} times a tenth of them")
    assert_full_size(large_s <= 12 * small_s)


def test_growth_of_explanations_with_shared_gpus():
    cluster, workload = k8slab.datasets.openb()
    step = sized(800, 10)

    def timed(count):
        placement = k8slab.schedule(cluster, workload.take(np.arange(count)), "fgd", progress=False)
        texts, seconds = cpu_seconds(lambda: [placement.explain(pod).text for pod in range(step - 1, count, step)])
        assert all(texts)
        check_answer(placement.node_rows)
        return seconds

    small_s, large_s = timed(step), timed(10 * step)
    report("Explain ten pods under fgd", f"{large_s:.2f} s, {large_s / small_s:.1f} times one of a tenth of the pods")
    assert_full_size(large_s <= 12 * small_s)
