"""Set up the placement of pods for one simulation run."""

from __future__ import annotations

from collections.abc import Sequence

from k8slab.datasets.cluster import Cluster
from k8slab.policies import Policy
from k8slab.policies.incremental.service import PlacementService
from k8slab.policies.routing import RoutedPolicy
from k8slab.simulation.workloads.specs import Part, pods_by_scheduler
from k8slab.state.cluster_state import ClusterState


def placer_for_run(
    policy: Policy, state: ClusterState, seed: int, cluster: Cluster, parts: Sequence[Part]
) -> PlacementService:
    """Return the placement service of a run. If all pods use one profile, it gets only that and can fast-forward."""
    if isinstance(policy, RoutedPolicy):
        existing = [pods for pods in (cluster.bound, cluster.nominated) if pods is not None]
        used = {policy.for_scheduler(name) for name in pods_by_scheduler([*parts, *existing])}
        policy = used.pop() if len(used) == 1 else policy
    return PlacementService(policy, state, seed=seed)
