"""The waiting jobs that a pass of a preemptive queue need not evaluate, because their keys stay the same.

The queue is the merge of two sorted lists: this backlog, and the m other jobs, which every pass evaluates. A visit of
the queue tests at most one job of each shape that does not fit, and skips the backlog once all its shapes have failed.
"""

from typing import NamedTuple

from k8slab.kernels._numba.jit import inlined_kernel, no_refcount_kernel
from k8slab.kernels.arrays import Floats, Ints
from k8slab.kernels.jobs.expressions import BY_POSITION
from k8slab.kernels.jobs.loop_state import _drop_first, _insert

# Indices into Backlog.counts: its jobs, its shapes, those that have not failed in this visit, the number of the visit,
# and the entries of `last_before`.
SIZE, SHAPES, OPEN, VISIT, OTHERS, COUNTERS = range(6)


class Backlog(NamedTuple):
    """The backlog among J jobs of S shapes, with K keys each. Zeros describe an empty one.

    counts       : int64[COUNTERS]
    jobs, shapes : int64[J]      its jobs in order, and the shape of each
    before       : int64[J + 1]  for each of the m other jobs, the number of its jobs that come first; then its size
    last_before  : int64[J]      the same at the end of the last pass
    per_shape    : int64[S]      the number of its jobs
    failed_in    : int64[S]      the last visit in which the shape did not fit
    keys, steady : float64[J, K] and float64[J]  by job: the last values of the order and of `Program.steady`
    delay_s      : float64[1]    the value of the timer, which all its jobs share
    """

    counts: Ints
    jobs: Ints
    shapes: Ints
    before: Ints
    last_before: Ints
    per_shape: Ints
    failed_in: Ints
    keys: Floats
    steady: Floats
    delay_s: Floats


@inlined_kernel
def _precedes(keys: Floats, submit_ns: Ints, job: int, other: int) -> bool:
    for k in range(keys.shape[1]):
        if keys[job, k] != keys[other, k]:
            return bool(keys[job, k] < keys[other, k])
    return bool((submit_ns[job], job) < (submit_ns[other], other))


@inlined_kernel
def last_position(backlog: Backlog, index: int) -> int:
    """Return the place that a job of the backlog had in the whole queue at the end of the last pass."""
    low = 0
    high = backlog.counts[OTHERS]
    while low < high:
        middle = (low + high) >> 1
        if backlog.last_before[middle] <= index:
            low = middle + 1
        else:
            high = middle
    return index + low


@no_refcount_kernel
def sort_others(backlog: Backlog, submit_ns: Ints, jobs: Ints) -> None:
    """Sort the other jobs, int64[m], and fill `before`. Few change places between passes, so they are inserted."""
    keys = backlog.keys
    size = backlog.counts[SIZE]
    index = 0
    refreshed = -1
    for at in range(1, jobs.shape[0]):
        if _precedes(keys, submit_ns, jobs[at], jobs[at - 1]):
            low = 0
            high = at - 1
            while low < high:
                middle = (low + high) >> 1
                if _precedes(keys, submit_ns, jobs[at], jobs[middle]):
                    high = middle
                else:
                    low = middle + 1
            _insert(jobs[low : at + 1], jobs[at])
    # A galloping search finds the place of each of them in the backlog.
    for at in range(jobs.shape[0]):
        step = 1
        while step > 0 and index < size:
            probe = min(index + step, size) - 1
            if probe != refreshed and backlog.steady[backlog.jobs[probe]] == BY_POSITION:
                keys[backlog.jobs[probe], -1] = last_position(backlog, probe)
                refreshed = probe
            if _precedes(keys, submit_ns, backlog.jobs[probe], jobs[at]):
                index = probe + 1
                step *= 2
            else:
                step //= 2
        backlog.before[at] = index
    backlog.before[jobs.shape[0]] = size


@no_refcount_kernel
def add(backlog: Backlog, index: int, job: int, shape: int) -> None:
    counts = backlog.counts
    counts[SIZE] += 1
    _insert(backlog.jobs[index : counts[SIZE]], job)
    _insert(backlog.shapes[index : counts[SIZE]], shape)
    counts[SHAPES] += 0 if backlog.per_shape[shape] else 1
    backlog.per_shape[shape] += 1


@no_refcount_kernel
def take_out(backlog: Backlog, index: int, jobs: Ints, at: int) -> None:
    """Move a job whose shape has not failed to this place among the other jobs, int64[m + 1]."""
    counts = backlog.counts
    shape = backlog.shapes[index]
    _insert(jobs[at:], backlog.jobs[index])
    for later in range(jobs.shape[0], at, -1):
        backlog.before[later] = backlog.before[later - 1] - 1
    backlog.before[at] = index
    _drop_first(backlog.jobs[index : counts[SIZE]])
    _drop_first(backlog.shapes[index : counts[SIZE]])
    counts[SIZE] -= 1
    backlog.per_shape[shape] -= 1
    if backlog.per_shape[shape] == 0:
        counts[SHAPES] -= 1
        counts[OPEN] -= 1


@inlined_kernel
def begin_visit(backlog: Backlog) -> None:
    backlog.counts[VISIT] += 1
    backlog.counts[OPEN] = backlog.counts[SHAPES]


@inlined_kernel
def has_failed(backlog: Backlog, shape: int) -> bool:
    return bool(backlog.failed_in[shape] == backlog.counts[VISIT])


@inlined_kernel
def mark_failed(backlog: Backlog, shape: int) -> None:
    if backlog.per_shape[shape] and not has_failed(backlog, shape):
        backlog.counts[OPEN] -= 1
    backlog.failed_in[shape] = backlog.counts[VISIT]


@inlined_kernel
def next_open(backlog: Backlog, index: int, at: int) -> int:
    """Return the first index from this one on whose shape has not failed, but at most `before[at]`."""
    end = backlog.before[at]
    index = index if backlog.counts[OPEN] else end
    while index < end and has_failed(backlog, backlog.shapes[index]):
        index += 1
    return index
