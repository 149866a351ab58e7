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
from k8slab.kernels.choice import select_lowest, select_random
from k8slab.kernels.scheduling.gpu_fit import Gpus, charge_gpus, gpus_fit
from k8slab.kernels.scheduling.inter_pod import (
    TAKEN,
    count_pod,
    refuse_company,
    refuse_ports,
    refuse_skew,
    score_company,
    score_spread,
)
from k8slab.kernels.scheduling.scores import Asked, resource_fit, score_pairs

# Indices into Scoring.normalized.
TAINTS, PREFERENCES, SPREAD, NEIGHBOURS = 0, 1, 2, 3
NORMALIZED = 4
# Rows of PodClasses.key.
ALLOWED_ROW, BONUS_ROW, TAINTS_ROW, PREFERENCES_ROW, PORTS_KEY, KIN_KEY = 0, 1, 2, 3, 4, 5
KEYS = 6
# Rows of PodClasses.amount.
REQUEST, HELD, SCORED, NONZERO = 0, 1, 2, 3


class Classes(NamedTuple):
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


class Sites(NamedTuple):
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


class Load(NamedTuple):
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
    amounts: Ints
    totals: Ints
    gpus: Gpus | None = None


@kernel
def score_share(raw, feasible, weight, total):
    """Add weight * trunc(100 * raw / max feasible raw) to `total`: kube-scheduler's default normalization.

    Pass a negative weight if lower is better. This omits a constant 100 * weight, which does not affect the ranking.
    """
    most = 0.0
    for i in range(raw.shape[0]):
        most = raw[i] if feasible[i] & (raw[i] > most) else most
    if most > 0.0:
        for i in range(raw.shape[0]):
            total[i] += weight * np.trunc(100.0 * raw[i] / most)


@kernel
def place_by_scan(
    pods, left, pod_class, allocatable, load, classes, sites, relations, scoring, leaving, draws, stops, chosen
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
    chosen      : int64[P]  output: node rows, -1 for unschedulable pods
    """
    resources, nodes = allocatable.shape
    is_random, seed, pod_row = draws
    requested, nonzero, ports = load.requested, load.nonzero, load.ports
    amounts, totals, gpus = load.amounts, load.totals, load.gpus
    used, request = np.empty((resources, nodes)), np.empty((resources, nodes))
    asked = Asked(used, request, used, request, used, request)
    if classes.adjusted:
        held_used, held = np.empty((resources, nodes)), np.empty((resources, nodes))
        asked = Asked(used, request, held_used, held, np.empty((resources, nodes)), np.empty((resources, nodes)))
    feasible, part, total = np.empty(nodes, np.bool_), np.empty(nodes), np.empty(nodes)
    slots = 1
    for counter in range(relations.counter.shape[0]):
        slots = max(slots, relations.counter[counter, 2] + 1)
    marks = np.zeros(slots, np.bool_)
    for pod in range(pods[0], pods[1]):
        see_off(pod, leaving, left, pod_class, load, classes, relations, chosen)
        c = pod_class[pod]
        kin, port = classes.key[KIN_KEY, c], classes.key[PORTS_KEY, c]
        allowed = sites.allowed[classes.key[ALLOWED_ROW, c]]
        for i in range(nodes):
            feasible[i] = allowed[i] & gpus_fit(gpus, c, i)
        _ask(requested, classes.amount[REQUEST], c, asked.used, asked.request)
        resource_fit(asked.used, allocatable, asked.request, classes.checked, feasible)
        refuse_ports(ports, relations, port, feasible)
        refuse_skew(amounts, relations, kin, feasible)
        refuse_company(amounts, totals, relations, kin, feasible)
        fits = False
        for i in range(nodes):
            fits |= feasible[i]
        if not fits and stops[pod]:
            return pod
        chosen[pod] = -1
        if not fits:
            continue
        if classes.adjusted:
            _ask(requested, classes.amount[HELD], c, asked.held_used, asked.held)
            _ask(nonzero, classes.amount[SCORED], c, asked.nonzero, asked.scored)
        score_pairs(asked, allocatable, scoring, part, total)
        bonus, weights = sites.bonus[classes.key[BONUS_ROW, c]], scoring.normalized
        for i in range(nodes):
            total[i] += bonus[i]
        score_share(sites.taints[classes.key[TAINTS_ROW, c]], feasible, -weights[TAINTS], total)
        score_share(sites.preferences[classes.key[PREFERENCES_ROW, c]], feasible, weights[PREFERENCES], total)
        score_spread(amounts, relations, kin, feasible, weights[SPREAD], part, marks, total)
        score_company(amounts, totals, relations, kin, feasible, weights[NEIGHBOURS], part, total)
        row = select_random(total, feasible, seed, pod_row[pod]) if is_random else select_lowest(total, feasible)
        chosen[pod] = row
        charge(load, classes, relations, c, row, 1)
        charge_gpus(gpus, pod, c, row, 1)
    return pods[1]


@kernel
def see_off(pod, leaving, left, pod_class, load, classes, relations, chosen):
    """Remove the pods that depart before `pod` arrives. See `place_by_scan` for the arguments."""
    leaves_from, leavers = leaving
    while leaves_from.shape[0] and left[0] < leaves_from[pod]:
        gone = leavers[left[0]]
        left[0] += 1
        if chosen[gone] >= 0:
            charge(load, classes, relations, pod_class[gone], chosen[gone], -1)
            charge_gpus(load.gpus, gone, pod_class[gone], chosen[gone], -1)


@kernel
def charge(load, classes, relations, c, row, sign):
    """Add a pod of class `c` to a node (sign 1), or remove it (sign -1)."""
    requested, nonzero = load.requested, load.nonzero
    kin, port = classes.key[KIN_KEY, c], classes.key[PORTS_KEY, c]
    for r in range(requested.shape[0]):
        requested[r, row] += sign * classes.amount[HELD, r, c]
        nonzero[r, row] += sign * classes.amount[NONZERO, r, c]
    for j in range(relations.start[TAKEN, port], relations.start[TAKEN, port + 1]):
        load.ports[relations.rows[j, 0], row] = sign > 0
    count_pod(load.amounts, load.totals, relations, kin, row, sign)


@kernel
def _ask(requested, request, c, used, asked):
    """Fill `used` and `pod_request`, float64[R, N], for a pod of class `c` on every node."""
    for r in range(used.shape[0]):
        amount = request[r, c]
        for i in range(used.shape[1]):
            used[r, i] = requested[r, i] + amount
            asked[r, i] = amount
