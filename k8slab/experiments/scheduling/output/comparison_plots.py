"""Plots of a comparison."""

from collections.abc import Collection
from typing import Any, Final

import numpy as np
import pandas as pd
from matplotlib.axes import Axes
from matplotlib.lines import Line2D

from k8slab.analysis import style
from k8slab.analysis.frames import percent_column
from k8slab.analysis.trials.records import record_of
from k8slab.domain.metrics.directions import LOWER
from k8slab.domain.metrics.study_metrics import NODE_COUNTS
from k8slab.errors import UnknownName
from k8slab.experiments.scheduling.output.metric_text import number
lazy from k8slab.experiments.bin_packing.placement_bounds import Bound
lazy from k8slab.experiments.scheduling.comparison import Comparison

_ALLOCATED: Final = "_allocated_percent"
_ARRIVED: Final = "Arrived demand (% of allocatable)"


def allocation_curve(
    comparison: Comparison, resource: str | None = None, full: bool = False, ax: Axes | None = None
) -> Axes:
    """Plot allocated capacity against arrived demand, with a line per policy and a band over the seeds.

    The dotted line shows the allocation if every pod were placed.

    Parameters
    ----------
    comparison : Comparison
        The comparison.
    resource : str, optional
        The resource to show. By default, the one with the highest final allocation.
    full : bool, default False
        Whether to start at the first pod instead of where the policies diverge.
    ax : matplotlib.axes.Axes, optional
        The axes to draw on. By default, a new figure is created.

    Returns
    -------
    matplotlib.axes.Axes
        The axes of the plot.

    Raises
    ------
    UnknownName
        If the resource has no curve.
    """
    curves = comparison.built_curves
    column = _curve_column(curves, resource)
    name = column.removesuffix(_ALLOCATED)
    by_point = curves.groupby(["policy", "arrived_percent"], sort=False)[column].agg(["mean", "min", "max"])
    start = 0.0 if full else _divergence_point(curves, column)
    ax = style.new_axes(ax, 8.0, 4.4)
    handles = []
    for position, policy in enumerate(curves["policy"].unique()):
        points = by_point.loc[policy]
        points = points[points.index >= start]
        style.band(ax, points.index, points["min"], points["max"], position, alpha=0.13)
        handles += style.curve(ax, points.index, points["mean"], position, policy)
    # The diagonal applies only to the resource in which the x axis measures demand.
    if column == _curve_column(curves, comparison.dominant):
        handles += _draw_diagonal(ax, points.index, curves[column].iloc[0])
    style.legend(ax, "policy", handles)
    ax.margins(x=0.01)
    seeds = curves["seed"].nunique()
    note = f"Mean of {seeds} seeds; bands show the range." if seeds > 1 else "One seed."
    label = style.resource_name(name)
    title = style.sentence(f"{label} allocated as pods arrive")
    y = f"{label} allocated (% of allocatable)"
    return style.finish(ax, title, _ARRIVED, style.sentence(y), note=note)


def allocation_panels(comparison: Comparison, policies: Collection[str], ax: Axes) -> None:
    """Plot `allocation_curve` with one panel for each of `policies`, and all other policies in gray.

    The panels replace `ax`, and are sorted by final allocation, highest first.
    """
    curves = comparison.built_curves
    column = _curve_column(curves, comparison.dominant)
    shown = curves[curves["arrived_percent"] >= _divergence_point(curves, column)]
    runs = shown.groupby(["policy", "arrived_percent"])[column].agg(["mean", "min", "max"])
    order = runs["mean"].groupby("policy").last().sort_values(ascending=False, kind="stable").index
    figure = ax.figure
    name = style.resource_name(comparison.dominant)
    ax.remove()
    panels = figure.subplots(1, len(policies), sharex=True, sharey=True, squeeze=False)
    for panel, policy in zip(panels.flat, order[order.isin(policies)], strict=True):
        for other in order:
            panel.plot(runs.loc[other].index, runs.loc[other]["mean"], color=style.theme().spine, linewidth=0.8)
        curve = runs.loc[policy]
        _draw_diagonal(panel, curve.index, curves[column].iloc[0])
        panel.fill_between(curve.index, curve["min"], curve["max"], color=style.color(0), alpha=0.25, lw=0)
        panel.plot(curve.index, curve["mean"], color=style.color(0), linewidth=2.0)
        style.finish(panel, policy, "", "", note=f"final: {curve['mean'].iloc[-1]:.1f} %")
        panel.title.set_fontsize(10)
    figure.supxlabel(_ARRIVED, fontsize=style.points(10), color=style.theme().ink)
    y = style.sentence(f"{name} allocated (% of allocatable)")
    style.show_literally(figure.supylabel(y, fontsize=style.points(10), color=style.theme().ink))


def _draw_diagonal(ax: Axes, arrived: pd.Index, initial: float) -> list[Any]:
    """Draw the allocation that placing every pod would give, on top of the initial allocation."""
    placed = arrived + initial
    line = Line2D(arrived, placed, color=style.theme().faint, lw=0.8, ls=(0, (1, 2)), label="all pods placed")
    # No policy can follow the line beyond the capacity. `add_artist` then leaves the limits to the policies.
    return [ax.add_line(line) if placed.max() <= 100 else ax.add_artist(line)]


def unscheduled_demand(comparison: Comparison, policies: Collection[str], ax: Axes) -> None:
    """Plot arrived minus allocated demand: the gap below the diagonal of `allocation_curve`."""
    column = percent_column(comparison.dominant, "allocated")
    lines = []
    curves = comparison.built_curves
    for position, (policy, runs) in enumerate(curves[curves["policy"].isin(policies)].groupby("policy", sort=False)):
        initial = runs.groupby("seed")[column].transform("first")
        gap = runs["arrived_percent"] - (runs[column] - initial)
        mean = gap.groupby(runs["arrived_percent"]).mean()
        lines += style.curve(ax, mean.index, mean, position, policy)
    style.legend(ax, "policy", sorted(lines, key=lambda line: float(line.get_ydata()[-1])))
    ax.margins(x=0.01)
    state = "unscheduled" if comparison.departures is None else "unscheduled or departed"
    label = f"{state} {style.resource_name(comparison.dominant)} demand"
    note = "Mean over the seeds; lower is better."
    style.finish(ax, style.sentence(label), _ARRIVED, style.sentence(f"{label} (% of allocatable)"), note=note)


def policy_comparison(comparison: Comparison, metric: str | None = None, ax: Axes | None = None) -> Axes:
    """Plot each policy's mean of a metric with its 95 % confidence interval, best first.

    It marks the baseline and, for the headline metric, the bound.

    Parameters
    ----------
    comparison : Comparison
        The comparison.
    metric : str, optional
        A column of `Comparison.frame`. By default, the first stated metric, or else the headline metric.
    ax : matplotlib.axes.Axes, optional
        The axes to draw on. By default, a new figure is created.

    Returns
    -------
    matplotlib.axes.Axes
        The axes of the plot.

    Raises
    ------
    UnknownName
        If the metric is unknown.
    """
    metric = metric or comparison._metrics[0]
    record = comparison.trials.record(metric)
    lower = record.direction == LOWER
    rows = comparison.trials.summary(metric).round(6).sort_values("mean", ascending=lower, kind="stable")
    impossible = comparison.impossible
    rows = rows.sort_values("policy", key=lambda names: names.isin(impossible), kind="stable")
    y = np.arange(len(rows))
    ax = style.new_axes(ax, 7.2, 1.5 + 0.36 * len(rows))
    style.intervals(ax, y, rows, label=style.NO_LEGEND)
    has_bound = metric == comparison.headline and np.isfinite(comparison.bound.value)
    if has_bound:
        _mark_bound(ax, comparison.bound)
    _mark_baseline(ax, comparison.baseline, rows)
    if comparison.current and metric in comparison.current:
        line = ax.axvline(comparison.current[metric], color=style.color(1), linestyle="--", label=comparison.CURRENT)
        place = {"loc": "lower right", "bbox_to_anchor": (1, 1), "borderaxespad": 0}
        style.plain_legend(ax, [line], [comparison.CURRENT], style.text_size(ax, 9), **place)
    for height, mean in enumerate(rows["mean"]):
        style.label_row(ax, height, number(metric, mean))
    names = [f"{name} (impossible)" if name in impossible else name for name in rows["policy"]]
    ax.margins(x=0.06)
    seeds = int(rows["seeds"].max())
    method = f"Mean of {seeds} seeds with 95 % confidence interval" if seeds > 1 else "One seed"
    better = "if all pods are placed, lower" if lower and metric in NODE_COUNTS else record.direction
    note = f"{method}; {better} is better." if better else f"{method}."
    title = f"Policies by {metric_name(metric, unit=False)}"
    style.finish_rows(ax, names, title, style.sentence(metric_name(metric)), note=note)
    ax.set_ylim(top=-1.3 if has_bound else None)
    style.thousands(ax.xaxis)
    return ax


def _mark_baseline(ax: Axes, baseline: str, rows: pd.DataFrame) -> None:
    """Shade the row of the baseline, and draw its mean across the other rows."""
    policies = rows["policy"].tolist()
    # An interrupted comparison may have no run of the baseline.
    if baseline not in policies:
        return
    row = policies.index(baseline)
    mean = rows["mean"].iloc[row]
    faint = style.theme().faint
    ax.axhspan(row - 0.45, row + 0.45, color=faint, alpha=0.12, linewidth=0, label=style.NO_LEGEND)
    ax.axvline(mean, color=faint, linewidth=1, linestyle=":", label=style.NO_LEGEND)
    # The label is beside the interval, on the side with more room. With one seed, the interval is NaN.
    ends = rows[["mean", "low", "high"]].iloc[row]
    is_left = mean < sum(ax.get_xlim()) / 2
    x, side, shift = (ends.max(), "left", 8) if is_left else (ends.min(), "right", -8)
    style.annotate(ax, "baseline", (x, row), (shift, 0), ha=side, color=faint)


def _mark_bound(ax: Axes, bound: Bound) -> None:
    """Draw the bound of the headline metric, with its label above the first row."""
    ax.axvline(bound.value, color=style.theme().ink, linewidth=1.2, label=style.NO_LEGEND)
    # The label is on the side of the policies, where the axes have room.
    side, shift = ("right", -4) if bound.sense == "upper" else ("left", 4)
    label = f"{bound.sense} bound {number(bound.metric, bound.value)}"
    style.annotate(ax, label, (bound.value, -0.8), (shift, 0), ha=side)


def stranding_comparison(comparison: Comparison, ax: Axes | None = None) -> Axes:
    """Plot each policy's final stranded capacity per resource, with 95 % confidence intervals.

    Parameters
    ----------
    comparison : Comparison
        The comparison.
    ax : matplotlib.axes.Axes, optional
        The axes to draw on. By default, a new figure is created.

    Returns
    -------
    matplotlib.axes.Axes
        The axes of the plot.
    """
    summary = comparison.summary()
    stranded = summary[summary["metric"].str.match(r"stranded_.*_percent$")]
    metrics = list(stranded["metric"].unique())
    policies = list(stranded.groupby("policy", sort=False)["mean"].mean().sort_values(kind="stable").index)
    ax = style.new_axes(ax, 8.0, 1.5 + 0.42 * len(policies))
    for position, metric in enumerate(metrics):
        rows = stranded[stranded["metric"] == metric].set_index("policy").loc[policies]
        y = np.arange(len(policies)) + 0.22 * (position - (len(metrics) - 1) / 2)
        label = style.resource_name(metric.removeprefix("stranded_").removesuffix("_percent"))
        style.intervals(ax, y, rows, position, label)
    # With one seed, the interval bounds are NaN, which max() would propagate.
    top = np.nanmax([stranded["high"].max(), stranded["mean"].max(), 0.1])
    ax.set_xlim(-0.02 * top, 1.04 * top)
    style.legend(ax, "resource")
    note = "Mean over the seeds with 95 % confidence interval; lower is better."
    return style.finish_rows(ax, policies, "Stranded capacity", "Stranded capacity (% of allocatable)", note=note)


def metric_name(metric: str, unit: bool = True) -> str:
    """Return the display name of a comparison metric, with its unit unless `unit` is False.

    >>> metric_name("gpu_allocated_percent"), metric_name("stranded_cpu_percent", unit=False)
    ('GPU allocated (% of allocatable)', 'CPU stranded')
    """
    record = record_of(metric, ["placement"])
    is_of_capacity = record.unit == "percent" and metric != "placed_percent" and not record.is_users
    name = (
        f"{record.label} (% of allocatable)"
        if is_of_capacity
        else record.heading.replace("(pp)", "(percentage points)")
    )
    return name if unit else name.partition(" (")[0]


def _curve_column(curves: pd.DataFrame, resource: str | None) -> str:
    """Return the column of a resource, by default of the one with the highest final allocation."""
    allocated = curves.filter(regex=f"{_ALLOCATED}$")
    column = str(allocated.max().idxmax()) if resource is None else percent_column(resource, "allocated")
    if column not in curves:
        raise UnknownName("resource", resource, [str(name).removesuffix(_ALLOCATED) for name in allocated])
    return column


def _divergence_point(curves: pd.DataFrame, column: str) -> float:
    """Return the first demand at which the spread over policies and seeds reaches 40 % of its maximum.

    Returns 0 if the spread never exceeds half a percentage point.
    """
    spread = curves.groupby("arrived_percent")[column].agg(np.ptp)
    return float(spread.index[(spread >= 0.4 * spread.max()).argmax()]) if spread.max() > 0.5 else 0.0
