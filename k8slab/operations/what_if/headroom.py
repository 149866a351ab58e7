"""Find how many more replicas of a workload fit, by scaling it up until one does not."""

from collections import Counter
from collections.abc import Sequence
from typing import Final

import numpy as np

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.domain.instants import SECOND_NS
from k8slab.errors import InputError
from k8slab.operations.what_if.applying.manifests import find_controller
from k8slab.operations.what_if.steady_state import SteadyState
from k8slab.simulation.workloads.specs import Deployment, Part, StatefulSet

# The number of replicas that the first step adds. Each further step adds twice as many.
_FIRST_STEP: Final = 16
_SCALABLE: Final = ("Deployment", "StatefulSet", "ReplicaSet", "ReplicationController")


def find_workload(dump: Dump, parts: Sequence[Part], name: str, namespace: str | None) -> Deployment | StatefulSet:
    """Return the simulated workload of the controller [KIND/][NAMESPACE/]NAME."""
    scalable = {part.name: part for part in parts if isinstance(part, Deployment | StatefulSet)}
    controller = find_controller(dump, name, namespace, _SCALABLE)
    # A workload's name may have its kind as a suffix, as in shop/db.statefulset.
    part = scalable.get(f"{controller.full_name}.{controller.kind.lower()}") or scalable.get(controller.full_name)
    if part is None:
        raise InputError(f"{controller.title} creates no pods of its own, so it cannot be scaled")
    return part


def add_replicas(steady: SteadyState, workload: str) -> tuple[Counter[str], str]:
    """Scale a workload up without preemption. Return the new pods per node, and why the next pod does not run."""
    world = steady.world
    state = world.state
    workloads = world.workloads
    world.scheduler.preempt = None
    owner = workloads.owner(workload)
    first_new = state.pod_count
    step = _FIRST_STEP
    while True:
        workloads.scale(owner, workloads.replicas(owner) + step)
        world.calendar.run_until(world.clock.now() + SECOND_NS)
        all_rows = workloads.pods(owner)
        rows = all_rows[all_rows >= first_new]  # The pods that this function has added.
        if steady.is_pending(rows).any() or workloads.rejection(owner):
            break
        step *= 2
    pending = rows[steady.is_pending(rows)].tolist()
    reason = steady.pending_reasons(pending[:1])[0].text if pending else workloads.rejection(owner)
    # The count ends at the first pod that waits for a volume, even if a later one landed on the volume's node.
    first_unattached = min(steady.unattached.keys() & rows.tolist(), default=state.pod_count)
    nodes = state.pod_node[rows[rows < first_unattached]]
    usable = nodes[(nodes >= 0) & ~world.kubelets.down(nodes)]
    return Counter(state.node_name(node) for node in np.sort(usable).tolist()), reason
