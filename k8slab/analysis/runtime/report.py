"""The simulation report, a self-contained HTML file."""

from __future__ import annotations

import json
import math
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from k8slab.analysis.node_autoscaling import node_plots
from k8slab.analysis.page import picture, template, whole_picture
from k8slab.analysis.raft import store_plots
from k8slab.analysis.runtime import autoscaling_plots, failure_plots, run_plots
from k8slab.analysis.runtime.metric_text import named, shown
from k8slab.units import format_duration

if TYPE_CHECKING:
    from k8slab.experiments.runtime.counterfactual import Counterfactual
    from k8slab.experiments.runtime.run import Run
    from k8slab.experiments.runtime.simulation import Simulation

_WORST: Final = 10
_AUTOSCALERS: Final = 3
# The maximum number of inputs of one type that are listed individually.
_ALIKE: Final = 6


def render(run: Run, against: Counterfactual | None = None) -> str:
    """Return the report as self-contained HTML with embedded plots. The output is deterministic."""
    setup, manifest = run.simulation, run.manifest()
    return template("simulation.html").render(
        title=f"{setup.policy.name} on {run.nodes_text()} for {format_duration(run.until_ns)}",
        answer=run.answer(),
        facts=_facts(run),
        notices=run.notices,
        sections=_sections(run),
        columns=[setup.policy.name] + ([against.other.simulation.policy.name, "difference"] if against else []),
        rows=_rows(run, against),
        rows_note=_note(run, against),
        worst=_worst(run),
        manifest=manifest,
        manifest_json=json.dumps(manifest, indent=2),
        parts=_parts(setup),
        policy=f"{setup.policy.name}: {setup.policy.summary}",
    )


def _facts(run: Run) -> list[tuple[str, str]]:
    metrics = run.metrics
    requested, _ = metrics["cpu_requested_mean"]
    return [
        ("simulated time", format_duration(run.until_ns)),
        ("nodes", run.nodes_text().removesuffix(" nodes").removesuffix(" node")),
        ("pods arrived", f"{metrics['pods_arrived'][0]:,.0f}"),
        ("mean running pods", f"{metrics['running_mean'][0]:,.0f}"),
        ("p95 wait time", shown(*metrics["pending_p95"])),
        ("mean CPU requested", "-" if math.isnan(requested) else f"{requested:.1f} %"),
        ("seed", f"{run.simulation.seed}"),
    ]


def _sections(run: Run) -> list[dict[str, Any]]:
    sections = [
        {
            "title": "Pods",
            "text": "Running pods are bound to a node. Pending pods are waiting to be scheduled.",
            "figures": [picture(lambda ax: run_plots.timeline(run, ax), 3.6, "Running and pending pods over time")],
        },
        {
            "title": "Utilization",
            "text": "Pod requests and usage, as a share of the allocatable capacity of ready nodes.",
            "figures": [picture(lambda ax: run_plots.utilization(run, ax), 3.8, "Utilization over time")],
        },
    ]
    if math.isnan(run.metrics["cpu_requested_mean"][0]):
        sections[-1] |= {"text": "No node was ready during the run, so utilization is undefined.", "figures": []}
    if run.metrics["pending_max"][0] > 0:
        sections.append(
            {
                "title": "Wait time",
                "text": "A pod's wait time is the total time that it was pending. Both axes are logarithmic.",
                "figures": [picture(lambda ax: run_plots.pending(run, ax), 3.6, "Distribution of pod wait times")],
            }
        )
    return [*sections, *_of_autoscalers(run), *_of_failures(run), *_of_the_store(run)]


def _of_autoscalers(run: Run) -> list[dict[str, Any]]:
    """Return a section for the three most active pod autoscalers and a section for the node groups."""
    steps = run.frames.scaling
    taken = steps[steps["desired"] != steps["replicas"]]["autoscaler"].value_counts()
    names = sorted(dict.fromkeys(run.frames.autoscaling["autoscaler"]), key=lambda name: (-taken.get(name, 0), name))
    sections = []
    if names:
        left = len(names) - _AUTOSCALERS
        few = f" The {_AUTOSCALERS} most active of {len(names)} autoscalers are shown." if left > 0 else ""
        figures = [
            whole_picture(partial(autoscaling_plots.autoscaling, run, name), f"Autoscaler {name} over time")
            for name in names[:_AUTOSCALERS]
        ]
        text = f"Desired and ready replicas, and the metrics that drive scaling.{few}"
        sections.append({"title": "Pod autoscaling", "text": text, "figures": figures})
    if len(run.frames.node_groups):
        figures = [
            picture(lambda ax: node_plots.node_groups(run, ax), 3.8, "Node group sizes over time"),
            picture(lambda ax: node_plots.cost(run, ax), 3.4, "Hourly node cost over time"),
        ]
        text = "The size of each node group, and the total cost at the prices of the instance catalog."
        sections.append({"title": "Node autoscaling", "text": text, "figures": figures})
    return sections


def _of_failures(run: Run) -> list[dict[str, Any]]:
    """Return the section on node failures and their detection, if there were any."""
    if not len(run.frames.detections) and not run.frames.health["pod"].isna().any():
        return []
    figures = [picture(lambda ax: failure_plots.failures(run, ax), 3.6, "Node failures over time")]
    scores = run.frames.detectors
    if len(scores) and scores["outages"].iloc[0]:
        figures.append(picture(lambda ax: failure_plots.detectors(run, ax), 3.6, "Failure detection delay"))
    text = "Node outages, and how long the control plane took to detect them."
    return [{"title": "Failures", "text": text, "figures": figures}]


def _of_the_store(run: Run) -> list[dict[str, Any]]:
    sections = []
    if run.simulation.store is not None:
        text = "Commit latency of each controller's writes, and the intervals in which the store had no leader."
        figure = picture(lambda ax: store_plots.store(run, ax), 3.8, text)
        sections.append({"title": "Control plane store", "text": text, "figures": [figure]})
    return sections


def _rows(run: Run, against: Counterfactual | None) -> list[dict[str, Any]]:
    beside = {} if against is None else {row.metric: row for row in against.frame.itertuples()}
    rows = []
    for name, (value, unit) in run.metrics.items():
        if name.endswith("_told") and not value:
            continue
        row = beside.get(name)
        cells = [shown(value if row is None else row.base, unit)]
        if against is not None:
            cells += ["-", "-"] if row is None else [shown(row.other, unit), _differs(row, unit)]
        rows.append({"name": named(name), "cells": cells})
    return rows


def _note(run: Run, against: Counterfactual | None) -> str:
    pairs = 1 if against is None else len(against.pairs)
    seeds = f"{run.simulation.seed} to {run.simulation.seed + pairs - 1}"
    of_pairs = (
        f" Values are means over {pairs} pairs of runs (seeds {seeds}). Parentheses show the 95 % confidence interval "
        "of the paired difference."
    )
    if against is not None and against.exact:
        of_pairs = f" Seeds {seeds} all gave the same result, so the differences are exact."
    note = "Means of pod counts, node counts and utilization are time-weighted."
    if against is not None:
        note += " The plots show the first policy. Differences are the second minus the first (pp: percentage points)."
    return note + (of_pairs if pairs > 1 else "")


def _differs(row: Any, unit: str) -> str:
    unit = "percentage points" if unit == "percent" else unit
    if not row.low < row.high:
        return shown(row.difference, unit)
    return f"{shown(row.difference, unit)} ({shown(row.low, unit)} to {shown(row.high, unit)})"


def _worst(run: Run) -> list[dict[str, Any]]:
    pods = run.frames.pods
    longest = pods[pods["pending_s"] > 0].nlargest(_WORST, "pending_s", keep="first")
    return [
        {
            "pod": row.pod, "waited": format_duration(round(row.pending_s * 1e9)), "outcome": row.outcome,
            "restarts": f"{row.restarts:,}", "evictions": f"{row.evictions:,}",
        }
        for row in longest.itertuples()
    ]  # fmt: skip


def _parts(setup: Simulation) -> list[dict[str, str]]:
    """List the simulation's inputs. Only the first few of each type are shown, so that no type hides the rest."""
    others = [one for one in (setup.health, setup.store) if one is not None]
    parts = [*setup.parts, *setup.autoscalers, *setup.faults, *others, *setup.namespaces]
    found = []
    for kind in dict.fromkeys(type(part).__name__ for part in parts):
        alike = [part for part in parts if type(part).__name__ == kind]
        shown = alike if len(alike) <= _ALIKE else alike[: _ALIKE - 1]
        found += [{"kind": kind, "text": repr(part)} for part in shown]
        if len(alike) > len(shown):
            found.append({"kind": kind, "text": f"... and {len(alike) - len(shown):,} more, listed in the manifest"})
    return found
