"""The requests of jobs and the capacity as vectors: milli-CPU, bytes of memory and milli-GPU."""

from typing import Final

import numpy as np

lazy from k8slab.application.jobs.active_job import ActiveJob
lazy from k8slab.application.jobs.allocating.allocation_capacity import Capacity, NodeCapacity
lazy from k8slab.domain.arrays import Floats

# The index of the milli-GPU in a vector.
GPUS: Final = 2


def total(capacity: Capacity | NodeCapacity) -> Floats:
    """Return what one node offers, or all nodes together.

    Parameters
    ----------
    capacity : Capacity or NodeCapacity
        All nodes, or one node.

    Returns
    -------
    float64[3]
        Milli-CPU, bytes of memory and milli-GPU.
    """
    return np.rint([1000 * capacity.cpu, capacity.memory_bytes, 1000 * capacity.gpus])


def request(job: ActiveJob, size: int) -> Floats:
    """Return what a job requests with a number of pods.

    Parameters
    ----------
    job : ActiveJob
        The job.
    size : int
        The number of pods.

    Returns
    -------
    float64[3]
        Milli-CPU, bytes of memory and milli-GPU.
    """
    pods = int(job.pods)
    return np.rint([1000 * job.cpu * size / pods, job.memory_bytes * size / pods, 1000 * job.gpus * size / pods])


def usual_size(job: ActiveJob) -> int:
    """Return the number of pods of a job in its trace, without the pods that have completed.

    Parameters
    ----------
    job : ActiveJob
        The job.

    Returns
    -------
    int
    """
    return min(int(job.pods), job.max_size)


def dominant_share(amounts: Floats, capacity: Floats) -> float:
    """Return the largest fraction of any resource.

    Parameters
    ----------
    amounts, capacity : float64[3]
        The results of `request` and `total`.

    Returns
    -------
    float
    """
    return float(max((amounts / np.maximum(capacity, 1)).tolist()))


def nodes_for(job: ActiveJob, size: int, nodes: list[NodeCapacity]) -> list[str]:
    """Return a node name for up to `size` pods, filling the nodes in order, to estimate the job's speed.

    Parameters
    ----------
    job : ActiveJob
        The job.
    size : int
        The number of pods.
    nodes : list of NodeCapacity
        The nodes, which count as empty.

    Returns
    -------
    list of str
        The argument for `ActiveJob.speed_on`. It is shorter than `size` if the pods do not fit.
    """
    pod = request(job, 1).tolist()
    names: list[str] = []
    for node in nodes:
        counts = [offer // amount for offer, amount in zip(total(node).tolist(), pod, strict=True) if amount > 0]
        names += [node.name] * int(min([size, *counts]))
        if len(names) >= size:
            break
    return names[:size]
