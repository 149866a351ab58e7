"""The node and workload tables of a change."""

from __future__ import annotations

from collections import Counter
from typing import Any

import numpy as np
import pandas as pd

from k8slab.application.workloads.rollouts import COMPLETE
from k8slab.domain.models import NODE_STATES
from k8slab.domain.pod_spec import ZONE
from k8slab.domain.resources import CPU, MEMORY
from k8slab.experiments.cluster_what_if.outcomes import BLOCKED, RUNNING, Outcome, Pod
from k8slab.experiments.cluster_what_if.steady_state import SteadyState


def workload_table(
    outcomes: list[Outcome], before: dict[str, Pod], after: dict[str, Pod], rollouts: pd.DataFrame
) -> pd.DataFrame:
    """Return the running pods and the rollout of each affected workload, with the largest loss first."""
    running = [
        Counter(pod.workload for pod in pods.values() if pod.status in (RUNNING, BLOCKED)) for pods in (before, after)
    ]
    endings = {name: rest for name, *rest in rollouts[["workload", "rollout", "running_old"]].to_numpy().tolist()}
    names = {*endings, *(item.workload for item in outcomes)} - {""}
    ordered = sorted(names, key=lambda name: (running[1][name] / running[0][name] if running[0][name] else 1.0, name))
    rows = [(name, running[0][name], running[1][name], *endings.get(name, (COMPLETE, 0))) for name in ordered]
    columns = {
        "workload": object,
        "running_before": np.int64,
        "running_after": np.int64,
        "rollout": object,
        "running_old": np.int64,
    }
    return pd.DataFrame(rows, columns=list(columns)).astype(columns)


def node_table(before: SteadyState, after: SteadyState) -> pd.DataFrame:
    """Return each node's status after the change, and its allocatable and requested CPU and memory."""
    old, new = before.world.state, after.world.state
    names = list(new.node_names)
    old_rows = np.array([old.node_row(name) for name in names], dtype=np.int64)
    status = np.array([NODE_STATES[code].value.replace("_", " ") for code in new.node_state.tolist()], dtype=object)
    drained = after.drained[status[after.drained] != "ready"]  # Others have been uncordoned.
    status[old_rows < 0], status[drained], status[after.lost] = "added", "drained", "lost"
    zones = new.node_label(ZONE)
    columns: dict[str, Any] = {
        "node": np.array(names, dtype=object),
        "zone": np.array([(zones and zones[row]) or "" for row in range(len(names))], dtype=object),
        "status": status,
    }
    for resource, column in ((CPU, "cpu_milli"), (MEMORY, "memory_bytes")):
        requested_before = old.requested[old.schema.index(resource), old_rows]
        columns[f"allocatable_{column}"] = new.allocatable[new.schema.index(resource)].copy()
        columns[f"before_{column}"] = np.where(old_rows >= 0, requested_before, 0)
        columns[f"after_{column}"] = np.where(status == "lost", 0, new.requested[new.schema.index(resource)])
    return pd.DataFrame(columns)
