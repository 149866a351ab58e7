"""Labels and number formats of comparison metrics, for the report, the terminal and notebooks."""

import math

from k8slab.analysis.frames import percent_column, stem_of
from k8slab.analysis.trials.records import record_of
lazy from k8slab.experiments.scheduling.comparison import Comparison


def label_of(metric: str) -> str:
    """The table heading of a metric, with its unit.

    >>> [label_of(name) for name in ("gpu_allocated_percent", "stranded_cpu_percent", "placed", "nodes_used")]
    ['GPU allocated (%)', 'CPU stranded (%)', 'pods placed', 'nodes used']
    """
    return record_of(metric, ["placement"]).heading


def shown_metrics(comparison: Comparison) -> list[str]:
    """The metrics of the main table, starting with the headline metric."""
    available = comparison.metrics
    preferred = [
        comparison.headline,
        "placed",
        "idle_node_capacity_percent",
        percent_column(comparison.dominant, "allocated"),
        *(
            metric
            for metric in available
            if metric.endswith("_allocated_percent") and comparison.built_frame[metric].any()
        ),
        "workload_nodes" if "workload_nodes" in available else "nodes_used",
        f"stranded_{stem_of(comparison.dominant)}_percent",
        "imbalance_percent",
    ]
    return [metric for metric in dict.fromkeys(preferred) if metric in available]


def number(metric: str, value: float, signed: bool = False) -> str:
    """Format a value of a metric. Mean counts keep one decimal, so that one unschedulable pod stays visible.

    >>> number("placed", 8051.3), number("nodes_used", 12.0), number("gpu_allocated_percent", -1.234, signed=True)
    ('8,051.3', '12', '-1.23')
    >>> number("placed", 0.04), number("seconds", 0.00832)
    ('0.04', '0.00832')
    """
    record = record_of(metric, ["placement"])
    decimals = 1 if record.is_count else 2
    # Statistics have six decimals. Only the built-in metrics have a known scale.
    if size := round(abs(value), 6):
        if record.is_users and size < 0.1:
            decimals = min(2 - math.floor(math.log10(size)), 6)
        elif not round(size, decimals):
            decimals = -math.floor(math.log10(size))
    text = f"{value:{'+' if signed and value else ''},.{decimals}f}"
    return text.removesuffix(".0")
