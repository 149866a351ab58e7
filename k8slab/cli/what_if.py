"""The `k8slab what-if` command."""

import json
import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from importlib import import_module
from inspect import cleandoc
from pathlib import Path
from typing import Annotated, Any

import typer

from k8slab.cli.column_options import (
    UsageTableOptions,
)
from k8slab.cli.console import report_spinner, warn
from k8slab.cli.inputs import report_version
from k8slab.cli.loading import importing
from k8slab.cli.option_groups import with_option_groups
from k8slab.cli.options import PolicyOption, seed_option
from k8slab.cli.output.early_answer import EarlyAnswer
from k8slab.cli.output.what_if_output import (
    print_answer,
    print_plan,
    print_report_path,
)
from k8slab.cli.plan_options import PlanOptions
from k8slab.cli.what_if_options import DetailOptions, OutputOptions, QuestionOptions, VerdictOptions, parse_question
from k8slab.errors import InputError
from k8slab.files.output import check_output_file, write_text
from k8slab.operations.what_if.findings.kinds import ROWS
lazy from k8slab.operations.plans.answers import Plan
lazy from k8slab.operations.what_if.answers import Answer
lazy from k8slab.operations.what_if.findings.table import failing_kinds
lazy from k8slab.operations.what_if.questions import ClusterWhatIf
lazy from k8slab.policies.python_file import load_policy


@with_option_groups
def what_if_command(
    dump: Annotated[
        list[Path],
        typer.Argument(
            metavar="DUMP...",
            help="The output of k8slab snapshot or kubectl get -o json, a table of nodes, a folder, or - for stdin.",
        ),
    ],
    asked: QuestionOptions,
    details: DetailOptions,
    plan: PlanOptions,
    verdict: VerdictOptions,
    output: OutputOptions,
    table: UsageTableOptions,
    policy: PolicyOption = "kube-default",
    seed: Annotated[int, seed_option("Seed for random ties.")] = 0,
) -> None:
    """Ask what a change would do to a cluster, from a dump of it.

    Prints a verdict (safe, unsafe or not evaluated), what was checked, and
    each finding with its cause and a remedy. The scheduler, the workload
    controllers, disruption budgets, quotas and volumes are simulated.
    The real cluster is contacted only with --server-dry-run.
    Any other part of a change that may affect pods is named as unevaluated.

    All questions except --removable-nodes and the plans can be combined.

    [bold]Examples[/bold]

      k8slab snapshot -o dump.json
      k8slab what-if dump.json --drain node-1,node-2
      k8slab what-if dump.json --drain pool=old --one-by-one --add-nodes 3
      k8slab what-if dump.json --taint pool=gpu:dedicated=ml:NoExecute
      k8slab what-if dump.json --restart deploy/web --namespace shop
      k8slab what-if dump.json --lose-zone eu-west-1a
      k8slab what-if dump.json --lose-zone eu-west-1a --add-nodes 6
      k8slab what-if dump.json --lose-any zone --fail-on default,-terminating
      k8slab what-if dump.json --apply nodepool.yaml --with-autoscalers
      helm template ./chart | k8slab what-if dump.json --apply - -n shop
      k8slab what-if dump.json --apply chart.yaml --server-dry-run
      k8slab what-if dump.json --apply chart.yaml --accept ScaledObject/web
      k8slab what-if dump.json --more-replicas shop/web
      k8slab what-if dump.json --removable-nodes --json
      k8slab what-if dump.json --consolidate --catalogue prices.csv
      k8slab what-if dump.json --consolidate --requests usage.csv --margin 15%
      k8slab what-if dump.json --cheapest-nodes prices.csv --survive zone
      k8slab what-if dump.json --make-room ml/training

    [bold]Exit status[/bold]

      0   no finding fails, and all is evaluated or accepted
      1   a finding fails, or a part is refused or not evaluated
      2   an error, or Ctrl-C
    """
    question = parse_question(asked, details, plan, verdict, table)
    if Path("-") in dump and Path("-") in (asked.apply or ()):
        raise InputError("the dump and --apply are both stdin. Save one of them to a file")
    if plan.script is not None:
        _invalidate_script(plan.script, dump)
    report = output.report_path()
    with importing():
        _ = failing_kinds, ClusterWhatIf, load_policy
        if report is not None:
            import_module("k8slab.operations.what_if.output.report")

    failing_kinds(question.fail_on)  # Report a typo before the dump is read.
    chosen = load_policy(policy)
    with _deferred_warnings() as printed:
        cluster = ClusterWhatIf(dump, policy=chosen, seed=seed)
        answer = question.ask(cluster)
        if plan.script is not None and isinstance(answer, Plan) and answer.ok:
            _write_script(plan.script, answer.commands)
        document = _write_answer(answer, report, printed, as_json=output.as_json, verbose=output.verbose)
    report_version(cluster.cluster, [chosen])
    # An answer that Ctrl-C cut short has been printed, but the command still ends as interrupted.
    if document.get("interrupted"):
        raise KeyboardInterrupt
    if not answer.ok:
        raise typer.Exit(1)


def _findings_help() -> str:
    """Return the end of the command's help."""
    lines = []
    for title, fails in (("Findings that fail by default", True), ("Other findings", False)):
        lines += ["", f"[bold]{title}[/bold]", ""]
        lines += [f"  {kind.option:<20}{kind.help}" for kind in ROWS if kind.fails == fails]
    return "\n".join(lines)


what_if_command.__doc__ = f"{cleandoc(what_if_command.__doc__ or '')}\n{_findings_help()}"


def _write_script(path: Path, commands: list[str]) -> None:
    write_text(path, "\n".join(["#!/usr/bin/env bash", *commands, ""]))


def _invalidate_script(path: Path, dump: list[Path]) -> None:
    """Replace the file of --script, so that an error does not leave the script of an earlier plan in place."""
    check_output_file(path)
    if path.resolve() in [source.resolve() for source in dump]:
        raise InputError("--script names the dump. Choose another file")
    _write_script(path, ["echo 'The plan is not confirmed.' >&2", "exit 1"])


def _write_answer(
    answer: Answer, report: Path | None, printed: set[str], *, as_json: bool, verbose: bool
) -> dict[str, Any]:
    """Print the answer, write the report, and return the JSON form. The printed notices are added to `printed`."""
    with importing():
        _ = Plan

    document = answer.to_dict()  # This tests the remedies, under a progress bar of its own.
    if document.get("interrupted"):
        report = None  # Drawing it takes seconds.
    if report is not None:
        check_output_file(report)  # Only now are all inputs known, which the report must not replace.
    with EarlyAnswer(as_json=as_json) as early:
        if isinstance(answer, Plan):
            early.show(print_plan, answer, verbose=verbose)
        else:
            early.show(print_answer, answer, verbose=verbose)
        if not as_json:
            printed.update(map(str, answer.unevaluated), answer.caveats())
        if report is not None:
            with report_spinner():
                answer.to_html(report)
    if as_json:
        print(json.dumps({**document, "report": None if report is None else str(report)}, indent=2))
    elif report is not None:
        print_report_path(answer, report, verbose=verbose)
    return document


@contextmanager
def _deferred_warnings() -> Iterator[set[str]]:
    """Print warnings after the block, so that the verdict comes first. Skip the messages that it adds to the set."""
    printed: set[str] = set()
    caught: list[warnings.WarningMessage] = []
    try:
        with warnings.catch_warnings(record=True) as caught:
            yield printed
    finally:
        for message in dict.fromkeys(str(item.message) for item in caught):
            if message not in printed:
                warn(message)
