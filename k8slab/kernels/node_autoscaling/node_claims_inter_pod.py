"""Karpenter's scheduling simulation for pods with inter-pod constraints or preferences.

Constraints are encoded as in `kernels.scheduling.inter_pod`, as pod counters per topology domain over H hosts. The
hosts are the existing nodes, the upcoming nodes, and some empty nodes for each domain (zone, rack, ...) that a claim
can be in. Counters are changed in place and restored on return, so one encoding serves all disruption candidates. Each
pod and relaxation step costs at most one pass over the nodes.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.kernels._numba.jit import kernel, no_refcount_kernel
from k8slab.kernels.arrays import Floats, Ints, Mask
from k8slab.kernels.node_autoscaling.node_claims import (
    CLAIM_LIMIT,
    DELETE,
    MOVING,
    PENDING,
    REPLACE,
    UNSCHEDULABLE,
    UPCOMING,
    candidate_outcome,
    charge,
    copy_rows,
    count_claim_pod,
    count_new_claim,
    fits_node,
    merge_pods,
    sort_pods,
)
from k8slab.kernels.node_autoscaling.node_claims_columns import ClaimNodes, ClaimPods, LaunchOptions
from k8slab.kernels.scheduling.inter_pod import (
    AFFINITY,
    ANTI_AFFINITY,
    CONFLICTING_PORTS,
    HARD_SPREAD,
    INCREMENTS,
    USED_PORTS,
    InterPodTables,
)

# A further failure code: a domain has no host left for another claim.
TOO_FEW_HOSTS = -4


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
    new     : int64[., D]  the hosts in each domain that represent its claims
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


class _Constraints(NamedTuple):
    """The inter-pod tables of one call. Pod p may use the hosts by_volumes[volume_row[p]]."""

    steps: RelaxationSteps
    hosts: TopologyHosts
    relations: InterPodTables
    counts: TopologyCounts
    volume_row: Ints
    by_volumes: Mask


class _Claims(NamedTuple):
    """At most X NodeClaims.

    options   : bool[X, G]   the remaining options of each claim
    used      : int64[X, R]  the total requests of its pods
    count     : int64[X]     the number of its pods
    order     : int64[X]     the claims by that number
    host      : int64[X]
    in_domain : int64[D]     the number of claims in each domain
    remaining : int64[K, R]  the unused part of each pool's limits
    feasible  : bool[G]      scratch
    no_usage  : int64[R]     zeros
    """

    options: Mask
    used: Ints
    count: Ints
    order: Ints
    host: Ints
    in_domain: Ints
    remaining: Ints
    feasible: Mask
    no_usage: Ints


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


# -- NodeClaims --------------------------------------------------------------------------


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
def _cheapest_option(
    c: int, step: int, allowed: Mask, pods: ClaimPods, options: LaunchOptions, tables: _Constraints, claims: _Claims
) -> int:
    """Return the cheapest option that fits the pod in the first pool that has one, or -1.

    `claims.feasible` is set to all options that fit in the same pool and domain.
    """
    steps, hosts, feasible = tables.steps, tables.hosts, claims.feasible
    for k in range(claims.remaining.shape[0]):
        for g in range(feasible.shape[0]):
            feasible[g] = options.pool[g] == k and _fits_option(c, step, g, claims.no_usage, pods, options, steps)
            for r in range(claims.no_usage.shape[0]):
                feasible[g] = feasible[g] and options.capacity[g, r] <= claims.remaining[k, r]
        for i in range(feasible.shape[0]):
            best = hosts.ranked[i]
            host = hosts.empty[hosts.domain[best]]
            if feasible[best] and _satisfies(step, allowed, host, steps, tables.relations, tables.counts):
                for g in range(feasible.shape[0]):
                    feasible[g] = feasible[g] and hosts.domain[g] == hosts.domain[best]
                return best
    return -1


@no_refcount_kernel
def _open_claim(c: int, pool: int, claim: int, pods: ClaimPods, options: LaunchOptions, claims: _Claims) -> None:
    """Open a claim with the options `claims.feasible` and a first pod of class c."""
    for r in range(claims.used.shape[1]):
        largest = 0
        for g in range(claims.feasible.shape[0]):
            largest = max(largest, options.capacity[g, r] if claims.feasible[g] else 0)
        claims.remaining[pool, r] -= largest
        claims.used[claim, r] = pods.request[c, r]
    for g in range(claims.feasible.shape[0]):
        claims.options[claim, g] = claims.feasible[g]
    count_new_claim(claim, claims.count, claims.order)


@no_refcount_kernel
def _add_to_claim(
    pod: int, step: int, opened: int, pods: ClaimPods, options: LaunchOptions, tables: _Constraints, claims: _Claims
) -> int:
    """Add a pod to the feasible claim with the fewest pods, or to a new claim. Return that claim or a failure code."""
    c, allowed = pods.pod_class[pod], tables.by_volumes[tables.volume_row[pod]]
    for position in range(opened):
        claim = claims.order[position]
        if not _satisfies(step, allowed, claims.host[claim], tables.steps, tables.relations, tables.counts):
            continue
        if _narrow_claim(c, step, pods, options, tables.steps, claims.options[claim], claims.used[claim]):
            count_claim_pod(position, opened, claims.count, claims.order)
            return claim
    best = _cheapest_option(c, step, allowed, pods, options, tables, claims)
    if best < 0:
        return UNSCHEDULABLE
    if opened == claims.options.shape[0]:
        return CLAIM_LIMIT
    domain = tables.hosts.domain[best]
    if claims.in_domain[domain] == tables.hosts.new.shape[0]:
        return TOO_FEW_HOSTS
    claims.host[opened] = tables.hosts.new[claims.in_domain[domain], domain]
    claims.in_domain[domain] += 1
    _open_claim(c, options.pool[best], opened, pods, options, claims)
    return opened


@kernel
def _no_claims(claim_options: Mask, options: LaunchOptions, hosts: TopologyHosts) -> _Claims:
    most, resources = claim_options.shape[0], options.available.shape[1]
    return _Claims(
        claim_options,
        np.zeros((most, resources), dtype=np.int64),
        np.zeros(most, dtype=np.int64),
        np.zeros(most, dtype=np.int64),
        np.zeros(most, dtype=np.int64),
        np.zeros(hosts.empty.shape[0], dtype=np.int64),
        options.remaining.copy(),
        np.zeros(options.pool.shape[0], dtype=np.bool_),
        np.zeros(resources, dtype=np.int64),
    )


# -- scheduling simulation ---------------------------------------------------------------


@no_refcount_kernel
def _find_target(
    pod: int,
    opened: int,
    pods: ClaimPods,
    nodes: ClaimNodes,
    options: LaunchOptions,
    tables: _Constraints,
    claims: _Claims,
) -> int:
    """Return a pod's node or M + its claim under the strictest step that has one, or else a failure code."""
    steps, c, count = tables.steps, pods.pod_class[pod], nodes.row.shape[0]
    allowed = tables.by_volumes[tables.volume_row[pod]]
    for step in range(steps.step[steps.kind[pod]], steps.step[steps.kind[pod] + 1]):
        _compute_limits(step, steps, tables.relations, tables.counts)
        for node in range(nodes.start[c], count):
            if fits_node(c, node, pods, nodes) and _satisfies(
                step, allowed, tables.hosts.of_node[node], steps, tables.relations, tables.counts
            ):
                return node
        claim = _add_to_claim(pod, step, opened, pods, options, tables, claims)
        if claim != UNSCHEDULABLE:
            return count + claim if claim >= 0 else claim
    return UNSCHEDULABLE


@no_refcount_kernel
def _move_pod(
    pod: int, target: int, sign: int, pods: ClaimPods, nodes: ClaimNodes, tables: _Constraints, claims: _Claims
) -> None:
    """Add a pod to the counters and the node of its target (sign 1), or remove it (sign -1)."""
    if target < nodes.row.shape[0]:
        charge(pods.pod_class[pod], target, pods, nodes, sign)
        host = tables.hosts.of_node[target]
    else:
        host = claims.host[target - nodes.row.shape[0]]
    _count_pod(pod, host, sign, tables.steps, tables.relations, tables.counts)


@no_refcount_kernel
def _place_pods(
    ring: Ints,
    strict: bool,
    pods: ClaimPods,
    nodes: ClaimNodes,
    options: LaunchOptions,
    tables: _Constraints,
    claims: _Claims,
    target: Ints,
) -> int:
    """Place the pods of `ring`, which is overwritten. Return the number of claims or a failure code."""
    queued = size = ring.shape[0]
    head = failures = opened = 0
    while failures < queued:
        pod = ring[head]
        head = (head + 1) % size
        queued -= 1
        found = _find_target(pod, opened, pods, nodes, options, tables, claims)
        if strict and pods.role[pod] == MOVING and nodes.ready <= found < nodes.row.shape[0]:
            return UPCOMING
        if found >= 0:
            _move_pod(pod, found, 1, pods, nodes, tables, claims)
            target[pod] = found
            opened = max(opened, found - nodes.row.shape[0] + 1)
            failures = 0
        elif found != UNSCHEDULABLE:
            return found
        elif tables.steps.retry[tables.steps.kind[pod]]:
            ring[(head + queued) % size] = pod
            queued += 1
            failures += 1
        elif strict and pods.role[pod] != PENDING:
            return UNSCHEDULABLE
    for k in range(queued):
        if strict and pods.role[ring[(head + k) % size]] != PENDING:
            return UNSCHEDULABLE
    return opened


@kernel
def _simulate(
    queue: Ints,
    closed: Ints,
    strict: bool,
    pods: ClaimPods,
    nodes: ClaimNodes,
    options: LaunchOptions,
    tables: _Constraints,
    claims: _Claims,
    target: Ints,
) -> int:
    """Remove the closed nodes, place the pods, and undo both."""
    was_open = np.empty(closed.shape[0], dtype=np.bool_)
    for i in range(closed.shape[0]):
        was_open[i] = nodes.is_open[closed[i]]
        nodes.is_open[closed[i]] = False
        _count_host(tables.hosts.of_node[closed[i]], -1, tables.hosts, tables.relations, tables.counts)
    for pod in queue:
        target[pod] = -1
    for domain in range(claims.in_domain.shape[0]):
        claims.in_domain[domain] = 0
    result = _place_pods(queue.copy(), strict, pods, nodes, options, tables, claims, target)
    for pod in queue:
        if target[pod] >= 0:
            _move_pod(pod, target[pod], -1, pods, nodes, tables, claims)
    for i in range(closed.shape[0]):
        nodes.is_open[closed[i]] = was_open[i]
        _count_host(tables.hosts.of_node[closed[i]], 1, tables.hosts, tables.relations, tables.counts)
    return result


@kernel
def schedule_with_constraints(
    queue: Ints,
    closed: Ints,
    strict: bool,
    pods: ClaimPods,
    nodes: ClaimNodes,
    options: LaunchOptions,
    steps: RelaxationSteps,
    hosts: TopologyHosts,
    relations: InterPodTables,
    counts: TopologyCounts,
    volume_row: Ints,
    by_volumes: Mask,
    target: Ints,
    claim_options: Mask,
) -> int:
    """Place each pod on the first feasible node, else on the emptiest feasible claim, else on a new claim.

    Returns the number of claims, a failure code of `node_claims.schedule`, or TOO_FEW_HOSTS. A pod that does not fit
    relaxes its preferences one at a time. If it still does not fit, it is retried after all other pods, with its
    preferences restored.

    queue         : int64[n]    pods in scheduling order
    closed        : int64[.]    nodes that are removed with their pods
    strict        : as in `node_claims.schedule`
    volume_row    : int64[P]    each pod's row in `by_volumes`, bool[., H]: the hosts that its volumes allow
    target        : int64[P]    output for the pods of the queue: a node, M + claim, or -1
    claim_options : bool[X, G]  output: remaining options of each of at most X claims
    """
    tables = _Constraints(steps, hosts, relations, counts, volume_row, by_volumes)
    claims = _no_claims(claim_options, options, hosts)
    return _simulate(queue, closed, strict, pods, nodes, options, tables, claims, target)


@kernel
def find_consolidatable_with_constraints(
    begin: int,
    candidates: Ints,
    price: Floats,
    option: Ints,
    head: Ints,
    movers: Ints,
    base: Ints,
    pods: ClaimPods,
    nodes: ClaimNodes,
    options: LaunchOptions,
    steps: RelaxationSteps,
    hosts: TopologyHosts,
    relations: InterPodTables,
    counts: TopologyCounts,
    outcome: npt.NDArray[np.int8],
) -> int:
    """The counterpart of `node_claims.find_consolidatable` for pods with constraints, but without volumes."""
    target = np.empty(pods.role.shape[0], dtype=np.int64)
    queue = np.empty_like(target)
    all_hosts = np.ones((1, steps.on_host.shape[1]), dtype=np.bool_)
    tables = _Constraints(steps, hosts, relations, counts, np.zeros_like(target), all_hosts)
    claims = _no_claims(np.zeros((1, options.pool.shape[0]), dtype=np.bool_), options, hosts)
    for n in range(begin, candidates.shape[0]):
        sort_pods(movers, head[n], head[n + 1], pods.sort_key)
        length = merge_pods(base, movers, head[n], head[n + 1], pods.sort_key, queue)
        copy_rows(options.remaining, claims.remaining)
        for r in range(options.capacity.shape[1]):
            claims.remaining[options.pool[option[n]], r] += options.capacity[option[n], r]
        result = _simulate(queue[:length], candidates[n : n + 1], True, pods, nodes, options, tables, claims, target)
        outcome[n] = candidate_outcome(result, claims.options, options.price, price[n])
        if outcome[n] == DELETE or outcome[n] == REPLACE:
            return n
    return candidates.shape[0]
