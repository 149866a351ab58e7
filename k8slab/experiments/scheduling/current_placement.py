"""The placement that a cluster dump records, as a reference for the policies that place its pods again."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

import numpy as np

from k8slab.datasets import Cluster, Workload
from k8slab.domain.arrays import Ints
from k8slab.experiments.scheduling.placement import NODES_GIVEN, Placement
from k8slab.policies import FILTERS, Policy

CURRENT: Final = "current placement"


def current_placement(cluster: Cluster, workload: Workload) -> Placement | None:
    """Return where the workload's pods run now, or None if they do not run on this cluster."""
    current = workload.current_nodes
    if current is None:
        return None
    rows = np.array([*map(cluster.names.row, current.values), -1], dtype=np.int64)[current.codes]
    running = current.codes >= 0
    if not running.any() or (rows[running] < 0).any():
        return None
    return _given(cluster, workload, rows)


def bound_placement(cluster: Cluster) -> Placement:
    """Return a placement whose workload is the cluster's bound pods, so that they define what is stranded."""
    nodes = replace(cluster, bound=None, bound_node=cluster.bound_node[:0])
    pods = Workload.synthetic(1).take([]) if cluster.bound is None else cluster.bound
    return _given(nodes, pods, cluster.bound_node)


def _given(cluster: Cluster, workload: Workload, rows: Ints) -> Placement:
    policy = Policy(CURRENT, "The nodes on which the pods run in the input.", FILTERS, ())
    return Placement(cluster, workload, policy, 0, policy.ties, None, rows, "stepwise", 0.0, path_reason=NODES_GIVEN)
