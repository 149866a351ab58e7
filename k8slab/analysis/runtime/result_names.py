"""Which names of frames and metrics belong to k8slab, and which a custom reporter may use.

A built-in result with any other name gives way to a custom one of that name, and remains available as "k8slab.NAME".
The reference promises this, so a name that is added to these lists would break users' reporters.
"""

from typing import Final

# A custom name cannot contain a dot, so a name with this prefix is always free.
DISPLACED: Final = "k8slab."

# The other files of a saved run, the frames that only some runs have, and the members of `RunFrames`.
RESERVED_FRAMES: Final = frozenset({
    "summary", "differences", "manifest", "result", "report", "commits", "leaderless",
    "get", "items", "keys", "values", "job_outcomes", "share_curves", "jobs", "job_segments",
})  # fmt: skip
# These are taken only in the runs that have them.
CORE_FRAMES: Final = frozenset({
    "autoscaling", "availability", "descheduled", "descheduling", "detections", "detectors", "disruptions", "events",
    "faults", "healing", "health", "node_groups", "node_intervals", "node_scaling", "nodes", "pods", "right_sizing",
    "rollouts", "scaling", "utilization", "kueue_queues", "kueue_jobs", "kueue_events", "kueue_usage",
})  # fmt: skip

RESERVED_METRICS: Final = frozenset({
    "pods_placed", "pods_ended", "pods_never_placed", "pods_refused", "pods_moved_back", "restarts", "attempts",
    "pending_mean", "pending_p50", "pending_p95", "pending_p99", "pending_max", "running_mean", "waiting_mean",
    "nodes_ready_mean", "unavailable_mean", "node_hours", "cost", "launches_failed", "commits", "commit_latency_p50",
    "commit_latency_p99", "leader_losses", "leaderless", "jobs_too_large", "wait_mean", "wait_p50", "wait_p95",
    "wait_max", "jct_mean", "jct_p50", "jct_p95", "jct_max", "bounded_slowdown_mean", "bounded_slowdown_p50",
    "bounded_slowdown_p95", "bounded_slowdown_max", "cpu_utilization", "gpu_utilization", "jain_slowdown", "jain_share",
    "lost_cpu_hours", "finish_time_fairness_mean", "finish_time_fairness_max", "deadline_misses", "job_preemptions",
    "total_wait_mean", "overhead_mean", "quota_wait_mean", "node_wait_mean", "kueue_preemptions", "lost_gpu_hours",
    "events_told", "scaling_told", "node_scaling_told", "disruptions_told", "right_sizing_told", "descheduling_told",
    "healing_told", "health_told", "faults_told",
})  # fmt: skip
# These are taken only in the runs that have them.
CORE_METRICS: Final = frozenset({
    "pods_arrived", "pods_evicted", "pods_requeued", "pods_descheduled", "cpu_requested_mean", "cpu_used_mean",
    "memory_requested_mean", "memory_used_mean", "gpu_requested_mean", "gpu_used_mean", "nodes_launched",
    "nodes_removed", "jobs_submitted", "jobs_completed", "jobs_unfinished", "jobs_without_quota", "makespan",
    "job_requeues",
})  # fmt: skip
