"""`save_figure`: a plot as a vector file for a paper."""

from __future__ import annotations

import textwrap
from pathlib import Path
from typing import Any, Final

import cloudpickle
import matplotlib as mpl
import matplotlib.pyplot as plt
import numpy as np
from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.layout_engine import ConstrainedLayoutEngine
from matplotlib.text import Text

from k8slab.analysis import style
from k8slab.errors import InputError, UnknownName
from k8slab.files.output import output_file
from k8slab.validation import is_number

# In inches: one column and both columns of a two-column paper.
WIDTHS: Final = {"column": 3.33, "page": 7.0}
_MAX_INCHES: Final = 100
# Without a date, equal plots give identical files.
_METADATA: Final[dict[str, dict[str, Any]]] = {".pdf": {"CreationDate": None}, ".svg": {"Date": None}, ".png": {}}
_SETTINGS: Final[dict[Any, Any]] = {
    **style.EMBEDDED_FONTS,
    "svg.fonttype": "path",
    "svg.hashsalt": "k8slab",
    "savefig.bbox": "standard",
}


def save_figure(
    plot: Axes | Figure,
    path: str | Path,
    *,
    width: str | float = "column",
    height: float | None = None,
    font_size: float = 8.0,
    title: bool = False,
) -> Path:
    """Write a plot at its final size for a paper. The plot itself is not changed.

    A PDF embeds TrueType fonts and no Type 3 fonts, which many publishers reject. An SVG has text as outlines.

    Parameters
    ----------
    plot : matplotlib.axes.Axes or matplotlib.figure.Figure
        The result of a plotting method, or any other plot.
    path : str or Path
        The file, which ends in .pdf, .svg or .png.
    width : {"column", "page"} or float, default "column"
        The width in inches. A column is 3.33 inches wide, and a page 7.
    height : float, optional
        The height in inches. By default it suits the width and the legend.
    font_size : float, default 8.0
        The size of axis labels in points. Tick labels and legends are slightly smaller.
    title : bool, default False
        Whether to keep the title and subtitle, which a paper's caption usually replaces.

    Returns
    -------
    Path
        The file written.

    Raises
    ------
    InputError
        If the format or a size is invalid.
    OutputError
        If the file cannot be written.
    """
    suffix = Path(path).suffix.lower()
    if suffix not in _METADATA:
        raise InputError(f"cannot save a figure as {str(path)!r}: expected a name that ends in .pdf, .svg or .png")
    original = plot.figure.figure if isinstance(plot, Axes) else plot
    if not isinstance(original, Figure):
        raise InputError(f"plot has type {type(plot).__name__}; expected the Axes or Figure that a plot returns")
    if isinstance(width, str) and width not in WIDTHS:
        raise UnknownName("width", width, WIDTHS, "A number is a width in inches.")
    inches = WIDTHS[width] if isinstance(width, str) else width
    for name, size in ("width", inches), ("height", 1 if height is None else height), ("font_size", font_size):
        if not is_number(size) or not 0 < size <= _MAX_INCHES:
            raise InputError(f"{name} is {size!r}; expected a positive number up to {_MAX_INCHES}")
    # copy.deepcopy would leave the artists' `remove` methods bound to the original.
    figure = cloudpickle.loads(cloudpickle.dumps(original))
    try:
        _fit(figure, inches, height, font_size, title)
        with output_file(path, what="figure") as temporary, mpl.rc_context(_SETTINGS):
            figure.savefig(temporary, format=suffix[1:], dpi=300, metadata=_METADATA[suffix])
    finally:
        plt.close(figure)
    return Path(path)


def _fit(figure: Figure, width: float, height: float | None, font_size: float, title: bool) -> None:
    """Resize a figure, and adapt its text and legends."""
    old_width, old_height = figure.get_size_inches()
    plot_height = max(width * old_height / old_width, min(0.6 * old_height, 0.66 * width))
    for text in figure.findobj(Text):
        text.set_fontsize(min(float(text.get_fontsize()), font_size - 1))
    legend_height = 0.0
    for ax in figure.axes:
        ax.tick_params(which="both", labelsize=font_size - 1)
        across, down = np.divide(style.panel_inches(ax) or (old_width, old_height), (old_width, old_height))
        _fit_titles(ax, across * width, font_size, keep=title)
        _wrap(ax.xaxis.label, 0.8 * across * width, font_size)
        _wrap(ax.yaxis.label, 0.8 * down * (height or plot_height), font_size)
        legend_height += across * _move_legend(figure, ax, across * width, font_size - 1)
    figure.set_size_inches(width, height or plot_height + legend_height + (0.4 if title else 0.0))
    if figure.get_layout_engine() is None:
        figure.set_layout_engine("tight")


def _fit_titles(ax: Axes, width: float, font_size: float, *, keep: bool) -> None:
    """Remove or wrap k8slab's title and subtitle. Centered titles, which name panels, stay."""
    subtitles = [text for text in ax.texts if text.get_gid() == style.SUBTITLE]
    lines = [ax.get_title(loc="left"), *(text.get_text() for text in subtitles)]
    for text in subtitles:
        text.remove()
    wrapped = [textwrap.fill(line, style.characters(0.75 * width, font_size)) for line in lines if keep and line]
    heading = ax.set_title("\n".join(wrapped), loc="left", fontsize=font_size, fontweight="normal", pad=4)
    style.show_literally(heading)


def _wrap(label: Text, length: float, font_size: float) -> None:
    label.set_fontsize(font_size)
    if "$" not in label.get_text():  # a line break would split a formula
        label.set_text(textwrap.fill(label.get_text(), style.characters(length, font_size)))


def _move_legend(figure: Figure, ax: Axes, width: float, font_size: float) -> float:
    """In a narrow figure, move a legend from the side to a row of its own. Return the height that it needs."""
    legend = ax.get_legend()
    if legend is None or legend.get_gid() != style.SIDE_LEGEND or width >= WIDTHS["page"]:
        return 0.0
    labels, heading = [text.get_text() for text in legend.get_texts()], legend.get_title().get_text()
    entry = max(map(len, labels), default=0) + 7
    columns = max(1, min(len(labels), style.characters(width, font_size) // entry))
    handles: Any = legend.legend_handles
    legend.remove()
    # Each of several panels keeps its legend, above it.
    below_figure = len(figure.axes) == 1 and isinstance(figure.get_layout_engine(), ConstrainedLayoutEngine)
    owner: Any = figure if below_figure else ax
    place = {"loc": "outside lower center"} if below_figure else {"loc": "lower center", "bbox_to_anchor": (0.5, 1.0)}
    moved = owner.legend(
        handles,
        [" "] * len(labels),
        title=heading or None,
        ncols=columns,
        frameon=False,
        fontsize=font_size,
        title_fontsize=font_size,
        columnspacing=1.0,
        handlelength=2.4,
        handletextpad=0.5,
        borderaxespad=0.0,
        **place,
    )
    for text, label in zip(moved.get_texts(), labels, strict=True):
        text.set_text(label)
    style.show_literally(*moved.get_texts(), moved.get_title())
    rows = -(-len(labels) // columns) + bool(heading)
    return rows * 1.6 * font_size / style.POINTS_PER_INCH
