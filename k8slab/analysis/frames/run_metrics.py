"""The label, unit and meaning of each built-in metric of a run. `docs/metrics.py` writes the reference page from them.

`<resource>` in a name or a label stands for a resource, such as cpu, memory or gpu. `<name>` stands for the name of a
reporter. Some metrics are also outcomes, with which a result can lead; `analysis/outcomes.py` chooses among them.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple


class Outcome(NamedTuple):
    """What makes a metric an outcome.

    topic            : a result leads with at most one outcome of each topic
    least            : the smallest amount that matters, in the unit of the metric
    is_harm          : whether that amount is bad in a single run. A cost is not; only its change matters
    rank             : the position in `OUTCOMES`
    is_tail          : whether it is a high percentile or a maximum, which can move against the mean of its topic
    is_minor         : whether it often only restates a setting, so that no size of a change moves it forward
    """

    topic: str
    least: float
    is_harm: bool = True
    rank: int = 0
    is_tail: bool = False
    is_minor: bool = False


class MetricDefinition(NamedTuple):
    """One metric, or a family of metrics if the name has a placeholder."""

    name: str
    label: str
    unit: str
    meaning: str


class MetricGroup(NamedTuple):
    """The metrics of one topic, and the runs that have them."""

    title: str
    runs: str
    metrics: tuple[MetricDefinition, ...]


_STATISTICS: Final = {"mean": "mean", "p50": "median", "p95": "p95", "p99": "p99", "max": "maximum"}
_JOB_STATISTICS: Final = ("mean", "p50", "p95", "max")


def _count(name: str, label: str, meaning: str) -> MetricDefinition:
    return MetricDefinition(name, label, "count", meaning)


def _statistics(metric: MetricDefinition, suffixes: tuple[str, ...]) -> list[MetricDefinition]:
    """Return a metric for each statistic of a quantity. The first states the meaning, and the others refer to it."""
    definitions = []
    for suffix in suffixes:
        word = _STATISTICS[suffix]
        meaning = metric.meaning if suffix == suffixes[0] else f"The {word} of the same quantity"
        definitions.append(MetricDefinition(f"{metric.name}_{suffix}", f"{word} {metric.label}", metric.unit, meaning))
    return definitions


def _rows_of(frame: str, label: str) -> MetricDefinition:
    return _count(f"{frame}_told", label, f"The number of rows in `frames.{frame}`")


_PODS: Final = (
    _count("pods_arrived", "pods arrived", "Pods that existed at the start or were created during the run"),
    _count("pods_placed", "pods scheduled", "Pods that were bound to a node at least once"),
    _count("pods_ended", "pods terminated", "Pods that finished, failed or were deleted"),
    _count("pods_never_placed", "pods never scheduled", "Pods that arrived and were never bound"),
    _count("restarts", "container restarts", "Restarts on the same node"),
    _count("pods_evicted", "pods evicted", "Evictions and preemptions by any controller, apart from rollouts"),
    _count(
        "pods_requeued",
        "pods requeued",
        "Times that a pod lost its node and became pending again. The pods' column `evictions` counts these.",
    ),
    _count("pods_refused", "admission rejections", "Rejections by quotas or limit ranges. Only with namespaces."),
    _count("attempts", "scheduling attempts", "Times that the scheduler tried to place a pod"),
    *_statistics(
        MetricDefinition("pending", "wait time", "s", "The total time that a pod was pending, over all pods"),
        tuple(_STATISTICS),
    ),
    MetricDefinition("running_mean", "mean running pods", "pods", "The number of running pods, averaged over time"),
    MetricDefinition("waiting_mean", "mean pending pods", "pods", "The number of pending pods, averaged over time"),
)

_UTILIZATION: Final = (
    MetricDefinition("nodes_ready_mean", "mean ready nodes", "nodes", "The number of ready nodes, averaged over time"),
    MetricDefinition(
        "<resource>_requested_mean",
        "mean <resource> requested",
        "percent",
        "Requests over the allocatable amount of the nodes that are ready and not cordoned, averaged over time",
    ),
    MetricDefinition("<resource>_used_mean", "mean <resource> used", "percent", "The same for usage"),
    MetricDefinition(
        "nodes_occupied_mean",
        "mean nodes in use",
        "nodes",
        "The number of nodes that hold a pod, apart from those of DaemonSets, averaged over time",
    ),
    _count("nodes_overfilled_by_policy", "overfilled nodes", "Nodes with requests above capacity. Omitted if 0."),
)

_INCIDENTS: Final = (
    _count("failed_jobs", "failed jobs", "Jobs, and pods without a workload, that failed and are not retried"),
    _count("blocked_drains", "blocked drains", "Drains that did not finish because of a disruption budget"),
    _count("false_alarms", "false alarms", "Times that the failure detector suspected a node that was up"),
)
INCIDENTS: Final = tuple(metric.name for metric in _INCIDENTS)

_DETECTION: Final = (
    MetricDefinition(
        "detection_delay_mean",
        "mean detection delay",
        "s",
        "From a node's failure until the detector suspects it, over the detected outages. NaN without any.",
    ),
    _count("undetected_outages", "undetected outages", "Node outages that the detector never suspected"),
)
# A failure detector improves one of these at the expense of the other, so a result gives them together.
DETECTOR_TRADEOFF: Final = ("detection_delay_mean", "false_alarms")

_WORKLOADS: Final = (
    MetricDefinition(
        "unavailable_mean",
        "mean unavailable replicas",
        "percent",
        "The share of desired replicas that were not serving",
    ),
    MetricDefinition(
        "overload_percent",
        "CPU demand above requests",
        "percent",
        "The share of the loads' CPU demand that exceeded the requests of the serving pods. Only with a load.",
    ),
    MetricDefinition(
        "unavailable_after_start_mean",
        "mean unavailable replicas after the first start",
        "percent",
        "`unavailable_mean` if the initial replicas count as serving while they start",
    ),
    MetricDefinition(
        "overload_after_start_percent",
        "CPU demand above requests after the first start",
        "percent",
        "The same for `overload_percent`",
    ),
    MetricDefinition(
        "unrequested_load_percent",
        "load without CPU requests",
        "percent",
        "The demand that `overload_percent` leaves out. Omitted if 0.",
    ),
    MetricDefinition(
        "misrouted_traffic_percent",
        "misrouted traffic",
        "percent",
        "The share of traffic that went to ready pods that did not serve",
    ),
    _count("rollouts_complete", "rollouts complete", "Rollouts that finished. Only with updates."),
    _count("rollouts_stuck", "rollouts stuck", "Rollouts that stopped making progress. Only with updates."),
)

_RECOVERY: Final = (
    MetricDefinition(
        "recovery_mean",
        "mean time to recover",
        "s",
        "From a failure until the lost replicas serve again, over the completed recoveries. NaN without any.",
    ),
    MetricDefinition("recovery_max", "longest time to recover", "s", "The maximum of the same quantity"),
    _count("recoveries_completed", "completed recoveries", "The rows of `run.recoveries` that ended"),
    _count("recoveries_unfinished", "unfinished recoveries", "The rows that had not ended when the run did"),
    MetricDefinition(
        "lost_replica_seconds",
        "replica-seconds lost to failures",
        "replica-seconds",
        "The lost replicas, integrated over time, of all rows",
    ),
    MetricDefinition(
        "recovery_mean_low",
        "lower limit of the mean time to recover",
        "s",
        "The mean over all rows. An unfinished recovery counts with its elapsed time.",
    ),
    MetricDefinition(
        "recovery_max_low", "lower limit of the longest time to recover", "s", "The maximum of the same quantity"
    ),
)

_ELASTICITY: Final = (
    MetricDefinition(
        "<name>elasticity_under_accuracy",
        "<name>under-provisioning accuracy",
        "replicas",
        "The time average of max(demand - supply, 0)",
    ),
    MetricDefinition(
        "<name>elasticity_over_accuracy",
        "<name>over-provisioning accuracy",
        "replicas",
        "The time average of max(supply - demand, 0)",
    ),
    MetricDefinition(
        "<name>elasticity_under_timeshare",
        "<name>under-provisioning timeshare",
        "percent",
        "The share of the time with supply below demand",
    ),
    MetricDefinition(
        "<name>elasticity_over_timeshare",
        "<name>over-provisioning timeshare",
        "percent",
        "The share of the time with supply above demand",
    ),
    MetricDefinition(
        "<name>elasticity_jitter",
        "<name>jitter",
        "replicas/min",
        "The replicas that the supply adds or removes per minute, minus the same for the demand",
    ),
)

_NODE_AUTOSCALING: Final = (
    MetricDefinition("node_hours", "node-hours", "node h", "The time from launch to removal, summed over all nodes"),
    MetricDefinition("cost", "node cost (currency units)", "money", "Each node's hours times its price, summed"),
    _count("nodes_launched", "nodes launched", "Nodes that an autoscaler requested"),
    _count("nodes_removed", "nodes removed", "Nodes that were deleted"),
    _count("launches_failed", "failed node launches", "Requested nodes that the cloud did not deliver"),
)

_SPOT: Final = (
    MetricDefinition("cost_spot", "cost of spot nodes (currency units)", "money", "The spot nodes' part of `cost`"),
    MetricDefinition("cost_on_demand", "cost of on-demand nodes (currency units)", "money", "The rest of `cost`"),
    _count("spot_interruptions", "spot interruptions", "Nodes that received an interruption warning"),
    _count("spot_pods_lost", "pods lost to spot interruptions", "Pods that left an interrupted node or stopped on it"),
    _count("spot_pods_killed", "pods killed with a spot node", "Pods that were still on a node at its termination"),
    MetricDefinition("spot_work_lost", "work lost to spot interruptions", "s", "The run time that jobs had to repeat"),
)

_USAGE: Final = (
    _count("oom_kills", "OOM kills", "Containers that were killed above their memory limit"),
    _count("memory_evictions", "pods evicted for memory", "Pods that a node evicted because it was short of memory"),
    MetricDefinition(
        "cpu_throttled_percent", "CPU demand throttled", "percent", "The share of the CPU demand that pods did not get"
    ),
)

_DESCHEDULER: Final = (
    _count("pods_descheduled", "pods descheduled", "Pods that the descheduler evicted"),
    _count(
        "pods_moved_back",
        "descheduled pods back on the same node",
        "Descheduled pods whose replacement went to the same node",
    ),
)

_JOBS: Final = (
    _count("jobs_submitted", "jobs submitted", "Jobs that were submitted"),
    _count("jobs_completed", "jobs completed", "Jobs that ran to their end"),
    _count("jobs_unfinished", "jobs unfinished", "All other jobs, including the jobs that are too large"),
    _count("jobs_too_large", "jobs too large for the cluster", "Jobs that do not fit even if no other job runs"),
    *_statistics(
        MetricDefinition("wait", "first-start wait", "s", "First start minus submit time, of the jobs that started"),
        _JOB_STATISTICS,
    ),
    MetricDefinition("unstarted_wait_max", "longest wait of jobs never started", "s", "Only in replays with such jobs"),
    MetricDefinition(
        "total_wait_mean", "mean total wait", "s", "All the time without nodes, over the jobs that started"
    ),
    *_statistics(
        MetricDefinition("jct", "JCT", "s", "Job completion time: end minus submit time, over the completed jobs"),
        _JOB_STATISTICS,
    ),
    *_statistics(
        MetricDefinition("bounded_slowdown", "bounded slowdown", "ratio", "max(1, JCT / max(run time, 10 s))"),
        _JOB_STATISTICS,
    ),
    MetricDefinition("makespan", "makespan", "s", "Last completion minus first submission"),
    MetricDefinition(
        "<resource>_utilization",
        "<resource> utilization",
        "percent",
        "Requests over the capacity of ready, uncordoned nodes, from the first submission to the last end. If the time "
        "limit left jobs unfinished, to the end of the run.",
    ),
    MetricDefinition(
        "jain_slowdown",
        "Jain's index of tenant slowdowns",
        "index",
        "1 if all tenants have the same mean bounded slowdown. NaN if one completed no job.",
    ),
    MetricDefinition(
        "jain_share",
        "Jain's index of tenant shares",
        "index",
        "1 if all tenants have the same mean weighted dominant share. If all jobs complete, it reflects only demand.",
    ),
    MetricDefinition(
        "finish_time_fairness_mean",
        "mean finish-time fairness",
        "ratio",
        "JCT over the job's run time on an equal share of the cluster. Above 1 is worse than an equal share.",
    ),
    MetricDefinition(
        "finish_time_fairness_max", "worst finish-time fairness", "ratio", "The maximum of the same quantity"
    ),
    _count(
        "deadline_misses",
        "missed deadlines",
        "Jobs that did not complete by their `deadline`, unless the run ended before it. Only with deadlines.",
    ),
    _count("job_requeues", "job requeues", "Returns to the queue"),
    _count("job_preemptions", "job preemptions", "Returns that the queue or a pod of higher priority caused"),
    MetricDefinition("overhead_mean", "mean restart overhead", "s", "A job's start, restart and checkpoint costs"),
    MetricDefinition(
        "lost_cpu_hours",
        "lost work (core-hours)",
        "core-hours",
        "Lost work times CPU requests. The time on a machine that is down is not work.",
    ),
    MetricDefinition("lost_gpu_hours", "lost work (GPU-hours)", "GPU-hours", "The same for GPUs"),
    MetricDefinition(
        "useful_work_percent",
        "useful work",
        "percent",
        "The share of the jobs' GPU time, or else CPU time, that went to neither overhead, lost work nor stalls",
    ),
)

_KUEUE: Final = (
    MetricDefinition("quota_wait_mean", "mean wait for quota", "s", "The time that a job waited for admission"),
    MetricDefinition("node_wait_mean", "mean wait for nodes", "s", "The time that an admitted job waited for nodes"),
    _count("jobs_without_quota", "jobs without quota", "Jobs that still waited for admission at the end"),
    _count("kueue_preemptions", "preemptions by Kueue", "Preemptions for any of Kueue's reasons"),
)

_STORE: Final = (
    _count("commits", "store commits", "Writes that the Raft store committed"),
    MetricDefinition("commit_latency_p50", "median commit latency", "ms", "The time from a write to its commit"),
    MetricDefinition("commit_latency_p99", "p99 commit latency", "ms", "The p99 of the same quantity"),
    _count("leader_losses", "store leader losses", "Times that the store lost its leader"),
    MetricDefinition("leaderless", "time without a store leader", "s", "The total length of these intervals"),
)

_MEASURES: Final = (
    *_statistics(
        MetricDefinition("<name>response_time", "<name>response time", "ms", "The response time of a request"),
        ("mean", "p95", "p99"),
    ),
    MetricDefinition(
        "<name>response_time_missed_percent",
        "requests that miss the <name>response time goal",
        "percent",
        "The share of requests that took longer than the goal",
    ),
    MetricDefinition(
        "<name>response_time_unchecked_percent",
        "requests outside the checked range of the <name>response time model",
        "percent",
        "The share of requests for which the queueing model is less accurate",
    ),
    MetricDefinition(
        "<name>response_time_throttled_periods_percent",
        "throttled periods behind the <name>response time",
        "percent",
        "The share of the replicas' periods with work in which a CPU quota ran out",
    ),
    MetricDefinition(
        "<name>response_time_p99_low",
        "lowest likely p99 <name>response time",
        "ms",
        "The lowest p99 over the usual values of `sigma` and `balancer`, where these are not given",
    ),
    MetricDefinition(
        "<name>response_time_p99_high", "highest likely p99 <name>response time", "ms", "The highest such p99"
    ),
    MetricDefinition("energy", "energy", "kWh", "The energy that the nodes used"),
    MetricDefinition("carbon", "carbon", "kg CO2e", "The emissions of the energy. Only with a carbon intensity."),
    MetricDefinition("traffic_within_nodes", "traffic within nodes", "GB", "Bytes between pods on the same node"),
    MetricDefinition("traffic_between_nodes", "traffic between nodes", "GB", "Bytes between the nodes of one zone"),
    MetricDefinition("traffic_between_zones", "traffic between zones", "GB", "Bytes between zones"),
    MetricDefinition("traffic_cost", "traffic cost", "money", "The cost of the traffic. Only with a price."),
)

_EVENTS: Final = (
    _rows_of("events", "events such as FailedScheduling"),
    _rows_of("scaling", "pod autoscaler events"),
    _rows_of("node_scaling", "node autoscaler events"),
    _rows_of("disruptions", "Karpenter disruption events"),
    _rows_of("right_sizing", "vertical autoscaler events"),
    _rows_of("descheduling", "descheduler events"),
    _rows_of("healing", "self-healing events"),
    _rows_of("health", "health condition changes"),
    _rows_of("faults", "injected faults"),
)

METRIC_GROUPS: Final = (
    MetricGroup("Pods", "Every run has these metrics.", _PODS),
    MetricGroup("Utilization", "Every run has these metrics.", _UTILIZATION),
    MetricGroup("Incidents", "Every run has these metrics.", _INCIDENTS),
    MetricGroup("Detection", "Runs with `faults` or `health` have these metrics.", _DETECTION),
    MetricGroup("Workloads", "Runs with Deployments or StatefulSets have these metrics.", _WORKLOADS),
    MetricGroup("Recovery", "Runs in which a Deployment or a StatefulSet can fail have these metrics.", _RECOVERY),
    MetricGroup("Elasticity", "The reporter `Elasticity` adds these metrics.", _ELASTICITY),
    MetricGroup("Node autoscaling", "Runs with a node autoscaler have these metrics.", _NODE_AUTOSCALING),
    MetricGroup("Spot nodes", "Runs with spot nodes or spot interruptions have these metrics.", _SPOT),
    MetricGroup("Usage", "Runs with `usage` have these metrics.", _USAGE),
    MetricGroup("Descheduler", "Runs in which the descheduler acts have these metrics.", _DESCHEDULER),
    MetricGroup(
        "Jobs", "Replays, runs to completion, and runs with gangs or a queue policy have these metrics.", _JOBS
    ),
    MetricGroup("Kueue", "Runs under Kueue have these metrics.", _KUEUE),
    MetricGroup("Store", "Runs with a `Store` have these metrics.", _STORE),
    MetricGroup(
        "Response time, energy and traffic",
        "The reporters `ResponseTime`, `Energy` and `Traffic` add these metrics.",
        _MEASURES,
    ),
    MetricGroup("Event counts", "Every run has these metrics.", _EVENTS),
)

# The most important outcome comes first. Some names belong to Raft's lab, backtests or placements, and not to a run.
_REPORTED: Final = {
    "<name>response_time_missed_percent": Outcome("response time", 1),
    "<name>response_time_p99": Outcome("response time", 1, is_harm=False),
    "<name>response_time_mean": Outcome("response time", 1, is_harm=False),
    "<name>elasticity_under_timeshare": Outcome("under-provisioning", 1, is_harm=False),
    "<name>elasticity_over_accuracy": Outcome("over-provisioning", 0.1, is_harm=False),
    "energy": Outcome("energy", 0.001, is_harm=False),
    "carbon": Outcome("carbon", 0.001, is_harm=False),
    "traffic_between_zones": Outcome("traffic", 0.001, is_harm=False),
    "traffic_between_nodes": Outcome("traffic", 0.001, is_harm=False),
    "traffic_cost": Outcome("traffic", 0.01, is_harm=False),
}
_CAUSES: Final = {
    "violations": Outcome("safety", 0.001),
    "leaderless": Outcome("store", 10),
    "without_leader_max_ms": Outcome("store", 10),
    "availability_percent": Outcome("availability", 1, is_harm=False),
    "availability_after_start_percent": Outcome("availability", 1, is_harm=False),
    "rollouts_stuck": Outcome("rollout", 0.5),
    "blocked_drains": Outcome("drain", 0.5),
    "failed_jobs": Outcome("failed jobs", 0.5),
    "jobs_too_large": Outcome("failed jobs", 1),
    "oom_kills": Outcome("containers", 1),
    "memory_evictions": Outcome("containers", 1),
    "detection_delay_mean": Outcome("detection", 1, is_harm=False),
    "false_alarms": Outcome("false alarms", 1),
    "recoveries_unfinished": Outcome("recovery", 1),
    "pods_refused": Outcome("admission", 1),
    "pods_never_placed": Outcome("unscheduled", 1),
    "jobs_unfinished": Outcome("unscheduled", 1, is_harm=False),
    "placed_percent": Outcome("unscheduled", 0.2, is_harm=False),
}
_HARMS: Final = {
    "cpu_throttled_percent": Outcome("overload", 1),
    "overload_percent": Outcome("overload", 1),
    "overload_after_start_percent": Outcome("overload", 1),
    "recovery_mean": Outcome("recovery", 10),
    "lost_replica_seconds": Outcome("recovery", 10),
    "recoveries_completed": Outcome("recovery", 1, is_harm=False),
    "recovery_max": Outcome("recovery", 10, is_harm=False, is_tail=True),
    "undetected_outages": Outcome("undetected outages", 1, is_harm=False, is_minor=True),
    "deadline_misses": Outcome("deadlines", 1),
    "useful_work_percent": Outcome("useful work", 5, is_harm=False),
    "lost_gpu_hours": Outcome("lost work", 0.1),
    "lost_cpu_hours": Outcome("lost work", 0.1),
    "spot_work_lost": Outcome("lost work", 60),
    "spot_interruptions": Outcome("spot", 1),
    "restarts": Outcome("containers", 1, is_harm=False),
    "job_preemptions": Outcome("evictions", 1),
    "pods_evicted": Outcome("evictions", 1),
    "evictions": Outcome("evictions", 1),
    "jct_mean": Outcome("delay", 10, is_harm=False),
    "total_wait_mean": Outcome("delay", 10),
    "wait_mean": Outcome("delay", 10),
    "pending_p95": Outcome("delay", 10),
    "pending_mean": Outcome("delay", 10),
    "pending_p99": Outcome("delay", 10),
    "bounded_slowdown_mean": Outcome("delay", 0.1, is_harm=False),
    "slo_missed_percent": Outcome("delay", 1, is_harm=False),
    **dict.fromkeys(
        ("wait_max", "wait_p95", "jct_max", "jct_p95", "pending_max", "makespan"),
        Outcome("delay", 10, is_harm=False, is_tail=True),
    ),
    "unavailable_mean": Outcome("unavailability", 2),
    "unavailable_after_start_mean": Outcome("unavailability", 2),
    "misrouted_traffic_percent": Outcome("misrouting", 1),
    "launches_failed": Outcome("launches", 1),
    "commit_latency_p50": Outcome("commit latency", 5, is_harm=False),
    "commit_latency_p99": Outcome("commit latency", 50, is_harm=False, is_tail=True),
    "write_latency_median_ms": Outcome("commit latency", 1, is_harm=False),
    "leader_losses": Outcome("store", 1, is_harm=False),
    "leaders_elected": Outcome("elections", 1, is_harm=False),
    "jain_slowdown": Outcome("fairness", 0.05, is_harm=False),
}
_COSTS: Final = {
    "cost": Outcome("cost", 0.01, is_harm=False),
    "node_hours": Outcome("cost", 0.1, is_harm=False),
    "workload_nodes": Outcome("cost", 0.5, is_harm=False),
    "nodes_used": Outcome("cost", 0.5, is_harm=False),
    # A share of the cluster has no smallest amount, because idle nodes would then decide whether it matters.
    **dict.fromkeys(
        ("cpu_requested_percent", "cpu_requested_mean", "gpu_requested_mean", "memory_requested_mean"),
        Outcome("cost", 0, is_harm=False, is_minor=True),
    ),
    **dict.fromkeys(
        ("gpu_allocated_percent", "cpu_allocated_percent", "memory_allocated_percent"),
        Outcome("cost", 0, is_harm=False, is_minor=True),
    ),
    **dict.fromkeys(
        ("running_mean", "nodes_occupied_mean", "imbalance_percent", "messages"),
        Outcome("cost", 1, is_harm=False, is_minor=True),
    ),
}
OUTCOMES: Final = {
    name: outcome._replace(rank=rank)
    for rank, (name, outcome) in enumerate((_REPORTED | _CAUSES | _HARMS | _COSTS).items())
}
# The outcomes that include the first start of the workloads, or Raft's first election, and the same without it.
AFTER_START: Final = {
    "overload_percent": "overload_after_start_percent",
    "unavailable_mean": "unavailable_after_start_mean",
    "availability_percent": "availability_after_start_percent",
}
# The outcomes that are statistics over events, each with the metric that counts its events and with their total harm.
PER_EVENT: Final = {
    **dict.fromkeys(("recovery_mean", "recovery_max"), ("recoveries_completed", "lost_replica_seconds")),
    **dict.fromkeys(("jct_mean", "jct_p95", "jct_max", "bounded_slowdown_mean"), ("jobs_completed", "jobs_unfinished")),
}
# The headings of `LabRun.metrics`.
LAB_HEADINGS: Final = {
    "availability_percent": "time with a leader (%)",
    "without_leader_max_ms": "longest time without a leader (ms)",
    "write_latency_median_ms": "median write latency (ms)",
    "availability_after_start_percent": "time with a leader after the first election (%)",
}
# The members `featured`, `main_metrics` and `changed_metrics` keep the order of earlier releases. No text follows it.
RELEASED_DEFAULTS: Final = {
    "sweep": (
        "pending_p95", "cost", "pending_mean", "cpu_requested_mean", "pods_never_placed", "unavailable_mean",
        "recovery_mean",
    ),
    "sweep of jobs": ("jct_mean", "jobs_unfinished", "wait_mean", "bounded_slowdown_mean"),
    "counterfactual": ("jobs_unfinished", "jct_mean", "cost", "pending_p95", "pods_never_placed", "unavailable_mean"),
    "backtest": ("pending_p95", "slo_missed_percent", "evictions", "pods_never_placed", "overload_percent"),
}  # fmt: skip

DEFINITIONS: Final = {metric.name: metric for group in METRIC_GROUPS for metric in group.metrics}
_PLACEHOLDER: Final = re.compile("<resource>|<name>")
_FAMILIES: Final = {
    re.compile(name.replace("<resource>", "(.+)").replace("<name>", r"(\w*)")): metric
    for name, metric in DEFINITIONS.items()
    if _PLACEHOLDER.search(name)
}


def definition_of(name: str) -> MetricDefinition | None:
    """Return the definition of a metric with its placeholder filled in, or None if no built-in metric has the name.

    >>> definition_of("gpu_used_mean").label, definition_of("api_response_time_p99").label
    ('mean GPU used', 'p99 api response time')
    """
    if name in DEFINITIONS:
        return DEFINITIONS[name]
    for pattern, metric in _FAMILIES.items():
        if match := pattern.fullmatch(name):
            subject = match[1].upper() if match[1] in ("cpu", "gpu") else match[1].replace("_", " ")
            before, after = _PLACEHOLDER.split(metric.label)
            return metric._replace(name=name, label=before + subject + after)
    return None


def outcome_of(name: str) -> Outcome | None:
    """Return what makes a metric an outcome, or None if it is none.

    >>> outcome_of("api_response_time_p99").topic, outcome_of("attempts")
    ('response time', None)
    """
    return OUTCOMES.get(name) or OUTCOMES.get(_family_of(name))


def is_reported(name: str) -> bool:
    """Return whether a metric belongs to one of the reporters of k8slab, such as `Energy`."""
    return _family_of(name) in (metric.name for metric in (*_ELASTICITY, *_MEASURES))


def _family_of(name: str) -> str:
    """Return the name of a metric with its placeholder, if it has one."""
    return next((metric.name for pattern, metric in _FAMILIES.items() if pattern.fullmatch(name)), name)


# The columns that a backtest gained after release 0.6.0. They come last.
_ADDED_TO_BACKTESTS: Final = (
    "detection_delay_mean", "undetected_outages", "recoveries_completed", "recovery_max", "recovery_max_low",
    "wait_max", "wait_p95", "jct_max", "jct_p95", "pending_max", "makespan", "commit_latency_p99",
    "memory_requested_mean", "running_mean", "nodes_occupied_mean", "unrequested_load_percent",
    "misrouted_traffic_percent",
)  # fmt: skip
# The outcomes that a backtest copies from its runs, apart from those for which it has its own columns.
BACKTEST_OUTCOMES: Final = tuple(
    DEFINITIONS[name]
    for name in (*_CAUSES, *_HARMS, "recovery_mean_low")
    if name in DEFINITIONS
    and name
    not in (*RELEASED_DEFAULTS["backtest"], "pods_evicted", "pending_mean", "pending_p99", *_ADDED_TO_BACKTESTS)
) + tuple(filter(None, map(definition_of, _ADDED_TO_BACKTESTS)))
