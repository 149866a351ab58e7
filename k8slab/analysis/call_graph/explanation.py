"""What the explanation of a workload says about its calls."""

from collections.abc import Mapping
from typing import Any

lazy import pandas as pd

from k8slab.analysis.runtime.metric_text import format_in_text, format_metric
from k8slab.domain.instants import SECOND_NS
from k8slab.units import counted, format_duration
lazy from k8slab.analysis.runtime.record import RunRecord


def call_sentences(run: RunRecord, workload: str, at_ns: int | None) -> list[str]:
    """Describe the calls of a workload in the whole run, or in the step of a time. Empty unless it is a service."""
    if (summary := run._call_summary) is None or not run.until_ns:
        return []
    service = next((service for service in summary.services if service["workload"] == workload), None)
    if service is None:
        return []
    if at_ns is None:
        role = " The service was the bottleneck of the call graph." if workload == summary.bottleneck else ""
        return [f"The service got {service['calls_per_s']:,.1f} calls per second. {_outcome(service)}{role}"]

    steps = run.built_frames._built_in("service_calls")
    begun = steps[(steps["workload"] == workload) & (steps["start_s"] <= at_ns / SECOND_NS)]
    (step,) = begun.tail(1).to_dict("records")
    start, end = (format_duration(round(step[edge] * SECOND_NS)) for edge in ("start_s", "end_s"))
    received = counted(step["requests"], "call")
    return [f"From {start} to {end}, it got {received}, and then held {step['in_flight']:,}. {_outcome(step)}"]


def _outcome(calls: Mapping[Any, Any]) -> str:
    if pd.isna(calls["mean_ms"]):
        return "No call finished."
    mean, p99 = (format_in_text(calls[name], "ms") for name in ("mean_ms", "p99_ms"))
    failed = format_metric(calls["failed_percent"], "percent") if calls["failed_percent"] else "none"
    return f"Its calls took {mean} on average, with a p99 of {p99}, and {failed} failed."
