"""Notes on the assumptions behind a ranking, for the report and the terminal."""

import math
from collections.abc import Sequence
from typing import Final

from k8slab.analysis.reports.latex import TextTable
from k8slab.analysis.trials.table import means_table
from k8slab.experiments.scheduling.output.metric_text import label_of, number
from k8slab.policies.feasibility import gpu_model_matters, tracks_devices
from k8slab.units import counted, joined, shortened
lazy from k8slab.experiments.scheduling.comparison import Comparison

_MAX_NAMED: Final = 3


def placed_note(comparison: Comparison) -> str:
    """Say how many pods the policies leave unplaced, because the other metrics leave out these pods."""
    placed = comparison.summary("placed").set_index("policy")["mean"].drop(list(comparison.impossible), errors="ignore")
    if not placed.any():
        return ""
    unplaced = len(comparison.workload) - placed
    affected = unplaced[unplaced > 0]
    if affected.empty:
        return "Every policy places all pods."
    if len(affected) == len(unplaced):
        subject = "Every policy leaves"
    else:
        subject = f"{shortened(affected.index, _MAX_NAMED)} {'leaves' if len(affected) == 1 else 'leave'}"
    # A large mean needs no decimal, but a pod that is unplaced in only some seeds must stay visible.
    fewest, most = (number("placed", round(mean) if mean >= 10 else mean) for mean in affected.agg(["min", "max"]))
    if fewest == most:
        return f"{subject} {most} of {counted(len(comparison.workload), 'pod')} unplaced."
    return f"{subject} pods unplaced, from {fewest} to {most}."


def bound_note(comparison: Comparison) -> str:
    """State the bound of the headline metric, and what a gap means."""
    bound = comparison.bound
    return (
        f"{bound.sense.capitalize()} bound on {label_of(bound.metric)}: {number(bound.metric, bound.value)}, from "
        f"{bound.method}. The bound considers only resources, so the optimum may be closer than a gap suggests. "
        "Gaps are in percent of the bound."
    )


def ranking_table(comparison: Comparison, metrics: Sequence[str], *, compared: bool = False) -> TextTable:
    """Return `table` with any current placement, and the gap and, if `compared`, the difference in the first metric."""
    reference = comparison.baseline if comparison.current is None else comparison.CURRENT
    study = comparison._study(metrics, reference)
    table = means_table(study.contrasts, study.rows)
    frame = comparison.gaps()
    gaps = dict(zip(frame["policy"], frame["gap_percent"], strict=True))
    if comparison.current is not None:
        # The bound assumes feasibility, which a real cluster with overcommitted nodes may lack.
        gap = comparison.bound.gap(comparison.current[comparison.headline])
        gaps[comparison.CURRENT] = gap if gap >= 0 else math.nan
    if compared and len(table) > 1:
        table[f"vs {reference}"] = list(map(study.contrasts[0].difference, study.rows))
        table["verdict"] = list(map(study.contrasts[0].verdict, study.rows))
    table.insert(2, "gap", ["" if math.isnan(gaps[name]) else f"{gaps[name]:,.1f} %" for name in table["policy"]])
    return table


def gpu_model_note(comparison: Comparison) -> str:
    """Describe the GPU model; empty if both models give the same result on this input."""
    if not gpu_model_matters(comparison.cluster, comparison.workload):
        return ""
    if comparison.gpu_model == "devices":
        return "GPU model: devices. Every pod must fit on individual GPUs of an allowed model."
    per_device = [policy.name for policy in comparison.policies if tracks_devices(policy)]
    return (
        "GPU model: pooled. The GPUs of a node count as one quantity and GPU model constraints are ignored, so some "
        "placements may be physically impossible."
    ) + (f" Individual devices are still checked for {joined(per_device)}." if per_device else "")


def node_order_note(comparison: Comparison) -> str:
    """Name the policies that are sensitive to the node order, and the largest effect; empty if there are none."""
    frame = comparison.node_order_sensitivity(progress=False)
    sensitive = frame[frame["sensitive"]]
    if sensitive.empty:
        return ""
    row = sensitive.loc[sensitive["order_range"].idxmax()]
    given, smallest, largest = (number(row["metric"], row[key]) for key in ("given", "smallest_first", "largest_first"))
    return (
        f"The result depends on node order for {joined(list(sensitive['policy']))}. "
        f"For {row['policy']}, {label_of(row['metric'])} is {given} in input order, {smallest} with the "
        f"smallest nodes first and {largest} with the largest first."
    )


def node_count_note(comparison: Comparison) -> str:
    """Explain a ranking by workload nodes; empty for other rankings."""
    if comparison.headline != "workload_nodes":
        return ""
    replaced = "Each policy placed the movable running pods again; the other pods kept their nodes. "
    return (replaced if comparison.current is not None else "") + (
        "Workload nodes are nodes with a pod other than DaemonSet and static pods. Fewer nodes leave less headroom for "
        "failures, and policies that score only resources ignore soft constraints such as preferred spreading."
    )
