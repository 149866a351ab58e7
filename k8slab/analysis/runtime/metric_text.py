"""Labels and number formats of run metrics, for the report, the terminal and notebooks."""

import re
from typing import Final

import numpy as np

from k8slab.analysis.frames.run_metrics import OUTCOMES
from k8slab.analysis.runtime.result_names import DISPLACED
from k8slab.analysis.trials.amounts import gap_number
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.metrics.metric import unit_symbol
from k8slab.domain.metrics.run_metrics import DEFINITIONS
from k8slab.domain.metrics.study_metrics import definition_of
from k8slab.units import format_duration

# The words in the names of metrics that are never negative.
_AMOUNTS: Final = frozenset({
    "wait", "waits", "waiting", "pending", "jct", "makespan", "latency", "slowdown", "cost", "utilization", "allocated",
    "stranded", "placed", "unplaced", "pods", "jobs", "nodes", "evictions", "preemptions", "failures",
    "overload", "response", "energy", "carbon", "traffic", "oom", "kills", "throttled", "elasticity",
})  # fmt: skip
# The other words that the name of such a metric may contain.
_QUALIFIERS: Final = frozenset({
    "mean", "avg", "median", "p50", "p90", "p95", "p99", "min", "max", "total", "time", "used", "pod", "job", "node",
    "cpu", "memory", "gpu", "ms", "s", "seconds", "minutes", "h", "hours", "percent",
    "missed", "unchecked", "within", "between", "zones", "under", "over", "accuracy", "timeshare",
})  # fmt: skip
# A value up to this size may be shown as 0.
_ROUNDING_ERROR: Final = 1e-6
# The decimals of the units that the label of a metric names or implies.
_DECIMALS: Final = {
    "count": 0,
    "replica-seconds": 0,
    "ratio": 2,
    "index": 3,
    **dict.fromkeys(("pods", "nodes", "node h", "replica-hours", "core-hours", "GPU-hours"), 1),
    "money": 1,
}


def format_metric(value: float, unit: str) -> str:
    """Format a metric value with its unit. A custom unit gets four significant digits, and only 0 is shown as 0.

    >>> format_metric(174_600, "s"), format_metric(0.01234, "kWh").split(), format_metric(1234, "count")
    ('2d 0h 30m', ['0.01234', 'kWh'], '1,234')
    >>> format_metric(0.0324, "money")
    '0.032'
    """
    if not np.isfinite(value):
        return "-"
    if unit == "s":
        return format_duration(round(value * SECOND_NS))
    if unit == "money" and 0 < abs(value) < 0.1:
        text = f"{value:.2g}"
    elif unit in _DECIMALS or unit_symbol(unit) in ("%", "pp", "ms"):
        # The mean of a count over several seeds can have a fraction.
        decimals = 1 if unit == "count" and value % 1 else _DECIMALS.get(unit, 1)
        is_hidden = abs(value) > _ROUNDING_ERROR and not round(value, decimals)
        text = gap_number(value) if is_hidden else f"{value:z,.{decimals}f}"
    else:
        text = f"{value:,.0f}" if abs(value) >= 1000 else f"{value:z,.4g}"
    return f"{text} {unit_symbol(unit)}".rstrip()


def format_in_text(value: float, unit: str) -> str:
    """Return `format_metric`, with milliseconds as any other duration. A column of a table keeps its unit instead."""
    return format_metric(value / 1000, "s") if unit == "ms" else format_metric(value, unit)


def possible_range(metric: str) -> tuple[float, float]:
    """Return the lowest and the highest value of a metric, if its name shows that it is an amount and no difference.

    >>> possible_range("mean_wait_s"), possible_range("gpu_allocated_percent"), possible_range("wait_change_s")
    ((0.0, inf), (0.0, 100.0), (-inf, inf))
    >>> possible_range("without_leader_max_ms")
    (0.0, inf)
    """
    if metric.endswith("_utilization"):
        return 0.0, 100.0
    words = set(re.split(r"[_ ]", metric.lower()))
    is_amount = (
        metric in DEFINITIONS or metric in OUTCOMES or (bool(words & _AMOUNTS) and words <= _AMOUNTS | _QUALIFIERS)
    )
    if not is_amount:
        return -np.inf, np.inf
    is_share = "percent" in words and bool(words & {"allocated", "stranded", "useful"})
    return 0.0, 100.0 if is_share else np.inf


def metric_label(metric: str) -> str:
    """Return the display label of a run metric.

    >>> [metric_label(metric) for metric in ("pending_p95", "cpu_used_mean", "pods_evicted")]
    ['p95 wait time', 'mean CPU used', 'pods evicted']
    """
    if metric.startswith(DISPLACED):
        return f"built-in {metric_label(metric.removeprefix(DISPLACED))}"
    if definition := definition_of(metric):
        return definition.label
    return metric.replace("_", " ")
