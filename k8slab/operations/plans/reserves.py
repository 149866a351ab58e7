"""The room that a consolidation must leave: a free share of the nodes, and room for a loss and for the CronJobs."""

from collections import Counter
from dataclasses import replace
from functools import cached_property
from typing import NamedTuple

import numpy as np

from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import NodeColumns
from k8slab.domain.cluster.pod_spec import ZONE
from k8slab.domain.cluster.resources import CPU, MEMORY, PODS
from k8slab.errors import InputError
from k8slab.operations.plans.commands.simulated_cluster import Harm
from k8slab.operations.plans.cron_jobs import CronJobs
from k8slab.operations.plans.settled import Settled
from k8slab.operations.what_if.steady_state import SteadyState


class Stranded(NamedTuple):
    """A pod for which the scheduler finds no node if its failure domain is lost."""

    pod: str
    workload: str
    domain: int


class Reserves:
    """The requirements `headroom` and `survive` for one cluster, and the room for its CronJobs.

    amounts   : int64[2, N]  the CPU and memory that must stay free on a node that gets pods
    domain_of : int64[N]     nodes with one number may be lost together; -1 if the node is never lost, or is virtual
    """

    def __init__(self, cluster: Settled, headroom: float = 0.0, survive: str | None = None) -> None:
        self._cluster = cluster
        self.headroom = headroom
        self.survive = survive
        nodes = cluster.nodes
        self._resources = [nodes.schema.index(CPU), nodes.schema.index(MEMORY)]
        self.amounts: Ints = np.ceil(nodes.allocatable[self._resources] * headroom).astype(np.int64)
        self.domain_of = np.arange(len(nodes)) if survive == "node" else np.full(len(nodes), -1)
        if survive == "zone":
            zones = np.array(cluster.label(ZONE))
            self.domain_of = np.where(zones == "", -1, np.unique(zones, return_inverse=True)[1])
        self.domain_of[~cluster.machines] = -1

    def require_second_zone(self) -> None:
        """Raise InputError if the loss of a zone is to be survived, and there is no other."""
        if self.survive == "zone" and len(set(self._cluster.label(ZONE)) - {""}) < 2:
            raise InputError("the nodes are in one zone, so no plan survives its loss; expected at least two zones")

    @cached_property
    def cron_jobs(self) -> CronJobs:
        """The room for the CronJobs."""
        return CronJobs(self._cluster)

    @property
    def is_empty(self) -> bool:
        """Whether neither `headroom` nor `survive` is required."""
        return not (self.headroom or self.survive)

    def subtracted_from(self, nodes: NodeColumns) -> NodeColumns:
        """Return the nodes without their headroom."""
        allocatable = nodes.allocatable.copy()
        allocatable[self._resources] -= self.amounts
        return replace(nodes, allocatable=allocatable)

    def is_kept_in_total(self, is_open: Mask) -> bool:
        """Return whether the open worker nodes together have the headroom, once they hold the pods of the others."""
        if not self.headroom:
            return True
        cluster = self._cluster
        nodes = cluster.nodes
        free = nodes.allocatable[self._resources] - nodes.requested[self._resources] - self.amounts
        node_of_pod = cluster.state.pod_node[cluster.relocating]
        moving = cluster.relocating[~is_open[node_of_pod]]
        arriving = cluster.state.pod_request[moving][:, self._resources].sum(axis=0)
        return bool((free[:, is_open & cluster.workers].sum(axis=1) >= arriving).all())

    def check(self, end: SteadyState) -> list[Harm]:
        """Return the requirements that the cluster misses after a drain, but did not miss before."""
        return self._crowded_nodes(end) or self._newly_stranded(end) or self._cron_jobs_without_room(end)

    def stranded(self, end: SteadyState | None) -> list[str]:
        """Return the pods that a loss strands now. With `end`, keep only the workloads that it also strands then."""
        now = self.stranded_now
        workloads = {item.workload for item in (now if end is None else self._stranded_after(end))}
        return [item.pod for item in now if item.workload in workloads]

    def _stranded_after(self, end: SteadyState) -> list[Stranded]:
        if self.survive is None:
            return []
        return self._stranded_in(self._cluster.at(end), end.drained)

    @cached_property
    def stranded_now(self) -> list[Stranded]:
        """The pods that find no node after a loss in the present cluster."""
        if self.survive is None:
            return []
        return self._stranded_in(self._cluster, np.zeros(0, dtype=np.int64))

    def _stranded_in(self, cluster: Settled, drained: Ints) -> list[Stranded]:
        """Lose each failure domain in turn, and let the scheduler place its pods."""
        state = cluster.state
        rows = np.array([row for row in cluster.relocating.tolist() if cluster.pods[row].workload], dtype=np.int64)
        domains = self.domain_of[state.pod_node[rows]]
        found = []
        for domain in np.unique(domains[domains >= 0]).tolist():
            lost = rows[domains == domain]
            nodes = cluster.without(lost)
            # Lost nodes take no pods, but still count as domains of topology spread.
            allocatable = nodes.allocatable.copy()
            allocatable[nodes.schema.index(PODS), np.union1d(np.flatnonzero(self.domain_of == domain), drained)] = 0
            remaining = replace(nodes, allocatable=allocatable)
            placed = cluster.scheduler.place(remaining, state.pod_columns(lost), seed=cluster.baseline.seed)
            pods = [cluster.pods[row] for row in lost[placed.node_rows < 0].tolist()]
            found += [Stranded(pod.name, pod.workload, domain) for pod in pods]
        return found

    def _crowded_nodes(self, end: SteadyState) -> list[Harm]:
        nodes = self._cluster.nodes
        requested = end.world.state.requested[self._resources]
        has_grown = requested > nodes.requested[self._resources]
        is_crowded = has_grown & (nodes.allocatable[self._resources] - requested < self.amounts)
        crowded = np.flatnonzero(is_crowded.any(axis=0)).tolist()
        return [Harm(f"{nodes.names[node]} has less than the headroom free") for node in crowded]

    def _cron_jobs_without_room(self, end: SteadyState) -> list[Harm]:
        """Return a harm for each CronJob that has lost its room.

        The harm names the drained node that had the most room for the CronJob. Of equal nodes, it names the last.
        """
        cron_jobs = self.cron_jobs
        if not cron_jobs.needed:
            return []
        last_first = end.drained[::-1]
        harms = []
        for name in cron_jobs.required(cron_jobs.missing_at(end)):
            capacity = cron_jobs.capacity_now[name][last_first]
            roomiest = int(last_first[capacity.argmax()])
            node = self._cluster.nodes.names[roomiest]
            harms.append(Harm(f"the next run of CronJob {name} finds no room", node, cron_job=name))
        return harms

    def _newly_stranded(self, end: SteadyState) -> list[Harm]:
        """Return a harm for the first stranded pod whose workload has more stranded pods than before the drain."""
        stranded = self._stranded_after(end)
        more = Counter(item.workload for item in stranded) - Counter(item.workload for item in self.stranded_now)
        for item in stranded:
            if item.workload in more:
                node = self._node_to_blame(item, end.drained)
                return [Harm(f"{item.pod} finds no node after the loss of a {self.survive}", node)]
        return []

    def _node_to_blame(self, stranded: Stranded, drained: Ints) -> str:
        """Return the last drained node outside the lost domain, or "". A node on which the workload ran comes first."""
        outside = drained[self.domain_of[drained] != stranded.domain].tolist()
        names: list[str] = [self._cluster.nodes.names[node] for node in outside]
        if not names:
            return ""
        workload_nodes = {pod.node for pod in self._cluster.pods.values() if pod.workload == stranded.workload}
        preferred = [name for name in names if name in workload_nodes]
        return preferred[-1] if preferred else names[-1]
