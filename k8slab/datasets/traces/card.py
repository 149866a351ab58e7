"""`TraceCard`: where a trace comes from, and what reading it changed."""

import re
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final

from k8slab.domain.notices import Notice

DROPPED: Final = "skipped-rows"
CUT_WORKFLOWS: Final = "cut-workflows"
IMPUTED: Final = "imputed-rows"
RESHAPED: Final = "reshaped-jobs"
DERIVED: Final = "derived-trace"
CHANGE_CODES: Final = (DROPPED, IMPUTED, RESHAPED, DERIVED)
# A message starts with its file, and may end with the position of the first row.
_MESSAGE: Final = re.compile(r"(?:.*?: )?(.*?)(?: \(first in [^()]*\))?\.?\Z", re.DOTALL)


def changes_in(notices: Iterable[Notice]) -> tuple[str, ...]:
    """Return the notices about dropped and changed rows as phrases for a methods paragraph."""
    return tuple(_MESSAGE.sub(r"\1", notice.message, count=1) for notice in notices if notice.code in CHANGE_CODES)


@dataclass(frozen=True)
class TraceCard:
    """The origin of a trace, and the rows that were dropped or imputed. `print(card)` shows all of it.

    Attributes
    ----------
    file : str
        The name of the file.
    format : str
        The name of the format.
    source : str
        Who published the data, and where.
    citation : str
        What to cite or acknowledge; "" if unknown.
    sha256 : str
        The checksum of the uncompressed content; "" for a frame.
    rows : int
        The number of data rows in the input.
    notices : tuple of Notice
        Everything that was dropped, imputed or is not modeled.
    changes : tuple of str, default ()
        What was done to the jobs, in order: while reading them, and by methods such as `Trace.window`.
    """

    file: str
    format: str
    source: str
    citation: str
    sha256: str
    rows: int
    notices: tuple[Notice, ...]
    changes: tuple[str, ...] = ()
    # How to read more from the file. Unlike a notice, it causes no warning.
    _advice: str = field(default="", repr=False, compare=False)

    @property
    def dropped(self) -> tuple[Notice, ...]:
        """One notice for each cause of dropped rows, with their count."""
        return tuple(notice for notice in self.notices if notice.code == DROPPED)

    @property
    def imputed(self) -> tuple[Notice, ...]:
        """One notice for each kind of assumed or changed value, with the count of rows."""
        return tuple(notice for notice in self.notices if notice.code == IMPUTED)

    @property
    def credit(self) -> str:
        """The file, format, source and citation, one per line."""
        lines = [f"{self.file}, {self.format}", f"Source: {self.source}"]
        if self.citation:
            lines.append(f"Please cite: {self.citation}")
        return "\n".join(lines)

    def __str__(self) -> str:
        lines = [self.credit, f"Rows: {self.rows:,}"]
        if self.sha256:
            lines.append(f"SHA-256: {self.sha256}")
        lines += [f"- {notice}" for notice in self.notices]
        if self._advice:
            lines.append(self._advice)
        return "\n".join(lines)
