"""Turn a trace into the nodes and pods of a replay, on a pool or on a cluster."""

from collections.abc import Sequence
from typing import Final

import numpy as np

from k8slab.datasets import Cluster, Trace, Workload
from k8slab.datasets.traces.card import RESHAPED
from k8slab.domain.cluster.overcommit import physical_size
from k8slab.domain.cluster.resources import CPU, ResourceSchema
from k8slab.domain.notices import emit_warnings
from k8slab.errors import InputError
lazy from k8slab.simulation.node_autoscaling.instance_types import NodeGroup

_MAX_CORES_PER_POD: Final = 16
_MAX_ADDED_NODES: Final = 512  # per node group, for sizing pods


def nodes_and_pods(
    trace: Trace | Workload,
    *,
    cluster: Cluster | None,
    cores_per_pod: int | None,
    processors: int | None,
    gpus: int | None,
    groups: Sequence[NodeGroup],
) -> tuple[Cluster, Workload]:
    """Return the inputs of a simulation. `groups` are the node groups of its autoscalers; see `replay` for the rest."""
    if cluster is not None and (processors, gpus) != (None, None):
        raise InputError("the numbers of processors and GPUs are the size of a pool. Pass either them or a cluster")
    if cores_per_pod is not None and (cluster is None or isinstance(trace, Workload) or not trace.counts_processors):
        raise InputError("the cores per pod apply only to a trace that counts processors, such as SWF, on a cluster")
    if isinstance(trace, Workload):
        if cluster is None:
            raise InputError("a Workload needs a cluster. Only a Trace can run on a pool of processors")
        return cluster, trace
    if cluster is None:
        return trace.pool(processors, gpus)
    # Totals are split into pods that fit the present nodes, or the nodes that autoscalers can add. Processors are
    # split by the cores of the present nodes, and the autoscalers' nodes count only if the cluster is empty.
    nodes = _at_full_size(cluster, groups) if groups and not trace.counts_processors else cluster
    if cores_per_pod is None:
        cores_per_pod = _common_cores(_at_full_size(cluster, groups) if groups and not len(cluster) else cluster)
    pods = trace.workload(nodes, cores_per_pod=cores_per_pod)
    emit_warnings(notice for notice in pods.notices if notice.code == RESHAPED)
    return cluster, pods


def _at_full_size(cluster: Cluster, groups: Sequence[NodeGroup]) -> Cluster:
    """Return the free capacity of the nodes, and the nodes that autoscalers can add. Pods are sized for both."""
    schema = ResourceSchema.of([*cluster.schema.names, *(name for g in groups for name in g.instance_type.resources)])
    present = cluster.with_schema(schema)
    # The state 0 is "ready".
    free = np.maximum(physical_size(present) - present.requested(), 0)[:, present.states == 0]
    added = [min(group.max_size - group.first_size, _MAX_ADDED_NODES) for group in groups]
    # One column for each group, which is then repeated for each node that the group can add.
    group_sizes = np.stack([schema.vector(g.instance_type.amounts()) for g in groups], axis=1)
    sizes = np.hstack([free, group_sizes.repeat(added, axis=1)])
    return Cluster.of([f"node-{at}" for at in range(sizes.shape[1])], sizes, schema)


def _common_cores(cluster: Cluster) -> int:
    """Return the most common number of free cores, among the nodes that their pods do not fill."""
    total, used = (amounts[cluster.schema.index(CPU)] for amounts in (physical_size(cluster), cluster.requested()))
    free = (total - used) // 1000
    # An empty node counts even if it has less than one core.
    cores, nodes = np.unique(free[(free > 0) | (used == 0)], return_counts=True)
    return int(np.clip(cores[nodes.argmax()], 1, _MAX_CORES_PER_POD)) if len(cores) else _MAX_CORES_PER_POD
