"""The gangs of a workload that is placed at once."""

from collections import Counter
from collections.abc import Callable

import numpy as np

from k8slab.application.jobs.table import job_numbers, min_counts
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import PodColumns
from k8slab.domain.cluster.job_columns import GANG, TOPOLOGY_KEY
from k8slab.errors import InputError
from k8slab.policies.batch import batch_of
from k8slab.policies.engine.gangs import Gangs
from k8slab.policies.results import Evaluation
lazy from k8slab.datasets import Cluster, Workload
lazy from k8slab.experiments.scheduling.placement import Placement


def gangs_of(cluster: Cluster | None, workload: Workload) -> Gangs | None:
    """Return the gangs by workload row, or None if each pod can be placed alone."""
    if GANG not in workload.labels or not len(workload):
        return None
    pods = workload.columns(workload.schema)
    job = job_numbers(pods)
    size = np.bincount(job)
    stated = np.full(len(size), np.nan)
    np.fmax.at(stated, job, min_counts(pods))
    # Pods that run already count toward a stated minimum.
    running = Counter(_gang_names(cluster.bound) if cluster is not None and cluster.bound is not None else ())
    peers = np.array([running[name] if name[1] else 0 for name in _gang_names(workload)]) if running else 0
    needed = np.where(np.isnan(stated[job]), size[job], np.maximum(stated[job] - peers, 1)).astype(np.int64)
    if (needed == 1).all():
        return None
    _, first_row = np.unique(job, return_index=True)
    return Gangs(np.where(needed > 1, first_row[job], np.arange(len(job))), needed)


def refuse_topology(cluster: Cluster, workload: Workload) -> None:
    """Raise InputError if the pods of a gang must share a topology domain, and the cluster has more than one."""
    keys = workload.labels.get(TOPOLOGY_KEY)
    if keys is None or GANG not in workload.labels:
        return
    names = _gang_names(workload)
    sizes = Counter([*names, *(() if cluster.bound is None else _gang_names(cluster.bound))])
    required = {(name, key) for name, key in zip(names, keys.to_array(), strict=True) if key and name[1]}
    for name, key in sorted(required):
        domains = cluster.labels.get(key)
        if sizes[name] > 1 and (domains is None or np.ptp(domains.codes) or domains.codes[0] < 0):
            raise InputError(
                f"the pods of the gang {name[1]!r} must share one {key}, but a placement without time decides pod by "
                "pod. Use Simulation(cluster, workload) or replay, which keep the topology, or remove the topology_key"
            )


def lacking_gangs(placement: Placement) -> Ints:
    """Return int64[P]: the minimum count of each pod's gang, if the pod got no node and needs its peers, or else 0."""
    gangs = gangs_of(placement.cluster, placement.workload)
    if gangs is None or batch_of(placement.policy):  # A batch policy may omit a gang that fits.
        return np.zeros(len(placement), dtype=np.int64)
    return np.where((gangs.needed > 1) & (placement.initial_node_rows < 0), gangs.needed, 0)


def message_with_gang(evaluation: Evaluation, lacking: int) -> str:
    """Return the scheduler's message, after the cause if a gang has kept the pod from a feasible node."""
    if lacking and evaluation.feasible.any():
        return f"The pod's gang needs {lacking:,} pods at once, and fewer fit. {evaluation.message()}"
    return evaluation.message()


def _gang_names(pods: Workload) -> list[tuple[str, str | None]]:
    """Return the namespace and the gang of each pod, or nothing if no pod has a gang."""
    if GANG not in pods.labels:
        return []
    return list(zip(pods.namespaces.to_array(), pods.labels[GANG].to_array(), strict=True))


def assign_gangs(
    assign: Callable[[PodColumns], tuple[Ints, Ints, float]], pods: PodColumns, gangs: Gangs
) -> tuple[Ints, Ints, float]:
    """Call a batch policy until it splits no gang, each time without the last gang that it has split.

    `assign` and the result are as in `batch_call.assign`: the nodes, the order of the pods, and the seconds.
    """
    is_offered = np.ones(len(pods), dtype=np.bool_)
    total_seconds = 0.0
    while is_offered.any():
        offered = np.flatnonzero(is_offered)
        node_rows = np.full(len(pods), -1)
        node_rows[offered], order, seconds = assign(pods.take(offered))
        total_seconds += seconds
        split = gangs.number[gangs.are_split(node_rows)]
        if not len(split):
            return node_rows, np.concatenate([offered[order], np.flatnonzero(~is_offered)]), total_seconds
        is_offered &= gangs.number != split[-1]
    return np.full(len(pods), -1), np.arange(len(pods)), total_seconds
