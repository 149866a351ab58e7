"""The failures, drains, evictions and scaling events of a run, as the explorer marks them."""

from collections.abc import Iterator
from typing import Any, Final

import pandas as pd

from k8slab.analysis.explorer.timeline import Condition, Event, Kind, condition_table, event_table, lasting_conditions
from k8slab.domain.instants import SECOND_NS
from k8slab.simulation.health.cloud_faults import SPOT_WARNING
from k8slab.units import counted
lazy from k8slab.analysis.runtime.frame_mapping import RunFrames

_DRAIN_ACTIONS: Final = {
    "drain": "Drain started",
    "drained": "Drain finished",
    "uncordon": "Uncordoned",
    "refuse": "Eviction rejected",
}
_EVICTIONS: Final = {"evict": "was evicted", "preempt": "was preempted"}
_LOSSES: Final = {"requeued": "was requeued", "node_removed": "lost its node"}
_NODE_DECISIONS: Final = ("scale-up", "scale-down", "scale-down-empty")


def run_events(frames: RunFrames, nodes: pd.DataFrame) -> pd.DataFrame:
    """Return `Timeline.events`."""
    return event_table([*_failures(frames), *_drains(frames), *_evictions(frames), *_scaling(frames)], nodes)


def node_conditions(frames: RunFrames, nodes: pd.DataFrame) -> pd.DataFrame:
    """Return `Timeline.conditions`: the intervals in which nodes booted, had a fault or were cordoned."""
    never_ready = lasting_conditions(nodes[nodes["ready_s"] == 0])
    return condition_table([*_boots(frames), *_faults(frames), *_cordons(frames, nodes), *never_ready], nodes)


def _joined(*parts: Any) -> str:
    """Join the parts that are neither missing nor empty."""
    return ": ".join(part for part in parts if isinstance(part, str) and part)


def _failures(frames: RunFrames) -> Iterator[Event]:
    spot_names = set(frames.faults.loc[frames.faults["detail"] == SPOT_WARNING, "fault"])
    for fault in frames.faults.itertuples():
        text = _joined("Fault", fault.pod, fault.fault, fault.detail)
        follows_warning = fault.fault in spot_names and fault.detail != SPOT_WARNING
        yield Event(fault.node, fault.start_ns / SECOND_NS, Kind.FAILURE, text, counts=not follows_warning)


def _drains(frames: RunFrames) -> Iterator[Event]:
    for row in frames.healing[frames.healing["action"].isin(_DRAIN_ACTIONS)].itertuples():
        text = _joined(_DRAIN_ACTIONS[row.action], row.pod, row.reason, row.detail)
        yield Event(row.node, row.time_ns / SECOND_NS, Kind.DRAIN, text, counts=row.action == "drain")


def _evictions(frames: RunFrames) -> Iterator[Event]:
    # A stay outlasts its eviction by the grace period, and on a down node until that node returns.
    for row in frames.healing[frames.healing["action"].isin(_EVICTIONS)].itertuples():
        text = _joined(f"{row.pod} {_EVICTIONS[row.action]}", row.reason)
        yield Event(row.node, row.time_ns / SECOND_NS, Kind.EVICTION, text, evicted=row.pod)
    stays = frames._built_in("pod_intervals")
    for stay in stays[stays["ended_by"].isin(_LOSSES)].itertuples():
        text = _joined(f"{stay.pod} {_LOSSES[stay.ended_by]}", stay.reason)
        yield Event(stay.node, stay.end_s, Kind.EVICTION, text)


def _scaling(frames: RunFrames) -> Iterator[Event]:
    for row in frames.events[frames.events["event"].isin(("Moved", "MoveFailed"))].itertuples():
        yield Event(row.node, row.time_ns / SECOND_NS, Kind.SCALING, _joined(row.event, row.pod, row.detail))
    for row in frames.node_scaling.itertuples():
        nodes = counted(row.nodes, "node") if row.action.startswith("scale-up") else ""
        text = _joined(row.autoscaler, row.action, row.group, nodes, row.reason)
        yield Event(row.node, row.time_ns / SECOND_NS, Kind.SCALING, text, counts=row.action in _NODE_DECISIONS)
    for row in frames.disruptions[frames.disruptions["decision"].isin(("delete", "replace"))].itertuples():
        text = _joined(row.autoscaler, row.method, row.decision)
        yield Event(row.node, row.time_ns / SECOND_NS, Kind.SCALING, text, counts=False)
    for row in frames.scaling[frames.scaling["desired"] != frames.scaling["replicas"]].itertuples():
        text = f"{row.workload} scaled from {row.replicas:,} to {counted(row.desired, 'replica')}"
        yield Event(None, row.time_ns / SECOND_NS, Kind.SCALING, text)


def _boots(frames: RunFrames) -> Iterator[Condition]:
    for lease in frames.node_intervals.dropna(subset="node").itertuples():
        if lease.joined_s > lease.launched_s:
            yield Condition(lease.node, lease.launched_s, lease.joined_s, Kind.SCALING, "Booting")


def _faults(frames: RunFrames) -> Iterator[Condition]:
    for fault in frames.faults[frames.faults["pod"].isna()].dropna(subset="node").itertuples():
        text = _joined("Fault", fault.fault, fault.detail)
        yield Condition(fault.node, fault.start_ns / SECOND_NS, fault.end_ns / SECOND_NS, Kind.FAILURE, text)


def _cordons(frames: RunFrames, nodes: pd.DataFrame) -> Iterator[Condition]:
    """Yield the intervals from the start of a drain until the node is uncordoned or removed."""
    since: dict[str, float] = {}
    for row in frames.healing[frames.healing["action"].isin(("drain", "uncordon"))].itertuples():
        if row.action == "drain":
            since.setdefault(row.node, row.time_ns / SECOND_NS)
        elif row.node in since:
            yield Condition(row.node, since.pop(row.node), row.time_ns / SECOND_NS, Kind.DRAIN, "Cordoned")
    ends = dict(zip(nodes["name"], nodes["end"], strict=True))
    for node, start in since.items():
        yield Condition(node, start, ends[node], Kind.DRAIN, "Cordoned")
