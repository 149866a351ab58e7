"""The calls of array plugins during a fast-forward interval, in which the state lags behind the compiled loop.

A plugin may have state, so it must get the calls of the stepwise path: once for each decision, in order, and with equal
inputs. These rules ensure that:

- If the loop rolls a step back, the scheduler's own step gets its decisions without a call. NumPy would repeat the
  calls, so an interval ends before a pod arrives that the index cannot place, and before a node joins.
- The kernel that calls plugins is never interpreted, because an interpreted kernel can be stopped and repeated.
- The loop skips attempts that must fail, so under a filter or `rng`, a pending pod ends the interval.
- If a plugin reads an input that needs the state, `catch_up` applies the events so far during that call. The interval
  ends, and the run begins no other. An attribute of `nodes` needs the state unless it is listed.
- If a plugin raises, the loop stops, and the scheduler's step raises the same exception.
- Other code that would run ahead of the clock keeps the plugins out of the loop; see `runtime.plugin_intervals`.

The callback also shows the progress. Only Ctrl-C ends an interval there, so equal runs have equal `placement_paths`
once the kernels are compiled.
"""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any, NamedTuple, Protocol

import numpy as np

from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import NEVER, NodeColumns, PodColumns
from k8slab.domain.ports import ClusterStatePort
from k8slab.kernels.python_calls import STOP
from k8slab.kernels.runtime.fast_forward_columns import (
    ADDED,
    BOUND,
    ENDED,
    EventBuffer,
    FastForwardInput,
    FastForwardResult,
)
from k8slab.policies.engine.plugin_calls import PluginCalls, SplitPolicy
from k8slab.policies.node_plugins import inputs
from k8slab.policies.node_plugins.lifetimes import ESTIMATE_LABEL, expected_s
from k8slab.policies.node_plugins.pod_facts import WORK_LEFT
from k8slab.policies.node_plugins.views import Pods, SomePods
from k8slab.policies.user import UserPlugin
lazy from k8slab.policies.incremental.loop_call import LoopCall


class UsageAhead(Protocol):
    """The usage of a state's pods at later times. Implemented by `RunMeasurements`."""

    def usage_offset_at(self, at_ns: int) -> tuple[Ints, int]:
        """Return `NodeColumns.usage_offset` at a time, if no pod starts or ends, and the last time with that value."""

    def pod_offsets(self, rows: Ints) -> Ints:
        """Return int64[n, R]: what running pods without a shared load add to the offset."""


class RunningInterval(Protocol):
    """What the calls need from the run during an interval. Implemented by `FastForwarder`.

    usage : None if the usage of a pod can depend on when and where it has started
    """

    usage: UsageAhead | None

    def catch_up(self, events: EventBuffer, now_ns: int) -> None:
        """Apply the interval's events so far, which end with the completions and arrivals of the step at `now_ns`.

        This is called at most once. The loop then rolls that step back, and the interval ends.
        """

    def report(self, now_ns: int) -> bool:
        """Show the progress. Return whether the user has interrupted the run."""


class RolledBackStep(NamedTuple):
    """What the plugins have done in a step that the loop has rolled back. The scheduler's next batch takes it over.

    decided : by pod row and in order, the node row or -1 of each pod that the plugins have seen
    error   : the exception of a plugin, which that batch must raise
    """

    decided: dict[int, int]
    error: BaseException | None


class IntervalCalls(PluginCalls):
    """The calls of the plugins for one interval, which is in terms of the index's columns and nodes."""

    def __init__(
        self,
        policy: SplitPolicy,
        state: ClusterStatePort,
        rows: Ints,
        interval: FastForwardInput,
        seed: int,
        run: RunningInterval,
    ) -> None:
        nodes, pods = state.node_columns(), state.pod_columns(interval.pods.row)
        super().__init__(policy, nodes, pods, rows, seed, report=run.report)
        self._state = state
        self._pod_rows = interval.pods.row
        self._now_ns = -1
        self._running = run
        # Whether the loop is running, and the state lags behind it.
        self._is_ahead = False
        self._batch_sizes = _BatchSizes(state, interval.pods.row[interval.queue])
        self._ending_rows = interval.completions.row
        # The usage offset of the state's pods, and the last time at which it holds.
        self._offset: tuple[Ints, int] | None = None
        # What the first `_counted_events` events have added to that offset, and by row what each pod adds.
        self._added = np.zeros_like(self._columns.nodes.requested)
        self._counted_events = 0
        self._pod_offsets: dict[int, Ints] = {}

    def run_loop(self, loop: LoopCall) -> FastForwardResult:
        """Run the loop, which calls this object."""
        self._events = loop.events
        self._events.at_ns.fill(NEVER)  # The events so far are then the ones before NEVER.
        self._is_ahead = True
        result, _ = loop.run()
        self._is_ahead = False
        return result

    def open_step(self, result: FastForwardResult) -> RolledBackStep | None:
        """Return the step that the loop has rolled back after a call of the plugins, if any."""
        if self._now_ns != result.before_ns:
            # A second Ctrl-C can arrive before a request is read.
            return None if self.error is None else RolledBackStep({}, self.error)
        # The buffer still has the events of that step. The last pod that the plugins saw may have got no node.
        bindings = self._bindings()
        decided = dict(zip(bindings.pod.tolist(), bindings.node.tolist(), strict=True))
        decided.setdefault(self._pod_rows.item(self._pod), -1)
        return RolledBackStep(decided, self.error)

    def _answer(self, request: int, subject: int, pod: int, now_ns: int) -> None:
        self._now_ns = now_ns
        self._time_s = now_ns / 1e9
        super()._answer(request, subject, pod, now_ns)

    def update_state(self) -> None:
        super().update_state()
        if self._is_ahead:
            self._is_ahead = False
            self._message[STOP] = 1
            count = self._step().stop - len(self._bindings().pod)
            self._running.catch_up(EventBuffer._make(column[:count].copy() for column in self._events), self._now_ns)

    def _usage_offset(self, measure: Callable[[], Ints]) -> Ints:
        """Add the loop's events to the offset of the state, which then need not catch up."""
        usage, events = self._running.usage, self._events
        if usage is None or not self._is_ahead:
            self.update_state()
            return super()._usage_offset(measure)
        if self._offset is None:
            rows = np.concatenate([self._pod_rows, self._ending_rows])
            self._pod_offsets = dict(zip(rows.tolist(), usage.pod_offsets(rows), strict=True))
        if self._offset is None or self._offset[1] < self._now_ns:
            self._offset = usage.usage_offset_at(self._now_ns)
        # A pod that is bound in this step uses its requests so far. The bindings are the last events of a step.
        at = self._counted_events
        while at < len(events.at_ns) and events.at_ns.item(at) + (events.event_type.item(at) == BOUND) <= self._now_ns:
            if (kind := events.event_type.item(at)) == BOUND:
                self._added[:, events.node.item(at)] += self._pod_offsets[events.pod.item(at)]
            elif kind == ENDED:
                self._added[:, events.node.item(at)] -= self._pod_offsets[events.pod.item(at)]
            at += 1
        self._counted_events = at
        return self._offset[0] + self._added

    def _step(self) -> slice:
        """Return the events of the current step so far: its completions, its arrivals, and then its bindings."""
        return slice(*self._events.at_ns.searchsorted([self._now_ns, NEVER]).tolist())

    def _bindings(self) -> EventBuffer:
        step = self._step()
        is_binding = self._events.event_type[step] == BOUND
        return EventBuffer._make(column[step][is_binding] for column in self._events)

    def _batch(self) -> tuple[NodeColumns, PodColumns, Ints]:
        bindings = self._bindings()
        pods = self._state.pod_columns(np.append(bindings.pod, self._pod_rows[self._pod]))
        return self._state.node_columns(), pods, bindings.node

    # -- The input `pod` ---------------------------------------------------------------------

    def _pod_reader(self, plugin: UserPlugin) -> Callable[[], SomePods]:
        pods = Pods(self._columns.pods, plugin.declared)
        special = special_inputs(plugin, self._columns.pods)
        read = partial(self._pod_input, plugin, pods)
        return lambda: IntervalPod(pods, self._pod, self._now_ns, special, read)

    def _pod_input(self, plugin: UserPlugin, pods: Pods, pod: int, now_ns: int, name: str) -> Any:
        if name == "name":  # An array of all names would take longer than a short interval.
            return self._columns.pods.names[pod]
        if name == "request":
            is_current = pod == self._pod and now_ns == self._now_ns
            if is_current and not self._batch_sizes.is_one(self._events, self._step(), self._decision.free):
                return pods.request[pod]
            return pods.request[pod].copy()
        with self._update_lock:
            self.update_state()
        alone = replace(self._state.pod_columns(self._pod_rows[pod : pod + 1]), now_ns=now_ns)
        return getattr(Pods(alone, plugin.declared), name)[0]


class _BatchSizes:
    """Tells whether the scheduler's batch of a step would have only one pod, by the rule of `_take_retries`.

    On the stepwise path, `pod.request` is contiguous only in such a batch. The rounding of `np.dot` depends on that,
    and a changed last digit can change a placement.
    """

    def __init__(self, state: ClusterStatePort, pending_rows: Ints) -> None:
        self._state = state
        # The rows of the pods that were pending after the first `_seen_events` events.
        self._pending = set(pending_rows.tolist())
        self._seen_events = 0

    def is_one(self, events: EventBuffer, step: slice, free: Ints) -> bool:
        """Answer for the events of the current step so far. free : int64[R, N], the free capacity of all nodes"""
        kinds: list[int] = events.event_type[step].tolist()
        if BOUND in kinds or ENDED not in kinds:
            return kinds.count(ADDED) == 1 and BOUND not in kinds
        earlier = slice(self._seen_events, step.start)
        self._seen_events = step.start
        self._pending |= set(events.pod[earlier][events.event_type[earlier] == ADDED].tolist())
        self._pending -= set(events.pod[earlier][events.event_type[earlier] == BOUND].tolist())
        freed = free[:, events.node[step][events.event_type[step] == ENDED]]
        fits = np.any(np.all(self._state.pod_request[list(self._pending), :, None] <= freed, axis=1), axis=1)
        return kinds.count(ADDED) + int(np.count_nonzero(fits)) == 1


class IntervalPod[Rows: (int, Ints)](SomePods):
    """A pod, or several, that the state may not have added yet. `read` returns the attributes in `special`."""

    def __init__(
        self, pods: Pods, rows: Rows, now_ns: int, special: set[str], read: Callable[[Rows, int, str], Any]
    ) -> None:
        self._pods = pods
        self._rows: Rows = rows
        self._now_ns = now_ns
        self._special = special
        self._read_special: Callable[[Rows, int, str], Any] = read

    def _read(self, name: str) -> Any:
        if name in self._special:
            return self._read_special(self._rows, self._now_ns, name)
        return getattr(self._pods, name)[self._rows]


def special_inputs(plugin: UserPlugin, pods: PodColumns) -> set[str]:
    """Return the attributes of `pod` that cannot be taken from those of all pods, such as any that needs the state."""
    # An invalid estimate gives a warning, which must not come before the pod arrives.
    static = (inputs.gpu_request,) if ESTIMATE_LABEL in pods.labels else (inputs.gpu_request, expected_s)
    sources = inputs.pod_sources(plugin.declared, pods)
    computed = {name for name, source in sources.items() if callable(source) and source not in static}
    return computed | {"name", "request", WORK_LEFT}
