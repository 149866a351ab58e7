"""The simulation report, a self-contained HTML file."""

from collections.abc import Sequence
from functools import partial
from typing import Any, Final

import pandas as pd

from k8slab._collector import infrequent_gc
from k8slab.analysis.call_graph.reporter import CallGraphReporter
from k8slab.analysis.explain.sections import causes_section, longest_section, longest_table
from k8slab.analysis.reports.page import embed_plot, folded, report_page, section, versions_text
from k8slab.analysis.runtime.headline import bad_outcomes
from k8slab.analysis.runtime.input_summary import inputs_table
from k8slab.analysis.runtime.metric_text import format_metric, metric_label
from k8slab.analysis.runtime.plots.leading_plot import TIMELINE, Picture, leading_picture
from k8slab.analysis.runtime.plots.run_plots import RunPlots, timeline
from k8slab.analysis.runtime.record import RunRecord, built_in_reporters
from k8slab.analysis.runtime.recovery_frames import RecoveryReporter
from k8slab.analysis.runtime.sections import render_sections
from k8slab.analysis.runtime.workload_summary import workload_sections
from k8slab.analysis.trials.amounts import gap_number
from k8slab.experiments.methods import run_methods
from k8slab.experiments.result_report import means_figure
from k8slab.units import format_duration
lazy from k8slab.experiments.runtime.counterfactual import Counterfactual

_MAX_PODS_LISTED: Final = 10
_LEAD_HEIGHT: Final = 3.7  # inches


@infrequent_gc()
def render(run: RunRecord, against: Counterfactual | None = None, remedies: Sequence[dict[str, Any]] = ()) -> str:
    """Return the report as self-contained HTML with embedded plots. The output is deterministic."""
    manifest = run.manifest()
    metrics = section("Metrics", _note(against), table=_metric_table(run, against))
    pods = section("Pods", figures=[embed_plot(partial(timeline, run), _LEAD_HEIGHT, TIMELINE)])
    harms = render_sections(
        [*CallGraphReporter().sections(run), *workload_sections(run), *RecoveryReporter().sections(run)]
    )
    sections = [*harms, *_waits(run), *remedies, *map(dict, run.custom_sections)]
    details = _sections(run)
    # The metrics are the answer if the run is compared with another.
    if against is None:
        details.append(metrics)
    else:
        sections.append(metrics)
    if against is not None and against.leading_metrics:
        sections.insert(0, pods)
        lead = means_figure(against, against.leading_metrics[0])
        plot_call = "plot.timeline()"  # The folder has only the run, and this is its first figure.
    else:
        lead = _take_figure(leading_picture(run, RunPlots(run)), [pods, *sections, *details])
        details = [pods, *details] if pods["figures"] else details
        plot_call = "plot()"
    subject = run._settings.policy if against is None else " against ".join(reversed(against.names))
    return report_page(
        "simulation",
        f"{subject} on {run.nodes_text()} for {format_duration(run.until_ns)}",
        run.text if against is None else against.text,
        [*sections, *folded([*details, _inputs(run, manifest)])],
        scope="" if against is None else _own_summary(run, len(against.pairs)),
        methods=run_methods(run, against),
        lead=lead,
        facts=_facts(run),
        notices=run.notices if against is None else [*against.notices, *against.caveats()],
        manifest=manifest,
        plot_call=plot_call,
    )


def _take_figure(picture: Picture, sections: list[dict[str, Any]]) -> dict[str, str]:
    """Return a picture as a figure. If a section has it, move it from there, so that the report shows it once."""
    found = [(part, figure) for part in sections for figure in part["figures"] if figure["alt"] == picture.description]
    if picture.number >= len(found):
        return embed_plot(lambda ax: picture.draw(ax=ax), _LEAD_HEIGHT, picture.description)
    part, figure = found[picture.number]
    part["figures"] = [other for other in part["figures"] if other is not figure]
    if part["text"]:
        part["text"] += f' The plot "{picture.description}" is at the top of the report.'
    return dict(figure)


def _own_summary(run: RunRecord, seeds: int) -> str:
    """Give the text of a run that is compared with another, and say which parts of the report are only about it."""
    text = f"With {run._settings.policy} and seed {run._settings.seed}: {run.text}"
    if seeds == 1:
        return text
    scope = "The plots over time and the pod table show only that run."
    return f"{text} {scope} The section Metrics has the means over all {seeds} seeds."


def _facts(run: RunRecord) -> list[tuple[str, str]]:
    metrics = run.built_in_metrics
    shown = bad_outcomes(run) or ["pending_p95", "cpu_requested_mean"]
    return [
        ("simulated time", format_duration(run.until_ns)),
        *([("warm-up", format_duration(run._window.start_ns))] if run._window.start_ns else []),
        ("nodes", run.nodes_text().removesuffix(" nodes").removesuffix(" node")),
        ("pods arrived", f"{metrics['pods_arrived'][0]:,.0f}"),
        ("mean running pods", gap_number(metrics["running_mean"][0], is_whole=True)),
        *((metric_label(name), format_metric(*metrics[name])) for name in shown if name in metrics),
        ("seed", f"{run._settings.seed}"),
    ]


def _sections(run: RunRecord) -> list[dict[str, Any]]:
    """Return the built-in sections, apart from the requests and the recoveries, which the report does not fold."""
    reporters = [item for item in built_in_reporters() if not isinstance(item, CallGraphReporter | RecoveryReporter)]
    return render_sections([part for reporter in reporters for part in reporter.sections(run)])


def _metric_table(run: RunRecord, against: Counterfactual | None) -> pd.DataFrame:
    """Return the compared metrics, if any, and then the run's other metrics, with dashes in the comparison columns.

    The metrics that end in "_told" count the rows of event tables. They are omitted if they are zero.
    """
    table = (
        pd.DataFrame(columns=["metric", run._settings.policy])
        if against is None
        else against.table(against._plot_metrics())
    )
    compared = () if against is None else against.trials.metrics
    dashes = ["-"] * (table.shape[1] - 2)
    rows = []
    for name, (value, _) in run.metrics.items():
        is_empty_table = name.endswith("_told") and not value
        if name not in compared and not is_empty_table:
            rows.append([metric_label(name), run._metric_cell(name), *dashes])
    return pd.DataFrame([*table.to_numpy().tolist(), *rows], columns=table.columns)


def _note(against: Counterfactual | None) -> str:
    note = "Means of pod counts, node counts and utilization are time-weighted."
    if against is None:
        return note
    first, second = against.names
    note += f" The metrics that changed come first. The plots over time show {first}."
    note += f" Differences are {second} minus {first} (pp: percentage points)."
    pairs = len(against.pairs)
    if pairs <= 1:
        return note
    used = list(against.seeds)
    are_consecutive = used == list(range(used[0], used[0] + pairs))
    seeds = f"{used[0]} to {used[-1]}" if are_consecutive else ", ".join(map(str, used))
    if against.exact:
        return f"{note} Seeds {seeds} all gave the same result, so the differences are exact."
    return (
        f"{note} Values are means over {pairs} pairs of runs (seeds {seeds}). Parentheses show the 95 % confidence "
        "interval of the paired difference."
    )


def _waits(run: RunRecord) -> list[dict[str, Any]]:
    if not run.metrics["pending_max"][0] > 0:
        return []
    if run.wait_tables is None:
        pods = run._window.rows(run.built_frames.pods, "arrived_s")
        longest = pods.query("pending_s > 0").nlargest(_MAX_PODS_LISTED, "pending_s")
        longest = longest[["pod", "pending_s"]].set_axis(["name", "wait_s"], axis="columns")
        return [longest_section(longest_table(longest.assign(cause="not saved"), None, "pod"))]
    causes, longest = run.wait_tables
    kind = run.waiting_kind
    table = longest_table(longest, run.wait_evidence, kind)
    return [causes_section({"wait time": causes}, kind), longest_section(table)] if len(causes) else []


def _inputs(run: RunRecord, manifest: dict[str, Any]) -> dict[str, Any]:
    rows = [dict(row) for row in run.input_summary.rows]
    controllers = {f"controller {name}": name for name in manifest.get("controllers", ())}
    for row in rows:
        if row["kind"] in controllers:
            row["text"] += f". Events: {_event_counts(run, controllers[row['kind']])}."
    rows.append({"kind": "versions", "text": versions_text(manifest["versions"])})
    text = "The same inputs and seed reproduce this run exactly."
    return section("Inputs and settings", text, table=inputs_table(rows), plain=True)


def _event_counts(run: RunRecord, controller: str) -> str:
    events = run._window.rows(run.built_frames.events, "time_ns")
    counts = events.loc[events["controller"] == controller, "event"].value_counts().sort_index()
    return ", ".join(f"{count:,} {event}" for event, count in counts.items()) or "none"
