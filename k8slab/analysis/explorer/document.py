"""The JSON document that the page reads: the timelines within a window, aggregated if they are too large.

A stay is the time that a pod spends on one node, and the page draws it as a bar. Each timeline becomes a variant, which
is one of the runs that the page compares.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any, Final, NamedTuple

import numpy as np
import pandas as pd

from k8slab.analysis.explain.cause_colors import cause_color
from k8slab.analysis.explain.causes import MEANINGS, Cause
from k8slab.analysis.explorer.first_difference import first_difference
from k8slab.analysis.explorer.timeline import UNCHECKED, Axis, Steps, Timeline, WorkloadTracks, request_columns
from k8slab.analysis.frames import resource_column
from k8slab.analysis.style import for_people, resource_name, sentence
from k8slab.domain.cluster.resources import CPU, PODS, is_gpu, resource_of
from k8slab.kernels.runtime.node_usage import node_integrals

# Above this number of stays or of waits in one timeline, the page gets means over time instead of pods.
MAX_BARS: Final = 300_000
MAX_EVENTS_PER_KIND: Final = 20_000
_MAX_TIME_BINS: Final = 500
_PEAK_BINS: Final = 2000
# The columns whose values are on the horizontal axis, and are rounded.
_POSITIONS: Final = ("start", "end", "at", "wait", "delay")
_MAX_REPLICA_STEPS: Final = 10_000
_POSITION_DECIMALS: Final = 3
_METRIC_DECIMALS: Final = 3


class Window(NamedTuple):
    """The part of the horizontal axis that the page covers."""

    start: float
    end: float

    def overlapping(self, table: pd.DataFrame) -> pd.DataFrame:
        """Return the rows whose interval touches the window."""
        return table[(table["start"] <= self.end) & (table["end"] >= self.start)]

    def covering(self, steps: Steps) -> Steps:
        """Return the steps that determine the values within the window."""
        first, after_last = steps.start.searchsorted((self.start, self.end), side="right")
        kept = slice(max(first - 1, 0), after_last)  # The step before `first` gives the value at the window's start.
        return Steps(steps.start[kept], steps.value[kept])


class Document(NamedTuple):
    """The data of a page, and the notices about what it leaves out."""

    data: dict[str, Any]
    notices: list[str]


def build_document(timelines: Sequence[Timeline], axis: Axis, window: Window) -> Document:
    """Return the data of the page."""
    columns = _requested_columns(timelines)
    variants = []
    notices = []
    for whole in timelines:
        timeline = _within(whole, window)
        events = _thinned(timeline.events)
        pending = Steps.total(timeline.waits["start"], timeline.waits["end"])
        size = max(len(timeline.stays), len(timeline.waits))
        prefix = f"{timeline.name}: " if timeline.name else ""
        if len(events) < len(timeline.events):
            notices.append(f"{prefix}Only {len(events):,} of {len(timeline.events):,} events are marked.")
        if size > MAX_BARS:
            remedy = " To see pods, pass start and end to explore()." if axis is Axis.TIME else ""
            notices.append(
                f"{prefix}{size:,} pod intervals exceed the limit of {MAX_BARS:,}, so this view has only the mean "
                f"requests on each node.{remedy}"
            )
            timeline = _aggregated(timeline, window)
            pending = _peaks(pending, window)
        variant = _variant(replace(timeline, events=events), columns)
        variant["workloads"] = [_workload(tracks, window) for tracks in timeline.workloads]
        variants.append({**variant, "pending": _steps(pending), "aggregated": size > MAX_BARS})
    difference = first_difference(timelines)
    data = {
        "axis": axis,
        "window": window._asdict(),
        "resources": [_resource(column) for column in columns],
        "causes": _cause_legend(timelines),
        "unchecked": UNCHECKED,
        "variants": variants,
        "difference": difference and difference._replace(at=round(difference.at, _POSITION_DECIMALS))._asdict(),
    }
    return Document(data, notices)


def _cause_legend(timelines: Sequence[Timeline]) -> list[dict[str, str]]:
    """Return the causes that occur, in the order of their definition. A loaded run may have others, which go last."""
    found = {cause for timeline in timelines for cause in (*timeline.causes.pending, *timeline.causes.longest["cause"])}
    meanings = {cause.value: MEANINGS[cause] for cause in Cause if cause in found}
    meanings |= dict.fromkeys(sorted(found - {*Cause, UNCHECKED}), "")
    return [{"name": name, "meaning": meaning, "color": cause_color(name)} for name, meaning in meanings.items()]


def _requested_columns(timelines: Sequence[Timeline]) -> list[str]:
    """Return the resources that pods request. GPUs come first if most pods request them, and otherwise CPU."""
    requested = [
        column for timeline in timelines for column in request_columns(timeline.pods) if timeline.pods[column].any()
    ]

    def rank(column: str) -> tuple[bool, ...]:
        resource = resource_of(column) or ""
        is_common_gpu = is_gpu(resource) and any(
            column in timeline.pods and timeline.pods[column].median() > 0 for timeline in timelines
        )
        return not is_common_gpu, resource != CPU, resource == PODS

    return sorted(dict.fromkeys([*requested, PODS]), key=rank)


def _resource(column: str) -> dict[str, Any]:
    resource = resource_of(column) or ""
    divisor, unit = for_people(resource)
    name = resource if "/" in resource else sentence(resource_name(resource))
    return {"name": name, "divisor": divisor, "unit": "" if unit == "count" else unit, "countsPods": resource == PODS}


def _within(timeline: Timeline, window: Window) -> Timeline:
    """Drop what lies outside the window, and the pods that then have neither a stay nor a wait."""
    stays = window.overlapping(timeline.stays)
    waits = window.overlapping(timeline.waits)
    delays = window.overlapping(timeline.delays)
    # The pods that remain, in ascending order. Each table's column `pod` is renumbered to positions in this array.
    kept = np.union1d(stays["pod"], waits["pod"])
    longest = timeline.causes.longest
    return replace(
        timeline,
        causes=replace(timeline.causes, longest=longest.assign(pod=pd.Index(kept).get_indexer(longest["pod"]))),
        pods=timeline.pods.iloc[kept],
        stays=stays.assign(pod=np.searchsorted(kept, stays["pod"])),
        waits=waits.assign(pod=np.searchsorted(kept, waits["pod"])),
        delays=delays.assign(pod=np.searchsorted(kept, delays["pod"])),
        conditions=window.overlapping(timeline.conditions),
        events=timeline.events[timeline.events["at"].between(*window)],
    )


def _thinned(events: pd.DataFrame) -> pd.DataFrame:
    """Keep every n-th event of a kind that has too many."""
    by_kind = events.groupby("kind")["at"]
    stride = np.ceil(by_kind.transform("size") / MAX_EVENTS_PER_KIND)
    return events[by_kind.cumcount() % stride == 0]


def _aggregated(timeline: Timeline, window: Window) -> Timeline:
    """Replace the stays by one stay for each node and time bin, with the mean requests and no pod."""
    stays = timeline.stays
    node_count = len(timeline.nodes)
    bins = int(np.clip(MAX_BARS // max(node_count, 1), 1, _MAX_TIME_BINS))
    edges = np.linspace(window.start, window.end, bins + 1)
    # Each stay adds its requests to its node at its start, and subtracts them at its end.
    positions = np.maximum(np.concatenate([stays["start"], stays["end"]]), window.start)
    nodes = np.tile(stays["node"], 2)
    means = {}
    for column in request_columns(stays):
        change = np.concatenate([stays[column], -stays[column]])
        integrals = node_integrals(positions, nodes, change, edges, node_count)
        means[column] = (integrals / np.diff(edges)).ravel().round(2)
    node, time_bin = np.divmod(np.arange(node_count * bins), bins)
    cells = pd.DataFrame({"pod": -1, "node": node, "start": edges[time_bin], "end": edges[time_bin + 1], **means})
    cells = cells[cells[PODS] > 0].assign(ended_by="")
    causes = replace(timeline.causes, longest=timeline.causes.longest.assign(pod=-1))
    return replace(
        timeline,
        stays=cells,
        pods=timeline.pods.iloc[:0],
        waits=timeline.waits.iloc[:0],
        delays=timeline.delays.iloc[:0],
        causes=causes,
    )


def _peaks(steps: Steps, window: Window) -> Steps:
    """Return the largest value in each of a fixed number of bins."""
    edges = np.linspace(window.start, window.end, _PEAK_BINS, endpoint=False)
    # Start with the value at each bin's left edge, which is 0 before the first step.
    steps_before_edge = np.searchsorted(steps.start, edges, side="right")
    peaks = np.append(0.0, steps.value)[steps_before_edge]
    # Each step within the window can raise the peak of its bin.
    inside = (steps.start >= window.start) & (steps.start < window.end)
    bin_of_step = np.searchsorted(edges, steps.start[inside], side="right") - 1
    np.maximum.at(peaks, bin_of_step, steps.value[inside])
    return Steps(edges, peaks)


def _variant(timeline: Timeline, columns: list[str]) -> dict[str, Any]:
    nodes = timeline.nodes
    pods = timeline.pods
    stays = timeline.stays
    unattributed = [resource_column(resource_of(column) or "", "unattributed") for column in columns]
    return {
        "name": timeline.name,
        "end": round(timeline.end, _POSITION_DECIMALS),
        "warmup": round(timeline.warmup, _POSITION_DECIMALS),
        "nodes": _table(nodes[["name", "zone", "group", "start", "end"]]),
        "pods": {**_table(pods.drop(columns=request_columns(pods))), "requests": _amounts(pods, columns)},
        "stays": _table(stays[["pod", "node", "start", "end", "ended_by"]]),
        "delays": _table(timeline.delays),
        "waits": _table(timeline.waits),
        "conditions": _table(timeline.conditions),
        "events": _table(timeline.events),
        "capacity": _amounts(nodes, columns),
        "unattributed": _amounts(nodes, unattributed),
        "requests": _amounts(stays, columns),
        "nodesOverTime": _steps(timeline.nodes_over_time),
        "costPerHour": None if timeline.cost_per_hour is None else _steps(timeline.cost_per_hour),
        "causes": _causes(timeline),
        "workloadCount": timeline.workload_count,
    }


def _causes(timeline: Timeline) -> dict[str, Any]:
    causes = timeline.causes
    # Replace the label of each period's wait with its position. A wait outside the window gets -1.
    periods = causes.periods.assign(wait=timeline.waits.index.get_indexer(causes.periods["wait"]))
    return {
        "periods": _table(periods[periods["wait"] >= 0]),
        "pending": {cause: _steps(steps) for cause, steps in causes.pending.items()},
        "longest": _table(causes.longest),
        "kind": causes.kind,
        "samples": causes.samples,
    }


def _workload(tracks: WorkloadTracks, window: Window) -> dict[str, Any]:
    def replicas(steps: Steps) -> dict[str, list[float | None]]:
        steps = window.covering(steps)
        return _steps(_peaks(steps, window) if len(steps.start) > _MAX_REPLICA_STEPS else steps)

    return {
        "name": tracks.name,
        "ready": replicas(tracks.ready),
        "desired": None if tracks.desired is None else replicas(tracks.desired),
        "metrics": [
            {**metric._asdict(), "observed": _steps(window.covering(metric.observed), _METRIC_DECIMALS)}
            for metric in tracks.metrics
        ],
    }


def _amounts(table: pd.DataFrame, columns: list[str]) -> list[list[float]]:
    return [table[column].tolist() if column in table else [0] * len(table) for column in columns]


def _table(table: pd.DataFrame) -> dict[str, list[Any]]:
    """Return the columns as lists. A missing text is empty."""
    columns = {}
    for name, column in table.items():
        if name in _POSITIONS:
            columns[name] = column.round(_POSITION_DECIMALS).tolist()
        else:
            columns[name] = column.astype(object).where(column.notna(), "").tolist()
    return columns


def _steps(steps: Steps, decimals: int = 6) -> dict[str, list[float | None]]:
    """Return the positions and the values. JSON has no NaN, so that becomes None."""
    values = np.where(np.isnan(steps.value), np.array(None), steps.value.round(decimals))
    return {"at": steps.start.round(_POSITION_DECIMALS).tolist(), "value": values.tolist()}
