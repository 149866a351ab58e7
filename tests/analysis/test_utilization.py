"""Utilization: kernels against their reference implementations, and frames against worked examples."""

import itertools
from fractions import Fraction
from typing import Any

import numpy as np
import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from hypothesis.extra.numpy import arrays

from k8slab.analysis.utilization import imbalance_percent, utilization_over_time, utilization_quantiles
from k8slab.analysis.utilization import stranded as stranded_frame
from k8slab.analysis.utilization import utilization as utilization_frame
from k8slab.domain.cluster.columns import Codes, to_read
from k8slab.errors import InputError, UnknownName
from k8slab.kernels.utilization import (
    dominant_and_spread,
    multiply_divide,
    quantiles,
    stranded,
    sum_by_code,
    usage,
    utilization,
    window_means,
)
from tests.reference.naive_utilization import (
    naive_dominant_and_spread,
    naive_quantile,
    naive_stranded,
    naive_sums,
    naive_usage,
    naive_utilization,
    naive_window_mean,
)
from tests.support.scheduling.placements import GIB, small_placement

AMOUNT = st.one_of(st.integers(0, 9), st.integers(0, 2**44))


def ints(shape: Any, elements: Any = AMOUNT, dtype: Any = np.int64) -> Any:
    return arrays(dtype, shape, elements=elements)


@st.composite
def pods_on_nodes(draw: Any) -> dict[str, Any]:
    """Draw pods, nodes, zones and namespaces, possibly none. Some pods are unplaced, and some rows have no code."""
    counts = {name: draw(st.integers(0, 6)) for name in ("pods", "nodes", "zones", "namespaces")}
    resources = draw(st.integers(3, 5))
    codes = {
        name: draw(ints(counts[many], st.integers(-1, counts[of] - 1), np.int32))
        for name, many, of in (
            ("node_row", "pods", "nodes"),
            ("namespace", "pods", "namespaces"),
            ("zone", "nodes", "zones"),
        )
    }
    return {**counts, **codes, "requests": draw(ints((counts["pods"], resources))), "resources": resources}


@pytest.mark.long
@given(pods_on_nodes())
def test_usage_equals_naive(case: dict[str, Any]) -> None:
    R = case["resources"]
    sums = [np.full((R, case[name]), -7, dtype=np.int64) for name in ("nodes", "zones", "namespaces")]
    columns = [case[name] for name in ("requests", "node_row", "namespace", "zone")]
    usage(*map(to_read, columns), *sums)
    naive = naive_usage(*(column.tolist() for column in columns), case["zones"], case["namespaces"], R)
    assert [array.tolist() for array in sums] == list(naive)
    placed = case["requests"][case["node_row"] >= 0]
    assert sums[0].sum(axis=1).tolist() == placed.sum(axis=0).tolist()


def test_usage_matches_a_worked_example() -> None:
    """The fourth resource is GPUs. The fourth pod has no namespace, the fifth no node, and the third node no zone."""
    requests = np.outer([1, 2, 4, 8, 16], [1000, 100, 1, 10])
    codes = [np.array(code, dtype=np.int32) for code in ([0, 0, 1, 2, -1], [0, 1, 0, -1, 0], [0, 0, -1])]
    by_node, by_zone, by_namespace = (np.full((4, count), -7) for count in (3, 1, 2))
    usage(*map(to_read, (requests, *codes)), by_node, by_zone, by_namespace)
    assert by_node.T.tolist() == [[3000, 300, 3, 30], [4000, 400, 4, 40], [8000, 800, 8, 80]]
    assert by_zone.T.tolist() == [[7000, 700, 7, 70]]
    assert by_namespace.T.tolist() == [[5000, 500, 5, 50], [2000, 200, 2, 20]]


@pytest.mark.long
@given(pods_on_nodes())
def test_sum_by_code_equals_naive(case: dict[str, Any]) -> None:
    sums = np.full((case["resources"], case["nodes"]), -7, dtype=np.int64)
    sum_by_code(to_read(case["requests"].T), to_read(case["node_row"]), sums)
    naive = naive_sums(case["requests"].tolist(), case["node_row"].tolist(), case["nodes"], case["resources"])
    assert sums.tolist() == naive


@st.composite
def pods_in_time(draw: Any, amount: Any, instant: Any) -> dict[str, Any]:
    pods, groups, resources = draw(st.integers(0, 6)), draw(st.integers(1, 3)), draw(st.integers(1, 3))
    edges = sorted(draw(st.sets(instant, min_size=2, max_size=6)))
    return {
        "requests": draw(ints((pods, resources), amount)),
        "code": draw(ints(pods, st.integers(-1, groups - 1), np.int32)),
        "start_ns": draw(ints(pods, instant)),
        "end_ns": draw(ints(pods, instant)),
        "edges_ns": np.array(edges, dtype=np.int64),
        "groups": groups,
    }


def means_of(case: dict[str, Any]) -> tuple[Any, list[Fraction]]:
    """Return the kernel's means, flattened, and the exact means."""
    edges, resources = case["edges_ns"].tolist(), case["requests"].shape[1]
    means = np.full((case["groups"], len(edges) - 1, resources), -7.0)
    columns = [case[name] for name in ("requests", "code", "start_ns", "end_ns")]
    window_means(*map(to_read, (*columns, case["edges_ns"])), means)
    lists = [column.tolist() for column in columns]
    exact = [
        naive_window_mean(*lists, lo, hi, g, r)
        for g in range(case["groups"])
        for lo, hi in itertools.pairwise(edges)
        for r in range(resources)
    ]
    return means.ravel().tolist(), exact


@pytest.mark.long
@given(pods_in_time(st.integers(0, 1000), st.integers(-50, 50)))
def test_window_means_are_within_two_roundings_of_naive(case: dict[str, Any]) -> None:
    found, exact = means_of(case)
    # Whole windows are added to the quotient, so there are at most two roundings.
    assert all(abs(Fraction(f) - e) <= abs(e) * Fraction(2, 2**53) for f, e in zip(found, exact, strict=True))


@pytest.mark.long
@given(pods_in_time(st.integers(0, 2**44), st.integers(0, 2**60)))
def test_window_means_stay_accurate_for_large_values(case: dict[str, Any]) -> None:
    found, exact = means_of(case)
    np.testing.assert_allclose(found, [float(mean) for mean in exact], rtol=1e-12)


@pytest.mark.long
@pytest.mark.parametrize("dtype", [np.int64, np.float64])
@pytest.mark.parametrize(
    "edges",
    [
        [0, 8, 16, 24, 32],
        [0, 1, 2, 4, 68],
        [-64, 0, 2, 3, 4],
        [2**60 + step * 2**12 for step in range(5)],
        [step * 2**61 for step in range(-3, 4)],  # Their range overflows an int64.
    ],
)
def test_window_means_are_exact_for_times_on_and_between_edges(edges: list[int], dtype: Any) -> None:
    times = sorted({*edges, *((low + high) // 2 for low, high in itertools.pairwise(edges))})
    start, end = np.array(list(itertools.combinations(times, 2))).T
    pods = len(start)
    case = {"requests": np.full((pods, 1), 4), "code": np.arange(pods, dtype=np.int32), "groups": pods}
    _, exact = means_of({**case, "start_ns": start, "end_ns": end, "edges_ns": np.array(edges)})
    means = np.empty((pods, len(edges) - 1, 1))
    columns = case["requests"], case["code"], start.astype(dtype), end.astype(dtype), np.array(edges)
    window_means(*map(to_read, columns), means)
    assert means.ravel().tolist() == exact


@pytest.mark.long
def test_window_means_weight_partial_windows() -> None:
    """1,000 milli from 5 to 25 in windows of 10: half the first, all the second, half the third."""
    means = np.empty((1, 3, 1))
    column = np.array([[1000]]), np.array([0], dtype=np.int32), np.array([5]), np.array([25])
    window_means(*map(to_read, (*column, np.array([0, 10, 20, 30]))), means)
    assert means.ravel().tolist() == [500.0, 1000.0, 500.0]


@st.composite
def usages(draw: Any) -> tuple[Any, Any]:
    """Draw (requested, allocatable), including missing resources, empty or overcommitted nodes, and no nodes."""
    shape = (draw(st.integers(1, 4)), draw(st.integers(0, 5)))
    return draw(ints(shape)), draw(ints(shape))


@pytest.mark.long
@given(usages())
def test_utilization_and_spread_equal_naive(case: tuple[Any, Any]) -> None:
    requested, allocatable = case
    percent = np.empty(requested.shape)
    utilization(to_read(requested), to_read(allocatable), percent)
    np.testing.assert_array_equal(percent, naive_utilization(requested.tolist(), allocatable.tolist()))
    dominant, spread = np.empty((2, requested.shape[1]))
    dominant_and_spread(percent, dominant, spread)
    naive = naive_dominant_and_spread(percent.tolist())
    np.testing.assert_array_equal(dominant, naive[0])
    np.testing.assert_array_equal(spread, naive[1])


@pytest.mark.long
@given(
    arrays(np.float64, st.integers(0, 300), elements=st.one_of(st.just(np.nan), st.floats(0, 200))),
    st.lists(st.integers(0, 100), max_size=5),
)
def test_quantiles_equal_naive(values: Any, percents: list[int]) -> None:
    found = np.empty(len(percents))
    quantiles(values, np.array(percents, dtype=np.float64), found)
    np.testing.assert_array_equal(found, [naive_quantile(values.tolist(), percent) for percent in percents])


@pytest.mark.long
@given(usages(), st.data())
def test_stranded_equals_naive(case: tuple[Any, Any], data: Any) -> None:
    requested, allocatable = case
    demand = data.draw(ints(requested.shape[0], st.one_of(st.integers(0, 9), st.integers(0, 2**61))))
    amount = np.full(requested.shape, -7, dtype=np.int64)
    stranded(requested, to_read(allocatable), to_read(demand), amount)
    assert amount.tolist() == naive_stranded(requested.tolist(), allocatable.tolist(), demand.tolist())
    free = np.maximum(allocatable - requested, 0)
    assert (amount >= 0).all()
    assert (amount <= free).all()
    # At least one resource is exhausted, so a node never strands part of every requested resource.
    asked = demand > 0
    assert not asked.any() or ((amount == 0) & asked[:, None]).any(axis=0).all()


def test_stranded_matches_a_worked_example() -> None:
    """Pods request 1 core and 4 GiB. The free 10 cores and 8 GiB fit two pods, so 8 cores are stranded."""
    allocatable = np.array([[16], [64], [110]])
    requested = np.array([[6], [56], [3]])
    amount = np.empty((3, 1), dtype=np.int64)
    stranded(requested, to_read(allocatable), to_read(np.array([1, 4, 0])), amount)
    assert amount.ravel().tolist() == [8, 0, 0]


@pytest.mark.long
@given(st.integers(0, 2**53), st.integers(0, 2**62 - 1), st.integers(1, 2**62 - 1))
@example(2**40 + 1, 2**41 + 3, 2**39 + 7)  # The product overflows, and the quotient does not.
def test_multiply_divide_equals_python(a: int, b: int, c: int) -> None:
    exact = a * b // c
    found = multiply_divide(a, b, c)
    assert found == exact if exact <= 2**62 else found >= 2**62


# --- frames


def test_utilization_by_node_matches_a_worked_example() -> None:
    frame = utilization_frame(small_placement())
    assert frame["node"].tolist() == ["n0", "n1", "n2", "n3"]
    assert frame["zone"].tolist()[:3] == ["west", "east", "west"]
    assert frame["cpu_requested_milli"].tolist() == [1750, 2000, 0, 100]
    assert frame["cpu_utilization_percent"].tolist() == [43.75, 50.0, 0.0, 1.25]
    assert frame["memory_requested_bytes"].tolist() == [4 * GIB, 4 * GIB, 0, GIB]
    assert frame["pods_requested"].tolist() == [3, 1, 0, 0]
    assert frame["gpu_utilization_percent"].isna().tolist() == [True, True, True, False]
    assert frame["dominant_percent"].tolist() == [50.0, 50.0, 0.0, 12.5]
    assert frame["spread_percent"].tolist() == [6.25, 0.0, 0.0, 12.5]


@pytest.mark.long
def test_utilization_by_zone_and_label_matches_a_worked_example() -> None:
    zones = utilization_frame(small_placement(), "zone")
    assert zones["zone"].tolist()[:2] == ["east", "west"]
    assert zones["nodes"].tolist() == [1, 2, 1]
    assert zones["cpu_requested_milli"].tolist() == [2000, 1750, 100]
    assert zones["cpu_allocatable_milli"].tolist() == [4000, 12000, 8000]
    disks = utilization_frame(small_placement(), "disk")
    assert dict(zip(disks["label:disk"], disks["cpu_requested_milli"], strict=True)) == {"hdd": 100, "ssd": 3750}


def test_utilization_by_namespace_matches_a_worked_example() -> None:
    frame = utilization_frame(small_placement(), "namespace")
    assert frame["namespace"].tolist()[:3] == ["huge", "ops", "web"]
    assert frame["cpu_requested_milli"].tolist() == [0, 750, 3000, 100]
    assert frame["cpu_of_cluster_percent"].tolist() == [0.0, 3.125, 12.5, 100 / 240]
    apps = utilization_frame(small_placement(), "app")
    assert apps["cpu_requested_milli"].tolist() == [3000, 0, 850]


@pytest.mark.mostly_long
@pytest.mark.parametrize("by", ["node", "zone", "namespace", "disk", "app"])
def test_rows_add_up_to_the_cluster(by: str) -> None:
    placement = small_placement()
    placed = placement.workload.requests[placement.node_rows >= 0].sum(axis=0)
    wanted = placement.cluster.requested()[:3].sum(axis=1) + placed
    frame = utilization_frame(placement, by)
    columns = ["cpu_requested_milli", "memory_requested_bytes", "pods_requested"]
    assert frame[columns].sum().tolist() == wanted.tolist()


def test_unknown_label_suggests_the_closest_name() -> None:
    with pytest.raises(UnknownName, match=r"'dsik'; did you mean 'disk'"):
        utilization_frame(small_placement(), "dsik")


@pytest.mark.long
def test_node_quantiles_match_a_worked_example() -> None:
    frame = utilization_quantiles(small_placement(), (0, 50, 100))
    assert frame["cpu_utilization_percent"].tolist() == [0.0, 1.25, 50.0]
    assert frame["gpu_utilization_percent"].tolist() == [0.0, 0.0, 0.0]
    with pytest.raises(InputError, match="from 0 to 100"):
        utilization_quantiles(small_placement(), (0.5, 101))


def test_stranded_frame_matches_a_worked_example() -> None:
    """Pods request 1 core and 4 GiB. n0 has 2.25 cores and 4 GiB free, so it fits one and strands 1.25 cores."""
    frame = stranded_frame(small_placement(), {"cpu": 1000, "memory": 4 * GIB})
    assert frame["cpu_free_milli"].tolist() == [2250, 2000, 8000, 7900]
    assert frame["cpu_stranded_milli"].tolist() == [1250, 1000, 6000, 6150]
    assert frame["cpu_stranded_percent"].tolist()[:2] == [31.25, 25.0]
    assert frame["memory_stranded_bytes"].tolist() == [0, 0, 0, 0]
    with pytest.raises(UnknownName, match="resource 'cpus'; did you mean 'cpu'"):
        stranded_frame(small_placement(), {"cpus": 1})


def test_imbalance_matches_a_worked_example() -> None:
    """Dominant utilizations 50, 50, 0 and 12.5: mean 28.125, deviations 21.875 (twice), 28.125, 15.625."""
    assert imbalance_percent(small_placement()) == pytest.approx(((2 * 21.875**2 + 28.125**2 + 15.625**2) / 4) ** 0.5)


@pytest.mark.long
def test_utilization_over_time_matches_a_worked_example() -> None:
    requests = np.array([[1000, GIB, 1], [500, GIB, 1]])
    frame = utilization_over_time(
        requests,
        np.array([0, 5]),
        np.array([10, 15]),
        [0, 10, 20],
        group=Codes.of(["web", "ops"]),
        allocatable=np.array([[2000, 1000], [GIB, GIB], [10, 0]]),
    )
    assert frame["namespace"].tolist() == ["web", "ops", "web", "ops"]
    assert frame["cpu_requested_milli"].tolist() == [1000.0, 250.0, 0.0, 250.0]
    assert frame["cpu_utilization_percent"].tolist() == [50.0, 25.0, 0.0, 25.0]
    assert frame["pods_utilization_percent"].isna().tolist() == [False, True, False, True]
    with pytest.raises(InputError, match="increasing window edges"):
        utilization_over_time(requests, np.array([0, 5]), np.array([10, 15]), [0, 0])
