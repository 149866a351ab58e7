"""The suite queues-v2: job queues from published models. It is released, so a change needs a new version."""

from dataclasses import replace
from typing import Final, NamedTuple

import numpy as np
lazy import pandas as pd

from k8slab.datasets.cluster import Cluster
from k8slab.datasets.suites import job_models
from k8slab.datasets.suites.draws import Draws
from k8slab.datasets.suites.families import GENERATED
from k8slab.datasets.suites.suite import Generator, Suite, generated_inputs
from k8slab.datasets.traces.loading import load_trace
from k8slab.datasets.workload import Workload

_JOBS: Final = 1000
# The models have no users, so jobs get their tenants at random, as in queues-v1.
_TENANT_SHARES: Final = (0.5, 0.25, 0.15, 0.1)


class Machine(NamedTuple):
    """The jobs of a pool of processors.

    processors : a power of two
    load       : the work as a share of the capacity, over the time in which jobs arrive
    limit_h    : the longest run time and estimate, in hours
    is_exact   : whether the estimates equal the run times
    """

    processors: int
    load: float
    limit_h: int = 18
    is_exact: bool = False

    def __call__(self, draws: Draws) -> tuple[Cluster, Workload]:
        limit_s = self.limit_h * job_models.HOUR_S
        size = job_models.sizes(draws, _JOBS, self.processors)
        run_s = np.minimum(job_models.run_times(draws, size), limit_s)
        span_s = int(size @ run_s) / (self.load * self.processors)
        columns = {
            "job": [f"j{row}" for row in range(_JOBS)],
            "submit": job_models.submit_times(draws, _JOBS, span_s),
            "duration": run_s,
            "estimate": run_s if self.is_exact else job_models.estimates(draws, run_s, limit_s),
            "tenant": [f"team-{number}" for number in draws.weighted(_TENANT_SHARES, _JOBS)],
            "processors": size,
        }
        cluster, workload = load_trace(pd.DataFrame(columns)).pool(self.processors)
        return replace(cluster, source=GENERATED), replace(workload, source=GENERATED)


_TUNE: Final[dict[str, Generator]] = {
    "64 processors, 80 % load": Machine(64, 0.8),
    "128 processors, 60 % load": Machine(128, 0.6),
    "128 processors, 80 % load": Machine(128, 0.8),
    "256 processors, 60 % load": Machine(256, 0.6),
    "256 processors, 80 % load": Machine(256, 0.8),
    "512 processors, 80 % load": Machine(512, 0.8),
    "128 processors, limit of 24 h": Machine(128, 0.7, limit_h=24),
    "256 processors, exact estimates": Machine(256, 0.7, is_exact=True),
}

_REPORT: Final[dict[str, Generator]] = {
    "64 processors, 70 % load": Machine(64, 0.7),
    "128 processors, 50 % load": Machine(128, 0.5),
    "128 processors, 70 % load": Machine(128, 0.7),
    "128 processors, 90 % load": Machine(128, 0.9),
    "256 processors, 70 % load": Machine(256, 0.7),
    "256 processors, 90 % load": Machine(256, 0.9),
    "512 processors, 70 % load": Machine(512, 0.7),
    "1,024 processors, 70 % load": Machine(1024, 0.7),
    "256 processors, limit of 36 h": Machine(256, 0.7, limit_h=36),
    "128 processors, exact estimates": Machine(128, 0.7, is_exact=True),
}

SUITE: Final = Suite(
    "queues-v2",
    "replay",
    "bounded_slowdown_mean",
    higher_is_better=False,
    # The queue "kubernetes" takes seconds for each run, and ten seeds can still show a loss among 26 queues.
    seeds=10,
    inputs=generated_inputs(_TUNE, _REPORT),
)
