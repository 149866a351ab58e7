"""What Kueue did with each job of a run, as frames, notices and explanations."""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter, defaultdict
from functools import cached_property
from itertools import accumulate
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import numpy as np
import pandas as pd

from k8slab.analysis.frames.column import Column
from k8slab.analysis.frames.kueue import KUEUE
from k8slab.domain.columns import NEVER
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.kueue.explanation import flavor_text, state_at, why_pending
from k8slab.domain.kueue.preemption import REASONS
from k8slab.domain.kueue.scheduler import CYCLE_REPEATS, Event
from k8slab.domain.notices import Notice
from k8slab.errors import InputError, UnknownName
from k8slab.units import counted, format_duration, joined

if TYPE_CHECKING:
    from k8slab.analysis.runtime.record import RunRecord

_STATES: Final = {"submit": "pending", "evict": "pending", "admit": "admitted", "finish": "finished"}


class _Interval(NamedTuple):
    """A time in which a job is "pending", has quota but "no room" on the nodes, is "running", or has "finished"."""

    start_ns: int
    end_ns: int
    state: str
    cause: Event | None


class KueueOutcomes:
    """Reads the log of a run's Kueue controller. Raises InputError if the run has none."""

    def __init__(self, run: RunRecord) -> None:
        if (controller := run.world.parts.kueue) is None:
            raise InputError("the run has no Kueue configuration. Pass one with kueue= or --kueue")
        self._run, self._kueue, self._queues = run, controller.kueue, controller.jobs.queues
        # In an interrupted run, Kueue can be one time step ahead of the pods.
        self._log, self._input_notices = controller.kueue.log[: controller.applied], controller.notices
        self._arrivals = {job: at_ns for job, at_ns in controller.arrival_ns.items() if at_ns <= run.until_ns}
        self._jobs = run.frames.job_outcomes

    @cached_property
    def names(self) -> list[str]:
        """The name of each job of the job table."""
        return list(self._jobs.names(np.arange(self._jobs.table.count)))

    @cached_property
    def _intervals(self) -> dict[int, list[_Interval]]:
        """The consecutive states of each job that has arrived."""
        # For each job: the times at which a pod was bound, and the change in its bound pods at each time.
        bindings: dict[int, list[int]] = defaultdict(list)
        steps: dict[int, Counter[int]] = defaultdict(Counter)
        times, _, pods, signs = self._run.history.bindings()
        rows = np.column_stack([self._jobs.table.jobs_of(pods), times, signs])
        for job, at_ns, sign in rows[np.argsort(times)].tolist():
            bindings[job] += [at_ns] * (sign > 0)
            steps[job][at_ns] += sign
        events: dict[int, list[Event]] = {job: [] for job in self._arrivals}
        for event in self._log:
            if event.kind in _STATES:
                events[event.workload.number].append(event)
        intervals, until_ns = {}, self._run.until_ns
        for job, changes in events.items():
            found = intervals[job] = [] if changes else [_Interval(self._arrivals[job], until_ns, "pending", None)]
            for event, end_ns in zip(changes, [*(later.time_ns for later in changes[1:]), until_ns], strict=False):
                if event.kind != "admit":
                    found.append(_Interval(event.time_ns, end_ns, _STATES[event.kind], event))
                    continue
                bound_ns = (bindings[job][bisect_left(bindings[job], event.time_ns) :] or [NEVER])[0]
                found.append(_Interval(event.time_ns, min(bound_ns, end_ns), "no room", event))
                found += [_Interval(bound_ns, end_ns, "running", event)] * (bound_ns <= end_ns)
                # A job keeps its quota when a fault or the scheduler takes its nodes.
                for at_ns, bound in zip(steps[job], accumulate(steps[job].values()), strict=True):
                    if bound_ns <= at_ns < end_ns and (state := "running" if bound else "no room") != found[-1].state:
                        found[-1:] = found[-1]._replace(end_ns=at_ns), _Interval(at_ns, end_ns, state, event)
        return intervals

    @cached_property
    def jobs(self) -> pd.DataFrame:
        """One row per job that arrived in a LocalQueue."""
        preempted = Counter((event.workload.number, event.reason) for event in self._log if event.reason)
        rows = []
        for job, intervals in self._intervals.items():
            local_queue, priority = self._queues[job]
            admissions = [item.cause for item in intervals if item.cause and item.state == "no room"]
            waits_s = [
                sum(item.end_ns - item.start_ns for item in intervals if item.state == state) / SECOND_NS
                for state in ("pending", "no room")
            ]
            rows.append(
                (
                    self.names[job],
                    local_queue,
                    self._kueue.config.local_queues[local_queue].cluster_queue,
                    priority,
                    intervals[-1].state,
                    intervals[0].start_ns / SECOND_NS,
                    admissions[0].time_ns / SECOND_NS if admissions else np.nan,
                    *waits_s,
                    flavor_text(admissions[-1].flavors) if admissions else "",
                    *(preempted[job, key] for key in REASONS),
                )
            )
        return _frame(rows, KUEUE["run_kueue_jobs"])

    def events(self) -> pd.DataFrame:
        """Return one row per entry of the log."""
        rows = [
            (
                event.time_ns / SECOND_NS,
                event.kind,
                self.names[event.workload.number],
                event.workload.queue.name,
                flavor_text(event.flavors),
                self.names[event.preemptor.number] if event.preemptor else "",
                event.preemptor.queue.name if event.preemptor else "",
                event.reason,
            )
            for event in self._log
        ]
        return _frame(rows, KUEUE["run_kueue_events"])

    def usage(self) -> pd.DataFrame:
        """Return the usage of each quota at the start, after each change, and at the end."""
        steps = {
            (queue, queue.slots[quota.flavor, quota.resource]): (quota, [(0, 0)])
            for queue in self._kueue.queues.values()
            for quota in queue.config.quotas
        }
        for event in self._log:
            for slot, amount in (event.usage or {}).items():
                levels = steps[event.workload.queue, slot][1]
                levels.append((event.time_ns, levels[-1][1] + (amount if event.kind == "admit" else -amount)))
        rows = [
            (queue.name, *quota[:3], time_ns / SECOND_NS, level)
            for (queue, _), (quota, levels) in steps.items()
            for time_ns, level in dict([*levels, (self._run.until_ns, levels[-1][1])]).items()
        ]
        frame = _frame(rows, KUEUE["run_kueue_usage"][:-1])
        return frame.assign(borrowed=(frame["usage"] - frame["nominal"]).clip(lower=0))

    def explain(self, name: str, at_ns: int | None) -> str:
        """Describe the state of a job at a time; by default at the end if it still waits, else in its longest wait."""
        found = [job for job in self._arrivals if self.names[job] == name]
        if not found:
            hint = "Only the jobs that arrived in a LocalQueue can be explained."
            raise UnknownName("job", name, {self.names[job] for job in self._arrivals}, hint)
        return " ".join(self._explain(job, at_ns) for job in found)

    def _explain(self, job: int, at_ns: int | None) -> str:
        intervals = self._intervals[job]
        waits = [item for item in intervals if item.state in ("pending", "no room")]
        if at_ns is None:
            longest = max(waits, key=lambda item: item.end_ns - item.start_ns)
            at_ns = self._run.until_ns if intervals[-1] is waits[-1] else longest.start_ns
        if not intervals[0].start_ns <= at_ns <= self._run.until_ns:
            span = f"{format_duration(intervals[0].start_ns)} to {format_duration(self._run.until_ns)}"
            hint = ". A job enters Kueue when its parents have completed" * bool(self._run.world.parts.dependencies)
            raise InputError(f"job {self.names[job]} exists only from {span}, not at {format_duration(at_ns)}{hint}")
        current = [item for item in intervals if item.start_ns <= at_ns][-1]
        start, end, cause = format_duration(current.start_ns), format_duration(current.end_ns), current.cause
        subject = f"Job {self.names[job]} in LocalQueue {self._queues[job][0]}"
        span = f"from {start} to {'the end of the run' if current is intervals[-1] else end}"
        if cause is None:
            return f"{subject} is never admitted: {self._kueue.config.local_queues[self._queues[job][0]].blocked}."
        if current.state == "pending":
            past, workloads = state_at(self._kueue, at_ns)
            reason = why_pending(past, workloads[job], self.names)
            after = " after a preemption" * (cause.kind == "evict")
            return f"{subject} waits for quota {span}{after}. At {format_duration(at_ns)}: {reason}"
        if current.state == "finished":
            return f"{subject} ended at {start}."
        flavors = flavor_text(cause.flavors) or "none"
        if current.state == "running":
            never = " It never waited." * all(item.end_ns == item.start_ns for item in waits)
            return f"{subject} runs {span}, in flavor {flavors}.{never}"
        return f"{subject} has quota in flavor {flavors} {span}, but the nodes of the flavor have no room for its pods."

    def notices(self) -> list[Notice]:
        """Describe unused inputs, preemption cycles, and the jobs that are left without quota or without room."""
        notices = [*self._input_notices, *self._cycle_notices()]
        for state, code, text in (
            ("pending", "no-quota", "Kueue had not admitted {} when the run ended."),
            ("no room", "no-room", "When the run ended, {} had quota but no room on the nodes."),
        ):
            if self._run.world.state.pending_rows().size and (
                jobs := [job for job, intervals in self._intervals.items() if intervals[-1].state == state]
            ):
                message = f"{text.format(counted(len(jobs), 'job'))} {self._explain(jobs[0], None)}"
                notices.append(Notice(code, message, len(jobs)))
        return notices

    def _cycle_notices(self) -> list[Notice]:
        preemptions = [(event.preemptor, event) for event in self._log if event.preemptor]
        counts = Counter((preemptor, event.workload) for preemptor, event in preemptions)
        repeated = [pair for pair in preemptions if counts[pair[0], pair[1].workload] >= CYCLE_REPEATS]
        if not repeated:
            return []
        queues = sorted({one.queue.name for preemptor, event in repeated for one in (preemptor, event.workload)})
        preemptor, first = repeated[0]
        message = (
            f"Preemption cycle in the ClusterQueues {joined(queues)}: from {format_duration(first.time_ns)} on, job "
            f"{self.names[preemptor.number]} preempted job {self.names[first.workload.number]} "
            f"{counts[preemptor, first.workload]:,} times, because that job was admitted again each time."
        )
        if stops := sum(event.kind == "cycle" for event in self._log):
            message += (
                f" In {counted(stops, 'case')}, k8slab stopped a preemptor after {CYCLE_REPEATS} rounds until another "
                "job finished. Kueue would go on, so the later results are approximate."
            )
        return [Notice("preemption-cycle", message, len(repeated))]


def _frame(rows: list[Any], columns: tuple[Column, ...]) -> pd.DataFrame:
    frame = pd.DataFrame(rows, columns=[column.name for column in columns])
    return frame.astype({column.name: column.dtype for column in columns if column.dtype != "string"})
