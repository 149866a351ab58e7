"""What a run keeps of its call graph beside the frames, so that a loaded run has the same text, plots and report."""

import math
from typing import Any, NamedTuple

import numpy as np

from k8slab.analysis.call_graph.bottleneck import find_bottleneck
from k8slab.analysis.call_graph.text import bottleneck_sentence, experience_sentences
from k8slab.datasets.tables.calls import USERS
from k8slab.domain.arrays import Floats
from k8slab.domain.instants import SECOND_NS
from k8slab.simulation.call_graph.results import Results, statistics
lazy from k8slab.analysis.runtime.record import RunRecord


class CallSummary(NamedTuple):
    """The services and their calls after the warm-up. It consists of JSON values, with None for an unknown number.

    goals_ms   : by kind of request
    services   : rows with `workload`, `calls_per_s`, `mean_ms`, `p99_ms`, `failed_percent`, `throttled_percent`, and
                 `own_ms`, which is the mean time for which a call computed or waited for CPU
    calls      : rows with `source`, which is "" for the users, `destination` and `calls_per_s`
    bottleneck : a workload, or ""
    sentences  : with which the text of the run begins
    """

    goals_ms: dict[str, float]
    services: list[dict[str, Any]]
    calls: list[dict[str, Any]]
    bottleneck: str
    sentences: list[str]


def service_names(run: RunRecord) -> list[str]:
    """Return the workload of each service."""
    assert run.world.requests is not None
    return [run.world.workloads.names[owner] for owner in run.world.requests.owners.tolist()]


def results_of(run: RunRecord) -> Results | None:
    """Return the results of the requests of a live run, if it has a call graph."""
    return None if run.world.requests is None else run.world.requests.until_now()[0]


def summarize(run: RunRecord) -> CallSummary | None:
    """Return the summary of a live run, if it has a call graph."""
    if (results := results_of(run)) is None:
        return None
    names = service_names(run)
    length_s = run._window.length_ns / SECOND_NS
    totals = results.totals()
    of_calls = statistics(totals)
    columns = {
        "calls_per_s": totals["started"] / length_s,
        **{name: of_calls[name] for name in ("mean_ms", "p99_ms", "failed_percent")},
        "own_ms": 1000 * _ratio(totals["occupied_s"], totals["started"] - totals["dropped"]),
        "throttled_percent": 100
        * np.nan_to_num(_ratio(totals["throttled_periods"], totals["busy_periods"])).clip(0, 1),
    }
    services = [
        {"workload": name, **{key: _json_number(values.item(row)) for key, values in columns.items()}}
        for row, name in enumerate(names)
    ]

    rates: dict[tuple[str, str], float] = {}
    for route, count in zip(results.topology.routes, results.route_calls.tolist(), strict=True):
        pair = USERS if route.source < 0 else names[route.source], names[route.destination]
        rates[pair] = rates.get(pair, 0.0) + count / length_s
    calls = [{"source": pair[0], "destination": pair[1], "calls_per_s": rate} for pair, rate in rates.items()]

    goals_ms = {kind.name: 1000 * kind.goal_s for kind in results.topology.kinds}
    sentences = experience_sentences(results, goals_ms)
    if (found := find_bottleneck(results, run._window)) is None:
        return CallSummary(goals_ms, services, calls, "", sentences)
    name = "" if found.service is None else names[found.service]
    sentences.append(bottleneck_sentence(found, name, is_only_service=len(names) == 1))
    return CallSummary(goals_ms, services, calls, name, list(filter(None, sentences)))


def _ratio(amounts: Floats, counts: Floats) -> Floats:
    return amounts / np.where(counts > 0, counts, np.nan)


def _json_number(value: float) -> float | None:
    return None if math.isnan(value) else value
