"""Read and write one table as a CSV or Parquet file."""

import io
import re
from collections.abc import Callable
from contextlib import suppress
from os import PathLike
from pathlib import Path
from typing import Any, Final

import numpy as np
lazy import pandas as pd
lazy import pyarrow.parquet

from k8slab.datasets.tables.column_mapping import UNMAPPED, ColumnMapping, holds_data
from k8slab.datasets.tables.extra_rows import check_short_rows, data_rows, drop_last_total, drop_total_rows
from k8slab.datasets.tables.headings import LABEL, Layout, quantity_resource, resource_named_by
from k8slab.datasets.tables.stamp import STAMP_KEY, Stamp
from k8slab.datasets.tables.table import Table
from k8slab.datasets.tables.workbooks import table_text
from k8slab.domain.cluster.plausible_amounts import with_unit
from k8slab.domain.cluster.resources import CPU
from k8slab.domain.notices import Notice
from k8slab.errors import InputError
from k8slab.extras import require
from k8slab.files.csv_reader import Header, read_rows, strip_cells
from k8slab.files.csv_writer import csv_bytes, unescape_cell
from k8slab.files.data_frames import as_pandas
from k8slab.files.json_records import holds_records, records_frame
from k8slab.files.kubectl_text import reject_kubectl_text
from k8slab.files.output import output_file
from k8slab.files.text import TextSource, read_bytes, source_name
from k8slab.limits import PODS
from k8slab.units import amount, counted

_QUANTITY: Final = r"\d+(?:\.\d+)?(?:[umkMGT]|[KMGT]i)?"
_EMPTY_LABEL: Final = "''"  # a label's value may be empty, and an empty cell means that the label is absent
_TABLE_NAME: Final = re.compile(r"(?:[^.]*|.*\.(?:csv|tsv|tab|txt|psv|parquet|xlsx|xlsm))(?:\.gz)?", re.IGNORECASE)
# For each kind of table, the words by which the title of its sheet is recognized in a workbook.
_SHEET_TITLES: Final = {
    "node": ("node", "cluster"),
    "pod": ("pod", "workload", "job"),
    "instance type": ("instance", "price", "catalog"),
    "node type": ("power", "energy"),
    "carbon intensity": ("carbon", "intensity"),
    "failure": ("fail", "fault", "outage"),
    "capacity": ("spot", "capacity", "availability"),
    "flow": ("traffic", "flow"),
    "call": ("call", "graph", "dependenc"),
    "round trip": ("round", "rtt", "zone"),
}


def read_table(source: TextSource, layout: Layout, what: str, mapping: ColumnMapping = UNMAPPED) -> Table:
    """Read a CSV, Parquet, Excel or JSON table from a path, an open file or "-". `what` describes it in messages."""
    name = source_name(source)
    content = read_bytes(source, what)
    try:
        if (frame := typed_frame(content, name, what, layout.holds_text)) is not None:
            table = Table(frame, layout, name, mapping=mapping)
            table.stamp = Stamp.parse(frame.attrs.get(STAMP_KEY))
            return table
        titles = _SHEET_TITLES[layout.what]
        text, origin, skipped = table_text(
            content, name, lambda cell: mapping.names(cell) or layout.knows(cell), titles, mapping.names
        )
        # The output of kubectl top is saved under any name.
        is_table = (
            not isinstance(source, str | PathLike) or _TABLE_NAME.fullmatch(name) or layout.holds_usage or mapping
        )
        reject_kubectl_text(text, origin, allow_usage=bool(is_table) and layout.what in ("node", "pod"))
        if not is_table:
            raise InputError(f"{name!r}: expected a name that ends in .csv, .csv.gz or .parquet (or .tsv, .txt, .xlsx)")
        table = parse_table(text, layout, origin, mapping)
        table.source = name
        table.notices += [Notice("skipped-sheets", skipped)] if skipped else []
        return table
    except MemoryError:
        raise InputError(f"{name}: the table does not fit in memory") from None


def open_table(source: Any, layout: Layout, what: str, mapping: ColumnMapping = UNMAPPED) -> Table:
    """Return the selected rows of a file, a frame, a mapping of columns or a list of rows."""
    source = as_pandas(source)
    if isinstance(source, pd.DataFrame):
        table = _frame_table(source, layout, what, mapping)
    elif isinstance(source, str | PathLike) or hasattr(source, "read"):
        table = read_table(source, layout, what, mapping)
    else:
        table = Table(list(source) if isinstance(source, tuple) else source, layout, what, mapping=mapping)
    if mapping.where is not None:
        table.select(mapping.where)
    return table


def _frame_table(frame: pd.DataFrame, layout: Layout, what: str, mapping: ColumnMapping) -> Table:
    """Return a frame of samples or events as a table, with the named levels of its index as columns."""
    name = str(frame.index.name or "")
    has_times = any(column and column.name in ("time", "age") for column in map(layout.match, map(str, frame)))
    if frame.index.dtype.kind in "mM" and not (has_times or mapping.names(name) or layout.knows(name)):
        frame = frame.rename_axis("time")
    # A frame from groupby has its names in the index.
    levels = [name for name in frame.index.names if name is not None and name not in frame.columns]
    frame = (frame.reset_index(levels) if levels else frame).copy(deep=False)
    # An empty string counts as a missing cell.
    for position in np.flatnonzero([dtype.kind == "O" for dtype in frame.dtypes]).tolist():
        frame.isetitem(position, frame.iloc[:, position].mask(frame.iloc[:, position].isin([""])))
    table = Table(frame, layout, what, mapping=mapping)
    drop_last_total(table)
    return table


def parse_table(text: str, layout: Layout, name: str, mapping: ColumnMapping = UNMAPPED) -> Table:
    """Parse delimited text, and remove and report the rows that are not data.

    A file that k8slab saved has a `Stamp`: a heading that records the number of rows, above a column of row numbers.
    """
    header = _header(text, layout, name, mapping)
    # In a saved file every name is meant as written, even " a", "#1" or "Total".
    saved = _is_as_saved(text, header, layout)
    headings = header.cells if saved else [cell.strip() for cell in header.cells]
    # The stamps among the headings, by the position of their column.
    stamps = {position: stamp for position, heading in enumerate(headings) if (stamp := Stamp.parse(heading))}

    def is_numeric(heading: str) -> bool:
        return header.separator == "," and bool(resource_named_by(heading) or Stamp.parse(heading))

    # Read the cells, and drop the rows that are text instead of data, such as comments.
    rows = read_rows(text, name, header, is_numeric, strip=not saved)
    frame = rows.frame
    typed = frame.index  # The rows that a person may have typed, and which may be comments or totals.
    if saved:
        frame, typed = _strip_added_rows(frame, headings.index(layout.saved_columns[0]))
    frame, notices = data_rows(frame, header, name, typed)
    predates_escaping = saved and not stamps  # Early versions wrote no stamp, and escaped no cells.
    if "'" in text and not predates_escaping:
        headings = [unescape_cell(heading) for heading in headings]
        for position in np.flatnonzero([dtype.kind == "O" for dtype in frame.dtypes]).tolist():
            frame.isetitem(position, frame.iloc[:, position].map(unescape_cell).array)

    # Build the table, check that it is complete, and report what was skipped.
    table = Table(frame.set_axis(headings, axis="columns"), layout, name, header.separator, mapping, header.line)
    if header.separator == " " and "," in text and "gang" in layout.fields:
        _add_up_containers(table)
    for position, stamp in stamps.items():
        table.stamp = stamp
        if len(stamps) == 1:  # a concatenation of saved tables has several
            _check_row_count(table, stamp, frame.iloc[:, position], text)
    table.notices += notices
    drop_total_rows(table, frame.iloc[:, 0], typed)
    check_short_rows(table, table.frame.index, rows.widths, is_error=False)
    if _EMPTY_LABEL in text:
        _restore_empty_labels(table)
    return table


def _header(text: str, layout: Layout, name: str, mapping: ColumnMapping) -> Header:
    """Find the header. The further headings of logs, such as "server", can also be cells, so they cannot move it."""
    usual = mapping.header(text, name, layout.knows)
    further = usual if layout.complete is None else mapping.header(text, name, layout.marks_header)
    known = mapping.width or sum(layout.knows(cell) or mapping.names(cell) for cell in usual.cells)
    is_moved = further.line != usual.line and known > 1
    return usual if is_moved or holds_data(further.cells) else further


def _is_as_saved(text: str, header: Header, layout: Layout) -> bool:
    """Return whether a header is as k8slab writes it: with the standard headings, separated by bare commas."""
    if not layout.is_saved(header.cells):
        return False
    unquoted = text[: header.end].replace('"', "")
    return ",".join(layout.saved_columns) in unquoted


def _strip_added_rows(frame: pd.DataFrame, saved_column: int) -> tuple[pd.DataFrame, pd.Index]:
    """Strip the cells of the rows that a user has added to a saved file. Also return the lines of these rows."""
    is_added = frame[saved_column].isna()  # Every saved row has a value in this column.
    lines = frame.index[is_added]
    if is_added.any():
        frame = frame.copy()
        strip_cells(frame, is_added)
        frame = frame.dropna(how="all")
    return frame, lines


def _add_up_containers(table: Table) -> None:
    """Add up cells such as "100m,1", in which the custom columns of kubectl list the containers of a pod."""
    texts = " ".join(map(str, table.frame.to_numpy().ravel().tolist()))
    is_kubectl = re.search(r"<none>|\d(?:m|[KMGT]i?),\d", texts) is not None
    has_decimal_commas = re.search(r"\b0,\d|,\d+ ?[KMGT]", texts) is not None
    for column in table.headings:
        resource = resource_named_by(column) if "/" in column else quantity_resource(column.removesuffix("_limit"))
        if resource is None:
            continue
        cells = table.cells(column)
        written = cells.values.astype(str)
        # kubectl prints the quantities of the manifests, so a column in another unit has no lists.
        if is_kubectl and not table.suffixes.get(column) and column not in table.scales:
            is_list = written.str.fullmatch(f"{_QUANTITY}(?:,{_QUANTITY})+", na=False)
            if is_list.any():
                table.frame.loc[is_list, column] = [_total(resource, text) for text in written[is_list]]
        elif column == CPU and not (is_kubectl or has_decimal_commas):
            is_unclear = written.str.fullmatch(r"\d+,\d\d?|\d\d?,\d+m", na=False).to_numpy(dtype=np.bool_)
            cells.reject(is_unclear, "a number with a decimal point. If it lists the containers of a pod, add them up")


def _total(resource: str, listed: str) -> str:
    """Return the sum of quantities that are separated by commas."""
    return str(with_unit(resource, sum(amount(resource, quantity) for quantity in listed.split(","))))


def _restore_empty_labels(table: Table) -> None:
    for column in filter(_holds_labels, table.headings):
        table.frame[column] = table.frame[column].replace(_EMPTY_LABEL, "")


def save_table(frame: pd.DataFrame, path: str | PathLike[str], what: str) -> None:
    """Replace a file with a stamped table, completely or not at all."""
    content = encode_table(frame, Path(path).name, Stamp(len(frame)))
    with output_file(path, what=what, create=False, protect_inputs=False) as temporary:
        temporary.write_bytes(content)


def encode_table(frame: pd.DataFrame, name: str, stamp: Stamp) -> bytes:
    """Return a stamped table in the format that the file name implies."""
    frame = frame.copy(deep=False)
    if name.lower().endswith(".parquet"):
        require("pyarrow", "parquet", f"{name}: Parquet instead of CSV")
        frame.attrs = {STAMP_KEY: str(stamp)}
        return bytes(frame.to_parquet(index=False))
    if not name.lower().endswith((".csv", ".csv.gz")):
        raise InputError(f"{name!r}: expected a name that ends in .csv, .csv.gz or .parquet")
    for column in filter(_holds_labels, frame.columns):
        if "" in frame[column].cat.categories:
            frame[column] = frame[column].cat.rename_categories({"": _EMPTY_LABEL})
    frame[str(stamp)] = np.arange(1, len(frame) + 1)
    return csv_bytes(frame, compress=name.lower().endswith(".gz"))


def typed_frame(
    content: bytes, name: str, what: str, is_text: Callable[[str], bool] = lambda heading: False
) -> pd.DataFrame | None:
    """Parse flat JSON records, or a Parquet file as `parquet_frame` does. Return None for other content."""
    if holds_records(content):
        return records_frame(content, name)
    is_parquet = name.lower().endswith(".parquet") or content.startswith(b"PAR1\x15")  # its magic number
    return parquet_frame(content, name, what, is_text) if is_parquet else None


def parquet_frame(
    content: bytes, name: str, what: str, is_text: Callable[[str], bool] = lambda heading: False
) -> pd.DataFrame:
    """Parse a Parquet file. `what` describes it in messages, and `is_text` is as for `as_pandas`."""
    require("pyarrow", "parquet", f"{name}: Parquet instead of CSV")
    try:
        PODS.check(pyarrow.parquet.read_metadata(io.BytesIO(content)).num_rows, name)
        schema = pyarrow.parquet.read_schema(io.BytesIO(content))
        # pandas turns nested integers into floats, and fails on values that it cannot represent.
        if not any(map(pyarrow.types.is_nested, schema.types)):
            with suppress(ValueError, TypeError, OverflowError):
                return pd.read_parquet(pyarrow.BufferReader(content))
        return as_pandas(pyarrow.parquet.read_table(pyarrow.BufferReader(content)), is_text)
    except InputError:
        raise
    except (OSError, ValueError, pyarrow.ArrowException) as error:
        raise InputError(f"cannot read {what} from {name!r}: the file is truncated, corrupt or not Parquet") from error


def _check_row_count(table: Table, stamp: Stamp, numbers: pd.Series, text: str) -> None:
    if stamp.missing_rows(numbers, table.origin, ends_with_newline=text.endswith(("\n", "\r"))):
        raise InputError(
            f"{table.origin}: the file was saved with {counted(stamp.rows, 'row')} but ends after {len(numbers):,}, so "
            f"it may be truncated. If you removed the last rows on purpose, write rows={len(numbers)} in the heading "
            f"{str(stamp)!r}."
        )


def _holds_labels(column: str) -> bool:
    return column == "zone" or column.startswith(LABEL)
