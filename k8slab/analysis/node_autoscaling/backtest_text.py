"""The sentences that answer a backtest."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import numpy as np
import pandas as pd

from k8slab.analysis.node_autoscaling.backtest_metrics import OVERLOAD, REQUESTED, ZERO_IS_BEST
from k8slab.analysis.runtime.metric_text import format_metric, metric_label
from k8slab.analysis.trials.text import omission_sentences
from k8slab.units import counted, format_duration, joined

if TYPE_CHECKING:
    from k8slab.experiments.node_autoscaling.backtest import Backtest

_UNRANKED: Final = "the means are incomplete and cannot be ranked."


def answer(result: Backtest) -> str:
    """Name the cheapest variant and what it costs in other metrics."""
    text = _requests_and_wait(result) if result.cost_metric == REQUESTED else _cost_and_wait(result)
    text += _left_out(result, result.cost_metric) + _left_out(result, "pending_p95")
    # A high HPA target looks cheap, and no pod waits, because it runs too few pods for the load.
    if OVERLOAD in result.frame:
        text += _drawback(result, OVERLOAD, "of the CPU demand exceeded the requests of the serving pods")
    for metric in result.frame.filter(regex="response_time_missed_percent$"):
        goal = metric_label(str(metric).removesuffix("_missed_percent"))
        text += _drawback(result, str(metric), f"of the requests missed the {goal} goal")
        text += _assumed_range(result, str(metric).replace("_missed_percent", "_p99"))
    for name in elasticity_reporters(result):
        text += _provisioning(result, name)
    return text + _seed_note(result)


def _left_out(result: Backtest, metric: str) -> str:
    """Say what the means of a metric leave out. Each sentence starts with a space."""
    sentences = omission_sentences(result.trials, metric, result.names.__getitem__, metric_label(metric))
    return "".join(f" {sentence}" for sentence in sentences)


def elasticity_reporters(result: Backtest) -> list[str]:
    """Return the names of the `Elasticity` reporters whose metrics a backtest has."""
    names = [column.removesuffix("_jitter") for column in result.frame.columns if column.endswith(ZERO_IS_BEST)]
    # A user's own reporter may have a metric that ends in "_jitter", but not the other metrics of `Elasticity`.
    return [name for name in names if {f"{name}_under_timeshare", f"{name}_over_accuracy"} <= set(result.frame)]


def _provisioning(result: Backtest, reporter: str) -> str:
    """Name the variants with the least under-provisioning and the least over-provisioning."""
    text = ""
    for name in ("under_timeshare", "over_accuracy"):
        metric = f"{reporter}_{name}"
        means = result.trials.ranked_means([metric])[metric]
        unit = "% of the time" if name == "under_timeshare" else "replicas"
        if best := _lowest(means):
            text += f" The {metric_label(metric)} is lowest with {joined(best)}, at {means.min():,.2f} {unit}."
        text += _left_out(result, metric)
    return text


def _drawback(result: Backtest, metric: str, meaning: str) -> str:
    """Give a percentage for the cheapest variant, unless it is 0, and for the variant with the lowest percentage."""
    means = result.trials.ranked_means([result.cost_metric, metric])
    cost = means[result.cost_metric]
    percent = means[metric]
    # Among the variants with the lowest cost, those with the lowest percentage.
    cheapest = _lowest(percent[_lowest(cost)])
    if not cheapest or not percent[cheapest[0]]:
        return _left_out(result, metric)
    chosen = cheapest[0]
    best = _cheapest_of(_lowest(percent), cost)[0]
    text = f" With {chosen}, {percent[chosen]:.2f} % {meaning}"
    text += "." if best == chosen else f"; with {best}, {percent[best]:.2f} %."
    return text + _left_out(result, metric)


def _assumed_range(result: Backtest, p99: str) -> str:
    """Say how far the p99 of the cheapest variant depends on what `ResponseTime` assumed."""
    ends = [f"{p99}_low", f"{p99}_high"]
    cheapest = _lowest(result.trials.ranked_means([result.cost_metric])[result.cost_metric])
    if not cheapest or not set(ends) <= set(result.frame):
        return ""
    low, high = result.frame.loc[result.frame["autoscaler"] == cheapest[0], ends].mean()
    if not low < high:  # also true for NaN
        return ""
    return (
        f" With {cheapest[0]}, the {metric_label(p99)} is {format_metric(low, 'ms')} to {format_metric(high, 'ms')}, "
        "depending on the assumed sigma or balancer, which methods() names."
    )


def _requests_and_wait(result: Backtest) -> str:
    """Name the variants that request the least CPU of a fixed cluster, and compare their pending times."""
    means = result.trials.ranked_means([REQUESTED, "pending_p95", "pods_never_placed"])
    seeds = counted(result.frame["seed"].nunique(), "seed")
    text = f"Over {format_duration(result.until_ns)} and {seeds} on a fixed cluster, "
    least = _lowest(means[REQUESTED])
    if not least:
        return text + (_UNRANKED if result.frame[REQUESTED].count() else "no node with CPU was ready.")
    text += f"{joined(least)} {'requests' if len(least) == 1 else 'request'} the least CPU, "
    text += f"{means.loc[least[0], REQUESTED]:.1f} % of the cluster on average."
    waits = means["pending_p95"]
    if waits.max() > 0 and not np.isnan(waits[least[0]]):
        text += f" The 95th percentile pending time is {waits[least[0]]:,.0f} s with {least[0]}"
        fastest = _lowest(waits)
        text += "." if least[0] in fastest else f", and {waits.min():,.0f} s with {joined(fastest)}."
    # A variant can request little because its pods are not scheduled.
    never = means.loc[least, "pods_never_placed"]
    return text + "".join(
        f" With {name}, {pods:,.1f} pods were never scheduled." for name, pods in never.items() if pods
    )


def _cost_and_wait(result: Backtest) -> str:
    """Name the cheapest variants, and compare them with the variants that have the shortest pending time."""
    means = result.trials.ranked_means(["cost", "pending_p95", "pods_never_placed"])
    cost = means["cost"]
    waits = means["pending_p95"]
    cheapest = _lowest(cost)
    fastest = _lowest(waits)
    seeds = counted(result.frame["seed"].nunique(), "seed")
    text = f"Over {format_duration(result.until_ns)} and {seeds}, "
    if not cheapest:
        return text + _UNRANKED
    text += f"{joined(cheapest)} "
    text += f"{'has' if len(cheapest) == 1 else 'have'} the lowest cost, {cost[cheapest[0]]:,.2f}"
    if not fastest:
        # No pod arrived.
        return f"{text}."
    # Break ties in one metric by the other.
    fastest_of_cheapest = _lowest(waits[cheapest])
    cheapest_of_fastest = _cheapest_of(fastest, cost)
    price_of_speed = cost[cheapest_of_fastest[0]]
    if not fastest_of_cheapest or np.isnan(price_of_speed):
        # The cheapest variants have no pending time that can be ranked, or the fastest variants have no such cost.
        text += f"; the 95th percentile pending time is shortest with {joined(cheapest_of_fastest)}."
    elif set(cheapest) <= set(fastest):
        text += "; no other has a shorter 95th percentile pending time."
    elif fastest_of_cheapest[0] in fastest:
        text += f"; the 95th percentile pending time is shortest with {joined(fastest_of_cheapest)}."
    else:
        # A shorter pending time costs more, so give both figures.
        cheap_names = "it" if len(cheapest) == 1 else joined(fastest_of_cheapest)
        verb = "costs" if len(cheapest_of_fastest) == 1 else "cost"
        text += (
            f"; the 95th percentile pending time is {waits[fastest_of_cheapest[0]]:,.0f} s with {cheap_names}, and "
            f"{waits[fastest[0]]:,.0f} s with {joined(cheapest_of_fastest)}, which {verb} {price_of_speed:,.2f}."
        )
    named = [*(fastest_of_cheapest or cheapest), *cheapest_of_fastest]
    # An autoscaler can look cheap because it leaves pods unscheduled.
    never = {name: means.loc[name, "pods_never_placed"] for name in dict.fromkeys(named)}
    notes = [f" With {name}, {pods:,.1f} pods were never scheduled." for name, pods in never.items() if pods]
    return text + "".join(notes)


def _seed_note(result: Backtest) -> str:
    seeds = result.frame["seed"].nunique()
    needed = result.seeds_needed
    if seeds < needed:
        return f" Too few seeds: a significant difference needs at least {needed}."
    if len(result.names) > 1 and result.trials.seed_independent.all():
        return " All seeds gave the same result, so the differences are exact."
    return ""


def _cheapest_of(names: list[str], cost: pd.Series) -> list[str]:
    """Break a tie by cost, unless none of these autoscalers has a cost that can be ranked."""
    return _lowest(cost[names]) or names


def _lowest(values: pd.Series) -> list[str]:
    """Return the autoscalers with the smallest value, in order, or none if all values are NaN."""
    # Mathematically equal means can differ by rounding.
    return [str(name) for name in values.index[np.isclose(values, values.min(), rtol=1e-12, atol=0.0)]]
