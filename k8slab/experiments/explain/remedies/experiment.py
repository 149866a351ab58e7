"""Test the remedies of a run, each in one further run with the same seed, and confirm the best on further seeds."""

import math
from collections.abc import Mapping, Sequence
from typing import Final

from k8slab._user_code.run_code import code_of
from k8slab.analysis.explain import waits
from k8slab.domain.notices import collected_warnings
from k8slab.errors import InputError, Interrupted, PluginError
from k8slab.experiments.execution.executor import check_workers, execute
from k8slab.experiments.explain.remedies import candidates
from k8slab.experiments.explain.remedies.candidates import Candidate
from k8slab.experiments.explain.remedies.change import Change
from k8slab.experiments.explain.remedies.confirmation import Confirmation
from k8slab.experiments.explain.remedies.findings import Findings, RunRemedies, shortlist
from k8slab.experiments.explain.remedies.result import Remedies
from k8slab.experiments.explain.remedies.subject import find_subject, measure, waits_of_subject
from k8slab.experiments.progress import ProgressBar, progress_bar
from k8slab.experiments.runtime.counterfactual import repeat, span_of
from k8slab.units import counted
from k8slab.validation import check_integer
lazy from k8slab.experiments.explain.remedies.subject import Outcome
lazy from k8slab.experiments.runtime.run import Run

# A stronger form of a remedy is tested if the remedy removed less than this fraction of its cause's share of waiting.
_ENOUGH: Final = 0.8
# The first round leaves the rest of the runs for stronger forms.
_FIRST_ROUND: Final = 2 / 3
# The most remedies of one run that are repeated with further seeds.
_MAX_CONFIRMED: Final = 4
# After this many confirmations, only the best remedy is still confirmed, and not the best one without added cost.
_USUALLY_CONFIRMED: Final = 2


def find_remedies(
    runs: Mapping[str | None, Run],
    name: str | None,
    kind: str | None,
    max_runs: int,
    workers: int | None,
    progress: bool,
    seeds: int,
) -> Remedies:
    """See `Run.remedies`. The key of a run is the name of its queue in a replay, and otherwise None."""
    check_integer(max_runs, "max_runs", 1)
    check_integer(seeds, "seeds", 1)
    check_workers(workers)
    for run in runs.values():
        code_of(run).warn_of_edits()
    experiments = [_Experiment(run, queue, name, kind, max_runs) for queue, run in runs.items()]
    planned = sum(experiment.most_runs + _MAX_CONFIRMED for experiment in experiments)
    with progress_bar("testing remedies", planned, show=progress) as bar:
        try:
            for experiment in experiments:
                experiment.run(workers, bar)
                experiment.confirm(seeds, workers, bar)
        except KeyboardInterrupt:
            partial = Remedies.of([experiment.findings("interrupted") for experiment in experiments])
            raise Interrupted(f"interrupted after {counted(len(partial), 'run')}", partial=partial) from None
    reason = f"over the limit of {max_runs:,} on runs"
    return Remedies.of([experiment.findings(reason) for experiment in experiments])


class _Experiment:
    """The remedies of one run, which are tested in rounds. Call `run`, then `confirm`, and then `findings`.

    A candidate is a change followed by its stronger forms. Each round tests the first step of the untested candidates.
    If a change removes too little of the wait, `_record` replaces the candidate by its remaining steps.
    """

    def __init__(self, run: Run, queue: str | None, name: str | None, kind: str | None, max_runs: int) -> None:
        self._subject = find_subject(run, name, kind)
        if run.interrupted:
            raise InputError(
                "the run was interrupted, so it cannot be repeated. Run it to its end, or to an earlier one"
            )
        self._run = run
        self._findings = Findings(run, queue, self._subject, measure(run, self._subject, run.until_ns))
        self._candidates = self._choose()
        # The labels of the changes that have been run, and by label the changes that ran without an error.
        self._tested: set[str] = set()
        self._results: dict[str, tuple[Change, Outcome]] = {}
        self.most_runs = min(max_runs, sum(len(candidate.steps) for candidate in self._candidates))
        self._first_round = math.ceil(_FIRST_ROUND * max_runs)

    def _choose(self) -> list[Candidate]:
        """Find the causes of the subject's waits, and return the candidates for them, by decreasing weight."""
        diagnosis = self._run.diagnosis
        subject = self._subject
        if not self._findings.base.wait_ns:
            return []
        if subject.name is None:
            checked = waits.default_checks(diagnosis, subject.unit)
        else:
            chosen = waits.moments(diagnosis, waits_of_subject(diagnosis, subject), waits.default_samples(diagnosis))
            checked = waits.with_causes(diagnosis, chosen, for_one=True)
        found = []
        for cause, share_percent in candidates.shares_by_cause(checked).items():
            for_cause = candidates.candidates_of(diagnosis, checked, cause, share_percent)
            if not for_cause:
                self._findings.add_cause_without_remedy(cause, share_percent)
            found += for_cause
        return candidates.distinct(found)

    def _untested(self) -> list[Candidate]:
        return [
            candidate
            for candidate in candidates.distinct(self._candidates)
            if candidate.steps[0].label not in self._tested
        ]

    def run(self, workers: int | None, bar: ProgressBar) -> None:
        """Test the candidates in order of weight, until none is left or the limit is reached."""
        runs_left = self.most_runs
        batch_size = min(runs_left, self._first_round)
        while batch := self._untested()[:batch_size]:
            self._test(batch, workers, bar)
            runs_left -= len(batch)
            batch_size = runs_left
        bar.advance(runs_left)

    def confirm(self, seeds: int, workers: int | None, bar: ProgressBar) -> None:
        """Repeat the remedies that the answer would name with further seeds. The next remedy replaces a failed one."""
        confirmation = Confirmation(self._run, self._subject, self._findings.base, seeds, workers, bar)
        for done in range(_MAX_CONFIRMED):
            wanted = shortlist(self._findings.rows)
            if done >= _USUALLY_CONFIRMED:
                wanted = wanted[:1]
            unchecked = [row.remedy for row in wanted if not row.seed_check]
            if unchecked and seeds > 1:
                self._findings.add_spread(unchecked[0], confirmation.spread(*self._results[unchecked[0]]))
            bar.advance()

    def _test(self, batch: Sequence[Candidate], workers: int | None, bar: ProgressBar) -> None:
        """Run the first step of each candidate in parallel, and record the outcomes."""
        simulation = self._run.simulation
        subject = self._subject
        span = span_of(self._run)
        horizon_ns = self._run.until_ns

        def outcome_of(change: Change) -> Outcome | str:
            """Return the outcome, or why the changed simulation does not run."""
            with collected_warnings():  # the result lists the warnings that are new
                try:
                    changed = simulation.replaced(**change.arguments(simulation))
                    return measure(repeat(changed, span), subject, horizon_ns)
                except (InputError, PluginError) as error:
                    return str(error)

        for index, outcome in execute(outcome_of, [candidate.steps[0] for candidate in batch], workers, bar.tick):
            self._record(batch[index], outcome)
            bar.advance()

    def _record(self, candidate: Candidate, outcome: Outcome | str) -> None:
        change, *stronger = candidate.steps
        self._tested.add(change.label)
        if isinstance(outcome, str):
            self._findings.add_failure(change, outcome)
            return
        self._results[change.label] = change, outcome
        removed_percent = self._findings.add(change, candidate.cause, outcome)
        if stronger and removed_percent < _ENOUGH * candidate.share_percent:
            # The candidate keeps its place, so that the next round does not depend on which run finished first.
            self._candidates[self._candidates.index(candidate)] = candidate._replace(steps=tuple(stronger))

    def findings(self, reason: str) -> RunRemedies:
        """Return the results so far. `reason` says why the other remedies were not tested."""
        return self._findings.summary([candidate.steps[0] for candidate in self._untested()], reason)
