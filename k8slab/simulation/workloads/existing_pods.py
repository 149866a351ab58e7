"""Hand the pods that exist at the start of a run to the imported workloads that own them."""

from collections.abc import Sequence

import numpy as np

from k8slab.application.runtime.labels import WORKLOAD
from k8slab.application.workloads.controller import WorkloadController
from k8slab.simulation.workloads.imported import ExistingPods, ImportedWorkload
from k8slab.simulation.workloads.specs import Part
from k8slab.state.cluster_state import ClusterState


def add_existing_pods(state: ClusterState, parts: Sequence[Part]) -> None:
    """Add the pods that are pending at the start."""
    for part in parts:
        if isinstance(part, ExistingPods):
            part.add_to(state)


def assign_owners(state: ClusterState, workloads: WorkloadController, parts: Sequence[Part]) -> list[int]:
    """Make each imported workload the owner of the pods that have its name as their WORKLOAD label.

    Returns the indices of the workloads that have pods.
    """
    owners = {part.name: workloads.owner(part.name) for part in parts if isinstance(part, ImportedWorkload)}
    if not owners:
        return []
    rows = np.flatnonzero(state.pod_alive)
    names = state.pod_columns(rows).labels.get(WORKLOAD)
    if names is None:
        return []
    owner_of = np.array([*(owners.get(name, -1) for name in names.values), -1])[names.codes]
    state.set_owners(rows, owner_of)
    workloads.existing_pods = state.pod_count
    workloads.adopt()
    return list(np.unique(owner_of[owner_of >= 0]).tolist())
