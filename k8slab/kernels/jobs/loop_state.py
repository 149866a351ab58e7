"""The data of the compiled queue loop, and the steps that place, start and end jobs.

J jobs, P pods, T tenants. Nodes are numbered by their rows in the state, which must all be in the score index.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.kernels._numba.jit import inlined_kernel, no_refcount_kernel
from k8slab.kernels.arrays import Floats, Ints
from k8slab.kernels.jobs.capacity import (
    NEVER,
    Domains,
    FreeCapacity,
    PodNeeds,
    RunningPods,
    add_pod,
    covers,
    first_domain,
    take,
)
from k8slab.kernels.jobs.node_scan import Scratch, scan_best_node
from k8slab.kernels.jobs.waiting_tree import remove
from k8slab.kernels.runtime.fast_forward_columns import BOUND, ENDED, EventBuffer
from k8slab.kernels.runtime.timers import pop, sift_up
from k8slab.kernels.scheduling.gpu_fit import charge_gpus
from k8slab.kernels.scheduling.score_index import ScoreIndex, best_node, charge, draw_for, rescore_one

# What a pass does at a job that does not fit. BY_SHARE skips it too, and orders the jobs by tenant share.
BLOCK, SKIP, BACKFILL, BY_SHARE = range(4)
# Indices into LoopState.counts.
EVENTS, ARRIVED, TIMERS, HEADS, RUNNING, DELAYED, ATTEMPTS, COUNTERS = range(8)


class Placing(NamedTuple):
    """The score index, and how the loop chooses nodes from it.

    scans   : whether to always use `scan_best_node`, and leave the tree stale
    single, single_scratch, tied : its arguments
    scratch : from `scratch_for(scores)`
    spare   : int64[N]  scratch for `spare_nodes`
    """

    scores: ScoreIndex
    scans: bool
    single: ScoreIndex
    single_scratch: Scratch
    tied: Ints
    scratch: Scratch
    spare: Ints


class LoopJobs(NamedTuple):
    """The constant inputs of the loop.

    arrival_ns, arriving : int64[n]  the arrival times, sorted, and the pod of each
    job_of, lifetime_ns, column : int64[P]  each pod's job, run time and column in the score index
    members     : int64[n]     the pods of job j are `members[first[j] : first[j] + size[j]]`
    first, size, estimate_ns, tenant : int64[J]
    total       : int64[J, R]  the sum of the job's requests
    rank        : int64[J]     the job's unique position in the queue's order
    scan_order  : int64[J]     the jobs in the order in which a pass visits them; under BY_SHARE, grouped by tenant
    scan_rank   : int64[J]     each job's position in it
    tenant_end  : int64[T]     under BY_SHARE, the position after each tenant's last job
    capacity    : float64[R]   the denominators of shares; infinite for resources that do not count
    weight      : float64[T]
    """

    arrival_ns: Ints
    arriving: Ints
    job_of: Ints
    lifetime_ns: Ints
    column: Ints
    members: Ints
    first: Ints
    size: Ints
    estimate_ns: Ints
    tenant: Ints
    total: Ints
    rank: Ints
    scan_order: Ints
    scan_rank: Ints
    tenant_end: Ints
    capacity: Floats
    weight: Floats
    mode: int
    random_ties: bool
    seed: np.uint64


class LoopState(NamedTuple):
    """The state of the loop, which persists between calls.

    counts   : int64[COUNTERS]
    missing  : int64[J]     the pods that have yet to arrive; -1 for a job that is too large
    started  : bool[J]
    timers   : int64[2, n]  a heap of completion time and pod
    heads    : int64[2, J]  a heap of rank and job; it may still hold jobs that were backfilled
    waiting  : int64[2 L, R + 1]  a `waiting_tree` by `scan_rank`
    spare    : int64[R]     the total capacity that the head leaves free at its shadow time
    expected_ns : int64[J]  the expected end of each started job
    used     : int64[T, R]  the requests of each tenant's running jobs
    share    : float64[T]
    delayed  : int64[2, n]  the time and row of each pod that was not bound on arrival
    """

    counts: Ints
    missing: Ints
    started: npt.NDArray[np.bool_]
    timers: Ints
    heads: Ints
    waiting: Ints
    spare: Ints
    expected_ns: Ints
    used: Ints
    share: Floats
    delayed: Ints


class Loop(NamedTuple):
    """All data of the loop.

    `drained` is the free capacity without any job, and `future` that at the shadow time. The table of `running` has one
    row for each pod row of the state.
    """

    jobs: LoopJobs
    state: LoopState
    needs: PodNeeds
    free: FreeCapacity
    future: FreeCapacity
    drained: FreeCapacity
    domains: Domains
    running: RunningPods
    events: EventBuffer


@inlined_kernel
def member_span(jobs: LoopJobs, job: int) -> slice:
    """Return the job's part of `members`. A kernel without reference counting cannot return the array."""
    return slice(jobs.first[job], jobs.first[job] + jobs.size[job])


@inlined_kernel
def add_time(now_ns: int, duration_ns: int) -> int:
    return now_ns + min(duration_ns, NEVER - now_ns)


@inlined_kernel
def emit(loop: Loop, at_ns: int, event_type: int, pod: int, node: int) -> None:
    events, k = loop.events, loop.state.counts[EVENTS]
    events.at_ns[k], events.event_type[k], events.pod[k], events.node[k] = at_ns, event_type, pod, node
    loop.state.counts[EVENTS] = k + 1


@inlined_kernel
def push(heap: Ints, counts: Ints, counter: int, key: int, value: int) -> None:
    heap[0, counts[counter]], heap[1, counts[counter]] = key, value
    sift_up(heap, counts[counter])
    counts[counter] += 1


@no_refcount_kernel
def job_fits(loop: Loop, free: FreeCapacity, job: int) -> bool:
    pods = loop.jobs.members[member_span(loop.jobs, job)]
    if not covers(free.total, loop.jobs.total[job]):
        return False
    return bool(first_domain(free, loop.needs, pods, pods.shape[0], loop.domains, 0) >= 0)


@no_refcount_kernel
def _charge_index(loop: Loop, placing: Placing, pod: int, sign: float) -> None:
    node, column = loop.running.node[pod], loop.jobs.column[pod]
    charge(placing.scores, node, column, sign)
    charge_gpus(placing.scores.gpus, pod, column, node, sign)
    if not placing.scans:
        rescore_one(placing.scores, node, placing.scratch)


@no_refcount_kernel
def release_pods(loop: Loop, placing: Placing, pods: Ints) -> None:
    for pod in pods:
        _charge_index(loop, placing, pod, -1.0)
        add_pod(loop.free, loop.needs, pod, loop.running.node[pod], loop.running.units[pod], 1)


@no_refcount_kernel
def place_job(loop: Loop, placing: Placing, job: int, nodes: Ints) -> bool:
    """Let the policy choose one of `nodes` for each pod of a job, and charge them. Charge nothing if one fails."""
    jobs, pods = loop.jobs, loop.jobs.members[member_span(loop.jobs, job)]
    index = placing.scores
    loop.state.counts[ATTEMPTS] += pods.shape[0]
    for i in range(pods.shape[0]):
        pod = pods[i]
        column, draw = jobs.column[pod], draw_for(pod, (jobs.random_ties, jobs.seed))
        if placing.scans or nodes.shape[0] < placing.tied.shape[0]:
            node = scan_best_node(index, placing.single, placing.single_scratch, placing.tied, nodes, column, draw)
        else:
            node = best_node(index, column, draw)
        if node < 0:
            release_pods(loop, placing, pods[:i])
            return False
        loop.running.node[pod] = node
        _charge_index(loop, placing, pod, 1.0)
        take(loop.free, loop.needs, pod, node, loop.running.units[pod])
    return True


@no_refcount_kernel
def _add_usage(loop: Loop, pod: int, sign: int) -> None:
    jobs, state, share = loop.jobs, loop.state, 0.0
    tenant = jobs.tenant[jobs.job_of[pod]]
    for r in range(jobs.capacity.shape[0]):
        state.used[tenant, r] += sign * loop.needs.request[pod, r]
        share = max(share, state.used[tenant, r] / jobs.capacity[r])
    state.share[tenant] = share / jobs.weight[tenant]


@no_refcount_kernel
def _position(running: RunningPods, count: int, end_ns: int, pod: int) -> int:
    """Return the position of a pod among the first `count` running pods, which are sorted by end and then by row."""
    low, high = 0, count
    while low < high:
        middle = (low + high) >> 1
        if (running.end_ns[middle], running.row[middle]) < (end_ns, pod):
            low = middle + 1
        else:
            high = middle
    return low


@no_refcount_kernel
def _insert(column: Ints, value: int) -> None:
    """Move the entries back by one, dropping the last, and put `value` first."""
    for i in range(column.shape[0] - 1, 0, -1):
        column[np.uint64(i)] = column[np.uint64(i - 1)]
    column[0] = value


@no_refcount_kernel
def _drop_first(column: Ints) -> None:
    for i in range(column.shape[0] - 1):
        column[i] = column[i + 1]


@no_refcount_kernel
def start_job(loop: Loop, job: int, now_ns: int) -> None:
    """Bind the pods of a placed job."""
    jobs, state, running, counts = loop.jobs, loop.state, loop.running, loop.state.counts
    remove(state.waiting, jobs.scan_rank[job])
    state.started[job], state.expected_ns[job] = True, add_time(now_ns, jobs.estimate_ns[job])
    for pod in jobs.members[member_span(jobs, job)]:
        emit(loop, now_ns, BOUND, pod, running.node[pod])
        push(state.timers, counts, TIMERS, add_time(now_ns, jobs.lifetime_ns[pod]), pod)
        if jobs.mode == BACKFILL:
            position = _position(running, counts[RUNNING], state.expected_ns[job], pod)
            _insert(running.end_ns[position : counts[RUNNING] + 1], state.expected_ns[job])
            _insert(running.row[position : counts[RUNNING] + 1], pod)
        elif jobs.mode == BY_SHARE:
            _add_usage(loop, pod, 1)
        counts[RUNNING] += 1


@no_refcount_kernel
def complete_due(loop: Loop, placing: Placing, now_ns: int) -> None:
    jobs, state, running, counts = loop.jobs, loop.state, loop.running, loop.state.counts
    while counts[TIMERS] > 0 and state.timers[0, 0] == now_ns:
        pod = state.timers[1, 0]
        counts[TIMERS] -= 1
        pop(state.timers, counts[TIMERS])
        _charge_index(loop, placing, pod, -1.0)
        add_pod(loop.free, loop.needs, pod, running.node[pod], running.units[pod], 1)
        emit(loop, now_ns, ENDED, pod, running.node[pod])
        if jobs.mode == BACKFILL:
            position = _position(running, counts[RUNNING], state.expected_ns[jobs.job_of[pod]], pod)
            _drop_first(running.end_ns[position : counts[RUNNING]])
            _drop_first(running.row[position : counts[RUNNING]])
        elif jobs.mode == BY_SHARE:
            _add_usage(loop, pod, -1)
        counts[RUNNING] -= 1
