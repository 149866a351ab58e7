"""Find the header and the rows of a table of time series, whose other headings are arbitrary."""

import re

lazy import pandas as pd

from k8slab.datasets.tables.column_mapping import ColumnMapping
from k8slab.datasets.tables.extra_rows import data_rows
from k8slab.datasets.tables.files import typed_frame
from k8slab.datasets.tables.headings import squash
from k8slab.datasets.tables.times import TIME_HEADINGS
from k8slab.datasets.tables.workbooks import table_text
from k8slab.domain.notices import Notice
from k8slab.errors import InputError
from k8slab.files.csv_reader import Header, read_rows
from k8slab.files.data_frames import as_pandas, as_printed


def read_series_frame(
    content: bytes | pd.DataFrame, name: str, mapping: ColumnMapping
) -> tuple[pd.DataFrame, Header | None, list[Notice], str]:
    """Return the cells by heading and line, the header of a text, notices of what was skipped, and the origin."""
    if isinstance(content, pd.DataFrame):
        return content, None, [], name
    if (typed := typed_frame(content, name, "a time series")) is not None:
        return with_time_column(as_pandas(typed)), None, [], name

    def is_heading(heading: str) -> bool:
        return is_time_heading(heading) or mapping.names(heading)

    text, name, skipped = table_text(content, name, is_heading, ("load", "series"), mapping.names)
    # The other headings are arbitrary, so one known heading marks the header.
    header = mapping.header(text, name, lambda heading: 2 * is_heading(heading))
    rows = read_rows(text, name, header, lambda heading: False).frame
    if len(rows.columns) > len(rows):
        # pandas keeps each column of text in an array of its own, and takes longer for an array than for many cells.
        rows = pd.DataFrame(rows.to_numpy(dtype=object), index=rows.index, dtype=object)
    notices = [Notice("skipped-sheets", skipped)] if skipped else []
    frame, text_rows = data_rows(rows, header, name)
    if header.is_aligned and (is_short := frame.iloc[:, 1].notna() & frame.iloc[:, -1].isna()).any():
        raise InputError(f"{name}, line {is_short.idxmax()}: a cell is missing. Write NaN for a missing sample.")
    has_heading = frame.columns != ""
    has_content = frame.notna().any().to_numpy()
    return frame.loc[:, has_heading | has_content], header, notices + text_rows, name


def as_one_column(frame: pd.DataFrame) -> pd.DataFrame:
    """Return the cells of a single row as the first column. Two cells stay a row: they may be a time and a value."""
    if len(frame) != 1 or frame.shape[1] <= 2:
        return frame
    return pd.DataFrame({frame.columns[0]: frame.iloc[0].to_numpy()}, index=pd.RangeIndex(1, frame.shape[1] + 1))


def with_time_column(frame: pd.DataFrame) -> pd.DataFrame:
    """Return a frame with numbered rows. An index that has a name, or holds the only times, becomes a column."""
    if frame.index.dtype.kind in "mM" and not any(map(is_time_heading, map(str, frame))):
        frame = frame.rename_axis(frame.index.name or "time")
    return as_printed(frame.reset_index(drop=frame.index.name in (None, *frame)).rename(columns=str))


def is_time_heading(heading: str) -> bool:
    return re.fullmatch(TIME_HEADINGS, squash(heading)) is not None
