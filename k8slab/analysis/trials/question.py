"""The question that a user states about an experiment: its metrics, their directions and the baseline."""

from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final, Protocol, Self

from k8slab.domain.metrics.directions import HIGHER, LOWER
from k8slab.errors import InputError, K8slabError, UnknownName
lazy from k8slab.analysis.trials.trials import Trials

MetricNames = str | Iterable[str] | None
Better = str | Mapping[str, str] | None
# The key of a single direction in `Question.better`, until the runs show which metrics have none of their own.
_UNASSIGNED: Final = ""


@dataclass(frozen=True)
class Question:
    """The arguments of `TrialResult.focus`. It is false if nothing was stated.

    metrics  : the metrics, the main one first; empty for the result's own choice
    baseline : the name of a variant, or parameter values; None for the result's default
    better   : by metric, the direction that the user gave
    """

    metrics: tuple[str, ...] = ()
    baseline: Any = None
    better: Mapping[str, str] = field(default_factory=dict)

    def __bool__(self) -> bool:
        return bool(self.metrics) or self.baseline is not None

    def updated(
        self, metric: MetricNames, baseline: Any, better: Better, directed: Container[str] | None = None
    ) -> Question:
        """Return the question with the parts that are not None. Raises InputError if one has the wrong form.

        directed : the metrics that have a direction of their own; None before the runs
        """
        metrics = self.metrics if metric is None else _metric_names(metric)
        directions = {} if better is None else _directions(better, metrics, directed)
        return Question(metrics, self.baseline if baseline is None else baseline, {**self.better, **directions})

    def check_baseline(self, names: Sequence[str]) -> None:
        """Raise UnknownName unless the baseline is one of the variants, or the default."""
        if self.baseline is not None and self.baseline not in names:
            raise UnknownName("baseline", self.baseline, names)

    def ask[Result: Answering](self, result: Result) -> Result:
        """Return the result with this question. An error keeps the finished runs as its `partial`."""
        if not self or not result.trials.metrics:  # If every run failed, the default answer gives the error.
            return result
        try:
            return result.focus(self.metrics or None, self.baseline, self.better)
        except K8slabError as error:
            error.partial = result
            error.add_note("The finished runs are in the attribute `partial` of this error. Call its focus().")
            raise

    def run[Result: Answering](self, experiment: Callable[[], Result]) -> Result:
        """Run an experiment and `ask` its result, or the partial result of an error if that can answer."""
        try:
            result = experiment()
        except K8slabError as error:
            if hasattr(error.partial, "focus"):
                with suppress(K8slabError):
                    error.partial = self.ask(error.partial)
            raise
        return self.ask(result)


class Answering(Protocol):
    """A result that answers a question."""

    _question: Question

    @property
    def trials(self) -> Trials: ...
    def focus(self, metric: MetricNames = None, baseline: Any = None, better: Better = None) -> Self: ...


def question_of(result: Answering) -> Question:
    """Return the question of a result."""
    return result._question


def _metric_names(metric: MetricNames) -> tuple[str, ...]:
    names: list[Any] = [metric]
    if isinstance(metric, Iterable) and not isinstance(metric, str | Mapping):
        names = list(metric)
    if not names or not all(isinstance(name, str) for name in names):
        raise InputError(f"metric is {metric!r}; expected a name or a list of names. Pass functions as metrics=")
    return tuple(dict.fromkeys(names))


def _directions(
    better: str | Mapping[str, str], metrics: Sequence[str], directed: Container[str] | None
) -> Mapping[str, str]:
    """Return `better` by metric. A single direction is for the metrics that have none, or else for the first."""
    if better and not metrics:
        raise InputError("better gives the direction of a metric; name the metric too")
    directions = dict(better) if isinstance(better, Mapping) else {_UNASSIGNED: better}
    for direction in directions.values():
        if direction not in (HIGHER, LOWER):
            raise InputError(f"better is {direction!r}; expected {HIGHER!r} or {LOWER!r}")
    if directed is None or _UNASSIGNED not in directions:
        return directions
    direction = directions[_UNASSIGNED]
    return dict.fromkeys([name for name in metrics if name not in directed] or metrics[:1], direction)
