"""The number of nodes that hold pods, which shows how tightly a policy packs them."""

import math

import numpy as np

from k8slab.analysis.runtime.reporter import Metrics, Reporter
from k8slab.domain.arrays import Mask
lazy from k8slab.analysis.runtime.record import RunRecord


def in_daemon_set(run: RunRecord) -> Mask:
    """Return bool[P]: whether each pod belongs to one of the run's DaemonSets."""
    workloads = run.world.workloads
    daemon_sets = [owner for owner in range(len(workloads.names)) if workloads.spec(owner).kind == "DaemonSet"]
    return np.isin(run.world.state.pod_owner, daemon_sets)


def is_daemon_pod(run: RunRecord) -> Mask:
    """Return `in_daemon_set`, and the pods of a cluster dump whose spec names a DaemonSet as their owner."""
    state = run.world.state
    specs = state.pod_columns(np.arange(state.pod_count)).specs
    is_owned = [spec.owner is not None and spec.owner.kind == "DaemonSet" for spec in specs.values]
    return np.asarray(in_daemon_set(run) | np.array([*is_owned, False])[specs.codes])


def holds_pods(run: RunRecord) -> Mask:
    """Return bool[N]: whether each node holds a pod at the end, apart from those of DaemonSets."""
    return np.isin(np.arange(run.world.state.node_count), run.world.state.pod_node[~is_daemon_pod(run)])


class OccupancyReporter(Reporter):
    """Reports the mean number of nodes that hold a pod, apart from the pods of DaemonSets."""

    def metrics(self, run: RunRecord) -> Metrics:
        at_ns, node, pod, change = run.history.bindings()
        change = np.where(in_daemon_set(run)[pod], 0, change)
        # One cumulative sum counts the pods of all nodes, once the changes are sorted by node. For two nodes:
        #
        #     node                 0   0   0   1   1
        #     change              +1  +1  -1  +1  -1
        #     cumulative sum       1   2   1   2   1
        #     on_earlier_nodes     0   0   0   1   1
        #     pods_after           1   2   1   1   0
        #
        # NumPy sorts integers of up to 16 bits in linear time.
        order = np.argsort(node.astype(np.min_scalar_type(node.max(initial=0))), kind="stable")
        final_pods = np.bincount(node, weights=change).astype(np.int64)
        on_earlier_nodes = np.cumsum(final_pods) - final_pods
        change = change[order]
        pods_after = np.cumsum(change) - on_earlier_nodes[node[order]]
        # A node's first pod adds the rest of the run, and its last pod to leave subtracts it.
        switches = (pods_after == 0) | (pods_after == change)
        rest_of_run = 1 - (run._window.clip(at_ns[order[switches]]) - run._window.start_ns) / run._window.length_ns
        return {"nodes_occupied_mean": (math.fsum(change[switches] * rest_of_run), "nodes")}
