"""As kernels.node_autoscaling.node_claims, for pods that look at others or prefer something, with one new node at the most.

What pods ask of one another is written down as kernels.scheduling.inter_pod has it, of H hosts: nodes that are there, those that
come, and two empty ones of each domain (a zone, a rack, ...) that a new node may be in.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.kernels._numba.jit import borrowing_kernel, kernel
from k8slab.kernels.arrays import Ints, Mask
from k8slab.kernels.node_autoscaling.node_claims import MANY, MOVING, PENDING, STUCK, UPCOMING, charge, has_room
from k8slab.kernels.scheduling.inter_pod import AWAY, CONFLICTING, GAINS, HARD, TAKEN, WANTED


class Wishes(NamedTuple):
    """What pods want of a place: first all that they prefer, at each further step one preference less.

    kind      : int32[P]      pods that want alike
    step      : int64[K + 1]  a kind's steps are step[k] up to step[k + 1]
    voice     : int64[S + 1]  a step's voices, all of which must agree, are voice[s] up to voice[s + 1]
    key       : int64[V, 2]   a voice's kin and ports, see company.Relations
    own       : int64[K]      the voice by which a kind counts for others
    again     : bool[K]       one that finds no place is tried again, as others may make it one
    label     : int64[S]      the labels and taints that a step wants, a row of these:
    on_host   : bool[L, H]    on_option : bool[L, G]
    """

    kind: npt.NDArray[np.int32]
    step: Ints
    voice: Ints
    key: Ints
    own: Ints
    again: Mask
    label: Ints
    on_host: Mask
    on_option: Mask


class Hosts(NamedTuple):
    """Where pods may be counted.

    of_node : int64[M]     the host of each of kernels.node_autoscaling.node_claims' nodes
    empty   : int64[D]     one of each domain that stays empty      new : int64[D]  one that the new node is
    domain  : int64[G]     of each option
    ranked  : int64[G]     options, the cheapest first
    lost    : int64[T, H]  what the pods of a host count for each counter
    """

    of_node: Ints
    empty: Ints
    new: Ints
    domain: Ints
    ranked: Ints
    lost: Ints


class Counts(NamedTuple):
    """As company.Load has them, and as they were once a kernel returns.

    amounts, totals, ports; hosts : int64[A]  how many are in each slot's domain; limit : int64[.] scratch, a row each
    """

    amounts: Ints
    totals: Ints
    ports: Mask
    hosts: Ints
    limit: Ints


# -- who may be where ------------------------------------------------------------------


@borrowing_kernel
def _weigh(step, wishes, relations, counts):
    """Fill counts.limit: the most pods that a voice bears in a domain, or the least that it wants there, as of now."""
    start, rows, limit = relations.start, relations.rows, counts.limit
    for v in range(wishes.voice[step], wishes.voice[step + 1]):
        kin = wishes.key[v, 0]
        for j in range(start[HARD, kin], start[HARD, kin + 1]):
            first, size = relations.counter[rows[j, 0], 1], relations.counter[rows[j, 0], 2]
            least, seen = np.int64(2**31 - 1), 0
            for slot in range(first + 1, first + 1 + size):
                if counts.hosts[slot] > 0:
                    seen += 1
                    least = min(least, counts.amounts[slot])
            limit[j] = rows[j, 2] + (least if seen >= rows[j, 3] else 0)
        wanted = 0  # the first of a group that wants its own company may go anywhere with the key
        for j in range(start[WANTED, kin], start[WANTED, kin + 1]):
            if rows[j, 2] == 0 or counts.totals[rows[j, 0]] > 0:
                wanted = 1
        for j in range(start[WANTED, kin], start[WANTED, kin + 1]):
            limit[j] = wanted


@borrowing_kernel
def _suits(step, host, wishes, relations, counts):
    """Whether a place is as a step wants it, room apart. After `_weigh`."""
    start, rows, counter, amounts = relations.start, relations.rows, relations.counter, counts.amounts
    if not wishes.on_host[wishes.label[step], host]:
        return False
    for v in range(wishes.voice[step], wishes.voice[step + 1]):
        kin, port = wishes.key[v, 0], wishes.key[v, 1]
        for j in range(start[CONFLICTING, port], start[CONFLICTING, port + 1]):
            if counts.ports[rows[j, 0], host]:
                return False
        for j in range(start[HARD, kin], start[HARD, kin + 1]):
            place = relations.layout[rows[j, 1], host]
            if place == 0 or amounts[counter[rows[j, 0], 1] + place] > counts.limit[j]:
                return False
        for j in range(start[WANTED, kin], start[WANTED, kin + 1]):
            place = relations.layout[rows[j, 1], host]
            if place == 0 or amounts[counter[rows[j, 0], 1] + place] < counts.limit[j]:
                return False
        for j in range(start[AWAY, kin], start[AWAY, kin + 1]):
            if amounts[counter[rows[j, 0], 1] + relations.layout[rows[j, 1], host]] > 0:
                return False
    return True


@borrowing_kernel
def _count(pod, host, sign, wishes, relations, counts):
    """A pod comes to a host, or leaves it: sign 1 or -1."""
    start, rows, own = relations.start, relations.rows, wishes.own[wishes.kind[pod]]
    kin, port = wishes.key[own, 0], wishes.key[own, 1]
    for j in range(start[GAINS, kin], start[GAINS, kin + 1]):
        t = rows[j, 0]
        slot = relations.layout[relations.counter[t, 0], host]
        if slot > 0:
            counts.amounts[relations.counter[t, 1] + slot] += sign * rows[j, 1]
            counts.totals[t] += sign * rows[j, 1]
    for j in range(start[TAKEN, port], start[TAKEN, port + 1]):
        counts.ports[rows[j, 0], host] = sign > 0


@borrowing_kernel
def _take_away(host, sign, hosts, relations, counts):
    """A host goes with all its pods, or is there again: sign -1 or 1."""
    for t in range(relations.counter.shape[0]):
        slot = relations.layout[relations.counter[t, 0], host]
        if slot > 0:
            counts.amounts[relations.counter[t, 1] + slot] += sign * hosts.lost[t, host]
            counts.totals[t] += sign * hosts.lost[t, host]
            counts.hosts[relations.counter[t, 1] + slot] += sign


# -- the new node ------------------------------------------------------------------------


@borrowing_kernel
def _could_be(c, step, g, used, pods, options, wishes):
    """Whether an option suits a pod of class c, beside what is used of it."""
    holds = options.on_option[c, g] and wishes.on_option[wishes.label[step], g]
    for r in range(used.shape[0]):
        want = pods.request[c, r]
        holds = holds and (want <= 0 or used[r] + want <= options.room[g, r])
    return holds


@borrowing_kernel
def _narrow(c, step, pods, options, wishes, left, used):
    """Put a pod on the new node, if that may be of a type that holds it too; gives whether it may."""
    found = False
    for g in range(left.shape[0]):
        found = found or (left[g] and _could_be(c, step, g, used, pods, options, wishes))
    if found:
        for g in range(left.shape[0]):
            left[g] = left[g] and _could_be(c, step, g, used, pods, options, wishes)
        for r in range(used.shape[0]):
            used[r] += pods.request[c, r]
    return found


@borrowing_kernel
def _opened(c, step, pods, options, remaining, nothing, wishes, hosts, relations, counts, able):
    """The cheapest option of the first pool that has one for a pod, -1 for none. able : bool[G], filled with all of
    that pool and domain. nothing : int64[R] of 0"""
    for k in range(remaining.shape[0]):
        for g in range(able.shape[0]):
            able[g] = options.pool[g] == k and _could_be(c, step, g, nothing, pods, options, wishes)
            for r in range(nothing.shape[0]):
                able[g] = able[g] and options.capacity[g, r] <= remaining[k, r]
        for i in range(able.shape[0]):
            best = hosts.ranked[i]
            if able[best] and _suits(step, hosts.empty[hosts.domain[best]], wishes, relations, counts):
                for g in range(able.shape[0]):
                    able[g] = able[g] and hosts.domain[g] == hosts.domain[best]
                return best
    return -1


@borrowing_kernel
def _launch(c, best, able, pods, options, remaining, left, used):
    """The new node is one of these options, for a pod of class c at first. best : any of them"""
    for r in range(used.shape[0]):
        largest = 0
        for g in range(able.shape[0]):
            largest = max(largest, options.capacity[g, r] if able[g] else 0)
        remaining[options.pool[best], r] -= largest
        used[r] = pods.request[c, r]
    for g in range(able.shape[0]):
        left[g] = able[g]


# -- a simulated scheduling --------------------------------------------------------------


@borrowing_kernel
def _first_node(c, step, pods, nodes, wishes, hosts, relations, counts):
    """The first node that suits a pod and has room for it; the number of nodes if none does."""
    node = 0
    while node < nodes.row.shape[0] and not (
        has_room(c, node, pods, nodes) and _suits(step, hosts.of_node[node], wishes, relations, counts)
    ):
        node += 1
    return node


@borrowing_kernel
def _undo(queue, launched, pods, nodes, wishes, hosts, relations, counts, target):
    """Nobody was placed. launched : the host of the new node"""
    for i in range(queue.shape[0]):
        pod, node = queue[i], target[queue[i]]
        if node >= 0:
            there = node < nodes.row.shape[0]
            _count(pod, hosts.of_node[node] if there else launched, -1, wishes, relations, counts)
            if there:
                charge(pods.pod_class[pod], node, pods, nodes, -1)


@kernel
def schedule_in_company(queue, closed, pods, nodes, options, wishes, hosts, relations, counts, target, left):
    """Each pod to the first node that suits it, else to the one new node. Gives 0 or 1 new nodes, or STUCK, MANY,
    UPCOMING as `kernels.node_autoscaling.node_claims.schedule` does with strict=True and most=1.

    Who finds no place gives up one preference after another. Who finds none then is tried again after all others, with
    all that it prefers.

    queue  : int64[n]  pods by their turns
    closed : int64[.]  nodes that are gone with their pods, and aren't open
    target : int64[P]  -1 before; filled: a node, M for the new one, or -1
    left   : bool[G]   filled: the options of the new node
    """
    count, new, line = queue.shape[0], nodes.row.shape[0], np.arange(queue.shape[0])
    nothing, used = np.zeros((2, pods.request.shape[1]), dtype=np.int64)
    able, remaining = np.zeros(left.shape[0], dtype=np.bool_), options.remaining.copy()
    for i in range(closed.shape[0]):
        _take_away(hosts.of_node[closed[i]], -1, hosts, relations, counts)
    at, waiting, in_vain, claims, failed, launched = 0, count, 0, 0, 0, -1
    while in_vain < waiting and failed == 0:
        i = line[at]
        at, waiting, pod = (at + 1) % count, waiting - 1, queue[i]
        c, kind, node, host = pods.pod_class[pod], wishes.kind[pod], -1, -1
        step = wishes.step[kind]
        while node < 0 and failed == 0 and step < wishes.step[kind + 1]:
            _weigh(step, wishes, relations, counts)
            node, host = _first_node(c, step, pods, nodes, wishes, hosts, relations, counts), launched
            if node < new:
                host = hosts.of_node[node]
                if pods.duty[pod] == MOVING and node >= nodes.ready:
                    failed = UPCOMING
            elif not (
                claims == 1
                and _suits(step, launched, wishes, relations, counts)
                and _narrow(c, step, pods, options, wishes, left, used)
            ):
                best = _opened(c, step, pods, options, remaining, nothing, wishes, hosts, relations, counts, able)
                if best < 0:
                    node = -1
                elif claims == 1:
                    failed = MANY
                else:
                    _launch(c, best, able, pods, options, remaining, left, used)
                    claims, launched = 1, hosts.new[hosts.domain[best]]
                    host = launched
            step += 1
        if failed != 0:
            continue
        if node >= 0:
            if node < new:
                charge(c, node, pods, nodes, 1)
            _count(pod, host, 1, wishes, relations, counts)
            target[pod], in_vain = node, 0
        elif wishes.again[kind]:
            line[(at + waiting) % count] = i
            waiting, in_vain = waiting + 1, in_vain + 1
        elif pods.duty[pod] != PENDING:
            failed = STUCK
    for k in range(waiting):
        if failed == 0 and pods.duty[queue[line[(at + k) % count]]] != PENDING:
            failed = STUCK
    _undo(queue, launched, pods, nodes, wishes, hosts, relations, counts, target)
    for i in range(closed.shape[0]):
        _take_away(hosts.of_node[closed[i]], 1, hosts, relations, counts)
    return failed if failed != 0 else claims
