"""The fast-forward loop's version of `BatchScheduler`. It calls the batch policy's function through `index.calls`.

The queue holds all pending pods, oldest first. A pod that has not been offered yet has no failures.
"""

from k8slab.kernels._numba.jit import inlined_kernel, no_refcount_kernel
from k8slab.kernels.arrays import Ints
from k8slab.kernels.overcommit.headroom import makes_tight
from k8slab.kernels.python_calls import CALL, ask
from k8slab.kernels.runtime.fast_forward_columns import EventBuffer, FastForwardInput, Rounds
from k8slab.kernels.runtime.loop_buffers import (
    ATTEMPTS,
    BATCH,
    EVENTS,
    FLUSH_NS,
    MAX,
    PENDING,
    SCHEDULER_NS,
    LoopBuffers,
    bind,
    copy_into,
    requeue,
)
from k8slab.kernels.scheduling.array_calls import is_stopped
from k8slab.kernels.scheduling.score_index import ScoreIndex, is_feasible


@inlined_kernel
def resume_rounds(rounds: Rounds | None, buffers: LoopBuffers) -> None:
    """Set the times at which the scheduler acts without any event."""
    if rounds is not None:
        count = buffers.counts
        count[FLUSH_NS] = MAX
        count[SCHEDULER_NS] = rounds.tick_ns[0] if rounds.every_ns > 0 and count[PENDING] > 0 else MAX


@no_refcount_kernel
def run_round(
    now_ns: int,
    first_event: int,
    interval: FastForwardInput,
    rounds: Rounds,
    index: ScoreIndex,
    buffers: LoopBuffers,
    events: EventBuffer,
) -> bool:
    """Queue the new pods, and offer all pending pods if a round is due. Return False to roll the step back."""
    count = buffers.counts
    every_ns = rounds.every_ns
    tick_ns = rounds.tick_ns[0]
    if every_ns > 0 and count[PENDING] == 0:
        tick_ns = max(tick_ns, now_ns + -now_ns % every_ns)
    copy_into(buffers.batch[: count[BATCH]], buffers.queue[count[PENDING] :])
    pending = buffers.queue[: count[PENDING] + count[BATCH]]
    is_due = pending.shape[0] > 0 and now_ns >= tick_ns
    failures = _offer(now_ns, pending, interval, rounds, index, buffers, events) if is_due else 0
    if failures < 0 or makes_tight(interval.headroom, events, first_event, count[EVENTS]):
        return False
    count[PENDING] = pending.shape[0]
    if is_due:
        count[ATTEMPTS] += pending.shape[0]
        requeue(now_ns, 0, failures, interval, buffers)
        if every_ns > 0:
            tick_ns = (now_ns // every_ns + 1) * every_ns
    rounds.tick_ns[0] = tick_ns
    resume_rounds(rounds, buffers)
    return True


@no_refcount_kernel
def _offer(
    now_ns: int,
    pending: Ints,
    interval: FastForwardInput,
    rounds: Rounds,
    index: ScoreIndex,
    buffers: LoopBuffers,
    events: EventBuffer,
) -> int:
    """Bind the pods that the function assigns, and return the number of the others. Return -1 to roll back."""
    pods = interval.pods
    size = pending.shape[0]
    if size > rounds.feasible.shape[0]:
        return -1
    copy_into(pending, rounds.offered)
    for i in range(size):
        for node in range(rounds.feasible.shape[1]):
            rounds.feasible[i, node] = is_feasible(index, node, pods.pod_class[pending[i]])
    if not ask(index.calls, CALL, size) or is_stopped(index.calls):
        return -1
    for i in range(size):
        pod_index = pending[rounds.order[i]]
        node = rounds.nodes[rounds.order[i]]
        if node < 0:
            continue
        # For an answer that fails here, Python looks for another order, or words the error.
        if not is_feasible(index, node, pods.pod_class[pod_index]):
            return -1
        if not bind(now_ns, pod_index, node, interval, index, None, buffers, events):
            return -1
    failures = 0
    for i in range(size):
        if rounds.nodes[i] < 0:
            if not pods.may_wait[pending[i]]:
                return -1
            buffers.failed[failures] = pending[i]
            failures += 1
    return failures
