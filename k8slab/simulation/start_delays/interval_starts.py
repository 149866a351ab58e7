"""The start times of pods during a fast-forward interval, in which the state lags behind the compiled loop."""

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import groupby
from operator import itemgetter

import numpy as np

from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.resources import MEMORY
from k8slab.kernels.runtime.fast_forward_columns import BOUND, ENDED, EventBuffer, FastForwardInput, StartCalls
from k8slab.policies.engine.callback import Callback
from k8slab.simulation.start_delays.controller import StartDelays
from k8slab.state import ClusterState


class IntervalStarts(Callback):
    """Passes the bindings and completions of one interval to `StartDelays`, in the order of a step-by-step run."""

    def __init__(
        self, delays: StartDelays, state: ClusterState, interval: FastForwardInput, report: Callable[[int], bool]
    ) -> None:
        super().__init__(report)
        self._delays = delays
        self._memory_bytes = state.pod_request[:, state.schema.index(MEMORY)]
        events = len(interval.completions.row) + 3 * len(interval.pods.row)
        self._events = np.empty((events, 4), dtype=np.int64)
        self._start_ns = np.zeros(events, dtype=np.int64)
        self._seen = 0
        # By node, the requested memory that the state does not show yet.
        self._added_bytes = Counter[int]()

    @contextmanager
    def in_loop(self, interval: FastForwardInput) -> Iterator[FastForwardInput]:
        """Yield an interval that asks this object."""
        with self.listening() as call:
            yield interval._replace(starts=StartCalls(call, self._events, self._start_ns))
        if self.error is not None:
            raise self.error

    def finish(self, events: EventBuffer) -> Ints:
        """Pass on the completions after the last binding. Return int64[K]: the start of each event that binds a pod."""
        self._follow(np.column_stack(events)[self._seen :].tolist())
        return self._start_ns[: len(events.at_ns)]

    def _answer(self, request: int, subject: int, pod: int, now_ns: int) -> None:
        starts_ns = self._follow(self._events[self._seen : subject].tolist())
        self._start_ns[subject - len(starts_ns) : subject] = starts_ns
        self._seen = subject

    def _follow(self, events: list[list[int]]) -> list[int]:
        """Pass on events, of which only the last are bindings, and return the starts of these."""
        starts_ns = []
        for (at_ns, event_type), group in groupby(events, itemgetter(0, 1)):
            if event_type not in (BOUND, ENDED):
                continue
            pods, nodes = [], []
            for _, _, pod, node in group:
                pods.append(pod)
                nodes.append(node)
                self._added_bytes[node] += self._memory_bytes.item(pod) * (1 if event_type == BOUND else -1)
            if event_type == BOUND:
                starts_ns = self._delays.begin(pods, nodes, at_ns, self._added_bytes)
            else:
                self._delays.end(pods, nodes, at_ns, has_succeeded=True)
        return starts_ns
