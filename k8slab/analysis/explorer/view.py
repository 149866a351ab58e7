"""`Explorer`, the self-contained page that `explore()` returns."""

import base64
import gzip
import json
from collections.abc import Mapping, Sequence
from functools import cache, cached_property
from html import escape
from importlib.resources import files
from typing import Final

lazy from bokeh.settings import settings

from k8slab._results import WritesHtml
from k8slab._suggestions import SuggestsNames
from k8slab.analysis.explorer.document import Window, build_document
from k8slab.analysis.explorer.placement_timeline import placement_timeline
from k8slab.analysis.explorer.run_timeline import run_timeline
from k8slab.analysis.explorer.timeline import Axis, Timeline
from k8slab.analysis.reports.page import template
from k8slab.analysis.runtime.plots.time_axis import run_caption
from k8slab.analysis.runtime.record import RunRecord
from k8slab.analysis.runtime.window import warmup_words
from k8slab.domain.instants import SECOND_NS
from k8slab.errors import InputError
from k8slab.extras import require
from k8slab.units import counted, duration_ns, format_duration
lazy from k8slab.analysis.scheduling.placed_pods import PlacedPods

# The files in static/. They share one global scope.
_SCRIPTS: Final = (
    "text", "variant", "totals", "layout", "colors", "plots", "overview", "lanes", "tracks", "waits", "strip", "panel",
    "details", "sidebar", "main",
)  # fmt: skip
_HEADER_PIXELS: Final = 250
_MIN_PANEL_PIXELS: Final = 300
_MIN_PIXELS: Final = 800


class Explorer(WritesHtml, SuggestsNames):
    """An interactive view of nodes over time, in which each pod is a bar whose height is its request.

    The method `explore` of a run, replay, counterfactual or placement creates it. A notebook shows it as the result of
    a cell, and `to_html` writes it to a file. It needs no server, extension or network.

    Attributes
    ----------
    title : str
        The heading of the page.
    notices : list of str
        What the view leaves out because of its size. The page shows them too.

    Notes
    -----
    The view of a large run has these limits:

    - The causes of waits come from the moments that `wait_causes` samples. A wait without a sampled moment is gray.
    - Only the 20 most active workloads have their replicas shown, starting with the workloads that have an autoscaler.
    - With over 30,000 bars on screen, or rows thinner than two pixels, the view shows mean requests until you zoom in.
    - With over 300,000 pod intervals or waits, the view has only mean requests, in up to 500 time bins.
    - Of more than 20,000 events of one kind, the view has an even sample.
    """

    def __init__(self, title: str, timelines: Sequence[Timeline], axis: Axis, window: Window) -> None:
        self.title = title
        self._data, self.notices = build_document(timelines, axis, window)

    @cached_property
    def html(self) -> str:
        """The page, with its data and all scripts. Equal results give equal pages."""
        return template("explorer.html").render(
            title=self.title,
            notices=self.notices,
            style=_static("style.css"),
            scripts=[_static(f"{name}.js") for name in _SCRIPTS],
            bokeh=_packed_bokeh(),
            data=_packed(json.dumps(self._data, separators=(",", ":"), allow_nan=False)),
        )

    def _report_html(self) -> str:
        return self.html

    save = WritesHtml.to_html  # The manual lists both names.

    def __repr__(self) -> str:
        return f"<Explorer of {self.title}. Show it in a trusted notebook, or call .to_html('explorer.html')>"

    def _repr_html_(self) -> str:
        # A frame keeps BokehJS apart from the notebook's own scripts, such as MathJax.
        height = max(_MIN_PIXELS, _HEADER_PIXELS + _MIN_PANEL_PIXELS * len(self._data["variants"]))
        style = f"width:100%;height:{height}px;border:0"
        if len(self._data["variants"]) <= 2:  # These runs can shrink, and so stay in sight on a small screen.
            style += ";max-height:max(85vh,620px)"
        return f'<iframe title="k8slab explorer" style="{style}" allowfullscreen srcdoc="{escape(self.html)}"></iframe>'


def require_bokeh() -> None:
    """Raise InputError with an installation command unless the extra is installed."""
    require("bokeh", "explore", "The explorer")


def explore_runs(runs: Mapping[str, RunRecord], start: str | float | None, end: str | float | None) -> Explorer:
    """Return the view of runs by name, one above the other. See `Run.explore`."""
    require_bokeh()
    window = _window(start, end, max(run.until_ns for run in runs.values()))
    first, *others = runs.values()
    title = " vs. ".join(runs) if others else ", ".join(filter(None, [*runs, run_caption(first).rstrip(".")]))
    if others and all(run._window.start_ns == first._window.start_ns for run in others):
        title += warmup_words(first._window.start_s)
    timelines = [run_timeline(run, name) for name, run in runs.items()]
    return Explorer(title, timelines, Axis.TIME, window)


def explore_placement(placement: PlacedPods) -> Explorer:
    """Return the view of a placement. See `Placement.explore`."""
    require_bokeh()
    timeline = placement_timeline(placement)
    title = f"{placement.policy.name}, {counted(len(placement), 'pod')}, {counted(len(placement.cluster), 'node')}"
    return Explorer(title, [timeline], Axis.ARRIVALS, Window(0, timeline.end))


def _window(start: str | float | None, end: str | float | None, until_ns: int) -> Window:
    start_ns = 0 if start is None else duration_ns(start, "start")
    # A run to completion without pods ends at time 0, and an axis needs a length.
    end_ns = until_ns or SECOND_NS
    if end is not None:
        end_ns = min(end_ns, duration_ns(end, "end"))
    if start_ns >= end_ns:
        raise InputError(
            f"start is {format_duration(start_ns)}; expected a time before the end, {format_duration(end_ns)}"
        )
    return Window(start_ns / SECOND_NS, end_ns / SECOND_NS)


def _static(name: str) -> str:
    return files("k8slab.analysis.explorer").joinpath("static", name).read_text(encoding="utf-8")


@cache
def _packed_bokeh() -> str:
    folder = settings.bokehjs_path() / "js"
    return _packed("\n".join((folder / name).read_text("utf-8") for name in ("bokeh.min.js", "bokeh-api.min.js")))


def _packed(text: str) -> str:
    """Compress text and encode it in base64, so that no name in it can be read as markup."""
    return base64.b64encode(gzip.compress(text.encode(), compresslevel=6, mtime=0)).decode()
