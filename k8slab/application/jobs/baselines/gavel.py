"""Gavel's heterogeneity-aware least attained service."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

import numpy as np

from k8slab.application.jobs.baselines.amounts import GPUS, nodes_for, request, runnable, total, usual_size

if TYPE_CHECKING:
    from k8slab.application.jobs.active_job import ActiveJob
    from k8slab.application.jobs.allocation_capacity import Capacity, NodeCapacity
    from k8slab.domain.arrays import Floats

# The node label that selects a GPU type, as pairs of key and value.
GpuType = tuple[tuple[str, str], ...]


@dataclass(frozen=True)
class GavelLas:
    """Max-min fairness over GPU types, by linear program. The queue "gavel-las", in rounds of 6 min.

    It follows Narayanan et al., "Heterogeneity-Aware Cluster Scheduling Policies for Deep Learning Workloads", OSDI
    2020. The program gives each job a fraction of the time on each type. A round runs the jobs that are furthest behind
    those fractions, each on one type. The differences from the paper are:

    - Jobs have equal weights and do not share GPUs, and their speeds on each type are known from `speed`.
    - The time that a job is owed accumulates over its life. The paper counts from the last change of the fractions.
    - GPUs that the program leaves over go to any job that fits, not to a water-filling step.

    Jobs without GPUs start in the queue's order if they fit.
    """

    # The rounds that each job was owed on each type, and those that it got.
    _owed: dict[tuple[ActiveJob, GpuType], float] = field(default_factory=dict, init=False, repr=False, compare=False)
    _got: dict[tuple[ActiveJob, GpuType], int] = field(default_factory=dict, init=False, repr=False, compare=False)

    def __call__(self, jobs: list[ActiveJob], capacity: Capacity) -> dict[ActiveJob, Any]:
        """Choose the jobs of one round, and their GPU types.

        Parameters
        ----------
        jobs : list of ActiveJob
            The running and the waiting jobs.
        capacity : Capacity
            The resources to divide.

        Returns
        -------
        dict
            The answer of an allocation function.
        """
        nodes: dict[GpuType, list[NodeCapacity]] = {}
        for node in capacity.nodes:
            if node.gpus:
                nodes.setdefault(tuple(node.gpu_label.items()), []).append(node)
        jobs = runnable(jobs, capacity)
        gpu_jobs = [job for job in jobs if job.gpus]
        speeds = {(job, kind): _speed(job, kind, nodes[kind], capacity) for job in gpu_jobs for kind in nodes}
        gpus = {kind: sum(total(node)[GPUS] for node in nodes[kind]) for kind in nodes}
        if speeds:
            table = np.reshape(list(speeds.values()), (len(gpu_jobs), len(nodes)))
            shares = time_shares(table, np.array([job.gpus for job in gpu_jobs]), np.array([*gpus.values()]) / 1000)
            for pair, share in zip(speeds, shares.flat, strict=True):
                self._owed[pair] = self._owed.get(pair, 0.0) + share
        free = total(capacity)
        answer: dict[ActiveJob, Any] = {}
        pairs = sorted((pair for pair in speeds if speeds[pair]), key=self._priority, reverse=True)
        for job, kind in [*pairs, *((job, ()) for job in jobs if not job.gpus)]:
            amounts = request(job, usual_size(job))
            if job not in answer and (amounts <= free).all() and amounts[GPUS] <= gpus.get(kind, 0):
                answer[job] = (usual_size(job), dict(kind))
                free -= amounts
                gpus[kind] = gpus.get(kind, 0) - amounts[GPUS]
                self._got[job, kind] = self._got.get((job, kind), 0) + 1
        return answer

    def _priority(self, pair: tuple[ActiveJob, GpuType]) -> tuple[float, float]:
        owed = self._owed[pair]
        if owed < 1e-9:
            return 0.0, 0.0
        return owed / self._got[pair] if pair in self._got else np.inf, owed


def _speed(job: ActiveJob, kind: GpuType, nodes: list[NodeCapacity], capacity: Capacity) -> float:
    names = nodes_for(job, usual_size(job), nodes)
    return job.speed_on(names) if len(names) == usual_size(job) and capacity.could_run(job, dict(kind)) else 0.0


def time_shares(speeds: Floats, job_gpus: Floats, type_gpus: Floats) -> Floats:
    """Return float64[J, T]: the fraction of the time for each job on each GPU type.

    It maximizes the least service: a job's GPUs times its mean speed, relative to its speed on a GPU drawn at random.

    speeds : float64[J, T]  0 where a job cannot run
    """
    from scipy import sparse
    from scipy.optimize import linprog

    jobs, types = speeds.shape
    usual = speeds @ type_gpus / type_gpus.sum()
    service = job_gpus[:, None] * speeds / np.where(usual > 0, usual, 1.0)[:, None]
    per_job = sparse.kron(sparse.identity(jobs), np.ones((1, types)), format="csr")
    per_type = sparse.kron(job_gpus[None, :], sparse.identity(types))
    # The variables are the fractions, followed by the least service.
    constraints = sparse.bmat(
        [[-per_job.multiply(service.ravel()), (usual > 0)[:, None].astype(float)], [per_job, None], [per_type, None]]
    )
    limits = np.concatenate([np.zeros(jobs), np.ones(jobs), type_gpus])
    bounds = [*((0, float(speed > 0)) for speed in speeds.flat), (0, service.max())]
    solution = linprog(np.append(np.zeros(speeds.size), -1.0), constraints, limits, bounds=bounds)
    assert solution.success, solution.message  # no time for any job is always feasible
    return np.asarray(solution.x[:-1].reshape(jobs, types))
