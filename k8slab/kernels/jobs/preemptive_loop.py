"""A compiled event loop for preemptive queues whose jobs run at speed 1.

It makes the decisions of `application.jobs.preemptive_pass`, and keeps the accounts of `application.jobs.progress`.
Each pass orders all unfinished jobs, so it takes time in proportion to their number.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np

from k8slab.kernels._numba.jit import inlined_kernel, kernel, no_refcount_kernel
from k8slab.kernels.arrays import Floats, Ints
from k8slab.kernels.jobs.capacity import NEVER, add_pod, covers
from k8slab.kernels.jobs.expressions import INPUT, Program, evaluate
from k8slab.kernels.jobs.loop_state import (
    ARRIVED,
    ATTEMPTS,
    BLOCK,
    DELAYED,
    EVENTS,
    HEADS,
    NOW,
    QUEUED,
    STOPPED,
    UNBOUND,
    Loop,
    Placing,
    add_time,
    emit,
    job_fits,
    member_span,
    place_job,
    release_pods,
)
from k8slab.kernels.runtime.fast_forward_columns import ADDED, BOUND, ENDED

# The attributes of `QueuedJob` that change, in the order of their numbers as inputs of a program.
INPUTS = ("running", "wait_s", "attained_s", "attained_gpu_s", "position", "last_key", "done_s", "remaining_s")
# The entry of `LoopState.counts` that holds the time of the queue's timer.
TIMER_NS = HEADS


class Work(NamedTuple):
    """The progress of J jobs. The columns up to `last_key` are those of `JobProgress`.

    saved_ns, end_ns : int64[J]  the work at the last checkpoint, and the time at which a running job ends
    interval_ns      : the time between checkpoints, or -1
    saves            : whether a preempted job keeps all its work
    """

    done_ns: Ints
    attained_ns: Ints
    attained_gpu_s: Floats
    since_ns: Ints
    resume_ns: Ints
    cost_ns: Ints
    overhead_ns: Ints
    lost_ns: Ints
    requeues: Ints
    preemptions: Ints
    position: Ints
    last_key: Floats
    saved_ns: Ints
    end_ns: Ints
    submit_ns: Ints
    duration_ns: Ints
    gpus: Floats
    interval_ns: int
    start_cost_ns: int
    restart_cost_ns: int
    saves: bool


class Queue(NamedTuple):
    """The order of the jobs. `LoopState.queue` holds those that wait or run, in the order of the last pass.

    order, timer : the queue's functions; `timer` has no results if there is none
    fits         : int64[J]  for each place in the queue, 1 if the total capacity suffices for that job in this pass
    slots, pods  : int64[J] and int64[P]  scratch
    left, room   : int64[R]  scratch
    """

    order: Program
    timer: Program
    fits: Ints
    slots: Ints
    pods: Ints
    left: Ints
    room: Ints


@inlined_kernel
def _read(work: Work, number: int, job: int, now_ns: int) -> float:
    """Return one of the INPUTS of a job."""
    held_ns = now_ns - work.since_ns[job] if work.since_ns[job] < NEVER else 0
    if number <= 1:
        return (now_ns - work.submit_ns[job]) / 1e9 if number else 1.0 if work.since_ns[job] < NEVER else 0.0
    if number == 2:
        return float((work.attained_ns[job] + held_ns) / 1e9)
    if number == 3:
        return float(work.attained_gpu_s[job] + held_ns / 1e9 * work.gpus[job])
    if number <= 5:
        position = work.position[job]
        return float(work.last_key[job] if number == 5 else position if position < NEVER else np.inf)
    done_ns = float(work.done_ns[job]) + max(now_ns - max(work.since_ns[job], work.resume_ns[job]), 0)
    done_ns = min(done_ns, float(work.duration_ns[job]))
    if number == 6:
        return done_ns / 1e9
    return float((work.duration_ns[job] - done_ns) / 1e9 if work.duration_ns[job] < NEVER else np.inf)


@no_refcount_kernel
def _run(program: Program, work: Work, jobs: Ints, now_ns: int) -> bool:
    for at in range(program.code.shape[0]):
        if program.code[at, 0] == INPUT:
            number, out = program.code[at, 1], program.registers[at]
            for i in range(jobs.shape[0]):
                out[i] = _read(work, number, jobs[i], now_ns)
    return bool(evaluate(program, jobs))


@inlined_kernel
def _precedes(order: Program, submit_ns: Ints, jobs: Ints, slot: int, other: int) -> bool:
    for at in order.results:
        if order.registers[at, slot] != order.registers[at, other]:
            return bool(order.registers[at, slot] < order.registers[at, other])
    return bool((submit_ns[jobs[slot]], jobs[slot]) < (submit_ns[jobs[other]], jobs[other]))


@no_refcount_kernel
def _sort(order: Program, work: Work, slots: Ints, jobs: Ints) -> None:
    """Sort the jobs by their keys. Few change places between passes, so this is an insertion sort."""
    for slot in range(jobs.shape[0]):
        work.last_key[jobs[slot]], at = order.registers[order.results[0], slot], slot
        while at > 0 and _precedes(order, work.submit_ns, jobs, slot, slots[at - 1]):
            slots[at] = slots[at - 1]
            at -= 1
        slots[at] = slot
    for at in range(jobs.shape[0]):
        slots[at] = jobs[slots[at]]
    for at in range(jobs.shape[0]):
        jobs[at], work.position[slots[at]] = slots[at], at


@no_refcount_kernel
def _stop(work: Work, job: int, now_ns: int) -> None:
    """Bring the accounts of a running job up to date, and mark it as not running."""
    since_ns, resume_ns = work.since_ns[job], work.resume_ns[job]
    work.attained_ns[job] += now_ns - since_ns
    work.attained_gpu_s[job] += (now_ns - since_ns) / 1e9 * work.gpus[job]
    work.overhead_ns[job] += max(min(now_ns, resume_ns) - max(since_ns, resume_ns - work.cost_ns[job]), 0)
    begin_ns = max(since_ns, resume_ns)
    if now_ns > begin_ns:
        checkpoint_ns = now_ns - (now_ns - resume_ns) % max(work.interval_ns, 1)
        if work.interval_ns >= 0 and checkpoint_ns > begin_ns:
            work.saved_ns[job] = work.done_ns[job] + checkpoint_ns - begin_ns
        work.done_ns[job] += now_ns - begin_ns
    work.since_ns[job] = work.resume_ns[job] = work.end_ns[job] = NEVER


@no_refcount_kernel
def _preempt(loop: Loop, placing: Placing, work: Work, job: int, now_ns: int) -> None:
    pods = loop.jobs.members[member_span(loop.jobs, job)]
    release_pods(loop, placing, pods)
    for pod in pods:
        emit(loop, now_ns, UNBOUND, pod, loop.running.node[pod])
    _stop(work, job, now_ns)
    if work.saves:
        work.saved_ns[job] = work.done_ns[job]
    work.lost_ns[job] += work.done_ns[job] - work.saved_ns[job]
    work.done_ns[job] = work.saved_ns[job]
    work.preemptions[job] += 1
    work.requeues[job] += 1


@no_refcount_kernel
def _start(loop: Loop, placing: Placing, work: Work, job: int, now_ns: int) -> bool:
    if not place_job(loop, placing, job, loop.nodes):
        return False
    for pod in loop.jobs.members[member_span(loop.jobs, job)]:
        emit(loop, now_ns, BOUND, pod, loop.running.node[pod])
    has_run = work.attained_ns[job] > 0 or work.done_ns[job] > 0
    work.cost_ns[job] = work.restart_cost_ns if has_run else work.start_cost_ns
    work.since_ns[job], work.resume_ns[job] = now_ns, add_time(now_ns, work.cost_ns[job])
    left_ns = work.duration_ns[job] - work.done_ns[job]
    work.end_ns[job] = add_time(work.resume_ns[job], left_ns) if work.duration_ns[job] < NEVER else NEVER
    return True


@no_refcount_kernel
def _fits_after(loop: Loop, job: int, victim: int, sign: int) -> bool:
    """Release a victim in `loop.free` (sign 1) or charge it again (-1). Return whether `job`, unless -1, then fits."""
    for pod in loop.jobs.members[member_span(loop.jobs, victim)]:
        add_pod(loop.free, loop.needs, pod, loop.running.node[pod], loop.running.units[pod], sign)
    return bool(job >= 0 and job_fits(loop, loop.free, job))


@no_refcount_kernel
def _choose_victims(loop: Loop, queue: Queue, work: Work, at: int) -> int:
    """Write the jobs that must stop for the job at this place to `queue.slots`, and return their number.

    Entries of -1 are to be skipped. The result is 0 if stopping all later jobs does not help.
    """
    jobs, victims, count, fits = loop.state.queue, queue.slots, 0, False
    for has_room in range(2):
        later = loop.state.counts[QUEUED] - 1
        while later > at and not fits:
            if work.since_ns[jobs[later]] < NEVER and queue.fits[later] == has_room:
                victims[count], fits = jobs[later], _fits_after(loop, jobs[at], jobs[later], 1)
                count += 1
            later -= 1
    for k in range(count - 2 if fits else -1, -1, -1):
        if _fits_after(loop, jobs[at], victims[k], -1):
            victims[k] = -1
        else:
            _fits_after(loop, -1, victims[k], 1)
    for victim in victims[:count]:
        if victim >= 0:
            _fits_after(loop, -1, victim, -1)
    return count if fits else 0


@inlined_kernel
def _add_total(amounts: Ints, total: Ints, job: int, sign: int) -> None:
    for r in range(amounts.shape[0]):
        amounts[r] += sign * total[job, r]


@no_refcount_kernel
def _start_in_order(loop: Loop, placing: Placing, queue: Queue, work: Work, now_ns: int) -> None:
    # `room` is the free capacity, plus that of the running jobs after the current place.
    jobs, total, left, room = loop.state.queue[: loop.state.counts[QUEUED]], loop.jobs.total, queue.left, queue.room
    for r in range(room.shape[0]):
        room[r] = loop.free.total[r]
    for job in jobs:
        if work.since_ns[job] < NEVER:
            _add_total(room, total, job, 1)
    for r in range(room.shape[0]):
        left[r] = room[r]
    for at in range(jobs.shape[0]):
        queue.fits[at] = 1 if covers(left, total[jobs[at]]) else 0
        _add_total(left, total, jobs[at], -queue.fits[at])
    for at in range(jobs.shape[0]):
        job = jobs[at]
        if work.since_ns[job] == NEVER and covers(room, total[job]):
            count = -1 if job_fits(loop, loop.free, job) else _choose_victims(loop, queue, work, at)
            for victim in queue.slots[: max(count, 0)]:
                if victim >= 0:
                    _preempt(loop, placing, work, victim, now_ns)
            if count != 0:
                _start(loop, placing, work, job, now_ns)
        if work.since_ns[job] < NEVER:
            _add_total(room, total, job, -1)
        elif loop.jobs.mode == BLOCK and job_fits(loop, loop.drained, job):
            return


@no_refcount_kernel
def _finish_due(loop: Loop, placing: Placing, queue: Queue, work: Work, now_ns: int) -> None:
    """End the due jobs, with their pods in the order of the rows."""
    counts, pods, kept, count = loop.state.counts, queue.pods, 0, 0
    for job in loop.state.queue[: counts[QUEUED]]:
        if work.end_ns[job] != now_ns:
            loop.state.queue[kept] = job
            kept += 1
            continue
        _stop(work, job, now_ns)
        for pod in loop.jobs.members[member_span(loop.jobs, job)]:
            at = count
            while at > 0 and pods[at - 1] > pod:
                pods[at] = pods[at - 1]
                at -= 1
            pods[at], count = pod, count + 1
    counts[QUEUED] = kept
    release_pods(loop, placing, pods[:count])
    for pod in pods[:count]:
        emit(loop, now_ns, ENDED, pod, loop.running.node[pod])


@no_refcount_kernel
def _step(loop: Loop, placing: Placing, queue: Queue, work: Work, now_ns: int) -> bool:
    """End the due jobs, admit the due pods, and make one pass. Return False if a function's value is invalid."""
    state, counts, arriving = loop.state, loop.state.counts, loop.conditions.arriving
    first_arrival = counts[ARRIVED]
    _finish_due(loop, placing, queue, work, now_ns)
    while counts[ARRIVED] < arriving.shape[0] and loop.conditions.arrival_ns[counts[ARRIVED]] == now_ns:
        job = loop.jobs.job_of[arriving[counts[ARRIVED]]]
        emit(loop, now_ns, ADDED, arriving[counts[ARRIVED]], -1)
        counts[ARRIVED] += 1
        state.arrived[job] += 1
        if state.arrived[job] == loop.jobs.size[job]:
            state.queue[counts[QUEUED]] = job
            counts[QUEUED] += 1
    jobs = state.queue[: counts[QUEUED]]
    if not _run(queue.order, work, jobs, now_ns):
        return False
    _sort(queue.order, work, queue.slots, jobs)
    _start_in_order(loop, placing, queue, work, now_ns)
    for pod in arriving[first_arrival : counts[ARRIVED]]:
        if work.since_ns[loop.jobs.job_of[pod]] == NEVER:
            state.delayed[0, counts[DELAYED]], state.delayed[1, counts[DELAYED]] = now_ns, pod
            counts[DELAYED] += 1
    is_valid, delay_s = _run(queue.timer, work, jobs, now_ns), np.inf
    for at in queue.timer.results:
        for i in range(jobs.shape[0]):
            delay_s = min(delay_s, queue.timer.registers[at, i])
    counts[TIMER_NS] = add_time(now_ns, max(int(np.rint(delay_s * 1e9)), 1)) if 0 < delay_s < NEVER / 1e9 else NEVER
    return bool(is_valid and delay_s > 0)


@kernel
def advance(loop: Loop, placing: Placing, queue: Queue, work: Work, before_ns: int, max_steps: int) -> None:
    """Simulate the time steps before `before_ns`, while the event buffer has room, and at most `max_steps`.

    The counts NOW and STOPPED are then the time of the last step, and whether a function's value was invalid in it.
    """
    counts, arrival_ns = loop.state.counts, loop.conditions.arrival_ns
    counts[EVENTS] = counts[DELAYED] = counts[ATTEMPTS] = 0
    for _ in range(max_steps):
        now_ns = min(counts[TIMER_NS], arrival_ns[counts[ARRIVED]] if counts[ARRIVED] < arrival_ns.shape[0] else NEVER)
        for job in loop.state.queue[: counts[QUEUED]]:
            now_ns = min(now_ns, work.end_ns[job])
        if now_ns >= before_ns or counts[EVENTS] + 3 * queue.pods.shape[0] > loop.events.pod.shape[0]:
            return
        counts[NOW] = now_ns
        if not _step(loop, placing, queue, work, now_ns):
            counts[STOPPED] = True
            return
