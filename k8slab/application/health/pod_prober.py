"""Event-driven container probes.

When a pod becomes unhealthy, the times of its probe transitions are computed in closed form. Only those
transitions become events; individual probes are not simulated.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable
from typing import Final

import numpy as np
import numpy.typing as npt

from k8slab.application.health.pod_restarts import PodRestarts
from k8slab.application.runtime.calendar import Rank
from k8slab.domain.arrays import Ints
from k8slab.domain.columns import NEVER, Codes32
from k8slab.domain.health.probe_times import Life, Probes, verdicts
from k8slab.domain.ports import ClusterStatePort, EventSinkPort
from k8slab.domain.row_map import RowMap
from k8slab.errors import InputError

# Exit code of a container that the kubelet kills: 128 + SIGKILL.
KILLED: Final = 137


def ready_after(probes: Probes, answers_after_ns: int, where: str) -> int:
    """Return the time from a healthy container's start until it is ready, given its startup time.

    Raises InputError if the probes would kill every container.
    """
    found = verdicts(probes, Life(0, 0, answers_after_ns))
    if found.killer is not None:
        raise InputError(
            f"{where}: the {found.killer.value} probe kills every container after {found.kills_ns / 1e9:g} s, but the "
            f"application responds only after {answers_after_ns / 1e9:g} s; increase the initial delay"
        )
    return found.ready[0][0] if found.ready else 0


class PodProber:
    """Marks unhealthy pods not ready, and restarts those that fail a liveness or startup probe.

    probes_of : pod row -> its probes, or None
    startup   : pod row -> time from container start until the application responds, in ns
    report    : called with pod rows and the time from which they are ready; NEVER means not ready
    down      : int32[n] node rows -> bool[n], whether the kubelet is down; None if unknown

    A healthy pod causes no events, because the state already records when it becomes ready.
    """

    name = "prober"
    rank: int = Rank.KUBELET
    heeds_pods = False
    heeds_nodes = False
    # Replicated methods, and the attributes that Raft snapshots include.
    VERBS: Final = ("fall_ill", "get_well", "run_once")
    MEMORY: Final = ("_due", "_ill", "_numbers", "_plan")

    def __init__(
        self,
        state: ClusterStatePort,
        sink: EventSinkPort,
        restarts: PodRestarts,
        probes_of: Callable[[int], Probes | None],
        startup: Callable[[int], int],
        report: Callable[[Ints, int], object],
        down: Callable[[Codes32], npt.NDArray[np.bool_]] | None = None,
    ) -> None:
        self._state = state
        self._sink = sink
        self._restarts = restarts
        self._probes_of = probes_of
        self._startup = startup
        self._report = report
        self._down = down
        # Heap of (time, plan number, pod row, container start, action). Only a pod's latest plan is valid.
        self._due: list[tuple[int, int, int, int, str]] = []
        self._plan: dict[int, int] = {}
        self._ill: dict[int, tuple[int, int]] = {}
        self._numbers = 0

    def fall_ill(self, pod_rows: Ints, now_ns: int, well_ns: int = NEVER) -> None:
        """Make these pods fail their probes from now until `well_ns`, or until they are restarted."""
        for row in self._running(pod_rows, now_ns):
            self._ill[row] = now_ns, well_ns
            self._foresee(row, now_ns)

    def get_well(self, pod_rows: Ints, now_ns: int) -> None:
        """Make these pods pass their probes again."""
        for row in self._running(pod_rows, now_ns):
            if row in self._ill:
                self._ill[row] = self._ill[row][0], now_ns
                self._foresee(row, now_ns)

    def prepare_compaction(self, rows: RowMap) -> None:
        """Renumber the pods that fail their probes."""
        self._plan, self._ill = rows.rekey(self._plan), rows.rekey(self._ill)
        self._due = sorted(
            (at_ns, number, rows[row], start_ns, what)
            for at_ns, number, row, start_ns, what in self._due
            if row in rows
        )

    def next_ns(self, now_ns: int) -> int | None:
        return self._due[0][0] if self._due else None

    def run_once(self, now_ns: int) -> None:
        state = self._state
        happens: dict[str, list[int]] = {}
        while self._due and self._due[0][0] <= now_ns:
            _, number, row, start_ns, what = heapq.heappop(self._due)
            same = state.pod_alive[row] and state.pod_node[row] >= 0 and state.pod_runs_ns[row] == start_ns
            if self._plan.get(row) == number and same:
                happens.setdefault(what, []).append(row)
        for what, rows in sorted(happens.items()):
            self._do(what, np.array(sorted(rows), dtype=np.int64), now_ns)

    def _do(self, what: str, rows: Ints, now_ns: int) -> None:
        if self._down is not None:
            rows = rows[~self._down(self._state.pod_node[rows])]
            if not len(rows):
                return
        if what in ("ready", "unready"):
            self._report(rows, now_ns if what == "ready" else NEVER)
            self._sink.emit(
                "health", time_ns=now_ns, detector="readiness", node_row=self._state.pod_node[rows].astype(np.int64),
                pod_row=rows, condition="Ready" if what == "ready" else "NotReady", truth="", since_ns=now_ns,
                reason="readiness probe",
            )  # fmt: skip
            return
        for row in rows.tolist():
            self._ill.pop(row, None)
        self._restarts.exited(rows, f"{what} probe failed", now_ns, KILLED)

    def _running(self, pod_rows: Ints, now_ns: int) -> list[int]:
        state = self._state
        rows = pod_rows[state.pod_alive[pod_rows] & (state.pod_node[pod_rows] >= 0)]
        return [int(row) for row in rows[state.pod_runs_ns[rows] <= now_ns]]

    def _foresee(self, row: int, now_ns: int) -> None:
        """Schedule a pod's future probe transitions, replacing any earlier plan."""
        probes = self._probes_of(row)
        if probes is None:
            return
        state = self._state
        start_ns = int(state.pod_runs_ns[row])
        ill_ns, well_ns = self._ill[row]
        life = Life(int(state.pod_started[row]), start_ns, start_ns + self._startup(row), ill_ns, well_ns)
        found = verdicts(probes, life)
        self._numbers += 1
        self._plan[row] = self._numbers
        for at_ns, ready in found.ready:
            # Transitions before the pod became unhealthy have already been applied.
            if at_ns >= now_ns and at_ns >= ill_ns:
                heapq.heappush(self._due, (at_ns, self._numbers, row, start_ns, "ready" if ready else "unready"))
        if found.killer is not None and found.kills_ns >= now_ns:
            heapq.heappush(self._due, (found.kills_ns, self._numbers, row, start_ns, found.killer.value))
