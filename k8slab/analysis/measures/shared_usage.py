"""Derive the usage of the replicas once for all `ResponseTime` reporters of a run that have the same step.

A replica's free cores depend on all pods of its node. The replicas of a service are spread over many nodes, so each
reporter alone would derive the usage of most of the cluster.
"""

from collections.abc import Sequence
from typing import Final
from weakref import WeakKeyDictionary

import numpy as np

from k8slab.analysis.measures.replica_steps import ReplicaSteps
from k8slab.analysis.measures.rows import Rows
from k8slab.domain.arrays import Ints
lazy from k8slab.analysis.runtime.record import RunRecord

# Workloads are derived together up to about this many rows, which bounds the memory.
MAX_SHARED_ROWS: Final = 1_000_000
# By run, and then by step and workload: the rows that have been derived, until their reporter takes them.
_WAITING: Final[WeakKeyDictionary[RunRecord, dict[tuple[int, int], Rows]]] = WeakKeyDictionary()


def replica_rows(run: RunRecord, owner: int, later_owners: Sequence[int], edges_ns: Ints) -> Rows:
    """Return the result of `ReplicaSteps.pods` for one workload and the whole run.

    later_owners : the workloads for which other reporters will ask next, with the same `edges_ns`
    """
    waiting = _WAITING.setdefault(run, {})
    step_ns = edges_ns.item(1)
    if (step_ns, owner) not in waiting:
        world = run.world
        owners = _within_row_limit(run, list(dict.fromkeys([owner, *later_owners])), step_ns)
        journal = world.state.journal.columns(copy=False)
        rows = ReplicaSteps(world, run.simulation, owners).pods(run._activity, journal, edges_ns)
        owner_of_row = world.state.pod_owner[rows["pod_row"]]
        waiting.update({(step_ns, each): rows.take(owner_of_row == each) for each in owners})
    return waiting.pop((step_ns, owner))


def _within_row_limit(run: RunRecord, owners: list[int], step_ns: int) -> list[int]:
    """Return the first workloads that have at most MAX_SHARED_ROWS rows together, and at least one."""
    runs = run._activity.runs
    owner_of_run = run.world.state.pod_owner[runs.pod_rows]
    rows_of_run = (np.minimum(runs.end_ns, run.until_ns) - runs.start_ns) // step_ns + 1
    total_rows = np.cumsum([rows_of_run[owner_of_run == owner].sum() for owner in owners])
    return owners[: max(int(np.count_nonzero(total_rows <= MAX_SHARED_ROWS)), 1)]
