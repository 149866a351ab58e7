"""Incremental cluster snapshot for cluster-autoscaler, and scheduling simulations on it.

Each node's pods form a doubly linked list, so a binding or a deletion costs O(R). Each pod class has a search start:
no schedulable node before it fits the class. Freeing capacity on a node lowers the starts in O(C * R), and first-fit
searches resume from them. Simulations change the free capacity in place and restore it before they return.

Shapes: N nodes, P pods, C pod classes, R resources. Only filters that depend on a single node are supported. Amounts
are exact int64. Nodes are tried in row order, so results are deterministic.
"""

from typing import NamedTuple

import numpy as np

from k8slab.kernels._numba.jit import kernel, no_refcount_kernel
from k8slab.kernels.arrays import Ints, Mask

# Node conditions. SCHEDULABLE means ready and not cordoned.
ABSENT, SCHEDULABLE, CORDONED, UNREADY = range(4)
# Drain statuses, as in application.node_autoscaling.running_pods. Larger values block the drain.
MOVES, STAYS = 0, 1


class PodsByNodeIndex(NamedTuple):
    """Each node's pods as a doubly linked list in binding order. -1 means none.

    first, last   : int64[N]  ends of each node's list
    before, after : int64[P]  previous and next pod on the same node
    node          : int64[P]  node of each pod
    """

    first: Ints
    last: Ints
    before: Ints
    after: Ints
    node: Ints


class SnapshotArrays(NamedTuple):
    """Free capacity, static feasibility and the search start of each pod class.

    free     : int64[N, R]    negative if a node is overcommitted
    is_open  : bool[N]        whether the node is schedulable
    allowed  : bool[C, >= N]  whether the class passes the node's static filters
    request  : int64[C, R]
    first    : int64[C]       no node before this one fits the class
    position : int64[N]       scratch, -1 outside a simulation
    charged  : bool[N]        scratch, False outside a simulation
    """

    free: Ints
    is_open: Mask
    allowed: Mask
    request: Ints
    first: Ints
    position: Ints
    charged: Mask


# -- incremental updates -----------------------------------------------------------------


@no_refcount_kernel
def charge(request, free, sign):
    """Subtract a request from free capacity, both int64[R], or add it back if `sign` is -1."""
    for r in range(free.shape[0]):
        free[r] -= sign * request[r]


@no_refcount_kernel
def _unlink_pod(pod, index):
    node, before, after = index.node[pod], index.before[pod], index.after[pod]
    if before >= 0:
        index.after[before] = after
    else:
        index.first[node] = after
    if after >= 0:
        index.before[after] = before
    else:
        index.last[node] = before
    index.node[pod] = -1


@no_refcount_kernel
def _link_pod(pod, node, index):
    last = index.last[node]
    index.node[pod], index.before[pod], index.after[pod] = node, last, -1
    index.last[node] = pod
    if last >= 0:
        index.after[last] = pod
    else:
        index.first[node] = pod


@no_refcount_kernel
def apply_pod_events(event_type, pods, nodes, bound, frees, request, index, free):
    """Apply journal events, in order, to the pod lists and the free capacity.

    event_type, pods, nodes : [K]  the events
    bound   : code of the BOUND event type
    frees   : bool[V]      other event types that take a pod off its node
    request : int64[P, R]
    free    : int64[N, R]  updated in place; pass int64[N, 0] to skip this
    """
    for k in range(event_type.shape[0]):
        pod = pods[k]
        if (event_type[k] == bound or frees[event_type[k]]) and index.node[pod] >= 0:
            charge(request[pod], free[index.node[pod]], -1)
            _unlink_pod(pod, index)
        if event_type[k] == bound:
            charge(request[pod], free[nodes[k]], 1)
            _link_pod(pod, nodes[k], index)


@kernel
def pods_on(nodes, index, offsets):
    """Return the pods of `nodes`, int64[n], grouped by node. Fills `offsets`, int64[K + 1]."""
    count = 0
    for k in range(nodes.shape[0]):
        offsets[k] = count
        pod = index.first[nodes[k]]
        while pod >= 0:
            count += 1
            pod = index.after[pod]
    offsets[nodes.shape[0]] = count
    result = np.empty(count, dtype=np.int64)
    for k in range(nodes.shape[0]):
        cursor, pod = offsets[k], index.first[nodes[k]]
        while pod >= 0:
            result[cursor] = pod
            cursor += 1
            pod = index.after[pod]
    return result


@no_refcount_kernel
def count_pods_to_evict(nodes, index, kind, terminating, counts):
    """Fill `counts`, int64[2, K], with each node's number of pods to evict and of terminating pods.

    kind        : int8[P]  drain status
    terminating : int8[P]  nonzero for a terminating pod
    """
    for k in range(nodes.shape[0]):
        counts[0, k] = counts[1, k] = 0
        pod = index.first[nodes[k]]
        while pod >= 0:
            counts[0, k] += terminating[pod] == 0 and kind[pod] != STAYS
            counts[1, k] += terminating[pod] != 0
            pod = index.after[pod]


@kernel
def list_pods_to_evict(nodes, index, kind, terminating, reserved_pods, reserved_nodes, position, ordered, offsets):
    """Return the pods to evict from `nodes`, int64[n], grouped by node. Reserved pods are last in each group.

    kind, terminating             : see `count_pods_to_evict`
    reserved_pods, reserved_nodes : int64[H]  pending pods, and the nodes that reserve capacity for them
    position : int64[>= N]   scratch, -1 on entry and on return
    ordered  : int64[K]      output: the nodes, empty ones first so that no pods are moved onto them
    offsets  : int64[K + 1]  output: where the pods of each node in `ordered` start
    """
    counts, slot, offsets[0] = np.empty((2, nodes.shape[0]), dtype=np.int64), 0, 0
    count_pods_to_evict(nodes, index, kind, terminating, counts)
    for k in range(nodes.shape[0]):
        position[nodes[k]] = k
    for i in range(reserved_pods.shape[0]):
        if position[reserved_nodes[i]] >= 0 and kind[reserved_pods[i]] != STAYS:
            counts[0, position[reserved_nodes[i]]] += 1
    for has_pods in range(2):
        for k in range(nodes.shape[0]):
            if min(counts[0, k], 1) == has_pods:
                ordered[slot], offsets[slot + 1] = nodes[k], offsets[slot] + counts[0, k]
                # From here on, this is the output index of the node's next pod.
                position[nodes[k]] = offsets[slot]
                slot += 1
    result = np.empty(offsets[slot], dtype=np.int64)
    for k in range(nodes.shape[0]):
        pod = index.first[nodes[k]]
        while pod >= 0:
            if terminating[pod] == 0 and kind[pod] != STAYS:
                result[position[nodes[k]]] = pod
                position[nodes[k]] += 1
            pod = index.after[pod]
    for i in range(reserved_pods.shape[0]):
        if position[reserved_nodes[i]] >= 0 and kind[reserved_pods[i]] != STAYS:
            result[position[reserved_nodes[i]]] = reserved_pods[i]
            position[reserved_nodes[i]] += 1
    for k in range(nodes.shape[0]):
        position[nodes[k]] = -1
    return result


@no_refcount_kernel
def request_fits(request, free):
    """Return whether a request fits. The node may be overcommitted on resources that are not requested."""
    fits = True
    for r in range(request.shape[0]):
        fits = fits and (request[r] <= 0 or request[r] <= free[r])
    return fits


@no_refcount_kernel
def update_conditions(nodes, alive, state, by_state, group, condition, counts):
    """Update the conditions of `nodes`, which may contain duplicates, and the node counts.

    alive, state, group : bool[N], int8[N], int32[N]
    by_state  : int8[S]          condition of a live node, by state code
    condition : int8[>= N]       updated in place
    counts    : int64[2, G + 1]  live and unready nodes by group, updated in place; the last column is for no group
    """
    for k in range(nodes.shape[0]):
        node = nodes[k]
        previous, current = condition[node], by_state[state[node]] if alive[node] else ABSENT
        counts[0, group[node]] += np.int64(current != ABSENT) - np.int64(previous != ABSENT)
        counts[1, group[node]] += np.int64(current == UNREADY) - np.int64(previous == UNREADY)
        condition[node] = current


@no_refcount_kernel
def refresh_nodes(nodes, condition, snapshot):
    """Update `is_open` and the search starts for nodes whose capacity or condition (int8[>= N]) changed."""
    for k in range(nodes.shape[0]):
        node = nodes[k]
        snapshot.is_open[node] = condition[node] == SCHEDULABLE
        for c in range(snapshot.first.shape[0] if snapshot.is_open[node] else 0):
            fits = node < snapshot.first[c] and request_fits(snapshot.request[c], snapshot.free[node])
            if fits and snapshot.allowed[c, node]:
                snapshot.first[c] = node


@no_refcount_kernel
def _restore_free(node, free, snapshot):
    for r in range(free.shape[0]):
        snapshot.free[node, r] = free[r]


# -- scheduling simulations ----------------------------------------------------------------


@no_refcount_kernel
def _first_fit(c, start, snapshot):
    """Return the first node from `start` on that fits class c, or the number of nodes if none does."""
    node, is_open, allowed, request = start, snapshot.is_open, snapshot.allowed[c], snapshot.request[c]
    while node < is_open.shape[0] and not (
        is_open[node] and allowed[node] and request_fits(request, snapshot.free[node])
    ):
        node += 1
    return node


@no_refcount_kernel
def _advance_search_starts(pod_class, snapshot):
    for i in range(pod_class.shape[0]):
        c = pod_class[i]
        snapshot.first[c] = _first_fit(c, snapshot.first[c], snapshot)


@kernel
def simulate_first_fit(pod_class, reserved, upcoming, on_template, available, snapshot, chosen):
    """Simulate first-fit placement on existing nodes, then on upcoming nodes. Free capacity is restored.

    pod_class   : int32[n]
    reserved    : int64[2, H]  classes and nodes of the pods that already have a reservation
    upcoming    : int64[K]     group of each upcoming node
    on_template : bool[C, G]   whether the class may use the group's nodes
    available   : int64[G, R]  free capacity of an empty node of each group
    chosen      : int64[n]     output: each pod's node, N + k for upcoming node k, or -1
    """
    _advance_search_starts(pod_class, snapshot)
    nodes, start, request = snapshot.is_open.shape[0], snapshot.first.copy(), snapshot.request
    upcoming_free = np.empty((upcoming.shape[0], available.shape[1]), dtype=np.int64)
    # Copy by element: for a slice assignment numba also compiles the shape error message, which takes 6 s.
    for k in range(upcoming.shape[0]):
        for r in range(available.shape[1]):
            upcoming_free[k, r] = available[upcoming[k], r]
    for i in range(reserved.shape[1]):
        charge(request[reserved[0, i]], snapshot.free[reserved[1, i]], 1)
    for i in range(pod_class.shape[0]):
        c = pod_class[i]
        # Free capacity only decreases, so a class never revisits a node that rejected it.
        if start[c] < nodes:
            start[c] = _first_fit(c, start[c], snapshot)
        node = start[c]
        if node < nodes:
            charge(request[c], snapshot.free[node], 1)
        else:
            while node < nodes + upcoming.shape[0] and not (
                on_template[c, upcoming[node - nodes]] and request_fits(request[c], upcoming_free[node - nodes])
            ):
                node += 1
            start[c] = node
            if node < nodes + upcoming.shape[0]:
                charge(request[c], upcoming_free[node - nodes], 1)
        chosen[i] = node if node < nodes + upcoming.shape[0] else -1
    for i in range(pod_class.shape[0]):
        if 0 <= chosen[i] < nodes:
            charge(request[pod_class[i]], snapshot.free[chosen[i]], -1)
    for i in range(reserved.shape[1]):
        charge(request[reserved[0, i]], snapshot.free[reserved[1, i]], -1)


class _DrainScratch(NamedTuple):
    """Scratch state and undo log of a drain simulation.

    start         : int64[C]     search start of each class
    target        : int64[n]     destination of each pod
    charged       : int64[N]     nodes whose free capacity changed
    saved_free    : int64[N, R]  their original free capacity
    charged_count : int64[1]     number of such nodes
    """

    start: Ints
    target: Ints
    charged: Ints
    saved_free: Ints
    charged_count: Ints


@no_refcount_kernel
def _save_free(node, snapshot, scratch):
    """Save a node's free capacity in the undo log before its first change."""
    count = scratch.charged_count[0]
    if not snapshot.charged[node]:
        snapshot.charged[node], scratch.charged[count], scratch.charged_count[0] = True, node, count + 1
        for r in range(snapshot.free.shape[1]):
            scratch.saved_free[count, r] = snapshot.free[node, r]


@no_refcount_kernel
def _move_all(pod, next_pod, pod_class, snapshot, scratch):
    """Move the pod list that starts at `pod` to other nodes. If a pod does not fit, undo and return False."""
    first = pod
    while pod >= 0:
        c = pod_class[pod]
        # A class never revisits a node that rejected it.
        destination = _first_fit(c, scratch.start[c], snapshot)
        scratch.start[c] = scratch.target[pod] = destination
        if destination == snapshot.is_open.shape[0]:
            while first != pod:
                charge(snapshot.request[pod_class[first]], snapshot.free[scratch.target[first]], -1)
                first = next_pod[first]
            return False
        _save_free(destination, snapshot, scratch)
        charge(snapshot.request[c], snapshot.free[destination], 1)
        pod = next_pod[pod]
    return True


@no_refcount_kernel
def _budgets_allow(pod, next_pod, protected, exempt, allowed):
    """Return whether no pod in the list that starts at `pod` has an exhausted disruption budget."""
    permitted = True
    while permitted and pod >= 0:
        for b in range(allowed.shape[0]):
            permitted = permitted and not (protected[b, pod] and allowed[b] < 1 and not exempt[pod])
        pod = next_pod[pod]
    return permitted


@kernel
def _close(nodes, is_open):
    """Mark nodes as unschedulable, and return which of them were schedulable, bool[n]."""
    was_open = np.empty(nodes.shape[0], dtype=np.bool_)
    for k in range(nodes.shape[0]):
        was_open[k], is_open[nodes[k]] = is_open[nodes[k]], False
    return was_open


@no_refcount_kernel
def _set_open(nodes, values, is_open):
    for k in range(nodes.shape[0]):
        is_open[nodes[k]] = values[k]


@kernel
def simulate_drains(
    nodes, offsets, pod_class, kinds, excluded, reserved, protected, exempt, allowed, snapshot, removable
):
    """Simulate draining nodes in order. A node is removable if all of its pods fit on other nodes.

    Moves accumulate: a pod that moved to a later candidate must move again when that candidate is drained. On return,
    `allowed` has changed and the snapshot's capacity is restored.

    nodes     : int64[K]      candidates
    offsets   : int64[K + 1]  where the pods of each candidate start
    pod_class : int32[n]
    kinds     : int8[n]       MOVES (must be rescheduled), STAYS (deleted with its node), or a blocking status
    excluded  : int64[X]      distinct nodes that accept no pods, even if they are schedulable
    reserved  : int64[2, H]   classes and nodes of the pods that already have a reservation
    protected : bool[B, n]    pods that each disruption budget covers
    exempt    : bool[n]       pods that use up their budgets, but move even if those are exhausted
    allowed   : int64[B]      allowed disruptions; decremented for removable nodes, possibly below 0
    removable : bool[K]       output
    """
    count, pods, is_open = nodes.shape[0], pod_class.shape[0], snapshot.is_open
    _advance_search_starts(pod_class, snapshot)
    was_open, candidate_was_open = _close(excluded, is_open), _close(nodes, is_open)
    _set_open(nodes, candidate_was_open, is_open)
    scratch = _DrainScratch(
        snapshot.first.copy(),
        np.empty(pods, dtype=np.int64),
        np.empty(is_open.shape[0], dtype=np.int64),
        np.empty(snapshot.free.shape, dtype=np.int64),
        np.zeros(1, dtype=np.int64),
    )
    before = scratch.start.copy()
    for i in range(reserved.shape[1]):
        _save_free(reserved[1, i], snapshot, scratch)
        charge(snapshot.request[reserved[0, i]], snapshot.free[reserved[1, i]], 1)
    head, last = np.full(count, -1, dtype=np.int64), np.full(count, -1, dtype=np.int64)
    next_pod = np.full(pods, -1, dtype=np.int64)
    for k in range(count):
        # A pod that moves to a candidate may have to move again.
        snapshot.position[nodes[k]], removable[k] = k, True
        for pod in range(offsets[k], offsets[k + 1]):
            removable[k] = removable[k] and kinds[pod] <= STAYS
            if kinds[pod] == MOVES:
                _append(pod, k, head, last, next_pod)
    for k in range(count):
        # A pod cannot move to the node that is being drained.
        is_open[nodes[k]] = False
        removable[k] = removable[k] and _budgets_allow(head[k], next_pod, protected, exempt, allowed)
        removable[k] = removable[k] and _move_all(head[k], next_pod, pod_class, snapshot, scratch)
        pod = head[k]
        if not removable[k]:
            is_open[nodes[k]] = candidate_was_open[k]
            while pod >= 0:
                # The undone moves freed capacity, so restore the search start.
                scratch.start[pod_class[pod]] = before[pod_class[pod]]
                pod = next_pod[pod]
            continue
        while pod >= 0:
            after, c = next_pod[pod], pod_class[pod]
            before[c] = scratch.start[c]
            for b in range(allowed.shape[0]):
                allowed[b] -= protected[b, pod]
            next_pod[pod] = -1
            if snapshot.position[scratch.target[pod]] >= 0:
                _append(pod, snapshot.position[scratch.target[pod]], head, last, next_pod)
            pod = after
    for k in range(scratch.charged_count[0]):
        _restore_free(scratch.charged[k], scratch.saved_free[k], snapshot)
        snapshot.charged[scratch.charged[k]] = False
    for k in range(count):
        snapshot.position[nodes[k]] = -1
    _set_open(nodes, candidate_was_open, is_open)
    _set_open(excluded, was_open, is_open)


@no_refcount_kernel
def _append(pod, k, head, last, next_pod):
    if head[k] < 0:
        head[k] = pod
    else:
        next_pod[last[k]] = pod
    last[k] = pod
