"""The base class of the Raft results, which write HTML reports."""

from __future__ import annotations

from abc import ABC, abstractmethod
from pathlib import Path

from k8slab.files.output import write_text


class Reported(ABC):
    """A result that has a report."""

    @abstractmethod
    def __k8slab_report__(self) -> str:
        """Return the report as one self-contained HTML page."""

    def caveats(self) -> list[str]:
        """Return the warnings that affect the numbers."""
        return []

    def to_html(self, path: str | Path) -> Path:
        """Write the report as one self-contained HTML file.

        Parameters
        ----------
        path : str or Path
            The file to write.

        Returns
        -------
        Path
            The file written.
        """
        return write_text(path, self.__k8slab_report__())
