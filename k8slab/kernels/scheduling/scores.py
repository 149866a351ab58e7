"""The resource score plugins.

The kernels work on any list of (node, pod) pairs, given as columns. The scan passes many nodes for one pod, and the
tree passes one node for all pod classes, so both run the same formula.

Common arguments, for R resources and M pairs:

used        : float64[R, M]  requested on the node, including the pod
allocatable : float64[R, M]
request     : float64[R, M]  the pod's request
weight      : float64[R]     integer values; 0 excludes a resource
scalar      : bool[R]        scored only for pods that request the resource, as in kube-scheduler
largest     : float64[R]     the largest allocatable amount on any node
score       : float64[M]     output, integer values

float64 is exact while 10,000 * amount < 2**53, and 10 times faster than int64 `//`, which has no SIMD instruction. The
caller divides each resource's amounts by their greatest common divisor, and uses an int64 path if they are still too
large.
"""

from typing import NamedTuple

import numpy as np

from k8slab.kernels._numba.jit import kernel, no_refcount_kernel
from k8slab.kernels.arrays import Floats, Ints, Mask

# Indices into `plugin_weight`. The strategies of NodeResourcesFit come first.
LEAST_ALLOCATED, MOST_ALLOCATED, REQUESTED_TO_CAPACITY, BALANCED_ALLOCATION = 0, 1, 2, 3
BEST_FIT, WORST_FIT, DOT_PRODUCT, BALANCE_IMPROVEMENT = 4, 5, 6, 7
STRATEGIES, PLUGINS = 3, 8
# The packing scores that never rise, and those that never fall, when a node has more of any resource free.
PREFERS_FULL, PREFERS_FREE = (BEST_FIT,), (WORST_FIT, DOT_PRODUCT)
# The scores for which `block_ranges` has an upper bound. Under any other score, no block of nodes is skipped.
BOUNDED = (LEAST_ALLOCATED, MOST_ALLOCATED, REQUESTED_TO_CAPACITY, *PREFERS_FULL, *PREFERS_FREE)
# The forms of a pod's amounts, which are the rows of `scan.PodClasses.amount`.
REQUEST, HELD, SCORED, NONZERO = 0, 1, 2, 3
FINE = 10_000.0  # the maximum best-fit, worst-fit or dot product score


class Scoring(NamedTuple):
    """The weights and parameters of the score plugins.

    plugin_weight   : float64[PLUGINS]     integer values; 0 disables a plugin
    resource_weight : float64[PLUGINS, R]
    balanced        : int64[B]    the resource rows that BalancedAllocation uses, in its order
    scalar          : bool[R]
    largest         : float64[R]
    shape_x         : float64[S]  utilization in percent, ascending
    shape_y         : float64[S]  the score at each point, 0..100
    normalized      : float64[NORMALIZED]  weights of the scores that the scan normalizes to 0..100
    """

    plugin_weight: Floats
    resource_weight: Floats
    balanced: Ints
    scalar: Mask
    largest: Floats
    shape_x: Floats
    shape_y: Floats
    normalized: Floats


class ScoreInputs(NamedTuple):
    """Node totals including the pod, and the pod's own amounts, in the three forms that plugins use.

    used, request       : float64[R, M]  for the packing scores
    held_used, held     : float64[R, M]  for BalancedAllocation
    scored_used, scored : float64[R, M]  for the NodeResourcesFit strategies, with defaults for missing requests

    The three pairs may be the same arrays.
    """

    used: Floats
    request: Floats
    held_used: Floats
    held: Floats
    scored_used: Floats
    scored: Floats


@no_refcount_kernel
def copy_plus(source: Floats, amount: float, target: Floats) -> None:
    """Fill `target` with the first values of `source` plus `amount`."""
    for i in range(target.shape[0]):
        target[i] = source[i] + amount


@kernel
def least_allocated(used, allocatable, request, weight, scalar, score):
    """Score the percentage that would remain free, from 0 (full) to 100 (idle).

    kube-scheduler's LeastAllocated: the floored weighted mean of floor(100 * (allocatable - used) / allocatable) over
    the resources that the node has. An overcommitted resource scores 0.
    """
    score[:] = 0.0
    weights = np.zeros(score.shape[0])
    for r in range(weight.shape[0]):
        if weight[r] > 0.0:
            # One float comparison encodes "not scalar, or requested". The boolean form takes a third longer.
            threshold, resource_weight = 0.0 if scalar[r] else -1.0, weight[r]
            for i in range(score.shape[0]):
                # Use conditional expressions: branches and max() both prevent vectorization.
                present = allocatable[r, i] > 0.0
                free = allocatable[r, i] - used[r, i]
                part = (100.0 * free if free > 0.0 else 0.0) / (allocatable[r, i] if present else 1.0)
                applied_weight = resource_weight if present & (request[r, i] > threshold) else 0.0
                score[i] += np.floor(part) * applied_weight
                weights[i] += applied_weight
    for i in range(score.shape[0]):
        score[i] = np.floor(score[i] / (weights[i] if weights[i] > 0.0 else 1.0))


@kernel
def most_allocated(used, allocatable, request, weight, scalar, score):
    """Score the percentage that would be requested, from 0 (idle) to 100 (full).

    kube-scheduler's MostAllocated: like LeastAllocated, with floor(100 * min(used, allocatable) / allocatable).
    """
    score[:] = 0.0
    weights = np.zeros(score.shape[0])
    for r in range(weight.shape[0]):
        if weight[r] > 0.0:
            threshold, resource_weight = 0.0 if scalar[r] else -1.0, weight[r]
            for i in range(score.shape[0]):
                present = allocatable[r, i] > 0.0
                capped = used[r, i] if used[r, i] < allocatable[r, i] else allocatable[r, i]
                applied_weight = resource_weight if present & (request[r, i] > threshold) else 0.0
                score[i] += np.floor(100.0 * capped / (allocatable[r, i] if present else 1.0)) * applied_weight
                weights[i] += applied_weight
    for i in range(score.shape[0]):
        score[i] = np.floor(score[i] / (weights[i] if weights[i] > 0.0 else 1.0))


@kernel
def requested_to_capacity(used, allocatable, request, weight, scalar, shape_x, shape_y, score):
    """Score 0..100 by a piecewise linear function of utilization.

    kube-scheduler's RequestedToCapacityRatio: x = floor(100 * used / allocatable), capped at 100. y interpolates
    (shape_x, shape_y), truncated toward zero. The score is the weighted mean over the resources with y > 0, rounded
    half up.
    """
    score[:] = 0.0
    weights = np.zeros(score.shape[0])
    x, y = np.empty(score.shape[0]), np.empty(score.shape[0])
    for r in range(weight.shape[0]):
        if weight[r] > 0.0:
            threshold, resource_weight = 0.0 if scalar[r] else -1.0, weight[r]
            for i in range(score.shape[0]):
                capped = used[r, i] if used[r, i] < allocatable[r, i] else allocatable[r, i]
                x[i] = np.floor(100.0 * capped / (allocatable[r, i] if allocatable[r, i] > 0.0 else 1.0))
                y[i] = shape_y[0]
            # Adding each segment's rise to all pairs vectorizes. Searching for each pair's segment does not.
            for s in range(shape_x.shape[0] - 1):
                start, run, rise = shape_x[s], shape_x[s + 1] - shape_x[s], shape_y[s + 1] - shape_y[s]
                for i in range(score.shape[0]):
                    covered = x[i] - start
                    covered = covered if covered > 0.0 else 0.0
                    y[i] += np.trunc(rise * (covered if covered < run else run) / run)
            for i in range(score.shape[0]):
                counts = (allocatable[r, i] > 0.0) & (request[r, i] > threshold) & (y[i] > 0.0)
                applied_weight = resource_weight if counts else 0.0
                score[i] += applied_weight * y[i]
                weights[i] += applied_weight
    for i in range(score.shape[0]):
        score[i] = np.floor(score[i] / (weights[i] if weights[i] > 0.0 else 1.0) + 0.5)


@kernel
def balanced_allocation(used, allocatable, request, rows, scalar, score):
    """Score 0..100 by how evenly the node's resources would be used.

    rows : int64[B]  the resources to include, in the order of floating-point summation

    kube-scheduler's NodeResourcesBalancedAllocation: trunc(100 * (1 - sd)) of the fractions min(1, used / allocatable).
    For two fractions, sd = |f0 - f1| / 2. A pod that requests none of these resources scores 0.
    """
    score[:] = 0.0
    count = np.zeros(score.shape[0])
    total = np.zeros(score.shape[0])
    request_sum = np.zeros(score.shape[0])
    for k in range(rows.shape[0]):
        r, threshold = rows[k], 0.0 if scalar[rows[k]] else -1.0
        for i in range(score.shape[0]):
            present = (allocatable[r, i] > 0.0) & (request[r, i] > threshold)
            fraction = used[r, i] / (allocatable[r, i] if present else 1.0)
            fraction = fraction if fraction < 1.0 else 1.0
            total[i] += fraction if present else 0.0
            count[i] += 1.0 if present else 0.0
            request_sum[i] += request[r, i]
            # The sign alternates, so after two fractions this is f1 - f0.
            score[i] = fraction - score[i] if present else score[i]
    spread = np.zeros(score.shape[0])
    if rows.shape[0] > 2:
        for k in range(rows.shape[0]):
            r, threshold = rows[k], 0.0 if scalar[rows[k]] else -1.0
            for i in range(score.shape[0]):
                present = (allocatable[r, i] > 0.0) & (request[r, i] > threshold)
                fraction = used[r, i] / (allocatable[r, i] if present else 1.0)
                fraction = fraction if fraction < 1.0 else 1.0
                difference = fraction - total[i] / (count[i] if count[i] > 0.0 else 1.0)
                spread[i] += difference * difference if present else 0.0
        for i in range(score.shape[0]):
            spread[i] = np.sqrt(spread[i] / (count[i] if count[i] > 0.0 else 1.0))
    for i in range(score.shape[0]):
        deviation = np.abs(score[i] / 2.0) if count[i] == 2.0 else spread[i]
        balance = np.trunc((1.0 - (deviation if count[i] > 1.0 else 0.0)) * 100.0)
        score[i] = balance if request_sum[i] > 0.0 else 0.0


@kernel
def balance_improvement(
    used: Floats, allocatable: Floats, request: Floats, rows: Ints, scalar: Mask, score: Floats
) -> None:
    """Score 50..100 by how much the pod improves `balanced_allocation`, which has the same arguments.

    NodeResourcesBalancedAllocation as of Kubernetes 1.36: 50 + floor((50 + with the pod - without the pod) / 2). A pod
    that requests none of these resources scores 0.
    """
    used_before, score_before = np.empty(used.shape), np.empty(score.shape[0])
    for r in range(used.shape[0]):
        for i in range(score.shape[0]):
            used_before[r, i] = used[r, i] - request[r, i]
    balanced_allocation(used_before, allocatable, request, rows, scalar, score_before)
    balanced_allocation(used, allocatable, request, rows, scalar, score)
    for i in range(score.shape[0]):
        # The balance is 0 only for a pod without requests.
        score[i] = 50.0 + np.trunc((50.0 + score[i] - score_before[i]) / 2.0) if score[i] > 0.0 else 0.0


@no_refcount_kernel
def worst_fit(used, allocatable, weight, largest, score):
    """Score the remaining capacity, from 0 (none) to 10,000 (an idle node of the largest size).

    The floored weighted mean of floor(10,000 * remaining / largest). A resource that the node lacks contributes 0.
    """
    score[:] = 0.0
    weights = 0.0
    for r in range(weight.shape[0]):
        if weight[r] > 0.0 and largest[r] > 0.0:
            weights += weight[r]
            for i in range(score.shape[0]):
                free = allocatable[r, i] - used[r, i]
                score[i] += weight[r] * np.floor(FINE * (free if free > 0.0 else 0.0) / largest[r])
    for i in range(score.shape[0]):
        score[i] = np.floor(score[i] / max(weights, 1.0))


@no_refcount_kernel
def best_fit(used, allocatable, weight, largest, score):
    """Score 10,000 minus the worst-fit score, so that a node left with no free capacity is best."""
    worst_fit(used, allocatable, weight, largest, score)
    for i in range(score.shape[0]):
        score[i] = FINE - score[i]


@kernel
def dot_product(used, allocatable, weight, request, largest, score):
    """Score 0..10,000 by how well the free capacity aligns with the pod's request.

    The Tetris alignment score (Grandl et al., SIGCOMM 2014, section 3.2): the dot product of free and requested
    amounts, relative to the largest node. It is divided by the sum of the pod's relative requests, so that scores of
    different pods are comparable. The result is the floored mean of floor(10,000 * free / largest), weighted by
    weight * ceil(10,000 * request / largest).
    """
    score[:] = 0.0
    weights = np.zeros(score.shape[0])
    for r in range(weight.shape[0]):
        if weight[r] > 0.0 and largest[r] > 0.0:
            for i in range(score.shape[0]):
                free = allocatable[r, i] - (used[r, i] - request[r, i])
                demand = weight[r] * np.ceil(FINE * request[r, i] / largest[r])
                score[i] += demand * np.floor(FINE * (free if free > 0.0 else 0.0) / largest[r])
                weights[i] += demand
    for i in range(score.shape[0]):
        score[i] = np.floor(score[i] / (weights[i] if weights[i] > 0.0 else 1.0))


@no_refcount_kernel
def score_strategy(p: int, used: Floats, allocatable: Floats, request: Floats, scoring: Scoring, score: Floats) -> None:
    """Run the NodeResourcesFit strategy with the index `p`."""
    weight, scalar = scoring.resource_weight[p], scoring.scalar
    if p == LEAST_ALLOCATED:
        least_allocated(used, allocatable, request, weight, scalar, score)
    elif p == MOST_ALLOCATED:
        most_allocated(used, allocatable, request, weight, scalar, score)
    elif p == REQUESTED_TO_CAPACITY:
        requested_to_capacity(used, allocatable, request, weight, scalar, scoring.shape_x, scoring.shape_y, score)
    else:
        raise NotImplementedError("score_strategy has no branch for this index")


@no_refcount_kernel
def score_packing(p: int, used: Floats, allocatable: Floats, request: Floats, scoring: Scoring, score: Floats) -> None:
    """Run the packing score with the index `p`."""
    if p == BEST_FIT:
        best_fit(used, allocatable, scoring.resource_weight[p], scoring.largest, score)
    elif p == WORST_FIT:
        worst_fit(used, allocatable, scoring.resource_weight[p], scoring.largest, score)
    elif p == DOT_PRODUCT:
        dot_product(used, allocatable, scoring.resource_weight[p], request, scoring.largest, score)
    else:
        raise NotImplementedError("score_packing has no branch for this index")


@no_refcount_kernel
def score_pairs(inputs, allocatable, scoring, part, total):
    """Fill `total`, float64[M], with the weighted sum of the enabled scores.

    inputs : ScoreInputs
    part   : float64[M]  scratch
    """
    total[:] = 0.0
    for p in range(scoring.plugin_weight.shape[0]):
        plugin_weight = scoring.plugin_weight[p]
        if plugin_weight == 0.0:
            continue
        if p < STRATEGIES:
            score_strategy(p, inputs.scored_used, allocatable, inputs.scored, scoring, part)
        elif p == BALANCED_ALLOCATION:
            balanced_allocation(inputs.held_used, allocatable, inputs.held, scoring.balanced, scoring.scalar, part)
        elif p == BALANCE_IMPROVEMENT:
            balance_improvement(inputs.held_used, allocatable, inputs.held, scoring.balanced, scoring.scalar, part)
        else:
            score_packing(p, inputs.used, allocatable, inputs.request, scoring, part)
        for i in range(total.shape[0]):
            total[i] += plugin_weight * part[i]
