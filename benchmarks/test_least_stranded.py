"""`least-stranded` against `fgd`, with paired seeds. `pytest -s` prints the figures of docs/guides/gpus.md."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import Final

import numpy as np
import numpy.typing as npt
import pytest

import k8slab
from benchmarks.measuring import cpu_seconds, data_path, report
from k8slab.experiments.fgd.trace import TRACES, read_trace
from k8slab.experiments.statistics import bootstrap_mean

POLICIES: Final = ("fgd", "least-stranded")
SEEDS: Final = range(10)


def allocated(cluster: k8slab.Cluster, workload: k8slab.Workload, **options: object) -> list[float]:
    """Return the allocated share of GPUs under each policy, in percent."""
    runs = (k8slab.schedule(cluster, workload, name, progress=False, **options) for name in POLICIES)
    return [run.allocated_percent()["gpu"] for run in runs]


def print_difference(title: str, rows: npt.ArrayLike) -> tuple[float, float]:
    """Print the means and the paired difference. Return the difference and the top of its 95 % interval."""
    fgd, ours = np.transpose(rows)
    interval = bootstrap_mean(ours - fgd)
    difference = f"{(ours - fgd).mean():+.2f} ({interval.low:+.2f} to {interval.high:+.2f})"
    print(f"\n| {title} | {fgd.mean():.2f} | {ours.mean():.2f} | {difference} |")
    return (ours - fgd).mean(), interval.high


@pytest.mark.parametrize("trace", TRACES)
def test_is_not_below_fgd_on_the_traces_of_the_study(trace: str) -> None:
    cluster, workload = k8slab.datasets.openb(data_path("openb"), pods=trace)
    orders = (np.random.default_rng(seed).permutation(len(workload)) for seed in SEEDS)
    difference, high = print_difference(trace, [allocated(cluster, workload, order=order) for order in orders])
    assert high >= 0
    assert difference >= 0.6 or trace != "default"


@pytest.mark.parametrize("trace", TRACES)
def test_load_of_the_study(trace: str) -> None:
    """The pods, their order and the ranking of the nodes are those of the study's seeds 42 to 51."""
    cluster, workload = k8slab.datasets.openb(data_path("openb"), pods=trace)
    study, rows = read_trace(data_path("openb"), trace), []
    nodes, pods = cluster.to_frame().sort_values("node"), np.argsort(np.array(workload.names), kind="stable")
    for seed in SEEDS:
        arrivals = study.arrivals(42 + seed)
        ranked = k8slab.Cluster.from_frame(nodes.iloc[arrivals.node_rows])
        rows.append(allocated(ranked, workload.take(pods[arrivals.pod_rows])))
    print_difference(f"{trace}, 130 % load", rows)
    assert np.min(rows) > 75


def test_largest_nodes_first() -> None:
    cluster, workload = k8slab.datasets.openb(data_path("openb"))
    orders = (np.random.default_rng(seed).permutation(len(workload)) for seed in SEEDS)
    rows = [allocated(cluster, workload, order=order, node_order="largest-first") for order in orders]
    assert print_difference("largest nodes first", rows)[0] > 0.6


def test_workload_estimated_in_a_simulation() -> None:
    """One pod arrives per second and stays, so both policies know only the pods seen so far."""
    cluster, workload = k8slab.datasets.openb()
    gpus, rows = cluster.allocatable[cluster.schema.index("gpu")].sum(), []
    for seed in range(3):
        pods = workload.take(np.random.default_rng(seed).permutation(len(workload)))
        pods = replace(pods, arrival_ns=np.arange(len(pods)) * 10**9)
        runs = (k8slab.Simulation(cluster, pods, policy=name).run(len(pods), progress=False) for name in POLICIES)
        request = pods.requests[:, pods.schema.index("gpu")]
        rows.append([100 * request[run.frames.pods["node"].notna()].sum() / gpus for run in runs])
    assert print_difference("simulation", rows)[0] > 0


def test_departures() -> None:
    """Twice the trace arrives. Stays are exponential with a mean of 1.5 traces, so demand ends at 108 % of GPUs."""
    cluster, trace = k8slab.datasets.openb()
    rows = []
    for seed in SEEDS:
        rng, count = np.random.default_rng(seed), 2 * len(trace)
        departures = np.arange(count) + 1 + rng.exponential(1.5 * len(trace), count).astype(np.int64)
        workload = trace.take(rng.permutation(count) % len(trace))
        rows.append(allocated(cluster, workload, departures=np.where(departures < count, departures, -1)))
    print_difference("departures", rows)
    assert np.min(rows) > 75


def test_takes_at_most_three_times_as_long_as_fgd() -> None:
    cluster, workload = k8slab.datasets.openb()
    runs = [partial(k8slab.schedule, cluster, workload, name, progress=False) for name in POLICIES]
    fgd, ours = (run().allocated_percent()["gpu"] for run in runs)
    assert ours > fgd + 0.5
    fgd_s, ours_s = np.median([[cpu_seconds(run, 1)[1] for run in runs] for _ in range(9)], axis=0)
    report("`least-stranded` on openb, against `fgd`", f"{ours_s:.2f} s; {ours_s / fgd_s:.1f} times the time")
    assert ours_s < 3 * fgd_s
