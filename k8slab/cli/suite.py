"""The option --suite of `k8slab compare` and `k8slab replay`."""

import shlex
from collections.abc import Callable, Collection, Mapping
from functools import partial
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from k8slab.cli.console import print_json, print_message, print_table, report_spinner, show_answer, show_paths
from k8slab.cli.options import seed_range
from k8slab.cli.output.early_answer import EarlyAnswer
from k8slab.cli.output.results import REPORT, partial_result_saved, report_files, result_folder, saved_on_interrupt
from k8slab.domain.notices import collected_warnings, warn_of_input
from k8slab.errors import InputError
lazy from k8slab.datasets.suites.catalog import load_suite
lazy from k8slab.experiments.suites import text
lazy from k8slab.experiments.suites.result import SuiteComparison

_FILES: Final = (REPORT, "runs.csv", "summary.csv", "by_input.csv", "profile.csv", "manifest.json", "result.json")
_SHARED_OPTIONS: Final = ("suite", "metric", "better", "seed", "seeds", "out", "as_json", "workers", "no_report")
_HELP: Final = (
    "Run on a suite of inputs: gpu, packing or services for compare, queues or queues-v2 for replay, or a .toml file. "
    "Append :tune for the part for tuning, or :NAME for one input. The answer is about the first policy, and the suite "
    "sets the default number of seeds."
)

_PANEL: Final = "Suites"
SuiteOption = Annotated[str | None, typer.Option("--suite", metavar="NAME", help=_HELP, rich_help_panel=_PANEL)]


def suite_command(
    context: typer.Context,
    own_options: Collection[str],
    spellings: Mapping[str, str],
    run: Callable[..., Any],
) -> None:
    """Run a suite, save its result and print it.

    own_options : the options of the calling command that may be combined with --suite, besides the shared options
    spellings   : the text on the command line for each policy name
    run         : runs the comparison, given the suite, the seeds, the metric and its direction
    """
    options = context.params
    _check_options(context, [*_SHARED_OPTIONS, *own_options])
    suite = load_suite(options["suite"])
    out = Path(options["out"])
    count = options["seeds"] if _is_given(context, "seeds") else suite.seeds
    seeds = seed_range(options["seed"] or 0, count, options["workers"])
    with (
        EarlyAnswer(as_json=options["as_json"]) as early,
        result_folder(out, _FILES, no_report=options["no_report"]) as output,
    ):
        with partial_result_saved(output, "the tables of the finished seeds"):
            # A suite has one metric, so the last --metric counts.
            ranking = {"metric": options["metric"][-1] if options["metric"] else None, "better": options["better"]}
            result = _without_repeated_warnings(partial(run, suite=suite, seeds=seeds, **ranking))
        files = result.write_tables(output)
        with saved_on_interrupt(output, "the tables", report_files(options["no_report"])):
            early.show(_print_summary, result)
            if not options["no_report"]:
                with report_spinner():
                    files["report"] = output.write_text(REPORT, result._report_html())
    worst = text.worst_row(result, result.subject)
    # Build the command that repeats only the worst input.
    command = ["k8slab", suite.command, "--suite", f"{suite.name}:{worst.input}"]
    for name in (result.subject, worst.best_other):
        command += ["-p" if suite.command == "compare" else "-q", spellings.get(name, name)]
    for name, value in text.metric_arguments(result).items():
        command += [f"--{name}", value]
    command += ["--seed", str(seeds.start), "--seeds", str(count), "--out", f"{out.resolve().name}-worst"]
    if options["as_json"]:
        tables = {"summary": result.summary(), "by_input": result.by_input(), "profile": result.profile()}
        repeat = shlex.join(command)
        print_json(answer=result.answer(), **tables, worst_command=repeat, files=files, manifest=result.manifest())
        return
    show_paths(files.get("report"))
    print_message(shlex.join(command), "To repeat the worst input: ", style="none")


def _print_summary(result: SuiteComparison) -> None:
    print_table(result.table())
    show_answer(result.answer())


def _without_repeated_warnings(run: Callable[[], SuiteComparison]) -> SuiteComparison:
    """Run a suite, and issue only the warnings that its answer does not give."""
    answer = ""
    messages: list[str] = []
    try:
        with collected_warnings() as messages:
            result = run()
        answer = result.answer()
    finally:
        for message in dict.fromkeys(messages):
            if message not in answer:
                warn_of_input(message)
    return result


def _is_given(context: typer.Context, name: str) -> bool:
    source = context.get_parameter_source(name)
    return source is not None and source.name != "DEFAULT"


def _check_options(context: typer.Context, allowed: Collection[str]) -> None:
    for parameter in context.command.params:
        if parameter.name and parameter.name not in allowed and _is_given(context, parameter.name):
            option = parameter.opts[0] if parameter.opts[0].startswith("-") else parameter.name.upper()
            raise InputError(
                f"a suite sets its own inputs and settings, so --suite cannot be combined with {option}. "
                "For other inputs or settings, write a suite file"
            )
