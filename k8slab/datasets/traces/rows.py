"""`JobRows`: the jobs of a file while a loader checks, drops and imputes them."""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, Final, TypeAlias

import numpy as np
import numpy.typing as npt

from k8slab.datasets import _parts
from k8slab.datasets.traces.card import DROPPED, IMPUTED, TraceCard
from k8slab.datasets.traces.trace import Trace
from k8slab.domain.arrays import Ints
from k8slab.domain.columns import Names
from k8slab.domain.notices import Notice
from k8slab.errors import InputError
from k8slab.units import counted

Mask: TypeAlias = npt.NDArray[np.bool_]
Numbers: TypeAlias = npt.NDArray[np.float64]

MAX_SECONDS: Final = 2**33  # 272 years, which int64 nanoseconds can hold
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
}
_INTEGERS: Final = ("pods", "cpu_milli", "gpu_milli", "priority")
_MAXIMUM: Final = {"pods": 2**40, "cpu_milli": 2**40, "gpu_milli": 2**40, "memory_bytes": 2**53, "priority": 2**31}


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
    content : bytes
        The input, for its checksum.
    """

    file: str
    lines: Ints
    position: str = "line"
    content: bytes = b""
    notices: list[Notice] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.kept = np.ones(len(self.lines), dtype=np.bool_)
        self.imputed = np.zeros(len(self.lines), dtype=np.bool_)

    def __len__(self) -> int:
        return len(self.lines)

    def locate(self, row: int) -> str:
        """Return the file and the position of a row, for messages."""
        return f"{self.file}, {self.position} {self.lines[row]}"

    def reject(self, invalid: Mask, name: str, values: Sequence[Any] | npt.NDArray[Any], expected: str) -> None:
        """Raise InputError for the first invalid row that has not been dropped."""
        for row in np.flatnonzero(invalid & self.kept)[:1].tolist():
            raise InputError(f"{self.locate(row)}: {name} is {_show(values[row])}; expected {expected}")

    def check_seconds(self, name: str, seconds: Numbers) -> None:
        """Reject negative and implausibly large times. Missing ones pass."""
        self.reject(seconds < 0, name, seconds, "a time that is not negative")
        self.reject(seconds >= MAX_SECONDS, name, seconds, "seconds. The number is too large; check its unit")

    def drop(self, mask: Mask, cause: str, noun: str = "job") -> None:
        """Drop rows, and report them as "skipped N jobs CAUSE"."""
        self._report(DROPPED, mask, "skipped {} " + cause, noun)
        self.kept &= ~mask

    def impute(self, mask: Mask, text: str) -> None:
        """Report rows with an assumed value. "{}" in `text` stands for "N jobs". Call it after `drop`."""
        self._report(IMPUTED, mask, text, "job")
        self.imputed |= mask

    def note(self, mask: Mask, text: str) -> None:
        """Report rows with a property that is not modeled."""
        self._report("not-modeled", mask, text, "job")

    def _report(self, code: str, mask: Mask, text: str, noun: str) -> None:
        rows = np.flatnonzero(mask & self.kept)
        if len(rows):
            first = f" (first in {self.position} {self.lines[rows[0]]})" if len(rows) < self.kept.sum() else ""
            message = f"{self.file}: {text.replace('{}', counted(len(rows), noun), 1)}{first}"
            self.notices.append(Notice(code, message, len(rows)))

    def finish(self, columns: dict[str, Any], format_name: str, source: str, citation: str) -> Trace:
        """Build the trace from columns of `Trace.jobs`, each with a value for every row."""
        import pandas as pd

        if not self.kept.any():
            causes = "".join(f". {notice}" for notice in self.notices if notice.code == DROPPED)
            raise InputError(f"{self.file}: no job has a run time and processors{causes}")
        for name in _MAXIMUM.keys() & columns.keys():
            self.reject(np.abs(columns[name]) >= _MAXIMUM[name], name, columns[name], "less; check its unit")
        columns = {**_DEFAULTS, **columns, "job": self._unique(columns["job"])}
        jobs = pd.DataFrame({**columns, "imputed": self.imputed, "line": self.lines})[self.kept]
        jobs = jobs.astype(dict.fromkeys(_INTEGERS, np.int64)).sort_values("submit_s", kind="stable", ignore_index=True)
        origin = float(jobs["submit_s"].iloc[0])
        # Seconds since 1970 are only exact to 0.2 microseconds.
        jobs["submit_s"] = (jobs["submit_s"] - origin).round(6) if origin else jobs["submit_s"]
        digest = hashlib.sha256(self.content).hexdigest() if self.content else ""
        card = TraceCard(self.file, format_name, source, citation, digest, len(self), tuple(self.notices))
        return Trace(jobs, card, origin)

    def _unique(self, identifiers: Sequence[str]) -> npt.NDArray[np.object_]:
        written = np.array(identifiers, dtype=object)
        unique = written.copy()
        unique[self.kept] = _parts.make_unique(Names(written[self.kept].tolist())).to_array()
        self.impute(unique != written, 'added a suffix such as "/2" to the repeated identifier of {}')
        return unique


def _show(value: object) -> str:
    if value is None or value != value:
        return "missing"
    return f"{value:.15g}" if isinstance(value, float) else repr(str(value)[:80])
