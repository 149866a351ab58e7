"""A compiled event loop for job queues: arrivals, scheduling passes and completions.

It makes the decisions of `application.jobs.scheduling_pass`, with the same capacity tests and the placement service's
score index, and records them in an event buffer. Every job needs all its pods, and may use any nodes. The queue's
order is either fixed, or by tenant share.
"""

from __future__ import annotations

import numpy as np

from k8slab.kernels._numba.jit import inlined_kernel, kernel, no_refcount_kernel
from k8slab.kernels.jobs.capacity import (
    NEVER,
    RunningPods,
    add_pod,
    covers,
    packs,
    shadow_time,
    spare_nodes,
)
from k8slab.kernels.jobs.loop_state import (
    ARRIVED,
    ATTEMPTS,
    BACKFILL,
    BLOCK,
    BY_SHARE,
    DELAYED,
    EVENTS,
    HEADS,
    RUNNING,
    SKIP,
    TIMERS,
    Loop,
    Placing,
    add_time,
    complete_due,
    emit,
    job_fits,
    member_span,
    place_job,
    push,
    release_pods,
    start_job,
)
from k8slab.kernels.jobs.waiting_tree import insert, next_waiting
from k8slab.kernels.runtime.fast_forward_columns import ADDED
from k8slab.kernels.runtime.timers import pop


@no_refcount_kernel
def _admit_due(loop: Loop, now_ns: int) -> None:
    """Let the due pods arrive, and queue each job that is then complete and not too large."""
    jobs, state, counts = loop.jobs, loop.state, loop.state.counts
    while counts[ARRIVED] < jobs.arriving.shape[0] and jobs.arrival_ns[counts[ARRIVED]] == now_ns:
        pod = jobs.arriving[counts[ARRIVED]]
        job = jobs.job_of[pod]
        counts[ARRIVED] += 1
        emit(loop, now_ns, ADDED, pod, -1)
        state.missing[job] -= 1
        if state.missing[job] > 0:
            continue
        if not job_fits(loop, loop.drained, job):
            state.missing[job] = -1
        elif jobs.mode in (BLOCK, BACKFILL):
            push(state.heads, counts, HEADS, jobs.rank[job], job)


@no_refcount_kernel
def _try_start(loop: Loop, placing: Placing, job: int, now_ns: int) -> bool:
    if not (job_fits(loop, loop.free, job) and place_job(loop, placing, job, loop.domains.nodes)):
        return False
    start_job(loop, job, now_ns)
    return True


@no_refcount_kernel
def _start_heads(loop: Loop, placing: Placing, now_ns: int) -> int:
    """Start jobs in order while they fit. Return the first that does not, or -1."""
    state, counts = loop.state, loop.state.counts
    while counts[HEADS] > 0:
        job = state.heads[1, 0]
        if not state.started[job] and not _try_start(loop, placing, job, now_ns):
            return int(job)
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
    pods, total = loop.jobs.members[member_span(loop.jobs, head)], loop.jobs.total[head]
    return int(shadow_time(future, loop.needs, pods, pods.shape[0], total, loop.domains, ending, now_ns))


@inlined_kernel
def _update_spare(loop: Loop, head: int) -> None:
    for r in range(loop.state.spare.shape[0]):
        loop.state.spare[r] = loop.future.total[r] - loop.jobs.total[head, r]


@no_refcount_kernel
def _keeps_reservation(loop: Loop, head: int, job: int) -> bool:
    """Charge a placed job at the shadow time, unless the head would then no longer fit."""
    running, pods = loop.running, loop.jobs.members[member_span(loop.jobs, job)]
    for pod in pods:
        add_pod(loop.future, loop.needs, pod, running.node[pod], running.units[pod], -1)
    if job_fits(loop, loop.future, head):
        return True
    for pod in pods:
        add_pod(loop.future, loop.needs, pod, running.node[pod], running.units[pod], 1)
    return False


@no_refcount_kernel
def _start_on_spare(loop: Loop, placing: Placing, head: int, job: int, now_ns: int) -> None:
    """Start a job on nodes that the head does not need at its shadow time."""
    jobs, nodes = loop.jobs, loop.domains.nodes
    pods, head_pods = jobs.members[member_span(jobs, job)], jobs.members[member_span(jobs, head)]
    count, is_restricted = spare_nodes(
        loop.free, loop.future, loop.needs, head_pods, head_pods.shape[0], nodes, pods[0], placing.spare
    )
    if is_restricted:
        nodes = placing.spare[:count]
    if not (packs(loop.free, loop.needs, pods, pods.shape[0], nodes) and place_job(loop, placing, job, nodes)):
        return
    if _keeps_reservation(loop, head, job):
        start_job(loop, job, now_ns)
    else:
        release_pods(loop, placing, pods)


@no_refcount_kernel
def _scan(loop: Loop, placing: Placing, head: int, now_ns: int) -> None:
    """Start every waiting job that fits and does not delay `head`, which is -1 if there is no reservation."""
    jobs, state = loop.jobs, loop.state
    shadow_ns = NEVER if head < 0 else -1
    position = -1
    while True:
        window_ns = NEVER if shadow_ns in (-1, NEVER) else shadow_ns - now_ns
        position = next_waiting(state.waiting, position + 1, loop.free.total, state.spare, window_ns)
        if position < 0:
            return
        job = jobs.scan_order[position]
        if job == head or not job_fits(loop, loop.free, job):
            continue
        if shadow_ns < 0:
            shadow_ns = _reserve(loop, head, now_ns)
            _update_spare(loop, head)
        if add_time(now_ns, jobs.estimate_ns[job]) <= shadow_ns:
            _try_start(loop, placing, job, now_ns)
        elif covers(state.spare, jobs.total[job]):
            _start_on_spare(loop, placing, head, job, now_ns)
            _update_spare(loop, head)


@no_refcount_kernel
def _lowest_share_job(loop: Loop) -> int:
    """Return the first job that fits of the tenants with the lowest share that have one, or -1."""
    jobs, state, free = loop.jobs, loop.state, loop.free.total
    best, lowest, position = -1, (np.inf, 0), 0
    while True:
        position = next_waiting(state.waiting, position, free, free, NEVER)
        if position < 0:
            return best
        job = jobs.scan_order[position]
        key = state.share[jobs.tenant[job]], jobs.rank[job]
        if key < lowest and not job_fits(loop, loop.free, job):
            position += 1
            continue
        if key < lowest:
            best, lowest = job, key
        position = jobs.tenant_end[jobs.tenant[job]]


@no_refcount_kernel
def _step(loop: Loop, placing: Placing, now_ns: int) -> None:
    """End the due pods, admit the due arrivals, and make one pass."""
    jobs, state, counts = loop.jobs, loop.state, loop.state.counts
    first_arrival = counts[ARRIVED]
    complete_due(loop, placing, now_ns)
    _admit_due(loop, now_ns)
    head = _start_heads(loop, placing, now_ns)
    for pod in jobs.arriving[first_arrival : counts[ARRIVED]]:
        job = jobs.job_of[pod]
        if jobs.mode != BLOCK and state.missing[job] == 0 and not state.started[job]:
            insert(state.waiting, jobs.scan_rank[job], jobs.total[job], jobs.estimate_ns[job])
    if jobs.mode == BY_SHARE:
        job = _lowest_share_job(loop)
        while job >= 0 and _try_start(loop, placing, job, now_ns):
            job = _lowest_share_job(loop)
    elif jobs.mode == SKIP or (jobs.mode == BACKFILL and head >= 0):
        _scan(loop, placing, head, now_ns)
    for pod in jobs.arriving[first_arrival : counts[ARRIVED]]:
        if not state.started[jobs.job_of[pod]]:
            state.delayed[0, counts[DELAYED]], state.delayed[1, counts[DELAYED]] = now_ns, pod
            counts[DELAYED] += 1


@kernel
def advance(loop: Loop, placing: Placing, until_ns: int, max_events: int) -> bool:
    """Simulate the time steps up to and including `until_ns`. Return False if `max_events` stopped it earlier.

    The events and the delayed pods of this call replace those of the previous one.
    """
    jobs, counts = loop.jobs, loop.state.counts
    counts[EVENTS] = counts[DELAYED] = counts[ATTEMPTS] = 0
    while counts[EVENTS] < max_events:
        now_ns = loop.state.timers[0, 0] if counts[TIMERS] > 0 else NEVER
        if counts[ARRIVED] < jobs.arriving.shape[0]:
            now_ns = min(now_ns, jobs.arrival_ns[counts[ARRIVED]])
        if now_ns > until_ns:
            return True
        _step(loop, placing, now_ns)
    return False
