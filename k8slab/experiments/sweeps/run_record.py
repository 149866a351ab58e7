"""What the runs of a sweep say about their inputs, for its methods paragraph and the note of its table."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from k8slab.analysis.cautions import MergedCautions
from k8slab.analysis.methods.clauses import Clause, statements
from k8slab.analysis.methods.seeded_clauses import SeededClauses
from k8slab.analysis.methods.varied_settings import varied_sentences
from k8slab.analysis.trials.labels import Label, label_text
from k8slab.experiments.execution.job import Product
from k8slab.experiments.sweeps.outcome import Outcome

# A sweep can have a different warning in each of a million runs.
_MAX_CAUTIONS: Final = 100


class SweepRecord:
    """Collects the sentences and warnings of runs, with a result that does not depend on the order of `add`."""

    def __init__(self, grid: Mapping[str, Sequence[Label]], seeds: int) -> None:
        self._grid = grid
        self._seeds = seeds
        # The clauses of the successful runs, by combination.
        self._clauses: dict[int, SeededClauses] = {}
        self._cautions = MergedCautions()

    def add(self, run: int, outcome: Outcome) -> None:
        """Record a run. A failed run has no sentences."""
        if outcome.error:
            return
        clauses = statements(outcome.setup_sentences)
        clauses += map(Clause._make, outcome.clauses)  # The journal stores them as lists.
        clauses += statements(outcome.input_sentences)
        combination = run // self._seeds
        if combination in self._clauses:
            self._clauses[combination].add(run, clauses)
        else:
            self._clauses[combination] = SeededClauses(run, clauses)
        self._cautions.add(run, outcome.cautions)

    def input_sentences(self) -> list[str]:
        """Return the sentences on the inputs. A setting that varies over the grid names its parameters."""
        if not self._clauses:
            return []
        labels = Product(*self._grid.values())
        by_labels = {tuple(map(label_text, labels[at])): self._clauses[at].clauses() for at in sorted(self._clauses)}
        sentences = varied_sentences(list(self._grid), by_labels)
        if not all(found.are_alike for found in self._clauses.values()):
            sentences.append("Some seeds had other settings than the first.")
        return sentences

    def cautions(self) -> list[str]:
        """Return the distinct warnings, in the order of the runs."""
        return self._cautions.texts()[:_MAX_CAUTIONS]
