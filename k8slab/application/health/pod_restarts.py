"""Restarts exited containers on their node, immediately or after an exponential backoff."""

from collections.abc import Callable, Mapping, Sequence

import numpy as np

from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.cluster.row_map import RowMap
from k8slab.domain.cluster.state_codes import FAILED, SUCCEEDED
from k8slab.domain.health.restart_backoff import Backoff, BackoffEntry, restart_after_exit, should_reschedule
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.metrics.run_tables import emit_healing
from k8slab.domain.ports import ClusterStatePort, EventSinkPort
from k8slab.domain.ports.state import is_terminating


class PodRestarts:
    """Handles container exits as the kubelet does, using `domain.health.restart_backoff`.

    policy_of  : int64[n] pod rows -> the restart policy of each; by default, Always
    move_after : restarts on one node after which the pod is passed to `move` for rescheduling;
                 None means never, as in Kubernetes
    move       : called with pod rows, a reason and the time
    restarted  : called with the rows of pods that have restarted or will restart
    stopped    : called with the rows of terminating pods whose containers have exited, which then do not restart.
                 An orchestrator passes None and restarts them, because its stored logs must replay as they were written

    No timers are needed: the restart time is known at the exit and is written to the state.
    """

    def __init__(
        self,
        state: ClusterStatePort,
        sink: EventSinkPort,
        *,
        policy_of: Callable[[Ints], Sequence[str]] | None = None,
        move_after: int | None = None,
        move: Callable[[Ints, str, int], object] | None = None,
        restarted: Callable[[Ints], object] | None = None,
        stopped: Callable[[Ints], object] | None = None,
    ) -> None:
        self._state = state
        self._sink = sink
        self._backoff = Backoff()
        self._policy_of = policy_of
        self._move_after = move_after
        self._move = move
        self._restarted = restarted
        self._stopped = stopped
        # Pod row -> (backoff entry, bind time). The backoff belongs to one kubelet, so rebinding resets it.
        self._entries: dict[int, tuple[BackoffEntry, int]] = {}

    def exited(self, pod_rows: Ints, reason: str, now_ns: int, exit_code: int = 1, detail: str = "") -> None:
        """Handle the exit of these pods' containers. Pods that are not running are skipped.

        detail : text with which the detail of each event begins
        """
        state = self._state
        rows = pod_rows[state.pod_alive[pod_rows] & (state.pod_node[pod_rows] >= 0)]
        rows = rows[state.pod_runs_ns[rows] <= now_ns]
        if self._move_after is not None and self._move is not None:
            counts = state.pod_restarts[rows].tolist()
            exhausted = np.array([should_reschedule(count, self._move_after) for count in counts], dtype=np.bool_)
            exhausted &= ~self._stays_stopped(rows)
            if exhausted.any():
                self._move(rows[exhausted], reason, now_ns)
            rows = rows[~exhausted]
        policies = self._policy_of(rows) if self._policy_of is not None else ["Always"] * len(rows)
        restart_ns = [
            self._decide(row, policy, exit_code, now_ns) for row, policy in zip(rows.tolist(), policies, strict=True)
        ]
        self._apply(rows, np.array(restart_ns, dtype=np.int64), reason, now_ns, exit_code, detail)

    def prepare_compaction(self, rows: RowMap) -> None:
        """Renumber the backoff entries."""
        self._entries = rows.rekey(self._entries)

    @property
    def backoffs(self) -> Mapping[int, tuple[BackoffEntry, int]]:
        """By pod row, the backoff entry and the time of the binding that it belongs to."""
        return self._entries

    def restore_backoffs(self, backoffs: Mapping[int, tuple[BackoffEntry, int]]) -> None:
        """Replace `backoffs`."""
        self._entries = dict(backoffs)

    def _stays_stopped(self, rows: Ints) -> Mask:
        """Return which pods are not restarted: the kubelet does not restart the containers of a terminating pod."""
        return np.asarray(is_terminating(self._state, rows) & (self._stopped is not None))

    def _decide(self, row: int, policy: str, exit_code: int, now_ns: int) -> int:
        """Return when a pod restarts, or NEVER if it does not, and update its backoff entry."""
        bound_ns = int(self._state.pod_started[row])
        stored = self._entries.get(row)
        # The stored backoff applies only if it belongs to the pod's current binding.
        entry = stored[0] if stored is not None and stored[1] == bound_ns else None
        decision = restart_after_exit(self._backoff, entry, policy, exit_code, now_ns)
        if decision.at_ns is None:
            self._entries.pop(row, None)
            return NEVER
        if decision.entry is not None:
            self._entries[row] = decision.entry, bound_ns
        return decision.at_ns

    def _apply(self, rows: Ints, at_ns: Ints, reason: str, now_ns: int, exit_code: int, detail: str) -> None:
        """Restart, finish or stop each pod, given its restart time from `_decide`, and emit the events."""
        state = self._state
        finished = at_ns == NEVER
        stopped = ~finished & self._stays_stopped(rows)
        restarts = ~finished & ~stopped
        nodes = state.pod_node[rows].astype(np.int64)
        for restart_ns in np.unique(at_ns[restarts]).tolist():
            selected = restarts & (at_ns == restart_ns)
            state.restart(rows[selected], restart_ns)
            wait_s = (restart_ns - now_ns) / SECOND_NS
            backoff = f"CrashLoopBackOff, {wait_s:g} s" if wait_s else ""
            text = _joined(detail, backoff)
            emit_healing(self._sink, now_ns, "restart", reason, text, pod=rows[selected], node=nodes[selected])
        if self._restarted is not None:
            self._restarted(rows[restarts])
        if finished.any():
            state.finish(rows[finished], SUCCEEDED if exit_code == 0 else FAILED)
        if not restarts.all():
            ended = _joined(detail, f"exit code {exit_code}")
            emit_healing(self._sink, now_ns, "end", reason, ended, pod=rows[~restarts], node=nodes[~restarts])
        if stopped.any() and self._stopped is not None:
            self._stopped(rows[stopped])


def _joined(first: str, second: str) -> str:
    return ", ".join(filter(None, (first, second)))
