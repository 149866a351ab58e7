"""Incremental placement with a score index, for policies that evaluate each node independently.

The index (`kernels.scheduling.score_index`) holds every node's score for every pod class. Before each decision, the
nodes that the state's journal mentions are read and rescored, so the index reflects the state. A decision costs O(log
N) and a changed node O(C log N). The index is rebuilt, in O(N * C), when a new pod class appears, when its spare
capacity for nodes runs out, or when a change invalidates its units or static scores.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import TYPE_CHECKING, Any, Final

import numpy as np
import numpy.typing as npt

from k8slab import kernels
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.columns import NodeColumns, PodColumns
from k8slab.domain.devices import asked_units, request_limits
from k8slab.domain.node_autoscaling.node_template import NodeTemplate, columns_of
from k8slab.domain.ports import OF_CONTAINERS, Change, ClusterStatePort
from k8slab.kernels.runtime.fast_forward_columns import Course, Ends, Joins, Lived, Pods, Told
from k8slab.policies.engine.compiled import Problem, grouped, pair_of, sites
from k8slab.policies.engine.dispatch import may_look_node_by_node
from k8slab.policies.gpu_allocation import free_devices
from k8slab.policies.incremental.match_counts import Crowding
from k8slab.policies.incremental.node_classes import description, heeds_others, is_blind, labels_asked, verdicts
from k8slab.policies.incremental.placer import Placer
from k8slab.policies.incremental.spreading import SoftSpread, soft_spread
from k8slab.policies.plugins.gpu_fit import model_codes
from k8slab.policies.policy import Policy
from k8slab.policies.snapshot import Crowd, Snapshot
from k8slab.policies.user import UserScore

if TYPE_CHECKING:
    from k8slab.domain.arrays import Floats
    from k8slab.kernels.scheduling.gpu_fit import Gpus
    from k8slab.kernels.scheduling.score_index import Board, Promises

_DESCRIBES: Final = {"NODE_ADDED", "NODE_STATE", "NODE_UPDATED", "NODE_REMOVED"}
# The minimum number of nodes that can be added before the index is rebuilt.
_RESERVE: Final = 64
# The maximum number of rows in the top level of the index, which every lookup scans.
_TOP_ROWS: Final = 16
Key = tuple[int, ...]


@dataclass(eq=False)
class _Table:
    """A filled score index with spare capacity, and its inputs. Removed nodes stay in it until a rebuild.

    K pod classes share C index columns.

    store    : the index at full capacity
    index    : a view of `store` with the nodes that are in use
    rows     : int64[n]     the state's row of each index node, ascending
    position : int64[>= N]  the index node of each state row, or -1
    max_removed : float64[R]  the largest allocatable amounts among the removed nodes that are not in the index
    pods     : one pod of each class, as of the build
    constraint_class : int64[C]  of each column
    samples  : int64[S]     one of `pods` for each constraint class
    units    : int64[R, 1]
    ignore_labels : whether state and taints are the only static node attributes that matter
    column   : int64[K]     the column of each class
    fallback_columns : bool[C]  the columns of fallback classes, which allow no node
    needs_fallback   : bool[K]  the classes that cannot be evaluated node by node, and are left to a `Placer`
    score_offset : added to every score, so that negative static scores stay at or above 0
    soft     : the soft topology spread constraints, or None
    by_node_key : cached static results, (bool[C], int64[C]), by node attributes, which new nodes usually repeat
    templates   : the same, by the template of a node that will join
    """

    store: Board
    board: Board
    rows: Ints
    place: Ints
    gone: Floats
    pods: PodColumns
    site: npt.NDArray[Any]
    samples: Ints
    units: Ints
    blind: bool
    column: Ints
    shut: Mask
    odd: Mask
    raised: int
    soft: SoftSpread | None
    known: dict[Any, tuple[Mask, Ints]] = field(default_factory=dict)
    templates: dict[NodeTemplate, tuple[Mask, Ints]] = field(default_factory=dict)

    @cached_property
    def lone(self) -> Mask | None:
        """bool[K]: the classes that the index alone can place, or None if it can place all of them."""
        lone = ~self.odd if self.soft is None else ~self.odd & ~self.soft.classes
        return None if lone.all() else lone

    def put(self, places: Ints, amounts: Ints, column: Floats) -> int:
        """Write int64[n, R] amounts to an array of the index. See `kernels.scheduling.score_index.put_amounts`."""
        changed: int = kernels.score_index.put_amounts(places, np.ascontiguousarray(amounts), self.units, column)
        return changed

    def add(self, rows: Ints, allocatable: Ints) -> bool:
        """Append nodes (ascending rows) with only their allocatable, int64[n, R]. Return False if a rebuild is needed.
        """
        first, stop, has = len(self.rows), len(self.rows) + len(rows), self.store.allocatable
        places = np.arange(first, stop)
        if stop > len(has) or self.put(places, allocatable, has) < 0:
            return False
        if np.count_nonzero(has[first:stop] > self.board.largest):
            return False
        self.rows = np.concatenate([self.rows, rows])
        missing = rows.item(-1) + 1 - len(self.place)
        if missing > 0:
            # Grow geometrically, because nodes are added one at a time.
            self.place = np.concatenate([self.place, np.full(max(missing, len(self.place)), -1)])
        self.place[rows] = places
        self.board = _first_of(self.store, stop)
        return True

    def keep(self, count: int) -> None:
        """Keep the first `count` nodes. The others never joined, so no class is allowed on them."""
        self.place[self.rows[count:]] = -1
        self.store.allocatable[count : len(self.rows)] = 0.0
        self.rows = self.rows[:count]
        self.board = _first_of(self.store, count)


def _first_of(store: Board, nodes: int) -> Board:
    """Return a view of the index with only its first `nodes` nodes."""
    return store._replace(
        allocatable=store.allocatable[:nodes], requested=store.requested[:nodes], nonzero=store.nonzero[:nodes],
        allowed=store.allowed[:nodes], bonus=store.bonus[:nodes], liked=store.liked[:nodes],
    )  # fmt: skip


class Player:
    """An incremental placer that keeps a score index, and can fast-forward through pod arrivals and completions.

    It makes the same decisions as `Placer`, and falls back to one in two cases. If the policy cannot evaluate nodes
    independently, the fallback places every pod and `fast_forward` returns None. If only some pods depend on other
    pods, the fallback places each batch that contains one. Fast-forwarding is also unavailable while any pod has a
    nominated node.

    seed : the seed for random tie-breaking, if the policy uses it
    """

    def __init__(self, policy: Policy, state: ClusterStatePort, *, seed: int = 0) -> None:
        self._policy = replace(policy, post_filter=None)
        self._state = state
        self._placer = Placer(policy, state, seed=seed)
        self._draws = policy.ties == "random", np.uint64(seed)
        self._classes: dict[Key, int] = {}
        self._class_of = np.full(0, -1, dtype=np.int64)
        self._numbered = 0
        self._specs = -1
        self._labels: tuple[str, ...] | None = None
        self._sample: list[int] = []
        self._table: _Table | None = None
        self._able = policy.checks_fit
        self._promised = state.node_columns().nominated is not None
        self._read = state.version
        # Nodes to read from the state again, even if the journal does not mention them.
        self._stale: set[int] = set()
        self._crowding = Crowding(state)

    @property
    def path(self) -> str:
        """The execution path: "churn" for the score index, or else the path of the fallback placer."""
        return "churn" if self._able else self._placer.path

    # -- Placement -----------------------------------------------------------------------

    def place(self, pod_rows: Ints) -> Ints:
        """Return a node row for each pending pod, decided in order; -1 where no node fits."""
        rows = np.asarray(pod_rows, dtype=np.int64)
        classes = self._ready_for(rows)
        chosen = None if classes is None or np.count_nonzero(self._filled.odd[classes]) else self._place(rows, classes)
        if chosen is None:
            self._stale.clear()
            return self._placer.place(rows)
        return chosen

    def devices(self, pod_rows: Ints) -> Ints | None:
        """Return the GPU units, int64[n, D], chosen for pods of the last batch; None for the state's default rule."""
        # The index is used only for policies that choose devices by the default rule.
        return None if self._able else self._placer.devices(pod_rows)

    def forget(self, pod_rows: Ints) -> None:
        """Withdraw the decisions for these pods. See `Placer.forget`."""
        # The index needs no action: it rereads every node that it chose before its next decision.
        self._placer.forget(pod_rows)

    def _place(self, rows: Ints, classes: Ints) -> Ints | None:
        """Place pods with the index. Return None if a node needs spread rules that the kernel does not implement."""
        table, promises = self._filled, self._promises(rows)
        chosen = np.full(len(classes), -1, dtype=np.int64)
        if table.soft is not None and np.count_nonzero(table.soft.classes[classes]):
            from k8slab.kernels.scheduling.spreading import place_spread

            self._crowding.catch_up()
            spreads = table.soft.on(self._state.node_columns(), table.rows, self._crowding.here)
            if spreads is None:
                return None
            place_spread(classes, table.column, rows, table.board, table.rows, spreads, self._draws, promises, chosen)
        else:
            kernels.score_index.place_each(table.column[classes], rows, table.board, self._draws, promises, chosen)
        placed = chosen >= 0
        chosen[placed] = table.rows[chosen[placed]]
        # The caller may not bind these pods, so their nodes must be read from the state again.
        self._stale.update(chosen[placed].tolist())
        return chosen

    def _promises(self, rows: Ints) -> Promises | None:
        """Return the reservations of nominated pods during this batch, or None if there are none."""
        if not self._somebody_was_promised():
            return None
        state, table = self._state, self._filled
        pods = np.flatnonzero(state.pod_nominated >= 0)
        place = table.place[state.pod_nominated[pods]]
        pods, place = pods[place >= 0], place[place >= 0]
        held, _, _ = Crowd(state.pod_columns(pods), state.schema).amounts(np.arange(len(pods)))
        ranks = state.pod_priority.astype(np.int64)
        kept, shut = np.zeros_like(table.board.requested), np.zeros(len(pods), dtype=np.int32)
        wants = asked_units(state.schema.names, state.pod_request[pods])
        return kernels.score_index.Promises(
            pods, place, ranks[pods], held / table.units.T, ranks[rows], kept, shut, wants
        )

    def _somebody_was_promised(self) -> bool:
        self._promised = self._promised and bool((self._state.pod_nominated >= 0).any())
        return self._promised

    def live(self, course: Course, templates: Sequence[NodeTemplate] = ()) -> Lived | None:
        """Fast-forward through an interval, or return None if that is not possible. See `PlayerPort` for the contract.
        """
        kinds = self._ready_for(np.concatenate([course.pods.row, course.ends.row]))
        if kinds is None or self._somebody_was_promised():
            return None
        table, coming, there = self._filled, len(course.at_ns), len(self._filled.rows)
        joins = self._announce(course.joins, templates) if templates else course.joins
        if joins is None:
            return None
        # An arriving pod can emit three events, a pending pod two, and a running pod or a joining node one.
        most = len(course.ends.row) + coming + 2 * len(course.pods.row) + len(templates)
        told = Told(_numbers(most), np.empty(most, dtype=np.int8), _numbers(most), _numbers(most))
        refused_ns, refused = _numbers(coming), _numbers(coming)
        line = np.concatenate([course.line, refused])
        plain = self._on_table(course, kinds, joins).plain()
        before_ns, rows, waiting, sequence, tried, new, joined = kernels.fast_forward.live(
            plain, table.board[:], table.rows, self._draws, told[:], line, refused_ns, refused
        )
        if joined < len(templates):
            table.keep(there + joined)
        told = Told(told.at_ns[:rows], told.verb[:rows], told.pod[:rows], told.node[:rows])
        return Lived(told, before_ns, line[:waiting], sequence, tried, refused_ns[:new], refused[:new])

    def _on_table(self, course: Course, kinds: Ints, joins: Joins) -> Course:
        """Translate an input to index columns and nodes. classes : of its pods, then of its completions"""
        before_ns, at_ns, pods, ends, line, sequence, rules, _, rounds = course
        table, come = self._filled, len(pods.row)
        columns = table.column[kinds]
        row, _, lifetime_ns, priority, may_wait, may_go, *of_queue = pods
        if table.lone is not None:
            # The index cannot decide for the other classes, so an attempt on such a pod must end the interval.
            lone = table.lone[kinds[:come]]
            may_wait, may_go = may_wait & lone, may_go & lone
        pods = Pods(row, columns[:come], lifetime_ns, priority, may_wait, may_go, *of_queue)
        ends = Ends(ends.at_ns, ends.row, columns[come:], table.place[ends.node])
        return Course(before_ns, at_ns, pods, ends, line, sequence, rules, joins, rounds)

    def _announce(self, joins: Joins, templates: Sequence[NodeTemplate]) -> Joins | None:
        """Add joining nodes to the index and fill in `joins`. Return None, and change nothing, if that fails."""
        table = self._filled
        known = [verdict for verdict in map(self._verdict, templates) if verdict is not None]
        has = np.array([template.allocatable for template in templates])
        if len(known) < len(templates) or not self._add(joins.row, has):
            return None
        places = table.place[joins.row]
        if len(table.board.liked):
            table.board.liked[places] = [liked for _, liked in known]
        return Joins(joins.at_ns, joins.row, joins.group, places, np.array([allowed for allowed, _ in known]))

    def _verdict(self, template: NodeTemplate) -> tuple[Mask, Ints] | None:
        """Return the static results, (bool[C], int64[C]), for an empty node of a template; None if unsupported."""
        table = self._filled
        if template not in table.templates:
            told = self._judge(columns_of([template], self._state.schema))
            if told is None:
                return None
            allowed, liked = told
            table.templates[template] = allowed[0], liked[0]
        return table.templates[template]

    def _judge(self, nodes: NodeColumns) -> tuple[Mask, Ints] | None:
        """Return the static results, (bool[n, C], int64[n, C]), for new nodes; None if a rebuild is needed."""
        table, snapshot = self._filled, Snapshot(nodes, self._filled.pods)
        if not may_look_node_by_node(self._policy, snapshot):
            return None
        allowed, liked, compares = verdicts(self._policy, snapshot, table.samples)
        fits = not liked.any() if not len(table.board.liked) else liked.min(initial=0) + table.raised >= 0
        if not (fits and table.shut[compares[table.site]].all()):
            return None
        return allowed[:, table.site] & ~table.shut, liked[:, table.site]

    def settle(self) -> None:
        """Mark the index as current, after the caller has applied the fast-forward events to the state."""
        self._read = self._state.version

    @property
    def _filled(self) -> _Table:
        assert self._table is not None, "the score index has not been built"
        return self._table

    # -- Synchronization with the state -----------------------------------------------------

    def _ready_for(self, rows: Ints) -> Ints | None:
        """Update the index, and return the class of each pod, int64[n]; None if the fallback must decide."""
        if not self._able:
            return None
        if self._stale or self._read != self._state.version:
            self._sync()
        classes = self._known(rows)
        if self._table is None:
            self._build()
        return classes if self._able else None

    def _sync(self) -> None:
        changes = self._state.changes(self._read)
        self._read += len(changes)
        verbs = {change.verb for change in changes}
        if "POD_UPDATED" in verbs:
            self._renumber(np.concatenate([change.pod_rows for change in changes if change.verb == "POD_UPDATED"]))
        self._promised |= "NOMINATED" in verbs
        if self._table is None:
            return
        touched, self._stale = self._stale | _nodes_of(one for one in changes if one.verb not in OF_CONTAINERS), set()
        in_step = verbs.isdisjoint(_DESCRIBES) or self._hear_of_nodes(changes)
        if not in_step or (touched and not self._score(_as_rows(touched))):
            self._table = None

    def _renumber(self, rows: Ints) -> None:
        """Invalidate the classes of updated pods, and their nodes, which the journal entry does not name."""
        self._stale.update({*self._state.pod_node[rows].tolist()} - {-1})
        self._class_of[rows[rows < len(self._class_of)]] = -1
        if not set(self._sample).isdisjoint(rows.tolist()):
            self._forget_classes()
        self._hear_of_specs()

    def _hear_of_nodes(self, changes: Sequence[Change]) -> bool:
        """Apply node additions, removals and updates. Return False if a rebuild is needed."""
        come = _as_rows(_nodes_of(change for change in changes if change.verb == "NODE_ADDED"))
        if len(come) and not self._add(come, self._state.allocatable.T[come]):
            return False
        described = _as_rows(_nodes_of(change for change in changes if change.verb in _DESCRIBES))
        return self._describe(described) and self._resize(described)

    def _add(self, rows: Ints, allocatable: Ints) -> bool:
        """Append new nodes to the index. Return False if a rebuild is needed."""
        return not self._has_users_scores and self._filled.add(rows, allocatable)

    @cached_property
    def _has_users_scores(self) -> bool:
        return any(isinstance(score, UserScore) for score, _ in self._policy.scores)

    def _forget_classes(self) -> None:
        """Discard all pod classes and the index, because a sample pod or the class key changed."""
        self._classes.clear()
        self._sample.clear()
        self._class_of[:] = -1
        self._numbered = 0
        self._table = None

    def _score(self, nodes: Ints) -> bool:
        """Read these nodes' usage from the state, and rescore them. Return False if a rebuild is needed."""
        table = self._filled
        board, places = table.board, table.place[nodes]
        for amounts, column in zip(self._charged(nodes), (board.requested, board.nonzero), strict=True):
            if len(column) and table.put(places, amounts.T, column) < 0:
                return False
        if board.gpus is not None and not _read_devices(board.gpus, places, self._state.node_columns(), nodes):
            return False
        kernels.score_index.rescore(places, board)
        return True

    def _charged(self, nodes: Ints) -> tuple[Ints, Ints]:
        """Return the nodes' requested and NonZeroRequested, int64[R, n] each, as a `Snapshot` computes them.

        Both are the same array if no pod makes them differ.
        """
        holds = self._state.requested[:, nodes]
        if not len(self._filled.board.nonzero):
            return holds, holds
        nonzero = holds.copy()
        for place, node in enumerate(nodes.tolist()):
            pods = self._state.pod_columns(self._state.pods_on(node))
            for amounts, extra in zip((holds, nonzero), Crowd(pods, pods.schema).extras(), strict=True):
                amounts[:, place] += extra.sum(axis=0)
        return holds, nonzero

    def _resize(self, nodes: Ints) -> bool:
        """Read these nodes' allocatable amounts from the state. Return False if a rebuild is needed."""
        table, board = self._filled, self._filled.board
        changes = table.put(table.place[nodes], self._state.allocatable.T[nodes], board.allocatable)
        if changes < 0:
            return False
        if changes and (board.allocatable.max(axis=0, initial=0.0) != board.largest).any():
            # Some scores are normalized by the largest node, so its size must not change.
            largest = np.maximum(board.allocatable.max(axis=0, initial=0.0), table.gone)
            return not (largest != board.largest).any()
        return True

    def _describe(self, rows: Ints) -> bool:
        """Update these nodes' static results. Return False if they need a score that the index lacks."""
        table, columns = self._filled, self._state.node_columns()
        told = {row: description(columns, row, table.blind) for row in rows.tolist()}
        new = {row: one for row, one in told.items() if one not in table.known}
        if new:
            judged = self._judge(columns.take(np.array([*new])))
            if judged is None:
                return False
            table.known.update(zip(new.values(), zip(*judged, strict=True), strict=True))
        for row, one in told.items():
            table.board.allowed[table.place[row]], liked = table.known[one]
            if len(table.board.liked):
                table.board.liked[table.place[row]] = liked
        return True

    def _hear_of_specs(self) -> None:
        """Invalidate the index if there are new pod specs, and the classes if these select by new labels."""
        pods = self._state.pod_columns(np.zeros(0, dtype=np.int64))
        if len(pods.specs.values) == self._specs:
            return
        self._specs, self._table = len(pods.specs.values), None
        labels = labels_asked(self._policy, self._state.node_columns(), pods)
        if labels != self._labels:
            self._labels = labels
            self._forget_classes()

    def _known(self, rows: Ints) -> Ints:
        """Return the classes of these pods, int64[n]. A new class invalidates the index."""
        there = self._state.pod_count
        if there > len(self._class_of):
            self._class_of = np.concatenate([self._class_of, np.full(max(there, 64), -1)])
        if there > self._numbered:
            self._hear_of_specs()
            # Classify future arrivals too, so that the index is rebuilt once instead of in every interval. Skip bound
            # pods, which are rarely scheduled again.
            new = np.arange(self._numbered, there)
            self._number(new[self._state.pod_node[new] < 0])
            self._numbered = there
        classes = self._class_of[rows]
        if np.count_nonzero(classes < 0):
            self._number(rows[classes < 0])
            classes = self._class_of[rows]
        return classes

    def _number(self, rows: Ints) -> None:
        pods = self._state.pod_columns(rows)
        codes = [pods.tolerations.codes, pods.specs.codes, model_codes(pods)]
        if self._labels is not None:
            codes += [pods.namespaces.codes, *(pods.labels[key].codes for key in self._labels if key in pods.labels)]
        keys = np.column_stack([pods.requests, *codes])
        where, first = grouped(keys)
        numbers = []
        for key, sample in zip(map(tuple, keys[first].tolist()), rows[first].tolist(), strict=True):
            if key not in self._classes:
                self._classes[key] = len(self._sample)
                self._sample.append(sample)
                self._table = None
            numbers.append(self._classes[key])
        self._class_of[rows] = np.array(numbers, dtype=np.int64)[where]

    def _build(self) -> None:
        """Build the index for all live nodes and all known classes."""
        sample = np.array(self._sample, dtype=np.int64)
        nodes = replace(self._state.node_columns(), nominated=None)
        snapshot = self._policy.snapshot(nodes, self._state.pod_columns(sample))
        problem = Problem.of(self._policy, snapshot) if may_look_node_by_node(self._policy, snapshot) else None
        # Static scores can be negative, so the score range can be twice the maximum.
        if problem is None or 2 * problem.highest >= 2**31 - 1:
            self._able = False
            return
        site, samples = sites(snapshot.pods, problem.first)
        here = np.flatnonzero(snapshot.nodes.alive)
        allowed, liked, compares = verdicts(self._policy, snapshot, samples)
        where = site[problem.pod_class]
        soft = soft_spread(self._policy, snapshot, self._crowding)
        odd = heeds_others(self._policy, snapshot) | compares[where]
        # Classes that differ only in labels share a column.
        amounts = np.concatenate([problem.request, problem.held, problem.scored, problem.gained])[:, problem.pod_class]
        column, first = grouped(np.column_stack([*amounts, where, odd]).astype(np.int64))
        shut, where = odd[first], where[first]
        raised = -int(liked.min(initial=0))
        room, asks = len(here) + max(_RESERVE, len(here) // 2), problem.pod_class[first]
        store = _room_for(problem, asks, room, self._draws[0], likes=bool(liked.any()))
        store.bonus[:] = raised
        if problem.gpu_want is not None:
            store = store._replace(gpus=_board_devices(nodes, here, room, problem.gpu_want[asks]))
        board = _first_of(store, len(here))
        board.allocatable[:], board.requested[:] = problem.allocatable.T[here], problem.requested.T[here]
        if problem.adjusted:
            board.nonzero[:] = problem.nonzero.T[here]
        board.allowed[:] = allowed[here][:, where] & ~shut
        board.bonus[:] += problem.bonus[here]
        if len(board.liked):
            board.liked[:] = liked[here][:, where]
        kernels.score_index.rescore(np.arange(len(here)), board)
        place = np.full(problem.nodes, -1, dtype=np.int64)
        place[here] = np.arange(len(here))
        gone = np.where(snapshot.nodes.alive, 0.0, problem.allocatable).max(axis=1, initial=0.0)
        self._table = _Table(
            store, board, here, place, gone, snapshot.pods, where, samples, problem.units,
            is_blind(self._policy, snapshot.pods), column.astype(np.int64), shut, odd, raised, soft,
        )  # fmt: skip
        self._stale.clear()

    def __repr__(self) -> str:
        return f"<IndexedPlacer {self._policy.name}: path {self.path}, {len(self._sample):,} classes>"


def _room_for(problem: Problem, asks: npt.NDArray[np.int32], nodes: int, is_drawn: bool, *, likes: bool) -> Board:
    """Allocate an empty index for `nodes` nodes. column_classes : int32[C], the problem's class for each column"""
    from k8slab.kernels.scheduling.lanes import FANOUT, LANES
    from k8slab.kernels.scheduling.scan import REQUEST
    from k8slab.kernels.scheduling.score_index import Board

    classes, resources, pair = len(asks), len(problem.units), pair_of(problem)
    levels, rows, strips = [0], nodes, -(-classes // LANES)
    while len(levels) < 3 or rows > _TOP_ROWS:
        levels.append(levels[-1] + rows + -rows % FANOUT)
        rows = -(-rows // FANOUT)
    levels.append(levels[-1] + rows + -rows % FANOUT)
    amount = np.ascontiguousarray(np.array([problem.request, problem.held, problem.scored, problem.gained])[:, :, asks])
    of_use, *of_resources, of_balance = np.zeros(4) if pair is None else pair.weight
    return Board(
        points=np.zeros((strips, levels[-1], LANES), dtype=np.int32),
        ties=np.zeros((strips, levels[-1] - levels[1] if is_drawn else 0, LANES), dtype=np.int32),
        levels=np.array(levels),
        allocatable=np.zeros((nodes, resources)),
        requested=np.zeros((nodes, resources)),
        nonzero=np.zeros((nodes if problem.adjusted else 0, resources)),
        amount=amount,
        allowed=np.zeros((nodes, classes), dtype=np.bool_),
        bonus=np.zeros(nodes),
        liked=np.zeros((nodes if likes else 0, classes), dtype=np.int32),
        most=amount[REQUEST].max(axis=1, initial=0.0),
        largest=problem.scoring.largest,
        scoring=problem.scoring if pair is None else None,
        pair=pair,
        weights=np.array([[of_use, *of_resources, 0.0], [0.0, *of_resources, of_balance]]),
    )


def _board_devices(nodes: NodeColumns, rows: Ints, room: int, want: Ints) -> Gpus:
    """Return the GPU devices of an index for `capacity` nodes, of which `rows` come first."""
    from k8slab.kernels.scheduling.gpu_fit import Gpus

    width = free_devices(nodes, rows[:0])[0].shape[1]
    free, scratch = (np.zeros((count, width), dtype=np.int64) for count in (room, 2))
    gpus = Gpus(free, np.full(room, -1), np.full(room, np.inf), want.astype(np.float64), scratch)
    _read_devices(gpus, np.arange(len(rows)), nodes, rows)
    return gpus


def _read_devices(gpus: Gpus, places: Ints, nodes: NodeColumns, rows: Ints) -> bool:
    """Copy the devices of node `rows` to the index; return False if a node has more devices than it can hold."""
    free, size = free_devices(nodes, rows)
    if free.shape[1] != gpus.free.shape[1]:
        return False
    gpus.free[places], gpus.size[places], gpus.limit[places] = free, size, request_limits(free, size)
    return True


def _nodes_of(changes: Iterable[Change]) -> set[int]:
    found: set[int] = set()
    for change in changes:
        found.update(change.node_rows.tolist())
    return found - {-1}


def _as_rows(nodes: set[int]) -> Ints:
    return np.array(sorted(nodes), dtype=np.int64)


def _numbers(count: int) -> Ints:
    return np.empty(count, dtype=np.int64)
