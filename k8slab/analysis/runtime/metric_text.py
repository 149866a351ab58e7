"""Labels and number formats of run metrics, for the report, the terminal and notebooks."""

from __future__ import annotations

import numpy as np

from k8slab.domain.instants import SECOND_NS
from k8slab.units import format_duration


def shown(value: float, unit: str) -> str:
    """A metric for people."""
    if not np.isfinite(value):
        return "-"
    if unit == "s":
        return format_duration(round(value * SECOND_NS))
    text = f"{value:,.0f}" if unit == "count" else f"{value:,.1f}"
    text = text.removeprefix("-") if not text.strip("-0.") else text  # no "-0.0"
    return text + {"percent": "\u00a0%", "ms": "\u00a0ms"}.get(unit, "")


def named(metric: str) -> str:
    """What a metric is called for people."""
    if metric.endswith("_told"):
        return f"rows of {metric.removesuffix('_told').replace('_', ' ')}"
    return metric.replace("_", " ")
