"""The plots of a run on a suite."""

from typing import Any, Final, cast

import numpy as np
from matplotlib.axes import Axes

from k8slab.analysis import style
from k8slab.analysis.plotting.overlays import shares_axes
from k8slab.experiments.result_plots import TrialPlots
from k8slab.units import counted
lazy from k8slab.experiments.suites.result import SuiteComparison

_MIN_RATIO_FOR_LOG_AXIS: Final = 4


class SuitePlots(TrialPlots):
    """The plots of a run on a suite, available as `result.plot`. Calling it draws `profile`.

    Parameters
    ----------
    result : SuiteComparison
        The result to plot.
    """

    _result: SuiteComparison
    _default_plot = "profile"

    @shares_axes
    def profile(self, ax: Axes | None = None) -> Axes:
        """Plot the performance profile: the share of inputs on which each policy is within a factor of the best.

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
        ax = style.new_axes(ax, 7.6, 4.2)
        steps = result.profile()
        # The axis extends a little past the largest ratio, and is not empty if all ratios are 1.
        right = max(steps["ratio"].max() ** 1.05, 1.01)
        for policy, rows in steps.groupby("policy", sort=False):
            percent = 100 * rows["share"].to_numpy()
            width = 2.4 if policy == result.subject else 1.3
            x = [*rows["ratio"], right]
            y = [*percent, percent[-1]]
            ax.step(x, y, where="post", label=policy, linewidth=width, **style.line(result.policies.index(policy)))
        if right >= _MIN_RATIO_FOR_LOG_AXIS:
            ax.set_xscale("log")
        ax.set_xlim(right**-0.01, right)
        ax.set_ylim(-2, 102)
        note = f"{style.sentence(result.heading(result.metric))}, on {counted(len(result.inputs), 'input')}."
        style.finish(ax, "Performance profile", "Factor behind the best policy", "Inputs within it (%)", note=note)
        style.legend(ax)
        return ax

    def __call__(self, ax: Axes | None = None, *, label: str | None = None, color: Any = None) -> Axes:  # type: ignore[override]
        """Draw the default plot, or after `focus`, and without a label or color, the figure of the question."""
        if label is None and color is None and self._result._study().compares_variants:
            return TrialPlots.__call__(self, ax=ax)
        return cast(Axes, getattr(self, self._default_plot)(ax, label=label, color=color))

    def leads(self, policy: str | None = None, ax: Axes | None = None) -> Axes:
        """Plot a policy's lead over the best other policy on each input, with its 95 % confidence interval.

        Parameters
        ----------
        policy : str, optional
            By default, the result's `subject`.
        ax : matplotlib.axes.Axes, optional
            The axes to draw on. By default, a new figure is created.

        Returns
        -------
        matplotlib.axes.Axes
            The axes of the plot.
        """
        result = self._result
        policy = result.subject if policy is None else policy
        rows = result.by_input(policy).sort_values("lead", ascending=False, kind="stable", ignore_index=True)
        ax = style.new_axes(ax, 8.6, 1.8 + 0.22 * len(rows))
        ax.axvline(0, color=style.theme().faint, linewidth=1, label=style.NO_LEGEND)
        has_lead = np.isfinite(rows["lead"])
        for position, outcome in enumerate(("win", "loss", "tie")):
            shown = rows[has_lead & (rows["outcome"] == outcome)]
            if len(shown):
                style.intervals(ax, shown.index, shown.assign(mean=shown["lead"]), position, outcome)
        names = rows["input"].where(has_lead, rows["input"] + " (failed runs)")
        note = "Over the best other policy; positive is better."
        style.finish_rows(ax, names, f"Lead of {policy}", f"Lead in {result.heading(result.metric)}", note=note)
        if has_lead.any():
            style.legend(ax)
        return ax

    def iqm(self, ax: Axes | None = None) -> Axes:
        """Plot each policy's interquartile mean over all inputs and seeds, with its 95 % confidence interval.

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
        rows = self._result.summary()
        ax = style.new_axes(ax, 7.6, 1.5 + 0.35 * len(rows))
        is_finite = np.isfinite(rows["iqm"])
        style.intervals(ax, rows.index, rows.assign(mean=rows["iqm"]).replace([np.inf, -np.inf], np.nan))
        names = rows["policy"].where(is_finite, rows["policy"] + " (failed runs)")
        note = f"Over {counted(len(result.inputs), 'input')} and {counted(len(result.seeds), 'seed')}."
        heading = style.sentence(result.heading(result.metric))
        return style.finish_rows(ax, names, "Interquartile mean", heading, note=note)

    def _annotate(self, ax: Axes, metric: str) -> str:
        return "Means over all inputs, with 95 % confidence intervals. Gray points are seeds."
