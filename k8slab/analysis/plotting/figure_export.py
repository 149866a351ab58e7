"""`save_figure`: a plot as a vector file for a paper."""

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
from matplotlib.ticker import FixedLocator
from matplotlib.transforms import Bbox

from k8slab._typography import typeset
from k8slab.analysis import style
from k8slab.analysis.plotting.font_growth import scale_of
from k8slab.analysis.plotting.paper_sizes import WIDTHS, checked_size, width_inches
from k8slab.analysis.plotting.plot_names import lines_needed, longest_line, wrap_name
from k8slab.analysis.plotting.plot_titles import titles_of
from k8slab.analysis.reports.cautions import with_cautions, without_advice
from k8slab.analysis.trials.pairing import DOUBT_MARK
from k8slab.errors import InputError
from k8slab.files.output import output_file
from k8slab.units import counted

_NOTE_FONT_SHARE: Final = 0.8
_X_AXIS_INCHES: Final = 0.5
# The ID of a legend that was moved between its panel and the title.
_LEGEND_ABOVE: Final = "legend above"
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
    notes: bool = True,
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
    notes : bool, default True
        Whether to print below the plot what it leaves out, and the first three warnings about its result,
        without their advice.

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
    original = plot.figure.figure if isinstance(plot, Axes) else plot
    if not isinstance(original, Figure):
        raise InputError(f"plot has type {type(plot).__name__}; expected the Axes or Figure that a plot returns")
    suffix = Path(path).suffix.lower()
    if suffix not in _METADATA:
        raise InputError(f"cannot save a figure as {str(path)!r}: expected a name that ends in .pdf, .svg or .png")
    inches = width_inches(width)
    checked_size(1 if height is None else height, "height")
    checked_size(font_size, "font_size")
    # copy.deepcopy would leave the artists' `remove` methods bound to the original.
    figure = cloudpickle.loads(cloudpickle.dumps(original))
    try:
        below = _add_note(figure, inches, font_size, has_subtitle=title) if notes else 0.0
        _fit(figure, inches, height and max(height - below, height / 2), font_size, title)
        box = _extended_box(figure, below) if below else None
        with output_file(path, what="figure") as temporary, mpl.rc_context(_SETTINGS):
            figure.savefig(temporary, format=suffix[1:], dpi=300, bbox_inches=box, metadata=_METADATA[suffix])
    finally:
        plt.close(figure)
    return Path(path)


def _add_note(figure: Figure, width: float, font_size: float, *, has_subtitle: bool) -> float:
    """Write the caveats below the lower edge of a figure, where no layout puts anything. Return their height."""
    caveats = {text: is_subtitle for ax in figure.axes for text, is_subtitle in style.caveats(ax).items() if text}
    own = " ".join(text for text, is_subtitle in caveats.items() if is_subtitle and not has_subtitle)
    warnings = [without_advice(text) for text, is_subtitle in caveats.items() if not is_subtitle]
    # A warning that explains a mark concerns only a figure that has this mark.
    if not any(_has_mark(text.get_text()) for text in figure.findobj(Text)):
        warnings = [text for text in warnings if not _has_mark(text)]
    size = _NOTE_FONT_SHARE * font_size
    line = style.characters(width, size)
    note = with_cautions(own, warnings)
    if warnings and len(note) > line:  # A part of a warning could mislead.
        note = f"{own} See the methods for {counted(len(warnings), 'warning')}.".strip()
    lines = textwrap.wrap(note, line)
    if lines:
        style.show_literally(figure.text(0.01, 0, "\n".join(lines), size=size, va="top", color=style.theme().faint))
    return len(lines) * style.LINE_HEIGHT * size / style.POINTS_PER_INCH


def _has_mark(text: str) -> bool:
    return DOUBT_MARK in text or typeset(DOUBT_MARK) in text


def _extended_box(figure: Figure, below: float) -> Bbox:
    """Return the area to save, in inches. The figure's legends are fixed, because they would follow its edges."""
    figure.draw_without_rendering()
    figure.set_layout_engine("none")
    for legend in figure.legends:
        anchor = legend.get_bbox_to_anchor().transformed(figure.transFigure.inverted())
        legend.set_bbox_to_anchor(anchor, figure.transFigure)
    return Bbox.from_extents(0, -below, *figure.get_size_inches())


def _fit(figure: Figure, width: float, height: float | None, font_size: float, title: bool) -> None:
    """Resize a figure, and adapt its text and legends."""
    old_width, old_height = figure.get_size_inches()
    plot_height = max(width * old_height / old_width, min(0.6 * old_height / scale_of(figure), 0.66 * width))
    if any(ax.get_gid() == style.PANEL for ax in figure.axes):
        plot_height = old_height * (font_size - 1) / float(figure.axes[0].xaxis.label.get_fontsize())
    for text in figure.findobj(Text):
        text.set_fontsize(min(float(text.get_fontsize()), font_size - 1))
    legend_height = 0.0
    for ax in figure.axes:
        ax.tick_params(which="both", labelsize=font_size - 1)
        across, down = np.divide(style.cell_inches(ax), (old_width, old_height))
        if ax.get_gid() != style.PANEL:
            _fit_titles(ax, across * width, font_size, keep=title)
            plot_height = max(plot_height, _wrap_names(ax, style.NAMES_SHARE * across * width, font_size - 1) / down)
        _wrap(ax.xaxis.label, 0.8 * across * width, font_size)
        _wrap(ax.yaxis.label, 0.8 * down * (height or plot_height), font_size)
        legend_height += across * _move_legend(figure, ax, across * width, font_size - 1)
    figure.set_size_inches(width, height or plot_height + legend_height + (0.4 if title else 0.0))
    if figure.get_layout_engine() is None:
        figure.set_layout_engine("tight")
    _wrap_to_fit(figure, font_size)


def _wrap_names(ax: Axes, length: float, font_size: float) -> float:
    """Wrap long names on the y axis, so that they leave most of the width to the data. Return the height needed."""
    labels = ax.get_yticklabels()
    names = [label.get_text() for label in labels]
    limit = style.characters(length, font_size)
    if max(map(len, names), default=0) <= limit or not isinstance(ax.yaxis.get_major_locator(), FixedLocator):
        return 0.0
    wrapped = _wrapped(labels, limit)
    ax.set_yticks(ax.get_yticks(), wrapped)
    return _X_AXIS_INCHES + lines_needed(wrapped) * style.LINE_HEIGHT * font_size / style.POINTS_PER_INCH


def _wrapped(names: list[Text], limit: int) -> list[str]:
    return [name.get_text() if _is_formula(name) else wrap_name(name.get_text(), limit) for name in names]


def _is_formula(text: Text) -> bool:
    """Return whether a text has a formula, which a line break would split."""
    return text.get_parse_math() and text.get_text().count("$") > 1


def _wrap_to_fit(figure: Figure, font_size: float) -> None:
    """Wrap the x labels and titles that leave the figure. The layout makes room for their height only."""
    figure.draw_without_rendering()
    for ax in figure.axes:
        center = (ax.bbox.x0 + ax.bbox.x1) / 2
        room = 2 * min(center, figure.bbox.width - center)
        if ax.xaxis.label.get_window_extent().width > room:
            _wrap(ax.xaxis.label, room / figure.dpi, font_size)
        if ax.get_gid() != style.PANEL:
            _wrap_title(ax, (room if ax.get_title() else figure.bbox.width - ax.bbox.x0) / figure.dpi, font_size)


def _main_title(ax: Axes) -> Text:
    """Return the centered title if the axes have one, or else the left one."""
    return ax.title if ax.get_title() else min(titles_of(ax), key=lambda title: title.get_position()[0])


def _fit_titles(ax: Axes, width: float, font_size: float, *, keep: bool) -> None:
    """Remove k8slab's title and subtitle, or join the subtitle to the title. The user's centered title stays."""
    title = _main_title(ax)
    for subtitle in [text for text in ax.texts if text.get_gid() == style.SUBTITLE]:
        subtitle.remove()
        if keep:
            title.set_text(title.get_text() + "\n" + subtitle.get_text().replace("\n", " "))
            title.set_parse_math(title.get_parse_math() and subtitle.get_parse_math())
    if not keep:
        ax.set_title("", loc="left")
    _wrap_title(ax, 0.75 * width, font_size)


def _wrap_title(ax: Axes, length: float, font_size: float) -> None:
    title = _main_title(ax)
    limit = style.characters(length, font_size)
    lines = [line for line in title.get_text().splitlines() if line]
    wrapped = [line if _is_formula(title) and "$" in line else textwrap.fill(line, limit) for line in lines]
    pad = 4.0
    legend = ax.get_legend()
    if wrapped and legend is not None and legend.get_gid() == _LEGEND_ABOVE:
        pad += legend.get_window_extent().height * style.POINTS_PER_INCH / ax.figure.dpi
    if title is ax.title:
        ax.set_title("\n".join(wrapped), loc="center", fontsize=font_size, fontweight=title.get_fontweight(), pad=pad)
    else:
        ax.set_title("\n".join(wrapped), loc="left", fontsize=font_size, fontweight="normal", pad=pad, x=0)


def _wrap(label: Text, length: float, font_size: float) -> None:
    label.set_fontsize(font_size)
    if not _is_formula(label):
        label.set_text(textwrap.fill(label.get_text(), style.characters(length, font_size)))


def _move_legend(figure: Figure, ax: Axes, width: float, font_size: float) -> float:
    """In a narrow figure, move a legend from the side to a row of its own. Return the height that it needs."""
    legend = ax.get_legend()
    if legend is None or legend.get_gid() != style.SIDE_LEGEND or width >= WIDTHS["page"]:
        return 0.0
    labels = _wrapped(legend.get_texts(), style.characters(width, font_size) - 7)
    heading = legend.get_title().get_text()
    entry = longest_line(labels) + 7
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
    if not below_figure:
        moved.set_gid(_LEGEND_ABOVE)
    for text, original, label in zip(moved.get_texts(), legend.get_texts(), labels, strict=True):
        text.set(text=label, parse_math=original.get_parse_math())
    moved.get_title().set_parse_math(legend.get_title().get_parse_math())
    rows = -(-sum(label.count("\n") + 1 for label in labels) // columns) + bool(heading)
    return rows * 1.6 * font_size / style.POINTS_PER_INCH
