"""`least-stranded` against `fgd` and `first-fit` on the suite `gpu` and on openb. `pytest -s` prints each lead."""

from dataclasses import replace
from functools import partial
from typing import Final

import numpy as np
import numpy.typing as npt
import pytest

import k8slab
from benchmarks.measuring import cpu_seconds, data_path, report
from benchmarks.sizes import SMALL, assert_full_size, check_answer, sized
from k8slab.analysis.trials.statistics import bootstrap_mean
from k8slab.experiments.fgd.trace import TRACES, read_trace

POLICIES: Final = ("fgd", "first-fit", "least-stranded-0.2", "least-stranded")
SEEDS: Final = range(sized(10, 1))
# The generated clusters are small, so their results vary more.
GENERATED_SEEDS: Final = range(sized(20, 1))
# In points of GPU allocation, against the better of `fgd` and `first-fit`.
MIN_LEAD: Final = -0.5
MIN_LEAD_ON_OPENB: Final = 0.6
MIN_LEAD_OF_LOSSES: Final = -11.0
SUITE: Final = k8slab.datasets.load_suite("gpu-v1:all")
# Inputs on which `least-stranded` is known to lose. In each, many pods fit only some of the node types.
LOSSES: Final = (
    "pods name a model on whose nodes half of them cannot fit",
    "half of the pods fit only the large nodes",
    "pods that strand GPUs fit only the large nodes, 130 % load",
    "pods without GPUs fit only the large nodes",
)


def openb(*source: object, **options: str) -> tuple[k8slab.Cluster, k8slab.Workload]:
    """Return the trace. The small size has every 16th node and pod."""
    cluster, workload = k8slab.datasets.openb(*source, **options)
    if not SMALL:
        return cluster, workload
    return k8slab.Cluster.from_frame(cluster.to_frame().iloc[::16]), workload.take(np.arange(0, len(workload), 16))


def allocated(cluster: k8slab.Cluster, workload: k8slab.Workload, **options: object) -> list[float]:
    """Return the allocated share of GPUs under each policy, in percent."""
    runs = (k8slab.schedule(cluster, workload, name, progress=False, **options) for name in POLICIES)
    return [run.allocated_percent()["gpu"] for run in runs]


def lead(name: str, rows: npt.ArrayLike) -> float:
    """Print a row of the table, and return the mean lead over the better of `fgd` and `first-fit`."""
    fgd, first_fit, _, ours = np.transpose(rows)
    difference = ours - max(fgd, first_fit, key=np.mean)
    check_answer(*np.ravel(rows))
    if SMALL:
        return difference.mean()
    interval = bootstrap_mean(difference)
    cells = [name, *(f"{mean:.2f}" for mean in np.mean(rows, axis=0))]
    print(f"\n| {' | '.join(cells)} | {difference.mean():+.2f} ({interval.low:+.2f} to {interval.high:+.2f}) |")
    return difference.mean()


@pytest.mark.parametrize("name", sized(list(SUITE.inputs), ["four nodes", LOSSES[0]]))
def test_input_of_the_suite(name: str) -> None:
    """By default, inputs this small would take the slow stepwise path."""
    rows = [allocated(*SUITE.load(name, seed), path="scan") for seed in GENERATED_SEEDS]
    assert_full_size(lead(name, rows) >= (MIN_LEAD_OF_LOSSES if name in LOSSES else MIN_LEAD))


@pytest.mark.parametrize("trace", sized(TRACES, ["default"]))
def test_trace_of_the_study(trace: str) -> None:
    cluster, workload = openb(data_path("openb"), pods=trace)
    orders = (np.random.default_rng(seed).permutation(len(workload)) for seed in SEEDS)
    rows = [allocated(cluster, workload, order=order) for order in orders]
    assert_full_size(lead(trace, rows) >= (MIN_LEAD_ON_OPENB if trace == "default" else MIN_LEAD))


@pytest.mark.parametrize("trace", sized(TRACES, ["default"]))
def test_load_of_the_study(trace: str) -> None:
    """The pods, their order and the ranking of the nodes are those of the study's seeds 42 to 51."""
    cluster, workload = k8slab.datasets.openb(data_path("openb"), pods=trace)
    study, rows = read_trace(data_path("openb"), trace), []
    nodes, pods = cluster.to_frame().sort_values("node"), np.argsort(np.array(workload.names), kind="stable")
    for seed in SEEDS:
        arrivals = study.arrivals(42 + seed)
        ranked = k8slab.Cluster.from_frame(nodes.iloc[arrivals.node_rows])
        rows.append(allocated(ranked, workload.take(pods[arrivals.pod_rows])))
    assert_full_size(lead(trace, rows) >= MIN_LEAD)


def test_largest_nodes_first() -> None:
    cluster, workload = openb(data_path("openb"))
    orders = (np.random.default_rng(seed).permutation(len(workload)) for seed in SEEDS)
    rows = [allocated(cluster, workload, order=order, node_order="largest-first") for order in orders]
    assert_full_size(lead("largest nodes first", rows) >= MIN_LEAD_ON_OPENB)


def test_workload_estimated_in_a_simulation() -> None:
    """One pod arrives per second and stays, so the policies know only the pods seen so far."""
    cluster, workload = openb()
    gpus, rows = cluster.allocatable[cluster.schema.index("gpu")].sum(), []
    for seed in range(sized(3, 1)):
        pods = workload.take(np.random.default_rng(seed).permutation(len(workload)))
        pods = replace(pods, arrival_ns=np.arange(len(pods)) * 10**9)
        runs = (k8slab.Simulation(cluster, pods, policy=name).run(len(pods), progress=False) for name in POLICIES)
        request = pods.requests[:, pods.schema.index("gpu")]
        rows.append([100 * request[run.frames.pods["node"].notna()].sum() / gpus for run in runs])
    assert_full_size(lead("simulation", rows) > 0)


def test_departures() -> None:
    """Twice the trace arrives. Stays are exponential with a mean of 1.5 traces, so demand ends at 108 % of GPUs."""
    cluster, trace = openb()
    rows = []
    for seed in SEEDS:
        rng, count = np.random.default_rng(seed), 2 * len(trace)
        departures = np.arange(count) + 1 + rng.exponential(1.5 * len(trace), count).astype(np.int64)
        workload = trace.take(rng.permutation(count) % len(trace))
        rows.append(allocated(cluster, workload, departures=np.where(departures < count, departures, -1)))
    assert_full_size(lead("departures", rows) >= MIN_LEAD)


def test_takes_at_most_three_times_as_long_as_fgd() -> None:
    cluster, workload = openb()
    runs = [partial(k8slab.schedule, cluster, workload, name, progress=False) for name in ("fgd", "least-stranded")]
    fgd, ours = (run().allocated_percent()["gpu"] for run in runs)
    assert_full_size(ours > fgd + 0.5)
    check_answer(fgd, ours)
    fgd_s, ours_s = np.median([[cpu_seconds(run, 1)[1] for run in runs] for _ in range(sized(9, 1))], axis=0)
    report("`least-stranded` on openb, against `fgd`", f"{ours_s:.2f} s; {ours_s / fgd_s:.1f} times the time")
    assert_full_size(ours_s < 3 * fgd_s)
