"""The metrics of a backtest, with their units in its frames."""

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
