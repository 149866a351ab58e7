"""The `k8slab sweep` command."""

from collections.abc import Mapping, Sequence
from contextlib import nullcontext
from pathlib import Path
from typing import Annotated

import typer

from k8slab.cli.console import print_json, print_table, report_spinner, show_answer, show_paths
from k8slab.cli.options import (
    BetterOption,
    JsonOption,
    NoReportOption,
    UntilOption,
    WorkersOption,
    out_option,
    seed_option,
    seed_range,
    seeds_option,
)
from k8slab.cli.output.early_answer import EarlyAnswer
from k8slab.cli.output.results import REPORT, result_folder
from k8slab.errors import InputError, UnknownName
from k8slab.files.documents import parse_toml
from k8slab.files.text import read_text
lazy from k8slab.analysis.trials.labels import Label
lazy from k8slab.analysis.trials.question import Question
lazy from k8slab.experiments.execution.dask_pool import connect
lazy from k8slab.experiments.sweeps.grid import baseline_values
lazy from k8slab.experiments.sweeps.journal import mark_finished
lazy from k8slab.experiments.sweeps.result import SWEEP_FILES, Sweep
lazy from k8slab.experiments.sweeps.scenario_grid import parse_settings, parse_value, scenario_plan
lazy from k8slab.experiments.sweeps.sweep import run_plan

_MAX_ROWS_PRINTED = 60


def sweep_command(
    scenario: Annotated[Path, typer.Argument(metavar="SCENARIO", help="A TOML scenario file, or - for stdin.")],
    settings: Annotated[
        list[str] | None,
        typer.Option("--set", metavar="KEY=VALUES", help="A key and its values, separated by commas. Can be repeated."),
    ] = None,
    seeds: Annotated[int, seeds_option()] = 10,
    seed: Annotated[int | None, seed_option("The first seed. Default: the scenario's.")] = None,
    until: UntilOption = None,
    metric: Annotated[
        list[str] | None,
        typer.Option("--metric", metavar="NAME", help="A metric that the answer is about. Can be repeated."),
    ] = None,
    out: Annotated[Path, out_option("DIR", "The output folder. An interrupted sweep continues there.")] = Path("sweep"),
    workers: WorkersOption = None,
    scheduler: Annotated[
        str | None,
        typer.Option("--scheduler", metavar="ADDRESS", help="Run on this Dask scheduler instead of local processes."),
    ] = None,
    as_json: JsonOption = False,
    no_report: NoReportOption = False,
    baseline: Annotated[
        list[str] | None,
        typer.Option(
            "--baseline",
            metavar="KEY=VALUE",
            help="The reference value of a key of --set. The other keys are conditions. Can be repeated.",
        ),
    ] = None,
    better: BetterOption = None,
    resume: Annotated[
        bool, typer.Option("--resume", help="Keep the stored runs of a finished sweep too, as after adding seeds.")
    ] = False,
) -> None:
    """Simulate a scenario for each combination of values and each seed.

    A key is a path in the scenario file, with dots between its parts. A table
    in a list, such as a stream or a fault, is chosen by its name, kind or index.
    Each run is stored as it finishes, and the same command resumes after Ctrl-C.

    [bold]Examples[/bold]

      k8slab simulate --example > scenario.toml
      k8slab sweep scenario.toml --set cluster.nodes=12,14,16
      k8slab sweep scenario.toml --set policy=kube-default,most-allocated \\
          --set stream.batch.arrivals.every=20s,26s,40s --seeds 20
      k8slab sweep scenario.toml --set queue=fcfs,mine.py:order

    [bold]Output files[/bold]

      report.html       the report, a self-contained page
      runs.csv          one row per combination and seed
      summary.csv       means with 95 % confidence intervals
      differences.csv   paired differences from the first combination or queue
      failures.csv      the errors of failed runs
      manifest.json     versions, grid and seeds
      result.json       format version and checksums, for k8slab.load()
      runs.jsonl        one line per finished run, for resuming

    [bold]Exit status[/bold]

      0   success
      1   some runs failed; the others are saved
      2   an error, or Ctrl-C; finished runs are saved
    """
    # Only to validate --seeds and --workers.
    seed_range(0, seeds, workers)
    grid = parse_settings(settings or ())
    if until is not None and "until" in grid:
        raise InputError("--until and --set until=... both set the duration; use one of them")
    if workers is not None and scheduler is not None:
        raise InputError("--workers sets the number of local processes, so it cannot be combined with --scheduler")
    source, folder = ("stdin", None) if str(scenario) == "-" else (str(scenario), scenario.parent)
    table = parse_toml(read_text(scenario, "the scenario"), source)
    if until is not None:
        table["until"] = parse_value(until)
    if seed is not None:
        table["seed"] = seed
    plan = scenario_plan(table, source, folder, grid, seeds)
    question = Question().updated(metric or None, _baseline(baseline or [], plan.grid), better)
    with (
        EarlyAnswer(as_json=as_json) as early,
        result_folder(out, (*SWEEP_FILES, REPORT), no_report=no_report) as output,
    ):
        with nullcontext() if scheduler is None else connect(scheduler) as client:
            try:
                result = question.ask(
                    run_plan(plan, output, client, workers, progress=True, question=question, resume=resume)
                )
            except UnknownName as error:
                raise InputError(f"{error} (The runs are stored, and will not be repeated.)") from error
        early.show(_print_summary, result)
        report = None
        if not no_report:
            with report_spinner():
                report = output.write_text(REPORT, result._report_html())
        mark_finished(output)
    if as_json:
        answer = result.answer()
        manifest = result.manifest()
        print_json(
            answer=answer, summary=result.summary(), failures=result.built_failures, folder=out, manifest=manifest
        )
    else:
        show_paths(report)
    if len(result.failures):
        raise typer.Exit(1)


def _baseline(texts: list[str], grid: Mapping[str, Sequence[Label]]) -> dict[str, Label] | None:
    """Return the values of --baseline by key. The key is optional if no other one has the value."""
    values: dict[str, Label] = {}
    for text in texts:
        key, has_key, rest = text.partition("=")
        spelling = rest if has_key else text
        value = spelling if spelling in grid.get(key, ()) else parse_value(spelling)
        given = baseline_values(grid, {key: value} if has_key else value) or {}
        if values.keys() & given.keys():
            raise InputError(f"--baseline {text} repeats a key; give one value for each key")
        values |= given
    return values or None


def _print_summary(result: Sweep) -> None:
    cells = result.table()
    print_table(cells.head(_MAX_ROWS_PRINTED), len(result.grid))
    if len(cells) > _MAX_ROWS_PRINTED:
        print(f"... and {len(cells) - _MAX_ROWS_PRINTED:,} more rows in summary.csv")
    show_answer(result.answer())
