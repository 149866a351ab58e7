"""Incremental placement with a score index, for policies that evaluate each node independently.

The index (`kernels.scheduling.score_index`) holds every node's score for every pod class. Before each decision, the
nodes that the state's journal mentions are read and rescored, so the index reflects the state. A decision costs O(log
N) and a changed node O(C log N). The index is rebuilt, in O(N * C), when a new pod class appears, when its spare
capacity for nodes runs out, or when a change invalidates its units or static scores.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab import kernels
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.columns import NodeColumns, PodColumns
from k8slab.domain.devices import device_requests, request_limits
from k8slab.domain.node_autoscaling.node_template import NodeTemplate, template_columns
from k8slab.domain.ports import OF_CONTAINERS, ClusterStatePort
from k8slab.domain.ports.extended_state import is_extended
from k8slab.kernels.runtime.fast_forward_columns import (
    Completions,
    EventBuffer,
    FastForwardInput,
    FastForwardResult,
    IntervalPods,
    NodeJoins,
)
from k8slab.policies.engine.compiled import EncodedProblem, constraint_classes, group_equal_rows
from k8slab.policies.engine.dispatch import INDEXED, cannot_index, is_node_local
from k8slab.policies.engine.index import allocate_index
from k8slab.policies.engine.node_plugins import follows_bindings, prepares, without_node_plugins
from k8slab.policies.gpu_allocation import free_devices
from k8slab.policies.incremental.node_classes import (
    depends_on_other_pods,
    ignores_hostnames,
    ignores_node_labels,
    node_key,
    selector_label_keys,
    static_results,
)
from k8slab.policies.incremental.placer import Placer
from k8slab.policies.incremental.plugin_inputs import PluginInputs
from k8slab.policies.plugins.gpu_fit import model_codes
from k8slab.policies.policy import Policy
from k8slab.policies.snapshot import PodSet, SchedulingSnapshot
from k8slab.policies.user import UserScore

if TYPE_CHECKING:
    from k8slab.domain.arrays import Floats
    from k8slab.kernels.scheduling.gpu_fit import Gpus
    from k8slab.kernels.scheduling.score_index import NominatedPods, ScoreIndex

_NODE_EVENTS: Final = {"NODE_ADDED", "NODE_STATE", "NODE_UPDATED", "NODE_REMOVED"}
# The sample of a class whose pods have all been updated. The class stays in the index until the next build.
_NO_SAMPLE: Final = -1
_NO_ROWS: Final[Ints] = np.zeros(0, dtype=np.int64)
# The minimum number of nodes that can be added before the index is rebuilt.
_RESERVE: Final = 64
_CROSS_NODE: Final = "The pods depend on other pods, or have scores that are normalized across nodes."
_DEFERRED: Final = "The pods have so many selectors that building the score index would take longer than it saves."
# With selectors, a build takes time for each class, and memory for each pair of classes. Up to _FEW_CLASSES, the index
# is built at once. Beyond _MAX_CLASSES, it is built only for a compiled loop.
_FEW_CLASSES, _MAX_CLASSES = 128, 4096
# The time that the fallback takes for a batch and for a pod, in units of the time that a build takes for a class.
_BATCH_COST, _POD_COST = 16, 2
ClassKey = tuple[int, ...]


class IndexView(NamedTuple):
    """A score index for an external loop, the state's row of each of its nodes, and the column of each pod."""

    scores: ScoreIndex
    node_rows: Ints
    columns: Ints
    tie_break: tuple[bool, np.uint64]


@dataclass(eq=False)
class _IndexState:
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
    ignore_hostname : whether the names of nodes do not matter
    column   : int64[K]     the column of each class
    fallback_columns : bool[C]  the columns of fallback classes, which allow no node
    needs_fallback   : bool[K]  the classes that cannot be evaluated node by node, and are left to a `Placer`
    score_offset : added to every score, so that negative static scores stay at or above 0
    extras   : int64[K, 2, R]  what a pod of each class adds to Requested and NonZeroRequested beyond its request
    by_node_key : cached static results, (bool[C], int64[C]), by node attributes, which new nodes usually repeat
    templates   : the same, by the template of a node that will join
    """

    store: ScoreIndex
    index: ScoreIndex
    rows: Ints
    position: Ints
    max_removed: Floats
    pods: PodColumns
    constraint_class: npt.NDArray[Any]
    samples: Ints
    units: Ints
    ignore_labels: bool
    column: Ints
    fallback_columns: Mask
    needs_fallback: Mask
    score_offset: int
    extras: Ints
    by_node_key: dict[Any, tuple[Mask, Ints]] = field(default_factory=dict)
    templates: dict[NodeTemplate, tuple[Mask, Ints]] = field(default_factory=dict)
    ignore_hostname: bool = False

    @cached_property
    def index_only(self) -> Mask | None:
        """bool[K]: the classes that the index alone can place, or None if it can place all of them."""
        return ~self.needs_fallback if self.needs_fallback.any() else None

    def fits_any(self, classes: Ints) -> bool:
        """Return whether one of these classes fits some node, by the top level of the index."""
        top = self.index.encoded[:, self.index.levels.item(-2) : self.index.levels.item(-1)]
        return bool(np.count_nonzero(top.max(axis=1, initial=0).take(self.column[classes])))

    def put(self, positions: Ints, amounts: Ints, column: Floats) -> int:
        """Write int64[n, R] amounts to an array of the index. See `kernels.scheduling.score_index.put_amounts`."""
        changed: int = kernels.score_index.put_amounts(positions, np.ascontiguousarray(amounts), self.units, column)
        return changed

    def add(self, rows: Ints, allocatable: Ints) -> bool:
        """Append nodes (ascending rows) with only their allocatable, int64[n, R]. Return False to ask for a rebuild."""
        first, stop, node_allocatable = len(self.rows), len(self.rows) + len(rows), self.store.allocatable
        positions = np.arange(first, stop)
        if stop > len(node_allocatable) or self.put(positions, allocatable, node_allocatable) < 0:
            return False
        if np.count_nonzero(node_allocatable[first:stop] > self.index.largest):
            return False
        self.rows = np.concatenate([self.rows, rows])
        missing = rows.item(-1) + 1 - len(self.position)
        if missing > 0:
            # Grow geometrically, because nodes are added one at a time.
            self.position = np.concatenate([self.position, np.full(max(missing, len(self.position)), -1)])
        self.position[rows] = positions
        self.index = _index_view(self.store, stop)
        return True

    def truncate(self, count: int) -> None:
        """Keep the first `count` nodes. The others never joined, so no class is allowed on them."""
        self.position[self.rows[count:]] = -1
        self.store.allocatable[count : len(self.rows)] = 0.0
        self.rows = self.rows[:count]
        self.index = _index_view(self.store, count)


def _index_view(store: ScoreIndex, nodes: int) -> ScoreIndex:
    """Return a view of the index with only its first `nodes` nodes."""
    return store._replace(
        allocatable=store.allocatable[:nodes],
        requested=store.requested[:nodes],
        nonzero=store.nonzero[:nodes],
        allowed=store.allowed[:nodes],
        bonus=store.bonus[:nodes],
        class_bonus=store.class_bonus[:nodes],
    )


class IndexedPlacer:
    """An incremental placer that keeps a score index, and can fast-forward through pod arrivals and completions.

    It makes the same decisions as `Placer`, and falls back to one in two cases. If the policy cannot evaluate nodes
    independently, the fallback places every pod and `fast_forward` returns None. If only some pods depend on other
    pods, the fallback places each batch that contains one. Fast-forwarding is also unavailable while any pod has a
    nominated node, and for a policy whose per-node plugins read measured usage.

    seed : the seed for random tie-breaking, if the policy uses it
    """

    # The cost of the batches that the fallback has placed instead of a rebuilt index.
    _deferred_cost = 0
    _was_built = False

    def __init__(self, policy: Policy, state: ClusterStatePort, *, seed: int = 0) -> None:
        built_in = without_node_plugins(policy)
        self._policy = replace(built_in, post_filter=None)
        self._plugins = None if built_in is policy else PluginInputs(policy, state)
        self._state = state
        self._fallback = Placer(policy, state, seed=seed)
        self._tie_break = policy.ties == "random", np.uint64(seed)
        self._classes: dict[ClassKey, int] = {}
        self._class_of = np.full(0, -1, dtype=np.int64)
        self._classified = 0
        self._spec_count = -1
        self._labels: tuple[str, ...] | None = None
        self._sample: list[int] = []
        self._may_have_new_specs = False
        # By class: whether its pods depend on other pods. This holds for the known specs and these API objects.
        self._depends_on_others: dict[ClassKey, bool] = {}
        self._objects: object = None
        self._table: _IndexState | None = None
        self._supported = policy.checks_fit
        self._unsupported_reason = "it has no NodeResourcesFit filter"
        if follows_bindings(policy) or prepares(policy):
            self._supported = False
            self._unsupported_reason = "a per-node plugin depends on the workload or on other pods, or chooses GPUs"
        self._has_nominations = state.node_columns().nominated is not None
        self._synced_version = state.version
        # Nodes to read from the state again, even if the journal does not mention them.
        self._stale: set[int] = set()

    @property
    def path(self) -> str:
        """The execution path: "tree" for the score index, or else the path of the fallback placer."""
        return "tree" if self._supported else self._fallback.path

    @property
    def path_reason(self) -> str:
        """One sentence on why `path` is used, and not a faster one."""
        if self._supported and self._plugins is not None and self._plugins.scan_reason:
            return f"A per-node plugin reads {self._plugins.scan_reason}, so the nodes are scanned for each pod."
        if self._supported:
            return INDEXED
        return f"The policy cannot use the score index, because {self._unsupported_reason}."

    # -- Placement -----------------------------------------------------------------------

    def place(self, pod_rows: Ints) -> Ints:
        """Return a node row for each pending pod, decided in order; -1 where no node fits."""
        rows = np.asarray(pod_rows, dtype=np.int64)
        classes = self._prepare(rows, may_defer=True)
        chosen = (
            None
            if classes is None or np.count_nonzero(self._built.needs_fallback[classes])
            else self._place(rows, classes)
        )
        if chosen is None:
            self._stale.clear()
            return self._fallback.place(rows)
        return chosen

    def place_within(self, pod_rows: Ints, nodes: Mask) -> Ints | None:
        """Like `place`, on the nodes of a mask, bool[N]. Return None if the index alone cannot decide."""
        from k8slab.kernels.scheduling.indexed_batch import place_among

        # A static score can depend on which other nodes there are.
        view = None if self._has_user_scores else self.index_for(pod_rows)
        if view is None or len(view.scores.class_bonus):
            return None
        chosen = np.empty(len(pod_rows), dtype=np.int64)
        (positions,) = nodes[view.node_rows].nonzero()
        place_among(view.columns, pod_rows, view.scores, view.tie_break, positions, chosen)
        return self._to_rows(chosen)

    def _to_rows(self, chosen: Ints) -> Ints:
        """Return the state's rows of the index nodes that were charged for a batch; -1 stays."""
        rows = self._built.rows
        nodes = [rows.item(position) if position >= 0 else -1 for position in chosen.tolist()]
        # The caller may not bind these pods, so their nodes must be read from the state again.
        self._stale.update(nodes)
        self._stale.discard(-1)
        return np.array(nodes, dtype=np.int64)

    def place_and_report(self, pod_rows: Ints) -> tuple[Ints, str, str]:
        """Return the result of `place`, the path that decided (the index or the fallback), and the reason."""
        fallback, batches = self._fallback, self._fallback.batches
        chosen = self.place(pod_rows)
        if fallback.batches == batches:
            return chosen, self.path, self.path_reason
        reason = _DEFERRED if self._table is None and self._deferred_cost else _CROSS_NODE
        return chosen, fallback.path, fallback.path_reason or (reason if self._supported else self.path_reason)

    def devices(self, pod_rows: Ints) -> Ints | None:
        """Return the GPU units, int64[n, D], chosen for pods of the last batch; None for the state's default rule."""
        # The index is used only for policies that choose devices by the default rule.
        return None if self._supported and self._table is not None else self._fallback.devices(pod_rows)

    def forget(self, pod_rows: Ints) -> None:
        """Withdraw the decisions for these pods. See `Placer.forget`."""
        # The index needs no action: it rereads every node that it chose before its next decision.
        self._fallback.forget(pod_rows)

    def _place(self, rows: Ints, classes: Ints) -> Ints | None:
        """Place pods with the index. Return None if the fallback must decide, or must report a plugin's failure."""
        table, chosen = self._built, np.full(len(classes), -1, dtype=np.int64)
        index, plugins = table.index, self._plugins
        if self._has_nominations and plugins is None and not table.fits_any(classes):
            return chosen
        nominations = self._nominations(rows)
        if plugins is not None:
            if nominations is not None and plugins.has_filters:
                return None  # a filter must also pass with the nominated pods added
            index = plugins.for_pods(index, table.rows, rows)
        kernels.score_index.place_each(table.column[classes], rows, index, self._tie_break, nominations, chosen)
        if plugins is not None and chosen.min(initial=0) < -1:
            self._table = None
            return None
        return self._to_rows(chosen)

    def _nominations(self, rows: Ints) -> NominatedPods | None:
        """Return the reservations of nominated pods during this batch, or None if there are none."""
        if not self._any_nominated():
            return None
        state, table = self._state, self._built
        (pods,) = (state.pod_nominated >= 0).nonzero()
        position = table.position[state.pod_nominated[pods]]
        if -1 in position.tolist():
            pods, position = pods[position >= 0], position[position >= 0]
        requests, classes = state.pod_request.take(pods, axis=0), self._class_of[pods]
        if -1 in classes.tolist():
            held, _, _ = PodSet(state.pod_columns(pods), state.schema).amounts(np.arange(len(pods)))
        else:
            held = requests + table.extras[:, 0].take(classes, axis=0)
        priority, batch_priority = (state.pod_priority[each].astype(np.int64) for each in (pods, rows))
        reserved, masked = np.zeros(table.index.requested.shape), np.zeros(len(pods), dtype=table.index.encoded.dtype)
        gpu_requests = pods[:0] if table.index.gpus is None else device_requests(state.schema.names, requests)
        return kernels.score_index.NominatedPods(
            pods, position, priority, held / table.units.T, batch_priority, reserved, masked, gpu_requests
        )

    def _any_nominated(self) -> bool:
        self._has_nominations = self._has_nominations and bool(np.count_nonzero(self._state.pod_nominated >= 0))
        return self._has_nominations

    def fast_forward(
        self, interval: FastForwardInput, templates: Sequence[NodeTemplate] = ()
    ) -> FastForwardResult | None:
        """Fast-forward through an interval, or return None if that is not possible."""
        plugins = self._plugins
        if plugins is not None and (plugins.reads_usage or (templates and plugins.reads_attributes)):
            return None
        classes = self._prepare(np.concatenate([interval.pods.row, interval.completions.row]))
        if classes is None or self._any_nominated():
            return None
        table, node_count = self._built, len(self._built.rows)
        arrivals = len(interval.pods.row) - len(interval.queue)
        joins = self._add_joining_nodes(interval.joins, templates) if templates else interval.joins
        if joins is None:
            return None
        # A new pod can emit three events, a pending pod two, and a running pod or a joining node one.
        max_events = len(interval.completions.row) + arrivals + 2 * len(interval.pods.row) + len(templates)
        events = EventBuffer(
            _empty_ints(max_events),
            np.empty(max_events, dtype=np.int8),
            _empty_ints(max_events),
            _empty_ints(max_events),
        )
        failed_ns, failed = _empty_ints(arrivals), _empty_ints(arrivals)
        queue = np.concatenate([interval.queue, failed])
        input_tuples = self._to_index_input(interval, classes, joins).as_tuples()
        index = table.index if plugins is None else plugins.for_pods(table.index, table.rows, interval.pods.row)
        if index.gpus is not None:
            index = index._replace(gpus=index.gpus._replace(held=self._held_devices(interval, index.gpus)))
        before_ns, rows, pending, sequence, attempts, failures, joined = kernels.fast_forward.fast_forward(
            input_tuples, index[:], table.rows, self._tie_break, events[:], queue, failed_ns, failed
        )
        if joined < len(templates):
            table.truncate(node_count + joined)
        events = EventBuffer(events.at_ns[:rows], events.event_type[:rows], events.pod[:rows], events.node[:rows])
        return FastForwardResult(
            events, before_ns, queue[:pending], sequence, attempts, failed_ns[:failures], failed[:failures]
        )

    def index_for(self, pod_rows: Ints) -> IndexView | None:
        """Return the index, or None if it cannot place these pods by itself. The caller then keeps it current."""
        classes = None if self._plugins is not None else self._prepare(pod_rows)
        if classes is None or self._any_nominated():
            return None
        table = self._built
        if table.index_only is not None and not table.index_only[classes].all():
            return None
        return IndexView(table.index, table.rows, table.column[classes], self._tie_break)

    def _held_devices(self, interval: FastForwardInput, gpus: Gpus) -> Ints:
        """Return int64[D + n + W, .]: the GPU units of the interval's completions, and empty rows for its pods."""
        assert is_extended(self._state), "only a simulation fast-forwards, and it has a ClusterState"
        running = self._state.pod_devices.amounts[interval.completions.row]
        held = np.zeros((len(running) + len(interval.pods.row), gpus.free.shape[1]), dtype=np.int64)
        held[: len(running), : running.shape[1]] = running
        return held

    def _to_index_input(self, interval: FastForwardInput, classes: Ints, joins: NodeJoins) -> FastForwardInput:
        """Translate an input to index columns and nodes. classes : of its pods, then of its completions"""
        pods, completions = interval.pods, interval.completions
        table, pod_count = self._built, len(pods.row)
        columns = table.column[classes]
        row, _, lifetime_ns, priority, may_wait, may_bind, *queue_state = pods
        if table.index_only is not None:
            # The index cannot decide for the other classes, so an attempt on such a pod must end the interval.
            index_only = table.index_only[classes[:pod_count]]
            may_wait, may_bind = may_wait & index_only, may_bind & index_only
        if self._plugins is not None and self._plugins.has_filters:
            # The loop retries a pod only on nodes that freed resources, but a filter may accept any other node later.
            may_wait = np.zeros_like(may_wait)
        pods = IntervalPods(row, columns[:pod_count], lifetime_ns, priority, may_wait, may_bind, *queue_state)
        completions = Completions(
            completions.at_ns, completions.row, columns[pod_count:], table.position[completions.node]
        )
        return interval._replace(pods=pods, completions=completions, joins=joins)

    def _add_joining_nodes(self, joins: NodeJoins, templates: Sequence[NodeTemplate]) -> NodeJoins | None:
        """Add joining nodes to the index and fill in `joins`. Return None, and change nothing, if that fails."""
        table = self._built
        results = [result for result in map(self._template_results, templates) if result is not None]
        node_allocatable = np.array([template.allocatable for template in templates])
        if len(results) < len(templates) or not self._add(joins.row, node_allocatable):
            return None
        positions = table.position[joins.row]
        if len(table.index.class_bonus):
            table.index.class_bonus[positions] = [class_bonus for _, class_bonus in results]
        return NodeJoins(joins.at_ns, joins.row, positions, np.array([allowed for allowed, _ in results]))

    def _template_results(self, template: NodeTemplate) -> tuple[Mask, Ints] | None:
        """Return the static results, (bool[C], int64[C]), for an empty node of a template; None if unsupported."""
        table = self._built
        if template not in table.templates:
            results = self._evaluate_nodes(template_columns([template], self._state.schema))
            if results is None:
                return None
            allowed, class_bonus = results
            table.templates[template] = allowed[0], class_bonus[0]
        return table.templates[template]

    def _evaluate_nodes(self, nodes: NodeColumns) -> tuple[Mask, Ints] | None:
        """Return the static results, (bool[n, C], int64[n, C]), for new nodes; None if a rebuild is needed."""
        table, snapshot = self._built, SchedulingSnapshot(nodes, self._built.pods)
        if not is_node_local(self._policy, snapshot):
            return None
        allowed, class_bonus, cross_node = static_results(self._policy, snapshot, table.samples)
        fits = (
            not class_bonus.any()
            if not len(table.index.class_bonus)
            else class_bonus.min(initial=0) + table.score_offset >= 0
        )
        if not (fits and table.fallback_columns[cross_node[table.constraint_class]].all()):
            return None
        return allowed[:, table.constraint_class] & ~table.fallback_columns, class_bonus[:, table.constraint_class]

    def mark_synced(self) -> None:
        """Mark the index as current, after the caller has applied the fast-forward events to the state."""
        self._synced_version = self._state.version

    @property
    def _built(self) -> _IndexState:
        assert self._table is not None, "the score index has not been built"
        return self._table

    # -- Synchronization with the state -----------------------------------------------------

    def _prepare(self, rows: Ints, *, may_defer: bool = False) -> Ints | None:
        """Update the index, and return the class of each pod, int64[n]; None if the fallback must decide."""
        if not self._supported:
            return None
        if self._stale or self._synced_version != self._state.version:
            self._sync()
        classes = self._pod_classes(rows)
        if self._table is None:
            if may_defer and self._defers_build(rows):
                return None
            self._deferred_cost, self._was_built = 0, True
            if _NO_SAMPLE in self._sample:
                self._drop_empty_classes()
                classes = self._class_of[rows]
            self._build()
        return classes if self._supported else None

    def _defers_build(self, rows: Ints) -> bool:
        """Return whether to leave a batch to the fallback, which happens until that has cost as much as a build."""
        classes = len(self._sample)
        if self._labels is None or (classes <= _FEW_CLASSES and not self._was_built):
            return False
        specs = self._state.pod_columns(rows).specs
        distinct = [specs.values[code] for code in set(specs.codes.tolist()) if code >= 0]
        if any(spec.pod_terms or spec.spread for spec in distinct):
            return True  # The index could not place this batch.
        if classes <= _FEW_CLASSES:
            return False
        self._deferred_cost += _BATCH_COST + _POD_COST * len(rows)
        return self._deferred_cost < classes or classes > _MAX_CLASSES

    def _sync(self) -> None:
        changes = self._state.changes(self._synced_version)
        self._synced_version += len(changes)
        changed_nodes: set[int] = set()
        added: list[int] = []
        for change in changes:
            event_type = change.event_type
            if event_type == "POD_UPDATED":
                self._invalidate_pods(change.pod_rows)
            elif event_type in _NODE_EVENTS:
                changed_nodes.update(nodes := change.node_rows.tolist())
                added += nodes if event_type == "NODE_ADDED" else ()
            elif event_type not in OF_CONTAINERS:
                self._stale.update(change.node_rows.tolist())
                self._has_nominations |= event_type == "NOMINATED"
        touched, self._stale = (self._stale | changed_nodes) - {-1}, set()
        if self._table is None:
            return
        in_sync = not changed_nodes or self._sync_nodes(_as_rows(changed_nodes), added)
        if not in_sync or (touched and not self._sync_usage(_as_rows(touched))):
            self._table = None

    def _invalidate_pods(self, rows: Ints) -> None:
        """Invalidate the classes of updated pods, and their nodes, which the journal entry does not name."""
        self._stale.update(self._state.pod_node[rows].tolist())
        self._class_of[rows[rows < len(self._class_of)]] = -1
        self._may_have_new_specs = True
        for row in set(rows.tolist()).intersection(self._sample):
            number = self._sample.index(row)
            (others,) = (self._class_of == number).nonzero()
            # Pods tend to be updated in the order of their rows, so the last one lasts longest.
            self._sample[number] = others.item(-1) if len(others) else _NO_SAMPLE

    def _sync_nodes(self, changed: Ints, added: list[int]) -> bool:
        """Apply node additions, removals and updates. Return False if a rebuild is needed."""
        if added and not self._add(rows := _as_rows(set(added)), self._state.allocatable.T[rows]):
            return False
        if self._plugins is not None:
            self._plugins.read_nodes(self._built.index, self._built.position[changed], changed)
        return self._sync_static(changed) and self._sync_allocatable(changed)

    def _add(self, rows: Ints, allocatable: Ints) -> bool:
        """Append new nodes to the index. Return False if a rebuild is needed."""
        return not self._has_user_scores and self._built.add(rows, allocatable)

    @cached_property
    def _has_user_scores(self) -> bool:
        return any(isinstance(score, UserScore) for score, _ in self._policy.scores)

    def _reset_classes(self) -> None:
        """Discard all pod classes and the index, because the class key has changed."""
        self._classes.clear()
        self._depends_on_others.clear()
        self._sample.clear()
        self._class_of[:] = -1
        self._classified = 0
        self._table = None

    def _sync_usage(self, nodes: Ints) -> bool:
        """Read these nodes' usage from the state, and rescore them. Return False if a rebuild is needed."""
        table = self._built
        index, positions = table.index, table.position[nodes]
        for amounts, column in zip(self._read_usage(nodes), (index.requested, index.nonzero), strict=True):
            if len(column) and table.put(positions, amounts.T, column) < 0:
                return False
        if index.gpus is not None and not _read_devices(index.gpus, positions, self._state.node_columns(), nodes):
            return False
        kernels.score_index.rescore(positions, index)
        return True

    def _read_usage(self, nodes: Ints) -> tuple[Ints, Ints]:
        """Return the nodes' requested and NonZeroRequested, int64[R, n] each, as a `SchedulingSnapshot` computes them.

        Both are the same array if no pod makes them differ.
        """
        requested = self._state.requested.take(nodes, axis=1)
        if not len(self._built.index.nonzero):
            return requested, requested
        usage = np.array([requested, requested])
        for column, node in enumerate(nodes.tolist()):
            if len(rows := self._state.pods_on(node)):
                usage[:, :, column] += self._extras(rows)
        return usage[0], usage[1]

    def _extras(self, rows: Ints) -> Ints:
        """Return the sum of `_IndexState.extras` over these pods (ascending rows), int64[2, R]."""
        if rows.item(-1) < len(self._class_of):
            classes = self._class_of[rows]
            if -1 not in classes.tolist():
                return np.asarray(self._built.extras.take(classes, axis=0).sum(axis=0))
        # A pod has no class if it was never seen pending, or was updated since.
        pods = self._state.pod_columns(rows)
        return np.array([extra.sum(axis=0) for extra in PodSet(pods, pods.schema).extras()])

    def _sync_allocatable(self, nodes: Ints) -> bool:
        """Read these nodes' allocatable amounts from the state. Return False if a rebuild is needed."""
        table, index = self._built, self._built.index
        changes = table.put(table.position[nodes], self._state.allocatable.T[nodes], index.allocatable)
        if changes < 0:
            return False
        if changes and (index.allocatable.max(axis=0, initial=0.0) != index.largest).any():
            # Some scores are normalized by the largest node, so its size must not change.
            largest = np.maximum(index.allocatable.max(axis=0, initial=0.0), table.max_removed)
            return not (largest != index.largest).any()
        return True

    def _sync_static(self, rows: Ints) -> bool:
        """Update these nodes' static results. Return False if they need a score that the index lacks."""
        table, columns = self._built, self._state.node_columns()
        # No class may use a removed node, so all of these share one key.
        keys = {
            row: node_key(columns, row, table.ignore_labels, table.ignore_hostname) if columns.alive[row] else None
            for row in rows.tolist()
        }
        new = {row: key for row, key in keys.items() if key not in table.by_node_key}
        if new:
            results = self._evaluate_nodes(columns.take(np.array([*new])))
            if results is None:
                return False
            table.by_node_key.update(zip(new.values(), zip(*results, strict=True), strict=True))
        for row, key in keys.items():
            table.index.allowed[table.position[row]], class_bonus = table.by_node_key[key]
            if len(table.index.class_bonus):
                table.index.class_bonus[table.position[row]] = class_bonus
        return True

    def _sync_specs(self, pods: PodColumns) -> bool:
        """Invalidate the index if these columns list new specs. Return whether that has discarded the classes too."""
        self._may_have_new_specs = False
        if len(pods.specs.values) == self._spec_count:
            return False
        self._spec_count, self._table = len(pods.specs.values), None
        self._depends_on_others.clear()
        labels = selector_label_keys(self._policy, self._state.node_columns(), pods.take(_NO_ROWS))
        if labels == self._labels:
            return False
        self._labels = labels
        self._reset_classes()
        return True

    def _pod_classes(self, rows: Ints) -> Ints:
        """Return the classes of these pods, int64[n]. A new class invalidates the index."""
        pod_count = self._state.pod_count
        if pod_count > len(self._class_of):
            self._class_of = np.concatenate([self._class_of, np.full(max(pod_count, 64), -1)])
        if pod_count > self._classified:
            # Classify future arrivals too, so that the index is rebuilt once instead of in every interval.
            pods = self._unclassified_pods()
            self._classify(self._unclassified_pods() if self._sync_specs(pods) else pods)
            self._classified = pod_count
        classes = self._class_of[rows]
        if self._may_have_new_specs or np.count_nonzero(classes < 0):
            pods = self._state.pod_columns(rows[classes < 0])
            if self._sync_specs(pods):
                return self._pod_classes(rows)
            self._classify(pods)
            classes = self._class_of[rows]
        return classes

    def _unclassified_pods(self) -> PodColumns:
        """Return the pods added since the last classification, except bound ones, which are rarely scheduled again."""
        (unbound,) = (self._state.pod_node[self._classified :] < 0).nonzero()
        return self._state.pod_columns(unbound + self._classified)

    def _classify(self, pods: PodColumns) -> None:
        rows = pods.rows
        if not len(rows):
            return
        codes = [pods.tolerations.codes, pods.specs.codes, model_codes(pods)]
        if self._plugins is not None and self._plugins.reads_priority:
            codes.append(pods.priority)
        if self._labels is not None:
            codes += [pods.namespaces.codes, *(pods.labels[key].codes for key in self._labels if key in pods.labels)]
        if len(rows) == 1:  # controllers create most pods one at a time
            key = (*pods.requests[0].tolist(), *[column.item(0) for column in codes])
            self._class_of[rows] = self._class_for(key, rows.item(0))
            return
        keys = np.column_stack([pods.requests, *codes])
        inverse, first = group_equal_rows(keys)
        numbers = [*map(self._class_for, map(tuple, keys[first].tolist()), rows[first].tolist())]
        self._class_of[rows] = np.array(numbers, dtype=np.int64)[inverse]

    def _class_for(self, key: ClassKey, row: int) -> int:
        """Return the class with this key. A new class gets the pod as its sample, and invalidates the index."""
        if key not in self._classes:
            self._classes[key] = len(self._sample)
            self._sample.append(row)
            self._table = None
        number = self._classes[key]
        if self._sample[number] == _NO_SAMPLE:
            self._sample[number] = row
        return number

    def _drop_empty_classes(self) -> None:
        """Renumber the classes that still have a sample."""
        kept = [number for number, row in enumerate(self._sample) if row != _NO_SAMPLE]
        # The last entry is for the pods without a class.
        renumbered = np.full(len(self._sample) + 1, -1)
        renumbered[kept] = np.arange(len(kept))
        self._class_of = renumbered[self._class_of]
        keys = list(self._classes)
        self._classes = {keys[old]: new for new, old in enumerate(kept)}
        self._sample = [self._sample[number] for number in kept]

    def _dependent_classes(self, snapshot: SchedulingSnapshot) -> Mask:
        """Return bool[K]: the classes whose placement can depend on other pods, given a snapshot of the samples."""
        known = self._depends_on_others
        if snapshot.nodes.objects is not self._objects:
            self._objects = snapshot.nodes.objects
            known.clear()
        new = {key: number for key, number in self._classes.items() if key not in known}
        known.update(zip(new, depends_on_other_pods(self._policy, snapshot, [*new.values()]), strict=True))
        return np.array([known[key] for key in self._classes], dtype=np.bool_)

    def _build(self) -> None:
        """Build the index for all live nodes and all known classes."""
        sample = np.array(self._sample, dtype=np.int64)
        nodes = replace(self._state.node_columns(), nominated=None)
        snapshot = self._policy.snapshot(nodes, self._state.pod_columns(sample))
        reason = cannot_index(self._policy, snapshot)
        problem = None if reason else EncodedProblem.from_snapshot(self._policy, snapshot)
        # Static scores can be negative, so the score range can be twice the maximum.
        if problem is None or 2 * problem.max_score >= 2**31 - 1:
            self._supported = False
            self._unsupported_reason = reason or "its scores or amounts are not exact in the index"
            return
        constraint_class, samples = constraint_classes(snapshot.pods, problem.first)
        live_nodes = np.flatnonzero(snapshot.nodes.alive)
        allowed, class_bonus, cross_node = static_results(self._policy, snapshot, samples)
        class_constraints = constraint_class[problem.pod_class]
        needs_fallback = self._dependent_classes(snapshot) | cross_node[class_constraints]
        priority = snapshot.pods.priority * (self._plugins is not None and self._plugins.reads_priority)
        # Classes that differ only in labels share a column.
        amounts = np.concatenate([problem.request, problem.held, problem.scored, problem.nonzero_request])[
            :, problem.pod_class
        ]
        column, first = group_equal_rows(
            np.column_stack([*amounts, class_constraints, needs_fallback, priority]).astype(np.int64)
        )
        fallback_columns, class_constraints = needs_fallback[first], class_constraints[first]
        score_offset = -int(class_bonus.min(initial=0))
        capacity, column_classes = len(live_nodes) + max(_RESERVE, len(live_nodes) // 2), problem.pod_class[first]
        plugins = None
        if self._plugins is not None:
            plugins = self._plugins.encode(snapshot, problem, first, live_nodes, capacity)
            plugins = plugins._replace(offset=plugins.offset - score_offset)
        store = allocate_index(
            problem,
            column_classes,
            capacity,
            self._tie_break[0],
            has_class_bonus=bool(class_bonus.any()),
            plugins=plugins,
        )
        store.bonus[:] = score_offset
        if problem.gpu_request is not None:
            store = store._replace(
                gpus=_index_devices(nodes, live_nodes, capacity, problem.gpu_request[column_classes])
            )
        index = _index_view(store, len(live_nodes))
        index.allocatable[:], index.requested[:] = problem.allocatable.T[live_nodes], problem.requested.T[live_nodes]
        if problem.adjusted:
            index.nonzero[:] = problem.nonzero.T[live_nodes]
        index.allowed[:] = allowed[live_nodes][:, class_constraints] & ~fallback_columns
        index.bonus[:] += problem.bonus[live_nodes]
        if len(index.class_bonus):
            index.class_bonus[:] = class_bonus[live_nodes][:, class_constraints]
        kernels.score_index.rescore(np.arange(len(live_nodes)), index)
        position = np.full(problem.nodes, -1, dtype=np.int64)
        position[live_nodes] = np.arange(len(live_nodes))
        max_removed = np.where(snapshot.nodes.alive, 0.0, problem.allocatable).max(axis=1, initial=0.0)
        self._table = _IndexState(
            store,
            index,
            live_nodes,
            position,
            max_removed,
            snapshot.pods.take(np.arange(len(sample))),  # a copy, because the state may update these pods
            class_constraints,
            samples,
            problem.units,
            ignores_node_labels(self._policy, snapshot.pods),
            column.astype(np.int64),
            fallback_columns,
            needs_fallback,
            score_offset,
            np.stack(snapshot.incoming.extras(), axis=1),
            ignore_hostname=ignores_hostnames(self._policy, snapshot.pods.specs.compact().values),
        )
        self._stale.clear()

    def __repr__(self) -> str:
        return f"<IndexedPlacer {self._policy.name}: path {self.path}, {len(self._sample):,} classes>"


def _index_devices(nodes: NodeColumns, rows: Ints, capacity: int, gpu_request: Ints) -> Gpus:
    """Return the GPU devices of an index for `capacity` nodes, of which `rows` come first."""
    from k8slab.kernels.scheduling.gpu_fit import Gpus

    width = free_devices(nodes, rows[:0])[0].shape[1]
    free, scratch = (np.zeros((count, width), dtype=np.int64) for count in (capacity, 2))
    gpus = Gpus(free, np.full(capacity, -1), np.full(capacity, np.inf), gpu_request.astype(np.float64), scratch)
    _read_devices(gpus, np.arange(len(rows)), nodes, rows)
    return gpus


def _read_devices(gpus: Gpus, positions: Ints, nodes: NodeColumns, rows: Ints) -> bool:
    """Copy the devices of node `rows` to the index; return False if a node has more devices than it can hold."""
    free, size = free_devices(nodes, rows)
    if free.shape[1] != gpus.free.shape[1]:
        return False
    gpus.free[positions], gpus.size[positions], gpus.limit[positions] = free, size, request_limits(free, size)
    return True


def _as_rows(nodes: set[int]) -> Ints:
    return np.array(sorted(nodes), dtype=np.int64)


def _empty_ints(count: int) -> Ints:
    return np.empty(count, dtype=np.int64)
