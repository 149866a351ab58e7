"""Incremental cluster snapshot for cluster-autoscaler, and scheduling simulations on it.

Each node's pods form a doubly linked list, so a binding or a deletion costs O(R). Each pod class has a search start:
no schedulable node before it fits the class. Freeing capacity on a node lowers the starts in O(C * R), and first-fit
searches resume from them. Simulations change the free capacity in place and restore it before they return.

Shapes: N nodes, P pods, C pod classes, R resources. Only filters that depend on a single node are supported. Amounts
are exact int64. Nodes are tried in row order, so results are deterministic.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np

from k8slab.kernels._numba.jit import borrowing_kernel, kernel
from k8slab.kernels.arrays import Ints, Mask

# Node conditions. SCHEDULABLE means ready and not cordoned.
ABSENT, OPEN, CORDONED, UNREADY = range(4)
# Drain statuses, as in application.node_autoscaling.running_pods. Larger values block the drain.
MOVES, STAYS = 0, 1


class Holders(NamedTuple):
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


class Snapshot(NamedTuple):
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
    turn: Ints
    charged: Mask


# -- incremental updates -----------------------------------------------------------------


@borrowing_kernel
def charge(request, free, sign):
    """Subtract a request from free capacity, both int64[R], or add it back if `sign` is -1."""
    for r in range(free.shape[0]):
        free[r] -= sign * request[r]


@borrowing_kernel
def _leave(pod, holders):
    node, before, after = holders.node[pod], holders.before[pod], holders.after[pod]
    if before >= 0:
        holders.after[before] = after
    else:
        holders.first[node] = after
    if after >= 0:
        holders.before[after] = before
    else:
        holders.last[node] = before
    holders.node[pod] = -1


@borrowing_kernel
def _come(pod, node, holders):
    last = holders.last[node]
    holders.node[pod], holders.before[pod], holders.after[pod] = node, last, -1
    holders.last[node] = pod
    if last >= 0:
        holders.after[last] = pod
    else:
        holders.first[node] = pod


@borrowing_kernel
def move(verb, pods, nodes, bound, frees, request, holders, free):
    """Apply journal events, in order, to the pod lists and the free capacity.

    event_type, pods, nodes : [K]  the events
    bound   : code of the BOUND event type
    frees   : bool[V]      other event types that take a pod off its node
    request : int64[P, R]
    free    : int64[N, R]  updated in place; pass int64[N, 0] to skip this
    """
    for k in range(verb.shape[0]):
        pod = pods[k]
        if (verb[k] == bound or frees[verb[k]]) and holders.node[pod] >= 0:
            charge(request[pod], free[holders.node[pod]], -1)
            _leave(pod, holders)
        if verb[k] == bound:
            charge(request[pod], free[nodes[k]], 1)
            _come(pod, nodes[k], holders)


@kernel
def pods_on(nodes, holders, begins):
    """Return the pods of `nodes`, int64[n], grouped by node. Fills `offsets`, int64[K + 1]."""
    count = 0
    for k in range(nodes.shape[0]):
        begins[k] = count
        pod = holders.first[nodes[k]]
        while pod >= 0:
            count += 1
            pod = holders.after[pod]
    begins[nodes.shape[0]] = count
    found = np.empty(count, dtype=np.int64)
    for k in range(nodes.shape[0]):
        at, pod = begins[k], holders.first[nodes[k]]
        while pod >= 0:
            found[at] = pod
            at += 1
            pod = holders.after[pod]
    return found


@borrowing_kernel
def count_held(nodes, holders, kind, leaving, counts):
    """Fill `counts`, int64[2, K], with each node's number of pods to evict and of terminating pods.

    kind        : int8[P]  drain status
    terminating : int8[P]  nonzero for a terminating pod
    """
    for k in range(nodes.shape[0]):
        counts[0, k] = counts[1, k] = 0
        pod = holders.first[nodes[k]]
        while pod >= 0:
            counts[0, k] += leaving[pod] == 0 and kind[pod] != STAYS
            counts[1, k] += leaving[pod] != 0
            pod = holders.after[pod]


@kernel
def line_up(nodes, holders, kind, leaving, coming, come_to, turn, ordered, begins):
    """Return the pods to evict from `nodes`, int64[n], grouped by node. Reserved pods are last in each group.

    kind, terminating             : see `count_held`
    reserved_pods, reserved_nodes : int64[H]  pending pods, and the nodes that reserve capacity for them
    position : int64[>= N]   scratch, -1 on entry and on return
    ordered  : int64[K]      output: the nodes, empty ones first so that no pods are moved onto them
    offsets  : int64[K + 1]  output: where the pods of each node in `ordered` start
    """
    counts, place, begins[0] = np.empty((2, nodes.shape[0]), dtype=np.int64), 0, 0
    count_held(nodes, holders, kind, leaving, counts)
    for k in range(nodes.shape[0]):
        turn[nodes[k]] = k
    for i in range(coming.shape[0]):
        if turn[come_to[i]] >= 0 and kind[coming[i]] != STAYS:
            counts[0, turn[come_to[i]]] += 1
    for has_pods in range(2):
        for k in range(nodes.shape[0]):
            if min(counts[0, k], 1) == has_pods:
                ordered[place], begins[place + 1] = nodes[k], begins[place] + counts[0, k]
                # From here on, this is the output index of the node's next pod.
                turn[nodes[k]] = begins[place]
                place += 1
    found = np.empty(begins[place], dtype=np.int64)
    for k in range(nodes.shape[0]):
        pod = holders.first[nodes[k]]
        while pod >= 0:
            if leaving[pod] == 0 and kind[pod] != STAYS:
                found[turn[nodes[k]]] = pod
                turn[nodes[k]] += 1
            pod = holders.after[pod]
    for i in range(coming.shape[0]):
        if turn[come_to[i]] >= 0 and kind[coming[i]] != STAYS:
            found[turn[come_to[i]]] = coming[i]
            turn[come_to[i]] += 1
    for k in range(nodes.shape[0]):
        turn[nodes[k]] = -1
    return found


@borrowing_kernel
def has_room(request, free):
    """Return whether a request fits. The node may be overcommitted on resources that are not requested."""
    room = True
    for r in range(request.shape[0]):
        room = room and (request[r] <= 0 or request[r] <= free[r])
    return room


@borrowing_kernel
def recount(nodes, alive, state, by_state, group, condition, counts):
    """Update the conditions of `nodes`, which may contain duplicates, and the node counts.

    alive, state, group : bool[N], int8[N], int32[N]
    by_state  : int8[S]          condition of a live node, by state code
    condition : int8[>= N]       updated in place
    counts    : int64[2, G + 1]  live and unready nodes by group, updated in place; the last column is for no group
    """
    for k in range(nodes.shape[0]):
        node = nodes[k]
        was, now = condition[node], by_state[state[node]] if alive[node] else ABSENT
        counts[0, group[node]] += np.int64(now != ABSENT) - np.int64(was != ABSENT)
        counts[1, group[node]] += np.int64(now == UNREADY) - np.int64(was == UNREADY)
        condition[node] = now


@borrowing_kernel
def look_again(nodes, condition, snapshot):
    """Update `is_open` and the search starts for nodes whose capacity or condition (int8[>= N]) changed."""
    for k in range(nodes.shape[0]):
        node = nodes[k]
        snapshot.is_open[node] = condition[node] == OPEN
        for c in range(snapshot.first.shape[0] if snapshot.is_open[node] else 0):
            fits = node < snapshot.first[c] and has_room(snapshot.request[c], snapshot.free[node])
            if fits and snapshot.allowed[c, node]:
                snapshot.first[c] = node


@borrowing_kernel
def _put(node, free, snapshot):
    for r in range(free.shape[0]):
        snapshot.free[node, r] = free[r]


# -- scheduling simulations ----------------------------------------------------------------


@borrowing_kernel
def _first_room(c, start, snapshot):
    """Return the first node from `start` on that fits class c, or the number of nodes if none does."""
    node, is_open, allowed, request = start, snapshot.is_open, snapshot.allowed[c], snapshot.request[c]
    while node < is_open.shape[0] and not (is_open[node] and allowed[node] and has_room(request, snapshot.free[node])):
        node += 1
    return node


@borrowing_kernel
def _know_first(pod_class, snapshot):
    for i in range(pod_class.shape[0]):
        c = pod_class[i]
        snapshot.first[c] = _first_room(c, snapshot.first[c], snapshot)


@kernel
def fill(pod_class, kept, coming, on_template, rooms, snapshot, chosen):
    """Simulate first-fit placement on existing nodes, then on upcoming nodes. Free capacity is restored.

    pod_class   : int32[n]
    reserved    : int64[2, H]  classes and nodes of the pods that already have a reservation
    upcoming    : int64[K]     group of each upcoming node
    on_template : bool[C, G]   whether the class may use the group's nodes
    available   : int64[G, R]  free capacity of an empty node of each group
    chosen      : int64[n]     output: each pod's node, N + k for upcoming node k, or -1
    """
    _know_first(pod_class, snapshot)
    nodes, start, request = snapshot.is_open.shape[0], snapshot.first.copy(), snapshot.request
    new = np.empty((coming.shape[0], rooms.shape[1]), dtype=np.int64)
    # Copy by element: for a slice assignment numba also compiles the shape error message, which takes 6 s.
    for k in range(coming.shape[0]):
        for r in range(rooms.shape[1]):
            new[k, r] = rooms[coming[k], r]
    for i in range(kept.shape[1]):
        charge(request[kept[0, i]], snapshot.free[kept[1, i]], 1)
    for i in range(pod_class.shape[0]):
        c = pod_class[i]
        # Free capacity only decreases, so a class never revisits a node that rejected it.
        if start[c] < nodes:
            start[c] = _first_room(c, start[c], snapshot)
        node = start[c]
        if node < nodes:
            charge(request[c], snapshot.free[node], 1)
        else:
            while node < nodes + coming.shape[0] and not (
                on_template[c, coming[node - nodes]] and has_room(request[c], new[node - nodes])
            ):
                node += 1
            start[c] = node
            if node < nodes + coming.shape[0]:
                charge(request[c], new[node - nodes], 1)
        chosen[i] = node if node < nodes + coming.shape[0] else -1
    for i in range(pod_class.shape[0]):
        if 0 <= chosen[i] < nodes:
            charge(request[pod_class[i]], snapshot.free[chosen[i]], -1)
    for i in range(kept.shape[1]):
        charge(request[kept[0, i]], snapshot.free[kept[1, i]], -1)


class _Trial(NamedTuple):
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
    had: Ints
    charges: Ints


@borrowing_kernel
def _note(node, snapshot, trial):
    """Save a node's free capacity in the undo log before its first change."""
    count = trial.charges[0]
    if not snapshot.charged[node]:
        snapshot.charged[node], trial.charged[count], trial.charges[0] = True, node, count + 1
        for r in range(snapshot.free.shape[1]):
            trial.had[count, r] = snapshot.free[node, r]


@borrowing_kernel
def _move_all(pod, following, pod_class, snapshot, trial):
    """Move the pod list that starts at `pod` to other nodes. If a pod does not fit, undo and return False."""
    first = pod
    while pod >= 0:
        c = pod_class[pod]
        # A class never revisits a node that rejected it.
        there = _first_room(c, trial.start[c], snapshot)
        trial.start[c] = trial.target[pod] = there
        if there == snapshot.is_open.shape[0]:
            while first != pod:
                charge(snapshot.request[pod_class[first]], snapshot.free[trial.target[first]], -1)
                first = following[first]
            return False
        _note(there, snapshot, trial)
        charge(snapshot.request[c], snapshot.free[there], 1)
        pod = following[pod]
    return True


@borrowing_kernel
def _are_let(pod, following, guards, allowed):
    """Return whether no pod in the list that starts at `pod` has an exhausted disruption budget."""
    let = True
    while let and pod >= 0:
        for b in range(allowed.shape[0]):
            let = let and not (guards[b, pod] and allowed[b] < 1)
        pod = following[pod]
    return let


@kernel
def _close(nodes, is_open):
    """Mark nodes as unschedulable, and return which of them were schedulable, bool[n]."""
    was_open = np.empty(nodes.shape[0], dtype=np.bool_)
    for k in range(nodes.shape[0]):
        was_open[k], is_open[nodes[k]] = is_open[nodes[k]], False
    return was_open


@borrowing_kernel
def _set(nodes, values, is_open):
    for k in range(nodes.shape[0]):
        is_open[nodes[k]] = values[k]


@kernel
def empty_in_turn(nodes, begins, pod_class, kinds, shut, kept, guards, allowed, snapshot, goes):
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
    allowed   : int64[B]      allowed disruptions; decremented for removable nodes, possibly below 0
    removable : bool[K]       output
    """
    count, pods, is_open = nodes.shape[0], pod_class.shape[0], snapshot.is_open
    _know_first(pod_class, snapshot)
    was_open, took = _close(shut, is_open), _close(nodes, is_open)
    _set(nodes, took, is_open)
    trial = _Trial(
        snapshot.first.copy(), np.empty(pods, dtype=np.int64), np.empty(is_open.shape[0], dtype=np.int64),
        np.empty(snapshot.free.shape, dtype=np.int64), np.zeros(1, dtype=np.int64),
    )  # fmt: skip
    before = trial.start.copy()
    for i in range(kept.shape[1]):
        _note(kept[1, i], snapshot, trial)
        charge(snapshot.request[kept[0, i]], snapshot.free[kept[1, i]], 1)
    head, last = np.full(count, -1, dtype=np.int64), np.full(count, -1, dtype=np.int64)
    following = np.full(pods, -1, dtype=np.int64)
    for k in range(count):
        # A pod that moves to a candidate may have to move again.
        snapshot.turn[nodes[k]], goes[k] = k, True
        for pod in range(begins[k], begins[k + 1]):
            goes[k] = goes[k] and kinds[pod] <= STAYS
            if kinds[pod] == MOVES:
                _append(pod, k, head, last, following)
    for k in range(count):
        # A pod cannot move to the node that is being drained.
        is_open[nodes[k]] = False
        goes[k] = goes[k] and _are_let(head[k], following, guards, allowed)
        goes[k] = goes[k] and _move_all(head[k], following, pod_class, snapshot, trial)
        pod = head[k]
        if not goes[k]:
            is_open[nodes[k]] = took[k]
            while pod >= 0:
                # The undone moves freed capacity, so restore the search start.
                trial.start[pod_class[pod]] = before[pod_class[pod]]
                pod = following[pod]
            continue
        while pod >= 0:
            after, c = following[pod], pod_class[pod]
            before[c] = trial.start[c]
            for b in range(allowed.shape[0]):
                allowed[b] -= guards[b, pod]
            following[pod] = -1
            if snapshot.turn[trial.target[pod]] >= 0:
                _append(pod, snapshot.turn[trial.target[pod]], head, last, following)
            pod = after
    for k in range(trial.charges[0]):
        _put(trial.charged[k], trial.had[k], snapshot)
        snapshot.charged[trial.charged[k]] = False
    for k in range(count):
        snapshot.turn[nodes[k]] = -1
    _set(nodes, took, is_open)
    _set(shut, was_open, is_open)


@borrowing_kernel
def _append(pod, k, head, last, following):
    if head[k] < 0:
        head[k] = pod
    else:
        following[last[k]] = pod
    last[k] = pod
