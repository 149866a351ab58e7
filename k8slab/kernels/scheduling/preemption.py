"""Victim selection: kube-scheduler's preemption dry run, for preemptors that are limited only by resources.

The caller checks that precondition. Removing or reprieving a pod then changes only the free resources of one node.

Each node keeps its pods in a linked list, from least to most important, and a version number. The result of a dry run
is cached for preemptors with equal requests. It stays valid until the node's pods change or a disruption budget of one
of them runs short, so most nodes of a search cost one cache lookup.

R resources, N nodes, G pods: first those that were already bound, then those to schedule. Amounts are exact int64 in
the units of the state. Importance is the order in which kube-scheduler reprieves pods: higher priority first, then
earlier start, then lower index.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.kernels._numba.jit import borrowing_kernel as kernel
from k8slab.kernels._numba.jit import inlined_kernel
from k8slab.kernels.arrays import Ints, Mask
from k8slab.kernels.scheduling.gpu_fit import allocate, request_limit

Codes = npt.NDArray[np.int32]

# Columns of PodRecords.rows. The R resource amounts start at HELD.
NEXT, PRIORITY, STARTED, HELD = 0, 1, 2, 3
# Columns of DryRunCache.costs, in order of comparison. Lower is better.
WORST, IMPORTANCE, COUNT, UNSTARTED = 0, 1, 2, 3
COSTS = 4
NO_CANDIDATE = 2**63 - 1  # in the WORST column
NOBODY = 2**31 - 1  # the lowest priority of a node without pods
_OFFSET = 2**31  # added to each priority in a sum, so that every extra victim raises the cost
_VIOLATION = 2**32  # the cost of a budget violation in the WORST column: more than any priority


class Guests(NamedTuple):
    """The pods that are on nodes or may be placed there.

    rows         : int64[G, HELD + R]  for each pod: the next more important pod on its node (or -1), its priority, its
                   start time in ns, and the resources that its removal frees
    budget_start : int32[G + 1]  the disruption budgets of pod g are budgets[budget_start[g] : budget_start[g + 1]]
    budgets      : int32[.]
    """

    rows: Ints
    protected: Codes
    budgets: Codes


class Nodes(NamedTuple):
    """The resources and pod list of each node.

    allocatable, requested : int64[N, R]
    head         : int32[N]  the least important pod, or -1
    min_priority : int32[N]  its priority, or NO_PRIORITY
    version      : int32[N]  incremented whenever the node's pods change
    """

    allocatable: Ints
    requested: Ints
    least: Codes
    lowest: Codes
    version: Codes


class Known(NamedTuple):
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

    want: int
    free: Ints
    size: Ints
    held: Ints
    nominated: Ints
    scratch: Ints


class Work(NamedTuple):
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
    """

    tied: Ints
    lower: Codes
    breaking: Mask
    victim: Mask
    left: Ints
    allowed: Ints
    most: Ints
    free: Ints
    asks: Ints
    victims: Codes
    gpus: DeviceSearch | None = None


# -- Pod lists ------------------------------------------------------------------


@kernel
def _matters_less(rows, one, other):
    """Return whether pod `one` is less important than pod `other`."""
    if rows[one, PRIORITY] != rows[other, PRIORITY]:
        return rows[one, PRIORITY] < rows[other, PRIORITY]
    if rows[one, STARTED] != rows[other, STARTED]:
        return rows[one, STARTED] > rows[other, STARTED]
    return one > other


@kernel
def _list(guest, node, nodes, rows):
    """Insert a pod into a node's list."""
    before, after = np.int64(-1), np.int64(nodes.least[node])
    while after >= 0 and _matters_less(rows, after, guest):
        before, after = after, rows[after, NEXT]
    rows[guest, NEXT] = after
    if before >= 0:
        rows[before, NEXT] = guest
    else:
        nodes.least[node] = guest
        nodes.lowest[node] = rows[guest, PRIORITY]
    nodes.version[node] += 1


@kernel
def _unlist(guest, node, nodes, rows):
    """Remove a pod from a node's list."""
    nodes.version[node] += 1
    after = rows[guest, NEXT]
    if nodes.least[node] == guest:
        nodes.least[node] = after
        nodes.lowest[node] = rows[after, PRIORITY] if after >= 0 else NOBODY
        return
    before = np.int64(nodes.least[node])
    while rows[before, NEXT] != guest:
        before = rows[before, NEXT]
    rows[before, NEXT] = after


@kernel
def _come(guest, node, nodes, rows):
    """Insert a pod into a node's list, and charge its resources."""
    for r in range(nodes.requested.shape[1]):
        nodes.requested[node, r] += rows[guest, HELD + r]
    _list(guest, node, nodes, rows)


@kernel
def _go(guest, node, nodes, rows):
    """Remove a pod from a node's list, and release its resources."""
    for r in range(nodes.requested.shape[1]):
        nodes.requested[node, r] -= rows[guest, HELD + r]
    _unlist(guest, node, nodes, rows)


@kernel
def settle(node_rows, nodes, guests):
    """Link the pods that are already bound, whose resources are already charged. node_rows : int64[.], from pod 0"""
    for guest in range(node_rows.shape[0]):
        _list(guest, node_rows[guest], nodes, guests.rows)


@kernel
def move(moved, now, node_rows, at, nodes, guests):
    """Relink pods to their current nodes. The caller updates the nodes' requested amounts.

    moved     : int64[M]
    new_rows  : int64[M, HELD + R]  their new rows of PodRecords.rows
    node_rows : int64[M]            their new nodes, or -1
    linked_to : int64[G]            the node on which each pod is linked; updated in place
    """
    for i in range(moved.shape[0]):
        guest = moved[i]
        if at[guest] >= 0:
            _unlist(guest, at[guest], nodes, guests.rows)
        for column in range(now.shape[1]):
            guests.rows[guest, column] = now[i, column]
        at[guest] = node_rows[i]
        if at[guest] >= 0:
            _list(guest, at[guest], nodes, guests.rows)


@kernel
def arrive(first, pods, chosen, nodes, guests):
    """Add the placed pods in the range `pods` to their nodes. first : the record index of pod 0"""
    for pod in range(pods[0], pods[1]):
        if chosen[pod] >= 0:
            _come(first + pod, chosen[pod], nodes, guests.rows)


@kernel
def replace_victims(guest, node, count, nodes, guests, work):
    """Remove the first `count` pods of `scratch.victims` from a node, and add the preemptor."""
    for i in range(count):
        _go(work.victims[i], node, nodes, guests.rows)
    _come(guest, node, nodes, guests.rows)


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
        hopes = allowed[node]
        for r in range(request.shape[0]):
            enough = (request[r] <= allocatable[r, node]) | (request[r] <= 0)
            hopes &= enough | (not checked[r]) | (not counted[r])
        potential[count] = node
        count += hopes
    return count


@kernel
def preempt(pod, seen, first, chosen, request, priority, checked, limit, draw, known, nodes, guests, work):
    """Add the pods placed since `seen`, run `find_victims` for `pod`, and replace the victims with it."""
    arrive(first, (seen, pod), chosen, nodes, guests)
    node, victims = find_victims(request, priority, checked, limit, draw, known, nodes, guests, work)
    if node >= 0:
        replace_victims(first + pod, node, victims, nodes, guests, work)
    return node, victims


@kernel
def find_victims(request, priority, checked, limit, draw, known, nodes, guests, work):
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
    asks, potential = _asks(request, checked, work), known.size
    enough = min(max(potential * limit[0] // 100, limit[1]), potential)
    place = int(draw * potential) if potential > enough else 0
    found, tied, best, harmless = 0, 0, -1, False
    for _ in range(potential):
        # Use the type that _break_tie returns, or the callees would be compiled twice.
        node = np.int64(known.potential[place])
        if known.version[place] != nodes.version[node]:
            known.version[place] = nodes.version[node]
            _try_node(place, request, priority, asks, known.costs, node, nodes, guests, work)
        worst = known.costs[place, WORST]
        keeps = worst < _VIOLATION - _OFFSET
        if worst != NO_CANDIDATE and (keeps or found < enough):
            order = _order(known.costs, place, best) if best >= 0 else -1
            if order < 0:
                best, tied = place, 0
            if order <= 0:
                work.tied[tied] = node
                tied += 1
            found += 1
            harmless |= keeps
            if found >= enough and harmless:
                break
        place = place + 1 if place + 1 < potential else 0
    if found == 0:
        return -1, 0
    node = _pick(tied, draw, work)
    lower = _try_node(best, request, priority, asks, known.costs, node, nodes, guests, work)
    return node, _list_victims(lower, guests.rows, work)


@kernel
def _asks(request, checked, work):
    """Fill `scratch.resources` with the rows of the resources that the pod needs, and return their number."""
    count = 0
    for r in range(request.shape[0]):
        if checked[r] and request[r] > 0:
            work.asks[count] = r
            count += 1
    return count


@kernel
def _order(costs, place, best):
    """Compare two rows of `costs` lexicographically, and return -1, 0 or 1."""
    for k in range(COSTS):
        if costs[place, k] != costs[best, k]:
            return -1 if costs[place, k] < costs[best, k] else 1
    return 0


@kernel
def _pick(tied, draw, work):
    """Return the tied node that `draw` picks, in row order. The list ascends, except where the search wrapped around.
    """
    turn = 0
    for i in range(1, tied):
        turn = i if work.tied[i] < work.tied[i - 1] else turn
    place = int(draw * tied) + turn
    return work.tied[place if place < tied else place - tied]


# -- Dry run on one node -------------------------------------------------------------


@kernel
def _try_node(place, request, priority, asks, costs, node, nodes, guests, work):
    """Fill costs[position] for a node: remove all lower-priority pods, then reprieve as many as possible.

    Returns the number of lower-priority pods. `scratch.victim` marks the victims among them.
    """
    costs[place, WORST] = NO_CANDIDATE
    if nodes.lowest[node] >= priority:
        return 0
    lower = _let_go(node, priority, asks, nodes, guests.rows, work)
    for a in range(asks):
        if request[work.asks[a]] > work.free[work.asks[a]]:
            return 0
    if not _release_devices(work.gpus, node, work.lower, lower):
        return 0
    if _mark_breaking(lower, guests, work):
        violations = _take_back(node, lower, True, request, asks, guests.rows, work)
        _take_back(node, lower, False, request, asks, guests.rows, work)
    else:
        violations = 0
        _take_back(node, lower, False, request, asks, guests.rows, work)
    importance, count = np.int64(0), 0
    for i in range(lower - 1, -1, -1):
        if work.victim[i]:
            guest = work.lower[i]
            if count == 0:  # the most important victim, which started earliest among those of its priority
                costs[place, WORST] = violations * _VIOLATION + guests.rows[guest, PRIORITY]
                costs[place, UNSTARTED] = -guests.rows[guest, STARTED]
            importance += guests.rows[guest, PRIORITY] + _OFFSET
            count += 1
    costs[place, IMPORTANCE], costs[place, COUNT] = importance, count
    return lower


@kernel
def _let_go(node, priority, asks, nodes, rows, work):
    """List a node's lower-priority pods in `scratch.lower`, and return their number. Fills `scratch.free` without them.
    """
    for a in range(asks):
        r = work.asks[a]
        work.free[r] = nodes.allocatable[node, r] - nodes.requested[node, r]
    count, guest = 0, np.int64(nodes.least[node])
    while guest >= 0 and rows[guest, PRIORITY] < priority:
        work.lower[count] = guest
        count += 1
        for a in range(asks):
            r = work.asks[a]
            work.free[r] += rows[guest, HELD + r]
        guest = rows[guest, NEXT]
    return count


@kernel
def has_devices(gpus: DeviceSearch, node: int, free: Ints) -> bool:
    """Return whether the preemptor fits a node's `free` units, int64[D], after the pods nominated to it."""
    left = gpus.scratch[1]
    for device in range(left.shape[0]):
        left[device] = free[device]
    for k in range(gpus.nominated.shape[0]):
        if gpus.nominated[k, 0] == node:
            allocate(left, gpus.nominated[k, 1], gpus.scratch[2])
    return bool(gpus.want <= request_limit(left, gpus.size[node]))


@inlined_kernel
def _release_devices(gpus: DeviceSearch | None, node: int, guests: Codes, count: int) -> bool:
    """Start a dry run without the first `count` of `pods`; return whether the preemptor then has devices."""
    if gpus is not None:
        free = gpus.scratch[0]
        for device in range(free.shape[0]):
            free[device] = gpus.free[node, device]
            for i in range(count):
                free[device] += gpus.held[guests[i], device]
        return bool(has_devices(gpus, node, free))
    return True


@inlined_kernel
def _keep_devices(gpus: DeviceSearch | None, node: int, guest: int) -> bool:
    """Give a pod its devices back if the preemptor still fits; return whether it does."""
    if gpus is not None:
        free = gpus.scratch[0]
        for device in range(free.shape[0]):
            free[device] -= gpus.held[guest, device]
        if not has_devices(gpus, node, free):
            for device in range(free.shape[0]):
                free[device] += gpus.held[guest, device]
            return False
    return True


@kernel
def _mark_breaking(lower, guests, work):
    """Fill `scratch.violating`, charging budgets from the most important pod on. Return whether any is set."""
    broken = False
    if work.allowed.shape[0] == 0:
        return broken
    for i in range(lower - 1, -1, -1):
        guest = work.lower[i]
        work.breaking[i] = False
        for b in range(guests.protected[guest], guests.protected[guest + 1]):
            budget = guests.budgets[b]
            work.left[budget] -= 1
            work.breaking[i] |= work.left[budget] < 0
        broken |= work.breaking[i]
    for i in range(lower):
        guest = work.lower[i]
        for b in range(guests.protected[guest], guests.protected[guest + 1]):
            budget = guests.budgets[b]
            work.most[budget] = max(work.most[budget], work.allowed[budget] - work.left[budget])
            work.left[budget] = work.allowed[budget]
    return broken


@kernel
def _take_back(node, lower, breaking, request, asks, rows, work):
    """Reprieve the pods with this `violating` flag while the preemptor still fits. Return the number of victims."""
    victims = 0
    for i in range(lower - 1, -1, -1):
        if work.breaking[i] == breaking:
            guest = work.lower[i]
            stays = True
            for a in range(asks):
                r = work.asks[a]
                stays &= request[r] <= work.free[r] - rows[guest, HELD + r]
            stays = stays and _keep_devices(work.gpus, node, guest)
            work.victim[i] = not stays
            victims += not stays
            if stays:
                for a in range(asks):
                    work.free[work.asks[a]] -= rows[guest, HELD + work.asks[a]]
    return victims


@kernel
def _list_victims(lower, rows, work):
    """Fill `scratch.victims` by importance, with violating pods first among equals. Return their number."""
    count, i = 0, lower - 1
    while i >= 0:
        j = i
        while j > 0 and _equal(rows, work.lower[j - 1], work.lower[i]):
            j -= 1
        for breaking in (True, False):
            for k in range(i, j - 1, -1):
                if work.victim[k] and work.breaking[k] == breaking:
                    work.victims[count] = work.lower[k]
                    count += 1
        i = j - 1
    return count


@kernel
def _equal(rows, one, other):
    return rows[one, PRIORITY] == rows[other, PRIORITY] and rows[one, STARTED] == rows[other, STARTED]
