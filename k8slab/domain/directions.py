"""Whether higher or lower values of a built-in metric are better, for all texts, verdicts, plots and Pareto fronts."""

from __future__ import annotations

from fnmatch import fnmatchcase
from typing import Final

from k8slab.domain.arrays import Floats

HIGHER: Final = "higher"
LOWER: Final = "lower"
# The closer to 0 the better, from either side.
ZERO: Final = "zero"

_STATISTICS: Final = ("mean", "p50", "p95", "max")
# By the function that reports the metric. "*" stands for any text, such as a resource.
DIRECTIONS: Final = {
    "compare": {
        **dict.fromkeys(("placed", "placed_percent", "*_allocated_percent", "idle_node_capacity_percent"), HIGHER),
        **dict.fromkeys(("nodes_used", "workload_nodes", "stranded_*_percent", "imbalance_percent"), LOWER),
        **dict.fromkeys(("occupied_capacity_percent", "running_pods_evicted", "nodes_overfilled_by_policy"), LOWER),
    },
    "replay": {
        **{f"{name}_{statistic}": LOWER for name in ("wait", "jct", "bounded_slowdown") for statistic in _STATISTICS},
        **dict.fromkeys(("total_wait_mean", "finish_time_fairness_mean", "finish_time_fairness_max"), LOWER),
        **dict.fromkeys(("makespan", "jobs_unfinished", "deadline_misses", "job_requeues", "job_preemptions"), LOWER),
        **dict.fromkeys(("overhead_mean", "lost_*_hours", "unstarted_wait_max"), LOWER),
        **dict.fromkeys(
            ("useful_work_percent", "jobs_completed", "*_utilization", "jain_slowdown", "jain_share"), HIGHER
        ),
    },
    "backtest": dict.fromkeys(("score", "replica_hours", "replica_hours_ratio", "unserved_percent"), LOWER),
    "run": {
        **dict.fromkeys((
            "pods_placed", "rollouts_complete", "traffic_within_nodes", "availability_percent",
            "availability_after_start_percent",
        ), HIGHER),
        **{f"{name}_{statistic}": LOWER for name in ("pending", "*response_time") for statistic in _STATISTICS},
        **dict.fromkeys((
            "pods_never_placed", "pods_refused", "pods_requeued", "pods_descheduled", "pods_moved_back", "evictions",
            "restarts", "waiting_mean", "pending_p99", "slo_missed", "slo_missed_percent", "failed_jobs",
            "blocked_drains", "rollouts_stuck", "false_alarms", "detection_delay_mean", "undetected_outages",
            "unavailable_*mean", "overload_*percent", "unrequested_load_percent", "recovery_mean*", "recovery_max*",
            "recoveries_unfinished", "lost_replica_seconds", "*elasticity_*_accuracy", "*elasticity_*_timeshare",
            "*response_time_p99*", "*response_time_*_percent", "cost", "cost_spot", "cost_on_demand", "node_hours",
            "nodes_ready_mean", "nodes_occupied_mean", "nodes_launched", "nodes_removed", "launches_failed",
            "*_requested_mean", "cpu_requested_percent", "spot_interruptions", "spot_pods_lost", "spot_pods_killed",
            "spot_work_lost", "oom_kills", "memory_evictions", "cpu_throttled_percent", "jobs_too_large",
            "quota_wait_mean", "node_wait_mean", "jobs_without_quota", "kueue_preemptions", "energy", "carbon",
            "traffic_between_*", "traffic_cost", "commit_latency_*", "leader_losses", "leaderless", "violations",
            "without_leader_max_ms", "write_latency_median_ms", "leaders_elected", "messages", "pods_evicted",
            "misrouted_traffic_percent",
        ), LOWER),
        "*elasticity_jitter": ZERO,
    },
}  # fmt: skip


def direction_of(metric: str, command: str | None = None) -> str | None:
    """Return HIGHER, LOWER or ZERO, or None if the direction is unknown. `command` admits only its own metrics.

    >>> direction_of("cost"), direction_of("gpu_utilization", "replay"), direction_of("cost", "compare")
    ('lower', 'higher', None)
    """
    for directions in DIRECTIONS.values() if command is None else [DIRECTIONS[command]]:
        for pattern, direction in directions.items():
            if fnmatchcase(metric, pattern):
                return direction
    return None


def as_cost(values: Floats, direction: str | None) -> Floats:
    """Convert values so that lower is better. Without a direction, they stay as they are."""
    if direction == ZERO:
        return abs(values)
    return -values if direction == HIGHER else values
