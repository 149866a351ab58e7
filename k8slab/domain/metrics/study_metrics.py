"""The records of the metrics of placements, Raft labs, backtests and suites, and the lookup of any built-in metric."""

import re
from collections.abc import Mapping
from functools import cache
from typing import Final

from k8slab.domain.metrics.directions import HIGHER
from k8slab.domain.metrics.metric import LATE_WRITES, Guardrail, Metric, Outages, delay_guardrail
from k8slab.domain.metrics.run_metrics import DEFINITIONS, EVICTION, OVERFILLED, POINTS, UNSERVED_LOAD

EVICTED: Final = "running_pods_evicted"
OCCUPIED: Final = "occupied_capacity_percent"
VIOLATIONS: Final = "constraint_violations"
NODE_COUNTS: Final = ("nodes_used", "workload_nodes")

# A policy that refuses large pods may place as many small ones. Only the fullest resource of equal inputs shows that.
LESS_ALLOCATED: Final = Guardrail(
    "unplaced pods", f"allocates {POINTS} less of the fullest resource", counts_delivered=True
)
# Without a load, nothing else shows that an autoscaler removed replicas. Waits alone can cause a smaller gap.
FEWER_RUNNING: Final = Guardrail(
    "unplaced pods", "runs {amount} fewer pod{s} on average", counts_delivered=True, least_share=0.2
)

_PLACEMENTS: Final = (
    Metric("pods", "pods", "count", direction=None),
    Metric(
        "placed",
        "pods placed",
        "count",
        direction=HIGHER,
        guardrail=Guardrail(
            "unplaced pods", "leaves {amount} more pod{s} unplaced", counts_delivered=True, asked="pods"
        ),
    ),
    Metric("placed_percent", "pods placed", "percent", direction=HIGHER, noun="share of pods placed"),
    Metric(
        "<resource>_allocated_percent",
        "<resource> allocated",
        "percent",
        direction=HIGHER,
        noun="share of <resource> allocated",
    ),
    Metric(
        "dominant_allocated_percent",
        "dominant resource allocated",
        "percent",
        direction=HIGHER,
        noun="share of the dominant resource allocated",
    ),
    Metric("nodes_used", "nodes used", "count"),
    Metric("workload_nodes", "workload nodes", "count"),
    Metric("idle_node_capacity_percent", "capacity on idle nodes", "percent", direction=HIGHER),
    Metric("stranded_<resource>_percent", "<resource> stranded", "percent", noun="share of <resource> stranded"),
    Metric("imbalance_percent", "imbalance", "percentage points"),
    Metric(EVICTED, "running pods evicted", "count", guardrail=EVICTION),
    Metric(
        OCCUPIED,
        "occupied capacity",
        "percent",
        guardrail=Guardrail("capacity", f"occupies {POINTS} more of the cluster's capacity", beside=NODE_COUNTS),
    ),
    Metric(
        VIOLATIONS,
        "pods that break a hard constraint",
        "count",
        guardrail=Guardrail("constraints", "places {amount} more pod{s} in violation of a hard constraint"),
    ),
    DEFINITIONS[OVERFILLED],
)

_LEADERLESS: Final = Guardrail(
    "leadership", f"spends {POINTS} more of the time without a leader", counts_delivered=True
)
_LABS: Final = (
    Metric("ended_ns", "ended ns", "", direction=None, noun="end of the run in ns"),
    Metric(
        "availability_after_start_percent",
        "time with a leader after the first election",
        "percent",
        direction=HIGHER,
        guardrail=_LEADERLESS,
    ),
    # The first election is no outage, unless a design puts it off for much of the run.
    Metric(
        "availability_percent",
        "time with a leader",
        "percent",
        direction=HIGHER,
        guardrail=_LEADERLESS._replace(least_share=0.2, loss=f"{_LEADERLESS.loss} (with the first election)"),
    ),
    Metric(
        "without_leader_max_ms",
        "longest time without a leader",
        "ms",
        outages=Outages(
            ("outage", "outages"),
            "outages_unfinished",
            "without_leader_max_ms",
            excluded="the time before the first election",
        ),
        reflects=_LEADERLESS.work,
    ),
    Metric("leaders_elected", "leaders elected", "count"),
    Metric(
        "write_latency_median_ms",
        "median write latency",
        "ms",
        guardrail=delay_guardrail(LATE_WRITES, "adds {amount} ms to the median write latency"),
        outages=Outages(("write", "writes"), "writes_unfinished", "write_latency_median_ms"),
    ),
    Metric(
        "write_latency_p99_ms",
        "p99 write latency",
        "ms",
        guardrail=delay_guardrail(LATE_WRITES, "adds {amount} ms to the p99 write latency"),
        outages=Outages(("write", "writes"), "writes_unfinished", "write_latency_p99_ms"),
    ),
    Metric("messages", "messages", "count"),
    Metric("violations", "safety violations", "count"),
    Metric(
        "writes_unfinished",
        "unfinished writes",
        "count",
        guardrail=Guardrail("writes", "leaves {amount} more write{s} unfinished"),
    ),
    Metric(
        "outages_unfinished",
        "unfinished outages",
        "count",
        guardrail=Guardrail("leadership", "leaves {amount} more outage{s} without a leader unfinished"),
    ),
)

# A backtest also has the metrics of runs.
_BACKTESTS: Final = (
    Metric("slo_missed", "SLO violations", "pods", title="SLO violations (pods)"),
    Metric(
        "slo_missed_percent",
        "SLO violations",
        "percent",
        noun="rate of SLO violations",
        title="SLO violations (% of pods)",
    ),
    DEFINITIONS["pods_evicted"]._replace(name="evictions", label="evictions", title="evictions (pods)"),
    DEFINITIONS["replica_hours"]._replace(guardrail=None),  # `FEWER_RUNNING` takes its place.
    Metric("cpu_requested_percent", "mean CPU requested", "percent", noun="share of CPU requested"),
)

_SUITES_OF_LOADS: Final = (
    Metric("score", "score", "ratio"),
    Metric("replica_hours_ratio", "replica-hours (multiple of the bound)", "ratio", noun="ratio of replica-hours"),
    Metric("unserved_percent", "unserved load", "percent", guardrail=UNSERVED_LOAD),
    Metric("replica_hours", "replica-hours", "count"),
    Metric("bound_replica_hours", "bound (replica-hours)", "count", direction=None, noun="bound on replica-hours"),
)

# By what was measured, the definitions by name.
SOURCES: Final[Mapping[str, Mapping[str, Metric]]] = {
    "run": DEFINITIONS,
    "placement": {metric.name: metric for metric in _PLACEMENTS},
    "lab": {metric.name: metric for metric in _LABS},
    "backtest": DEFINITIONS | {metric.name: metric for metric in _BACKTESTS},
    "loads": {metric.name: metric for metric in _SUITES_OF_LOADS},
}
# What the suites of each command measure.
SUITE_SOURCES: Final = {"compare": "placement", "replay": "run", "backtest": "loads"}
_GUARDRAILS: Final = [name for metrics in SOURCES.values() for name, metric in metrics.items() if metric.guardrail]
_PLACEHOLDER: Final = re.compile("<resource>|<name>")


@cache
def _families(source: str) -> dict[str, re.Pattern[str]]:
    """Return a pattern for each name with a placeholder."""
    names = filter(_PLACEHOLDER.search, SOURCES[source])
    return {name: re.compile(name.replace("<resource>", "(.+)").replace("<name>", r"(\w*)")) for name in names}


def family_of(name: str, source: str = "run") -> str:
    """Return the name of a metric with its placeholder, if it has one."""
    if name in SOURCES[source]:
        return name
    return next((family for family, pattern in _families(source).items() if pattern.fullmatch(name)), name)


def definition_of(name: str, source: str = "run") -> Metric | None:
    """Return the record of a built-in metric with its placeholder filled in, or None if the source has no such metric.

    >>> definition_of("gpu_used_mean").label, definition_of("api_response_time_p99").label
    ('mean GPU used', 'p99 api response time')
    >>> definition_of("stranded_cpu_percent", "placement").heading, definition_of("cost", "placement")
    ('CPU stranded (%)', None)
    """
    family = family_of(name, source)
    metric = SOURCES[source].get(family)
    match = _families(source)[family].fullmatch(name) if family != name else None
    if metric is None or match is None:
        return metric
    subject = match[1].upper() if match[1] in ("cpu", "gpu") else match[1].replace("_", " ")
    label, noun = (subject.join(_PLACEHOLDER.split(text)) for text in (metric.label, metric.noun))
    return metric._replace(name=name, label=label, noun=noun)


def guardrail_rank(name: str) -> int:
    """Return the position of a guardrail in texts and tables. Those that only some results have come last."""
    return _GUARDRAILS.index(name) if name in _GUARDRAILS else len(_GUARDRAILS)


def direction_of(name: str, source: str | None = None) -> str | None:
    """Return the direction of a built-in metric of one source or of any, or None if it has none.

    A result must read its records instead, because a user's metric can have any name.

    >>> direction_of("cost"), direction_of("gpu_utilization", "run"), direction_of("cost", "placement")
    ('lower', 'higher', None)
    """
    found = (definition_of(name, one) for one in (SOURCES if source is None else [source]))
    return next((metric.direction for metric in found if metric), None)
