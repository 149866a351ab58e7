"""`score_nodes`: a policy's score of every node for every pod, without a placement."""

from __future__ import annotations

from dataclasses import replace

import numpy as np
import pandas as pd

from k8slab import limits
from k8slab.datasets import Cluster, Workload
from k8slab.domain.notices import emit_warnings
from k8slab.experiments.progress import progress_bar
from k8slab.experiments.scheduling.placement_inputs import build_columns, check_inputs, mismatch_notices
from k8slab.policies import PolicyLike, as_policy
from k8slab.policies.feasibility import GpuModel, check_gpu_model, effective_policy
from k8slab.policies.versions import following_cluster


def score_nodes(
    cluster: Cluster, workload: Workload, policy: PolicyLike = "kube-default", *, gpu_model: GpuModel = "devices"
) -> pd.DataFrame:
    """Score every node for every pod, on the cluster as it is. No pod is bound.

    Parameters
    ----------
    cluster : Cluster
        The nodes, including any pods that already run on them.
    workload : Workload
        The pods, each of which is evaluated as if it arrived first.
    policy : str, Policy or plugin, default "kube-default"
        As for `schedule`. A policy that samples nodes scores all of them here.
    gpu_model : {"devices", "pooled"}, default "devices"
        How GPU requests are checked; see `schedule`.

    Returns
    -------
    pandas.DataFrame
        One row per pod and one column per node, labeled by name. A cell has the total score that `Placement.explain`
        shows, or NaN if a filter rejects the node.

    Raises
    ------
    InputError
        If the frame would have more than 20,000,000 cells, or a pod already runs on the cluster.
    """
    check_inputs(cluster, workload)
    limits.SCORES.check(len(workload) * len(cluster), f"{len(workload):,} pods on {len(cluster):,} nodes")
    chosen = following_cluster(as_policy(policy), cluster.objects)
    emit_warnings(mismatch_notices([chosen], cluster, workload))
    chosen = chosen.map_profiles(lambda profile: replace(profile, sampling=None))
    chosen = effective_policy(chosen, check_gpu_model(gpu_model), cluster, workload)
    snapshot = chosen.snapshot(*build_columns(cluster, workload))
    totals = np.empty((len(workload), len(cluster)))
    with progress_bar("scoring nodes", len(workload)) as bar:
        for pod in range(len(workload)):
            evaluation = chosen.evaluate_snapshot(snapshot, pod)
            totals[pod] = np.where(evaluation.feasible, evaluation.total, np.nan)
            bar.advance()
    pods, nodes = pd.Index(list(workload.names), name="pod"), pd.Index(list(cluster.names), name="node")
    return pd.DataFrame(totals, index=pods, columns=nodes, copy=False)
