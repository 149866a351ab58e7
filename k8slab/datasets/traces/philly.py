"""Turn the JSON job log of Microsoft's Philly trace into a table with one row per job."""

from typing import Any

import numpy as np
lazy import pandas as pd

from k8slab.datasets.tables.column import Cells
from k8slab.datasets.tables.times import read_times
from k8slab.datasets.traces.peak import Runs
from k8slab.datasets.traces.rows import JobRows
from k8slab.datasets.traces.table import TraceTable
from k8slab.errors import InputError


def philly_table(jobs: object, file: str) -> TraceTable:
    """Return the jobs of a parsed log. A job's run time is the sum of its attempts, and its size that of the first."""
    if not jobs or not isinstance(jobs, list) or not _is_list_of_objects(jobs[:1]) or "attempts" not in jobs[0]:
        raise InputError(f'{file}: expected the Philly job log, a list of jobs with "attempts". Save others as CSV.')
    rows = JobRows(file, np.arange(len(jobs)), "job")
    is_valid = [isinstance(job, dict) and _has_attempts(job) for job in jobs]
    rows.reject(~np.array(is_valid), "the job", jobs, 'an object with "attempts", each with a "detail" of its "gpus"')
    attempts = [attempt for job in jobs for attempt in job["attempts"]]
    counts = np.array([len(job["attempts"]) for job in jobs])
    owner = np.repeat(np.arange(len(jobs)), counts)
    frame = pd.DataFrame(attempts, columns=["start_time", "end_time"], dtype=object)
    columns = [Cells(frame[key], key, lambda at: rows.locate(owner[at])) for key in frame.columns]
    start, end = read_times(columns, "s").seconds
    rows.runs = Runs(owner, start, end - start)
    is_timed = end >= start
    timed = np.bincount(owner, is_timed, len(jobs))
    rows.drop(counts == 0, "that never started")
    rows.drop(np.isnan(np.append(np.nan, end)[np.cumsum(counts)]) | (timed == 0), "without a known run time")
    nodes: list[Any] = [next((each["detail"] for each in job["attempts"] if each.get("detail")), []) for job in jobs]
    gpus = np.array([sum(len(node["gpus"]) for node in detail) for detail in nodes])
    rows.drop(gpus == 0, "without recorded GPUs")
    rows.impute(timed < counts, "left out attempts without valid times from the run time of {}")
    frame = pd.DataFrame(jobs, columns=["jobid", "user", "vc", "status", "submitted_time"], dtype=object)
    run_time = np.bincount(owner, np.where(is_timed, end - start, 0), len(jobs))
    return TraceTable(frame.assign(attempts=counts, run_time=run_time, gpus=gpus, nodes=[*map(len, nodes)]), rows)


def _is_list_of_objects(value: object) -> bool:
    return isinstance(value, list) and all(isinstance(item, dict) for item in value)


def _has_attempts(job: dict[str, Any]) -> bool:
    if not _is_list_of_objects(job.get("attempts")):
        return False
    details = [attempt.get("detail") or [] for attempt in job["attempts"]]
    return all(_is_list_of_objects(nodes) and all(isinstance(n.get("gpus"), list) for n in nodes) for nodes in details)
