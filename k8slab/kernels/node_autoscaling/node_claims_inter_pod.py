"""Karpenter's scheduling simulation for pods with inter-pod constraints or preferences, with at most one NodeClaim.

Constraints are encoded as in `kernels.scheduling.inter_pod`, as pod counters per topology domain over H hosts. The
hosts are the existing nodes, the upcoming nodes, and two empty nodes for each domain (zone, rack, ...) that the claim
can be in. Counters are changed in place and restored on return, so one encoding serves all disruption candidates. Each
pod and relaxation step costs one pass over the nodes.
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
    """The relaxation steps of K kinds of pods. The first step has all preferences, and each later one drops one.

    A step has one or more variants of the pod spec, and a node must satisfy all of them.

    kind         : int32[P]      kind of each pod; pods of one kind have equal constraints
    step         : int64[K + 1]  the steps of kind k are step[k] to step[k + 1], exclusive
    variant      : int64[S + 1]  the variants of step s are variant[s] to variant[s + 1], exclusive
    key          : int64[V, 2]   selector class and host port class of each variant; see `Relations`
    base_variant : int64[K]      the variant under which a placed pod counts for other pods
    retry        : bool[K]       whether to retry an unplaced pod, because other placements can make it feasible
    label        : int64[S]      node label and taint requirements of each step, as a row of the next two arrays
    on_host      : bool[L, H]
    on_option    : bool[L, G]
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
    """The H hosts on which pods are counted, in D topology domains.

    of_node : int64[M]     host of each node in `Nodes`
    empty   : int64[D]     a host in each domain that stays empty
    new     : int64[D]     a host in each domain that represents the claim
    domain  : int64[G]     domain of each option
    ranked  : int64[G]     options, cheapest first
    contribution : int64[T, H]  contribution of each host's pods to each counter
    """

    of_node: Ints
    empty: Ints
    new: Ints
    domain: Ints
    ranked: Ints
    lost: Ints


class Counts(NamedTuple):
    """Inter-pod counters, which are restored before a kernel returns.

    amounts, totals, ports : as in `kernels.scheduling.inter_pod`
    hosts : int64[A]  number of hosts in the domain of each slot
    limit : int64[.]  scratch, one entry per row of the relations
    """

    amounts: Ints
    totals: Ints
    ports: Mask
    hosts: Ints
    limit: Ints


# -- inter-pod filters -----------------------------------------------------------------


@borrowing_kernel
def _weigh(step, wishes, relations, counts):
    """Fill `counts.limit` with the current maximum pod count for spread and the minimum for affinity."""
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
        wanted = 0  # The first pod of a self-affine group may use any node that has the topology key.
        for j in range(start[WANTED, kin], start[WANTED, kin + 1]):
            if rows[j, 2] == 0 or counts.totals[rows[j, 0]] > 0:
                wanted = 1
        for j in range(start[WANTED, kin], start[WANTED, kin + 1]):
            limit[j] = wanted


@borrowing_kernel
def _suits(step, host, wishes, relations, counts):
    """Return whether a host satisfies a step, ignoring resources. Call `_weigh` first."""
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
    """Add a pod to the counters of a host (sign 1), or remove it (sign -1)."""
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
    """Remove a host and its pods from the counters (sign -1), or restore them (sign 1)."""
    for t in range(relations.counter.shape[0]):
        slot = relations.layout[relations.counter[t, 0], host]
        if slot > 0:
            counts.amounts[relations.counter[t, 1] + slot] += sign * hosts.lost[t, host]
            counts.totals[t] += sign * hosts.lost[t, host]
            counts.hosts[relations.counter[t, 1] + slot] += sign


# -- the NodeClaim -----------------------------------------------------------------------


@borrowing_kernel
def _could_be(c, step, g, used, pods, options, wishes):
    """Return whether option g fits a pod of class c in addition to `used`."""
    holds = options.on_option[c, g] and wishes.on_option[wishes.label[step], g]
    for r in range(used.shape[0]):
        want = pods.request[c, r]
        holds = holds and (want <= 0 or used[r] + want <= options.room[g, r])
    return holds


@borrowing_kernel
def _narrow(c, step, pods, options, wishes, left, used):
    """Add a pod to the claim if one of its options fits the pod too, and return whether it was added."""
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
    """Return the cheapest option that fits the pod in the first pool that has one, or -1.

    zero_usage : int64[R]  zeros
    feasible   : bool[G]   output: all options that fit in the same pool and domain
    """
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
    """Open the claim with the `feasible` options and a first pod of class c. `best` is any of the options."""
    for r in range(used.shape[0]):
        largest = 0
        for g in range(able.shape[0]):
            largest = max(largest, options.capacity[g, r] if able[g] else 0)
        remaining[options.pool[best], r] -= largest
        used[r] = pods.request[c, r]
    for g in range(able.shape[0]):
        left[g] = able[g]


# -- scheduling simulation ---------------------------------------------------------------


@borrowing_kernel
def _first_node(c, step, pods, nodes, wishes, hosts, relations, counts):
    """Return the first feasible node for a pod, or the number of nodes if there is none."""
    node = 0
    while node < nodes.row.shape[0] and not (
        has_room(c, node, pods, nodes) and _suits(step, hosts.of_node[node], wishes, relations, counts)
    ):
        node += 1
    return node


@borrowing_kernel
def _undo(queue, launched, pods, nodes, wishes, hosts, relations, counts, target):
    """Undo all placements. `claim_host` is the host that represents the claim."""
    for i in range(queue.shape[0]):
        pod, node = queue[i], target[queue[i]]
        if node >= 0:
            there = node < nodes.row.shape[0]
            _count(pod, hosts.of_node[node] if there else launched, -1, wishes, relations, counts)
            if there:
                charge(pods.pod_class[pod], node, pods, nodes, -1)


@kernel
def schedule_in_company(queue, closed, pods, nodes, options, wishes, hosts, relations, counts, target, left):
    """Place each pod on the first feasible node, or else on the single claim.

    Returns the number of claims (0 or 1) or a failure code, as `node_claims.schedule` does in strict mode with one
    claim. A pod that does not fit relaxes its preferences one at a time. If it still does not fit, it is retried after
    all other pods, with its preferences restored.

    queue         : int64[n]  pods in scheduling order
    closed        : int64[X]  nodes that are removed with their pods; they must already be unschedulable
    target        : int64[P]  -1 on entry; output: a node, M for the claim, or -1
    claim_options : bool[G]   output: remaining options of the claim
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
