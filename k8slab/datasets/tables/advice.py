"""`TableAdvice`: the end of every error about a table, with its headings and a call that gets past the error."""

import re
import shlex
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

lazy import pandas as pd

from k8slab.datasets.tables.column import first_above_zero, show_cell
from k8slab.datasets.tables.column_mapping import UNMAPPED, ColumnMapping, holds_data
from k8slab.datasets.tables.headings import squash
from k8slab.domain.cluster.job_columns import WORKFLOW_FIELD
from k8slab.units import joined

_WORKFLOW_HEADING: Final = re.compile("(?:workflow|wf|dag|pipeline)(?:run)?(?:name|u?id)?")
# Two cells, one in each line.
_DATE_AND_TIME: Final = re.compile(r"(?m)^\d+[-/.]\w+[-/.]\d+\n\d\d?:\d\d")
_OVERCOMMIT_HEADING: Final = re.compile("overcommit|oversubscri|allocationratio")


@dataclass(frozen=True)
class TableAdvice:
    """What the errors of one table say about it.

    headings : all headings as written
    line     : the line of the header, or 0 if the table is no text
    flag     : the option with which the commands map the columns, if they have one
    given    : the caller's arguments, which a shown call keeps. None if the reader has no such arguments
    """

    headings: Sequence[str]
    line: int = 0
    flag: str = ""
    given: ColumnMapping | None = field(default_factory=lambda: UNMAPPED)

    @property
    def found(self) -> str:
        """The headings and their line."""
        listed = " ".join(", ".join(heading[:60] for heading in self.headings[:40]).split()) or "no columns at all"
        return f"Found: {listed}" + (f". The header is in line {self.line}" if self.line else "")

    def call(
        self, columns: Mapping[str, str] = {}, units: Mapping[str, str] = {}, where: Mapping[str, str] = {}
    ) -> str:
        """Return the caller's arguments with further ones, and the options of the command for those."""
        given = UNMAPPED if self.given is None else self.given
        kept = {name: heading for name, heading in given.columns.items() if f"{name}_fraction" not in columns}
        selected = dict([*(given.where or {}).items(), *where.items()])
        arguments: dict[str, object] = {
            "columns": self._columns(kept, columns),
            "units": {**given.units, **units},
            "where": selected,
        }
        call = ", ".join(f"{name}={values}" for name, values in arguments.items() if values)
        further = {"column": columns, "unit": units, "where": where}
        options = [
            f"{self.flag.replace('column', option)} {shlex.quote('='.join(pair))}"
            for option, pairs in further.items()
            for pair in pairs.items()
        ]
        return f"{call} ({' '.join(options)})" if self.flag and options else call

    def _columns(self, kept: Mapping[str, str | int], further: Mapping[str, str]) -> object:
        """Return the argument `columns`. A list stays a list if it can, because it also says what to skip."""
        # Without a header, the headings are the positions as text, which could be mistaken for the cells of a header.
        is_numbered = list(self.headings) == [str(position) for position in range(len(self.headings))]
        added = {name: int(text) if is_numbered and text.isdecimal() else text for name, text in further.items()}
        columns = {**kept, **added}
        names = {position: name for name, position in columns.items() if isinstance(position, int)}
        if self.given is None or not self.given.width or len(names) < len(columns):
            return columns
        return [names.get(position, "") for position in range(max(self.given.width, max(names, default=0) + 1))]

    def choices(self, name: str, columns: Mapping[str, pd.Series]) -> str:
        """Return the call that reads a field from each of some columns, and that column's first cell above 0."""
        return ", or ".join(
            f"{self.call({name: heading})} for {show_cell(first_above_zero(cells))}"
            for heading, cells in columns.items()
        )

    def unit_call(self, *fields: str) -> Callable[[str], str]:
        """Return a function of a unit, which shows how to state it for some fields."""
        if self.given is None:
            return lambda unit: f"the unit {unit} in the heading"
        return lambda unit: self.call(units=dict.fromkeys(fields, unit))

    def likely_heading(self, name: str) -> str:
        """Return the only heading that contains the name of a field, or else the placeholder HEADING."""
        stem = "mem" if name == "memory" else re.escape(name)
        similar = [heading for heading in self.headings if re.search(rf"(?<![a-z]){stem}", heading.lower())]
        return similar[0] if len(similar) == 1 else "HEADING"

    def for_missing(self, fields: Sequence[str]) -> str:
        """Return the advice for fields that have no column."""
        found = self.found
        if self.given is None:
            return f"{found}. Rename the columns, or add a header row, so that the table has {joined(fields)}"
        if self.given.width:
            absent = [name for name in fields if name not in self.given.columns]
            return f"{found}. If the table has a column for {joined(absent)}, add that to the list" if absent else found
        if holds_data(self.headings) and not self.given.columns:
            in_order = list(fields)
            if "time" in fields and _DATE_AND_TIME.search("\n".join(self.headings[:40])):
                in_order.insert(in_order.index("time"), "date")
            option = f" or {self.flag} {','.join(in_order)}" if self.flag else ""
            listed = f"columns={in_order}{option}, with '' for a column to skip"
            found += f". If the table has no header row, list the fields in the order of its columns, as in {listed}"
        example = {name: self.likely_heading(name) for name in fields}
        return f"{found}. Name headings as in {self.call(example)}. Give units= in the same way"

    def for_workflows(self, skipped: Sequence[str]) -> str:
        """Return a sentence with the call that reads the first skipped heading of workflows, or "" if there is none."""
        found = [heading for heading in skipped if _WORKFLOW_HEADING.fullmatch(squash(heading))]
        return f" To group the jobs into workflows, pass {self.call({WORKFLOW_FIELD: found[0]})}." if found else ""

    def for_overcommit(self, skipped: Sequence[str]) -> str:
        """Return a sentence on how to overcommit nodes if a skipped heading names such a ratio, or else ""."""
        if not any(_OVERCOMMIT_HEADING.search(squash(heading)) for heading in skipped):
            return ""
        return (
            " To overcommit nodes, give their physical sizes, and call Cluster.with_overcommit(cpu=, memory=). "
            "An InstanceType takes cpu_overcommit and memory_overcommit."
        )

    def for_cell(self, name: str, *, is_optional: bool) -> str:
        """Return the advice for an invalid cell in the column of a field."""
        if self.given is None:
            return self.found
        if is_optional:
            return f"{self.found}. Correct the cell, or skip its column with {self.call({name: ''})}"
        return f"{self.found}. Correct the cell, or name another column with {self.call({name: 'HEADING'})}"
