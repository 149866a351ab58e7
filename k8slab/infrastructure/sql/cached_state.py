"""The ClusterState of a cache, which can take the stored status of pods."""

from contextlib import AbstractContextManager
from typing import Any, NamedTuple

import numpy as np

from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.resources import ResourceSchema
from k8slab.domain.cluster.state_codes import FAILED, PENDING, SUCCEEDED
from k8slab.domain.ports import TimePort
from k8slab.state import ClusterState


class PodStatus(NamedTuple):
    """The columns that change during the life of n pods, int64[n] each. Nodes are rows, or -1."""

    node: Ints
    last_node: Ints
    nominated: Ints
    phase: Ints
    terminating: Ints
    restarts: Ints
    started_ns: Ints
    runs_ns: Ints
    ready_ns: Ints
    unready_ns: Ints


class CachedState(ClusterState):
    """A state whose lock is a transaction of its cache."""

    def __init__(self, schema: ResourceSchema, clock: TimePort, lock: AbstractContextManager[Any]) -> None:
        super().__init__(schema, clock=clock)
        self.lock = lock

    def restore_pods(self, rows: Ints, status: PodStatus, devices: Ints | None) -> None:
        """Give pods a stored status, through the journaled mutations that lead to it, so that controllers see them.

        devices : int64[n, D]  the units that each pod holds of its node's devices
        """
        # Take pods off their nodes. A pod with another start time was bound again, possibly to the same node.
        rebound = self.pod_started[rows] != status.started_ns
        leaves = (self.pod_node[rows] >= 0) & ((self.pod_node[rows] != status.node) | rebound)
        self.finish(rows[(status.phase == SUCCEEDED) & (self.pod_phase[rows] != SUCCEEDED)], SUCCEEDED)
        self.finish(rows[leaves & (status.node < 0) & (status.phase == FAILED)], FAILED)
        self.unbind(rows[leaves & (self.pod_node[rows] >= 0)])

        # Bind the pods that should have a node and have none now. They first return to the phase Pending.
        joins = (self.pod_node[rows] < 0) & (status.node >= 0)
        self.set_phase(rows[joins & (self.pod_phase[rows] != PENDING)], PENDING)
        self.bind(rows[joins], status.node[joins], devices=None if devices is None else devices[joins], force=True)

        # Set the phases and termination codes that still differ. Each mutation takes one code for many pods.
        for column, wanted, mutate in (
            (self.pod_phase, status.phase, self.set_phase),
            (self.pod_terminating, status.terminating, self.set_terminating),
        ):
            differs = column[rows] != wanted
            for code in np.unique(wanted[differs]).tolist():
                mutate(rows[differs & (wanted == code)], code)

        nominees = (self.pod_nominated[rows] != status.nominated) & (status.phase == PENDING)
        self.nominate(rows[nominees], status.nominated[nominees])
        self._restore_times(rows, status, joins)

    def _restore_times(self, rows: Ints, status: PodStatus, just_bound: np.ndarray) -> None:
        """Copy the remaining columns, and journal restarts and readiness changes, except for pods just bound."""
        restarted = ~just_bound & (status.restarts > self.pod_restarts[rows])
        ready_changed = ~just_bound & ~restarted & (self.pod_ready_ns[rows] != status.ready_ns)
        self._log("RESTARTED", pod_rows=rows[restarted], value=status.runs_ns[restarted])
        self._log("READY", pod_rows=rows[ready_changed], value=status.ready_ns[ready_changed])
        self.pod_last_node[rows] = status.last_node
        self.pod_restarts[rows] = status.restarts
        self.pod_started[rows] = status.started_ns
        self.pod_runs_ns[rows] = status.runs_ns
        self.pod_ready_ns[rows] = status.ready_ns
        self.pod_unready_ns[rows] = status.unready_ns

    def forget_pods(self, rows: Ints) -> None:
        """Remove pods that the store does not have. They lose their owner, which may be gone too."""
        self.remove_pods(rows)
        self.pod_owner[rows] = -1
