"""The pending pods that compete for some nodes, and the capacity that would have kept up with them.

An obstacle such as fragmentation is the cause of a wait only if its removal would have served the whole backlog, and
not just one pod. The "own" pods of a backlog are the pod or the gang whose wait is being explained.
"""

from collections.abc import Callable
from functools import lru_cache
from typing import NamedTuple

import numpy as np

from k8slab.analysis.explain.filters import PastFilters
from k8slab.analysis.explain.stays import BOUND, Spans
from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.domain.cluster.columns import NEVER
lazy from k8slab.analysis.runtime.record import RunRecord


class Backlog(NamedTuple):
    """The K pending pods that can use some nodes.

    pods        : int64[K]     the rows of the pods, starting with the own pods
    own         : the number of own pods
    requests    : int64[K, R]  the request of each pod for each resource
    duration_ns : int64[K]     how long each pod would run
    start_ns    : the time since which pods have waited for these nodes without a break
    now_ns      : the time of the backlog
    """

    pods: Ints
    own: int
    requests: Ints
    duration_ns: Ints
    start_ns: int
    now_ns: int

    @property
    def work(self) -> Floats:
        """float64[R]: the sum of request times duration."""
        return np.asarray(self.duration_ns.astype(np.float64) @ self.requests)

    def at_once(self) -> Ints:
        """Return the requests, int64[k, R], that must fit at the same time to clear the backlog.

        Capacity that had been usable since `start_ns` would have run several short pods in turn. So a pod that runs for
        a third of that time counts as a third, and one in three such pods is returned. All own pods are returned.
        """
        period_ns = max(self.now_ns - self.start_ns, 1)
        shares = np.minimum(self.duration_ns / period_ns, 1.0)
        # Element i of these arrays is a number of pods to return from among the pods 0 to i.
        by_shares = np.floor(np.cumsum(shares) + 0.5)
        own_so_far = np.minimum(np.arange(1, len(shares) + 1), self.own)
        count = np.maximum(by_shares, own_so_far)
        # A pod is returned where the count rises. For five shares of 0.4 with one own pod, the counts are
        # 1, 1, 1, 2, 2, so pods 0 and 3 are returned.
        is_returned = np.diff(count, prepend=0) > 0
        return np.asarray(self.requests[is_returned])

    def fits_in(self, free: Ints) -> bool:
        """Return whether the sum of some free amounts, int64[R, n], would clear the backlog."""
        return bool((self.at_once().sum(axis=0) <= free.sum(axis=1)).all())

    def up_to(self, amounts: Ints) -> Backlog:
        """Return the own pods, and the others that request at most these amounts, int64[R]."""
        return self.only(np.asarray((self.requests <= amounts).all(axis=1)))

    def only(self, chosen: Mask) -> Backlog:
        """Return the own pods, and some of the others."""
        kept = chosen | (np.arange(len(chosen)) < self.own)
        return self._replace(pods=self.pods[kept], requests=self.requests[kept], duration_ns=self.duration_ns[kept])


def _waits_with_final_nodes(run: RunRecord, spans: Spans) -> Spans:
    """Return the spans in which pods had no node, sorted by start.

    In the result, `node` is the node that the pod got at the end of the wait, or -1. A wait that lasted until the end
    of the run has the `end_ns` NEVER.
    """
    journal = run.world.state.journal.columns(copy=False)
    # `last` is the row of the journal event that ended a span, and is negative if no event did.
    is_unfinished = spans.last < 0
    has_length = spans.end_ns > spans.start_ns
    waits = spans.take((spans.node < 0) & (has_length | is_unfinished))
    ends_with_binding = (waits.last >= 0) & (journal["verb"][waits.last] == BOUND)
    return waits._replace(
        node=np.where(ends_with_binding, journal["node_row"][waits.last], -1),
        end_ns=np.where(waits.last < 0, NEVER, waits.end_ns),
    )


class PastBacklogs:
    """The backlogs of a run, at the time of a `PastState`.

    is_held : returns which of some pods Kueue has not admitted
    """

    def __init__(self, run: RunRecord, filters: PastFilters, spans: Spans, is_held: Callable[[Ints], Mask]) -> None:
        self._run = run
        self._filters = filters
        self._state = filters.state
        self._is_held = is_held
        self._waits = _waits_with_final_nodes(run, spans)
        self._busy_periods = lru_cache(maxsize=16)(self._find_busy_periods)

    def _current(self) -> Ints:
        """Return the indices in `_waits` of the waits that are in progress at the time of the state."""
        now_ns = self._state.now_ns
        begun = self._waits.start_ns.searchsorted(now_ns, side="right")
        return np.flatnonzero(self._waits.end_ns[:begun] > now_ns)

    def wait_start_ns(self, pod: int) -> int:
        """Return the time since which a pod has been pending."""
        current = self._current()
        of_pod = current[self._waits.pod[current] == pod]
        return int(self._waits.start_ns[of_pod].min(initial=self._state.now_ns))

    def of(self, own: Ints, needed: int, nodes: Mask, capacity: Ints) -> Backlog:
        """Return the backlog for some nodes, which have a capacity of int64[R, N]. It starts with `needed` own pods."""
        state = self._state
        current = self._current()
        # These arrays and masks have one element for each current wait.
        pending = self._waits.pod[current]
        final_node = self._waits.node[current]
        start_ns = self._waits.start_ns[current]
        is_own_by_row = np.zeros(state.pod_count, dtype=np.bool_)
        is_own_by_row[own] = True
        is_own = is_own_by_row[pending]

        # A pod competes if it later got one of the nodes, or if it got no node but could use one of them.
        competes = nodes[final_node] & (final_node >= 0)
        unplaced = np.flatnonzero((final_node < 0) & ~is_own)
        if unplaced.size:
            competes[unplaced] = self._could_use(pending[unplaced], nodes, capacity)
        # Pods that Kueue has not admitted do not compete with admitted pods.
        is_admitted = not self._is_held(own[:1]).any()
        if is_admitted:
            competes &= ~self._is_held(pending)

        oldest_ns = int(start_ns[competes | is_own].min(initial=state.now_ns))
        smallest_own = own[-needed:]  # The own pods are sorted from the largest.
        pods = np.concatenate([smallest_own, pending[competes & ~is_own]])
        busy_since_ns = self._busy_since(oldest_ns, nodes)
        duration_ns = self._run.world.kubelets.lifetime(pods)
        return Backlog(pods, needed, self._requests(pods), duration_ns, busy_since_ns, state.now_ns)

    def _could_use(self, pods: Ints, nodes: Mask, capacity: Ints) -> Mask:
        """Return which pods are small enough for some nodes, and match one of them."""
        largest = capacity[:, nodes].max(axis=1, initial=0)
        is_small = (self._requests(pods) <= largest).all(axis=1)
        return np.asarray(is_small & self._filters.match_any(pods, nodes))

    def _requests(self, pods: Ints) -> Ints:
        """Return the requests of pods, with 0 for the resources that the policy's filters ignore."""
        return np.asarray(self._state.pod_request[pods] * self._filters.is_checked)

    def _busy_since(self, at_ns: int, nodes: Mask) -> int:
        """Go back from a time for as long as some pod was waiting that then got one of these nodes."""
        start_ns, end_ns = self._busy_periods(nodes.tobytes())
        period = start_ns.searchsorted(at_ns, side="right") - 1
        return int(start_ns[period]) if period >= 0 and at_ns < end_ns[period] else at_ns

    def _find_busy_periods(self, node_mask: bytes) -> tuple[Ints, Ints]:
        """Merge the overlapping waits that ended on some nodes, and return the starts and ends of the merged periods.

        The mask of the nodes is given as bytes, so that it can be a key of the cache.
        """
        waits = self._waits
        chosen = np.frombuffer(node_mask, dtype=np.bool_)[waits.node] & (waits.node >= 0)
        # The waits are sorted by start. `reach_ns` is the latest end so far, and a wait that starts no earlier than
        # that begins a new period.
        start_ns = waits.start_ns[chosen]
        reach_ns = np.maximum.accumulate(waits.end_ns[chosen])
        is_first = np.ones(len(start_ns), dtype=np.bool_)
        is_first[1:] = start_ns[1:] >= reach_ns[:-1]
        is_last = np.ones(len(start_ns), dtype=np.bool_)
        is_last[:-1] = is_first[1:]
        return start_ns[is_first], reach_ns[is_last]
