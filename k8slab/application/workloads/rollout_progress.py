"""Measures how far a rollout has come, and reports when it is complete or has exceeded its progress deadline.

A workload is known by its index in `WorkloadPods`, `owner`, and a pod by its row in the state's arrays. A pod is
updated if it has the workload's current template, and active unless it has ended or is terminating.
"""

import numpy as np

from k8slab.application.workloads import rollouts
from k8slab.application.workloads.conditions import Condition
from k8slab.application.workloads.pods import Reconciler, WorkloadPods
from k8slab.application.workloads.rollouts import Rollout, RolloutStatus
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.ports.state import is_terminating


def rollout_status(
    workloads: WorkloadPods, reconciler: Reconciler, owner: int, rows: Ints, now_ns: int
) -> RolloutStatus:
    """Count a workload's pods, `rows`, by template and readiness, as kubectl rollout status does."""
    state = workloads.state
    rollout = workloads.rollout(owner)
    is_updated = workloads.is_updated(owner, rows)
    is_active = ~is_terminating(state, rows)
    if rollout is None or rollout.finished_ns != NEVER:
        phase = rollouts.COMPLETE
    elif not is_updated.all() and reconciler.holds(owner, rows[~is_updated]):
        phase = rollouts.HELD  # The old pods stay on purpose, for example because the workload is paused.
    elif rollout.deadline_exceeded:
        phase = rollouts.STUCK
    else:
        phase = rollouts.PROGRESSING
    ready_count = _count(is_active & (state.pod_ready_ns[rows] <= now_ns))
    return RolloutStatus(
        state=phase,
        revision=workloads.spec(owner).revision,
        updated=_count(is_updated & is_active),
        old=_count(~is_updated),
        running_old=_count(~is_updated & is_active & (state.pod_node[rows] >= 0)),
        ready=ready_count,
        available=_count(is_active & (workloads.available_ns(owner, rows) <= now_ns)),
        min_ready=ready_count if rollout is None or rollout.min_ready is None else rollout.min_ready,
    )


def record_progress(workloads: WorkloadPods, reconciler: Reconciler, owner: int, before: Rollout, now_ns: int) -> int:
    """Update the unfinished rollout `before` after a reconciliation, and report any change of its condition.

    Return the next time at which its progress can change without an event in the cluster, or NEVER.
    """
    spec = workloads.spec(owner)
    active_rows = workloads.active(owner)
    rows = workloads.pods(owner)
    status = rollout_status(workloads, reconciler, owner, rows, now_ns)
    # As in Kubernetes, only a StatefulSet's rollout waits for terminating pods. On a dead node, they may never go.
    if spec.kind != "StatefulSet" and len(active_rows) < len(rows):
        status = status._replace(old=_count(~workloads.is_updated(owner, active_rows)))
    after = rollouts.with_progress(before, status, reconciler.desired(owner), spec.strategy, now_ns)
    if after is not before:
        workloads.set_rollout(owner, after)

    revision = spec.revision or "1"  # The first template has no name.
    if after.finished_ns != NEVER:
        workloads.emit(owner, Condition.ROLLOUT_COMPLETE, f"revision {revision} is available", now_ns)
        return NEVER
    if after.deadline_exceeded and not before.deadline_exceeded:
        workloads.emit(owner, Condition.DEADLINE_EXCEEDED, f"revision {revision} makes no progress", now_ns)
    if before.deadline_exceeded and not after.deadline_exceeded:
        # This is no event of the run. Only the explanations of waits read it.
        workloads.log_condition(owner, Condition.PROGRESS_RESUMED, f"revision {revision} goes on", now_ns)

    # The progress can change when a pod becomes ready or available, and at the progress deadline.
    ready_ns = workloads.state.pod_ready_ns[active_rows]
    times_ns = np.concatenate([ready_ns, workloads.available_ns(owner, active_rows)]).tolist()
    if status.state == rollouts.PROGRESSING and not after.deadline_exceeded:
        times_ns.append(min(after.progress_ns + spec.strategy.deadline_ns, NEVER))
    return min((at_ns for at_ns in times_ns if at_ns > now_ns), default=NEVER)


def _count(mask: Mask) -> int:
    return int(np.count_nonzero(mask))
