"""One max-tree of node scores per node group, for policies that normalize scores across nodes.

Normalization depends on all feasible nodes, but only on a few attributes of each, such as its zone and taints. Nodes
that agree in these attributes form a group, and only the best node of a group can win for a pod class.

Fine-grained constraints, such as anti-affinity by hostname, distinguish nodes within a group, but only where matching
pods run. Those nodes are marked for the selector class that has the constraint, and the group's tree skips them. A
marked node is either excluded, because no pod of the class may use it, or is in the class's list. Listed nodes of one
group with equal counts of matching pods form a cell, which acts as another small group.

A leaf holds, for one pod class and one node:

    s >= 0    the node is feasible, with score s before normalization
    -1        the node is infeasible
    -2        the node is marked

A lookup costs O(groups + listed nodes + log N), and rescoring a node costs O(C log N).

C pod classes, K selector classes, G groups, N nodes, R resources, T counters, L layouts.
"""

from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.kernels._numba.jit import no_refcount_kernel
from k8slab.kernels.arrays import Floats, Ints
from k8slab.kernels.scheduling.fused_score import FusedScorer, score_fused
from k8slab.kernels.scheduling.inter_pod import CONFLICTING_PORTS
from k8slab.kernels.scheduling.scan import ALLOWED_ROW, BONUS_ROW, PORTS_KEY
from k8slab.kernels.scheduling.scores import HELD, REQUEST, SCORED, ScoreInputs, score_pairs

FANOUT = 8
# Columns of Forest.shape and position, then rows of GroupScratch.amounts, columns, values, candidates and scores.
LEVELS, SIZE = range(2)
LEAF, GROUP = range(2)
CAPACITY, USED, HELD_USED, NONZERO_USED = range(4)
PART, TOTAL, HEADROOM = range(3)
VALUE, MAXIMUM = range(2)
REPRESENTATIVE, GROUP_ID, CELL_ID, COUNT, BASE, SLOT = range(6)
RAW, SCORE = range(2)

Ints32 = npt.NDArray[np.int32]
Scores = npt.NDArray[Any]  # int16, or int32 for large scores


class Forest(NamedTuple):
    """The trees of all groups. All leaf rows come before all inner rows.

    best     : int16 or int32 [., C]  leaves as in the module docstring; inner rows hold the maximum of eight, or -1
    ties     : int32[., C]       by inner row: the number of leaves with its maximum; empty unless ties are random
    fits     : int32[G, C]       the number of unmarked feasible nodes in each group
    offset   : int64[G, levels]  the first row of each level of each tree
    shape    : int64[G, 2]       LEVELS of the tree, and SIZE, its number of nodes
    position : int64[N, 2]       LEAF and GROUP of each node
    node     : int64[leaves]     the node of each leaf, ascending within a group
    leaves   : the number of leaf rows
    fanout   : FANOUT as a run-time value, because LLVM would unroll every loop over siblings if it were a constant
    """

    best: Scores
    ties: Ints32
    fits: Ints32
    offset: Ints
    shape: Ints
    position: Ints
    node: Ints
    leaves: int
    fanout: int


class ForestInputs(NamedTuple):
    """The inputs from which leaf rows are computed. Classes with equal amounts share one of S shapes.

    allocatable  : float64[R, N]
    shape        : int64[C]
    amount       : float64[4, R, S]    as in `scan.PodClasses`, by shape
    checked, adjusted, key : as in `scan.PodClasses`
    weights      : float64[1 or 2, 4]  fused scorer weights; two rows if allocation and balance use different amounts
    allowed, bonus : bool[N, .], float64[N, .]  as in `scan.StaticTables`, transposed
    port_classes : int64[.]            the classes that request host ports
    """

    allocatable: Floats
    shape: Ints
    amount: Floats
    checked: npt.NDArray[np.bool_]
    adjusted: bool
    weights: Floats
    key: Ints
    allowed: npt.NDArray[np.bool_]
    bonus: Floats
    port_classes: Ints


class GroupScratch(NamedTuple):
    """Scratch buffers of the groups path.

    amounts : float64[4, R, S]  CAPACITY, USED, HELD_USED, NONZERO_USED; see `scores.ScoreInputs`
    columns : float64[3, S]     PART, TOTAL, HEADROOM
    encoded : int32[S]
    values  : [2, C]            VALUE, a node's scores, and MAXIMUM; the same dtype as Forest.best
    ties    : int32[C]
    candidates, scores : int64[6, M], float64[2, M]  see `group_placement`
    seen    : bool[.]           all False
    """

    amounts: Floats
    columns: Floats
    encoded: Ints32
    values: Scores
    ties: Ints32
    candidates: Ints
    scores: Floats
    seen: npt.NDArray[np.bool_]


# -- Leaf rows ----------------------------------------------------------------------


@no_refcount_kernel
def score_row(node, inputs, usage, inter_pod, scoring, fused, scratch):
    """Fill the scratch row VALUE with a node's score for each class before normalization; -1 if infeasible.

    scoring, fused : exactly one is None
    """
    request, headroom, value = inputs.amount[REQUEST], scratch.columns[HEADROOM], scratch.values[VALUE]
    headroom[:] = np.inf
    for r in range(request.shape[0]):
        allocatable, requested = inputs.allocatable[r, node], usage.requested[r, node]
        used, capacity = scratch.amounts[USED, r], scratch.amounts[CAPACITY, r]
        for s in range(headroom.shape[0]):
            capacity[s] = allocatable
            used[s] = requested + request[r, s]
        if inputs.checked[r]:
            for s in range(headroom.shape[0]):
                free = allocatable - used[s] if request[r, s] > 0.0 else np.inf
                headroom[s] = free if free < headroom[s] else headroom[s]
    total = scratch.columns[TOTAL]
    # Numba does not compile the branch for a None argument.
    if fused is not None:
        _score_fused(node, inputs, usage, fused, scratch)
    if scoring is not None:
        _score_general(node, inputs, usage, scoring, scratch)
    for s in range(headroom.shape[0]):
        total[s] = total[s] if headroom[s] >= 0.0 else -1.0
    allowed, bonus = inputs.allowed[node], inputs.bonus[node]
    if allowed.shape[0] == 1 and bonus.shape[0] == 1:
        usable, node_bonus = allowed[0], bonus[0]
        for c in range(value.shape[0]):
            score = total[inputs.shape[c]]
            value[c] = score + node_bonus if usable & (score >= 0.0) else -1.0
    else:
        for c in range(value.shape[0]):
            score = total[inputs.shape[c]]
            value[c] = (
                score + bonus[inputs.key[BONUS_ROW, c]]
                if allowed[inputs.key[ALLOWED_ROW, c]] & (score >= 0.0)
                else -1.0
            )
    for k in range(inputs.port_classes.shape[0]):
        c = inputs.port_classes[k]
        port = inputs.key[PORTS_KEY, c]
        for j in range(inter_pod.start[CONFLICTING_PORTS, port], inter_pod.start[CONFLICTING_PORTS, port + 1]):
            if usage.ports[inter_pod.rows[j, 0], node]:
                value[c] = -1


@no_refcount_kernel
def _score_fused(node, inputs, usage, fused, scratch):
    """Fill TOTAL with the fused scorer: in one pass, or in two if allocation and balance use different amounts."""
    total, encoded = scratch.columns[TOTAL], scratch.encoded
    total[:] = 0.0
    for part in range(inputs.weights.shape[0]):
        # NonZeroRequested is needed only if it differs from requested.
        requested = usage.nonzero[:, node] if inputs.adjusted and part == 0 else usage.requested[:, node]
        request = inputs.amount[SCORED] if part == 0 else inputs.amount[HELD]
        weighted = FusedScorer(fused.first, fused.second, fused.least_allocated, inputs.weights[part])
        score_fused(inputs.allocatable[:, node], requested, request, 0.0, weighted, encoded)
        for s in range(total.shape[0]):
            total[s] += np.float64(encoded[s] - 1)


@no_refcount_kernel
def _score_general(node, inputs, usage, scoring, scratch):
    """Fill TOTAL with the general score kernels."""
    used, request, capacity = scratch.amounts[USED], inputs.amount[REQUEST], scratch.amounts[CAPACITY]
    part, total = scratch.columns[PART], scratch.columns[TOTAL]
    if not inputs.adjusted:
        score_inputs = ScoreInputs(used, request, used, request, used, request)
        score_pairs(score_inputs, capacity, scoring, part, total)
        return
    held, scored = inputs.amount[HELD], inputs.amount[SCORED]
    held_used, nonzero_used = scratch.amounts[HELD_USED], scratch.amounts[NONZERO_USED]
    for r in range(request.shape[0]):
        for s in range(request.shape[1]):
            held_used[r, s] = usage.requested[r, node] + held[r, s]
            nonzero_used[r, s] = usage.nonzero[r, node] + scored[r, s]
    score_inputs = ScoreInputs(used, request, held_used, held, nonzero_used, scored)
    score_pairs(score_inputs, capacity, scoring, part, total)


# -- Trees ----------------------------------------------------------------------------


@no_refcount_kernel
def propagate_row(leaf, group, forest, scratch):
    """Propagate a leaf's new row toward the root, until an ancestor is unchanged."""
    index, best, maximum, ties = leaf - forest.offset[group, 0], forest.best, scratch.values[MAXIMUM], scratch.ties
    for level in range(forest.shape[group, LEVELS] - 1):
        index //= FANOUT
        above = forest.offset[group, level + 1] + index
        _combine(forest.offset[group, level] + index * FANOUT, forest, maximum, ties)
        old, changed = best[above], False
        for c in range(maximum.shape[0]):
            changed |= maximum[c] != old[c]
        if forest.ties.shape[0]:
            counts = forest.ties[above - forest.leaves]
            for c in range(maximum.shape[0]):
                changed |= ties[c] != counts[c]
                counts[c] = ties[c]
        if not changed:
            return
        for c in range(maximum.shape[0]):
            old[c] = maximum[c]


@no_refcount_kernel
def _combine(child, forest, maximum, ties):
    """Fill `maximum`, and `ties` if they are random, from the eight rows that start at `child`."""
    best = forest.best
    maximum[:] = -1
    if forest.ties.shape[0] == 0:
        for k in range(forest.fanout):
            row = best[child + k]
            for c in range(maximum.shape[0]):
                maximum[c] = row[c] if row[c] > maximum[c] else maximum[c]
        return
    # If no child is feasible the tie count is meaningless, but it is never read.
    ties[:] = 0
    for k in range(forest.fanout):
        row = best[child + k]
        if child < forest.leaves:
            for c in range(maximum.shape[0]):
                higher, equal = row[c] > maximum[c], row[c] == maximum[c]
                ties[c] = 1 if higher else ties[c] + np.int32(equal)
                maximum[c] = row[c] if higher else maximum[c]
        else:
            counts = forest.ties[child + k - forest.leaves]
            for c in range(maximum.shape[0]):
                higher, equal = row[c] > maximum[c], row[c] == maximum[c]
                ties[c] = counts[c] if higher else ties[c] + (counts[c] if equal else np.int32(0))
                maximum[c] = row[c] if higher else maximum[c]


@no_refcount_kernel
def propagate_class(leaf, group, c, forest):
    """Propagate a leaf's new score for one class toward the root, until an ancestor is unchanged."""
    index, random_ties = leaf - forest.offset[group, 0], forest.ties.shape[0] > 0
    for level in range(forest.shape[group, LEVELS] - 1):
        index //= FANOUT
        child, above = forest.offset[group, level] + index * FANOUT, forest.offset[group, level + 1] + index
        maximum, ties = np.int64(-1), 0
        for k in range(forest.fanout):
            score = np.int64(forest.best[child + k, c])
            if score >= maximum:
                count = tie_count(child + k, c, forest)
                ties = count if score > maximum else ties + count
                maximum = score
        changed = forest.best[above, c] != maximum
        forest.best[above, c] = maximum
        if random_ties:
            changed |= forest.ties[above - forest.leaves, c] != ties
            forest.ties[above - forest.leaves, c] = ties
        if not changed:
            return


@no_refcount_kernel
def tie_count(row, c, forest):
    """Return the number of leaves at or under a row that have its maximum."""
    if row < forest.leaves or forest.ties.shape[0] == 0:
        return 1
    return np.int64(forest.ties[row - forest.leaves, c])


@no_refcount_kernel
def root_row(group, forest):
    """Return the root row of a group's tree."""
    return forest.offset[group, forest.shape[group, LEVELS] - 1]


@no_refcount_kernel
def descend(group, c, skip, forest):
    """Return a group's best node for a class, after skipping the `skip` lowest tied nodes."""
    index, score = 0, forest.best[root_row(group, forest), c]
    for level in range(forest.shape[group, LEVELS] - 2, -1, -1):
        child = forest.offset[group, level] + index * FANOUT
        index *= FANOUT
        for k in range(forest.fanout):
            if forest.best[child + k, c] == score:
                count = tie_count(child + k, c, forest)
                if skip < count:
                    index += k
                    break
                skip -= count
    return forest.node[forest.offset[group, 0] + index]


@no_refcount_kernel
def ties_below(group, c, node, forest):
    """Count the nodes of a group with a row below `node` that have the group's best score for a class."""
    first = forest.offset[group, 0]
    low, high = 0, forest.shape[group, SIZE]
    while low < high:
        middle = (low + high) // 2
        if forest.node[first + middle] < node:
            low = middle + 1
        else:
            high = middle
    root = root_row(group, forest)
    if low == forest.shape[group, SIZE]:
        return tie_count(root, c, forest)
    score, count = forest.best[root, c], 0
    for level in range(forest.shape[group, LEVELS] - 1):
        row = forest.offset[group, level] + low
        for k in range(low % FANOUT):
            if forest.best[row - 1 - k, c] == score:
                count += tie_count(row - 1 - k, c, forest)
        low //= FANOUT
    return count


@no_refcount_kernel
def fill_inner_rows(forest, scratch):
    """Compute all inner rows and the feasible node counts from the leaves."""
    forest.fits[:] = 0
    for group in range(forest.offset.shape[0]):
        fits, first = forest.fits[group], forest.offset[group, 0]
        for leaf in range(first, first + forest.shape[group, SIZE]):
            row = forest.best[leaf]
            for c in range(row.shape[0]):
                fits[c] += np.int32(row[c] >= 0)
        rows = forest.shape[group, SIZE]
        for level in range(forest.shape[group, LEVELS] - 1):
            rows = (rows + FANOUT - 1) // FANOUT
            for index in range(rows):
                above = forest.offset[group, level + 1] + index
                _combine(forest.offset[group, level] + index * FANOUT, forest, scratch.values[MAXIMUM], scratch.ties)
                for c in range(scratch.ties.shape[0]):
                    forest.best[above, c] = scratch.values[MAXIMUM, c]
                    if forest.ties.shape[0]:
                        forest.ties[above - forest.leaves, c] = scratch.ties[c]
