"""The folder that `--out` names: which files belong to a result, and replacing an earlier result."""

from __future__ import annotations

import json
import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from k8slab.cli.console import print_message
from k8slab.errors import K8slabError, OutputError
from k8slab.files.csv_writer import csv_line
from k8slab.files.output import AppendLog, OutputFolder
from k8slab.units import joined

if TYPE_CHECKING:
    from k8slab.analysis.explorer.view import Explorer

REPORT: Final = "report.html"
EXPLORER: Final = "explorer.html"
REMEDIES: Final = "remedies.csv"
PARTIAL_RUNS: Final = "runs.partial.csv"
COMPARISON_FILES: Final = (
    REPORT, "runs.csv", "curves.csv", "summary.csv", "differences.csv", "manifest.json", PARTIAL_RUNS,
    "result.json", "inputs.zip",
)  # fmt: skip
REPLAY_FILES: Final = (
    REPORT, "jobs.csv", "pod_intervals.csv", "runs.csv", "summary.csv", "differences.csv", "manifest.json",
    "result.json", "wait_causes.csv", "longest_waits.csv",
)  # fmt: skip
REPRODUCTION_FILES: Final = (
    REPORT, "results.csv", "results.parquet", "curves.csv", "failures.csv", "differences.csv", "manifest.json",
    "result.json", *(f"figures/fig{number}.svg" for number in ("7a", "7b", "9a", "9c", "11", "12", "13", "14")),
)  # fmt: skip


def simulation_files(suffix: str, *, store: bool, differences: bool) -> list[str]:
    """Return the names of the files that `k8slab simulate` writes."""
    from k8slab.experiments.runtime.run import FRAME_NAMES, STORE_FRAMES, WAIT_TABLES

    frames = (*FRAME_NAMES, *STORE_FRAMES) if store else FRAME_NAMES
    tables = [f"{name}{suffix}" for name in (*frames, "summary", *WAIT_TABLES)]
    if differences:
        tables.append("differences.csv")
    return [*tables, "manifest.json", "result.json", REPORT]


def report_files(no_report: bool) -> list[str]:
    """Return the file of the report, or no files if `--no-report` is given."""
    return [] if no_report else [REPORT]


def explorer_files(wanted: bool) -> list[str]:
    """Return the files of `--explore`. Raises InputError if its extra is missing, so call it before the run."""
    if not wanted:
        return []
    from k8slab.analysis.explorer.view import require_bokeh

    require_bokeh()
    return [EXPLORER]


def write_explorer(output: OutputFolder, explorer: Explorer) -> Path:
    """Add the explorer to a result, and print its notices."""
    for notice in explorer.notices:
        print_message(notice)
    return output.write_text(EXPLORER, explorer.html)


@contextmanager
def result_folder(folder: Path, names: Sequence[str]) -> Iterator[OutputFolder]:
    """Check and lock the folder for a run. The commit also deletes the remaining files of an earlier result."""
    from k8slab.experiments.saved.replacing import record_side_files

    with OutputFolder(folder, names) as output:
        earlier = _earlier_files(folder)
        for name in names:
            # Users give their own data sets these names, and this run need not have read them.
            if name.startswith(("nodes.", "pods.", "jobs.")) and name not in earlier and (folder / name).exists():
                raise OutputError(
                    f"cannot write {str(folder / name)!r}: it exists and is not part of an earlier result. "
                    "Move it, or choose another output folder"
                )
        output.remove(*earlier)
        yield output
        record_side_files(output)


@contextmanager
def saved_on_interrupt(output: OutputFolder, tables: str, later_files: Sequence[str]) -> Iterator[None]:
    """On Ctrl-C, publish the files that have been written, and say which of the block's `later_files` are missing.

    tables : describes what was written before the block
    """
    from k8slab.experiments.saved.replacing import record_side_files

    try:
        yield
    except KeyboardInterrupt:
        missing = [name for name in later_files if name not in output.written()]
        record_side_files(output)
        output.commit()
        without = f", without {joined(missing)}" if missing else ""
        print_message(f"{tables} are saved in {output.folder}{without}")
        raise


@contextmanager
def partial_result_saved(
    output: OutputFolder, tables: str, errors: tuple[type[K8slabError], ...] = (K8slabError,), **options: Any
) -> Iterator[None]:
    """If one of the `errors` leaves a partial result, publish its tables with `options`. `tables` describes them."""
    try:
        yield
    except errors as error:
        if error.partial is not None:
            error.partial.write_tables(output, **options)
            output.commit()
            print_message(f"{tables} are saved in {output.folder}")
        raise


class RunLog:
    """The rows of a comparison, each on disk as soon as its run has finished.

    The rows go to runs.csv, or to runs.partial.csv if runs.csv would alter an earlier result.
    """

    def __init__(self, output: OutputFolder) -> None:
        self.count = 0
        occupied = any(os.path.lexists(output.folder / name) for name in COMPARISON_FILES)
        self._path = output.folder / (PARTIAL_RUNS if occupied else "runs.csv")
        self._log: AppendLog | None = None
        output.remove(PARTIAL_RUNS)

    def append(self, row: Mapping[str, Any]) -> None:
        """Record one run."""
        if self._log is None:
            self._log = AppendLog(self._path, csv_line(row))
        self._log.append(csv_line(row.values()))
        self.count += 1


def _earlier_files(folder: Path) -> Sequence[str]:
    """The files of the result that the folder's manifest describes. Without a manifest, all files are the user's."""
    try:
        manifest = json.loads((folder / "manifest.json").read_bytes())
        if "k8slab" not in manifest["versions"]:
            return ()
    except (OSError, ValueError, LookupError, TypeError, RecursionError):
        return ()
    if manifest.get("kind") == "comparison":
        return COMPARISON_FILES
    if "study" in manifest:
        return REPRODUCTION_FILES
    from k8slab.experiments.saved.folder import indexed_files

    # Only the index lists the optional tables, such as those of Kueue. Folders of release 0.1.0 have none.
    indexed = indexed_files(folder)
    # The manifest of a placement is recognized by its "ties" entry.
    if manifest.get("kind") in ("sweep", "backtest", "counterfactual", "suite") or "ties" in manifest:
        return [*indexed, REPORT]
    if manifest.get("kind") == "replay":
        return [*indexed, *REPLAY_FILES, EXPLORER, REMEDIES]
    # Any other result is that of a simulation, whose tables can have several formats.
    suffixes = [suffix for suffix in (".csv", ".csv.gz", ".parquet") if (folder / f"summary{suffix}").exists()]
    store = "store" in manifest
    jobs = [f"jobs{suffix}" for suffix in suffixes if "queue" in manifest]
    tables = [name for suffix in suffixes for name in simulation_files(suffix, store=store, differences=True)]
    return [*indexed, *jobs, *tables, EXPLORER, REMEDIES]
