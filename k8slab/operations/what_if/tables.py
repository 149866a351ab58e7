"""The node and workload tables of a change."""

from collections import Counter
from collections.abc import Iterable
from typing import Any, Final, NamedTuple

import numpy as np
import pandas as pd

from k8slab.application.workloads.rollouts import COMPLETE
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.pod_spec import ZONE
from k8slab.domain.cluster.resources import CPU, MEMORY
from k8slab.domain.cluster.state_codes import READY
from k8slab.domain.models import NODE_STATES
from k8slab.operations.what_if.findings.readiness import Readiness
from k8slab.operations.what_if.findings.simulated_change import Harm
from k8slab.operations.what_if.outcomes import BLOCKED, FAILURES, RUNNING, Comparison, Outcome, Pod
from k8slab.operations.what_if.rollouts import RolloutRow
from k8slab.operations.what_if.steady_state import SteadyState

_STATUSES: Final = np.array([state.value.replace("_", " ") for state in NODE_STATES], dtype=object)


class WorkloadRow(NamedTuple):
    """An affected workload. See `ChangeAnswer` for the fields."""

    workload: str
    running_before: int
    running_after: int
    rollout: str = COMPLETE
    running_old: int = 0
    ready_before: int = 0
    min_ready: int = 0
    ready_after: int = 0
    outage: bool = False

    @property
    def remaining_share(self) -> float:
        """The running pods after the change, as a share of those before it."""
        return self.running_after / self.running_before if self.running_before else 1.0


def workload_table(
    outcomes: list[Outcome], comparison: Comparison, before: SteadyState, after: SteadyState, rollouts: pd.DataFrame
) -> pd.DataFrame:
    """Return the running and ready pods and the rollout of each affected workload, with the largest loss first."""
    names = {*rollouts["workload"], *(item.workload for item in outcomes)} - {""}
    untouched = comparison.untouched_pods(names)
    pods_before = [*untouched, *comparison.pods_before.values()]
    pods_after = [*untouched, *comparison.pods_after.values()]
    running_before = _running_pods(pods_before)
    running_after = _running_pods(pods_after)
    old = Readiness(before, pods_before, names)
    new = Readiness(after, pods_after, names)
    # Jobs serve no requests, and a workload without pods has been scaled to zero on purpose.
    services = {pod.workload for pod in pods_after}
    services |= {item.workload for item in outcomes if item.outcome in FAILURES}
    services -= {pod.workload for pod in pods_before if pod.is_batch}
    rows = {}
    for name in names:
        is_interrupted = new.outages[name] > old.outages[name] or not new.final[name]
        rows[name] = WorkloadRow(
            workload=name,
            running_before=running_before[name],
            running_after=running_after[name],
            ready_before=old.final[name],
            min_ready=min(old.final[name], new.final[name], new.lowest.get(name, old.final[name])),
            ready_after=new.final[name],
            outage=name in services and old.final[name] > 0 and is_interrupted,
        )
    for item in map(RolloutRow._make, rollouts.to_numpy().tolist()):
        rows[item.workload] = rows[item.workload]._replace(rollout=item.rollout, running_old=item.running_old)
    ordered = sorted(rows.values(), key=lambda row: (row.remaining_share, row.workload))
    columns: dict[str, Any] = {}
    for name in WorkloadRow._fields:
        values = [getattr(row, name) for row in ordered]
        if name in ("workload", "rollout"):
            columns[name] = pd.Series(values, dtype=object)
        else:
            columns[name] = np.array(values, dtype=np.bool_ if name == "outage" else np.int64)
    return pd.DataFrame(columns)


def with_lowest_ready(workloads: pd.DataFrame, harms: Iterable[Harm]) -> pd.DataFrame:
    """Return the table of workloads, with `min_ready` lowered to what findings show beyond the simulation."""
    limits = {harm.name: harm.min_ready for harm in harms if harm.min_ready is not None}
    if not limits:
        return workloads
    pairs = zip(workloads["workload"], workloads["min_ready"], strict=True)
    lowest = [min(ready, limits.get(name, ready)) for name, ready in pairs]
    return workloads.assign(min_ready=np.array(lowest, dtype=np.int64))


def _running_pods(pods: list[Pod]) -> Counter[str]:
    """Count the pods of each workload that run. A pod that blocks a drain still does."""
    return Counter(pod.workload for pod in pods if pod.status in (RUNNING, BLOCKED))


def node_table(before: SteadyState, after: SteadyState) -> pd.DataFrame:
    """Return each node's status after the change, and its allocatable and requested CPU and memory."""
    old = before.world.state
    new = after.world.state
    names = list(new.node_names)
    # The row of each node in the run without the change, or -1 if it does not exist there.
    if names == list(old.node_names) and old.node_alive.all():
        old_rows = np.arange(len(names))
    else:
        old_rows = np.array([old.node_row(name) for name in names], dtype=np.int64)
    # A later assignment takes precedence.
    status = _STATUSES[new.node_state]
    is_uncordoned = status[after.drained] == "ready"
    drained = after.drained[~is_uncordoned]
    status[old_rows < 0] = "added"
    status[drained] = "drained"
    status[after.lost] = "lost"
    status[~new.node_alive & (status != "lost")] = "removed"
    status[~new.node_alive & (old_rows < 0)] = "launched and removed"
    zones = new.node_label(ZONE) or Codes.none(len(names))
    columns: dict[str, Any] = {
        "node": np.array(names, dtype=object),
        "zone": np.array([*zones.values, ""], dtype=object)[zones.codes],
        "status": status,
    }
    for resource, column in ((CPU, "cpu_milli"), (MEMORY, "memory_bytes")):
        requested_before = old.requested[old.schema.index(resource), old_rows]
        columns[f"allocatable_{column}"] = new.allocatable[new.schema.index(resource)].copy()
        columns[f"before_{column}"] = np.where(old_rows >= 0, requested_before, 0)
        columns[f"after_{column}"] = np.where(status == "lost", 0, new.requested[new.schema.index(resource)])
    columns["was_schedulable"] = (old_rows >= 0) & old.node_alive[old_rows] & (old.node_state[old_rows] == READY)
    return pd.DataFrame(columns)
