"""Read the Raft snapshots of format 1, which held the attributes of controllers and columns by their private names.

The names in this module are those of that format. Do not change them when an attribute is renamed.
"""

from collections import Counter
from collections.abc import Mapping
from typing import Any, Final

import numpy as np

from k8slab.application.health.node_lifecycle import LifecycleMemory
from k8slab.application.storage import values
from k8slab.application.storage.deployments import stored_deployments
from k8slab.application.storage.healing import stored_settings
from k8slab.application.workloads.restorable import DeploymentTable
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.resources import ResourceSchema
from k8slab.domain.health.node_lifecycle.eviction_queue import QueueMemory

Parts = dict[str, Any]

_ARRAYS: Final = {
    "node_alive": "_node_alive", "node_state": "_node_state", "allocatable": "_allocatable", "requested": "_requested",
    "unattributed": "_foreign", "pod_alive": "_pod_alive", "pod_phase": "_pod_phase", "pod_node": "_pod_node",
    "pod_last_node": "_pod_last_node", "pod_priority": "_pod_priority", "pod_terminating": "_pod_leaving",
    "pod_started_ns": "_pod_started", "pod_nominated": "_pod_nominated", "pod_owner": "_pod_owner",
    "pod_startup_ns": "_pod_startup", "pod_runs_ns": "_pod_runs", "pod_ready_ns": "_pod_ready",
    "pod_unready_ns": "_pod_unready", "pod_restarts": "_pod_restarts",
}  # fmt: skip
_CODES: Final = {
    "node_taints": "_node_taints",
    "node_images": "_node_images",
    "pod_namespace": "_pod_namespace",
    "pod_tolerations": "_pod_tolerations",
    "pod_spec": "_pod_specs",
}
_DEVICES: Final = {
    "device_capacity": "_capacity",
    "device_used": "_used",
    "device_slots": "_slots",
    "pod_device_units": "_held",
    "pod_device_slots": "_held_slots",
}


def upgrade(old: Mapping[str, Any]) -> Parts:
    """Return the parts of a snapshot in the current format."""
    state = _state(old["state"])
    workloads = old["workloads"]
    created = workloads.get("_dropped", Counter()) + Counter(state["pod_owner"].tolist())
    specs = workloads["_specs"]
    deployments = DeploymentTable(specs, workloads["_replicas"], [created[k] for k in range(len(specs))], {}, set())
    parts = {
        "ClusterState": state,
        "Entities": old["records"],
        "Deployment": stored_deployments(deployments, ResourceSchema()),
        "HorizontalPodAutoscaler": old["scalers"],
        "AutoScalingConfig": old["autoscaler"]["_configs"],
        "HealingEvent": _numbered(old["healer"]["_events"]),
        "EventCounts": {"healing": old["healer"]["_recorded"], "control": old["rows"]["_recorded"]},
        **{f"TableRow/{name}": _numbered(map(values.TableRow, rows)) for name, rows in old["rows"]["_rows"].items()},
        **_disruptions(old["budgets"], old["evictor"], state),
    }
    if "admission" in old:
        parts["DeletionTimes"] = {"version": old["admission"][0], "deleted_ns": old["admission"][1]}
    return parts if old["healing"] is None else parts | _health(old, state)


def _numbered(items: Any) -> dict[str, Any]:
    return {str(number): item for number, item in enumerate(items, 1)}


def _by_name(state: Parts, kind: str, by_row: Mapping[int, Any]) -> dict[str, Any]:
    return {state[f"{kind}_name"][row]: value for row, value in by_row.items() if state[f"{kind}_alive"][row]}


def _state(old: Parts) -> Parts:
    def rows(table: object) -> Any:
        return vars(table)["_data"][: vars(table)["_length"]]

    def codes(column: object) -> Codes[Any]:
        return Codes(vars(column)["_codes"].view, tuple(vars(column)["_values"]))

    state = {name: old[attribute].view for name, attribute in _ARRAYS.items()}
    state |= {name: codes(old[attribute]) for name, attribute in _CODES.items()}
    state |= {name: rows(vars(old["_devices"])[attribute]) for name, attribute in _DEVICES.items()}
    for kind, attributes in (("node", ("_node_names", "_node_labels")), ("pod", ("_pod_names", "_pod_labels"))):
        names, labels = (vars(old[attribute]) for attribute in attributes)
        state[f"{kind}_name"] = [*names["_first"], *names["_later"]]
        state[f"{kind}_labels"] = labels["_length"], {key: codes(one) for key, one in labels["_columns"].items()}
    journal = vars(old["journal"])
    columns = zip(("time_ns", "verb", "pod_row", "node_row", "value"), journal["_data"], strict=True)
    return state | {
        "pod_request": rows(old["_pod_request"]),
        "resources": ResourceSchema().names,
        "objects": old["_objects"],
        "lowest_priority": old["_lowest_priority"],
        "journal": {name: column[: journal["_length"]] for name, column in columns}
        | {"dropped": journal.get("dropped", 0), "first_rows": np.array(journal["_first"], dtype=np.int64)},
    }


def _disruptions(budgets: Parts, evictor: Parts, state: Parts) -> Parts:
    deadlines: dict[int, list[int]] = {}
    for at_ns, _, rows in sorted(evictor["_deadlines"]):
        for row in rows.tolist():
            deadlines.setdefault(row, []).append(at_ns)
    drains = {
        row: values.Drain(
            drain["reason"],
            drain["since_ns"],
            drain["next_ns"],
            tuple(_by_name(state, "pod", dict.fromkeys(drain["remaining"]))),
            _by_name(state, "pod", drain["rejections"]),
        )
        for row, drain in zip(evictor["_drains"], map(vars, evictor["_drains"].values()), strict=True)
    }
    return {
        "DisruptionBudget": {budget.name: budget for budget in budgets["budgets"]},
        "AdmittedEvictions": {
            budget.name: values.AdmittedEvictions(_by_name(state, "pod", {int(row): times[row] for row in times}))
            for budget, times in zip(budgets["budgets"], budgets["_disrupted"], strict=True)
        },
        "Drain": _by_name(state, "node", drains),
        "Termination": _by_name(
            state, "pod", {row: values.Termination(first, tuple(later)) for row, (first, *later) in deadlines.items()}
        ),
        "UnreachableNodes": sorted(evictor["_unreachable"]),
    }


def _health(old: Mapping[str, Any], state: Parts) -> Parts:
    prober, monitor, lifecycle = old["prober"], old["node-health"], old["node-lifecycle"]
    coming: dict[int, list[tuple[int, int, str]]] = {}
    for at_ns, number, row, start_ns, action in sorted(prober["_due"]):
        if prober["_plan"].get(row) == number:
            coming.setdefault(row, []).append((at_ns, start_ns, action))
    by_pod: dict[str, dict[int, Any]] = {
        "RestartBackoff": {
            row: values.RestartBackoff(entry.wait_ns, entry.last_update_ns, bound_ns)
            for row, (entry, bound_ns) in old["restarts"]["_entries"].items()
        },
        "FailingProbes": {
            row: values.FailingProbes(from_ns, until_ns, tuple(coming.get(row, ())))
            for row, (from_ns, until_ns) in prober["_unhealthy"].items()
        },
        "KubeletReadiness": {
            row: values.KubeletReadiness(runs_ns, ready_ns)
            for node, columns in monitor["_saved_readiness"].items()
            for row, runs_ns, ready_ns in np.transpose(columns).tolist()
            if state["pod_node"][row] == node
        },
        "TaintEviction": {
            row: timer
            for _, _, node, timer, rows in sorted(lifecycle["_due"])
            for row in rows.tolist()
            if state["pod_node"][row] == node and lifecycle["_timers"].get(node, {}).get(row) == timer
        },
    }
    settings = stored_settings(*old["healing"])
    transitions = {row: values.NodeTransition(at_ns) for row, at_ns in monitor["_since"].items()}
    return {
        "CustomDetector": (settings, old["healing"][0]),
        "Healing": {"settings": settings},
        **{kind: _by_name(state, "pod", by_row) for kind, by_row in by_pod.items()},
        "NodeTransition": _by_name(state, "node", transitions),
        "NodeLifecycle": LifecycleMemory(
            frozenset(lifecycle["_changed"]),
            tuple(lifecycle["_initial"]),
            tuple(lifecycle["_unhealthy_rows"]),
            lifecycle["_evicting"],
            tuple(lifecycle["_zones"][code] for code in lifecycle["_zone_of"].tolist()),
            tuple(lifecycle["_counts_in_zone"].tolist()),
            lifecycle["_states"],
            {zone: _queue(vars(queue)) for zone, queue in lifecycle["_queues"].items()},
            lifecycle["_seen"],
            lifecycle["_pass_ns"],
            lifecycle["_evicted_ns"],
        ),
    }


def _queue(old: Parts) -> QueueMemory:
    limiter, due = vars(old["_limiter"]), old["_due"]
    due_ns = {name: due[name][0] for name in sorted(due, key=due.get)}
    return QueueMemory(limiter["rate_per_s"], limiter["_taken_ns"], due_ns, frozenset(old["_known"]))
