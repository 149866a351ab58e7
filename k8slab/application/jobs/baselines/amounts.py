"""The requests of jobs and the capacity as vectors: milli-CPU, bytes of memory and milli-GPU."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import numpy as np

if TYPE_CHECKING:
    from k8slab.application.jobs.active_job import ActiveJob
    from k8slab.application.jobs.allocation_capacity import Capacity, NodeCapacity
    from k8slab.domain.arrays import Floats

GPUS: Final = 2


def total(capacity: Capacity | NodeCapacity) -> Floats:
    """Return what one node offers, or all together."""
    return np.rint([1000 * capacity.cpu, capacity.memory_bytes, 1000 * capacity.gpus])


def request(job: ActiveJob, size: int) -> Floats:
    """Return what a job requests with this number of pods."""
    pods = int(job.pods)
    return np.rint([1000 * job.cpu * size / pods, job.memory_bytes * size / pods, 1000 * job.gpus * size / pods])


def usual_size(job: ActiveJob) -> int:
    """Return the number of pods of a job in its trace, without those that have completed."""
    return min(int(job.pods), job.max_size)


def dominant_share(amounts: Floats, capacity: Floats) -> float:
    """Return the largest fraction of any resource."""
    return float(max((amounts / np.maximum(capacity, 1)).tolist()))


def runnable(jobs: list[ActiveJob], capacity: Capacity) -> list[ActiveJob]:
    """Return the jobs that run or could run. Any other would hold back the rest for good."""
    return [job for job in jobs if job.size or capacity.could_run(job)]


def by_number(jobs: list[ActiveJob]) -> dict[int, ActiveJob]:
    """Return the jobs in order. Numbers are several times faster than jobs as keys, which counts at every event."""
    return {job._jobs: job for job in jobs}


def nodes_for(job: ActiveJob, size: int, nodes: list[NodeCapacity]) -> list[str]:
    """Return a node name for up to `size` pods, filling the nodes in order, to estimate the job's speed."""
    pod = request(job, 1).tolist()
    names: list[str] = []
    for node in nodes:
        counts = [offer // amount for offer, amount in zip(total(node).tolist(), pod, strict=True) if amount > 0]
        names += [node.name] * int(min([size, *counts]))
        if len(names) >= size:
            break
    return names[:size]
