"""The plots and the report of a backtest, which show the trade-off between node cost and pod wait time."""

from __future__ import annotations

from typing import TYPE_CHECKING

import numpy as np

from k8slab.analysis import style
from k8slab.analysis.node_autoscaling.backtest_metrics import OVERLOAD, REQUESTED
from k8slab.analysis.page import embed_plot, section
from k8slab.analysis.plot_namespace import bind
from k8slab.analysis.trials.plots import TrialPlots
from k8slab.analysis.trials.report import differences_sections, means_section, page
from k8slab.units import counted, format_duration, joined

if TYPE_CHECKING:
    from matplotlib.axes import Axes

    from k8slab.experiments.node_autoscaling.backtest import Backtest


def render(result: Backtest) -> str:
    """Return the report as HTML with embedded plots."""
    manifest, metrics = result.manifest(), result.main_metrics
    facts = [
        ("autoscalers", f"{len(result.names):,}"),
        ("seeds", f"{len(manifest['seeds']):,}"),
        ("simulated time", format_duration(result.until_ns)),
        ("wait time SLO", format_duration(result.slo_ns)),
    ]
    if result.cost_metric == REQUESTED and OVERLOAD in metrics:
        lead = _embedded_pareto(result, OVERLOAD, "overload")
    else:
        lead = _embedded_pareto(result, "pending_p95", "wait time")
    sections = [means_section(result, metrics)]
    if of_reporters := [name for name in manifest.get("custom_units", ()) if result.frame[name].nunique() > 1]:
        figures = [_embedded_pareto(result, metric, _name(result, metric)) for metric in of_reporters]
        sections.append(section("Metrics of reporters", figures=figures))
    sections += differences_sections(result, metrics)
    return page(result, f"Backtest of {joined(result.names)}", lead, facts, sections, manifest.get("notices", ()))


def _embedded_pareto(result: Backtest, x: str, subject: str) -> dict[str, str]:
    description = style.sentence(f"{_name(result, result.cost_metric)} against {subject}")
    return embed_plot(lambda ax: pareto(result, x, ax=ax), 4.2, description)


def _name(result: Backtest, metric: str) -> str:
    """Return the heading of a metric without its unit."""
    return result.heading(metric).partition(" (")[0]


def pareto(result: Backtest, x: str = "pending_p95", y: str = "cost", ax: Axes | None = None) -> Axes:
    """Plot two metrics, with a point per run, a larger point per mean, and the Pareto front.

    Parameters
    ----------
    result : Backtest
        The backtest.
    x : str, default "pending_p95"
        The metric on the horizontal axis.
    y : str, default "cost"
        The metric on the vertical axis. See `Backtest.pareto` for fixed clusters, and for which direction is better.
    ax : matplotlib.axes.Axes, optional
        The axes to draw on. The default is a new figure.

    Returns
    -------
    matplotlib.axes.Axes
        The axes of the plot.

    Raises
    ------
    UnknownName
        If a metric is unknown.
    """
    front = result.pareto(x, y)
    x, y = (result.cost_metric if metric == "cost" else metric for metric in (x, y))
    ax = style.new_axes(ax, 7.6, 4.6)
    means = result.frame.groupby("autoscaler", sort=False)[[x, y]].mean()
    for position, name in enumerate(means.index):
        runs = result.frame[result.frame["autoscaler"] == name]
        color = style.color(position)
        ax.scatter(runs[x], runs[y], s=14, color=color, alpha=0.45, linewidths=0)
        ax.scatter(means.loc[name, x], means.loc[name, y], s=80, color=color, label=name, zorder=3)
    best = means.loc[front].sort_values(x)
    front_label = "Pareto front" if len(best) > 1 else None
    ax.plot(
        best[x], best[y], color=style.theme().faint, linewidth=1.0, linestyle=(0, (3, 2)), zorder=1, label=front_label
    )
    style.legend(ax)
    right = float(np.nanmax(result.trials.values(x), initial=0.0)) * 1.06 or 1.0
    # The left margin keeps points at zero from being clipped by the axis.
    ax.set_xlim(-0.02 * right, right)
    ax.margins(y=0.12)
    seeds = counted(result.frame["seed"].nunique(), "seed")
    note = f"{format_duration(result.until_ns)} simulated, {seeds}. Small points are runs; large points are means."
    title = f"Trade-off between {_name(result, y)} and {_name(result, x)}"
    x_label, y_label = style.sentence(result.heading(x)), style.sentence(result.heading(y))
    return style.finish(ax, title, x_label, y_label, note=note)


class BacktestPlots(TrialPlots):
    """The plots of a backtest, available as `Backtest.plot`."""

    pareto = bind(pareto)
