"""The plot that every experiment has: one metric by variant."""

from typing import Any, Final

import numpy as np
from matplotlib.axes import Axes
lazy import matplotlib.pyplot as plt

from k8slab.analysis import style
from k8slab.analysis.plotting.plot_namespace import PlotNamespace
from k8slab.analysis.trials.backlog import backlog_note, falls_behind, with_marks
from k8slab.analysis.trials.contrast import NOT_RANKED
from k8slab.analysis.trials.figure import change_label, draw_question
from k8slab.analysis.trials.text import key_cells, omission_marks, seeds_note, unfinished_note
from k8slab.domain.metrics.directions import HIGHER, LOWER
from k8slab.errors import InputError
lazy from k8slab.experiments.result import TrialResult

_MAX_DIFFERENCES: Final = 50
_MARKS: Final = {"not distinguishable": " n.s.", "too few seeds": " n.t."}


def differences_height(count: int) -> float:
    """Return the height in inches of a plot of this many differences."""
    return 1.5 + 0.4 * min(count, _MAX_DIFFERENCES)


class TrialPlots(PlotNamespace):
    """The plots of an experiment, available as `result.plot`. Calling it draws `means`, or the figure of a question.

    Parameters
    ----------
    result : Comparison, Sweep, Backtest, QueueComparison or Counterfactual
        The result to plot.
    """

    _result: TrialResult

    def means(self, metric: str | None = None, ax: Axes | None = None) -> Axes:
        """Plot the mean of a metric for each variant, with its 95 % confidence interval and a point per run.

        Parameters
        ----------
        metric : str, optional
            The metric; by default the first of `leading_metrics`, or else of `main_metrics`.
        ax : matplotlib.axes.Axes, optional
            The axes to draw on. By default, a new figure is created.

        Returns
        -------
        matplotlib.axes.Axes
            The axes of the plot.
        """
        result = self._result
        if not result.trials.metrics:
            raise InputError("nothing to plot: no run succeeded")
        metric = metric or result._metrics[0]
        trials = result._compared_trials
        intervals = trials.intervals(metric)
        values = trials.values(metric)
        rows = np.arange(len(trials.built_keys))
        ax = style.new_axes(ax, 7.6, min(1.5 + 0.35 * len(rows), 20))
        if values.shape[1] > 1:
            # The points of the runs go just below the interval of their row.
            ax.scatter(
                values.ravel(), rows.repeat(values.shape[1]) + 0.28, s=9, color=style.theme().faint, linewidths=0
            )
        style.intervals(ax, rows, intervals)
        style.thousands(ax.xaxis)
        heading = style.sentence(result.heading(metric))
        note = seeds_note(intervals["seeds"].to_numpy(), "sample" if trials.blocks else "seed")
        note += ", with 95 % confidence intervals. Gray points are runs." if values.shape[1] > 1 else "."
        note = self._annotate(ax, metric) or note
        note += style.caveat(ax, unfinished_note(int(trials.omissions(metric).left_out.sum())))
        is_behind = falls_behind(trials, metric)
        note += style.caveat(ax, backlog_note(is_behind))
        labels = zip(
            with_marks(self._variant_names(metric), is_behind, is_typeset=True),
            omission_marks(trials, metric),
            strict=True,
        )
        names = [f"{name} ({mark})" if mark else name for name, mark in labels]
        return style.finish_rows(ax, names, heading, heading, note=note)

    def differences(self, metric: str | None = None, ax: Axes | None = None, *, baseline: Any = None) -> Axes:
        """Plot each variant's paired difference from the baseline, with its 95 % confidence interval.

        The best variant comes first. Beside each row is the change in percent, or for a share in percentage points,
        with "n.s." if it is not significant, or "n.t." if it is not tested.

        Parameters
        ----------
        metric : str, optional
            The metric; by default the first of `leading_metrics`, or else of `main_metrics`.
        ax : matplotlib.axes.Axes, optional
            The axes to draw on. By default, a new figure is created.
        baseline : str or mapping, optional
            As in `focus`; by default the baseline of the report.

        Returns
        -------
        matplotlib.axes.Axes
            The axes of the plot. Of more than 50 differences, it has the 50 largest.
        """
        contrast = self._result._contrast(metric, baseline)
        if not contrast.others:
            raise InputError("nothing to plot: there is no variant besides the baseline. Use plot.means()")
        largest = contrast.gaps["mean"][contrast.others].abs().fillna(0).nlargest(_MAX_DIFFERENCES)
        shown = [variant for group in contrast.groups() for variant in group if variant in largest.index]
        rows = np.arange(len(shown))
        ax = style.new_axes(ax, 7.6, differences_height(len(rows)))
        ax.axvline(0, color=style.theme().ink, linewidth=1)
        style.intervals(ax, rows, contrast.gaps.loc[shown])
        for row, variant in enumerate(shown):
            mark = _MARKS.get(contrast.tests[variant].verdict, "") if contrast.verdict(variant) != NOT_RANKED else ""
            style.label_row(ax, row, change_label(contrast, variant) + mark)
        style.thousands(ax.xaxis)
        note = "Paired by seed" + (", with 95 % confidence intervals." if contrast.gaps["low"].count() else ".")
        if contrast.direction in (HIGHER, LOWER):
            note += f" {contrast.direction.capitalize()} is better."
        if contrast.lacks_seeds:
            note += style.caveat(ax, " n.t.: too few seeds for a test.")
        note += style.caveat(ax, backlog_note(contrast.falls_behind))
        if len(shown) < len(contrast.others):
            note += style.caveat(ax, f" The {len(shown)} largest of {len(contrast.others):,}.")
        # The axis names the baseline too, because an exported figure has no title.
        title = f"Difference from {contrast.baseline}"
        heading = contrast.heading
        if contrast.record.is_share:
            heading = heading.removesuffix(f" ({contrast.record.symbol})") + " (percentage points)"
        label = f"Difference from {contrast.short_baseline} in {heading}"
        return style.finish_rows(ax, map(contrast.describe, shown), title, label, note=note)

    def __call__(self, metric: str | None = None, ax: Axes | None = None) -> Axes:
        """Draw the figure of a stated question, and return its first axes. Otherwise, or for a metric, draw `means`.

        For each metric, that figure has the levels, and under them the paired differences. With `ax`, there is room
        only for `differences`.
        """
        if metric is not None or not self._result._study().compares_variants:
            return self.means(metric, ax)
        if ax is not None:
            return self.differences(ax=ax)
        contrasts = self._result._study().contrasts
        return draw_question(plt.figure(layout="constrained", FigureClass=style.PaperFigure), contrasts)

    def _variant_names(self, metric: str) -> list[str]:
        return [", ".join(cells) for cells in key_cells(self._result.trials.built_keys)]

    def _annotate(self, ax: Axes, metric: str) -> str:
        """Draw what one kind of experiment adds to `means`, and return a note to replace the usual note, if any."""
        return ""
