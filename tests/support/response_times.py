"""Runs in which `ResponseTime` and the simulation of single requests see the same load and the same replicas."""

import warnings
from typing import NamedTuple

import numpy as np
import pandas as pd

import k8slab
from k8slab.analysis import ResponseTime
from k8slab.errors import InputWarning
from k8slab.simulation import Deployment, HorizontalAutoscaler, RecordedLoad
from tests.reference.request_queues import draw_work, serve

STARTUP_S, WARMUP_S, STEP_S, UNTIL_S = 120, 180, 300, 600


class Case(NamedTuple):
    """A load step on 2 replicas. The utilizations are those of the replicas' requests before any scale-up."""

    cores: float
    before: float
    after: float
    cpu_time_s: float = 0.02
    limit: float | None = None
    node_cores: int = 64
    sigma: float | None = None
    balancer: str = "random"


def compare_with_requests(case, seeds):
    """Return the mean, p95, p99 and missed share by both models, and the reporter's unchecked share in percent."""
    load = {0: 0.0, WARMUP_S: 2 * case.cores * case.before, STEP_S: 2 * case.cores * case.after}
    series = pd.Series(load).reindex(range(0, UNTIL_S, 60)).ffill()
    # A scrape can miss a change of its own instant, so each comes a microsecond earlier.
    series.index = np.maximum(series.index - 1e-6, 0)
    limit, goal_s = case.limit or case.cores, 5 * case.cpu_time_s / min(case.cores, 1)
    web = Deployment(
        "web", {"cpu": case.cores}, limits={"cpu": limit}, replicas=2, startup=STARTUP_S, load=RecordedLoad(series)
    )
    simulation = k8slab.Simulation(
        k8slab.Cluster.from_frame({"node": ["a"], "cpu": case.node_cores, "memory": "64Gi"}),
        web,
        autoscalers=[HorizontalAutoscaler("web", min_replicas=2, max_replicas=8, metrics=[{"utilization": 55}])],
        # The simulated requests never time out.
        reporters=[
            ResponseTime("web", case.cpu_time_s, goal_s, sigma=case.sigma, balancer=case.balancer, timeout="1h")
        ],
    )
    with warnings.catch_warnings(action="ignore", category=InputWarning):
        run = simulation.run(UNTIL_S, progress=False)
    bound = run.frames.pods.dropna(subset="bound_s")
    ready_s = np.sort(bound["bound_s"]) + STARTUP_S
    assert STEP_S + STARTUP_S <= ready_s[-1] < UNTIL_S
    times_ms = 1000 * pd.Series(np.concatenate([_response_times_s(case, load, ready_s, seed) for seed in seeds]))
    simulated = {
        "mean": times_ms.mean(),
        "p95": times_ms.quantile(0.95),
        "p99": times_ms.quantile(0.99),
        "missed_percent": 100 * (times_ms > 1000 * goal_s).mean(),
    }
    modeled = {name: run.metrics[f"response_time_{name}"][0] for name in simulated}
    return pd.DataFrame({"modeled": modeled, "simulated": simulated}), run.metrics["response_time_unchecked_percent"][0]


def _response_times_s(case, load, ready_s, seed):
    """`load` maps times to cores from then on, and `ready_s` has the ascending times at which replicas get ready."""
    rng = np.random.default_rng(seed)
    parts = []
    for (start_s, cores), end_s in zip(load.items(), [*list(load)[1:], UNTIL_S], strict=True):
        parts.append(rng.uniform(start_s, end_s, rng.poisson(cores / case.cpu_time_s * (end_s - start_s))))
    arrival_s = np.sort(np.concatenate(parts))
    ready = ready_s.searchsorted(arrival_s, side="right")
    replica = rng.integers(ready) if case.balancer == "random" else np.arange(len(ready)) % ready
    work_s = draw_work(rng, len(arrival_s), case.cpu_time_s, case.sigma)
    limit = case.limit or case.cores
    return serve(
        arrival_s, work_s, replica, limit=limit, threads=case.node_cores, node_cores=case.node_cores
    ).response_s
