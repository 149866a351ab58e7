"""A compiled event loop for job queues: arrivals, scheduling passes and completions.

It makes the decisions of `application.jobs.scheduling_pass`, with the same capacity tests and the placement service's
score index, and records them in an event buffer. Every job needs all its pods, and may use any nodes. The queue's
order is either fixed, or by tenant share.

J jobs, P pods, T tenants. Nodes are numbered as in the score index.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.kernels._numba.jit import inlined_kernel, kernel, no_refcount_kernel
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
    shadow_time,
    take,
)
from k8slab.kernels.runtime.fast_forward_columns import ADDED, BOUND, ENDED, EventBuffer
from k8slab.kernels.runtime.timers import pop, sift_up
from k8slab.kernels.scheduling.gpu_fit import charge_gpus
from k8slab.kernels.scheduling.score_index import ScoreIndex, best_node, charge, draw_for, rescore_one, scratch_for

# What a pass does at a job that does not fit. BY_SHARE skips it too, and orders the jobs by tenant share.
BLOCK, SKIP, BACKFILL, BY_SHARE = range(4)
# Indices into LoopState.counts.
EVENTS, ARRIVED, TIMERS, HEADS, LISTED, RUNNING, DELAYED, ATTEMPTS, COUNTERS = range(9)
Scratch = tuple[Floats, Floats, Floats, npt.NDArray[np.int32]]


class LoopJobs(NamedTuple):
    """The constant inputs of the loop.

    arrival_ns, arriving : int64[n]  the arrival times, sorted, and the pod of each
    job_of, lifetime_ns, column : int64[P]  each pod's job, run time and column in the score index
    members     : int64[n]     the pods of job j are `members[first[j] : first[j] + size[j]]`
    first, size, estimate_ns, tenant : int64[J]
    total       : int64[J, R]  the sum of the job's requests
    rank        : int64[J]     the job's unique position in the queue's order
    scan_rank   : int64[J]     the same for the order in which a pass visits the jobs behind the head
    capacity    : float64[R]   the denominators of shares; infinite for resources that do not count
    weight      : float64[T]
    node_rows   : int64[N]     the state's row of each node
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
    scan_rank: Ints
    capacity: Floats
    weight: Floats
    node_rows: Ints
    mode: int
    random_ties: bool
    seed: np.uint64


class LoopState(NamedTuple):
    """The state of the loop, which persists between calls.

    counts   : int64[COUNTERS]
    missing  : int64[J]     the pods that have yet to arrive
    started  : bool[J]
    timers   : int64[2, n]  a heap of completion time and pod
    heads    : int64[2, J]  a heap of rank and job; it may still hold jobs that were backfilled
    listed   : int64[J]     the waiting jobs by `scan_rank`; it may still hold jobs that have started
    rejected : bool[J]      by position in `listed`: the job does not fit in this pass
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
    listed: Ints
    rejected: npt.NDArray[np.bool_]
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
def _span(jobs: LoopJobs, job: int) -> slice:
    """Return the job's part of `members`. A kernel without reference counting cannot return the array."""
    return slice(jobs.first[job], jobs.first[job] + jobs.size[job])


@inlined_kernel
def _later(now_ns: int, duration_ns: int) -> int:
    return now_ns + min(duration_ns, NEVER - now_ns)


@inlined_kernel
def _emit(loop: Loop, at_ns: int, event_type: int, pod: int, node: int) -> None:
    events, k = loop.events, loop.state.counts[EVENTS]
    events.at_ns[k], events.event_type[k], events.pod[k] = at_ns, event_type, pod
    events.node[k] = loop.jobs.node_rows[node] if node >= 0 else -1
    loop.state.counts[EVENTS] = k + 1


@inlined_kernel
def _push(heap: Ints, counts: Ints, counter: int, key: int, value: int) -> None:
    heap[0, counts[counter]], heap[1, counts[counter]] = key, value
    sift_up(heap, counts[counter])
    counts[counter] += 1


@no_refcount_kernel
def _fits(loop: Loop, free: FreeCapacity, job: int) -> bool:
    pods = loop.jobs.members[_span(loop.jobs, job)]
    if not covers(free.total, loop.jobs.total[job]):
        return False
    return bool(first_domain(free, loop.needs, pods, pods.shape[0], loop.domains, 0) >= 0)


# -- Starting and ending pods ----------------------------------------------------------


@no_refcount_kernel
def _charge_index(loop: Loop, index: ScoreIndex, scratch: Scratch, pod: int, sign: float) -> None:
    node, column = loop.running.node[pod], loop.jobs.column[pod]
    charge(index, node, column, sign)
    charge_gpus(index.gpus, pod, column, node, sign)
    rescore_one(index, node, scratch)


@no_refcount_kernel
def _release(loop: Loop, index: ScoreIndex, scratch: Scratch, pods: Ints) -> None:
    for pod in pods:
        _charge_index(loop, index, scratch, pod, -1.0)
        add_pod(loop.free, loop.needs, pod, loop.running.node[pod], loop.running.units[pod], 1)


@no_refcount_kernel
def _place(loop: Loop, index: ScoreIndex, scratch: Scratch, job: int) -> bool:
    """Let the policy choose a node for each pod of a job, and charge them. Charge nothing if one does not fit."""
    jobs, pods = loop.jobs, loop.jobs.members[_span(loop.jobs, job)]
    loop.state.counts[ATTEMPTS] += pods.shape[0]
    for i in range(pods.shape[0]):
        pod = pods[i]
        node = best_node(index, jobs.column[pod], draw_for(pod, (jobs.random_ties, jobs.seed)))
        if node < 0:
            _release(loop, index, scratch, pods[:i])
            return False
        loop.running.node[pod] = node
        _charge_index(loop, index, scratch, pod, 1.0)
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
def _start(loop: Loop, job: int, now_ns: int) -> None:
    """Bind the pods of a placed job."""
    jobs, state, running, counts = loop.jobs, loop.state, loop.running, loop.state.counts
    state.started[job], state.expected_ns[job] = True, _later(now_ns, jobs.estimate_ns[job])
    for pod in jobs.members[_span(jobs, job)]:
        _emit(loop, now_ns, BOUND, pod, running.node[pod])
        _push(state.timers, counts, TIMERS, _later(now_ns, jobs.lifetime_ns[pod]), pod)
        if jobs.mode == BACKFILL:
            position = _position(running, counts[RUNNING], state.expected_ns[job], pod)
            _insert(running.end_ns[position : counts[RUNNING] + 1], state.expected_ns[job])
            _insert(running.row[position : counts[RUNNING] + 1], pod)
        elif jobs.mode == BY_SHARE:
            _add_usage(loop, pod, 1)
        counts[RUNNING] += 1


@no_refcount_kernel
def _complete_due(loop: Loop, index: ScoreIndex, scratch: Scratch, now_ns: int) -> None:
    jobs, state, running, counts = loop.jobs, loop.state, loop.running, loop.state.counts
    while counts[TIMERS] > 0 and state.timers[0, 0] == now_ns:
        pod = state.timers[1, 0]
        counts[TIMERS] -= 1
        pop(state.timers, counts[TIMERS])
        _charge_index(loop, index, scratch, pod, -1.0)
        add_pod(loop.free, loop.needs, pod, running.node[pod], running.units[pod], 1)
        _emit(loop, now_ns, ENDED, pod, running.node[pod])
        if jobs.mode == BACKFILL:
            position = _position(running, counts[RUNNING], state.expected_ns[jobs.job_of[pod]], pod)
            _drop_first(running.end_ns[position : counts[RUNNING]])
            _drop_first(running.row[position : counts[RUNNING]])
        elif jobs.mode == BY_SHARE:
            _add_usage(loop, pod, -1)
        counts[RUNNING] -= 1


# -- The queue -------------------------------------------------------------------------


@no_refcount_kernel
def _admit_due(loop: Loop, now_ns: int) -> None:
    """Let the due pods arrive, and queue each job that is then complete and not too large."""
    jobs, state, counts = loop.jobs, loop.state, loop.state.counts
    while counts[ARRIVED] < jobs.arriving.shape[0] and jobs.arrival_ns[counts[ARRIVED]] == now_ns:
        pod = jobs.arriving[counts[ARRIVED]]
        job = jobs.job_of[pod]
        counts[ARRIVED] += 1
        _emit(loop, now_ns, ADDED, pod, -1)
        state.missing[job] -= 1
        if state.missing[job] > 0 or not _fits(loop, loop.drained, job):
            continue
        if jobs.mode in (BLOCK, BACKFILL):
            _push(state.heads, counts, HEADS, jobs.rank[job], job)
        if jobs.mode != BLOCK:
            position = counts[LISTED]
            while position > 0 and jobs.scan_rank[state.listed[position - 1]] > jobs.scan_rank[job]:
                state.listed[position] = state.listed[position - 1]
                position -= 1
            state.listed[position] = job
            counts[LISTED] += 1


@no_refcount_kernel
def _drop_started(state: LoopState) -> None:
    kept = 0
    for job in state.listed[: state.counts[LISTED]]:
        state.listed[kept] = job
        kept += not state.started[job]
    state.counts[LISTED] = kept


@no_refcount_kernel
def _start_heads(loop: Loop, index: ScoreIndex, scratch: Scratch, now_ns: int) -> int:
    """Start jobs in order while they fit. Return the first that does not, or -1."""
    state, counts = loop.state, loop.state.counts
    while counts[HEADS] > 0:
        job = state.heads[1, 0]
        if not state.started[job]:
            if not (_fits(loop, loop.free, job) and _place(loop, index, scratch, job)):
                return int(job)
            _start(loop, job, now_ns)
        counts[HEADS] -= 1
        pop(state.heads, counts[HEADS])
    return -1


@no_refcount_kernel
def _reserve(loop: Loop, head: int, now_ns: int) -> int:
    """Return the head's shadow time, and set `loop.future` to the free capacity at that time."""
    free, future, running, count = loop.free, loop.future, loop.running, loop.state.counts[RUNNING]
    for r in range(free.total.shape[0]):
        future.total[r] = free.total[r]
    for node in range(free.resources.shape[0]):
        for r in range(free.resources.shape[1]):
            future.resources[node, r] = free.resources[node, r]
        for device in range(free.gpus.shape[1]):
            future.gpus[node, device] = free.gpus[node, device]
    ending = RunningPods(running.end_ns[:count], running.row[:count], running.pod, running.node, running.units)
    pods, total = loop.jobs.members[_span(loop.jobs, head)], loop.jobs.total[head]
    return int(shadow_time(future, loop.needs, pods, pods.shape[0], total, loop.domains, ending, now_ns))


@inlined_kernel
def _within_spare(loop: Loop, head: int, job: int) -> bool:
    """Return whether the total free capacity at the shadow time holds both jobs."""
    total, short = loop.jobs.total, False
    for r in range(total.shape[1]):
        short |= total[job, r] + total[head, r] > loop.future.total[r]
    return not short


@no_refcount_kernel
def _keeps_reservation(loop: Loop, head: int, job: int) -> bool:
    """Charge a placed job at the shadow time, unless the head would then no longer fit."""
    running, pods = loop.running, loop.jobs.members[_span(loop.jobs, job)]
    for pod in pods:
        add_pod(loop.future, loop.needs, pod, running.node[pod], running.units[pod], -1)
    if _fits(loop, loop.future, head):
        return True
    for pod in pods:
        add_pod(loop.future, loop.needs, pod, running.node[pod], running.units[pod], 1)
    return False


@no_refcount_kernel
def _scan(loop: Loop, index: ScoreIndex, scratch: Scratch, head: int, now_ns: int) -> None:
    """Start every listed job that fits and does not delay `head`, which is -1 if there is no reservation."""
    jobs, state = loop.jobs, loop.state
    shadow_ns = NEVER if head < 0 else -1
    for job in state.listed[: state.counts[LISTED]]:
        if not covers(loop.free.total, jobs.total[job]) or state.started[job] or job == head:
            continue
        if shadow_ns < 0:
            if not _fits(loop, loop.free, job):
                continue
            shadow_ns = _reserve(loop, head, now_ns)
        overruns = _later(now_ns, jobs.estimate_ns[job]) > shadow_ns
        if overruns and not _within_spare(loop, head, job):
            continue
        if not (_fits(loop, loop.free, job) and _place(loop, index, scratch, job)):
            continue
        if overruns and not _keeps_reservation(loop, head, job):
            _release(loop, index, scratch, jobs.members[_span(jobs, job)])
        else:
            _start(loop, job, now_ns)


@no_refcount_kernel
def _start_by_share(loop: Loop, index: ScoreIndex, scratch: Scratch, now_ns: int) -> None:
    """Repeatedly start the first job that fits of the tenants with the lowest share."""
    jobs, state, count = loop.jobs, loop.state, loop.state.counts[LISTED]
    for position in range(count):
        state.rejected[position] = False
    while True:
        best, lowest = -1, np.inf
        for position in range(count):
            job = state.listed[position]
            if state.rejected[position] or state.share[jobs.tenant[job]] >= lowest:
                continue
            if covers(loop.free.total, jobs.total[job]) and _fits(loop, loop.free, job):
                best, lowest = position, state.share[jobs.tenant[job]]
            else:
                state.rejected[position] = True
        if best < 0:
            return
        state.rejected[best] = True
        if _place(loop, index, scratch, state.listed[best]):
            _start(loop, state.listed[best], now_ns)


@no_refcount_kernel
def _step(loop: Loop, index: ScoreIndex, scratch: Scratch, now_ns: int) -> None:
    """End the due pods, admit the due arrivals, and make one pass."""
    jobs, state, counts = loop.jobs, loop.state, loop.state.counts
    first_arrival = counts[ARRIVED]
    _complete_due(loop, index, scratch, now_ns)
    _admit_due(loop, now_ns)
    head = _start_heads(loop, index, scratch, now_ns)
    if jobs.mode == BY_SHARE:
        _start_by_share(loop, index, scratch, now_ns)
    elif jobs.mode == SKIP or (jobs.mode == BACKFILL and head >= 0):
        _scan(loop, index, scratch, head, now_ns)
    _drop_started(state)
    for pod in jobs.arriving[first_arrival : counts[ARRIVED]]:
        if not state.started[jobs.job_of[pod]]:
            state.delayed[0, counts[DELAYED]], state.delayed[1, counts[DELAYED]] = now_ns, pod
            counts[DELAYED] += 1


@kernel
def advance(loop: Loop, index: ScoreIndex, until_ns: int, max_events: int) -> bool:
    """Simulate the time steps up to and including `until_ns`. Return False if `max_events` stopped it earlier.

    The events and the delayed pods of this call replace those of the previous one.
    """
    jobs, counts, scratch = loop.jobs, loop.state.counts, scratch_for(index)
    counts[EVENTS] = counts[DELAYED] = counts[ATTEMPTS] = 0
    while counts[EVENTS] < max_events:
        now_ns = loop.state.timers[0, 0] if counts[TIMERS] > 0 else NEVER
        if counts[ARRIVED] < jobs.arriving.shape[0]:
            now_ns = min(now_ns, jobs.arrival_ns[counts[ARRIVED]])
        if now_ns > until_ns:
            return True
        _step(loop, index, scratch, now_ns)
    return False
