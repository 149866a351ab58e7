"""Let the replicas that are scheduled at time 0 be ready at once, like the running pods of a cluster dump."""

from __future__ import annotations

from typing import TYPE_CHECKING

import numpy as np

from k8slab.application.runtime.calendar import Rank
from k8slab.application.workloads.controller import WorkloadController
from k8slab.domain.columns import NEVER
from k8slab.domain.ports import ClusterStatePort

if TYPE_CHECKING:
    from k8slab.simulation.runtime.world import World


def owners_starting_empty(state: ClusterStatePort, workloads: WorkloadController) -> list[int]:
    """Return the Deployments, StatefulSets and DaemonSets that had no pods before the run, as they do in a dump."""
    with_pods = set(state.pod_owner[: workloads.existing_pods].tolist())
    owners = range(len(workloads.names))
    return [owner for owner in owners if workloads.spec(owner).kind != "Job" and owner not in with_pods]


def start_ready(world: World, owners: list[int]) -> None:
    """Let the pods of some workloads skip their startup if they are bound at time 0."""
    if (controller := world.find_controller(ReadyStart)) is None:
        world.calendar.add(ReadyStart(world.state, owners))
    else:
        controller.owners.extend(owners)


class ReadyStart:
    """Controller that skips the startup of the pods that are bound at time 0.

    The pods keep their startup time, which applies when they restart. An ordered StatefulSet creates its next pod as
    soon as one is ready, so all its replicas start at time 0 too.
    """

    name = "ready start"
    # After the kubelets, which mark the pods on a node that is down as never ready.
    rank: int = Rank.KUBELET
    watches_pods = False
    watches_nodes = False

    def __init__(self, state: ClusterStatePort, owners: list[int]) -> None:
        self._state = state
        self._owners = owners
        # The version of the state at the last call. The first call is due in any case, which keeps a fast-forward
        # interval from including time 0.
        self._seen_version = -1

    @property
    def owners(self) -> list[int]:
        """The workloads whose pods skip their startup."""
        return self._owners

    def next_ns(self, now_ns: int) -> int | None:
        return 0 if now_ns == 0 and self._state.version != self._seen_version else None

    def run_once(self, now_ns: int) -> None:
        state = self._state
        is_starting = (state.pod_node >= 0) & (state.pod_ready_ns > 0) & (state.pod_ready_ns < NEVER)
        rows = np.flatnonzero(is_starting & (state.pod_restarts == 0))
        state.set_ready(rows[np.isin(state.pod_owner[rows], self._owners)], 0)
        self._seen_version = state.version
