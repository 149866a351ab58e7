"""Which files of a folder belong to an earlier result. All others are the user's, and are never replaced or deleted.

The index lists the files of the latest result, and those that remain of results of other kinds. A side file, such as
remedies.csv, belongs to a result but is not read by `load`. It counts only with its checksum, because a user may write
a file of the same name. Reports, figures and logs of runs can exist without an index, so their content
decides.
"""

import hashlib
import re
import zipfile
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import pandas as pd

from k8slab.errors import InputError
from k8slab.experiments.manifest import kind_of
from k8slab.experiments.runtime.table_names import FRAME_NAMES, STORE_FRAMES, WAIT_TABLES
from k8slab.experiments.saved.folder import ARCHIVE, INDEX, MANIFEST, REPORT, SIDE_FILES, indexed_files, read_json

Index = Mapping[str, Any]

JOURNAL: Final = "runs.jsonl"
PARTIAL_RUNS: Final = "runs.partial.csv"
# The key of the index for the names of the files that remain of other results. Releases up to 0.16.0 lack it.
OTHER_FILES: Final = "other_files"
# The key of the index which says that such a release has written to the folder.
MAY_HAVE_UNLISTED: Final = "may_have_unlisted_files"
# A later release adds columns to a table, so an earlier table has only most of them.
_MIN_SHARE_OF_COLUMNS: Final = 0.6

_FIGURES: Final = tuple(f"figures/fig{number}.svg" for number in ("7a", "7b", "9a", "9c", "11", "12", "13", "14"))
_SIGNATURES: Final = {
    REPORT: re.compile(rb"<footer>(Generated|Made) by k8slab \d"),
    JOURNAL: re.compile(rb'\A{"format": "k8slab-sweep-journal"'),
    PARTIAL_RUNS: re.compile(rb"\Apolicy,seed,pods,placed,|\A\Z"),
}
# Other figures of matplotlib have a date and a creator after the format.
_FIGURE_SIGNATURE: Final = re.compile(rb'StillImage"/>\s*<dc:format>image/svg\+xml</dc:format>\s*</cc:Work>')
# The side files that the commands wrote up to release 0.4.0, whose index does not list them, by kind of result.
_UNLISTED_SIDE_FILES: Final = {
    "run": ("remedies.csv", "explorer.html", "differences.csv"),
    "replay": ("remedies.csv", "explorer.html"),
    "reproduction": ("results.parquet", *_FIGURES),
}
_OF_TRIALS: Final = ("runs.csv", "summary.csv", "differences.csv")
# The tables of a result whose index is lost, or that release 0.1.0 saved without one. Those of a run have any suffix.
_TABLES: Final = {
    "comparison": (*_OF_TRIALS, "curves.csv", ARCHIVE),
    "sweep": (*_OF_TRIALS, "failures.csv"),
    "replay": (*_OF_TRIALS, "jobs.csv", "pod_intervals.csv", "wait_causes.csv", "longest_waits.csv", ARCHIVE),
    "suite": ("runs.csv", "summary.csv", "by_input.csv", "profile.csv"),
    "reproduction": ("results.csv", "curves.csv", "failures.csv", "differences.csv"),
}


def read_index(folder: Path) -> Index:
    """Return the index in a folder. It is empty if there is none, or if it is too damaged to tell what it lists."""
    if not indexed_files(folder):
        return {}
    index = read_json(folder, INDEX)
    has_checksums = isinstance(index["files"], dict) and isinstance(index.get(SIDE_FILES, {}), dict)
    return index if has_checksums and isinstance(index.get(OTHER_FILES, []), list) else {}


def result_files(folder: Path) -> set[str]:
    """Return the existing files of the latest result in a folder, apart from its report."""
    if index := read_index(folder):
        names = [*indexed_files(folder), *side_files(folder, index)]
    else:
        names = [*indexed_files(folder), *_files_by_manifest(folder)]
    return {name for name in names if (folder / name).is_file()}


def owned_files(folder: Path) -> set[str]:
    """Return the existing files that the results in a folder list."""
    others = [str(name) for name in read_index(folder).get(OTHER_FILES, ())]
    if may_have_unlisted_files(folder) and is_generated(folder / JOURNAL):
        others += _TABLES["sweep"]
    if not (folder / INDEX).exists() and is_generated(folder / PARTIAL_RUNS):
        others.append("runs.csv")  # A killed comparison has left it.
    return result_files(folder) | {name for name in others if (folder / name).is_file()}


def may_have_unlisted_files(folder: Path) -> bool:
    """Return whether a folder has a result, but no complete list of what k8slab has written there."""
    if index := read_index(folder):
        return OTHER_FILES not in index or MAY_HAVE_UNLISTED in index
    return bool(result_files(folder))


def is_generated(path: Path) -> bool:
    """Return whether a file is a report, a figure or a log that k8slab has written."""
    signature = _FIGURE_SIGNATURE if path.suffix == ".svg" else _SIGNATURES.get(path.name)
    with suppress(OSError):
        return signature is not None and path.is_file() and bool(signature.search(path.read_bytes()))
    return False


def is_earlier_version(existing: Path, new: Path) -> bool:
    """Return whether a table has the columns of a new one, or an archive its members."""
    with suppress(OSError, ValueError, EOFError, zipfile.BadZipFile):
        earlier, current = _headings(existing), _headings(new)
        return len(earlier & current) >= _MIN_SHARE_OF_COLUMNS * len(earlier | current) > 0
    return False


def side_files(folder: Path, index: Index) -> dict[str, str]:
    """Return the checksums of a saved result's side files, by name."""
    if SIDE_FILES in index:
        return unchanged_files(folder, index[SIDE_FILES])
    names = _UNLISTED_SIDE_FILES.get(str(index.get("kind")), ())
    return {name: checksum(folder / name) for name in names if (folder / name).is_file()}


def unchanged_files(folder: Path, checksums: Mapping[str, str]) -> dict[str, str]:
    """Return the entries whose files still have that checksum. The user has replaced or deleted the others."""
    unchanged = {}
    for name, recorded in checksums.items():
        path = folder / name
        # An edited index must not cause a deletion elsewhere.
        is_inside = path.parent.resolve().is_relative_to(folder.resolve())
        if is_inside and path.is_file() and checksum(path) == recorded:
            unchanged[name] = recorded
    return unchanged


def checksum(path: Path) -> str:
    """Return the SHA-256 of a file."""
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def _headings(path: Path) -> set[str]:
    if path.suffix == ".zip":
        with zipfile.ZipFile(path) as archive:
            return set(archive.namelist())
    return set(pd.read_parquet(path) if path.suffix == ".parquet" else pd.read_csv(path, nrows=0))


def _files_by_manifest(folder: Path) -> list[str]:
    """Return the files that the result of a folder's manifest can have. Without a manifest, there are none."""
    try:
        manifest = read_json(folder, MANIFEST)
        if "k8slab" not in manifest["versions"]:
            return []
    except InputError, KeyError, TypeError:
        return []
    kind = kind_of(manifest) or "run"
    tables = _tables_of_run(folder, manifest) if kind == "run" else _TABLES.get(kind, ())
    # A user may have stored only the manifest, beside tables of their own.
    if 2 * sum((folder / name).is_file() for name in tables) <= len(tables):
        return [MANIFEST, INDEX]
    return [MANIFEST, INDEX, *tables, *_UNLISTED_SIDE_FILES.get(kind, ())]


def _tables_of_run(folder: Path, manifest: Mapping[str, Any]) -> list[str]:
    names = [*FRAME_NAMES, *WAIT_TABLES, "summary"]
    names += STORE_FRAMES if "store" in manifest else ()
    names += ["jobs"] if "queue" in manifest else []
    suffixes = [suffix for suffix in (".csv", ".csv.gz", ".parquet") if (folder / f"summary{suffix}").exists()]
    return [f"{name}{suffix}" for name in names for suffix in suffixes]
