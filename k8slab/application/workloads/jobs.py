"""Reconcile Jobs: run pods until enough have succeeded, or until the Job fails.

An index is one of a Job's completions. With backoffLimitPerIndex, failures are counted for each index. Pods do not
carry their index here: a failed pod passes its failure count to the next pod that is created.
"""

import math
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

import numpy as np

from k8slab.application.workloads.pods import Reconciler, WorkloadPods
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.cluster.state_codes import SUCCEEDED
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.ports import Change
from k8slab.domain.ports.state import is_terminating
from k8slab.units import counted

# Initial and maximum delay before a failed Job pod is replaced. The delay doubles with each failure until a pod
# succeeds (DefaultJobPodFailureBackOff, MaxJobPodFailureBackOff).
JOB_BACKOFF_NS: Final = (10 * SECOND_NS, 600 * SECOND_NS)


@dataclass
class _Progress:
    """The ended pods of a Job.

    succeeded      : the number of succeeded pods
    failed         : the number of failures that count toward backoffLimit
    streak         : the number of failures since the last success
    failed_ns      : the time of the latest failure
    failed_indexes : the number of indexes that are not retried any more
    retries        : by pod row, the number of earlier failures of the pod's index
    waiting        : the number of failures of each index that waits for its next pod
    failure        : why the Job has failed, or ""
    lost           : the rows of the failed pods that have yet to be replaced, oldest first
    predecessors   : by pod row, the failed pod whose work it repeats
    """

    succeeded: int = 0
    failed: int = 0
    streak: int = 0
    failed_ns: int = 0
    failed_indexes: int = 0
    retries: dict[int, int] = field(default_factory=dict)
    waiting: list[int] = field(default_factory=list)
    failure: str = ""
    lost: list[int] = field(default_factory=list)
    predecessors: dict[int, int] = field(default_factory=dict)


class Jobs(Reconciler):
    """The reconciler of Jobs."""

    def __init__(self, workloads: WorkloadPods) -> None:
        super().__init__(workloads)
        self._progress: defaultdict[int, _Progress] = defaultdict(_Progress)

    def reset(self) -> None:
        """Forget the ended pods, before they are counted again from the journal."""
        self._progress.clear()

    def failure(self, owner: int) -> str:
        """Return why a Job has failed or is bound to fail, or ""."""
        progress = self._progress[owner]
        if progress.failure or not progress.failed_indexes:
            return progress.failure
        return f"the Job fails: it does not retry {counted(progress.failed_indexes, 'pod')} (backoffLimitPerIndex)"

    def failing(self) -> list[int]:
        """Return the Jobs that have a `failure`."""
        return [owner for owner in self._progress if self.failure(owner)]

    def unfinished(self, owner: int) -> int:
        """Return the number of a Job's completions that have not succeeded."""
        progress = self._progress.get(owner)
        return max(self._workloads.spec(owner).completions - (0 if progress is None else progress.succeeded), 0)

    def lost_pods(self, owner: int | None = None) -> list[int]:
        """Return the failed pods that the next pods of a Job, or of all Jobs, will replace."""
        jobs = self._progress.values() if owner is None else [self._progress[owner]]
        return [row for progress in jobs if not progress.failure for row in progress.lost]

    def predecessor(self, row: int) -> int:
        """Return the pod that a Job's pod replaces, or -1."""
        progress = self._progress.get(self._state.pod_owner.item(row))
        return -1 if progress is None else progress.predecessors.get(row, -1)

    def predecessors(self) -> dict[int, int]:
        """Return the `predecessor` of each pod that has one, in the order in which each Job created its pods."""
        return {new: old for progress in self._progress.values() for new, old in progress.predecessors.items()}

    def tolerated_evictions(self, owner: int) -> float:
        """Return how many of its running pods can be evicted once each before a Job is bound to fail."""
        spec = self._workloads.spec(owner)
        rules = spec.job_rules
        if rules.on_disruption == "Ignore":
            return math.inf
        if rules.on_disruption != "Count" or rules.limit_per_index == 0:
            return 0
        return max(spec.backoff_limit - self._progress[owner].failed, 0)

    def reconcile(self, owner: int, now_ns: int) -> int:
        workloads = self._workloads
        progress = self._progress[owner]
        active = workloads.active(owner)
        rules = workloads.spec(owner).job_rules
        if now_ns >= rules.deadline_ns and self.desired(owner) > 0:
            progress.failure = "the Job has reached its activeDeadlineSeconds"
        desired = self.desired(owner)
        deadline_ns = rules.deadline_ns if desired > 0 else NEVER
        # With `waits_for_failure`, a terminating pod is replaced only after it has ended.
        missing = desired - len(workloads.pods(owner) if rules.waits_for_failure else active)

        # After a failure, no pod is created before the backoff has ended.
        resumes_ns = 0
        if progress.streak:
            first_ns, max_ns = JOB_BACKOFF_NS
            resumes_ns = progress.failed_ns + min(first_ns * 2 ** (progress.streak - 1), max_ns)
        if missing > 0 and resumes_ns > now_ns:
            return int(min(resumes_ns, deadline_ns))
        if missing > 0:
            rows = workloads.create(owner, workloads.admit(owner, missing, now_ns)).tolist()
            # The new pods take over the failure counts of the indexes that wait for a retry, in order.
            progress.retries.update(zip(rows, progress.waiting, strict=False))
            del progress.waiting[: len(rows)]
            progress.predecessors.update(zip(rows, progress.lost, strict=False))
            del progress.lost[: len(rows)]
        elif len(active) > desired:
            workloads.remove(owner, workloads.deletion_order(owner, active, now_ns)[: len(active) - desired])
        return deadline_ns

    def desired(self, owner: int) -> int:
        progress = self._progress[owner]
        remaining = self._workloads.spec(owner).completions - progress.succeeded - progress.failed_indexes
        return 0 if progress.failure else min(self._workloads.replicas(owner), remaining)

    def steady_uncreated(self, owner: int) -> int | None:
        """Return how many more pods a Job will create, if it replaces each succeeded pod at once. Otherwise None."""
        workloads = self._workloads
        progress = self._progress[owner]
        rows = workloads.pods(owner)
        if progress.streak or progress.waiting or progress.lost or workloads.gate is not None:
            return None
        has_desired_pods = len(rows) > 0 and len(rows) == self.desired(owner)
        if not has_desired_pods or np.count_nonzero(is_terminating(self._state, rows)):
            return None
        return workloads.spec(owner).completions - progress.succeeded - progress.failed_indexes - len(rows)

    def count_successes(self, owner: int, count: int) -> None:
        """Count succeeded pods that `count_ends` will not see."""
        self._progress[owner].succeeded += count

    def count_ends(self, change: Change, owners: Sequence[int]) -> None:
        """Count succeeded and failed pods. A terminating pod counts as failed, however it ends."""
        if change.event_type not in ("FINISHED", "LEAVING", "POD_REMOVED"):
            return
        for owner, row in zip(owners, change.pod_rows.tolist(), strict=True):
            if owner < 0 or self._workloads.spec(owner).kind != "Job":
                continue
            if change.event_type != "LEAVING" and is_terminating(self._state, row):
                continue  # The pod was counted when it began to terminate.
            progress = self._progress[owner]
            if change.event_type == "POD_REMOVED":
                if self._state.pod_phase[row] < SUCCEEDED:
                    progress.lost.append(row)
            elif change.event_type == "FINISHED" and change.value == SUCCEEDED:
                progress.succeeded = progress.succeeded + 1
                progress.streak = 0
            else:
                progress.streak = progress.streak + 1
                progress.failed_ns = self._failed_at_ns(row, change)
                self._count_failure(owner, row, is_disruption=change.event_type == "LEAVING")

    def _count_failure(self, owner: int, row: int, *, is_disruption: bool) -> None:
        """Count a failed pod by the Job's podFailurePolicy, and fail the Job if it has reached a limit."""
        spec = self._workloads.spec(owner)
        progress = self._progress[owner]
        rules = spec.job_rules
        action = rules.on_disruption if is_disruption else "Count"
        counted_failures = 0 if action == "Ignore" else 1
        progress.failed += counted_failures
        progress.lost.append(row)
        if rules.limit_per_index is not None:
            failures = progress.retries.pop(row, 0) + counted_failures
            if action == "FailIndex" or failures > rules.limit_per_index:
                progress.failed_indexes += 1
                progress.lost.pop()
            else:
                progress.waiting.append(failures)
        if progress.failure:
            return
        if action == "FailJob":
            progress.failure = "the podFailurePolicy of the Job fails it when a pod is disrupted"
        elif progress.failed > spec.backoff_limit:
            progress.failure = "the Job has reached its backoffLimit"
        elif rules.max_failed_indexes is not None and progress.failed_indexes > rules.max_failed_indexes:
            progress.failure = "the Job has reached its maxFailedIndexes"

    def _failed_at_ns(self, row: int, change: Change) -> int:
        """Return the time at which a pod failed. An unready terminating pod failed when it became unready."""
        if change.event_type == "FINISHED" or self._state.pod_ready_ns[row] <= change.time_ns:
            return change.time_ns
        return min(int(self._state.pod_unready_ns[row]), change.time_ns)
