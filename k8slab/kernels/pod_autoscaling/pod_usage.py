"""Kernels for the resource usage of simulated pods and for their metric sample times."""

from __future__ import annotations

import numpy as np

from k8slab.kernels._numba.jit import borrowing_kernel

PPM = 1_000_000


@borrowing_kernel
def _by_share(p, owner, resource, request, described, share):
    # Multiply in two parts, because bytes times millionths can overflow int64.
    part = share[p, resource] if p < share.shape[0] else PPM
    described_here = 0 <= owner < described.shape[0]
    asked = described[owner, resource] if described_here else request[p, resource]
    return asked // PPM * part + asked % PPM * part // PPM


@borrowing_kernel
def full_use(rows, resource, request, described, share, owner, used):
    """Compute `pod_usage` assuming that all containers run and no load is shared. `owner` is int32[P]."""
    for i in range(rows.shape[0]):
        used[i] = _by_share(rows[i], owner[rows[i]], resource, request, described, share)


@borrowing_kernel
def use_of_pods(rows, resource, request, described, share, owner, each, runs_ns, ready_ns, now_ns, used):
    """Compute the usage of one resource by the given pods.

    rows     : int64[n]
    request  : int64[P, R]       in each resource's unit
    declared : int64[owners, R]  requests in each workload's pod template, regardless of later resizing
    share    : int64[S, R]       usage in millionths of the declared (or own) request; rows beyond S use all of it
    owner    : int32[n]          workload of each pod, -1 for none
    pod_load : int64[owners]     usage per ready pod if the workload has a load, otherwise -1
    runs_ns, ready_ns : int64[P]
    used     : int64[>= n]       output; 0 if no container runs, or if an unready pod's workload has a load
    """
    for i in range(rows.shape[0]):
        p = rows[i]
        load = each[owner[i]] if 0 <= owner[i] < each.shape[0] else -1
        if runs_ns[p] > now_ns:
            used[i] = 0
        elif load >= 0:
            used[i] = load if ready_ns[p] <= now_ns else 0
        else:
            used[i] = _by_share(p, owner[i], resource, request, described, share)


@borrowing_kernel
def share_loads(curve, load_of, rows, owners, ready_ns, now_ns, each):
    """Divide each workload's current load equally among its ready pods.

    curve    : float64[4, L]  mean in mCPU, relative amplitude, peak time in ns and period in ns of each load
    load_of  : int64[owners]  load of each workload, -1 for none
    rows, owners : int64[n], int32[n]  pods that belong to workloads
    ready_ns : int64[P]
    pod_load : int64[owners]  output in mCPU; -1 for a workload without a load
    """
    for owner in range(each.shape[0]):
        each[owner] = -1 if load_of[owner] < 0 else 0
    for i in range(rows.shape[0]):
        owner = owners[i]
        if owner < each.shape[0] and each[owner] >= 0 and ready_ns[rows[i]] <= now_ns:
            each[owner] += 1
    for owner in range(each.shape[0]):
        if each[owner] >= 0:
            mean, swing, peak, period = curve[:, load_of[owner]]
            turn = 2 * np.pi * ((now_ns - peak) % period) / period
            each[owner] = np.int64(np.rint(mean * (1 + swing * np.cos(turn)))) // max(each[owner], 1)


@borrowing_kernel
def when_sampled(rows, node, runs_ns, down, at_ns, interval_ns, taken_ns):
    """Compute each pod's sample time for a scrape at `at_ns`: `at_ns`, or NEVER if it has no sample.

    rows     : int64[n]
    node     : int32[P]
    runs_ns  : int64[P]     container start time; a sample requires one full interval of running
    down     : bool[d]      unreachable nodes; rows beyond d are reachable
    taken_ns : int64[>= n]  output
    """
    for i in range(rows.shape[0]):
        p = rows[i]
        seen = node[p] >= 0 and runs_ns[p] <= at_ns - interval_ns
        if seen and node[p] < down.shape[0] and down[node[p]]:
            seen = False
        taken_ns[i] = at_ns if seen else 2**63 - 1
