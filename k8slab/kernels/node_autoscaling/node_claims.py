"""Karpenter's scheduling simulation: place pods on existing nodes, upcoming nodes and new NodeClaims.

A NodeClaim keeps a mask of the launch options that can still hold all of its pods, and each pod narrows the mask at a
cost of O(G * R). Each pod class has a search start before which no schedulable node fits it, so first-fit searches
pass over each node at most once per class. Free capacity is changed in place and restored before a public kernel
returns.

A pod class `c` is a group of pods with equal requests and node constraints. A launch option `g` is an instance type in
a node pool. An upcoming node has been launched but is not ready yet. In consolidation, a candidate is a node that may
be removed, its pods are the "movers", and the "base" pods are the pods that need a node whichever candidate is removed.

The arrays are described in `node_claims_columns`. Amounts are exact int64. The two most frequent calls pass its bundles
as plain tuples, whose types Numba finds five times as fast. Their loops stay in other kernels, because a loop over a
named tuple that its own kernel has built is about 50% slower.
"""

from typing import Any

import numpy as np

from k8slab.kernels._numba.jit import inlined_kernel, kernel, no_refcount_kernel
from k8slab.kernels.arrays import Floats, Ints, Mask
from k8slab.kernels.node_autoscaling.disruption import Codes32
from k8slab.kernels.node_autoscaling.node_claims_columns import (
    CLAIM_LIMIT,
    DELETE,
    MOVING,
    MULTIPLE_CLAIMS,
    NEEDS_UPCOMING,
    NO_CAPACITY,
    PENDING,
    REPLACE,
    TOO_EXPENSIVE,
    UNSCHEDULABLE,
    UNTRIED,
    UPCOMING,
    ClaimNodes,
    ClaimPods,
    LaunchOptions,
)

# The target of a pod that the simulation did not reach.
NEVER_TRIED = -2
# The fields of `ClaimPods`, `ClaimNodes` or `LaunchOptions`.
Fields = tuple[Any, ...]


# -- existing and upcoming nodes -------------------------------------------------------


@inlined_kernel
def fits_node(c, node, pods, nodes):
    """Return whether a pod of class c fits. The node may be overcommitted on resources not requested."""
    if not nodes.is_open[node]:
        return False
    row = nodes.row[node]
    for r in range(pods.request.shape[1]):
        if pods.request[c, r] > max(nodes.free[row, r], 0):
            return False
    # The static filters are stored by row for an existing node, and by launch option for an upcoming node.
    return nodes.on_node[c, row] if node < nodes.ready else nodes.on_new[c, nodes.upcoming[node - nodes.ready]]


@inlined_kernel
def charge(c, node, pods, nodes, sign):
    """Take the requests of a pod of class c from a node's free capacity (sign 1), or return them (sign -1)."""
    for r in range(pods.request.shape[1]):
        nodes.free[nodes.row[node], r] -= sign * pods.request[c, r]


@no_refcount_kernel
def _list_next_fit(c: int, pods: ClaimPods, nodes: ClaimNodes, fitting: Ints) -> None:
    """Add one entry to the row of class c in `fitting`, unless that row is complete. No pod may be placed yet."""
    node = nodes.start[c]
    for k in range(fitting.shape[1]):
        if fitting[c, k] < 0:
            while node < nodes.row.shape[0] and not fits_node(c, node, pods, nodes):
                node += 1
            fitting[c, k] = node
            return
        if fitting[c, k] == nodes.row.shape[0]:
            return
        node = fitting[c, k] + 1


@no_refcount_kernel
def _first_fit(c: int, node: int, pods: ClaimPods, nodes: ClaimNodes, fitting: Ints) -> int:
    """Return the first node from `node` on that fits class c, or M. See `find_consolidatable` for `fitting`."""
    # A simulation only takes capacity away, so no node between two listed nodes can fit.
    for k in range(fitting.shape[1]):
        if fitting[c, k] >= node:
            node = int(fitting[c, k])
            if node == nodes.row.shape[0] or fits_node(c, node, pods, nodes):
                return node
    while node < nodes.row.shape[0] and not fits_node(c, node, pods, nodes):
        node += 1
    return node


@no_refcount_kernel
def _release(queue, length, pods, nodes, target):
    """Release the capacity that the placed pods took on existing and upcoming nodes."""
    for i in range(length):
        pod = queue[i]
        if 0 <= target[pod] < nodes.row.shape[0]:
            charge(pods.pod_class[pod], target[pod], pods, nodes, -1)


@no_refcount_kernel
def lower_starts(position: int, free: Ints, request: Ints, start: Ints) -> None:
    """Lower the search start of each class that fits the node at this position, whose free capacity is int64[R].

    request, start : as in `ClaimPods` and `ClaimNodes`
    """
    for c in range(request.shape[0]):
        fits = position < start[c]
        for r in range(request.shape[1]):
            fits = fits and (request[c, r] <= 0 or request[c, r] <= free[r])
        if fits:
            start[c] = position


@kernel
def advance_starts(pod_fields: Fields, node_fields: Fields) -> None:
    """Advance `nodes.start` to the first existing node that fits each pod's class, or to `nodes.ready`."""
    _advance_starts(ClaimPods(*pod_fields), ClaimNodes(*node_fields))


@kernel
def _advance_starts(pods: ClaimPods, nodes: ClaimNodes) -> None:
    visited = np.zeros(pods.request.shape[0], dtype=np.bool_)
    for i in range(pods.pod_class.shape[0]):
        c = pods.pod_class[i]
        while not visited[c] and nodes.start[c] < nodes.ready and not fits_node(c, nodes.start[c], pods, nodes):
            nodes.start[c] += 1
        visited[c] = True


# -- NodeClaims ------------------------------------------------------------------------


@no_refcount_kernel
def _count_values(kept: Mask, codes: Ints, most: int) -> int:
    """Return the number of distinct codes of the kept options, up to `most`. The code -1 does not count."""
    # Each round finds the smallest code above `last`, so the count needs no memory for a set.
    last = -1
    for count in range(most):
        following = last
        for g in range(kept.shape[0]):
            if kept[g] and codes[g] > last and (following == last or codes[g] < following):
                following = codes[g]
        if following == last:
            return count
        last = following
    return most


@no_refcount_kernel
def has_enough_options(kept: Mask, options: LaunchOptions) -> bool:
    """Return whether a claim may be left with these options of one pool: at least one, and its `minValues`."""
    first = 0
    while first < kept.shape[0] and not kept[first]:
        first += 1
    if first == kept.shape[0]:
        return False
    for v in range(options.label.shape[0]):
        needed = options.min_values[options.pool[first], v]
        if _count_values(kept, options.label[v], needed) < needed:
            return False
    return True


@inlined_kernel
def fits_option(c: int, g: int, used: Ints, pods: ClaimPods, options: LaunchOptions) -> bool:
    """Return whether option g fits a pod of class c in addition to `used`, int64[R]."""
    fits = options.on_option[c, g]
    for r in range(used.shape[0]):
        request = pods.request[c, r]
        fits = fits and (request <= 0 or used[r] + request <= options.available[g, r])
    return bool(fits)


@no_refcount_kernel
def find_pool_options(pool: int, options: LaunchOptions, remaining: Ints, found: Mask) -> None:
    """Set `found`, bool[G], to the options of a pool that are within its remaining limits, int64[K, R]."""
    for g in range(found.shape[0]):
        found[g] = options.pool[g] == pool
        for r in range(remaining.shape[1]):
            found[g] = found[g] and options.capacity[g, r] <= remaining[pool, r]


@no_refcount_kernel
def charge_limits(pool: int, kept: Mask, options: LaunchOptions, remaining: Ints) -> None:
    """Subtract the largest capacity among the options of a new claim from its pool's remaining limits."""
    for r in range(remaining.shape[1]):
        largest = 0
        for g in range(kept.shape[0]):
            if kept[g]:
                largest = max(largest, options.capacity[g, r])
        remaining[pool, r] -= largest


@no_refcount_kernel
def add_request(c: int, kept: Mask, pods: ClaimPods, claim_options: Mask, used: Ints) -> None:
    """Add a pod of class c to a claim with these options, bool[G], and requests, int64[R], leaving it with `kept`."""
    for g in range(kept.shape[0]):
        claim_options[g] = kept[g]
    for r in range(used.shape[0]):
        used[r] += pods.request[c, r]


@no_refcount_kernel
def _narrow(c: int, before: Mask, used: Ints, pods: ClaimPods, options: LaunchOptions, kept: Mask) -> bool:
    """Set `kept` to the options of a claim that also fit a pod of class c, and return whether they are enough."""
    for g in range(kept.shape[0]):
        kept[g] = before[g] and fits_option(c, g, used, pods, options)
    return bool(has_enough_options(kept, options))


@no_refcount_kernel
def _open_claim(c: int, pods: ClaimPods, options: LaunchOptions, remaining: Ints, kept: Mask, used: Ints) -> bool:
    """Fill a new claim's options and requests from the first pool that fits the pod. Return whether one does."""
    for r in range(used.shape[0]):
        used[r] = 0
    for pool in range(remaining.shape[0]):
        find_pool_options(pool, options, remaining, kept)
        if _narrow(c, kept, used, pods, options, kept):
            add_request(c, kept, pods, kept, used)
            charge_limits(pool, kept, options, remaining)
            return True
    return False


@no_refcount_kernel
def count_claim_pod(position: int, claims: int, count: Ints, order: Ints) -> None:
    """Count one more pod on the claim at a position of `order`, and keep the claims ordered by their counts."""
    claim = order[position]
    count[claim] += 1
    while position + 1 < claims and count[order[position + 1]] < count[claim]:
        order[position] = order[position + 1]
        position += 1
    order[position] = claim


@no_refcount_kernel
def count_new_claim(claim: int, count: Ints, order: Ints) -> None:
    """Count the first pod of a new claim, and insert the claim into `order`. No claim has fewer pods."""
    count[claim] = 1
    position = claim
    while position > 0 and count[order[position - 1]] > 1:
        order[position] = order[position - 1]
        position -= 1
    order[position] = claim


@no_refcount_kernel
def _add_to_claim(c, pods, options, remaining, claim_options, used, count, order, claims, max_claims):
    """Add the pod to the fitting claim with the fewest pods, or to a new claim, and return that claim.

    Returns -1 if no option fits, and `max_claims` if a new claim would exceed that number.

    order : int64[max_claims]  claims by pod count; ties are in the order in which they reached the count
    """
    kept = claim_options[claims]  # The row after the last claim is scratch, until a claim is opened in it.
    for position in range(claims):
        claim = order[position]
        if _narrow(c, claim_options[claim], used[claim], pods, options, kept):
            add_request(c, kept, pods, claim_options[claim], used[claim])
            count_claim_pod(position, claims, count, order)
            return claim
    if not _open_claim(c, pods, options, remaining, kept, used[claims]):
        return -1
    if claims == max_claims:
        return max_claims
    count_new_claim(claims, count, order)
    return claims


# -- scheduling simulation ---------------------------------------------------------------


@no_refcount_kernel
def _run(queue, length, strict, pods, nodes, options, start, remaining, max_claims, target, claim_arrays, fitting):
    """Schedule the first `length` pods of the queue as in `schedule`, without restoring free capacity."""
    claim_options, used, count, order = claim_arrays
    claims = 0
    for i in range(length):
        pod = queue[i]
        c = pods.pod_class[pod]
        target[pod] = -1
        node = _first_fit(c, start[c], pods, nodes, fitting)
        start[c] = node
        if node < nodes.row.shape[0]:
            if strict and pods.role[pod] == MOVING and node >= nodes.ready:
                return UPCOMING
            target[pod] = node
            charge(c, node, pods, nodes, 1)
            continue
        claim = _add_to_claim(c, pods, options, remaining, claim_options, used, count, order, claims, max_claims)
        if claim == max_claims:
            return CLAIM_LIMIT
        if claim >= 0:
            target[pod] = nodes.row.shape[0] + claim
            claims = max(claims, claim + 1)
        elif strict and pods.role[pod] != PENDING:
            return UNSCHEDULABLE
    return claims


@kernel
def schedule(queue, strict, pods, nodes, options, max_claims, target, claim_options, used, count):
    """Place each pod on the first node that fits, else on the emptiest claim that fits, else on a new claim.

    Returns the number of claims, or one of the failure codes UNSCHEDULABLE, CLAIM_LIMIT and UPCOMING.

    queue         : int64[n]  pods in scheduling order
    strict        : fail if a pod that must be placed has no acceptable node; otherwise skip that pod
    max_claims    : maximum number of claims
    target        : int64[P]                  -1 on entry; output: a node, M + claim, or -1
    claim_options : bool[max_claims + 1, G]   output: remaining options of each claim
    used          : int64[max_claims + 1, R]  output: total requests of each claim
    count         : int64[max_claims + 1]     output: pod count of each claim
    """
    order = np.zeros(max_claims + 1, dtype=np.int64)
    start = nodes.start.copy()
    remaining = options.remaining.copy()
    claim_arrays = claim_options, used, count, order
    fitting = np.empty((start.shape[0], 0), dtype=np.int64)
    claims = _run(
        queue, queue.shape[0], strict, pods, nodes, options, start, remaining, max_claims, target, claim_arrays, fitting
    )
    _release(queue, queue.shape[0], pods, nodes, target)
    return claims


@kernel
def released_limits(remaining: Ints, closed: Ints, rows: Ints, option_of: Codes32, pool: Ints, taken: Ints) -> Ints:
    """Return the remaining limits, int64[K, R], if the nodes at the positions `closed` of `rows` do not count.

    option_of, pool, taken : as in `node_claims_inputs.remaining_limits`
    """
    released = remaining.copy()
    for position in closed:
        option = option_of[rows[position]]
        if option >= 0:
            for r in range(released.shape[1]):
                released[pool[option], r] += taken[option, r]
    return released


@kernel
def schedule_without(
    closed: Ints,
    queue: Ints,
    strict: bool,
    pod_fields: Fields,
    node_fields: Fields,
    option_fields: Fields,
    max_claims: int,
    option_of: Codes32,
    taken: Ints,
) -> tuple[int, Ints, Mask]:
    """Call `schedule` without the nodes at the positions `closed`. Return its result, targets and options.

    The nodes do not count against their pools' limits either; see `released_limits`.
    """
    pods = ClaimPods(*pod_fields)
    nodes = ClaimNodes(*node_fields)
    on_option, available, capacity, pool, price, remaining, label, min_values = option_fields
    remaining = released_limits(remaining, closed, nodes.row, option_of, pool, taken)
    options = LaunchOptions(on_option, available, capacity, pool, price, remaining, label, min_values)
    was_open = nodes.is_open.copy()
    for node in closed:
        nodes.is_open[node] = False
    target = np.full(pods.role.shape[0], -1)
    claim_options = np.zeros((max_claims + 1, options.pool.shape[0]), dtype=np.bool_)
    used = np.zeros((max_claims + 1, pods.request.shape[1]), dtype=np.int64)
    count = np.zeros(max_claims + 1, dtype=np.int64)
    claims = schedule(queue, strict, pods, nodes, options, max_claims, target, claim_options, used, count)
    for node in closed:
        nodes.is_open[node] = was_open[node]
    return claims, target, claim_options


# -- single-node consolidation -------------------------------------------------------------


@no_refcount_kernel
def sort_pods(pod_ids, low, high, sort_key):
    """Sort pod_ids[low:high] by `sort_key`. The slices are short, so this is an insertion sort."""
    for i in range(low + 1, high):
        pod = pod_ids[i]
        slot = i
        while slot > low and sort_key[pod_ids[slot - 1]] > sort_key[pod]:
            pod_ids[slot] = pod_ids[slot - 1]
            slot -= 1
        pod_ids[slot] = pod


@no_refcount_kernel
def merge_pods(first, second, low, high, sort_key, out):
    """Merge the sorted lists `first` and second[low:high] into `out`, and return the merged length."""
    i = 0
    j = low
    length = 0
    while i < first.shape[0] or j < high:
        if j == high or (i < first.shape[0] and sort_key[first[i]] < sort_key[second[j]]):
            out[length] = first[i]
            i += 1
        else:
            out[length] = second[j]
            j += 1
        length += 1
    return length


@no_refcount_kernel
def _summarize_base(base, pods, nodes, target, fits_until, taken):
    """Summarize the placement of the base pods by `_run`, and release their capacity.

    fits_until : int64[C]  -1 on entry. Output: k if an upcoming node still fits the class after the first k base pods
                 are placed, but not after more of them. It stays -1 if no upcoming node fits the class at all
    taken      : bool[M]   output: nodes that received a base pod

    Returns the number of base pods that were tried, which is all of them unless the simulation failed.
    """
    tried = base.shape[0]
    while tried > 0 and target[base[tried - 1]] == NEVER_TRIED:
        tried -= 1
    for c in range(fits_until.shape[0]):
        for node in range(nodes.ready, nodes.row.shape[0]):
            if fits_until[c] < 0 and fits_node(c, node, pods, nodes):
                fits_until[c] = tried
    # Release the base pods, last first. Once pod i is released, the capacity is that after the first i base pods.
    for i in range(tried - 1, -1, -1):
        node = target[base[i]]
        if 0 <= node < nodes.row.shape[0]:
            taken[node] = True
            charge(pods.pod_class[base[i]], node, pods, nodes, -1)
            for c in range(fits_until.shape[0]):
                if node >= nodes.ready and fits_until[c] < 0 and fits_node(c, node, pods, nodes):
                    fits_until[c] = i
    return tried


@no_refcount_kernel
def _quick_outcome(movers, low, high, base, tried, failed, pods, nodes, start, fits_until, taken, target, fitting):
    """Return a candidate's outcome if it is known without placing `base` again, and UNTRIED otherwise.

    Moving pods take capacity only on existing nodes. If no base pod uses those nodes, the base placement is unchanged,
    and the moving pods see the capacity that it leaves on upcoming nodes. The result is never DELETE or REPLACE: this
    function only rules candidates out.

    movers, low, high : the candidate's pods are movers[low:high], in scheduling order
    failed            : the outcome of the base pods alone if their placement failed, and otherwise UNTRIED
    start             : a copy of `nodes.start`, which this function advances
    tried, fits_until, taken : the results of `_summarize_base`
    """
    outcome = failed
    placed = low
    for i in range(low, high):
        c = pods.pod_class[movers[i]]
        start[c] = min(_first_fit(c, start[c], pods, nodes, fitting), nodes.ready)
        if start[c] == nodes.ready:
            # No existing node fits this pod. Count the base pods that are scheduled before it, to learn whether an
            # upcoming node still fits it. If none does, the pod needs a claim, and only the full simulation can tell.
            before = 0
            while before < base.shape[0] and pods.sort_key[base[before]] < pods.sort_key[movers[i]]:
                before += 1
            # If the base placement failed, it failed at the last pod that was tried.
            if failed == UNTRIED or before < tried:
                outcome = NEEDS_UPCOMING if before <= fits_until[c] else UNTRIED
            break
        # The pod would compete with a base pod for this node.
        if taken[start[c]]:
            outcome = UNTRIED
            break
        target[movers[i]] = start[c]
        charge(c, start[c], pods, nodes, 1)
        placed += 1
    for i in range(low, placed):
        charge(pods.pod_class[movers[i]], target[movers[i]], pods, nodes, -1)
    return outcome


@inlined_kernel
def _failure_outcome(failure):
    return NO_CAPACITY if failure == UNSCHEDULABLE else MULTIPLE_CLAIMS if failure == CLAIM_LIMIT else NEEDS_UPCOMING


@no_refcount_kernel
def candidate_outcome(claims: int, claim_options: Mask, prices: Floats, price: float) -> int:
    """Return the outcome of a candidate with this price, from its simulation's result and options, bool[., G]."""
    if claims < 0:
        return int(_failure_outcome(claims))
    if claims == 0:
        return DELETE
    for g in range(prices.shape[0]):
        if claim_options[0, g] and prices[g] < price:
            return REPLACE
    return TOO_EXPENSIVE


@no_refcount_kernel
def _find_pools_near_limit(options, tight):
    """Mark in `tight`, bool[K], the pools whose limits may block one of two new nodes.

    Only in these pools can the removal of a node change the result. `tight` is False on entry.
    """
    for g in range(options.pool.shape[0]):
        for r in range(options.capacity.shape[1]):
            if options.remaining[options.pool[g], r] < 2 * options.capacity[g, r]:
                tight[options.pool[g]] = True


@no_refcount_kernel
def copy_rows(source, destination):
    """Copy by element: for a slice assignment numba also compiles the shape error message, which takes 5 s."""
    for i in range(source.shape[0]):
        for k in range(source.shape[1]):
            destination[i, k] = source[i, k]


@kernel
def find_consolidatable(
    begin,
    candidates,
    price,
    option,
    head,
    movers,
    base,
    pods,
    nodes,
    options,
    outcome,
    target,
    claim_options,
    fitting,
):
    """Find the first candidate from `begin` on whose pods fit on other nodes and at most one cheaper claim.

    Returns its index, or the number of candidates if there is none. See `schedule` for the other arguments.

    candidates    : int64[N]      existing nodes
    price         : float64[N]    price of each candidate
    option        : int64[N]      launch option of each candidate; its capacity is credited to the pool's limits
    head          : int64[N + 1]  movers[head[n] : head[n + 1]] are the pods of candidate n; sorted in place
    base          : int64[B]      pods that every simulation includes, in scheduling order
    outcome       : int8[N]       output from `begin` on: DELETE, REPLACE, or the reason for keeping the node
    target        : int64[P]      output for the pods of the returned candidate
    claim_options : bool[2, G]    output: options of its replacement, including those that are too expensive
    fitting       : int64[C, F]   the first nodes that fit each class before any pod is placed, followed by M if there
                                  are no more. -1 where unknown. The calls of one search share and extend these lists
    """
    queue = np.empty(base.shape[0] + movers.shape[0], dtype=np.int64)
    used = np.zeros((2, options.available.shape[1]), dtype=np.int64)
    count = np.zeros(2, dtype=np.int64)
    order = np.zeros(2, dtype=np.int64)
    claim_arrays = claim_options, used, count, order
    starts = nodes.start.copy()
    remaining = options.remaining.copy()
    fits_until = np.full(nodes.start.shape[0], -1)
    taken = np.zeros(nodes.row.shape[0], dtype=np.bool_)
    tight = np.zeros(remaining.shape[0], dtype=np.bool_)
    _find_pools_near_limit(options, tight)

    # Place the base pods alone, once. The summary of that placement rules out many candidates without a simulation.
    for i in range(base.shape[0]):
        target[base[i]] = NEVER_TRIED
        _list_next_fit(pods.pod_class[base[i]], pods, nodes, fitting)
    claims = _run(base, base.shape[0], True, pods, nodes, options, starts, remaining, 1, target, claim_arrays, fitting)
    failed = UNTRIED if claims >= 0 else _failure_outcome(claims)
    tried = _summarize_base(base, pods, nodes, target, fits_until, taken)
    for c in range(starts.shape[0]):
        starts[c] = nodes.start[c]

    for n in range(begin, candidates.shape[0]):
        node = candidates[n]
        low = head[n]
        high = head[n + 1]
        pool = options.pool[option[n]]
        sort_pods(movers, low, high, pods.sort_key)
        for i in range(low, high):
            _list_next_fit(pods.pod_class[movers[i]], pods, nodes, fitting)
        was_open = nodes.is_open[node]
        nodes.is_open[node] = False
        # The summary still holds without this node if no base pod uses the node and its pool's limits do not matter.
        if not taken[node] and not tight[pool]:
            outcome[n] = _quick_outcome(
                movers, low, high, base, tried, failed, pods, nodes, starts, fits_until, taken, target, fitting
            )
            for i in range(low, high):
                mover_class = pods.pod_class[movers[i]]
                starts[mover_class] = nodes.start[mover_class]
            if outcome[n] != UNTRIED:
                nodes.is_open[node] = was_open
                continue

        # Simulate the base pods together with the candidate's pods, strictly and with at most one claim. Then restore
        # the node, the free capacity and the search starts for the next candidate.
        length = merge_pods(base, movers, low, high, pods.sort_key, queue)
        for i in range(length):
            target[queue[i]] = -1
        copy_rows(options.remaining, remaining)
        for r in range(remaining.shape[1]):
            remaining[pool, r] += options.capacity[option[n], r]
        claims = _run(queue, length, True, pods, nodes, options, starts, remaining, 1, target, claim_arrays, fitting)
        nodes.is_open[node] = was_open
        _release(queue, length, pods, nodes, target)
        for i in range(length):
            queued_class = pods.pod_class[queue[i]]
            starts[queued_class] = nodes.start[queued_class]
        outcome[n] = candidate_outcome(claims, claim_options, options.price, price[n])
        if outcome[n] == DELETE or outcome[n] == REPLACE:
            return n
    return candidates.shape[0]
