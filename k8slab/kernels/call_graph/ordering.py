"""What comes next: pairing heaps of calls, and a tree of timers.

A heap is identified by its first call, and is linked through the records of its calls. So any number of heaps can grow
without memory of their own (Fredman, Sedgewick, Sleator and Tarjan, Algorithmica 1986).
"""

from k8slab.kernels._numba.jit import inlined_kernel, no_refcount_kernel
from k8slab.kernels.call_graph.records import NONE, Graph


@inlined_kernel
def _meld(graph: Graph, first: int, second: int) -> int:
    """Join two heaps, of which only the first may be empty."""
    if first == NONE:
        return second
    one = graph.calls[first]
    other = graph.calls[second]
    if other.key < one.key or (other.key == one.key and other.order < one.order):
        first, second = second, first
    graph.calls[second].sibling = graph.calls[first].child
    graph.calls[first].child = second
    return first


@inlined_kernel
def heap_with(graph: Graph, heap: int, index: int, key: float) -> int:
    """Add a call to a heap, and return that heap. Calls with equal keys leave in the order in which they came."""
    engine = graph.engine[0]
    call = graph.calls[index]
    call.key = key
    call.order = engine.next_order
    call.child = NONE
    engine.next_order += 1
    return int(_meld(graph, heap, index))


@no_refcount_kernel
def heap_without_first(graph: Graph, heap: int) -> int:
    """Remove the first call from a heap, and return the rest."""
    calls = graph.calls
    # Join the children in pairs, and list the pairs in reverse order.
    child = calls[heap].child
    pairs = NONE
    while child != NONE:
        pair = child
        child = calls[pair].sibling
        if child != NONE:
            partner = child
            child = calls[partner].sibling
            pair = _meld(graph, pair, partner)
        calls[pair].sibling = pairs
        pairs = pair

    # Join all pairs.
    rest = NONE
    while pairs != NONE:
        pair = pairs
        pairs = calls[pair].sibling
        rest = _meld(graph, rest, pair)
    return rest


@inlined_kernel
def timeout_slot(graph: Graph, service: int) -> int:
    """Return the timer of a service's timeouts."""
    return len(graph.kinds) + service


@inlined_kernel
def replica_slot(graph: Graph, replica: int) -> int:
    """Return the timer of a replica."""
    return len(graph.kinds) + len(graph.services) + replica


@inlined_kernel
def timer_s(graph: Graph, slot: int) -> float:
    """Return when a timer fires."""
    return float(graph.timer_times_s[len(graph.timer_times_s) // 2 + slot])


@no_refcount_kernel
def set_timer(graph: Graph, slot: int, at_s: float) -> None:
    """Let a timer fire at a time, which is infinite for never.

    The second half of the tree has one entry for each slot. Any other entry i is the earlier of the entries 2i and
    2i + 1, so entry 1 is the next timer to fire. In a tie, that is the lowest slot.
    """
    times_s = graph.timer_times_s
    slots = graph.timer_slots
    entry = len(times_s) // 2 + slot
    times_s[entry] = at_s
    while entry > 1:
        entry >>= 1
        left = 2 * entry
        # Adding the comparison avoids a branch that the processor cannot predict.
        earlier = left + (times_s[left + 1] < times_s[left])
        times_s[entry] = times_s[earlier]
        slots[entry] = slots[earlier]
