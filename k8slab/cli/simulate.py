"""The command `k8slab simulate`: a scenario file, lived through in virtual time."""

from __future__ import annotations

import json
import math
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer
from rich.console import Console
from rich.table import Table

from k8slab.cli.console import drawing_report, plain, print_file, say, show_answer
from k8slab.cli.results import (
    REPORT,
    result_folder,
    saved_on_interrupt,
    simulation_files,
)
from k8slab.errors import InputError, Interrupted
from k8slab.files.csv_writer import csv_text
from k8slab.files.text import read_text
from k8slab.limits import SEEDS

if TYPE_CHECKING:
    from k8slab.experiments.runtime.counterfactual import Counterfactual
    from k8slab.experiments.runtime.run import Run


def simulate_command(
    scenario: Annotated[
        Path | None, typer.Argument(metavar="SCENARIO", help="What is to be simulated: a TOML file; - for stdin.")
    ] = None,
    until: Annotated[
        str | None, typer.Option("--until", metavar="TIME", help="How long, as 7d or 90m. Default: the scenario's.")
    ] = None,
    policy: Annotated[
        str | None,
        typer.Option(
            "--policy", "-p", metavar="NAME",
            help="A policy name or a KubeSchedulerConfiguration file. Default: the scenario's.",
        ),
    ] = None,
    seed: Annotated[
        int | None, typer.Option("--seed", metavar="N", min=0, help="Of all that is random. Default: the scenario's.")
    ] = None,
    against: Annotated[
        str | None,
        typer.Option("--against", metavar="NAME", help="A second policy or configuration file to compare with."),
    ] = None,
    seeds: Annotated[
        int,
        typer.Option(
            "--seeds", metavar="N", min=1, help="With --against: pairs of runs, for intervals of what differs."
        ),
    ] = 1,
    out: Annotated[
        Path, typer.Option("--out", "-o", metavar="DIR", help="The output folder. An earlier result is replaced.")
    ] = Path("simulation"),
    parquet: Annotated[bool, typer.Option("--parquet", help="Write frames as parquet instead of CSV.")] = False,
    as_json: Annotated[
        bool, typer.Option("--json", help="Print the summary as JSON on stdout, and nothing else there.")
    ] = False,
    example: Annotated[
        bool, typer.Option("--example", help="Print a scenario to begin with, every key explained, and do no more.")
    ] = False,
) -> None:
    """Let a cluster live for a time: pods come and go, loops act, nodes fail.

    A scenario says which cluster, what runs there, under which policy,
    autoscalers and faults, and from which seed. The same scenario gives the
    same files, to the byte.

    [bold]A scenario[/bold] ([bold]--example[/bold] prints a longer one, with comments)

      until = "1d"
      policy = "kube-default"
      \\[cluster]
      nodes = 100
      \\[\\[stream]]
      name = "batch"
      pods = { classes = 20 }
      arrivals = { kind = "diurnal", every = "30s", swing = 0.8 }
      lifetimes = { kind = "lognormal", median = "2h" }
      \\[\\[deployment]]
      name = "web"
      replicas = 20
      requests = { cpu = "500m", memory = "1Gi" }
      \\[\\[fault]]
      kind = "node"
      mtbf = "30d"

    [bold]Examples[/bold]

      k8slab simulate --example > scenario.toml
      k8slab simulate scenario.toml
      k8slab simulate --example | k8slab simulate - --until 6h
      k8slab simulate scenario.toml --until 7d --against most-allocated --seeds 10
      k8slab simulate scenario.toml --json | jq .summary

    [bold]What it writes[/bold] into the folder --out

      report.html       the report: one file, open it in a browser
      pods.csv ...      what happened to each pod, node, and over time
      summary.csv       one number a row
      differences.csv   from the second policy, with --against
      manifest.json     versions, inputs, seed

    [bold]Exit status[/bold]

      0   done
      2   an error, or Ctrl-C; the frames up to that instant are saved
    """
    from k8slab.experiments.runtime.run import check_table_format
    from k8slab.experiments.runtime.scenario import example_scenario, load_scenario, parse_scenario
    from k8slab.policies import as_policy
    from k8slab.policies.routing import scheduler_names

    if example:
        print_file(example_scenario())
        return
    if scenario is None:
        raise InputError(
            "nothing to simulate: wanted a scenario, a TOML file. To begin with one: "
            "k8slab simulate --example > scenario.toml && k8slab simulate scenario.toml"
        )
    SEEDS.check(seeds, "--seeds")
    if seeds > 1 and against is None:
        raise InputError(f"--seeds {seeds} without --against; wanted a second policy to compare over so many seeds")
    changes: dict[str, Any] = {"until": _span(until), "policy": policy, "seed": seed}
    second = None if against is None else as_policy(against)
    if second is not None:
        changes["schedulers"] = scheduler_names([second])
    if str(scenario) == "-":
        told = parse_scenario(read_text("-", what="the scenario"), "stdin", **changes)
    else:
        told = load_scenario(scenario, **changes)
    suffix = ".parquet" if parquet else ".csv"
    check_table_format(suffix)
    names = simulation_files(suffix, store=told.simulation.store is not None, differences=against is not None)
    with result_folder(out, names) as output:
        try:
            run = told.simulation.run(told.until)
        except Interrupted as error:
            if error.partial is not None:
                error.partial.write_tables(output, suffix=suffix)
                output.commit()
                say(f"the frames up to that instant are saved in {out}")
            raise
        files = run.write_tables(output, suffix=suffix)
        with saved_on_interrupt(output, f"the frames of the finished run are saved in {out}, without {REPORT}"):
            from k8slab.analysis.runtime.report import render

            other = run.counterfactual(policy=second, seeds=seeds) if against is not None else None
            if other is not None:
                files["differences"] = output.write_text("differences.csv", csv_text(other.frame))
            with drawing_report():
                files["report"] = output.write_text(REPORT, render(run, other))
    if as_json:
        print(json.dumps(_as_json(run, other, files), indent=2))
    else:
        _show(run, other, files["report"])


def _span(text: str | None) -> str | float | None:
    """Seconds where it is a number alone: a command line knows texts only."""
    try:
        return None if text is None else float(text)
    except ValueError:
        return text


def _as_json(run: Run, other: Counterfactual | None, files: dict[str, Path]) -> dict[str, Any]:
    def number(value: float) -> float | None:
        return value if math.isfinite(value) else None

    found: dict[str, Any] = {
        "answer": run.answer(),
        "summary": {name: {"value": number(value), "unit": unit} for name, (value, unit) in run.metrics.items()},
        "files": {name: str(path) for name, path in files.items()},
        "manifest": run.manifest(),
    }
    if other is not None:
        rows = other.frame.to_dict("records")
        found["differences"] = [
            {key: number(value) if isinstance(value, float) else value for key, value in row.items()} for row in rows
        ]
    return found


def _show(run: Run, other: Counterfactual | None, report: Path) -> None:
    from k8slab.analysis.runtime.metric_text import named, shown

    table = Table(box=None, pad_edge=False, padding=(0, 3, 0, 0))
    table.add_column("", no_wrap=True)
    table.add_column(plain(run.simulation.policy.name), justify="right")
    if other is None:
        rows = [(name, unit, value) for name, (value, unit) in run.metrics.items()]
    else:
        table.add_column(plain(other.other.simulation.policy.name), justify="right")
        rows = [*other.frame[["metric", "unit", "base", "other"]].itertuples(index=False, name=None)]
    for name, unit, *values in rows:
        if not name.endswith("_told"):
            table.add_row(plain(named(name)), *(shown(value, unit) for value in values))
    console = Console()
    console.print(table)
    if other is not None and len(other.pairs) > 1:
        console.print(f"\nMeans of {len(other.pairs)} seeds; the report has intervals. Of the first seed alone:")
    show_answer(run.answer(), report)
