"""Max-tree index of node scores, for a cluster in which pods and nodes come and go.

Each leaf row holds one node's encoded score for every pod class: the score plus 1, or 0 if the class does not fit. Each
inner row holds the maxima of its eight children. After changing a node, call `rescore_one` to restore this invariant,
which costs O(C log N). Choosing a node costs O(log N). The index applies only if a node's score does not depend on
other nodes.

N nodes, R resources, C pod classes in S strips of 64.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.kernels._numba.jit import borrowing_kernel, inlined_kernel, kernel
from k8slab.kernels.arrays import Floats
from k8slab.kernels.choice import draw01
from k8slab.kernels.scheduling.fused_score import Pair, score_by_pair
from k8slab.kernels.scheduling.gpu_fit import Gpus, allocate, charge_gpus, gpus_fit, request_limit
from k8slab.kernels.scheduling.lanes import FANOUT, LANES, raise_lanes
from k8slab.kernels.scheduling.scan import HELD, NONZERO, REQUEST, SCORED
from k8slab.kernels.scheduling.scores import Asked, Scoring, score_pairs


class Board(NamedTuple):
    """The max-tree, and the inputs from which its leaves are computed.

    encoded     : int32[S, ., 64]  the leaf rows, 0 for unused ones, followed by each level of inner rows
    ties        : int32[S, ., 64]  by inner row: the number of nodes with its maximum; no rows unless ties are random
    levels      : int64[L + 1]     the first row of each level, a multiple of eight; the top level has several rows
    allocatable, requested : float64[N, R]
    nonzero     : float64[N, R]    NonZeroRequested, for the allocation score; float64[0, R] if it equals `requested`
    amount      : float64[4, R, C] see `scan.PodClasses`
    allowed     : bool[N, C]       the result of the static filters
    bonus       : float64[N]       a score that depends only on the node
    class_bonus : int32[N, C]      a static score that also depends on the class, at least -bonus; int32[0, C] for none
    max_request : float64[R]       the largest request of any class
    largest     : float64[R]       the largest allocatable amount of any node
    scoring     : the general scorer; None if `fused` applies, so that it is not compiled
    fused       : the faster two-resource scorer; None if it does not apply
    weights     : float64[2, 4]    fused scorer weights for the allocation score alone and the balance score alone
    gpus        : GPU devices, None if they are not tracked. The state records allocations: `held` is two scratch rows
    """

    points: npt.NDArray[np.int32]
    ties: npt.NDArray[np.int32]
    levels: npt.NDArray[np.int64]
    allocatable: Floats
    requested: Floats
    nonzero: Floats
    amount: Floats
    allowed: npt.NDArray[np.bool_]
    bonus: Floats
    liked: npt.NDArray[np.int32]
    most: Floats
    largest: Floats
    scoring: Scoring | None
    pair: Pair | None
    weights: Floats
    gpus: Gpus | None = None


class Promises(NamedTuple):
    """The K pending pods that have a nominated node, during a batch of n pods.

    pod, node, priority : int64[K]  the pod's row in the state (-1 once it is placed), its index node and its priority
    held           : float64[K, R]  the resources that each pod will hold
    batch_priority : int64[n]       the priority of each pod in the batch
    reserved       : float64[N, R]  scratch; 0 between pods
    masked         : int32[K]       scratch: the encoded scores of the nodes that are masked for the current pod
    gpu_request    : int64[K]       the GPU device units that each pod requests
    """

    pod: npt.NDArray[np.int64]
    node: npt.NDArray[np.int64]
    priority: npt.NDArray[np.int64]
    held: Floats
    turn: npt.NDArray[np.int64]
    kept: Floats
    shut: npt.NDArray[np.int32]
    gpu_want: npt.NDArray[np.int64]


@kernel
def scratch_for(board):
    """Allocate the scratch buffers for `rescore_one`."""
    _, resources, classes = board.amount.shape
    return (
        np.empty((4, resources, classes)),
        np.empty(classes),
        np.empty(classes),
        np.empty((2, classes), dtype=np.int32),
    )


@inlined_kernel
def points_of(board, node, c):
    """Return a node's score for a class plus 1, or 0 if the class does not fit."""
    return board.points[c // LANES, node, c % LANES]


@borrowing_kernel
def _score_by_plugins(board, node, scoring, scratch):
    """Write a node's encoded scores to the last scratch buffer with the general scorer, ignoring the fit."""
    wide, part, total, points = scratch[0], scratch[1], scratch[2], scratch[3][0]
    can, used, held_used, nonzero_used = wide[0], wide[1], wide[2], wide[3]
    amount, has, holds = board.amount, board.allocatable[node], board.requested[node]
    for r in range(amount.shape[1]):
        for c in range(amount.shape[2]):
            can[r, c], used[r, c] = has[r], holds[r] + amount[REQUEST, r, c]
    request = amount[REQUEST]
    if board.nonzero.shape[0] == 0:
        score_pairs(Asked(used, request, used, request, used, request), can, scoring, part, total)
    else:
        for r in range(amount.shape[1]):
            for c in range(amount.shape[2]):
                held_used[r, c] = holds[r] + amount[HELD, r, c]
                nonzero_used[r, c] = board.nonzero[node, r] + amount[SCORED, r, c]
        asked = Asked(used, request, held_used, amount[HELD], nonzero_used, amount[SCORED])
        score_pairs(asked, can, scoring, part, total)
    extra = board.bonus[node] + 1.0
    for c in range(total.shape[0]):
        points[c] = np.int32(total[c] + extra)


@inlined_kernel
def _score_by_pair(board, node, pair, scratch):
    """Like `_score_general`, with the fused scorer. Takes two passes if NonZeroRequested is tracked."""
    has, holds, extra = board.allocatable[node], board.requested[node], board.bonus[node]
    points, balance = scratch[3][0], scratch[3][1]
    if board.nonzero.shape[0] == 0:
        score_by_pair(has, holds, board.amount[REQUEST], extra, pair, points)
        return
    of_use = Pair(pair.first, pair.second, pair.least, board.weights[0])
    of_balance = Pair(pair.first, pair.second, pair.least, board.weights[1])
    score_by_pair(has, board.nonzero[node], board.amount[SCORED], extra, of_use, points)
    score_by_pair(has, holds, board.amount[HELD], 0.0, of_balance, balance)
    for c in range(points.shape[0]):
        points[c] += balance[c] - 1


@inlined_kernel
def _score(board, node, scoring, pair, scratch):
    # Numba prunes a call for None only if it is under its own test.
    if scoring is not None:
        _score_by_plugins(board, node, scoring, scratch)
    if pair is not None:
        _score_by_pair(board, node, pair, scratch)


@borrowing_kernel
def rescore_one(board, node, scratch):
    """Recompute a node's leaf and its ancestors, after its usage or attributes changed."""
    request, part, points = board.amount[REQUEST], scratch[1], scratch[3][0]
    _score(board, node, board.scoring, board.pair, scratch)
    if board.liked.shape[0] > 0:
        for c in range(points.shape[0]):
            points[c] += board.liked[node, c]
    # Feasibility is stored as floats, because mixing in one-byte booleans would prevent vectorization.
    for c in range(part.shape[0]):
        part[c] = 1.0 if board.allowed[node, c] & gpus_fit(board.gpus, c, node) else 0.0
    for r in range(request.shape[0]):
        left = board.allocatable[node, r] - board.requested[node, r]
        if left < board.most[r]:
            for c in range(part.shape[0]):
                short = request[r, c] - left if request[r, c] > 0.0 else 0.0
                part[c] = part[c] if short <= 0.0 else 0.0
    for strip in range(board.points.shape[0]):
        first, row = strip * LANES, board.points[strip, node]
        for c in range(min(LANES, points.shape[0] - first)):
            row[c] = points[first + c] if part[first + c] > 0.0 else 0
        _raise(board, node, strip)


@inlined_kernel
def _raise(board, node, strip):
    """Propagate one strip of a node's leaf toward the root, until an ancestor is unchanged."""
    rows, ties, levels, first = board.points[strip], board.ties[strip], board.levels, board.levels[1]
    for level in range(levels.shape[0] - 2):
        node //= FANOUT
        child, above = levels[level] + node * FANOUT, levels[level + 1] + node
        if ties.shape[0] == 0:
            changed = raise_lanes(rows, child, above, None, 0, None, 0, None, None)
        elif level == 0:
            changed = raise_lanes(rows, child, above, None, 0, ties, above - first, None, None)
        else:
            changed = raise_lanes(rows, child, above, ties, child - first, ties, above - first, None, None)
        if not changed:
            return


@kernel
def rescore(nodes, board):
    """Rescore nodes that changed. nodes : int64[.]"""
    scratch = scratch_for(board)
    for i in range(nodes.shape[0]):
        rescore_one(board, nodes[i], scratch)


@borrowing_kernel
def put_amounts(nodes, amounts, units, column):
    """Write the amounts of some nodes to an array of the index, and return the number of values that changed.

    Returns -1 if an amount is not a multiple of its unit. `column` is then invalid.

    nodes   : int64[n]
    amounts : int64[n, R]
    units   : int64[R, 1]
    column  : float64[N, R]  output
    """
    changed = 0
    for i in range(nodes.shape[0]):
        for r in range(amounts.shape[1]):
            if amounts[i, r] % units[r, 0]:
                return -1
            amount = np.float64(amounts[i, r] // units[r, 0])
            changed += column[nodes[i], r] != amount
            column[nodes[i], r] = amount
    return changed


@inlined_kernel
def best_node(board, c, draw):
    """Return the best node for a class, or -1 if it fits no node.

    draw : in [0, 1) to pick among tied nodes, or negative for the lowest row
    """
    rows, ties, levels, lane = board.points[c // LANES], board.ties[c // LANES], board.levels, c % LANES
    top, best, rank = levels.shape[0] - 2, np.int32(0), np.int64(0)
    for row in range(levels[top], levels[top + 1]):
        best = max(best, rows[row, lane])
    if best == 0:
        return np.int64(-1)
    if draw >= 0.0:
        many = 0
        for row in range(levels[top], levels[top + 1]):
            many += _ties_of(row, ties, levels[1], lane) if rows[row, lane] == best else 0
        rank = np.int64(draw * many)
    row = levels[top]
    for level in range(top, -1, -1):
        while True:
            if rows[row, lane] == best:
                here = _ties_of(row, ties, levels[1], lane)
                if rank < here:
                    break
                rank -= here
            row += 1
        if level > 0:
            row = levels[level - 1] + (row - levels[level]) * FANOUT
    return row


@inlined_kernel
def _ties_of(row, ties, first, lane):
    """Return how many nodes at or under a row have its maximum; 1 if not counted. first : the first inner row"""
    return np.int64(ties[row - first, lane]) if row >= first and ties.shape[0] > 0 else np.int64(1)


@inlined_kernel
def charge(board, node, c, sign):
    """Add a pod of class `c` to a node (sign 1), or remove it (sign -1). The caller must rescore the node."""
    for r in range(board.amount.shape[1]):
        board.requested[node, r] += sign * board.amount[HELD, r, c]
    for r in range(board.amount.shape[1] if board.nonzero.shape[0] else 0):
        board.nonzero[node, r] += sign * board.amount[NONZERO, r, c]


@borrowing_kernel
def draw_for(pod_row, draws):
    """Return a pod's `draw` for `best_node`. tie_break : (random: bool, seed: uint64)"""
    return draw01(draws[1], pod_row) if draws[0] else -1.0


@borrowing_kernel
def _set_points(board, node, c, points):
    board.points[c // LANES, node, c % LANES] = points
    _raise(board, node, c // LANES)


@borrowing_kernel
def shut_promised(pod, priority, c, board, promises):
    """Mask the nodes where a pod does not fit next to the nominated pods of equal or higher priority.

    Returns the pod's own nominated node if it fits there, or else -1. That node wins regardless of its score.
    """
    own, kept = np.int64(-1), promises.kept
    for k in range(promises.pod.shape[0]):
        if promises.pod[k] == pod:
            own = promises.node[k]
        elif promises.pod[k] >= 0 and promises.priority[k] >= priority:
            for r in range(kept.shape[1]):
                kept[promises.node[k], r] += promises.held[k, r]
    for k in range(promises.pod.shape[0]):
        node, short = promises.node[k], False
        for r in range(kept.shape[1]):
            left = board.allocatable[node, r] - board.requested[node, r] - kept[node, r]
            short |= board.amount[REQUEST, r, c] > max(left, 0.0)
        short |= _lacks_devices(board.gpus, node, pod, priority, c, promises)
        promises.shut[k] = points_of(board, node, c) if short else 0
        if promises.shut[k] > 0:
            _set_points(board, node, c, 0)
    for k in range(promises.pod.shape[0]):
        kept[promises.node[k], :] = 0.0
    return own if own >= 0 and points_of(board, own, c) > 0 else np.int64(-1)


@inlined_kernel
def _lacks_devices(gpus: Gpus | None, node: int, pod: int, priority: int, c: int, promises: Promises) -> bool:
    """Return whether a pod's GPU request does not fit a node once the other nominated pods are on it."""
    if gpus is not None:
        free = gpus.held[1]
        for device in range(free.shape[0]):
            free[device] = gpus.free[node, device]
        for k in range(promises.pod.shape[0]):
            other = promises.pod[k]
            if promises.node[k] == node and other >= 0 and other != pod and promises.priority[k] >= priority:
                allocate(free, promises.gpu_want[k], gpus.held[0])
        return bool(gpus.want[c] > request_limit(free, gpus.size[node]))
    return False


@borrowing_kernel
def open_promised(pod, placed, c, board, promises):
    """Restore the masked nodes, and clear the pod's nomination if it was placed."""
    for k in range(promises.pod.shape[0]):
        if promises.shut[k] > 0:
            _set_points(board, promises.node[k], c, promises.shut[k])
        if placed and promises.pod[k] == pod:
            promises.pod[k] = -1


@kernel
def place_each(pod_class, pod_row, board, draws, promises, chosen):
    """Place pods in order, charging each to its node before the next.

    pod_class, pod_row : int64[n]
    tie_break   : see `draw_for`
    nominations : None if no pod has a nominated node
    chosen      : int64[n]  output: index nodes, -1 for unschedulable pods
    """
    scratch = scratch_for(board)
    for i in range(pod_class.shape[0]):
        c, own = pod_class[i], np.int64(-1)
        if promises is not None:
            own = shut_promised(pod_row[i], promises.turn[i], c, board, promises)
        chosen[i] = own if own >= 0 else best_node(board, c, draw_for(pod_row[i], draws))
        if chosen[i] >= 0:
            charge(board, chosen[i], c, 1.0)
            charge_gpus(board.gpus, 0, c, chosen[i], 1.0)
            rescore_one(board, chosen[i], scratch)
        if promises is not None:
            open_promised(pod_row[i], chosen[i] >= 0, c, board, promises)
