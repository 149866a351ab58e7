"""The report of a result that has no layout of its own: its text, its warnings, its plot and its rows."""

from typing import Any, ClassVar, Final

from k8slab._results import Reported
lazy from k8slab.analysis.reports.page import embed_plot, report_page, section

_PLOT_INCHES: Final = 3.5


class PlainReport(Reported):
    # This class has no docstring, which a subclass without its own would show in help().

    _report_title: ClassVar[str]

    def _report_html(self) -> str:
        return _page(self, self._report_title)


def _page(result: Any, title: str) -> str:
    lead = embed_plot(lambda ax: result.plot(ax=ax), _PLOT_INCHES, title) if hasattr(type(result), "plot") else None
    rows = result.to_frame()
    table = section("Rows", table=rows.round(3).astype(object).where(rows.notna(), ""), plain=True)
    return report_page("result", title, result.text, [table], lead=lead, notices=result.caveats())
