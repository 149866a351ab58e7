"""The plot of one scheduling decision: the score breakdown of the chosen node and the runner-up."""

from collections import Counter
from typing import Any, Final

import numpy as np
import pandas as pd
from matplotlib.axes import Axes

from k8slab.analysis import style
from k8slab.domain.arrays import Floats
lazy from k8slab.experiments.scheduling.explanation import Explanation

_SUFFIX: Final = ":weighted"


def waterfall(explanation: Explanation, ax: Axes | None = None) -> Axes:
    """Plot the weighted plugin scores and the totals of the chosen node and the runner-up.

    The right column shows the chosen node's lead. Plugins that were skipped or scored both nodes 0 are omitted. If no
    node was feasible, the plot shows the number of rejected nodes per reason instead.

    Parameters
    ----------
    explanation : Explanation
        The decision, from `Placement.explain`.
    ax : matplotlib.axes.Axes, optional
        The axes to draw on. By default, a new figure is created.

    Returns
    -------
    matplotlib.axes.Axes
        The axes of the plot.
    """
    frame = explanation.built_frame.set_index("node")
    if explanation.by_batch or explanation.chosen is None or np.isnan(frame.loc[explanation.chosen, "total"]):
        return _plot_rejections(explanation, ax)
    nodes = [node for node in (explanation.chosen, explanation.runner_up) if node is not None]
    weighted = frame.loc[nodes].filter(regex=f"{_SUFFIX}$")
    weighted = weighted.loc[:, (weighted.fillna(0.0) != 0.0).any()]
    plugins = [str(column).removesuffix(_SUFFIX) for column in weighted.columns]
    parts = weighted.to_numpy(dtype=np.float64)
    totals = frame.loc[nodes, "total"].to_numpy(dtype=np.float64)

    # Widen the figure for long plugin names (on the left) and node names (in the legend).
    names = max(map(len, plugins), default=0) + max(map(len, nodes))
    ax = style.new_axes(ax, 8.4 + 0.08 * max(names - 24, 0), 1.7 + 0.62 * (len(plugins) + 1))
    ends = np.cumsum(parts, axis=1)
    low, high = float(min(0.0, (ends - parts).min(initial=0.0), ends.min(initial=0.0))), float(ends.max(initial=1.0))
    for rank, node in enumerate(nodes):
        role = "runner-up" if rank else "chosen"
        _draw_bars(ax, rank, parts[rank], float(totals[rank]), f"{node} ({role})", len(nodes))
    if len(nodes) == 2:
        _draw_leads(ax, [*(parts[0] - parts[1]), totals[0] - totals[1]])
    ax.axvline(0.0, color=style.theme().spine, linewidth=0.8, label=style.NO_LEGEND)
    if plugins:
        ax.axhline(len(plugins) - 0.5, color=style.theme().spine, linewidth=0.8, label=style.NO_LEGEND)
    margin = 0.28 if len(nodes) == 2 else 0.12
    ax.set_xlim(low - 0.02 * (high - low), high + margin * (high - low))
    style.legend(ax)
    style.thousands(ax.xaxis)
    title = f"Node scores for {explanation.pod}"
    note = _outcome(explanation, totals, len(plugins))
    return style.finish_rows(ax, [*plugins, "total"], title, "Weighted score (points)", note=note)


def _draw_bars(ax: Axes, rank: int, parts: Floats, total: float, label: str, nodes: int) -> None:
    """Draw one node's scores as consecutive bars, followed by its total."""
    height = 0.36 if nodes == 2 else 0.5
    y = np.arange(len(parts) + 1) + (0.2 * (2 * rank - 1) if nodes == 2 else 0.0)
    ends = np.cumsum(parts)
    left, width = np.append(ends - parts, 0.0), np.append(parts, total)
    edge = style.color(rank)
    look: dict[str, Any] = {"facecolor": "white", "edgecolor": edge, "hatch": "/////"} if rank else {"color": edge}
    ax.barh(y, width, height, left=left, linewidth=1.0, label=label, **look)
    ax.vlines(ends, y[:-1], y[1:], color=edge, linewidth=0.9, linestyle=(0, (2, 2)), zorder=0.9, label=style.NO_LEGEND)
    for height_at, start, value in zip(y, left, width, strict=True):
        style.annotate(
            ax,
            f"{value:,g}",
            (max(start, start + value), height_at),
            (4, 0),
            size=8.5,
            bbox={"facecolor": style.theme().background, "edgecolor": "none", "pad": 0.6},
        )


def _draw_leads(ax: Axes, leads: list[float]) -> None:
    """Write the chosen node's lead in a column on the right."""
    style.annotate(
        ax, "lead", (1, 1), (-4, -2), xycoords="axes fraction", color=style.theme().faint, ha="right", va="top"
    )
    for y, lead in enumerate(leads):
        style.annotate(
            ax,
            f"{lead:+,g}".replace("-", "\N{MINUS SIGN}") if lead else "0",
            (1, y),
            (-4, 0),
            xycoords=("axes fraction", "data"),
            ha="right",
            fontweight="bold" if y == len(leads) - 1 else "normal",
        )


def _outcome(explanation: Explanation, totals: Floats, plugins: int) -> str:
    if len(totals) == 1:
        return "Only one node was feasible."
    if plugins == 0:
        return f"No plugin contributed a score; tie-breaking chose among {explanation.tied:,} nodes."
    if totals[0] == totals[1]:
        return f"{explanation.tied:,} nodes had the highest total; tie-breaking chose among them."
    lead = totals[0] - totals[1]
    return f"The chosen node leads the runner-up by {lead:,g} point{'' if lead == 1 else 's'}."


def _plot_rejections(explanation: Explanation, ax: Axes | None) -> Axes:
    """Plot the number of rejected nodes per reason. A node can have several reasons."""
    messages = explanation.built_frame["reason"]
    messages = messages.fillna("feasible") if explanation.by_batch else messages.dropna()
    counts = Counter(reason for text in messages for reason in str(text).split(", "))
    reasons = counts.most_common(8)
    selection = f" The {len(reasons)} most frequent of {len(counts):,} reasons." if len(reasons) < len(counts) else ""
    ax = style.new_axes(ax, 7.2, 1.6 + 0.4 * len(reasons))
    style.bars(ax, pd.DataFrame({"nodes": [count for _, count in reasons]}), totals=True)
    outcome = "is unschedulable" if explanation.chosen is None else f"needs preemption on {explanation.chosen}"
    if explanation.by_batch:
        outcome = f"was assigned to {explanation.chosen or 'no node'}"
    x = f"{'Nodes' if explanation.by_batch else 'Rejected nodes'} (of {len(explanation.built_frame):,})"
    note = "A node can be rejected for several reasons." + style.caveat(ax, selection)
    return style.finish_rows(ax, dict(reasons), f"{explanation.pod} {outcome}", x, note=note)
