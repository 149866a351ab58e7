"""The plot of a vertical autoscaler's recommendations over time."""

from typing import Final

import matplotlib.pyplot as plt
import numpy as np
import pandas as pd
from matplotlib.axes import Axes
from matplotlib.figure import Figure

from k8slab.analysis import style
from k8slab.analysis.pod_autoscaling.frame import COLUMNS, by_activity, recommendations_of
from k8slab.analysis.runtime.plots.time_axis import UNIT_SECONDS, over_time, run_caption, time_unit
from k8slab.domain.instants import SECOND_NS
from k8slab.errors import InputError, UnknownName
lazy from k8slab.analysis.runtime.record import RunRecord

# The upper bound starts at over a thousand times the target, so the axis ends at this multiple of the highest target.
_HEADROOM: Final = 2.5


@over_time
def recommendations(run: RunRecord, workload: str | None = None) -> Figure:
    """Plot the targets and bounds that a vertical autoscaler recommended for each container of a workload.

    Parameters
    ----------
    run : RunRecord
        The run.
    workload : str, optional
        The workload's name. By default, the one whose targets changed most often.

    Returns
    -------
    matplotlib.figure.Figure
        A figure with one panel for CPU and one for memory.

    Raises
    ------
    InputError
        If the run has no vertical autoscaler, or no recommendation yet.
    UnknownName
        If no workload of this name has a recommendation.
    """
    frame = recommendations_of(run)
    if frame is None:
        raise InputError(
            "the run has no vertical autoscaler, or was saved without its recommendations. Pass a "
            "VerticalAutoscaler to Simulation(autoscalers=[...]) and run that"
        )
    if frame.empty:
        raise InputError("the run has no recommendation. The first comes at the next full minute after a pod starts")
    names = by_activity(frame)
    if workload is not None and workload not in names:
        raise UnknownName("workload with a recommendation", workload, names)
    chosen = workload or names[0]
    unit = time_unit(run.until_ns / SECOND_NS)
    figure, axes = plt.subplots(
        len(COLUMNS), 1, figsize=(9.0, 5.4), sharex=True, layout="constrained", FigureClass=style.ReturnedFigure
    )
    for ax, resource in zip(axes, COLUMNS, strict=True):
        _draw(ax, frame[frame["workload"] == chosen], resource, run.until_ns, UNIT_SECONDS[unit] * SECOND_NS)
    cpu_label, memory_label = (style.sentence(style.amount_label(resource)) for resource in COLUMNS)
    note = f"{run_caption(run)} The upper bound narrows as the history grows."
    style.finish(axes[0], f"Recommended requests of {chosen}", "", cpu_label, note=note)
    style.finish(axes[1], "", f"Simulated time ({unit})", memory_label)
    style.legend(axes[0])
    return figure


def _draw(ax: Axes, frame: pd.DataFrame, resource: str, until_ns: int, unit_ns: int) -> None:
    divisor = style.for_people(resource)[0]
    column = COLUMNS[resource]
    for position, (container, rows) in enumerate(frame.groupby("container", sort=False)):
        edges = np.append(rows["time_ns"], until_ns) / unit_ns
        target, lower, upper = (rows[f"{kind}_{column}"].to_numpy() / divisor for kind in ("target", "lower", "upper"))
        prefix = f"{container}: " if container else ""
        color = style.color(position)
        ax.stairs(target, edges, baseline=None, color=color, linewidth=1.7, zorder=3, label=f"{prefix}target")
        ax.stairs(
            upper, edges, baseline=lower, fill=True, color=color, alpha=0.15, linewidth=0, label=f"{prefix}bounds"
        )
    ax.set_xlim(0, until_ns / unit_ns)
    ax.yaxis.set_data_interval(0, _HEADROOM * max(frame[f"target_{column}"].max(), 1) / divisor, ignore=True)
    ax.margins(y=0.0)
