"""The `k8slab conform` command."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, TextIO

import typer
from rich.console import Console

from k8slab.cli.console import say
from k8slab.errors import InputError, OutputError

if TYPE_CHECKING:
    from k8slab.experiments.conformance import Case, Conformance, Outcome


def _complete_suite(incomplete: str) -> list[str]:
    from k8slab.experiments.conformance import suite_names

    return [name for name in suite_names() if name.startswith(incomplete)]


def conform_command(
    suite: Annotated[
        str,
        typer.Argument(
            metavar="SUITE", autocompletion=_complete_suite, help="kube-scheduler, controllers or raft."
        ),
    ],
    files: Annotated[
        list[Path],
        typer.Argument(metavar="FILES", help="Recorded cases: .jsonl or .json files, also .gz, or folders of them."),
    ],
    show: Annotated[
        int, typer.Option("--show", metavar="K", min=0, help="Print the first K differences, one a line.")
    ] = 0,
    actual: Annotated[
        Path | None,
        typer.Option(
            "--actual", metavar="FILE",
            help='Write what was computed, a line {"id", "actual"} a case, of raft "passed" too.',
        ),
    ] = None,
    report: Annotated[
        Path | None, typer.Option("--report", metavar="FILE", help="Write a readable report, one HTML file.")
    ] = None,
) -> None:
    """Compute recorded cases again, and count how many come out the same.

    The suite kube-scheduler holds k8slab's scheduling against what was
    recorded from kube-scheduler v1.34's own code: for every node the verdict
    with plug-in and reasons, every plug-in's raw, normalized and weighted
    score, the best nodes, the event text, the victims of preemption. A
    scenario passes if all of it is equal, to the digit.

    The suite raft puts k8slab's Raft core through the tests of etcd's own:
    quorums, membership changes, logs, single messages, whole clusters. What
    isn't exact by nature, as simulated elections, has a tolerance. The suite
    controllers puts the rules of autoscalers, budgets and node lifecycle
    through the tests of Kubernetes' own.

    Prints a line a category, passed/all, and then the sum. Each case counts
    once, however often its file is named. A case that raises has failed.

    [bold]Examples[/bold]

      k8slab conform kube-scheduler scenarios/*.jsonl.gz
      k8slab conform kube-scheduler scenarios --report conformance.html
      k8slab conform kube-scheduler spread.jsonl --show 20
      k8slab conform kube-scheduler spread.jsonl --actual computed.jsonl
      k8slab conform raft cases/*.json
      k8slab conform controllers cases/*.jsonl

    [bold]Exit status[/bold]

      0   all cases passed
      1   some failed, or there was none
      2   an error, such as a file that can't be read, or Ctrl-C
    """
    from k8slab.experiments import conformance

    chosen = conformance.suite(suite)
    _refuse_to_overwrite(conformance.case_files(files), actual, report)
    with ActualFile(actual, chosen.verdicts) as computed:
        result = conformance.conform(chosen, files, on_case=computed.append)
    if report is not None:
        with Console(stderr=True).status("drawing the report ..."):
            result.to_html(report)
    _show_conformance(result, show)
    if not result.ok:
        raise typer.Exit(1)


def _refuse_to_overwrite(cases: list[Path], *outputs: Path | None) -> None:
    known = {path.resolve() for path in cases}
    for output in filter(None, outputs):
        if output.resolve() in known:
            raise InputError(f"{str(output)!r} holds the cases themselves: write to another file")


class ActualFile:
    """What was computed, a JSON line a case, on disk as soon as the case is done; or nowhere, without a path.

    Whether it can be written is found at once; an earlier one is replaced when the first case is done.
    """

    def __init__(self, path: Path | None, verdicts: bool) -> None:
        self._path = path
        self._verdicts = verdicts
        self._file: TextIO | None = None
        if path is not None:
            with self._saying_where():
                path.parent.mkdir(parents=True, exist_ok=True)
                path.open("a").close()

    def append(self, case: Case, outcome: Outcome) -> None:
        """One more case; one that raised says what."""
        if self._path is None:
            return
        verdict = {"passed": outcome.passed} if self._verdicts else {}
        line: dict[str, Any] = {"id": case.id, **verdict, "actual": outcome.actual}
        if outcome.error:
            line["error"] = outcome.error
        with self._saying_where():
            if self._file is None:
                self._file = self._path.open("w", encoding="utf-8", newline="\n")
            self._file.write(json.dumps(line) + "\n")
            self._file.flush()

    @contextmanager
    def _saying_where(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise OutputError(f"cannot write {str(self._path)!r}: {error.strerror or error}") from error

    def __enter__(self) -> ActualFile:
        return self

    def __exit__(self, *_: object) -> None:
        if self._file is not None:
            self._file.close()


def _show_conformance(result: Conformance, show: int) -> None:
    differences = result.differences()
    for case, difference in differences[:show]:
        print(f"{case}: {difference}")
    if len(differences) > show > 0:
        print(f"... and {len(differences) - show:,} more differences")
    print("\n".join(result.lines()))
    sys.stdout.flush()  # an exit status of 1 leaves by a way on which nobody finds what can't be written
    if not result.results:
        say("no case found, and that is no pass")
    elif differences and not show:
        say(f"{len(differences):,} differences; --show 10 prints the first ten")
