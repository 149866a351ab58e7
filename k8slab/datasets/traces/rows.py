"""`JobRows`: the jobs of a file while a loader checks, drops and imputes them."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, Final

import numpy as np
import numpy.typing as npt
lazy import pandas as pd

from k8slab.datasets import _parts
from k8slab.datasets.tables.column import Mask, Numbers, show_cell
from k8slab.datasets.tables.times import MAX_SECONDS, MIN_UNIX_SECONDS
from k8slab.datasets.traces.card import DROPPED, IMPUTED, TraceCard
from k8slab.datasets.traces.peak import Peak, Runs, recorded_peak
from k8slab.datasets.traces.pods import REQUESTS
from k8slab.datasets.traces.trace import Trace
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import Names
from k8slab.domain.notices import Notice
from k8slab.errors import InputError
from k8slab.units import counted

# The columns of `Trace.jobs`, with the value of each in a trace that lacks it.
_DEFAULTS: Final[dict[str, Any]] = {
    "job": None,
    "submit_s": 0.0,
    "duration_s": np.inf,
    "estimate_s": np.nan,
    "pods": 1,
    "cpu_milli": 1000,
    "memory_bytes": np.nan,
    "gpu_milli": 0,
    "gpu_model": None,
    "tenant": None,
    "priority": 0,
    "min_count": np.nan,
    "topology_key": None,
    "max_per_node": np.nan,
    "nodes": np.nan,
}
STANDARD_COLUMNS: Final = tuple(_DEFAULTS)
_INTEGERS: Final = ("pods", "cpu_milli", "gpu_milli", "priority")
_MAXIMUM: Final = {"pods": 2**40, "cpu_milli": 2**40, "gpu_milli": 2**40, "memory_bytes": 2**53, "priority": 2**31}


def first_positive(*columns: Numbers) -> Numbers:
    """Return each row's value from the first column in which it is positive, or NaN."""
    return np.select([column > 0 for column in columns], columns, np.nan)


@dataclass
class JobRows:
    """The rows of one input, with a record of what happened to them.

    Attributes
    ----------
    file : str
        The name of the input.
    lines : int64[rows]
        The position of each row in the input.
    position : str
        What `lines` counts, such as "line" or "row".
    drop_negative_times : bool
        Whether a row from before the trace's start is dropped instead of rejected.
    repair_dependencies : bool
        Whether unknown parents and cycles are left out instead of rejected.
    runs : Runs, optional
        When the jobs ran, if the input records it.
    epoch_s : float, optional
        The Unix time from which the submit times count, if the input states it. It is 0 for dates.
    """

    file: str
    lines: Ints
    position: str = "line"
    drop_negative_times: bool = False
    repair_dependencies: bool = False
    notices: list[Notice] = field(default_factory=list)
    runs: Runs | None = None
    epoch_s: float | None = None

    def __post_init__(self) -> None:
        self.kept = np.ones(len(self.lines), dtype=np.bool_)
        self.dropped = np.zeros(len(self.lines), dtype=np.bool_)
        self.imputed = np.zeros(len(self.lines), dtype=np.bool_)

    def __len__(self) -> int:
        return len(self.lines)

    def locate(self, row: int) -> str:
        """Return the file and the position of a row, for messages."""
        return f"{self.file}, {self.position} {self.lines[row]}"

    def reject(self, invalid: Mask, name: str, values: Sequence[Any] | npt.NDArray[Any], expected: str) -> None:
        """Raise InputError for the first invalid row that has not been dropped."""
        if (invalid & self.kept).any():
            row = np.flatnonzero(invalid & self.kept).item(0)
            raise InputError(f"{self.locate(row)}: {name} is {show_cell(values[row])}; expected {expected}")

    def check_seconds(self, name: str, seconds: Numbers) -> None:
        """Reject negative and implausibly large times. Missing ones pass."""
        self.reject(seconds < 0, name, seconds, "a time that is not negative")
        self.reject(seconds >= MAX_SECONDS, name, seconds, "seconds. The number is too large; check its unit")

    def check_start(self, name: str, seconds: Numbers) -> None:
        """Drop or reject the rows with a point in time before the start of the trace."""
        if self.drop_negative_times:
            self.drop(seconds < 0, "from before the start of the trace", "row")
        remedy = "To skip such rows, use --drop-negative-times, or drop_negative_times=True in Python"
        self.reject(seconds < 0, name, seconds, f"a time that is not negative. {remedy}")

    def drop(self, mask: Mask, cause: str, noun: str = "job") -> None:
        """Drop rows, and report them as "skipped N jobs CAUSE"."""
        self._report(DROPPED, mask, "skipped {} " + cause, noun)
        self.dropped |= mask & self.kept
        self.kept &= ~mask

    def impute(self, mask: Mask, text: str, noun: str = "job") -> None:
        """Report rows with an assumed value. "{}" in `text` stands for "N jobs". Call it after `drop`."""
        self._report(IMPUTED, mask, text, noun)
        self.imputed |= mask

    def note(self, mask: Mask, text: str, code: str = "not-modeled", noun: str = "job") -> None:
        """Report rows with a property that is not modeled, or with another `code`."""
        self._report(code, mask, text, noun)

    def _report(self, code: str, mask: Mask, text: str, noun: str) -> None:
        rows = np.flatnonzero(mask & self.kept)
        if len(rows):
            first = f" (first in {self.position} {self.lines[rows[0]]})" if len(rows) < self.kept.sum() else ""
            message = f"{self.file}: {text.replace('{}', counted(len(rows), noun), 1)}{first}"
            self.notices.append(Notice(code, message, len(rows)))

    def finish(
        self,
        columns: dict[str, Any],
        format_name: str,
        source: str,
        citation: str,
        others: dict[str, Any] | None = None,
        first_task: Ints | None = None,
    ) -> Trace:
        """Build the trace from columns of `Trace.jobs` and the file's other columns, each with a value for every row.

        With `first_task`, the rows are tasks, and it gives the row that stands for the job of each.
        """
        if not self.kept.any():
            causes = "".join(f". {notice}" for notice in self.notices if notice.code == DROPPED)
            raise InputError(f"{self.file}: no job has a run time and processors{causes}")
        for name in _MAXIMUM.keys() & columns.keys():
            self.reject(np.abs(columns[name]) >= _MAXIMUM[name], name, columns[name], "less; check its unit")
        self.reject(np.isnan(columns["submit_s"]), "the submit time", columns["submit_s"], "a time")
        self.check_start("the submit time", columns["submit_s"])
        self.check_seconds("the submit time", columns["submit_s"])
        self.check_seconds("the run time", np.where(np.isinf(columns["duration_s"]), 0, columns["duration_s"]))
        columns, tasks = {**_DEFAULTS, **columns}, None
        taken = {*columns, "imputed", "line"}
        others = {f"{name}_in_file" if name in taken else name: values for name, values in (others or {}).items()}
        peak = self._peak(columns)
        if first_task is not None:
            tasks = self._merge_tasks(columns, others, first_task)
        columns |= {"job": self._unique(pd.Series(columns["job"])), "imputed": self.imputed, "line": self.lines}
        jobs = pd.DataFrame(columns | others, copy=False)
        rows = np.flatnonzero(self.kept)
        if len(rows) < len(jobs) or not jobs["submit_s"].is_monotonic_increasing:
            jobs = jobs.take(rows[np.argsort(jobs["submit_s"].to_numpy()[rows], kind="stable")])
        jobs = jobs.astype(dict.fromkeys(_INTEGERS, np.int64)).reset_index(drop=True)
        origin = float(jobs["submit_s"].iloc[0])
        # Seconds since 1970 are only exact to 0.2 microseconds.
        jobs["submit_s"] = (jobs["submit_s"] - origin).round(6) if origin else jobs["submit_s"]
        card = TraceCard(self.file, format_name, source, citation, "", len(self), tuple(self.notices))
        epoch_s = 0.0 if origin >= MIN_UNIX_SECONDS else self.epoch_s
        first_s = origin + (epoch_s or 0)
        period_s = None if epoch_s is None else (first_s, first_s + float(jobs["submit_s"].iloc[-1]))
        return Trace(jobs, card, origin, tasks=tasks, _peak=peak, _epoch_s=epoch_s, _period_s=period_s)

    def _peak(self, columns: dict[str, Any]) -> Peak:
        if self.runs is None:
            return Peak()
        pods = np.where(self.kept, columns["pods"], 0).astype(np.float64)
        return recorded_peak(self.runs, self.kept, pods * columns["cpu_milli"], pods * columns["gpu_milli"])

    def _merge_tasks(self, columns: dict[str, Any], others: dict[str, Any], first: Ints) -> pd.DataFrame:
        """Keep one row per job, with the sum of its tasks' pods and their mean requests. Return the tasks."""
        sizes = {name: columns[name] for name in ("pods", *REQUESTS)}
        tasks = pd.DataFrame(sizes | {"line": self.lines[first]} | others)
        tasks, job = tasks[self.kept].astype(dict.fromkeys(_INTEGERS[:3], np.int64)), first[self.kept]
        columns["pods"] = np.bincount(job, tasks["pods"], len(self))
        for name in REQUESTS:
            totals = np.bincount(job, tasks[name] * tasks["pods"].astype(np.float64), len(self))
            columns[name] = np.ceil(totals / np.maximum(columns["pods"], 1))
        self.imputed[first[self.kept & self.imputed]] = True
        self.kept &= first == np.arange(len(self))
        return tasks.reset_index(drop=True)

    def _unique(self, identifiers: pd.Series) -> pd.Series:
        # Integers are compared faster than their texts.
        is_unique = (identifiers if self.kept.all() else identifiers[self.kept]).is_unique
        identifiers = identifiers.astype(str) if identifiers.dtype == np.int64 else identifiers
        if is_unique:
            return identifiers
        written = identifiers.to_numpy(dtype=object, na_value="")
        unique = written.copy()
        unique[self.kept] = _parts.make_unique(Names(written[self.kept].tolist())).to_array()
        self.impute(unique != written, 'added a suffix such as "/2" to the repeated identifier of {}')
        return pd.Series(unique)
