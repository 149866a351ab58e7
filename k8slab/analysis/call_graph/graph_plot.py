"""The picture of the services and their calls. Each service stands to the right of all its callers."""

from collections import defaultdict
from functools import partial
from graphlib import TopologicalSorter
from statistics import fmean
from typing import Any, Final

from matplotlib.axes import Axes
from matplotlib.backend_bases import RendererBase
from matplotlib.text import Text
from matplotlib.transforms import Bbox

from k8slab.analysis import style
from k8slab.analysis.call_graph.summary import CallSummary
from k8slab.analysis.call_graph.time_plot import summary_to_plot
from k8slab.analysis.runtime.metric_text import format_metric
from k8slab.analysis.runtime.plots.time_axis import run_caption
from k8slab.datasets.tables.calls import USERS
lazy from k8slab.analysis.runtime.record import RunRecord

type Point = tuple[float, float]

_MAX_SERVICES: Final = 24
_MAX_NAME_CHARACTERS: Final = 24
# A column has room for the longest line of a box, and for the arrows to the next column.
_CHARACTER_INCHES: Final = 0.065
_ARROW_INCHES: Final = 1.1
_ROW_INCHES: Final = 0.75
# The label of an arrow stands at this share of its way. Near the caller, the labels of its arrows would overlap.
_LABEL_POSITION: Final = 0.55


def call_graph(run: RunRecord, ax: Axes | None = None) -> Axes:
    """Draw the services with their response times, and the calls per second between them, after any warm-up.

    Of more than 24 services, it shows those that took the most time. Raises InputError if the run has no call graph.
    """
    summary = summary_to_plot(run)
    services = _shown_services(summary)
    shown = {USERS, *services}
    calls = [call for call in summary.calls if {call["source"], call["destination"]} <= shown]
    places = _places([USERS, *services], calls)
    column_count = int(max(x for x, _ in places.values())) + 1
    top = min(y for _, y in places.values()) - 0.5
    bottom = max(y for _, y in places.values()) + 0.5
    namespace = _shared_namespace(list(services))
    labels = {name: _label(name.removeprefix(f"{namespace}/"), service) for name, service in services.items()}
    longest_line = max(len(line) for label in labels.values() for line in label.splitlines())
    column_inches = _ARROW_INCHES + _CHARACTER_INCHES * longest_line
    ax = style.new_axes(ax, max(column_inches * column_count, 7.0), 1.5 + _ROW_INCHES * (bottom - top))
    ax.set(xlim=(-0.25, column_count - 0.55), ylim=(bottom, top), xticks=[], yticks=[])

    boxes = {USERS: _draw_box(ax, "users", places[USERS], is_marked=False)}
    for name, label in labels.items():
        boxes[name] = _draw_box(ax, label, places[name], is_marked=name == summary.bottleneck)
    highest_rate = max((call["calls_per_s"] for call in calls), default=0) or 1
    for call in calls:
        _draw_call(ax, boxes[call["source"]], boxes[call["destination"]], call["calls_per_s"], highest_rate)

    note = f"{run_caption(run)} The response time of a service includes its own calls."
    if namespace:
        note += f" The namespace is {namespace}."
    if len(services) < len(summary.services):
        note += f" Shown are {len(services)} of {len(summary.services):,} services."
    style.finish(ax, "Services and calls per second", "", "", note=note, grid="none")
    ax.spines[:].set_visible(False)
    return ax


def _shown_services(summary: CallSummary) -> dict[str, dict[str, Any]]:
    """Return the bottleneck and the services in which calls took longest altogether, in the order of the table."""

    def importance(service: dict[str, Any]) -> tuple[bool, float]:
        return service["workload"] == summary.bottleneck, service["calls_per_s"] * (service["mean_ms"] or 0)

    kept = {service["workload"] for service in sorted(summary.services, key=importance)[-_MAX_SERVICES:]}
    return {service["workload"]: service for service in summary.services if service["workload"] in kept}


def _places(names: list[str], calls: list[dict[str, Any]]) -> dict[str, Point]:
    """Return the column and the row of each name. The rows of a column are centered on 0."""
    callers = _callers_without_cycles(names, calls)
    column_of: dict[str, int] = {}
    for name in TopologicalSorter(callers).static_order():
        column_of[name] = 0 if name == USERS else 1 + max((column_of[caller] for caller in callers[name]), default=0)
    columns = defaultdict(list)
    for name in names:
        columns[column_of[name]].append(name)

    places: dict[str, Point] = {}
    for column, members in sorted(columns.items()):
        # Services near their callers have few crossing arrows.
        members.sort(key=lambda name: fmean([places[caller][1] for caller in callers[name]] or [0]))
        places |= {name: (column, row - (len(members) - 1) / 2) for row, name in enumerate(members)}
    return _off_long_arrows(places, callers)


def _callers_without_cycles(names: list[str], calls: list[dict[str, Any]]) -> dict[str, list[str]]:
    """Return the callers of each name. Two kinds of request can call in opposite directions, and only one counts."""
    callers: dict[str, list[str]] = {name: [] for name in names}
    upstream = {name: {name} for name in names}
    for call in calls:
        source, destination = call["source"], call["destination"]
        if destination not in upstream[source]:
            callers[destination].append(source)
            for found in upstream.values():
                if destination in found:
                    found |= upstream[source]
    return callers


def _off_long_arrows(places: dict[str, Point], callers: dict[str, list[str]]) -> dict[str, Point]:
    """Spread the columns that long arrows cross, so that each such arrow has a row of its own there."""
    spread: dict[str, Point] = {}
    long_arrows = [(places[caller], places[name]) for name in callers for caller in callers[name]]
    for column in {x for x, _ in places.values()}:
        entries = [(y, name) for name, (x, y) in places.items() if x == column]
        crossing = [(start, end) for start, end in long_arrows if start[0] < column < end[0]]
        if not crossing:
            spread |= {name: (column, y) for y, name in entries}
            continue
        heights = [
            start[1] + (end[1] - start[1]) * (column - start[0]) / (end[0] - start[0]) for start, end in crossing
        ]
        # Half of the boxes go above the arrows, and the others below them.
        names = [name for _, name in sorted(entries)]
        middle = (len(names) + 1) // 2
        spread |= {name: (column, min(heights) - middle + row) for row, name in enumerate(names[:middle])}
        spread |= {name: (column, max(heights) + 1 + row) for row, name in enumerate(names[middle:])}
    return spread


def _shared_namespace(names: list[str]) -> str:
    """Return the namespace with which all names begin, or ""."""
    namespaces = {name.rpartition("/")[0] for name in names}
    return namespaces.pop() if len(namespaces) == 1 else ""


def _name_lines(name: str) -> list[str]:
    """Put the namespace of a long name on its own line, and shorten a line that is still too long in its middle."""
    lines = [name] if len(name) <= _MAX_NAME_CHARACTERS else name.replace("/", "/\n", 1).splitlines()
    half = _MAX_NAME_CHARACTERS // 2
    return [line if len(line) <= _MAX_NAME_CHARACTERS else f"{line[: half - 1]}…{line[-half:]}" for line in lines]


def _label(name: str, service: dict[str, Any]) -> str:
    lines = _name_lines(name)
    if service["mean_ms"] is None:
        return "\n".join([*lines, "no call finished"])
    lines += [f"{time} {format_metric(service[f'{time}_ms'], 'ms')}" for time in ("mean", "p99")]
    if service["failed_percent"]:
        lines.append(f"{format_metric(service['failed_percent'], 'percent')} failed")
    return "\n".join(lines)


def _draw_box(ax: Axes, text: str, place: Point, *, is_marked: bool) -> Text:
    theme = style.theme()
    frame = {
        "boxstyle": "round,pad=0.4",
        "facecolor": theme.background,
        "edgecolor": style.color(1) if is_marked else theme.faint,
        "linewidth": 2.0 if is_marked else 0.8,
    }
    text = f"{text}\nbottleneck" if is_marked else text
    box = ax.text(*place, text, ha="center", va="center", size=style.points(8), color=theme.ink, bbox=frame, zorder=3)
    style.show_literally(box)
    return box


def _draw_call(ax: Axes, source: Text, destination: Text, calls_per_s: float, highest_rate: float) -> None:
    """Draw an arrow from the right side of one box to the left side of another, with its rate."""
    arrow = {
        "arrowstyle": "-|>",
        "color": style.color(0),
        "alpha": 0.7,
        "linewidth": 0.6 + 2.4 * calls_per_s / highest_rate,
        "shrinkA": 4,
        "shrinkB": 4,
    }
    ax.annotate("", (0, 0.5), (1, 0.5), xycoords=destination, textcoords=source, arrowprops=arrow, zorder=1)
    label = f"{calls_per_s:,.0f}" if calls_per_s >= 10 else f"{calls_per_s:.2g}"
    background = {"color": style.theme().background, "pad": 1, "linewidth": 0}
    ax.annotate(
        label,
        (_LABEL_POSITION, _LABEL_POSITION),
        xycoords=partial(_span_of_arrow, source, destination),
        ha="center",
        va="center",
        size=style.points(7.5),
        color=style.color(0),
        bbox=background,
    )


def _span_of_arrow(source: Text, destination: Text, renderer: RendererBase) -> Bbox:
    """Return the rectangle whose diagonal is the arrow. The sizes of the boxes are known only when they are drawn."""
    start = source.get_window_extent(renderer)
    end = destination.get_window_extent(renderer)
    return Bbox.from_extents(start.x1, fmean(start.intervaly), end.x0, fmean(end.intervaly))
