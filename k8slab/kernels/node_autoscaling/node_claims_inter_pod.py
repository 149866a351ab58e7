"""Karpenter's scheduling simulation for pods with inter-pod constraints or preferences.

The resident tables count the pods on H hosts: the existing nodes, the upcoming nodes, and some empty nodes for each
domain (zone, rack, ...) that a claim can be in. Resources are checked as in `node_claims`. All changes are undone on
return, and the caller makes room for them in the log. Each pod and relaxation step costs at most one pass over the
nodes.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.kernels._numba.jit import kernel, no_refcount_kernel
from k8slab.kernels.arrays import Floats, Ints, Mask
from k8slab.kernels.node_autoscaling.node_claims import (
    candidate_outcome,
    charge,
    copy_rows,
    count_claim_pod,
    count_new_claim,
    fits_node,
    merge_pods,
    sort_pods,
)
from k8slab.kernels.node_autoscaling.node_claims_columns import (
    CLAIM_LIMIT,
    DELETE,
    MOVING,
    PENDING,
    REPLACE,
    UNSCHEDULABLE,
    UPCOMING,
    ClaimNodes,
    ClaimPods,
    LaunchOptions,
    RelaxationSteps,
    TopologyHosts,
)
from k8slab.kernels.trials.placement import passes_inter_pod
from k8slab.kernels.trials.tables import Tables, add_pod, change_node, count_domains, undo

# A further failure code: a domain has no host left for another claim.
TOO_FEW_HOSTS = -4


class _Constraints(NamedTuple):
    """The inter-pod tables of one call. Pod p may use the hosts by_volumes[volume_row[p]]."""

    steps: RelaxationSteps
    hosts: TopologyHosts
    resident: Tables
    volume_row: Ints
    by_volumes: Mask


class _Claims(NamedTuple):
    """At most X NodeClaims.

    options   : bool[X, G]   the remaining options of each claim
    used      : int64[X, R]  the total requests of its pods
    pod_count : int64[X]     the number of its pods
    order     : int64[X]     the claims by that number
    host      : int64[X]
    in_domain : int64[D]     the number of claims in each domain
    remaining : int64[K, R]  the unused part of each pool's limits
    feasible  : bool[G]      scratch
    no_usage  : int64[R]     zeros
    """

    options: Mask
    used: Ints
    pod_count: Ints
    order: Ints
    host: Ints
    in_domain: Ints
    remaining: Ints
    feasible: Mask
    no_usage: Ints


# -- inter-pod filters -----------------------------------------------------------------


@no_refcount_kernel
def _satisfies(pod: int, step: int, host: int, tables: _Constraints) -> bool:
    """Return whether a host satisfies a pod's volumes and the variants of a step. Call `count_domains` first."""
    if not tables.by_volumes[tables.volume_row[pod], host]:
        return False
    for variant in range(tables.steps.first_variant[step], tables.steps.first_variant[step + 1]):
        if not passes_inter_pod(tables.resident, tables.steps.variant_class[variant], host):
            return False
    return True


# -- NodeClaims --------------------------------------------------------------------------


@no_refcount_kernel
def _fits_option(c, step, g, used, pods, options, steps):
    """Return whether option g fits a pod of class c in addition to `used`."""
    fits = options.on_option[c, g] and steps.on_option[steps.requirement[step], g]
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
    pod: int, step: int, pods: ClaimPods, options: LaunchOptions, tables: _Constraints, claims: _Claims
) -> int:
    """Return the cheapest option that fits the pod in the first pool that has one, or -1.

    `claims.feasible` is set to all options that fit in the same pool and domain.
    """
    c = pods.pod_class[pod]
    hosts = tables.hosts
    feasible = claims.feasible
    for k in range(claims.remaining.shape[0]):
        for g in range(feasible.shape[0]):
            feasible[g] = options.pool[g] == k and _fits_option(
                c, step, g, claims.no_usage, pods, options, tables.steps
            )
            for r in range(claims.no_usage.shape[0]):
                feasible[g] = feasible[g] and options.capacity[g, r] <= claims.remaining[k, r]
        for i in range(feasible.shape[0]):
            best = hosts.ranked[i]
            host = hosts.empty[hosts.domain[best]]
            if feasible[best] and _satisfies(pod, step, host, tables):
                for g in range(feasible.shape[0]):
                    feasible[g] = feasible[g] and hosts.domain[g] == hosts.domain[best]
                return int(best)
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
    count_new_claim(claim, claims.pod_count, claims.order)


@no_refcount_kernel
def _add_to_claim(
    pod: int, step: int, opened: int, pods: ClaimPods, options: LaunchOptions, tables: _Constraints, claims: _Claims
) -> int:
    """Add a pod to the feasible claim with the fewest pods, or to a new claim. Return that claim or a failure code."""
    c = pods.pod_class[pod]
    for position in range(opened):
        claim = claims.order[position]
        if not _satisfies(pod, step, claims.host[claim], tables):
            continue
        if _narrow_claim(c, step, pods, options, tables.steps, claims.options[claim], claims.used[claim]):
            count_claim_pod(position, opened, claims.pod_count, claims.order)
            return int(claim)
    best = _cheapest_option(pod, step, pods, options, tables, claims)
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
    most = claim_options.shape[0]
    resources = options.available.shape[1]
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
    steps = tables.steps
    c = pods.pod_class[pod]
    count = nodes.row.shape[0]
    for step in range(steps.first_step[steps.kind[pod]], steps.first_step[steps.kind[pod] + 1]):
        for variant in range(steps.first_variant[step], steps.first_variant[step + 1]):
            count_domains(tables.resident, steps.variant_class[variant])
        for node in range(nodes.start[c], count):
            fits = fits_node(c, node, pods, nodes) and steps.on_node[steps.requirement[step], node]
            if fits and _satisfies(pod, step, tables.hosts.of_node[node], tables):
                return node
        claim = _add_to_claim(pod, step, opened, pods, options, tables, claims)
        if claim != UNSCHEDULABLE:
            return int(count + claim if claim >= 0 else claim)
    return UNSCHEDULABLE


@no_refcount_kernel
def _add_to_target(
    pod: int, target: int, pods: ClaimPods, nodes: ClaimNodes, tables: _Constraints, claims: _Claims
) -> None:
    if target < nodes.row.shape[0]:
        charge(pods.pod_class[pod], target, pods, nodes, 1)
        host = tables.hosts.of_node[target]
    else:
        host = claims.host[target - nodes.row.shape[0]]
    add_pod(tables.resident, tables.steps.pod_class[pod], host)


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
            _add_to_target(pod, found, pods, nodes, tables, claims)
            target[pod] = found
            opened = max(opened, found - nodes.row.shape[0] + 1)
            failures = 0
        elif found != UNSCHEDULABLE:
            return int(found)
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
    mark = tables.resident.log.size[0]
    was_open = np.empty(closed.shape[0], dtype=np.bool_)
    for i in range(closed.shape[0]):
        was_open[i] = nodes.is_open[closed[i]]
        nodes.is_open[closed[i]] = False
        change_node(tables.resident, tables.hosts.of_node[closed[i]], np.int64(-1))
    for pod in queue:
        target[pod] = -1
    for domain in range(claims.in_domain.shape[0]):
        claims.in_domain[domain] = 0
    result = _place_pods(queue.copy(), strict, pods, nodes, options, tables, claims, target)
    for pod in queue:
        if 0 <= target[pod] < nodes.row.shape[0]:
            charge(pods.pod_class[pod], target[pod], pods, nodes, -1)
    for i in range(closed.shape[0]):
        nodes.is_open[closed[i]] = was_open[i]
    undo(tables.resident, mark)
    return int(result)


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
    resident: Tables,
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
    tables = _Constraints(steps, hosts, resident, volume_row, by_volumes)
    claims = _no_claims(claim_options, options, hosts)
    return int(_simulate(queue, closed, strict, pods, nodes, options, tables, claims, target))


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
    resident: Tables,
    outcome: npt.NDArray[np.int8],
) -> int:
    """The counterpart of `node_claims.find_consolidatable` for pods with constraints, but without volumes."""
    target = np.empty(pods.role.shape[0], dtype=np.int64)
    queue = np.empty_like(target)
    all_hosts = np.ones((1, resident.present.shape[0]), dtype=np.bool_)
    tables = _Constraints(steps, hosts, resident, np.zeros_like(target), all_hosts)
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
    return int(candidates.shape[0])
