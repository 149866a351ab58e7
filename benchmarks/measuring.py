"""Helpers that time placement and record the results for `python -m benchmarks.table`.

Times are CPU seconds of the whole call, from Cluster and Workload to Placement. Every implementation runs on one
core, so other load on the machine has little effect on the ratios.
"""

import gc
import hashlib
import os
import statistics
import time
import tracemalloc
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final, NamedTuple

import pytest

import k8slab
from benchmarks.sizes import SMALL, check_answer, sized

# The keys of the rates (pods per second) in `extra_info`, slowest first.
PATHS: Final = ("plain Python", "numpy", "full scan", "engine")
ROUNDS: Final = 3
# What the running benchmark has passed to `report`.
REPORTED: Final[list[str]] = []


class Baseline(NamedTuple):
    """A slower implementation. `run` places the first `pods` pods and returns their node rows."""

    path: str
    pods: int
    run: Callable[[], Any]
    rounds: int = ROUNDS


def report(measurement: str, result: str) -> None:
    """Print a measurement, after asserting the computed answer. The manual shows it only if a limit fails."""
    if not SMALL:
        REPORTED.append(f"{measurement}: {result}")
        print(f"\n{REPORTED[-1]}")


def data_path(*parts: str) -> Path:
    """Return a path in the folder K8SLAB_DATA, or skip the benchmark."""
    path = Path(os.environ.get("K8SLAB_DATA", ""), *parts)
    if "K8SLAB_DATA" not in os.environ or not path.exists():
        pytest.skip(f"set K8SLAB_DATA to a folder that contains {Path(*parts)}")
    return path


def cpu_seconds(run: Callable[[], Any], rounds: int = ROUNDS) -> tuple[Any, float]:
    """Return the result of `run` and its median CPU time in seconds."""
    times = []
    for _ in range(sized(rounds, 1)):
        start = time.process_time()
        found = run()
        times.append(time.process_time() - start)
    return found, statistics.median(times)


def peak_bytes(run: Callable[[], Any]) -> int:
    """Return the peak memory that `run` allocates, including its result but not allocations inside kernels."""
    gc.collect()
    tracemalloc.start()
    try:
        run()
        return tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


def peak_process_bytes() -> int:
    """Return this process's peak resident memory, on Linux. `ru_maxrss` would start at the peak of its parent."""
    lines = Path("/proc/self/status").read_text().splitlines()
    return 1024 * next(int(line.split()[1]) for line in lines if line.startswith("VmHWM"))


def digest(node_rows: Any) -> str:
    """Return a 12-digit hash of a placement."""
    return hashlib.sha256(node_rows.astype("<i8").tobytes()).hexdigest()[:12]


def measure(
    benchmark: Any,
    cluster: k8slab.Cluster,
    workload: k8slab.Workload,
    baselines: list[Baseline],
    *,
    rounds: int = ROUNDS,
    **info: Any,
) -> k8slab.Placement:
    """Time kube-default with `schedule()` and with each baseline, and assert that the placements are equal.

    `info` is added to the JSON: `row` for a row of the table, or `sweep` and `x` for a point of a plot.
    """

    def place() -> k8slab.Placement:
        return k8slab.schedule(cluster, workload, "kube-default", ties="lowest", progress=False)

    placement = benchmark.pedantic(place, rounds=rounds, warmup_rounds=1)
    assert (placement.requested() <= placement.allocatable).all()
    check_answer(placement.node_rows)
    rates = {"engine": len(workload) / benchmark.stats.stats.median}
    for path, pods, run, times in baselines:
        found, seconds = cpu_seconds(run, times)
        assert list(found) == placement.node_rows[:pods].tolist(), f"{path} gives a different placement"
        rates[path] = pods / seconds
    sizes = {"nodes": len(cluster), "pods": len(workload), "path": placement.path}
    memory = {"digest": digest(placement.node_rows), "peak_bytes": peak_bytes(place)}
    benchmark.extra_info.update(sizes | memory | info | rates)
    print(f"\n{', '.join(f'{path} {rate:,.0f}' for path, rate in rates.items())} pods/s ({placement.path})")
    return placement


def library_baseline(
    path: str, cluster: k8slab.Cluster, workload: k8slab.Workload, pods: int, rounds: int = ROUNDS
) -> Baseline:
    """Return a warmed-up baseline that runs kube-default on the path "scan" or "stepwise"."""
    first = workload.take(range(pods))

    def run() -> list[int]:
        rows = k8slab.schedule(cluster, first, "kube-default", ties="lowest", path=path, progress=False).node_rows
        return rows.tolist()

    k8slab.schedule(cluster, first.take(range(1)), "kube-default", ties="lowest", path=path, progress=False)
    return Baseline({"scan": "full scan", "stepwise": "numpy"}[path], pods, run, rounds)
