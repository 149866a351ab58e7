"""Columns of the frames of a run with Kueue. In a replay, they follow the column `queue`."""

from typing import Final

from k8slab.analysis.frames.column import Column
from k8slab.domain.kueue.preemption import REASONS

_JOB: Final = Column("job", "string", "", "job name")
_QUEUE: Final = Column("cluster_queue", "string", "", "name of the ClusterQueue")
_TIME: Final = Column("time_s", "float64", "s", "simulated time")
_PREEMPTIONS: Final = [Column(reason, "int64", "count", "preemptions suffered for this reason") for reason in REASONS]
_TIMEOUTS: Final = Column("pods_ready_timeouts", "int64", "count", "evictions by waitForPodsReady")
_AMOUNT: Final = "milli-CPU, bytes or count"

KUEUE: Final[dict[str, tuple[Column, ...]]] = {
    # Run.frames.kueue_queues: one row per ClusterQueue that had jobs.
    "run_kueue_queues": (
        _QUEUE,
        Column("jobs", "int64", "count", "jobs that arrived"),
        Column("pending", "int64", "count", "jobs without quota at the end"),
        Column("quota_wait_mean_s", "float64", "s", "mean of the jobs' total waits for quota"),
        Column("quota_wait_p95_s", "float64", "s", "their 95th percentile"),
        Column("no_room", "int64", "count", "jobs that had quota but no room on the nodes for some time"),
        Column("node_wait_mean_s", "float64", "s", "mean of the jobs' total waits for room"),
        *_PREEMPTIONS,
        _TIMEOUTS,
    ),
    # Run.frames.kueue_jobs: one row per job that arrived in a LocalQueue.
    "run_kueue_jobs": (
        _JOB,
        Column("local_queue", "string", "", "NAMESPACE/NAME of the LocalQueue"),
        _QUEUE,
        Column("priority", "int64", "", "priority in Kueue"),
        Column("state", "string", "", "pending, no room, running or finished, at the end"),
        Column("submit_s", "float64", "s", "time at which the job entered Kueue"),
        Column("admit_s", "float64", "s", "time of the first admission; missing if there was none"),
        Column("quota_wait_s", "float64", "s", "total time without quota, until the end of the run at most"),
        Column("node_wait_s", "float64", "s", "total time with quota but without room on the nodes"),
        Column("flavors", "string", "", "flavors of the last admission"),
        *_PREEMPTIONS,
        _TIMEOUTS,
    ),
    # Run.frames.kueue_events: one row per change to a job, in order.
    "run_kueue_events": (
        _TIME,
        Column(
            "event", "string", "", "submit, admit, preempt, evict (it releases its quota), requeue, finish or cycle"
        ),
        _JOB,
        _QUEUE,
        Column("flavors", "string", "", "flavors of an admission; otherwise empty"),
        Column("preemptor", "string", "", "job that preempts this one; otherwise empty"),
        Column("preemptor_queue", "string", "", "its ClusterQueue"),
        Column("reason", "string", "", "reason of a preemption or of a timeout; otherwise empty"),
    ),
    # Run.frames.kueue_usage: one row per quota at the start, after each change, and at the end.
    "run_kueue_usage": (
        _QUEUE,
        Column("flavor", "string", "", "name of the ResourceFlavor"),
        Column("resource", "string", "", "resource name"),
        Column("nominal", "int64", _AMOUNT, "nominal quota"),
        _TIME,
        Column("usage", "int64", _AMOUNT, "quota held from this time on"),
        Column("borrowed", "int64", _AMOUNT, "usage above the nominal quota"),
    ),
}
