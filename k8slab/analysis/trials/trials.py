"""The results of any experiment: the value of each metric by variant and seed, and the values that are missing."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import astuple, dataclass, field, replace
from functools import cached_property
from typing import Any, Final

import numpy as np
import pandas as pd

from k8slab._results import built, users_copies
from k8slab.analysis.frames.run_metrics import is_wait, outcome_of
from k8slab.analysis.runtime.metric_text import possible_range
from k8slab.analysis.trials import statistics
from k8slab.analysis.trials.added_columns import OverwriteCheck, aligned_columns
from k8slab.analysis.trials.omissions import Omissions
from k8slab.analysis.trials.question import MetricNames
from k8slab.analysis.trials.records import record_of
from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.domain.metrics.directions import HIGHER, LOWER, as_cost
from k8slab.domain.metrics.metric import Guardrail, Metric
from k8slab.domain.metrics.run_metrics import JOB_TIMES, OVERFILLED, STRANDED
from k8slab.domain.metrics.study_metrics import SOURCES, guardrail_rank
from k8slab.domain.notices import Notice, emit_warnings
from k8slab.errors import InputError, UnknownName
from k8slab.units import counted, joined

_SUMMARY_COLUMNS: Final = ("metric", "mean", "low", "high", "seeds")
_DIFFERENCE_COLUMNS: Final = (
    "baseline", "metric", "difference", "low", "high", "p_value", "distinguishable", "verdict", "pairs",
)  # fmt: skip
_MAX_METRICS_WARNED: Final = 3


@users_copies("keys", "runs")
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
    records     : by metric, what it means. Without an entry, its name decides
    users_frame : the user's copy of `runs`. A column that only it has is a metric if it is asked for by name
    overwrites  : warns of the metrics that the user has overwritten
    times       : the metrics that are wall-clock times, and so differ between equal runs
    yielding    : the metrics that count as added columns once the user has overwritten them
    random_failures : the variants that draw failures. They are never exact, because another seed may draw a worse one
    random_inputs   : the variants that draw anything. Another seed may show a wait that these have not
    omitted_workflows : int64[variants, seeds or 1]: the result of that function for each run, if any omits workflows
    backlogs    : for each run whose backlog grew, its variant and the fields of its `BacklogGrowth`

    An outage that the end of a run cut short counts with its elapsed time, and a guardrail that a run lacks is 0.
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
    records: Mapping[str, Metric] = field(default_factory=dict)
    users_frame: pd.DataFrame | None = None
    overwrites: OverwriteCheck | None = field(default=None, kw_only=True, repr=False)
    times: Sequence[str] = field(default=(), kw_only=True)
    yielding: Sequence[str] = field(default=(), kw_only=True)
    random_failures: Sequence[int] = field(default=(), kw_only=True)
    random_inputs: Sequence[int] = field(default=(), kw_only=True)
    omitted_workflows: Ints | None = field(default=None, kw_only=True)
    backlogs: Sequence[Sequence[Any]] = field(default=(), kw_only=True)
    # The metrics that `warn` has checked, so that each is reported only once.
    _warned: set[str] = field(default_factory=set, init=False)
    # The cached results of `omissions` and `intervals`, by `cache_key`.
    _omissions: dict[str, Omissions] = field(default_factory=dict, init=False)
    _intervals: dict[str, pd.DataFrame] = field(default_factory=dict, init=False)

    built_keys = built("keys")
    built_runs = built("runs")

    @classmethod
    def by_name(
        cls,
        runs: pd.DataFrame,
        key: str,
        names: Sequence[str],
        metrics: Iterable[str],
        exact: int | Sequence[bool],
        **fields: Any,
    ) -> Trials:
        """Return the trials of variants that are named in the column `key`. `fields` are the optional ones."""
        variants = pd.Index(list(names)).get_indexer(runs[key])
        seeds = runs["seed"].unique().tolist()
        return cls(pd.DataFrame({key: list(names)}), seeds, list(metrics), runs, variants, exact, **fields)

    def share_statistics(self, other: Trials) -> None:
        """Use the cached statistics of trials with the same runs and records. Their added columns may differ."""
        vars(self).update({name: getattr(other, name) for name in ("_warned", "_omissions", "_intervals", "_tests")})

    def select(self, metrics: str | Iterable[str] | None) -> list[str]:
        """Return the named metrics, or all for None. Raises UnknownName for any other name."""
        if metrics is None:
            return list(self.metrics)
        names = [metrics] if isinstance(metrics, str) else list(metrics)
        for name in names:
            if name not in self.metrics and name not in self.added:
                raise UnknownName("metric", name, [*self.metrics, *self.added])
        return names

    @property
    def seed_noun(self) -> str:
        """The word for one repetition in a text."""
        return "sample" if self.blocks else "seed"

    @property
    def added(self) -> list[str]:
        """The columns that the user has added so far."""
        return [] if self.users_frame is None else list(filter(self.is_added, self.users_frame.columns.unique()))

    def is_added(self, name: str) -> bool:
        """Return whether a name is one of `added`."""
        frame = self.users_frame
        if frame is None or not isinstance(name, str) or name not in frame:
            return False
        if name in self.yielding and self.overwrites is not None:
            return self.overwrites.is_changed(name, [*self.built_keys, "seed"])
        return name not in self.built_runs

    def cache_key(self, metric: str) -> str:
        """Return the key for what is computed from a metric. It changes with the values of an added column."""
        return f"{metric} {hash(self.by_run(metric).tobytes())}" if self.is_added(metric) else metric

    def by_run(self, metric: str) -> Floats:
        """Return float64[runs]: a column of `runs`, or the current values of an added one."""
        if not self.is_added(metric):
            return np.asarray(self.built_runs[self.select(metric)[0]].to_numpy(np.float64))
        column = aligned_columns(self.users_frame, [metric], self.built_runs)[metric].infer_objects()
        if not pd.api.types.is_numeric_dtype(column):
            raise InputError(f"the added column {metric!r} cannot be a metric, because it does not hold numbers")
        return np.asarray(column.to_numpy(np.float64, na_value=np.nan))

    def record(self, metric: str) -> Metric:
        """Return the label, the unit, the direction and the other facts of a column."""
        if metric in self.records:
            return self.records[metric]
        return record_of(metric, () if self.is_added(metric) else SOURCES)

    def column(self, name: str) -> str:
        """Return the column of a built-in metric, or "" if there is none. A user's metric may have taken its name."""
        return self._built_in_columns.get(name, "")

    @cached_property
    def _built_in_columns(self) -> dict[str, str]:
        records = {column: self.record(column) for column in self.metrics}
        return {record.name: column for column, record in records.items() if record.is_copy or not record.is_users}

    @cached_property
    def user_metrics(self) -> list[str]:
        """The metrics that the user defined."""
        return [column for column in self.metrics if self.record(column).is_users]

    @cached_property
    def guardrails(self) -> dict[str, Guardrail]:
        """The columns that are guardrails, in the order of their definitions."""
        columns = sorted(self.metrics, key=lambda column: guardrail_rank(self.record(column).name))
        return {column: guardrail for column in columns if (guardrail := self.record(column).guardrail)}

    @cached_property
    def impossible(self) -> Mask:
        """bool[variants]: whether the policy put more requests on a node than its capacity, in any run."""
        return np.asarray(self._counts(OVERFILLED).any(axis=1))

    @cached_property
    def excluded(self) -> Mask:
        """bool[variants]: the `impossible` variants, unless the whole study overcommits, which favors none."""
        return self.impossible & ~self.impossible.all()

    @cached_property
    def omits_workflows(self) -> Mask:
        """bool[variants, seeds]: the runs that omit a workflow as too large, which another variant measures."""
        too_large = self._counts("jobs_too_large")
        measured = self._counts("workflows_completed") + self._counts("workflows_unfinished")
        omits = np.zeros_like(self.finished)
        if too_large.any():
            for rival in np.flatnonzero(measured.any(axis=1)):
                omits |= (too_large > too_large[rival]) & (measured < measured[rival])
        return omits

    def _omitted(self, metric: str) -> Ints:
        """Return int64[variants, seeds]: a code for the workflows that each value of a metric leaves out, or 0."""
        omitted = np.zeros(self.finished.shape, dtype=np.int64)
        if self.omitted_workflows is not None and self._is_workflow_time(metric):
            omitted[:] = self.omitted_workflows
        return omitted

    def _is_workflow_time(self, metric: str) -> bool:
        name = self.record(metric).name
        return name.startswith("workflow_jct_") and self.column(name) == metric

    def values(self, metric: str) -> Floats:
        """Return float64[variants, seeds], with NaN where there is no finite value."""
        self.warn_unasked([metric])
        values = self._counted_values(metric)
        return np.where(np.isfinite(values), values, np.nan)

    def used_values(self, metric: str) -> Floats:
        """Return float64[variants, seeds], with NaN where the means leave out a run. It issues no warning."""
        return self.omissions(metric).values

    def used_means(self, metric: str) -> Floats:
        """Return float64[variants]: the mean of `used_values`, or NaN."""
        return self.omissions(metric).means

    def rankable_means(self, metric: str) -> Floats:
        """Return `used_means`, with NaN for the variants that are not ranked."""
        return np.where(self.omissions(metric).ranked, self.used_means(metric), np.nan)

    def omissions(self, metric: str) -> Omissions:
        """Return what the means of a metric leave out."""
        if (key := self.cache_key(metric)) not in self._omissions:
            self._omissions[key] = self._find_omissions(metric)
        return self._omissions[key]

    def _find_omissions(self, metric: str) -> Omissions:
        record = self.record(metric)
        values = self._counted_values(metric)
        failed = np.zeros_like(self.finished) if self.failed is None else self.failed & np.isnan(values)
        runs = self.finished | failed
        # Unless `pairwise`, the means use only the seeds that all variants have, if there are any.
        shared = runs.all(axis=0)
        if not self.pairwise and shared.any():
            runs &= shared
        missing = runs & np.isnan(values) & ~failed
        unfinished = self._counts(record.outages.unfinished if record.outages else "") * runs
        if record.needs_event:
            missing &= unfinished > 0  # otherwise nothing happened that could be measured
        elif np.isnan(values).all():
            missing[:] = False  # the metric does not apply to these inputs
        # A loaded result may lack the elapsed times.
        has_elapsed = bool(record.outages and self.column(record.outages.elapsed))
        real = self.column(record.outages.real if record.outages else "")
        omissions = Omissions(
            values=np.where(runs & np.isfinite(values), values, np.nan),
            runs=runs,
            missing=missing,
            infinite=runs & np.isinf(values),
            failed=runs & failed,
            unfinished=unfinished,
            left_out=np.zeros_like(unfinished) if has_elapsed else unfinished,
            spurious=self._counts(record.outages.spurious if record.outages else "") * runs,
            real=self._raw_values(real) if real else values,
            stranded=self._counts(STRANDED if record.name.startswith(JOB_TIMES) else "") * runs,
            omitted=self._omitted(metric),
            barred=self.excluded,
        )
        if self.excluded.any() and record.direction:
            # A text may still give the harm that an impossible variant has caused.
            costs = as_cost(omissions.means, record.direction)
            is_behind = costs > np.nanmin(costs[~self.excluded], initial=np.inf)
            return replace(omissions, barred=self.excluded & ~is_behind)
        return omissions

    def _counts(self, name: str) -> Ints:
        """Return int64[variants, seeds]: a built-in count, which is 0 where it is absent."""
        column = self.column(name)
        counts = np.nan_to_num(self._raw_values(column)) if column else np.zeros(self.finished.shape)
        return np.ceil(counts).astype(np.int64)  # a sweep of experiments has their means

    def _counted_values(self, metric: str) -> Floats:
        """Return `_raw_values`, with the elapsed times of unfinished outages, and with 0 for absent guardrails.

        A completion time that covers fewer workflows than that of another variant is NaN, so that it cannot win.
        """
        record = self.record(metric)
        values = self._raw_values(metric)
        if self._is_workflow_time(metric):
            return np.where(self.omits_workflows, np.nan, values)
        if record.outages and (elapsed := self.column(record.outages.elapsed)):
            return np.where(self._counts(record.outages.unfinished) > 0, self._raw_values(elapsed), values)
        if record.is_zero_if_absent and not np.isnan(values).all():
            assert record.guardrail is not None
            is_zero = self.finished & np.isnan(values)
            for consequence in record.guardrail.signs:
                is_zero &= self._counts(consequence) == 0
            return np.where(is_zero, 0.0, values)
        return values

    def warn(self, metrics: str | Iterable[str] | None = None) -> None:
        """Warn of the metrics that were overwritten, or have NaN or infinite values. No warning is repeated."""
        selected = self.select(metrics)
        self.warn_of_overwrites(selected)
        names = [name for name in selected if self.cache_key(name) not in self._warned]
        self._warned.update(map(self.cache_key, names))
        findings = list(filter(None, map(self._finding, names)))
        if not findings:
            return
        shown = findings[:_MAX_METRICS_WARNED]
        if further := len(findings) - len(shown):
            shown.append(f"values are also missing in {counted(further, 'further metric')}")
        message = f"{'; '.join(shown)}. The means leave out those runs, so a variant that lacks them is not ranked."
        if any(self.record(name).is_users and self._finding(name) for name in names):
            message += " Give each run a finite value, such as an upper bound."
        emit_warnings([Notice("missing-metric", message, len(findings))])

    def warn_unasked(self, metrics: Sequence[str]) -> None:
        """Like `warn`, for metrics that the user may not have asked for.

        The user cannot repair a built-in metric, and tables and plots mark its missing values. So these get no warning.
        """
        self.warn_of_overwrites(self.select(metrics))
        self.warn([name for name in metrics if self.record(name).is_users])

    def warn_of_overwrites(self, metrics: Iterable[str]) -> None:
        """Warn of the metrics that keep their values although the user has overwritten them."""
        if self.overwrites is not None:
            self.overwrites.warn([name for name in metrics if name not in self.yielding], [*self.built_keys, "seed"])

    def _finding(self, metric: str) -> str:
        """Say in how many runs a metric is NaN or infinite, or return ""."""
        omissions = self.omissions(metric)
        # A variant without any value has no mean that could mislead. It may simply lack the feature that is measured.
        misleads = omissions.missing[omissions.used.any(axis=1)].any()
        counts = {"NaN": int(omissions.missing.sum()) if misleads else 0, "infinite": int(omissions.infinite.sum())}
        parts = [f"{kind} in {counted(count, 'run')}" for kind, count in counts.items() if count]
        return f"{metric} is {joined(parts)}" if parts else ""

    @cached_property
    def finished(self) -> Mask:
        """bool[variants, seeds]: the runs that exist."""
        finished = np.zeros((len(self.built_keys), len(self.seeds)), dtype=np.bool_)
        finished[self._cells] = True
        return finished

    @cached_property
    def seed_independent(self) -> Mask:
        """bool[variants]: the variants that the seed does not affect. Differences between them are exact."""
        if not isinstance(self.exact, int):
            return np.array(self.exact, dtype=np.bool_) & ~self._draws_failures
        independent = np.zeros(len(self.built_keys), dtype=np.bool_)
        for variant, runs in self.built_runs[list(self.metrics)].groupby(self.variants):
            independent[variant] = len(runs) >= self.exact and (len(runs) == 1 or statistics.identical_runs(runs))
        return independent & ~self._draws_failures

    @property
    def _draws_failures(self) -> Mask:
        return np.isin(np.arange(len(self.built_keys)), self.random_failures)

    def exact_in(self, *metrics: str) -> Mask:
        """Return the `seed_independent` variants that are exact in these metrics, which may be times or added."""
        if any(metric in self.times for metric in metrics):
            return np.zeros_like(self.seed_independent)
        exact = self.seed_independent.copy()
        for metric in filter(self.is_added, metrics):
            with suppress(InputError):  # A column of labels is no metric.
                runs = map(np.compress, self.finished, self._raw_values(metric), strict=False)
                exact &= [len(own) < 2 or statistics.identical_runs(own) for own in runs]
        return exact

    @property
    def is_exact(self) -> bool:
        """Whether every variant is exact in every metric and added column."""
        return bool(self.exact_in(*self.times, *self.added).all())

    def intervals(self, metric: str) -> pd.DataFrame:
        """Return the mean of each variant with its confidence interval and the number of seeds that have a value."""
        self.warn_unasked([metric])
        if (key := self.cache_key(metric)) not in self._intervals:
            values = self.values(metric)
            rows = []
            for variant_values, is_used in zip(values, self.omissions(metric).used, strict=True):
                sample = variant_values[is_used]
                interval = astuple(statistics.mean_interval(sample, self.blocks)) if len(sample) else (np.nan,) * 3
                rows.append((metric, *interval, len(sample)))
            frame = pd.DataFrame(rows, columns=list(_SUMMARY_COLUMNS))
            lowest, highest = (0.0, np.inf) if metric in self.times else possible_range(metric)
            if not ((values < lowest) | (values > highest)).any():
                # With few seeds the interval is symmetric. Cutting off impossible values keeps its coverage.
                frame[["low", "high"]] = frame[["low", "high"]].clip(lowest, highest)
            self._intervals[key] = frame
        return self._intervals[key].copy()

    def means(self, metrics: str | Iterable[str] | None = None) -> pd.DataFrame:
        """Return the keys, and a column with the means of `intervals` for each metric."""
        names = self.select(metrics)
        self.warn(names)
        columns = {name: self.intervals(name)["mean"] for name in names}
        return self._with_keys(pd.DataFrame(columns, index=range(len(self.built_keys))))

    def ranked_means(self, metrics: Iterable[str]) -> pd.DataFrame:
        """Return the means from which to choose a winner, by the first key. Means that cannot be ranked are NaN."""
        names = self.select(metrics)
        self.warn(names)
        columns = {name: self.intervals(name)["mean"].where(self.omissions(name).ranked) for name in names}
        return pd.DataFrame(columns).set_axis(self.built_keys.iloc[:, 0].tolist())

    def summary(self, metric: MetricNames = None) -> pd.DataFrame:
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
        key = self.cache_key(metric), baselines.tobytes()
        if key not in self._tests:
            self._tests[key] = self._run_tests(metric, baselines)
        return self._tests[key]

    @cached_property
    def _tests(self) -> dict[tuple[str, bytes], dict[int, tuple[statistics.Difference, int]]]:
        """The results of `tests` so far. A text, a table and a plot ask for the same ones."""
        return {}

    def _run_tests(self, metric: str, baselines: Ints) -> dict[int, tuple[statistics.Difference, int]]:
        values = np.ma.masked_invalid(self._counted_values(metric)).filled(np.nan)[:, self._paired_seeds()]
        # By variant, the number of seeds for which both it and its baseline have a value.
        pairs = np.isfinite(values - values[baselines]).sum(axis=1)
        has_other_baseline = baselines != np.arange(len(baselines))
        compared = np.flatnonzero(has_other_baseline & (pairs > 0))
        gaps = self._gaps(metric, values, compared, baselines)
        return {variant: (gaps[variant], pairs[variant]) for variant in compared.tolist()}

    def test_groups(self, metric: str, variants: Iterable[int], references: Ints) -> statistics.Difference | None:
        """Test the mean of some variants against that of as many references, without correction.

        Return None if a mean is incomplete or impossible, if the sides strand or omit different work, or if no seed
        has all values.
        """
        omissions = self.omissions(metric)
        sides = np.array([list(variants), references])
        values = omissions.values[sides].mean(axis=1)
        if not omissions.complete[sides].all() or self.excluded[sides].any() or np.isnan(values.sum(axis=0)).all():
            return None
        if np.diff(omissions.stranded[sides], axis=0).any() or np.diff(omissions.omitted[sides], axis=0).any():
            return None
        exact = self.exact_in(metric)[sides].all()
        (gap,) = statistics.paired_differences(values[:1], values[1], exact=exact, blocks=self.blocks)
        if gap.verdict == "equal" and self._is_unseen_harm(metric, sides.ravel().tolist()):
            return gap.as_unseen()
        return None if gap.distinguishable and any(map(omissions.flatters_either, *sides, strict=False)) else gap

    def seeds_needed(self, baselines: Ints, *metrics: str) -> int:
        """Return the fewest seeds with which a difference from a baseline can be significant; 1 if all are exact."""
        is_exact = self._are_exact_pairs(baselines, *metrics)
        is_tested = ~is_exact & ~self.excluded & (baselines != np.arange(len(baselines)))
        return statistics.seeds_needed(int(is_tested.sum()))

    def differs(self, metric: str, baselines: Ints) -> bool:
        """Return whether any of `tests` is distinguishable. It skips the tests if none of them could pass."""
        values = self.used_values(metric)
        gaps = values - values[baselines]
        is_unequal = np.nan_to_num(gaps).any(axis=1)
        is_exact = self._are_exact_pairs(baselines, metric)
        is_tested = np.isfinite(gaps).any(axis=1) & ~is_exact & (baselines != np.arange(len(baselines)))
        is_tested &= self._are_ranked_pairs(metric, baselines)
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

    def _are_exact_pairs(self, baselines: Ints, *metrics: str) -> Mask:
        is_exact = self.exact_in(*metrics)
        return is_exact & is_exact[baselines]

    def _are_ranked_pairs(self, metric: str, baselines: Ints) -> Mask:
        """Return bool[variants]: whether each variant can be ranked against its baseline."""
        omissions = self.omissions(metric)
        is_unranked = omissions.lacks_worst_values | self.excluded
        return ~(omissions.omit_other_values(baselines) | is_unranked | is_unranked[baselines])

    def _gaps(self, metric: str, values: Floats, compared: Ints, baselines: Ints) -> dict[int, statistics.Difference]:
        """Return the difference of each variant in `compared` from its baseline. `values` is by variant and seed."""
        is_ranked = self._are_ranked_pairs(metric, baselines)[compared]
        gaps: dict[int, statistics.Difference] = {}
        # The variants that are not ranked stay out of the correction of the others' p-values.
        for family in compared[is_ranked], compared[~is_ranked]:
            references = baselines[family]
            exact = self._are_exact_pairs(baselines, metric)[family]
            tests = statistics.paired_differences(values[family], values[references], exact=exact, blocks=self.blocks)
            gaps.update(zip(family.tolist(), tests, strict=True))

        # A difference is undecided if a side is impossible, or if the values that the two means omit could reverse it.
        is_impossible = self.excluded | self.excluded[baselines]
        omissions = self.omissions(metric)
        omit_other_runs = omissions.omit_other_values(baselines)
        lacks_worst = omissions.lacks_worst_values | omissions.lacks_worst_values[baselines]
        for variant, gap in gaps.items():
            is_flattered = gap.distinguishable and omissions.flatters_either(variant, baselines[variant])
            may_reverse = omit_other_runs[variant] or (lacks_worst[variant] and gap.verdict != "equal") or is_flattered
            if is_impossible[variant] or may_reverse:
                gaps[variant] = replace(gap, p_value=np.nan, verdict="not ranked")
            elif gap.verdict == "equal" and self._is_unseen_harm(metric, [variant, baselines[variant]]):
                gaps[variant] = gap.as_unseen()
        return gaps

    def _is_unseen_harm(self, metric: str, variants: list[int]) -> bool:
        """Return whether other draws could worsen a metric of some variants, although it is the same in all runs.

        A failure can cause any harm. Other random inputs can cause a wait, but no restart or false alarm.
        """
        values = self.used_values(metric)[variants]
        values = values[np.isfinite(values)]
        if not len(values) or np.ptp(values):
            return False
        record = self.record(metric)
        has_failures = bool(self._draws_failures[variants].any())
        if not has_failures and not self.blocks and set(variants).isdisjoint(self.random_inputs):
            return False
        if record.is_copy and not has_failures:
            return is_wait(record.name)
        if record.is_users:
            return record.direction != HIGHER and not values.any()
        if is_wait(record.name):
            return True
        outcome = outcome_of(record.name)
        is_harm = (outcome is not None and outcome.is_harm) or (record.direction == LOWER and not values.any())
        return has_failures and is_harm

    def differences_from(self, baseline: str | None, metric: MetricNames) -> pd.DataFrame:
        """Return `differences` from the variant with this name, by default the first."""
        names = self.built_keys.iloc[:, 0].tolist()
        return self.differences(self.baselines_named(baseline), names.__getitem__, metric).drop(columns="pairs")

    def baselines_named(self, baseline: str | None) -> Ints:
        """Return for every variant the number of the variant with this name, by default of the first."""
        names = self.built_keys.iloc[:, 0].tolist()
        if baseline is not None and baseline not in names:
            raise UnknownName(str(self.built_keys.columns[0]), baseline, names)
        return np.full(len(names), 0 if baseline is None else names.index(baseline))

    def _raw_values(self, metric: str) -> Floats:
        values = np.full((len(self.built_keys), len(self.seeds)), np.nan)
        values[self._cells] = self.by_run(metric)
        return values

    @cached_property
    def _cells(self) -> tuple[Ints, Ints]:
        """The row and the column of each run in an array of shape [variants, seeds]."""
        return self.variants, pd.Index(self.seeds).get_indexer(self.built_runs["seed"])

    def _with_keys(self, rows: pd.DataFrame) -> pd.DataFrame:
        """Put the key columns in front of rows whose index holds variant numbers."""
        keys = self.built_keys.take(rows.index.to_numpy(np.int64))
        return with_keys(keys.reset_index(drop=True), rows.reset_index(drop=True))


def with_keys(keys: pd.DataFrame, values: pd.DataFrame) -> pd.DataFrame:
    """Join two frames side by side. A key with the name of a value column gets the suffix "_parameter"."""
    renamed = keys.rename(columns={name: f"{name}_parameter" for name in keys if name in values})
    return pd.concat([renamed, values], axis="columns")


def stacked(frames: Mapping[str, pd.DataFrame], key: str = "queue") -> pd.DataFrame:
    """Concatenate the frames of several variants, with the name of the variant in the first column `key`."""
    return pd.concat(frames, names=[key, None]).reset_index(level=key).reset_index(drop=True)
