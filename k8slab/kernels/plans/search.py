"""A local search for the cheapest set of open nodes that holds all pods.

A step closes up to three nodes and opens up to three. The pods of the closed nodes go to a pool. A pool pod that fits
nowhere ejects the lightest pods from some node, and gains weight, as in Nagata and Bräysy's guided ejection search. A
step that does not empty the pool is undone. A pod on its home node is never ejected. See `packing` for the shapes.

An open node is part of the solution, and to toggle a node is to open or close it. A pod's home is the node on which it
stays while that node is open. Its weight is its size, multiplied by one more than the times that it has fitted nowhere.
Effort is a count of the work done, which limits the search.
"""

import math
from typing import Final, NamedTuple

import numpy as np

from k8slab.kernels._numba.jit import inlined_kernel, no_refcount_kernel
from k8slab.kernels.arrays import Floats, Ints, Mask
from k8slab.kernels.plans.packing import (
    CLOCK,
    EFFORT,
    RULE_COUNTER,
    Model,
    Packing,
    admits,
    best_node,
    charge,
    move,
    next_node,
    obeys_rules,
    select_victims,
    uniform,
)

# The entries of `Search.sizes`. POOL and JOURNAL are the filled lengths of `Search.pool` and `Search.journal`.
# CHECKED_AT is the CLOCK at which all pods were last known to obey their rules.
# OPENED and OPTIONAL count the open nodes and all nodes in `Search.choices`, between two calls of `anneal`.
POOL, JOURNAL, CHECKED_AT, OPENED, OPTIONAL = range(5)
# The most nodes that a step closes, and opens.
_MAX_CLOSED: Final = 3
_MAX_OPENED: Final = 3
MAX_TOGGLED: Final = _MAX_CLOSED + _MAX_OPENED
# A pass over all pods costs one unit of effort for this many of them. It is slower if it checks their rules.
_PODS_PER_EFFORT: Final = 8
_PODS_PER_EFFORT_WITH_RULES: Final = 4
# An ejection multiplies the weight of each pod and of each set of victims by a random factor: FLOOR plus up to SPAN.
_POD_NOISE_FLOOR: Final = 0.7
_POD_NOISE_SPAN: Final = 0.6
_SET_NOISE_FLOOR: Final = 0.9
_SET_NOISE_SPAN: Final = 0.2
_EJECTION_NODES: Final = 24  # the nodes among which an ejection chooses
_EJECTIONS: Final = 60  # per step
_UNTOUCHED: Final = -2  # in `Search.origin`: the step has not moved the pod. -1 means that the pod had no node
NO_DOMAIN: Final = -2  # equals no entry of `Fleet.failure_domain`, so it excludes no node
_TOLERANCE: Final = 1e-9


class Fleet(NamedTuple):
    """The nodes to choose from. The open ones must together supply each of Q demands."""

    cost: Floats  # [N]
    guide: Floats  # [N]  the cost, with small preferences between equally expensive nodes
    is_optional: Mask  # [N]  whether the search may open and close the node
    supply: Floats  # [N, Q]
    demand: Floats  # [Q]
    group_of: Ints  # [N]
    group_limit: Ints  # the most open nodes of each group
    failure_domain: Ints  # [N]  nodes with one number may be lost together; -1 if the node is never lost
    domains: int  # more than any of these numbers
    is_exempt: Mask  # [P]  whether the pod may be lost with its node


class Search(NamedTuple):
    """The working arrays of a search, and its best solution."""

    pool: Ints  # [P]
    journal: Ints  # [P]  the pods that the step has moved
    origin: Ints  # [P]  the pod's node before the step, or _UNTOUCHED
    misses: Ints  # [P]  how often the pod has fitted nowhere in this step
    members: Ints  # [P]  scratch space
    weights: Floats  # [P]  scratch space
    victims: Ints  # [P]  scratch space
    fallback: Ints  # [P]  where the pod runs if its node is lost; see `first_stranded`
    choices: Ints  # [N]  the optional nodes, the open ones first
    toggled: Ints  # [MAX_TOGGLED]  the nodes that the step opens or closes
    slack: Floats  # [Q]  the supply of the open nodes minus the demand
    group_open: Ints  # the open nodes of each group
    sizes: Ints
    best_nodes: Ints  # [P]
    best_fallback: Ints  # [P]
    best_open: Mask  # [N]
    best_cost: Floats  # [1]


def new_search(fleet: Fleet, packing: Packing) -> Search:
    """Return the arrays for a search whose best solution is the current packing."""
    pods = len(packing.node_of)
    return Search(
        pool=np.zeros(pods, dtype=np.int64),
        journal=np.zeros(pods, dtype=np.int64),
        origin=np.full(pods, _UNTOUCHED),
        misses=np.zeros(pods, dtype=np.int64),
        members=np.zeros(pods, dtype=np.int64),
        weights=np.zeros(pods),
        victims=np.zeros(pods, dtype=np.int64),
        fallback=np.full(pods, -1),
        choices=np.zeros(len(fleet.cost), dtype=np.int64),
        toggled=np.zeros(MAX_TOGGLED, dtype=np.int64),
        slack=fleet.supply[packing.is_open].sum(axis=0) - fleet.demand,
        group_open=np.bincount(fleet.group_of[packing.is_open], minlength=len(fleet.group_limit)),
        sizes=np.array([0, 0, packing.totals[CLOCK], 0, 0]),
        best_nodes=packing.node_of.copy(),
        best_fallback=np.full(pods, -1),
        best_open=packing.is_open.copy(),
        best_cost=np.array([fleet.cost[packing.is_open].sum()]),
    )


@no_refcount_kernel
def fill(model: Model, packing: Packing, fleet: Fleet, search: Search, pods: Ints, spare: Ints) -> None:
    """Place pods. For one that fits no open node, open the first of the nodes `spare` that admits it, if any."""
    for pod in pods:
        node = best_node(model, packing, pod)
        if node < 0:
            node = open_node_for(model, packing, fleet, search, pod, spare, NO_DOMAIN)
        if node >= 0:
            move(model, packing, pod, node)


@no_refcount_kernel
def open_node_for(
    model: Model, packing: Packing, fleet: Fleet, search: Search, pod: int, spare: Ints, lost: int
) -> int:
    """Open and return the first closed node of `spare` that admits a pod outside the domain `lost`, or return -1."""
    for node in spare:
        group = fleet.group_of[node]
        is_available = not packing.is_open[node] and search.group_open[group] < fleet.group_limit[group]
        if is_available and fleet.failure_domain[node] != lost and admits(model, packing, model.class_of[pod], node):
            _toggle(packing, fleet, search, node)
            return int(node)
    return -1


@no_refcount_kernel
def close_in_turn(model: Model, packing: Packing, fleet: Fleet, search: Search, nodes: Ints, ejections: int) -> None:
    """Close each of these open nodes whose pods find other nodes within some ejections."""
    for node in nodes:
        search.toggled[0] = node
        if _is_supplied(packing, fleet, search, 1):
            _step(model, packing, fleet, search, 1, ejections)


@no_refcount_kernel
def anneal(
    model: Model, packing: Packing, fleet: Fleet, search: Search, temperature: float, end: int, resumes: bool
) -> None:
    """Try random steps until the effort reaches `end`. A step that raises the guide by x is tried with p = exp(-x/T).

    resumes : whether to go on from the previous call, so that both together equal one call
    """
    opened, total = (search.sizes[OPENED], search.sizes[OPTIONAL]) if resumes else _list_choices(packing, fleet, search)
    while packing.totals[EFFORT] < end and opened > 0:
        packing.totals[EFFORT] += 2 * MAX_TOGGLED
        # Close at least one node, and open any number up to the maximum. The square favors closing few nodes.
        draw = uniform(packing)
        closing = min(1 + int(draw * draw * _MAX_CLOSED), opened)
        opening = min(int(uniform(packing) * (_MAX_OPENED + 1)), total - opened)
        change = 0.0
        for index in range(closing + opening):
            # Draw distinct nodes as in a Fisher-Yates shuffle: each drawn node is swapped to the front of its range,
            # and the next draw starts behind it. The nodes to close come first, from the open nodes `choices[:opened]`.
            # The nodes to open follow, from the closed nodes `choices[opened:total]`.
            is_closing = index < closing
            first_undrawn = index if is_closing else opened + (index - closing)
            range_end = opened if is_closing else total
            drawn = first_undrawn + int(uniform(packing) * (range_end - first_undrawn))
            node = search.choices[drawn]
            search.choices[drawn] = search.choices[first_undrawn]
            search.choices[first_undrawn] = node
            search.toggled[index] = node
            change += -fleet.guide[node] if is_closing else fleet.guide[node]
        if change > -temperature * math.log(1.0 - uniform(packing)):
            continue
        count = closing + opening
        if _is_supplied(packing, fleet, search, count) and _step(model, packing, fleet, search, count, _EJECTIONS):
            opened, total = _list_choices(packing, fleet, search)
    search.sizes[OPENED] = opened
    search.sizes[OPTIONAL] = total


@no_refcount_kernel
def first_stranded(model: Model, packing: Packing, fleet: Fleet, search: Search, first_domain: int, spare: Ints) -> int:
    """Lose each failure domain in turn, from `first_domain`, and return the first pod that finds no other node, or -1.

    Other pods do not move. This writes `search.fallback` for the pods of the domains that were tried, and overwrites
    `search.choices`.

    spare : if there are any, these nodes are opened as needed, and a pod that none of them admits becomes exempt
    """
    lost_nodes = search.choices  # used as scratch space
    for domain in range(first_domain, fleet.domains):
        # Close the domain's open nodes for the trial.
        closed = 0
        for node in range(len(packing.is_open)):
            if fleet.failure_domain[node] == domain and packing.is_open[node]:
                lost_nodes[closed] = node
                packing.is_open[node] = False
                closed += 1
        packing.totals[EFFORT] += len(packing.is_open)
        stranded = _rehouse(model, packing, fleet, search, domain, spare) if closed else -1
        for node in lost_nodes[:closed]:
            packing.is_open[node] = True
        if stranded >= 0:
            return stranded
    return -1


@no_refcount_kernel
def _rehouse(model: Model, packing: Packing, fleet: Fleet, search: Search, domain: int, spare: Ints) -> int:
    """Find other nodes for the pods on closed nodes, and put them back. Return the first that has none, or -1."""
    # Two scratch arrays list the displaced pods, and the node to which each must return.
    displaced = search.members
    return_to = search.victims
    count = 0
    for pod in range(len(packing.node_of)):
        node = packing.node_of[pod]
        if node >= 0 and not packing.is_open[node]:
            displaced[count] = pod
            return_to[count] = node
            count += 1
            move(model, packing, pod, -1)
    packing.totals[EFFORT] += len(packing.node_of)
    stranded = -1
    for pod in displaced[:count]:
        # An exempt pod may be lost, so it gets no node.
        node = -1 if fleet.is_exempt[pod] else best_node(model, packing, pod)
        if node < 0 and len(spare) and not fleet.is_exempt[pod]:
            node = open_node_for(model, packing, fleet, search, pod, spare, domain)
            fleet.is_exempt[pod] = node < 0
        search.fallback[pod] = node
        if node < 0 and not fleet.is_exempt[pod]:
            stranded = pod
            break
        move(model, packing, pod, node)
    for index in range(count):
        move(model, packing, displaced[index], return_to[index])
    return stranded


@no_refcount_kernel
def _list_choices(packing: Packing, fleet: Fleet, search: Search) -> tuple[int, int]:
    """Write `search.choices`. Return the numbers of open optional nodes and of all optional nodes."""
    opened = 0
    total = 0
    for node in range(len(packing.is_open)):
        if fleet.is_optional[node]:
            search.choices[total] = node
            if packing.is_open[node]:
                search.choices[total] = search.choices[opened]
                search.choices[opened] = node
                opened += 1
            total += 1
    return opened, total


@inlined_kernel
def _is_supplied(packing: Packing, fleet: Fleet, search: Search, count: int) -> bool:
    """Return whether all demands are still met if the first `count` of `search.toggled` change."""
    for row in range(len(fleet.demand)):
        slack = search.slack[row]
        for node in search.toggled[:count]:
            slack += -fleet.supply[node, row] if packing.is_open[node] else fleet.supply[node, row]
        # A demand that is not met now only has to get no worse.
        if slack < min(search.slack[row], 0.0) - _TOLERANCE:
            return False
    return True


@no_refcount_kernel
def _toggle(packing: Packing, fleet: Fleet, search: Search, node: int) -> None:
    sign = -1 if packing.is_open[node] else 1
    packing.is_open[node] = sign > 0
    search.group_open[fleet.group_of[node]] += sign
    for row in range(len(fleet.demand)):
        search.slack[row] += sign * fleet.supply[node, row]


@no_refcount_kernel
def _step(model: Model, packing: Packing, fleet: Fleet, search: Search, count: int, ejections: int) -> bool:
    """Open or close the first `count` of `search.toggled`. Undo that and return False unless all pods find a node."""
    for node in search.toggled[:count]:
        _toggle(packing, fleet, search, node)
        if packing.is_open[node]:
            _return_home(model, packing, search, node)
    # Check the group limits, move the pods of the closed nodes to the pool, and find new nodes for them.
    succeeds = True
    for node in search.toggled[:count]:
        group = fleet.group_of[node]
        succeeds = succeeds and search.group_open[group] <= fleet.group_limit[group]
        while not packing.is_open[node] and packing.head[node] >= 0:
            _to_pool(model, packing, search, packing.head[node])
    succeeds = succeeds and _empty_pool(model, packing, search, ejections)
    if succeeds and fleet.domains > 0:
        # The solution must survive the loss of each domain.
        no_spare_nodes = search.toggled[:0]  # an empty array, without an allocation
        succeeds = first_stranded(model, packing, fleet, search, 0, no_spare_nodes) < 0
        _list_choices(packing, fleet, search)  # `first_stranded` has overwritten them
    # Clear the records of this step. If it has failed, also return each moved pod to its origin.
    for pod in search.journal[: search.sizes[JOURNAL]]:
        if not succeeds:
            move(model, packing, pod, search.origin[pod])
        search.origin[pod] = _UNTOUCHED
        search.misses[pod] = 0
    search.sizes[POOL] = 0
    search.sizes[JOURNAL] = 0
    search.sizes[CHECKED_AT] = packing.totals[CLOCK]
    if succeeds:
        _keep_if_best(packing, fleet, search)
    else:
        for node in search.toggled[:count]:
            _toggle(packing, fleet, search, node)
    return succeeds


@no_refcount_kernel
def _keep_if_best(packing: Packing, fleet: Fleet, search: Search) -> None:
    cost = 0.0
    for node in range(len(packing.is_open)):
        cost += fleet.cost[node] if packing.is_open[node] else 0.0
    if cost < search.best_cost[0] - _TOLERANCE:
        search.best_cost[0] = cost
        for node in range(len(packing.is_open)):
            search.best_open[node] = packing.is_open[node]
        for pod in range(len(packing.node_of)):
            search.best_nodes[pod] = packing.node_of[pod]
            search.best_fallback[pod] = search.fallback[pod]


@no_refcount_kernel
def _return_home(model: Model, packing: Packing, search: Search, node: int) -> None:
    for pod in range(len(model.home)):
        if model.home[pod] == node:
            _record_move(model, packing, search, pod, node)
    packing.totals[EFFORT] += len(model.home) // _PODS_PER_EFFORT


@no_refcount_kernel
def _record_move(model: Model, packing: Packing, search: Search, pod: int, node: int) -> None:
    if search.origin[pod] == _UNTOUCHED:
        search.origin[pod] = packing.node_of[pod]
        search.journal[search.sizes[JOURNAL]] = pod
        search.sizes[JOURNAL] += 1
    move(model, packing, pod, node)


@no_refcount_kernel
def _to_pool(model: Model, packing: Packing, search: Search, pod: int) -> None:
    _record_move(model, packing, search, pod, -1)
    search.pool[search.sizes[POOL]] = pod
    search.sizes[POOL] += 1


@inlined_kernel
def _weight(model: Model, search: Search, pod: int) -> float:
    return float(model.size[model.class_of[pod]] * (1 + search.misses[pod]))


@no_refcount_kernel
def _empty_pool(model: Model, packing: Packing, search: Search, ejections: int) -> bool:
    """Place the pool's pods, the heaviest first. Return False if that needs more than `ejections`."""
    while ejections >= 0:
        size = search.sizes[POOL]
        if size == 0:
            # All pods have a node. If some now break a rule, placing those again counts as one ejection.
            _pool_rule_breakers(model, packing, search)
            if search.sizes[POOL] == 0:
                return True
            ejections -= 1
            continue
        heaviest = 0
        for index in range(1, size):
            if _weight(model, search, search.pool[index]) > _weight(model, search, search.pool[heaviest]):
                heaviest = index
        pod = search.pool[heaviest]
        search.pool[heaviest] = search.pool[size - 1]
        search.sizes[POOL] -= 1
        node = best_node(model, packing, pod)
        if node < 0:
            ejections -= 1
            search.misses[pod] += 1
            node = _eject_for(model, packing, search, pod)
        if node < 0:
            return False
        _record_move(model, packing, search, pod, node)
    return False


@no_refcount_kernel
def _pool_rule_breakers(model: Model, packing: Packing, search: Search) -> None:
    """Move the pods whose rules no longer hold to the pool. Pods on their home nodes are not checked.

    A rule that held when a pod was placed can break when other pods come or go. So each pod whose counters have changed
    since the last check is taken off its node for a moment, and is tested as if it were placed last.
    """
    checked_at = search.sizes[CHECKED_AT]
    search.sizes[CHECKED_AT] = packing.totals[CLOCK]
    if len(model.rules) == 0:
        return
    packing.totals[EFFORT] += len(model.home) // _PODS_PER_EFFORT_WITH_RULES
    for pod in range(len(model.home)):
        node = packing.node_of[pod]
        if node < 0 or node == model.home[pod]:
            continue
        pod_class = model.class_of[pod]
        is_affected = False
        for rule in range(model.rule_start[pod_class], model.rule_start[pod_class + 1]):
            is_affected = is_affected or packing.changed_at[model.rules[rule, RULE_COUNTER]] > checked_at
        if is_affected:
            charge(model, packing, pod, node, -1)
            obeys = obeys_rules(model, packing, pod_class, node)
            charge(model, packing, pod, node, 1)
            if not obeys:
                _to_pool(model, packing, search, pod)


@no_refcount_kernel
def _eject_for(model: Model, packing: Packing, search: Search, pod: int) -> int:
    """Make room for a pod on the node where that ejects the least weight. Return the node, or -1."""
    count = len(packing.is_open)
    mask = model.mask_of[model.class_of[pod]]
    node = int(uniform(packing) * count)
    best = -1
    best_weight = np.inf
    victim_count = 0
    tried = 0
    for _ in range(count):
        node = next_node(node, count)
        if not (packing.is_open[node] and model.allowed[mask, node]):
            continue
        weight, ejected = _try_ejection(model, packing, search, pod, node)
        if weight < best_weight:
            best = node
            best_weight = weight
            # The next attempt overwrites `members`, so keep a copy of the best attempt's victims.
            victim_count = ejected
            for index in range(ejected):
                search.victims[index] = search.members[index]
        tried += weight < np.inf  # Only the nodes on which the pod can fit count.
        if tried == _EJECTION_NODES:
            break
    for victim in search.victims[:victim_count]:
        _to_pool(model, packing, search, victim)
    return best


@no_refcount_kernel
def _try_ejection(model: Model, packing: Packing, search: Search, pod: int, node: int) -> tuple[float, int]:
    """Return the weight and the number of the pods that must leave a node for a pod, and list them in `members`.

    The node keeps the heaviest pods that still fit. The weight is infinite if the pod does not fit in any case.
    """
    # List the node's pods that are not at home in `members`, by descending weight with noise (an insertion sort).
    count = 0
    other = packing.head[node]
    while other >= 0:
        if model.home[other] != node:
            weight = _weight(model, search, other) * (_POD_NOISE_FLOOR + _POD_NOISE_SPAN * uniform(packing))
            index = count
            while index > 0 and search.weights[index - 1] < weight:
                search.weights[index] = search.weights[index - 1]
                search.members[index] = search.members[index - 1]
                index -= 1
            search.weights[index] = weight
            search.members[index] = other
            count += 1
        other = packing.following[other]
    ejected = select_victims(model, packing, pod, node, search.members[:count])
    if ejected < 0:
        return np.inf, 0
    total = 0.0
    for other in search.members[:ejected]:
        total += _weight(model, search, other)
    return total * (_SET_NOISE_FLOOR + _SET_NOISE_SPAN * uniform(packing)), ejected
