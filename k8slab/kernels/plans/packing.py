"""Pods on open and closed nodes, with the rules that a move must respect.

Shapes: P pods in C classes, N nodes, R resources, K counters. A counter holds the number of some pods in each domain of
a layout. `operations.plans.model` reads the masks, counters and rules from a policy's plugins, and a plan is verified
with those plugins afterward, so a rule that is missing here makes a plan worse but never invalid.

An open node is part of the plan and may hold pods, and a closed node is not. A class is a group of pods with equal
requests and rules. A layout divides the nodes into topology domains, such as zones. There are L layouts, and M distinct
masks of the nodes that a class may use.
"""

from typing import Final, NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.kernels._numba.jit import inlined_kernel, no_refcount_kernel
from k8slab.kernels.arrays import Floats, Ints, Mask
from k8slab.kernels.choice import mix

# The kinds of rules. Each restricts a counter's count in the domain of the node that a pod is about to join:
#   AT_MOST  the count is at most the limit
#   SKEW     the count exceeds the lowest count of any domain by at most the limit
#   NEAR     the count is positive. A limit of 1 waives this rule while the counter is 0 in all domains
AT_MOST, SKEW, NEAR = range(3)
# The columns of `Model.gains`, and of `Model.rules`.
GAIN_COUNTER, GAIN_AMOUNT = range(2)
RULE_COUNTER, RULE_KIND, RULE_LIMIT = range(3)
# The entries of `Packing.totals`. EFFORT counts the nodes and pods that were looked at, and CLOCK the moves.
EFFORT, CLOCK = range(2)
# The feasible nodes among which `best_node` chooses.
_CANDIDATES: Final = 48


class Model(NamedTuple):
    """What does not change during a search. Pods are numbered from the largest down."""

    class_of: Ints  # [P]
    home: Ints  # [P]  the node on which the pod stays while that is open, or -1
    request: Ints  # [C, R]
    size: Floats  # [C]  the sum of request * scale
    scale: Floats  # [R]  makes resources comparable
    mask_of: Ints  # [C]  the row of `allowed`
    allowed: Mask  # [M, N]
    slot: npt.NDArray[np.int32]  # [L, N]  1 + the node's domain in each layout; 0 if it has none
    layout_of: Ints  # [K]
    counter_start: Ints  # [K + 1]  offsets into `Packing.counts`
    gain_start: Ints  # [C + 1]  offsets into `gains`
    gains: Ints  # [G, 2]  a counter, and what a pod adds to it
    rule_start: Ints  # [C + 1]  offsets into `rules`
    rules: Ints  # [U, 3]  a counter, a kind and a limit


class Packing(NamedTuple):
    """Where the pods are."""

    node_of: Ints  # [P]  -1 if the pod has no node
    is_open: Mask  # [N]
    free: Ints  # [N, R]
    counts: npt.NDArray[np.int32]  # by counter and slot; slot 0 holds the counter's total
    changed_at: Ints  # [K]  the CLOCK of the counter's last change
    head: Ints  # [N]  the node's first pod, or -1
    following: Ints  # [P]  the next pod in the linked list of the node's pods, or -1
    preceding: Ints  # [P]  the previous pod in that list, or -1
    totals: Ints  # indexed by EFFORT and CLOCK
    rng: npt.NDArray[np.uint64]  # [1]


@inlined_kernel
def uniform(packing: Packing) -> float:
    """Draw a number from [0, 1)."""
    # This is the SplitMix64 generator. The top 53 bits of its output fill a float64.
    packing.rng[0] += np.uint64(0x9E3779B97F4A7C15)
    return float(mix(packing.rng[0]) >> np.uint64(11)) / 2.0**53


@inlined_kernel
def next_node(node: int, count: int) -> int:
    """Return the next node of a cycle through `count` nodes. It skips, because neighbors are often of one kind."""
    # With 100 nodes the stride is 3, and the cycle is 0, 3, ..., 99, then 1, 4, ..., 97, and then 2, 5, ..., 98.
    stride = count // _CANDIDATES + 1
    return node + stride if node + stride < count else (node + 1) % stride


@no_refcount_kernel
def charge(model: Model, packing: Packing, pod: int, node: int, sign: int) -> None:
    """Add a pod to the resources and counters of a node (sign 1), or subtract it (sign -1)."""
    pod_class = model.class_of[pod]
    for resource in range(model.request.shape[1]):
        packing.free[node, resource] -= sign * model.request[pod_class, resource]
    for gain in range(model.gain_start[pod_class], model.gain_start[pod_class + 1]):
        counter = model.gains[gain, GAIN_COUNTER]
        slot = model.slot[model.layout_of[counter], node]
        if slot > 0:
            start = model.counter_start[counter]
            packing.counts[start] += sign * model.gains[gain, GAIN_AMOUNT]
            packing.counts[start + slot] += sign * model.gains[gain, GAIN_AMOUNT]


@no_refcount_kernel
def move(model: Model, packing: Packing, pod: int, node: int) -> None:
    """Put a pod on a node, or on none for -1, without any check."""
    old = packing.node_of[pod]
    if old >= 0:
        charge(model, packing, pod, old, -1)
        before = packing.preceding[pod]
        after = packing.following[pod]
        if before >= 0:
            packing.following[before] = after
        else:
            packing.head[old] = after
        if after >= 0:
            packing.preceding[after] = before
    packing.node_of[pod] = node
    if node >= 0:
        charge(model, packing, pod, node, 1)
        first = packing.head[node]
        packing.following[pod] = first
        packing.preceding[pod] = -1
        if first >= 0:
            packing.preceding[first] = pod
        packing.head[node] = pod
    packing.totals[CLOCK] += 1
    pod_class = model.class_of[pod]
    for gain in range(model.gain_start[pod_class], model.gain_start[pod_class + 1]):
        packing.changed_at[model.gains[gain, GAIN_COUNTER]] = packing.totals[CLOCK]


@no_refcount_kernel
def move_all(model: Model, packing: Packing, nodes: Ints) -> None:
    """Put every pod on its entry of `nodes`, int64[P]."""
    for pod in range(len(nodes)):
        if packing.node_of[pod] != nodes[pod]:
            move(model, packing, pod, nodes[pod])


@inlined_kernel
def has_room(model: Model, packing: Packing, pod_class: int, node: int) -> bool:
    """Return whether a pod fits a node, which may be overcommitted on resources that the pod does not request."""
    for resource in range(model.request.shape[1]):
        request = model.request[pod_class, resource]
        if request > 0 and request > packing.free[node, resource]:
            return False
    return True


@inlined_kernel
def obeys_rules(model: Model, packing: Packing, pod_class: int, node: int) -> bool:
    """Return whether the counters admit another pod of a class on a node."""
    for rule in range(model.rule_start[pod_class], model.rule_start[pod_class + 1]):
        counter = model.rules[rule, RULE_COUNTER]
        kind = model.rules[rule, RULE_KIND]
        limit = model.rules[rule, RULE_LIMIT]
        slot = model.slot[model.layout_of[counter], node]
        if slot == 0:
            continue
        start = model.counter_start[counter]
        count = packing.counts[start + slot]
        if kind == NEAR:
            # Slot 0 holds the counter's total over all domains.
            if count == 0 and not (limit == 1 and packing.counts[start] == 0):
                return False
        elif count > limit:
            if kind == AT_MOST:
                return False
            # The kind is SKEW. Compare the count with that of every domain.
            for other in range(start + 1, model.counter_start[counter + 1]):
                if count - packing.counts[other] > limit:
                    return False
    return True


@inlined_kernel
def admits(model: Model, packing: Packing, pod_class: int, node: int) -> bool:
    """Return whether a node, open or not, can take another pod of a class."""
    return (
        bool(model.allowed[model.mask_of[pod_class], node])
        and has_room(model, packing, pod_class, node)
        and obeys_rules(model, packing, pod_class, node)
    )


@no_refcount_kernel
def best_node(model: Model, packing: Packing, pod: int) -> int:
    """Return the open node whose free resources are most nearly proportional to a pod's request, or -1."""
    pod_class = model.class_of[pod]
    count = len(packing.is_open)
    node = int(uniform(packing) * count)
    best = -1
    best_score = -np.inf
    found = 0
    visited = 0
    while visited < count and found < _CANDIDATES:
        visited += 1
        node = next_node(node, count)
        if not (packing.is_open[node] and admits(model, packing, pod_class, node)):
            continue
        found += 1
        # The score is the cosine between the free resources and the request, apart from a factor that all nodes share.
        product = 0.0
        square = 1e-12
        for resource in range(len(model.scale)):
            free = max(packing.free[node, resource], 0) * model.scale[resource]
            product += free * model.request[pod_class, resource] * model.scale[resource]
            square += free * free
        score = product / np.sqrt(square)
        if score > best_score:
            best = node
            best_score = score
    packing.totals[EFFORT] += visited
    return best


@no_refcount_kernel
def select_victims(model: Model, packing: Packing, pod: int, node: int, members: Ints) -> int:
    """Return how many of the `members`, which are pods on `node`, must leave so that `pod` fits there.

    The result is -1 if the pod does not fit even without all members. Otherwise the node keeps the members in order, as
    far as they fit beside the pod, and the victims are written to the front of `members`. No pod moves.
    """
    packing.totals[EFFORT] += 2 + 6 * len(members)
    for other in members:
        charge(model, packing, other, node, -1)
    fits = admits(model, packing, model.class_of[pod], node)
    victims = len(members)
    if fits:
        charge(model, packing, pod, node, 1)
        victims = 0
        for other in members:
            if admits(model, packing, model.class_of[other], node):
                charge(model, packing, other, node, 1)
            else:
                members[victims] = other
                victims += 1
        charge(model, packing, pod, node, -1)
    for other in members[:victims]:
        charge(model, packing, other, node, 1)
    return victims if fits else -1


@no_refcount_kernel
def admitting_nodes(model: Model, packing: Packing, pod: int, out: Mask) -> None:
    """Write to `out`, bool[N], which open nodes admit a pod."""
    for node in range(len(out)):
        out[node] = packing.is_open[node] and admits(model, packing, model.class_of[pod], node)
    packing.totals[EFFORT] += len(out)


@no_refcount_kernel
def fewest_victims(model: Model, packing: Packing, request: Ints, out: Ints) -> None:
    """Write to `out`, int64[N], a lower bound on the pods that must leave their home for a request, int64[R].

    For each resource, it is the number of the largest requests that covers the deficit. It is P + 1 if none does.
    """
    for node in range(len(out)):
        out[node] = 0
        for resource in range(len(request)):
            if request[resource] > 0:
                deficit = request[resource] - packing.free[node, resource]
                out[node] = max(out[node], _pods_to_cover(model, packing, node, resource, deficit))
    packing.totals[EFFORT] += len(model.home)


@inlined_kernel
def _pods_to_cover(model: Model, packing: Packing, node: int, resource: int, deficit: int) -> int:
    """Return the fewest pods at home on a node whose requests add up to `deficit`, or P + 1 if all are too little."""
    count = 0
    # Each round finds the `largest` request below that of the previous round, and the number of its `copies`.
    below = 2**63 - 1
    while deficit > 0:
        largest = 0
        copies = 0
        pod = packing.head[node]
        while pod >= 0:
            amount = model.request[model.class_of[pod], resource]
            if model.home[pod] == node and largest <= amount < below:
                copies = copies + 1 if amount == largest else 1
                largest = amount
            pod = packing.following[pod]
        if largest == 0:
            return len(model.home) + 1
        count += min(copies, (deficit + largest - 1) // largest)
        deficit -= copies * largest
        below = largest
    return count
