"""The `k8slab conform` command."""

import json
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Annotated

import typer

from k8slab.cli.console import plain, print_json, print_message, report_spinner
from k8slab.cli.options import JsonOption, out_option
from k8slab.cli.output.early_answer import EarlyAnswer
from k8slab.errors import InputError
from k8slab.files.inputs import record_input
from k8slab.files.output import check_output_file, is_stream, write_text
lazy from k8slab.conformance import runner
lazy from k8slab.conformance.runner import Case, Conformance, Outcome, suite_names


def _complete_suite(incomplete: str) -> list[str]:
    return [name for name in suite_names() if name.startswith(incomplete)]


def conform_command(
    suite: Annotated[
        str,
        typer.Argument(
            metavar="SUITE", autocompletion=_complete_suite, help="kube-scheduler, controllers, raft or kueue."
        ),
    ],
    files: Annotated[
        list[Path],
        typer.Argument(metavar="FILES", help="Recorded cases: .jsonl or .json files, also .gz, or folders of them."),
    ],
    show: Annotated[
        int, typer.Option("--show", metavar="K", min=0, help="Print the first K differences, one per line.")
    ] = 0,
    actual: Annotated[
        Path | None,
        typer.Option(
            "--actual",
            metavar="FILE",
            help='Write the results as JSON lines with "id" and "actual", and for raft also "passed".',
        ),
    ] = None,
    report: Annotated[Path | None, out_option("FILE", "Write a self-contained HTML report.", "--report")] = None,
    as_json: JsonOption = False,
) -> None:
    """Check k8slab against recorded test cases.

    The kube-scheduler suite compares k8slab with decisions recorded from
    kube-scheduler v1.34: each node's filter result with plugin and reasons,
    each plugin's raw, normalized and weighted score, the best nodes, the event
    message and the preemption victims. A scenario passes only if all of these
    match exactly. Every compiled placement path that supports a scenario must
    also choose a recorded best node; their number is printed to standard error.

    The raft suite runs etcd's Raft tests on k8slab's Raft core: quorums,
    membership changes, logs, single messages and whole clusters. Stochastic
    cases, such as simulated elections, have a tolerance. The controllers suite
    runs the Kubernetes tests for autoscalers, disruption budgets and the node
    lifecycle. The kueue suite simulates the workloads of each case, and compares
    the admissions and preemptions with those of Kueue v0.19.2.

    Prints passed/total for each category and overall. A case counts once, even
    if its file is listed twice. A case that raises an exception fails.

    [bold]Examples[/bold]

      k8slab conform kube-scheduler scenarios/*.jsonl.gz
      k8slab conform kube-scheduler scenarios --out conformance.html
      k8slab conform kube-scheduler spread.jsonl --show 20
      k8slab conform kube-scheduler spread.jsonl --actual computed.jsonl
      k8slab conform raft cases/*.json
      k8slab conform controllers cases/*.jsonl
      k8slab conform kueue cases/*.jsonl.gz

    [bold]Exit status[/bold]

      0   all cases passed
      1   a case failed, or no cases were found
      2   an error, such as an unreadable file, or Ctrl-C
    """
    chosen = runner.suite(suite)
    _check_outputs(runner.case_files(files), actual, report)
    with _actual_lines(actual, chosen.verdicts) as on_case:
        result = runner.conform(chosen, files, on_case=on_case)
    with EarlyAnswer(as_json=as_json) as early:
        early.show(_show_conformance, result, show)
        if report is not None:
            with report_spinner():
                result.to_html(report)
    if as_json:
        differences = [{"id": case, "difference": str(difference)} for case, difference in result.differences()]
        counts = {name: {"passed": passed, "total": total} for name, (passed, total) in result.categories().items()}
        print_json(ok=result.ok, passed=result.passed, failed=result.failed, categories=counts, differences=differences)
    if not result.ok:
        raise typer.Exit(1)


def _check_outputs(cases: list[Path], actual: Path | None, report: Path | None) -> None:
    for path in cases:
        record_input(path)
    for path in filter(None, (actual, report)):
        check_output_file(path)
    if actual and report and actual.resolve() == report.resolve() and not is_stream(actual):
        raise InputError(f"--actual and --report both name {str(actual)!r}. Give each its own file")


@contextmanager
def _actual_lines(path: Path | None, verdicts: bool) -> Iterator[Callable[[Case, Outcome], None]]:
    """Collect one JSON line per case, and write the lines when the run ends or is interrupted."""
    if path is None:
        yield lambda case, outcome: None
        return
    lines: list[str] = []

    def append(case: Case, outcome: Outcome) -> None:
        verdict = {"passed": outcome.passed} if verdicts else {}
        error = {"error": outcome.error} if outcome.error else {}
        lines.append(json.dumps({"id": case.id, **verdict, "actual": outcome.actual, **error}) + "\n")

    try:
        yield append
    except KeyboardInterrupt:
        if lines:
            write_text(path, "".join(lines))
        raise
    write_text(path, "".join(lines))


def _show_conformance(result: Conformance, show: int) -> None:
    differences = result.differences()
    for case, difference in differences[:show]:
        print(plain(f"{case}: {difference}"))
    if len(differences) > show > 0:
        print(f"... and {len(differences) - show:,} more differences")
    print(plain("\n".join(result.lines())))
    sys.stdout.flush()  # keeps the order of stdout and stderr
    if choices := result.compiled_choices:
        by_path = ", ".join(f"{path} {count:,}" for path, count in choices.items())
        print_message(f"checked {sum(choices.values()):,} choices of the compiled paths: {by_path}")
    if not result.results:
        print_message("no cases were found, which counts as a failure")
    elif differences and not show:
        print_message(f"{len(differences):,} differences; --show 10 prints the first ten")
