"""`TableAdvice`: the end of every error about a table, with its headings and a call that gets past the error."""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from k8slab.datasets.tables.column_mapping import holds_data


@dataclass(frozen=True)
class TableAdvice:
    """What the errors of one table say about it.

    headings : all headings as written
    line     : the line of the header, or 0 if the table is no text
    flag     : the option with which the commands map the columns, if they have one
    given    : the caller's argument `columns`, which the shown call keeps. None if the reader has no such argument
    """

    headings: Sequence[str]
    line: int = 0
    flag: str = ""
    given: Mapping[str, str | int] | None = field(default_factory=dict)

    @property
    def found(self) -> str:
        """The headings and their line."""
        listed = " ".join(", ".join(heading[:60] for heading in self.headings[:40]).split()) or "no columns at all"
        return f"Found: {listed}" + (f". The header is in line {self.line}" if self.line else "")

    def call(self, columns: Mapping[str, str]) -> str:
        """Return the argument and the options that map some fields."""
        options = " ".join(f"{self.flag} {shlex.quote(f'{name}={heading}')}" for name, heading in columns.items())
        return f"columns={ {**(self.given or {}), **columns} }" + (f", or with {options}" if self.flag else "")

    def likely_heading(self, name: str) -> str:
        """Return the only heading that contains the name of a field, or else the placeholder HEADING."""
        stem = "mem" if name == "memory" else re.escape(name)
        similar = [heading for heading in self.headings if re.search(rf"(?<![a-z]){stem}", heading.lower())]
        return similar[0] if len(similar) == 1 else "HEADING"

    def for_missing(self, fields: Sequence[str]) -> str:
        """Return the advice for fields that have no column."""
        found = self.found
        if holds_data(self.headings):
            option = f" or {self.flag} {','.join(fields)}" if self.flag else ""
            listed = f"columns={list(fields)}{option}, with '' for a column to skip"
            found += f". If the table has no header row, list the fields in the order of its columns, as in {listed}"
        example = {name: self.likely_heading(name) for name in fields}
        return f"{found}. Name headings as in {self.call(example)}. Give units= in the same way"

    def for_cell(self, name: str, *, is_optional: bool) -> str:
        """Return the advice for an invalid cell in the column of a field."""
        if self.given is None:
            return self.found
        if is_optional:
            return f"{self.found}. Correct the cell, or skip its column with {self.call({name: ''})}"
        return f"{self.found}. Correct the cell, or name another column with {self.call({name: 'HEADING'})}"
