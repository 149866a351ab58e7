"""The time axis and the caption that all plots of a run share."""

from collections.abc import Callable, Sequence
from functools import wraps
from typing import Any, Final, cast
from weakref import WeakKeyDictionary

import numpy as np
import numpy.typing as npt
lazy import pandas as pd
lazy from matplotlib.axes import Axes
lazy from matplotlib.figure import Figure
lazy from matplotlib.patches import StepPatch

from k8slab.analysis.runtime.window import warmup_words
from k8slab.domain.instants import SECOND_NS
from k8slab.units import format_duration
lazy from k8slab.analysis import style
lazy from k8slab.analysis.runtime.record import RunRecord

UNIT_SECONDS: Final = {"days": 86_400, "hours": 3600, "minutes": 60, "s": 1}
_UNIT_OF_AXES: Final[WeakKeyDictionary[Axes, str]] = WeakKeyDictionary()


def time_unit(span_s: float) -> str:
    """Return the key of `UNIT_SECONDS` that suits an axis of this length."""
    return next((unit for unit, size in UNIT_SECONDS.items() if span_s >= 3 * size), "s")


def scale_time_axis(start_ns: np.ndarray, end_ns: np.ndarray, ax: Axes | None = None) -> tuple[np.ndarray, str]:
    """Return the bin edges in a display unit that suits the run's length, and the name of that unit.

    If `ax` already shows another run, the unit is that of this other run.
    """
    edges = np.append(start_ns, end_ns[-1]) / SECOND_NS
    unit = time_unit(edges[-1])
    if ax is not None:
        unit = _UNIT_OF_AXES[ax] = _UNIT_OF_AXES.get(ax, unit) if ax.has_data() else unit
    return edges / UNIT_SECONDS[unit], unit


def bin_edges(bins: pd.DataFrame, ax: Axes | None = None) -> tuple[np.ndarray, str]:
    """Return `scale_time_axis` of a frame with `start_ns` and `end_ns`, or else with `start_s` and `end_s`."""
    times_ns = bins[["start_ns", "end_ns"]] if "start_ns" in bins else bins[["start_s", "end_s"]] * SECOND_NS
    start_ns, end_ns = times_ns.to_numpy().T
    return scale_time_axis(start_ns, end_ns, ax)


def finish_over_time(ax: Axes, title: str, unit: str, y: str, note: str, at_least: float = 0.0) -> Axes:
    """`finish` a plot of amounts over simulated time. Its y axis reaches from zero to the data, or to `at_least`."""
    style.start_at_zero(ax.yaxis, at_least)
    ax.margins(x=0.0)
    return style.finish(ax, title, f"Simulated time ({unit})", y, note=note)


def run_caption(run: RunRecord) -> str:
    """Return the subtitle that identifies a run: its policy, size, duration and seed."""
    settings = run._settings
    warmup = warmup_words(run._window.start_s)
    return f"{settings.policy}, {run.nodes_text()}, {format_duration(run.until_ns)}{warmup}, seed {settings.seed}."


def draw_steps(ax: Axes, values: npt.ArrayLike, edges: npt.ArrayLike, **properties: Any) -> None:
    """Draw a line like `ax.stairs` without a baseline. That method finds the data limits in Python, step by step."""
    steps = StepPatch(values, edges, baseline=None, fill=False, **properties)  # type: ignore[arg-type]
    ax.add_artist(steps)
    ax.update_datalim(steps.get_path().vertices)
    ax.autoscale_view()


def shade_warmup(axes: Sequence[Axes], warmup_s: float) -> None:
    """Shade the warm-up on axes that share the time axis of the last."""
    labels = {f"Simulated time ({unit})": seconds for unit, seconds in UNIT_SECONDS.items()}
    unit_s = labels.get(axes[-1].get_xlabel())
    if not warmup_s or unit_s is None:  # A plot without data has no time axis.
        return
    end = warmup_s / unit_s
    left, right = axes[-1].get_xlim()
    if end <= left:  # A chart of some jobs can begin after the warm-up.
        return
    end = min(end, right)
    for ax in axes:
        ax.axvspan(max(left, 0), end, color=style.theme().faint, alpha=0.18, linewidth=0, zorder=1.5, gid="warm-up")
        ax.set_xlim(left, right, auto=None)
    label = axes[0].annotate(
        "warm-up", (end, 1), (-3, -3), ("data", "axes fraction"), "offset points", ha="right", va="top", size="small"
    )
    label.set(in_layout=False, bbox={"color": style.theme().background, "alpha": 0.7, "linewidth": 0, "pad": 1})


def over_time[Plot: Callable[..., Axes | Figure]](plot: Plot) -> Plot:
    """Make a plot over simulated time shade the warm-up of its run, which is its first argument."""

    @wraps(plot)
    def shaded(run: RunRecord, *args: object, **keywords: object) -> Axes | Figure:
        drawn = plot(run, *args, **keywords)
        shade_warmup(drawn.axes if isinstance(drawn, Figure) else [drawn], run._window.start_s)
        return drawn

    return cast("Plot", shaded)


def draw_over_time(run: RunRecord, plot: Callable[[Axes], object], ax: Axes) -> None:
    """Draw a plot of a frame over simulated time, and shade the warm-up of its run."""
    plot(ax)
    shade_warmup([ax], run._window.start_s)
