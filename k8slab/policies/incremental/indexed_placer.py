"""Deciding over comings and goings at the speed of compiled code, where a policy looks at one node at a time."""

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
# So many nodes may come, at least, before a table is made anew.
_RESERVE: Final = 64
# The last level of a table's maxima has no more rows: they are looked at one by one.
_TOP_ROWS: Final = 16
Key = tuple[int, ...]


@dataclass(eq=False)
class _Table:
    """A filled board, and what it was made from. It has room for nodes that come; those that go stay until it is full.

    board  : of the nodes that it has, a part of `store`
    rows   : int64[n]  the state's row of each node of the board, ascending
    place  : int64[>= N]  the board's of each node row, -1 for one that it doesn't have
    gone   : float64[R] the most that a node has which isn't on the board any more
    pods   : a pod of each class, as it was then
    site   : int64[C]     see compiled.sites
    units  : int64[R, 1]
    blind  : whether of a node's description only state and taints matter
    column : int64[K]  of each class of pods which of the board's it is; those have K rows that
    shut   : bool[C]  whether nobody of it may go anywhere here, see odd
    odd    : bool[K]  classes that have to be decided by a look at more than one node, which is for a Placer. They may
             go nowhere here
    raised : what is added to the score of all nodes, so that none that is liked less is below 0
    soft   : classes that are to be spread softly, which compares nodes as well; None for none
    known  : how a node was described -> bool[C], int64[C], see descriptions.verdicts: nodes that come and go are as
             they were
    templates : of nodes that will come -> the same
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
        """bool[K]: classes that the board alone decides on; None if all are."""
        lone = ~self.odd if self.soft is None else ~self.odd & ~self.soft.classes
        return None if lone.all() else lone

    def put(self, places: Ints, amounts: Ints, column: Floats) -> int:
        """Write int64[n, R] into a column of the board: see kernels.scheduling.score_index.put_amounts."""
        changed: int = kernels.score_index.put_amounts(places, np.ascontiguousarray(amounts), self.units, column)
        return changed

    def add(self, rows: Ints, allocatable: Ints) -> bool:
        """Nodes that came, ascending, of which only allocatable int64[n, R] is known yet; False if they don't fit."""
        first, stop, has = len(self.rows), len(self.rows) + len(rows), self.store.allocatable
        places = np.arange(first, stop)
        if stop > len(has) or self.put(places, allocatable, has) < 0:
            return False
        if np.count_nonzero(has[first:stop] > self.board.largest):
            return False
        self.rows = np.concatenate([self.rows, rows])
        missing = rows.item(-1) + 1 - len(self.place)
        if missing > 0:
            # Nodes come one by one.
            self.place = np.concatenate([self.place, np.full(max(missing, len(self.place)), -1)])
        self.place[rows] = places
        self.board = _first_of(self.store, stop)
        return True

    def keep(self, count: int) -> None:
        """The first so many nodes stay, the others didn't come; nobody was allowed there."""
        self.place[self.rows[count:]] = -1
        self.store.allocatable[count : len(self.rows)] = 0.0
        self.rows = self.rows[:count]
        self.board = _first_of(self.store, count)


def _first_of(store: Board, nodes: int) -> Board:
    """The board of the first so many nodes."""
    return store._replace(
        allocatable=store.allocatable[:nodes], requested=store.requested[:nodes], nonzero=store.nonzero[:nodes],
        allowed=store.allowed[:nodes], bonus=store.bonus[:nodes], liked=store.liked[:nodes],
    )  # fmt: skip


class Player:
    """A Placer that also looks ahead over pods that come and go. seed : draws among equal nodes, if the policy does

    Its table has a row of points a node; what is done to the state is read from its journal, and the
    nodes it names are scored anew. Where the policy looks at more than one node at a time,
    a Placer decides, and there is no looking ahead: `live` gives None. Where it only does for some pods, as
    others matter to them, the Placer decides on these, and on those that are asked for at once with them.
    While a node is promised to a pod there is no looking ahead either.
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
        # Nodes to be read from the state again, whatever its journal says.
        self._stale: set[int] = set()
        self._crowding = Crowding(state)

    @property
    def path(self) -> str:
        """How it decides: "churn", or as the Placer does."""
        return "churn" if self._able else self._placer.path

    # -- deciding ------------------------------------------------------------------------

    def place(self, pod_rows: Ints) -> Ints:
        """int64[.]: a node row for each of these waiting pods, decided one after another; -1 where none fits."""
        rows = np.asarray(pod_rows, dtype=np.int64)
        classes = self._ready_for(rows)
        chosen = None if classes is None or np.count_nonzero(self._filled.odd[classes]) else self._place(rows, classes)
        if chosen is None:
            self._stale.clear()
            return self._placer.place(rows)
        return chosen

    def devices(self, pod_rows: Ints) -> Ints | None:
        """Return the GPU units, int64[n, D], chosen for pods of the last batch; None for the state's default rule."""
        # The table is used only for policies that choose devices by the default rule.
        return None if self._able else self._placer.devices(pod_rows)

    def forget(self, pod_rows: Ints) -> None:
        """These pods won't be bound where `place` said: see Placer."""
        # The table reads all nodes that it gave away from the state again, before it decides the next time.
        self._placer.forget(pod_rows)

    def _place(self, rows: Ints, classes: Ints) -> Ints | None:
        """As `place`, by the table; None where a score has rules for some node that it doesn't know."""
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
        # What the state isn't told of must be read from it again.
        self._stale.update(chosen[placed].tolist())
        return chosen

    def _promises(self, rows: Ints) -> Promises | None:
        """What nodes keep for pods that they were promised to, while these have their turn; None where nobody was."""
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
        return kernels.score_index.Promises(pods, place, ranks[pods], held / table.units.T, ranks[rows], kept, shut, wants)

    def _somebody_was_promised(self) -> bool:
        self._promised = self._promised and bool((self._state.pod_nominated >= 0).any())
        return self._promised

    def live(self, course: Course, templates: Sequence[NodeTemplate] = ()) -> Lived | None:
        """What comes of a course; None where a Placer decides. See simulation.runtime.fast_forward.PlayerPort."""
        kinds = self._ready_for(np.concatenate([course.pods.row, course.ends.row]))
        if kinds is None or self._somebody_was_promised():
            return None
        table, coming, there = self._filled, len(course.at_ns), len(self._filled.rows)
        joins = self._announce(course.joins, templates) if templates else course.joins
        if joins is None:
            return None
        # Each may end; those who come may be told of coming, being bound and ending, those who wait of the last two.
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
        """By the table's numbers of classes and nodes. kinds : of those that come or wait, then of those that end"""
        before_ns, at_ns, pods, ends, line, sequence, rules, _, rounds = course
        table, come = self._filled, len(pods.row)
        columns = table.column[kinds]
        row, _, lifetime_ns, priority, may_wait, may_go, *of_queue = pods
        if table.lone is not None:
            # That the table knows no node for an odd pod means nothing: its instant isn't to be lived through.
            lone = table.lone[kinds[:come]]
            may_wait, may_go = may_wait & lone, may_go & lone
        pods = Pods(row, columns[:come], lifetime_ns, priority, may_wait, may_go, *of_queue)
        ends = Ends(ends.at_ns, ends.row, columns[come:], table.place[ends.node])
        return Course(before_ns, at_ns, pods, ends, line, sequence, rules, joins, rounds)

    def _announce(self, joins: Joins, templates: Sequence[NodeTemplate]) -> Joins | None:
        """With their places on the table and who may use them; None, and nothing is done, if that can't be told."""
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
        """bool[C], int64[C]: what classes think of an empty node of a template; None if that can't be told of it."""
        table = self._filled
        if template not in table.templates:
            told = self._judge(columns_of([template], self._state.schema))
            if told is None:
                return None
            allowed, liked = told
            table.templates[template] = allowed[0], liked[0]
        return table.templates[template]

    def _judge(self, nodes: NodeColumns) -> tuple[Mask, Ints] | None:
        """bool[n, C], int64[n, C]: what is said of nodes that are new to the table; None if it has to be made anew."""
        table, snapshot = self._filled, Snapshot(nodes, self._filled.pods)
        if not may_look_node_by_node(self._policy, snapshot):
            return None
        allowed, liked, compares = verdicts(self._policy, snapshot, table.samples)
        fits = not liked.any() if not len(table.board.liked) else liked.min(initial=0) + table.raised >= 0
        if not (fits and table.shut[compares[table.site]].all()):
            return None
        return allowed[:, table.site] & ~table.shut, liked[:, table.site]

    def settle(self) -> None:
        """The state was told of all that was lived through."""
        self._read = self._state.version

    @property
    def _filled(self) -> _Table:
        assert self._table is not None, "no table to decide by"
        return self._table

    # -- keeping in step --------------------------------------------------------------------

    def _ready_for(self, rows: Ints) -> Ints | None:
        """int64[n] the class of each of these pods, with the table in step; None where a Placer has to decide."""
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
        """These pods may be of another class, and hold more or less of their nodes, which the journal doesn't name."""
        self._stale.update({*self._state.pod_node[rows].tolist()} - {-1})
        self._class_of[rows[rows < len(self._class_of)]] = -1
        if not set(self._sample).isdisjoint(rows.tolist()):
            self._forget_classes()
        self._hear_of_specs()

    def _hear_of_nodes(self, changes: Sequence[Change]) -> bool:
        """Nodes came, went or are described otherwise; False if the table has to be made anew."""
        come = _as_rows(_nodes_of(change for change in changes if change.verb == "NODE_ADDED"))
        if len(come) and not self._add(come, self._state.allocatable.T[come]):
            return False
        described = _as_rows(_nodes_of(change for change in changes if change.verb in _DESCRIBES))
        return self._describe(described) and self._resize(described)

    def _add(self, rows: Ints, allocatable: Ints) -> bool:
        """Nodes that come get a place in the table; False if it has to be made anew for them."""
        return not self._has_users_scores and self._filled.add(rows, allocatable)

    @cached_property
    def _has_users_scores(self) -> bool:
        return any(isinstance(score, UserScore) for score, _ in self._policy.scores)

    def _forget_classes(self) -> None:
        """A pod that stood for its class is another now: all are numbered anew."""
        self._classes.clear()
        self._sample.clear()
        self._class_of[:] = -1
        self._numbered = 0
        self._table = None

    def _score(self, nodes: Ints) -> bool:
        """Read what these nodes hold from the state, and score them; False if the table has to be made anew."""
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
        """int64[R, n] each: nodes' requested and NonZeroRequested; twice the same where no pod tells them apart.

        As Snapshot.nodes.requested and nonzero, for these nodes alone.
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
        """Read what these nodes have; False if the table has to be made anew."""
        table, board = self._filled, self._filled.board
        changes = table.put(table.place[nodes], self._state.allocatable.T[nodes], board.allocatable)
        if changes < 0:
            return False
        if changes and (board.allocatable.max(axis=0, initial=0.0) != board.largest).any():
            # The largest node is no longer as large as the scores think that measure by it.
            largest = np.maximum(board.allocatable.max(axis=0, initial=0.0), table.gone)
            return not (largest != board.largest).any()
        return True

    def _describe(self, rows: Ints) -> bool:
        """Ask the filters of these nodes again; False if a score has come to tell nodes apart that didn't."""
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
        """Pods may say what none did before, and that may be about others, whom labels then tell apart."""
        pods = self._state.pod_columns(np.zeros(0, dtype=np.int64))
        if len(pods.specs.values) == self._specs:
            return
        self._specs, self._table = len(pods.specs.values), None
        labels = labels_asked(self._policy, self._state.node_columns(), pods)
        if labels != self._labels:
            self._labels = labels
            self._forget_classes()

    def _known(self, rows: Ints) -> Ints:
        """int64[n]: the classes of these pods; a class that is new asks for a new table."""
        there = self._state.pod_count
        if there > len(self._class_of):
            self._class_of = np.concatenate([self._class_of, np.full(max(there, 64), -1)])
        if there > self._numbered:
            self._hear_of_specs()
            # All that have a row, though most may come in days: once, not at each stretch. But who has a node as a rule
            # doesn't ask for one.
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
        """A table of all nodes for all classes so far."""
        sample = np.array(self._sample, dtype=np.int64)
        nodes = replace(self._state.node_columns(), nominated=None)
        snapshot = self._policy.snapshot(nodes, self._state.pod_columns(sample))
        problem = Problem.of(self._policy, snapshot) if may_look_node_by_node(self._policy, snapshot) else None
        # The scores of which `verdicts` tells may take as much as they add.
        if problem is None or 2 * problem.highest >= 2**31 - 1:
            self._able = False
            return
        site, samples = sites(snapshot.pods, problem.first)
        here = np.flatnonzero(snapshot.nodes.alive)
        allowed, liked, compares = verdicts(self._policy, snapshot, samples)
        where = site[problem.pod_class]
        soft = soft_spread(self._policy, snapshot, self._crowding)
        odd = heeds_others(self._policy, snapshot) | compares[where]
        # Whom nothing but labels tells apart are scored as one.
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
        return f"<Player {self._policy.name}: by {self.path}, {len(self._sample):,} classes>"


def _room_for(problem: Problem, asks: npt.NDArray[np.int32], nodes: int, is_drawn: bool, *, likes: bool) -> Board:
    """A board for so many nodes, on which nothing is yet. asks : int32[C], of each class the problem's"""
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
    """Return the GPU devices of a board with capacity for `room` nodes, of which `rows` come first."""
    from k8slab.kernels.scheduling.gpu_fit import Gpus

    width = free_devices(nodes, rows[:0])[0].shape[1]
    free, scratch = (np.zeros((count, width), dtype=np.int64) for count in (room, 2))
    gpus = Gpus(free, np.full(room, -1), np.full(room, np.inf), want.astype(np.float64), scratch)
    _read_devices(gpus, np.arange(len(rows)), nodes, rows)
    return gpus


def _read_devices(gpus: Gpus, places: Ints, nodes: NodeColumns, rows: Ints) -> bool:
    """Copy the devices of node `rows` to the board; return False if a node has more devices than it can hold."""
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
