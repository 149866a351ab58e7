"""The warnings with which the inputs of a run were made, perhaps long before the run."""

from k8slab.domain.notices import KeepsNotices, Notice
from k8slab.simulation.runtime.settings import RunInputs
from k8slab.simulation.runtime.timed_inputs import timed_inputs
lazy from k8slab.simulation.runtime.world import World


def kept_notices(inputs: RunInputs, world: World) -> list[Notice]:
    """Return the notices of the loads, rates, faults, autoscalers and instance types that a run uses."""
    items = [item for _, item in timed_inputs(inputs)]
    if world.parts.cloud is not None:
        items += [group.instance_type for group in world.parts.cloud.node_groups]
    return [notice for item in items if isinstance(item, KeepsNotices) for notice in item.__k8slab_notices__]
