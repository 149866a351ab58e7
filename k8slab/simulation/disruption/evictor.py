"""The evictor and disruption budgets that all controllers of a run share."""

from collections.abc import Sequence
from functools import partial

import numpy as np

from k8slab.application.disruption.budgets import Budget, DisruptionBudgets
from k8slab.application.disruption.evictor import Evictor
from k8slab.application.node_autoscaling.running_pods import is_node_bound
from k8slab.domain.arrays import Ints
from k8slab.domain.ports.state import is_terminating
from k8slab.simulation.runtime.world import World


def ensure_evictor(world: World) -> tuple[Evictor, DisruptionBudgets]:
    """Return the run's evictor and budgets, first creating them from the cluster's budgets if needed."""
    if world.parts.evictor is None:
        budgets = budgets_of(world)
        daemons = partial(node_bound_pods, world)
        evictor = Evictor(
            world.state, world.sink, budgets=budgets, daemons=daemons, skips_backoff=True, drops_old_deadlines=True
        )
        world.calendar.add(evictor)
        world.parts.evictor = evictor
    return world.parts.evictor, world.parts.evictor.budgets


def adopt_terminating_pods(world: World) -> None:
    """Schedule the removal of pods that are already terminating when the run begins."""
    if is_terminating(world.state).any():
        ensure_evictor(world)[0].take_over(world.clock.now())


def budgets_of(world: World, overrides: Sequence[Budget] = ()) -> DisruptionBudgets:
    """Combine `overrides` with the cluster's budgets, replacing those with the same namespace and name."""
    names = {(budget.namespace, budget.name) for budget in overrides}
    imported = [
        Budget(f"{item.namespace}/{item.name}", item.spec, item.namespace, item.selector)
        for item in world.state.objects.budgets
        if (item.namespace, item.name) not in names
    ]
    failures = {f"{item.namespace}/{item.name}": item.failure for item in world.state.objects.budgets if item.failure}
    return DisruptionBudgets(world.state, [*overrides, *imported], scales=world.workloads, failures=failures)


def daemon_pods(world: World, rows: Ints) -> np.ndarray:
    """Return bool[n]: whether each pod belongs to one of the run's DaemonSets."""
    return pods_of_kind(world, "DaemonSet", rows)


def pods_of_kind(world: World, kind: str, rows: Ints) -> np.ndarray:
    """Return bool[n]: whether each pod belongs to one of the run's workloads of this kind."""
    owners = world.state.pod_owner[rows].tolist()
    return np.array([owner >= 0 and world.workloads.spec(owner).kind == kind for owner in owners], dtype=np.bool_)


def node_bound_pods(world: World, rows: Ints) -> np.ndarray:
    """Return bool[n]: pods tied to their node, which are static pods and simulated or imported DaemonSet pods."""
    return np.asarray(daemon_pods(world, rows) | is_node_bound(world.state.pod_specs(rows)))
