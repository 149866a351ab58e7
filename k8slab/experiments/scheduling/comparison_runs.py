"""Execution of the runs of a comparison on a thread pool."""

from __future__ import annotations

import os
import threading
from collections.abc import Iterable, Iterator
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from dataclasses import dataclass
from itertools import islice
from typing import TYPE_CHECKING, Final, NamedTuple

from k8slab.domain.arrays import Ints
from k8slab.experiments.progress import ProgressBar
from k8slab.experiments.scheduling.orders import order_nodes, order_pods, reorder_departures
from k8slab.experiments.scheduling.placement import columns, place_columns
from k8slab.experiments.scheduling.placement_metrics import Measurement, Metrics, measure
from k8slab.policies import Policy
from k8slab.policies.feasibility import GpuModel

if TYPE_CHECKING:
    from k8slab.datasets import Cluster, Workload

THREADS: Final = "k8slab-compare"


class Task(NamedTuple):
    """The settings that differ between runs."""

    policy: Policy
    seed: int
    node_order: str


class _Cancelled(Exception):
    """Ends a run whose result is no longer needed."""


@dataclass(frozen=True, eq=False)
class Runner:
    """The inputs and settings that all runs share.

    `run_count` is the size of the whole comparison. The engine uses it to decide whether to load compiled kernels.
    """

    cluster: Cluster
    workload: Workload
    order: str
    daemons_first: bool
    departures: Ints | None
    gpu_model: GpuModel
    metrics: Metrics
    run_count: int

    def execute(
        self, tasks: Iterable[Task], workers: int | None, bar: ProgressBar
    ) -> Iterator[tuple[Task, Measurement]]:
        """Yield the runs as they finish. Kernels release the GIL, so threads use every core and share the inputs."""
        workers = workers or os.cpu_count() or 1
        stop = threading.Event()
        pool = ThreadPoolExecutor(workers, thread_name_prefix=THREADS)
        remaining = iter(tasks)
        submitted: dict[Future[Measurement], Task] = {}
        try:
            while True:
                # A short queue keeps memory and the cost of wait() independent of the number of seeds.
                for task in islice(remaining, 4 * workers - len(submitted)):
                    submitted[pool.submit(self._run, task, stop)] = task
                if not submitted:
                    return
                # The timeout keeps Ctrl-C and the progress bar responsive.
                wait(submitted, timeout=0.2, return_when=FIRST_COMPLETED)
                for future in [future for future in submitted if future.done()]:
                    bar.advance()
                    yield submitted.pop(future), future.result()
                bar.tick()
        finally:
            stop.set()
            pool.shutdown(wait=False, cancel_futures=True)

    def _run(self, task: Task, stop: threading.Event) -> Measurement:
        def check_cancelled(done: int) -> None:
            if stop.is_set():
                raise _Cancelled

        cluster, workload = order_nodes(self.cluster, task.node_order, task.seed), self.workload
        order = order_pods(workload, self.order, task.seed, self.daemons_first)
        placement = place_columns(
            cluster, workload, task.policy, columns(cluster, workload, order),
            seed=task.seed, ties=task.policy.ties, arrival=order, path=None, progress=check_cancelled,
            leave=reorder_departures(self.departures, order), beside=(self.run_count - 1) * len(workload),
            gpu_model=self.gpu_model,
        )  # fmt: skip
        return measure(placement, self.metrics)
