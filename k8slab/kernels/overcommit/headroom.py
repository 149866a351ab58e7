"""Kernels that keep the headroom of nodes: their physical amounts, less the peak demand of their pods.

A node has four columns of headroom. For CPU and then for memory, the first is the amount, and the second is minus the
number of pods that can exceed a limit. A node is "tight" in a resource if either of its two columns is negative. While
no node is tight, every pod gets what it wants. N nodes, P pods, and W workloads, which are the "owners" of pods.
"""

import math

import numpy as np

from k8slab.kernels._numba.jit import no_refcount_kernel
from k8slab.kernels.arrays import Floats, Ints
from k8slab.kernels.runtime.fast_forward_columns import BOUND, ENDED, EventBuffer, HeadroomColumns

MAX = 2**63 - 1


@no_refcount_kernel
def _charge(free: Ints, short: Ints, node: int, charges: Ints, pod: int, sign: int) -> None:
    """Take a pod's charges from a node (sign 1) or return them (sign -1), and count the negative columns."""
    if node >= 0:
        for column in range(4):
            was_negative = free[node, column] < 0
            free[node, column] -= sign * charges[pod, column]
            short[column // 2] += np.int64(free[node, column] < 0) - np.int64(was_negative)


@no_refcount_kernel
def follow_pods(
    pods: Ints, pod_node: Ints, owner: Ints, load_of: Ints, charged: Ints, charges: Ints, free: Ints, short: Ints
) -> bool:
    """Move the charges of some pods to their present nodes. Return whether one of these pods shares a load.

    pods     : int64[n]     rows; -1 is skipped, and a row may be repeated
    pod_node : int32[P]
    owner    : int32[P]
    load_of  : int64[W]     -1 for a workload without a load
    charged  : int64[P]     the node that each pod is charged to, or -1; updated
    charges  : int64[P, 4]
    free     : int64[N, 4]  updated
    short    : int64[2]     by resource, the number of negative entries of `free`; updated
    """
    has_load = False
    for pod in pods:
        if pod < 0:
            continue
        has_load |= 0 <= owner[pod] < load_of.shape[0] and load_of[owner[pod]] >= 0
        if charged[pod] != pod_node[pod]:
            _charge(free, short, charged[pod], charges, pod, -1)
            charged[pod] = pod_node[pod]
            _charge(free, short, charged[pod], charges, pod, 1)
    return has_load


@no_refcount_kernel
def load_peaks(
    curve: Floats, spans: Ints, samples: Ints, load_of: Ints, from_ns: int, until_ns: int, peaks: Ints
) -> None:
    """Set `peaks`, int64[W], to the highest mCPU of each load between two times, or -1. See `share_loads`."""
    for owner in range(load_of.shape[0]):
        load = load_of[owner]
        peaks[owner] = -1
        if load < 0:
            continue
        start, stop = spans[0, load], spans[1, load]
        if start < stop:
            # The first sample that counts is the last one that is not after `from_ns`.
            first = max(start + np.searchsorted(samples[0, start:stop], from_ns, side="right") - 1, start)
            peaks[owner] = samples[1, first]
            while first < stop and samples[0, first] < until_ns:
                peaks[owner] = max(peaks[owner], samples[1, first])
                first += 1
            continue
        mean, swing, peak_ns, period_ns = curve[0, load], curve[1, load], curve[2, load], curve[3, load]
        # A cosine is highest at its peak, or else at an end of the span.
        begin = (from_ns - peak_ns) % period_ns / period_ns
        end = begin + (until_ns - from_ns) / period_ns
        highest = 1.0 if end >= 1 else max(math.cos(2 * np.pi * begin), math.cos(2 * np.pi * end))
        peaks[owner] = np.int64(np.rint(mean * (1 + swing * highest)))


@no_refcount_kernel
def share_peaks(
    peaks: Ints, rows: Ints, owners: Ints, ready_ns: Ints, terminating_ns: Ints, at_ns: int, scratch: Ints
) -> None:
    """Set `scratch[2]` to the most that one pod of each workload gets of its peak from `at_ns` on, or -1 without one.

    The pods that are ready then only become more until the state changes. So the fewest pods that share a load are
    those that are ready at `at_ns`, or else those that become ready first.

    peaks   : int64[W]     see `load_peaks`
    rows, owners, ready_ns, terminating_ns : see `share_loads`
    scratch : int64[3, W]
    """
    first_ns, serving, shares = scratch[0], scratch[1], scratch[2]
    first_ns[:] = MAX
    for i in range(rows.shape[0]):
        pod, owner = rows[i], owners[i]
        is_terminating = pod < terminating_ns.shape[0] and terminating_ns[pod] < MAX
        if owner >= peaks.shape[0] or is_terminating or ready_ns[pod] == MAX:
            continue
        serves_ns = max(ready_ns[pod], at_ns)
        if serves_ns < first_ns[owner]:
            first_ns[owner] = serves_ns
            serving[owner] = 0
        serving[owner] += serves_ns == first_ns[owner]
    for owner in range(peaks.shape[0]):
        shares[owner] = peaks[owner] // serving[owner] if first_ns[owner] < MAX else 0
        if peaks[owner] < 0:
            shares[owner] = -1


@no_refcount_kernel
def charge_loads(
    shares: Ints, rows: Ints, owners: Ints, allowed: Ints, charged: Ints, charges: Ints, free: Ints, short: Ints
) -> None:
    """Replace the CPU charges of the pods that share a load.

    shares  : int64[W]  see `share_peaks`
    allowed : int64[P]  the mCPU up to which each pod exceeds no limit
    """
    for i in range(rows.shape[0]):
        pod, owner = rows[i], owners[i]
        if owner < shares.shape[0] and shares[owner] >= 0 and charges[pod, 0] != shares[owner]:
            _charge(free, short, charged[pod], charges, pod, -1)
            charges[pod, 0] = shares[owner]
            charges[pod, 1] = shares[owner] > allowed[pod]
            _charge(free, short, charged[pod], charges, pod, 1)


@no_refcount_kernel
def makes_tight(headroom: HeadroomColumns, events: EventBuffer, start: int, stop: int) -> bool:
    """Apply the events of one step of a compiled loop to the headroom. Return whether a node may now be tight."""
    free, charges = headroom.free, headroom.charges
    if free.shape[0] == 0:
        return False
    for k in range(start, stop):
        pod, node = events.pod[k], events.node[k]
        if events.event_type[k] != BOUND and events.event_type[k] != ENDED:
            continue
        if node >= free.shape[0]:  # It has joined in the loop.
            return True
        for column in range(4):
            charge = charges[pod, column] if pod < charges.shape[0] else headroom.others[column]
            free[node, column] += charge if events.event_type[k] == ENDED else -charge
            if free[node, column] < 0:
                return True
    return False
