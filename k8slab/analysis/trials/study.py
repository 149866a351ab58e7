"""What the writers of texts, tables and figures know about an experiment."""

from dataclasses import dataclass

from k8slab.analysis.trials.contrast import Contrast
from k8slab.analysis.trials.question import Question


@dataclass(frozen=True)
class Study:
    """The question of an experiment, and the numbers that answer it.

    question  : what the user has stated
    contrasts : one for each metric that is asked for, the main one first. There are none only if no run succeeded
    rows      : the variants in the order of the rows of tables
    """

    question: Question
    contrasts: list[Contrast]
    rows: list[int]

    def contrast(self, metric: str) -> Contrast:
        """Compare the same pairs in a further metric."""
        return Contrast(self.contrasts[0].pairing._replace(unreliable=(), own_values=(), doubted=()), metric)

    @property
    def compares_variants(self) -> bool:
        """Whether there is a stated question, and a variant to compare with its baseline."""
        return bool(self.question and self.contrasts and self.contrasts[0].others)
