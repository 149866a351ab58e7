"""The output of `k8slab compare`: a table for the terminal, or JSON."""

from collections.abc import Mapping
from dataclasses import asdict
from pathlib import Path

from k8slab.cli.console import print_json, print_table, show_answer
lazy from k8slab.analysis.trials.guardrails import with_guardrails
lazy from k8slab.experiments.scheduling.comparison import Comparison
lazy from k8slab.experiments.scheduling.output.comparison_notes import (
    bound_note,
    gpu_model_note,
    node_order_note,
    ranking_table,
)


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


def print_summary(result: Comparison) -> None:
    """Print the ranking, the conclusion and its caveats."""
    notes = []
    if result.leading_metrics:  # The gaps and the notes are about the headline metric.
        print_table(result.table())
    else:
        metrics = with_guardrails(result.trials, [result.headline, "placed"])
        print_table(ranking_table(result, metrics, compared=True))
        notes.append(bound_note(result))
        if result.node_order != "shuffled" and (node_order := node_order_note(result)):
            notes.append(f"{node_order} Use --node-order shuffled to average over node orders.")
    if result.gpu_model == "pooled":
        notes.append(gpu_model_note(result))
    show_answer("\n\n".join(filter(None, [result.text, *notes])))
