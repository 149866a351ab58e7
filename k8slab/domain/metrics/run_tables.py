"""The schemas of the tidy tables that controllers write, and the rows that several controllers share.

Writers and readers share these definitions. Pods and nodes are stored as state rows, which the result frames convert to
names. `k8slab.analysis.frames` describes the columns of the frames.
"""

import math
from collections.abc import Mapping
from typing import Final, Literal

from k8slab.domain.arrays import Ints
from k8slab.domain.ports.controllers import EventSinkPort

Kind = Literal["int", "float", "text", "bool"]

TABLES: Final[Mapping[str, Mapping[str, Kind]]] = {
    # Events that no other table covers, such as faults, rejected evictions and unschedulable pods.
    "events": {
        "time_ns": "int",
        "controller": "text",
        "event": "text",
        "pod_row": "int",
        "node_row": "int",
        "detail": "text",
    },
    # A change in a workload's scale or in its autoscaler's conditions: the previous and desired replica counts, the
    # largest proposal of any metric, and the reason of each condition.
    "scaling": {
        "time_ns": "int",
        "autoscaler": "text",
        "workload": "text",
        "replicas": "int",
        "desired": "int",
        "proposed": "int",
        "metric": "text",
        "utilization_percent": "float",
        "able": "text",
        "active": "text",
        "limited": "text",
    },
    # Actions of node autoscalers and their outcomes at the cloud provider: one row per step or per node.
    "node_scaling": {
        "time_ns": "int",
        "autoscaler": "text",
        "action": "text",
        "group": "text",
        "nodes": "int",
        "pods": "int",
        "node_row": "int",
        "reason": "text",
    },
    # Changes in Karpenter's decision to disrupt or keep a node that it launched. A command has one row per node, and
    # each row carries the savings of the whole command.
    "disruptions": {
        "time_ns": "int",
        "autoscaler": "text",
        "command": "int",
        "method": "text",
        "reason": "text",
        "decision": "text",
        "node_row": "int",
        "price_per_hour": "float",
        "disruption_cost": "float",
        "savings_per_hour": "float",
        "replacement": "text",
        "detail": "text",
    },
    # Right-sizing actions on pods, with the recommended and the previous requests.
    "right_sizing": {
        "time_ns": "int",
        "autoscaler": "text",
        "workload": "text",
        "action": "text",
        "pod_row": "int",
        "cpu_milli": "int",
        "memory_bytes": "int",
        "cpu_milli_before": "int",
        "memory_bytes_before": "int",
    },
    # Pods that the descheduler evicted, with the strategy.
    "descheduling": {
        "time_ns": "int",
        "strategy": "text",
        "pod_row": "int",
        "node_row": "int",
    },
    # Self-healing actions on pods and nodes: restart, eviction, drain and replacement.
    "healing": {
        "time_ns": "int",
        "action": "text",
        "reason": "text",
        "pod_row": "int",
        "node_row": "int",
        "success": "bool",
        "detail": "text",
    },
    # Changes in the condition that a detector reports for a node or pod, with the ground truth.
    "health": {
        "time_ns": "int",
        "detector": "text",
        "node_row": "int",
        "pod_row": "int",
        "condition": "text",
        "truth": "text",
        "since_ns": "int",
        "reason": "text",
    },
    # The ground truth of faults: the affected node or pod, and the start and end times.
    "faults": {
        "start_ns": "int",
        "end_ns": "int",
        "fault": "text",
        "node_row": "int",
        "pod_row": "int",
        "detail": "text",
    },
}


def emit_event(
    sink: EventSinkPort,
    time_ns: int | Ints,
    controller: str,
    event: str,
    detail: str,
    *,
    pod: int | Ints = -1,
    node: int = -1,
) -> None:
    """Append to the table "events". `pod` and `node` are rows of the state, or -1 for none."""
    sink.emit("events", time_ns=time_ns, controller=controller, event=event, pod_row=pod, node_row=node, detail=detail)


def emit_healing(
    sink: EventSinkPort,
    time_ns: int,
    action: str,
    reason: str,
    detail: str,
    *,
    node: int | Ints,
    pod: int | Ints = -1,
    success: bool = True,
) -> None:
    """Append an action on a node, or on pods and their nodes, to the table "healing"."""
    sink.emit(
        "healing",
        time_ns=time_ns,
        action=action,
        reason=reason,
        pod_row=pod,
        node_row=node,
        success=success,
        detail=detail,
    )


def emit_node_scaling(
    sink: EventSinkPort,
    time_ns: int,
    autoscaler: str,
    action: str,
    group: str,
    reason: str,
    *,
    nodes: int = 1,
    pods: int = 0,
    node: int = -1,
) -> None:
    """Append to the table "node_scaling". `nodes` and `pods` are counts, and `node` is a row of the state."""
    sink.emit(
        "node_scaling",
        time_ns=time_ns,
        autoscaler=autoscaler,
        action=action,
        group=group,
        nodes=nodes,
        pods=pods,
        node_row=node,
        reason=reason,
    )


def emit_rescale(sink: EventSinkPort, time_ns: int, controller: str, workload: str, *, before: int, after: int) -> None:
    """Append a change of replicas that follows no metric to the table "scaling"."""
    sink.emit(
        "scaling",
        time_ns=time_ns,
        autoscaler=controller,
        workload=workload,
        replicas=before,
        desired=after,
        proposed=after,
        metric="",
        utilization_percent=math.nan,
        able="SucceededRescale",
        active="",
        limited="",
    )
