"""Karpenter's scheduling simulation for pods with inter-pod constraints or preferences.

The resident tables count the pods on H hosts: the existing nodes, the upcoming nodes, and some empty nodes for each
domain (zone, rack, ...) that a claim can be in. A claim has a host in each domain that its pods still allow, and a pod
keeps only the options of the domains whose hosts pass its filters. Resources are checked as in `node_claims`.

The resident tables are `kernels.trials.tables.Tables`. Each of their counters counts the pods that match a selector,
with one slot for each value of a topology key. The counter's layout gives each host's slot, or 0 if the host has none.
The arrays and the letters of their sizes are described in `node_claims_columns`.

A claim is a NodeClaim: a node that Karpenter plans to launch, with the launch options that still suit all its pods.
A step is one level of relaxation of a pod's preferences. A pod's target is a node, or M plus the number of a claim.

All changes are undone on return, so the caller must leave enough space in the tables' undo log. Each pod and relaxation
step costs at most one pass over the nodes and the hosts of the claims.
"""

from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.kernels._numba.jit import kernel, no_refcount_kernel
from k8slab.kernels.arrays import Floats, Ints, Mask
from k8slab.kernels.node_autoscaling.node_claims import (
    add_request,
    candidate_outcome,
    charge,
    charge_limits,
    copy_rows,
    count_claim_pod,
    count_new_claim,
    find_pool_options,
    fits_node,
    fits_option,
    has_enough_options,
    merge_pods,
    sort_pods,
)
from k8slab.kernels.node_autoscaling.node_claims_columns import (
    CLAIM_LIMIT,
    DELETE,
    MOVING,
    OWN_VALUE,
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
from k8slab.kernels.scheduling.inter_pod import AFFINITY, HARD_SPREAD, INCREMENTS
from k8slab.kernels.scheduling.scan import SELECTOR_KEY
from k8slab.kernels.trials.placement import _conflicts, _count_at, passes_inter_pod
from k8slab.kernels.trials.tables import (
    AMOUNT,
    COUNTER,
    COUNTER_LAYOUT,
    FIRST_SLOT,
    LAYOUT,
    Tables,
    add_pod,
    change_node,
    count_domains,
    undo,
)

# A further failure code: a domain has no host left for another claim.
TOO_FEW_HOSTS = -4
# The host of a claim in a domain that it no longer allows.
_NO_HOST = -1


class _Constraints(NamedTuple):
    """The inter-pod tables of one call. Pod p may use the hosts by_volumes[volume_row[p]].

    possible : the resident tables with other counts, those of the pods whose claim left the topology key open
    """

    steps: RelaxationSteps
    hosts: TopologyHosts
    resident: Tables
    possible: Tables
    volume_row: Ints
    by_volumes: Mask


class _Claims(NamedTuple):
    """At most X NodeClaims.

    options    : bool[X, G]   the remaining options of each claim
    used       : int64[X, R]  the total requests of its pods
    pod_count  : int64[X]     the number of its pods
    order      : int64[X]     the claims by that number
    hosts      : int64[X, D]  its host in each domain, or _NO_HOST
    counted_on : int64[P, D]  the hosts that each pod's claim had after the pod was added
    in_domain  : int64[D]     the number of hosts that claims have taken in each domain
    remaining  : int64[K, R]  the unused part of each pool's limits
    kept       : bool[G]      scratch: the options that a claim would keep
    allowed    : bool[D]      scratch
    no_usage   : int64[R]     zeros
    """

    options: Mask
    used: Ints
    pod_count: Ints
    order: Ints
    hosts: Ints
    counted_on: Ints
    in_domain: Ints
    remaining: Ints
    kept: Mask
    allowed: Mask
    no_usage: Ints


# -- inter-pod filters and counts ------------------------------------------------------


@no_refcount_kernel
def _satisfies(pod: int, step: int, host: int, tables: _Constraints) -> bool:
    """Return whether a host satisfies a pod's volumes and the variants of a step. Call `count_domains` first."""
    if not tables.by_volumes[tables.volume_row[pod], host]:
        return False
    for variant in range(tables.steps.first_variant[step], tables.steps.first_variant[step + 1]):
        c = tables.steps.variant_class[variant]
        if not passes_inter_pod(tables.resident, c, host) or _conflicts(tables.possible, c, host):
            return False
    return True


@no_refcount_kernel
def _is_open(values: Ints, hosts: Ints) -> bool:
    """Return whether a claim leaves a topology key open, which means that it still allows several values of the key.

    values : int64[D]  each domain's value of the key
    hosts  : int64[D]  the claim's host in each domain, or _NO_HOST
    """
    previous = -1
    for domain in range(hosts.shape[0]):
        if hosts[domain] != _NO_HOST:
            if previous >= 0 and values[domain] != values[previous]:
                return True
            previous = domain
    return False


@no_refcount_kernel
def _count_on_claim(c: int, hosts: Ints, sign: int, tables: _Constraints) -> None:
    """Count a pod of class c on a claim with these hosts, int64[D] (sign 1), or undo that (sign -1).

    As in upstream's Topology.Record, a pod whose claim has several values of a topology key counts in all of them for
    anti-affinity, and in none for affinity and spread. That stays so when later pods narrow the claim.
    """
    inter_pod = tables.resident.inter_pod
    key = tables.resident.classes.key[SELECTOR_KEY, c]
    # Each of these rows names a counter whose selector matches the pod, and the amount that the pod adds to it.
    for j in range(inter_pod.start[INCREMENTS, key], inter_pod.start[INCREMENTS, key + 1]):
        counter = inter_pod.rows[j, COUNTER]
        layout = inter_pod.counter[counter, COUNTER_LAYOUT]
        amount = sign * inter_pod.rows[j, AMOUNT]
        is_open = _is_open(tables.hosts.value[layout], hosts)
        for domain in range(hosts.shape[0]):
            host = hosts[domain]
            if host == _NO_HOST or inter_pod.layout[layout, host] == 0:
                continue
            slot = inter_pod.layout[layout, host]
            index = inter_pod.counter[counter, FIRST_SLOT] + slot
            if is_open:
                tables.possible.counts[index] += amount
                continue
            tables.resident.counts[index] += amount
            tables.resident.totals[counter] += amount
            if tables.hosts.value[layout, domain] != OWN_VALUE:  # The other hosts have the same slot.
                break


# -- NodeClaims --------------------------------------------------------------------------


@no_refcount_kernel
def _keep_emptiest(row: int, hosts: Ints, tables: _Constraints, kept: Mask) -> None:
    """Narrow `kept` to the options with one value of a topology key: the first value with the fewest matching pods.

    row   : the constraint's row in `inter_pod.rows`
    hosts : int64[D]  the claim's host in each domain
    """
    domain_of = tables.hosts.domain
    values = tables.hosts.value[tables.resident.inter_pod.rows[row, LAYOUT]]
    chosen = OWN_VALUE
    fewest = 2**62
    for g in range(kept.shape[0]):
        if kept[g]:
            count = _count_at(tables.resident, row, hosts[domain_of[g]])
            if count < fewest:
                chosen = values[domain_of[g]]
                fewest = count
    for g in range(kept.shape[0]):
        kept[g] = kept[g] and values[domain_of[g]] == chosen


@no_refcount_kernel
def _fix_topology_keys(c: int, hosts: Ints, tables: _Constraints, kept: Mask) -> None:
    """Choose a value for the key of each spread constraint, and of each affinity that no pod matches yet."""
    inter_pod = tables.resident.inter_pod
    key = tables.resident.classes.key[SELECTOR_KEY, c]
    for j in range(inter_pod.start[HARD_SPREAD, key], inter_pod.start[HARD_SPREAD, key + 1]):
        _keep_emptiest(j, hosts, tables, kept)
    for j in range(inter_pod.start[AFFINITY, key], inter_pod.start[AFFINITY, key + 1]):
        if tables.resident.totals[inter_pod.rows[j, COUNTER]] == 0:
            _keep_emptiest(j, hosts, tables, kept)


@no_refcount_kernel
def _narrow(
    pod: int,
    step: int,
    before: Mask,
    used: Ints,
    hosts: Ints,
    pods: ClaimPods,
    options: LaunchOptions,
    tables: _Constraints,
    claims: _Claims,
) -> bool:
    """Set `claims.kept` to the options that a claim keeps with a further pod, and return whether they are enough.

    before, used, hosts : the claim's options, bool[G], its requests, int64[R], and its hosts, int64[D]
    """
    steps = tables.steps
    is_allowed_somewhere = False
    for domain in range(hosts.shape[0]):
        claims.allowed[domain] = hosts[domain] != _NO_HOST and _satisfies(pod, step, hosts[domain], tables)
        is_allowed_somewhere = is_allowed_somewhere or claims.allowed[domain]
    if not is_allowed_somewhere:
        return False
    for g in range(before.shape[0]):
        in_allowed_domain = before[g] and claims.allowed[tables.hosts.domain[g]]
        matches = in_allowed_domain and steps.on_option[steps.requirement[step], g]
        claims.kept[g] = matches and fits_option(pods.pod_class[pod], g, used, pods, options)
    for variant in range(steps.first_variant[step], steps.first_variant[step + 1]):
        _fix_topology_keys(steps.variant_class[variant], hosts, tables, claims.kept)
    return bool(has_enough_options(claims.kept, options))


@no_refcount_kernel
def _update_hosts(claim: int, hosts: TopologyHosts, claims: _Claims) -> bool:
    """Leave a claim with a host in each domain of `claims.kept`. Return False if a domain has none left for it."""
    for domain in range(claims.allowed.shape[0]):
        claims.allowed[domain] = False
    for g in range(claims.kept.shape[0]):
        if claims.kept[g]:
            claims.allowed[hosts.domain[g]] = True
    for domain in range(claims.allowed.shape[0]):
        if not claims.allowed[domain]:
            claims.hosts[claim, domain] = _NO_HOST
        elif claims.hosts[claim, domain] == _NO_HOST:
            if claims.in_domain[domain] == hosts.new.shape[0]:
                return False
            claims.hosts[claim, domain] = hosts.new[claims.in_domain[domain], domain]
            claims.in_domain[domain] += 1
    return True


@no_refcount_kernel
def _open_claim(claim: int, pool: int, options: LaunchOptions, claims: _Claims) -> None:
    """Open a claim for a first pod that leaves it with `claims.kept`."""
    charge_limits(pool, claims.kept, options, claims.remaining)
    for r in range(claims.used.shape[1]):
        claims.used[claim, r] = 0
    for domain in range(claims.hosts.shape[1]):
        claims.hosts[claim, domain] = _NO_HOST
    count_new_claim(claim, claims.pod_count, claims.order)


@no_refcount_kernel
def _choose_claim(
    pod: int, step: int, opened: int, pods: ClaimPods, options: LaunchOptions, tables: _Constraints, claims: _Claims
) -> int:
    """Return the feasible claim with the fewest pods, or else a new claim, or a failure code. Sets `claims.kept`."""
    for position in range(opened):
        claim = claims.order[position]
        before = claims.options[claim]
        if _narrow(pod, step, before, claims.used[claim], claims.hosts[claim], pods, options, tables, claims):
            count_claim_pod(position, opened, claims.pod_count, claims.order)
            return int(claim)
    for pool in range(claims.remaining.shape[0]):
        find_pool_options(pool, options, claims.remaining, claims.kept)
        if _narrow(pod, step, claims.kept, claims.no_usage, tables.hosts.empty, pods, options, tables, claims):
            if opened == claims.options.shape[0]:
                return CLAIM_LIMIT
            _open_claim(opened, pool, options, claims)
            return opened
    return UNSCHEDULABLE


@kernel
def _no_claims(claim_options: Mask, pods: ClaimPods, options: LaunchOptions, hosts: TopologyHosts) -> _Claims:
    most = claim_options.shape[0]
    resources = options.available.shape[1]
    domains = hosts.empty.shape[0]
    return _Claims(
        claim_options,
        np.zeros((most, resources), dtype=np.int64),
        np.zeros(most, dtype=np.int64),
        np.zeros(most, dtype=np.int64),
        np.empty((most, domains), dtype=np.int64),
        np.empty((pods.role.shape[0], domains), dtype=np.int64),
        np.zeros(domains, dtype=np.int64),
        options.remaining.copy(),
        np.zeros(options.pool.shape[0], dtype=np.bool_),
        np.zeros(domains, dtype=np.bool_),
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
    kind = steps.kind[pod]
    for step in range(steps.first_step[kind], steps.first_step[kind + 1]):
        for variant in range(steps.first_variant[step], steps.first_variant[step + 1]):
            count_domains(tables.resident, steps.variant_class[variant])
        for node in range(nodes.start[c], count):
            fits = fits_node(c, node, pods, nodes) and steps.on_node[steps.requirement[step], node]
            if fits and _satisfies(pod, step, tables.hosts.of_node[node], tables):
                return node
        claim = _choose_claim(pod, step, opened, pods, options, tables, claims)
        if claim != UNSCHEDULABLE:
            return int(count + claim if claim >= 0 else claim)
    return UNSCHEDULABLE


@no_refcount_kernel
def _add_to_target(
    pod: int, target: int, pods: ClaimPods, nodes: ClaimNodes, tables: _Constraints, claims: _Claims
) -> bool:
    """Add a pod to the result of `_find_target`. Return False if a new claim lacks a host."""
    claim = target - nodes.row.shape[0]
    if claim < 0:
        charge(pods.pod_class[pod], target, pods, nodes, 1)
        add_pod(tables.resident, tables.steps.pod_class[pod], tables.hosts.of_node[target])
        return True
    if not _update_hosts(claim, tables.hosts, claims):
        return False
    add_request(pods.pod_class[pod], claims.kept, pods, claims.options[claim], claims.used[claim])
    for domain in range(claims.hosts.shape[1]):
        claims.counted_on[pod, domain] = claims.hosts[claim, domain]
    _count_on_claim(tables.steps.pod_class[pod], claims.counted_on[pod], np.int64(1), tables)
    return True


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
    # `ring` is a circular queue of `queued` pods that starts at `head`. A pod that may fit later goes to its end again.
    # `failures` counts such pods since the last placement, so the loop ends when every queued pod has failed in a row.
    # `opened` is the number of claims.
    size = ring.shape[0]
    queued = size
    head = 0
    failures = 0
    opened = 0
    node_count = nodes.row.shape[0]
    while failures < queued:
        pod = ring[head]
        head = (head + 1) % size
        queued -= 1
        found = _find_target(pod, opened, pods, nodes, options, tables, claims)
        is_upcoming_node = nodes.ready <= found < node_count
        if strict and pods.role[pod] == MOVING and is_upcoming_node:
            return UPCOMING
        if found >= 0:
            if not _add_to_target(pod, found, pods, nodes, tables, claims):
                return TOO_FEW_HOSTS
            target[pod] = found
            claim = found - node_count  # negative if the target is a node
            opened = max(opened, claim + 1)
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
    # The length of the undo log, to which `undo` returns at the end.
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
        if target[pod] >= nodes.row.shape[0]:
            _count_on_claim(tables.steps.pod_class[pod], claims.counted_on[pod], np.int64(-1), tables)
        elif target[pod] >= 0:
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
    possible: Tables,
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
    possible      : `resident` with zeros of its own as `counts`
    volume_row    : int64[P]    each pod's row in `by_volumes`, bool[., H]: the hosts that its volumes allow
    target        : int64[P]    output for the pods of the queue: a node, M + claim, or -1
    claim_options : bool[X, G]  output: remaining options of each of at most X claims
    """
    tables = _Constraints(steps, hosts, resident, possible, volume_row, by_volumes)
    claims = _no_claims(claim_options, pods, options, hosts)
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
    possible: Tables,
    outcome: npt.NDArray[np.int8],
) -> int:
    """The counterpart of `node_claims.find_consolidatable` for pods with constraints, but without volumes."""
    target = np.empty(pods.role.shape[0], dtype=np.int64)
    queue = np.empty_like(target)
    all_hosts = np.ones((1, resident.present.shape[0]), dtype=np.bool_)
    tables = _Constraints(steps, hosts, resident, possible, np.zeros_like(target), all_hosts)
    claims = _no_claims(np.zeros((1, options.pool.shape[0]), dtype=np.bool_), pods, options, hosts)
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
