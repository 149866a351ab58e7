"""The notes that say what the means of a metric leave out, or count in a special way.

An experiment runs each *variant*, such as a policy, once for each seed, and reports a mean for each variant. The notes
are written from the metric's `Omissions`, whose arrays have a row for each variant and a column for each seed.

These arrays are masks of runs:

runs     : the runs that belong to a mean, whether or not they have a value
used     : those with a finite value, which the mean averages
missing  : those whose value is NaN, although there was something to measure
infinite : those whose value is infinite
lost     : those that should have a value and lack it: the missing, the infinite and the failed runs

These arrays hold a count for each run:

unfinished : the outages that the end of the run cut short. They count with their elapsed time, if that is known
left_out   : those of the unfinished outages whose elapsed time is unknown, and which the value therefore leaves out
spurious   : the outages that a false alarm caused
stranded   : the jobs that the run gave up on, and that therefore have no completion time

`means` has the mean of each variant. `real_means` has the mean without false alarms, or NaN if that is the same.
"""

from collections.abc import Callable, Iterable
from typing import Final

import numpy as np

from k8slab.analysis.trials.amounts import level
from k8slab.analysis.trials.findings import sentence
from k8slab.analysis.trials.labels import readable_combination
from k8slab.analysis.trials.text import key_cells
from k8slab.domain.arrays import Ints
from k8slab.units import counted, joined, shortened
lazy from k8slab.analysis.trials.trials import Trials

_MAX_NAMED: Final = 3


def omission_cautions(trials: Trials, metrics: Iterable[str]) -> list[str]:
    """Return the notes for a whole table: the `omission_notes` of each of its metrics."""
    keys = trials.built_keys  # one row for each variant, with the columns that name it
    names = [", ".join(cells) for cells in key_cells(keys)]
    if trials.pairwise:  # This is a sweep, whose values mean nothing without the names of their parameters.
        names = list(map(readable_combination, keys.astype(object).to_dict("records")))
    return [note for metric in metrics for note in omission_notes(trials, metric, names.__getitem__)]


def omission_notes(trials: Trials, metric: str, name_variant: Callable[[int], str]) -> list[str]:
    """Return a note for each kind of omission in a metric. An experiment reports its failed runs itself.

    name_variant : returns the name of the variant with this number; empty if the experiment has no other variant
    """
    writer = _NoteWriter(trials, metric, name_variant)
    notes = [*writer.workflow_notes(), writer.stranded_note(), *writer.outage_notes(), writer.missing_value_note()]
    return list(filter(None, notes))


class _NoteWriter:
    """Writes the notes of one metric. Each array of counts has a row per variant and a column per seed."""

    def __init__(self, trials: Trials, metric: str, name_variant: Callable[[int], str]) -> None:
        self._trials = trials
        self._record = trials.record(metric)  # the definition of the metric, with its name and unit
        self._subject = self._record.subject  # the words for the metric in a sentence
        self._omissions = trials.omissions(metric)
        self._name_variant = name_variant

    def workflow_notes(self) -> list[str]:
        """Say how the unfinished and the omitted workflows count in a statistic of their completion times."""
        trials = self._trials
        unfinished_column = trials.column("workflows_unfinished")
        longest_column = trials.column("workflow_jct_max")
        if not (unfinished_column and longest_column and self._record.name.startswith("workflow_jct_")):
            return []
        # Metrics are floats, with NaN for an unused run. Rounding up keeps any positive value from becoming 0.
        unfinished = np.ceil(np.nan_to_num(trials.used_values(unfinished_column))).astype(np.int64)
        # A run that was not cut off by a time limit gives its unfinished workflows an infinite time.
        has_given_up = trials.omissions(longest_column).infinite
        cut_off = unfinished * ~has_given_up
        abandoned = unfinished * has_given_up
        notes = []
        if cut_off.any():
            workflows = self._count_per_run(cut_off, "workflow")
            notes.append(f"The run's end left {workflows} unfinished. Such a workflow counts with its elapsed time.")
        if abandoned.any():
            notes.append(f"In the end, {self._count_per_run(abandoned, 'workflow')} never completed.")
        # Times are not comparable if runs skip different workflows as too large. The first mask has the runs that
        # measure fewer workflows than another variant, and the second those that skip a different set of them.
        omits_workflows = trials.omits_workflows | self._omissions.omits_other_workflows
        if omits_workflows.any():
            variants = self._with_variants(omits_workflows.sum(axis=1))
            notes.append(f"Some workflows are too large for the cluster{variants}, so the times cannot be compared.")
        return notes

    def stranded_note(self) -> str:
        """Count the jobs that have no time, because a run gave up on them."""
        if not self._omissions.stranded.any():
            return ""
        jobs = self._count_per_run(self._omissions.stranded, "stranded job")
        return sentence(f"{self._subject} leaves out {jobs}. A variant that strands more than another is not ranked")

    def outage_notes(self) -> list[str]:
        """Say how unfinished outages, false alarms and runs without any outage count in a statistic of outages."""
        outages = self._record.outages
        if outages is None:
            return []
        omissions = self._omissions
        notes = []
        # There is one note on unfinished outages. If any are left out, it counts only those, and otherwise all.
        is_left_out = bool(omissions.left_out.any())
        by_variant = (omissions.left_out if is_left_out else omissions.unfinished).sum(axis=1)
        if total := int(by_variant.sum()):
            singular, plural = outages.nouns
            unfinished = f"{total:,} unfinished {singular if total == 1 else plural}{self._with_variants(by_variant)}"
            treatment = f"leaves out {unfinished}" if is_left_out else f"includes the elapsed time of {unfinished}"
            notes.append(sentence(f"{self._subject} {treatment}"))
        if omissions.spurious.any():
            notes.append(self._false_alarm_note())
        # A run that has no value, and should have none, had no outage to measure: it never lost a replica.
        # The cells of a table count these runs as left out, so the reader needs the reason.
        has_mean = omissions.used.any(axis=1)
        without_outage = (omissions.runs & ~omissions.used & ~omissions.lost).sum(axis=1) * has_mean
        if without_outage.any():
            runs = counted(int(without_outage.sum()), "run")
            notes.append(sentence(f"{self._subject} leaves out {runs} without a lost replica"))
        return notes

    def _false_alarm_note(self) -> str:
        """Count the recoveries from false alarms, and give the means that change most without them."""
        omissions = self._omissions
        total = int(omissions.spurious.sum())
        recoveries = "1 recovery" if total == 1 else f"{total:,} recoveries"
        opening = f"{self._subject} includes {recoveries} from false alarms"
        # By variant, how far the false alarms move the mean.
        shifts = np.nan_to_num(np.abs(omissions.real_means - omissions.means))
        most_shifted = [one for one in np.argsort(-shifts, kind="stable")[:_MAX_NAMED].tolist() if shifts[one]]
        if not most_shifted:
            return sentence(opening + self._with_variants(omissions.spurious.sum(axis=1)))
        means = []
        for variant in most_shifted:
            name = self._name_variant(variant)
            mean_with_unit = level(self._record, omissions.real_means[variant])
            means.append(mean_with_unit + (f" with {name}" if name else ""))
        return sentence(f"{opening}. Without them, the mean is {joined(means)}")

    def missing_value_note(self) -> str:
        """Count the runs in which the metric is NaN or infinite."""
        omissions = self._omissions
        by_variant = (omissions.missing | omissions.infinite).sum(axis=1)
        # If a variant has no mean because none of its recoveries ended, the note on outages has said so.
        by_variant[omissions.left_out.any(axis=1) & ~omissions.used.any(axis=1)] = 0
        if not by_variant.any():
            return ""
        runs = counted(int(omissions.runs[by_variant > 0].sum()), "run")
        value = f"{'finite value' if omissions.infinite.any() else 'value'} for {self._subject}"
        predicate = f"has no {value} and is" if by_variant.sum() == 1 else f"have no {value} and are"
        return f"{by_variant.sum():,} of {runs}{self._with_variants(by_variant)} {predicate} left out."

    def _count_per_run(self, counts: Ints, noun: str) -> str:
        """Count the workflows or jobs of one run. All variants have the same ones, so a sum would count some twice."""
        of_affected_variants = counts[counts.any(axis=1)]
        limit = "" if of_affected_variants.min() == counts.max() else "up to "
        per_run = " per run" if of_affected_variants.size > 1 else ""
        return f"{limit}{counted(int(counts.max()), noun)}{per_run}{self._with_variants(counts.sum(axis=1))}"

    def _with_variants(self, count_by_variant: Ints) -> str:
        """Return " with" and the variants whose count is not zero, the largest count first; empty without names.

        At least one count must be positive.
        """
        by_count = np.argsort(-count_by_variant, kind="stable").tolist()
        names = [self._name_variant(variant) for variant in by_count if count_by_variant[variant]]
        # A list of combinations of several parameters would be hard to read.
        limit = 1 if self._trials.built_keys.shape[1] > 1 else _MAX_NAMED
        return f" with {shortened(names, limit)}" if names[0] else ""
