"""The simulation report, a self-contained HTML file."""

from __future__ import annotations

import json
import math
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from k8slab.analysis.methods import run_methods
from k8slab.analysis.node_autoscaling import node_plots
from k8slab.analysis.page import embed_figure, embed_plot, template
from k8slab.analysis.raft import store_plots
from k8slab.analysis.runtime import autoscaling_plots, failure_plots, run_plots
from k8slab.analysis.runtime.metric_text import format_metric, metric_label
from k8slab.units import format_duration

if TYPE_CHECKING:
    from k8slab.experiments.runtime.counterfactual import Counterfactual
    from k8slab.experiments.runtime.run import Run

_MAX_PODS_LISTED: Final = 10
_MAX_AUTOSCALERS: Final = 3


def render(run: Run, against: Counterfactual | None = None) -> str:
    """Return the report as self-contained HTML with embedded plots. The output is deterministic."""
    simulation, manifest = run.simulation, run.manifest()
    seeds = 1 if against is None else len(against.pairs)
    return template("simulation.html").render(
        title=f"{simulation.policy.name} on {run.nodes_text()} for {format_duration(run.until_ns)}",
        answer=run.answer() + _first_seed_note(run, seeds),
        methods=run_methods(run, seeds),
        facts=_facts(run),
        notices=run.notices,
        sections=_sections(run),
        columns=[simulation.policy.name] + ([against.other.simulation.policy.name, "difference"] if against else []),
        rows=_rows(run, against),
        rows_note=_note(run, against),
        worst=_longest_waits(run),
        manifest=manifest,
        manifest_json=json.dumps(manifest, indent=2),
        parts=[*run.input_summary.rows, *_controller_rows(run, manifest.get("controllers", {}))],
        policy=f"{simulation.policy.name}: {simulation.policy.summary}",
    )


def _first_seed_note(run: Run, seeds: int) -> str:
    if seeds == 1:
        return ""
    return (
        f" This summary, the plots and the pod table show only {run.simulation.policy.name} with seed "
        f"{run.simulation.seed}. The section Metrics has the means over all {seeds} seeds."
    )


def _facts(run: Run) -> list[tuple[str, str]]:
    metrics = run.metrics
    requested, _ = metrics["cpu_requested_mean"]
    return [
        ("simulated time", format_duration(run.until_ns)),
        ("nodes", run.nodes_text().removesuffix(" nodes").removesuffix(" node")),
        ("pods arrived", f"{metrics['pods_arrived'][0]:,.0f}"),
        ("mean running pods", f"{metrics['running_mean'][0]:,.0f}"),
        ("p95 wait time", format_metric(*metrics["pending_p95"])),
        ("mean CPU requested", "-" if math.isnan(requested) else f"{requested:.1f} %"),
        ("seed", f"{run.simulation.seed}"),
    ]


def _sections(run: Run) -> list[dict[str, Any]]:
    sections = [
        {
            "title": "Pods",
            "text": "Running pods are bound to a node. Pending pods are waiting to be scheduled.",
            "figures": [embed_plot(lambda ax: run_plots.timeline(run, ax), 3.6, "Running and pending pods over time")],
        },
        {
            "title": "Utilization",
            "text": "Pod requests and usage, as a share of the allocatable capacity of ready nodes.",
            "figures": [embed_plot(lambda ax: run_plots.utilization(run, ax), 3.8, "Utilization over time")],
        },
    ]
    if math.isnan(run.metrics["cpu_requested_mean"][0]):
        sections[-1] |= {"text": "No node was ready during the run, so utilization is undefined.", "figures": []}
    if run.metrics["pending_max"][0] > 0:
        sections.append(
            {
                "title": "Wait time",
                "text": "A pod's wait time is the total time that it was pending. Both axes are logarithmic.",
                "figures": [embed_plot(lambda ax: run_plots.pending(run, ax), 3.6, "Distribution of pod wait times")],
            }
        )
    return [*sections, *_autoscaler_sections(run), *_failure_sections(run), *_store_sections(run)]


def _autoscaler_sections(run: Run) -> list[dict[str, Any]]:
    """Return a section for the three most active pod autoscalers and a section for the node groups."""
    steps = run.frames.scaling
    event_counts = steps[steps["desired"] != steps["replicas"]]["autoscaler"].value_counts()
    names = sorted(
        dict.fromkeys(run.frames.autoscaling["autoscaler"]), key=lambda name: (-event_counts.get(name, 0), name)
    )
    sections = []
    if names:
        omitted = len(names) - _MAX_AUTOSCALERS
        selection_note = (
            f" The {_MAX_AUTOSCALERS} most active of {len(names)} autoscalers are shown." if omitted > 0 else ""
        )
        figures = [
            embed_figure(partial(autoscaling_plots.autoscaling, run, name), f"Autoscaler {name} over time")
            for name in names[:_MAX_AUTOSCALERS]
        ]
        text = f"Desired and ready replicas, and the metrics that drive scaling.{selection_note}"
        sections.append({"title": "Pod autoscaling", "text": text, "figures": figures})
    if len(run.frames.node_groups):
        figures = [
            embed_plot(lambda ax: node_plots.node_groups(run, ax), 3.8, "Node group sizes over time"),
            embed_plot(lambda ax: node_plots.cost(run, ax), 3.4, "Hourly node cost over time"),
        ]
        text = "The size of each node group, and the total cost at the prices of the instance catalog."
        sections.append({"title": "Node autoscaling", "text": text, "figures": figures})
    return sections


def _failure_sections(run: Run) -> list[dict[str, Any]]:
    """Return the section on node failures and their detection, if there were any."""
    if not len(run.frames.detections) and not run.frames.health["pod"].isna().any():
        return []
    figures = [embed_plot(lambda ax: failure_plots.failures(run, ax), 3.6, "Node failures over time")]
    scores = run.frames.detectors
    if len(scores) and scores["outages"].iloc[0]:
        figures.append(embed_plot(lambda ax: failure_plots.detectors(run, ax), 3.6, "Failure detection delay"))
    text = "Node outages, and how long the control plane took to detect them."
    return [{"title": "Failures", "text": text, "figures": figures}]


def _store_sections(run: Run) -> list[dict[str, Any]]:
    sections = []
    if run.simulation.store is not None:
        text = "Commit latency of each controller's writes, and the intervals in which the store had no leader."
        figure = embed_plot(lambda ax: store_plots.store(run, ax), 3.8, text)
        sections.append({"title": "Control plane store", "text": text, "figures": [figure]})
    return sections


def _rows(run: Run, against: Counterfactual | None) -> list[dict[str, Any]]:
    compared = {} if against is None else {row.metric: row for row in against.frame.itertuples()}
    rows = []
    for name, (value, unit) in run.metrics.items():
        if name.endswith("_told") and not value:
            continue
        row = compared.get(name)
        cells = [format_metric(value if row is None else row.base, unit)]
        if against is not None:
            cells += ["-", "-"] if row is None else [format_metric(row.other, unit), _difference_text(row, unit)]
        rows.append({"name": metric_label(name), "cells": cells})
    return rows


def _note(run: Run, against: Counterfactual | None) -> str:
    pairs = 1 if against is None else len(against.pairs)
    seeds = f"{run.simulation.seed} to {run.simulation.seed + pairs - 1}"
    pairs_note = (
        f" Values are means over {pairs} pairs of runs (seeds {seeds}). Parentheses show the 95 % confidence interval "
        "of the paired difference."
    )
    if against is not None and against.exact:
        pairs_note = f" Seeds {seeds} all gave the same result, so the differences are exact."
    note = "Means of pod counts, node counts and utilization are time-weighted."
    if against is not None:
        note += " The plots show the first policy. Differences are the second minus the first (pp: percentage points)."
    return note + (pairs_note if pairs > 1 else "")


def _difference_text(row: Any, unit: str) -> str:
    unit = "percentage points" if unit == "percent" else unit
    if not row.low < row.high:
        return format_metric(row.difference, unit)
    return f"{format_metric(row.difference, unit)} ({format_metric(row.low, unit)} to {format_metric(row.high, unit)})"


def _longest_waits(run: Run) -> list[dict[str, Any]]:
    pods = run.frames.pods
    longest = pods[pods["pending_s"] > 0].nlargest(_MAX_PODS_LISTED, "pending_s", keep="first")
    return [
        {
            "pod": row.pod, "waited": format_duration(round(row.pending_s * 1e9)), "outcome": row.outcome,
            "restarts": f"{row.restarts:,}", "evictions": f"{row.evictions:,}",
        }
        for row in longest.itertuples()
    ]  # fmt: skip


def _controller_rows(run: Run, descriptions: dict[str, str]) -> list[dict[str, str]]:
    """List the custom controllers, with the number of events of each kind that they recorded."""
    rows = []
    for name, description in descriptions.items():
        events = run.frames.events
        counts = events.loc[events["controller"] == name, "event"].value_counts().sort_index()
        recorded = ", ".join(f"{count:,} {event}" for event, count in counts.items()) or "none"
        rows.append({"kind": f"controller {name}", "text": f"{description}. Events: {recorded}."})
    return rows
