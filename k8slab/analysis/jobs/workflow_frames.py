"""The frame of a run's workflows, and the metrics that summarize it."""

from typing import Final
from zlib import crc32

import numpy as np
import pandas as pd

from k8slab.analysis.jobs.job_frames import seconds_of
from k8slab.analysis.jobs.outcomes import COMPLETED, TOO_LARGE
from k8slab.analysis.runtime.reporter import Frames, Metrics, Reporter
from k8slab.analysis.runtime.result_names import DISPLACED
from k8slab.domain.arrays import Floats
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.cluster.job_columns import WORKFLOW
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.metrics.run_metrics import WORKFLOW_JCT
from k8slab.domain.notices import Notice
from k8slab.simulation.workloads.specs import Job, PodStream
from k8slab.units import counted
lazy from k8slab.analysis.runtime.frame_mapping import RunFrames
lazy from k8slab.analysis.runtime.record import RunRecord

METHODS: Final = (
    "A workflow's completion time runs from its first submission to the end of its last job, and a warm-up omits whole "
    "workflows. An unfinished workflow counts until the end of a run of fixed length, and as infinite in a run to "
    "completion. The job metrics count each task of a workflow alone."
)


class WorkflowReporter(Reporter):
    """Reports the workflows of a run that has any."""

    def frames(self, run: RunRecord) -> Frames:
        return {"workflows": lambda: workflows_frame(run)} if run.world.jobs.workflows.exist else {}

    def metrics(self, run: RunRecord) -> Metrics:
        metrics = workflow_metrics(run, run._window.start_ns)
        if metrics and not run.reports_jobs:  # A comparison needs this count to notice omitted workflows.
            outcomes = run.built_frames.job_outcomes
            jobs = outcomes.submitted[outcomes.submit_ns[outcomes.submitted] >= run._window.start_ns]
            metrics["jobs_too_large"] = (int((outcomes.status[jobs] == TOO_LARGE).sum()), "count")
        return metrics

    def notices(self, run: RunRecord) -> list[Notice]:
        notices = []
        for part in run.world.workload_parts:
            if not isinstance(part, PodStream | Job):
                continue
            labels = part.labels if isinstance(part, Job) else part.pods.labels
            if WORKFLOW in labels:
                message = f"The pods of {part.name!r} form no workflows. Only those of a Workload or a trace do."
                notices.append(Notice("ignored-workflows", message))
        if not run.world.jobs.workflows.exist:
            return notices
        counts = workflows_frame(run)["status"].value_counts()
        for status, cause in ("endless", "has no end"), ("too_large", "is too large"):
            if count := int(counts.get(status, 0)):
                message = f"The workflow metrics leave out {counted(count, 'workflow')} with a job that {cause}."
                notices.append(Notice(f"{status.replace('_', '-')}-workflows", message, count))
        return [*notices, *_stage_notices(run)]


def _stage_notices(run: RunRecord) -> list[Notice]:
    """Report the stages that are gangs with a minimum of one pod, if their further pods had to wait."""
    outcomes = run.built_frames.job_outcomes
    table = outcomes.table
    is_elastic = table.nominal > 0
    jobs = np.flatnonzero(((table.size > 1) & (table.min_count == 1) & ~is_elastic)[: table.count])
    if len(jobs):
        jobs = jobs[table.per_job(np.maximum, run.history.bound_ns)[jobs] > outcomes.start_ns[jobs]]
    message = (
        f"In {counted(len(jobs), 'job')} with a min_count of 1, further pods waited behind all other jobs, whatever "
        "the queue's order. To queue each task of a stage alone, use a table of pods with the column count."
    )
    return [Notice("unordered-tasks", message, len(jobs))] if len(jobs) else []


def workflows_frame(run: RunRecord) -> pd.DataFrame:
    """Return one row per submitted workflow, by submit time."""
    outcomes = run.built_frames.job_outcomes
    workflows = run.world.jobs.workflows
    groups = workflows.groups
    rows = workflows.rows(outcomes.table.first_leaders(outcomes.submitted))
    jobs, rows = outcomes.submitted[rows >= 0], rows[rows >= 0]
    # The submitted workflows are the first ones.
    count = int(rows.max(initial=-1)) + 1
    start_ns = np.full(count, NEVER)
    np.minimum.at(start_ns, rows, outcomes.start_ns[jobs])
    end_ns = np.zeros(count, dtype=np.int64)
    np.maximum.at(end_ns, rows, outcomes.end_ns[jobs])
    completed = np.bincount(rows[outcomes.status[jobs] == COMPLETED], minlength=count)
    is_completed = completed == groups.jobs[:count]
    is_too_large = np.bincount(rows[outcomes.status[jobs] == TOO_LARGE], minlength=count) > 0
    cases = {"endless": groups.is_endless[:count], "too_large": is_too_large, "completed": is_completed}
    status = np.select(list(cases.values()), list(cases), "unfinished")
    return pd.DataFrame(
        {
            "workflow": pd.Series(groups.names.to_array()[:count], dtype=str),
            "status": pd.Series(status, dtype=str),
            "submit_s": seconds_of(groups.submit_ns[:count]),
            "start_s": seconds_of(start_ns),
            "end_s": seconds_of(np.where(is_completed, end_ns, NEVER)),
            "jct_s": seconds_of(np.where(is_completed, end_ns - groups.submit_ns[:count], NEVER)),
            "jobs": groups.jobs[:count],
            "jobs_completed": completed,
        }
    )


def built_workflows(frames: RunFrames) -> pd.DataFrame:
    """Return the built-in frame of workflows of a run or a loaded one, even if a custom reporter uses its name."""
    displaced = getattr(frames, DISPLACED + "workflows", None)
    return frames.workflows if displaced is None else displaced


def omitted_workflows(run: RunRecord) -> int:
    """Return a code for the set of workflows that are too large for the cluster, or 0 if there are none."""
    # A live run would compute all its metrics to list them.
    has_workflows = WORKFLOW_JCT in run.built_in_metrics if run._is_loaded else run.world.jobs.workflows.exist
    if not has_workflows:
        return 0
    frame = built_workflows(run.built_frames)
    names = sorted(frame.loc[frame["status"] == "too_large", "workflow"])
    return crc32(repr(names).encode()) + 1 if names else 0


def measured_workflows(frame: pd.DataFrame, warmup_ns: int) -> pd.DataFrame:
    """Return the workflows that began after the warm-up, and can complete on the cluster."""
    return frame[(frame["submit_s"] >= warmup_ns / SECOND_NS) & frame["status"].isin(["completed", "unfinished"])]


def workflow_metrics(run: RunRecord, warmup_ns: int) -> Metrics:
    """Return the metrics of the workflows that began after the warm-up.

    They leave out only those that cannot complete on the cluster, so a queue cannot gain by leaving one unfinished.
    """
    if not run.world.jobs.workflows.exist:
        return {}
    frame = measured_workflows(workflows_frame(run), warmup_ns)
    # A run to completion ends early if a policy gives up, so its end is no bound that all policies share.
    end_s = np.inf if run.to_completion and not run.interrupted else run.until_ns / SECOND_NS
    times_s = np.sort(frame["jct_s"].fillna(end_s - frame["submit_s"]).to_numpy())
    completed = int(frame["jct_s"].count())
    return {
        "workflows_completed": (completed, "count"),
        "workflows_unfinished": (len(frame) - completed, "count"),
        "workflow_jct_mean": (float(times_s.mean()) if len(times_s) else np.nan, "s"),
        "workflow_jct_p50": (_quantile(times_s, 0.5), "s"),
        "workflow_jct_p95": (_quantile(times_s, 0.95), "s"),
        "workflow_jct_max": (_quantile(times_s, 1.0), "s"),
    }


def _quantile(ascending: Floats, level: float) -> float:
    """Interpolate as NumPy does, which would give NaN beside an infinite value."""
    if not len(ascending):
        return np.nan
    position = level * (len(ascending) - 1)
    low, high = float(ascending[int(position)]), float(ascending[int(np.ceil(position))])
    return high if high in (low, np.inf) else low + (high - low) * (position % 1)
