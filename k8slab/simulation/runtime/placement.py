"""Set up the placement of pods for one simulation run."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from k8slab.application.scheduling.controller import PlacerPort
from k8slab.application.scheduling.preemptor import WORKLOAD
from k8slab.datasets.cluster import Cluster
from k8slab.domain.api_objects import Service
from k8slab.domain.pod_spec import Requirement
from k8slab.policies import Policy
from k8slab.policies.incremental.indexed_placer import IndexedPlacer
from k8slab.policies.incremental.routed_placer import RoutedPlacer
from k8slab.policies.routing import RoutedPolicy
from k8slab.simulation.workloads.specs import (
    Deployment,
    Part,
    StatefulSet,
    pods_by_scheduler,
)
from k8slab.state.cluster_state import ClusterState


def placer_for_run(
    policy: Policy, state: ClusterState, seed: int, cluster: Cluster, parts: Sequence[Part]
) -> PlacerPort:
    """Return a placer that can fast-forward, unless the run's pods use several profiles."""
    if not isinstance(policy, RoutedPolicy):
        return IndexedPlacer(policy, state, seed=seed)
    existing = [pods for pods in (cluster.bound, cluster.nominated) if pods is not None]
    used = {policy.for_scheduler(name) for name in pods_by_scheduler([*parts, *existing])}
    return IndexedPlacer(used.pop(), state, seed=seed) if len(used) == 1 else RoutedPlacer(policy, state, seed=seed)


def with_default_spread(cluster: Cluster, parts: Sequence[Part]) -> Cluster:
    """Return the cluster with a selector for each Deployment and StatefulSet.

    kube-scheduler uses these selectors to apply default topology spread to pods that have no constraints of their own.
    """
    spread = [part for part in parts if isinstance(part, Deployment | StatefulSet)]
    if not spread:
        return cluster
    selectors = [Service(part.namespace, part.name, (Requirement(WORKLOAD, "In", (part.name,)),)) for part in spread]
    return replace(cluster, objects=replace(cluster.objects, services=(*cluster.objects.services, *selectors)))
