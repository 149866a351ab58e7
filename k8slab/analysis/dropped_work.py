"""The work that a variant gave up against a baseline, which every text states beside the claim that favors the variant.

Most metrics improve if a variant places fewer pods, evicts running pods, finishes fewer jobs or serves less load. An
amount is a mean difference over the seeds that both sides have. It needs no test, because it describes the very runs
on which the claim rests. Variants are given by their numbers in `Trials`.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

import numpy as np

from k8slab.analysis.runtime.metric_text import format_metric
from k8slab.analysis.runtime.result_names import DISPLACED
from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.domain.directions import HIGHER, LOWER, as_cost, direction_of
from k8slab.units import joined, shortened

if TYPE_CHECKING:
    import pandas as pd

    from k8slab.experiments.trials import Trials

EVICTED: Final = "running_pods_evicted"
OCCUPIED: Final = "occupied_capacity_percent"
OVERFILLED: Final = "nodes_overfilled_by_policy"
RUNNING: Final = "running_mean"
UNREQUESTED_LOAD: Final = "unrequested_load_percent"
UNSTARTED_WAIT: Final = "unstarted_wait_max"
# A run has these metrics only if they apply to it. In a table of several runs, they are 0 for the others.
ZERO_IF_ABSENT: Final = (EVICTED, OVERFILLED, UNREQUESTED_LOAD, UNSTARTED_WAIT)
ADDED_METRICS: Final = (OCCUPIED, *ZERO_IF_ABSENT)
NODE_COUNTS: Final = ("nodes_used", "workload_nodes")

# One entry per kind of work, with the wording for each metric. The first metric that differs measures the kind.
_KINDS: Final = (
    {"placed": "leaves {amount} more pod{s} unplaced", "pods_never_placed": "leaves {amount} more pod{s} unscheduled"},
    {"pods_refused": "has {amount} more admission rejection{s}"},
    dict.fromkeys((EVICTED, "pods_evicted", "evictions", "memory_evictions"), "evicts {amount} more running pod{s}"),
    {"job_preemptions": "preempts jobs {amount} more time{s}"},
    {"jobs_unfinished": "leaves {amount} more job{s} unfinished", "failed_jobs": "has {amount} more failed job{s}"},
    {UNSTARTED_WAIT: "never starts a job that has waited {amount}"},
    {
        "unserved_percent": "leaves a further {amount} % of the load unserved",
        "overload_percent": "leaves a further {amount} % of the load unserved by CPU requests",
    },
    {"cpu_throttled_percent": "throttles a further {amount} % of the CPU demand"},
    {UNREQUESTED_LOAD: "requests no CPU for a further {amount} % of the load (which the overload leaves out)"},
)
_WORDING: Final = {metric: wording for kind in _KINDS for metric, wording in kind.items()}
_WORDING[OCCUPIED] = "occupies a further {amount} % of the cluster's capacity"
_WORDING[RUNNING] = "runs {amount} fewer pod{s} on average"
_ALLOCATED: Final = "_allocated_percent"
_WORDING[_ALLOCATED] = "allocates {amount} percentage point{s} less of the fullest resource"
# A smaller gap in the running pods can come from their waits.
_FAR_FEWER: Final = 0.8
# A smaller difference is a rounding error.
_TOLERANCE: Final = 1e-6
_MAX_NAMES: Final = 3


class Loss(NamedTuple):
    """The amount by which a variant is worse in one metric than the variant with the number `reference`."""

    metric: str
    amount: float
    reference: int


def with_added_last(runs: pd.DataFrame, custom: Container[str] = ()) -> pd.DataFrame:
    """Complete the `ADDED_METRICS` of a table of runs, and put them after the columns of earlier releases."""
    added = {}
    for metric in ADDED_METRICS:
        name = DISPLACED + metric if metric in custom else metric
        if name in runs:
            values = runs[name].fillna(0) if metric in ZERO_IF_ABSENT else runs[name]
            added[name] = values.astype(np.int64) if metric in (EVICTED, OVERFILLED) else values
    return runs.drop(columns=list(added)).assign(**added)


def added_after(runs: pd.DataFrame, last: str) -> list[str]:
    """Return the built-in `ADDED_METRICS` of a table. A user's metric of such a name precedes the column `last`."""
    later = runs.columns[runs.columns.get_loc(last) :] if last in runs else []
    return [name for name in later if name.removeprefix(DISPLACED) in ADDED_METRICS]


def with_dropped_work(trials: Trials, metrics: Iterable[str]) -> list[str]:
    """Return the metrics of a default table, with the capacity beside a count of nodes, and `dropped_work_columns`."""
    shown = [name for metric in metrics for name in (metric, *_capacity(trials, [metric]))]
    return list(dict.fromkeys([*shown, *dropped_work_columns(trials), *_allocation(trials, shown)]))


def dropped_work_columns(trials: Trials) -> list[str]:
    """Return the metrics that a default table must have: one for each kind of work in which the variants differ."""
    overfilled = [_built_in(trials, OVERFILLED)] if impossible(trials).any() else []
    # These two say what the overload and the waits leave out, which matters even if the variants agree.
    left_out = [name for name in (UNREQUESTED_LOAD, UNSTARTED_WAIT) if name in trials.metrics]
    return list(dict.fromkeys([*_differing(trials), *left_out, *overfilled]))


def losses(trials: Trials, variant: int, baselines: Ints | int, metrics: Sequence[str] = ()) -> list[Loss]:
    """Return what a variant gave up. `baselines` is one number, or the number of each variant's baseline.

    The baseline itself is measured against the best of the variants that are compared with it. Otherwise a design could
    hide its losses by coming first. If the `metrics` of the claim count nodes, occupying more capacity is a loss too.
    """
    baseline_of = np.broadcast_to(baselines, len(trials.keys))
    references = baseline_of[[variant]]
    if baseline_of[variant] == variant or impossible(trials)[baseline_of[variant]]:
        references = np.flatnonzero((baseline_of == baseline_of[variant]) & ~excluded(trials))
    found = []
    for metric in _measures(trials, metrics):
        costs = _undone(trials, metric)
        amounts = np.nan_to_num(_means(costs[variant] - costs[references]))
        if amounts.max(initial=0) > _TOLERANCE:
            found.append(Loss(metric, float(amounts.max()), int(references[amounts.argmax()])))
    return found


def dropped_work_text(
    trials: Trials,
    variants: Iterable[int],
    baselines: Ints | int,
    describe: Callable[[int], str],
    metrics: Sequence[str] = (),
) -> str:
    """Say what each of the favored `variants` gave up; empty if nothing. `describe` gives the name of a variant."""
    sentences = []
    for variant in dict.fromkeys(variants):
        by_reference: dict[int, list[str]] = {}
        for loss in losses(trials, variant, baselines, metrics):
            by_reference.setdefault(loss.reference, []).append(_clause(trials, variant, loss))
        for reference, clauses in by_reference.items():
            sentences.append(f"Against {describe(reference)}, {describe(variant)} {joined(clauses)}.")
    return " ".join(sentences)


def catch_text(trials: Trials, metrics: Sequence[str], shape: Sequence[int], describe: Callable[[int], str]) -> str:
    """Return what must follow a text that gives the best values of the parameters of a grid; empty if nothing.

    Each parameter is judged alone, against its first value, in the condition in which a favored value gave up most.
    """
    sentences = []
    numbers = np.arange(len(trials.keys)).reshape(shape)
    for axis, size in enumerate(shape):
        by_value = np.moveaxis(numbers, axis, 0).reshape(size, -1)  # int64[values, conditions]
        baselines = np.broadcast_to(numbers.take([0], axis), shape).ravel()
        variants = []
        for metric in metrics:
            means = _ranked_means(trials, metric)[by_value]
            # A text gives the average effect, or the strongest one.
            strongest = np.ma.masked_invalid(means).ptp(axis=0).argmax()
            for value in dict.fromkeys([*_best(_means(means), metric), *_best(means[:, strongest], metric)]):
                variants += by_value[value, _worst_conditions(trials, by_value, value, metrics)].tolist()
        sentences.append(dropped_work_text(trials, variants, baselines, describe, metrics))
    return " ".join(filter(None, [*sentences, impossible_text(trials, describe)]))


def _worst_conditions(trials: Trials, by_value: Ints, value: int, metrics: Sequence[str]) -> list[int]:
    """Return few conditions that together show each kind of work that one value of a parameter gave up."""
    conditions: list[int] = []
    for metric in _measures(trials, metrics):
        undone = np.where(excluded(trials), np.nan, _means(_undone(trials, metric)))[by_value]
        least = np.fmin.reduce(undone)
        reference = np.fmax(undone[0], least) if value else least
        amounts = np.nan_to_num(undone[value] - reference)
        if amounts.max() > _TOLERANCE and not (amounts[conditions] > _TOLERANCE).any():
            conditions.append(int(amounts.argmax()))
    return conditions


def favored(trials: Trials, metrics: Iterable[str]) -> list[int]:
    """Return the variants with the best mean of each metric that differs."""
    return [variant for metric in metrics for variant in _best(_ranked_means(trials, metric), metric)]


def _best(means: Floats, metric: str) -> list[int]:
    """Return the position of the best mean, or the first and last of a tie. Without a direction, both ends count."""
    if not _differ(means):
        return []
    positions = []
    for direction in [direction_of(metric)] if direction_of(metric) else [LOWER, HIGHER]:
        costs = as_cost(means, direction)
        positions += np.flatnonzero(costs == np.nanmin(costs))[[0, -1]].tolist()
    return positions


def _ranked_means(trials: Trials, metric: str) -> Floats:
    return np.where(trials.omissions(metric).ranked, _means(trials.used_values(metric)), np.nan)


def impossible(trials: Trials) -> Mask:
    """Return bool[variants]: whether the policy put more requests on a node than its capacity, in any run."""
    column = _built_in(trials, OVERFILLED)
    is_impossible = np.zeros(len(trials.keys), dtype=np.bool_)
    if column in trials.metrics:
        is_impossible[trials.variants[trials.runs[column].to_numpy() > 0]] = True
    return is_impossible


def excluded(trials: Trials) -> Mask:
    """Return bool[variants]: the `impossible` variants, unless the whole study overcommits, which favors none."""
    is_impossible = impossible(trials)
    return np.zeros_like(is_impossible) if is_impossible.all() else is_impossible


def barred(trials: Trials, metric: str, values: Floats) -> Mask:
    """Return the `excluded` variants that would win a metric. A text may still give the harm that one has caused."""
    is_excluded = excluded(trials)
    if not is_excluded.any() or not direction_of(metric):
        return is_excluded
    costs = as_cost(_means(values), direction_of(metric))
    return is_excluded & ~(costs > np.nanmin(costs[~is_excluded], initial=np.inf))


def impossible_text(trials: Trials, describe: Callable[[int], str]) -> str:
    """Name the `impossible` variants and the filter that they lack; empty if there are none."""
    names = [describe(variant) or "the policy" for variant in np.flatnonzero(impossible(trials)).tolist()]
    if not names:
        return ""
    return (
        f"With {shortened(names, _MAX_NAMES)}, requests exceed the capacity of nodes, because the filter "
        "NodeResourcesFit does not check them. Such a placement is impossible, and is no win."
    )


def _built_in(trials: Trials, metric: str) -> str:
    """Return the column of a built-in metric, whose own name a user's metric may have taken."""
    return DISPLACED + metric if DISPLACED + metric in trials.metrics else metric


def _capacity(trials: Trials, metrics: Sequence[str]) -> list[str]:
    """Return the column of the occupied capacity, if one of the metrics counts nodes of unequal size."""
    column = _built_in(trials, OCCUPIED)
    return [column] if column in trials.metrics and set(metrics) & set(NODE_COUNTS) else []


def _allocation(trials: Trials, metrics: Sequence[str]) -> list[str]:
    """Return the column of the fullest resource, if a policy hides refused large pods behind as many small ones."""
    names = [name for name in trials.metrics if name.endswith(_ALLOCATED)]
    # Other parameters may change the capacity, to which an allocation is relative.
    if list(trials.keys) != ["policy"] or "placed" not in trials.metrics or not names or set(names) & set(metrics):
        return []
    fullest = str(trials.runs[names].mean().fillna(0).idxmax())
    unplaced, free = (_means(_undone(trials, name))[~excluded(trials), None] for name in ("placed", fullest))
    return [fullest] if ((unplaced <= unplaced.T) & (free > free.T + _TOLERANCE)).any() else []


def _measures(trials: Trials, metrics: Sequence[str]) -> list[str]:
    """Return the columns that can show what a winner in these metrics gave up."""
    return [*_differing(trials), *_capacity(trials, metrics), *_allocation(trials, metrics)]


def _differing(trials: Trials) -> list[str]:
    metrics = []
    for kind in _KINDS:
        columns = [_built_in(trials, name) for name in kind if name in trials.metrics]
        metrics += [name for name in columns if _differ(_means(_undone(trials, name)))][:1]
    return [*metrics, RUNNING] if "pods_never_placed" not in metrics and _removes_replicas(trials) else metrics


def _removes_replicas(trials: Trials) -> bool:
    """Return whether an autoscaler runs far fewer pods than another, without a load that would show the harm."""
    if "autoscaler" not in trials.keys or RUNNING not in trials.metrics or "overload_percent" in trials.metrics:
        return False
    running = _means(trials.used_values(RUNNING))
    return _differ(running) and bool(np.nanmin(running) < _FAR_FEWER * np.nanmax(running))


def _undone(trials: Trials, metric: str) -> Floats:
    """Return float64[variants, seeds]: the work that was not done, apart from an amount that all variants share."""
    values = trials.used_values(metric)
    if metric == RUNNING or metric.endswith(_ALLOCATED):
        return -values
    if metric != "placed":
        return values
    # The variants of a sweep can have different workloads, and a parameter can take the name "pods".
    pods = "pods_result" if "pods" in trials.keys else "pods"
    return trials.used_values(pods) - values if pods in trials.metrics else -values


def _means(values: Floats) -> Floats:
    return np.asarray(np.ma.masked_invalid(values).mean(axis=1).filled(np.nan))


def _differ(means: Floats) -> bool:
    known = means[np.isfinite(means)]
    return len(known) > 1 and bool(np.ptp(known) > _TOLERANCE)


def _clause(trials: Trials, variant: int, loss: Loss) -> str:
    metric = _ALLOCATED if loss.metric.endswith(_ALLOCATED) else loss.metric.removeprefix(DISPLACED)
    if metric == UNSTARTED_WAIT:  # the two sides mean different jobs, so a difference would describe neither
        amount = format_metric(_means(trials.used_values(loss.metric))[variant], "s")
    elif loss.amount < 1:
        amount = np.format_float_positional(loss.amount, precision=2, fractional=False, trim="-")
    else:
        amount = f"{loss.amount:,.1f}".removesuffix(".0")
    return _WORDING[metric].format(amount=amount, s="" if amount == "1" else "s")
