"""A fast estimate of where the scheduler puts the pods of a drain, and a search over drains. See `packing` for shapes.

The estimate has kube-scheduler's integer scores for CPU, memory and the spread of a workload by hostname and zone, and
breaks ties as a simulation does. Where nothing else matters, it chooses the same nodes. It leaves out preferred
affinity, soft taints and images, so it only selects the drains that are worth simulating.

A drain is a sequence of nodes to remove. A pod's home is the node on which it runs before the drain. A pod fails if no
remaining node admits it, or if it takes a node's headroom. The blame of a drain is the total size of the failing pods,
and the search changes the drain at random until the blame is 0. Effort is a count of the work done, which limits it.
"""

import math
from typing import Final, NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.kernels._numba.jit import inlined_kernel, kernel, no_refcount_kernel
from k8slab.kernels.arrays import Floats, Ints, Mask
from k8slab.kernels.choice import draw01
from k8slab.kernels.plans.packing import EFFORT, Model, Packing, admits, move, uniform

# The entries of `Scoring.weights`.
LEAST_ALLOCATED, MOST_ALLOCATED, BALANCE, BALANCE_IMPROVEMENT, SPREAD = range(5)
# The entries of `Scoring.resources`, and the columns of `Scoring.capacity`.
CPU, MEMORY = range(2)
# The columns of `Scoring.max_skew`.
BY_HOST, BY_ZONE = range(2)
# The feasible nodes that are scored. Like kube-scheduler, the estimate looks at only a part of a large cluster.
_CANDIDATES: Final = 200
# A change is kept if it makes the failing pods larger by at most this share, times a random number below 1.
_LENIENCE: Final = 0.8
# The shares of the changes that concern a node whose pods fail, and that replace the node.
_GUIDED: Final = 0.3
_REPLACING: Final = 0.5
# The share of the replacements that leave the new node in the place of the old one.
_KEEPING_PLACE: Final = 0.5


class Scoring(NamedTuple):
    """What the scores read besides the packing. W workloads, Z zones."""

    weights: Floats  # [5]
    resources: Ints  # [2]  CPU and memory among the model's resources
    capacity: Floats  # [N, 2]
    headroom: Ints  # [N, 2]  what must stay free. The scheduler does not know it, so a pod that takes it fails
    zone_of: Ints  # [N]  the nodes without a zone share one number
    has_zone: Mask  # [N]
    max_skew: Ints  # [C, 2]  of a class's ScheduleAnyway constraints by hostname and by zone, or 0 without one
    workload_of: Ints  # [P]
    workload_start: Ints  # [W + 1]  offsets into `replicas`
    replicas: Ints  # by workload: a pod of the model, or ~node for a replica that stays on its node
    on_node: Ints  # [N]  scratch space, all 0
    in_zone: Ints  # [Z]  scratch space, all 0
    seen_zones: Mask  # [Z]  scratch space
    feasible: Ints  # [N]  scratch space
    crowding: Floats  # [N]  scratch space


class Orders(NamedTuple):
    """T orders in which the scheduler may get the pods of a drain, node by node. B disruption budgets."""

    pods: Ints  # [T, P]  the pods by home node
    node_start: Ints  # [N + 1]  offsets into the rows of `pods`
    seeds: npt.NDArray[np.uint64]  # [T]  for ties
    first_row: int  # the row of the first new pod in a simulation, on which its tie depends
    counts: Ints  # [P + 1]  by the number of evicted pods: in how many of the first orders none may fail
    # If all evictions are simultaneous, the following fields let pods overtake each other. Otherwise, each pod stays
    # on its home node until its turn.
    is_simultaneous: Mask  # [T]
    rank_of: Ints  # [P]  0 for the highest priority, 1 for the next, and so on
    wait_of: Ints  # [P]  the rounds of evictions between that of a pod and its replacement
    budget_of: Ints  # [P]  or -1
    allowed: Ints  # [B]  the evictions per round


class Drain(NamedTuple):
    """A drain of the nodes `sequence[:size]`, in that order, out of O nodes that may go."""

    sequence: Ints  # [O]
    size: Ints  # [1]
    blame: Floats  # [N]  by home node, the total `Model.size` of the pods that fail
    evicted: Ints  # [P]  scratch space


@kernel
def estimate(model: Model, packing: Packing, scoring: Scoring, orders: Orders, drain: Drain, limit: float) -> float:
    """Place the pods of a drain in each order. Write its blame and return the sum, or stop once that exceeds `limit`.

    Before and afterward, the nodes of the drain are open, and all pods are on their home nodes.
    """
    drain.blame[:] = 0
    nodes = drain.sequence[: drain.size[0]]
    count = 0
    for node in nodes:
        packing.is_open[node] = False
        count += orders.node_start[node + 1] - orders.node_start[node]
    total = 0.0
    # `count` pods are evicted. Try them in each of the orders that a drain of this size must survive.
    for number in range(orders.counts[count]):
        if total > limit:
            break
        index = 0
        for node in nodes:
            for pod in orders.pods[number, orders.node_start[node] : orders.node_start[node + 1]]:
                move(model, packing, pod, -1 if orders.is_simultaneous[number] else node)
                drain.evicted[index] = pod
                index += 1
        if orders.is_simultaneous[number]:
            _sort_by_arrival(orders, scoring.workload_of, drain.evicted[:count])
        total += _place(model, packing, scoring, orders, drain, number, count, limit - total)
    for pod in drain.evicted[:count]:
        move(model, packing, pod, model.home[pod])
    for node in nodes:
        packing.is_open[node] = True
    packing.totals[EFFORT] += len(drain.blame) + count
    return total


@kernel
def walk_to_drain(
    model: Model,
    packing: Packing,
    scoring: Scoring,
    orders: Orders,
    drains: tuple[Drain, Drain],
    cost: Floats,
    limits: tuple[float, float],
    end: int,
    current: float,
) -> float:
    """Change a drain until no pod fails or the effort reaches `end`, and return its blame.

    drains : the drain, which is changed in place, and scratch space
    cost   : float64[N]
    limits : the drain must cost more than the first, and at most the second
    current : the result of the previous call of this walk, or NaN to begin
    """
    drain, other = drains
    floor, ceiling = limits
    # Each round changes a copy of `drain`, and keeps the copy unless its blame is much higher.
    is_first = np.isnan(current)
    current = np.inf if is_first else current
    while current > 0 and packing.totals[EFFORT] < end:
        packing.totals[EFFORT] += len(cost)
        _copy(drain, other)
        if not is_first:
            _change(packing, other)
        is_first = False
        other_cost = _resize(packing, other, cost, floor)
        if floor < other_cost <= ceiling:
            limit = current * (1 + _LENIENCE * uniform(packing))
            total = estimate(model, packing, scoring, orders, other, limit)
            if total <= limit:
                current = total
                _copy(other, drain)
    return current


@no_refcount_kernel
def _copy(source: Drain, target: Drain) -> None:
    target.size[0] = source.size[0]
    for index in range(len(source.sequence)):
        target.sequence[index] = source.sequence[index]
    for node in range(len(source.blame)):
        target.blame[node] = source.blame[node]


@no_refcount_kernel
def _change(packing: Packing, drain: Drain) -> None:
    """Move a node of a drain to another position, or replace it with another node."""
    size = drain.size[0]
    if size == 0:
        return
    is_guided = uniform(packing) < _GUIDED
    # Draw the position of the node in one pass (weighted reservoir sampling). A guided change draws in proportion to
    # the blame, and any other change draws uniformly. The 1e-9 keeps the weights positive if no node has any blame.
    index = 0
    total = 0.0
    for other in range(size):
        weight = drain.blame[drain.sequence[other]] + 1e-9 if is_guided else 1.0
        total += weight
        if uniform(packing) * total < weight:
            index = other
    if size < len(drain.sequence) and uniform(packing) < _REPLACING:
        other = _draw(packing, size, len(drain.sequence))
        drain.sequence[index], drain.sequence[other] = drain.sequence[other], drain.sequence[index]
        if uniform(packing) < _KEEPING_PLACE:
            return
    # A guided change never moves the node to a later position.
    _shift(drain.sequence, index, _draw(packing, 0, index + 1 if is_guided else size))


@no_refcount_kernel
def _resize(packing: Packing, drain: Drain, cost: Floats, floor: float) -> float:
    """Add random nodes until a drain costs more than `floor`, drop those that it can spare, and return its cost."""
    sequence = drain.sequence
    size = drain.size[0]
    total = 0.0
    for node in sequence[:size]:
        total += cost[node]
    while total <= floor and size < len(sequence):
        _shift(sequence, _draw(packing, size, len(sequence)), size)
        total += cost[sequence[size]]
        size += 1
    for index in range(size - 1, -1, -1):
        if total - cost[sequence[index]] > floor:
            total -= cost[sequence[index]]
            size -= 1
            _shift(sequence, index, size)
    drain.size[0] = size
    return total


@inlined_kernel
def _draw(packing: Packing, start: int, stop: int) -> int:
    return start + int(uniform(packing) * (stop - start))


@no_refcount_kernel
def _shift(values: Ints, source: int, target: int) -> None:
    """Move an entry to another index, and keep the order of the others."""
    value = values[source]
    step = 1 if target > source else -1
    for index in range(source, target, step):
        values[index] = values[index + step]
    values[target] = value


@no_refcount_kernel
def _place(
    model: Model,
    packing: Packing,
    scoring: Scoring,
    orders: Orders,
    drain: Drain,
    number: int,
    count: int,
    limit: float,
) -> float:
    """Place the first `count` evicted pods with the ties of one order. Return the blame that this adds."""
    total = 0.0
    for index in range(count):
        if total > limit:
            break
        pod = drain.evicted[index]
        row = orders.first_row + index
        pod_class = model.class_of[pod]
        if not orders.is_simultaneous[number]:
            move(model, packing, pod, -1)
        feasible = _find_feasible(model, packing, scoring, pod_class, row)
        fails = feasible == 0  # `feasible` is the number of nodes
        if feasible > 0:
            _count_replicas(packing, scoring, scoring.workload_of[pod], 1)
            node = _best(model, packing, scoring, pod_class, feasible, draw01(orders.seeds[number], row))
            _count_replicas(packing, scoring, scoring.workload_of[pod], -1)
            move(model, packing, pod, node)
            fails = _takes_headroom(model, packing, scoring, pod_class, node)
        if fails:
            drain.blame[model.home[pod]] += model.size[pod_class]
            total += model.size[pod_class]
    return total


@inlined_kernel
def _takes_headroom(model: Model, packing: Packing, scoring: Scoring, pod_class: int, node: int) -> bool:
    for column in (CPU, MEMORY):
        resource = scoring.resources[column]
        if model.request[pod_class, resource] > 0 and packing.free[node, resource] < scoring.headroom[node, column]:
            return True
    return False


@kernel
def _sort_by_arrival(orders: Orders, workload_of: Ints, pods: Ints) -> None:
    """Sort evicted pods into the order in which their replacements reach the scheduler.

    Pods are sorted by the round of evictions in which they are replaced, and then by priority. In each round but the
    first, pods of equal priority are also sorted by workload.
    """
    # The three criteria are packed into one key, as digits in base P. `evictions` counts each budget's pods so far.
    base = len(workload_of)
    evictions = np.zeros_like(orders.allowed)
    keys = np.empty_like(pods)
    for index, pod in enumerate(pods):
        rounds = orders.wait_of[pod]
        budget = orders.budget_of[pod]
        if budget >= 0:
            # A budget lets `allowed` pods go at a time, and each group waits for the previous group's replacements.
            earlier_groups = evictions[budget] // orders.allowed[budget]
            rounds_per_group = max(rounds, 1)
            rounds += earlier_groups * rounds_per_group
            evictions[budget] += 1
        workload_digit = workload_of[pod] if rounds else 0
        keys[index] = (rounds * base + orders.rank_of[pod]) * base + workload_digit
    if keys.any():
        for index, pod in enumerate(pods[np.argsort(keys, kind="mergesort")]):
            pods[index] = pod


@inlined_kernel
def _count_replicas(packing: Packing, scoring: Scoring, workload: int, sign: int) -> None:
    """Add the placed replicas of a workload to `on_node` and `in_zone` (sign 1), or subtract them again (sign -1)."""
    for index in range(scoring.workload_start[workload], scoring.workload_start[workload + 1]):
        replica = scoring.replicas[index]
        node = packing.node_of[replica] if replica >= 0 else ~replica
        if node >= 0:
            scoring.on_node[node] += sign
            scoring.in_zone[scoring.zone_of[node]] += sign


@inlined_kernel
def _find_feasible(model: Model, packing: Packing, scoring: Scoring, pod_class: int, row: int) -> int:
    """Write the open nodes that admit a pod to `scoring.feasible`, and return their number."""
    nodes = len(packing.is_open)
    # In a large cluster, each pod starts its search at another node.
    node = row * _CANDIDATES % nodes if nodes > _CANDIDATES else 0
    count = 0
    visited = 0
    while visited < nodes and count < _CANDIDATES:
        if packing.is_open[node] and admits(model, packing, pod_class, node):
            scoring.feasible[count] = node
            count += 1
        visited += 1
        node = node + 1 if node + 1 < nodes else 0
    packing.totals[EFFORT] += visited + 2 * count
    return count


@inlined_kernel
def _best(model: Model, packing: Packing, scoring: Scoring, pod_class: int, count: int, draw: float) -> int:
    """Return the best of the first `count` feasible nodes. `draw`, from [0, 1), selects among equal ones."""
    if count == 1:
        return int(scoring.feasible[0])

    # PodTopologySpread weighs the replicas in a domain by log(number of domains + 2), for hostnames and for zones.
    scoring.seen_zones[:] = False
    zones = 0
    for index in range(count):
        zone = scoring.zone_of[scoring.feasible[index]]
        zones += not scoring.seen_zones[zone]
        scoring.seen_zones[zone] = True
    host_weight = math.log(count + 2)
    zone_weight = math.log(zones + 2)
    host_skew = scoring.max_skew[pod_class, BY_HOST]
    zone_skew = scoring.max_skew[pod_class, BY_ZONE]
    least = np.inf
    most = 0.0
    for index in range(count):
        node = scoring.feasible[index]
        raw = 0.0
        if host_skew:
            raw += scoring.on_node[node] * host_weight + host_skew - 1
        if zone_skew and scoring.has_zone[node]:
            raw += scoring.in_zone[scoring.zone_of[node]] * zone_weight + zone_skew - 1
        scoring.crowding[index] = int(raw + 0.5)
        least = min(least, scoring.crowding[index])
        most = max(most, scoring.crowding[index])

    # Normalize the spread score so that the least crowded node gets 100, and add the resource scores. The nodes that
    # tie for the best score so far overwrite the front of `feasible`.
    best_score = -np.inf
    ties = 0
    for index in range(count):
        node = scoring.feasible[index]
        spread = int(100 * (most + least - scoring.crowding[index]) / most) if most else 100
        score = scoring.weights[SPREAD] * spread
        score += _resource_score(model, packing, scoring, pod_class, node)
        if score > best_score:
            best_score = score
            ties = 0
        if score == best_score:
            scoring.feasible[ties] = node
            ties += 1
    return int(scoring.feasible[int(draw * ties)])


@inlined_kernel
def _resource_score(model: Model, packing: Packing, scoring: Scoring, pod_class: int, node: int) -> float:
    """Return the weighted sum of the balanced-allocation and the least- or most-allocated scores of a node."""
    weights = scoring.weights
    cpu = scoring.capacity[node, CPU]
    memory = scoring.capacity[node, MEMORY]
    cpu_before = cpu - packing.free[node, scoring.resources[CPU]]
    memory_before = memory - packing.free[node, scoring.resources[MEMORY]]
    cpu_used = cpu_before + model.request[pod_class, scoring.resources[CPU]]
    memory_used = memory_before + model.request[pod_class, scoring.resources[MEMORY]]
    balance = _balance(cpu_used / cpu, memory_used / memory)
    score = weights[BALANCE] * balance
    if weights[BALANCE_IMPROVEMENT]:
        score += weights[BALANCE_IMPROVEMENT] * (
            (50 + balance - _balance(cpu_before / cpu, memory_before / memory)) // 2
        )
    if weights[LEAST_ALLOCATED]:
        free = int(100 * (cpu - cpu_used) / cpu) + int(100 * (memory - memory_used) / memory)
        score += weights[LEAST_ALLOCATED] * (free // 2)
    if weights[MOST_ALLOCATED]:
        score += weights[MOST_ALLOCATED] * ((int(100 * cpu_used / cpu) + int(100 * memory_used / memory)) // 2)
    return float(score)


@inlined_kernel
def _balance(cpu_share: float, memory_share: float) -> int:
    return int((1 - abs(cpu_share - memory_share) / 2) * 100)
