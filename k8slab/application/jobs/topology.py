"""`Topology`, and the placement of jobs in it by the rules of Kueue's topology-aware scheduling.

A domain is the set of nodes with one value of a level's label, such as one rack. `TopologyPlacer` counts how many pods
of a job fit on each node, lets `domain.topology.placement.place` choose the nodes from these counts, and has the
placement policy's filters confirm the choice. As in Kueue, a leader is a pod whose requests differ from those of the
job's other pods, and a slice is a group of pods that must share a domain.
"""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np

from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.job_columns import topology_key
from k8slab.domain.cluster.pod_spec import HOSTNAME
from k8slab.domain.topology.columns import request_of
from k8slab.domain.topology.placement import fitting_pods, place
from k8slab.domain.topology.request import TopologyRequest
from k8slab.errors import InputError, UnknownName
lazy from k8slab.application.jobs.scheduling_pass import QueueParts
lazy from k8slab.application.jobs.tracker import WaitingJob
lazy from k8slab.kernels.jobs.capacity import FreeCapacity


@dataclass(frozen=True)
class Topology:
    """The levels of a data center, with which a `QueuePolicy` places the pods of each job close together.

    The rules are those of Kueue's topology-aware scheduling. A job states its own level in the column `topology_key`
    (required) or `preferred_topology`. A job without any level fills the fullest nodes first.

    Parameters
    ----------
    levels : sequence of str
        Node labels, from the largest domain to the smallest. The node is always the last level, called "node".
    required : str, optional
        For the jobs that state no level: they wait until all their pods fit in one domain of this level.
    preferred : str, optional
        Like `required`, but a job that does not fit in one domain does not wait. It takes a domain of a higher level,
        or several domains.

    Raises
    ------
    InputError
        If a level is repeated or unknown, or both `required` and `preferred` are given.

    Examples
    --------
    >>> Topology(["block", "rack"], preferred="rack").levels
    ('block', 'rack', 'kubernetes.io/hostname')
    """

    levels: Sequence[str]
    required: str | None = None
    preferred: str | None = None

    def __post_init__(self) -> None:
        if not isinstance(self.levels, list | tuple) or not all(isinstance(name, str) and name for name in self.levels):
            raise InputError(f'Topology: levels is {self.levels!r}; expected node labels, such as ["block", "rack"]')
        levels = [topology_key(name) for name in self.levels]
        if not levels or levels[-1] != HOSTNAME:
            levels.append(HOSTNAME)
        if len(set(levels)) < len(levels):
            raise InputError(f"Topology: levels is {self.levels!r}; expected each label once, and the node only last")
        if self.required and self.preferred:
            raise InputError("Topology: expected either required or preferred")
        object.__setattr__(self, "levels", tuple(levels))
        level = self.default_request.level
        if level and level not in levels:
            raise UnknownName("topology level", level, levels)

    @property
    def default_request(self) -> TopologyRequest:
        """The request of the jobs that state none."""
        return TopologyRequest(topology_key(str(self.required or "")), topology_key(str(self.preferred or "")))


class TopologyPlacer:
    """Chooses the nodes of jobs. The placement policy can only refuse them, so its scores play no part.

    requests : the topology request of each job
    declined : the jobs that are left to the placement policy, because counting pods cannot decide where they fit
    """

    def __init__(self, parts: QueueParts, topology: Topology) -> None:
        self._parts = parts
        self._topology = topology
        self.requests: list[TopologyRequest] = []
        self.declined: set[int] = set()

    def read_new_jobs(self) -> None:
        """Read the requests of the jobs that the table has gained. Raises InputError if one is invalid."""
        table = self._parts.table
        jobs = np.arange(len(self.requests), table.count)
        leaders = self._parts.state.pod_columns(table.leaders(jobs))
        default = self._topology.default_request
        for index, job in enumerate(jobs.tolist()):
            request = request_of(leaders, index) or default
            if reason := request.why_invalid(table.size.item(job)):
                raise InputError(f"job {table.name_of(job)}: {reason}")
            if reason := request.why_unsuited(self._topology.levels):
                raise InputError(f"job {table.name_of(job)}: the topology of queue {self._parts.queue.name} {reason}")
            self.requests.append(request)
            if request.required:  # Backfilling and preemption then make room within one domain.
                table.topology[job] = table.topology_keys.setdefault(request.required, len(table.topology_keys))

    def accepts(self, job: int, waiting: WaitingJob) -> bool:
        """Return whether the pods have no inter-pod constraints, and are equal except for a smaller last pod."""
        parts = self._parts
        is_countable = parts.state.plain(waiting.pods).all() and parts.model.is_exact(waiting) and not parts.force
        if is_countable and not (self.requests[job].slices and self._has_leader(waiting.pods)):
            return True
        self.declined.add(job)
        return False

    def choose(self, job: int, waiting: WaitingJob, free: FreeCapacity, nodes: Mask | None) -> Ints | None:
        """Return the nodes of as many of the first pods as fit, or None if too few pods fit.

        nodes : bool[N]  the nodes that the job may use, or None for all nodes
        """
        parts = self._parts
        needs = parts.model.needs
        # A node is usable if it is in one of the job's domains, passes the pods' static filters and is in `nodes`.
        usable = np.zeros(len(free.resources), dtype=np.bool_)
        domains = parts.model.domains(job, waiting)
        if len(domains.bounds) > 1:
            usable[domains.nodes[domains.bounds[0] : domains.bounds[-1]]] = True
        pod_class = needs.node_class[waiting.pods[0]]
        usable &= needs.allowed[pod_class]
        if nodes is not None:
            usable &= nodes

        # By node: the most pods that it may get. At first, a usable node may get all of them.
        limits = usable * len(waiting.pods)
        # The policy's filters can reject a pod that fits by count, for example because a GPU is partly used. The
        # node's limit then drops to the number of pods that were accepted there, and the choice is repeated.
        while True:
            chosen = self._assign(job, waiting, free.resources, limits)
            if chosen is None:
                return None
            parts.attempts += len(chosen)
            is_refused = ~parts.placer.accepts(waiting.pods[: len(chosen)], chosen)
            if not is_refused.any():
                return chosen
            for node in chosen[is_refused].tolist():
                limits[node] = np.count_nonzero((chosen == node) & ~is_refused)

    def _has_leader(self, pods: Ints) -> bool:
        """Return whether the last pod is a leader, which requests other amounts than the first pod."""
        requests = self._parts.state.pod_request
        return bool((requests[pods[0]] != requests[pods[-1]]).any())

    def _assign(self, job: int, waiting: WaitingJob, free: Ints, limits: Ints) -> Ints | None:
        """Return the nodes of as many of the first pods as fit, or None if too few pods fit.

        free   : int64[N, R]  the free resources of each node
        limits : int64[N]     the most pods that each node may get
        """
        tree = self._parts.model.tree
        request = self.requests[job]
        pod_count = len(waiting.pods)
        worker_request, leader_request = self._parts.state.pod_request[waiting.pods[[0, -1]]]
        is_limited = limits < pod_count
        fitting = fitting_pods(free, worker_request)
        workers_by_node = np.where(is_limited, np.minimum(fitting, limits), fitting)
        # Each leaf of the tree is one node, and `tree.nodes` has its row. `place` takes the number of pods that fit on
        # each leaf. It returns the chosen leaves, or a string that says why it failed.
        pods_per_leaf = workers_by_node[tree.nodes]

        worker_count = pod_count
        if self._has_leader(waiting.pods):
            # Try the whole job first. If it does not fit, the smaller sizes below leave out the leader.
            worker_count = pod_count - 1
            beside = _workers_beside_leader(free, leader_request, worker_request)
            # The leader itself counts toward its node's limit.
            beside_by_node = np.where(is_limited, np.minimum(beside, limits - 1), beside)
            leaves = place(tree, request, worker_count, pods_per_leaf, beside_by_node[tree.nodes])
            if not isinstance(leaves, str):
                return tree.nodes[[*leaves.pods, leaves.leader]]

        # Try the sizes from the largest down, in whole slices.
        step = request.slices[0].size if request.slices else 1
        most_slices = min(worker_count, pods_per_leaf.sum()) // step
        for size in range(most_slices * step, waiting.needed - 1, -step):
            leaves = place(tree, request, size, pods_per_leaf)
            if not isinstance(leaves, str):
                return tree.nodes[leaves.pods]
        return None


def _workers_beside_leader(free: Ints, leader_request: Ints, worker_request: Ints) -> Ints:
    """Return how many workers fit on each node together with the leader, or -1 where the leader does not fit."""
    leader_fits = fitting_pods(free, leader_request) > 0
    workers = fitting_pods(free - leader_request, worker_request)
    return np.where(leader_fits, workers, -1)
