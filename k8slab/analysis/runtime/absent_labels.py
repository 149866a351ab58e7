"""After a simulation, warns of node labels that a plugin reads but that never existed, which usually means a typo."""

from k8slab.domain.notices import Notice
from k8slab.policies.absent_labels import label_notices, label_uses
from k8slab.policies.label_use import values_in_use
from k8slab.simulation.runtime.placement import BatchPlacer
lazy from k8slab.simulation.runtime.world import World


def run_label_notices(world: World) -> list[Notice]:
    """Return a notice for each label key or value that the run's plugins read, and that never existed in the run.

    A label counts as existing if any node had it at any time, or if an autoscaler could have launched a node with it.
    """
    # With a batch policy, `world.policy` has only the filters and scores. The placer also has the user's function.
    placer = world.scheduler.placer
    policy = placer.policy if isinstance(placer, BatchPlacer) else world.policy
    if not any(label_uses(policy)):
        return []
    final_labels = world.state.node_columns().labels
    existing_values = {key: set(values) for key, values in world.launch_labels.items()}
    # A label column is a list of distinct `values`, and a code for each node. The list never loses a value, so what it
    # has gained during the run was on a node at some time. But it can start with values that no node has, for example
    # if the cluster is a subset of a larger one.
    for key, final_column in final_labels.items():
        initial_column = world.cluster.labels.get(key)
        initial_values = () if initial_column is None else initial_column.values
        gained_values = set(final_column.values).difference(initial_values)
        values_on_initial_nodes = values_in_use(initial_column)  # empty without a column
        existing_values.setdefault(key, set()).update(gained_values, values_on_initial_nodes)
    return label_notices(policy, final_labels, existing_values)
