"""Let the initial replicas of a run skip their startup, so that a service begins like one that has been running."""

from collections import Counter
from collections.abc import Mapping

import numpy as np

from k8slab.application.runtime.calendar import Rank
from k8slab.application.workloads.controller import WorkloadController
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.ports import ClusterStatePort
from k8slab.simulation.workloads.imported import ExistingPods, Imported
from k8slab.simulation.workloads.specs import DaemonSet, Deployment, StatefulSet
lazy from k8slab.simulation.runtime.settings import RunInputs
lazy from k8slab.simulation.runtime.world import World


def owners_starting_empty(state: ClusterStatePort, workloads: WorkloadController) -> list[int]:
    """Return the Deployments, StatefulSets and DaemonSets that had no pods before the run, as they do in a dump."""
    with_pods = set(state.pod_owner[: workloads.existing_pods].tolist())
    owners = range(len(workloads.names))
    return [owner for owner in owners if workloads.spec(owner).kind != "Job" and owner not in with_pods]


def workloads_starting_ready(inputs: RunInputs) -> list[str]:
    """Return the names of the workloads whose initial replicas skip their startup."""
    if not inputs.start_ready:
        return []
    services = [part for part in inputs.parts if isinstance(part, Deployment | StatefulSet | DaemonSet)]
    if not inputs.continues_dump:
        return [part.name for part in services]
    # The pods of a dump show what is running, so any other replica is new. Without pods, its objects stand for them.
    if inputs.cluster.bound or any(isinstance(part, ExistingPods) and len(part) for part in inputs.parts):
        return []
    return [part.name for part in services if isinstance(part, Imported)]


def start_ready(world: World, counts: Mapping[int, int]) -> ReadyStart:
    """Let the first pods that some workloads create skip their startup. `counts` has their number by workload."""
    if (controller := world.find_controller(ReadyStart)) is None:
        controller = ReadyStart(world)
        world.calendar.add(controller)
    controller.expect(counts)
    return controller


class ReadyStart:
    """Controller that makes each initial replica ready at its binding, unless the scheduler first finds no node for it.

    The initial replicas are the first pods of a workload's first template, if it creates them at time 0. An ordered
    StatefulSet creates each of them as soon as the one before is ready, which is later if the scheduler takes time.
    The pods keep their startup time, which applies when they restart.
    """

    name = "ready start"
    # After the kubelets, which mark the pods on a node that is down as never ready.
    rank: int = Rank.KUBELET
    watches_nodes = False

    def __init__(self, world: World) -> None:
        self._world = world
        self._state = world.state
        # By workload: the number of initial replicas that it has yet to create, and the revision of their template.
        self._uncreated: Counter[int] = Counter()
        self._revisions: dict[int, str] = {}
        # By workload, the time at which its new pods are initial replicas, if that is not 0; and the latest such time.
        self._turn_ns: dict[int, int] = {}
        self._last_turn_ns = 0
        # The initial replicas that wait for the scheduler, and those for which it has found no node.
        self._unbound: set[int] = set()
        self._unschedulable: set[int] = set()
        # By pod row, the time of the binding at which it skipped its startup.
        self._skipped_ns: dict[int, int] = {}
        # What the last call saw. The first call is due in any case, which keeps a fast-forward interval from including
        # time 0.
        self._seen_version = -1
        self._seen_pods = world.state.pod_count

    def expect(self, counts: Mapping[int, int]) -> None:
        """Add a number of initial replicas for each of some workloads."""
        self._uncreated.update(counts)
        self._revisions.update({owner: self._world.workloads.spec(owner).revision for owner in counts})

    def skips_startup(self, row: int, now_ns: int) -> bool:
        """Return whether a pod that is being bound now is an initial replica that will be ready at once."""
        if now_ns == self._last_turn_ns:
            self._find_initial_replicas(now_ns)
        return row in self._unbound or (now_ns == 0 and row in self._unschedulable)

    def has_skipped(self, rows: Ints, start_ns: Ints) -> Mask:
        """Return bool[n]: whether the container of each pod that started at this time skipped its startup."""
        skipped_ns = np.array([self._skipped_ns.get(row, NEVER) for row in rows.tolist()], dtype=np.int64)
        return np.asarray(skipped_ns == start_ns)

    def is_setting_up(self, now_ns: int) -> bool:
        """Return whether initial replicas may still be created, bound or made ready at time 0."""
        controllers = self, self._world.workloads, self._world.scheduler
        return now_ns == 0 and any(controller.next_ns(0) == 0 for controller in controllers)

    @property
    def watches_pods(self) -> bool:
        """Whether the binding of an initial replica is still to come."""
        return bool(self._unbound)

    def next_ns(self, now_ns: int) -> int | None:
        if not self._unbound and now_ns != self._last_turn_ns:
            return None
        return now_ns if self._state.version != self._seen_version or self._newly_unschedulable() else None

    def run_once(self, now_ns: int) -> None:
        self._find_initial_replicas(now_ns)
        if self._unbound or self._unschedulable:
            self._skip_startup(self._take_bound(now_ns), now_ns)
        failed = self._newly_unschedulable()
        self._unbound -= failed
        self._unschedulable |= failed
        self._seen_version = self._state.version

    def _newly_unschedulable(self) -> set[int]:
        return self._unbound.intersection(self._world.scheduler.waiting_rows.tolist()) if self._unbound else set()

    def _find_initial_replicas(self, now_ns: int) -> None:
        """Pick the initial replicas from the pods that were created since the last call."""
        owners = self._state.pod_owner[self._seen_pods :]
        workloads = self._world.workloads
        for index in np.flatnonzero(owners >= 0).tolist():
            owner = owners.item(index)
            is_due = self._uncreated[owner] > 0 and self._turn_ns.get(owner, 0) == now_ns
            if is_due and workloads.spec(owner).revision == self._revisions[owner]:
                self._uncreated[owner] -= 1
                self._unbound.add(self._seen_pods + index)
        self._seen_pods = self._state.pod_count

    def _take_bound(self, now_ns: int) -> Ints:
        """Return the initial replicas that were bound since the last call without a wait for a node."""
        bound: set[int] = set()
        for change in self._state.changes(self._seen_version):
            if change.event_type not in ("BOUND", "POD_REMOVED"):
                continue
            rows = set(change.pod_rows.tolist())
            if change.event_type == "BOUND":
                bound |= rows & self._unbound
                if now_ns == 0:  # A failed attempt has cost no time yet.
                    bound |= rows & self._unschedulable
            self._unbound -= rows
            self._unschedulable -= rows
        return np.array(sorted(bound), dtype=np.int64)

    def _skip_startup(self, rows: Ints, now_ns: int) -> None:
        state = self._state
        rows = rows[(state.pod_node[rows] >= 0) & (state.pod_ready_ns[rows] < NEVER)]
        if not len(rows):
            return
        state.set_ready(rows[state.pod_ready_ns[rows] > now_ns], now_ns)
        self._skipped_ns.update(dict.fromkeys(rows.tolist(), now_ns))
        self._turn_ns.update(dict.fromkeys(state.pod_owner[rows].tolist(), now_ns))
        self._last_turn_ns = now_ns
