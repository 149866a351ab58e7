"""What the runs of a sweep say about their inputs, for its methods paragraph and the note of its table."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from k8slab.analysis.clauses import Clause, statements
from k8slab.analysis.sweeps.labels import Label, label_text
from k8slab.analysis.varied_settings import varied_sentences
from k8slab.experiments.execution.job import Product
from k8slab.experiments.sweeps.outcome import Outcome

# A sweep can have a different warning in each of a million runs.
_MAX_CAUTIONS: Final = 100


class SweepRecord:
    """Collects the sentences and warnings of runs, with a result that does not depend on the order of `add`."""

    def __init__(self, grid: Mapping[str, Sequence[Label]], seeds: int) -> None:
        self._grid = grid
        self._seeds = seeds
        # By combination: its first successful run, and that run's clauses.
        self._first_run: dict[int, int] = {}
        self._clauses: dict[int, list[Clause]] = {}
        # By combination: the settings of all its runs, and how many settings each had.
        self._shared: dict[int, set[Clause]] = {}
        self._lengths: dict[int, set[int]] = {}
        # The first run that has each warning.
        self._cautions: dict[str, int] = {}

    def add(self, run: int, outcome: Outcome) -> None:
        """Record a run. A failed run has no sentences."""
        if outcome.error:
            return
        clauses = statements(outcome.setup_sentences)
        clauses += map(Clause._make, outcome.clauses)  # The journal stores them as lists.
        clauses += statements(outcome.input_sentences)
        combination = run // self._seeds
        is_new = combination not in self._first_run
        settings = _settings(clauses)
        self._shared[combination] = self._shared.get(combination, settings) & settings
        self._lengths.setdefault(combination, set()).add(len(clauses))
        if is_new or run <= self._first_run[combination]:
            self._first_run[combination] = run
            self._clauses[combination] = clauses
        for caution in outcome.cautions:
            self._cautions[caution] = min(run, self._cautions.get(caution, run))

    def input_sentences(self) -> list[str]:
        """Return the sentences on the inputs. A setting that varies over the grid names its parameters."""
        if not self._clauses:
            return []
        labels = Product(*self._grid.values())
        by_labels = {tuple(map(label_text, labels[number])): texts for number, texts in sorted(self._clauses.items())}
        seeded = {one for number, texts in self._clauses.items() for one in _settings(texts) - self._shared[number]}
        sentences = varied_sentences(list(self._grid), by_labels, seeded)
        if any(len(lengths) > 1 for lengths in self._lengths.values()):
            sentences.append("Some seeds had other settings than the first.")
        return sentences

    def cautions(self) -> list[str]:
        """Return the distinct warnings, in the order of the runs."""
        return sorted(self._cautions, key=lambda text: (self._cautions[text], text))[:_MAX_CAUTIONS]


def _settings(clauses: Sequence[Clause]) -> set[Clause]:
    """Return each clause with and without the hash of its data."""
    return {*clauses, *(one._replace(content="") for one in clauses)}
