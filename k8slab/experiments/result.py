"""What the results of `compare`, `sweep`, `backtest`, `replay` and `Run.counterfactual` have in common."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Iterable, Sequence
from html import escape
from pathlib import Path
from typing import TYPE_CHECKING, Any

from k8slab._aliases import FrameResult, TextFromAnswer
from k8slab._html import without_math
from k8slab.analysis.cautions import with_cautions
from k8slab.analysis.dropped_work import (
    with_dropped_work,
)
from k8slab.analysis.latex import TextTable, latex_table
from k8slab.files.output import OutputFolder, write_text

if TYPE_CHECKING:
    import pandas as pd

    from k8slab.analysis.trials.effects import Effect
    from k8slab.analysis.trials.plots import TrialPlots
    from k8slab.experiments.trials import Trials


class TrialResult(FrameResult, TextFromAnswer):
    """The metrics of several variants over the same seeds, with statistics, tables, plots and a report."""

    @property
    @abstractmethod
    def trials(self) -> Trials:
        """The table of variants, seeds and metrics from which the statistics are computed."""

    @property
    @abstractmethod
    def main_metrics(self) -> list[str]:
        """The metrics with which tables start by default."""

    @property
    def leading_metrics(self) -> list[str]:
        """The outcomes that differ between the variants: at most three, and the most important first.

        The text is about them, plots show the first by default, and tables include them. A comparison of placements and
        a suite have none, because they rank by one metric.
        """
        return [effect.metric for effect in self._effects if effect.metric in self.trials.metrics]

    @property
    def _effects(self) -> Sequence[Effect]:
        """The `leading_metrics`, each with what the seeds say about it."""
        return ()

    def _trials_with(self, metric: str) -> Trials:
        """Return the trials that have one of the metrics or of the `_effects`."""
        return self.trials

    def _table_metrics(self, count: int | None = None) -> list[str]:
        """Return the first `count` of `main_metrics`, the other `leading_metrics`, and any dropped work."""
        return with_dropped_work(self.trials, [*self.main_metrics[:count], *self.leading_metrics])

    def _plot_metrics(self) -> list[str]:
        """Return `leading_metrics`, and then the other `main_metrics`."""
        return list(dict.fromkeys([*self.leading_metrics, *self.main_metrics]))

    @abstractmethod
    def methods(self) -> str:
        """Return a paragraph that describes the experiment for a paper, and cites the data."""

    @abstractmethod
    def manifest(self) -> dict[str, Any]:
        """Return the versions, inputs and settings that determine the result."""

    @abstractmethod
    def heading(self, metric: str) -> str:
        """Return the display name of a metric, with its unit."""

    @abstractmethod
    def write_tables(self, output: OutputFolder) -> Any:
        """Add the files of `save` to an open output folder, and return their paths."""

    @abstractmethod
    def report(self) -> str:
        """Return the report as self-contained HTML."""

    def means(self, metrics: str | Iterable[str] | None = None) -> pd.DataFrame:
        """Return the mean of each metric over the seeds.

        Parameters
        ----------
        metrics : str or iterable of str, optional
            The metrics; by default all.

        Returns
        -------
        DataFrame
            One row per variant: the columns that name it, and one column per metric. `table` adds the intervals.

        Raises
        ------
        UnknownName
            If a metric is unknown.
        """
        return self.trials.means(metrics)

    def differences(self, baseline: Any = None, metric: str | None = None) -> pd.DataFrame:
        """Return each variant's difference from a baseline, paired by seed.

        Parameters
        ----------
        baseline : str, optional
            The name of a variant; by default the first.
        metric : str, optional
            A metric; by default all.

        Returns
        -------
        DataFrame
            One row per metric and other variant, with the mean difference, its confidence interval, a p-value and a
            verdict. If the seed affects neither side, the difference is exact, and `low`, `high` and `p_value` are NaN.

        Raises
        ------
        UnknownName
            If the baseline or the metric is unknown.
        """
        return self.trials.differences_from(baseline, metric)

    @property
    def plot(self) -> TrialPlots:
        """The plotting methods, such as `means`."""
        from k8slab.analysis.trials.plots import TrialPlots

        return TrialPlots(self)

    def table(self, metrics: str | Iterable[str] | None = None) -> TextTable:
        """Return means and confidence intervals as text, with one row per variant.

        Parameters
        ----------
        metrics : str or iterable of str, optional
            The columns; by default `main_metrics` and `leading_metrics`.

        Returns
        -------
        DataFrame
        """
        from k8slab.analysis.trials.text import table

        return table(self, self._table_metrics() if metrics is None else self.trials.select(metrics))

    def to_latex(
        self,
        path: str | Path | None = None,
        *,
        metrics: str | Iterable[str] | None = None,
        caption: str | None = None,
        label: str | None = None,
    ) -> str:
        """Return `table` as a LaTeX table, which needs the package booktabs. Warnings about the result are its note.

        Parameters
        ----------
        path : str or Path, optional
            A file to write the table to.
        metrics : str or iterable of str, optional
            The metrics; by default the first three of `main_metrics`, and `leading_metrics`.
        caption, label : str, optional
            With either, the table is a float.

        Returns
        -------
        str
        """
        from k8slab.analysis.trials.text import omission_cautions

        names = self._table_metrics(3) if metrics is None else self.trials.select(metrics)
        table, note = self._page_table(names)
        note = with_cautions(note, [*omission_cautions(self, names), *self._cautions(names)])
        return latex_table(table, path, caption, label, text_columns=self.trials.keys.shape[1], note=note)

    def _cautions(self, metrics: Sequence[str]) -> list[str]:
        """Return the warnings that decide how to read a table of these metrics."""
        return []

    def _page_table(self, metrics: str | Iterable[str] | None) -> tuple[TextTable, str]:
        """Return `table` in a layout for a page, and the note to print below it."""
        return self.table(metrics), ""

    def to_html(self, path: str | Path) -> Path:
        """Write the report as one self-contained HTML file.

        Parameters
        ----------
        path : str or Path
            The file to write.

        Returns
        -------
        Path
            The file written.
        """
        return write_text(path, self.report())

    def save(self, folder: str | Path) -> Any:
        """Write the tables as CSV, manifest.json and what `k8slab.load` needs.

        Parameters
        ----------
        folder : str or Path
            The output folder. It is created if it does not exist.

        Returns
        -------
        list of Path
            The files written.
        """
        from k8slab.experiments.saved.replacing import saving

        with saving(folder, self.report) as output:
            return self.write_tables(output)

    @without_math
    def _repr_html_(self) -> str:
        cells, note = self._page_table(None)
        table: str = cells.to_html(index=False, border=0, max_rows=40) + (f"<p>{escape(note)}</p>" if note else "")
        return f"<p><b>{escape(self.answer())}</b></p>" + table.replace("<td>", "<td style='white-space:nowrap'>")
