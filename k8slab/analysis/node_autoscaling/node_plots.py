"""A run's nodes over time: how many each group had, and what they cost."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import numpy as np
import numpy.typing as npt
import pandas as pd
from matplotlib.axes import Axes

from k8slab.analysis import style
from k8slab.analysis.runtime.time_axis import note_of, time_of
from k8slab.errors import InputError

if TYPE_CHECKING:
    from k8slab.experiments.runtime.run import Run

# So many groups have a colour of their own in a picture.
_APART: Final = 7


def node_groups(run: Run, ax: Axes | None = None) -> Axes:
    """Nodes of each group over time, stacked; those that boot are lighter, and small groups are one where there are
    many. InputError where no group is."""
    frame = run.frames.node_groups
    if not len(frame):
        raise InputError("the run has no node groups; wanted a ClusterAutoscaler or Karpenter among its autoscalers")
    ax = style.new_axes(ax, 9.0, 4.2)
    first = frame[frame["group"] == frame["group"].iloc[0]]
    edges, scale = time_of(first["start_ns"].to_numpy(), first["end_ns"].to_numpy())
    below = np.zeros(len(first))
    for position, (name, there, coming) in enumerate(_stacked(frame, len(first))):
        color = style.color(position) if position < _APART else style.FAINT
        ax.stairs(below + there, edges, baseline=below, fill=True, color=color, label=name, linewidth=0)
        below = below + there
        if coming.any():
            ax.stairs(below + coming, edges, baseline=below, fill=True, color=color, alpha=0.35, linewidth=0)
            below = below + coming
    style.legend(ax)
    ax.margins(x=0.0)
    ax.set_ylim(0, max(1.0, below.max() * 1.08))
    note = f"Lighter: launched, not there yet. {note_of(run)}"
    return style.finish(ax, "Nodes of each group", f"virtual time ({scale})", "nodes", note=note)


def _stacked(frame: pd.DataFrame, bins: int) -> list[tuple[str, npt.NDArray[Any], npt.NDArray[Any]]]:
    """(name, nodes there, nodes that boot) of each group that ever had a node; the smaller ones as one, last."""
    names = list(dict.fromkeys(frame["group"]))
    there, coming = (frame[column].to_numpy().reshape(len(names), bins) for column in ("nodes", "upcoming"))
    size = (there + coming).sum(axis=1)
    used = [k for k in range(len(names)) if size[k] > 0] or [0]
    kept = used if len(used) <= _APART else sorted(sorted(used, key=lambda k: -size[k])[:_APART])
    found = [(names[k], there[k], coming[k]) for k in kept]
    rest = [k for k in used if k not in kept]
    if rest:
        found.append((f"{len(rest)} smaller ones", there[rest].sum(axis=0), coming[rest].sum(axis=0)))
    return found


def cost(run: Run, ax: Axes | None = None) -> Axes:
    """What the groups cost an hour, over time. InputError where no group is."""
    frame = run.frames.node_groups
    if not len(frame):
        raise InputError("the run has no node groups; wanted a ClusterAutoscaler or Karpenter among its autoscalers")
    ax = style.new_axes(ax, 9.0, 3.6)
    total = frame.groupby(["start_ns", "end_ns"], sort=True)["cost_per_hour"].sum().reset_index()
    edges, scale = time_of(total["start_ns"].to_numpy(), total["end_ns"].to_numpy())
    ax.stairs(total["cost_per_hour"].to_numpy(), edges, baseline=0, fill=True, color=style.ACCENT, linewidth=0)
    ax.margins(x=0.0)
    ax.set_ylim(0)
    whole = run.metrics["cost"][0]
    note = f"{whole:,.2f} in all. {note_of(run)}"
    return style.finish(ax, "What the nodes cost", f"virtual time ({scale})", "money an hour", note=note)
