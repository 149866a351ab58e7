"""Batch placement by a full scan: one compiled loop runs all filters and scores on every node, for each pod.

A pod costs O(N). The scan keeps no index, so it supports scores that are normalized across nodes, and inter-pod
constraints.

N nodes, R resources, C classes of pods that are equivalent for every plugin.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np

from k8slab.kernels._numba.jit import kernel
from k8slab.kernels.arrays import Floats, Ints, Mask
from k8slab.kernels.choice import draw01, select_lowest, select_random
from k8slab.kernels.scheduling.gpu_fit import Gpus, charge_gpus, gpus_fit
from k8slab.kernels.scheduling.inter_pod import (
    USED_PORTS,
    count_pod,
    filter_affinity,
    filter_ports,
    filter_spread,
    score_affinity,
    score_spread,
)
from k8slab.kernels.scheduling.node_plugins import FAILED, filter_scanned, report_binding, select_scanned
from k8slab.kernels.scheduling.scores import ScoreInputs, resource_fit, score_pairs

# Indices into Scoring.normalized.
TAINTS, PREFERENCES, SPREAD, POD_AFFINITY = 0, 1, 2, 3
NORMALIZED = 4
# Rows of PodClasses.key.
ALLOWED_ROW, BONUS_ROW, TAINTS_ROW, PREFERENCES_ROW, PORTS_KEY, SELECTOR_KEY = 0, 1, 2, 3, 4, 5
KEYS = 6
# Rows of PodClasses.amount.
REQUEST, HELD, SCORED, NONZERO = 0, 1, 2, 3


class PodClasses(NamedTuple):
    """The properties of each pod class.

    amount   : float64[4, R, C]  REQUEST must fit; HELD is added to the node's requested; SCORED is used by the
               NodeResourcesFit strategies; NONZERO is added to the node's NonZeroRequested
    adjusted : whether any pod or node counts amounts other than plain requests; if not, the four are equal
    checked  : bool[R]         the resources that the fit check covers
    key      : int64[KEYS, C]  the class's row in each of the StaticTables, then its port set and its selector class
    """

    amount: Floats
    adjusted: bool
    checked: Mask
    key: Ints


class StaticTables(NamedTuple):
    """The plugin results that depend only on static node attributes. Classes with equal results share a row.

    allowed     : bool[., N]     the result of the static filters
    bonus       : float64[., N]  the weighted scores that need no normalization
    taints      : float64[., N]  the number of untolerated PreferNoSchedule taints
    preferences : float64[., N]  the total weight of the matching preferred node affinity terms
    """

    allowed: Mask
    bonus: Floats
    taints: Floats
    preferences: Floats


class NodeUsage(NamedTuple):
    """The mutable state of the nodes.

    requested, nonzero : float64[R, N]  requested and NonZeroRequested
    ports  : bool[Q, N]  host ports in use
    counts : int64[A]    the topology counters, concatenated. Each has one slot that stays 0, then one slot per domain
    totals : int64[T]    the sum of each counter
    gpus   : GPU devices; None if they are not tracked
    """

    requested: Floats
    nonzero: Floats
    ports: Mask
    counts: Ints
    totals: Ints
    gpus: Gpus | None = None


@kernel
def add_normalized(raw, feasible, weight, total):
    """Add weight * trunc(100 * raw / max feasible raw) to `total`: kube-scheduler's default normalization.

    Pass a negative weight if lower is better. This omits a constant 100 * weight, which does not affect the ranking.
    """
    max_raw = 0.0
    for i in range(raw.shape[0]):
        max_raw = raw[i] if feasible[i] & (raw[i] > max_raw) else max_raw
    if max_raw > 0.0:
        for i in range(raw.shape[0]):
            total[i] += weight * np.trunc(100.0 * raw[i] / max_raw)


@kernel
def place_by_scan(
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
    chosen,
    plugins,
):
    """Place pods in order by scanning every node, and return the index of the next pod. Updates `usage`.

    pods        : (start, stop)  the pods to place
    departed    : int64[1]  the number of departures so far; updated in place
    pod_class   : int32[P]
    allocatable : float64[R, N]
    departures  : (count: int64[P], order: int64[.])  the pods order[: count[p]] depart before pod p arrives; both are
                  empty if no pod departs
    tie_break   : (random: bool, seed: uint64, pod_row: int64[P])
    stops       : bool[P]   return to the caller if this pod is unschedulable
    chosen      : int64[P]  output: node rows, -1 for unschedulable pods, FAILED if a plugin stopped the loop
    plugins     : the per-node plugins, with one column per pod; or None
    """
    resources, nodes = allocatable.shape
    random_ties, seed, pod_row = tie_break
    requested, nonzero, ports = usage.requested, usage.nonzero, usage.ports
    counts, totals, gpus = usage.counts, usage.totals, usage.gpus
    used, request = np.empty((resources, nodes)), np.empty((resources, nodes))
    inputs = ScoreInputs(used, request, used, request, used, request)
    if classes.adjusted:
        held_used, held = np.empty((resources, nodes)), np.empty((resources, nodes))
        inputs = ScoreInputs(used, request, held_used, held, np.empty((resources, nodes)), np.empty((resources, nodes)))
    feasible, part, total = np.empty(nodes, np.bool_), np.empty(nodes), np.empty(nodes)
    slots = 1
    for counter in range(inter_pod.counter.shape[0]):
        slots = max(slots, inter_pod.counter[counter, 2] + 1)
    seen = np.zeros(slots, np.bool_)
    for pod in range(pods[0], pods[1]):
        apply_departures(pod, departures, departed, pod_class, usage, classes, inter_pod, chosen)
        c = pod_class[pod]
        selector_class, port = classes.key[SELECTOR_KEY, c], classes.key[PORTS_KEY, c]
        allowed = static.allowed[classes.key[ALLOWED_ROW, c]]
        for i in range(nodes):
            feasible[i] = allowed[i] & gpus_fit(gpus, c, i)
        _fill_inputs(requested, classes.amount[REQUEST], c, inputs.used, inputs.request)
        resource_fit(inputs.used, allocatable, inputs.request, classes.checked, feasible)
        filter_ports(ports, inter_pod, port, feasible)
        filter_spread(counts, inter_pod, selector_class, feasible)
        filter_affinity(counts, totals, inter_pod, selector_class, feasible)
        if plugins is not None and not filter_scanned(plugins, pod, requested, gpus, feasible):
            chosen[pod] = FAILED
            return pod
        fits = False
        for i in range(nodes):
            fits |= feasible[i]
        if not fits and stops[pod]:
            return pod
        chosen[pod] = -1
        if not fits:
            continue
        if classes.adjusted:
            _fill_inputs(requested, classes.amount[HELD], c, inputs.held_used, inputs.held)
            _fill_inputs(nonzero, classes.amount[SCORED], c, inputs.scored_used, inputs.scored)
        score_pairs(inputs, allocatable, scoring, part, total)
        bonus, weights = static.bonus[classes.key[BONUS_ROW, c]], scoring.normalized
        for i in range(nodes):
            total[i] += bonus[i]
        add_normalized(static.taints[classes.key[TAINTS_ROW, c]], feasible, -weights[TAINTS], total)
        add_normalized(static.preferences[classes.key[PREFERENCES_ROW, c]], feasible, weights[PREFERENCES], total)
        score_spread(counts, inter_pod, selector_class, feasible, weights[SPREAD], part, seen, total)
        score_affinity(counts, totals, inter_pod, selector_class, feasible, weights[POD_AFFINITY], part, total)
        if plugins is not None:
            row = select_scanned(plugins, pod, total, feasible, draw01(seed, pod_row[pod]) if random_ties else -1.0)
        else:
            row = select_random(total, feasible, seed, pod_row[pod]) if random_ties else select_lowest(total, feasible)
        chosen[pod] = row
        if row == FAILED:
            return pod
        charge(usage, classes, inter_pod, c, row, 1)
        charge_gpus(gpus, pod, c, row, 1)
        if plugins is not None and not report_binding(plugins, gpus, row, pod, pod, np.int64(c)):
            chosen[pod] = FAILED
            return pod
    return pods[1]


@kernel
def apply_departures(pod, departures, departed, pod_class, usage, classes, inter_pod, chosen):
    """Remove the pods that depart before `pod` arrives. See `place_by_scan` for the arguments."""
    departed_before, departure_order = departures
    while departed_before.shape[0] and departed[0] < departed_before[pod]:
        departing = departure_order[departed[0]]
        departed[0] += 1
        if chosen[departing] >= 0:
            charge(usage, classes, inter_pod, pod_class[departing], chosen[departing], -1)
            charge_gpus(usage.gpus, departing, pod_class[departing], chosen[departing], -1)


@kernel
def charge(usage, classes, inter_pod, c, row, sign):
    """Add a pod of class `c` to a node (sign 1), or remove it (sign -1)."""
    requested, nonzero = usage.requested, usage.nonzero
    selector_class, port = classes.key[SELECTOR_KEY, c], classes.key[PORTS_KEY, c]
    for r in range(requested.shape[0]):
        requested[r, row] += sign * classes.amount[HELD, r, c]
        nonzero[r, row] += sign * classes.amount[NONZERO, r, c]
    for j in range(inter_pod.start[USED_PORTS, port], inter_pod.start[USED_PORTS, port + 1]):
        usage.ports[inter_pod.rows[j, 0], row] = sign > 0
    count_pod(usage.counts, usage.totals, inter_pod, selector_class, row, sign)


@kernel
def _fill_inputs(requested, request, c, used, pod_request):
    """Fill `used` and `pod_request`, float64[R, N], for a pod of class `c` on every node."""
    for r in range(used.shape[0]):
        amount = request[r, c]
        for i in range(used.shape[1]):
            used[r, i] = requested[r, i] + amount
            pod_request[r, i] = amount
