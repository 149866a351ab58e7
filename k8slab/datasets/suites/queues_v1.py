"""The suite queues-v1: job queues. It is released, so a change needs a new version in a new file."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

import numpy as np
lazy import pandas as pd

from k8slab.datasets.cluster import Cluster
from k8slab.datasets.suites.draws import Draws
from k8slab.datasets.suites.families import GENERATED, Nodes, cluster_of, node_columns
from k8slab.datasets.suites.suite import Generator, Suite, generated_inputs
from k8slab.datasets.traces.loading import load_trace
from k8slab.datasets.workload import Workload
from k8slab.domain.arrays import Ints

_JOBS: Final = 300
_SHORTEST_S: Final = 60
_TENANT_SHARES: Final = (0.5, 0.25, 0.15, 0.1)

# The weights of run times of 1 to 2 minutes, 2 to 4 minutes, and so on.
BROAD: Final = (1, 2, 4, 6, 6, 4, 2, 1)
NARROW: Final = (0, 0, 0, 0, 1)
HEAVY_TAIL: Final = (256, 160, 100, 62, 39, 24, 15, 9, 6, 4)
SHORT_OR_LONG: Final = (4, 4, 0, 0, 0, 0, 1, 1)


class Family(NamedTuple):
    """Jobs that arrive at random times, on a pool of processors or as gangs on GPU nodes.

    sizes        : the weight of each number of processors or GPUs
    run_times    : the weight of each range of run times: 1 to 2 minutes, 2 to 4 minutes, and so on
    capacity     : the processors of the pool, or the GPU nodes
    load         : the work as a share of the capacity, over the time in which jobs arrive
    overestimate : an estimate is the run time multiplied by a factor between 1 and this
    arrivals     : the relative rates of arrival in equal parts of that time
    batch        : the number of jobs that are submitted at once
    """

    sizes: Mapping[int, float]
    run_times: Sequence[float] = BROAD
    load: float = 0.8
    capacity: int | Nodes = 128
    overestimate: float = 3
    arrivals: Sequence[float] = (1,)
    batch: int = 1

    def __call__(self, draws: Draws) -> tuple[Cluster, Workload]:
        size = np.array(list(self.sizes), dtype=np.int64)[draws.weighted(list(self.sizes.values()), _JOBS)]
        shortest_s = _SHORTEST_S * 2 ** draws.weighted(self.run_times, _JOBS)
        run_s = shortest_s + draws.below(shortest_s, _JOBS)
        estimate_s = np.ceil(run_s * (1 + (self.overestimate - 1) * draws.uniform(_JOBS))).astype(np.int64)
        columns = {
            "job": [f"j{row}" for row in range(_JOBS)],
            "submit": self._submit_times(int(size @ run_s), draws),
            "duration": run_s,
            "estimate": estimate_s,
            "tenant": [f"team-{number}" for number in draws.weighted(_TENANT_SHARES, _JOBS)],
        }
        if isinstance(self.capacity, int):
            cluster, workload = load_trace(pd.DataFrame({**columns, "processors": size})).pool(self.capacity)
        else:
            gpus = np.minimum(size, self.capacity.gpus)
            pods = {"pods": size // gpus, "gpu_per_pod": gpus, "cpu_per_pod": gpus, "memory_per_pod": "1Gi"}
            cluster = cluster_of(node_columns([self.capacity]), GENERATED)
            workload = load_trace(pd.DataFrame({**columns, **pods})).workload(cluster)
        return replace(cluster, source=GENERATED), replace(workload, source=GENERATED)

    def _submit_times(self, work_s: int, draws: Draws) -> Ints:
        """Return sorted submit times in seconds, given the total processor-seconds or GPU-seconds of the jobs."""
        total = self.capacity if isinstance(self.capacity, int) else self.capacity.number * self.capacity.gpus
        # The period of arrivals is as long as the load requires, and has one part of `part_s` for each rate.
        part_s = int(work_s / (self.load * total * len(self.arrivals)))
        times = part_s * draws.weighted(self.arrivals, _JOBS) + draws.below(part_s, _JOBS)
        # The jobs of a batch share one of the drawn times.
        return np.sort(times[np.arange(_JOBS) // self.batch])


POWERS: Final = {1: 28, 2: 14, 4: 16, 8: 14, 16: 12, 32: 9, 64: 5, 128: 2}
ANY_WIDTH: Final = dict.fromkeys(range(1, 65), 1)
TRAINING: Final = {1: 50, 2: 15, 4: 15, 8: 12, 16: 6, 32: 2}
EIGHTS: Final = Nodes(8, 8, 96, 768)
CYCLES: Final = (1, 4, 4, 1, 1, 4, 4, 1)

_TUNE: Final[dict[str, Generator]] = {
    "parallel jobs": Family(POWERS),
    "parallel jobs, 50 % load": Family(POWERS, load=0.5),
    "serial jobs": Family({1: 1}, load=0.95, capacity=8),
    "exact estimates": Family(ANY_WIDTH, overestimate=1),
    "short or long jobs": Family(POWERS, SHORT_OR_LONG),
    "batches of ten": Family(POWERS, batch=10),
    "cycles of arrivals": Family(ANY_WIDTH, load=0.7, arrivals=CYCLES),
    "GPU training": Family(TRAINING, capacity=EIGHTS),
}

_REPORT: Final[dict[str, Generator]] = {
    "any width": Family(ANY_WIDTH),
    "95 % load": Family(POWERS, load=0.95),
    "heavy-tailed run times": Family(POWERS, HEAVY_TAIL, 0.7),
    "similar run times": Family(POWERS, NARROW),
    "poor estimates": Family(POWERS, overestimate=30),
    "rare whole-machine jobs": Family({1: 10, 4: 10, 8: 10, 64: 1}, capacity=64),
    "batches of 30, short or long jobs": Family(ANY_WIDTH, SHORT_OR_LONG, 0.6, batch=30),
    "one peak of arrivals": Family(POWERS, load=0.6, arrivals=(1, 1, 6, 1, 1)),
    "GPU training, heavy-tailed run times": Family(TRAINING, HEAVY_TAIL, capacity=EIGHTS),
    "GPU gangs on small nodes": Family({1: 4, 2: 2, 3: 1, 4: 2, 8: 2, 16: 1}, capacity=Nodes(8, 4, 48, 192)),
}

SUITE: Final = Suite(
    "queues-v1",
    "replay",
    "bounded_slowdown_mean",
    higher_is_better=False,
    seeds=16,
    inputs=generated_inputs(_TUNE, _REPORT),
)
