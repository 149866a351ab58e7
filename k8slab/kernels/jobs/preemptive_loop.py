"""A compiled event loop for preemptive queues whose jobs keep their speed while they run.

It makes the decisions of `application.jobs.preemptive_pass`, which explains them, and keeps the accounts of
`application.jobs.work_accounts`. Each pass evaluates the order for the running jobs, and for the waiting jobs that are
not in the `backlog`. It then visits the queue from the first waiting job on.

The queue is stored in two sorted parts. The backlog holds the "steady" waiting jobs, whose sort keys do not change, so
that a pass need not evaluate them. `LoopState.queue` holds all other jobs. In the code, `index` is a position in the
backlog, and `at` is a position among the other jobs. `backlog.before[at]` is the number of backlog jobs that precede
the job at `at`. `next_open` skips the backlog jobs whose shape has failed in the current visit.

If the queue has an allocation function, a pass calls Python instead, and stops and starts the jobs that its `Answer`
names. The backlog then stays empty.

`loop_state` defines the terms pass, shape and row, and the letters of the array sizes.
"""

from collections.abc import Callable
from typing import NamedTuple

import numpy as np

from k8slab.kernels._numba.jit import inlined_kernel, kernel, no_refcount_kernel
from k8slab.kernels.arrays import Floats, Ints
from k8slab.kernels.jobs.accounts import Accounts, run_program
from k8slab.kernels.jobs.backlog import (
    OTHERS,
    SHAPES,
    SIZE,
    Backlog,
    add,
    begin_visit,
    has_failed,
    last_position,
    mark_failed,
    next_open,
    sort_others,
    take_out,
)
from k8slab.kernels.jobs.capacity import NEVER, add_pod, covers, fits_any
from k8slab.kernels.jobs.checkpoint_writes import pauses_ns, written_by
from k8slab.kernels.jobs.expressions import CHANGING, CONSTANT_RESULTS, Program
from k8slab.kernels.jobs.loop_state import (
    ARRIVED,
    ATTEMPTS,
    BLOCK,
    DELAYED,
    EVENTS,
    HEADS,
    NOW,
    QUEUED,
    SKIP,
    STOPPED,
    UNBOUND,
    Loop,
    Placing,
    add_time,
    arrive_due,
    emit,
    job_fits,
    member_span,
    next_step_ns,
    place_job,
    record_delay,
    release_pods,
)
from k8slab.kernels.runtime.fast_forward_columns import BOUND, ENDED

# An entry of `Queue.victims` for a job that may keep running after all.
SPARED = -1
# The entry of `LoopState.counts` that holds the time of the queue's timer. This loop has no heap of heads.
TIMER_NS = HEADS
# A C function that writes the speed of a job that has just been placed to `Work.speed`, unless it fails.
SetSpeed = Callable[[int], None]
# A C function that takes the time, calls the allocation function, and fills in `Answer` and the count TIMER_NS.
Allocate = Callable[[int], None]
# Indices into `Answer.counts`.
STOPS = 0  # the jobs to stop, which come first in `Answer.jobs`
CHANGES = 1  # the jobs to stop or to start; -1 if Python has left no answer for the loop
APPLIED = 2  # those of them that the loop has stopped or started
UNPLACED = 3  # under SKIP: the starts of this call that found no nodes
FIRST_ARRIVAL = 4  # the position of the step's arrivals in the event buffer
ANSWER_COUNTERS = 5


class Answer(NamedTuple):
    """The jobs that an allocation function stops and starts in one pass.

    jobs   : int64[J]  empty if the queue has no such function
    counts : int64[ANSWER_COUNTERS]
    """

    jobs: Ints
    counts: Ints


class Work(NamedTuple):
    """The progress of J jobs. The columns up to `last_key` are those of `JobProgress`.

    saved_ns, end_ns : int64[J]  the work at the last checkpoint, and the time at which a running job ends
    interval_ns      : the time between checkpoints, or -1
    write_ns         : the time to write one
    saves            : whether a preempted job keeps all its work
    has_speeds       : whether the loop calls `SetSpeed`. Otherwise, every job runs at speed 1
    """

    done_ns: Ints
    attained_ns: Ints
    attained_gpu_s: Floats
    since_ns: Ints
    resume_ns: Ints
    cost_ns: Ints
    overhead_ns: Ints
    lost_ns: Ints
    unsaved_ns: Ints
    wasted_ns: Ints
    requeues: Ints
    preemptions: Ints
    speed: Floats
    position: Ints
    last_key: Floats
    saved_ns: Ints
    end_ns: Ints
    submit_ns: Ints
    duration_ns: Ints
    gpus: Floats
    interval_ns: int
    write_ns: int
    start_cost_ns: int
    restart_cost_ns: int
    saves: bool
    has_speeds: bool


class Queue(NamedTuple):
    """The order of the jobs. `LoopState.queue` holds those that wait or run, in the order of the last pass.

    During `advance`, it holds only those that are not in the backlog.

    order, timer    : the queue's functions; `timer` has no results if there is none
    accounts        : the columns of `Work` that these functions read
    within_capacity : int64[J]  1 if the job fits when the cluster, taken as one pool, is emptied and filled in order
    victims         : int64[J]  the result of `_select_victims`
    pods            : int64[P]  scratch for the pods that finish
    left            : int64[R]  the capacity that remains during that filling
    reachable       : int64[R]  the free capacity, plus that of the running jobs after the pass's current job
    answer          : that of the allocation function, which replaces the order and the timer
    """

    order: Program
    timer: Program
    accounts: Accounts
    backlog: Backlog
    within_capacity: Ints
    victims: Ints
    pods: Ints
    left: Ints
    reachable: Ints
    answer: Answer


@inlined_kernel
def _is_running(work: Work, job: int) -> bool:
    return bool(work.since_ns[job] < NEVER)


@no_refcount_kernel
def _sort(order: Program, backlog: Backlog, work: Work, jobs: Ints) -> None:
    """Sort `jobs` by the keys that the order has just computed, and record which of the jobs are steady."""
    for k in range(order.results.shape[0]):
        values = order.registers[order.results[k]]
        for slot in range(jobs.shape[0]):
            backlog.keys[np.uint64(jobs[slot]), k] = values[slot]
    for slot in range(jobs.shape[0]):
        job = jobs[slot]
        # The next pass reads the first key as `last_key`, so a new value can change the order again.
        has_same_inputs = not _is_running(work, job) and work.last_key[job] == backlog.keys[job, 0]
        backlog.steady[job] = order.registers[order.steady, slot] if has_same_inputs else CHANGING
        work.last_key[job] = backlog.keys[job, 0]
    sort_others(backlog, work.submit_ns, jobs)


@inlined_kernel
def _work_in(work: Work, job: int, span_ns: int) -> int:
    """Return the work that a job does in some time, but at most what it has left."""
    speed = work.speed[job]
    if speed != 1:
        # The limit keeps the product within int64.
        span_ns = int(np.rint(span_ns * speed)) if span_ns * speed < 2.0**62 else NEVER // 2
    return int(min(span_ns, work.duration_ns[job] - work.done_ns[job]))


@inlined_kernel
def _time_to_finish(work: Work, job: int) -> int:
    speed = work.speed[job]
    left_ns = work.duration_ns[job] - work.done_ns[job]
    if work.duration_ns[job] == NEVER or (speed <= 0 and left_ns > 0):
        return NEVER
    if speed != 1 and left_ns > 0:  # A division is not exact.
        left_ns = int(np.rint(left_ns / speed)) if left_ns / speed < 2.0**63 else NEVER
    return int(add_time(left_ns, pauses_ns(left_ns, work.interval_ns, work.write_ns)))


@inlined_kernel
def _worked_ns(work: Work, job: int, from_ns: int, until_ns: int) -> int:
    """Return the part of a span in which a job that has resumed writes no checkpoint."""
    if work.write_ns == 0:
        return until_ns - from_ns
    before_ns = written_by(from_ns - work.resume_ns[job], work.interval_ns, work.write_ns)
    writing_ns = written_by(until_ns - work.resume_ns[job], work.interval_ns, work.write_ns) - before_ns
    return int(until_ns - from_ns - writing_ns)


@no_refcount_kernel
def _stop(work: Work, job: int, now_ns: int) -> None:
    """Bring the accounts of a running job up to date, and mark it as not running."""
    since_ns = work.since_ns[job]
    resume_ns = work.resume_ns[job]
    work.attained_ns[job] += now_ns - since_ns
    work.attained_gpu_s[job] += (now_ns - since_ns) / 1e9 * work.gpus[job]
    # The job pays its start cost during the `cost_ns` before `resume_ns`. Count the part of that interval that it ran.
    paid_from_ns = max(since_ns, resume_ns - work.cost_ns[job])
    paid_until_ns = min(now_ns, resume_ns)
    work.overhead_ns[job] += max(paid_until_ns - paid_from_ns, 0)
    # The job makes progress from `resume_ns` on, and completes a checkpoint in each period after that time.
    begin_ns = max(since_ns, resume_ns)
    if now_ns > begin_ns:
        checkpoint_ns = now_ns - (now_ns - resume_ns) % max(work.interval_ns + work.write_ns, 1)
        worked_ns = _worked_ns(work, job, begin_ns, now_ns)
        work.unsaved_ns[job] += worked_ns
        if work.interval_ns >= 0 and checkpoint_ns > begin_ns:
            until_checkpoint_ns = _worked_ns(work, job, begin_ns, checkpoint_ns)
            work.saved_ns[job] = work.done_ns[job] + _work_in(work, job, until_checkpoint_ns)
            work.unsaved_ns[job] = worked_ns - until_checkpoint_ns
        work.overhead_ns[job] += now_ns - begin_ns - worked_ns
        work.done_ns[job] += _work_in(work, job, worked_ns)
    work.speed[job] = 0.0
    work.since_ns[job] = work.resume_ns[job] = work.end_ns[job] = NEVER


@no_refcount_kernel
def _preempt(loop: Loop, placing: Placing, work: Work, job: int, now_ns: int) -> None:
    """Unbind all pods of a running job, and return it to its saved work."""
    pods = loop.jobs.members[member_span(loop.jobs, job)]
    release_pods(loop, placing, pods)
    for pod in pods:
        emit(loop, now_ns, UNBOUND, pod, loop.running.node[pod])
    _stop(work, job, now_ns)
    if work.saves:
        work.saved_ns[job] = work.done_ns[job]
    if work.done_ns[job] > work.saved_ns[job]:
        work.lost_ns[job] += work.done_ns[job] - work.saved_ns[job]
        work.wasted_ns[job] += work.unsaved_ns[job]
    work.unsaved_ns[job] = 0
    work.done_ns[job] = work.saved_ns[job]
    work.preemptions[job] += 1
    work.requeues[job] += 1


@no_refcount_kernel
def _start(loop: Loop, placing: Placing, work: Work, set_speed: SetSpeed, job: int, now_ns: int) -> bool:
    """Place and bind the pods of a job, and set its speed and its end. Return False if a pod finds no node."""
    if not place_job(loop, placing, job, loop.nodes):
        return False
    for pod in loop.jobs.members[member_span(loop.jobs, job)]:
        emit(loop, now_ns, BOUND, pod, loop.running.node[pod])
    has_run = work.attained_ns[job] > 0 or work.done_ns[job] > 0
    work.cost_ns[job] = work.restart_cost_ns if has_run else work.start_cost_ns
    work.since_ns[job] = now_ns
    work.resume_ns[job] = add_time(now_ns, work.cost_ns[job])
    work.speed[job] = -1.0 if work.has_speeds else 1.0
    if work.has_speeds:
        set_speed(job)
    # The speed stays negative if the speed function gave no valid value. The caller raises the error.
    loop.state.counts[STOPPED] |= work.speed[job] < 0
    work.end_ns[job] = add_time(work.resume_ns[job], _time_to_finish(work, job))
    return True


@inlined_kernel
def _release_on_trial(loop: Loop, job: int, victim: int) -> bool:
    """Release a victim in `loop.free` only. Return whether one of its nodes then fits a pod of `job`."""
    smallest = loop.jobs.members[member_span(loop.jobs, job)][-1:]
    fits_a_pod = False
    for pod in loop.jobs.members[member_span(loop.jobs, victim)]:
        node = loop.running.node[pod]
        add_pod(loop.free, loop.needs, pod, node, loop.running.units[pod], 1)
        fits_a_pod = fits_a_pod or fits_any(loop.free, loop.needs, smallest, node)
    return fits_a_pod


@inlined_kernel
def _undo_release(loop: Loop, victim: int) -> None:
    for pod in loop.jobs.members[member_span(loop.jobs, victim)]:
        add_pod(loop.free, loop.needs, pod, loop.running.node[pod], loop.running.units[pod], -1)


@no_refcount_kernel
def _select_victims(loop: Loop, queue: Queue, work: Work, job: int, later: Ints) -> int:
    """Write those of the later jobs that must stop for a job to `queue.victims`, and return the number of entries.

    Some entries may be SPARED. The result is 0 if stopping all later jobs does not help. `loop.free` ends unchanged.
    """
    victims = queue.victims
    count = 0
    fits = False
    # The jobs beyond the total capacity go first, and in each group the last in the queue.
    for within_capacity in range(2):
        at = later.shape[0] - 1
        while at >= 0 and not fits:
            candidate = later[at]
            if _is_running(work, candidate) and queue.within_capacity[candidate] == within_capacity:
                victims[count] = candidate
                count += 1
                # The full test can succeed only if the freed nodes fit a pod.
                fits = _release_on_trial(loop, job, candidate) and job_fits(loop, loop.free, job)
            at -= 1
    if fits:
        # The last victim is needed, but earlier ones may have freed nodes that the job does not use.
        for k in range(count - 2, -1, -1):
            _undo_release(loop, victims[k])
            if job_fits(loop, loop.free, job):
                victims[k] = SPARED
            else:
                _release_on_trial(loop, job, victims[k])
    for victim in victims[:count]:
        if victim != SPARED:
            _undo_release(loop, victim)
    return count if fits else 0


@inlined_kernel
def _make_room(loop: Loop, placing: Placing, queue: Queue, work: Work, job: int, later: Ints, now_ns: int) -> bool:
    """Preempt the later jobs that a waiting job needs, if any. Return whether it then fits."""
    if job_fits(loop, loop.free, job):
        return True
    count = _select_victims(loop, queue, work, job, later)
    for victim in queue.victims[:count]:
        if victim != SPARED:
            _preempt(loop, placing, work, victim, now_ns)
    return bool(count > 0)


@inlined_kernel
def _add_total(amounts: Ints, total: Ints, job: int, sign: int) -> None:
    for r in range(amounts.shape[0]):
        amounts[r] += sign * total[job, r]


@inlined_kernel
def _fill(loop: Loop, queue: Queue, job: int) -> None:
    """Take a job's total request from the pooled capacity `queue.left` if it fits, and record whether it does."""
    queue.within_capacity[job] = 1 if covers(queue.left, loop.jobs.total[job]) else 0
    if queue.within_capacity[job]:
        _add_total(queue.left, loop.jobs.total, job, -1)
    else:
        mark_failed(queue.backlog, loop.jobs.shape[job])


@inlined_kernel
def _count_safe(backlog: Backlog, work: Work, jobs: Ints) -> int:
    """Count the running jobs before the first waiting one. Nothing can happen to them in this pass."""
    at = 0
    while at < jobs.shape[0] and backlog.before[at] == 0 and _is_running(work, jobs[at]):
        at += 1
    return at


@no_refcount_kernel
def _mark_within_capacity(loop: Loop, queue: Queue, work: Work, jobs: Ints, safe: int) -> None:
    """Compute `queue.reachable` and `queue.within_capacity` for a pass.

    The first `safe` jobs run and cannot be preempted. `reachable` is the total capacity that would be free if all other
    jobs stopped. The other jobs then take their requests from a copy of it, in order, as far as they fit.
    """
    backlog = queue.backlog
    reachable = queue.reachable
    for r in range(reachable.shape[0]):
        reachable[r] = loop.free.total[r]
    for job in jobs[safe:]:
        if _is_running(work, job):
            _add_total(reachable, loop.jobs.total, job, 1)
    for r in range(reachable.shape[0]):
        queue.left[r] = reachable[r]
    begin_visit(backlog)
    # Visit the whole queue in order: before each of `jobs` come the backlog jobs that precede it.
    index = 0
    for at in range(safe, jobs.shape[0]):
        index = next_open(backlog, index, at)
        while index < backlog.before[at]:
            _fill(loop, queue, backlog.jobs[index])
            index = next_open(backlog, index + 1, at)
        _fill(loop, queue, jobs[at])


@no_refcount_kernel
def _start_in_order(
    loop: Loop, placing: Placing, queue: Queue, work: Work, set_speed: SetSpeed, safe: int, now_ns: int
) -> None:
    """Visit the queue after the safe jobs, and start each waiting job that fits or can preempt.

    The capacity that a job can reach only shrinks on each node, so a shape that has failed fails for the whole pass.
    """
    jobs = loop.state.queue
    counts = loop.state.counts
    total = loop.jobs.total
    backlog = queue.backlog
    begin_visit(backlog)
    # The queue is the merge of `jobs` from `at` on, and of the backlog from `index` on.
    at = safe
    index = next_open(backlog, 0, at)
    while at < counts[QUEUED] or index < backlog.before[at]:
        in_backlog = index < backlog.before[at]
        job = backlog.jobs[index] if in_backlog else jobs[at]
        shape = loop.jobs.shape[job]
        if not _is_running(work, job) and not has_failed(backlog, shape) and covers(queue.reachable, total[job]):
            fits = _make_room(loop, placing, queue, work, job, jobs[at : counts[QUEUED]], now_ns)
            is_started = fits and _start(loop, placing, work, set_speed, job, now_ns)
            # A job that starts moves from the backlog to position `at` of the other jobs.
            if is_started and in_backlog:
                counts[QUEUED] += 1
                take_out(backlog, index, jobs[: counts[QUEUED]], at)
                in_backlog = False
        # Later jobs cannot preempt a running job. A waiting job blocks them under BLOCK, unless it can never run.
        if _is_running(work, job):
            _add_total(queue.reachable, total, job, -1)
        elif loop.jobs.mode == BLOCK and job_fits(loop, loop.drained, job):
            return
        else:
            mark_failed(backlog, shape)
        if not in_backlog:
            at += 1
        index = next_open(backlog, index, at)


@no_refcount_kernel
def _end_pass(loop: Loop, queue: Queue, work: Work) -> float:
    """Record the positions, move the steady waiting jobs to the backlog, and return the least value of the timer."""
    jobs = loop.state.queue
    backlog = queue.backlog
    timer = queue.timer
    least_s = backlog.delay_s[0] if backlog.counts[SIZE] else np.inf
    kept = 0
    for at in range(loop.state.counts[QUEUED]):
        job = jobs[at]
        # The jobs before this one are `index` jobs in the backlog, and `kept` jobs outside it.
        moved_to_backlog = at - kept
        index = backlog.before[at] + moved_to_backlog
        work.position[job] = kept + index
        delay_s = np.inf
        for result in timer.results:
            delay_s = min(delay_s, timer.registers[result, at])
        least_s = min(least_s, delay_s)
        is_steady = backlog.steady[job] != CHANGING and timer.registers[timer.steady, at] == CONSTANT_RESULTS
        # The backlog stores one timer value for all its jobs, so a job joins only if it has that value or is the first.
        if is_steady and not _is_running(work, job) and (delay_s == backlog.delay_s[0] or not backlog.counts[SIZE]):
            backlog.delay_s[0] = delay_s
            add(backlog, index, job, loop.jobs.shape[job])
        else:
            jobs[kept] = job
            backlog.last_before[kept] = index
            kept += 1
    loop.state.counts[QUEUED] = backlog.counts[OTHERS] = kept
    return float(least_s)


@no_refcount_kernel
def _empty_backlog(backlog: Backlog, position: Ints, jobs: Ints, counts: Ints) -> None:
    """Merge the backlog into `jobs`, so that the caller sees the whole queue in order."""
    if backlog.counts[SIZE]:
        # From the back, because each job moves to a later place.
        for at in range(counts[QUEUED] - 1, -1, -1):
            jobs[position[jobs[at]]] = jobs[at]
    for index in range(backlog.counts[SIZE]):
        job = backlog.jobs[index]
        at = last_position(backlog, index)
        jobs[at] = job
        position[job] = at
        backlog.per_shape[backlog.shapes[index]] = 0
    counts[QUEUED] += backlog.counts[SIZE]
    backlog.counts[SIZE] = backlog.counts[SHAPES] = 0


@no_refcount_kernel
def _finish_due(loop: Loop, placing: Placing, queue: Queue, work: Work, now_ns: int) -> None:
    """End the due jobs, with their pods in the order of the rows."""
    counts = loop.state.counts
    pods = queue.pods
    kept = 0  # the jobs that stay in the queue
    count = 0  # the pods that end
    for job in loop.state.queue[: counts[QUEUED]]:
        if work.end_ns[job] != now_ns:
            loop.state.queue[kept] = job
            kept += 1
            continue
        _stop(work, job, now_ns)
        for pod in loop.jobs.members[member_span(loop.jobs, job)]:
            # Insert the pod into `pods[:count]`, which stays sorted.
            at = count
            while at > 0 and pods[at - 1] > pod:
                pods[at] = pods[at - 1]
                at -= 1
            pods[at] = pod
            count += 1
    counts[QUEUED] = kept
    release_pods(loop, placing, pods[:count])
    for pod in pods[:count]:
        emit(loop, now_ns, ENDED, pod, loop.running.node[pod])


@no_refcount_kernel
def _pass_by_order(loop: Loop, placing: Placing, queue: Queue, work: Work, set_speed: SetSpeed, now_ns: int) -> bool:
    """Start and preempt jobs by the queue's order, and set the timer. Return False if a function's value is invalid."""
    state = loop.state
    counts = state.counts
    jobs = state.queue[: counts[QUEUED]]
    if not run_program(queue.order, queue.accounts, jobs, now_ns):
        return False
    _sort(queue.order, queue.backlog, work, jobs)
    safe = _count_safe(queue.backlog, work, jobs)
    _mark_within_capacity(loop, queue, work, jobs, safe)
    _start_in_order(loop, placing, queue, work, set_speed, safe, now_ns)
    is_valid = run_program(queue.timer, queue.accounts, state.queue[: counts[QUEUED]], now_ns)
    delay_s = _end_pass(loop, queue, work)
    # An infinite delay means no timer. A delay that is not positive is invalid.
    if 0 < delay_s < NEVER / 1e9:
        delay_ns = max(int(np.rint(delay_s * 1e9)), 1)
        counts[TIMER_NS] = add_time(now_ns, delay_ns)
    else:
        counts[TIMER_NS] = NEVER
    return bool(is_valid and delay_s > 0)


@no_refcount_kernel
def _apply_answer(loop: Loop, placing: Placing, answer: Answer, work: Work, set_speed: SetSpeed, now_ns: int) -> bool:
    """Stop and start the jobs of an answer. Return False if there is none, or if a job that must start cannot."""
    counts = answer.counts
    counts[APPLIED] = 0
    for job in answer.jobs[: max(counts[CHANGES], 0)]:
        if counts[APPLIED] < counts[STOPS]:
            _preempt(loop, placing, work, job, now_ns)
        elif not _start(loop, placing, work, set_speed, job, now_ns):
            if loop.jobs.mode != SKIP:
                return False
            counts[UNPLACED] += 1
        counts[APPLIED] += 1
    return bool(counts[CHANGES] >= 0)


@no_refcount_kernel
def _step(
    loop: Loop, placing: Placing, queue: Queue, work: Work, set_speed: SetSpeed, allocate: Allocate, now_ns: int
) -> bool:
    """End the due jobs, admit the due pods, and make one pass. Return False if the pass is not complete."""
    state = loop.state
    counts = state.counts
    first_event = counts[EVENTS]
    _finish_due(loop, placing, queue, work, now_ns)
    first_arrival = counts[EVENTS]
    arrive_due(loop, first_event, now_ns)
    arrived = loop.events.pod[first_arrival : counts[EVENTS]]
    for pod in arrived:
        job = loop.jobs.job_of[pod]
        state.arrived[job] += 1
        if state.arrived[job] == loop.jobs.size[job]:
            state.queue[counts[QUEUED]] = job
            counts[QUEUED] += 1
    if queue.answer.jobs.shape[0]:
        queue.answer.counts[FIRST_ARRIVAL] = first_arrival
        queue.answer.counts[CHANGES] = -1
        allocate(now_ns)
        is_complete = _apply_answer(loop, placing, queue.answer, work, set_speed, now_ns)
    else:
        is_complete = _pass_by_order(loop, placing, queue, work, set_speed, now_ns)
    if not is_complete or counts[STOPPED]:
        return False
    for pod in arrived:
        if not _is_running(work, loop.jobs.job_of[pod]):
            record_delay(state, pod, now_ns)
    return True


@kernel
def advance(
    loop: Loop,
    placing: Placing,
    queue: Queue,
    work: Work,
    set_speed: SetSpeed,
    allocate: Allocate,
    before_ns: int,
    max_steps: int,
) -> None:
    """Simulate the time steps before `before_ns`, while the event buffer has room, and at most `max_steps`.

    The counts NOW and STOPPED are then the time of the last step, and whether its pass is not complete.
    """
    counts = loop.state.counts
    counts[EVENTS] = counts[DELAYED] = counts[ATTEMPTS] = 0
    for _ in range(max_steps):
        now_ns = NEVER
        for job in loop.state.queue[: counts[QUEUED]]:
            now_ns = min(now_ns, work.end_ns[job])
        # If only the timer is left, the caller decides whether the run has ended.
        if now_ns == NEVER and counts[ARRIVED] == loop.conditions.arriving.shape[0]:
            break
        now_ns = next_step_ns(loop, min(now_ns, counts[TIMER_NS], before_ns))
        # Stop unless the buffer has room for three events of every pod, the most that one step can emit.
        if now_ns >= before_ns or counts[EVENTS] + 3 * queue.pods.shape[0] > loop.events.pod.shape[0]:
            break
        counts[NOW] = now_ns
        # If the order, the timer or a speed has an invalid value, the caller raises the error. The caller also
        # completes the pass of an allocation function.
        if not _step(loop, placing, queue, work, set_speed, allocate, now_ns):
            counts[STOPPED] = True
            return
    _empty_backlog(queue.backlog, work.position, loop.state.queue, counts)
