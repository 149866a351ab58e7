"""The `k8slab compare` command."""

from __future__ import annotations

import json
import math
import os
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer
from rich.console import Console
from rich.markup import escape
from rich.table import Table

from k8slab.cli.console import drawing_report, say
from k8slab.cli.inputs import ClusterFile, WorkloadFile, load_inputs
from k8slab.cli.policies import complete_policy
from k8slab.cli.results import (
    COMPARISON_FILES,
    REPORT,
    RunLog,
    result_folder,
    saved_on_interrupt,
)
from k8slab.cli.schedule import Order, fits_nowhere
from k8slab.errors import K8slabError
from k8slab.files.output import OutputFolder

if TYPE_CHECKING:
    from k8slab.experiments.comparison import Comparison


def compare_command(
    cluster: ClusterFile = None,
    workload: WorkloadFile = None,
    policy: Annotated[
        list[str] | None,
        typer.Option(
            "--policy", "-p", metavar="NAME", autocompletion=complete_policy,
            help="A policy to take part; give it several times. `k8slab policies` lists them. Default: all.",
        ),
    ] = None,
    seeds: Annotated[
        int, typer.Option("--seeds", "-s", metavar="N", min=1, help="Run every policy with the seeds 0 to N-1.")
    ] = 10,
    order: Annotated[
        Order,
        typer.Option(
            "--order",
            help="How pods arrive: shuffled by the seed, alike for every policy; or as given, where the seed "
            "only breaks random ties.",
        ),
    ] = Order.shuffled,
    baseline: Annotated[
        str | None,
        typer.Option(
            "--baseline", metavar="NAME", autocompletion=complete_policy,
            help="The policy to take differences from. Default: kube-default if it takes part, else the first.",
        ),
    ] = None,
    out: Annotated[
        Path,
        typer.Option("--out", "-o", metavar="DIR", help="Where the report goes. An earlier report there is replaced."),
    ] = Path("report"),
    as_json: Annotated[
        bool, typer.Option("--json", help="Print the result as JSON on stdout, and nothing else there.")
    ] = False,
    workers: Annotated[
        int | None, typer.Option("--workers", metavar="N", min=1, help="Runs at a time. Default: one a core.")
    ] = None,
) -> None:
    """Compare policies on a cluster and a workload, and write the report.

    Every policy places the same pods in the same order, once for each seed,
    so that policies are compared seed by seed. Without options it takes every
    shipped policy, ten seeds, and 8,152 pods on 1,213 nodes of a production
    GPU cluster.

    [bold]Examples[/bold]

      k8slab compare
      k8slab compare -p kube-default -p best-fit --seeds 20
      k8slab compare --cluster nodes.csv --workload pods.csv --out mine
      k8slab compare --json | jq -r .answer

      kubectl get nodes,pods -A -o json > dump.json
      k8slab compare --cluster dump.json

    [bold]What it writes[/bold] into the folder --out

      report.html       the report: one file, open it in a browser
      runs.csv          a row a policy and seed, written as runs finish
                        (to runs.partial.csv beside an earlier result)
      curves.csv        what was allocated when so much had arrived
      summary.csv       means with 95 % bootstrap intervals
      differences.csv   paired differences from the baseline, verdicts
      manifest.json     with it, k8slab.rerun() makes it all again

    [bold]Exit status[/bold]

      0   done
      2   an error, or Ctrl-C; runs that had finished are saved
    """
    from k8slab.experiments.compare import compare

    nodes, pods, recipe = load_inputs(cluster, workload)
    with result_folder(out, COMPARISON_FILES) as output:
        runs = RunLog(output)
        try:
            result = compare(
                nodes, pods, policy or None, range(seeds),
                order=order.value, baseline=baseline, workers=workers, on_run=runs.append,
            )
        except K8slabError as error:
            if error.partial is not None:
                error.partial.write_tables(output)
                output.commit()
                say(f"{runs.count} finished runs are saved in {out}{os.sep}")
            raise
        files = _write(result, output, recipe)
    if as_json:
        print(json.dumps(_as_json(result, files), indent=2))
    else:
        _show(result, files["report.html"])
    if not result.frame["placed"].any():
        fits_nowhere(result.placement(result.ranked()[0], result.seeds[0]))


def _write(result: Comparison, output: OutputFolder, recipe: str) -> dict[str, Path]:
    paths = result.write_tables(output)
    saved = f"all {len(result.frame)} runs are saved in {output.folder}{os.sep}; only {REPORT} is missing"
    with saved_on_interrupt(output, saved), drawing_report():
        from k8slab.analysis.report import render

        paths.append(output.write_text(REPORT, render(result, recipe)))
    return {path.name: path for path in paths}


def _as_json(result: Comparison, files: Mapping[str, Path]) -> dict[str, Any]:
    return {
        "answer": result.answer(),
        "summary": _records(result.summary()),
        "differences": _records(result.differences()),
        "files": {name: str(path) for name, path in files.items()},
        "manifest": result.manifest(),
    }


def _records(frame: Any) -> list[dict[str, Any]]:
    """Rows as plain data. JSON has no NaN: a missing number is null."""
    return [
        {key: None if isinstance(value, float) and math.isnan(value) else value for key, value in record.items()}
        for record in frame.to_dict("records")
    ]


def _show(result: Comparison, report: Path) -> None:
    from k8slab.analysis.report import cell_text, label_of, number

    table = Table(box=None, pad_edge=False, padding=(0, 2, 0, 0))
    for heading in ("policy", f"{label_of(result.headline)} (interval)", "placed", f"from {result.baseline}"):
        table.add_column(heading, justify="right" if heading == "placed" else "left", no_wrap=True)
    summary = {(row.policy, row.metric): row for row in result.summary().itertuples()}
    gaps = {row.policy: row for row in result.differences().itertuples() if row.metric == result.headline}
    for name in result.ranked():
        gap = gaps.get(name)
        difference = f"{number(gap.metric, gap.difference, signed=True)} {gap.verdict}" if gap else ""
        placed = number("placed", summary[name, "placed"].mean)
        table.add_row(name, cell_text(summary[name, result.headline]), placed, difference)
    console = Console()
    console.print(table)
    console.print(f"\n{escape(result.answer())}", highlight=False)
    console.print(f"\nReport: [bold]{escape(str(report))}[/bold]", highlight=False, soft_wrap=True)
