"""The sentences about the requests of a run."""

from collections.abc import Mapping
from typing import Final

from k8slab.analysis.call_graph.bottleneck import Bottleneck
from k8slab.analysis.runtime.metric_text import format_in_text, format_metric
from k8slab.simulation.call_graph.results import Results
from k8slab.units import counted, format_duration

_LEAST_THROTTLED_PERCENT: Final = 1


def experience_sentences(results: Results, goals_ms: Mapping[str, float]) -> list[str]:
    """Give the users' response times, and the shares of their requests that were late or failed."""
    totals = results.totals()
    finished = int(totals["finished"][-1])
    if not finished:
        waiting = int(totals["in_flight"][-1])
        return [f"None of the users' {counted(waiting, 'request')} finished." if waiting else "No request arrived."]
    value = results.end_to_end()
    if value["failed_percent"] == 100:
        return [f"All of the users' {counted(finished, 'request')} failed."]
    mean, p99 = (format_in_text(value[name], "ms") for name in ("mean_ms", "p99_ms"))
    times = f"The users' {counted(finished, 'request')} took {mean} on average, with a p99 of {p99}."
    goal_ms, *other_goals = set(goals_ms.values())
    goal = "their goals" if other_goals else f"the goal of {format_in_text(goal_ms, 'ms')}"
    missed, failed = (format_metric(value[name], "percent") for name in ("missed_percent", "failed_percent"))
    if not value["missed_percent"]:
        return [times, f"All requests met {goal}, and none failed."]
    return [
        times,
        f"Of all requests, {missed} missed {goal}, and {failed if value['failed_percent'] else 'none'} failed.",
    ]


def bottleneck_sentence(found: Bottleneck, name: str, *, is_only_service: bool) -> str:
    """Say where the time went, and when."""
    when = "throughout the run"
    if found.period is not None:
        when = f"mainly from {format_duration(found.period.start_ns)} to {format_duration(found.period.end_ns)}"
    share = f"{found.time_percent:.0f} % of the time of all calls"
    if found.service is None:
        return f"The bottleneck was the network, {when}: round trips took {share}."
    reasons = []
    if found.dropped_count:
        reasons.append(f"it rejected or lost {counted(found.dropped_count, 'call')}")
    elif not is_only_service:
        reasons.append(f"{share} was spent there")
    if found.throttled_percent >= _LEAST_THROTTLED_PERCENT:
        reasons.append(f"its CPU limit throttled {found.throttled_percent:.0f} % of the periods in which it had work")
    if not reasons:
        return "" if found.period is None else f"The bottleneck was {name}, {when}."
    return f"The bottleneck was {name}, {when}: {', and '.join(reasons)}."
