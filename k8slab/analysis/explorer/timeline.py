"""What the explorer shows of one run or placement."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final, NamedTuple

import numpy as np
import numpy.typing as npt
import pandas as pd

from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.cluster.resources import PODS, resource_of

# In place of the cause of a wait that no check concerns.
UNCHECKED: Final = "not checked"


class Axis(StrEnum):
    """The meaning of positions on the horizontal axis."""

    TIME = "time"  # simulated seconds
    ARRIVALS = "arrivals"  # the arrival index of a pod


class Kind(StrEnum):
    """The kind of an event or of a node's condition, which selects its symbol and color."""

    FAILURE = "failure"
    DRAIN = "drain"
    EVICTION = "eviction"
    SCALING = "scaling"


class Event(NamedTuple):
    """Something that happened at one time, on the node of this name or in the whole cluster.

    counts  : False for a further step of another event, such as the end of a drain
    evicted : the name of the pod that an eviction told to leave
    """

    node: str | None
    at: float
    kind: Kind
    text: str
    counts: bool = True
    evicted: str = ""


class Condition(NamedTuple):
    """An interval in which the node of this name was not in normal service."""

    node: str
    start: float
    end: float
    kind: Kind
    text: str


class Steps(NamedTuple):
    """A step function that has the value `value[k]` from `start[k]` on, and 0 before the first step."""

    start: Floats
    value: Floats

    @classmethod
    def total(cls, start: npt.ArrayLike, end: npt.ArrayLike, weight: npt.ArrayLike = 1.0) -> Steps:
        """Return the total weight of the intervals [start, end) that cover each position."""
        weights = np.broadcast_to(np.asarray(weight, dtype=np.float64), np.shape(start))
        at, step = np.unique(np.concatenate([start, end]), return_inverse=True)
        changes = np.bincount(step, np.concatenate([weights, -weights]), len(at))
        return cls(at, np.cumsum(changes))


class Metric(NamedTuple):
    """What an autoscaler observed of a workload. A value is NaN while the metric is unavailable."""

    name: str
    unit: str
    target: float
    observed: Steps


class WorkloadTracks(NamedTuple):
    """The replicas of a workload over time. Only one with an autoscaler has `desired` and `metrics`."""

    name: str
    ready: Steps
    desired: Steps | None
    metrics: list[Metric]


def _no_rows(*columns: str) -> pd.DataFrame:
    return pd.DataFrame({column: np.zeros(0, dtype=np.int64) for column in columns})


@dataclass(frozen=True, eq=False)
class Causes:
    """Why pods waited. By default, nothing is known.

    periods : wait (a label of the index of `Timeline.waits`), start, end, cause
    pending : the number of pending pods with each cause
    longest : name, workflow, wait, cause, detail, pod (-1 for none), evidence (pairs of a label and a value)
    kind    : "pod" or "job", the subject of `longest`
    samples : the number of moments from which the causes are estimated, or 0 if they are exact
    """

    periods: pd.DataFrame = field(default_factory=lambda: _no_rows("wait", "start", "end", "cause"))
    pending: Mapping[str, Steps] = field(default_factory=dict)
    longest: pd.DataFrame = field(
        default_factory=lambda: _no_rows("name", "workflow", "wait", "cause", "detail", "pod", "evidence")
    )
    kind: str = "pod"
    samples: int = 0


@dataclass(frozen=True, eq=False)
class Timeline:
    """The nodes and pods of one run or placement. The columns `pod` and `node` of other tables are row numbers.

    nodes      : name, zone, group, start, end, and the columns of `capacity_columns`
    pods       : name, namespace, workload, job, workflow, tenant, wait, and one column of last requests per resource
                 Those of a run also have the number of their `unit`, and with start delays their total `delay`
    stays      : pod, node, start, end, ended_by, and one column of requests per resource
    delays     : pod, node, start, end, awaited (what the bound pod waited for), aborted (whether its node went down)
    waits      : pod, start, end
    conditions : node, start, end, kind, text
    events     : the fields of `Event`, with the node -1 for none
    nodes_over_time, cost_per_hour : for the overview; the cost is None if no node has a price
    workloads, workload_count      : the tracks of some of the workloads, and the number of all
    warmup     : the end of the time that the metrics leave out
    """

    name: str
    end: float
    nodes: pd.DataFrame
    pods: pd.DataFrame
    stays: pd.DataFrame
    waits: pd.DataFrame
    conditions: pd.DataFrame
    events: pd.DataFrame
    nodes_over_time: Steps
    cost_per_hour: Steps | None = None
    causes: Causes = field(default_factory=Causes)
    workloads: Sequence[WorkloadTracks] = ()
    workload_count: int = 0
    warmup: float = 0.0
    delays: pd.DataFrame = field(default_factory=lambda: _no_rows("pod", "node", "start", "end", "awaited", "aborted"))


def request_columns(table: pd.DataFrame) -> list[str]:
    """Return the names of the resource columns of a table of pods or stays."""
    return [column for column in table.columns if resource_of(column) is not None]


def with_requests(stays: pd.DataFrame, pods: pd.DataFrame) -> pd.DataFrame:
    """Add each pod's requests to its stays."""
    requests = {column: pods[column].to_numpy()[stays["pod"]] for column in request_columns(pods)}
    return stays.assign(**requests)


def described_pods(pods: pd.DataFrame, wait: npt.ArrayLike) -> pd.DataFrame:
    """Return `Timeline.pods`. A pod without an owner gets its name without the number, which is that of its stream."""
    stem = pods["pod"].astype(object).str.replace(r"[-_.\d]+$", "", regex=True)
    workload = pods["workload"].astype(object).where(pods["workload"].notna(), stem)
    table = pods[["pod", "namespace", "job", "tenant", *request_columns(pods)]].rename(columns={"pod": "name"})
    return table.assign(workload=workload, workflow=pods.get("workflow", ""), wait=wait, **{PODS: 1})


def node_rows(nodes: pd.DataFrame, names: pd.Series, at: pd.Series) -> Ints:
    """Return the row of the node that has each name at each time, or -1. A new node can reuse a removed one's name."""
    # Start with the first node of each name. An unknown name is found at -1, which selects the appended -1.
    is_first = ~nodes["name"].duplicated().to_numpy()
    found = pd.Index(nodes["name"][is_first]).get_indexer(names)
    rows = np.append(np.flatnonzero(is_first), -1)[found]
    # A later node of the same name takes over from its start.
    for row in np.flatnonzero(~is_first):
        rows[(names == nodes["name"].iloc[row]) & (at >= nodes["start"].iloc[row])] = row
    return np.asarray(rows)


def event_table(events: list[Event], nodes: pd.DataFrame) -> pd.DataFrame:
    """Return `Timeline.events`, in time order."""
    table = pd.DataFrame(events, columns=Event._fields).astype({"at": np.float64}).sort_values("at", kind="stable")
    return table.assign(node=node_rows(nodes, table["node"], table["at"]))


def condition_table(conditions: list[Condition], nodes: pd.DataFrame) -> pd.DataFrame:
    """Return `Timeline.conditions`."""
    table = pd.DataFrame(conditions, columns=Condition._fields).astype({"start": np.float64, "end": np.float64})
    return table.assign(node=node_rows(nodes, table["node"], table["start"]))


def lasting_conditions(nodes: pd.DataFrame) -> Iterator[Condition]:
    """Yield a condition for the whole lifetime of each of these nodes whose column `state` is not ready."""
    for node in nodes[nodes["state"] != "ready"].itertuples():
        kind = Kind.DRAIN if node.state == "cordoned" else Kind.FAILURE
        yield Condition(node.name, node.start, node.end, kind, node.state.replace("_", " ").capitalize())
