"""Read the times and the job columns of a table of pods: job, gang, minimum count, topology, tenant and estimate."""

from __future__ import annotations

import re
from typing import Final

import numpy as np
import numpy.typing as npt

from k8slab.datasets.tables.cells import NO_VALUE
from k8slab.datasets.tables.reader import FrameReader
from k8slab.domain.arrays import Ints
from k8slab.domain.columns import NEVER, Codes
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.job_columns import ESTIMATE_S, GANG, JOB, MIN_COUNT, TENANT, TOPOLOGY_KEY
from k8slab.domain.pod_spec import HOSTNAME, ZONE
from k8slab.units import duration_ns

# Seconds per unit.
TIME_UNITS: Final = {
    "ns": 1e-9,
    "us": 1e-6,
    "ms": 1e-3,
    **dict.fromkeys(("s", "sec", "secs", "seconds"), 1.0),
    **dict.fromkeys(("min", "mins", "minutes"), 60.0),
    **dict.fromkeys(("h", "hours"), 3600.0),
    **dict.fromkeys(("d", "days"), 86400.0),
}
_CLOCK: Final = re.compile(r"(?:(\d+)-)?(\d+):([0-5]\d):([0-5]\d(?:\.\d+)?)")
_TOPOLOGY_KEYS: Final = {"zone": ZONE, "hostname": HOSTNAME, "node": HOSTNAME}
_MAX_SECONDS: Final = 2**33


def parse_seconds(text: str, unit_s: float = 1.0) -> float:
    """Parse a number, a duration such as "1h30m", or Slurm's "D-HH:MM:SS". Raises ValueError for other text.

    A plain number and the result are in units of `unit_s` seconds.

    >>> parse_seconds("2.5"), parse_seconds("1h30m"), parse_seconds("1-00:00:05")
    (2.5, 5400.0, 86405.0)
    """
    try:
        return float(text)
    except ValueError:
        if match := _CLOCK.fullmatch(text):
            seconds = int(match[1] or 0) * 86400 + int(match[2]) * 3600 + int(match[3]) * 60 + float(match[4])
        else:
            seconds = duration_ns(text.replace(" ", "")) / SECOND_NS
    return seconds / unit_s


def nanoseconds(seconds: npt.NDArray[np.float64]) -> Ints:
    """Convert seconds to nanoseconds, with NEVER for infinite and missing values.

    Times are rounded to microseconds, so that decimal fractions that add up in the input also add up here.
    """
    finite = np.isfinite(seconds)
    return np.where(finite, np.rint(np.where(finite, seconds, 0) * 1e6).astype(np.int64) * 1000, NEVER)


def topology_key(text: str) -> str:
    """Expand "zone" and "hostname" to the standard node labels."""
    return _TOPOLOGY_KEYS.get(text.lower(), text)


def read_seconds(reader: FrameReader, column: str) -> npt.NDArray[np.float64]:
    """Return a column of times that are not negative, with NaN for empty cells."""

    def parse(text: str) -> float | None:
        if text.lower() in NO_VALUE:
            return None
        seconds = parse_seconds(reader.table.numbers.number(text))
        if not 0 <= seconds < _MAX_SECONDS:
            raise ValueError(text)
        return seconds

    found = reader.parsed(column, parse, 'seconds, 0 or more, or a duration such as "1h30m"')
    return np.array(found.values, dtype=np.float64)[found.codes]


def read_job_labels(reader: FrameReader) -> dict[str, Codes[str]]:
    """Return the labels that the job columns stand for."""
    labels = {key: reader.texts(column) for column, key in (("job", JOB), ("tenant", TENANT)) if column in reader}
    if "gang" in reader:
        jobs = labels.get(JOB) or reader.texts(reader.table.layout.key)
        pairs = zip(reader.texts("gang").to_array().tolist(), jobs.to_array().tolist(), strict=True)
        labels[GANG] = Codes.of(_gang_name(cell, job) for cell, job in pairs)
    if "topology_key" in reader:
        labels[TOPOLOGY_KEY] = Codes.of(key and topology_key(key) for key in reader.texts("topology_key").to_array())
        _require_gang(reader, labels, "topology_key", labels[TOPOLOGY_KEY].codes >= 0)
    return labels


def read_job_arrays(reader: FrameReader, labels: dict[str, Codes[str]]) -> dict[str, npt.NDArray[np.float64]]:
    """Return the minimum counts and the estimates. `labels` are the pods' labels."""
    arrays = {}
    if "min_count" in reader:
        counts = reader.integers("min_count", 0, 2**31 - 1)
        _require_gang(reader, labels, "min_count", counts > 1)
        arrays[MIN_COUNT] = np.where(counts > 0, counts, np.nan)
    if "estimate_s" in reader:
        arrays[ESTIMATE_S] = read_seconds(reader, "estimate_s")
    elif "estimate_ns" in reader:
        estimates = reader.durations("estimate_ns")
        arrays[ESTIMATE_S] = np.where(estimates == NEVER, np.nan, estimates / SECOND_NS)
    return arrays


def _gang_name(cell: str | None, job: str | None) -> str | None:
    word = (cell or "").lower()
    if word in NO_VALUE or word in ("false", "no"):
        return None
    return job if word in ("true", "yes") else cell


def _require_gang(
    reader: FrameReader, labels: dict[str, Codes[str]], column: str, is_set: npt.NDArray[np.bool_]
) -> None:
    if GANG not in labels and is_set.any():
        row = int(np.argmax(is_set))
        reader.fail(row, column, reader.texts(column)[row], "a gang column too, because it applies to gangs only")
