"""Read the tables of the reporters `Energy` and `Traffic`: power curves, carbon intensities and traffic."""

import hashlib
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final, NamedTuple

import numpy as np
lazy import pandas as pd

from k8slab.datasets.tables.cells import NumberFormat
from k8slab.datasets.tables.column import Numbers
from k8slab.datasets.tables.column_mapping import UNMAPPED, ColumnMapping
from k8slab.datasets.tables.column_units import any_unit
from k8slab.datasets.tables.files import open_table
from k8slab.datasets.tables.headings import TIME_FIELD, Layout, squash
from k8slab.datasets.tables.step_series import holding_rows
from k8slab.datasets.tables.table import Table
from k8slab.domain.notices import Notice, emit_warnings
from k8slab.domain.rates import parse_rate
from k8slab.errors import InputError, UnknownName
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
_OF_CO2_PER: Final = "(?:co[2₂](?:eq?)?)?(?:per)?"
_INTENSITY: Final = f"(?:(?:carbon|co2e?)?intensity)?(?:g{_OF_CO2_PER}kwh)?"
_CARBON: Final = Layout(
    "carbon intensity",
    "time",
    {
        "time": TIME_FIELD,
        "carbon_intensity": (f"{_INTENSITY}(?:lca|lifecycle)?", f"(?!.*direct).*g{_OF_CO2_PER}kwh"),
        "direct_intensity": f"{_INTENSITY}direct",
        "zone": "availabilityzone|az",
        "series": "",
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
_GRAMS: Final = {"kg": 1e3, "g": 1.0, "lbs": 453.59237, "lb": 453.59237, "tonnes": 1e6, "t": 1e6}
_KILOWATT_HOURS: Final = {"k": 1.0, "m": 1e3, "g": 1e6}  # by the prefix of Wh


class _Units(NamedTuple):
    """The units of one kind of amount.

    size    : returns what 1 stands for in the unit at the end of a text, or None if it has no such unit
    example : a unit for messages
    """

    size: Callable[[str], float | None]
    example: str


def _watts_per_unit(text: str) -> float | None:
    match = re.search(r"(?i)(?<![a-z])(k|kilo)?(?:w|watts?)[)\]]?$", text)
    return match and (1e3 if match[1] else 1.0)


def _grams_per_unit(text: str) -> float | None:
    # A word such as "avg" or "unit" before the unit must not become a part of it.
    mass = f"(?<![a-z])({'|'.join(_GRAMS)})"
    match = re.search(rf"{mass}[ _]?(?:co[2₂](?:[-_ ]?eq?)?)?[ _]?(?:per|/)?[ _]?([kmg]) ?wh", text.lower())
    return match and _GRAMS[match[1]] / _KILOWATT_HOURS[match[2]]


def _bytes_per_unit(text: str) -> float | None:
    match = re.search(
        r"(?<![A-Za-z])([kKMGT]i?)?((?i:bytes?|bits?)|B|b)(?:/s|ps|[ _]per[ _]s(?:ec|econd)?)[)\]]?$", text
    )
    if match is None:
        return None
    is_bytes = match[2] == "B" or match[2].lower().startswith("byte")
    return parse_rate(f"1 {match[1] or ''}{'B' if is_bytes else 'b'}")


_POWER_UNITS: Final = _Units(_watts_per_unit, "kW")
_CARBON_UNITS: Final = _Units(_grams_per_unit, "g/kWh")
_TRAFFIC_UNITS: Final = _Units(_bytes_per_unit, "MB/s")


class CheckedTable:
    """The rows of a table under standard column names, and what was skipped. Manifests record its `repr`."""

    def __init__(self, frame: pd.DataFrame, notices: tuple[Notice, ...] = ()) -> None:
        self.frame = frame
        self.notices = notices

    def __repr__(self) -> str:
        digest = hashlib.sha256(self.frame.to_csv(index=False, lineterminator="\n").encode()).hexdigest()
        return f"<CheckedTable {counted(len(self.frame), 'row')}, sha256 {digest[:12]}>"


def energy_mappings(mapping: ColumnMapping) -> tuple[ColumnMapping, ColumnMapping]:
    """Divide the arguments of `Energy` between the power table and the carbon table, which have different fields."""
    for name in (*mapping.columns, *mapping.units):
        if not (_POWER.knows(name) or _CARBON.knows(name)):
            raise UnknownName("field", name, ["node_type", "idle_watts", "max_watts", *GPU_COLUMNS, *_CARBON.fields])

    def part(layout: Layout) -> ColumnMapping:
        columns = {name: column for name, column in mapping.columns.items() if layout.knows(name)}
        units = {name: unit for name, unit in mapping.units.items() if layout.knows(name)}
        return replace(mapping, columns=columns, units=units, width=mapping.width if columns else 0, whole=mapping)

    of_power, of_carbon = part(_POWER), part(_CARBON)
    if of_power.width and of_carbon.width:
        raise InputError("Energy: columns lists the fields of both tables. Map each field to its position instead")
    return replace(of_power, where=None), of_carbon


def read_power_curves(source: TableSource | CheckedTable, mapping: ColumnMapping = UNMAPPED) -> CheckedTable:
    """Return `node_type`, the `CURVE_COLUMNS` and `EMPTY_COLUMN` of the table, and `GPU_COLUMNS`. NaN is empty."""
    if isinstance(source, CheckedTable):
        return _as_read(source, mapping)
    table = _open(source, _POWER, "the power table", mapping)
    table.require("node_type", "idle_watts", "max_watts")
    frame = pd.DataFrame({"node_type": required_names(table, "node_type")})
    for column in (*CURVE_COLUMNS.values(), *GPU_COLUMNS, EMPTY_COLUMN):
        if column in table.headings:
            frame[column] = _amounts(table, column, "watts, 0 or more", _POWER_UNITS, _watts)
    # Add the GPU columns that the table lacks, filled with NaN.
    frame = frame.reindex(columns=list(dict.fromkeys([*frame, *GPU_COLUMNS])))
    # The main curve is required in every row, and the GPU curve only in rows that have one of its ends.
    _check_curve_ends(table, frame, "idle_watts", "max_watts")
    _check_curve_ends(table, frame, *GPU_COLUMNS, may_be_empty=True)
    table.cells("node_type").reject(frame["node_type"].duplicated().to_numpy(), "one row for each node type")
    return checked_table(table, frame, "Power is read from idle_watts, max_watts and columns such as watts_at_50.")


def _check_curve_ends(table: Table, frame: pd.DataFrame, idle: str, peak: str, *, may_be_empty: bool = False) -> None:
    """Raise InputError for the first row that lacks an end of a power curve, or whose peak is below its idle power."""
    is_valid = frame[idle] <= frame[peak]  # False for an empty cell, which is NaN.
    if may_be_empty:
        is_valid |= frame[idle].isna() & frame[peak].isna()
    table.cells("node_type").reject(~is_valid.to_numpy(), f"a row with {idle}, and {peak} of at least as much")


def read_carbon_intensity(source: TableSource | CheckedTable, mapping: ColumnMapping = UNMAPPED) -> CheckedTable:
    """Return `zone` ("" for all), `time_s`, `is_date` and `grams_per_kwh`, sorted by zone and time."""
    if isinstance(source, CheckedTable):
        return _as_read(source, mapping)
    source = as_pandas(source)
    if isinstance(source, pd.Series):
        if isinstance(source.index, pd.RangeIndex) and source.index.step == 1:
            raise InputError("the carbon intensity is indexed by row number; expected datetimes, timedeltas or seconds")
        heading = str(source.name) if _grams_per_unit(str(source.name)) else "carbon_intensity"
        source = {"time": source.index, heading: source.to_numpy()}
        mapping = replace(mapping, columns={"carbon_intensity": heading, **mapping.columns})
    table = _open(source, _CARBON, "the carbon intensity", mapping)
    column = table.first("carbon_intensity", "direct_intensity") or "carbon_intensity"
    table.require("time", column, *table.headings.keys() & {"zone"})
    zones = required_names(table, "zone") if "zone" in table.headings else [""] * len(table.frame)
    series = pd.factorize(np.array(zones), sort=True)[0]
    times = table.sample_times(series)
    grams = _amounts(table, column, "grams of CO2e per kWh, 0 or more", _CARBON_UNITS)
    table.cells(column).reject(np.isnan(grams), "a number. Without this row, the previous value holds")
    if 0 < grams.max() < _MIN_PLAUSIBLE_GRAMS and _unit_size(table, column, _CARBON_UNITS) is None:
        unit_call = table.advice.unit_call(column)
        raise InputError(
            f"{table.origin}: the highest value, {grams.max():g}, is too low for grams per kWh. Pass "
            f"{unit_call('kg/kWh')} for {1000 * grams.max():g} g, or {unit_call('g/kWh')} for a grid that is this clean"
        )
    frame = pd.DataFrame(
        {"zone": zones, "time_s": times.seconds[0], "is_date": times.are_dates, "grams_per_kwh": grams}
    )
    frame = frame.iloc[holding_rows(table, series, times.seconds[0], table.cells(column), grams)].reset_index(drop=True)
    return checked_table(table, frame, f"The intensity is read from {table.headings[column]}.")


def read_traffic(source: TableSource | CheckedTable, mapping: ColumnMapping = UNMAPPED) -> CheckedTable:
    """Return `source`, `destination` and `bytes_per_second`. Names start with "NAMESPACE/" if the table has it."""
    if isinstance(source, CheckedTable):
        return _as_read(source, mapping)
    table = _open(source, _TRAFFIC, "the traffic table", mapping)
    table.require("source", "destination", "bytes_per_second")
    frame = pd.DataFrame({end: required_names(table, end) for end in ("source", "destination")})
    for end in ("source", "destination"):
        if f"{end}_namespace" in table.headings:
            frame[end] = pd.Series(required_names(table, f"{end}_namespace")) + "/" + frame[end]
    table.cells("destination").reject(frame.duplicated().to_numpy(), "one row for each source and destination")
    expected = "a rate of 0 or more, such as 5000, 5 kB/s or 40 kbit/s"
    frame["bytes_per_second"] = _amounts(table, "bytes_per_second", expected, _TRAFFIC_UNITS, _bytes_per_second)
    table.cells("bytes_per_second").reject(frame["bytes_per_second"].isna().to_numpy(), expected)
    return checked_table(
        table, frame, "Traffic is constant, and is read from source, destination and bytes_per_second."
    )


def _as_read(table: CheckedTable, mapping: ColumnMapping) -> CheckedTable:
    if mapping:
        raise InputError("the reporter's table has been read. Pass its source with columns, units or where")
    return table


def _open(source: TableSource, layout: Layout, what: str, mapping: ColumnMapping) -> Table:
    """Open a table. `Table` converts only the unit of the times, and `_amounts` all others."""
    of_times = {name: unit for name, unit in mapping.units.items() if layout.column_for(name).name == "time"}
    table = open_table(source, layout, what, replace(mapping, units=of_times, whole=mapping.whole or mapping))
    table.stated_units = {layout.column_for(name).name: unit for name, unit in mapping.units.items()}
    if absent := sorted(table.stated_units.keys() - table.headings.keys()):
        raise InputError(f"{table.origin}: units names a field without a column. {table.advice.for_missing(absent)}")
    return table


def _unit_size(table: Table, column: str, units: _Units) -> float | None:
    """Return what 1 stands for by the user's unit or the heading's, or None. Raises InputError for an unknown unit."""
    heading = table.headings[column]
    stated = table.stated_units.get(column, "")
    size = units.size(stated or heading)
    if stated and size is None:
        raise InputError(f"{table.origin}: units[{column!r}] is {stated!r}; expected a unit such as {units.example!r}")
    match = table.layout.match(heading)
    is_usual = match is not None and match.rank == 1
    if size is None and not is_usual and (any_unit(heading) or re.search("[kmg]wh|bps", squash(heading))):
        raise InputError(
            f"{table.origin}: the unit of {heading!r} is unclear. State it, as in "
            f"{table.advice.unit_call(column)(units.example)}"
        )
    return size


def checked_table(table: Table, frame: pd.DataFrame, remedy: str) -> CheckedTable:
    """Return the rows that were read, and warn of the columns that were not. `remedy` ends that warning."""
    table.report_unused((), remedy)
    emit_warnings(table.notices)
    return CheckedTable(frame, tuple(table.notices))


def required_names(table: Table, column: str) -> list[str]:
    """Return a column of names. Raises InputError for an empty cell."""
    names = table.texts(column)
    table.cells(column).reject(np.array(names) == "", "a name")
    return names


def _amounts(
    table: Table, column: str, expected: str, units: _Units, parse: Callable[[str, NumberFormat], float] | None = None
) -> Numbers:
    """Return a column of numbers that are not negative, with NaN for empty cells. `parse` reads a cell with a unit."""
    size = _unit_size(table, column, units) or 1.0
    # Infer the number format from all columns of amounts that were read as text.
    numeric = table.frame.filter(regex="watts|intensity|bytes").select_dtypes(exclude="number")
    numbers = NumberFormat.infer(map(str, set(numeric.to_numpy().ravel().tolist())), table.separator)
    cells = replace(table.cells(column), number_format=numbers)
    amounts = cells.numbers(float if parse is None else lambda text: parse(text, numbers) / size, expected) * size
    cells.reject(amounts < 0, expected)
    return amounts


def _watts(text: str, numbers: NumberFormat) -> float:
    return float(numbers.number(text.removesuffix("W")))


def _bytes_per_second(text: str, numbers: NumberFormat) -> float:
    return parse_rate(text, numbers.number)
