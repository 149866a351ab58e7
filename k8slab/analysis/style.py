"""The shared plot style: colors, display units and axis formatting. Global matplotlib settings are not changed."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any, Final, Literal

import matplotlib as mpl
import matplotlib.pyplot as plt
from matplotlib.axes import Axes
from matplotlib.axis import Axis
from matplotlib.category import StrCategoryFormatter
from matplotlib.figure import Figure
from matplotlib.text import Text
from matplotlib.ticker import FixedFormatter, FuncFormatter, MaxNLocator

from k8slab.analysis.frames import stem_of
from k8slab.domain.resources import unit_of

Grid = Literal["both", "x", "y", "none"]

# The palette of Okabe and Ito (jfly.uni-koeln.de/color, 2008) without yellow, which is hard to see on white. The colors
# also differ in lightness, and lines and markers also differ in shape.
COLORS: Final = ("#0072B2", "#D55E00", "#009E73", "#CC79A7", "#56B4E9", "#E69F00", "#000000")
DASHES: Final = ("-", (0, (5, 1.6)), (0, (1, 1.2)), (0, (6, 1.5, 1, 1.5)))
MARKERS: Final = ("o", "s", "^", "D", "v", "P", "X", "<")  # one more than COLORS, so that pairs do not repeat
INK: Final = "#222222"
FAINT: Final = "#6b6b6b"
RULE: Final = "#e3e3e3"
ACCENT, SECOND = COLORS[0], COLORS[1]
# TrueType instead of matplotlib's default, Type 3 fonts, which many publishers reject.
EMBEDDED_FONTS: Final[dict[Any, Any]] = {"pdf.fonttype": 42, "ps.fonttype": 42}
# The ids of the artists that `save_figure` removes or moves.
SUBTITLE, SIDE_LEGEND = "k8slab-subtitle", "k8slab-legend"

# resource -> (divisor from the stored unit, display unit)
_DISPLAY_UNITS: Final = {"cpu": (1000.0, "cores"), "gpu": (1000.0, "GPUs"), "pods": (1.0, "pods")}
_NAMES: Final = {"cpu": "CPU", "gpu": "GPU"}
# The labels that matplotlib gives to artists that have none.
_AUTOMATIC_LABEL: Final = re.compile(r"(_child\d+|_container\d+|_nolegend_)?")


class PaperFigure(Figure):
    """A figure that is saved without Type 3 fonts."""

    def savefig(self, *args: Any, **options: Any) -> None:
        """Call `matplotlib.figure.Figure.savefig`, and embed TrueType fonts."""
        with mpl.rc_context(EMBEDDED_FONTS):
            super().savefig(*args, **options)


def color(position: int) -> str:
    """Return the color of the series with this index. Colors repeat after seven series."""
    return COLORS[position % len(COLORS)]


def line(position: int) -> dict[str, Any]:
    """Return the color and dash pattern of a line.

    There are 28 combinations, and consecutive lines differ in both properties.

    Parameters
    ----------
    position : int
        The index of the series.

    Returns
    -------
    dict
        The keyword arguments `color` and `linestyle` for matplotlib.
    """
    return {"color": color(position), "linestyle": DASHES[position % len(DASHES)]}


def marks(position: int, points: int) -> dict[str, Any]:
    """Return keyword arguments for about seven markers on a line of `points` points, offset per series."""
    every = max(points // 7, 1)
    return {"marker": MARKERS[position % len(MARKERS)], "markersize": 5, "markevery": (position % every, every)}


def for_people(resource: str) -> tuple[float, str]:
    """Return the divisor and the name of a resource's display unit.

    >>> for_people("cpu"), for_people("memory"), for_people("nvidia.com/gpu")
    ((1000.0, 'cores'), (1073741824.0, 'GiB'), (1.0, 'count'))
    """
    if resource in _DISPLAY_UNITS:
        return _DISPLAY_UNITS[resource]
    return (2.0**30, "GiB") if unit_of(resource) == "bytes" else (1.0, "count")


def resource_name(resource: str) -> str:
    """Return the display name of a resource.

    >>> resource_name("cpu"), resource_name("ephemeral_storage")
    ('CPU', 'ephemeral storage')
    """
    return _NAMES.get(resource, stem_of(resource).replace("_", " "))


def amount_label(resource: str) -> str:
    """Return the axis label for amounts of a resource.

    >>> amount_label("cpu"), amount_label("gpu")
    ('CPU (cores)', 'GPUs')
    """
    unit = for_people(resource)[1]
    return unit if resource in ("gpu", "pods") else f"{resource_name(resource)} ({unit})"


def sentence(text: str) -> str:
    """Capitalize the first letter and leave the rest unchanged.

    >>> sentence("memory packed"), sentence("CPU packed")
    ('Memory packed', 'CPU packed')
    """
    return text[:1].upper() + text[1:]


def new_axes(ax: Axes | None, width: float = 7.2, height: float = 4.0) -> Axes:
    """Return `ax`, or the axes of a new figure whose layout leaves space for a legend.

    Parameters
    ----------
    ax : matplotlib.axes.Axes or None
        Existing axes, or None to create a figure.
    width : float, default 7.2
        The width of a new figure, in inches.
    height : float, default 4.0
        The height of a new figure, in inches.

    Returns
    -------
    matplotlib.axes.Axes
        The axes to draw on.
    """
    if ax is None:
        _, ax = plt.subplots(figsize=(width, height), layout="constrained", FigureClass=PaperFigure)
    return ax


def finish(ax: Axes, title: str, x: str, y: str, *, note: str = "", grid: Grid = "both") -> Axes:
    """Set the title and axis labels, draw a light grid and remove the top and right spines.

    Parameters
    ----------
    ax : matplotlib.axes.Axes
        The axes to format.
    title : str
        The plot title.
    x, y : str
        The axis labels.
    note : str, default ""
        A subtitle in small print.
    grid : {"both", "x", "y", "none"}, default "both"
        The axes that get grid lines.

    Returns
    -------
    matplotlib.axes.Axes
        `ax`.
    """
    ax.set_title(title, loc="left", fontsize=12, color=INK, pad=22 if note else 10, fontweight="bold")
    if note:
        ax.annotate(note, (0, 1), (0, 6), xycoords="axes fraction", textcoords="offset points", fontsize=9,
                    color=FAINT, va="bottom", annotation_clip=False, gid=SUBTITLE)
    ax.set_xlabel(x, fontsize=10, color=INK)
    ax.set_ylabel(y, fontsize=10, color=INK)
    ax.tick_params(labelsize=9, colors=INK, length=3, color=RULE)
    ax.spines[["top", "right"]].set_visible(False)
    ax.spines[["left", "bottom"]].set_color("#bdbdbd")
    if grid != "none":
        ax.grid(axis=grid, color=RULE, linewidth=0.8)
    ax.set_axisbelow(True)
    show_literally(*(child for child in ax.get_children() if isinstance(child, Text)))
    for axis in (ax.xaxis, ax.yaxis):
        show_literally(axis.label)
        # Only these formatters show names. A logarithmic axis needs formulas for its exponents.
        if isinstance(axis.get_major_formatter(), FixedFormatter | FuncFormatter | StrCategoryFormatter):
            show_literally(*(tick.label1 for tick in axis.get_major_ticks()))
    return ax


def show_literally(*texts: Text) -> None:
    """Keep matplotlib from parsing a name such as `$x_$` as a formula."""
    for text in texts:
        text.set_parse_math(False)


def legend(ax: Axes, title: str = "", handles: Sequence[Any] | None = None) -> None:
    """Add a legend to the right of the axes, where it cannot cover data.

    Parameters
    ----------
    ax : matplotlib.axes.Axes
        The axes to add the legend to.
    title : str, default ""
        The legend title.
    handles : sequence of matplotlib artists, optional
        The entries, in order. By default, every artist that has a label.
    """
    if handles is None:
        artists: list[Any] = [child for child in ax.get_children() if not isinstance(child, Axis)]
        handles = [
            artist for artist in artists + ax.containers if not _AUTOMATIC_LABEL.fullmatch(artist.get_label() or "")
        ]
    # The labels are set afterwards, because matplotlib omits those that start with an underscore.
    box = ax.legend(handles, [" "] * len(handles), title=title,
                    loc="upper left", bbox_to_anchor=(1.01, 1.0), borderaxespad=0.0,
                    frameon=False, fontsize=9, title_fontsize=9, handlelength=2.6, alignment="left")
    box.set_gid(SIDE_LEGEND)
    for text, handle in zip(box.get_texts(), handles, strict=True):
        text.set_text(handle.get_label())
    for text in (*box.get_texts(), box.get_title()):
        text.set_color(INK)
        show_literally(text)


def names_on_y(ax: Axes) -> None:
    """Hide the spine and ticks of a categorical y axis."""
    ax.spines["left"].set_visible(False)
    ax.tick_params(axis="y", length=0)


def thousands(axis: Axis) -> None:
    """Format tick labels with thousands separators, as in 1,200,000, and without an offset.

    Parameters
    ----------
    axis : matplotlib.axis.Axis
        The axis to format, such as `ax.xaxis`.
    """
    axis.set_major_formatter(FuncFormatter(lambda value, _: f"{value:,.10g}"))


def whole_ticks(axis: Axis) -> None:
    """Place ticks at integers only, for counts."""
    axis.set_major_locator(MaxNLocator(integer=True, nbins=8, steps=[1, 2, 2.5, 5, 10]))
    thousands(axis)


def percent_axes(ax: Axes, right: float = 100.0) -> None:
    """Set the y axis to 0 to 100 % and the x axis to 0 to `right` %, with small margins."""
    ax.set(xlim=(-0.02 * right, 1.02 * right), ylim=(-2.0, 102.0))
    ax.set_xticks(range(0, int(right) + 1, 20 if right <= 120 else 50))
    ax.set_yticks(range(0, 101, 20))
