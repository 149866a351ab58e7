"""The sentence of a run's text on what its autoscalers did. It reads only what a saved run keeps."""

from typing import Final

lazy import pandas as pd

from k8slab.application.disruption.evictor import OPERATOR
from k8slab.units import counted, format_amount, joined
lazy from k8slab.analysis.runtime.record import RunRecord

# The event tables also record the user's manual actions and updates, and the nodes that the cloud replaces.
_OTHER_ACTORS: Final = (OPERATOR, "updates", "cloud")


def scaling_sentence(run: RunRecord, *, has_autoscalers: bool) -> str:
    """Say how replicas, requests and nodes were scaled; empty if the run has nothing that scales.

    has_autoscalers : whether the simulation's `autoscalers` include anything but deschedulers
    """
    actions = []
    for name, describe in ("scaling", _replicas), ("right_sizing", _requests), ("node_scaling", _nodes):
        if run.built_in_metrics[f"{name}_told"][0]:
            events = run._window.rows(run.built_frames[name], "time_ns")
            actions += describe(events[~events["autoscaler"].isin(_OTHER_ACTORS)])
    if has_autoscalers:
        return f"Autoscaling {joined(actions or ['took no action'])}."
    return f"Custom controllers {joined(actions)}." if actions else ""


def _replicas(events: pd.DataFrame) -> list[str]:
    changes = events[events["desired"] != events["replicas"]]
    if changes.empty:
        return []
    workloads = changes["workload"].unique()
    if len(workloads) > 1:
        return [f"changed the replicas of {len(workloads):,} workloads {len(changes):,} times"]
    counts = changes[["replicas", "desired"]].to_numpy()
    if len(changes) == 1:
        before, after = counts[0].tolist()
        return [f"changed {workloads[0]} from {before:,} to {counted(after, 'replica')}"]
    return [f"changed {workloads[0]} {len(changes):,} times ({counts.min():,} to {counts.max():,} replicas)"]


def _requests(events: pd.DataFrame) -> list[str]:
    return [f"resized pods {counted(len(events), 'time')}"] if len(events) else []


def resize_predicates(resizes: pd.DataFrame) -> list[str]:
    """Describe rows of `right_sizing`, each as the predicate of a sentence about its pod."""
    return [
        f"was resized to requests of {format_amount('cpu', cpu)} and {format_amount('memory', memory)}"
        for cpu, memory in resizes[["cpu_milli", "memory_bytes"]].to_numpy().tolist()
    ]


def _nodes(events: pd.DataFrame) -> list[str]:
    counts = {
        "requested": int(events.loc[events["action"] == "scale-up", "nodes"].sum()),
        "removed": events.loc[events["action"] == "removed", "node"].nunique(),
    }
    return [f"{verb} {counted(count, 'node')}" for verb, count in counts.items() if count]
