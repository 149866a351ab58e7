"""The comparison report, a self-contained HTML file."""

import math
from collections.abc import Sequence
from typing import Any, Final

import pandas as pd

from k8slab._collector import infrequent_gc
from k8slab.analysis import style
from k8slab.analysis.frames import FRAMES
from k8slab.analysis.methods.paragraphs import paragraph
from k8slab.analysis.reports.page import Section, folded, inputs_section, section
from k8slab.analysis.runtime.result_names import DISPLACED
from k8slab.analysis.trials.guardrails import with_guardrails
from k8slab.experiments.result_report import differences_sections, page, title_names
from k8slab.experiments.scheduling.output.comparison_notes import (
    bound_note,
    gpu_model_note,
    node_count_note,
    node_order_note,
    ranking_table,
)
from k8slab.experiments.scheduling.output.metric_text import label_of, number
from k8slab.experiments.scheduling.output.placement_report import unschedulable_sections
from k8slab.experiments.scheduling.output.report_code import example_code
from k8slab.experiments.scheduling.output.report_figures import figure_sections, lead_figure
from k8slab.policies.batch import batch_of
from k8slab.policies.given_assignment import GivenAssignment
from k8slab.units import counted
lazy from k8slab.experiments.scheduling.comparison import Comparison

_UNSCHEDULABLE_GROUPS: Final = 5


@infrequent_gc()
def render(comparison: Comparison, recipe: str | None = None) -> str:
    """Return the report as HTML with embedded plots.

    recipe : Python code that loads the inputs, for the example; by default it is derived from their `source`
    """
    metrics = with_guardrails(comparison.trials, comparison.main_metrics)
    manifest = comparison.manifest()
    examples = comparison.example_placements()
    notes = [note(comparison) for note in (bound_note, node_count_note, gpu_model_note, node_order_note)]
    text = paragraph(_method(comparison), f"{style.sentence(manifest['order_rule'])}.", *notes)
    sections = [section("Policies, best first", text, table=ranking_table(comparison, metrics))]
    sections += unschedulable_sections(examples[comparison.ranked()[0]], _UNSCHEDULABLE_GROUPS)
    sections += figure_sections(comparison, examples)
    for reference in [comparison.baseline] if comparison.current is None else [comparison.CURRENT, comparison.baseline]:
        sections += differences_sections(comparison, comparison.leading_metrics or metrics[:2], reference)
    intro = (
        "This code repeats the comparison, inspects one run and compares a custom policy with the best built-in one."
    )
    details = [
        _node_orders(comparison),
        section("Continue in Python", intro, code=example_code(comparison, recipe)),
        _inputs(comparison, manifest),
        section("Definitions of the metrics", table=_glossary(metrics), plain=True),
    ]
    lead = None if comparison._study().compares_variants else lead_figure(comparison)
    return page(
        comparison,
        _title(comparison),
        lead,
        _facts(comparison),
        sections + folded(details),
        comparison.notices,
        overview_call="plot.policies()",
    )


def _title(comparison: Comparison) -> str:
    subject = title_names([policy.name for policy in comparison.policies], "policies")
    return f"{subject} on {counted(len(comparison.cluster), 'node')} and {counted(len(comparison.workload), 'pod')}"


def _facts(comparison: Comparison) -> list[tuple[str, str]]:
    cluster, workload = comparison.cluster, comparison.workload
    demand = comparison.built_curves["arrived_percent"].max()
    return [
        ("nodes", f"{len(cluster):,}"),
        ("pods", f"{len(workload):,}"),
        ("policies", f"{len(comparison.policies)}"),
        ("seeds", f"{len(comparison.seeds)}"),
        ("runs", f"{len(comparison.built_frame):,}"),
        (f"{style.resource_name(comparison.dominant)} demand / capacity", f"{demand:.1f} %"),
    ]


def _method(comparison: Comparison) -> str:
    if comparison.trials.is_exact:
        return "The values are exact: the seed has no effect on these runs."
    if comparison.paired_seeds < 2:
        return "One seed was run, so there are no confidence intervals."
    return f"Means over {comparison.paired_seeds:,} seeds, with 95 % confidence intervals where the seeds differ."


def _node_orders(comparison: Comparison) -> Section:
    advice = "" if comparison.node_order == "shuffled" else "; --node-order shuffled averages over random orders"
    text = (
        "A policy that breaks ties by taking the first node, or that samples nodes, can depend on the order in which "
        f"the nodes are listed. The table shows {label_of(comparison.headline)} for the first seed under three orders. "
        f'This comparison used the node order "{comparison.node_order}"{advice}.'
    )
    columns = ["policy", "input order", "smallest first", "largest first", "range over orders", "range over seeds"]
    rows = [_node_order_row(row) for row in comparison.node_order_sensitivity().itertuples()]
    table = pd.DataFrame(rows, columns=[*columns, "depends on node order"])
    return section("Dependence on node order", text, table=table)


def _node_order_row(row: Any) -> list[str]:
    if not row.uses_node_order:
        verdict = "no: random ties"
    elif math.isnan(row.order_range):
        verdict = "not measured: batch policy"
    elif row.sensitive:
        verdict = "yes"
    elif row.order_range:
        verdict = "within seed range"
    else:
        verdict = "no effect measured"
    values = (row.given, row.smallest_first, row.largest_first, row.order_range, row.seed_range)
    cells = ["" if math.isnan(value) else number(row.metric, value) for value in values]
    return [row.policy, *cells, verdict]


def _policy(policy: Any) -> str:
    scores = "; ".join(
        ("" if profile is policy else f"{profile.scheduler_name}: ")
        + (", ".join(f"{weight:g} × {score.name}" for score, weight in profile.scores) or "no score")
        for profile in policy.profiles
    )
    ties = "go to the first node" if policy.ties == "lowest" else "are broken at random"
    has_no_scores = GivenAssignment.name in policy.plugin_names or batch_of(policy) is not None
    return policy.summary if has_no_scores else f"{policy.summary} {scores}; ties {ties}."


def _glossary(metrics: Sequence[str]) -> pd.DataFrame:
    """The definitions of the shown metrics, from FRAMES."""
    labels_by_meaning: dict[str, list[str]] = {}
    for metric in metrics:
        column = next(column for column in FRAMES["comparison.frame"] if column.matches(metric.removeprefix(DISPLACED)))
        labels_by_meaning.setdefault(column.meaning, []).append(label_of(metric))
    rows = [("; ".join(labels), style.sentence(meaning) + ".") for meaning, labels in labels_by_meaning.items()]
    return pd.DataFrame(rows, columns=["metric", "meaning"])


def _inputs(comparison: Comparison, manifest: dict[str, Any]) -> Section:
    rows = []
    for kind in ("cluster", "workload"):
        is_repeated = kind == "workload" and manifest[kind]["source"] == manifest["cluster"]["source"]
        lines = ["The same source."] if is_repeated else manifest[kind]["source"].splitlines()
        lines = [*filter(str.strip, lines), f"sha256 {manifest[kind]['sha256']}"]
        rows += [("" if position else kind, line) for position, line in enumerate(lines)]
    rows += [
        *((policy.name, _policy(policy)) for policy in comparison.policies),
        ("seeds", ", ".join(map(str, manifest["seeds"]))),
        ("arrival order", f"{manifest['order']}: {manifest['order_rule']}"),
        ("node order", manifest["node_order"]),
        ("GPU model", manifest["gpu_model"]),
        ("result", f"{counted(manifest['result']['runs'], 'run')}, sha256 {manifest['result']['sha256']}"),
    ]
    text = 'To reproduce the result exactly, call k8slab.rerun("manifest.json", cluster, workload).'
    return inputs_section(rows, manifest["versions"], text)
