"""Render the sections of reporters for a report."""

from collections.abc import Mapping, Sequence
from numbers import Integral
from typing import Any, Final

import pandas as pd

from k8slab.analysis.reports.page import embed_figure, embed_plot, section
from k8slab.analysis.runtime.metric_text import format_metric
from k8slab.analysis.runtime.reporter import Section, checked_frame
from k8slab.errors import InputError

_PLOT_HEIGHT: Final = 3.7  # inches


def render_sections(sections: Sequence[Section]) -> list[dict[str, Any]]:
    """Draw the plots and format the tables. The result holds only JSON-compatible data."""
    if not isinstance(sections, list | tuple) or not all(isinstance(item, Section) for item in sections):
        raise InputError(f"it returned {sections!r:.80}; expected a list of k8slab.Section")
    return [_render(item) for item in sections]


def _render(item: Section) -> dict[str, Any]:
    if not (isinstance(item.title, str) and isinstance(item.text, str) and isinstance(item.plots, Mapping)):
        raise InputError("expected Section(title, text, plots={description: function of the axes}, table=frame)")
    figures = [embed_plot(draw, _PLOT_HEIGHT, alt) for alt, draw in item.plots.items()]
    figures += [embed_figure(make, alt) for alt, make in item.figures.items()]
    table = None if item.table is None else checked_frame(item.title, item.table).astype(object)
    rendered = section(item.title, item.text, figures=figures, table=table)
    return rendered | {"rows": [list(map(_cell_text, row)) for row in rendered["rows"]]}


def _cell_text(value: Any) -> str:
    if isinstance(value, str | bool):
        return str(value)
    return "-" if pd.isna(value) else format_metric(value, "count" if isinstance(value, Integral) else "")
