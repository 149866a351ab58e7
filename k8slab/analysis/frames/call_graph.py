"""Columns of the frames of a run with a call graph."""

from typing import Final

from k8slab.analysis.frames.column import Column

_STEP: Final = (
    Column("start_s", "float64", "s", "start of the step"),
    Column("end_s", "float64", "s", "end of the step"),
)
_OF_FINISHED: Final = (
    Column("mean_ms", "float64", "ms", "mean response time of the finished ones; a failure counts as the timeout"),
    Column("p95_ms", "float64", "ms", "95th percentile of that time"),
    Column("p99_ms", "float64", "ms", "99th percentile of that time"),
    Column("missed_percent", "float64", "percent", "share of the finished ones that failed or exceeded the goal"),
    Column("failed_percent", "float64", "percent", "share of the finished ones that failed"),
)

REQUESTS: Final[dict[str, tuple[Column, ...]]] = {
    # Run.frames.end_to_end: one row per step of 15 s and kind of request.
    "run_end_to_end": (
        Column("kind", "string", "", "kind of request; only if the table of calls has kinds", optional=True),
        *_STEP,
        Column("requests", "int64", "count", "users' requests that arrived in the step"),
        Column("finished", "int64", "count", "requests that got their answer or failed in the step"),
        Column("in_flight", "int64", "count", "unfinished requests at the end of the step"),
        *_OF_FINISHED,
    ),
    # Run.frames.service_calls: one row per step of 15 s and service.
    "run_service_calls": (
        Column("workload", "string", "", "the called service"),
        *_STEP,
        Column("requests", "int64", "count", "calls that were sent in the step; each retry counts"),
        Column("finished", "int64", "count", "calls that got their reply or failed in the step"),
        Column("in_flight", "int64", "count", "calls that the replicas held at the end of the step"),
        *_OF_FINISHED,
    ),
}
