"""Find how many more replicas of a workload fit, by scaling it up until one does not."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Final

import numpy as np

from k8slab.domain.instants import SECOND_NS
from k8slab.errors import InputError, UnknownName
from k8slab.experiments.cluster_what_if.steady_state import SteadyState
from k8slab.simulation.workloads.imported import Imported
from k8slab.simulation.workloads.specs import Deployment, Part, StatefulSet

_FIRST_STEP: Final = 16
# The prefixes of kubectl's KIND/NAME form.
_KINDS: Final = ("deployment/", "deploy/", "deployment.apps/", "statefulset/", "sts/", "statefulset.apps/")


def find_workload(parts: Sequence[Part], name: str) -> Deployment | StatefulSet:
    """Return the workload NAMESPACE/NAME, or NAME if only one namespace has it. A kind may precede either."""
    scalable = {part.name: part for part in parts if isinstance(part, Deployment | StatefulSet)}
    if not scalable:
        raise InputError(
            "the dump has no Deployment or StatefulSet. Include them in the dump, or apply a manifest of the workload."
        )
    short = name.partition("/")[2] if name not in scalable and name.lower().startswith(_KINDS) else name
    matches = [key for key in scalable if short in (key, key.partition("/")[2])]
    if len(matches) > 1:
        raise InputError(f"several namespaces have a workload {name!r}; use one of {', '.join(matches)}")
    if matches:
        return scalable[matches[0]]
    others = [part for part in parts if isinstance(part, Imported) and not isinstance(part, Deployment | StatefulSet)]
    hint = "Only Deployments and StatefulSets have replicas." if others else ""
    raise UnknownName("workload", name, scalable, hint)


def add_replicas(steady: SteadyState, workload: str) -> tuple[Counter[str], str]:
    """Scale a workload up without preemption. Return the new pods per node, and why the next pod does not run."""
    world = steady.world
    state, workloads = world.state, world.workloads
    world.scheduler.preempt = None
    owner, first_new, step = workloads.owner(workload), state.pod_count, _FIRST_STEP
    while True:
        workloads.scale(owner, workloads.replicas(owner) + step)
        world.calendar.run_until(world.clock.now() + SECOND_NS)
        rows = workloads.pods(owner)
        rows = rows[rows >= first_new]
        nodes = state.pod_node[rows]
        if (nodes < 0).any() or workloads.rejection(owner):
            break
        step *= 2
    pending = rows[nodes < 0][:1].tolist()
    reason = steady.pending_reasons(pending)[0] if pending else workloads.rejection(owner)
    usable = nodes[(nodes >= 0) & ~world.kubelets.down(nodes)]
    return Counter(state.node_name(node) for node in np.sort(usable).tolist()), reason
