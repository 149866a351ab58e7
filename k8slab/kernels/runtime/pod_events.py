"""Applying a sequence of events to the cluster state: pod arrivals, bindings, evictions, completions and node joins."""

from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.kernels._numba.jit import inlined_kernel, kernel, no_refcount_kernel
from k8slab.kernels.arrays import Ints
from k8slab.kernels.scheduling.gpu_fit import allocate

ADDED, BOUND, ENDED, JOINED, UNBOUND = range(5)
NEVER = 2**63 - 1


class StateArrays(NamedTuple):
    """The columns of the state that events read and update. Phase codes come from the caller.

    allocatable, requested : int64[R, >= N]
    node_alive             : bool[N]
    request                : int64[P, R]
    alive                  : bool[P]
    phase                  : int8[P]
    node                   : int32[P]  -1 for none
    last_node              : int32[P]  -1 if the pod was never bound
    nominated              : int32[P]
    started, runs, ready, unready : int64[P]  timestamps in ns, as in `k8slab.state`
    startup                : int64[P]  the time from start to readiness, in ns
    """

    allocatable: Ints
    requested: Ints
    node_alive: npt.NDArray[np.bool_]
    request: Ints
    alive: npt.NDArray[np.bool_]
    phase: npt.NDArray[np.int8]
    node: npt.NDArray[np.int32]
    last_node: npt.NDArray[np.int32]
    nominated: npt.NDArray[np.int32]
    started: Ints
    runs: Ints
    ready: Ints
    unready: Ints
    startup: Ints


@inlined_kernel
def _fits(cluster, pod, node):
    """Return whether a node has the resources that a pod requests. Other resources may be overcommitted."""
    for r in range(cluster.request.shape[1]):
        request = cluster.request[pod, r]
        if request > 0 and cluster.requested[r, node] + request > cluster.allocatable[r, node]:
            return False
    return True


@inlined_kernel
def _is_valid(cluster, event_type, pod, node, phases, force):
    pending, running, _ = phases
    if event_type == JOINED:
        return 0 <= node < cluster.node_alive.shape[0] and not cluster.node_alive[node]
    if pod < 0 or pod >= cluster.alive.shape[0]:
        return False
    if event_type == ADDED:
        return not cluster.alive[pod] and cluster.phase[pod] == pending and cluster.last_node[pod] < 0
    if node < 0 or node >= cluster.node_alive.shape[0] or not cluster.alive[pod]:
        return False
    if event_type == BOUND:
        is_pending = cluster.phase[pod] == pending and cluster.node[pod] < 0
        return is_pending and cluster.node_alive[node] and (force or _fits(cluster, pod, node))
    return cluster.node[pod] == node and cluster.phase[pod] == running


@inlined_kernel
def _charge(cluster, pod, node, sign):
    for r in range(cluster.request.shape[1]):
        cluster.requested[r, node] += sign * cluster.request[pod, r]


@inlined_kernel
def _apply(cluster, event_type, pod, node, phases):
    if event_type == JOINED:
        cluster.node_alive[node] = True
    elif event_type == ADDED:
        cluster.alive[pod] = True
    elif event_type == BOUND:
        _charge(cluster, pod, node, 1)
        cluster.node[pod] = node
        cluster.phase[pod] = phases[1]
    else:
        _charge(cluster, pod, node, -1)
        cluster.node[pod] = -1
        cluster.phase[pod] = phases[2] if event_type == ENDED else phases[0]


@inlined_kernel
def _undo(cluster, event_type, pod, node, phases):
    if event_type == JOINED:
        cluster.node_alive[node] = False
    elif event_type == ADDED:
        cluster.alive[pod] = False
    elif event_type == BOUND:
        _charge(cluster, pod, node, -1)
        cluster.node[pod] = -1
        cluster.phase[pod] = phases[0]
    else:
        _charge(cluster, pod, node, 1)
        cluster.node[pod] = node
        cluster.phase[pod] = phases[1]


@inlined_kernel
def _set_timestamps(cluster, at_ns, event_type, pod, node):
    """Set the timestamps of a bound pod, or clear those of a released one."""
    if event_type != JOINED:
        cluster.nominated[pod] = -1
    if event_type == BOUND:
        cluster.last_node[pod] = node
        # A pod that was observed running earlier keeps its recorded start time.
        cluster.started[pod] = min(cluster.started[pod], at_ns)
        cluster.runs[pod] = cluster.unready[pod] = at_ns
        cluster.ready[pod] = at_ns + cluster.startup[pod]
    elif event_type in (ENDED, UNBOUND):
        cluster.runs[pod] = cluster.ready[pod] = cluster.unready[pod] = NEVER
    if event_type == UNBOUND:
        cluster.started[pod] = NEVER


@no_refcount_kernel
def apply_events(at_ns, event_types, pods, nodes, cluster, phases, force):
    """Apply all events in order and return -1. If one is invalid, change nothing and return its index.

    at_ns       : int64[K]
    event_types : int8[K]   ADDED, BOUND, UNBOUND, ENDED or JOINED
    pods        : int64[K]  -1 for JOINED
    nodes       : int64[K]  -1 for ADDED
    phases      : the codes of (pending, running, succeeded)
    force       : bind pods even if they do not fit
    """
    for k in range(event_types.shape[0]):
        if not _is_valid(cluster, event_types[k], pods[k], nodes[k], phases, force):
            for earlier in range(k - 1, -1, -1):
                _undo(cluster, event_types[earlier], pods[earlier], nodes[earlier], phases)
            return k
        _apply(cluster, event_types[k], pods[k], nodes[k], phases)
    for k in range(event_types.shape[0]):
        _set_timestamps(cluster, at_ns[k], event_types[k], pods[k], nodes[k])
    return -1


@kernel
def apply_device_events(
    event_types: npt.NDArray[np.int8],
    pods: Ints,
    nodes: Ints,
    requests: Ints,
    shared: Ints,
    capacity: Ints,
    used: Ints,
    held: npt.NDArray[np.int32],
) -> Ints:
    """Allocate and release devices for valid events. Return int64[K]: a bit mask of the devices of each binding.

    event_types, pods, nodes : as for `apply_events`
    requests       : int64[K]     the device units that each event's pod requests
    shared         : int64[K]     the device that holds all of these units, or -1 for the default rule
    capacity, used : int64[N, D]  `used` is updated
    held           : int32[P, D]  the units of each pod; updated
    """
    width = capacity.shape[1]
    masks, free, units = np.zeros(pods.shape[0], np.int64), np.empty(width, np.int64), np.empty(width, np.int64)
    for k in range(pods.shape[0]):
        pod, node = pods[k], nodes[k]
        if event_types[k] == BOUND and requests[k] > 0:
            for device in range(width):
                free[device] = capacity[node, device] - used[node, device]
            if shared[k] >= 0:
                units[:] = 0
                units[shared[k]] = requests[k]
            else:
                allocate(free, requests[k], units)
            for device in range(width):
                held[pod, device] = units[device]
                used[node, device] += units[device]
                masks[k] |= np.int64(units[device] > 0) << device
        elif event_types[k] in (ENDED, UNBOUND):
            for device in range(width):
                used[node, device] -= held[pod, device]
                held[pod, device] = 0
    return masks


@no_refcount_kernel
def find_runs(at_ns, event_types, starts):
    """Fill `starts`, int64[K], with the start of each run of events with equal time and type.

    Returns the number of runs, or -1 if time decreases or an event type is negative.
    """
    count = 0
    for k in range(event_types.shape[0]):
        if event_types[k] < 0 or (k > 0 and at_ns[k] < at_ns[k - 1]):
            return -1
        if k == 0 or at_ns[k] != at_ns[k - 1] or event_types[k] != event_types[k - 1]:
            starts[count] = k
            count += 1
    return count
