"""What the runs of a sweep say about their inputs, for its methods paragraph and the note of its table."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from k8slab.analysis.input_sentences import merged_sentences
from k8slab.analysis.sweeps.labels import Label, describe_combination
from k8slab.experiments.execution.job import Product
from k8slab.experiments.sweeps.outcome import Outcome

# If more sentences than this vary over the grid, the paragraph gives the sentences of one combination as an example.
_MAX_VARYING: Final = 6
# A sweep can have a different warning in each of a million runs.
_MAX_CAUTIONS: Final = 100


class SweepRecord:
    """Collects the sentences and warnings of runs, with a result that does not depend on the order of `add`."""

    def __init__(self, grid: Mapping[str, Sequence[Label]], seeds: int) -> None:
        self._grid = grid
        self._seeds = seeds
        # The setup sentences that all successful runs so far have. None until the first such run.
        self._shared_setup: list[str] | None = None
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
        shared_so_far = outcome.setup_sentences if self._shared_setup is None else self._shared_setup
        self._shared_setup = [sentence for sentence in shared_so_far if sentence in outcome.setup_sentences]
        combination = run // self._seeds
        is_new = combination not in self._first_run
        if not is_new and self._sentences[combination] != outcome.input_sentences:
            self._varies_by_seed = True
        if is_new or run <= self._first_run[combination]:
            self._first_run[combination] = run
            self._sentences[combination] = outcome.input_sentences
        for caution in outcome.cautions:
            self._cautions[caution] = min(run, self._cautions.get(caution, run))

    def input_sentences(self) -> list[str]:
        """Return the sentences on the inputs. A sentence that varies over the grid names its combinations."""
        sentence_lists = [self._sentences[combination] for combination in sorted(self._sentences)]
        if not any(sentence_lists):
            return self._shared_setup or []
        shared = set(sentence_lists[0]).intersection(*sentence_lists)
        varying = set[str]().union(*sentence_lists) - shared
        if len(varying) <= _MAX_VARYING:
            by_name = {self._name(combination): self._sentences[combination] for combination in sorted(self._sentences)}
            sentences = merged_sentences(by_name, "With")
        else:
            example = next(number for number in sorted(self._sentences) if varying & set(self._sentences[number]))
            sentences = [sentence for sentence in sentence_lists[0] if sentence in shared]
            sentences.append(f"The following varied over the grid, and is given for {self._name(example)}.")
            sentences += [sentence for sentence in self._sentences[example] if sentence in varying]
        if self._varies_by_seed:
            sentences.append("These details are those of the first seed, and differed for others.")
        return [*(self._shared_setup or ()), *sentences]

    def cautions(self) -> list[str]:
        """Return the distinct warnings, in the order of the runs."""
        return sorted(self._cautions, key=lambda text: (self._cautions[text], text))[:_MAX_CAUTIONS]

    def _name(self, combination: int) -> str:
        labels = Product(*self._grid.values())[combination]
        name = describe_combination(dict(zip(self._grid, labels, strict=True)))
        return f"({name})" if len(self._grid) > 1 else name
