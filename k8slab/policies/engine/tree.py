"""The tree path: builds the arrays for `kernels.scheduling.tree`, and estimates whether it pays off.

It applies to policies that evaluate each node independently. Each frequent pod class gets a column in a max-tree of
node scores. The cost of an update grows with the number of columns, so rare classes use the branch-and-bound search of
`kernels.scheduling.blocks` instead.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Floats, Ints
from k8slab.policies.engine.compiled import Problem, allowed_nodes, draws, grouped, in_batches, pair_of, sites
from k8slab.policies.engine.preemption import Preemptions, may_preempt
from k8slab.policies.engine.stepwise import Run
from k8slab.policies.results import Decisions
from k8slab.policies.snapshot import Snapshot
from k8slab.policies.ties import Ties

if TYPE_CHECKING:
    from k8slab.kernels.scheduling.blocks import Blocks
    from k8slab.kernels.scheduling.encoded_scores import Points
    from k8slab.kernels.scheduling.fused_score import Pair
    from k8slab.kernels.scheduling.tree import Leaves, Tree
    from k8slab.policies.policy import Policy

TREE_BYTES: Final = int(os.environ.get("K8SLAB_TREE_BYTES", 3 * 2**29))
# The top level has at most this many rows, unless that takes more levels than 16-bit tie counts allow.
_TOP_ROWS: Final = 8
_TOP_LEVEL: Final = 5
_LINE_BYTES: Final = 64
# Costs in nanoseconds: one column per update; a block search, fixed and per node; block maintenance per update, fixed
# and per node. Measured on 3,000 to 100,000 nodes with 1,000 and 3,000 classes. Only the ratios matter.
_COLUMN_NS: Final = {"lowest": 3.5, "random": 7.0}
_LOOK_NS: Final = 9_000.0
_LOOK_NODE_NS: Final = {"lowest": 0.75, "random": 2.0}
_KEEP_NS: Final = 2_000.0
_KEEP_NODE_NS: Final = 0.12
# The initial cost of a column per node, mostly for the operating system to clear the memory.
_FILL_NODE_NS: Final = 4.0
# Up to this many classes, all get a column. That is equally fast, and avoids compiling the block kernels.
FEW: Final = 256
# With more node groups, the blocks would be nearly empty.
MOST_GROUPS: Final = 64


def tree_is_faster(problem: Problem, ties: Ties) -> bool:
    """Estimate whether the tree beats the scan and fits in memory. A pod costs O(columns) instead of O(nodes)."""
    columns = int((columns_of(problem, ties) >= 0).sum())
    best = np.dtype(_dtype(problem)).itemsize
    size = problem.nodes * columns * (best * 8 / 7 + (ties == "random") / 5)
    return 2 * columns <= problem.nodes and size <= TREE_BYTES


def columns_of(problem: Problem, ties: Ties) -> npt.NDArray[np.int32]:
    """Return int32[C]: each class's tree column, or -1 if the blocks are cheaper for it."""
    pair = pair_of(problem)
    if pair is None:
        return np.arange(problem.classes, dtype=np.int32)
    chosen = np.arange(problem.classes)
    # Blocks do not track GPU devices.
    if problem.gpu_want is None and problem.classes > FEW and len(groups_of(problem)[1]) <= MOST_GROUPS:
        chosen = _worth_a_column(problem, ties)
    # Classes with similar resource ratios prefer the same nodes. Making them adjacent means that fewer strips change.
    mean = problem.allocatable.sum(axis=1) / max(problem.allocatable.shape[1], 1)
    asked = [problem.request[row] / max(mean[row], 1.0) for row in (pair.first, pair.second)]
    column = np.full(problem.classes, -1, dtype=np.int32)
    column[chosen[np.argsort((asked[0] - asked[1])[chosen], kind="stable")]] = np.arange(len(chosen))
    return column


def _worth_a_column(problem: Problem, ties: Ties) -> Ints:
    """Return the classes that are frequent enough for a column to cost less than block searches."""
    many = np.bincount(problem.pod_class, minlength=problem.classes)
    order = np.argsort(-many, kind="stable")
    left = 1.0 - np.append(0, np.cumsum(many[order])) / max(len(problem.pod_class), 1)
    look = _LOOK_NS + _LOOK_NODE_NS[ties] * problem.nodes
    each = _COLUMN_NS[ties] + _FILL_NODE_NS * problem.nodes / max(len(problem.pod_class), 1)
    numbers = np.arange(problem.classes + 1)
    keep = (_KEEP_NS + _KEEP_NODE_NS * problem.nodes) * (numbers < problem.classes)
    return order[: int(np.argmin(each * numbers + look * left + keep))]


def _dtype(problem: Problem) -> type[np.unsignedinteger[Any]]:
    """Return the smallest unsigned integer type that holds the encoded scores."""
    return next((kind for kind in (np.uint8, np.uint16) if problem.highest < np.iinfo(kind).max), np.uint32)


def place_by_tree(problem: Problem, run: Run, report: Callable[[int], None]) -> Decisions:
    """Place all pods, preempting for unschedulable pods where the policy allows it."""
    if problem.nodes and len(run.snapshot.pods):
        in_batches(0, len(run.snapshot.pods), _Grown(problem, run).place, report)
    return run.decisions("tree")


class _Grown:
    """The filled tree and the other arrays of the tree kernel for one run."""

    def __init__(self, problem: Problem, run: Run) -> None:
        from k8slab.kernels.scheduling.tree import Classes, fill_tree

        self._problem = problem
        self._run = run
        self._draws = draws(run.snapshot.pods, run.seed, run.ties)
        self._stops = may_preempt(run)
        self._preemptions: Preemptions | None = None
        self._at = np.zeros(3, dtype=np.int64)
        column = columns_of(problem, run.ties)
        site, _, verdicts = verdicts_of(problem, run)
        by_site, kind, _ = kinds_of(verdicts)
        allowed = np.ascontiguousarray(by_site[:, site])
        self._pair = pair_of(problem)
        state = leaves_of(problem, column, allowed, kind, self._pair)
        if problem.gpu_want is not None:
            want = np.zeros(state.request.shape[1])
            want[column] = problem.gpu_want
            run.gpus = run.snapshot.devices.compiled(want)
        self._leaves = state = state._replace(gpus=run.gpus)
        self._classes = Classes(column, problem.request, allowed)
        self._scoring = problem.scoring if self._pair is None else None
        self._blocks = None
        if self._pair is not None and (column < 0).any():
            self._blocks = blocks_of(problem, self._leaves, self._pair)
        self._tree = empty_tree(problem.nodes, state.request.shape[1], _dtype(problem), run.ties)
        # Nodes of equal amounts, kind and static score have equal rows.
        limits = () if run.gpus is None else (run.gpus.limit,)
        group, first = alike(state.allocatable, state.requested, state.kind, state.bonus, *limits)
        fill_tree(self._tree, state, self._scoring, self._pair, group, first, self._draws[0])

    def place(self, part: tuple[int, int]) -> None:
        """Place the pods in the range (start, stop)."""
        from k8slab.kernels.scheduling.tree import place_by_tree

        at, stop = self._at, part[1]
        while at[0] < stop:
            place_by_tree(
                at,
                stop,
                self._problem.pod_class,
                self._classes,
                self._tree,
                self._leaves,
                self._blocks,
                self._scoring,
                self._pair,
                self._run.leaving,
                self._draws,
                self._stops,
                self._run.chosen,
            )
            if at[0] < stop:
                self._hand_over(int(at[0]))
                at[0] += 1

    def _hand_over(self, pod: int) -> None:
        """Attempt preemption for a pod, and rescore the affected node."""
        from k8slab.kernels.scheduling.tree import rescore

        if self._preemptions is None:
            self._preemptions = Preemptions(self._run, self._problem)
        change = self._preemptions.place(pod)
        if change is not None:
            node_row = change.node_row
            self._leaves.requested[node_row] = self._preemptions.requested[node_row] // self._problem.units[:, 0]
            rescore(
                np.array([node_row]), self._tree, self._leaves, self._blocks, self._scoring, self._pair, self._draws[0]
            )


def leaves_of(
    problem: Problem,
    column: npt.NDArray[np.int32],
    allowed: npt.NDArray[np.int32],
    kind: npt.NDArray[np.int32],
    pair: Pair | None,
) -> Leaves:
    from k8slab.kernels.scheduling.lanes import LANES
    from k8slab.kernels.scheduling.tree import Leaves

    classes = np.flatnonzero(column >= 0)
    classes = classes[np.argsort(column[classes])]
    odd = ((0, 0), (0, -len(classes) % LANES))
    request = np.ascontiguousarray(np.pad(problem.request[:, classes], odd))
    like = np.arange(problem.nodes, dtype=np.int32)
    if len(classes):
        group, first = alike(*problem.allocatable, kind, problem.bonus)
        like = first.astype(np.int32)[group]
    return Leaves(
        allocatable=np.ascontiguousarray(problem.allocatable.T),
        requested=np.ascontiguousarray(problem.requested.T),
        request=request,
        most=request.max(axis=1, initial=0.0),
        allowed=np.ascontiguousarray(np.pad(allowed[:, classes], odd)),
        kind=kind,
        bonus=problem.bonus,
        like=like,
        points=_points_of(problem, request, pair),
    )


def _points_of(problem: Problem, request: Floats, pair: Pair | None) -> Points:
    from k8slab.kernels.scheduling.encoded_scores import MEAN_BITS, MOST_WEIGHT, Points, parts_asked

    size, asked = np.full(problem.nodes, -1, dtype=np.int32), None
    if pair is None:
        return Points(np.zeros(2, np.int32), 0, np.zeros((1, 0), np.int32), size, np.zeros((0, 0), np.int32))
    use, first, second, balance = pair.weight.tolist()
    whole = int(first + second)
    share = np.array([first, second]) * (-(-(1 << MEAN_BITS) // whole) if 0 < whole <= MOST_WEIGHT else 0)
    both = [pair.first, pair.second]
    balances = np.where(request[both].sum(axis=0) > 0, balance, 0).astype(np.int32)
    sizes, some = alike(*problem.allocatable[both])
    if request.shape[1] and len(some) <= MOST_GROUPS:
        asked = parts_asked(request[both], problem.allocatable[both][:, some].T)
    if asked is None:
        asked = np.zeros((0, request.shape[1]), np.int32)
    else:
        size = sizes
    return Points(share.astype(np.int32), int(use), np.ascontiguousarray(balances[None]), size, asked)


def verdicts_of(problem: Problem, run: Run) -> tuple[npt.NDArray[np.int32], Ints, npt.NDArray[np.bool_]]:
    """Run the static filters once per constraint class.

    Returns each pod class's constraint class, int32[C], one pod of each, int64[S], and the allowed nodes, bool[N, S].
    """
    site, samples = sites(run.snapshot.pods, problem.first)
    return site, samples, accepted(run.policy, run.snapshot, samples)


def accepted(policy: Policy, snapshot: Snapshot, samples: Ints) -> npt.NDArray[np.bool_]:
    """Return bool[N, S]: the nodes that pass the static filters for each sample pod."""
    verdicts = np.empty((len(snapshot.nodes), len(samples)), dtype=np.bool_)
    for column, pod in enumerate(samples.tolist()):
        verdicts[:, column] = allowed_nodes(policy, snapshot, pod)
    return verdicts


def kinds_of(verdicts: npt.NDArray[np.bool_]) -> tuple[npt.NDArray[np.int32], npt.NDArray[np.int32], Ints]:
    """Group nodes into kinds with equal static filter results.

    Returns int32[K, S] (-1 if a constraint class may use a kind, else 0), each node's kind, int32[N], and one node of
    each kind, int64[K].
    """
    kind, first = grouped(np.packbits(verdicts, axis=1).astype(np.int64))
    return np.ascontiguousarray(-verdicts[first].astype(np.int32)), kind, first


def alike(*columns: npt.NDArray[Any]) -> tuple[npt.NDArray[np.int32], Ints]:
    """Group equal rows of integer-valued columns. Return each row's group, int32[N], and one row per group, int64[G].
    """
    # Integer-valued floats can be grouped by their bit patterns.
    return grouped(np.column_stack(columns).astype(np.float64).view(np.int64))


# -- empty structures ------------------------------------------------------------------


def empty_tree(nodes: int, classes: int, dtype: type[np.unsignedinteger[Any]], ties: Ties) -> Tree:
    """Return a tree in which every node is infeasible for every class."""
    from k8slab.kernels.scheduling.lanes import FANOUT, LANES
    from k8slab.kernels.scheduling.tree import Tree

    offset, rows = [0], nodes
    while True:
        above = -(-rows // FANOUT)
        # Padding rows stay infeasible.
        offset.append(offset[-1] + above * FANOUT)
        if rows <= _TOP_ROWS or len(offset) > _TOP_LEVEL + 1:
            break
        rows = above
    strips = -(-classes // LANES)
    few = offset[min(3, len(offset) - 1)] - offset[1] if ties == "random" else 0
    many = offset[-1] - offset[1] - few if ties == "random" else 0
    return Tree(
        _aligned(offset[-1] * strips, dtype),
        _aligned(few * strips, np.uint8),
        _aligned(many * strips, np.uint16),
        np.array(offset, dtype=np.int64),
        strips,
        was=np.zeros((1, LANES), dtype=dtype),
        had_few=np.zeros((1, LANES), dtype=np.uint8),
        had_many=np.zeros((1, LANES), dtype=np.uint16),
    )


def _aligned(rows: int, dtype: type[np.unsignedinteger[Any]]) -> npt.NDArray[Any]:
    """Return zeros of shape [rows, LANES], aligned so that each row spans as few cache lines as possible."""
    from k8slab.kernels.scheduling.lanes import LANES

    size = rows * LANES * np.dtype(dtype).itemsize
    memory = np.zeros(size + _LINE_BYTES, dtype=np.uint8)
    start = -memory.ctypes.data % _LINE_BYTES
    return memory[start : start + size].view(dtype).reshape(rows, LANES)


def groups_of(problem: Problem, kind: npt.NDArray[np.int32] | None = None) -> tuple[npt.NDArray[np.int32], Ints]:
    """Group the nodes that may share a block. Return each node's group, int32[N], and one node per group, int64[G].

    Nodes of a group must have the same kind, static score and set of resources. If there are few node sizes, groups are
    also split by size, which tightens the bounds.
    """
    kinds = np.zeros(problem.nodes) if kind is None else kind
    by_size = alike(*problem.allocatable, kinds, problem.bonus)
    return by_size if len(by_size[1]) <= MOST_GROUPS else alike(*(problem.allocatable > 0), kinds, problem.bonus)


def blocks_of(problem: Problem, leaves: Leaves, pair: Pair, spare: int = 0) -> Blocks:
    """Build and fill the blocks. spare : the number of groups that may be added later"""
    from k8slab.kernels.scheduling.blocks import SIZE, Blocks, fill_blocks
    from k8slab.kernels.scheduling.lanes import LANES

    nodes = problem.nodes
    group, first = groups_of(problem, leaves.kind)
    groups = len(first) + spare
    full = -(-nodes // SIZE) + groups
    # Keep the overflow blocks few, because every search computes a bound for each of them.
    count = full + 2 + full // 48 + 2 * groups
    resources = len(problem.allocatable)

    def floats(width: int, rows: int = resources) -> npt.NDArray[np.float64]:
        return np.zeros((rows, width))

    def codes(width: int) -> npt.NDArray[np.int32]:
        return np.zeros(width, dtype=np.int32)

    blocks = Blocks(
        allocatable=floats(count * SIZE), requested=floats(count * SIZE), inverse=floats(count * SIZE, 2),
        node=codes(count * SIZE), slot=codes(nodes),
        left=floats(count * SIZE, 2), part=floats(count * SIZE, 2), raised=codes(count * SIZE)[None],
        whole=np.zeros(count, dtype=np.bool_),
        free=floats(count), least=floats(count, 2), most=floats(count, 2), share=floats(count, 2),
        half=np.zeros(count), emptiest=np.zeros(count), fullest=np.zeros(count), low=np.zeros(count),
        high=np.zeros(count),
        lowest=codes(count), owner=codes(count), kind=codes(count), bonus=np.zeros(count), group=group,
        open=np.zeros((2, groups), dtype=np.int64), made=np.zeros(3, dtype=np.int64),
        bound=codes(count), points=codes(SIZE)[None], tied=np.zeros((1, nodes + -nodes % LANES), dtype=np.uint8),
    )  # fmt: skip
    fill_blocks(blocks, leaves, pair)
    return blocks
