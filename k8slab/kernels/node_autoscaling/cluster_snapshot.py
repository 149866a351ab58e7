"""cluster-autoscaler's snapshot of a cluster, kept from look to look: who is where, what is free, and trials on it.

N nodes, P pods, C classes of pods, R resources, for filters that look at one node at a time. Amounts are exact
int64. Nodes are tried from the lowest row on, so that an answer is a function of the input.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np

from k8slab.kernels._numba.jit import borrowing_kernel, kernel
from k8slab.kernels.arrays import Ints, Mask

# A node's condition.
ABSENT, OPEN, CORDONED, UNREADY = range(4)
# What a pod is to a node that should go, as application.node_autoscaling.running_pods has it; other kinds hold it.
MOVES, STAYS = 0, 1


class Holders(NamedTuple):
    """Each node's pods as a list, in the order in which they were bound; -1 for none.

    first, last    : int64[N]
    before, after  : int64[P]
    node           : int64[P]
    """

    first: Ints
    last: Ints
    before: Ints
    after: Ints
    node: Ints


class Snapshot(NamedTuple):
    """What is free, and where it isn't worth looking.

    free    : int64[N, R]   negative where a node holds too much
    is_open : bool[N]       takes pods
    allowed : bool[C, >= N] may a class use a node
    request : int64[C, R]
    first   : int64[C]      no node before this one has room for the class
    turn, charged : int64[N], bool[N]  -1 and False but within a trial
    """

    free: Ints
    is_open: Mask
    allowed: Mask
    request: Ints
    first: Ints
    turn: Ints
    charged: Mask


# -- keeping in step ---------------------------------------------------------------------


@borrowing_kernel
def charge(request, free, sign):
    """A pod takes its room, or with -1 gives it back. request, free : int64[R]"""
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
    """Pods came and went, in this order. verb, pods, nodes : [K]; bound : a code; frees : bool[V], of other verbs;
    request : int64[P, R]; free : int64[N, R], kept in step, or int64[N, 0]"""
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
    """int64[.]: these nodes' pods, one node after another. begins : int64[K + 1], filled: where those of each begin"""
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
    """Fill `counts`, int64[2, K]: how many pods of each node would have to go, and how many are leaving already.

    kind : int8[P]; leaving : int8[P], 0 for one that isn't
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
    """int64[n]: the pods that these nodes would have to be rid of, one node after another; last those that will come.

    kind, leaving   : see `count_held`
    coming, come_to : int64[H]  pods, and the nodes that keep room for them
    turn    : int64[>= N]   -1, as it is again afterwards
    ordered : int64[K]      filled: the nodes, first those that have no such pods, lest others' be sent there
    begins  : int64[K + 1]  filled: where the pods of each of `ordered` begin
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
                # From here on, where its next pod is put.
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
    """Whether a pod has room; of what it doesn't ask for a node may be over-full."""
    room = True
    for r in range(request.shape[0]):
        room = room and (request[r] <= 0 or request[r] <= free[r])
    return room


@borrowing_kernel
def recount(nodes, alive, state, by_state, group, condition, counts):
    """These nodes, some twice, may be in another condition.

    alive : bool[N]; state : int8[N]; by_state : int8[.], the condition of a node that is there; group : int32[N]
    condition : int8[>= N]      kept in step
    counts    : int64[2, G + 1] kept in step: nodes that are there, and unready ones; last those of no group
    """
    for k in range(nodes.shape[0]):
        node = nodes[k]
        was, now = condition[node], by_state[state[node]] if alive[node] else ABSENT
        counts[0, group[node]] += np.int64(now != ABSENT) - np.int64(was != ABSENT)
        counts[1, group[node]] += np.int64(now == UNREADY) - np.int64(was == UNREADY)
        condition[node] = now


@borrowing_kernel
def look_again(nodes, condition, snapshot):
    """These nodes may have more room than they had, or be in another condition. condition : int8[>= N]"""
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


# -- trials --------------------------------------------------------------------------------


@borrowing_kernel
def _first_room(c, start, snapshot):
    """The first node from `start` on with room for the class; the number of nodes if none has."""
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
    """Each pod in turn to the first node that has room for it, last to those that will come; all is then as it was.

    pod_class   : int32[n]
    kept        : int64[2, H]   classes and nodes of pods that will come, and have their room already
    coming      : int64[K]      the groups of nodes that are to come
    on_template : bool[C, G]    may a class use a group's nodes
    rooms       : int64[G, R]   of an empty one
    chosen      : int64[n]      filled: each one's node; N + k for the k-th that will come, -1 for none
    """
    _know_first(pod_class, snapshot)
    nodes, start, request = snapshot.is_open.shape[0], snapshot.first.copy(), snapshot.request
    new = np.empty((coming.shape[0], rooms.shape[1]), dtype=np.int64)
    # One by one: for a slice numba also compiles the message that it would not fit, which takes 6 seconds.
    for k in range(coming.shape[0]):
        for r in range(rooms.shape[1]):
            new[k, r] = rooms[coming[k], r]
    for i in range(kept.shape[1]):
        charge(request[kept[0, i]], snapshot.free[kept[1, i]], 1)
    for i in range(pod_class.shape[0]):
        c = pod_class[i]
        # Room only shrinks, so a class never has to look again at nodes that refused it.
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
    """start : int64[C], where each class looks first; target : int64[n], of each pod; charged : int64[N], nodes that
    were; had : int64[N, R], what was free there before; charges : int64[1], how many"""

    start: Ints
    target: Ints
    charged: Ints
    had: Ints
    charges: Ints


@borrowing_kernel
def _note(node, snapshot, trial):
    """A node is about to be charged."""
    count = trial.charges[0]
    if not snapshot.charged[node]:
        snapshot.charged[node], trial.charged[count], trial.charges[0] = True, node, count + 1
        for r in range(snapshot.free.shape[1]):
            trial.had[count, r] = snapshot.free[node, r]


@borrowing_kernel
def _move_all(pod, following, pod_class, snapshot, trial):
    """Move a node's pods elsewhere, from this one on; False, and all are put back, if one fits nowhere."""
    first = pod
    while pod >= 0:
        c = pod_class[pod]
        # A class never has to look again at nodes that refused it.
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
    """Whether no budget of a node's pods, from this one on, is used up."""
    let = True
    while let and pod >= 0:
        for b in range(allowed.shape[0]):
            let = let and not (guards[b, pod] and allowed[b] < 1)
        pod = following[pod]
    return let


@kernel
def _close(nodes, is_open):
    """bool[n]: which of these nodes were open."""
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
    """One node after another goes if all its pods fit elsewhere; what moved stays moved, and moves on if need be.

    All is as it was when this returns, but for `allowed`.

    nodes     : int64[K]
    begins    : int64[K + 1]  where the pods of each begin
    pod_class : int32[n]
    kinds     : int8[n]       0 for a pod that has to move, 1 for one that goes with its node, others hold theirs
    shut      : int64[.]      nodes that take no pods, though they are open; none twice
    kept      : int64[2, H]   classes and nodes of pods that will come, and have their room already
    guards    : bool[B, n]    which pods each disruption budget protects
    allowed   : int64[B]      how many it lets go; lowered by those of nodes that go, also below 0
    goes      : bool[K]       filled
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
        # What moves to one of these may have to move on.
        snapshot.turn[nodes[k]], goes[k] = k, True
        for pod in range(begins[k], begins[k + 1]):
            goes[k] = goes[k] and kinds[pod] <= STAYS
            if kinds[pod] == MOVES:
                _append(pod, k, head, last, following)
    for k in range(count):
        # The node itself is no target.
        is_open[nodes[k]] = False
        goes[k] = goes[k] and _are_let(head[k], following, guards, allowed)
        goes[k] = goes[k] and _move_all(head[k], following, pod_class, snapshot, trial)
        pod = head[k]
        if not goes[k]:
            is_open[nodes[k]] = took[k]
            while pod >= 0:
                # What was put back has its room again.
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
