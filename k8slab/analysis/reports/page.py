"""HTML templates and embedded SVG figures for the reports."""

import base64
import io
import json
import re
import threading
import warnings
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import cache, partial
from importlib.resources import files
from itertools import groupby
from typing import Any, Final, NamedTuple

import jinja2
import matplotlib as mpl
import pandas as pd
from matplotlib.axes import Axes
from matplotlib.backends.backend_svg import FigureCanvasSVG
from matplotlib.figure import Figure
lazy import matplotlib.pyplot as plt

from k8slab import __version__
from k8slab._typography import typeset_html
from k8slab.analysis import style
from k8slab.analysis.reports.cautions import is_said, without_repeats
from k8slab.analysis.reports.table_layout import column_groups, has_long_word, is_long

Draw = Callable[[Axes], Any]
Section = dict[str, Any]
# The `alt` and the `src` of an embedded figure.
Image = dict[str, str]
_WIDTH: Final = 10.0  # inches; sets the font size of a figure relative to the page width
_MAX_TABLE_ROWS: Final = 200
_MISSING_GLYPH: Final = "Glyph .* missing from|Matplotlib currently does not support"
# Drawing changes matplotlib's settings and the warning filters, which all threads share.
_DRAWING_LOCK: Final = threading.RLock()
_FOR_A_PAPER: Final = (
    "Open the folder that the command or save() wrote, or use the result in Python. result.plot lists the other plots."
)
_PAPER_SCRIPT: Final = """import k8slab

result = k8slab.load("FOLDER")
result.to_latex("table.tex")
k8slab.save_figure(result.{}, "figure.pdf")
print(result.methods())"""
_INVALID_IN_XML: Final = re.compile(rb"[\x00-\x08\x0b\x0c\x0e-\x1f]")


class _Typeset(jinja2.Template):
    """A template whose output has typographic symbols, except in the values `title` and `names`."""

    def render(self, *args: Any, **values: Any) -> str:
        return typeset_html(super().render(*args, **values), [values.get("title"), *values.get("names", ())])


@dataclass(frozen=True)
class Cell:
    """A cell of a report's table. `detail` goes below its text in small print, and `tag` is "b" or "code"."""

    text: str
    detail: str = ""
    tag: str = ""

    def __str__(self) -> str:
        return self.text


class Verdict(NamedTuple):
    """The box at the top of a what-if report.

    kind     : "safe", "outage", "unsafe" or "not evaluated", which selects the color and the symbol
    remedies : pairs of a problem and its remedy
    omitted  : the number of further problems, which the section Findings has
    next_step : what the reader has to decide or do
    """

    kind: str
    headline: str
    remedies: Sequence[tuple[str, str]] = ()
    omitted: int = 0
    next_step: str = ""


def report_page(
    kind: str,
    title: str,
    answer: str,
    sections: Sequence[Section],
    *,
    lead: Image | None = None,
    facts: Iterable[Sequence[str]] = (),
    notices: Iterable[object] = (),
    methods: str = "",
    manifest: Mapping[str, Any] | None = None,
    version: str = __version__,
    plot_call: str = "",
    verdict: Verdict | None = None,
    scope: str = "",
    points: Sequence[str] = (),
    names: Sequence[object] = (),
) -> str:
    """Return a report as self-contained HTML. The output is deterministic.

    lead, facts : the first figure, and the names and values below it
    methods     : the methods paragraph. With it, no part repeats a caveat of the answer or of the notices
    version     : the release that made the result, unless there is a `manifest`
    plot_call   : the call that draws the first figure again for a paper, if `load` can open the result
    verdict, scope, points : a box above the answer, a note below it, and a list after that
    names       : the user's names, which get no typographic symbols
    """
    texts = list(dict.fromkeys(map(str, notices)))
    last = []
    if methods:
        texts = [text for text in texts if not is_said(text, answer)]
        shown = " ".join([answer, *texts])
        sections = [{**part, "text": without_repeats(part["text"], shown)} for part in sections]
        last.append(section("Methods", without_repeats(methods, shown)))
    if plot_call:
        last.append(section("Tables and figures for a paper", _FOR_A_PAPER, script=_PAPER_SCRIPT.format(plot_call)))
    return template("report.html").render(
        kind=kind,
        title=title,
        answer=answer if verdict is None else without_repeats(answer, verdict.headline),
        sections=[*notice_sections(texts), *sections, *folded(last)],
        lead=lead,
        facts=facts,
        manifest=manifest,
        version=manifest["versions"]["k8slab"] if manifest else version,
        verdict=verdict,
        scope=scope,
        points=points,
        names=names,
    )


@cache
def template(name: str) -> jinja2.Template:
    """Load a template by file name. Values are HTML-escaped, and an undefined value is an error."""
    loader = jinja2.FunctionLoader(_source)
    environment = jinja2.Environment(autoescape=True, undefined=jinja2.StrictUndefined, loader=loader)
    environment.template_class = _Typeset
    environment.globals["column_groups"] = column_groups
    environment.filters["json"] = partial(json.dumps, indent=2)
    environment.tests.update(long=is_long, long_word=has_long_word)
    return environment.get_template(name)


def _source(name: str) -> str:
    return files("k8slab.analysis").joinpath("templates", name).read_text(encoding="utf-8")


def section(
    title: str,
    text: str = "",
    *,
    figures: Sequence[Image] = (),
    table: pd.DataFrame | None = None,
    plain: bool = False,
    **parts: Any,
) -> Section:
    """Return a section of `report_page`. A `plain` table holds text that may wrap.

    parts : `points` to list, `html`, `blocks` from `grouped_block`, a `script`, folded Python `code`, and a last `note`
    """
    return {
        "title": title,
        "text": text,
        "figures": figures,
        "columns": [] if table is None else list(table.columns),
        "rows": [] if table is None else table.head(_MAX_TABLE_ROWS).to_numpy(object).tolist(),
        "omitted": 0 if table is None else max(0, len(table) - _MAX_TABLE_ROWS),
        "plain": plain,
        **{name: part for name, part in parts.items() if part},
    }


def list_sections(title: str, points: Sequence[object], text: str = "", note: str = "") -> list[Section]:
    """Return a section with a list, unless the list is empty."""
    return [section(title, text, points=points, note=note)] if points else []


def notice_sections(notices: Sequence[object]) -> list[Section]:
    """Return the section with the notices of the inputs, if there are any."""
    return list_sections("Input notices", notices, "These parts of the input were skipped, changed or are not modeled.")


def inputs_section(
    rows: Iterable[tuple[str, object]], versions: Mapping[str, str], text: str = "", **parts: Any
) -> Section:
    """Return the table of inputs and settings, which ends with the `versions` of the packages."""
    table = pd.DataFrame([*rows, ("versions", versions_text(versions))], columns=["input", "value"], dtype=object)
    return section("Inputs and settings", text, table=table, plain=True, **parts)


def versions_text(versions: Mapping[str, str]) -> str:
    """List the packages with their versions."""
    return ", ".join(f"{name}\u00a0{version}" for name, version in versions.items())


def grouped_block(table: pd.DataFrame) -> dict[str, Any]:
    """Return a table with two levels of headings for the list `blocks` of a section. Its index groups the rows."""
    shown = table.head(_MAX_TABLE_ROWS)
    return {
        "groups": [(name, len(list(columns))) for name, columns in groupby(table.columns.get_level_values(0))],
        "columns": list(table.columns),
        "bodies": [rows.to_numpy(object).tolist() for _, rows in shown.groupby(level=0, sort=False)],
        "omitted": len(table) - len(shown),
    }


def folded(sections: Iterable[Section]) -> list[Section]:
    """Return sections that show only their heading at first."""
    return [item | {"folded": True} for item in sections]


def embed_plot(draw: Draw, height: float, alt: str, title: str = "") -> Image:
    """Return the `alt` and `src` of a plot as an inline image. The output is deterministic and needs no pyplot."""
    return {"alt": alt, "src": f"data:image/svg+xml;base64,{base64.b64encode(svg(draw, height, title)).decode()}"}


def embed_figure(make: Callable[[], Figure], alt: str) -> Image:
    """Return the `alt` and `src` of a plot that creates its own figure, and close the figure."""
    with _DRAWING_LOCK, style.on_white():
        figure = make()
        plt.close(figure)
        content = _svg_bytes(figure)
    return {"alt": alt, "src": f"data:image/svg+xml;base64,{base64.b64encode(content).decode()}"}


def svg(draw: Draw, height: float, title: str = "") -> bytes:
    """Render a plot as deterministic SVG bytes. `height` is in inches."""
    with _DRAWING_LOCK, style.on_white():
        figure = style.PaperFigure(figsize=(_WIDTH, height), layout="constrained")
        axes = figure.subplots()
        with warnings.catch_warnings():
            # A plot measures its names. `_svg_bytes` handles the characters that the font lacks.
            warnings.filterwarnings("ignore", _MISSING_GLYPH)
            draw(axes)
        if title:
            text = f"{title}: {axes.get_title(loc='left')}"
            axes.set_title(text, loc="left", fontweight="bold", fontsize=12, pad=22, parse_math=False)
        return _svg_bytes(figure)


def _svg_bytes(figure: Figure) -> bytes:
    """Draw text as outlines. If matplotlib's font lacks a character of a name, leave the text to the browser."""
    for label in figure.texts:
        label.set_parse_math(False)
    with warnings.catch_warnings():
        warnings.filterwarnings("error", _MISSING_GLYPH)
        try:
            return _save_svg(figure, "path")
        except UserWarning:
            warnings.filterwarnings("ignore", _MISSING_GLYPH)
            return _save_svg(figure, "none")


def _save_svg(figure: Figure, font_type: str) -> bytes:
    file = io.BytesIO()
    with mpl.rc_context({"svg.hashsalt": "k8slab", "svg.fonttype": font_type}):
        # `savefig` would draw a figure that has a layout engine twice.
        canvas = FigureCanvasSVG(figure)
        canvas.print_svg(file, metadata={"Date": None, "Creator": None})  # type: ignore[no-untyped-call]
    return _INVALID_IN_XML.sub(b"?", file.getvalue())
