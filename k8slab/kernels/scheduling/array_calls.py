"""Choose a node with array plugins, which are Python functions that the kernel calls through a C callback.

The kernel writes a request to `ArrayCalls.message`, and calls Python. It applies the answers as
`Policy.evaluate_snapshot` does, which is its reference.

N nodes of the index, M node rows that the plugins see, R resources, K scores and n pods.
"""

from typing import NamedTuple

import numpy as np

from k8slab.kernels._numba.jit import inlined_kernel, no_refcount_kernel
from k8slab.kernels.arrays import Floats, Ints, Mask
from k8slab.kernels.python_calls import ANSWERED, CALL, NOW_NS, POD, REQUEST, STOP, ask
from k8slab.kernels.scheduling.node_plugins import FAILED, select_total

# The subject of a request is the plugin's position among the filters, which are followed by the scores. Requests:
#   CALL         call the plugin, and copy its output to `values`
#   CHECK_SCORE  a feasible node's total is not finite after this plugin, whose score may be the cause
#   CHECK_TOTAL  such a total is not finite after the last plugin
# On STOP, the fast-forward loop rolls back the current step.
CHECK_SCORE, CHECK_TOTAL = range(CALL + 1, CALL + 3)
UNDECIDED = -2


class ArrayCalls(NamedTuple):
    """The callback, and the arrays that the kernel shares with it.

    address   : of a C function without arguments
    filters   : the number of filters
    weights   : float64[K]
    offset    : the constant by which the index's sum of scores is lower than that of the stepwise path
    rows      : int64[N]        the row of each node in `requested` and `free`
    units     : int64[R, 1]     of the index's amounts
    decided   : int64[n] or int64[0]  the node or -1 of each pod whose plugins were called already, or UNDECIDED
    message   : see `python_calls`
    requested, free : int64[R, M]  kept current by `copy_amounts`
    values    : float64[N]      the output of the last call. A filter's output is 0 or 1
    total     : float64[N]      the sum of the scores so far, or -inf on a rejected node
    """

    address: int
    filters: int
    weights: Floats
    offset: float
    rows: Ints
    units: Ints
    decided: Ints
    message: Ints
    requested: Ints
    free: Ints
    values: Floats
    total: Floats


@inlined_kernel
def set_call_time(calls: ArrayCalls | None, now_ns: int) -> None:
    """Set the time that the plugins read."""
    if calls is not None:
        calls.message[NOW_NS] = now_ns


@inlined_kernel
def is_stopped(calls: ArrayCalls | None) -> bool:
    """Return whether Python has set STOP."""
    if calls is None:
        return False
    return bool(calls.message[STOP] != 0)


@inlined_kernel
def copy_amounts(calls: ArrayCalls | None, allocatable: Floats, requested: Floats, node: int) -> None:
    """Copy a node's amounts from the index's float64[N, R] to the inputs of the plugins."""
    if calls is not None:
        for r in range(calls.units.shape[0]):
            unit, row = calls.units[r, 0], calls.rows[node]
            calls.requested[r, row] = np.int64(requested[node, r]) * unit
            calls.free[r, row] = max(np.int64(allocatable[node, r]) * unit - calls.requested[r, row], 0)


@no_refcount_kernel
def choose_by_calls(calls: ArrayCalls, fits: bool, pod: int, draw: float) -> int:
    """Return the best node, -1 or FAILED. After a failure, return FAILED for every pod, and call no plugin.

    fits : whether a node passes the built-in filters. If so, `calls.total` has the built-in totals
    draw : see `score_index.best_node`
    """
    if calls.message[REQUEST] != ANSWERED:
        return FAILED
    if calls.decided.shape[0] > 0 and calls.decided[pod] != UNDECIDED:
        return int(calls.decided[pod])
    calls.message[POD] = pod
    # The filters see every pod, and the scores only a pod that has a feasible node.
    for plugin in range(calls.filters):
        if not ask(calls, CALL, plugin):
            return FAILED
        fits = fits and _apply_filter(calls.total, calls.values)
    return score_by_calls(calls, draw) if fits else -1


@no_refcount_kernel
def filter_by_calls(calls: ArrayCalls, pod: int, feasible: Mask) -> bool:
    """Begin a decision of the scan: clear `feasible` where a filter rejects the node. Return False on a failure."""
    calls.message[POD] = pod
    for plugin in range(calls.filters):
        if not ask(calls, CALL, plugin):
            return False
        for i in range(calls.values.shape[0]):
            feasible[i] &= calls.values[i] > 0.0
    return True


@no_refcount_kernel
def score_by_calls(calls: ArrayCalls, draw: float) -> int:
    """End a decision, in which some node is feasible: add the scores to `calls.total`, and return a node or FAILED."""
    for score in range(calls.weights.shape[0]):
        plugin = calls.filters + score
        if not ask(calls, CALL, plugin):
            return FAILED
        is_finite = _add_score(calls.total, calls.offset if score == 0 else 0.0, calls.weights[score], calls.values)
        if not is_finite and not ask(calls, CHECK_SCORE, plugin):
            return FAILED
    node = select_total(calls.total, calls.total.shape[0], draw)
    if node == FAILED:
        ask(calls, CHECK_TOTAL, 0)
    return int(node)


@no_refcount_kernel
def _apply_filter(total: Floats, passes: Floats) -> bool:
    """Reject the nodes that do not pass, and return whether any node remains."""
    count = 0
    for i in range(total.shape[0]):
        total[i] = total[i] if passes[i] > 0.0 else -np.inf
        count += total[i] > -np.inf
    return count > 0


@no_refcount_kernel
def _add_score(total: Floats, offset: float, weight: float, score: Floats) -> bool:
    """Add a weighted score to the feasible nodes' totals. Return False if a sum is not finite, which makes it NaN."""
    failures = 0
    for i in range(total.shape[0]):
        added = total[i] + offset + weight * score[i]
        is_rejected = total[i] == -np.inf
        checked = added if abs(added) < np.inf else np.nan
        total[i] = -np.inf if is_rejected else checked
        failures += total[i] != total[i]
    return failures == 0
