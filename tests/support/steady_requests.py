"""A steady load on replicas with a CPU limit, by `ResponseTime` and by the simulation of single requests."""

import warnings
from typing import NamedTuple

import numpy as np

import k8slab
from k8slab.analysis import ResponseTime
from k8slab.errors import InputWarning
from k8slab.simulation import Deployment, Load
from tests.reference.request_queues import draw_work, serve

NODE_CORES = 64


class Steady(NamedTuple):
    """The utilization is the share of the limit, or of the threads if they are fewer."""

    limit: float
    cpu_time_s: float
    utilization: float
    threads: int | None = None
    sigma: float | None = None
    balancer: str = "random"
    replicas: int = 1

    @property
    def load(self):
        return self.replicas * self.utilization * min(self.limit, self.threads or NODE_CORES)


def simulated(case, requests, *, compiled=True):
    """Return the mean, p95 and p99 in ms, and the throttled periods in percent. Each replica has a node."""
    rng = np.random.default_rng(1)
    arrival_s = rng.exponential(case.cpu_time_s / case.load, requests).cumsum()
    work_s = draw_work(rng, requests, case.cpu_time_s, case.sigma)
    replica = np.arange(requests) % case.replicas
    if case.balancer == "random":
        replica = rng.integers(case.replicas, size=requests)
    node = {"limit": case.limit, "threads": case.threads or NODE_CORES, "node_cores": NODE_CORES, "compiled": compiled}
    parts = []
    for number in range(case.replicas):
        own = np.flatnonzero(replica == number)
        parts.append(serve(arrival_s[own], work_s[own], np.zeros_like(own), **node))
    times_ms = 1000 * np.concatenate([part.response_s for part in parts])
    throttled = sum(part.throttled_periods for part in parts) / sum(part.periods for part in parts)
    p95, p99 = np.quantile(times_ms, [0.95, 0.99])
    return {"mean": times_ms.mean(), "p95": p95, "p99": p99, "throttled_periods_percent": 100 * throttled}


def modeled(case):
    """Return the reporter's metrics, without their prefix."""
    limit = {"cpu": case.limit}
    web = Deployment("web", limit, limits=limit, replicas=case.replicas, load=Load(cpu=case.load))
    reporter = ResponseTime(
        "web", case.cpu_time_s, "1s", threads=case.threads, sigma=case.sigma, balancer=case.balancer
    )
    cluster = k8slab.Cluster.from_frame({"node": ["a"], "cpu": NODE_CORES, "memory": "64Gi"})
    with warnings.catch_warnings(action="ignore", category=InputWarning):
        run = k8slab.Simulation(cluster, web, reporters=[reporter]).run("1m", progress=False)
    return {name.removeprefix("response_time_"): run.metrics[name][0] for name in run.custom_metrics}


def draw_cases(count, seed):
    """Return cases from the range for which the accuracy is stated. A third of the values are at an end of it."""
    rng = np.random.default_rng(seed)

    def between(low, high, scale=np.linspace):
        if rng.random() < 1 / 3:
            return float(rng.choice([low, high]))
        return float(rng.choice(scale(low, high, 1000)))

    return [
        Steady(
            limit=round(between(0.1, 2, np.geomspace), 2),
            cpu_time_s=round(between(0.005, 0.1, np.geomspace), 4),
            utilization=round(between(0.1, 0.8), 2),
            threads=int(rng.choice([1, 8])),
            sigma=None if rng.random() < 0.2 else round(between(0.25, 1.5), 2),
            balancer=str(rng.choice(["random", "round-robin"])),
            replicas=int(rng.choice([1, 2, 3, 5, 10, 20])),
        )
        for _ in range(count)
    ]
