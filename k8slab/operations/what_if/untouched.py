"""Find the pods that a comparison of two steady states can skip, so that a small change is quick to compare."""

import numpy as np

from k8slab.application.node_autoscaling.running_pods import is_node_bound
from k8slab.application.runtime.labels import WORKLOAD
from k8slab.datasets.cluster import Cluster
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.ports import EVENT_TYPES
from k8slab.domain.ports.state import is_terminating
from k8slab.operations.what_if.steady_state import SteadyState


def untouched_rows(before: SteadyState, after: SteadyState) -> Ints:
    """Return the rows of the pods that run where the dump has them throughout both runs, with the same workload.

    The pods that are bound in a dump get the first rows of each run. If an edit has changed that list, the rows differ,
    and no pod is returned.
    """
    bound = before.world.cluster.bound
    if bound is None or not _has_same_pods(before.world.cluster, after.world.cluster):
        return np.zeros(0, dtype=np.int64)
    rows = np.arange(len(bound))
    return rows[_is_untouched(before, rows) & _is_untouched(after, rows)]


def _has_same_pods(first: Cluster, second: Cluster) -> bool:
    return first is second or _pod_identities(first) == _pod_identities(second)


def _pod_identities(cluster: Cluster) -> list[list[str | None]]:
    """Return the names, the nodes and the workloads of the bound pods."""
    bound = cluster.bound
    if bound is None:
        return []
    nodes = cluster.names.to_array()[cluster.bound_node].tolist()
    workloads = bound.labels[WORKLOAD].to_array().tolist() if WORKLOAD in bound.labels else []
    return [list(bound.names), nodes, workloads]


def _is_untouched(steady: SteadyState, rows: Ints) -> Mask:
    """Return which of the dump's bound pods have stayed on their nodes, unaffected, throughout one run."""
    world = steady.world
    state = world.state
    journal = state.journal.columns(copy=False)
    is_binding = journal["verb"] == EVENT_TYPES.index("BOUND")
    bindings = np.bincount(journal["pod_row"][is_binding], minlength=len(rows))
    nodes = state.pod_node[rows]
    # A pod that has stayed was bound exactly once, at the start.
    has_stayed = (bindings[rows] == 1) & (nodes == world.cluster.bound_node) & state.pod_alive[rows]
    has_stayed &= ~steady.is_pending(rows) & ~is_terminating(state, rows)
    # A pod can block a drain or become unreachable without an entry in the journal.
    is_blocked = np.isin(rows, steady.blocked_rows)
    is_affected = is_blocked | _is_drained_or_unreachable(steady, rows)
    return np.asarray(has_stayed & ~is_affected & ~_has_unsimulated_controller(steady, rows))


def _is_drained_or_unreachable(steady: SteadyState, rows: Ints) -> Mask:
    """Return which pods are on a drained or unreachable node. DaemonSet pods and static pods do not count."""
    state = steady.world.state
    nodes = state.pod_node[rows]
    on_such_node = np.isin(nodes, steady.drained) | steady.world.kubelets.down(nodes)
    found = np.zeros(len(rows), dtype=np.bool_)
    found[on_such_node] = ~is_node_bound(state.pod_specs(rows[on_such_node]))
    return found


def _has_unsimulated_controller(steady: SteadyState, rows: Ints) -> Mask:
    """Return which pods have a controller that only their spec names. A comparison must read their workload there."""
    state = steady.world.state
    lacks_simulated_owner = state.pod_owner[rows] < 0
    specs = state.pod_specs(rows[lacks_simulated_owner]).compact()
    # By distinct spec. The final False is for code -1, a pod without a spec.
    names_controller = np.array([*(spec.owner is not None for spec in specs.values), False])
    found = np.zeros(len(rows), dtype=np.bool_)
    found[lacks_simulated_owner] = names_controller[specs.codes]
    return found
