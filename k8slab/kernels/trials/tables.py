"""The tables that follow a cluster state, and the changes to them that a trial can undo.

The tables are a copy of the cluster state in the form that the scheduling kernels read. `follow` keeps the copy up to
date. A trial adds and removes pods and nodes in the copy only. Each such change goes into a log, which `undo` reverts.

Inter-pod constraints read counters. A counter counts the pods that match a selector, with one slot for each topology
domain. Its layout gives the slot of each node, where slot 0 means that the node is in no domain. A counter's count in
a slot is `counts[first_slot + slot]`, where `first_slot` is in its row of `inter_pod.counter`.

Each pod class `c` has a selector key. The rows of `inter_pod.rows` from `start[kind, key]` to `start[kind, key + 1]`
belong to the classes with that key. Every row names a counter, and its other columns depend on the kind:

    INCREMENTS    COUNTER, AMOUNT       a pod of the class adds this amount to the counter
    HARD_SPREAD   COUNTER, LAYOUT, MAX_SKEW, MIN_DOMAINS, ELIGIBLE_DOMAINS, MAX_COUNT
    AFFINITY      COUNTER, LAYOUT, MAY_BE_FIRST

W node rows including spare ones, R resources, C pod classes, P pod rows, L layouts, E entries of the undo log.
"""

from typing import NamedTuple

import numpy as np

from k8slab.kernels._numba.jit import inlined_kernel, no_refcount_kernel
from k8slab.kernels.arrays import Floats, Ints, Mask
from k8slab.kernels.node_autoscaling.cluster_snapshot import PodsByNodeIndex, _link_pod, _unlink_pod
from k8slab.kernels.scheduling.gpu_fit import Gpus, allocate, request_limit
from k8slab.kernels.scheduling.inter_pod import HARD_SPREAD, INCREMENTS, InterPodTables
from k8slab.kernels.scheduling.scan import SELECTOR_KEY, PodClasses
from k8slab.kernels.scheduling.scores import HELD, NONZERO, REQUEST

# Columns of Log.entries. An entry adds (sign 1) or removes (sign -1) a pod, or a node if its class is NO_CLASS.
CLASS, NODE, SIGN, PREVIOUS, POD = range(5)
NO_CLASS = -1
# Columns of InterPodTables.counter.
COUNTER_LAYOUT, FIRST_SLOT, DOMAINS = range(3)
# Columns of InterPodTables.rows. An INCREMENTS row has its AMOUNT where the others have their LAYOUT.
COUNTER, LAYOUT = range(2)
AMOUNT = 1
# Further columns of a HARD_SPREAD row, and of an AFFINITY row.
MAX_SKEW, MIN_DOMAINS = 2, 3
MAY_BE_FIRST = 2
# Columns of a HARD_SPREAD row that `count_domains` fills.
ELIGIBLE_DOMAINS, MAX_COUNT = 4, 5


class Log(NamedTuple):
    """The changes of a trial, in order.

    entries : int64[E, 5]  PREVIOUS is the last earlier entry of a pod on the same node, and POD is free for the caller
    size    : int64[1]     the number of entries in use
    last    : int64[W]     the last entry of a pod on each node, or -1
    """

    entries: Ints
    size: Ints
    last: Ints


class Tables(NamedTuple):
    """The nodes, their pods and the pod classes. See `scan` and `inter_pod` for the fields that they share.

    present   : bool[W]      the nodes that exist. Only their pods are in `counts` and `totals`
    shape     : int64[C]     equal for classes with equal requests, static filter results and first hard spread key
    allowed   : bool[., W]   the results of the static filters
    members   : int64[L, .]  the number of present nodes in each slot of each layout
    gpus      : `held` is by entry of the log. All requests are 0 if devices are not tracked
    bound     : the bound pods of each node
    pod_class : int64[P]     the class as which a bound pod is counted
    """

    allocatable: Floats
    requested: Floats
    nonzero: Floats
    present: Mask
    classes: PodClasses
    shape: Ints
    allowed: Mask
    inter_pod: InterPodTables
    counts: Ints
    totals: Ints
    members: Ints
    gpus: Gpus
    bound: PodsByNodeIndex
    pod_class: Ints
    log: Log


class Moves(NamedTuple):
    """The current values of n pods and m nodes of the state, which may repeat.

    pods, pod_nodes, classes : int64[n]  a node or class is -1 if the pod has none
    nodes     : int64[m]
    requested : int64[R, m]
    used      : int64[m, <= D]  the units in use on each device
    """

    pods: Ints
    pod_nodes: Ints
    classes: Ints
    nodes: Ints
    requested: Ints
    used: Ints


# -- topology counts ---------------------------------------------------------------------


@inlined_kernel
def _count_pod(tables: Tables, c: int, node: int, sign: int, first_counter: int) -> None:
    """Add a pod of class c on a node to the counters from `first_counter` on (sign 1), or subtract it (sign -1)."""
    inter_pod = tables.inter_pod
    key = tables.classes.key[SELECTOR_KEY, c]
    for j in range(inter_pod.start[INCREMENTS, key], inter_pod.start[INCREMENTS, key + 1]):
        counter = inter_pod.rows[j, COUNTER]
        layout = inter_pod.counter[counter, COUNTER_LAYOUT]
        slot = inter_pod.layout[layout, node]
        if slot > 0 and counter >= first_counter:
            first_slot = inter_pod.counter[counter, FIRST_SLOT]
            amount = sign * inter_pod.rows[j, AMOUNT]
            tables.counts[first_slot + slot] += amount
            tables.totals[counter] += amount


@no_refcount_kernel
def count_bound_pod(tables: Tables, pod: int, sign: int) -> None:
    """Add a pod of a present node to the counters (sign 1), or subtract it (sign -1), without a log entry."""
    _count_pod(tables, tables.pod_class[pod], tables.bound.node[pod], sign, 0)


@no_refcount_kernel
def _count_node(tables: Tables, node: int, sign: int, first_counter: int) -> None:
    """Add the pods of a node to the counters from `first_counter` on, or subtract them."""
    pod = tables.bound.first[node]
    while pod >= 0:
        _count_pod(tables, tables.pod_class[pod], node, sign, first_counter)
        pod = tables.bound.after[pod]
    entries = tables.log.entries
    entry = tables.log.last[node]
    while entry >= 0:
        _count_pod(tables, entries[entry, CLASS], node, sign * entries[entry, SIGN], first_counter)
        entry = entries[entry, PREVIOUS]


@no_refcount_kernel
def fill_counters(tables: Tables, first_counter: int) -> None:
    """Fill the counters from `first_counter` on, which are new."""
    for node in range(tables.present.shape[0]):
        if tables.present[node]:
            _count_node(tables, node, np.int64(1), first_counter)


@no_refcount_kernel
def _set_present(tables: Tables, node: int, sign: int) -> None:
    tables.present[node] = sign > 0
    _count_node(tables, node, sign, np.int64(0))
    for layout in range(tables.members.shape[0]):
        tables.members[layout, tables.inter_pod.layout[layout, node]] += sign


@no_refcount_kernel
def set_present(tables: Tables, nodes: Ints, sign: int) -> None:
    """Count these nodes and their pods (sign 1), or stop counting them (sign -1), without a log entry."""
    for node in nodes:
        if tables.present[node] != (sign > 0):
            _set_present(tables, node, sign)


@no_refcount_kernel
def count_domains(tables: Tables, c: int) -> None:
    """Prepare the hard spread constraints of a class for filtering.

    A domain is eligible if it has a present node. This marks the eligible domains in `inter_pod.seen`, and fills the
    columns ELIGIBLE_DOMAINS and MAX_COUNT of each constraint.
    """
    inter_pod = tables.inter_pod
    rows = inter_pod.rows
    key = tables.classes.key[SELECTOR_KEY, c]
    for j in range(inter_pod.start[HARD_SPREAD, key], inter_pod.start[HARD_SPREAD, key + 1]):
        counter = rows[j, COUNTER]
        layout = inter_pod.counter[counter, COUNTER_LAYOUT]
        first_slot = inter_pod.counter[counter, FIRST_SLOT]
        domains = inter_pod.counter[counter, DOMAINS]
        eligible = 0
        min_count = 2**31 - 1
        for slot in range(1, 1 + domains):
            is_eligible = tables.members[layout, slot] > 0
            inter_pod.seen[first_slot + slot] = is_eligible
            if is_eligible:
                eligible += 1
                min_count = min(min_count, tables.counts[first_slot + slot])
        rows[j, ELIGIBLE_DOMAINS] = eligible
        # The highest count at which a domain accepts the pod. With fewer than minDomains domains, the minimum is 0.
        rows[j, MAX_COUNT] = rows[j, MAX_SKEW] + (min_count if eligible >= rows[j, MIN_DOMAINS] else 0)


@no_refcount_kernel
def count_domains_of_all(tables: Tables, classes: Ints) -> None:
    """Call `count_domains` for each of these classes, as `place_by_scan` requires."""
    for c in classes:
        count_domains(tables, c)


# -- following the state -----------------------------------------------------------------


@no_refcount_kernel
def _move_pods(tables: Tables, pods: Ints, nodes: Ints, classes: Ints) -> None:
    """Count these pods on these nodes, or on none for -1, and as these classes. All are int64[n]."""
    for i in range(pods.shape[0]):
        pod = pods[i]
        previous = tables.bound.node[pod]
        if previous >= 0:
            _unlink_pod(pod, tables.bound)
            if tables.present[previous]:
                _count_pod(tables, tables.pod_class[pod], previous, -1, 0)
        if nodes[i] >= 0:
            tables.pod_class[pod] = classes[i]
            _link_pod(pod, nodes[i], tables.bound)
            if tables.present[nodes[i]]:
                _count_pod(tables, classes[i], nodes[i], 1, 0)


@no_refcount_kernel
def _read_usage(tables: Tables, nodes: Ints, requested: Ints) -> None:
    """Set the usage of these nodes from the state's amounts, int64[R, n], and the adjustments of their pods."""
    amount = tables.classes.amount
    for i in range(nodes.shape[0]):
        node = nodes[i]
        for r in range(requested.shape[0]):
            tables.requested[r, node] = requested[r, i]
            tables.nonzero[r, node] = requested[r, i]
        # The state sums plain requests. If some classes count with other amounts, add each pod's difference.
        pod = tables.bound.first[node] if tables.classes.adjusted else -1
        while pod >= 0:
            c = tables.pod_class[pod]
            for r in range(requested.shape[0]):
                tables.requested[r, node] += amount[HELD, r, c] - amount[REQUEST, r, c]
                tables.nonzero[r, node] += amount[NONZERO, r, c] - amount[REQUEST, r, c]
            pod = tables.bound.after[pod]


@no_refcount_kernel
def read_devices(gpus: Gpus, nodes: Ints, capacity: Ints, used: Ints) -> None:
    """Set the free units of these nodes from the capacity of all, int64[W, D], and their usage, int64[n, <= D]."""
    for i in range(nodes.shape[0]):
        free = gpus.free[nodes[i]]
        for device in range(free.shape[0]):
            free[device] = capacity[nodes[i], device] - (used[i, device] if device < used.shape[1] else 0)
        gpus.limit[nodes[i]] = request_limit(free, gpus.size[nodes[i]])


@no_refcount_kernel
def follow(tables: Tables, moves: Moves, capacity: Ints) -> bool:
    """Apply the changes to the state. Return False, with nothing changed, if a bound pod has no class.

    capacity : int64[W, D]  of each device; D is 0 if devices are not tracked
    """
    for i in range(moves.pods.shape[0]):
        if moves.pod_nodes[i] >= 0 and moves.classes[i] < 0:
            return False
    _move_pods(tables, moves.pods, moves.pod_nodes, moves.classes)
    _read_usage(tables, moves.nodes, moves.requested)
    if capacity.shape[1]:
        read_devices(tables.gpus, moves.nodes, capacity, moves.used)
    return True


# -- changes that can be undone ----------------------------------------------------------
# These kernels do not check the size of the log, so the caller must leave enough space in it.


@inlined_kernel
def _append(log: Log, c: int, node: int, sign: int) -> int:
    entry: int = log.size[0]
    log.size[0] += 1
    log.entries[entry, CLASS] = c
    log.entries[entry, NODE] = node
    log.entries[entry, SIGN] = sign
    if c != NO_CLASS and node >= 0:
        log.entries[entry, PREVIOUS] = log.last[node]
        log.last[node] = entry
    return entry


@inlined_kernel
def _charge(tables: Tables, c: int, node: int, sign: int) -> None:
    for r in range(tables.requested.shape[0]):
        tables.requested[r, node] += sign * tables.classes.amount[HELD, r, c]
        tables.nonzero[r, node] += sign * tables.classes.amount[NONZERO, r, c]
    if tables.present[node]:
        _count_pod(tables, c, node, sign, 0)


@inlined_kernel
def _charge_devices(gpus: Gpus, entry: int, node: int, sign: int) -> None:
    for device in range(gpus.free.shape[1]):
        gpus.free[node, device] -= sign * gpus.held[entry, device]
    gpus.limit[node] = request_limit(gpus.free[node], gpus.size[node])


@no_refcount_kernel
def add_pod(tables: Tables, c: int, node: int) -> int:
    """Add a pod of a class to a node, and return its entry in the log."""
    entry: int = _append(tables.log, c, node, 1)
    _charge(tables, c, node, 1)
    gpus = tables.gpus
    if gpus.request[c] > 0:
        allocate(gpus.free[node], int(gpus.request[c]), gpus.held[entry])
        gpus.limit[node] = request_limit(gpus.free[node], gpus.size[node])
    return entry


@no_refcount_kernel
def add_pods(tables: Tables, classes: Ints, nodes: Ints) -> None:
    """Add pods of these classes to these nodes, both int64[n]."""
    for i in range(classes.shape[0]):
        add_pod(tables, classes[i], nodes[i])


@no_refcount_kernel
def log_placed(tables: Tables, classes: Ints, nodes: Ints) -> None:
    """Log the pods that `place_by_scan` has charged. A pod without a node gets an entry that does nothing."""
    for i in range(classes.shape[0]):
        _append(tables.log, classes[i], nodes[i], 1)


@no_refcount_kernel
def move_share(gpus: Gpus, entry: int, node: int, device: int) -> None:
    """Move the share of a GPU that the pod of an entry holds to another device of its node."""
    _charge_devices(gpus, entry, node, -1)
    share = gpus.held[entry].sum()
    gpus.held[entry] = 0
    gpus.held[entry, device] = share
    _charge_devices(gpus, entry, node, 1)


@no_refcount_kernel
def remove_pods(tables: Tables, pods: Ints) -> None:
    """Remove bound pods from their nodes.

    Each pod gets the next entry of the log, and `gpus.held` has one row for each entry. So the caller must first write
    the GPU units that pods[i] holds to `gpus.held[log.size[0] + i]`.
    """
    for pod in pods:
        c = tables.pod_class[pod]
        node = tables.bound.node[pod]
        entry = _append(tables.log, c, node, -1)
        _charge(tables, c, node, -1)
        if tables.gpus.request[c] > 0:
            _charge_devices(tables.gpus, entry, node, -1)


@no_refcount_kernel
def change_node(tables: Tables, node: int, sign: int) -> None:
    """Add a node (sign 1) or remove it (sign -1), together with its pods."""
    if tables.present[node] != (sign > 0):
        _append(tables.log, NO_CLASS, node, sign)
        _set_present(tables, node, sign)


@no_refcount_kernel
def undo(tables: Tables, size: int) -> None:
    """Revert the entries of the log from `size` on."""
    log = tables.log
    for entry in range(log.size[0] - 1, size - 1, -1):
        c = log.entries[entry, CLASS]
        node = log.entries[entry, NODE]
        sign = -log.entries[entry, SIGN]
        if c == NO_CLASS:
            _set_present(tables, node, sign)
        elif node >= 0:
            log.last[node] = log.entries[entry, PREVIOUS]
            _charge(tables, c, node, sign)
            if tables.gpus.request[c] > 0:
                _charge_devices(tables.gpus, entry, node, sign)
    log.size[0] = size
