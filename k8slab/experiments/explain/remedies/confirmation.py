"""Repeat a run and one of its remedies with further seeds."""

from collections.abc import Sequence
from typing import NamedTuple

from k8slab.domain.notices import collected_warnings
from k8slab.errors import InputError, PluginError
from k8slab.experiments.execution.executor import execute
from k8slab.experiments.explain.remedies.chance import Pair, SeedCheck, Spread, spread_of
from k8slab.experiments.explain.remedies.change import Change
from k8slab.experiments.explain.remedies.subject import Outcome, Subject, first_arrival_ns, measure
from k8slab.experiments.progress import ProgressBar
from k8slab.experiments.runtime.counterfactual import repeat, span_of
lazy from k8slab.experiments.runtime.run import Run


class _Original(NamedTuple):
    """The run without a remedy, with a further seed.

    outcome    : its waits and its cost
    until_ns   : when it ended
    arrived_ns : the `first_arrival_ns` of the subject, which shows whether a name still means the same pod or job
    """

    outcome: Outcome
    until_ns: int
    arrived_ns: int | None


class Confirmation:
    """Repeats a run with further seeds, with and without a remedy. All remedies share the runs without a remedy.

    subject : whose waiting is measured
    base    : the outcome of `run` itself
    seeds   : the number of seeds, including that of `run`. They are the seeds that `Run.counterfactual` uses
    """

    def __init__(
        self, run: Run, subject: Subject, base: Outcome, seeds: int, workers: int | None, bar: ProgressBar
    ) -> None:
        self._run = run
        self._subject = subject
        self._base = base
        self._seeds = range(run.simulation.seed + 1, run.simulation.seed + seeds)
        self._workers = workers
        self._bar = bar
        # The run without a remedy for each further seed. `_repeat` adds a seed when it first runs that seed.
        self._originals: dict[int, _Original] = {}

    def spread(self, change: Change, outcome: Outcome) -> Spread:
        """Return the effect of a remedy on the further seeds. `outcome` is its result with the run's own seed."""
        first, *others = self._seeds
        # One further pair shows whether the seed matters, so a run without randomness takes only two more runs.
        changed = self._repeat(change, [first])
        if first in changed:
            original = self._originals[first]
            if original.arrived_ns != first_arrival_ns(self._run, self._subject):
                return Spread(SeedCheck.OTHER_SUBJECT)
            if _has_same_waits(original.outcome, self._base) and _has_same_waits(changed[first], outcome):
                return Spread(SeedCheck.SAME)
        changed |= self._repeat(change, others)
        pairs = [Pair(self._originals[seed].outcome.wait_ns, changed[seed].wait_ns) for seed in sorted(changed)]
        return spread_of(pairs) if pairs else Spread(SeedCheck.TOO_FEW)

    def _repeat(self, change: Change, seeds: Sequence[int]) -> dict[int, Outcome]:
        """Return the outcomes with a remedy by seed. A seed with which either run fails is left out."""
        simulation = self._run.simulation
        subject = self._subject
        span = span_of(self._run)
        known = self._originals

        def run_pair(seed: int) -> tuple[_Original, Outcome] | None:
            with collected_warnings():  # the first seed's runs have reported them
                try:
                    original = known.get(seed)
                    if original is None:
                        run = repeat(simulation.replaced(seed=seed), span)
                        outcome = measure(run, subject, run.until_ns)
                        original = _Original(outcome, run.until_ns, first_arrival_ns(run, subject))
                    changed = simulation.replaced(**change.arguments(simulation), seed=seed)
                    return original, measure(repeat(changed, span), subject, original.until_ns)
                except InputError, PluginError:
                    return None

        # The results are keyed by the position of their seed. Each is the original run and the changed outcome.
        results = dict(execute(run_pair, seeds, self._workers, self._bar.tick))
        outcomes = {}
        for index, result in results.items():
            if result is not None:
                self._originals[seeds[index]], outcomes[seeds[index]] = result
        return outcomes


def _has_same_waits(one: Outcome, other: Outcome) -> bool:
    return bool(one.by_name_ns.equals(other.by_name_ns))
