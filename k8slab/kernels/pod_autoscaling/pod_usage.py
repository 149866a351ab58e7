"""Kernels for the resource usage of simulated pods and for their metric sample times.

A pod uses a share of its request, unless its workload (its owner) has a load. A load is a total CPU demand over time,
which the workload's ready pods divide equally. `rows` holds the numbers of n pods out of P, and R counts the resources.
"""

import math

import numpy as np

from k8slab.kernels._numba.jit import no_refcount_kernel
from k8slab.kernels.arrays import Ints

PPM = 1_000_000


@no_refcount_kernel
def _usage_from_request(p, owner, resource, request, declared, share):
    """Return the share of its request that pod `p` uses. See `pod_usage` for the arrays."""
    # Multiply in two parts, because bytes times millionths can overflow int64.
    ppm = share[p, resource] if p < share.shape[0] else PPM
    is_declared = 0 <= owner < declared.shape[0]
    requested = declared[owner, resource] if is_declared else request[p, resource]
    return requested // PPM * ppm + requested % PPM * ppm // PPM


@no_refcount_kernel
def full_usage(rows, resource, request, declared, share, owner, used):
    """Compute `pod_usage` assuming that all containers run and no load is shared. `owner` is int32[P]."""
    for i in range(rows.shape[0]):
        used[i] = _usage_from_request(rows[i], owner[rows[i]], resource, request, declared, share)


@no_refcount_kernel
def _is_serving(p: int, ready_ns: Ints, terminating_ns: Ints, now_ns: int) -> bool:
    """Return whether a pod gets traffic. A Service drops it as soon as it begins to terminate."""
    return bool(ready_ns[p] <= now_ns and (p >= terminating_ns.shape[0] or now_ns < terminating_ns[p]))


@no_refcount_kernel
def pod_usage(
    rows, resource, request, declared, share, owner, pod_load, runs_ns, ready_ns, terminating_ns, now_ns, used
):
    """Compute the usage of one resource by the given pods.

    rows     : int64[n]
    request  : int64[P, R]       in each resource's unit
    declared : int64[owners, R]  requests in each workload's pod template, regardless of later resizing
    share    : int64[S, R]       usage in millionths of the declared (or own) request; rows beyond S use all of it
    owner    : int32[n]          workload of each pod, -1 for none
    pod_load : int64[owners]     usage per ready pod if the workload has a load, otherwise -1
    runs_ns, ready_ns : int64[P]
    terminating_ns : int64[T]    when each pod began to terminate, or NEVER; rows beyond T have not
    used     : int64[>= n]       output; 0 if no container runs, or if the pod gets no share of its workload's load
    """
    for i in range(rows.shape[0]):
        p = rows[i]
        load = pod_load[owner[i]] if 0 <= owner[i] < pod_load.shape[0] else -1
        if runs_ns[p] > now_ns:
            used[i] = 0
        elif load >= 0:
            used[i] = load if _is_serving(p, ready_ns, terminating_ns, now_ns) else 0
        else:
            used[i] = _usage_from_request(p, owner[i], resource, request, declared, share)


@no_refcount_kernel
def _latest_sample(samples: Ints, start: int, stop: int, now_ns: int) -> np.int64:
    """Return the value of the last sample in [start, stop) that is not after `now_ns`, by bisection."""
    while stop - start > 1:
        middle = (start + stop) // 2
        if samples[0, middle] <= now_ns:
            start = middle
        else:
            stop = middle
    return np.int64(samples[1, start])


@no_refcount_kernel
def share_loads(curve, spans, samples, load_of, rows, owners, ready_ns, terminating_ns, now_ns, pod_load):
    """Divide each workload's current load equally among its ready pods that are not terminating.

    curve    : float64[4, L]  mean in mCPU, relative amplitude, peak time in ns and period in ns of each load
    spans    : int64[2, L]    start and stop of each load's samples; a load without samples follows its curve
    samples  : int64[2, S]    time in ns, ascending from 0 within a load, and the demand from then on in mCPU
    load_of  : int64[owners]  load of each workload, -1 for none
    rows, owners : int64[n], int32[n]  pods that belong to workloads
    ready_ns, terminating_ns : see `pod_usage`
    pod_load : int64[owners]  output in mCPU; -1 for a workload without a load
    """
    # Count the serving pods of each workload with a load. The output array holds these counts until the last loop.
    serving = pod_load
    for owner in range(serving.shape[0]):
        serving[owner] = -1 if load_of[owner] < 0 else 0
    for i in range(rows.shape[0]):
        owner = owners[i]
        has_load = owner < serving.shape[0] and serving[owner] >= 0
        if has_load and _is_serving(rows[i], ready_ns, terminating_ns, now_ns):
            serving[owner] += 1
    for owner in range(pod_load.shape[0]):
        if serving[owner] >= 0:
            start = spans[0, load_of[owner]]
            stop = spans[1, load_of[owner]]
            if start < stop:
                demand = _latest_sample(samples, start, stop, now_ns)
            else:
                mean, swing, peak, period = curve[:, load_of[owner]]
                angle = 2 * np.pi * ((now_ns - peak) % period) / period
                demand = np.int64(np.rint(mean * (1 + swing * math.cos(angle))))
            pod_load[owner] = demand // max(serving[owner], 1)


@no_refcount_kernel
def sample_times(rows, node, runs_ns, down, at_ns, interval_ns, taken_ns):
    """Compute each pod's sample time for a scrape at `at_ns`: `at_ns`, or NEVER if it has no sample.

    rows     : int64[n]
    node     : int32[P]
    runs_ns  : int64[P]     container start time; a sample requires one full interval of running
    down     : bool[d]      unreachable nodes; rows beyond d are reachable
    taken_ns : int64[>= n]  output
    """
    for i in range(rows.shape[0]):
        p = rows[i]
        sampled = node[p] >= 0 and runs_ns[p] <= at_ns - interval_ns
        if sampled and node[p] < down.shape[0] and down[node[p]]:
            sampled = False
        taken_ns[i] = at_ns if sampled else 2**63 - 1
