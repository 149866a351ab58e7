"""The speed-up of a sweep on two workers, and its overhead and memory per run. These are wall-clock times."""

import time
import tracemalloc
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pandas as pd
import pytest

import k8slab
from benchmarks.measuring import report
from benchmarks.sizes import assert_full_size, check_answer, sized
from k8slab.experiments.runtime.scenario import example_scenario, parse_scenario

RUNS = sized(5_000, 200)


@contextmanager
def two_workers(executor: str) -> Iterator[dict[str, Any]]:
    """Yield the arguments of `sweep` for two local processes, or for a Dask cluster of two."""
    if executor == "processes":
        yield {"workers": 2}
        return
    distributed = pytest.importorskip("distributed")
    with (
        distributed.LocalCluster(
            n_workers=2,
            threads_per_worker=1,
            host="127.0.0.1",
            dashboard_address=None,
            scheduler_kwargs={"dashboard": False, "dashboard_address": "127.0.0.1:0"},
        ) as cluster,
        distributed.Client(cluster) as client,
    ):
        yield {"client": client}


def timed(function: Any, grid: dict[str, Any], seeds: int, **options: Any) -> tuple[pd.DataFrame, float]:
    start = time.perf_counter()
    frame = k8slab.sweep(function, grid, seeds, progress=False, **options).frame
    return frame, time.perf_counter() - start


@pytest.mark.filterwarnings("ignore:.*All failures of")  # The run ends before the outage of the example.
def test_speedup_of_two_workers() -> None:
    """The serial sweep has its kernels loaded. The parallel times include the workers' imports and kernel loads."""
    simulation = parse_scenario(example_scenario()).simulation

    def simulate(policy: str, seed: int) -> Any:
        return simulation.replaced(policy=policy, seed=seed).run(sized("6h", "10m"))

    grid = {"policy": ["kube-default", "most-allocated"]}
    timed(simulate, grid, 1, workers=1)
    seeds = sized(max(2, round(20 / timed(simulate, grid, 1, workers=1)[1])), 1)  # 20 s of work
    expected, serial = timed(simulate, grid, seeds, workers=1)
    check_answer(expected[["policy", "seed", "pods_placed"]])
    for executor in ("processes", "dask"):
        with two_workers(executor) as options:
            frame, seconds = timed(simulate, grid, seeds, **options)
        pd.testing.assert_frame_equal(frame, expected, check_exact=True)
        name = f"{serial:.0f} s of simulations on two workers ({executor}), against one (wall time)"
        report(name, f"{serial / seconds:.2f} times as fast")


def trivial(x: int, seed: int) -> dict[str, int]:
    return {"value": x + seed}


@pytest.mark.parametrize("executor", ["processes", "dask"])
def test_overhead_is_under_10_ms_per_run(executor: str, tmp_path: Path) -> None:
    with two_workers(executor) as options:
        frame, seconds = timed(trivial, {"x": range(RUNS // 10)}, 10, out=tmp_path, **options)
    assert frame["value"].tolist() == [x + seed for x in range(RUNS // 10) for seed in range(10)]
    check_answer(frame["value"])
    name = f"Overhead per run ({executor}) over {RUNS:,} runs, with the journal and the tables (wall time)"
    report(name, f"{1000 * seconds / RUNS:.1f} ms")
    assert_full_size(seconds / RUNS < 0.010)


def test_memory_grows_only_by_the_rows_of_the_frame() -> None:
    def peak_bytes(runs: int) -> int:
        tracemalloc.start()
        try:
            frame, _ = timed(trivial, {"x": range(runs // 10)}, 10, workers=2)
            assert len(frame) == runs
            check_answer(frame["value"])
            return tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()

    peak_bytes(10)
    small, large = peak_bytes(RUNS // 10), peak_bytes(RUNS)
    per_run = (large - small) / (RUNS - RUNS // 10)
    print(f"\npeak memory {large / 1e6:.1f} MB for {RUNS:,} runs, {per_run:.0f} bytes per additional run")
    assert_full_size(per_run < 1000)
