"""Read the JSON workloads of the Batsim simulator.

A job has a number of hosts (`res`), a submit time, an optional time limit (`walltime`) and a profile. Only delay
profiles and sequences of them state a run time. The others depend on Batsim's model of the platform.
"""

import json
import re
from dataclasses import replace
from typing import Any, Final

import numpy as np

from k8slab.datasets.tables.column import Numbers
from k8slab.datasets.traces.rows import JobRows
from k8slab.datasets.traces.trace import Trace
from k8slab.errors import InputError
from k8slab.files.documents import parse_json
from k8slab.files.text import decode
from k8slab.limits import MAX_NESTING
from k8slab.validation import is_number

BATSIM_CITATION: Final = (
    "Dutot, Mercier, Poquet, Richard: Batsim: a Realistic Language-Independent Resources and Jobs Management Systems "
    "Simulator. JSSPP 2016."
)
_DELAYS: Final = ("delay", "DelayProfile")
_SEQUENCES: Final = ("composed", "sequential_composition", "SequentialCompositionProfile")
_JOB_LIST: Final = re.compile(r'"jobs"\s*:\s*\[\s*')
_SEPARATOR: Final = re.compile(r"[\s,]*")


def read_batsim(content: bytes, file: str, drop_negative_times: bool = False) -> Trace:
    """Read a workload. Each host counts as one processor, and a job is stopped at its walltime, as in Batsim."""
    text = decode(content, file)
    document = parse_json(text, file)
    jobs, profiles = (document.get(key) if isinstance(document, dict) else None for key in ("jobs", "profiles"))
    if not jobs or not isinstance(jobs, list) or not isinstance(profiles, dict):
        raise InputError(f'{file}: expected a Batsim workload, which has a list of "jobs" and an object of "profiles"')
    rows = _job_rows(text, file, jobs)
    rows.drop_negative_times = drop_negative_times
    rows.reject(np.array([not isinstance(job, dict) for job in jobs]), "the job", jobs, "an object")
    identifiers = [job.get("id") for job in jobs]
    rows.reject(np.array([value is None for value in identifiers]), "id", identifiers, "a string or a number")
    submit, hosts = _numbers(rows, jobs, "subtime"), _numbers(rows, jobs, "res")
    walltime = _numbers(rows, jobs, "walltime", default=-1)
    walltime[walltime == -1] = np.nan
    rows.check_start("subtime", submit)
    rows.check_seconds("subtime", submit)
    rows.check_seconds("walltime", walltime)
    rows.reject((hosts < 1) | (hosts % 1 > 0), "res", hosts, "a whole number, 1 or more")

    known: dict[str, float] = {}
    run = np.array([_run_time(job.get("profile"), profiles, known, rows.locate(row)) for row, job in enumerate(jobs)])
    rows.drop(np.isnan(run) & np.isnan(walltime), "with neither a delay profile nor a walltime")
    rows.impute(np.isnan(run), "used the walltime as the run time of {} without a delay profile")
    rows.impute(run > walltime, "cut the run time of {} to the walltime")
    duration = np.fmin(run, walltime)
    rows.check_seconds("the run time", duration)
    columns = {
        "job": [str(value) for value in identifiers],
        "submit_s": submit,
        "duration_s": duration,
        "estimate_s": walltime,
        "pods": hosts,
        "tenant": [None if job.get("user") is None else str(job["user"]) for job in jobs],
    }
    source = " ".join(str(document.get("description") or "not stated in the file").split())
    size = document.get("nb_res")
    if size is not None and not (_is_finite(size) and 0 < size < 2**40 and size % 1 == 0):
        raise InputError(f"{file}: nb_res is {size!r}; expected a whole number, 1 or more")
    trace = rows.finish(columns, "Batsim workload", source, BATSIM_CITATION)
    return replace(trace, processors=size and int(size), counts_processors=True)


def _job_rows(text: str, file: str, jobs: list[Any]) -> JobRows:
    """Locate the jobs by line, or by position if they share lines."""
    decoder = json.JSONDecoder()
    for match in _JOB_LIST.finditer(text):
        lines: list[int] = []
        offset, line = match.end(), text.count("\n", 0, match.end()) + 1
        while text[offset] != "]":
            lines.append(line)
            gap = _SEPARATOR.match(text, decoder.raw_decode(text, offset)[1])
            assert gap is not None
            offset, line = gap.end(), line + text.count("\n", offset, gap.end())
        if len(set(lines)) == len(lines) == len(jobs):
            return JobRows(file, np.array(lines))
    return JobRows(file, np.arange(len(jobs)), "line 1, job" if "\n" not in text.strip() else "job")


def _numbers(rows: JobRows, jobs: list[dict[str, Any]], key: str, default: float | None = None) -> Numbers:
    values = [default if job.get(key) is None else job[key] for job in jobs]
    rows.reject(np.array([not _is_finite(value) for value in values]), key, values, "a number")
    return np.array(values, dtype=np.float64)


def _is_finite(value: Any) -> bool:
    return is_number(value) and abs(value) < 2**63


def _run_time(name: object, profiles: dict[str, Any], known: dict[str, float], where: str, depth: int = 0) -> float:
    """Return the seconds that a profile takes, or NaN if they depend on the platform. `known` caches the results."""
    name = str(name)
    if name in known:
        return known[name]
    profile = profiles.get(name)
    if not isinstance(profile, dict):
        raise InputError(f'{where}: the profile {name!r} is not among the "profiles"')
    if depth > MAX_NESTING:
        raise InputError(f"{where}: the profile {name!r} contains itself")
    seconds = np.nan
    if profile.get("type") in _DELAYS:
        seconds = _amount(profile.get("delay"), f"{where}: the delay of profile {name!r}")
    elif profile.get("type") in _SEQUENCES and isinstance(profile.get("seq"), list):
        repeat = _amount(profile.get("repeat", profile.get("nb", 1)), f"{where}: repeat of profile {name!r}")
        seconds = repeat * sum(_run_time(part, profiles, known, where, depth + 1) for part in profile["seq"])
    known[name] = seconds
    return seconds


def _amount(value: Any, what: str) -> float:
    if not _is_finite(value) or value < 0:
        raise InputError(f"{what} is {value!r}; expected a number that is not negative")
    return float(value)
