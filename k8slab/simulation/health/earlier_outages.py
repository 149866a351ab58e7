"""The outages that began before a run, which faults with `steady_state` draw. The control plane already knows them."""

from collections.abc import Sequence

import numpy as np

from k8slab.application.disruption.evictor import is_cordoned
from k8slab.domain.cluster.state_codes import UNKNOWN
from k8slab.domain.health.node_lifecycle.node_taints import no_execute_taints, no_schedule_taints
from k8slab.domain.ports.state import is_terminating
from k8slab.simulation.disruption.evictor import node_bound_pods
from k8slab.simulation.workloads.ready_start import start_ready
lazy from k8slab.domain.arrays import Ints
lazy from k8slab.simulation.health.fault_base import Fault
lazy from k8slab.simulation.health.fault_times import FaultTimes
lazy from k8slab.simulation.runtime.world import World


def nodes_down_before(faults: Sequence[Fault], drawn: FaultTimes) -> Ints:
    """Return the nodes that start within such an outage."""
    sources = [source for source, fault in enumerate(faults) if getattr(fault, "steady_state", False)]
    return np.unique(drawn.node_row[(drawn.start_ns == 0) & np.isin(drawn.source, sources)])


def mark_unreachable(world: World, nodes: Ints) -> None:
    """Give nodes the state and the taints of a long outage, and let their pods start the run on other nodes."""
    state = world.state
    for node in nodes.tolist():
        cordoned = is_cordoned(state, node)
        taints = no_schedule_taints({"Ready": "Unknown"}, state.node_taints(node), unschedulable=cordoned)
        state.update_node(node, taints=tuple(no_execute_taints("Unknown", taints)))
        state.set_node_state(node, UNKNOWN)
    pods = state.pods_on(nodes)
    if len(pods := pods[~node_bound_pods(world, pods) & ~is_terminating(state, pods)]):
        owners = state.pod_owner[pods]
        state.unbind(pods[owners < 0])
        for owner in np.unique(owners[owners >= 0]).tolist():
            world.workloads.remove(owner, pods[owners == owner])
            start_ready(world, {owner: int(np.count_nonzero(owners == owner))})
