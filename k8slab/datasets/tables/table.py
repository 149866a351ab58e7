"""A table with standard column names, and what is needed to locate its cells in the input."""

from __future__ import annotations

from collections.abc import Container, Mapping, Sequence
from functools import cached_property
from typing import TYPE_CHECKING, Any

from k8slab.datasets.tables.cells import NumberFormat
from k8slab.datasets.tables.cluster_spec import expand_cluster_spec, is_cluster_spec
from k8slab.datasets.tables.column import Cells, skipped_rows, unused_columns
from k8slab.datasets.tables.headings import PRICE, Layout, detect_layout, quantity_resource, resource_named_by
from k8slab.datasets.tables.stamp import Stamp
from k8slab.domain.notices import Notice
from k8slab.errors import InputError
from k8slab.files.loaders import loader_advice

if TYPE_CHECKING:
    import pandas as pd


def holds_names(index: pd.Index[Any]) -> bool:
    """Return whether the index of a frame can name its rows: it holds text, or integers under a name of its own."""
    return index.inferred_type == "string" or (index.inferred_type == "integer" and index.name is not None)


def _has_name_column(layout: Layout, headings: Sequence[str]) -> bool:
    return any(column is not None and column.name == layout.key for column in map(layout.match, headings))


def _unknown_headings(data: pd.DataFrame, written: Sequence[str], known: Container[int]) -> list[str]:
    """Return the headings to report as not recognized. `known` has the positions of the recognized columns."""
    unknown = []
    for position, heading in enumerate(written):
        if position in known or Stamp.parse(heading):
            continue
        if heading:
            unknown.append(heading)
        elif data.iloc[:, position].notna().any():
            unknown.append(f"{position + 1} (no heading)")
    return unknown


class Table:
    """The known columns of a frame, under their standard names.

    Parameters
    ----------
    frame : DataFrame or mapping of columns
        The cells under their original headings. It is not modified.
    layout : Layout
        The kind of table.
    origin : str
        The name of the input, for messages.
    separator : str, optional
        The separator, if the frame comes from a text file. Its index then holds line numbers.

    Attributes
    ----------
    headings, suffixes : dict
        The original heading of each column, and the suffix of the unit in it, if any.
    unknown : list of str
        The headings that were not recognized.
    added : set of str
        The columns that an earlier release skipped. Their unreadable cells are no error; see `added_cells`.
    stamp : Stamp or None
        The stamp of a saved file.
    notices : list of Notice
        What has been skipped or found doubtful so far.
    """

    def __init__(
        self, frame: pd.DataFrame | Mapping[str, Any], layout: Layout, origin: str, separator: str = ""
    ) -> None:
        import pandas as pd

        try:
            data = frame if isinstance(frame, pd.DataFrame) else pd.DataFrame(frame)
        except (TypeError, ValueError) as error:
            # The message of pandas does not help if `frame` is a path.
            cause = loader_advice(frame) or f": {error}"
            raise InputError(f"{origin}: not a table of {layout.what}s{cause}") from error
        self.notices: list[Notice] = []
        if layout.what == "node" and is_cluster_spec(data):
            data, self.notices = expand_cluster_spec(data, origin)
        written = [str(heading) for heading in data.columns]
        # Without a column of names, the index of the frame names the rows.
        if holds_names(data.index) and not _has_name_column(detect_layout(layout, written), written):
            data = data.reset_index(names=layout.key)
            written.insert(0, layout.key)
        self.layout = detect_layout(layout, written)
        self.origin = origin
        self.separator = separator
        columns = self.layout.resolve(written, origin, saved=layout.is_saved(written))
        self.headings = {column.name: written[position] for position, column in columns.items()}
        self.suffixes = {column.name: column.suffix for column in columns.values() if column.suffix is not None}
        self.frame = data.iloc[:, list(columns)].set_axis(list(self.headings), axis="columns")
        if not separator:  # The index of a text file is kept, because it holds the line numbers.
            self.frame = self.frame.reset_index(drop=True)
        self.unknown = _unknown_headings(data, written, known=columns.keys())
        self.stamp: Stamp | None = None
        added = self.layout.added_headings(written)
        self.added = {column for column, heading in self.headings.items() if heading in added}
        self._report_competing(added)

    def _report_competing(self, added: Mapping[str, str]) -> None:
        """Report the added headings that were left out because each of them could be the same column."""
        chosen = {resource_named_by(column) or column for column in self.headings}
        competing = [heading for heading in self.unknown if heading in added and added[heading] not in chosen]
        self.unknown = [heading for heading in self.unknown if heading not in competing]
        self.report_columns(competing, "Several of them have the same meaning. Remove or rename all but one.")

    @cached_property
    def numbers(self) -> NumberFormat:
        """The way this table writes numbers."""
        cells = (
            cell
            for name, column in self.frame.items()
            if column.dtype.kind == "O" and (name == PRICE or quantity_resource(name) or resource_named_by(name))
            for cell in column.unique().tolist()
            if isinstance(cell, str)
        )
        return NumberFormat.infer(cells, self.separator)

    def locate(self, row: int) -> str:
        """Return "line N" for a row of a text file, else "row N"."""
        return f"{'line' if self.separator else 'row'} {self.frame.index[row]}"

    def cells(self, column: str) -> Cells:
        """Return a column, with what is needed to report one of its cells."""
        values = self.frame[column]
        heading = self.headings[column]
        return Cells(values, heading, lambda row: f"{self.origin}, {self.locate(row)}", self.numbers)

    def report_skipped(self, kind: str, lines: Sequence[tuple[int, str]]) -> None:
        """Add one notice for lines that are not data, given as (line number, text)."""
        self.notices += skipped_rows(self.origin, kind, lines)

    def report_columns(self, headings: Sequence[str], remedy: str) -> None:
        """Add one notice for columns that are not used."""
        self.notices += unused_columns(f"{self.origin}:", headings, remedy)
