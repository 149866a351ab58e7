"""The outages of nodes, as shaded intervals on a plot over simulated time."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from k8slab.analysis import style
from k8slab.analysis.runtime.plots.time_axis import UNIT_SECONDS
from k8slab.domain.instants import SECOND_NS
from k8slab.units import counted, format_duration

if TYPE_CHECKING:
    import pandas as pd
    from matplotlib.axes import Axes

# The effects of faults that take a node away from the scheduler. A slow or late node stays usable.
_EFFECTS: Final = ("down", "partition", "not_ready", "silent", "delete")
# In a large cluster, some node is always down, and more would shade the whole plot.
_MAX_SHADED: Final = 5


def shade_outages(ax: Axes, faults: pd.DataFrame, unit: str) -> None:
    """Shade the outages that cost the most node time, and describe the largest. `unit` is that of the x axis.

    The rows of `frames.faults` that have the same fault and start are one outage.
    """
    lost = faults[faults["pod"].isna() & faults["detail"].isin(_EFFECTS)]
    if lost.empty:
        return
    lost = lost.assign(lost_s=(lost["end_ns"] - lost["start_ns"]) / SECOND_NS)
    outages = lost.groupby(["fault", "start_ns"], observed=True, as_index=False).agg(
        end_ns=("end_ns", "max"), nodes=("node", "nunique"), lost_s=("lost_s", "sum")
    )
    shown = outages.nlargest(_MAX_SHADED, "lost_s").to_dict("records")
    unit_ns = UNIT_SECONDS[unit] * SECOND_NS
    faint = style.theme().faint
    # The edge keeps an outage visible that is shorter than a pixel.
    spans = [
        ax.axvspan(row["start_ns"] / unit_ns, row["end_ns"] / unit_ns, color=faint, alpha=0.18, lw=0.8, zorder=0)
        for row in shown
    ]
    spans[0].set_label(
        "node outage" if len(shown) == len(outages) else f"{len(shown)} largest of\n{len(outages):,} outages"
    )
    _describe(ax, shown[0]["start_ns"], shown[0]["end_ns"], shown[0]["nodes"], unit_ns)


def _describe(ax: Axes, start_ns: int, end_ns: int, nodes: int, unit_ns: int) -> None:
    """Write the size of an outage above the curves, from its start or up to its end, whichever has more room."""
    left, right = ax.get_xlim()
    is_early = start_ns / unit_ns - left <= right - end_ns / unit_ns
    at_ns, side, shift = (start_ns, "left", 3) if is_early else (end_ns, "right", -3)
    ax.set_ylim(top=1.1 * ax.get_ylim()[1])
    ax.annotate(
        f"outage of {counted(nodes, 'node')} for {format_duration(end_ns - start_ns)}",
        (at_ns / unit_ns, 1),
        (shift, -3),
        xycoords=("data", "axes fraction"),
        textcoords="offset points",
        ha=side,
        va="top",
        fontsize=9,
        color=style.theme().ink,
    )
