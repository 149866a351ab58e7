"""The most that the jobs of a trace held at once, which is the default size of its pool."""

from typing import Final, NamedTuple

import numpy as np

from k8slab.datasets.tables.column import Mask, Numbers
from k8slab.domain.arrays import Ints

# With fewer recorded starts, the peak would be far below the size of the machine.
_MIN_RECORDED_SHARE: Final = 0.9
# Sums of Unix times are inexact, so a shorter overlap of two runs does not count.
_TOLERANCE_S: Final = 1e-5


class Runs(NamedTuple):
    """When the jobs of a file held their resources. A job has any number of runs.

    row               : int64[runs]  the row of the job
    start_s, length_s : float64[runs]  NaN if the file does not record it
    """

    row: Ints
    start_s: Numbers
    length_s: Numbers

    @classmethod
    def one_each(cls, start_s: Numbers, length_s: Numbers) -> Runs:
        """Return one run for each row."""
        return cls(np.arange(len(start_s)), start_s, length_s)


class Peak(NamedTuple):
    """The peak of each resource. It is not recorded if the file has too few starts."""

    cpu_milli: int = 0
    gpu_milli: int = 0
    is_recorded: bool = False


def recorded_peak(runs: Runs, is_kept: Mask, cpu_milli: Numbers, gpu_milli: Numbers) -> Peak:
    """Return the peak of the rows that are kept, given the total requests of each row."""
    is_recorded = is_kept[runs.row] & np.isfinite(runs.start_s) & (runs.length_s >= 0)
    if np.count_nonzero(np.bincount(runs.row[is_recorded])) < _MIN_RECORDED_SHARE * is_kept.sum():
        return Peak()
    holds = is_recorded & (runs.length_s > _TOLERANCE_S)
    start_s = runs.start_s[holds]
    order = np.argsort(np.append(start_s, start_s + runs.length_s[holds] - _TOLERANCE_S), kind="stable")

    def peak(totals: Numbers) -> int:
        held = totals[runs.row[holds]]
        # A job without a run time must fit too.
        return int(np.append(held, -held)[order].cumsum().max(initial=totals[is_kept].max()))

    return Peak(peak(cpu_milli), peak(gpu_milli), is_recorded=True)
