"""The fast-forward loop's version of `TimedScheduler`, whose decisions take time.

A pending pod is in the loop's queue if it is unschedulable, and otherwise in one of the heaps of `TimedDecisions`.

No step is rolled back, because the length of a decision can be a random draw. The interval instead ends before a
decision with further effects ends. A decision that takes no time ends in a further step at the same time.
If the loop cannot begin a decision, it ends after that step, and Python begins it.
"""

import numpy as np

from k8slab.kernels._numba.jit import inlined_kernel, no_refcount_kernel
from k8slab.kernels.arrays import Ints
from k8slab.kernels.choice import seed_for_retry
from k8slab.kernels.python_calls import CALL, NOW_NS, STOP, ask
from k8slab.kernels.runtime.decision_columns import (
    ACTIVE,
    BOUND,
    CONFLICT,
    END_NS,
    FREEINGS,
    FREEINGS_SEEN,
    IN_BACKOFF,
    JOURNAL_ROW,
    LENGTH_NS,
    LOGGED,
    NO_NODE,
    NODE,
    OPEN,
    OUTCOME,
    POD,
    RUNNING,
    START_NS,
    TimedDecisions,
    queue_key,
)
from k8slab.kernels.runtime.fast_forward_columns import EventBuffer, FastForwardInput, IntervalPods
from k8slab.kernels.runtime.loop_buffers import (
    ATTEMPTS,
    BATCH,
    EVENTS,
    FLUSH_NS,
    FREED,
    MAX,
    PENDING,
    SCHEDULER_NS,
    SEQUENCE,
    STOP_NS,
    LoopBuffers,
    bind,
    flush_ns,
    may_bind,
    requeue,
    set_backoff_windows,
)
from k8slab.kernels.runtime.timers import pop, sift_up
from k8slab.kernels.scheduling.node_plugins import FAILED
from k8slab.kernels.scheduling.score_index import ScoreIndex, choose_node, draw_for, is_feasible


@inlined_kernel
def resume_decisions(interval: FastForwardInput, decisions: TimedDecisions | None, buffers: LoopBuffers) -> None:
    """Fill the heaps with the pods that wait for a scheduler, and with the open decisions."""
    if decisions is not None:
        for i in range(decisions.waiting.shape[0]):
            _push_backoff(decisions.waiting[i, 0], decisions.waiting[i, 1], interval.pods, decisions)
        for entry in range(decisions.counts[LOGGED]):
            _open(entry, interval, decisions, buffers)


@no_refcount_kernel
def run_decisions(
    now_ns: int,
    interval: FastForwardInput,
    decisions: TimedDecisions,
    index: ScoreIndex,
    random_ties: bool,
    buffers: LoopBuffers,
    events: EventBuffer,
) -> None:
    """End the decisions that are due, queue the retries and the new pods, and give the idle schedulers their pods."""
    count, own = buffers.counts, decisions.counts
    own[FREEINGS] += count[FREED] > 0
    while own[RUNNING] > 0 and decisions.running[0, 0] <= now_ns:
        _finish(now_ns, _take(decisions.running, own, RUNNING), interval, decisions, index, buffers, events)
    count[SCHEDULER_NS] = decisions.running[0, 0] if own[RUNNING] > 0 else MAX
    if count[FREED] > 0:
        _retry(now_ns, 0, interval, decisions, buffers)
    for i in range(count[BATCH]):
        _enqueue(buffers.batch[i], interval.pods, decisions, buffers)
    count[FLUSH_NS] = MAX
    if count[PENDING] > 0:
        count[FLUSH_NS] = flush_ns(interval.pods.since_ns[buffers.queue[0]], interval.rules)

    while own[IN_BACKOFF] > 0 and decisions.in_backoff[0, 0] < now_ns // interval.rules.window_ns:
        _push_active(_take(decisions.in_backoff, own, IN_BACKOFF), interval.pods, decisions)
    while own[RUNNING] < decisions.schedulers and own[ACTIVE] + own[IN_BACKOFF] > 0 and count[STOP_NS] > now_ns + 1:
        _begin(now_ns, interval, decisions, index, random_ties, buffers)


@no_refcount_kernel
def _begin(
    now_ns: int,
    interval: FastForwardInput,
    decisions: TimedDecisions,
    index: ScoreIndex,
    random_ties: bool,
    buffers: LoopBuffers,
) -> None:
    """Let a scheduler decide about the next pod, or else end the interval."""
    count, own, pods = buffers.counts, decisions.counts, interval.pods
    pod_index = decisions.active[1, 0] if own[ACTIVE] > 0 else decisions.in_backoff[2, 0]
    node = FAILED
    if pods.may_bind[pod_index] and own[LOGGED] < decisions.log.shape[0]:
        seed = seed_for_retry(decisions.seed, decisions.conflicts[pod_index])
        draw = draw_for(pods.row[pod_index], (random_ties, seed))
        node = choose_node(index, index.plugins, index.chunks, None, pods.pod_class[pod_index], pod_index, draw)
    if node == FAILED:
        count[STOP_NS] = now_ns + 1
        return
    if own[ACTIVE] > 0:
        _take(decisions.active, own, ACTIVE)
    else:
        _take(decisions.in_backoff, own, IN_BACKOFF)
    if decisions.length.address != 0:
        decisions.length.message[NOW_NS] = now_ns
        if not ask(decisions.length, CALL, 0) or decisions.length.message[STOP]:
            count[STOP_NS] = now_ns + 1
    entry = decisions.log[own[LOGGED]]
    entry[START_NS] = now_ns
    entry[END_NS] = now_ns + min(own[LENGTH_NS], MAX - 1 - now_ns)
    entry[JOURNAL_ROW] = decisions.journal_rows + count[EVENTS]
    entry[POD] = pod_index
    entry[NODE] = buffers.rows[node] if node >= 0 else -1
    entry[OUTCOME] = OPEN
    entry[FREEINGS_SEEN] = own[FREEINGS]
    _open(own[LOGGED], interval, decisions, buffers)
    own[LOGGED] += 1
    count[ATTEMPTS] += 1


@no_refcount_kernel
def _open(position: int, interval: FastForwardInput, decisions: TimedDecisions, buffers: LoopBuffers) -> None:
    """Let an entry of the log run."""
    count, entry = buffers.counts, decisions.log[position]
    _push(decisions.running, decisions.counts, RUNNING, entry[END_NS], position)
    count[SCHEDULER_NS] = decisions.running[0, 0]
    is_plain = interval.pods.may_wait[entry[POD]] if entry[NODE] < 0 else may_bind(interval, entry[POD], entry[NODE])
    if not is_plain:
        count[STOP_NS] = min(count[STOP_NS], entry[END_NS])


@no_refcount_kernel
def _finish(
    now_ns: int,
    position: int,
    interval: FastForwardInput,
    decisions: TimedDecisions,
    index: ScoreIndex,
    buffers: LoopBuffers,
    events: EventBuffer,
) -> None:
    """Bind the pod of a decision if it still fits, and otherwise queue it again."""
    count, entry = buffers.counts, decisions.log[position]
    pod_index = entry[POD]
    if entry[NODE] < 0:
        entry[OUTCOME] = NO_NODE
        buffers.failed[0] = pod_index
        requeue(now_ns, count[PENDING], 1, interval, buffers)
        if entry[FREEINGS_SEEN] != decisions.counts[FREEINGS]:  # The attempt has missed a completion.
            _retry(now_ns, count[PENDING] - 1, interval, decisions, buffers)
        return
    node = decisions.position[entry[NODE]]
    if node >= 0 and is_feasible(index, node, interval.pods.pod_class[pod_index]):
        entry[OUTCOME] = BOUND
        bind(now_ns, pod_index, node, interval, index, None, buffers, events)
    else:
        entry[OUTCOME] = CONFLICT
        decisions.conflicts[pod_index] += 1
        _enqueue(pod_index, interval.pods, decisions, buffers)


@no_refcount_kernel
def _retry(
    now_ns: int, first: int, interval: FastForwardInput, decisions: TimedDecisions, buffers: LoopBuffers
) -> None:
    """Let the unschedulable pods from a position in the queue wait for a scheduler."""
    retried = buffers.queue[first : buffers.counts[PENDING]]
    set_backoff_windows(now_ns, retried, interval.pods, interval.rules, buffers.window)
    for i in range(retried.shape[0]):
        _push_backoff(buffers.window[retried[i]], retried[i], interval.pods, decisions)
    buffers.counts[PENDING] = first


@no_refcount_kernel
def _enqueue(pod_index: int, pods: IntervalPods, decisions: TimedDecisions, buffers: LoopBuffers) -> None:
    """Queue a pod behind those of its priority."""
    pods.sequence[pod_index] = buffers.counts[SEQUENCE]
    buffers.counts[SEQUENCE] += 1
    _push_active(pod_index, pods, decisions)


@no_refcount_kernel
def _push_active(pod_index: int, pods: IntervalPods, decisions: TimedDecisions) -> None:
    key = queue_key(pods.priority[pod_index], pods.sequence[pod_index])
    _push(decisions.active, decisions.counts, ACTIVE, key, pod_index)


@no_refcount_kernel
def _push_backoff(window: int, pod_index: int, pods: IntervalPods, decisions: TimedDecisions) -> None:
    """Queue a pod by the window in which its backoff ends. With the window -1, it becomes active in the next step."""
    decisions.in_backoff[2, decisions.counts[IN_BACKOFF]] = pod_index
    key = queue_key(pods.priority[pod_index], pods.sequence[pod_index])
    _push(decisions.in_backoff, decisions.counts, IN_BACKOFF, window, key)


@no_refcount_kernel
def _push(heap: Ints, counts: Ints, size: int, first: int, second: int) -> None:
    """Add a column to a heap, whose length is `counts[size]`."""
    heap[0, counts[size]] = first
    heap[1, counts[size]] = second
    sift_up(heap, counts[size])
    counts[size] += 1


@no_refcount_kernel
def _take(heap: Ints, counts: Ints, size: int) -> np.int64:
    """Remove the least column of a heap, and return its last entry."""
    counts[size] -= 1
    pop(heap, counts[size])
    return np.int64(heap[heap.shape[0] - 1, counts[size]])
