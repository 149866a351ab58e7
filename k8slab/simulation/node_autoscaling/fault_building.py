"""Adds the faults of a cloud provider to a run."""

from collections.abc import Sequence

import numpy as np

from k8slab.errors import InputError
from k8slab.simulation.custom_controllers import ensure_components
from k8slab.simulation.health.cloud_faults import SpotCapacity, SpotInterruptions, UnavailableOfferings
from k8slab.simulation.health.fault_base import Fault, has_labels
from k8slab.simulation.node_autoscaling.interruptions import RandomInterrupter
from k8slab.simulation.node_autoscaling.spot_capacity import CapacityInterrupter
from k8slab.simulation.runtime.world import JoinWatcher, World


def build_cloud_faults(world: World, faults: Sequence[Fault], autoscalers: Sequence[object]) -> None:
    """Add the enabled faults of the cloud provider to a run that has its health controllers and its autoscalers."""
    for fault in faults:
        if isinstance(fault, UnavailableOfferings):
            _reject_launches(world, fault)
        elif isinstance(fault, SpotInterruptions):
            interrupter = RandomInterrupter(world, fault, ensure_components(world, autoscalers).nodes)
            interrupter.add_nodes(np.flatnonzero(world.state.node_alive), 0)
            world.on_join.append(JoinWatcher(interrupter.add_nodes, interrupter.warning_ns))
            world.calendar.add(interrupter)
        elif isinstance(fault, SpotCapacity):
            world.calendar.add(CapacityInterrupter(world, fault, ensure_components(world, autoscalers).nodes))
    with_traces = list(world.find_controllers(CapacityInterrupter))
    for with_trace in with_traces:
        with_trace.check_coverage(with_traces)


def _reject_launches(world: World, fault: UnavailableOfferings) -> None:
    cloud = world.parts.cloud
    if cloud is None:
        raise InputError(f"fault {fault.name!r}: the run launches no nodes; expected a node autoscaler")
    selected = [has_labels(group.node_labels(), fault.nodes) for group in cloud.node_groups]
    if not any(selected):
        raise InputError(f"{fault.where('nodes')}: no node group or pool has the labels {dict(fault.nodes)}")
    start_ns = fault.ns("at", least_ns=0)
    for group in np.flatnonzero(selected).tolist():
        cloud.reject_launches(group, start_ns, start_ns + fault.ns("duration"))
