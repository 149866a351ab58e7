"""Timers in a binary min-heap. Each column is (time, row, ...), ordered by time and then by row."""

from k8slab.kernels._numba.jit import no_refcount_kernel

NEVER = 2**63 - 1


@no_refcount_kernel
def _earlier(heap, a, b):
    return heap[0, a] < heap[0, b] or (heap[0, a] == heap[0, b] and heap[1, a] < heap[1, b])


@no_refcount_kernel
def _swap(heap, a, b):
    for row in range(heap.shape[0]):
        heap[row, a], heap[row, b] = heap[row, b], heap[row, a]


@no_refcount_kernel
def sift_up(heap, position):
    """Restore the heap order after a column was appended at `position`."""
    while position > 0 and _earlier(heap, position, (position - 1) // 2):
        _swap(heap, position, (position - 1) // 2)
        position = (position - 1) // 2


@no_refcount_kernel
def pop(heap, size):
    """Move the minimum to column `size`, leaving a heap of `size` columns."""
    _swap(heap, 0, size)
    position = 0
    while 2 * position + 1 < size:
        child = 2 * position + 1
        if child + 1 < size and _earlier(heap, child + 1, child):
            child += 1
        if not _earlier(heap, child, position):
            break
        _swap(heap, position, child)
        position = child


@no_refcount_kernel
def put(heap, size, due_ns, at_ns, rows):
    """Set the timers of `rows`, and return the new heap size. A time of NEVER cancels the timer.

    heap        : int64[2, capacity]  the first `size` columns are in use
    due_ns      : int64[P]  each row's current timer; heap entries with another time are stale
    at_ns, rows : int64[n]
    """
    for i in range(rows.shape[0]):
        due_ns[rows[i]] = at_ns[i]
        if at_ns[i] != NEVER:
            heap[0, size], heap[1, size] = at_ns[i], rows[i]
            sift_up(heap, size)
            size += 1
    return size


@no_refcount_kernel
def completion_times(rows, start_ns, lifetime_ns, node, end_ns):
    """Fill `end_ns` with the completion time of each pod, or NEVER if it is not on a node.

    rows, start_ns, end_ns : int64[n]
    lifetime_ns            : int64[P]
    node                   : int32[P]
    """
    for i in range(rows.shape[0]):
        is_running = node[rows[i]] >= 0
        end_ns[i] = start_ns[i] + min(lifetime_ns[rows[i]], NEVER - start_ns[i]) if is_running else NEVER


@no_refcount_kernel
def pop_before(heap, size, due_ns, before_ns, taken):
    """Pop all timers due before `before_ns`. Return the new heap size and the number that were not stale.

    It also pops later entries while they are stale, so that a timer that was moved many times causes no idle steps.

    taken : int64[2, capacity]  output: the time and row of each such timer, in order
    """
    count = 0
    while size > 0 and (heap[0, 0] < before_ns or due_ns[heap[1, 0]] != heap[0, 0]):
        at_ns, row = heap[0, 0], heap[1, 0]
        if due_ns[row] == at_ns:
            taken[0, count], taken[1, count], due_ns[row] = at_ns, row, NEVER
            count += 1
        size -= 1
        pop(heap, size)
    return size, count
