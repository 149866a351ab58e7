"""Notes on the assumptions behind a ranking, for the report and the terminal."""

import math
from collections.abc import Sequence
from typing import Final

from k8slab.analysis.reports.latex import TextTable
from k8slab.analysis.trials.table import means_table
from k8slab.experiments.scheduling.output.metric_text import label_of, number
from k8slab.policies.feasibility import gpu_model_matters, tracks_devices
from k8slab.units import joined, shortened
lazy from k8slab.experiments.scheduling.comparison import Comparison

_MAX_NAMED: Final = 3


def placed_note(comparison: Comparison) -> str:
    """Say how many pods the policies place, because the other metrics leave out the unschedulable ones."""
    placed = comparison.summary("placed").set_index("policy")["mean"].drop(list(comparison.impossible), errors="ignore")
    pods = len(comparison.workload)
    if not placed.any():
        return ""
    if placed.min() == pods:
        return "Every policy places all pods."
    if placed.min() == placed.max():
        return f"Every policy places {number('placed', placed.min())} of {pods:,} pods; the others are unschedulable."
    best = comparison.ranked()[0]
    if placed[best] == pods:
        nodes = number("nodes_used", comparison.summary("nodes_used").set_index("policy").loc[best, "mean"])
        fewer = shortened(placed.index[placed < pods], _MAX_NAMED)
        fewest = f"{placed.idxmin()} places {number('placed', placed.min())} of {pods:,}"
        return f"{best} places all pods, on {nodes} of the nodes. Some are unschedulable with {fewer}; {fewest}."
    most, *others = dict.fromkeys([placed.idxmax(), best, placed.idxmin()])
    counts = [f"{most} places {number('placed', placed[most])} of {pods:,}"]
    counts += [f"{name} places {number('placed', placed[name])}" for name in others]
    return f"Some pods are unschedulable: {joined(counts)}."


def bound_note(comparison: Comparison) -> str:
    """State the bound of the headline metric, and what a gap means."""
    bound = comparison.bound
    return (
        f"{bound.sense.capitalize()} bound on {label_of(bound.metric)}: {number(bound.metric, bound.value)}, from "
        f"{bound.method}. It considers only resources, so the optimum may be closer than a gap suggests. Gaps are in "
        "percent of the bound."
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
