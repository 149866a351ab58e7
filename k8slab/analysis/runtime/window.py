"""The period that the metrics of a run cover: from the end of its warm-up to its end."""

from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt
lazy import pandas as pd

from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.instants import SECOND_NS
from k8slab.units import duration_ns, format_duration
lazy from k8slab.analysis.runtime.record import RunRecord


class Window(NamedTuple):
    """A period of a run. An event at `start_ns` belongs to it."""

    start_ns: int
    end_ns: int

    @property
    def length_ns(self) -> int:
        """The length, but at least 1, so that it can divide."""
        return max(self.end_ns - self.start_ns, 1)

    @property
    def start_s(self) -> float:
        """The start in seconds."""
        return self.start_ns / SECOND_NS

    @property
    def edges_ns(self) -> Ints:
        """The window as one time bin."""
        return np.array([self.start_ns, self.start_ns + self.length_ns])

    def after(self, warmup_ns: int) -> Window:
        """Return the window that a further warm-up from time 0 leaves, such as that of a reporter."""
        return self._replace(start_ns=max(self.start_ns, warmup_ns))

    def covers(self, at_ns: npt.NDArray[Any]) -> Mask:
        """Return which events belong to the window. NEVER stands for one that did not happen."""
        return (at_ns >= self.start_ns) & (at_ns < NEVER)

    def clip(self, at_ns: npt.ArrayLike) -> Ints:
        """Move times into the window, so that their differences are the parts of intervals within it."""
        return np.clip(np.asarray(at_ns, dtype=np.int64), self.start_ns, self.end_ns)

    def lengths_ns(self, at_ns: Ints) -> Ints:
        """Return the time within the window from each of some ascending times to the next, or to the end."""
        return np.diff(self.clip(at_ns), append=self.end_ns)

    def rows(self, frame: pd.DataFrame, column: str) -> pd.DataFrame:
        """Return the rows whose time belongs to the window. The name of the column ends with its unit."""
        start = self.start_ns if column.endswith("_ns") else self.start_s
        return frame[frame[column] >= start] if self.start_ns else frame

    def split(self, edges_ns: Ints) -> Ints:
        """Return the edges of time bins with the start among them, so that no bin is partly in the window."""
        return np.union1d(edges_ns, [min(self.start_ns, edges_ns[-1])])


def warmup_words(warmup_s: float) -> str:
    """Return the words that follow the length of a run, after a space; empty without a warm-up."""
    return f" with a warm-up of {format_duration(duration_ns(warmup_s))}" if warmup_s else ""


def events_in(run: RunRecord, table: str) -> dict[str, Any]:
    """Return the columns of the rows of an event table that belong to the window of a run."""
    columns = run.world.sink.columns(table)
    if not run._window.start_ns:
        return columns
    is_covered = run._window.covers(columns["time_ns"])
    return {name: column[is_covered] for name, column in columns.items()}
