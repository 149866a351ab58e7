"""Victim selection: kube-scheduler's preemption dry run.

Removing or reprieving a pod changes the free resources of one node. For a preemptor with inter-pod constraints, it also
changes the counts of the resident tables, which each dry run restores.

Each node keeps its pods in a linked list, from least to most important, and a version number. The result of a dry run
is cached for preemptors with equal requests. It stays valid until the node's pods change or a disruption budget of one
of them runs short, so most nodes of a search cost one cache lookup.

R resources, N nodes, G pods: first those that were already bound, then those to schedule. Amounts are exact int64 in
the units of the state. Importance is the order in which kube-scheduler reprieves pods: higher priority first, then
earlier start, then lower index.
"""

from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.kernels._numba.jit import inlined_kernel
from k8slab.kernels._numba.jit import no_refcount_kernel as kernel
from k8slab.kernels.arrays import Ints, Mask
from k8slab.kernels.scheduling.gpu_fit import allocate, request_limit
from k8slab.kernels.trials.nominees import Nominees, rejections_with_nominees
from k8slab.kernels.trials.tables import Tables, count_bound_pod, count_domains

Codes = npt.NDArray[np.int32]

# Columns of PodRecords.rows. The R resource amounts start at HELD.
NEXT, PRIORITY, STARTED, HELD = 0, 1, 2, 3
# Columns of DryRunCache.costs, in order of comparison. Lower is better.
WORST, PRIORITY_SUM, COUNT, NEGATED_START = 0, 1, 2, 3
COSTS = 4
NO_CANDIDATE = 2**63 - 1  # in the WORST column
NO_PRIORITY = 2**31 - 1  # the lowest priority of a node without pods
_OFFSET = 2**31  # added to each priority in a sum, so that every extra victim raises the cost
_VIOLATION = 2**32  # the cost of a budget violation in the WORST column: more than any priority


class PodRecords(NamedTuple):
    """The pods that are on nodes or may be placed there.

    rows         : int64[G, HELD + R]  for each pod: the next more important pod on its node (or -1), its priority, its
                   start time in ns, and the resources that its removal frees
    budget_start : int32[G + 1]  the disruption budgets of pod g are budgets[budget_start[g] : budget_start[g + 1]]
    budgets      : int32[.]
    """

    rows: Ints
    budget_start: Codes
    budgets: Codes


class NodeRecords(NamedTuple):
    """The resources and pod list of each node.

    allocatable, requested : int64[N, R]
    head         : int32[N]  the least important pod, or -1
    min_priority : int32[N]  its priority, or NO_PRIORITY
    version      : int32[N]  incremented whenever the node's pods change
    """

    allocatable: Ints
    requested: Ints
    head: Codes
    min_priority: Codes
    version: Codes


class DryRunCache(NamedTuple):
    """Cached dry runs for preemptors of one class and priority.

    size      : K, the number of nodes where preemption might help; the arrays can be longer
    potential : int32[N]  those nodes, ascending
    version   : int32[N]  the node's version at its last dry run, or -1
    costs     : int64[N, COSTS]  budget violations and the highest victim priority, packed into one number; the sum of
                priorities; the number of victims; the negated earliest start among the highest-priority victims
    """

    size: int
    potential: Codes
    version: Codes
    costs: Ints


class DeviceSearch(NamedTuple):
    """The GPU state of a search for a preemptor that requests GPUs. D devices per node.

    request   : the preemptor's request, in device units
    free      : int64[N, D]
    size      : int64[N]     see `gpu_fit.Gpus`
    held      : int64[G, D]  the units that each pod holds
    nominated : int64[K, 2]  node and request of the nominated pods that the preemptor must leave devices for
    scratch   : int64[3, D]  the first row holds the free units during a dry run
    """

    request: int
    free: Ints
    size: Ints
    held: Ints
    nominated: Ints
    scratch: Ints


class ConstraintSearch(NamedTuple):
    """The inter-pod constraints of a search. The preemptor is the only incoming pod of `nominees`.

    ignored : the bits of `trials.placement.rejections` that do not apply
    """

    tables: Tables
    nominees: Nominees
    ignored: int


class SearchScratch(NamedTuple):
    """Scratch buffers of a search. B disruption budgets.

    tied       : int64[N]  the nodes that are best by all criteria
    lower      : int32[G]  one node's pods with a lower priority than the preemptor, least important first
    violating  : bool[G]   by position in `lower`: whether evicting the pod violates a budget
    victim     : bool[G]   by position in `lower`: whether the pod must be evicted
    remaining  : int64[B]  the disruptions left during a dry run; equal to `allowed` between dry runs
    allowed    : int64[B]
    max_needed : int64[B]  the largest number of a budget's lower-priority pods that a dry run found on one node
    free       : int64[R]  the free resources of one node
    resources  : int64[R]  the rows of the resources that the preemptor needs
    victims    : int32[G]  the victims on the chosen node, most important first
    gpus       : None if GPU devices are not tracked
    constraints : None if no inter-pod filter applies to the preemptor
    """

    tied: Ints
    lower: Codes
    violating: Mask
    victim: Mask
    remaining: Ints
    allowed: Ints
    max_needed: Ints
    free: Ints
    resources: Ints
    victims: Codes
    gpus: DeviceSearch | None = None
    constraints: ConstraintSearch | None = None


# -- Pod lists ------------------------------------------------------------------


@kernel
def _is_less_important(rows, one, other):
    """Return whether pod `one` is less important than pod `other`."""
    if rows[one, PRIORITY] != rows[other, PRIORITY]:
        return rows[one, PRIORITY] < rows[other, PRIORITY]
    if rows[one, STARTED] != rows[other, STARTED]:
        return rows[one, STARTED] > rows[other, STARTED]
    return one > other


@kernel
def _link(pod, node, nodes, rows):
    """Insert a pod into a node's list."""
    before, after = np.int64(-1), np.int64(nodes.head[node])
    while after >= 0 and _is_less_important(rows, after, pod):
        before, after = after, rows[after, NEXT]
    rows[pod, NEXT] = after
    if before >= 0:
        rows[before, NEXT] = pod
    else:
        nodes.head[node] = pod
        nodes.min_priority[node] = rows[pod, PRIORITY]
    nodes.version[node] += 1


@kernel
def _unlink(pod, node, nodes, rows):
    """Remove a pod from a node's list."""
    nodes.version[node] += 1
    after = rows[pod, NEXT]
    if nodes.head[node] == pod:
        nodes.head[node] = after
        nodes.min_priority[node] = rows[after, PRIORITY] if after >= 0 else NO_PRIORITY
        return
    before = np.int64(nodes.head[node])
    while rows[before, NEXT] != pod:
        before = rows[before, NEXT]
    rows[before, NEXT] = after


@kernel
def _add_pod(pod, node, nodes, rows):
    """Insert a pod into a node's list, and charge its resources."""
    for r in range(nodes.requested.shape[1]):
        nodes.requested[node, r] += rows[pod, HELD + r]
    _link(pod, node, nodes, rows)


@kernel
def _remove_pod(pod, node, nodes, rows):
    """Remove a pod from a node's list, and release its resources."""
    for r in range(nodes.requested.shape[1]):
        nodes.requested[node, r] -= rows[pod, HELD + r]
    _unlink(pod, node, nodes, rows)


@kernel
def link_bound_pods(node_rows, nodes, records):
    """Link the pods that are already bound, whose resources are already charged. node_rows : int64[.], from pod 0"""
    for pod in range(node_rows.shape[0]):
        _link(pod, node_rows[pod], nodes, records.rows)


@kernel
def follow_state(
    moved: Ints,
    pods: tuple[Codes, Codes, Ints, Ints],
    allocatable: Ints,
    requested: Ints,
    linked_to: Codes,
    nodes: NodeRecords,
    rows: Ints,
) -> None:
    """Relink pods to their current nodes, and copy the amounts of the nodes on which they differ.

    moved     : int64[M]  pods, which can repeat; -1 is ignored
    pods      : the state's node, priority, start time and request of each pod
    allocatable, requested : int64[R, <= N]
    linked_to : int32[G]  the node on which each pod is linked; updated in place
    """
    pod_node, priority, started, request = pods
    for pod in moved:
        if pod >= 0:
            if linked_to[pod] >= 0:
                _unlink(pod, linked_to[pod], nodes, rows)
            rows[pod, PRIORITY], rows[pod, STARTED], linked_to[pod] = priority[pod], started[pod], pod_node[pod]
            for r in range(request.shape[1]):
                rows[pod, HELD + r] = request[pod, r]
            if linked_to[pod] >= 0:
                _link(pod, linked_to[pod], nodes, rows)
    for node in range(requested.shape[1]):
        for r in range(requested.shape[0]):
            if nodes.allocatable[node, r] != allocatable[r, node] or nodes.requested[node, r] != requested[r, node]:
                nodes.allocatable[node, r], nodes.requested[node, r] = allocatable[r, node], requested[r, node]
                nodes.version[node] += 1


@kernel
def charge_nominated(pods: Ints, nominated: Codes, request: Ints, sign: int, requested: Ints, version: Codes) -> None:
    """Add the requests of pods to their nominated nodes (sign 1), or remove them (sign -1)."""
    for pod in pods:
        version[nominated[pod]] += 1
        for r in range(request.shape[1]):
            requested[nominated[pod], r] += sign * request[pod, r]


@kernel
def fitting_nodes(request: Ints, checked: Mask, potential: Codes, allocatable: Ints, requested: Ints, out: Ints) -> int:
    """Fill `out` with the potential nodes whose free resources fit a request. Return their number."""
    count = 0
    for node in potential:
        fits = True
        for r in range(request.shape[0]):
            fits &= request[r] <= max(allocatable[node, r] - requested[node, r], 0) or not checked[r]
        out[count] = node
        count += fits
    return count


@kernel
def add_placed_pods(first, pods, chosen, nodes, records):
    """Add the placed pods in the range `pods` to their nodes. first : the record index of pod 0"""
    for pod in range(pods[0], pods[1]):
        if chosen[pod] >= 0:
            _add_pod(first + pod, chosen[pod], nodes, records.rows)


@kernel
def replace_victims(pod, node, count, nodes, records, scratch):
    """Remove the first `count` pods of `scratch.victims` from a node, and add the preemptor."""
    for i in range(count):
        _remove_pod(scratch.victims[i], node, nodes, records.rows)
    _add_pod(pod, node, nodes, records.rows)


# -- Search -----------------------------------------------------------------------


@kernel
def potential_nodes(request, checked, counted, allowed, allocatable, potential):
    """Fill `potential`, int32[N], with the allowed nodes that would fit the pod if empty. Return their number.

    request     : int64[R]
    checked     : bool[R]  the resources that the fit check covers
    counted     : bool[R]  the resources that even an empty node can lack; as in kube-scheduler, all except pods
    allowed     : bool[N]  the result of the static filters
    allocatable : int64[R, N]
    """
    count = 0
    for node in range(allowed.shape[0]):
        may_help = allowed[node]
        for r in range(request.shape[0]):
            enough = (request[r] <= allocatable[r, node]) | (request[r] <= 0)
            may_help &= enough | (not checked[r]) | (not counted[r])
        potential[count] = node
        count += may_help
    return count


@kernel
def preempt(pod, seen, first, chosen, request, priority, checked, limit, draw, cache, nodes, records, scratch):
    """Add the pods placed since `seen`, run `find_victims` for `pod`, and replace the victims with it."""
    add_placed_pods(first, (seen, pod), chosen, nodes, records)
    node, victims = find_victims(request, priority, checked, limit, draw, cache, nodes, records, scratch)
    if node >= 0:
        replace_victims(first + pod, node, victims, nodes, records, scratch)
    return node, victims


@kernel
def find_victims(request, priority, checked, limit, draw, cache, nodes, records, scratch):
    """Return the best node on which to preempt for an unschedulable pod, and the number of victims.

    The victims are in `scratch.victims`. Returns (-1, 0) if there is no candidate.

    request : int64[R]
    checked : bool[R]  the resources that the fit check covers
    limit   : (percent, number)  the search stops at max(percent of the potential nodes, number) candidates, if
              one of them violates no budget
    draw    : in [0, 1); selects the first node to try, and breaks ties

    This follows kube-scheduler's DefaultPreemption. Nodes are tried in row order from a random offset. Candidates are
    ranked by fewest budget violations, lowest maximum victim priority, lowest sum of priorities, fewest victims, and
    latest start of the highest-priority victims. Beyond the limit, nodes that violate a budget are not candidates.
    """
    resource_count, potential = _needed_resources(request, checked, scratch), cache.size
    enough = min(max(potential * limit[0] // 100, limit[1]), potential)
    position = int(draw * potential) if potential > enough else 0
    found, tied, best, any_nonviolating = 0, 0, -1, False
    for _ in range(potential):
        # Use the type that _break_tie returns, or the callees would be compiled twice.
        node = np.int64(cache.potential[position])
        if cache.version[position] != nodes.version[node]:
            cache.version[position] = nodes.version[node]
            _dry_run(position, request, priority, resource_count, cache.costs, node, nodes, records, scratch)
        worst = cache.costs[position, WORST]
        nonviolating = worst < _VIOLATION - _OFFSET
        if worst != NO_CANDIDATE and (nonviolating or found < enough):
            order = _compare_costs(cache.costs, position, best) if best >= 0 else -1
            if order < 0:
                best, tied = position, 0
            if order <= 0:
                scratch.tied[tied] = node
                tied += 1
            found += 1
            any_nonviolating |= nonviolating
            if found >= enough and any_nonviolating:
                break
        position = position + 1 if position + 1 < potential else 0
    if found == 0:
        return -1, 0
    node = _break_tie(tied, draw, scratch)
    lower = _dry_run(best, request, priority, resource_count, cache.costs, node, nodes, records, scratch)
    return node, _list_victims(lower, records.rows, scratch)


@kernel
def _needed_resources(request, checked, scratch):
    """Fill `scratch.resources` with the rows of the resources that the pod needs, and return their number."""
    count = 0
    for r in range(request.shape[0]):
        if checked[r] and request[r] > 0:
            scratch.resources[count] = r
            count += 1
    return count


@kernel
def _compare_costs(costs, position, best):
    """Compare two rows of `costs` lexicographically, and return -1, 0 or 1."""
    for k in range(COSTS):
        if costs[position, k] != costs[best, k]:
            return -1 if costs[position, k] < costs[best, k] else 1
    return 0


@kernel
def _break_tie(tied, draw, scratch):
    """Return the tied node that `draw` picks, in row order. The list ascends, except where the search wrapped."""
    wrap = 0
    for i in range(1, tied):
        wrap = i if scratch.tied[i] < scratch.tied[i - 1] else wrap
    position = int(draw * tied) + wrap
    return scratch.tied[position if position < tied else position - tied]


# -- Dry run on one node -------------------------------------------------------------


@kernel
def _dry_run(position, request, priority, resource_count, costs, node, nodes, records, scratch):
    """Fill costs[position] for a node: remove all lower-priority pods, then reprieve as many as possible.

    Returns the number of lower-priority pods. `scratch.victim` marks the victims among them.
    """
    costs[position, WORST] = NO_CANDIDATE
    if nodes.min_priority[node] >= priority:
        return 0
    lower = _remove_lower_priority(node, priority, resource_count, nodes, records.rows, scratch)
    for a in range(resource_count):
        if request[scratch.resources[a]] > scratch.free[scratch.resources[a]]:
            return 0
    if not _release_devices(scratch.gpus, node, scratch.lower, lower):
        return 0
    if not _release_counts(scratch.constraints, node, scratch.lower, lower):
        return 0
    if _mark_violating(lower, records, scratch):
        violations = _reprieve(node, lower, True, request, resource_count, records.rows, scratch)
        _reprieve(node, lower, False, request, resource_count, records.rows, scratch)
    else:
        violations = 0
        _reprieve(node, lower, False, request, resource_count, records.rows, scratch)
    _count_victims(scratch.constraints, scratch.lower, scratch.victim, lower)
    priority_sum, count = np.int64(0), 0
    for i in range(lower - 1, -1, -1):
        if scratch.victim[i]:
            pod = scratch.lower[i]
            if count == 0:  # the most important victim, which started earliest among those of its priority
                costs[position, WORST] = violations * _VIOLATION + records.rows[pod, PRIORITY]
                costs[position, NEGATED_START] = -records.rows[pod, STARTED]
            priority_sum += records.rows[pod, PRIORITY] + _OFFSET
            count += 1
    costs[position, PRIORITY_SUM], costs[position, COUNT] = priority_sum, count
    return lower


@kernel
def _remove_lower_priority(node, priority, resource_count, nodes, rows, scratch):
    """List a node's lower-priority pods in `scratch.lower`, and return the count. Fills `scratch.free` without them."""
    for a in range(resource_count):
        r = scratch.resources[a]
        scratch.free[r] = nodes.allocatable[node, r] - nodes.requested[node, r]
    count, pod = 0, np.int64(nodes.head[node])
    while pod >= 0 and rows[pod, PRIORITY] < priority:
        scratch.lower[count] = pod
        count += 1
        for a in range(resource_count):
            r = scratch.resources[a]
            scratch.free[r] += rows[pod, HELD + r]
        pod = rows[pod, NEXT]
    return count


@kernel
def has_devices(gpus: DeviceSearch, node: int, free: Ints) -> bool:
    """Return whether the preemptor fits a node's `free` units, int64[D], after the pods nominated to it."""
    remaining = gpus.scratch[1]
    for device in range(remaining.shape[0]):
        remaining[device] = free[device]
    for k in range(gpus.nominated.shape[0]):
        if gpus.nominated[k, 0] == node:
            allocate(remaining, gpus.nominated[k, 1], gpus.scratch[2])
    return bool(gpus.request <= request_limit(remaining, gpus.size[node]))


@inlined_kernel
def _release_devices(gpus: DeviceSearch | None, node: int, pods: Codes, count: int) -> bool:
    """Start a dry run without the first `count` of `pods`; return whether the preemptor then has devices."""
    if gpus is not None:
        free = gpus.scratch[0]
        for device in range(free.shape[0]):
            free[device] = gpus.free[node, device]
            for i in range(count):
                free[device] += gpus.held[pods[i], device]
        return bool(has_devices(gpus, node, free))
    return True


@inlined_kernel
def _keep_devices(gpus: DeviceSearch | None, node: int, pod: int) -> bool:
    """Give a pod its devices back if the preemptor still fits; return whether it does."""
    if gpus is not None:
        free = gpus.scratch[0]
        for device in range(free.shape[0]):
            free[device] -= gpus.held[pod, device]
        if not has_devices(gpus, node, free):
            for device in range(free.shape[0]):
                free[device] += gpus.held[pod, device]
            return False
    return True


@inlined_kernel
def _count_pod(constraints: ConstraintSearch | None, pod: int, sign: int) -> None:
    if constraints is not None:
        count_bound_pod(constraints.tables, np.int64(pod), np.int64(sign))


@kernel
def _meets_constraints(constraints: ConstraintSearch, node: int) -> bool:
    count_domains(constraints.tables, constraints.nominees.incoming_class[0])
    return not rejections_with_nominees(
        constraints.tables, constraints.nominees, np.int64(0), node, constraints.ignored
    )


@inlined_kernel
def _release_counts(constraints: ConstraintSearch | None, node: int, pods: Codes, count: int) -> bool:
    """Stop counting the first `count` of `pods` if the preemptor then meets its constraints; return whether it does."""
    if constraints is not None:
        for i in range(count):
            _count_pod(constraints, pods[i], -1)
        if not _meets_constraints(constraints, node):
            for i in range(count):
                _count_pod(constraints, pods[i], 1)
            return False
    return True


@inlined_kernel
def _keep_counts(constraints: ConstraintSearch | None, node: int, pod: int) -> bool:
    """Count a pod again if the preemptor still meets its constraints; return whether it does."""
    if constraints is not None:
        _count_pod(constraints, pod, 1)
        if not _meets_constraints(constraints, node):
            _count_pod(constraints, pod, -1)
            return False
    return True


@inlined_kernel
def _count_victims(constraints: ConstraintSearch | None, pods: Codes, is_victim: Mask, count: int) -> None:
    """End a dry run by counting the victims among the first `count` of `pods` again."""
    for i in range(count):
        if is_victim[i]:
            _count_pod(constraints, pods[i], 1)


@kernel
def _mark_violating(lower, records, scratch):
    """Fill `scratch.violating`, charging budgets from the most important pod on. Return whether any is set."""
    any_violating = False
    if scratch.allowed.shape[0] == 0:
        return any_violating
    for i in range(lower - 1, -1, -1):
        pod = scratch.lower[i]
        scratch.violating[i] = False
        for b in range(records.budget_start[pod], records.budget_start[pod + 1]):
            budget = records.budgets[b]
            scratch.remaining[budget] -= 1
            scratch.violating[i] |= scratch.remaining[budget] < 0
        any_violating |= scratch.violating[i]
    for i in range(lower):
        pod = scratch.lower[i]
        for b in range(records.budget_start[pod], records.budget_start[pod + 1]):
            budget = records.budgets[b]
            scratch.max_needed[budget] = max(
                scratch.max_needed[budget], scratch.allowed[budget] - scratch.remaining[budget]
            )
            scratch.remaining[budget] = scratch.allowed[budget]
    return any_violating


@kernel
def _reprieve(node, lower, violating, request, resource_count, rows, scratch):
    """Reprieve the pods with this `violating` flag while the preemptor still fits. Return the number of victims."""
    victims = 0
    for i in range(lower - 1, -1, -1):
        if scratch.violating[i] == violating:
            pod = scratch.lower[i]
            reprieved = True
            for a in range(resource_count):
                r = scratch.resources[a]
                reprieved &= request[r] <= scratch.free[r] - rows[pod, HELD + r]
            reprieved = reprieved and _keep_counts(scratch.constraints, node, pod)
            if reprieved and not _keep_devices(scratch.gpus, node, pod):
                _count_pod(scratch.constraints, pod, -1)
                reprieved = False
            scratch.victim[i] = not reprieved
            victims += not reprieved
            if reprieved:
                for a in range(resource_count):
                    scratch.free[scratch.resources[a]] -= rows[pod, HELD + scratch.resources[a]]
    return victims


@kernel
def _list_victims(lower, rows, scratch):
    """Fill `scratch.victims` by importance, with violating pods first among equals. Return their number."""
    count, i = 0, lower - 1
    while i >= 0:
        j = i
        while j > 0 and _equally_important(rows, scratch.lower[j - 1], scratch.lower[i]):
            j -= 1
        for violating in (True, False):
            for k in range(i, j - 1, -1):
                if scratch.victim[k] and scratch.violating[k] == violating:
                    scratch.victims[count] = scratch.lower[k]
                    count += 1
        i = j - 1
    return count


@kernel
def _equally_important(rows, one, other):
    return rows[one, PRIORITY] == rows[other, PRIORITY] and rows[one, STARTED] == rows[other, STARTED]
