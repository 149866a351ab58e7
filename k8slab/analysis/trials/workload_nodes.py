"""Extend a question about the nodes used, which a DaemonSet makes the same for all variants."""

from __future__ import annotations

from k8slab.analysis.trials.contrast import contrast_of
from k8slab.analysis.trials.question import Result, question_of


def with_workload_nodes(result: Result) -> tuple[Result, str]:
    """If the stated metric nodes_used differs from workload_nodes, return the result with both, and a note."""
    asked = question_of(result).metrics
    built_in = set(result.trials.metrics).difference(result.trials.user_metrics)
    if "nodes_used" not in asked or "workload_nodes" in asked or not built_in >= {"nodes_used", "workload_nodes"}:
        return result, ""
    if not (contrast_of(result, "nodes_used").means > contrast_of(result, "workload_nodes").means).any():
        return result, ""
    note = 'Nodes with only DaemonSet or static pods count as used, but not in metric="workload_nodes".'
    return result.focus([*asked, "workload_nodes"]), note
