"""The one evictor of a run: whoever has pods go shares it, and the budgets it asks."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from k8slab.application.disruption.budgets import Budget, DisruptionBudgets
from k8slab.application.disruption.evictor import Evictor
from k8slab.application.node_autoscaling.running_pods import of_nodes
from k8slab.domain.arrays import Ints
from k8slab.simulation.runtime.world import World


def evicting(world: World) -> tuple[Evictor, DisruptionBudgets]:
    """The run's evictor and its budgets; one with the cluster's own budgets is added where nobody heals."""
    if "evictor" not in world.parts:
        budgets = budgets_of(world)
        evictor = Evictor(world.state, world.sink, budgets=budgets, daemons=lambda rows: staying_pods(world, rows))
        world.calendar.add(evictor)
        world.parts["evictor"] = evictor
    found: Evictor = world.parts["evictor"]
    return found, found.budgets


def end_those_leaving(world: World) -> None:
    """Let pods go that are being deleted when the run begins; nobody in it told them to."""
    if world.state.pod_leaving.any():
        evicting(world)[0].take_over(world.clock.now())


def budgets_of(world: World, given: Sequence[Budget] = ()) -> DisruptionBudgets:
    """The budgets given and the cluster's own; one given stands in place of the cluster's of its name."""
    names = {(budget.namespace, budget.name) for budget in given}
    own = [
        Budget(f"{one.namespace}/{one.name}", one.spec, one.namespace, one.selector)
        for one in world.state.objects.budgets
        if (one.namespace, one.name) not in names
    ]
    return DisruptionBudgets(world.state, [*given, *own], scales=world.workloads)


def daemon_pods(world: World, rows: Ints) -> np.ndarray:
    """bool[n]: the pods of this run's daemon sets."""
    return pods_of_kind(world, "DaemonSet", rows)


def pods_of_kind(world: World, kind: str, rows: Ints) -> np.ndarray:
    """bool[n]: the pods of this run's workloads of a kind."""
    owners = world.state.pod_owner[rows].tolist()
    return np.array([owner >= 0 and world.workloads.spec(owner).kind == kind for owner in owners], dtype=np.bool_)


def staying_pods(world: World, rows: Ints) -> np.ndarray:
    """bool[n]: pods that go with their node: of daemon sets, be they this run's or the cluster's own, and static."""
    return np.asarray(daemon_pods(world, rows) | of_nodes(world.state.pod_specs(rows)))
