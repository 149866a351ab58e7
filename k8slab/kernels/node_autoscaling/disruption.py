"""Karpenter's view of nodes that it may disrupt: their pods, their costs, their last events and their pools' counts.

Shapes: N nodes, P pods, E journal events, K pools. These kernels run thousands of times on a few values, so they take
single arrays, which are passed faster than tuples. Several share these arguments:

first, after    : int64[>= N], int64[>= P]  a linked list of each node's pods, as in `PodsByNodeIndex`: the first pod
                  of each node, and the next pod after each pod. -1 ends a list
status          : int8[P]   drain status, ignoring termination
terminating     : int8[P]   nonzero for a terminating pod
recreated_later : bool[P]   whether the pod is replaced only after it has terminated
pod_node        : int32[P]  each pod's current node, or -1
event_pod, event_node : int64[E]  the pod and the node of each event, or -1
"""

import numpy as np
import numpy.typing as npt

from k8slab.kernels._numba.jit import kernel, no_refcount_kernel
from k8slab.kernels.arrays import Floats, Ints, Mask

Codes8 = npt.NDArray[np.int8]
Codes32 = npt.NDArray[np.int32]
NEVER = 2**63 - 1
# Drain statuses, as in application.node_autoscaling.running_pods. Larger values block the drain.
MOVES = 0  # The pod needs another node if its node is removed.
STAYS = 1  # The pod ends with its node, as a DaemonSet pod does.


@no_refcount_kernel
def node_of_event(pod: int, node: int, pod_node: Codes32) -> int:
    """Return the node of an event, or else the current node of its pod, or else -1."""
    return node if node >= 0 or pod < 0 else int(pod_node[pod])


@no_refcount_kernel
def _is_reschedulable(pod: int, status: Codes8, terminating: Codes8, recreated_later: Mask) -> bool:
    # Most terminating pods already have a pending or running replacement.
    return bool(status[pod] == MOVES and (terminating[pod] == 0 or recreated_later[pod]))


@kernel
def reschedulable_pods(
    nodes: Ints, first: Ints, after: Ints, status: Codes8, terminating: Codes8, recreated_later: Mask
) -> tuple[Ints, Ints]:
    """Return the pods that need another node if these are removed, by node, and each one's index into `nodes`."""
    count = 0
    for node in nodes:
        pod = first[node]
        while pod >= 0:
            count += 1
            pod = after[pod]
    rows = np.empty(count, dtype=np.int64)
    node_index = np.empty(count, dtype=np.int64)
    count = 0
    for index in range(nodes.shape[0]):
        pod = first[nodes[index]]
        while pod >= 0:
            if _is_reschedulable(pod, status, terminating, recreated_later):
                rows[count] = pod
                node_index[count] = index
                count += 1
            pod = after[pod]
    return rows[:count], node_index[:count]


@kernel
def update_node_costs(
    event_pod: Ints,
    event_node: Ints,
    pod_node: Codes32,
    first: Ints,
    after: Ints,
    status: Codes8,
    terminating: Codes8,
    recreated_later: Mask,
    node_bound_blockers: Mask,
    pod_cost: Floats,
    pod_counts: Ints,
    cost: Floats,
    total_cost: Floats,
    is_blocked: Mask,
) -> None:
    """Compute the totals of the nodes of these events again.

    node_bound_blockers : bool[P]         the pods that block although their status is STAYS
    pod_cost            : float64[>= P]   eviction cost, which can be negative
    pod_counts, cost    : [>= N]          output: the number of pods to reschedule, and the sum of their positive costs
    total_cost          : float64[>= N]   output: the sum of the costs of all pods
    is_blocked          : bool[>= N]      output: whether a blocking pod is not terminating
    """
    is_done = np.zeros(pod_counts.shape[0], dtype=np.bool_)
    for event in range(event_pod.shape[0]):
        node = node_of_event(event_pod[event], event_node[event], pod_node)
        if node < 0 or is_done[node]:
            continue
        is_done[node] = True
        pod_counts[node] = 0
        cost[node] = 0.0
        total_cost[node] = 0.0
        is_blocked[node] = False
        pod = first[node]
        while pod >= 0:
            if _is_reschedulable(pod, status, terminating, recreated_later):
                pod_counts[node] += 1
                cost[node] += max(pod_cost[pod], 0.0)
            total_cost[node] += pod_cost[pod]
            if terminating[pod] == 0 and (status[pod] > STAYS or node_bound_blockers[pod]):
                is_blocked[node] = True
            pod = after[pod]


@no_refcount_kernel
def record_pod_events(
    event_type: Codes8,
    event_pod: Ints,
    event_node: Ints,
    at_ns: Ints,
    counts: Mask,
    pod_node: Codes32,
    status: Codes8,
    last_event_ns: Ints,
) -> None:
    """Raise `last_event_ns`, int64[>= N], to the times of the events whose pods do not stay with their node.

    counts : bool[V]  the event types that count, all of which have a pod
    """
    for event in range(event_type.shape[0]):
        if counts[event_type[event]] and status[event_pod[event]] != STAYS:
            node = node_of_event(event_pod[event], event_node[event], pod_node)
            if node >= 0:
                last_event_ns[node] = max(last_event_ns[node], at_ns[event])


@kernel
def settled_nodes(
    nodes: Ints,
    alive: Mask,
    excluded: Mask,
    pool: Ints,
    delay_ns: Ints,
    last_event_ns: Ints,
    nominated_until_ns: Ints,
    now_ns: int,
) -> tuple[Ints, int]:
    """Return those of `nodes` that may be disrupted now, and the earliest time at which another one follows, or NEVER.

    Such a node is alive, in a pool and not excluded. Its nomination has ended, and its pool's delay has passed since
    its last pod event.

    pool     : int64[N]  -1 for a node in no pool
    delay_ns : int64[K]  may be NEVER
    last_event_ns, nominated_until_ns : int64[>= N]
    """
    due = np.empty(nodes.shape[0], dtype=np.int64)
    count = 0
    next_ns = NEVER
    for node in nodes:
        if not alive[node] or excluded[node] or pool[node] < 0:
            continue
        # Such a delay never ends, and the sum below would overflow.
        if delay_ns[pool[node]] >= NEVER - max(last_event_ns[node], 0):
            continue
        not_before_ns = max(last_event_ns[node] + delay_ns[pool[node]], nominated_until_ns[node])
        if not_before_ns <= now_ns:
            due[count] = node
            count += 1
        else:
            next_ns = min(next_ns, not_before_ns)
    return due[:count], next_ns


@kernel
def count_by_pool(pool: Ints, alive: Mask, marked: Mask, node_state: Codes8, is_unready: Mask, pools: int) -> Ints:
    """Return int64[2, K]: the live nodes of each pool, and those of them that are marked or unready.

    pool       : int64[N]  -1 for a node in no pool
    is_unready : bool[S]   by node state
    """
    counts = np.zeros((2, pools), dtype=np.int64)
    for node in range(alive.shape[0]):
        if alive[node] and pool[node] >= 0:
            counts[0, pool[node]] += 1
            if marked[node] or is_unready[node_state[node]]:
                counts[1, pool[node]] += 1
    return counts
