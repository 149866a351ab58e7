"""The frames of an orchestrator. A column that a run's frame of the same name has too means the same in both."""

from collections.abc import Iterable, Mapping, Sequence
from itertools import chain
from typing import Any, Final

import numpy as np
lazy import pandas as pd

from k8slab.analysis.descriptions import ALLOCATABLE
from k8slab.analysis.frames import percent_column
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.pod_spec import ZONE
from k8slab.domain.cluster.resources import CPU, MEMORY, PODS
from k8slab.domain.cluster.silent_nodes import has_failed
from k8slab.domain.instants import to_ns
from k8slab.domain.metrics.run_tables import TABLES
from k8slab.domain.models import NODE_STATES, POD_PHASES, SelfHealingEvent
from k8slab.domain.ports import ClusterStatePort

# For the events of `SelfHealer`, by the first word of their `action_taken`: the action as a run names it.
_ACTIONS: Final = {"restart": "restart", "unbound": "evict", "evicted": "evict"}


def pods_frame(state: ClusterStatePort, workloads: Sequence[str]) -> pd.DataFrame:
    """Return one row per pod. `workloads` has the name of each owner."""
    rows = np.flatnonzero(state.pod_alive)
    pods = state.pod_columns(rows)
    frame: dict[str, Any] = {
        "pod": pods.names.to_array(),
        "namespace": pods.namespaces.to_array(),
        "workload": Codes(state.pod_owner[rows], tuple(workloads)).to_array(),
        "node": Codes(state.pod_node[rows], tuple(state.node_names)).to_array(),
        "outcome": np.array([phase.value for phase in POD_PHASES], dtype=object)[state.pod_phase[rows]],
        "restarts": state.pod_restarts[rows].astype(np.int64),
        "priority": pods.priority.astype(np.int64),
    }
    for resource, column, amounts in zip(state.schema.names, state.schema.columns, pods.requests.T, strict=True):
        if resource != PODS:
            frame[column] = amounts.copy()
    return pd.DataFrame(frame)


def nodes_frame(state: ClusterStatePort) -> pd.DataFrame:
    """Return one row per node."""
    rows = np.flatnonzero(state.node_alive)
    nodes = state.node_columns().take(rows)
    frame: dict[str, Any] = {
        "node": nodes.names.to_array(),
        "zone": nodes.labels.get(ZONE, Codes.none(len(rows))).to_array(),
        "state": np.array([value.value for value in NODE_STATES], dtype=object)[nodes.state],
        "pods": np.bincount(state.pod_node[state.pod_node >= 0], minlength=state.node_count)[rows],
    }
    percents = 100 * nodes.requested / np.where(nodes.allocatable > 0, nodes.allocatable, np.nan)
    for resource, percent in zip(state.schema.names, percents, strict=True):
        if resource != PODS:
            frame[percent_column(resource, "requested")] = percent
    amounts = zip(state.schema.columns, nodes.allocatable, strict=True)
    frame |= {ALLOCATABLE + column: values for column, values in amounts}
    return pd.DataFrame(frame | {"failed": has_failed(nodes)})


def scaling_frame(rows: Iterable[Mapping[str, Any]]) -> pd.DataFrame:
    """Return the rows of the table "scaling"."""
    columns = TABLES["scaling"]
    return _frame([[row[name] for name in columns] for row in rows], columns)


def healing_frame(events: Iterable[SelfHealingEvent]) -> pd.DataFrame:
    """Return one row per event of the healer or of the controllers."""
    columns = {name.removesuffix("_row"): kind for name, kind in TABLES["healing"].items()}
    return _frame(map(_healing_row, events), columns | {"pod": "text", "node": "text"})


def _healing_row(event: SelfHealingEvent) -> tuple[Any, ...]:
    action, reason = event.action_taken, event.metadata.get("reason", event.event_type)
    detail = "" if event.description == reason else event.description
    if event.event_type in ("pod_failure", "node_evacuation"):
        action = _ACTIONS.get(action.partition(" ")[0], action)
        detail = f"{event.description}: {event.action_taken}"
    return to_ns(event.timestamp), action, reason, event.pod_id or None, event.node_id or None, event.success, detail


def roles_frame(rows: Iterable[Sequence[Any]], member: str) -> pd.DataFrame:
    """Return the changes of a member's role, with the columns of a Raft run's roles and then the leader."""
    frame = _frame(rows, {"at_ns": "int", "role": "text", "term": "int", "leader": "text"})
    frame.insert(1, "member", member)
    return frame


def replicas_frame(rows: Iterable[Sequence[Any]]) -> pd.DataFrame:
    """Return the changes of the deployments' pod counts."""
    counts = dict.fromkeys(("replicas", "running", "ready", "desired"), "int")
    return _frame(rows, {"time_ns": "int", "workload": "text", **counts})


def loads_frame(rows: Iterable[Sequence[Any]]) -> pd.DataFrame:
    """Return the changes of the Deployments' loads."""
    return _frame(rows, {"time_ns": "int", "workload": "text", "cpu_milli": "int"})


def utilization_frame(rows: Sequence[Sequence[Any]], until_ns: int) -> pd.DataFrame:
    """Return the cluster's totals, each of which holds until the next row or until `until_ns`."""
    counts = ("start_ns", "pods_running", "pods_pending", "pods_ready", "nodes_ready", "nodes_failed")
    frame = _frame([row[:-1] for row in rows], dict.fromkeys(counts, "int"))
    requested = [row[-1] for row in rows]
    frame.attrs["resources"] = list(dict.fromkeys(chain((CPU, MEMORY), *requested)))
    for resource in frame.attrs["resources"]:
        frame[percent_column(resource, "requested")] = [shares.get(resource, np.nan) for shares in requested]
    frame.insert(1, "end_ns", np.append(frame["start_ns"].to_numpy()[1:], until_ns))
    return frame


def _frame(rows: Iterable[Sequence[Any]], columns: Mapping[str, str]) -> pd.DataFrame:
    """Return a frame whose columns have their kind's type even without rows."""
    dtypes = {"int": np.int64, "float": np.float64, "bool": np.bool_, "text": object}
    values = list(zip(*rows, strict=True)) or [()] * len(columns)
    pairs = zip(columns.items(), values, strict=True)
    return pd.DataFrame({name: np.array(column, dtype=dtypes[kind]) for (name, kind), column in pairs})
