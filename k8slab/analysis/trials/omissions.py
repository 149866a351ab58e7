"""What the means of a metric leave out, and which of them can therefore be ranked.

A mean can lack four things, each with its own words:

- A *run* is `lost` if it has no finite value: the value is `missing` or `infinite`, or the run `failed`.
- An *outage* is `unfinished` if the end of the run cut it short. It counts with its elapsed time, unless that time is
  unknown and the outage is `left_out`.
- A *job* is `stranded` if a run to completion gave up on it. It has no completion time.
- A *workflow* is `omitted` if it is too large for the cluster.

A variant is not ranked in the times of jobs if it strands more jobs than its rival, or in the times of workflows if the
two omit different workflows. A run without an outage has no time to recover, and is not `lost`.
"""

from dataclasses import dataclass
from functools import cached_property
from typing import Final

import numpy as np

from k8slab.domain.arrays import Floats, Ints, Mask

# A lead stands if this share of it remains without false alarms, and without the seeds with more unfinished outages.
_STANDING_LEAD: Final = 0.5


@dataclass(frozen=True, eq=False)
class Omissions:
    """The values behind the means of one metric. Each array is [variants, seeds].

    values     : the finite values of `runs`, and otherwise NaN
    runs       : the runs that belong to a mean, including the runs that the mean leaves out
    missing    : the runs with NaN, unless there was nothing to measure
    infinite   : the runs with an infinite value
    failed     : the runs that failed
    unfinished : the number of outages that the end of the run cut short
    left_out   : the number of these that a value leaves out, because their elapsed time is unknown
    spurious   : the number of outages that the design caused itself by a false alarm
    real       : `values` without those outages
    stranded   : the number of stranded jobs, if the metric is a statistic of the jobs' times
    omitted    : a code for the set of omitted workflows, if the metric is a statistic of their times. 0 is none
    barred     : bool[variants]: the means that would win through an impossible placement
    """

    values: Floats
    runs: Mask
    missing: Mask
    infinite: Mask
    failed: Mask
    unfinished: Ints
    left_out: Ints
    spurious: Ints
    real: Floats
    stranded: Ints
    omitted: Ints
    barred: Mask

    @property
    def used(self) -> Mask:
        """The runs with a finite value."""
        return np.isfinite(self.values)

    @property
    def lost(self) -> Mask:
        """The runs that should have a value, but have no finite one."""
        return self.missing | self.infinite | self.failed

    @cached_property
    def means(self) -> Floats:
        """float64[variants]: the mean of `values`, or NaN."""
        return np.asarray(np.ma.masked_invalid(self.values).mean(axis=1).filled(np.nan))

    @cached_property
    def real_means(self) -> Floats:
        """float64[variants]: the mean of `real` if false alarms change it, and otherwise NaN."""
        means = np.ma.masked_invalid(self.real).mean(axis=1).filled(np.nan)
        return np.where(self.spurious.any(axis=1) & ~np.isclose(means, self.means), means, np.nan)

    @property
    def mostly_cut_off(self) -> Mask:
        """bool[variants]: the means that are only lower limits, because most of their runs ended in an outage."""
        counts_elapsed_time = (self.unfinished > self.left_out) & self.used
        return np.asarray(2 * counts_elapsed_time.sum(axis=1) > self.used.sum(axis=1))

    @property
    def lacks_worst_values(self) -> Mask:
        """bool[variants]: the means that leave out an infinite value or an unfinished outage."""
        return np.asarray(self.infinite.any(axis=1) | self.left_out.any(axis=1))

    @cached_property
    def complete(self) -> Mask:
        """bool[variants]: the means that leave out nothing. A seed that all variants lost favors none of them."""
        lost_by_all = (self.lost | ~self.runs).all(axis=0)
        lost_another_seed = (self.lost & ~lost_by_all).any(axis=1)
        return np.asarray(self.used.any(axis=1) & ~self.lacks_worst_values & ~lost_another_seed)

    @property
    def omits_other_workflows(self) -> Mask:
        """The runs that omit workflows, and not the same ones as all other runs of their seed."""
        highest = self.omitted.max(axis=0, where=self.used, initial=0)
        differ = ((self.omitted != highest) & self.used).any(axis=0)
        return np.asarray(differ & self.used & (self.omitted != 0))

    @cached_property
    def ranked(self) -> Mask:
        """bool[variants]: the means that can be ranked.

        A mean cannot if it strands more jobs than another on some seed, omits other workflows, or is ahead of another
        only through short outages that it has on most seeds.
        """
        fewest_stranded = self.stranded.min(axis=0, where=self.used, initial=self.stranded.max(initial=0))
        ranked: Mask = self.complete & ~self.barred & (self.stranded <= fewest_stranded).all(axis=1)
        ranked &= ~self.omits_other_workflows.any(axis=1)
        short = self.unfinished + self.spurious
        for variant in np.flatnonzero(short.any(axis=1)).tolist():
            has_fewer = (short < short[variant]).mean(axis=1) > 0.5
            rivals = np.flatnonzero(has_fewer & self.complete).tolist()
            ranked[variant] &= not any(self._flatters(variant, rival) for rival in rivals)
        return ranked

    def omit_other_values(self, baselines: Ints) -> Mask:
        """Return bool[variants]: whether each mean leaves out other values than the mean of its baseline does."""
        differs = (self.lost != self.lost[baselines]) | (self.left_out != self.left_out[baselines])
        has_other_work = (self.stranded != self.stranded[baselines]) | (self.omitted != self.omitted[baselines])
        differs |= has_other_work & self.used & self.used[baselines]
        differ: Mask = (differs & self.runs & self.runs[baselines]).any(axis=1)
        return differ

    def flatters_either(self, first: int, second: int) -> bool:
        """Return whether the lower of two means owes its lead to short outages: unfinished ones, or false alarms."""
        return self._flatters(first, second) or self._flatters(second, first)

    def _flatters(self, variant: int, rival: int) -> bool:
        leads = self.values[rival] - self.values[variant]
        is_paired = np.isfinite(leads)
        has_more_unfinished = self.unfinished[variant] > self.unfinished[rival]
        has_more = has_more_unfinished | (self.spurious[variant] > self.spurious[rival])
        if not (is_paired & has_more).any() or leads[is_paired].mean() <= 0:
            return False
        fair_leads = (self.real[rival] - self.real[variant])[is_paired & ~has_more_unfinished]
        fair_leads = fair_leads[np.isfinite(fair_leads)]
        return not len(fair_leads) or bool(fair_leads.mean() < _STANDING_LEAD * leads[is_paired].mean())
