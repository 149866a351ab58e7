"""The record of each built-in metric of a run. `docs/metrics.py` writes the reference page from them.

`<resource>` in a name or a label stands for a resource, such as cpu, memory or gpu. `<name>` stands for the name of a
reporter. Lower values are better, unless a row gives another `direction`.
"""

from typing import Final, NamedTuple

from k8slab.domain.metrics.directions import HIGHER, LOWER, ZERO
from k8slab.domain.metrics.metric import (
    LATE_JOBS,
    LATE_REQUESTS,
    LATE_STARTS,
    LATE_WORKFLOWS,
    LONGEST_WAIT,
    LONGEST_WORKFLOW,
    PRICE,
    Guardrail,
    Metric,
    Outages,
    delay_guardrail,
)


class MetricGroup(NamedTuple):
    """The metrics of one topic, and the runs that have them."""

    title: str
    runs: str
    metrics: tuple[Metric, ...]


OVERFILLED: Final = "nodes_overfilled_by_policy"
OVERLOADED: Final = "nodes_overloaded_percent"
CORDONED: Final = "cordoned_percent"
GIVEN_UP: Final = "replicas_given_up"
STRANDED: Final = "jobs_stranded"
CONFLICTS: Final = "bind_conflicts"
BUSY: Final = "scheduler_busy_percent"
BACKLOG_GROWS: Final = "backlog_grows"
START_DELAY: Final = "start_delay_mean"
POINTS: Final = "{amount} percentage point{s}"
UNSERVED_LOAD: Final = Guardrail("load", f"adds {POINTS} to the {{label}}")
EVICTION: Final = Guardrail("running pods", "evicts {amount} more running pod{s}")
# For results of earlier releases. If nodes can fail, the evicted pods may not have been running.
_ANY_EVICTION: Final = EVICTION._replace(unless=("pods_disrupted", "undetected_outages"))

# Without a load, nothing else shows that a controller gave up on replicas by no longer desiring them.
_FEWER_REPLICAS: Final = Guardrail(
    "desired replicas",
    "provides {amount} fewer replica-hour{s}",
    counts_delivered=True,
    unless=("unserved_load_percent",),
    least_share=0.2,
)
_CORDONING: Final = Guardrail(
    "capacity",
    f"cordons {POINTS} more of the capacity",
    beside=("<resource>_requested_mean", "<resource>_used_mean", "<resource>_utilization", "cpu_requested_percent"),
)
_GIVING_UP: Final = Guardrail(
    "lost replicas",
    "gives up {amount} more lost replica{s}",
    beside=(
        "recovery_mean",
        "recovery_max",
        "recovery_mean_low",
        "recovery_max_low",
        "recovery_mean_of_failures",
        "recoveries_completed",
        "recoveries_unfinished",
        "lost_replica_seconds",
    ),
)
_MEAN_DELAY: Final = delay_guardrail(LATE_JOBS)
_LONGEST_DELAY: Final = delay_guardrail(LONGEST_WAIT)
# A result uses the first of these that it has. They are not in the records, because fewer replica-hours are a loss too.
PRICES: Final = {
    "cost": delay_guardrail(PRICE, "adds {amount} to the cost"),
    "node_hours": delay_guardrail(PRICE, "uses {amount} more node-hour{s}"),
    "replica_hours": delay_guardrail(PRICE, "uses {amount} more replica-hour{s}"),
}

_STATISTICS: Final = {"mean": "mean", "p50": "median", "p95": "p95", "p99": "p99", "max": "maximum"}
_JOB_STATISTICS: Final = ("mean", "p50", "p95", "max")


def _count(
    name: str, label: str, meaning: str, direction: str | None = LOWER, guardrail: Guardrail | None = None
) -> Metric:
    return Metric(name, label, "count", meaning, direction, guardrail=guardrail)


def _unfinished(noun: str) -> Guardrail:
    return Guardrail("unfinished work", f"leaves {{amount}} more {noun}{{s}} unfinished")


def _statistics(metric: Metric, suffixes: tuple[str, ...], **guardrails: Guardrail) -> list[Metric]:
    """Return a metric for each statistic of a quantity. The first states the meaning, and the others refer to it.

    guardrails : by suffix
    """
    definitions = []
    for suffix in suffixes:
        word = _STATISTICS[suffix]
        meaning = metric.meaning if suffix == suffixes[0] else f"The {word} of the same quantity"
        statistic = Metric(f"{metric.name}_{suffix}", f"{word} {metric.label}", metric.unit, meaning)
        definitions.append(statistic._replace(guardrail=guardrails.get(suffix)))
    return definitions


def _rows_of(frame: str, label: str) -> Metric:
    return _count(f"{frame}_told", label, f"The number of rows in `frames.{frame}`", direction=None)


_PODS: Final = (
    _count(
        "pods_arrived", "pods arrived", "Pods that existed at the start or were created during the run", direction=None
    ),
    _count("pods_placed", "pods scheduled", "Pods that were bound to a node at least once", direction=HIGHER),
    _count("pods_ended", "pods terminated", "Pods that finished, failed or were deleted", direction=None),
    _count(
        "pods_never_placed",
        "pods never scheduled",
        "Pods that arrived and were never bound",
        guardrail=Guardrail("unplaced pods", "leaves {amount} more pod{s} unscheduled"),
    ),
    _count("restarts", "container restarts", "Restarts of a pod's containers on the same node"),
    _count(
        "pods_evicted",
        "pods evicted",
        "Evictions and preemptions by any controller, apart from rollouts",
        guardrail=_ANY_EVICTION,
    ),
    _count(
        "pods_requeued",
        "pods requeued",
        "Times that a pod lost its node and became pending again. The pods' column `evictions` counts these.",
    ),
    _count(
        "pods_refused",
        "admission rejections",
        "Rejections by quotas or limit ranges. Only with namespaces.",
        guardrail=Guardrail("refused pods", "has {amount} more admission rejection{s}"),
    ),
    _count("attempts", "scheduling attempts", "Times that the scheduler tried to place a pod", direction=None),
    *_statistics(
        Metric("pending", "wait time", "s", "The time that each pod spent pending"),
        tuple(_STATISTICS),
        mean=_MEAN_DELAY,
        max=_LONGEST_DELAY,
    ),
    Metric(
        "running_mean", "mean running pods", "pods", "The number of running pods, averaged over time", direction=None
    ),
    Metric("waiting_mean", "mean pending pods", "pods", "The number of pending pods, averaged over time"),
    Metric(
        BACKLOG_GROWS,
        "growing backlog",
        "flag",
        "1 if the cluster is overloaded: the waiting work (requests times run time) kept growing until the last "
        "arrival",
    ),
)

_UTILIZATION: Final = (
    Metric("nodes_ready_mean", "mean ready nodes", "nodes", "The number of ready nodes, averaged over time"),
    Metric(
        "<resource>_requested_mean",
        "mean <resource> requested",
        "percent",
        "Requests over the allocatable amount of the nodes that are ready and not cordoned, averaged over time",
        noun="share of <resource> requested",
    ),
    Metric(
        "<resource>_used_mean",
        "mean <resource> used",
        "percent",
        "Usage over the allocatable amount of the same nodes, without any overcommit, averaged over time",
        direction=None,
        noun="share of <resource> used",
    ),
    Metric(
        "nodes_occupied_mean",
        "mean nodes in use",
        "nodes",
        "The number of nodes that hold a pod, apart from those of DaemonSets, averaged over time",
    ),
    Metric(
        CORDONED,
        "cordoned capacity",
        "percent",
        "The share of the CPU that was on cordoned nodes, among the ready and the cordoned nodes. Nodes that were "
        "cordoned for their removal do not count. Omitted if 0.",
        guardrail=_CORDONING,
    ),
    _count(OVERFILLED, "overfilled nodes", "Nodes with requests above capacity. Omitted if 0."),
)

_INCIDENTS: Final = (
    _count(
        "failed_jobs",
        "failed jobs",
        "Jobs, and pods without a workload, that failed and are not retried",
        guardrail=Guardrail("unfinished work", "has {amount} more failed job{s}", unless=("jobs_unfinished",)),
    ),
    _count(
        "blocked_drains",
        "blocked drains",
        "Drains that did not finish because of a disruption budget",
        guardrail=Guardrail("drains", "leaves {amount} more drain{s} blocked"),
    ),
    _count(
        "false_alarms",
        "false alarms",
        "Times that the failure detector suspected a node that was up",
        guardrail=Guardrail("false alarms", "raises {amount} more false alarm{s}"),
    ),
)
INCIDENTS: Final = tuple(metric.name for metric in _INCIDENTS)

_DETECTION: Final = (
    Metric(
        "detection_delay_mean",
        "mean detection delay",
        "s",
        "The time from a node's failure until the detector suspects it and keeps doing so, over the detected outages. "
        "NaN if there are none.",
        needs_event=True,
    ),
    _count("undetected_outages", "undetected outages", "Node outages that ended without being detected"),
)
# A failure detector improves one of these at the expense of the other, so a result gives them together.
DETECTOR_TRADEOFF: Final = ("detection_delay_mean", "false_alarms")

_WORKLOADS: Final = (
    Metric(
        "unavailable_mean",
        "mean unavailable replicas",
        "percent",
        "The share of the desired replicas that were not serving. A replica serves if it is ready, its node is up, "
        "and its application has started and does not hang.",
        noun="share of unavailable replicas",
    ),
    Metric(
        "overload_percent",
        "CPU demand above requests",
        "percent",
        "The share of the loads' CPU demand that exceeded the request of the pod that got it, or that found no "
        "serving pod. Only with a load.",
        guardrail=UNSERVED_LOAD._replace(unless=("unserved_load_percent",)),
    ),
    Metric(
        "unavailable_after_start_mean",
        "mean unavailable replicas after the first start",
        "percent",
        "Like `unavailable_mean`, but the initial replicas count as serving while they start",
        noun="share of unavailable replicas after the first start",
    ),
    Metric(
        "overload_after_start_percent",
        "CPU demand above requests after the first start",
        "percent",
        "Like `overload_percent`, but the initial replicas count as serving while they start",
    ),
    Metric(
        "unrequested_load_percent",
        "load without CPU requests",
        "percent",
        "The share of the loads' CPU demand that went to workloads whose pods request no CPU. `overload_percent` "
        "cannot judge that demand, and leaves it out. Omitted if 0.",
        guardrail=Guardrail("unrequested load", f"requests no CPU for {POINTS} more of the load", is_always_shown=True),
    ),
    Metric(
        "misrouted_traffic_percent",
        "misrouted traffic",
        "percent",
        "The share of traffic that went to pods that were still marked ready, but did not serve. Not with a "
        "`call_graph`.",
        guardrail=UNSERVED_LOAD._replace(unless=("unserved_load_percent",)),
    ),
    Metric(
        "replica_hours",
        "replica-hours",
        "replica-hours",
        "The desired replicas, integrated over time",
        guardrail=_FEWER_REPLICAS,
    ),
    Metric(
        "downtime_percent",
        "downtime",
        "percent",
        "The share of the time in which no replica served, although the workload desired replicas or had a load, "
        "averaged over the workloads",
        guardrail=Guardrail("downtime", UNSERVED_LOAD.loss),
    ),
    _count("scaling_actions", "scaling actions", "Changes of the desired replicas"),
    _count("rollouts_complete", "rollouts complete", "Rollouts that finished. Only with updates.", direction=HIGHER),
    _count(
        "rollouts_stuck",
        "rollouts stuck",
        "Rollouts that stopped making progress. Only with updates.",
        guardrail=Guardrail("rollouts", "leaves {amount} more rollout{s} stuck"),
    ),
)

_RECOVERY: Final = (
    Metric(
        "recovery_mean",
        "mean time to recover",
        "s",
        "The time from a failure until the lost replicas serve again, over the completed recoveries. NaN if there are "
        "none.",
        reflects="replicas",
        outages=Outages(
            ("recovery", "recoveries"),
            "recoveries_unfinished",
            "recovery_mean_low",
            "recoveries_of_false_alarms",
            "recovery_mean_of_failures",
        ),
        needs_event=True,
    ),
    Metric(
        "recovery_max",
        "longest time to recover",
        "s",
        "The maximum of the same quantity",
        outages=Outages(("recovery", "recoveries"), "recoveries_unfinished", "recovery_max_low"),
        reflects="replicas",
        needs_event=True,
    ),
    _count("recoveries_completed", "completed recoveries", "Recoveries that ended during the run", direction=None),
    _count(
        "recoveries_unfinished",
        "unfinished recoveries",
        "Recoveries that had not ended when the run did",
        guardrail=Guardrail("recoveries", "leaves {amount} more recover{ies} unfinished"),
    ),
    _count(
        GIVEN_UP, "replicas given up", "Lost replicas that were no longer desired. Omitted if 0.", guardrail=_GIVING_UP
    ),
    Metric(
        "lost_replica_seconds",
        "replica-seconds lost to failures",
        "replica-seconds",
        "The lost replicas of all recoveries, integrated over time",
        reflects="replicas",
    ),
    Metric(
        "recovery_mean_low",
        "lower limit of the mean time to recover",
        "s",
        "The time to recover, over all recoveries. An unfinished recovery counts with the time that it has taken so "
        "far, so the value is a lower bound.",
        needs_event=True,
    ),
    Metric(
        "recovery_max_low",
        "lower limit of the longest time to recover",
        "s",
        "The maximum of the same quantity",
        needs_event=True,
    ),
)

_ELASTICITY: Final = (
    Metric(
        "<name>elasticity_under_accuracy",
        "<name>under-provisioning accuracy",
        "replicas",
        "The time average of max(demand - supply, 0)",
    ),
    Metric(
        "<name>elasticity_over_accuracy",
        "<name>over-provisioning accuracy",
        "replicas",
        "The time average of max(supply - demand, 0)",
    ),
    Metric(
        "<name>elasticity_under_timeshare",
        "<name>under-provisioning timeshare",
        "percent",
        "The share of the time with supply below demand",
    ),
    Metric(
        "<name>elasticity_over_timeshare",
        "<name>over-provisioning timeshare",
        "percent",
        "The share of the time with supply above demand",
    ),
    Metric(
        "<name>elasticity_jitter",
        "<name>jitter",
        "replicas/min",
        "The replicas that the supply adds or removes per minute, minus the same for the demand",
        direction=ZERO,
    ),
)

_NODE_AUTOSCALING: Final = (
    Metric("node_hours", "node-hours", "node h", "The time from launch to removal, summed over all nodes"),
    Metric("cost", "node cost (currency units)", "money", "Each node's hours times its price, summed"),
    _count("nodes_launched", "nodes launched", "Nodes that an autoscaler requested"),
    _count("nodes_removed", "nodes removed", "Nodes that were deleted"),
    _count("launches_failed", "failed node launches", "Requested nodes that the cloud did not deliver"),
)

_SPOT: Final = (
    Metric("cost_spot", "cost of spot nodes (currency units)", "money", "The spot nodes' part of `cost`"),
    Metric("cost_on_demand", "cost of on-demand nodes (currency units)", "money", "The rest of `cost`"),
    _count(
        "spot_interruptions",
        "spot interruptions",
        "Spot nodes that got an interruption warning, or that the cloud took back while they booted",
    ),
    _count("spot_pods_lost", "pods lost to spot interruptions", "Pods that left an interrupted node or stopped on it"),
    _count("spot_pods_killed", "pods killed with a spot node", "Pods that were still on a node at its termination"),
    Metric("spot_work_lost", "work lost to spot interruptions", "s", "The run time that jobs had to repeat"),
)

_USAGE: Final = (
    _count("oom_kills", "OOM kills", "Containers that were killed above their memory limit"),
    _count(
        "memory_evictions",
        "pods evicted for memory",
        "Pods that a node evicted because it was short of memory",
        guardrail=EVICTION._replace(loss="evicts {amount} more pod{s} for memory"),
    ),
    Metric(
        "cpu_throttled_percent",
        "CPU demand throttled",
        "percent",
        "The share of the CPU demand that pods did not get. Not with a `call_graph`.",
        noun="share of CPU demand throttled",
        guardrail=Guardrail("throttled load", f"throttles {POINTS} more of the CPU demand"),
    ),
    Metric(
        OVERLOADED,
        "overloaded nodes",
        "percent",
        "The share of time in which a node's pods demanded more CPU or memory than it physically has, with demand "
        "capped by limits. Empty nodes do not count. Only if nodes have an overcommit ratio, as from "
        "`Cluster.with_overcommit`; it may be 1. Not with a `call_graph`.",
        noun="share of overloaded nodes",
        guardrail=Guardrail(
            "overloaded nodes",
            f"adds {POINTS} to the share of overloaded nodes",
            signs=("cpu_throttled_percent", "memory_evictions"),
        ),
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
    _count("jobs_submitted", "jobs submitted", "Jobs that were submitted", direction=None),
    _count("jobs_completed", "jobs completed", "Jobs that ran to their end", direction=HIGHER),
    _count(
        "jobs_unfinished",
        "jobs unfinished",
        "Submitted jobs that did not complete, including the jobs that are too large",
        guardrail=_unfinished("job"),
    ),
    _count("jobs_too_large", "jobs too large for the cluster", "Jobs that do not fit even if no other job runs"),
    _count(STRANDED, "jobs stranded", "Jobs that still waited when a run to completion gave up. Omitted if 0."),
    *_statistics(
        Metric(
            "wait",
            "first-start wait",
            "s",
            "The time from a job's submission to its first start. A job that had not started when the time limit "
            "ended the run counts with its wait until then.",
        ),
        _JOB_STATISTICS,
        mean=_MEAN_DELAY._replace(unless=("total_wait_mean",)),
        max=_LONGEST_DELAY,
    ),
    Metric(
        "unstarted_wait_max",
        "longest wait of jobs never started",
        "s",
        "The longest wait of a job that never started. Only in replays with such jobs.",
        guardrail=Guardrail(
            "starved jobs", "never starts a job that has waited {amount}", is_always_shown=True, is_relative=False
        ),
    ),
    Metric(
        "total_wait_mean",
        "mean total wait",
        "s",
        "All the time that a job waited for nodes, including its waits after a preemption or a failure. If any job "
        "had such a wait, tables show this metric in place of `wait_mean`.",
        guardrail=_MEAN_DELAY,
    ),
    *_statistics(
        Metric(
            "jct",
            "JCT",
            "s",
            "The job completion time (JCT), from a job's submission to its end. If the run ended first, the job "
            "counts as if it had then done its remaining work without a further wait.",
        ),
        _JOB_STATISTICS,
        mean=_MEAN_DELAY,
        max=_LONGEST_DELAY,
    ),
    *_statistics(
        Metric("bounded_slowdown", "bounded slowdown", "ratio", "max(1, JCT / max(run time at speed 1, 10 s))"),
        _JOB_STATISTICS,
    ),
    Metric("makespan", "makespan", "s", "The time from the first submission to the end of the last job"),
    Metric(
        "<resource>_utilization",
        "<resource> utilization",
        "percent",
        "Requests over the capacity of ready, uncordoned nodes, from the first submission to the last end. If the time "
        "limit left jobs unfinished, to the end of the run.",
        direction=HIGHER,
    ),
    Metric(
        "jain_slowdown",
        "Jain's index of tenant slowdowns",
        "index",
        "Jain's fairness index of the tenants' mean bounded slowdowns. The index is 1 if all are equal, and lower "
        "otherwise. NaN if a tenant has no slowdown to measure.",
        direction=HIGHER,
    ),
    Metric(
        "jain_share",
        "Jain's index of tenant shares",
        "index",
        "Jain's fairness index of the tenants' mean shares of the cluster. A tenant's share is its largest share of "
        "any resource, divided by its weight. If all jobs complete, each tenant gets all that it asked for under any "
        "policy, so compare policies by `jain_slowdown` instead.",
        direction=HIGHER,
    ),
    # The time on an equal share is `duration_s` * max(1, N * the job's largest share of any resource), where N is the
    # mean number of jobs during its lifetime.
    Metric(
        "finish_time_fairness_mean",
        "mean finish-time fairness",
        "ratio",
        "JCT divided by the time that the job would take on an equal share of the cluster (Mahajan et al., NSDI 2020). "
        "Above 1 is worse than an equal share. For example, among 10 jobs an equal share is 10 % of the cluster. If a "
        "job needs 20 %, its JCT is divided by twice its `duration_s`.",
    ),
    Metric("finish_time_fairness_max", "worst finish-time fairness", "ratio", "The maximum of the same quantity"),
    _count(
        "deadline_misses",
        "missed deadlines",
        "Jobs that did not complete by their `deadline`, unless the run ended before it. Only with deadlines.",
        guardrail=Guardrail("deadlines", "misses {amount} more deadline{s}"),
    ),
    _count("job_requeues", "job requeues", "Times that a job lost its nodes and returned to the queue"),
    _count(
        "job_preemptions",
        "job preemptions",
        "Times that the queue or a pod of higher priority stopped a running job",
        guardrail=Guardrail("preempted jobs", "preempts jobs {amount} more time{s}"),
    ),
    Metric("overhead_mean", "mean restart overhead", "s", "A job's start, restart and checkpoint costs"),
    Metric(
        "lost_cpu_hours",
        "lost work (core-hours)",
        "core-hours",
        "Lost work times CPU requests. The time on a machine that is down is not work.",
    ),
    Metric("lost_gpu_hours", "lost work (GPU-hours)", "GPU-hours", "Lost work times GPU requests"),
    Metric(
        "useful_work_percent",
        "useful work",
        "percent",
        "The share of the jobs' GPU time that was useful. The rest is overhead, lost work, and time in which a failed "
        "job still held its nodes. If the jobs use no GPUs, their CPU time counts instead.",
        direction=HIGHER,
    ),
)
# The statistics that leave out stranded jobs begin with these words.
JOB_TIMES: Final = ("wait_", "total_wait_", "jct_", "bounded_slowdown_", "makespan", "finish_time_fairness_")

_WORKFLOWS: Final = (
    _count("workflows_completed", "workflows completed", "Workflows whose jobs all completed", direction=HIGHER),
    _count(
        "workflows_unfinished",
        "workflows unfinished",
        "The other submitted workflows, apart from those with a job that has no end or is too large",
        guardrail=Guardrail("unfinished workflows", "leaves {amount} more workflow{s} unfinished"),
    ),
    *_statistics(
        Metric(
            "workflow_jct",
            "workflow completion time",
            "s",
            "The time from a workflow's first submission to its last end. An unfinished workflow counts until the end "
            "of the run, or as infinite in a run to completion.",
        ),
        _JOB_STATISTICS,
        mean=delay_guardrail(LATE_WORKFLOWS),
        max=delay_guardrail(LONGEST_WORKFLOW),
    ),
)
WORKFLOW_METRICS: Final = tuple(metric.name for metric in _WORKFLOWS)
WORKFLOW_JCT: Final = "workflow_jct_mean"

_KUEUE: Final = (
    Metric("quota_wait_mean", "mean wait for quota", "s", "The time that a job waited for admission"),
    Metric("node_wait_mean", "mean wait for nodes", "s", "The time that an admitted job waited for nodes"),
    _count("jobs_without_quota", "jobs without quota", "Jobs that still waited for admission at the end"),
    _count("kueue_preemptions", "preemptions by Kueue", "Preemptions for any of Kueue's reasons"),
)

_STORE: Final = (
    _count("commits", "store commits", "Writes that the Raft store committed", direction=None),
    Metric("commit_latency_p50", "median commit latency", "ms", "The time from a write to its commit"),
    Metric("commit_latency_p99", "p99 commit latency", "ms", "The p99 of the same quantity"),
    _count("leader_losses", "store leader losses", "Times that the store lost its leader"),
    Metric(
        "leaderless",
        "time without a store leader",
        "s",
        "The total time without a leader",
        guardrail=Guardrail("leadership", "adds {amount} to the {label}"),
    ),
)

_SCHEDULERS: Final = (
    _count(CONFLICTS, "binding conflicts", "Decisions about a pod whose node no longer passed the filters"),
    Metric(
        BUSY,
        "scheduler busy time",
        "percent",
        "The share of the run that a scheduler spent on decisions, averaged over the schedulers",
        direction=None,
    ),
)

_START_DELAYS: Final = (
    *_statistics(
        Metric(
            "start_delay",
            "start delay",
            "s",
            "The time from binding to start, of the pods that need an image, an input file or a function's container. "
            "A start that was aborted does not count.",
        ),
        ("mean", "p95", "max"),
        # Waits end at the binding, so even a small share of this delay can outweigh their change.
        mean=Guardrail(LATE_STARTS, "adds {amount} to the {label}"),
    ),
    Metric("image_miss_percent", "image miss rate", "percent", "The share of needed images that a node had to pull"),
    Metric("file_miss_percent", "file miss rate", "percent", "The share of input files that a node had to fetch"),
    Metric("cold_start_percent", "cold start rate", "percent", "The share of starts without an idle container"),
    Metric("fetched_gib", "fetched data", "GiB", "The size of all pulls and transfers that finished"),
    Metric("idle_memory_gib_hours", "idle container memory", "GiB-hours", "The memory of idle containers over time"),
)
START_DELAY_METRICS: Final = tuple(metric.name for metric in _START_DELAYS)

_END_TO_END: Final = (
    *_statistics(
        Metric(
            "end_to_end",
            "end-to-end response time",
            "ms",
            "The time from a user's request to its answer. A failed request counts as taking at least the timeout",
        ),
        ("mean", "p95", "p99"),
    ),
    Metric(
        "end_to_end_missed_percent",
        "requests that miss the goal",
        "percent",
        "The share of users' requests that failed or took longer than the goal, or were overdue at the end of the run",
        noun="share of requests that miss the goal",
        guardrail=delay_guardrail(LATE_REQUESTS, f"misses the goal for {POINTS} more of the requests"),
    ),
    Metric(
        "end_to_end_failed_percent",
        "failed requests",
        "percent",
        "The share of users' requests that timed out or were rejected, after all retries",
        noun="share of failed requests",
        guardrail=Guardrail("failed requests", f"fails {POINTS} more of the requests"),
    ),
)
END_TO_END_METRICS: Final = tuple(metric.name for metric in _END_TO_END)

_MEASURES: Final = (
    *_statistics(
        Metric("<name>response_time", "<name>response time", "ms", "The response time of a request"),
        ("mean", "p95", "p99"),
    ),
    Metric(
        "<name>response_time_missed_percent",
        "requests that miss the <name>response time goal",
        "percent",
        "The share of requests that took longer than the goal",
        noun="share of requests that miss the <name>response time goal",
        guardrail=delay_guardrail(LATE_REQUESTS, f"misses the response time goal for {POINTS} more of the requests"),
    ),
    Metric(
        "<name>response_time_unchecked_percent",
        "requests outside the checked range of the <name>response time model",
        "percent",
        "The share of requests that arrived under conditions in which the reporter's queueing model is less accurate, "
        "such as a utilization above 85 %",
        noun="share of requests outside the checked range of the <name>response time model",
    ),
    Metric(
        "<name>response_time_throttled_periods_percent",
        "throttled periods behind the <name>response time",
        "percent",
        "The share of a replica's busy CPU quota periods in which it reached its CPU limit",
        noun="share of throttled periods behind the <name>response time",
    ),
    Metric(
        "<name>response_time_p99_low",
        "lowest likely p99 <name>response time",
        "ms",
        "The low end of the p99's likely range. If you omit the reporter's `sigma` (how much CPU times vary) or its "
        "`balancer`, the range covers the usual values of that argument.",
    ),
    Metric(
        "<name>response_time_p99_high",
        "highest likely p99 <name>response time",
        "ms",
        "The high end of that range",
    ),
    Metric("energy", "energy", "kWh", "The energy that the nodes used"),
    Metric("carbon", "carbon", "kg CO2e", "The emissions of the energy. Only with a carbon intensity."),
    Metric(
        "traffic_within_nodes", "traffic within nodes", "GB", "Bytes between pods on the same node", direction=HIGHER
    ),
    Metric("traffic_between_nodes", "traffic between nodes", "GB", "Bytes between the nodes of one zone"),
    Metric("traffic_between_zones", "traffic between zones", "GB", "Bytes between zones"),
    Metric("traffic_cost", "traffic cost", "money", "The cost of the traffic. Only with a price."),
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

_GUARDRAILS: Final = (
    Metric(
        "unserved_replicas_percent",
        "unserved replicas",
        "percent",
        "Like `unavailable_mean`, but initial and added replicas do not count as unavailable while they start or wait "
        "for a node to boot. Scaling up therefore does not count against an autoscaler.",
        noun="share of unserved replicas",
        guardrail=Guardrail("replicas", UNSERVED_LOAD.loss),
    ),
    Metric(
        "unserved_load_percent",
        "unserved load",
        "percent",
        "Load that reached no serving pod, exceeded its pod's CPU request, or timed out in `ResponseTime`. With "
        "overcommitted CPU, also throttled load.",
        guardrail=UNSERVED_LOAD,
    ),
    _count(
        "completions_unfinished",
        "Job completions unfinished",
        "Completions that submitted Jobs still lack",
        guardrail=_unfinished("Job completion"),
    ),
    _count(
        "pods_disrupted",
        "running pods evicted or killed",
        "Evictions, preemptions and kills of pods that were working, apart from rollouts. Pods on a node that had "
        "failed do not count, but those on an interrupted spot node do.",
        guardrail=EVICTION,
    ),
    _count(
        "recoveries_of_false_alarms",
        "recoveries from false alarms",
        "Recoveries that began because a working node missed heartbeats, which took its pods out of service",
    ),
    Metric(
        "recovery_mean_of_failures",
        "mean time to recover from failures",
        "s",
        "`recovery_mean_low` without the recoveries from false alarms",
        needs_event=True,
    ),
    _count(
        "warmup_jobs_unfinished",
        "warm-up jobs unfinished",
        "Jobs of a replay's warm-up that did not complete",
        guardrail=_unfinished("warm-up job"),
    ),
    _count(
        "pods_unfinished",
        "pods unfinished",
        "Pods that had not succeeded by the end of the run, among the submitted pods with a duration and no workload",
        guardrail=_unfinished("pod"),
    ),
)

_ACTIONS: Final = (
    _count(
        "pods_moved",
        "pods moved",
        "Moves that reached their target, live or not",
        guardrail=Guardrail("moves", "makes {amount} more move{s}"),
    ),
    _count(
        "moves_failed",
        "failed moves",
        "Moves that evicted a pod, but whose replacement did not reach the target node",
        guardrail=Guardrail("failed moves", "has {amount} more failed move{s}"),
    ),
    Metric(
        "move_downtime",
        "downtime of live moves",
        "s",
        "The downtime of live moves, summed over all pods",
        guardrail=Guardrail("paused pods", "adds {amount} to the {label}"),
    ),
    _count(
        "resizes_unapplied",
        "resizes not applied",
        "Resizes of a pod that never took effect",
        guardrail=Guardrail("resizes", "leaves {amount} more resize{s} unapplied"),
    ),
)
ACTION_METRICS: Final = tuple(metric.name for metric in _ACTIONS)

METRIC_GROUPS: Final = (
    MetricGroup("Pods", "Every run has these metrics.", _PODS),
    MetricGroup("Utilization", "Every run has these metrics.", _UTILIZATION),
    MetricGroup("Incidents", "Every run has these metrics.", _INCIDENTS),
    MetricGroup("Detection", "Runs with `faults` or `health` have these metrics.", _DETECTION),
    MetricGroup("Workloads", "Runs with Deployments or StatefulSets have these metrics.", _WORKLOADS),
    MetricGroup(
        "Recovery",
        "Runs in which a Deployment or a StatefulSet can fail have these metrics. A recovery is one row of "
        "[`run.recoveries`](../guides/healing.md#recoveries).",
        _RECOVERY,
    ),
    MetricGroup(
        "Elasticity",
        "The reporter [`Elasticity`](../guides/autoscaling.md#elasticity) adds these metrics. They compare the "
        "replicas that a load needs (the demand) with those that it has (the supply).",
        _ELASTICITY,
    ),
    MetricGroup("Node autoscaling", "Runs with a node autoscaler have these metrics.", _NODE_AUTOSCALING),
    MetricGroup("Spot nodes", "Runs with spot nodes or spot interruptions have these metrics.", _SPOT),
    MetricGroup(
        "Usage",
        "Runs have these metrics if they have `usage`, a stream of pods, or a workload such as a Deployment.",
        _USAGE,
    ),
    MetricGroup("Descheduler", "Runs in which the descheduler acts have these metrics.", _DESCHEDULER),
    MetricGroup(
        "Jobs",
        "Replays, runs to completion, and runs with a setting for jobs, such as `queue`, have these metrics.",
        _JOBS,
    ),
    MetricGroup("Workflows", "Runs whose jobs form workflows have these metrics.", _WORKFLOWS),
    MetricGroup("Kueue", "Runs under Kueue have these metrics.", _KUEUE),
    MetricGroup("Store", "Runs with a `Store` have these metrics.", _STORE),
    MetricGroup("Schedulers", "Runs with `schedulers` have these metrics.", _SCHEDULERS),
    MetricGroup("Start delays", "Runs with `start_delays` have these metrics.", _START_DELAYS),
    MetricGroup("Users' requests", "Runs with a `call_graph` have these metrics.", _END_TO_END),
    MetricGroup(
        "Response time, energy and traffic",
        "The [reporters](../guides/measures.md) `ResponseTime`, `Energy` and `Traffic` add these metrics.",
        _MEASURES,
    ),
    MetricGroup(
        "Guardrails",
        "A comparison [checks these](comparisons.md#guardrails), so that a variant cannot win by doing less. A run has "
        "those that apply to its inputs.",
        _GUARDRAILS,
    ),
    MetricGroup("Moves and resizes", "Runs in which a controller moves or resizes pods have these metrics.", _ACTIONS),
    MetricGroup("Event counts", "Every run has these metrics.", _EVENTS),
)

DEFINITIONS: Final = {metric.name: metric for group in METRIC_GROUPS for metric in group.metrics}
# The metrics of the reporters of k8slab, which a run lists among its custom metrics.
REPORTED: Final = frozenset(metric.name for metric in (*_ELASTICITY, *_MEASURES))
