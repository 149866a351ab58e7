"""The metrics of a backtest, with their units and display labels."""

from collections.abc import Mapping
from typing import Final

METRICS: Final[Mapping[str, str]] = {
    "cost": "money",
    "node_hours": "node h",
    "pending_mean": "s",
    "pending_p50": "s",
    "pending_p95": "s",
    "pending_p99": "s",
    "slo_missed": "pods",
    "slo_missed_percent": "percent of pods",
    "evictions": "pods",
    "nodes_launched": "nodes",
    "nodes_removed": "nodes",
    "pods_never_placed": "pods",
}

# Only simulations in which a workload has a load have this metric.
OVERLOAD: Final = "overload_percent"
# Only backtests on a fixed cluster have this metric. It takes the place of the unknown cost.
REQUESTED: Final = "cpu_requested_percent"
UNITS: Final[Mapping[str, str]] = {**METRICS, OVERLOAD: "percent of CPU demand", REQUESTED: "percent of CPU"}

# metric -> (name, display unit)
LABELS: Final[Mapping[str, tuple[str, str]]] = {
    "cost": ("node cost", "currency units"),
    "node_hours": ("node usage", "node-hours"),
    "pending_mean": ("mean wait time", "s"),
    "pending_p50": ("median wait time", "s"),
    "pending_p95": ("p95 wait time", "s"),
    "pending_p99": ("p99 wait time", "s"),
    "slo_missed": ("SLO violations", "pods"),
    "slo_missed_percent": ("SLO violations", "% of pods"),
    "evictions": ("evictions", "pods"),
    "nodes_launched": ("nodes launched", "count"),
    "nodes_removed": ("nodes removed", "count"),
    "pods_never_placed": ("pods never scheduled", "count"),
    OVERLOAD: ("overload", "% of CPU demand"),
    "overload_after_start_percent": ("overload after the first start", "% of CPU demand"),
    REQUESTED: ("mean CPU requested", "%"),
}
