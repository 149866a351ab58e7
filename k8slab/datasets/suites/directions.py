"""Whether higher or lower values of a built-in metric are better."""

from __future__ import annotations

from fnmatch import fnmatchcase
from typing import Final

HIGHER: Final = "higher"
LOWER: Final = "lower"

_STATISTICS: Final = ("mean", "p50", "p95", "max")
# By the function that reports the metric. "*" stands for a resource.
DIRECTIONS: Final = {
    "compare": {
        **dict.fromkeys(("placed", "placed_percent", "*_allocated_percent"), HIGHER),
        **dict.fromkeys(("nodes_used", "workload_nodes", "stranded_*_percent", "imbalance_percent"), LOWER),
    },
    "replay": {
        **{f"{name}_{statistic}": LOWER for name in ("wait", "jct", "bounded_slowdown") for statistic in _STATISTICS},
        **dict.fromkeys(("total_wait_mean", "finish_time_fairness_mean", "finish_time_fairness_max"), LOWER),
        **dict.fromkeys(("makespan", "jobs_unfinished", "deadline_misses", "job_requeues", "job_preemptions"), LOWER),
        **dict.fromkeys(("overhead_mean", "lost_*_hours"), LOWER),
        **dict.fromkeys(
            ("useful_work_percent", "jobs_completed", "*_utilization", "jain_slowdown", "jain_share"), HIGHER
        ),
    },
}


def direction_of(metric: str, command: str) -> str | None:
    """Return HIGHER or LOWER for a metric of `compare` or `replay`, or None if its direction is unknown.

    >>> direction_of("wait_p95", "replay"), direction_of("gpu_utilization", "replay"), direction_of("cost", "compare")
    ('lower', 'higher', None)
    """
    for pattern, direction in DIRECTIONS[command].items():
        if fnmatchcase(metric, pattern):
            return direction
    return None
