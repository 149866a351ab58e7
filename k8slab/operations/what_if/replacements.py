"""Prepare a run in which most workloads will replace a few pods, at different times or in different continuations."""

from typing import Final

import numpy as np

from k8slab.datasets import Workload
from k8slab.domain.cluster.columns import Codes, PodColumns
from k8slab.domain.cluster.pod_spec import PLAIN
from k8slab.policies.claims.view import claim_ledger
from k8slab.policies.incremental.scan_cache import SHORT_RUN
from k8slab.policies.incremental.service import PlacementService
from k8slab.simulation.disruption.evictor import ensure_evictor
from k8slab.simulation.runtime.world import World

# From this many drains on, it pays to prepare for the pods of all workloads at once.
LONG_SERIES: Final = 10


def prepare_for_replacements(world: World) -> None:
    """Derive once the tables that each small batch would otherwise derive from all pods. No decision changes."""
    state = world.state
    world.workloads.creates_together = True
    _, budgets = ensure_evictor(world)
    # These calls are made only for the caches that they fill.
    budgets.protects(np.zeros(0, dtype=np.int64))
    state.ever_bound()
    if state.objects.claims:
        claim_ledger(state.node_columns())
    if state.pod_count <= SHORT_RUN or not world.workloads.names or not isinstance(world.placer, PlacementService):
        return
    pods = _next_pods(world)
    # Each new pod spec in the state invalidates the tables. So register the specs of all templates now, by adding an
    # empty batch of pods that lists them.
    state.add_pods([], pods.requests[:0], specs=Codes(pods.specs.codes[:0], pods.specs.values))
    world.placer._prepare_small_batches(pods)


def _next_pods(world: World) -> PodColumns:
    """Return a pod of each workload's template."""
    workloads = world.workloads
    owners = range(len(workloads.names))
    specs = [workloads.spec(owner) for owner in owners]
    keys = dict.fromkeys(key for spec in specs for key in spec.labels)
    pods = Workload.of(
        list(workloads.names),
        np.array([workloads.request(owner) for owner in owners]),
        world.state.schema,
        namespaces=Codes.of(spec.namespace for spec in specs),
        tolerations=Codes.of(spec.tolerations for spec in specs),
        labels={key: Codes.of(spec.labels.get(key) for spec in specs) for key in keys},
        specs=Codes.of(None if spec.spec == PLAIN else spec.spec for spec in specs),
    )
    return pods.columns(world.state.schema)
