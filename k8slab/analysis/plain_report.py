"""The report of a result that has no layout of its own: its text, its warnings, its plot and its rows."""

from __future__ import annotations

from pathlib import Path
from typing import Any, ClassVar, Final

import k8slab
from k8slab.files.output import write_text

_PLOT_INCHES: Final = 3.5


class PlainReport:
    # This class has no docstring, which a subclass without its own would show in help().

    _report_title: ClassVar[str]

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
        return write_text(path, _page(self, self._report_title))


def _page(result: Any, title: str) -> str:
    from k8slab.analysis.page import embed_plot, section, template

    has_plot = hasattr(type(result), "plot")
    rows = result.to_frame()
    return template("plain.html").render(
        kind="result",
        title=title,
        answer=result.text,
        lead=embed_plot(lambda ax: result.plot(ax=ax), _PLOT_INCHES, title) if has_plot else None,
        facts=(),
        notices=result.caveats(),
        sections=[section("Rows", table=rows.round(3).astype(object).where(rows.notna(), ""), plain=True)],
        version=k8slab.__version__,
    )
