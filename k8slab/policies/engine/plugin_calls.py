"""The Python side of `kernels.scheduling.array_calls`: it gives each array plugin its inputs, and calls it.

The inputs equal those of the stepwise path, but no snapshot is built unless a plugin reads other pods or GPUs.
"""

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from typing import Any, Final, NamedTuple, cast

import numpy as np

from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.domain.cluster.columns import NodeColumns, PodColumns
from k8slab.kernels.python_calls import CALL
from k8slab.kernels.scheduling.array_calls import CHECK_TOTAL, ArrayCalls
from k8slab.policies import uncached_cost
from k8slab.policies.draws import Draws
from k8slab.policies.engine.callback import Callback
from k8slab.policies.engine.stepwise import PlacementRun
from k8slab.policies.node_plugins.inputs import PHYSICAL
from k8slab.policies.node_plugins.views import Nodes, Pods, SomePods
from k8slab.policies.plugins import Decision
from k8slab.policies.snapshot import SchedulingSnapshot, SnapshotColumns
from k8slab.policies.user import UserFilter, UserPlugin, UserScore, check_overflow, checked_scores, read_only
lazy from k8slab.policies.policy import Policy

type _Policy = Policy

NO_DECISIONS: Final = np.zeros(0, dtype=np.int64)


class SplitPolicy(NamedTuple):
    """A policy whose array plugins a score index can call.

    whole    : the policy
    built_in : the policy without these plugins
    called   : the array filters, followed by the array scores
    weights  : float64[K]  of the scores
    """

    whole: _Policy
    built_in: _Policy
    called: tuple[UserFilter | UserScore, ...]
    weights: Floats

    @classmethod
    def of(cls, policy: Policy, is_called: Callable[[UserFilter | UserScore], bool]) -> SplitPolicy:
        """Take those array plugins out of a policy of one profile that `is_called` selects."""
        scores: list[Any] = list(policy.scores)
        # Floating-point addition depends on the order, so no other score may follow a called one.
        while scores and isinstance(scores[-1][0], UserScore) and is_called(scores[-1][0]):
            scores.pop()
        trailing: Any = policy.scores[len(scores) :]
        filters = [item for item in policy.filters if isinstance(item, UserFilter) and is_called(item)]
        others = tuple(item for item in policy.filters if not (isinstance(item, UserFilter) and is_called(item)))
        built_in = replace(policy, filters=others, scores=tuple(scores))
        weights = np.array([weight for _, weight in trailing], dtype=np.float64)
        return cls(policy, built_in, (*filters, *(score for score, _ in trailing)), weights)


class PluginCalls(Callback):
    """The calls of the plugins for one batch of pods.

    rows        : int64[N]  the row in `nodes` of each node of the index
    run         : the caller's run of these pods, if it has one
    chosen      : int64[n]  the index nodes that the kernel has chosen so far
    reads_state : whether a plugin has read an input for which the cluster's state must be current
    """

    reads_state = False

    def __init__(
        self,
        policy: SplitPolicy,
        nodes: NodeColumns,
        pods: PodColumns,
        rows: Ints,
        seed: int,
        run: PlacementRun | None = None,
        report: Callable[[int], bool] | None = None,
    ) -> None:
        super().__init__(report)
        self.chosen = np.full(len(pods), -1, dtype=np.int64) if run is None else run.chosen
        self._policy = policy
        self._rows = rows
        self._has_all_nodes = len(rows) == len(nodes)
        self._initial_nodes = nodes
        # The kernel keeps `requested` and the decision's `free` current. Array plugins read only a snapshot's columns.
        self._columns = SnapshotColumns(replace(nodes, requested=nodes.requested.copy()), pods)
        self._columns.seed = seed
        self._decision = Decision(cast(SchedulingSnapshot, self._columns), 0, self._columns.nodes, draws=Draws(seed))
        self._values, self._total = np.empty((2, len(rows)))
        self._unset_scores = np.full(len(nodes), np.nan)
        # The pod that is being placed, and the time.
        self._pod = -1
        self._time_s = nodes.time_s
        self._run = run
        # A plugin may read its inputs in several threads, and some inputs first bring other objects up to date.
        self._update_lock = threading.RLock()

    @contextmanager
    def connected(
        self, requested: Floats, units: Ints, offset: float, decided: Ints = NO_DECISIONS
    ) -> Iterator[ArrayCalls]:
        """Yield what a kernel needs to call the plugins. requested : float64[R, N], the kernel's amounts"""
        nodes, policy = self._columns.nodes, self._policy
        # Unlike the columns, the kernel has the amounts that pods are charged beyond their requests.
        nodes.requested[:, self._rows] = requested.astype(np.int64) * units
        self._calls = list(map(self._bound_call, policy.called))
        with self.listening() as call:
            yield ArrayCalls(
                address=call.address,
                filters=len(policy.called) - len(policy.weights),
                weights=policy.weights,
                offset=offset,
                rows=self._rows,
                units=units,
                decided=decided,
                message=self._message,
                requested=nodes.requested,
                free=self._decision.free,
                values=self._values,
                total=self._total,
            )

    def _answer(self, request: int, subject: int, pod: int, now_ns: int) -> None:
        self._pod = pod
        if request == CALL:
            self._calls[subject]()
        elif request == CHECK_TOTAL:
            check_overflow(np.zeros((0, 1)), self._by_row(self._total, 0.0), self._scoring())
        elif isinstance(item := self._policy.called[subject], UserScore) and item.normalizing is None:
            checked_scores(item.name, self._by_row(self._values, 0.0), self._scoring())

    def _bound_call(self, item: UserFilter | UserScore) -> Callable[[], None]:
        """Return a function that calls a plugin for the current pod, and hands its output to the kernel."""
        plugin, values = item.plugin, self._values
        readers = [self._reader(item, name) for name in plugin.parameters[:-1]]
        initial = self._unset_scores if isinstance(item, UserScore) else np.ones(len(self._unset_scores), np.bool_)
        normalized = item if isinstance(item, UserScore) and item.normalizing is not None else None
        needs_promise = plugin.needs_promise

        def call() -> None:
            out: Any = initial.copy()
            started = time.perf_counter()
            plugin.call([read() for read in readers], out)
            if needs_promise:
                uncached_cost.add(plugin, time.perf_counter() - started)
            if normalized is not None:
                decision = self._scoring()
                with np.errstate(over="ignore", invalid="ignore"):
                    out = normalized.normalize(checked_scores(plugin.name, out, decision), decision)
            values[:] = out if self._has_all_nodes else out[self._rows]

        return call

    def _by_row(self, values: Floats, missing: float) -> Floats:
        """Spread the values of the index's nodes over all rows."""
        if self._has_all_nodes:
            return values
        by_row = np.full(len(self._columns.nodes), missing)
        by_row[self._rows] = values
        return by_row

    def _feasible(self) -> Mask:
        return np.asarray(self._by_row(self._total, -np.inf) != -np.inf)

    def _scoring(self) -> Decision:
        return replace(self._decision, pod=self._pod, feasible=self._feasible())

    # -- Inputs ------------------------------------------------------------------------------

    def _reader(self, item: UserFilter | UserScore, name: str) -> Callable[[], Any]:
        """Return a function that returns an input for the current pod. Later pods do not change that value."""
        plugin, columns = item.plugin, self._columns
        source, _, column = name.partition("_")
        known = columns.nodes.schema.columns
        if name in plugin.declared or source == "allocatable":  # No node changes during a batch.
            return partial(columns.cached, (PluginCalls, plugin, name), partial(plugin.node_input, name, columns.nodes))
        if name == "nodes":
            return lambda: CurrentNodes(columns, plugin, self, self._time_s)
        if name == "pod":
            return self._pod_reader(plugin)
        if name == "feasible":
            return lambda: read_only(self._feasible())
        if name == "rng":
            return partial(self._rng, item)
        if column and column not in known:
            return partial(plugin.input, name, self._decision)  # It raises UnknownName when the plugin is called.
        resources = known.index(column) if column else slice(None)
        requests = read_only(columns.pods.requests[:, resources])
        amounts = (self._decision.free if source == "free" else columns.nodes.requested)[resources]
        if source == "request":
            return lambda: requests[self._pod, ...]
        if source == "used":
            return lambda: read_only(amounts + requests[self._pod, ..., None])
        return lambda: read_only(amounts.copy())

    def _rng(self, item: UserFilter | UserScore) -> np.random.Generator:
        self._decision.draws.begin(item, "raw" if isinstance(item, UserScore) else "refuse")
        return self._decision.draws.generator(self._decision.snapshot, self._pod)

    def _pod_reader(self, plugin: UserPlugin) -> Callable[[], SomePods]:
        pods = Pods(self._columns.pods, plugin.declared)
        return lambda: SomePods(pods, self._pod)

    def update_state(self) -> None:
        """Make the cluster's state what it was when the current batch began."""
        self.reads_state = True

    def usage_offset(self, measure: Callable[[], Ints]) -> Ints:
        """Return `NodeColumns.usage_offset` for the current pod. `measure` reads it from the cluster's state."""
        with self._update_lock:
            return self._usage_offset(measure)

    def _usage_offset(self, measure: Callable[[], Ints]) -> Ints:
        return np.asarray(self._columns.cached((Nodes, "usage"), measure))

    def snapshot(self) -> SchedulingSnapshot:
        """Return the snapshot that the stepwise path has for the current pod."""
        with self._update_lock:
            self.update_state()
            nodes, pods, node_rows = self._batch()
            if self._run is None:
                policy = self._policy.whole
                self._run = PlacementRun(policy, policy.snapshot(nodes, pods), self._columns.seed, policy.ties)
            self._run.chosen[: len(node_rows)] = node_rows
            self._run.catch_up(len(node_rows))
            return self._run.snapshot

    def _batch(self) -> tuple[NodeColumns, PodColumns, Ints]:
        """Return the nodes before the batch, its pods, and the node rows of those before the current one, or -1."""
        chosen = self.chosen[: self._pod]
        node_rows = chosen if self._has_all_nodes else np.where(chosen < 0, -1, self._rows[chosen])
        return self._initial_nodes, self._columns.pods, node_rows


class CurrentNodes(Nodes):
    """The input `nodes`. An attribute that is not known to need less is read from a whole snapshot."""

    def __init__(self, columns: SnapshotColumns, plugin: UserPlugin, calls: PluginCalls, time_s: float) -> None:
        super().__init__(columns, plugin, calls.snapshot)
        self._calls = calls
        self._time_s = time_s

    def _usage_offset(self, measure: Callable[[], Ints]) -> Ints:
        return self._calls.usage_offset(measure)

    def _with_removed(self, name: str) -> Any:
        if name in self._plugin.declared or name in ("name", "zone", "schedulable", "resources", *PHYSICAL):
            return super()._with_removed(name)
        if name in self._amounts:
            return self._amount(*self._amounts[name])
        if name == "time_s":
            return np.float64(self._time_s)
        self._snapshot = self._current()  # Its amounts are the same.
        return super()._with_removed(name)
