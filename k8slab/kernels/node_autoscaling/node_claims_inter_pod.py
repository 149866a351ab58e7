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

from k8slab.kernels._numba.jit import kernel, no_refcount_kernel
from k8slab.kernels.arrays import Ints, Mask
from k8slab.kernels.node_autoscaling.node_claims import (
    CLAIM_LIMIT,
    MOVING,
    PENDING,
    UNSCHEDULABLE,
    UPCOMING,
    charge,
    fits_node,
)
from k8slab.kernels.scheduling.inter_pod import (
    AFFINITY,
    ANTI_AFFINITY,
    CONFLICTING_PORTS,
    HARD_SPREAD,
    INCREMENTS,
    USED_PORTS,
)


class RelaxationSteps(NamedTuple):
    """The relaxation steps of K kinds of pods. The first step has all preferences, and each later one drops one.

    A step has one or more variants of the pod spec, and a node must satisfy all of them.

    kind         : int32[P]      kind of each pod; pods of one kind have equal constraints
    step         : int64[K + 1]  the steps of kind k are step[k] to step[k + 1], exclusive
    variant      : int64[S + 1]  the variants of step s are variant[s] to variant[s + 1], exclusive
    key          : int64[V, 2]   selector class and host port class of each variant; see `InterPodTables`
    base_variant : int64[K]      the variant under which a placed pod counts for other pods
    retry        : bool[K]       whether to retry an unplaced pod, because other placements can make it feasible
    label        : int64[S]      node label and taint requirements of each step, as a row of the next two arrays
    on_host      : bool[L, H]
    on_option    : bool[L, G]
    """

    kind: npt.NDArray[np.int32]
    step: Ints
    variant: Ints
    key: Ints
    base_variant: Ints
    retry: Mask
    label: Ints
    on_host: Mask
    on_option: Mask


class TopologyHosts(NamedTuple):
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
    contribution: Ints


class TopologyCounts(NamedTuple):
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


@no_refcount_kernel
def _compute_limits(step, steps, relations, counts):
    """Fill `counts.limit` with the current maximum pod count for spread and the minimum for affinity."""
    start, rows, limit = relations.start, relations.rows, counts.limit
    for v in range(steps.variant[step], steps.variant[step + 1]):
        selector_class = steps.key[v, 0]
        for j in range(start[HARD_SPREAD, selector_class], start[HARD_SPREAD, selector_class + 1]):
            first, size = relations.counter[rows[j, 0], 1], relations.counter[rows[j, 0], 2]
            min_count, domains = np.int64(2**31 - 1), 0
            for slot in range(first + 1, first + 1 + size):
                if counts.hosts[slot] > 0:
                    domains += 1
                    min_count = min(min_count, counts.amounts[slot])
            limit[j] = rows[j, 2] + (min_count if domains >= rows[j, 3] else 0)
        required = 0  # The first pod of a self-affine group may use any node that has the topology key.
        for j in range(start[AFFINITY, selector_class], start[AFFINITY, selector_class + 1]):
            if rows[j, 2] == 0 or counts.totals[rows[j, 0]] > 0:
                required = 1
        for j in range(start[AFFINITY, selector_class], start[AFFINITY, selector_class + 1]):
            limit[j] = required


@no_refcount_kernel
def _satisfies(step, allowed, host, steps, relations, counts):
    """Return whether a host satisfies a step, ignoring resources, and is `allowed`. Call `_compute_limits` first."""
    start, rows, counter, amounts = relations.start, relations.rows, relations.counter, counts.amounts
    if not (allowed[host] and steps.on_host[steps.label[step], host]):
        return False
    for v in range(steps.variant[step], steps.variant[step + 1]):
        selector_class, port = steps.key[v, 0], steps.key[v, 1]
        for j in range(start[CONFLICTING_PORTS, port], start[CONFLICTING_PORTS, port + 1]):
            if counts.ports[rows[j, 0], host]:
                return False
        for j in range(start[HARD_SPREAD, selector_class], start[HARD_SPREAD, selector_class + 1]):
            slot = relations.layout[rows[j, 1], host]
            if slot == 0 or amounts[counter[rows[j, 0], 1] + slot] > counts.limit[j]:
                return False
        for j in range(start[AFFINITY, selector_class], start[AFFINITY, selector_class + 1]):
            slot = relations.layout[rows[j, 1], host]
            if slot == 0 or amounts[counter[rows[j, 0], 1] + slot] < counts.limit[j]:
                return False
        for j in range(start[ANTI_AFFINITY, selector_class], start[ANTI_AFFINITY, selector_class + 1]):
            if amounts[counter[rows[j, 0], 1] + relations.layout[rows[j, 1], host]] > 0:
                return False
    return True


@no_refcount_kernel
def _count_pod(pod, host, sign, steps, relations, counts):
    """Add a pod to the counters of a host (sign 1), or remove it (sign -1)."""
    start, rows, variant = relations.start, relations.rows, steps.base_variant[steps.kind[pod]]
    selector_class, port = steps.key[variant, 0], steps.key[variant, 1]
    for j in range(start[INCREMENTS, selector_class], start[INCREMENTS, selector_class + 1]):
        t = rows[j, 0]
        slot = relations.layout[relations.counter[t, 0], host]
        if slot > 0:
            counts.amounts[relations.counter[t, 1] + slot] += sign * rows[j, 1]
            counts.totals[t] += sign * rows[j, 1]
    for j in range(start[USED_PORTS, port], start[USED_PORTS, port + 1]):
        counts.ports[rows[j, 0], host] = sign > 0


@no_refcount_kernel
def _count_host(host, sign, hosts, relations, counts):
    """Remove a host and its pods from the counters (sign -1), or restore them (sign 1)."""
    for t in range(relations.counter.shape[0]):
        slot = relations.layout[relations.counter[t, 0], host]
        if slot > 0:
            counts.amounts[relations.counter[t, 1] + slot] += sign * hosts.contribution[t, host]
            counts.totals[t] += sign * hosts.contribution[t, host]
            counts.hosts[relations.counter[t, 1] + slot] += sign


# -- the NodeClaim -----------------------------------------------------------------------


@no_refcount_kernel
def _fits_option(c, step, g, used, pods, options, steps):
    """Return whether option g fits a pod of class c in addition to `used`."""
    fits = options.on_option[c, g] and steps.on_option[steps.label[step], g]
    for r in range(used.shape[0]):
        request = pods.request[c, r]
        fits = fits and (request <= 0 or used[r] + request <= options.available[g, r])
    return fits


@no_refcount_kernel
def _narrow_claim(c, step, pods, options, steps, claim_options, used):
    """Add a pod to the claim if one of its options fits the pod too, and return whether it was added."""
    found = False
    for g in range(claim_options.shape[0]):
        found = found or (claim_options[g] and _fits_option(c, step, g, used, pods, options, steps))
    if found:
        for g in range(claim_options.shape[0]):
            claim_options[g] = claim_options[g] and _fits_option(c, step, g, used, pods, options, steps)
        for r in range(used.shape[0]):
            used[r] += pods.request[c, r]
    return found


@no_refcount_kernel
def _cheapest_option(c, step, allowed, pods, options, remaining, zero_usage, steps, hosts, relations, counts, feasible):
    """Return the cheapest option that fits the pod in the first pool that has one, or -1.

    zero_usage : int64[R]  zeros
    feasible   : bool[G]   output: all options that fit in the same pool and domain
    """
    for k in range(remaining.shape[0]):
        for g in range(feasible.shape[0]):
            feasible[g] = options.pool[g] == k and _fits_option(c, step, g, zero_usage, pods, options, steps)
            for r in range(zero_usage.shape[0]):
                feasible[g] = feasible[g] and options.capacity[g, r] <= remaining[k, r]
        for i in range(feasible.shape[0]):
            best = hosts.ranked[i]
            if feasible[best] and _satisfies(step, allowed, hosts.empty[hosts.domain[best]], steps, relations, counts):
                for g in range(feasible.shape[0]):
                    feasible[g] = feasible[g] and hosts.domain[g] == hosts.domain[best]
                return best
    return -1


@no_refcount_kernel
def _open_claim(c, best, feasible, pods, options, remaining, claim_options, used):
    """Open the claim with the `feasible` options and a first pod of class c. `best` is any of the options."""
    for r in range(used.shape[0]):
        largest = 0
        for g in range(feasible.shape[0]):
            largest = max(largest, options.capacity[g, r] if feasible[g] else 0)
        remaining[options.pool[best], r] -= largest
        used[r] = pods.request[c, r]
    for g in range(feasible.shape[0]):
        claim_options[g] = feasible[g]


# -- scheduling simulation ---------------------------------------------------------------


@no_refcount_kernel
def _first_node(c, step, allowed, pods, nodes, steps, hosts, relations, counts):
    """Return the first feasible node for a pod, or the number of nodes if there is none."""
    node = 0
    while node < nodes.row.shape[0] and not (
        fits_node(c, node, pods, nodes) and _satisfies(step, allowed, hosts.of_node[node], steps, relations, counts)
    ):
        node += 1
    return node


@no_refcount_kernel
def _undo(queue, claim_host, pods, nodes, steps, hosts, relations, counts, target):
    """Undo all placements. `claim_host` is the host that represents the claim."""
    for i in range(queue.shape[0]):
        pod, node = queue[i], target[queue[i]]
        if node >= 0:
            on_node = node < nodes.row.shape[0]
            _count_pod(pod, hosts.of_node[node] if on_node else claim_host, -1, steps, relations, counts)
            if on_node:
                charge(pods.pod_class[pod], node, pods, nodes, -1)


@kernel
def schedule_with_constraints(
    queue,
    closed,
    pods,
    nodes,
    options,
    steps,
    hosts,
    relations,
    counts,
    volume_row,
    by_volumes,
    target,
    claim_options,
):
    """Place each pod on the first feasible node, or else on the single claim.

    Returns the number of claims (0 or 1) or a failure code, as `node_claims.schedule` does in strict mode with one
    claim. A pod that does not fit relaxes its preferences one at a time. If it still does not fit, it is retried after
    all other pods, with its preferences restored.

    queue         : int64[n]  pods in scheduling order
    closed        : int64[X]  nodes that are removed with their pods; they must already be unschedulable
    volume_row    : int64[P]  each pod's row in `by_volumes`, bool[., H]: the hosts that its volumes allow
    target        : int64[P]  -1 on entry; output: a node, M for the claim, or -1
    claim_options : bool[G]   output: remaining options of the claim
    """
    count, claim_target, ring = queue.shape[0], nodes.row.shape[0], np.arange(queue.shape[0])
    zero_usage, used = np.zeros((2, pods.request.shape[1]), dtype=np.int64)
    feasible, remaining = np.zeros(claim_options.shape[0], dtype=np.bool_), options.remaining.copy()
    for i in range(closed.shape[0]):
        _count_host(hosts.of_node[closed[i]], -1, hosts, relations, counts)
    head, queued, failures, claims, failed, claim_host = 0, count, 0, 0, 0, -1
    while failures < queued and failed == 0:
        i = ring[head]
        head, queued, pod = (head + 1) % count, queued - 1, queue[i]
        c, kind, node, host = pods.pod_class[pod], steps.kind[pod], -1, -1
        step, allowed = steps.step[kind], by_volumes[volume_row[pod]]
        while node < 0 and failed == 0 and step < steps.step[kind + 1]:
            _compute_limits(step, steps, relations, counts)
            node, host = _first_node(c, step, allowed, pods, nodes, steps, hosts, relations, counts), claim_host
            if node < claim_target:
                host = hosts.of_node[node]
                if pods.role[pod] == MOVING and node >= nodes.ready:
                    failed = UPCOMING
            elif not (
                claims == 1
                and _satisfies(step, allowed, claim_host, steps, relations, counts)
                and _narrow_claim(c, step, pods, options, steps, claim_options, used)
            ):
                best = _cheapest_option(
                    c, step, allowed, pods, options, remaining, zero_usage, steps, hosts, relations, counts, feasible
                )
                if best < 0:
                    node = -1
                elif claims == 1:
                    failed = CLAIM_LIMIT
                else:
                    _open_claim(c, best, feasible, pods, options, remaining, claim_options, used)
                    claims, claim_host = 1, hosts.new[hosts.domain[best]]
                    host = claim_host
            step += 1
        if failed != 0:
            continue
        if node >= 0:
            if node < claim_target:
                charge(c, node, pods, nodes, 1)
            _count_pod(pod, host, 1, steps, relations, counts)
            target[pod], failures = node, 0
        elif steps.retry[kind]:
            ring[(head + queued) % count] = i
            queued, failures = queued + 1, failures + 1
        elif pods.role[pod] != PENDING:
            failed = UNSCHEDULABLE
    for k in range(queued):
        if failed == 0 and pods.role[queue[ring[(head + k) % count]]] != PENDING:
            failed = UNSCHEDULABLE
    _undo(queue, claim_host, pods, nodes, steps, hosts, relations, counts, target)
    for i in range(closed.shape[0]):
        _count_host(hosts.of_node[closed[i]], 1, hosts, relations, counts)
    return failed if failed != 0 else claims
