"""Read a column of a usage table in cores, bytes or GPUs, or as fractions of the request."""

import re
from dataclasses import replace
from functools import partial
from typing import Final

import numpy as np

from k8slab.datasets.tables.amounts import read_floats
from k8slab.datasets.tables.cells import SMALL_UNITS, cell_text
from k8slab.datasets.tables.column import Numbers, shares, without_placeholders
from k8slab.datasets.tables.column_units import PERCENT, require_unit
from k8slab.datasets.tables.headings import field_of
from k8slab.datasets.tables.table import Table
from k8slab.domain.cluster.plausible_amounts import MAX_PLAUSIBLE_POD_CORES
from k8slab.domain.cluster.resources import CPU, GPU, MEMORY, column_of
from k8slab.domain.notices import Notice
from k8slab.files.kubectl_text import USAGE_HEADINGS

# The cells of docker stats are "USAGE / LIMIT", or "--" while a container starts.
_USAGE_AND_LIMIT: Final = re.compile(r"(\d[\d.,]* ?[A-Za-z]+(?= ?/ ?\d)|-(?=-(?: / --)?$))")
# Less memory probably lacks its unit. The second limit is for a cell with a unit, as of a container that sleeps.
_MIN_MEMORY_BYTES: Final = 2**20
_MIN_WORKING_SET_BYTES: Final = 2**15
# Larger numbers are hardly multiples of the request.
_MAX_PLAUSIBLE_FRACTION: Final = 5
# The units of the columns cpu_milli, memory_bytes and gpu_milli.
_SUFFIXES: Final = {column_of(CPU): "m", column_of(MEMORY): "", column_of(GPU): "m"}


def sample_cells(table: Table, column: str) -> None:
    """Leave only the samples in a column. Report one of CPU or memory that has only texts such as "<unknown>"."""
    written = cells = table.frame[column]
    if cells.dtype.kind == "O" and cells.astype(str).str.contains("/|--").any():
        texts = cells.astype(str).dropna().unique()
        found = {text: match[1] for text in texts if (match := _USAGE_AND_LIMIT.match(text))}
        cells = cells.mask(cells.isin(found), cells.map(found)) if found else cells
    table.frame[column] = without_placeholders(cells)
    lacks_samples = field_of(column) != GPU and table.frame[column].isna().all()
    if lacks_samples and (others := {text for text in map(cell_text, written.unique()) if text and text.strip()}):
        message = f"{table.origin}: the column {table.headings[column]!r} has no sample, only {min(others)!r}"
        table.notices.append(Notice("no-samples", message))


def read_amounts(table: Table, column: str) -> Numbers:
    """Return a column as floats, with NaN for empty cells. Raises InputError for an invalid cell."""
    if column.endswith("_fraction"):
        return shares(table.cells(column), is_percent=table.suffixes.get(column) == PERCENT)
    cells = table.cells(column)
    numbers = replace(cells.number_format, is_whole=_suffix(table, column) in SMALL_UNITS)
    unit = table.units.get(column, "m" if _suffix(table, column) == "m" else "")
    amounts = read_floats(replace(cells, number_format=numbers), field_of(column), unit, table.scales.get(column))
    _check_amounts(table, column, amounts)
    return amounts


def states_unit(table: Table, column: str) -> bool:
    """Return whether the caller, the heading or every cell other than 0 states the unit of a column."""
    if _suffix(table, column) is not None:
        return True
    return all(cell == "0" or str(cell)[-1:].isalpha() for cell in table.frame[column].dropna().unique())


def _suffix(table: Table, column: str) -> str | None:
    return _SUFFIXES.get(column, table.suffixes.get(column))


def _check_amounts(table: Table, column: str, amounts: Numbers) -> None:
    """Raise InputError for an amount that must lack its unit."""
    cells = table.cells(column)
    resource = field_of(column)
    # The heading of kubectl says bytes, but its cells have units of their own.
    has_unit = _suffix(table, column) is not None and (
        cells.heading not in USAGE_HEADINGS or resource in table.stated_units
    )
    is_doubtful = np.zeros(len(amounts), dtype=np.bool_)
    if resource == CPU and _suffix(table, column) is None:
        is_doubtful = amounts > MAX_PLAUSIBLE_POD_CORES
    elif resource == MEMORY:
        is_doubtful = (amounts > 0) & (amounts < _MIN_MEMORY_BYTES)
    if resource == MEMORY and is_doubtful.any():
        texts = cells.values.astype(str)
        is_plain = texts.str.contains(r"[\d.]$", na=False).to_numpy(dtype=np.bool_)
        is_tiny = texts.str.endswith("m", na=False) | (~is_plain & (amounts < _MIN_WORKING_SET_BYTES) & (not has_unit))
        cells.reject(is_doubtful & is_tiny.to_numpy(dtype=np.bool_), "more, as in 512Mi. The unit m is milli")
        # All plain numbers have the same unit. If one of them reaches 1Mi, that unit is bytes.
        is_doubtful &= not (has_unit or (amounts[is_plain] >= _MIN_MEMORY_BYTES).any())
    problem = "less than 1Mi" if resource == MEMORY else f"over {MAX_PLAUSIBLE_POD_CORES} cores"
    require_unit(cells, resource, is_doubtful, problem, partial(share_choices, table, column, amounts))


def share_choices(table: Table, column: str, numbers: Numbers, shown: float) -> str:
    """Return the calls that read the plain numbers of a column as shares, each with its result for one number."""
    resource = field_of(column)
    heading = table.headings[column]
    as_share = {f"{resource}_fraction": heading}
    choices = [f"{table.advice.call(as_share, {resource: PERCENT})} for {shown:g} % of the request"]
    if resource == CPU:
        call = table.advice.call({CPU: heading}, {CPU: PERCENT})
        choices.insert(0, f"{call} for {shown:g} % of one core")
    if np.nanmax(numbers) <= _MAX_PLAUSIBLE_FRACTION:
        choices.append(f"{table.advice.call(as_share)} for {100 * shown:g} % of the request")
    return ", or ".join(choices)
