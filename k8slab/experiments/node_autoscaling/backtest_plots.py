"""The plots and the report of a backtest, which show the trade-off between the cost and the other outcomes."""

from functools import partial
from typing import Final

import numpy as np
lazy import matplotlib.pyplot as plt
lazy from matplotlib.axes import Axes
lazy from matplotlib.figure import Figure

from k8slab._results import NotSaved
from k8slab.analysis import style
from k8slab.analysis.plotting.overlays import shares_axes
from k8slab.analysis.plotting.plot_names import lines_needed, wrap_name
from k8slab.analysis.plotting.plot_namespace import bind
from k8slab.analysis.reports.page import embed_plot, section
from k8slab.analysis.runtime.plots.time_axis import UNIT_SECONDS, draw_steps, shade_warmup, time_unit
from k8slab.analysis.trials.backlog import backlog_note, falls_behind, with_marks
from k8slab.analysis.trials.text import omission_marks
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.metrics.directions import ZERO
from k8slab.errors import InputError, UnknownName
from k8slab.experiments.result_plots import TrialPlots
from k8slab.experiments.result_report import differences_sections, means_section, page, title_names
from k8slab.units import counted, format_duration, joined
lazy from k8slab.experiments.node_autoscaling.backtest_result import Backtest

_CURVES: Final = {"replicas": "Serving replicas", "nodes": "Ready nodes"}
# The title and the axis label of the panel for each elasticity metric.
_ELASTICITY_PANELS: Final = {
    "under_accuracy": ("Under: accuracy", "Missing replicas"),
    "under_timeshare": ("Under: timeshare", "Time (%)"),
    "over_accuracy": ("Over: accuracy", "Excess replicas"),
    "over_timeshare": ("Over: timeshare", "Time (%)"),
    "jitter": ("Jitter", "Replicas per minute"),
}


def render(result: Backtest) -> str:
    """Return the report as HTML with embedded plots."""
    manifest = result.manifest()
    candidates = list(dict.fromkeys([*result.main_metrics, *result._table_metrics()]))
    kept = {candidates[0], *result.leading_metrics}
    zeros = [name for name in candidates if name not in kept and (result.built_frame[name] == 0).all()]
    metrics = [name for name in candidates if name not in zeros]
    facts = [
        ("autoscalers", f"{len(result.names):,}"),
        ("seeds", f"{len(manifest['seeds']):,}"),
        ("simulated time", format_duration(result.until_ns)),
        ("wait time SLO", format_duration(result.slo_ns)),
    ]
    # Without a drawback, there is no trade-off to show.
    lead = _embedded_pareto(result, result._default_x) if set(result._effects) - {result.cost_metric} else None
    means = means_section(result, metrics)
    if zeros:
        means["text"] += f" Omitted because they are 0 in every run: {joined(_name(result, name) for name in zeros)}."
    sections = [means]
    if figures := _timeline_figures(result):
        sections.append(section("Scaling over time", figures=figures))
    of_reporters = [name for name in manifest.get("custom_units", ()) if result.built_frame[name].nunique() > 1]
    if of_reporters:
        figures = [_embedded_pareto(result, metric) for metric in of_reporters]
        sections.append(section("Metrics of reporters", figures=figures))
    sections += differences_sections(result, metrics)
    title = f"Backtest of {title_names(result.names, 'autoscalers')}"
    return page(result, title, lead, facts, sections, manifest.get("notices", ()), overview_call="plot.pareto()")


def _timeline_figures(result: Backtest) -> list[dict[str, str]]:
    """Return a plot of the replicas if there are any, and one of the nodes if their number varies."""
    if result.built_timeline is None:
        return []
    is_shown = {
        "replicas": result.built_timeline["replicas"].any(),
        "nodes": result.built_timeline["nodes"].nunique() > 1,
    }
    columns = [column for column in is_shown if is_shown[column]]
    return [embed_plot(partial(timeline, result, name), 3.8, f"{_CURVES[name]} over time") for name in columns]


def _embedded_pareto(result: Backtest, x: str) -> dict[str, str]:
    description = style.sentence(f"{_name(result, result.cost_metric)} against {_name(result, x)}")
    return embed_plot(lambda ax: pareto(result, x, ax=ax), 4.2, description)


def _name(result: Backtest, metric: str) -> str:
    """Return the heading of a metric without its unit."""
    return result.heading(metric).partition(" (")[0]


@shares_axes
def pareto(result: Backtest, x: str | None = None, y: str = "cost", ax: Axes | None = None) -> Axes:
    """Plot two metrics, with a point per run, a larger point per mean, and the Pareto front.

    Parameters
    ----------
    result : Backtest
        The backtest.
    x : str, optional
        The metric on the horizontal axis. By default, the first of `leading_metrics` that is no cost, or `pending_p95`.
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
    x = x or result._default_x
    front = result.pareto(x, y)
    x, y = (result.cost_metric if metric == "cost" else metric for metric in (x, y))
    ax = style.new_axes(ax, 7.6, 4.6)
    means = result.trials.means([x, y]).set_axis(list(result.names))
    marks = [omission_marks(result.trials, metric) for metric in (x, y)]
    is_behind = falls_behind(result.trials, x, y)
    for position, name in enumerate(with_marks(means.index, is_behind)):
        mark = marks[0][position] or marks[1][position]
        label = f"{name} ({mark})" if mark else name
        runs = {metric: result.trials.by_run(metric)[result.trials.variants == position] for metric in (x, y)}
        color = style.color(position)
        ax.scatter(runs[x], runs[y], s=14, color=color, alpha=0.45, linewidths=0, label=style.NO_LEGEND)
        ax.scatter(means[x].iloc[position], means[y].iloc[position], s=80, color=color, label=label, zorder=3)
    best = means.loc[front].sort_values(x)
    front_label = "Pareto front" if len(best) > 1 else style.NO_LEGEND
    ax.plot(
        best[x], best[y], color=style.theme().faint, linewidth=1.0, linestyle=(0, (3, 2)), zorder=1, label=front_label
    )
    style.legend(ax)
    # The x axis includes zero. Its margin keeps points at zero from being clipped.
    ax.update_datalim([(0, 0), (0 if means[x].any() else 1, 0)], updatey=False)
    ax.margins(x=0.06, y=0.12)
    seeds = counted(result.built_frame["seed"].nunique(), "seed")
    note = f"{format_duration(result.until_ns)} simulated, {seeds}. Small points are runs; large points are means."
    note += style.caveat(ax, backlog_note(is_behind))
    title = f"Trade-off between {_name(result, y)} and {_name(result, x)}"
    x_label, y_label = style.sentence(result.heading(x)), style.sentence(result.heading(y))
    return style.finish(ax, title, x_label, y_label, note=note)


def timeline(result: Backtest, column: str = "replicas", ax: Axes | None = None) -> Axes:
    """Plot the serving replicas or the ready nodes of each autoscaler over time, for the first seed.

    Parameters
    ----------
    result : Backtest
        The backtest.
    column : {"replicas", "nodes"}, default "replicas"
        What to plot. Replicas are the total of the workloads with a load, or else of all workloads.
    ax : matplotlib.axes.Axes, optional
        The axes to draw on. The default is a new figure.

    Returns
    -------
    matplotlib.axes.Axes
        The axes of the plot.

    Raises
    ------
    InputError
        If the column is unknown, or the result has no `timeline`.
    """
    if column not in _CURVES:
        raise UnknownName("column", column, _CURVES)
    if result.built_timeline is None:
        raise NotSaved("this backtest has no timeline. Run it again")
    ax = style.new_axes(ax, 9.0, 3.8)
    until_s = result.until_ns / SECOND_NS
    unit = time_unit(until_s)
    curves = dict(list(result.built_timeline.groupby("autoscaler", sort=False)))
    first_name, first = next(iter(curves.items()))
    edges = np.append(first["time_s"], until_s) / UNIT_SECONDS[unit]
    note = style.caveat(ax, f"First seed, with means over {format_duration(result.until_ns // len(first))}.")
    if column == "replicas" and first["load_replicas"].notna().any():
        ax.stairs(first["load_replicas"], edges, fill=True, color=style.theme().faint, alpha=0.25, label="load")
        note += f" Load: CPU demand / a replica's request under {first_name}."
    for name, rows in curves.items():
        draw_steps(ax, rows[column], edges, label=name, **style.line(result.names.index(name)))
    ax.set_xlim(0, edges[-1])
    style.start_at_zero(ax.yaxis)
    style.whole_ticks(ax.yaxis)
    style.legend(ax)
    style.finish(ax, f"{_CURVES[column]} over time", f"Simulated time ({unit})", _CURVES[column], note=note)
    shade_warmup([ax], result._warmup_s)
    return ax


def _elasticity_reporters(result: Backtest) -> list[str]:
    """Return the names of the `Elasticity` reporters whose metrics a backtest has."""
    names = [
        column.removesuffix("_jitter")
        for column in result.trials.metrics
        if result.trials.record(column).direction == ZERO
    ]
    # A user's own reporter may have a metric that ends in "_jitter", but not the other metrics of `Elasticity`.
    return [name for name in names if {f"{name}_under_timeshare", f"{name}_over_accuracy"} <= set(result.built_frame)]


def elasticity(result: Backtest, name: str | None = None) -> Figure:
    """Plot the mean of each elasticity metric by autoscaler, with its 95 % confidence interval.

    Parameters
    ----------
    result : Backtest
        The backtest.
    name : str, optional
        The `name` of an `Elasticity` reporter. By default, the first.

    Returns
    -------
    matplotlib.figure.Figure
        A figure with one panel per metric. For one metric on your own axes, use `means`.

    Raises
    ------
    InputError
        If the simulation had no such reporter.
    """
    names = _elasticity_reporters(result)
    if not names:
        raise InputError(
            "the backtest has no Elasticity reporter. Pass Simulation(reporters=[analysis.Elasticity(NAME)])"
        )
    if name is not None and name not in names:
        raise UnknownName("Elasticity reporter", name, names)
    rows = np.arange(len(result.trials.built_keys))
    variants = [wrap_name(variant, 30) for variant in result.trials.built_keys["autoscaler"]]
    size = (style.points(11.0), style.points(1.6 + 0.2 * max(2 * len(rows), lines_needed(variants))))
    figure = plt.figure(figsize=size, layout="constrained", FigureClass=style.ReturnedFigure)
    axes = figure.subplots(1, len(_ELASTICITY_PANELS), sharey=True)
    for ax, (metric, (title, label)) in zip(axes, _ELASTICITY_PANELS.items(), strict=True):
        intervals = result.trials.intervals(f"{name or names[0]}_{metric}")
        ax.barh(rows, intervals["mean"], height=0.6, color=[style.color(row) for row in rows.tolist()])
        ax.hlines(rows, intervals["low"], intervals["high"], color=style.theme().ink, linewidth=1.2)
        for row, mark in enumerate(omission_marks(result.trials, f"{name or names[0]}_{metric}")):
            if mark:
                ax.text(0, row - 0.32, mark, fontsize=style.points(8), color=style.theme().ink)
        # Only jitter can be negative.
        if metric != "jitter":
            style.start_at_zero(ax.xaxis)
        ax.locator_params(axis="x", nbins=4)
        style.finish(ax, title, label, "", grid="x")
    axes[0].set_yticks(rows, variants)
    style.show_literally(*axes[0].get_yticklabels())
    axes[0].set_ylim(len(rows) - 0.5, -0.5)
    seeds = counted(result.built_frame["seed"].nunique(), "seed")
    note = f"Under- and over-provisioning; 0 is ideal. Means over {seeds}, with 95 % confidence intervals."
    figure.suptitle(note, fontsize=style.points(9), color=style.theme().faint)
    return figure


class BacktestPlots(TrialPlots):
    """The plots of a backtest, available as `Backtest.plot`."""

    pareto = bind(pareto)
    timeline = bind(timeline)
    elasticity = bind(elasticity)
