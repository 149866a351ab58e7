"""The text of a run: its main events first, and then its pod counts, wait times and utilization.

It reads only what a saved run keeps, so a loaded run has the same text.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final, NamedTuple

import numpy as np

from k8slab.analysis.node_autoscaling.backtest_metrics import OVERLOAD
from k8slab.analysis.runtime.metric_text import format_metric
from k8slab.analysis.runtime.replica_losses import CRASHED
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.state_codes import FAILED
from k8slab.simulation.health.cloud_faults import SPOT_WARNING
from k8slab.simulation.overcommit.memory import OOM_KILLED
from k8slab.units import counted, format_duration, joined

if TYPE_CHECKING:
    import pandas as pd

    from k8slab.analysis.runtime.record import RunRecord

MAX_WORDS: Final = 80
# Without a failure, less than this share of missing replicas or unscheduled pods is the ordinary cost of starting up.
_NOTABLE_PERCENT: Final = 10.0
# An autoscaler that follows a load is briefly behind it in every run.
_NOTABLE_OVERLOAD_PERCENT: Final = 1.0
_NODE_FAILURES: Final = ("down", "partition", "not_ready", "delete")

Values = dict[str, float]


class FailedWork(NamedTuple):
    """The work that failed for good.

    jobs    : Jobs and the jobs of a queue
    pods    : pods without a workload, in a run without a queue
    percent : the share of jobs or the share of pods that failed, whichever is larger
    """

    jobs: int = 0
    pods: int = 0
    percent: float = 0.0


class _Event(NamedTuple):
    """Something notable that happened in a run.

    text    : the sentences that describe the event; empty if it did not happen
    percent : the share of the cluster's work that it concerns. The event with the largest share comes first
    """

    text: str
    percent: float


def failed_work(run: RunRecord) -> FailedWork:
    """Count the failed jobs and pods of a new run."""
    state = run.world.state
    workloads = run.world.workloads
    jobs = len(workloads.jobs.failing())
    all_jobs = sum(workloads.spec(owner).kind == "Job" for owner in range(len(workloads.names)))
    pods = 0
    if run.waiting_kind == "job":
        # The queue has the pods of Jobs too, so the two counts are not added.
        status = run.frames.jobs["status"]
        jobs = max(jobs, int(status.isin(["failed", "rejected"]).sum()))
        all_jobs = max(all_jobs, len(status))
    else:
        # A pod of a dump may have failed before the run.
        pods = int(np.count_nonzero((state.pod_phase == FAILED) & (state.pod_owner < 0) & (run.history.ended_ns > 0)))
    return FailedWork(jobs, pods, max(_percent(jobs, all_jobs), _percent(pods, state.pod_count)))


def headline(run: RunRecord) -> str:
    """Return the text of a run. Sentences that are not about events are dropped as needed to meet the word limit."""
    value = {name: number for name, (number, _) in run.built_in_metrics.items()}
    events = [_failures(run, value), _overload(value), _failed_work(run, value), _unscheduled(value)]
    events = sorted((event for event in events if event.text), key=lambda event: -event.percent)
    lead = [event.text for event in events]
    interruption = " before the run was interrupted" if run.interrupted else ""
    period = f"in {format_duration(run.until_ns)}{interruption}"
    if not value["pods_arrived"]:
        return _sentences(*lead, f"No pods arrived {period}.", _rejections(run))
    running = f"{value['running_mean']:,.0f}"
    arrivals = (
        f"{counted(int(value['pods_arrived']), 'pod')} arrived {period}; "
        f"{running} {'was' if running == '1' else 'were'} running on average."
    )
    # The details are dropped from the end until the text is short enough. The user asked for what a reporter measures,
    # so its sentences come early.
    routine = [_waits(value, has_events=bool(events)), _utilization(value)]
    if run.interrupted:
        # The sentence about arrivals reports the interruption, of which a reader must learn however long the text is.
        details = [arrivals, *run.reporter_sentences, *routine]
        least_kept = 1
    else:
        details = [*run.reporter_sentences, arrivals, *routine]
        least_kept = 0 if events else 1
    rejections = _rejections(run)
    while len(details) > least_kept and len(_sentences(*lead, *details, rejections).split()) > MAX_WORDS:
        details.pop()
    return _sentences(*lead, *details, rejections)


def recovery_sentence(run: RunRecord) -> str:
    """Say how long the recoveries took and how many never ended; empty if no failure took a replica."""
    value = {name: number for name, (number, _) in run.built_in_metrics.items()}
    completed = int(value.get("recoveries_completed", 0))
    unfinished = int(value.get("recoveries_unfinished", 0))
    never = f"{counted(unfinished, 'workload')} did not recover"
    if not completed:
        return f"{never}." if unfinished else ""
    mean, longest = (_rounded_duration(value[name]) for name in ("recovery_mean", "recovery_max"))
    if completed == 1:
        took = f"One recovery took {mean}" if unfinished else f"Recovery took {mean}"
    elif mean == longest:
        took = f"{completed:,} recoveries took {mean} each"
    else:
        took = f"{completed:,} recoveries took {mean} on average and at most {longest}"
    return f"{took}, but {never}." if unfinished else f"{took}."


# -- Events ---------------------------------------------------------------------------------


def _failures(run: RunRecord, value: Values) -> _Event:
    """Describe what failed, and what that did to the replicas."""
    causes = [_node_failures(run), _spot_interruptions(value), _container_failures(run, value)]
    recovery = recovery_sentence(run)
    if recovery and not any(causes):
        first = run.recoveries.iloc[0]
        causes = [f"Replicas were first lost at {_rounded_duration(first['start_s'])} ({first['cause']})."]
    unavailable = value.get("unavailable_mean", 0.0)
    effects = [recovery]
    if unavailable >= _NOTABLE_PERCENT or (recovery and unavailable):
        missing = f"On average, {_share(unavailable)} of the replicas were unavailable"
        if recovery and not value["recoveries_completed"]:
            effects = [f"{missing}, and they did not recover."]
        else:
            effects = [f"{missing}.", recovery]
    if stuck := int(value.get("rollouts_stuck", 0)):
        causes.append(f"{counted(stuck, 'rollout')} got stuck.")
    text = _sentences(*causes, *effects)
    return _Event(text, max(unavailable, _downtime_percent(run)) if text else 0.0)


def _node_faults(run: RunRecord) -> pd.DataFrame:
    """Return the faults that took a node out of service, except the terminations of spot nodes."""
    faults = run.frames.faults
    spot_names = faults.loc[faults["detail"] == SPOT_WARNING, "fault"]
    return faults[faults["detail"].isin(_NODE_FAILURES) & ~faults["fault"].isin(spot_names)]


def _node_failures(run: RunRecord) -> str:
    if not run.built_in_metrics["faults_told"][0]:
        return ""
    faults = _node_faults(run).drop_duplicates(["node", "start_ns"])
    if not len(faults):
        return ""
    nodes = faults["node"].nunique()
    first = _rounded_duration(faults["start_ns"].min() / SECOND_NS)
    if faults["start_ns"].min() == faults["start_ns"].max():
        return f"{counted(nodes, 'node')} failed at {first}."
    times = f" {len(faults):,} times" if len(faults) > nodes else ""
    return f"{counted(nodes, 'node')} failed{times}, first at {first}."


def _downtime_percent(run: RunRecord) -> float:
    """Return the mean number of failed nodes, as a percentage of the failed and ready nodes."""
    faults = _node_faults(run)
    failed_nodes = float((faults["end_ns"] - faults["start_ns"]).astype(np.float64).sum()) / max(run.until_ns, 1)
    return _percent(failed_nodes, failed_nodes + run.built_in_metrics["nodes_ready_mean"][0])


def _spot_interruptions(value: Values) -> str:
    if not value.get("spot_interruptions"):
        return ""
    nodes, pods = (int(value[name]) for name in ("spot_interruptions", "spot_pods_lost"))
    return f"Spot interruptions took {counted(nodes, 'node')} with {counted(pods, 'pod')}."


def _container_failures(run: RunRecord, value: Values) -> str:
    if not value["faults_told"] and not value["healing_told"]:
        return ""
    reasons = run.frames.healing["reason"]
    faults = run.frames.faults
    counts = {
        "were OOM-killed": (reasons == OOM_KILLED).sum(),
        "crashed": (reasons == CRASHED).sum(),
        "hung": (faults["pod"].notna() & (faults["fault"] == "hang")).sum(),
    }
    predicates = [f"{verb} {counted(int(count), 'time')}" for verb, count in counts.items() if count]
    text = f"Containers {joined(predicates)}." if predicates else ""
    if evictions := int(value.get("memory_evictions", 0)):
        return _sentences(text, f"Nodes that were short of memory evicted pods {counted(evictions, 'time')}.")
    return text


def _overload(value: Values) -> _Event:
    if throttled := value.get("cpu_throttled_percent"):
        return _Event(f"Throttling withheld {_share(throttled)} of the CPU that pods wanted.", throttled)
    overload = value.get(OVERLOAD, 0.0)
    # With `usage`, pods can use idle CPU above their requests, and only throttling harms them.
    if "cpu_throttled_percent" in value or overload < _NOTABLE_OVERLOAD_PERCENT:
        return _Event("", 0.0)
    return _Event(f"Pods were overloaded: {_share(overload)} of the CPU demand exceeded their requests.", overload)


def _failed_work(run: RunRecord, value: Values) -> _Event:
    work = run.failed_work
    failed = [counted(count, noun) for count, noun in ((work.jobs, "job"), (work.pods, "pod")) if count]
    text = f"{joined(failed)} failed." if failed else ""
    if too_large := int(value.get("jobs_too_large", 0)):
        text = _sentences(text, f"{_were(too_large, 'job')} too large for the cluster.")
    return _Event(text, max(work.percent, _percent(too_large, value.get("jobs_submitted", 0))))


def _unscheduled(value: Values) -> _Event:
    percent = _percent(value["pods_never_placed"], value["pods_arrived"])
    return _Event(_never_scheduled(value) if percent >= _NOTABLE_PERCENT else "", percent)


# -- The ordinary run -------------------------------------------------------------------------


def _waits(value: Values, *, has_events: bool) -> str:
    if not value["pending_max"] > 0 and not value["pods_never_placed"]:
        # After an outage, the sentence would read as if all had been well.
        return "" if has_events else "Every pod was scheduled on arrival."
    p95, p99 = (format_metric(value[f"pending_{name}"], "s") for name in ("p95", "p99"))
    unscheduled = "" if _unscheduled(value).text else _never_scheduled(value)
    return _sentences(f"The p95 wait time was {p95}, and the p99 wait time was {p99}.", unscheduled)


def _never_scheduled(value: Values) -> str:
    pods = int(value["pods_never_placed"])
    return f"{_were(pods, 'pod')} never scheduled." if pods else ""


def _utilization(value: Values) -> str:
    stem = "cpu" if math.isfinite(value["cpu_requested_mean"]) else "gpu"  # a pool of GPUs has no cores
    if math.isfinite(value.get(f"{stem}_requested_mean", math.nan)):
        requested, used = (format_metric(value[f"{stem}_{name}_mean"], "percent") for name in ("requested", "used"))
        return f"Pods requested {requested} of the allocatable {stem.upper()} of ready nodes and used {used}."
    return "The nodes had no allocatable CPU." if value["nodes_ready_mean"] else "No node was ready."


def _rejections(run: RunRecord) -> str:
    """Describe the admission rejections and their most frequent reason; empty if there were none."""
    events = run.frames.events
    reasons = events.loc[events["event"] == "FailedCreate", "detail"].value_counts()
    if not len(reasons):
        return ""
    others = f" (the most frequent of {len(reasons):,} reasons)" if len(reasons) > 1 else ""
    return f"Admission rejected {counted(int(reasons.sum()), 'pod creation')}: {reasons.index[0]}{others}."


# -- Words ------------------------------------------------------------------------------------


def _sentences(*sentences: str) -> str:
    return " ".join(filter(None, sentences))


def _were(count: int, noun: str) -> str:
    return f"{counted(count, noun)} {'was' if count == 1 else 'were'}"


def _percent(part: float, total: float) -> float:
    return 100.0 * part / total if total else 0.0


def _share(percent: float) -> str:
    """Format a positive percentage so that it does not round to zero."""
    return format_metric(percent, "percent") if percent >= 0.05 else "less than 0.1\u00a0%"


def _rounded_duration(seconds: float) -> str:
    return format_metric(round(seconds) if seconds >= 1 else seconds, "s")
