"""The plots of a backtest on a suite."""

from matplotlib.axes import Axes

from k8slab._results import NotSaved
from k8slab.analysis import style
from k8slab.analysis.plotting.overlays import shares_axes
from k8slab.analysis.runtime.plots.time_axis import UNIT_SECONDS, draw_steps, time_unit
from k8slab.errors import UnknownName
from k8slab.experiments.suites.plots import SuitePlots
from k8slab.experiments.suites.text import worst_row
from k8slab.units import counted


class SuiteBacktestPlots(SuitePlots):
    """The plots of a backtest on a suite, available as `result.plot`. Calling it draws `pareto`.

    Parameters
    ----------
    result : SuiteBacktest
        The result to plot.
    """

    _default_plot = "pareto"

    @shares_axes
    def pareto(self, ax: Axes | None = None) -> Axes:
        """Plot each autoscaler's unserved load against its replica-hours, and the bound.

        Parameters
        ----------
        ax : matplotlib.axes.Axes, optional
            The axes to draw on. By default, a new figure is created.

        Returns
        -------
        matplotlib.axes.Axes
            The axes of the plot.
        """
        result = self._result
        x, y = "replica_hours_ratio", "unserved_percent"
        rows = result.summary()
        ax = style.new_axes(ax, 8.2, 4.2)
        ax.plot(1, 0, "*", color=style.theme().faint, markersize=14, clip_on=False, label="bound (1.00)")
        for row in rows.to_dict("records"):
            position = result.policies.index(row["policy"])
            marker = style.MARKERS[position % len(style.MARKERS)]
            label = f"{row['policy']} ({row['iqm']:.2f})"
            ax.plot(row[x], row[y], marker, color=style.color(position), markersize=8, clip_on=False, label=label)
        ax.margins(y=0.1)
        style.start_at_zero(ax.yaxis)
        note = f"Means over {counted(len(result.inputs), 'input')}. Lower is better on both axes."
        labels = [style.sentence(result.heading(metric)) for metric in (x, y)]
        style.finish(ax, "Replica-hours and unserved load", labels[0], labels[1], note=note)
        style.legend(ax, "Autoscaler (score)")
        return ax

    def replicas(self, load: str | None = None, ax: Axes | None = None) -> Axes:
        """Plot one load, and the serving replicas of the result's `subject` and of the best other autoscaler.

        Parameters
        ----------
        load : str, optional
            One of the result's `inputs`. By default, the subject's worst.
        ax : matplotlib.axes.Axes, optional
            The axes to draw on. By default, a new figure is created.

        Returns
        -------
        matplotlib.axes.Axes
            The axes of the plot.
        """
        result = self._result
        if result._curves is None:
            raise NotSaved("this result has no replicas over time; run backtest again")
        load = worst_row(result, result.subject).input if load is None else load
        if load not in result.inputs:
            raise UnknownName("input", load, result.inputs)
        duel = result.by_input(result.subject).set_index("input").loc[load]
        curves = result._curves[result._curves["input"] == load]
        unit = time_unit(curves["time_s"].max())
        ax = style.new_axes(ax, 9.0, 3.6)
        for name, score in (result.subject, duel["mean"]), (duel["best_other"], duel["best_other_mean"]):
            rows = curves[curves["policy"] == name]
            edges = rows["time_s"].to_numpy() / UNIT_SECONDS[unit]
            color = style.color(result.policies.index(name))
            draw_steps(ax, rows["serving"].iloc[:-1], edges, color=color, linewidth=1.5, label=f"{name} ({score:.2f})")
        draw_steps(ax, rows["load_cores"].iloc[:-1], edges, color=style.theme().ink, linewidth=0.8, label="load")
        style.start_at_zero(ax.yaxis)
        ax.margins(x=0.0)
        note = f"A replica serves one core, so load above a curve is unserved. Seed {result.seeds[0]}."
        style.finish(ax, load, f"Simulated time ({unit})", "Serving replicas; load (cores)", note=note)
        style.legend(ax, "Autoscaler (score)")
        return ax
