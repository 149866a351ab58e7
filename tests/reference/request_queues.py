"""A simulation of single requests, which `ResponseTime` is checked against. It shares no code with that reporter.

It follows the kernel's page on CFS bandwidth control. Every 100 ms, a replica's quota is set to its limit times that
period. Running threads spend the quota, and all of them stop when it is spent. Each refill and each stop is an event.
"""

from typing import NamedTuple

import numba
import numpy as np

PERIOD_S = 0.1
_DONE_S = 1e-10


class Served(NamedTuple):
    """The response time of each request, the periods in which a replica had work, and those in which it was stopped."""

    response_s: np.ndarray
    periods: int
    throttled_periods: int


def draw_work(rng, count, mean_s, sigma):
    """Return CPU times: log-normal, or exponential without a sigma."""
    if sigma is None:
        return rng.exponential(mean_s, count)
    return rng.lognormal(np.log(mean_s) - sigma**2 / 2, sigma, count)


def serve(arrival_s, work_s, replica, *, limit, threads, node_cores, compiled=True):
    """Serve requests, in order of arrival, on the replicas of one node. `replica` numbers each one's replica."""
    queues = np.full((replica.max() + 1, np.bincount(replica).max() + 1), len(replica))
    for number, queue in enumerate(queues):
        own = np.flatnonzero(replica == number)
        queue[: len(own)] = own
    loop = _compiled_serve if compiled else _serve
    return Served(*loop(np.append(arrival_s, np.inf), work_s, queues, limit * PERIOD_S, threads, float(node_cores)))


def _serve(arrival_s, work_s, queues, quota_s, threads, node_cores):
    replicas = len(queues)
    response_s = np.zeros(len(work_s))
    left_s = work_s.copy()
    running = np.zeros((replicas, threads), np.int64)
    busy = np.zeros(replicas, np.int64)
    started = np.zeros(replicas, np.int64)
    cores = np.zeros(replicas)
    runtime_s = np.full(replicas, quota_s)
    # The timers of different containers are not aligned.
    refill_s = PERIOD_S * (1 + np.arange(replicas)) / replicas
    has_run = np.zeros(replicas, np.bool_)
    was_stopped = np.zeros(replicas, np.bool_)
    now_s = 0.0
    finished = periods = throttled = 0
    while finished < len(work_s):
        next_s = np.inf
        for pod in range(replicas):
            if now_s >= refill_s[pod]:
                periods += has_run[pod]
                throttled += was_stopped[pod]
                was_stopped[pod] = False
                has_run[pod] = False
                runtime_s[pod] = quota_s
                refill_s[pod] += PERIOD_S * (1 + np.floor((now_s - refill_s[pod]) / PERIOD_S))
            while busy[pod] < threads and arrival_s[queues[pod, started[pod]]] <= now_s:
                running[pod, busy[pod]] = queues[pod, started[pod]]
                busy[pod] += 1
                started[pod] += 1
            if busy[pod] < threads:
                next_s = min(next_s, arrival_s[queues[pod, started[pod]]])
            if busy[pod]:
                has_run[pod] = True
                was_stopped[pod] |= runtime_s[pod] <= _DONE_S and refill_s[pod] - now_s > 1e-7
                next_s = min(next_s, refill_s[pod])
            cores[pod] = busy[pod] if runtime_s[pod] > _DONE_S else 0
        if cores.sum() > node_cores:
            # Replicas have equal weights, and one that wants less than its share leaves the rest to the others.
            share = 0.0
            for _ in range(replicas):
                free, greedy = node_cores, 0
                for pod in range(replicas):
                    if cores[pod] > share:
                        greedy += 1
                    else:
                        free -= cores[pod]
                share = free / greedy
            for pod in range(replicas):
                cores[pod] = min(cores[pod], share)
        step_s = next_s - now_s
        for pod in range(replicas):
            if cores[pod]:
                step_s = min(step_s, runtime_s[pod] / cores[pod])
                for thread in range(busy[pod]):
                    step_s = min(step_s, left_s[running[pod, thread]] * busy[pod] / cores[pod])
        now_s = next_s if step_s == next_s - now_s else now_s + step_s
        for pod in range(replicas):
            if cores[pod]:
                runtime_s[pod] -= step_s * cores[pod]
                progress_s = step_s * cores[pod] / busy[pod]
                for thread in range(busy[pod] - 1, -1, -1):
                    request = running[pod, thread]
                    left_s[request] -= progress_s
                    if left_s[request] <= _DONE_S:
                        response_s[request] = now_s - arrival_s[request]
                        finished += 1
                        busy[pod] -= 1
                        running[pod, thread] = running[pod, busy[pod]]
    return response_s, periods, throttled


_compiled_serve = numba.njit(_serve, cache=True)
