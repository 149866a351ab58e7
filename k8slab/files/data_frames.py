"""Convert users' Polars, Arrow and pandas data to what the readers expect, without importing Polars or PyArrow."""

import sys
from collections.abc import Callable
from decimal import Decimal
from typing import Any, TypeIs

import numpy as np
lazy import pandas as pd


def as_pandas(value: Any, is_text: Callable[[str], bool] = lambda heading: False) -> Any:
    """Return a frame or a column as pandas data without Arrow dtypes and Decimals, and any other value unchanged.

    The Decimals under a heading that `is_text` keep their digits, as in the label "1.10". The input is not modified.
    """
    if _is_instance(value, "polars", "DataFrame", "LazyFrame", "Series"):
        value = _from_polars(value)
    elif _is_instance(value, "pyarrow", "Table", "RecordBatch", "Array", "ChunkedArray"):
        value = value.to_pandas(types_mapper=pd.ArrowDtype)
    elif not _is_instance(value, "pandas", "DataFrame", "Series"):
        return value
    if (index := _plain_values(value.index)) is not None:
        value = value.set_axis(index).rename_axis(value.index.name)
    if value.ndim == 1:
        values = _plain_values(value)
        return value if values is None else type(value)(values, value.index, name=value.name)
    frame = value.copy(deep=False)
    for position, (heading, column) in enumerate(value.items()):
        if (values := _plain_values(column, is_text=is_text(str(heading)))) is not None:
            frame.isetitem(position, values)
    return frame


def is_frame(value: object) -> TypeIs[pd.DataFrame]:
    """Return whether a value is a table of pandas, Polars or Arrow."""
    classes = "DataFrame", "LazyFrame", "Table", "RecordBatch"
    return any(_is_instance(value, package, *classes) for package in ("pandas", "polars", "pyarrow"))


def as_printed(data: Any) -> Any:
    """Widen the float32 of a frame or a Series so that 0.1 stays a tenth. Whole numbers, such as 2**30, stay exact."""
    if data.ndim == 2:
        return data.apply(as_printed)
    if data.dtype != np.float32:
        return data
    distinct, codes = np.unique(data.to_numpy(), return_inverse=True)
    printed = np.where(distinct == np.floor(distinct), distinct, distinct.astype(str).astype(np.float64))
    return type(data)(printed[codes], data.index, name=data.name)


def _is_instance(value: Any, package: str, *classes: str) -> bool:
    # Another thread may be importing the package, so a class can still be missing.
    return any(isinstance(value, getattr(sys.modules.get(package), name, ())) for name in classes)


def _from_polars(data: Any) -> Any:
    """Convert a frame or a Series. Their own `to_pandas` needs PyArrow, and rounds large integers beside a null."""
    if not _is_instance(data, "polars", "Series"):
        return pd.DataFrame({column.name: _from_polars(column) for column in data.lazy().collect()})
    if _is_instance(data.dtype, "polars", "Int128", "UInt128"):  # NumPy has no such integers.
        narrow = data.cast(int, strict=False)
        if narrow.null_count() > data.null_count():
            return pd.Series(data.to_list(), name=data.name or None, dtype=object)
        data = narrow
    if data.dtype.is_integer() and data.null_count():
        values = pd.array(data.to_list())
    elif _is_instance(data.dtype, "polars", "Enum"):
        values = pd.Categorical(data.to_list(), data.dtype.categories.to_list())
    else:
        values = data.to_list() if data.dtype.is_nested() else data.to_numpy()
    series = pd.Series(values, name=data.name or None)
    zone = getattr(data.dtype, "time_zone", None)
    return series.dt.tz_localize("UTC").dt.tz_convert(zone) if zone else series


def _from_arrow(cells: Any) -> Any:
    """Convert a column to a Series. Cells that pandas cannot represent become text, which only their reader rejects."""
    try:
        return cells.to_pandas(date_as_object=False, integer_object_nulls=True, maps_as_pydicts="strict")
    except (ValueError, TypeError, KeyError, OverflowError, sys.modules["pyarrow"].ArrowException) as error:
        return pd.Series([f"<unreadable {cells.type}: {error}>"] * len(cells), dtype=object)


def _plain_values(column: Any, *, is_text: bool = False) -> Any:
    """Return the cells of a Series or an Index as an array of a usual dtype, or None if they have one."""
    # Integers keep their Arrow dtype beside a null, where they would become floats.
    if isinstance(column.dtype, pd.ArrowDtype) and not (column.dtype.kind in "iu" and column.hasnans):
        plain = _from_arrow(column.array.__arrow_array__())
        values = _plain_values(plain, is_text=is_text)
        return plain.array if values is None else values
    if isinstance(column.dtype, pd.Float32Dtype):
        return column.to_numpy(dtype=np.float32, na_value=np.nan)
    types = set(map(type, column.to_numpy())) if column.dtype == object else set()
    if bytes in types:  # pandas raises an error when it prints bytes that are not UTF-8.
        return column.map(lambda cell: cell.decode(errors="backslashreplace") if type(cell) is bytes else cell).array
    if is_text or Decimal not in types:
        return None
    return pd.array([_as_number(cell) if isinstance(cell, Decimal) else cell for cell in column])


def _as_number(cell: Decimal) -> int | float:
    return int(cell) if float(cell).is_integer() else float(cell)
