"""Notices about labels that the plugins of a finished run name, and that its nodes lack."""

from k8slab.domain.notices import Notice
from k8slab.policies.absent_labels import label_notices, label_uses
from k8slab.policies.label_use import values_in_use
from k8slab.simulation.runtime.placement import BatchPlacer
lazy from k8slab.simulation.runtime.world import World


def run_label_notices(world: World) -> list[Notice]:
    """Return the notices about the plugins' labels that no node has had, and that no node group has."""
    placer = world.scheduler.placer
    policy = placer.policy if isinstance(placer, BatchPlacer) else world.policy
    if not any(label_uses(policy)):
        return []
    labels = world.state.node_columns().labels
    others = {key: set(values) for key, values in world.launch_labels.items()}
    for key, column in labels.items():
        # The state lists every value that it has seen. Of the initial values, only those on a node count.
        initial = world.cluster.labels.get(key)
        added = set(column.values).difference(() if initial is None else initial.values)
        others.setdefault(key, set()).update(added, values_in_use(initial))
    return label_notices(policy, labels, others)
