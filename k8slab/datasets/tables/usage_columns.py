"""Choose the column with the usage of each resource, and give a percentage its meaning.

A resource has a list of `_Reading`s. One reading is applied. Several are refused, with the call and the result of each.
"""

import re
from collections.abc import Iterable
from contextlib import suppress
from itertools import islice, product
from typing import Any, Final, NamedTuple

import numpy as np

from k8slab.datasets.tables.column import Numbers, has_percent_sign, is_above_zero, shares
from k8slab.datasets.tables.column_units import PERCENT, format_quantity
from k8slab.datasets.tables.headings import field_of, squash
from k8slab.datasets.tables.table import Table
from k8slab.datasets.tables.usage_amounts import read_amounts, sample_cells
from k8slab.datasets.tables.usage_logs import MACHINE, OTHER_UNIT, Measure, Role, measure_of
from k8slab.domain.cluster.resources import CPU, GPU, MEMORY
from k8slab.domain.notices import READ_AS, Notice
from k8slab.errors import InputError
from k8slab.files.kubectl_text import has_top_headings
from k8slab.units import joined

# Headings that only `docker stats` and `podman stats` have.
_STATS_HEADING: Final = re.compile("netio|blockio|pids|memusagelimit|(?:cpu|mem)perc")
# A usage is seldom above these statistics.
_HIGH_PEAK: Final = re.compile("max|peak|p9|p100")
# Two measurements of one quantity may differ by this share.
_NOISE: Final = 0.05
_COMPARED_ROWS: Final = 1000
_SHOWN_CALLS: Final = 8
_OTHER_CALL: Final = "For another unit, name the column with columns=, and give what 1 stands for with units=."


class _Reading(NamedTuple):
    """A way to read a resource: as the `column` cpu or cpu_fraction, for example. The heading "" skips it."""

    column: str
    heading: str
    unit: str = ""


def choose_columns(table: Table, key: str, resources: Iterable[str]) -> dict[str, str]:
    """Return the column of each resource that has one, after setting it in `table`. `key` is the column of names."""
    choices: list[_Choice] = []
    for resource in resources:
        choices.append(_Choice(table, key, resource, has_sizes=any(choice.is_share for choice in choices)))
    if unclear := [choice for choice in choices if choice.doubt]:
        options: Iterable[Any] = product(*(choice.results().items() for choice in unclear))
        has_others = any(choice.readings[0].heading for choice in choices if not choice.doubt)
        options = (option for option in options if has_others or any(reading.heading for reading, _ in option))
        calls = [_describe(table, dict(option)) for option in islice(options, _SHOWN_CALLS)]
        doubts = ", and ".join(choice.doubt for choice in unclear)
        raise InputError("\n  ".join([f"{table.origin}: {doubts}. Pass one of these:", *calls, _OTHER_CALL]))
    return {choice.resource: column for choice in choices if (column := choice.apply(table, choice.readings[0]))}


def is_stats_log(table: Table, key: str) -> bool:
    """Return whether a table comes from `docker stats` or `podman stats`, where 100 % is one core."""
    words = set(map(squash, table.written))
    name = squash(table.headings[key])
    if "pod" in name or MACHINE.fullmatch(name):
        return False
    memory = [cells for text, cells in table.written_frame.items() if "mem" in str(text).lower()]
    has_limits = any(cells.head(20).astype(str).str.contains(r"B ?/ ?\d").any() for cells in memory)
    return has_limits or any(map(_STATS_HEADING.fullmatch, words)) or ("cpu%" in words and "container" in name)


def _describe(table: Table, results: dict[_Reading, str]) -> str:
    columns = {reading.column: reading.heading for reading in results}
    units = {field_of(reading.column): reading.unit for reading in results if reading.unit}
    return f"{table.advice.call(columns, units)} for {joined(results.values())}"


def _first_sample(table: Table, column: str) -> str:
    if not column:
        return ""
    amounts = read_amounts(table, column)
    first = amounts[np.argmax(amounts > 0) if (amounts > 0).any() else np.argmin(np.isnan(amounts))]
    return f"{100 * first:g} % of the request" if column.endswith("_fraction") else format_quantity(column, first)


class _Choice:
    """The readings of one resource. `has_sizes` says that the table lists the size of another resource.

    readings : the plausible readings. Without a `doubt`, there is one
    doubt    : why the table must be refused, or ""
    is_share : whether the usage is a percentage of a size
    """

    def __init__(self, table: Table, key: str, resource: str, *, has_sizes: bool) -> None:
        self._table = table
        self._key = key
        self.resource = resource
        self._unit = table.stated_units.get(resource, "")
        # The column that the user has mapped, or else that of the best heading.
        self._column = next((name for name in table.headings if field_of(name) == resource), "")
        self._found = self._measures()
        self._sizes = [heading for heading in self._found if self._is_size(heading, has_sizes=has_sizes)]
        self.doubt = ""
        mapped = _Reading(self._column, table.headings.get(self._column, ""))
        self.readings = [mapped] if resource in table.stated else self._readings()
        if resource == MEMORY and not self.doubt:
            self._doubt_percentage(self.readings[0])
        self.is_share = not self.doubt and self._is_percent(self.readings[0].heading) and bool(self._size())

    def _measures(self) -> dict[str, Measure]:
        """Return what each heading of the resource says, if its column has numbers. A sign % in a cell is its unit."""
        found = {}
        for position, heading in enumerate(self._table.written):
            measure = None if self._table.skips(position) else measure_of(heading)
            if self.resource in self._table.stated and heading == self._table.headings.get(self._column):
                unit = PERCENT if self._table.suffixes.get(self._column) == PERCENT else ""
                measure = Measure(self.resource, Role.USAGE, unit)
            if measure is None or measure.resource != self.resource:
                continue
            cells = self._table.written_cells(heading).values.dropna()
            texts = cells.iloc[:: len(cells) // _COMPARED_ROWS + 1].astype(str)
            if texts.str.contains(r"\d").any():
                found[heading] = measure._replace(unit=PERCENT) if has_percent_sign(texts).any() else measure
        return found

    def _is_size(self, heading: str, *, has_sizes: bool) -> bool:
        """Return whether a column is a size by its heading, or by its place beside a measurement."""
        measure = self._found[heading]
        if measure.role is not Role.PLAIN or not measure.is_absolute:
            return measure.role is Role.SIZE and measure.is_absolute
        is_beside_usage = squash(heading) == self.resource and f"{self.resource}usage" in map(squash, self._found)
        if is_beside_usage and self._is_constant(heading):
            return True
        is_chosen_over = self.resource in self._table.stated and bool(self._percents())
        if self.resource == MEMORY:
            return (has_sizes or is_chosen_over) and bool(self._percents()) and self._is_constant(heading)
        has_rival = any(other.role is not Role.SIZE for text, other in self._found.items() if text != heading)
        has_rival |= squash(heading) in ("cores", "cpus") and len(self._found) > 1
        counts_cores = measure.unit == "cores" and has_rival and not has_top_headings(self._table.written)
        is_resized = is_chosen_over and counts_cores
        return (
            (is_chosen_over or counts_cores)
            and self._has_whole_cores(heading)
            and (is_resized or self._is_constant(heading))
        )

    def _has_whole_cores(self, heading: str) -> bool:
        cells = self._table.written_cells(heading).values.dropna().drop_duplicates().astype(str)
        return self._found[heading].unit in ("", "cores") and bool(cells.str.fullmatch(r"\d+(?:[.,]0+)?").all())

    def _is_constant(self, heading: str) -> bool:
        """Return whether a column has one value for each name."""
        names = [name for name in (self._key, "namespace", "container") if name in self._table.headings]
        rows = self._table.frame[names].assign(value=self._table.written_cells(heading).values)
        return not rows.dropna(subset="value").drop_duplicates().duplicated(names).any()

    def _percents(self, *roles: Role) -> list[str]:
        roles = roles or (Role.USAGE, Role.PLAIN, Role.PEAK)
        return [text for text, found in self._found.items() if found.unit == PERCENT and found.role in roles]

    def _size(self) -> str:
        """Return the heading of which a percentage is a share, or "". Beside a limit, it need not be the request."""
        has_limit = any(measure.role is Role.LIMIT for measure in self._found.values())
        is_clear = len(self._sizes) == 1 and not (has_limit and "req" in self._sizes[0].lower())
        return self._sizes[0] if is_clear else ""

    def _is_percent(self, heading: str) -> bool:
        return (self._unit.lower() or (heading in self._found and self._found[heading].unit)) == PERCENT

    def _doubt_percentage(self, reading: _Reading) -> None:
        """Refuse a percentage of memory without a size, which would be a share of one byte."""
        if reading.column == MEMORY and reading.heading and self._is_percent(reading.heading) and not self._size():
            self.doubt = f"{reading.heading!r} is a percentage of a size that the table lacks"
            self.readings = self._percent_readings(reading.heading)

    def _readings(self) -> list[_Reading]:
        found = {text: measure for text, measure in self._found.items() if text not in self._sizes}
        usual = [text for text, measure in found.items() if measure.role in (Role.USAGE, Role.PLAIN)]
        peaks = [text for text, measure in found.items() if measure.role is Role.PEAK]
        absolute = [text for text in usual if found[text].is_absolute]
        # cAdvisor's other usage includes the page cache, which the kubelet leaves out.
        absolute = [text for text in absolute if "workingset" in squash(text)] or absolute
        absolute = [text for text in absolute if text == absolute[0] or not self._agree(text, absolute[0])]
        fraction = self._table.headings.get(f"{self.resource}_fraction")
        fractions = [_Reading(f"{self.resource}_fraction", fraction)] if fraction else []
        headings = absolute or ([] if fraction else self._percents(Role.USAGE, Role.PLAIN) or usual or peaks)
        if len(headings) > 1 and is_stats_log(self._table, self._key):  # podman also has the mean since the start.
            headings = [text for text in headings if squash(text) != "avgcpu%"]
        if len(headings) + len(fractions) > 1:
            self.doubt = f"{joined(map(repr, [*headings, *filter(None, [fraction])]))} could each be the usage"
            return [*(reading for text in headings for reading in self._readings_of(text)), *fractions]
        if not headings:
            is_empty = not self._found and self._column
            return fractions or [_Reading(self._column, self._table.headings[self._column] if is_empty else "")]
        (heading,) = headings
        if not found[heading].is_absolute and not self._is_clear(heading):
            readings = self._readings_of(heading)
            if not (readings or peaks or self._sizes):
                return [_Reading(self.resource, "")]
            self.doubt = (
                f"the table does not say what {'100 %' if self._is_percent(heading) else '1'} is in {heading!r}"
            )
            others = [text for text in peaks if found[text].is_absolute]
            return [*readings, *(_Reading(self.resource, text) for text in others), _Reading(self.resource, "")]
        if rivals := self._rivals(heading, peaks):
            self.doubt = f"{heading!r} may be the usage, or a size beside {joined(map(repr, rivals))}"
            return [reading for text in (heading, *rivals) for reading in self._readings_of(text)]
        if self.resource == MEMORY and self._may_be_of_gpu(heading):
            self.doubt = f"{heading!r} may be the memory of the GPU"
            return [_Reading(MEMORY, heading), _Reading(MEMORY, "")]
        return [_Reading(self.resource, heading)]

    def _is_clear(self, heading: str) -> bool:
        """Return whether a percentage, or a number in another unit, has one meaning."""
        if not self._is_percent(heading):
            return bool(self._unit)
        is_machine = MACHINE.fullmatch(squash(self._table.headings[self._key]))
        is_of_one = (self._unit and not is_machine) or (self.resource == CPU and is_stats_log(self._table, self._key))
        return bool(self._size() or (is_of_one and self.resource != MEMORY))

    def _readings_of(self, heading: str) -> list[_Reading]:
        unit = self._found[heading].unit
        if self._is_percent(heading):
            return self._percent_readings(heading)
        if unit == OTHER_UNIT and "util" in heading.lower():
            as_fraction = _Reading(f"{self.resource}_fraction", heading)
            as_cores = [_Reading(CPU, heading, "cores")] if self.resource == CPU else []
            return [*self._percent_readings(heading, PERCENT), as_fraction, *as_cores]
        return [] if unit == OTHER_UNIT else [_Reading(self.resource, heading)]

    def _percent_readings(self, heading: str, unit: str = "") -> list[_Reading]:
        return [_Reading(self.resource, heading, unit), _Reading(f"{self.resource}_fraction", heading, unit)]

    def _rivals(self, heading: str, peaks: list[str]) -> list[str]:
        """Return the columns which suggest that a heading without a word such as "usage" is a size."""
        is_documented = has_top_headings(self._table.written) or is_stats_log(self._table, self._key)
        if self._found[heading].role is not Role.PLAIN or is_documented or len(self._found) == 1:
            return []
        rivals = [text for text, other in self._found.items() if not other.is_absolute and text != heading]
        is_whole = self._found[heading].unit == "cores" and self._has_whole_cores(heading)
        rivals = rivals if rivals and (is_whole or self._is_constant(heading)) else []
        for peak in [text for text in peaks if self._found[text].is_absolute and _HIGH_PEAK.search(squash(text))]:
            highest = self._amounts(peak)  # An exporter writes 0 for a peak that it does not collect.
            excess = self._amounts(heading) > highest * (1 + _NOISE)
            if (highest > 0).any() and excess.sum() > (self._amounts(heading) <= highest).sum():
                rivals.append(peak)
        return rivals

    def _may_be_of_gpu(self, heading: str) -> bool:
        """Return whether the memory in a log of GPUs lacks a sign that it is the pod's. nvidia-smi has memory.used."""
        gpu = [word for word in map(squash, self._table.written) if "gpu" in word and word != GPU]
        has_cpu = any("cpu" in text.lower() for text in self._table.written)
        is_named = heading in (MEMORY, "memory_bytes") or re.search("ram|workingset|pod|container", squash(heading))
        is_alone = gpu and not (has_cpu or is_named or re.search("mem|ram", " ".join(gpu)))
        return bool(is_alone or re.match(r"memory\.used", heading))

    def _agree(self, heading: str, other: str) -> bool:
        amounts = self._amounts(heading)
        return not np.isnan(amounts).all() and np.allclose(amounts, self._amounts(other), 0.01, 1e-3, equal_nan=True)

    def _amounts(self, heading: str) -> Numbers:
        """Return the first amounts of a column, or NaN if they cannot be read."""
        trial = self._table.head(_COMPARED_ROWS)
        with suppress(InputError):
            return read_amounts(trial, self.apply(trial, _Reading(self.resource, heading)))
        return np.full(len(trial.frame), np.nan)

    def results(self) -> dict[_Reading, str]:
        """Return the readings that work, each with its first sample. They are tried as if the user had given them."""
        results = {}
        for reading in self.readings:
            trial = self._table.head(self._rows_until_sample(reading.heading) + _COMPARED_ROWS)
            trial.stated.add(self.resource)
            trial.stated_units = trial.stated_units | ({self.resource: reading.unit} if reading.unit else {})
            with suppress(InputError):
                trial.use(reading.column, reading.heading, reading.unit or self._unit_of(reading.heading))
                choice = _Choice(trial, self._key, self.resource, has_sizes=False)
                if not choice.doubt:
                    results[reading] = _first_sample(trial, choice.apply(trial, reading)) or f"no {self.resource}"
        return results or {_Reading(self.resource, ""): f"no {self.resource}"}

    def _rows_until_sample(self, heading: str) -> int:
        """Return the number of rows before the first cell above 0."""
        return int(np.argmax(is_above_zero(self._table.written_cells(heading).values))) if heading else 0

    def _unit_of(self, heading: str) -> str:
        unit = self._found[heading].unit if heading in self._found else ""
        return self._unit or ("" if unit == OTHER_UNIT else unit)

    def apply(self, table: Table, reading: _Reading) -> str:
        """Set the column of a reading in a table, and return it, or "" if the resource is skipped."""
        column, heading, _ = reading
        if self.resource not in table.stated:
            table.use(column, heading, self._unit_of(heading))
        if not heading:
            return ""
        sample_cells(table, column)
        if self._is_percent(heading) and not column.endswith("_fraction"):
            size = self._size()
            percent = shares(table.cells(column), is_percent=True)
            if size:
                sized = table.head(len(table.frame))
                sized.use(self.resource, size, self._found[size].unit)
                percent = percent * read_amounts(sized, self.resource)
                table.used.add(size)
            column = self.resource
            table.use(column, heading, "bytes" if column == MEMORY else "1")
            table.frame[column] = percent
            meaning = f"the size in {size!r}" if size else "one core or GPU"
            table.notices.append(Notice(READ_AS, f"{table.origin}: 100 % in {heading!r} was read as {meaning}"))
        return column
