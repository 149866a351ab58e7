"""Each kernel on 100,000 nodes against the same formula in vectorized NumPy."""

import statistics
import time
from collections.abc import Callable
from typing import Any

import numpy as np
import pytest

from benchmarks import baselines
from benchmarks.sizes import assert_full_size, check_answer, sized
from k8slab.kernels import choice
from k8slab.kernels.scheduling import scores
from k8slab.kernels.scheduling.node_plugins import select_total

NODES = sized(100_000, 1_000)
SHAPE = (np.array([0.0, 70.0, 100.0]), np.array([0.0, 100.0, 50.0]))
# Minimum speedups over NumPy, with a margin for noise. NumPy already does the selection and the balance score
# in one or two SIMD passes. Those kernels only avoid Python between the passes, so they just have to keep up.
SCORES = dict.fromkeys(("least_allocated", "most_allocated", "worst_fit", "best_fit", "dot_product"), 3.0)
PASSES = dict.fromkeys(("balanced_allocation", "select_lowest", "select_random"), 0.6)
MIN_SPEEDUP = SCORES | PASSES | {"requested_to_capacity": 1.0}


@pytest.fixture(scope="module")
def columns() -> dict[str, Any]:
    """100,000 nodes of three shapes with random usage, and one pod."""
    draw = np.random.default_rng(0)
    shapes = np.array([(16_000, 2**37, 110), (32_000, 2**37, 110), (64_000, 2**38, 250)], dtype=np.float64).T
    allocatable = np.ascontiguousarray(shapes[:, draw.integers(0, 3, NODES)])
    request = np.repeat(np.array([[750.0], [2.0**31], [1.0]]), NODES, axis=1)
    used = np.floor(allocatable * draw.random((3, NODES))) + request
    feasible = (used <= allocatable).all(axis=0)
    return {
        "used": used,
        "allocatable": allocatable,
        "request": request,
        "weight": np.ones(3),
        "largest": allocatable.max(axis=1),
        "feasible": feasible,
        "score": np.floor(draw.random(NODES) * 100.0),
    }


def implementations(name: str, c: dict[str, Any]) -> tuple[Callable[[], Any], Callable[[], Any]]:
    """Return the kernel and the NumPy formula, bound to the same arrays."""
    plain = getattr(baselines, name)
    total = np.where(c["feasible"], c["score"], -np.inf)
    if name == "select_lowest":
        return (lambda: select_total(total, NODES, -1.0)), (lambda: plain(c["score"], c["feasible"]))
    if name == "select_random":
        draw = choice.draw01(np.uint64(7), np.int64(3))
        return (lambda: select_total(total, NODES, draw)), (lambda: plain(c["score"], c["feasible"], draw))
    kernel = getattr(scores, name)
    extra = {
        "requested_to_capacity": SHAPE,
        "worst_fit": (c["largest"],),
        "best_fit": (c["largest"],),
        "dot_product": (c["request"], c["largest"]),
    }.get(name, ())
    weight = np.array([1.0, 1.0, 0.0]) if name == "balanced_allocation" else c["weight"]
    arguments = [c["used"], c["allocatable"], weight, *extra]
    given = [*arguments]
    if name == "balanced_allocation":
        given = [c["used"], c["allocatable"], c["request"], np.array([0, 1]), np.zeros(3, dtype=np.bool_)]
    elif name in ("least_allocated", "most_allocated", "requested_to_capacity"):
        given = [c["used"], c["allocatable"], c["request"], weight, np.zeros(3, dtype=np.bool_), *extra]
    return _with_output(kernel, given, np.empty(NODES)), (lambda: plain(*arguments))


def _with_output(kernel: Callable[..., None], arguments: list[Any], out: Any) -> Callable[[], Any]:
    def run() -> Any:
        kernel(*arguments, out)
        return out

    return run


def median_seconds(work: Callable[[], object], rounds: int) -> float:
    """Return the median time of several runs, after one warm-up run."""
    work()
    times = []
    for _ in range(rounds):
        start = time.perf_counter()
        work()
        times.append(time.perf_counter() - start)
    return statistics.median(times)


@pytest.mark.parametrize("name", MIN_SPEEDUP)
def test_kernel_against_numpy(benchmark: Any, columns: dict[str, Any], name: str) -> None:
    kernel, plain = implementations(name, columns)
    np.testing.assert_array_equal(kernel(), plain())
    check_answer(np.atleast_1d(kernel()))
    benchmark.pedantic(kernel, rounds=100, warmup_rounds=3)
    numpy_seconds = median_seconds(plain, 20)
    seconds = benchmark.stats.stats.median
    ratio = numpy_seconds / seconds
    benchmark.extra_info.update(numpy_s=numpy_seconds, times_numpy=ratio)
    print(f"\n{name}: {1e6 * seconds:,.0f} us, numpy {1e6 * numpy_seconds:,.0f} us ({ratio:.1f} x)")
    assert_full_size(
        ratio > MIN_SPEEDUP[name], f"{name} is {ratio:.1f} times as fast as NumPy; expected {MIN_SPEEDUP[name]}"
    )
