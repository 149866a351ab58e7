"""What the runs of a sweep say about their inputs, for its methods paragraph and the note of its table."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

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
        # By combination: its first successful run, and that run's sentences.
        self._first_run: dict[int, int] = {}
        self._sentences: dict[int, list[str]] = {}
        # Whether two runs of one combination have had different sentences.
        self._varies_by_seed = False
        # The first run that has each warning.
        self._cautions: dict[str, int] = {}

    def add(self, run: int, outcome: Outcome) -> None:
        """Record a run. A failed run has no sentences."""
        if outcome.error:
            return
        sentences = [*outcome.setup_sentences, *outcome.input_sentences]
        combination = run // self._seeds
        is_new = combination not in self._first_run
        if not is_new and self._sentences[combination] != sentences:
            self._varies_by_seed = True
        if is_new or run <= self._first_run[combination]:
            self._first_run[combination] = run
            self._sentences[combination] = sentences
        for caution in outcome.cautions:
            self._cautions[caution] = min(run, self._cautions.get(caution, run))

    def input_sentences(self) -> list[str]:
        """Return the sentences on the inputs. A setting that varies over the grid names its parameters."""
        if not self._sentences:
            return []
        labels = Product(*self._grid.values())
        by_labels = {tuple(map(label_text, labels[number])): texts for number, texts in sorted(self._sentences.items())}
        sentences = varied_sentences(list(self._grid), by_labels)
        if self._varies_by_seed:
            sentences.append("These details are those of the first seed, and differed for others.")
        return sentences

    def cautions(self) -> list[str]:
        """Return the distinct warnings, in the order of the runs."""
        return sorted(self._cautions, key=lambda text: (self._cautions[text], text))[:_MAX_CAUTIONS]
