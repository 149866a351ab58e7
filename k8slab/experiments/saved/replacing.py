"""Save a result over an earlier result, and leave no file that contradicts the new result.

A side file, such as remedies.csv, belongs to a result but is not read by `load`. The index lists the side files with
their checksums, because a user may write a file of the same name, which must stay.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

from k8slab.experiments.saved.folder import INDEX, REPORT, SIDE_FILES, indexed_files, read_json, write_index
from k8slab.files.output import OutputFolder

Index = Mapping[str, Any]

# The side files that the commands wrote up to release 0.4.0, whose index does not list them, by kind of result.
_UNLISTED_SIDE_FILES: Final = {
    "run": ("remedies.csv", "explorer.html", "differences.csv"),
    "replay": ("remedies.csv", "explorer.html"),
    "reproduction": (
        "results.parquet",
        *(f"figures/fig{number}.svg" for number in ("7a", "7b", "9a", "9c", "11", "12", "13", "14")),
    ),
}


@contextmanager
def saving(folder: str | Path, report: Callable[[], str]) -> Iterator[OutputFolder]:
    """Open a folder for the tables of a result, and call `replace_earlier_result` before they are committed."""
    with OutputFolder(folder) as output:
        yield output
        replace_earlier_result(output, report)


def replace_earlier_result(output: OutputFolder, report: Callable[[], str]) -> None:
    """Rewrite the report if an earlier result has one, and delete that result's outdated files.

    The new tables must already be staged in `output`.
    """
    record_side_files(output)
    if not indexed_files(output.folder):
        return
    written = output.written()
    if (output.folder / REPORT).is_file() and REPORT not in written:
        output.write_text(REPORT, report())
    earlier = read_json(output.folder, INDEX)
    if not (isinstance(earlier["files"], dict) and isinstance(earlier.get(SIDE_FILES, {}), dict)):
        return  # A damaged index does not tell which files are the user's.
    staged = read_json(written[INDEX].parent, INDEX)
    earlier_files = _side_files(output.folder, earlier)
    # The tables of another kind of result stay, because programs save two kinds into one folder.
    if earlier.get("kind") == staged["kind"]:
        earlier_files |= _unchanged_files(output.folder, earlier["files"])
    not_overwritten = {name: checksum for name, checksum in earlier_files.items() if name not in written}
    if _is_same_result(earlier, staged):
        # The result is saved again, perhaps in another format, so these files still describe it.
        write_index(output, {**staged, SIDE_FILES: not_overwritten | staged[SIDE_FILES]})
    else:
        output.remove(*not_overwritten)


def record_side_files(output: OutputFolder) -> None:
    """List in the staged index all other staged files, except the report, which every result replaces."""
    written = output.written()
    index = read_json(written[INDEX].parent, INDEX)
    names = sorted(written.keys() - {INDEX, REPORT, *index["files"]})
    if names:
        write_index(output, {**index, SIDE_FILES: {name: _checksum(written[name]) for name in names}})


def _is_same_result(earlier: Index, index: Index) -> bool:
    """Return whether all files that both results have are equal. The manifest is always among them."""
    shared = [name for name in index["files"] if name in earlier["files"]]
    return all(earlier["files"][name] == index["files"][name] for name in shared)


def _side_files(folder: Path, index: Index) -> dict[str, str]:
    """Return the checksums of a saved result's side files, by name."""
    if SIDE_FILES in index:
        return _unchanged_files(folder, index[SIDE_FILES])
    names = _UNLISTED_SIDE_FILES.get(str(index.get("kind")), ())
    return {name: _checksum(folder / name) for name in names if (folder / name).is_file()}


def _unchanged_files(folder: Path, checksums: Mapping[str, str]) -> dict[str, str]:
    """Return the entries whose files still have that checksum. The user has replaced or deleted the others."""
    unchanged = {}
    for name, checksum in checksums.items():
        path = folder / name
        # An edited index must not cause a deletion elsewhere.
        is_inside = path.parent.resolve().is_relative_to(folder.resolve())
        if is_inside and path.is_file() and _checksum(path) == checksum:
            unchanged[name] = checksum
    return unchanged


def _checksum(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()
