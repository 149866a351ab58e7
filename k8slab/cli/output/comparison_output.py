"""The output of `k8slab compare`: a table for the terminal, or JSON."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING

from rich.console import Console
from rich.table import Table

from k8slab.cli.console import plain, print_json, print_table, show_answer

if TYPE_CHECKING:
    from k8slab.experiments.scheduling.comparison import Comparison


def print_document(result: Comparison, files: Mapping[str, Path]) -> None:
    """Print the whole result as one JSON object."""
    document = {
        "answer": result.answer(),
        "summary": result.summary(),
        "differences": result.differences(),
        "bound": asdict(result.bound),
        "gaps": result.gaps(),
        "node_order_sensitivity": result.node_order_sensitivity(),
        "files": files,
        "manifest": result.manifest(),
    }
    if result.current is not None:
        document["current"] = {"metrics": result.current, "differences": result.differences(result.CURRENT)}
    print_json(**document)


def print_summary(result: Comparison, report: Path | None) -> None:
    """Print the ranking, the conclusion, its caveats and the path of the report."""
    from k8slab.analysis.scheduling.comparison_notes import bound_note, gpu_model_note, node_order_note

    if result.leading_metrics:  # The gaps and the notes are about the headline metric.
        print_table(result.table())
        note = gpu_model_note(result) if result.gpu_model == "pooled" else ""
        show_answer(f"{result.answer()}\n{note}".strip(), report)
        return
    console = Console()
    table = _ranking(result)
    # Rich would otherwise cut names and numbers short in a narrow terminal or a pipe.
    table.width = console.measure(table, options=console.options.update_width(1000)).maximum
    console.print(table, crop=False)
    node_order = node_order_note(result) if result.node_order != "shuffled" else ""
    paragraphs = [
        result.answer(),
        bound_note(result),
        node_order and f"{node_order} Use --node-order shuffled to average over node orders.",
        gpu_model_note(result) if result.gpu_model == "pooled" else "",
    ]
    show_answer("\n\n".join(filter(None, paragraphs)), report)


def _ranking(result: Comparison) -> Table:
    from k8slab.analysis.scheduling.comparison_notes import gap_texts
    from k8slab.analysis.scheduling.metric_text import cell_text, label_of, number, verdict_text
    from k8slab.analysis.trials.guardrails import with_guardrails

    metric = result.headline
    current = result.current
    reference = result.baseline if current is None else result.CURRENT
    table = Table(box=None, pad_edge=False, padding=(0, 2, 0, 0))
    for heading in ("policy", f"{label_of(metric)}, CI", "gap", "placed", f"vs {reference}"):
        table.add_column(plain(heading), justify="right" if heading in ("gap", "placed") else "left", no_wrap=True)
    added = [name for name in with_guardrails(result.trials, [metric]) if name not in (metric, "placed")]
    for name in added:
        table.add_column(label_of(name).replace(" ", "\n", 1), justify="right", no_wrap=True)
    summary = {(row.policy, row.metric): row for row in result.trials.summary().round(6).itertuples()}
    gaps = gap_texts(result)
    differences = {
        row.policy: f"{number(metric, row.difference, signed=True)} {verdict_text(row)}"
        for row in result.differences(reference, metric).itertuples()
    }
    differences |= dict.fromkeys(result.impossible, "impossible")
    for name in result.ranked():
        placed = number("placed", summary[name, "placed"].mean)
        row = [cell_text(summary[name, metric]), gaps[name], placed, differences.get(name, "")]
        table.add_row(plain(name), *row, *(number(other, summary[name, other].mean) for other in added))
    if current is not None:
        cells = number(metric, current[metric]), gaps[reference], number("placed", current["placed"])
        table.add_row(reference, *cells, "", *(number(other, current[other]) for other in added), style="italic")
    return table
