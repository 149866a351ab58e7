"""The result of a sweep: the metrics of all runs, and statistics over the seeds."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from html import escape
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import numpy as np
import pandas as pd

from k8slab.analysis.sweeps.labels import Label, describe_combination
from k8slab.domain.arrays import Floats, Ints
from k8slab.errors import InputError, UnknownName
from k8slab.experiments import statistics
from k8slab.experiments.saved.folder import INDEX, MANIFEST, ResultReader, ResultWriter
from k8slab.experiments.sweeps.grid import ERROR
from k8slab.experiments.sweeps.run_table import parameter_columns, with_keys
from k8slab.files.output import OutputFolder, write_text
from k8slab.units import counted

if TYPE_CHECKING:
    from k8slab.analysis.latex import TextTable
    from k8slab.analysis.sweeps.plots import SweepPlots

SWEEP_FILES: Final = ("runs.csv", "summary.csv", "differences.csv", "failures.csv", MANIFEST, INDEX)
_SUMMARY_COLUMNS: Final = ("metric", "mean", "low", "high", "seeds")
_DIFFERENCE_COLUMNS: Final = (
    "baseline", "metric", "difference", "low", "high", "p_value", "distinguishable", "verdict", "pairs",
)  # fmt: skip


@dataclass(frozen=True, eq=False, repr=False)
class Sweep:
    """The metrics of each combination of parameter values and each seed, as returned by `sweep`.

    Statistics omit failed runs and values that are not finite.

    Attributes
    ----------
    name : str
        The name of the function or scenario.
    grid : mapping of str to tuple
        The values of each parameter. Values other than numbers and strings are given by name.
    seeds : tuple of int
        The requested seeds.
    frame : DataFrame
        One row per run, with one column per parameter, `seed`, one column per metric, and `error`, which is missing
        unless the run failed. A metric that has the name of another column gets the suffix "_result".
    failures : DataFrame
        One row per failed run, with its parameters, seed, error and traceback.
    timings : DataFrame
        The duration of each run in seconds. It is NaN after `load`.
    kind : {"placement", "run", "values"}
        What the function returned.
    units : mapping of str to str
        The units of a simulation's metrics.
    featured : tuple of str
        The metrics that tables and the report prefer.
    sources : tuple of str
        The origins of the clusters and workloads.
    fingerprint : str
        A hash of the code and the inputs.
    versions : mapping of str to str
        The versions of Python and of the packages that made the runs.
    """

    name: str
    grid: Mapping[str, tuple[Label, ...]]
    seeds: tuple[int, ...]
    frame: pd.DataFrame
    failures: pd.DataFrame
    timings: pd.DataFrame
    kind: str
    units: Mapping[str, str]
    featured: tuple[str, ...]
    sources: tuple[str, ...]
    fingerprint: str
    versions: Mapping[str, str]
    _summaries: dict[str, pd.DataFrame] = field(default_factory=dict, init=False)

    # -- statistics

    @property
    def metrics(self) -> list[str]:
        """The names of the metric columns of `frame`."""
        return [name for name in self.frame.columns if name not in (*self.grid, "seed", ERROR)]

    @cached_property
    def main_metrics(self) -> list[str]:
        """Up to three metrics that plots and tables show by default. Those that vary come first."""
        candidates = self.featured if self.featured and self.kind != "values" else (*self.featured, *self.metrics)
        return sorted(dict.fromkeys(candidates), key=lambda name: self.frame[name].nunique() < 2)[:3]

    def summary(self, metric: str | None = None) -> pd.DataFrame:
        """Return the mean of each combination over the seeds, with a 95 % bootstrap confidence interval.

        Parameters
        ----------
        metric : str, optional
            One of `metrics`; by default all.

        Returns
        -------
        DataFrame
            One row per metric and combination, with the parameters and the columns metric, mean, low, high and seeds.
        """
        frames = [self.intervals(name) for name in self._selected(metric)]
        values = pd.concat(frames) if frames else pd.DataFrame(columns=list(_SUMMARY_COLUMNS))
        return self._with_parameters(values)

    def intervals(self, metric: str) -> pd.DataFrame:
        """Return the rows of `summary` for one metric, with the number of the combination in place of its parameters.

        Parameters
        ----------
        metric : str
            One of `metrics`.

        Returns
        -------
        DataFrame
            One row per combination, in the order of the grid, in which the last parameter varies fastest.
        """
        if metric not in self._summaries:
            rows = []
            for values in self._values(metric):
                sample = values[~np.isnan(values)]
                mean = statistics.bootstrap_mean(sample) if len(sample) else statistics.Interval(np.nan, np.nan, np.nan)
                rows.append((metric, mean.mean, mean.low, mean.high, len(sample)))
            self._summaries[metric] = pd.DataFrame(rows, columns=list(_SUMMARY_COLUMNS))
        return self._summaries[metric].copy()

    def differences(self, baseline: Mapping[str, Label] | None = None, metric: str | None = None) -> pd.DataFrame:
        """Return each combination's difference from a baseline, paired by seed.

        Parameters
        ----------
        baseline : mapping of str to value, optional
            Parameter values, such as ``{"policy": "kube-default"}``. Each combination is compared with the one that has
            these values and otherwise equal parameters. By default, all are compared with the first combination.
        metric : str, optional
            One of `metrics`; by default all.

        Returns
        -------
        DataFrame
            One row per metric and combination, with the mean difference, its confidence interval, a p-value with
            Holm's correction, a verdict and the number of pairs. If the seed affects neither side, the difference is
            exact, and `low`, `high` and `p_value` are NaN. `k8slab.experiments.statistics` describes the method.
        """
        first = {name: labels[0] for name, labels in self.grid.items()}
        reference = self._references(first if baseline is None else baseline)
        rows, numbers = [], []
        for name in self._selected(metric):
            values = self._values(name)
            pairs = np.isfinite(values - values[reference]).sum(axis=1)
            others = np.flatnonzero((reference != np.arange(len(reference))) & (pairs > 0))
            exact = self._seed_independent[others] & self._seed_independent[reference[others]]
            gaps = statistics.paired_differences(values[others], values[reference[others]], exact=exact)
            numbers += others.tolist()
            rows += [
                (
                    self.describe(reference[other]), name, gap.interval.mean, gap.interval.low, gap.interval.high,
                    gap.p_value, gap.distinguishable, gap.verdict, pairs[other],
                )
                for other, gap in zip(others, gaps, strict=True)
            ]  # fmt: skip
        return self._with_parameters(pd.DataFrame(rows, columns=list(_DIFFERENCE_COLUMNS), index=numbers))

    def position(self, parameter: str, value: Label) -> int:
        """Return the index of a value in `grid`.

        Parameters
        ----------
        parameter : str
            The name of a parameter.
        value : str or number
            One of its values, as `grid` shows it.

        Returns
        -------
        int

        Raises
        ------
        UnknownName
            If the sweep has no such parameter or value.
        """
        if parameter not in self.grid:
            raise UnknownName("parameter", parameter, self.grid)
        for position, label in enumerate(self.grid[parameter]):
            if label == value or (isinstance(label, float) and isinstance(value, float) and math.isclose(label, value)):
                return position
        raise UnknownName(f"value of {parameter}", value, map(str, self.grid[parameter]))

    def describe(self, combination: int) -> str:
        """Return the parameters of a combination as text.

        Parameters
        ----------
        combination : int
            Its number, as in `intervals`.

        Returns
        -------
        str
            Text such as "policy=best-fit, weight=2".
        """
        positions = np.unravel_index(combination, self._shape)
        return describe_combination({name: self.grid[name][at] for name, at in zip(self.grid, positions, strict=True)})

    # -- text, plots and files

    @property
    def plot(self) -> SweepPlots:
        """The plotting methods `line` and `heatmap`."""
        from k8slab.analysis.sweeps.plots import SweepPlots

        return SweepPlots(self)

    def answer(self, metric: str | None = None) -> str:
        """Summarize the result in a few sentences.

        Parameters
        ----------
        metric : str, optional
            One of `metrics`; by default the first of `main_metrics`.

        Returns
        -------
        str
            The combinations with the lowest and the highest mean, and any failures.
        """
        from k8slab.analysis.sweeps.text import answer

        return answer(self, metric)

    def failure_summary(self) -> str:
        """Return the number of failed runs and the first error; empty if no run failed."""
        failed = np.flatnonzero(self.frame[ERROR].notna())
        if not len(failed):
            return ""
        run = self.describe(self._cells[0][failed[0]]), f"seed={self.frame['seed'].iloc[failed[0]]}"
        return (
            f"{len(failed):,} of {counted(len(self.frame), 'run')} failed. "
            f"The first, with {', '.join(filter(None, run))}: {self.frame[ERROR].iloc[failed[0]]}"
        )

    def methods(self) -> str:
        """Return a paragraph that describes the experiment for a paper, and cites the data."""
        from k8slab.analysis.sweeps.text import methods

        return methods(self)

    def table(self, metrics: str | Iterable[str] | None = None) -> TextTable:
        """Return means and confidence intervals as text, with one row per combination.

        Parameters
        ----------
        metrics : str or iterable of str, optional
            The columns; by default `main_metrics`.

        Returns
        -------
        DataFrame
        """
        from k8slab.analysis.sweeps.text import table

        return table(self, self.main_metrics if metrics is None else [metrics] if isinstance(metrics, str) else metrics)

    def to_latex(
        self,
        path: str | Path | None = None,
        *,
        metrics: str | Iterable[str] | None = None,
        caption: str | None = None,
        label: str | None = None,
    ) -> str:
        """Return `table` as a LaTeX table, which needs the package booktabs.

        Parameters
        ----------
        path : str or Path, optional
            A file to write the table to.
        metrics : str or iterable of str, optional
            The columns; by default `main_metrics`.
        caption, label : str, optional
            With either, the table is a float.

        Returns
        -------
        str
        """
        from k8slab.analysis.latex import latex_table

        return latex_table(self.table(metrics), path, caption, label, text_columns=len(self.grid))

    def to_html(self, path: str | Path, *, metrics: Iterable[str] | None = None) -> Path:
        """Write the report as one self-contained HTML file.

        Parameters
        ----------
        path : str or Path
            The file to write.
        metrics : iterable of str, optional
            The metrics to show; by default `main_metrics`.

        Returns
        -------
        Path
            The file written.
        """
        from k8slab.analysis.sweeps.report import render

        return write_text(path, render(self, metrics))

    def manifest(self) -> dict[str, Any]:
        """Return the versions, the grid, the seeds and a hash of the code and the inputs."""
        return {
            "kind": "sweep",
            "versions": dict(self.versions),
            "name": self.name,
            "fingerprint": self.fingerprint,
            "grid": {name: list(labels) for name, labels in self.grid.items()},
            "seeds": list(self.seeds),
            "sources": list(self.sources),
            "result": {"runs": len(self.frame), "failed": len(self.failures)},
        }

    def save(self, folder: str | Path) -> list[Path]:
        """Write runs.csv, summary.csv, differences.csv, failures.csv and what `k8slab.load` needs.

        Parameters
        ----------
        folder : str or Path
            The output folder. It is created if it does not exist.

        Returns
        -------
        list of Path
            The files written. differences.csv covers the first of `main_metrics`.
        """
        with OutputFolder(folder) as output:
            return self.write_tables(output)

    def write_tables(self, output: OutputFolder) -> list[Path]:
        """Add the files of `save` to an open output folder.

        Parameters
        ----------
        output : OutputFolder
            The folder, inside its `with` block.

        Returns
        -------
        list of Path
            The paths of the files.
        """
        writer = ResultWriter(output, "sweep")
        return [
            writer.add_frame("runs", self.frame),
            writer.add_frame("summary", self.summary()),
            writer.add_frame("differences", self.differences(metric=next(iter(self.main_metrics), None))),
            writer.add_frame("failures", self.failures),
            writer.add_manifest(self.manifest()),
            writer.finish(kind=self.kind, units=dict(self.units), featured=list(self.featured)),
        ]

    @classmethod
    def from_saved(cls, reader: ResultReader) -> Sweep:
        """Reverse `write_tables`. Use `k8slab.load` instead.

        Parameters
        ----------
        reader : ResultReader
            The files of the sweep.

        Returns
        -------
        Sweep
        """
        manifest, attributes, frame = reader.manifest, reader.attributes, reader.frame("runs")
        grid = {name: tuple(labels) for name, labels in manifest["grid"].items()}
        timings = with_keys(frame[[*grid, "seed"]], pd.DataFrame({"seconds": np.full(len(frame), np.nan)}))
        return cls(
            manifest["name"], grid, tuple(manifest["seeds"]), frame, reader.frame("failures"), timings,
            attributes["kind"], attributes["units"], tuple(attributes["featured"]),
            tuple(manifest["sources"]), manifest["fingerprint"], manifest["versions"],
        )  # fmt: skip

    def __repr__(self) -> str:
        size = f"{counted(math.prod(self._shape), 'combination')} x {counted(len(self.seeds), 'seed')}"
        failed = f", {len(self.failures):,} failed" if len(self.failures) else ""
        return f"<Sweep of {self.name}: {size}, {counted(len(self.frame), 'run')}{failed}>"

    def _repr_html_(self) -> str:
        return f"<p><b>{escape(self.answer())}</b></p>{self.table().to_html(index=False, border=0, max_rows=40)}"

    # -- arrays

    @property
    def _shape(self) -> tuple[int, ...]:
        return tuple(map(len, self.grid.values()))

    @cached_property
    def _cells(self) -> tuple[Ints, Ints]:
        """For each row of `frame`, the number of its combination and the position of its seed."""
        combinations = np.zeros(len(self.frame), dtype=np.int64)
        for name, labels in self.grid.items():
            combinations = combinations * len(labels) + pd.Index(list(labels)).get_indexer(self.frame[name])
        return combinations, pd.Index(self.seeds).get_indexer(self.frame["seed"])

    def _values(self, metric: str) -> Floats:
        """Return float64[combinations, seeds], with NaN where a run has no finite value."""
        (name,) = self._selected(metric)
        values = np.full((math.prod(self._shape), len(self.seeds)), np.nan)
        values[self._cells] = self.frame[name].to_numpy(np.float64)
        return np.where(np.isfinite(values), values, np.nan)

    @cached_property
    def _seed_independent(self) -> Any:
        """bool[combinations]: whether all successful runs are identical, and too many to agree by chance."""
        independent = np.zeros(math.prod(self._shape), dtype=np.bool_)
        succeeded = self.frame[ERROR].isna().to_numpy()
        for combination, runs in self.frame.loc[succeeded, self.metrics].groupby(self._cells[0][succeeded]):
            independent[combination] = len(runs) >= statistics.seeds_needed(1) and statistics.identical_runs(runs)
        return independent

    def _references(self, baseline: Mapping[str, Label]) -> Ints:
        """Return the number of the combination with which each combination is compared."""
        if not isinstance(baseline, Mapping):
            example = {name: labels[0] for name, labels in self.grid.items()}
            raise InputError(f"baseline is {baseline!r}; expected parameter values, such as {example}")
        numbers = np.arange(math.prod(self._shape)).reshape(self._shape)
        for name, value in baseline.items():
            numbers = numbers.take([self.position(name, value)], axis=list(self.grid).index(name))
        return np.broadcast_to(numbers, self._shape).ravel()

    def _selected(self, metric: str | None) -> list[str]:
        if metric is not None and metric not in self.metrics:
            raise UnknownName("metric", metric, self.metrics, self.failure_summary() if not self.metrics else "")
        return self.metrics if metric is None else [metric]

    def _with_parameters(self, values: pd.DataFrame) -> pd.DataFrame:
        """Replace an index of combination numbers with the columns of the parameters."""
        keys = pd.DataFrame(parameter_columns(self.grid, values.index.to_numpy(np.int64)))
        return with_keys(keys, values.reset_index(drop=True))
