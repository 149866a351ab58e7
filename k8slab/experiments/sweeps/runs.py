"""The course of a sweep: check the stored runs, make the missing ones, and collect them all."""

from collections.abc import Generator, Hashable, Sequence
from contextlib import closing
from functools import partial
from typing import Any, Final

import numpy as np

from k8slab._user_code.shared_values import dependence_notice
from k8slab.analysis.methods.paragraphs import short_source
from k8slab.analysis.trials.labels import Label, describe_combination
from k8slab.domain.notices import Notice, emit_warnings
from k8slab.experiments import manifest as manifests
from k8slab.experiments.execution.executor import DaskClient, Processes
from k8slab.experiments.execution.job import Job, Product
from k8slab.experiments.execution.run_warnings import issue_once
from k8slab.experiments.progress import progress_bar
from k8slab.experiments.sweeps.fingerprint import Fingerprinter
from k8slab.experiments.sweeps.journal import Entry, Journal
from k8slab.experiments.sweeps.outcome import WORKER_DIED, Outcome
from k8slab.experiments.sweeps.plan import Plan, Runner
from k8slab.experiments.sweeps.recheck import covering_runs, differing_metrics, recheck
from k8slab.experiments.sweeps.result import Sweep
from k8slab.experiments.sweeps.run_table import RunTable
from k8slab.files.inputs import protect_file
from k8slab.files.output import OutputFolder
from k8slab.simulation.runtime.ineffective import Reasons, refuse_unused
from k8slab.units import counted, joined

# A sweep can have a different warning in each of a million runs.
_MAX_CAUTIONS: Final = 100


class SweepRuns:
    """The runs of a plan that have finished, now or in an earlier call.

    With an output folder, each run is appended to a journal file. The constructor finds the stored runs whose hashes
    are still valid. `complete` checks them, and makes the other runs. `result` can be called at any time, also after an
    interruption, and has no stored run before the check has ended.
    """

    def __init__(self, plan: Plan, output: OutputFolder | None, *, resume: bool) -> None:
        self._plan = plan
        self._warned: set[str] = set()
        self._settings: dict[int, Reasons] = {}  # By combination, those of its first successful run.
        self._labels = Product(*plan.grid.values())
        self.table = RunTable(plan.grid, plan.seeds, plan.run_count)
        hasher = Fingerprinter()
        dependencies = plan.dependencies(hasher)
        # By combination, a hash of its arguments. A stored run is outdated if this hash or a dependency has changed.
        self._inputs = [_arguments_digest(hasher, list(plan.values), values) for values in plan.arguments]
        self._sha256 = hasher.digest((sorted(dependencies.items()), self._inputs))
        self.table.sources.update(map(short_source, hasher.sources))
        # The stored runs that await the check, and the batches that also have runs outside the plan.
        self._unchecked: dict[int, Entry] = {}
        self._wider_batches: set[int] = set()
        self._kept_batches: set[int] = set()
        # The first run that has succeeded in this call, and whether a change of a shared value counts as harmful.
        self._first: tuple[int, Outcome] | None = None
        self._may_depend = False
        self._journal = None if output is None else Journal(output, dependencies)
        if self._journal is not None:
            self._journal.begin(resume=resume)
            self._find_stored(self._journal, resume=resume)
            if hasher.unreadable and self._unchecked:
                kinds = joined(sorted(hasher.unreadable))
                _warn_of_repeating(len(self._unchecked), f"k8slab cannot tell whether the function's {kinds} changed")
                self._unchecked = {}

    @property
    def is_checking(self) -> bool:
        """Whether the check of the stored runs has yet to end."""
        return bool(self._unchecked)

    def complete(self, client: DaskClient | None, workers: int | None, progress: bool) -> None:
        """Check the stored runs, and make the missing ones."""
        plan = self._plan
        job = Job(Runner(plan), range(plan.run_count))
        try:
            with closing(Processes(job, workers, client, WORKER_DIED)) as processes:
                if self._journal is not None and self._unchecked:
                    self._check(self._journal, processes, progress)
                finished = self.table.finished
                # Seed by seed, so that an interrupted sweep has paired runs, and the remaining time is a fair estimate.
                by_seed = np.arange(plan.run_count).reshape(-1, len(plan.seeds)).T.ravel()
                label = f"resuming after {counted(int(finished.sum()), 'run')}" if self._kept_batches else "sweeping"
                with closing(_shown(processes, by_seed[~finished[by_seed]], label, progress)) as outcomes:
                    for run, outcome in outcomes:
                        self._may_depend |= processes.is_remote
                        self._record(run, outcome)
                self._warn_of_dependence(processes, progress)
        finally:
            if self._journal is not None:
                # Runs in this process may have changed what the function reads, as by filling a cache. They stay valid.
                batches = self._kept_batches | {entry.function for entry in self._unchecked.values()}
                self._journal.accept(plan.dependencies(Fingerprinter()), batches)

    def result(self) -> Sweep | None:
        """Return the finished runs, or None if there are none."""
        plan = self._plan
        table = self.table
        if not table.finished.any():
            return None
        return Sweep(
            plan.name,
            plan.grid,
            plan.seeds,
            table.frame(),
            table.failures(),
            table.timings(),
            kind=table.kind,
            units=dict(sorted(table.units.items())),
            featured=tuple(table.featured),
            sources=tuple(sorted(filter(None, table.sources))),
            assumptions=tuple(sorted(table.assumptions, key=lambda text: (table.assumptions[text], text))),
            input_sentences=tuple(table.input_sentences()),
            _cautions=(*self._dependence(), *table.cautions.texts(table.settings())[:_MAX_CAUTIONS]),
            violated_rules=tuple(sorted(table.violated_rules)),
            _answer_cautions=tuple(sorted(table.answer_cautions.texts(table.settings()))),
            fingerprint=self._sha256,
            versions=manifests.versions(),
            queue_parameter=plan.queue_parameter,
            custom_metrics=tuple(plan.metrics),
            _random_failures=tuple(sorted(table.random_failures)),
            _random_inputs=tuple(sorted(table.random_inputs)),
            _omitted_workflows=tuple(table.omitted_workflows.tolist() if table.omitted_workflows.any() else ()),
            _backlogs=tuple(table.backlogs[run] for run in sorted(table.backlogs)),
        )

    def _record(self, run: int, outcome: Outcome) -> None:
        for file in outcome.files:
            protect_file(file)  # The file was read in a worker, which has its own list of inputs.
        if self._journal is not None:
            combination, position = divmod(run, len(self._plan.seeds))
            labels = self._labels_of(run)
            self._journal.append(labels, self._plan.seeds[position], self._inputs[combination], outcome)
        if self._first is None and not outcome.error:
            self._first = run, outcome
        self._add(run, outcome)
        issue_once(outcome.warnings, self._warned)

    def _add(self, run: int, outcome: Outcome) -> None:
        """Add a run to the table. Once every combination has one, raise InputError for a setting that none uses."""
        self.table.add(run, outcome)
        combination = run // len(self._plan.seeds)
        if not outcome.error and combination not in self._settings:
            self._settings[combination] = outcome.settings
            if len(self._settings) == len(self._plan.arguments):
                refuse_unused(self._settings[number] for number in sorted(self._settings))

    def _labels_of(self, run: int) -> dict[str, Label]:
        return dict(zip(self._plan.grid, self._labels[run // len(self._plan.seeds)], strict=True))

    # -- stored runs

    def _find_stored(self, journal: Journal, *, resume: bool) -> None:
        """Take the newest runs with valid hashes from the journal, and warn of the runs that must be repeated."""
        plan = self._plan
        combinations = {
            frozenset(zip(plan.grid, labels, strict=True)): number for number, labels in enumerate(self._labels)
        }
        # The label of an object can change with the other values of its parameter.
        by_inputs = {inputs: number for number, inputs in enumerate(self._inputs)}
        positions = {seed: position for position, seed in enumerate(plan.seeds)}
        # By run, what has changed since it was stored. Another entry of the journal may still hold a valid result.
        outdated: dict[int, list[str]] = {}
        for entry in reversed(list(journal.entries(since_restart=not resume))):
            combination = combinations.get(frozenset(entry.parameters.items()), by_inputs.get(entry.inputs))
            if combination is None or entry.seed not in positions:
                self._wider_batches.add(entry.function)
                continue
            run = combination * len(plan.seeds) + positions[entry.seed]
            if changes := journal.changes(entry, self._inputs[combination]):
                outdated.setdefault(run, changes)
                self._wider_batches.add(entry.function)
            else:
                self._unchecked.setdefault(run, entry)
        if reasons := [changes for run, changes in outdated.items() if run not in self._unchecked]:
            changed = joined(list(dict.fromkeys(change for changes in reasons for change in changes))[:5])
            _warn_of_repeating(len(reasons), f"{changed} changed")

    def _check(self, journal: Journal, processes: Processes, progress: bool) -> None:
        """Repeat a few stored runs. Keep all stored runs if the results are equal, and otherwise none."""
        stored = self._unchecked
        for file in {file for entry in stored.values() for file in entry.outcome.files}:
            protect_file(file)  # A stored run has read it.
        repeat = partial(_shown, processes, label=f"checking {counted(len(stored), 'stored run')}", progress=progress)
        verdict = recheck({run: stored[run].outcome for run in self._sample()}, repeat)
        self._unchecked = {}
        self._may_depend |= processes.is_remote
        if verdict.difference is not None:
            run, clause = verdict.difference
            seed = self._plan.seeds[run % len(self._plan.seeds)]
            settings = describe_combination({**self._labels_of(run), "seed": seed})
            journal.refute()
            _warn_of_repeating(
                len(stored),
                f"the run with {settings} now {clause}. Something that the function reads has changed, such as a file, "
                "an environment variable or a module",
            )
            for run, outcome in sorted(verdict.repeated.items()):
                self._record(run, outcome)
            return
        self._kept_batches = {entry.function for entry in stored.values()}
        if whole := self._kept_batches - self._wider_batches:
            journal.continue_batch(max(whole))
        for run, entry in stored.items():
            self._add(run, entry.outcome)
        if not verdict.is_testable:
            message = (
                f"Keeping {counted(len(stored), 'stored run')} without a check, because each value that the function "
                "returns differs between two equal calls. If a file or another input has changed, use a new folder"
            )
            emit_warnings([Notice("unchecked-runs", message, len(stored))])

    def _sample(self) -> list[int]:
        """Choose cheap stored runs that together have each value of each parameter, in each batch."""
        cheapest: dict[tuple[int, int], int] = {}  # by batch and combination
        for run, entry in sorted(self._unchecked.items(), key=lambda item: item[1].outcome.seconds):
            cheapest.setdefault((entry.function, run // len(self._plan.seeds)), run)
        candidates = []
        for (batch, _), run in cheapest.items():
            values: list[Hashable] = [(batch, *item) for item in self._labels_of(run).items()]
            candidates.append((run, self._unchecked[run].outcome.seconds, values or [batch]))
        return covering_runs(candidates)

    # -- values that runs share

    def _warn_of_dependence(self, processes: Processes, progress: bool) -> None:
        """Warn if runs have changed a value that others read.

        In this process, runs behave as in a plain loop, in which a function may set a global before it reads it. So
        the first run is repeated, and the change is harmless if its result is the same.
        """
        if self.table.changed_values and self._plan.run_count > 1 and not self._dependence() and self._first:
            run, outcome = self._first
            [(_, again)] = _shown(processes, [run], "checking that the runs are independent", progress)
            self._may_depend = bool(differing_metrics(outcome, again))
        if self._dependence() and not self.table.dependence:  # Otherwise, the runs have warned.
            emit_warnings([dependence_notice(self.table.changed_values)])

    def _dependence(self) -> list[str]:
        """Return the caveat that the runs are not independent, if there is one. It does not depend on the workers."""
        table = self.table
        if table.changed_values and self._plan.run_count > 1 and (self._may_depend or table.dependence):
            return [dependence_notice(table.changed_values).message]
        return sorted(table.dependence)


def _shown(processes: Processes, runs: Any, label: str, progress: bool) -> Generator[tuple[int, Outcome]]:
    """Make some runs with a progress bar, and yield each number with its outcome."""
    with progress_bar(label, len(runs), show=progress) as bar:
        for finished in processes.run(runs, bar.tick):
            yield finished
            bar.advance()


def _warn_of_repeating(count: int, reason: str) -> None:
    emit_warnings([Notice("outdated-runs", f"Repeating {counted(count, 'stored run')}, because {reason}", count)])


def _arguments_digest(hasher: Fingerprinter, names: Sequence[str], values: Sequence[Any]) -> str:
    # A grid from `np.arange` can be extended as a list.
    plain = (value.item() if isinstance(value, np.int64 | np.float64) else value for value in values)
    return hasher.digest(
        " ".join(sorted(name + hasher.digest(value) for name, value in zip(names, plain, strict=True)))
    )
