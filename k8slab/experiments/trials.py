"""The results of any experiment: the value of each metric by variant and seed, and the values that are missing."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import astuple, dataclass, field, replace
from functools import cached_property
from typing import Any, Final

import numpy as np
import pandas as pd

from k8slab.analysis.dropped_work import barred
from k8slab.analysis.runtime.metric_text import LOWER_LIMITS, RECOVERY_TIMES, UNFINISHED_RECOVERIES, possible_range
from k8slab.analysis.trials.question import MetricNames
from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.domain.notices import Notice, emit_warnings
from k8slab.errors import UnknownName
from k8slab.experiments import statistics
from k8slab.units import counted, joined

_SUMMARY_COLUMNS: Final = ("metric", "mean", "low", "high", "seeds")
_DIFFERENCE_COLUMNS: Final = (
    "baseline", "metric", "difference", "low", "high", "p_value", "distinguishable", "verdict", "pairs",
)  # fmt: skip
_MAX_METRICS_WARNED: Final = 3


@dataclass(frozen=True, eq=False)
class Omissions:
    """What the means of one metric leave out. Each array is [variants, seeds].

    runs       : the runs that belong to a mean, including the runs that the mean leaves out
    used       : the runs with a finite value
    missing    : the runs with NaN, unless there was nothing to measure
    infinite   : the runs with an infinite value
    failed     : the runs that failed
    unfinished : the number of recoveries that a run's value leaves out because the run ended first
    limits     : a run's value if these recoveries count with their elapsed time, which is a lower limit. It is the
                 value itself if there are none, and NaN if the limit is unknown
    barred     : bool[variants]: the means that would win through an impossible placement
    """

    runs: Mask
    used: Mask
    missing: Mask
    infinite: Mask
    failed: Mask
    unfinished: Ints
    limits: Floats
    barred: Mask

    @property
    def lost(self) -> Mask:
        """The runs that should have a value, but have no finite one."""
        return self.missing | self.infinite | self.failed

    @property
    def ranked(self) -> Mask:
        """bool[variants]: the means that can be ranked. A seed that all variants lost favors none of them.

        A variant with unfinished recoveries is ranked only if its lower limit exceeds all complete means, because it
        then comes after them however long the recoveries take.
        """
        lost_by_all = (self.lost | ~self.runs).all(axis=0)
        lost_another_seed = (self.lost & ~lost_by_all).any(axis=1)
        has_value = self.used.any(axis=1)
        ranked: Mask = has_value & ~self.understated & ~lost_another_seed & ~self.barred
        if ranked.any() and self.bounded.any():
            means = self.mean_limits
            ranked = ranked | (self.bounded & (means > means[ranked].max()))
        return ranked

    @property
    def cut_off(self) -> Mask:
        """The runs with unfinished recoveries whose lower limit is known."""
        return (self.unfinished > 0) & np.isfinite(self.limits)

    @property
    def bounded(self) -> Mask:
        """bool[variants]: the means that leave out nothing but unfinished recoveries, and so have a lower limit."""
        is_incomplete = self.lost | (self.unfinished > 0)
        return np.asarray(self.cut_off.any(axis=1) & ~(is_incomplete & ~self.cut_off).any(axis=1))

    @property
    def mean_limits(self) -> Floats:
        """float64[variants]: the mean of `limits`, or NaN."""
        return np.asarray(np.ma.masked_invalid(self.limits).mean(axis=1).filled(np.nan))

    def differ(self, baselines: Ints) -> Mask:
        """Return bool[variants]: whether each mean leaves out other values than the mean of its baseline does."""
        differs = (self.lost != self.lost[baselines]) | (self.unfinished != self.unfinished[baselines])
        differ: Mask = (differs & self.runs & self.runs[baselines]).any(axis=1)
        return differ

    @property
    def understated(self) -> Mask:
        """bool[variants]: the means that leave out an infinite value or an unfinished recovery."""
        return np.asarray(self.infinite.any(axis=1) | self.unfinished.any(axis=1))


@dataclass(frozen=True, eq=False)
class Trials:
    """The finished runs of several variants, such as policies, over the same seeds.

    keys        : one row per variant, with the columns that name it. Statistics are indexed by these row numbers
    runs        : one row per run, with the column `seed` and one column per metric
    variants    : for each run, the number of its variant
    exact       : for each variant, whether the seed has no effect on it. Or a number n, which assumes no effect for the
                  variants that have at least n runs, all identical
    pairwise    : whether every run counts. Otherwise only the seeds that all variants finished count
    blocks      : if the seeds draw samples of one trace, its number of blocks
    failed      : bool[variants, seeds]: the runs that failed. The experiment itself warns of them

    Statistics use the finite values. `omissions` describes the rest, and one warning per metric reports it.
    """

    keys: pd.DataFrame
    seeds: Sequence[int]
    metrics: Sequence[str]
    runs: pd.DataFrame
    variants: Ints
    exact: int | Sequence[bool]
    pairwise: bool = False
    blocks: int = 0
    failed: Mask | None = None
    # The metrics that `warn` has checked, so that each is reported only once.
    _warned: set[str] = field(default_factory=set, init=False)
    # The cached results of `intervals`, by metric.
    _intervals: dict[str, pd.DataFrame] = field(default_factory=dict, init=False)

    @classmethod
    def by_name(
        cls, runs: pd.DataFrame, key: str, names: Sequence[str], metrics: Iterable[str], exact: int | Sequence[bool]
    ) -> Trials:
        """Return the trials of variants that are named in the column `key`."""
        variants = pd.Index(list(names)).get_indexer(runs[key])
        seeds = runs["seed"].unique().tolist()
        return cls(pd.DataFrame({key: list(names)}), seeds, list(metrics), runs, variants, exact)

    def select(self, metrics: str | Iterable[str] | None) -> list[str]:
        """Return the named metrics, or all for None. Raises UnknownName for any other name."""
        if metrics is None:
            names = list(self.metrics)
        elif isinstance(metrics, str):
            names = [metrics]
        else:
            names = list(metrics)
        for name in names:
            if name not in self.metrics:
                raise UnknownName("metric", name, self.metrics)
        return names

    def values(self, metric: str) -> Floats:
        """Return float64[variants, seeds], with NaN where there is no finite value."""
        self.warn(metric)
        values = self._raw_values(metric)
        return np.where(np.isfinite(values), values, np.nan)

    def used_values(self, metric: str) -> Floats:
        """Return float64[variants, seeds], with NaN where `lower_limits` leaves out a run. It issues no warning."""
        omissions = self.omissions(metric)
        values = np.where(omissions.used, self._raw_values(metric), np.nan)
        return np.where(omissions.bounded[:, np.newaxis], omissions.limits, values)

    def omissions(self, metric: str) -> Omissions:
        """Return what the means of a metric leave out."""
        values = self._raw_values(metric)
        failed = np.zeros_like(self.finished) if self.failed is None else self.failed & np.isnan(values)
        runs = self.finished | failed
        # Unless `pairwise`, the means use only the seeds that all variants have, if there are any.
        shared = runs.all(axis=0)
        if not self.pairwise and shared.any():
            runs &= shared
        missing = runs & np.isnan(values) & ~failed
        unfinished = np.zeros(values.shape, dtype=np.int64)
        limits = values
        if metric in RECOVERY_TIMES and UNFINISHED_RECOVERIES in self.metrics:
            unfinished = np.nan_to_num(self._raw_values(UNFINISHED_RECOVERIES)).astype(np.int64) * runs
            missing &= unfinished > 0  # otherwise nothing failed, so there was no recovery to measure
            has_limits = LOWER_LIMITS[metric] in self.metrics  # earlier releases saved none
            limits = np.where(unfinished > 0, self._raw_values(LOWER_LIMITS[metric]) if has_limits else np.nan, values)
        elif metric in (*LOWER_LIMITS.values(), "detection_delay_mean") or np.isnan(values).all():
            missing[:] = False  # there was no event to measure, or the metric does not apply to these inputs
        return Omissions(
            runs=runs,
            used=runs & np.isfinite(values),
            missing=missing,
            infinite=runs & np.isinf(values),
            failed=runs & failed,
            unfinished=unfinished,
            limits=np.where(runs, limits, np.nan),
            barred=barred(self, metric, values),
        )

    def warn(self, metrics: str | Iterable[str] | None = None) -> None:
        """Issue one warning about the NaN and infinite values of the metrics that were not yet warned of."""
        names = [name for name in self.select(metrics) if name not in self._warned]
        self._warned.update(names)
        findings = list(filter(None, map(self._finding, names)))
        if not findings:
            return
        shown = findings[:_MAX_METRICS_WARNED]
        if further := len(findings) - len(shown):
            shown.append(f"values are also missing in {counted(further, 'further metric')}")
        message = (
            f"{'; '.join(shown)}. The means leave out those runs, so a variant that lacks them is not ranked, and its "
            "differences are not distinguishable. Give each run a finite value, such as an upper bound."
        )
        emit_warnings([Notice("missing-metric", message, len(findings))])

    def _finding(self, metric: str) -> str:
        """Say in how many runs a metric is NaN or infinite, or return ""."""
        omissions = self.omissions(metric)
        # A variant without any value has no mean that could mislead. It may simply lack the feature that is measured.
        missing = (omissions.missing & ~omissions.cut_off)[omissions.used.any(axis=1)]
        counts = {"NaN": int(missing.sum()), "infinite": int(omissions.infinite.sum())}
        parts = [f"{kind} in {counted(count, 'run')}" for kind, count in counts.items() if count]
        return f"{metric} is {joined(parts)}" if parts else ""

    @cached_property
    def finished(self) -> Mask:
        """bool[variants, seeds]: the runs that exist."""
        finished = np.zeros((len(self.keys), len(self.seeds)), dtype=np.bool_)
        finished[self._cells] = True
        return finished

    @cached_property
    def seed_independent(self) -> Mask:
        """bool[variants]: the variants that the seed does not affect. Differences between them are exact."""
        if not isinstance(self.exact, int):
            return np.array(self.exact, dtype=np.bool_)
        independent = np.zeros(len(self.keys), dtype=np.bool_)
        for variant, runs in self.runs[list(self.metrics)].groupby(self.variants):
            independent[variant] = len(runs) >= self.exact and (len(runs) == 1 or statistics.identical_runs(runs))
        return independent

    def intervals(self, metric: str) -> pd.DataFrame:
        """Return the mean of each variant with its confidence interval and the number of seeds that have a value."""
        if metric not in self._intervals:
            values = self.values(metric)
            rows = []
            for variant_values, is_used in zip(values, self.omissions(metric).used, strict=True):
                sample = variant_values[is_used]
                interval = astuple(statistics.mean_interval(sample, self.blocks)) if len(sample) else (np.nan,) * 3
                rows.append((metric, *interval, len(sample)))
            frame = pd.DataFrame(rows, columns=list(_SUMMARY_COLUMNS))
            lowest, highest = possible_range(metric)
            if not ((values < lowest) | (values > highest)).any():
                # With few seeds the interval is symmetric. Cutting off impossible values keeps its coverage.
                frame[["low", "high"]] = frame[["low", "high"]].clip(lowest, highest)
            self._intervals[metric] = frame
        return self._intervals[metric].copy()

    def means(self, metrics: str | Iterable[str] | None = None) -> pd.DataFrame:
        """Return the keys, and a column with the means of `intervals` for each metric."""
        names = self.select(metrics)
        self.warn(names)
        columns = {name: self.intervals(name)["mean"] for name in names}
        return self._with_keys(pd.DataFrame(columns, index=range(len(self.keys))))

    def lower_limits(self, metric: str) -> pd.Series:
        """Return the mean of each variant, or its lower limit if it has one because of unfinished recoveries."""
        omissions = self.omissions(metric)
        return self.intervals(metric)["mean"].mask(omissions.bounded, omissions.mean_limits)

    def ranked_means(self, metrics: Iterable[str]) -> pd.DataFrame:
        """Return the means from which to choose a winner, by the first key. Means that cannot be ranked are NaN."""
        names = self.select(metrics)
        self.warn(names)
        columns = {name: self.lower_limits(name).where(self.omissions(name).ranked) for name in names}
        return pd.DataFrame(columns).set_axis(self.keys.iloc[:, 0].tolist())

    def summary(self, metric: str | None = None) -> pd.DataFrame:
        """Return the keys and `intervals`. If `pairwise`, by metric; otherwise by variant, for those that have runs."""
        self.warn(metric)
        frames = list(map(self.intervals, self.select(metric)))
        rows = pd.concat(frames) if frames else pd.DataFrame(columns=list(_SUMMARY_COLUMNS))
        if not self.pairwise:
            rows = rows[rows.index.isin(self.variants)].sort_index(kind="stable")
        return self._with_keys(rows)

    def differences(self, baselines: Ints, describe: Callable[[int], str], metric: MetricNames) -> pd.DataFrame:
        """Return each variant's paired difference from the variant with the number in `baselines`, by metric."""
        rows = []
        row_variants = []
        self.warn(metric)
        for name in self.select(metric):
            for variant, (gap, count) in sorted(self.tests(name, baselines).items()):
                baseline = describe(baselines[variant])
                test = (gap.p_value, gap.distinguishable, gap.verdict)
                rows.append((baseline, name, *astuple(gap.interval), *test, count))
                row_variants.append(variant)
        return self._with_keys(pd.DataFrame(rows, columns=list(_DIFFERENCE_COLUMNS), index=row_variants))

    def tests(self, metric: str, baselines: Ints) -> dict[int, tuple[statistics.Difference, int]]:
        """Return the rows of `differences` for one metric, by variant, each with its number of pairs."""
        key = metric, baselines.tobytes()
        if key not in self._tests:
            self._tests[key] = self._run_tests(metric, baselines)
        return self._tests[key]

    @cached_property
    def _tests(self) -> dict[tuple[str, bytes], dict[int, tuple[statistics.Difference, int]]]:
        """The results of `tests` so far. A text, a table and a plot ask for the same ones."""
        return {}

    def _run_tests(self, metric: str, baselines: Ints) -> dict[int, tuple[statistics.Difference, int]]:
        seeds = self._paired_seeds()
        values = np.ma.masked_invalid(self._raw_values(metric)).filled(np.nan)[:, seeds]
        # By variant, the number of seeds for which both it and its baseline have a value.
        pairs = np.isfinite(values - values[baselines]).sum(axis=1)
        has_other_baseline = baselines != np.arange(len(baselines))
        compared = np.flatnonzero(has_other_baseline & (pairs > 0))
        gaps = self._gaps(metric, values, compared, baselines)
        found = {variant: (gap, pairs[variant]) for variant, gap in zip(compared.tolist(), gaps, strict=True)}
        return found | self._gaps_of_limits(metric, seeds, baselines)

    def seeds_needed(self, baselines: Ints) -> int:
        """Return the fewest seeds with which a difference from a baseline can be significant; 1 if all are exact."""
        is_exact = self.seed_independent & self.seed_independent[baselines]
        return statistics.seeds_needed(int((~is_exact & (baselines != np.arange(len(baselines)))).sum()))

    def differs(self, metric: str, baselines: Ints) -> bool:
        """Return whether any of `tests` is distinguishable. It skips the tests if none of them could pass."""
        values = self.used_values(metric)
        gaps = values - values[baselines]
        is_unequal = np.nan_to_num(gaps).any(axis=1)
        is_exact = self.seed_independent & self.seed_independent[baselines]
        is_tested = np.isfinite(gaps).any(axis=1) & ~is_exact & (baselines != np.arange(len(baselines)))
        has_enough_seeds = bool(self.blocks) or len(self.seeds) >= statistics.seeds_needed(int(is_tested.sum()))
        if not (is_unequal & (is_exact | has_enough_seeds)).any():
            return False
        return any(gap.distinguishable for gap, _ in self.tests(metric, baselines).values())

    def _paired_seeds(self) -> Any:
        """Return an index of the seeds to compare: all if `pairwise`, and else those that all variants finished."""
        if self.pairwise:
            return slice(None)
        ascending = np.argsort(self.seeds)
        finished_by_all = self.finished[:, ascending].all(axis=0)
        return ascending[finished_by_all]

    def _gaps(self, metric: str, values: Floats, compared: Ints, baselines: Ints) -> list[statistics.Difference]:
        """Return the difference of each variant in `compared` from its baseline. `values` is by variant and seed."""
        their_baselines = baselines[compared]
        exact = self.seed_independent[compared] & self.seed_independent[their_baselines]
        gaps = statistics.paired_differences(values[compared], values[their_baselines], exact=exact, blocks=self.blocks)

        # A difference is undecided if the values that the two means omit could reverse it.
        omissions = self.omissions(metric)
        omit_other_runs = omissions.differ(baselines)[compared]
        is_understated = omissions.understated[compared] | omissions.understated[their_baselines]
        is_unequal = np.array([gap.verdict != "equal" for gap in gaps], dtype=np.bool_)
        is_undecided = omit_other_runs | (is_understated & is_unequal)
        for position in np.flatnonzero(is_undecided).tolist():
            gaps[position] = replace(gaps[position], p_value=np.nan, verdict="not distinguishable")
        return gaps

    def _gaps_of_limits(self, metric: str, seeds: Any, baselines: Ints) -> dict[int, tuple[statistics.Difference, int]]:
        """Return the differences that unfinished recoveries cannot reverse, with their numbers of pairs, by variant.

        One side must be complete, and the lower limits of the other side must be higher. Longer recoveries would only
        widen such a difference.
        """
        omissions = self.omissions(metric)
        if not omissions.bounded.any():
            return {}
        limits = omissions.limits[:, seeds]
        pairs = np.isfinite(limits - limits[baselines]).sum(axis=1)
        compared = np.flatnonzero((baselines != np.arange(len(baselines))) & (pairs > 0))
        exact = self.seed_independent[compared] & self.seed_independent[baselines[compared]]
        gaps = statistics.paired_differences(limits[compared], limits[baselines[compared]], exact=exact)
        is_complete = ~omissions.understated & ~omissions.lost.any(axis=1)
        found = {}
        for variant, gap in zip(compared.tolist(), gaps, strict=True):
            slower, faster = (variant, baselines[variant]) if gap.interval.mean > 0 else (baselines[variant], variant)
            if omissions.bounded[slower] and is_complete[faster] and gap.distinguishable:
                found[variant] = gap, int(pairs[variant])
        return found

    def differences_from(self, baseline: str | None, metric: MetricNames) -> pd.DataFrame:
        """Return `differences` from the variant with this name, by default the first."""
        names = self.keys.iloc[:, 0].tolist()
        return self.differences(self.baselines_named(baseline), names.__getitem__, metric).drop(columns="pairs")

    def baselines_named(self, baseline: str | None) -> Ints:
        """Return for every variant the number of the variant with this name, by default of the first."""
        names = self.keys.iloc[:, 0].tolist()
        if baseline is not None and baseline not in names:
            raise UnknownName(str(self.keys.columns[0]), baseline, names)
        return np.full(len(names), 0 if baseline is None else names.index(baseline))

    def _raw_values(self, metric: str) -> Floats:
        values = np.full((len(self.keys), len(self.seeds)), np.nan)
        values[self._cells] = self.runs[self.select(metric)[0]].to_numpy(np.float64)
        return values

    @cached_property
    def _cells(self) -> tuple[Ints, Ints]:
        """The row and the column of each run in an array of shape [variants, seeds]."""
        return self.variants, pd.Index(self.seeds).get_indexer(self.runs["seed"])

    def _with_keys(self, rows: pd.DataFrame) -> pd.DataFrame:
        """Put the key columns in front of rows whose index holds variant numbers."""
        keys = self.keys.take(rows.index.to_numpy(np.int64))
        return with_keys(keys.reset_index(drop=True), rows.reset_index(drop=True))


def with_keys(keys: pd.DataFrame, values: pd.DataFrame) -> pd.DataFrame:
    """Join two frames side by side. A key with the name of a value column gets the suffix "_parameter"."""
    renamed = keys.rename(columns={name: f"{name}_parameter" for name in keys if name in values})
    return pd.concat([renamed, values], axis="columns")
