"""Read the tables of the reporters `Energy` and `Traffic`: power curves, carbon intensities and traffic."""

import hashlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final

import numpy as np
lazy import pandas as pd

from k8slab.datasets.tables.cells import NumberFormat
from k8slab.datasets.tables.column import Numbers
from k8slab.datasets.tables.files import open_table
from k8slab.datasets.tables.headings import TIME_FIELD, Layout
from k8slab.datasets.tables.table import Table
from k8slab.domain.notices import Notice, emit_warnings
from k8slab.domain.rates import parse_rate
from k8slab.errors import InputError
from k8slab.files.data_frames import as_pandas
from k8slab.files.text import TextSource
from k8slab.units import counted

type TableSource = TextSource | pd.DataFrame | Mapping[str, Any] | Sequence[Mapping[str, Any]]

_WATTS: Final = "(?:power(?:watts|w)?|watts|w)"
# The column for each CPU utilization in percent.
CURVE_COLUMNS: Final = {0: "idle_watts", **{at: f"watts_at_{at}" for at in range(1, 100)}, 100: "max_watts"}
GPU_COLUMNS: Final = ("gpu_idle_watts", "gpu_max_watts")
EMPTY_COLUMN: Final = "empty_watts"
# Further headings for the two ends of a power curve, as alternatives of a regular expression.
_OTHER_ENDS: Final = {0: f"|(?:idle|min){_WATTS}|instanceidle", 100: f"|(?:max|peak){_WATTS}"}
_POWER: Final = Layout(
    "node type",
    "node_type",
    {
        "node_type": ("nodetype", "instancetype", "machinetype", "nodegroup", "nodepool", "type", "node", "name"),
        **{
            column: f"{_WATTS}(?:at)?{at}%?|(?:instance)?{at}%{_OTHER_ENDS.get(at, '')}"
            for at, column in CURVE_COLUMNS.items()
        },
        GPU_COLUMNS[0]: f"gpu(?:idle|min){_WATTS}",
        GPU_COLUMNS[1]: f"gpu(?:max|peak){_WATTS}",
        EMPTY_COLUMN: f"empty{_WATTS}",
    },
)
_INTENSITY: Final = "(?:(?:carbon|co2e?)?intensity)?(?:g(?:co[2₂](?:eq?)?)?(?:per)?kwh)?"
_CARBON: Final = Layout(
    "carbon intensity",
    "time",
    {
        "time": TIME_FIELD,
        "carbon_intensity": f"{_INTENSITY}(?:lca|lifecycle)?",
        "direct_intensity": f"{_INTENSITY}direct",
        "zone": "availabilityzone|az",
    },
)
_TRAFFIC: Final = Layout(
    "flow",
    "source",
    {
        "source": ("source", "sourceworkload", "src", "from"),
        "destination": "destinationworkload|dst|to|target",
        "source_namespace": "sourceworkloadnamespace",
        "destination_namespace": "destinationworkloadnamespace",
        "bytes_per_second": "bytes(?:per)?s(?:ec|econd)?",
    },
)
# Only the direct emissions of a grid without fossil fuels stay below this many grams per kWh. All do in kilograms.
_MIN_PLAUSIBLE_GRAMS: Final = 2


class CheckedTable:
    """The rows of a table under standard column names, and what was skipped. Manifests record its `repr`."""

    def __init__(self, frame: pd.DataFrame, notices: tuple[Notice, ...] = ()) -> None:
        self.frame = frame
        self.notices = notices

    def __repr__(self) -> str:
        digest = hashlib.sha256(self.frame.to_csv(index=False, lineterminator="\n").encode()).hexdigest()
        return f"<CheckedTable {counted(len(self.frame), 'row')}, sha256 {digest[:12]}>"


def read_power_curves(source: TableSource) -> CheckedTable:
    """Return `node_type`, the `CURVE_COLUMNS` and `EMPTY_COLUMN` of the table, and `GPU_COLUMNS`. NaN is empty."""
    table = open_table(source, _POWER, "the power table")
    table.require("node_type", "idle_watts", "max_watts")
    frame = pd.DataFrame({"node_type": _names(table, "node_type")})
    for column in (*CURVE_COLUMNS.values(), *GPU_COLUMNS, EMPTY_COLUMN):
        if column in table.headings:
            frame[column] = _amounts(table, column, "watts, 0 or more", _watts)
    # Add the GPU columns that the table lacks, filled with NaN.
    frame = frame.reindex(columns=list(dict.fromkeys([*frame, *GPU_COLUMNS])))
    # The main curve is required in every row, and the GPU curve only in rows that have one of its ends.
    _check_curve_ends(table, frame, "idle_watts", "max_watts")
    _check_curve_ends(table, frame, *GPU_COLUMNS, may_be_empty=True)
    table.cells("node_type").reject(frame["node_type"].duplicated().to_numpy(), "one row for each node type")
    return _finished(table, frame, "Power is read from idle_watts, max_watts and columns such as watts_at_50.")


def _check_curve_ends(table: Table, frame: pd.DataFrame, idle: str, peak: str, *, may_be_empty: bool = False) -> None:
    """Raise InputError for the first row that lacks an end of a power curve, or whose peak is below its idle power."""
    is_valid = frame[idle] <= frame[peak]  # False for an empty cell, which is NaN.
    if may_be_empty:
        is_valid |= frame[idle].isna() & frame[peak].isna()
    table.cells("node_type").reject(~is_valid.to_numpy(), f"a row with {idle}, and {peak} of at least as much")


def read_carbon_intensity(source: TableSource, *, has_start: bool = False) -> CheckedTable:
    """Return `zone` ("" for all), `time_s`, `is_date` and `grams_per_kwh`, sorted by zone and time."""
    source = as_pandas(source)
    if isinstance(source, pd.Series):
        if isinstance(source.index, pd.RangeIndex) and source.index.step == 1:
            raise InputError("the carbon intensity is indexed by row number; expected datetimes, timedeltas or seconds")
        heading = str(source.name) if _states_grams(str(source.name)) else "carbon_intensity"
        source = {"time": source.index, heading: source.to_numpy()}
    table = open_table(source, _CARBON, "the carbon intensity")
    column = table.first("carbon_intensity", "direct_intensity") or "carbon_intensity"
    table.require("time", column)
    zones = _names(table, "zone") if "zone" in table.headings else [""] * len(table.frame)
    table.mapping = replace(table.mapping, has_start=has_start)
    times = table.sample_times(pd.factorize(np.array(zones))[0])
    grams = _amounts(table, column, "grams of CO2e per kWh, 0 or more")
    table.cells(column).reject(np.isnan(grams), "a number. Without this row, the previous value holds")
    if 0 < grams.max() < _MIN_PLAUSIBLE_GRAMS and not _states_grams(table.headings[column]):
        raise InputError(
            f"{table.origin}: the highest value, {grams.max():g}, is too low for grams per kWh. Multiply kilograms by "
            "1,000. For a grid that is this clean, pass a table with the columns time and gCO2/kWh"
        )
    frame = pd.DataFrame(
        {"zone": zones, "time_s": times.seconds[0], "is_date": times.are_dates, "grams_per_kwh": grams}
    )
    is_conflict = frame.duplicated(["zone", "time_s"]) & ~frame.duplicated()
    table.cells(column).reject(is_conflict.to_numpy(), "one value for each time and zone")
    frame = frame.drop_duplicates().sort_values(["zone", "time_s"], ignore_index=True)
    return _finished(table, frame, f"The intensity is read from {table.headings[column]}.")


def _states_grams(heading: str) -> bool:
    return _CARBON.knows(heading) and "kwh" in heading.lower()


def read_traffic(source: TableSource) -> CheckedTable:
    """Return `source`, `destination` and `bytes_per_second`. Names start with "NAMESPACE/" if the table has it."""
    table = open_table(source, _TRAFFIC, "the traffic table")
    table.require("source", "destination", "bytes_per_second")
    frame = pd.DataFrame({end: _names(table, end) for end in ("source", "destination")})
    for end in ("source", "destination"):
        if f"{end}_namespace" in table.headings:
            frame[end] = pd.Series(_names(table, f"{end}_namespace")) + "/" + frame[end]
    table.cells("destination").reject(frame.duplicated().to_numpy(), "one row for each source and destination")
    expected = "a rate of 0 or more, such as 5000, 5 kB/s or 40 kbit/s"
    frame["bytes_per_second"] = _amounts(table, "bytes_per_second", expected, _bytes_per_second)
    table.cells("bytes_per_second").reject(frame["bytes_per_second"].isna().to_numpy(), expected)
    return _finished(table, frame, "Traffic is constant, and is read from source, destination and bytes_per_second.")


def _finished(table: Table, frame: pd.DataFrame, remedy: str) -> CheckedTable:
    table.report_unused((), remedy)
    emit_warnings(table.notices)
    return CheckedTable(frame, tuple(table.notices))


def _names(table: Table, column: str) -> list[str]:
    names = table.texts(column)
    table.cells(column).reject(np.array(names) == "", "a name")
    return names


def _amounts(
    table: Table, column: str, expected: str, parse: Callable[[str, NumberFormat], float] | None = None
) -> Numbers:
    """Return a column of numbers that are not negative, with NaN for empty cells."""
    # Infer the number format from all columns of amounts that were read as text.
    numeric = table.frame.filter(regex="watts|intensity|bytes").select_dtypes(exclude="number")
    numbers = NumberFormat.infer(map(str, set(numeric.to_numpy().ravel().tolist())), table.separator)
    cells = replace(table.cells(column), number_format=numbers)
    amounts = cells.numbers(float if parse is None else lambda text: parse(text, numbers), expected)
    cells.reject(amounts < 0, expected)
    return amounts


def _watts(text: str, numbers: NumberFormat) -> float:
    return float(numbers.number(text.removesuffix("W")))


def _bytes_per_second(text: str, numbers: NumberFormat) -> float:
    return parse_rate(text, numbers.number)
