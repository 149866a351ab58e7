"""The first figure of a what-if report, which shows the counts in its headline."""

from collections.abc import Mapping
from typing import Final

import pandas as pd

from k8slab.analysis.plotting.count_plot import counts_figure

_HARMLESS_OUTCOMES: Final = ("moved", "scheduled", "already pending")


def lead_figure(tables: Mapping[str, pd.DataFrame]) -> dict[str, str] | None:
    """Return the figure for the tables of an answer, or None if there is nothing to count."""
    if "pods" in tables:
        return _outcomes(tables["pods"]) if len(tables["pods"]) else None
    if "losses" in tables:
        return _losses(tables["losses"])
    nodes = tables["nodes"]
    if nodes.empty:
        return None
    if "moves" in tables:
        reasons = ("held by " + nodes["held_by"].astype(str)).where(~nodes["removable"], "removable")
        counts = pd.crosstab(reasons, nodes["removable"].map({True: "removable", False: "not removable"}))
        return counts_figure(counts, "Nodes by what prevents their removal", "Nodes", ["not removable"])
    counts = nodes.set_index("node")[["new_pods"]].rename(columns={"new_pods": "new replicas"})
    return counts_figure(counts, "Nodes on which more replicas fit", "Pods")


def _outcomes(pods: pd.DataFrame) -> dict[str, str]:
    owners = pods["workload"].where(pods["workload"] != "", pods["pod"])
    counts = pd.crosstab(owners, pods["outcome"])
    harmful = [outcome for outcome in counts.columns if outcome not in _HARMLESS_OUTCOMES]
    return counts_figure(counts, "What happens to the pods of each workload", "Pods", harmful)


def _losses(losses: pd.DataFrame) -> dict[str, str]:
    """Draw only the losses that are not safe, if there are any. A loss can be unsafe without a pod that fails."""
    is_safe = losses["verdict"] == "safe"
    shown = losses if is_safe.all() else losses[~is_safe]
    counts = shown[["failed_pods", "moved_pods"]].set_axis(["failed", "moved"], axis="columns")
    counts = counts.set_index(shown["lost"] + " (" + shown["verdict"] + ")")
    title = "Pods affected by each loss" if is_safe.all() else "Pods affected by each loss that is not safe"
    return counts_figure(counts, title, "Pods", ["failed"])
