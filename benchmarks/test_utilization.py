"""Utilization of 1,000,000 pods on 100,000 nodes by node, zone and namespace, against pandas."""

import time
import timeit
from collections.abc import Callable
from typing import Any

import numpy as np
import pandas as pd
import pytest

from benchmarks.figures import Headline, assert_duration, publish_against
from benchmarks.measuring import report
from benchmarks.sizes import assert_full_size, check_answer, sized
from k8slab import Workload
from k8slab.analysis import utilization_over_time
from k8slab.kernels.utilization import usage
from k8slab.units import cpu_milli

PODS, NODES, ZONES, NAMESPACES, RESOURCES = sized(1_000_000, 10_000), sized(100_000, 1_000), 3, 200, 3
AMOUNTS, KEYS = ["cpu", "memory", "pods"], ("node", "zone", "namespace")


@pytest.fixture(scope="module")
def columns() -> dict[str, Any]:
    draw = np.random.default_rng(0)
    requests = draw.integers(1, 2**34, (PODS, RESOURCES))
    requests[:, 2] = 1
    return {
        "requests": requests,
        "node_row": draw.integers(-1, NODES, PODS, dtype=np.int32),
        "namespace": draw.integers(0, NAMESPACES, PODS, dtype=np.int32),
        "zone": draw.integers(0, ZONES, NODES, dtype=np.int32),
    }


def by_kernel(columns: dict[str, Any]) -> list[Any]:
    """Return the sums by node [R, N], zone [R, Z] and namespace [R, K], from one call."""
    sums = [np.empty((RESOURCES, groups), dtype=np.int64) for groups in (NODES, ZONES, NAMESPACES)]
    usage(*columns.values(), *sums)
    return sums


def placed_pods(columns: dict[str, Any]) -> pd.DataFrame:
    """Return one row per placed pod, with the names of its node, zone and namespace."""
    placed = columns["node_row"] >= 0
    node = columns["node_row"][placed]
    frame = pd.DataFrame(columns["requests"][placed], columns=AMOUNTS)
    codes = {"node": node, "zone": columns["zone"][node], "namespace": columns["namespace"][placed]}
    return frame.assign(**{key: np.array([f"{key}-{i}" for i in range(NODES)])[code] for key, code in codes.items()})


def by_pandas(pods: pd.DataFrame) -> list[pd.DataFrame]:
    """The same sums by groupby."""
    return [pods.groupby(key)[AMOUNTS].sum() for key in KEYS]


def best_of(rounds: int, work: Callable[[], object]) -> float:
    """Return the shortest time of several runs, in seconds."""
    times = []
    for _ in range(rounds):
        start = time.perf_counter()
        work()
        times.append(time.perf_counter() - start)
    return min(times)


@pytest.mark.published
def test_usage_of_a_million_pods(benchmark: Any, columns: dict[str, Any]) -> None:
    pods = placed_pods(columns)
    by_kernel(columns)  # compiles
    sums = benchmark.pedantic(by_kernel, (columns,), rounds=100)
    for key, found, expected in zip(KEYS, sums, by_pandas(pods), strict=True):
        named = expected.reindex([f"{key}-{i}" for i in range(found.shape[1])], fill_value=0)
        np.testing.assert_array_equal(found, named.to_numpy().T)

    check_answer(*sums)
    numbered = pods.assign(**{key: pods[key].str.rsplit("-").str[-1].astype("int32") for key in KEYS})
    ours, names, numbers = (
        benchmark.stats.stats.min,
        best_of(2, lambda: by_pandas(pods)),
        best_of(2, lambda: by_pandas(numbered)),
    )
    benchmark.extra_info.update(pandas_s=names, pandas_integer_keys_s=numbers)
    result = f"{1e3 * ours:.1f} ms; {names / ours:.0f} times as fast as by name, {numbers / ours:.0f} as by code"
    report("Requests of a million pods by node, zone and namespace, against pandas (wall time)", result)
    case = "Sum the requests of a million pods by node, zone and namespace (wall time)"
    publish_against("pandas, with integer keys", case, ours, numbers, limit=0.13, headline=Headline.UTILIZATION)
    assert_duration(case, ours, limit=0.2)
    assert_full_size(names > 20 * ours, f"pandas took {names / ours:.1f} times as long; expected 20")


def cpu_seconds(work: Callable[[], object]) -> float:
    """Return the shortest CPU time of several runs."""
    return min(timeit.repeat(work, timer=time.process_time, number=1, repeat=sized(5, 1)))


@pytest.mark.parametrize("reader", ["utilization_over_time", "Workload.from_frame"])
def test_distinct_floats_cost_about_as_much_as_rounded_ones(reader: str) -> None:
    cores = np.random.default_rng(0).uniform(1, 8, sized(100_000, 1_000))
    start = np.zeros(len(cores), dtype=np.int64)
    distinct = pd.DataFrame({"pod": [f"p{row}" for row in range(len(cores))], "cpu": cores, "memory": "1Gi"})
    rounded = distinct.round(1)

    def total_milli(pods: pd.DataFrame) -> int:
        if reader == "Workload.from_frame":
            return int(Workload.from_frame(pods).totals()[0])
        return int(utilization_over_time(pods, start, start + 1, [0, 1])["cpu_requested_milli"][0])

    assert total_milli(distinct) == sum(map(cpu_milli, cores.tolist()))
    check_answer(total_milli(distinct))
    ratio = cpu_seconds(lambda: total_milli(distinct)) / cpu_seconds(lambda: total_milli(rounded))
    report(f"`{reader}` of 100,000 distinct floats, against rounded ones", f"{ratio:.1f} times the time")
    assert_full_size(ratio < 3)


def means_by_numpy(pods: pd.DataFrame, edges: Any) -> Any:
    """Return the mean requests, [W, R], in equal windows from 0 that cover all pods."""
    width = edges[1]
    amounts = [np.rint(pods["cpu"].to_numpy() * 1000), pods["memory"].to_numpy(dtype=float), np.ones(len(pods))]
    means = np.zeros((len(edges) - 1, len(amounts)))
    for sign, column in (1, "start"), (-1, "end"):
        window, offset = np.divmod(pods[column].to_numpy(), width)
        before = offset / width
        for resource, amount in enumerate(amounts):
            whole = np.bincount(window, amount, len(means)).cumsum()
            means[:, resource] += sign * (whole - np.bincount(window, amount * before, len(means)))
    return means


def test_utilization_over_time_of_a_million_rows() -> None:
    draw = np.random.default_rng(0)
    hour_ns = 3600 * 10**9
    pods = pd.DataFrame({"cpu": draw.integers(1, 80, PODS) / 10, "memory": draw.integers(1, 32, PODS) * 2**30})
    pods["start"] = draw.integers(0, 160 * hour_ns, PODS)
    pods["end"] = pods["start"] + draw.integers(1, 8 * hour_ns, PODS)
    edges = np.arange(169) * hour_ns

    def ours() -> Any:
        return utilization_over_time(pods, pods["start"], pods["end"], edges).iloc[:, 2:].to_numpy()

    np.testing.assert_allclose(ours(), means_by_numpy(pods, edges), rtol=1e-6)
    check_answer(ours()[:, 0].round().astype(np.int64))
    ratio = cpu_seconds(ours) / cpu_seconds(lambda: means_by_numpy(pods, edges))
    report("`utilization_over_time` of a million rows, against NumPy", f"{ratio:.1f} times the time")
    assert_full_size(ratio < 2.5)
