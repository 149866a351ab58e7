"""The calls of a batch policy's function during a fast-forward interval. The rules of `interval_calls` apply.

The score index supplies `feasible`, and checks the answer in the given order. If the loop rolls the step back, for
example because that check fails, the scheduler's own step gets the same answer without a call.
"""

from dataclasses import replace
from typing import Any, Final, NamedTuple

import numpy as np

from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.cluster.columns import NodeColumns, PodColumns
from k8slab.domain.ports import ClusterStatePort
from k8slab.errors import InputError
from k8slab.kernels.python_calls import STOP
from k8slab.kernels.runtime.fast_forward_columns import FastForwardInput, FastForwardResult
from k8slab.policies.batch import BatchFunction
from k8slab.policies.batch_call import read_answer
from k8slab.policies.engine.plugin_calls import NO_DECISIONS, CurrentNodes, SplitPolicy
from k8slab.policies.incremental.array_placer import ArrayPlacer
from k8slab.policies.incremental.index_state import IndexState
from k8slab.policies.incremental.interval_calls import IntervalCalls, IntervalPod, RunningInterval, special_inputs
from k8slab.policies.incremental.loop_call import LoopCall
from k8slab.policies.node_plugins.pod_facts import waiting_s
from k8slab.policies.node_plugins.views import Pods, request_matrix
from k8slab.policies.policy import Policy

# A larger `feasible` takes so long to fill that a step in Python adds little.
_MAX_FEASIBLE: Final = 2**24


class Answer(NamedTuple):
    """What the function has returned or raised for some pods, in a step that the loop has rolled back."""

    pod_rows: Ints
    value: Any
    error: BaseException | None


class RoundPlacer(ArrayPlacer):
    """Runs the intervals of a batch policy. `policy` has its filters, of which none is the user's.

    answer : set until the scheduler's step has taken it
    """

    answer: Answer | None = None

    def __init__(self, function: BatchFunction, policy: Policy, state: ClusterStatePort, rng: np.random.Generator):
        super().__init__(SplitPolicy(policy, policy, (), np.zeros(0)), state, seed=0)
        self._function = function
        self._rng = rng

    def fast_forward_with_calls(self, interval: FastForwardInput, run: RunningInterval) -> FastForwardResult | None:
        translated = None if self.answer is not None else self._for_calls(interval)
        if translated is None or not self._shows_plain_amounts():
            return None
        table = self._built
        calls = _RoundCalls(self._function, self._split, self._state, table, translated, self._rng, run)
        with self._connected(calls, NO_DECISIONS) as index:
            loop = LoopCall(self._state, translated._replace(rounds=calls.rounds), index, table.rows, self._tie_break)
            if not self._calling_loop.accepts(self._run_size, loop.kernel, loop.arguments):
                return None
            result = calls.run_loop(loop)
        self.answer = calls.open_answer(result)
        self._reads_state |= calls.reads_state
        return result

    def _shows_plain_amounts(self) -> bool:
        """Return whether there are nodes, and each is charged exactly what its pods request."""
        table = self._built
        requested = table.index.requested.T * table.units
        is_plain = not table.extras[:, 0].any() and np.array_equal(requested, self._state.requested[:, table.rows])
        return is_plain and bool(self._state.node_alive.any())


class _RoundCalls(IntervalCalls):
    """Calls the function for each round of one interval."""

    def __init__(
        self,
        function: BatchFunction,
        policy: SplitPolicy,
        state: ClusterStatePort,
        table: IndexState,
        interval: FastForwardInput,
        rng: np.random.Generator,
        run: RunningInterval,
    ) -> None:
        super().__init__(policy, state, table.rows, interval, 0, run)
        assert interval.rounds is not None
        self._plugin = plugin = function.plugin
        nodes, pods = self._columns.nodes, self._columns.pods
        (live,) = nodes.alive.nonzero()
        self._node_names = nodes.names.take(live)
        # By position among the nodes that the function sees, the index node. The last entry keeps -1.
        self._index_nodes = np.append(table.position[live], -1)
        self._shown = slice(None) if len(live) == len(table.rows) else self._index_nodes[:-1]
        width = len(table.rows) if plugin.takes("feasible") else 0
        feasible = np.empty((min(len(pods), _MAX_FEASIBLE // max(width, 1)), width), dtype=np.bool_)
        offered, chosen, order = np.empty((3, len(pods)), dtype=np.int64)
        self.rounds = interval.rounds._replace(offered=offered, feasible=feasible, nodes=chosen, order=order)
        self._all_pods = Pods(pods, plugin.declared)
        self._special = special_inputs(plugin, pods)
        self._generator = rng
        self._arrival_ns = interval.at_ns
        # The pods of the latest round, as indices into the interval's, and the function's answer.
        self._offered = offered[:0]
        self._value: Any = None

    def open_answer(self, result: FastForwardResult) -> Answer | None:
        """Return the outcome of the last call, if the loop has not applied it."""
        if self._now_ns != result.before_ns and self.error is None:
            return None
        return Answer(self._pod_rows[self._offered], self._value, self.error)

    def _answer(self, request: int, subject: int, pod: int, now_ns: int) -> None:
        self._now_ns = now_ns
        rounds, plugin = self.rounds, self._plugin
        self._offered = offered = rounds.offered[:subject].copy()
        inputs = {
            "nodes": CurrentNodes(self._columns, plugin, self, now_ns / 1e9),
            "pods": IntervalPod(self._all_pods, offered, now_ns, self._special, self._pods_input),
            "feasible": rounds.feasible[:subject, self._shown].copy() if rounds.feasible.size else None,
            "rng": self._generator,
        }
        self._value = plugin.result([inputs[name] for name in plugin.parameters[:-1]])
        try:
            chosen, order = read_answer(self._node_names, self._columns.pods.names.take(offered), self._value)
        except InputError:
            self._message[STOP] = 1  # The scheduler's step reports it.
            return
        rounds.nodes[:subject] = self._index_nodes[chosen]
        rounds.order[:subject] = order

    def _pods_input(self, offered: Ints, now_ns: int, name: str) -> Any:
        pods = self._columns.pods
        if name == "name":
            return pods.names.take(offered).to_array()
        if name == "request":
            return request_matrix(pods.schema, pods.requests[offered])
        if name == waiting_s.__name__:
            return self._waiting_s(offered, now_ns)
        with self._update_lock:
            self.update_state()
        current = replace(self._state.pod_columns(self._pod_rows[offered]), now_ns=now_ns)
        return getattr(Pods(current, self._plugin.declared), name)

    def _waiting_s(self, offered: Ints, now_ns: int) -> Floats:
        """The state knows since when the pods wait that were pending before the interval. These are the oldest."""
        earlier, arrived = np.split(offered, [np.count_nonzero(offered >= len(self._arrival_ns))])
        waited_s = (now_ns - self._arrival_ns[arrived]) / 1e9
        if not len(earlier):
            return waited_s
        return np.concatenate([waiting_s(replace(self._columns.pods, now_ns=now_ns), earlier), waited_s])

    def _batch(self) -> tuple[NodeColumns, PodColumns, Ints]:
        return self._state.node_columns(), self._state.pod_columns(self._pod_rows[self._offered]), NO_DECISIONS
