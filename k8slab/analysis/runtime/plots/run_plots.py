"""Plots of a simulation run over simulated time."""

from __future__ import annotations

from typing import TYPE_CHECKING

import numpy as np
from matplotlib.axes import Axes
from matplotlib.ticker import MaxNLocator, NullFormatter, NullLocator

from k8slab.analysis import style
from k8slab.analysis.jobs import job_plots
from k8slab.analysis.kueue.reporter import quota_usage
from k8slab.analysis.node_autoscaling import node_plots
from k8slab.analysis.plot_namespace import PlotNamespace, bind
from k8slab.analysis.pod_autoscaling.plots import recommendations
from k8slab.analysis.raft import store_plots
from k8slab.analysis.runtime.plots import autoscaling_plots, failure_plots
from k8slab.analysis.runtime.plots.outage_marks import shade_outages
from k8slab.analysis.runtime.plots.time_axis import run_caption, scale_time_axis
from k8slab.errors import InputError
from k8slab.units import duration_ns

if TYPE_CHECKING:
    from k8slab.analysis.runtime.record import RunRecord


def timeline(run: RunRecord, ax: Axes | None = None) -> Axes:
    """Plot the number of running and pending pods over time, as means per time bin, and shade outages."""
    frame = run.frames.utilization
    edges, scale = scale_time_axis(frame["start_ns"].to_numpy(), frame["end_ns"].to_numpy())
    ax = style.new_axes(ax, 9.0, 4.0)
    for position, (column, label) in enumerate((("pods_running", "running"), ("pods_pending", "pending"))):
        ax.stairs(frame[column], edges, baseline=None, label=label, linewidth=1.5, **style.line(position))
    shade_outages(ax, run.frames.faults, scale)
    style.legend(ax)
    ax.set_ylim(bottom=0)
    ax.margins(x=0.0)
    style.thousands(ax.yaxis)
    return style.finish(ax, "Running and pending pods", f"Simulated time ({scale})", "Pods", note=run_caption(run))


def utilization(run: RunRecord, ax: Axes | None = None) -> Axes:
    """Plot requests and usage over time, as a share of the allocatable capacity of ready nodes."""
    frame = run.frames.utilization
    edges, scale = scale_time_axis(frame["start_ns"].to_numpy(), frame["end_ns"].to_numpy())
    ax = style.new_axes(ax, 9.0, 4.2)
    for position, stem in enumerate(_resources(run)):
        name = style.resource_name(stem)
        ax.stairs(
            frame[f"{stem}_requested_percent"],
            edges,
            baseline=None,
            color=style.color(position),
            linewidth=1.6,
            label=f"{name} requested",
        )
        ax.stairs(
            frame[f"{stem}_used_percent"],
            edges,
            baseline=None,
            color=style.color(position),
            linewidth=1.2,
            linestyle=style.DASHES[1],
            label=f"{name} used",
        )
    style.legend(ax)
    ax.set_ylim(0, max(102.0, ax.get_ylim()[1]))
    ax.margins(x=0.0)
    return style.finish(
        ax, "Cluster utilization", f"Simulated time ({scale})", "Utilization (% of allocatable)", note=run_caption(run)
    )


def pending(run: RunRecord, ax: Axes | None = None) -> Axes:
    """Plot the complementary cumulative distribution of pod wait times. Raises InputError without pods."""
    wait_s = np.sort(run.frames.pods["pending_s"].to_numpy())
    if not len(wait_s):
        raise InputError("nothing to plot: no pods arrived during the run")
    ax = style.new_axes(ax, 7.6, 4.0)
    positive_s = wait_s[wait_s > 0]
    share = 100.0 * np.arange(len(positive_s), 0, -1) / len(wait_s)
    if len(positive_s):
        ax.step(
            positive_s,
            share,
            where="pre",
            color=style.ACCENT,
            linewidth=1.7,
            marker="o" if len(positive_s) == 1 else "",
        )
        ax.set(xscale="log", yscale="log")
        ax.set_ylim(top=min(ax.get_ylim()[1], 150))
        for axis in (ax.xaxis, ax.yaxis):
            style.thousands(axis)
            axis.set_minor_formatter(NullFormatter())
            low, high = axis.get_view_interval()
            if high < 10 * low:  # the axis may contain no power of ten
                axis.set_major_locator(MaxNLocator(5))
                axis.set_minor_locator(NullLocator())
    else:
        ax.text(0.5, 0.5, "No pod had to wait.", ha="center", transform=ax.transAxes, color=style.theme().faint)
        ax.set(xticks=[], yticks=[])
    no_wait_percent = 100.0 * (1 - len(positive_s) / len(wait_s))
    note = f"{run_caption(run)} {100 - no_wait_percent:.1f} % of {len(wait_s):,} pods had to wait."
    return style.finish(ax, "Pod wait time distribution", "Wait time t (s)", "Pods that waited ≥ t (%)", note=note)


class RunPlots(PlotNamespace):
    """The plots of a simulation run, available as `run.plot`."""

    timeline = bind(timeline)
    utilization = bind(utilization)
    pending = bind(pending)
    autoscaling = bind(autoscaling_plots.autoscaling)
    elasticity = bind(autoscaling_plots.elasticity)
    recommendations = bind(recommendations)
    failures = bind(failure_plots.failures)
    recoveries = bind(failure_plots.recoveries)
    detectors = bind(failure_plots.detectors)
    node_groups = bind(node_plots.node_groups)
    cost = bind(node_plots.cost)
    store = bind(store_plots.store)
    gantt = bind(job_plots.gantt)
    tenant_shares = bind(job_plots.shares)
    quota_usage = bind(quota_usage)

    def cdf(self, metric: str = "jct", *, warmup: str | float = 0, ax: Axes | None = None) -> Axes:
        """Plot the cumulative distribution of a job metric.

        Parameters
        ----------
        metric : {"jct", "wait", "bounded_slowdown"}, default "jct"
            The metric.
        warmup : str or float, default 0
            Ignore the jobs that were submitted before this time.
        ax : matplotlib.axes.Axes, optional
            The axes to draw on. By default, a new figure is created.

        Returns
        -------
        matplotlib.axes.Axes
            The axes of the plot.
        """
        frames = {self._result.simulation.queue.name: self._result.frames.jobs}
        return job_plots.cdf(frames, metric, duration_ns(warmup, "warmup"), ax)

    def __repr__(self) -> str:
        return f"<plots of a run: {' '.join(f'.{name}()' for name in vars(RunPlots) if name[0] != '_')}>"


def _resources(run: RunRecord) -> list[str]:
    columns = run.frames.utilization.columns
    return [name.removesuffix("_requested_percent") for name in columns if name.endswith("_requested_percent")]
