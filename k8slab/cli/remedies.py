"""The option --remedies of `k8slab simulate` and `k8slab replay`."""

from pathlib import Path
from typing import Annotated, Any

import typer
from rich.console import Console

from k8slab.cli.console import plain, print_message, print_table
from k8slab.cli.output.results import REMEDIES
from k8slab.errors import InputError, Interrupted
from k8slab.files.csv_writer import csv_text
lazy from k8slab.experiments.explain.remedies.result import Remedies
lazy from k8slab.experiments.jobs.comparison import QueueComparison
lazy from k8slab.experiments.runtime.run import Run
lazy from k8slab.files.output import OutputFolder

RemediesOption = Annotated[
    bool,
    typer.Option(
        "--remedies",
        help="Repeat the run with one change at a time, such as more nodes, and report how much waiting each removes.",
    ),
]
MaxRunsOption = Annotated[
    int | None,
    typer.Option(
        "--max-runs", metavar="N", min=1, help="The most changes that --remedies tests, per queue. Default: 12."
    ),
]


def remedy_files(wanted: bool, max_runs: int | None) -> list[str]:
    """Return the files of --remedies. Raises InputError for --max-runs without it."""
    if max_runs is not None and not wanted:
        raise InputError(f"--max-runs {max_runs} requires --remedies")
    return [REMEDIES] if wanted else []


def write_remedies(
    result: Run | QueueComparison,
    output: OutputFolder,
    files: dict[str, Path],
    max_runs: int | None,
    workers: int | None,
) -> Remedies:
    """Test the remedies, and add their table to the output folder and to `files`. Ctrl-C keeps the tested ones."""
    if "remedies" in files:
        raise InputError(f"a reporter has a frame named remedies, and --remedies writes {REMEDIES}. Rename the frame")
    limit: dict[str, Any] = {} if max_runs is None else {"max_runs": max_runs}
    try:
        remedies = result.remedies(workers=workers, **limit)
    except Interrupted as error:
        if error.partial is not None and len(error.partial):
            output.write_text(REMEDIES, csv_text(error.partial.frame))
            print_message(f"{REMEDIES} has only the remedies that were tested before the interruption")
        raise
    files["remedies"] = output.write_text(REMEDIES, csv_text(remedies.frame))
    return remedies


def remedies_document(remedies: Remedies | None) -> dict[str, Any]:
    """Return the entries for --json."""
    return {} if remedies is None else {"remedies": remedies.frame, "remedies_answer": remedies.text}


def print_remedies(remedies: Remedies | None) -> None:
    """Print the conclusion and the table."""
    if remedies is None:
        return
    Console().print(plain(f"\n{remedies.text}"))
    if len(remedies):
        print()
        table = remedies.table()
        print_table(table, text_columns=table.shape[1])
