"""Let a job run at the share of its CPU demand that it gets. A gang runs at the share of its slowest pod."""

from typing import Final

import numpy as np

from k8slab.application.runtime.calendar import Rank
from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.cluster.resources import CPU
from k8slab.domain.instants import SECOND_NS
from k8slab.state.tables import Column
lazy from k8slab.simulation.overcommit.delivered import DeliveredUsage
lazy from k8slab.simulation.overcommit.headroom import Headroom
lazy from k8slab.simulation.runtime.world import World

# How often the demand of loads is read.
_LOAD_PERIOD_NS: Final = 60 * SECOND_NS
# A pod gets at least the two shares of the kernel's scheduler, so it never stands still.
_LEAST_SHARE: Final = 0.001
# Unless a load moves to other pods, these events raise the demand on no node.
_RELIEVING: Final = ("POD_ADDED", "UNBOUND", "FINISHED", "POD_REMOVED")


class Throttling:
    """The controller that gives the pods of jobs their speeds, through the `JobProgress` or else the kubelets.

    A `JobProgress` would rule out the compiled loop of pods, so a run does not get one only for throttling.

    A node is read again when its pods change, when one of them starts or has a new sample, and once a minute if the run
    has loads. Only tight nodes, and nodes that have a slowed pod, are read.
    """

    name = "throttling"
    rank: int = Rank.KUBELET
    # `Headroom` ends a fast-forward interval before a node becomes tight.
    watches_pods = False
    watches_nodes = False

    def __init__(self, world: World, delivered: DeliveredUsage, headroom: Headroom) -> None:
        self._world = world
        self._state = world.state
        self._delivered = delivered
        self._headroom = headroom
        self._cpu = world.state.schema.index(CPU)
        headroom.add_enforcer(CPU)
        # By pod row, each share that is below 1.
        self._shares: dict[int, float] = {}
        self._slowing_nodes: set[int] = set()
        # By node, when it must be read again. `_next_ns` is the earliest of these times.
        self._due_ns = Column(np.int64)
        self._next_ns = 0
        self._seen = world.state.version
        # Whether no node was tight and no pod slowed at the last look. All nodes are read when that ends.
        self._is_idle = True
        if world.parts.progress is not None:
            world.parts.progress.cpu_share = self.lowest_share

    def lowest_share(self, pod_rows: Ints) -> float:
        """Return the share of its CPU demand that the slowest of these pods gets."""
        return min(self._shares.get(row, 1.0) for row in pod_rows.tolist())

    def next_ns(self, now_ns: int) -> int | None:
        if not (self._headroom.is_tight(CPU) or self._shares):
            self._is_idle = True
            return None
        if self._is_idle or self._seen != self._state.version:
            return now_ns
        return None if self._next_ns == NEVER else self._next_ns

    def run_once(self, now_ns: int) -> None:
        state = self._state
        changed_pods = self._read_journal(now_ns)
        if self._next_ns > now_ns and not changed_pods:
            return
        self._world.kubelets.catch_up()
        (nodes,) = (self._due_ns.view <= now_ns).nonzero()
        self._due_ns.view[nodes] = NEVER
        pods = state.pods_on(nodes) if len(nodes) else nodes
        shares = np.ones(len(pods))
        if (is_contended := self._headroom.tight_nodes(CPU, state.pod_node[pods].astype(np.int64))).any():
            shares[is_contended] = self._read_shares(pods[is_contended], now_ns)
        self._slowing_nodes.difference_update(nodes.tolist())
        self._slowing_nodes.update(state.pod_node[pods[shares < 1]].tolist())
        self._set_shares(
            dict.fromkeys(changed_pods, 1.0) | dict(zip(pods.tolist(), shares.tolist(), strict=True)), now_ns
        )

        if self._world.usage.loads_by_owner:
            # A load can make any node tight, or relieve it, without a change of its pods.
            self._due_ns.view[nodes] = np.minimum(
                self._due_ns.view[nodes], now_ns - now_ns % _LOAD_PERIOD_NS + _LOAD_PERIOD_NS
            )
        self._next_ns = int(self._due_ns.view.min(initial=NEVER))

    def _read_journal(self, now_ns: int) -> list[int]:
        """Make the nodes due whose pods have changed. Return those of these pods that were slowed."""
        state = self._state
        if added := state.node_count - len(self._due_ns.view):
            self._due_ns.extend(added, NEVER)  # A node is due once it has a pod.
        if self._is_idle:
            self._due_ns.view[:] = self._next_ns = now_ns
            self._seen = state.version
        slowed = []
        for change in state.changes(self._seen):
            pods = [row for row in change.pod_rows.tolist() if row >= 0]
            slowed += [row for row in pods if row in self._shares]
            nodes = {*change.node_rows.tolist(), *map(state.pod_last_node.item, pods)} - {-1}
            if change.event_type in _RELIEVING and not self._world.usage.loads_by_owner:
                nodes &= self._slowing_nodes
            if nodes:
                self._due_ns.view[list(nodes)] = self._next_ns = now_ns
        self._is_idle = False
        self._seen = state.version
        return slowed

    def _read_shares(self, pod_rows: Ints, now_ns: int) -> Floats:
        """Return the share of each pod of some tight nodes, or 1 if it is no job. Plan the next look at the nodes."""
        world, state = self._world, self._state
        nodes = state.pod_node[pod_rows]
        change_ns = state.pod_runs_ns[pod_rows]
        is_running = change_ns <= now_ns
        change_ns[is_running] = world.usage.next_change_ns(pod_rows[is_running], self._cpu, now_ns)
        np.minimum.at(self._due_ns.view, nodes, change_ns)

        shares = np.ones(len(pod_rows))
        is_job = is_running & (world.kubelets.lifetime(pod_rows) < NEVER)
        if is_job.any():
            shares[is_job] = np.maximum(self._delivered.cpu_fractions(pod_rows[is_job], now_ns), _LEAST_SHARE)
        return shares

    def _set_shares(self, shares: dict[int, float], now_ns: int) -> None:
        """Store the shares of some pods, and give their jobs the speeds that follow."""
        world = self._world
        # A pod that has started again has lost its speed, so each slowed pod is set, and not only those that changed.
        pods = [row for row, share in shares.items() if share < 1 or row in self._shares]
        for row in pods:
            self._shares[row] = shares[row]
            if shares[row] == 1:
                del self._shares[row]
        if not pods:
            return
        if world.parts.progress is not None:
            world.parts.progress.update_throttled(np.array(pods), now_ns)
            return
        speeds = {row: self._shares.get(row, 1.0) for row in pods}
        if (with_peers := world.kubelets.with_peers) is not None:
            for row in pods:
                gang = with_peers(np.array([row]))
                speeds |= dict.fromkeys(gang.tolist(), self.lowest_share(gang))
        world.kubelets.set_speeds(speeds, now_ns)
        world.kubelets.time_left_s = self._time_left_s

    def _time_left_s(self, pod_rows: Ints, work_s: Floats) -> Floats:
        """Return the time that running pods with this much work in total need at their present speeds, or NaN."""
        speeds, now_ns = self._world.kubelets.speeds, self._world.clock.now()
        start_ns = self._state.pod_runs_ns[pod_rows]
        is_running = (self._state.pod_node[pod_rows] >= 0) & (start_ns < now_ns)
        rows = pod_rows[is_running]
        done_s = speeds.work_ns(rows, start_ns[is_running], np.full(len(rows), now_ns)) / SECOND_NS
        left_s = np.full(len(pod_rows), np.nan)
        left_s[is_running] = (work_s[is_running] - done_s) / [speeds.current.get(row, 1.0) for row in rows.tolist()]
        return left_s
