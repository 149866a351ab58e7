"""Timers: a heap whose columns are (instant, row, ...), the earliest first and of one instant the lowest row."""

from __future__ import annotations

from k8slab.kernels._numba.jit import borrowing_kernel

NEVER = 2**63 - 1


@borrowing_kernel
def _earlier(heap, a, b):
    return heap[0, a] < heap[0, b] or (heap[0, a] == heap[0, b] and heap[1, a] < heap[1, b])


@borrowing_kernel
def _swap(heap, a, b):
    for row in range(heap.shape[0]):
        heap[row, a], heap[row, b] = heap[row, b], heap[row, a]


@borrowing_kernel
def rise(heap, at):
    """The column that was written behind the others takes its place."""
    while at > 0 and _earlier(heap, at, (at - 1) // 2):
        _swap(heap, at, (at - 1) // 2)
        at = (at - 1) // 2


@borrowing_kernel
def pop(heap, size):
    """The first goes behind the others; what is left are `size` of them."""
    _swap(heap, 0, size)
    at = 0
    while 2 * at + 1 < size:
        child = 2 * at + 1
        if child + 1 < size and _earlier(heap, child + 1, child):
            child += 1
        if not _earlier(heap, child, at):
            break
        _swap(heap, at, child)
        at = child


@borrowing_kernel
def put(heap, size, due_ns, at_ns, rows):
    """These as well, but for those that are due never; gives how many there are then.

    heap : int64[2, room], the first `size` are it. due_ns : int64[P], of each row the timer that counts.
    at_ns, rows : int64[n]
    """
    for i in range(rows.shape[0]):
        due_ns[rows[i]] = at_ns[i]
        if at_ns[i] != NEVER:
            heap[0, size], heap[1, size] = at_ns[i], rows[i]
            rise(heap, size)
            size += 1
    return size


@borrowing_kernel
def ends_of(rows, start_ns, lifetime_ns, node, end_ns):
    """Fill `end_ns` with when these pods end that started then; NEVER for those that are on no node any more.

    rows, start_ns, end_ns : int64[n]; lifetime_ns : int64[P]; node : int32[P]
    """
    for i in range(rows.shape[0]):
        runs = node[rows[i]] >= 0
        end_ns[i] = start_ns[i] + min(lifetime_ns[rows[i]], NEVER - start_ns[i]) if runs else NEVER


@borrowing_kernel
def take_before(heap, size, due_ns, before_ns, taken):
    """Take all that are due before this instant; gives how many are left, and how many of them counted.

    taken : int64[2, room], filled with the latter, in order
    """
    count = 0
    while size > 0 and heap[0, 0] < before_ns:
        at_ns, row = heap[0, 0], heap[1, 0]
        if due_ns[row] == at_ns:
            taken[0, count], taken[1, count], due_ns[row] = at_ns, row, NEVER
            count += 1
        size -= 1
        pop(heap, size)
    return size, count
