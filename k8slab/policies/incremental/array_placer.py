"""Placement in a simulation for a policy with uncached array plugins, which the score index calls.

The index computes the built-in filters and scores. `engine.plugin_calls` and `interval_calls` call the plugins.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from typing import Final

import numpy as np

from k8slab import kernels
from k8slab._lazy import lazy_getattr
from k8slab.domain.arrays import Ints
from k8slab.domain.claims.subjects import has_claims
from k8slab.domain.cluster.columns import NodeColumns, PodColumns
from k8slab.domain.ports import ClusterStatePort
from k8slab.kernels.runtime.fast_forward_columns import BOUND, NO_JOINS, FastForwardInput, FastForwardResult
from k8slab.kernels.scheduling.array_calls import UNDECIDED
from k8slab.policies.engine.compiled import tie_break_args
from k8slab.policies.engine.plugin_calls import NO_DECISIONS, PluginCalls, SplitPolicy
from k8slab.policies.incremental.indexed_placer import IndexedPlacer
from k8slab.policies.incremental.interval_calls import IntervalCalls, RolledBackStep, RunningInterval
from k8slab.policies.incremental.loop_call import LoopCall
from k8slab.policies.incremental.optional_kernels import OptionalKernels
from k8slab.policies.incremental.placer import Placer
from k8slab.policies.incremental.scan_cache import SHORT_RUN
from k8slab.policies.incremental.service import PlacementService
from k8slab.policies.policy import Policy
from k8slab.policies.random_plugins import custom_plugins, takes_rng
from k8slab.policies.resident.cache import TableCache
from k8slab.policies.results import Decisions
from k8slab.policies.user import UserFilter, UserScore
lazy from k8slab.kernels.scheduling.score_index import ScoreIndex

__getattr__ = lazy_getattr(__name__)  # names in stored pickles

_CALLED: Final = "The array plugins are called for each pod, and the score index supplies the other filters and scores."
_SCANNED: Final = "The array plugins are called for each pod, and the scan supplies the other filters and scores."


class ArrayPluginService(PlacementService):
    """A placement service that gives an `ArrayPlacer` to each profile that can use one."""

    def _new_placer(self, profile: Policy) -> IndexedPlacer:
        # A subclass of a policy or of a plugin can override the evaluation.
        split = SplitPolicy.of(profile, lambda item: type(item) in (UserFilter, UserScore))
        is_cached = all(item.plugin.static for item in split.called)
        if is_cached or type(profile) is not Policy or custom_plugins(split.built_in):
            return super()._new_placer(profile)
        return ArrayPlacer(split, self._required_state, self._seed)

    def fast_forward_with_calls(self, interval: FastForwardInput, run: RunningInterval) -> FastForwardResult | None:
        """Like `fast_forward`, which calls no array plugin. After `run.catch_up`, do not call `mark_synced`."""
        placer = None if self._cannot_index(self._policy) else self._placer_for(self._policy)
        result = placer.fast_forward_with_calls(interval, run) if isinstance(placer, ArrayPlacer) else None
        if result is not None:
            self._begin_attempts(result.events.pod[result.events.event_type == BOUND])
            self.record_fast_forward(result.attempts)
        return result


class ArrayPlacer(IndexedPlacer):
    """An indexed placer that calls each array plugin once for each decision, as the stepwise path does."""

    _calls_plugins = True

    def __init__(self, policy: SplitPolicy, state: ClusterStatePort, seed: int) -> None:
        super().__init__(policy.built_in, state, seed=seed)
        self._classes.ignores_unscored = True
        self._split = policy
        self._seed = seed
        # The loop skips the attempts that must fail. A filter would miss their calls, and `rng` their numbers.
        self._sees_failures = len(policy.called) > len(policy.weights) or any(map(takes_rng, policy.called))
        self._open_step: RolledBackStep | None = None
        # Whether a plugin has read an input that needs the state. Each interval would then end at its first pod.
        self._reads_state = False
        self._place_each = OptionalKernels()
        self._fallback = _CallingPlacer(policy, state, seed, self._place_each)

    @property
    def path_reason(self) -> str:
        return _CALLED if self._supported else super().path_reason

    @property
    def _run_size(self) -> int:
        """The decisions of the run, as far as they are known. A short run counts its batches too."""
        pods = self._state.pod_count
        return max(pods, min(pods, SHORT_RUN) + self._fallback.batches)

    def place(self, pod_rows: Ints) -> Ints:
        step = self._open_step
        if step is not None and step.error is not None:
            self._open_step = None
            raise step.error
        is_due = self._place_each.is_due(self._run_size)
        chosen = super().place(pod_rows) if is_due else self._fallback.place(pod_rows)
        assert self._open_step is None, "the fallback has repeated the calls of a step that was rolled back"
        return chosen

    def resume(self, seed: int, search_start: int) -> None:
        super().resume(seed, search_start)
        self._seed = seed

    def _build(self) -> None:
        super()._build()
        self._place_each.is_used = self._open_step is not None

    def _defers_build(self, rows: Ints) -> bool:
        return self._open_step is None and super()._defers_build(rows)

    def _place(self, rows: Ints, classes: Ints) -> Ints | None:
        if self._any_nominated():
            return None
        table = self._built
        nodes, pods = self._state.node_columns(), self._state.pod_columns(rows)
        calls = PluginCalls(self._split, nodes, pods, table.rows, self._seed)
        with self._connected(calls, self._take_decided(rows)) as index:
            arguments = table.column[classes], rows, index, self._tie_break, None, calls.chosen
            if not self._place_each.accepts(self._run_size, kernels.score_index.place_each, arguments):
                return None
            kernels.score_index.place_each(*arguments)
        self._reads_state |= calls.reads_state
        node_rows = self._finish_batch(calls.chosen)
        if calls.error is not None:
            raise calls.error
        return node_rows

    @contextmanager
    def _connected(self, calls: PluginCalls, decided: Ints) -> Iterator[ScoreIndex]:
        table = self._built
        with calls.connected(table.index.requested.T, table.units, table.omitted_score, decided) as connected:
            # Only a tree uses the two scorers. Without them, more policies share their machine code.
            yield table.index._replace(scoring=None, fused=None, calls=connected)

    def _take_decided(self, rows: Ints) -> Ints:
        """Return `ArrayCalls.decided` for the batch of the step that the loop has rolled back."""
        if self._open_step is None:
            return NO_DECISIONS
        decided = self._open_step.decided
        self._open_step = None
        pods = rows.tolist()
        assert [pod for pod in pods if pod in decided] == list(decided), "the loop and the scheduler disagree"
        nodes = np.array([decided.get(pod, UNDECIDED) for pod in pods], dtype=np.int64)
        return np.where(nodes >= 0, self._built.position[np.maximum(nodes, 0)], nodes)

    def fast_forward_with_calls(self, interval: FastForwardInput, run: RunningInterval) -> FastForwardResult | None:
        """Simulate a first part of an interval, in which no node joins. Return None if that is not possible."""
        translated = self._for_calls(interval) if self._open_step is None and interval.decisions is None else None
        if translated is None:
            return None
        table = self._built
        calls = IntervalCalls(self._split, self._state, table.rows, translated, self._seed, run)
        with self._connected(calls, NO_DECISIONS) as index:
            loop = LoopCall(self._state, translated, index, table.rows, self._tie_break)
            if not self._calling_loop.accepts(self._run_size, loop.kernel, loop.arguments):
                return None
            result = calls.run_loop(loop)
        self._open_step = calls.open_step(result)
        # Only `place_each` can take the decisions of a step that the loop has rolled back.
        self._place_each.is_used |= self._open_step is not None
        self._reads_state |= calls.reads_state
        return result

    def _for_calls(self, interval: FastForwardInput) -> FastForwardInput | None:
        """Translate an interval, and end it before a node joins or a pod of the fallback arrives."""
        # The pods that Jobs would create have no names yet.
        if self._reads_state or len(interval.successors.end):
            return None
        if (self._sees_failures and len(interval.queue)) or not self._calling_loop.is_due(self._run_size):
            return None
        classes = self._prepare(np.concatenate([interval.pods.row, interval.completions.row]))
        if classes is None or self._any_nominated():
            return None
        arrivals = len(interval.at_ns)
        needs_fallback = self._built.needs_fallback[classes[: len(interval.pods.row)]]
        if np.count_nonzero(needs_fallback[arrivals:]):
            return None
        ends_ns = np.concatenate([interval.at_ns[needs_fallback[:arrivals]], interval.joins.at_ns])
        pods = interval.pods
        if self._sees_failures:
            pods = pods._replace(may_wait=np.zeros_like(pods.may_wait))
        interval = interval._replace(before_ns=int(ends_ns.min(initial=interval.before_ns)), pods=pods)
        return self._to_index_input(interval, classes, NO_JOINS)


class _CallingPlacer(Placer):
    """Places the pods that the index cannot, such as those of Deployments, by a scan that calls the plugins."""

    def __init__(self, policy: SplitPolicy, state: ClusterStatePort, seed: int, place_each: OptionalKernels) -> None:
        super().__init__(policy.whole, state, seed=seed)
        self._split = policy
        self._tables = TableCache(policy.built_in, state)
        self._scan = OptionalKernels()
        self._place_each = place_each
        # The pods so far that needed the scan.
        self._pods = 0

    def _place_on_state(self, nodes: NodeColumns, pods: PodColumns) -> Decisions:
        # Pods that only wait for the machine code of the index must not get the scan compiled too.
        if self._place_each.is_refused and self._state.plain(pods.rows).all():
            return super()._place_on_state(nodes, pods)
        self._pods += len(pods)
        is_supported = nodes.nominated is None and not (pods.specs.values and has_claims(pods.specs).any())
        if self._scan.is_due(self._pods) and is_supported and len(nodes) and len(pods):
            with self._tables.current(nodes, pods) as tables:
                if tables is not None:
                    calls = PluginCalls(self._split, nodes, pods, np.arange(len(nodes)), self._seed)
                    tie_break = tie_break_args(pods, self._seed, self._ties)
                    decisions = tables.decide_by_calls(pods, tie_break, calls, partial(self._scan.accepts, self._pods))
                    if decisions is not None:
                        return replace(decisions, path_reason=_SCANNED)
        return super()._place_on_state(nodes, pods)
