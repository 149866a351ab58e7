"""The stamp by which `load` detects that a saved data set is incomplete.

The stamp is inside each file, so that it survives when only some files are copied. In CSV it is the heading of a last
column that numbers the rows; in Parquet it is metadata. It is not a checksum, because users may edit the files.
"""

import re
from dataclasses import dataclass
from typing import Final

import numpy as np
lazy import pandas as pd

from k8slab.errors import InputError

STAMP_KEY: Final = "k8slab"
_STAMP: Final = re.compile(r"k8slab:rows=([0-9]{1,18})(?::id=([0-9a-f]+))?(?::parts=([a-z+]+))?")


@dataclass(frozen=True)
class Stamp:
    """What a file held when it was saved.

    Attributes
    ----------
    rows : int
        The number of rows.
    id : str
        The same in all files of one saved cluster; empty for a data set in a single file.
    parts : tuple of str
        The files that were saved next to a cluster's node table.
    """

    rows: int
    id: str = ""
    parts: tuple[str, ...] = ()

    def __str__(self) -> str:
        parts = f":parts={'+'.join(self.parts)}" if self.parts else ""
        return f"k8slab:rows={self.rows}{f':id={self.id}' if self.id else ''}{parts}"

    @classmethod
    def parse(cls, text: object) -> Stamp | None:
        """Return the stamp in a string, or None."""
        match = _STAMP.fullmatch(str(text).strip().lower())
        return cls(int(match[1]), match[2] or "", tuple(match[3].split("+")) if match[3] else ()) if match else None

    def missing_rows(self, column: pd.Series, name: str, *, ends_with_newline: bool) -> int:
        """Return the number of rows that a CSV file lacks at its end. Raises InputError if it ends inside a row.

        Truncation leaves the row numbers 1, 2, ..., k. Any other sequence is the result of an edit.
        """
        found = len(column)
        numbers = pd.to_numeric(column, errors="coerce").to_numpy(dtype=np.float64, na_value=0)
        if found > self.rows or not np.array_equal(numbers[:-1], np.arange(1, found)):
            return 0
        if found and numbers[-1] < found and not ends_with_newline:
            raise InputError(
                f"{name}, line {column.index[-1]}: the file is truncated in row {found:,} of {self.rows:,}. "
                "Save or copy it again. If you edited that row, end it with a line break."
            )
        return self.rows - found if not found or numbers[-1] == found else 0
