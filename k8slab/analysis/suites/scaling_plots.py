"""The plots of a backtest on a suite."""

from __future__ import annotations

from matplotlib.axes import Axes

from k8slab.analysis import style
from k8slab.analysis.overlays import shares_axes
from k8slab.analysis.suites.plots import SuitePlots
from k8slab.units import counted


class SuiteBacktestPlots(SuitePlots):
    """The plots of a backtest on a suite, available as `result.plot`. Calling it draws `pareto`.

    Parameters
    ----------
    result : SuiteBacktest
        The result to plot.
    """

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
        ax.set_ylim(0, 1.1 * rows[y].max() or 1)
        note = f"Means over {counted(len(result.inputs), 'input')}. Lower is better on both axes."
        labels = [style.sentence(result.heading(metric)) for metric in (x, y)]
        style.finish(ax, "Replica-hours and unserved load", labels[0], labels[1], note=note)
        style.legend(ax, "Autoscaler (score)")
        return ax

    __call__ = pareto
