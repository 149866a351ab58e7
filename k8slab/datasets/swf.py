"""Read job logs of parallel machines in the Standard Workload Format.

See cs.huji.ac.il/labs/parallel/workload/swf.html. Each line describes one job with 18 numbers, where -1 means unknown.
Lines that start with ";" are the header.
"""

from __future__ import annotations

import io
import zipfile
import zlib
from os import PathLike
from pathlib import Path
from typing import Final

import numpy as np

from k8slab import limits
from k8slab.datasets import _parts
from k8slab.datasets.workload import Workload
from k8slab.domain.arrays import Ints
from k8slab.domain.columns import Codes, Names
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.notices import Notice, emit_warnings
from k8slab.errors import InputError
from k8slab.files.text import decode, read_bytes, read_limited
from k8slab.units import Quantity, counted, memory_bytes
from k8slab.validation import check_integer

FIELDS: Final = 18
_NUMBER, _SUBMIT, _RUN, _USED_CPUS, _USED_KIB, _REQUESTED_CPUS, _REQUESTED_KIB, _STATUS, _USER = (
    0,
    1,
    3,
    4,
    6,
    7,
    9,
    10,
    11,
)
# statuses of a partial execution: to be continued, last and completed, last and failed
_PARTIAL_STATUSES: Final = (2, 3, 4)


def swf(path: str | PathLike[str], *, cores_per_pod: int = 16, memory_per_core: Quantity = "1Gi") -> Workload:
    """Read a job log in the Standard Workload Format as a workload with arrival times and durations.

    A job's pods arrive at its submit time, run for its run time, and request one core per processor. The user becomes
    the namespace, and the job number the label "job". Jobs that never ran are skipped with a notice.

    Parameters
    ----------
    path : str or path
        An .swf file, which may be compressed with gzip or zip.
    cores_per_pod : int, default 16
        A job with more processors is split into pods of this size and one pod for the remainder.
    memory_per_core : str or number, default "1Gi"
        The memory request per core, as a Kubernetes quantity, for jobs without memory data.

    Returns
    -------
    Workload
        The pods, with `arrival_ns` and `duration_ns` set.

    Raises
    ------
    InputError
        If the file is not a valid log. The message names the file and the line.
    """
    cores = check_integer(cores_per_pod, "cores_per_pod", 1)
    file = Path(path)
    logged = _without_parts(_read(file))
    jobs = logged[(logged[:, _RUN] > 0) & (_processors(logged) > 0)]
    if not len(jobs):
        raise InputError(f"{file.name}: no job has a run time and processors")
    processors = _processors(jobs)
    pods = -(-processors // cores)
    limits.PODS.check(pods.sum(dtype=np.float64), file.name)
    skipped = len(logged) - len(jobs)
    message = f"{file.name}: skipped {counted(skipped, 'job')} without run time or processors"
    notices = [Notice("skipped-rows", message, skipped)] if skipped else []
    emit_warnings(notices)
    job = np.repeat(np.arange(len(jobs)), pods)
    nth = np.arange(len(job)) - np.repeat(np.cumsum(pods) - pods, pods)
    width = np.minimum(cores, processors[job] - nth * cores)
    kib = np.where(jobs[:, _REQUESTED_KIB] > 0, jobs[:, _REQUESTED_KIB], jobs[:, _USED_KIB])
    bytes_per_core = np.where(kib > 0, kib * 1024, memory_bytes(memory_per_core, "memory_per_core"))
    submitted = jobs[:, _SUBMIT] - jobs[:, _SUBMIT].min()
    numbers = jobs[job, _NUMBER].tolist()
    return Workload.of(
        Names([f"job-{number}-{part}" for number, part in zip(numbers, nth.tolist(), strict=True)]),
        _parts.freeze(np.stack([width * 1000, width * bytes_per_core[job], np.ones_like(width)], axis=1)),
        namespaces=Codes.of([f"user-{user}" for user in jobs[job, _USER].tolist()]),
        labels={"job": Codes.of([str(number) for number in numbers])},
        source=f"{file.name}, Standard Workload Format",
        arrival_ns=submitted[job] * SECOND_NS,
        duration_ns=jobs[job, _RUN] * SECOND_NS,
        notices=notices,
    )


def _without_parts(lines: Ints) -> Ints:
    """Keep one line per job. An interrupted job has a summary line and a line per partial execution."""
    is_part = np.isin(lines[:, _STATUS], _PARTIAL_STATUSES)
    return lines[~is_part | ~np.isin(lines[:, _NUMBER], lines[~is_part, _NUMBER])]


def _processors(jobs: Ints) -> Ints:
    return np.where(jobs[:, _USED_CPUS] > 0, jobs[:, _USED_CPUS], jobs[:, _REQUESTED_CPUS])


def _read(file: Path) -> Ints:
    """Parse the log as int64[jobs, 18], truncating fractions."""
    rows = []
    for number, line in enumerate(_text(file).splitlines(), start=1):
        words = line.split()
        if not words or words[0].startswith(";"):
            continue
        try:
            # Some logs have fractional times, although the format specifies integers.
            row = [int(float(word)) for word in words]
        except (ValueError, OverflowError):
            raise InputError(f"{file.name}, line {number}: {line.strip()[:80]!r} has non-numeric fields") from None
        if len(row) != FIELDS:
            raise InputError(f"{file.name}, line {number}: {len(row)} fields; expected {FIELDS}")
        if max(row) >= 2**63 or min(row) < -(2**63) or max(row[_SUBMIT], row[_RUN]) >= 2**33:
            raise InputError(f"{file.name}, line {number}: a number is too large; times are in seconds")
        rows.append(row)
    if not rows:
        raise InputError(f"{file.name}: no jobs found; expected lines of {FIELDS} numbers")
    return np.array(rows, dtype=np.int64)


def _text(file: Path) -> str:
    content = read_bytes(file, "a log")
    if file.suffix == ".zip":
        try:
            with io.BytesIO(content) as compressed, zipfile.ZipFile(compressed) as archive:
                names = archive.namelist()
                with archive.open(next((name for name in names if name.endswith(".swf")), names[0])) as stream:
                    content = read_limited(stream, file.name, compressed)
        except (OSError, EOFError, IndexError, RuntimeError, zipfile.BadZipFile, zlib.error) as error:
            raise InputError(f"cannot read {str(file)!r}: the zip file is empty, encrypted or damaged") from error
    return decode(content, file.name, errors="replace")  # comments may be in any encoding
