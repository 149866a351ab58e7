"""The working memory of the fast-forward loop, and the actions that all its kinds of scheduler share.

The loops over all pending pods index with unsigned integers, which spares numba's check for negative indices.
"""

from typing import NamedTuple

import numpy as np

from k8slab.kernels._numba.jit import inlined_kernel, no_refcount_kernel
from k8slab.kernels.arrays import Floats, Ints, Mask
from k8slab.kernels.runtime.fast_forward_columns import (
    BOUND,
    BatchingWindow,
    EventBuffer,
    FastForwardInput,
    IntervalPods,
    RetryRules,
)
from k8slab.kernels.scheduling.gpu_fit import charge_gpus
from k8slab.kernels.scheduling.node_plugins import FAILED
from k8slab.kernels.scheduling.score_index import ScoreIndex, charge, rescore_one
from k8slab.kernels.scheduling.table_chooser import TableChooser, follow, pick_device

MAX = np.int64(2**63 - 1)
# Indices into LoopBuffers.counts:
#   EVENTS            the events emitted
#   COMPLETED         the completions of the input that are done
#   ARRIVED           the arrivals of the input that are done
#   TIMERS            the entries of the heap `timers`
#   FREED             the entries of `freed`, in this step
#   BATCH             the entries of `batch`, in this step
#   PENDING           the pending pods that are not settled
#   SEQUENCE          the next queue sequence number
#   ATTEMPTS          the scheduling attempts so far
#   FIRST_FAILURES    the pods that have failed for the first time
#   NODES             the nodes that have joined
#   UNDERUTILIZED     positive once a node has become underutilized
#   SCAN_NS           the time of the autoscaler's next scan
#   CREATED           the entries of `created`, in this step
#   NEXT_ROW          the row of the next pod that a Job creates
#   SETTLED           the settled pods
#   SETTLED_AT        their position in the queue
#   SETTLED_NS        the time of their last attempt
#   SETTLED_SEQUENCE  the sequence number of the first of them
#   RETRIES           the retries so far. A settled pod's entry of `failures` holds its true failures minus this count
#   FLUSH_NS          the time of the next periodic retry of pending pods
#   SCHEDULER_NS      the time at which the scheduler acts without any event
#   STOP_NS           the end of the interval, which a step can bring forward
# COUNTERS is the length of the array.
EVENTS, COMPLETED, ARRIVED, TIMERS, FREED, BATCH, PENDING, SEQUENCE, ATTEMPTS, FIRST_FAILURES, NODES = range(11)
UNDERUTILIZED, SCAN_NS, CREATED, NEXT_ROW = range(11, 15)
SETTLED, SETTLED_AT, SETTLED_NS, SETTLED_SEQUENCE, RETRIES = range(15, 20)
FLUSH_NS, SCHEDULER_NS, STOP_NS, COUNTERS = range(20, 24)


class LoopBuffers(NamedTuple):
    """The scratch buffers of the loop. "Pod index" means an index into the input's `pods`.

    counts    : int64[COUNTERS]
    timers    : int64[3, n + W]  a heap of completion time, pod row and pod index
    bound_to  : int64[n + W]     the index node to which the loop bound each pod, or -1
    window    : int64[n + W]     the window in which each pod's backoff ends
    batch     : int64[n + W]     the indices of the pods attempted in this step
    failed    : int64[n + W]     the indices of the pods that failed in this step
    created   : int64[n + W]     the indices of the pods that Jobs create in this step, ascending
    freed     : int64[D + n + W + J]  the nodes that joined, or on which a pod completed, in this step
    node, pod_class, gpu_row : int64[K]  the index node, index column and GPU row of each event
    fits      : bool[C]          the classes that may still fit a freed node
    settled   : int64[n + W]     the indices of the settled pods, last in the queue first. They have one priority
    settled_by_class : int64[C]  their number in each class
    scratch   : for `rescore_one`
    rows, queue, first_failed_ns, first_failed : the arguments of `fast_forward` with these contents
    """

    counts: Ints
    timers: Ints
    bound_to: Ints
    window: Ints
    batch: Ints
    failed: Ints
    created: Ints
    freed: Ints
    node: Ints
    pod_class: Ints
    gpu_row: Ints
    fits: Mask
    settled: Ints
    settled_by_class: Ints
    scratch: tuple[Floats, Floats, Floats, Ints]
    rows: Ints
    queue: Ints
    first_failed_ns: Ints
    first_failed: Ints


@no_refcount_kernel
def copy_into(source: Ints, target: Ints) -> None:
    """Write `source` to the beginning of `target`."""
    for i in range(source.shape[0]):
        target[i] = source[i]


@no_refcount_kernel
def emit(
    at_ns: int, event_type: int, pod: int, node: int, pod_class: int, buffers: LoopBuffers, events: EventBuffer
) -> None:
    """Record an event of a pod row on an index node."""
    k = buffers.counts[EVENTS]
    buffers.counts[EVENTS] = k + 1
    # The buffers keep the index node and the class for a rollback. The event itself gets the node's row in the state.
    buffers.node[k] = node
    buffers.pod_class[k] = pod_class
    events.at_ns[k] = at_ns
    events.event_type[k] = event_type
    events.pod[k] = pod
    events.node[k] = buffers.rows[node] if node >= 0 else -1


@inlined_kernel
def may_bind(interval: FastForwardInput, pod_index: int, node_row: int) -> bool:
    """Return False if Python must make a binding, because it has other effects or its node is down or watched."""
    down = interval.rules.down
    return bool(interval.pods.may_bind[pod_index] and not (node_row < down.shape[0] and down[node_row]))


@inlined_kernel
def bind(
    now_ns: int,
    pod_index: int,
    node: int,
    interval: FastForwardInput,
    index: ScoreIndex,
    chooser: TableChooser | None,
    buffers: LoopBuffers,
    events: EventBuffer,
) -> bool:
    """Bind a pod to an index node. Return False if the step must be rolled back."""
    pod_class = interval.pods.pod_class[pod_index]
    gpu_row = interval.completions.row.shape[0] + pod_index
    charge(index, node, pod_class, 1.0)
    charge_gpus(index.gpus, gpu_row, pod_class, node, 1.0)
    device = -1
    if chooser is not None:
        device = pick_device(chooser.scorer, index.plugins, index.gpus, pod_class, node, pod_index, gpu_row)
        chooser.devices[buffers.counts[EVENTS]] = device
        follow(chooser, index, pod_class, node, np.int64(1))
    buffers.gpu_row[buffers.counts[EVENTS]] = gpu_row
    rescore_one(index, node, buffers.scratch)
    buffers.bound_to[pod_index] = node
    emit(now_ns, BOUND, interval.pods.row[pod_index], node, pod_class, buffers, events)
    return device != FAILED and may_bind(interval, pod_index, buffers.rows[node])


@no_refcount_kernel
def _extend_batch(batches: BatchingWindow, now_ns: int) -> None:
    if batches.times.shape[0] > 0:
        # The two times are the opening of Karpenter's batch (-1 if none is open) and the latest first failure of a pod.
        if batches.times[0] < 0:
            batches.times[0] = now_ns
        batches.times[1] = now_ns


@no_refcount_kernel
def requeue(now_ns: int, first: int, failures: int, interval: FastForwardInput, buffers: LoopBuffers) -> None:
    """Put the first pods of `buffers.failed` into the queue from position `first` on, where they end it."""
    pods = interval.pods
    count = buffers.counts
    requeued = buffers.failed[:failures]
    sequence = count[SEQUENCE]
    copy_into(requeued, buffers.queue[first:])
    for i in range(requeued.shape[0]):
        pod_index = np.uint64(requeued[i])
        failure_count = pods.failures[pod_index] + 1
        pods.failures[pod_index] = failure_count
        pods.since_ns[pod_index] = now_ns
        pods.sequence[pod_index] = sequence + i
        if failure_count == 1:
            buffers.first_failed_ns[count[FIRST_FAILURES]] = now_ns
            buffers.first_failed[count[FIRST_FAILURES]] = pod_index
            count[FIRST_FAILURES] += 1
            _extend_batch(interval.scans.batches, now_ns)
    count[SEQUENCE] += failures
    count[PENDING] = first + failures


@no_refcount_kernel
def flush_ns(since_ns: int, rules: RetryRules) -> int:
    """Return the time at which a pod pending since `since_ns` is retried regardless of events."""
    return ((since_ns + rules.flush_after_ns) // rules.flush_period_ns + 1) * rules.flush_period_ns


@no_refcount_kernel
def set_backoff_windows(now_ns: int, pending: Ints, pods: IntervalPods, rules: RetryRules, window: Ints) -> None:
    """Set the window in which each pending pod's backoff ends, or -1 if it has expired."""
    failures = pods.failures
    since_ns = pods.since_ns
    backoff_ns = rules.backoff_ns
    current = now_ns // rules.window_ns
    last_step = backoff_ns.shape[0] - 1
    previous_ns = MAX
    value = -1
    for i in range(pending.shape[0]):
        pod_index = np.uint64(pending[i])
        end_ns = since_ns[pod_index] + backoff_ns[np.uint64(min(failures[pod_index], last_step))]
        # Division is slow, and neighbors in the queue usually have the same backoff.
        if end_ns != previous_ns:
            previous_ns = end_ns
            value = end_ns // rules.window_ns
            if value < current or not rules.backs_off:
                value = -1
        window[pod_index] = value
