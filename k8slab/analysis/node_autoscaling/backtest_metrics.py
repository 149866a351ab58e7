"""The metrics of a backtest, with their units."""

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
