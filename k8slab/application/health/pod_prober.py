"""Event-driven container probes.

When a pod becomes unhealthy, the times of its probe transitions are computed in closed form. Only those
transitions become events; individual probes are not simulated.
"""

import heapq
import math
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.application.health.pod_restarts import PodRestarts
from k8slab.application.runtime.calendar import Rank
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import NEVER, Codes32
from k8slab.domain.cluster.row_map import RowMap
from k8slab.domain.health.probe_times import ContainerHistory, Probes, predict_probe_outcome
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.ports import ClusterStatePort, EventSinkPort
from k8slab.errors import InputError

# Exit code of a container that the kubelet kills: 128 + SIGKILL.
KILLED: Final = 137
# The start and end of a pod's failure, and its coming transitions as (time, container start, action).
ProbePlan = tuple[int, int, tuple[tuple[int, int, str], ...]]


class _Transition(NamedTuple):
    """A coming probe result. It is void once the pod has a later plan, or a container with another start time."""

    at_ns: int
    plan: int
    row: int
    start_ns: int
    action: str


def ready_after(probes: Probes, startup_ns: int, where: str) -> int:
    """Return the time from a healthy container's start until it is ready, given its startup time.

    Raises InputError if the probes would kill every container.
    """
    outcome = predict_probe_outcome(probes, ContainerHistory(0, 0, startup_ns))
    if outcome.killed_by is not None:
        raise InputError(
            f"{where}: the {outcome.killed_by.value} probe kills every container after {outcome.kills_ns / 1e9:g} "
            "s, but the "
            f"application responds only after {startup_ns / 1e9:g} s; increase the initial delay"
        )
    return outcome.ready[0][0] if outcome.ready else 0


def _started_earlier(history: ContainerHistory, probes: Probes) -> ContainerHistory:
    """Move a container's start back until its startup and all initial delays are over, and keep the probes' phases."""
    present = [probe for probe in (probes.startup, probes.liveness, probes.readiness) if probe is not None]
    delays_s = sum(probe.initial_delay_seconds + probe.period_seconds * probe.success_threshold for probe in present)
    cycle_ns = math.lcm(*(probe.period_seconds for probe in present)) * SECOND_NS
    cycles = (history.up_ns - history.started_ns + delays_s * SECOND_NS) // cycle_ns + 1
    age_ns = cycles * cycle_ns
    return history._replace(
        worker_ns=history.worker_ns - age_ns, started_ns=history.started_ns - age_ns, up_ns=history.up_ns - age_ns
    )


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
    watches_pods = False
    watches_nodes = False
    # The methods that are replicated commands. Raft logs store these names.
    COMMANDS: Final = ("fall_ill", "get_well", "run_once")
    # Returns whether a pod's container stands for one that had been running for long when it was bound.
    was_running: Callable[[int], bool] | None = None
    # Whether unhealthy pods hang, so that each probe takes its timeout. A failure that a user reports takes no time.
    pods_hang = False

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
        self._due: list[_Transition] = []
        self._plan: dict[int, int] = {}
        self._unhealthy: dict[int, tuple[int, int]] = {}
        self._sequence = 0

    def fall_ill(self, pod_rows: Ints, now_ns: int, healthy_ns: int = NEVER) -> None:
        """Make these pods fail their probes from now until `healthy_ns`, or until they are restarted."""
        for row in self._running(pod_rows, now_ns):
            self._unhealthy[row] = now_ns, healthy_ns
            self._plan_transitions(row, now_ns)

    def get_well(self, pod_rows: Ints, now_ns: int) -> None:
        """Make these pods pass their probes again."""
        for row in self._running(pod_rows, now_ns):
            if row in self._unhealthy:
                self._unhealthy[row] = self._unhealthy[row][0], now_ns
                self._plan_transitions(row, now_ns)

    def fail_until(self, row: int, now_ns: int, healthy_ns: int) -> None:
        """Move the end of a pod's current failure, or begin a failure. Unlike `fall_ill`, it is not replicated."""
        if not self._running(np.array([row]), now_ns):
            return
        since_ns, until_ns = self._unhealthy.get(row, (0, -1))
        is_failing = since_ns >= self._state.pod_runs_ns[row] and until_ns >= now_ns
        earlier_plan = self._plan.get(row)
        planned = len(self._due)
        self._unhealthy[row] = since_ns if is_failing else now_ns, healthy_ns
        self._plan_transitions(row, now_ns)
        # If no probe notices a new failure, the pod still becomes ready again after the earlier one.
        if not is_failing and earlier_plan is not None and len(self._due) == planned:
            self._plan[row] = earlier_plan

    def prepare_compaction(self, rows: RowMap) -> None:
        """Renumber the pods that fail their probes."""
        self._plan, self._unhealthy = rows.rekey(self._plan), rows.rekey(self._unhealthy)
        self._due = sorted(due._replace(row=rows[due.row]) for due in self._due if due.row in rows)

    def plans(self) -> dict[int, ProbePlan]:
        """Return the plan of each pod that fails its probes, by row."""
        coming: dict[int, list[tuple[int, int, str]]] = {}
        for due in sorted(self._due):
            if self._plan.get(due.row) == due.plan:
                coming.setdefault(due.row, []).append((due.at_ns, due.start_ns, due.action))
        return {row: (*failure, tuple(coming.get(row, ()))) for row, failure in self._unhealthy.items()}

    def restore_plans(self, plans: Mapping[int, ProbePlan]) -> None:
        """Replace the result of `plans`."""
        self._unhealthy = {row: (from_ns, until_ns) for row, (from_ns, until_ns, _) in plans.items()}
        self._plan = dict.fromkeys(plans, 0)
        self._due = sorted(
            _Transition(at_ns, 0, row, start_ns, action) for row in plans for at_ns, start_ns, action in plans[row][2]
        )

    def next_ns(self, now_ns: int) -> int | None:
        return self._due[0].at_ns if self._due else None

    def run_once(self, now_ns: int) -> None:
        state = self._state
        rows_by_action: dict[str, list[int]] = {}
        while self._due and self._due[0].at_ns <= now_ns:
            _, number, row, start_ns, action = heapq.heappop(self._due)
            same_container = state.pod_alive[row] and state.pod_node[row] >= 0 and state.pod_runs_ns[row] == start_ns
            if self._plan.get(row) == number and same_container:
                rows_by_action.setdefault(action, []).append(row)
        for action, rows in sorted(rows_by_action.items()):
            self._apply(action, np.array(sorted(rows), dtype=np.int64), now_ns)

    def _apply(self, action: str, rows: Ints, now_ns: int) -> None:
        if self._down is not None:
            rows = rows[~self._down(self._state.pod_node[rows])]
            if not len(rows):
                return
        if action in ("ready", "unready"):
            self._report(rows, now_ns if action == "ready" else NEVER)
            self._sink.emit(
                "health",
                time_ns=now_ns,
                detector="readiness",
                node_row=self._state.pod_node[rows].astype(np.int64),
                pod_row=rows,
                condition="Ready" if action == "ready" else "NotReady",
                truth="",
                since_ns=now_ns,
                reason="readiness probe",
            )
            return
        for row in rows.tolist():
            self._unhealthy.pop(row, None)
        self._restarts.exited(rows, f"{action} probe failed", now_ns, KILLED)

    def _running(self, pod_rows: Ints, now_ns: int) -> list[int]:
        state = self._state
        rows = pod_rows[state.pod_alive[pod_rows] & (state.pod_node[pod_rows] >= 0)]
        return [int(row) for row in rows[state.pod_runs_ns[rows] <= now_ns]]

    def _plan_transitions(self, row: int, now_ns: int) -> None:
        """Schedule a pod's future probe transitions, replacing any earlier plan."""
        probes = self._probes_of(row)
        if probes is None:
            return
        state = self._state
        start_ns = int(state.pod_runs_ns[row])
        unhealthy_ns, healthy_ns = self._unhealthy[row]
        history = ContainerHistory(
            worker_ns=int(state.pod_started[row]),
            started_ns=start_ns,
            up_ns=start_ns + self._startup(row),
            unhealthy_ns=unhealthy_ns,
            recovered_ns=healthy_ns,
            hangs=self.pods_hang,
        )
        if self.was_running is not None and self.was_running(row):
            history = _started_earlier(history, probes)
        outcome = predict_probe_outcome(probes, history)
        self._sequence += 1
        self._plan[row] = self._sequence
        for at_ns, ready in outcome.ready:
            # Transitions before the pod became unhealthy have already been applied.
            if at_ns >= now_ns and at_ns >= unhealthy_ns:
                action = "ready" if ready else "unready"
                heapq.heappush(self._due, _Transition(at_ns, self._sequence, row, start_ns, action))
        if outcome.killed_by is not None and outcome.kills_ns >= now_ns:
            kill = _Transition(outcome.kills_ns, self._sequence, row, start_ns, outcome.killed_by.value)
            heapq.heappush(self._due, kill)
