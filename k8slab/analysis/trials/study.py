"""What the writers of texts, tables and figures know about an experiment."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import cached_property
from typing import Any

from k8slab.analysis.trials.contrast import Contrast
from k8slab.analysis.trials.pairing import Pairing
from k8slab.analysis.trials.question import Question
from k8slab.errors import InputError
lazy from k8slab.analysis.trials.trials import Trials

type _Trials = Trials


@dataclass(frozen=True)
class Study:
    """The trials of an experiment, and the question that they answer.

    question        : what the user has stated
    default_metrics : gives the metrics to ask for if none is stated. Finding them takes many tests
    pair            : gives the pairs for a metric and a baseline. None is the result's default baseline
    row_order       : gives the variants of a contrast in the order of the rows of tables
    """

    trials: _Trials
    question: Question
    default_metrics: Callable[[], list[str]]
    pair: Callable[[str, Any], Pairing]
    row_order: Callable[[Contrast], list[int]]

    @cached_property
    def metrics(self) -> list[str]:
        """The metrics that are asked for. There are none only if no run succeeded."""
        return list(self.question.metrics) or self.default_metrics()

    def contrast(self, metric: str | None = None, baseline: Any = None) -> Contrast:
        """Return the contrast of a metric. The defaults are those of the question."""
        if not self.trials.metrics:
            raise InputError("nothing to compare: no run succeeded")
        metric = metric or self.metrics[0]
        pairing = self.pair(metric, self.question.baseline if baseline is None else baseline)
        pairing.trials.select(metric)
        return Contrast(pairing, metric)

    @cached_property
    def contrasts(self) -> list[Contrast]:
        """The contrast of each of `metrics`."""
        return list(map(self.contrast, self.metrics))

    @property
    def compares_variants(self) -> bool:
        """Whether there is a stated question, and a variant to compare with its baseline."""
        return bool(self.question and self.metrics and self.contrast().others)
