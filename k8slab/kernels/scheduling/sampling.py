"""Batch placement with kube-scheduler's node sampling (percentageOfNodesToScore).

The search for a pod stops once it has found enough feasible nodes, and only those S nodes are scored. The cost per pod
is proportional to the number of nodes visited. Everything else is as in `scan`.
"""

from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.kernels._numba.jit import kernel, no_refcount_kernel
from k8slab.kernels.arrays import Floats, Ints, Mask
from k8slab.kernels.choice import draw01
from k8slab.kernels.scheduling.gpu_fit import charge_gpus, gpus_fit
from k8slab.kernels.scheduling.inter_pod import (
    AFFINITY,
    ANTI_AFFINITY,
    CONFLICTING_PORTS,
    HARD_SPREAD,
    PREFERRED,
    SOFT_SPREAD,
    InterPodTables,
    score_affinity,
    score_spread,
)
from k8slab.kernels.scheduling.scan import (
    ALLOWED_ROW,
    BONUS_ROW,
    POD_AFFINITY,
    PORTS_KEY,
    PREFERENCES,
    PREFERENCES_ROW,
    SELECTOR_KEY,
    SPREAD,
    TAINTS,
    TAINTS_ROW,
    add_normalized,
    apply_departures,
    charge,
)
from k8slab.kernels.scheduling.scores import HELD, REQUEST, SCORED, ScoreInputs, score_pairs

_MIN, _MAX = -(2**62), 2**62


class Sample(NamedTuple):
    """The state of node sampling.

    order  : int64[M]  node rows in search order
    target : the number of feasible nodes to find, W
    next   : int64[1]  the position in `order` at which the next search starts, modulo M
    starts : int64[P]  output: the start position of each pod's search
    """

    order: Ints
    target: int
    next: Ints
    starts: Ints


class _SampleScratch(NamedTuple):
    """Scratch buffers for the sampled nodes.

    rows     : int64[W + 1]  the feasible nodes, plus one slot for the node being tested
    request  : float64[R]    the pod's request; 0 for resources that are not checked
    bounds   : int64[2, .]   the minimum and maximum allowed count for each row of the inter-pod tables
    amounts  : float64[7, R * W]
    layout   : int32[L * W]
    part, raw, total : float64[W]
    feasible : bool[W]       all True
    seen     : bool[.]       all False
    """

    rows: Ints
    request: Floats
    bounds: Ints
    amounts: Floats
    layout: npt.NDArray[np.int32]
    part: Floats
    raw: Floats
    total: Floats
    feasible: Mask
    seen: Mask


@kernel
def place_by_sample(
    pods,
    departed,
    pod_class,
    allocatable,
    usage,
    classes,
    static,
    inter_pod,
    scoring,
    departures,
    tie_break,
    stops,
    sample,
    chosen,
):
    """Place pods in order, each on the best of its sampled nodes, and return the index of the next pod.

    Updates `sample.next` and `sample.starts`. See `scan.place_by_scan` for the other arguments.
    """
    random_ties, seed, pod_row = tie_break
    scratch = _allocate_scratch(allocatable, inter_pod, sample)
    for pod in range(pods[0], pods[1]):
        apply_departures(pod, departures, departed, pod_class, usage, classes, inter_pod, chosen)
        c = pod_class[pod]
        sample.starts[pod] = sample.next[0]
        _compute_bounds(classes.key[SELECTOR_KEY, c], usage, inter_pod, scratch.bounds)
        found = _search(c, allocatable, usage, classes, static, inter_pod, sample, scratch)
        if found == 0 and stops[pod]:
            return pod
        chosen[pod] = -1
        if found == 0:
            continue
        node_rows, total = scratch.rows[:found], scratch.total[:found]
        _score(c, node_rows, total, allocatable, usage, classes, static, inter_pod, scoring, scratch)
        row = (
            _select_random(node_rows, total, draw01(seed, pod_row[pod]))
            if random_ties
            else _select_lowest(node_rows, total)
        )
        chosen[pod] = row
        charge(usage, classes, inter_pod, c, row, 1)
        charge_gpus(usage.gpus, pod, c, row, 1)
    return pods[1]


@kernel
def _allocate_scratch(allocatable, inter_pod, sample):
    capacity = min(sample.target, sample.order.shape[0])
    slots = 1
    for counter in range(inter_pod.counter.shape[0]):
        slots = max(slots, inter_pod.counter[counter, 2] + 1)
    return _SampleScratch(
        np.empty(capacity + 1, np.int64),
        np.empty(allocatable.shape[0]),
        np.empty((2, inter_pod.rows.shape[0]), np.int64),
        np.empty((7, allocatable.shape[0] * capacity)),
        np.empty(inter_pod.layout.shape[0] * capacity, np.int32),
        np.empty(capacity),
        np.empty(capacity),
        np.empty(capacity),
        np.ones(capacity, np.bool_),
        np.zeros(slots, np.bool_),
    )


# -- Filters ---------------------------------------------------------------------------------


@no_refcount_kernel
def _compute_bounds(selector_class, usage, inter_pod, bounds):
    """Compute the allowed range of each count that the inter-pod filters of a selector class read."""
    start, rows = inter_pod.start, inter_pod.rows
    min_required = np.int64(0)  # The first pod of a self-affine group may use any node that has the topology key.
    for j in range(start[AFFINITY, selector_class], start[AFFINITY, selector_class + 1]):
        min_required |= (rows[j, 2] == 0) | (usage.totals[rows[j, 0]] > 0)
    for j in range(start[AFFINITY, selector_class], start[AFFINITY, selector_class + 1]):
        bounds[0, j], bounds[1, j] = min_required, _MAX
    for j in range(start[ANTI_AFFINITY, selector_class], start[ANTI_AFFINITY, selector_class + 1]):
        bounds[0, j], bounds[1, j] = _MIN, 0
    for j in range(start[HARD_SPREAD, selector_class], start[HARD_SPREAD, selector_class + 1]):
        first, size = inter_pod.counter[rows[j, 0], 1], inter_pod.counter[rows[j, 0], 2]
        min_count = np.int64(2**31 - 1)
        for slot in range(first + 1, first + 1 + size):
            count = usage.counts[slot]
            min_count = count if inter_pod.seen[slot] & (count < min_count) else min_count
        bounds[0, j], bounds[1, j] = _MIN, rows[j, 2] + (min_count if rows[j, 4] >= rows[j, 3] else 0)


@no_refcount_kernel
def _search(c, allocatable, usage, classes, static, inter_pod, sample, scratch):
    """Fill `scratch.rows` with feasible nodes for a class, up to the target, and return their number.

    As in kube-scheduler, the next search starts at the first feasible node beyond the target.
    """
    order, rows, request, requested = sample.order, scratch.rows, scratch.request, usage.requested
    nodes, target, visited, found = order.shape[0], rows.shape[0] - 1, 0, 0
    position = sample.next[0] % nodes
    selector_class, port = classes.key[SELECTOR_KEY, c], classes.key[PORTS_KEY, c]
    constrained = _has_inter_pod_filters(selector_class, port, inter_pod)
    allowed = static.allowed[classes.key[ALLOWED_ROW, c]]
    for r in range(request.shape[0]):
        request[r] = classes.amount[REQUEST, r, c] if classes.checked[r] else 0.0
    while visited < nodes:
        node = order[position]
        # Inlined by hand: passing all the tables to a function would cost more than the check.
        feasible = allowed[node] & gpus_fit(usage.gpus, c, node)
        for r in range(request.shape[0]):
            feasible &= (request[r] <= 0.0) | (requested[r, node] + request[r] <= allocatable[r, node])
        if feasible and constrained:
            feasible = _passes_inter_pod(node, selector_class, port, usage, inter_pod, scratch.bounds)
        if feasible and found == target:
            break
        rows[found] = node
        found += feasible
        position = position + 1 if position + 1 < nodes else 0
        visited += 1
    sample.next[0] = position
    return found


@no_refcount_kernel
def _has_inter_pod_filters(selector_class, port, inter_pod):
    """Return whether a pod has host ports or required inter-pod constraints."""
    start = inter_pod.start
    constrained = start[CONFLICTING_PORTS, port] < start[CONFLICTING_PORTS, port + 1]
    for table in (HARD_SPREAD, AFFINITY, ANTI_AFFINITY):
        constrained |= start[table, selector_class] < start[table, selector_class + 1]
    return constrained


@no_refcount_kernel
def _passes_inter_pod(node, selector_class, port, usage, inter_pod, bounds):
    """Return whether a node passes the host port, hard spread, affinity and anti-affinity filters."""
    rows = inter_pod.rows
    for j in range(inter_pod.start[CONFLICTING_PORTS, port], inter_pod.start[CONFLICTING_PORTS, port + 1]):
        if usage.ports[rows[j, 0], node]:
            return False
    for table in (HARD_SPREAD, AFFINITY, ANTI_AFFINITY):
        for j in range(inter_pod.start[table, selector_class], inter_pod.start[table, selector_class + 1]):
            domain = inter_pod.layout[rows[j, 1], node]
            count = usage.counts[inter_pod.counter[rows[j, 0], 1] + domain]
            if count < bounds[0, j] or count > bounds[1, j] or (domain == 0 and table != ANTI_AFFINITY):
                return False
    return True


# -- scores ----------------------------------------------------------------------------------


@kernel
def _score(c, node_rows, total, allocatable, usage, classes, static, inter_pod, scoring, scratch):
    """Score the sampled `node_rows`, int64[S], as the scan would if they were the only feasible nodes."""
    resources, found = allocatable.shape[0], node_rows.shape[0]
    size, shape = resources * found, (resources, found)
    amounts, part, feasible = scratch.amounts, scratch.part[:found], scratch.feasible[:found]
    used, request = amounts[0, :size].reshape(shape), amounts[1, :size].reshape(shape)
    inputs = ScoreInputs(used, request, used, request, used, request)
    _fill_inputs(usage.requested, classes.amount[REQUEST], c, node_rows, used, request)
    if classes.adjusted:
        held_used, held = amounts[2, :size].reshape(shape), amounts[3, :size].reshape(shape)
        nonzero, scored = amounts[4, :size].reshape(shape), amounts[5, :size].reshape(shape)
        inputs = ScoreInputs(used, request, held_used, held, nonzero, scored)
        _fill_inputs(usage.requested, classes.amount[HELD], c, node_rows, held_used, held)
        _fill_inputs(usage.nonzero, classes.amount[SCORED], c, node_rows, nonzero, scored)
    capacity = amounts[6, :size].reshape(shape)
    for r in range(resources):
        _gather(allocatable[r], node_rows, capacity[r])
    score_pairs(inputs, capacity, scoring, part, total)
    _gather(static.bonus[classes.key[BONUS_ROW, c]], node_rows, part)
    for i in range(found):
        total[i] += part[i]
    weights = scoring.normalized
    if weights[TAINTS] > 0.0:
        _gather(static.taints[classes.key[TAINTS_ROW, c]], node_rows, part)
        add_normalized(part, feasible, -weights[TAINTS], total)
    if weights[PREFERENCES] > 0.0:
        _gather(static.preferences[classes.key[PREFERENCES_ROW, c]], node_rows, part)
        add_normalized(part, feasible, weights[PREFERENCES], total)
    selector_class, start = classes.key[SELECTOR_KEY, c], inter_pod.start
    if (
        start[SOFT_SPREAD, selector_class] < start[SOFT_SPREAD, selector_class + 1]
        or start[PREFERRED, selector_class] < start[PREFERRED, selector_class + 1]
    ):
        sampled = _restrict_tables(selector_class, node_rows, inter_pod, scratch.layout)
        score_spread(
            usage.counts, sampled, selector_class, feasible, weights[SPREAD], scratch.raw[:found], scratch.seen, total
        )
        score_affinity(
            usage.counts,
            usage.totals,
            sampled,
            selector_class,
            feasible,
            weights[POD_AFFINITY],
            scratch.raw[:found],
            total,
        )


@kernel
def _fill_inputs(requested, request, c, node_rows, used, pod_request):
    """Fill `used` and `pod_request`, float64[R, S], for a pod of class `c` on the sampled nodes."""
    for r in range(used.shape[0]):
        amount = request[r, c]
        for i in range(used.shape[1]):
            used[r, i] = requested[r, node_rows[i]] + amount
            pod_request[r, i] = amount


@kernel
def _gather(source, node_rows, target):
    for i in range(target.shape[0]):
        target[i] = source[node_rows[i]]


@kernel
def _restrict_tables(selector_class, node_rows, inter_pod, scratch):
    """Return the inter-pod tables with the layouts that scores read restricted to the sampled nodes."""
    layouts, found, rows = inter_pod.layout.shape[0], node_rows.shape[0], inter_pod.rows
    layout = scratch[: layouts * found].reshape((layouts, found))
    for j in range(inter_pod.start[SOFT_SPREAD, selector_class], inter_pod.start[SOFT_SPREAD, selector_class + 1]):
        _gather(inter_pod.layout[rows[j, 1]], node_rows, layout[rows[j, 1]])
        _gather(inter_pod.layout[rows[j, 4]], node_rows, layout[rows[j, 4]])
        if rows[j, 2] >= 0:
            _gather(inter_pod.layout[rows[j, 2]], node_rows, layout[rows[j, 2]])
    for j in range(inter_pod.start[PREFERRED, selector_class], inter_pod.start[PREFERRED, selector_class + 1]):
        _gather(inter_pod.layout[rows[j, 1]], node_rows, layout[rows[j, 1]])
    return InterPodTables(layout, inter_pod.counter, inter_pod.seen, inter_pod.logs, inter_pod.start, rows)


# -- Node selection --------------------------------------------------------------------------


@kernel
def _select_lowest(node_rows, total):
    """Return the lowest row with the highest score. node_rows : int64[S], in any order"""
    best = total.max()
    row = np.int64(_MAX)
    for i in range(node_rows.shape[0]):
        row = node_rows[i] if total[i] == best and node_rows[i] < row else row
    return row


@kernel
def _select_random(node_rows, total, draw):
    """Return the node that `draw` in [0, 1) picks among those with the highest score, in row order."""
    best = total.max()
    ties, low, high = 0, np.int64(_MAX), np.int64(0)
    for i in range(node_rows.shape[0]):
        if total[i] == best:
            ties += 1
            low, high = min(low, node_rows[i]), max(high, node_rows[i])
    rank = int(draw * ties) + 1
    # Binary search for the tied row with this rank, which is faster than sorting.
    while low < high:
        middle = (low + high) // 2
        upto = 0
        for i in range(node_rows.shape[0]):
            upto += (total[i] == best) & (node_rows[i] <= middle)
        if upto >= rank:
            high = middle
        else:
            low = middle + 1
    return low
