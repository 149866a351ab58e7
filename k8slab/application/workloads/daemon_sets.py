"""Reconcile DaemonSets: run one pod on each eligible node, and update the pods node by node."""

from collections.abc import Callable
from dataclasses import replace
from typing import Final

import numpy as np

from k8slab.application.workloads.pods import Reconciler, WorkloadPods
from k8slab.application.workloads.spec import WorkloadSpec
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import NEVER, Codes
from k8slab.domain.cluster.pod_spec import NodeTerm, PodSpec, Requirement
from k8slab.domain.instants import SECOND_NS

# Retry interval for a DaemonSet pod that does not fit on its node.
RETRY_NS: Final = 60 * SECOND_NS


def pinned_to(spec: PodSpec, node: str) -> PodSpec:
    """Return the spec with its required node affinity replaced by the name of one node."""
    return replace(spec, node_required=(NodeTerm(fields=(Requirement("metadata.name", "In", (node,)),)),))


def pinned_node(spec: PodSpec | None) -> str:
    """Return the node that a pod is pinned to, or "".

    >>> pinned_node(pinned_to(PodSpec(), "node-1")), pinned_node(PodSpec())
    ('node-1', '')
    """
    terms = () if spec is None else spec.node_required or ()
    return next((name for term in terms for rule in term.fields for name in rule.values), "")


class DaemonSets(Reconciler):
    """The reconciler of DaemonSets. It binds a pod itself if the node has enough free capacity."""

    def __init__(self, workloads: WorkloadPods) -> None:
        super().__init__(workloads)
        self.owners: list[int] = []
        # Returns the nodes, bool[N], that have the GPUs and host ports for the pod of a DaemonSet.
        self.node_filter: Callable[[WorkloadSpec], Mask] | None = None
        # When to try all DaemonSets again, because a pod did not fit.
        self.retry_ns: int | None = None

    def reconcile(self, owner: int, now_ns: int) -> int:
        workloads = self._workloads
        active = workloads.active(owner)
        workloads.apply_defaults(owner)  # The pod is bound immediately after admission.
        workloads.remove(owner, active[self._nodes_of(active) < 0])
        surge = self._update(owner, now_ns) if workloads.unfinished_rollout(owner) is not None else []
        # A terminating pod still covers its node. It is replaced once it is gone.
        nodes = self._nodes_of(workloads.pods(owner))
        uncovered = self._state.node_alive.copy()
        uncovered[nodes[nodes >= 0]] = False
        uncovered[surge] = True
        self._create(owner, np.flatnonzero(self._eligible(owner, uncovered)), now_ns)
        return NEVER

    def desired(self, owner: int) -> int:
        return int(np.count_nonzero(self._eligible(owner, self._state.node_alive)))

    def _nodes_of(self, rows: Ints) -> Ints:
        """Return the node that each pod runs on or is pinned to, or -1 if that node is gone."""
        state = self._state
        nodes = state.pod_node[rows].astype(np.int64)
        if len(pending := rows[nodes < 0]):
            specs = state.pod_columns(pending).specs
            nodes[nodes < 0] = [state.node_row(pinned_node(specs[k])) for k in range(len(pending))]
        return nodes

    def _eligible(self, owner: int, candidates: Mask, *, running: bool = False) -> Mask:
        """Return those of the nodes, bool[N], that should get a pod, or with `running` may keep the one they have."""
        if not candidates.any():
            return candidates
        spec, columns = self._workloads.spec(owner), self._state.node_columns()
        tolerated = [
            spec.covers(taint for taint in taints if not running or taint.effect == "NoExecute")
            for taints in columns.taints.values
        ]
        selected = spec.selects_nodes(columns.labels, columns.names)
        return np.asarray(candidates & selected & np.array([*tolerated, True])[columns.taints.codes])

    def _update(self, owner: int, now_ns: int) -> list[int]:
        """Delete the old pods whose turn has come, and return the nodes that get a new pod beside their old one."""
        workloads, alive = self._workloads, self._state.node_alive
        strategy, rows = workloads.spec(owner).strategy, workloads.active(owner)
        nodes = self._nodes_of(rows)
        may_stay = self._eligible(owner, alive, running=True)[nodes]
        workloads.replace_pods(owner, rows[~may_stay], now_ns)
        if strategy.type == "OnDelete":
            return []
        rows, nodes, eligible = rows[may_stay], nodes[may_stay], self._eligible(owner, alive)
        updated, available = workloads.is_updated(owner, rows), workloads.available_ns(owner, rows) <= now_ns
        max_surge, max_unavailable = strategy.limits("DaemonSet", int(np.count_nonzero(eligible)))
        old_rows, old_nodes, old_available = rows[~updated], nodes[~updated], available[~updated]
        has_new = np.isin(old_nodes, nodes[updated])
        if not max_surge:
            serving = np.isin(np.arange(len(alive)), nodes[available])
            # A node with only a terminating pod counts too. If the node is unreachable, that pod never goes.
            has_pod = np.isin(np.arange(len(alive)), self._nodes_of(workloads.pods(owner)))
            unavailable = np.count_nonzero(~serving & (eligible | has_pod))
            candidates = old_rows[old_available & ~has_new][: max(0, max_unavailable - unavailable)]
            workloads.replace_pods(owner, np.concatenate([old_rows[~old_available | has_new], candidates]), now_ns)
            return []
        replaced = np.isin(old_nodes, nodes[updated & available]) | (has_new & ~old_available) | ~eligible[old_nodes]
        replaced |= ~old_available & np.isin(old_nodes, old_nodes[old_available])  # the surge pod of an earlier update
        workloads.replace_pods(owner, old_rows[replaced], now_ns)
        waiting = ~has_new & ~replaced
        allowed = max(0, max_surge - np.count_nonzero(has_new & ~replaced))
        return [*old_nodes[waiting & ~old_available].tolist(), *old_nodes[waiting & old_available][:allowed].tolist()]

    def _create(self, owner: int, nodes: Ints, now_ns: int) -> None:
        if not len(nodes):
            return
        workloads, state = self._workloads, self._state
        spec, request = workloads.spec(owner), workloads.request(owner)
        fits = ((request[:, None] <= self._free(nodes, spec.priority)) | (request[:, None] == 0)).all(axis=0)
        if self.node_filter is not None and fits.any():
            fits &= self.node_filter(replace(spec, request=request))[nodes]
        if fits.any():
            count = workloads.admit(owner, int(np.count_nonzero(fits)), now_ns)
            state.bind(workloads.create(owner, count), nodes[fits][:count])
        if fits.all():
            return
        if not spec.imported:
            self.retry_ns = now_ns + RETRY_NS
        elif count := workloads.admit(owner, int(np.count_nonzero(~fits)), now_ns):
            # As in Kubernetes, these pods wait for the scheduler, which may preempt for them.
            pinned = [pinned_to(spec.spec, state.node_name(node)) for node in nodes[~fits][:count].tolist()]
            workloads.create(owner, count, specs=Codes.of(pinned))

    def _free(self, node_rows: Ints, priority: int) -> Ints:
        """Return int64[R, n]: free capacity, excluding the requests of nominated pods of equal or higher priority."""
        state = self._state
        free = state.allocatable[:, node_rows] - state.requested[:, node_rows]
        nominated = state.node_columns().nominated
        if nominated is not None:
            reserved, outranks = np.zeros_like(state.requested), nominated.pods.priority >= priority
            np.add.at(reserved.T, nominated.node_rows[outranks], nominated.pods.requests[outranks])
            free -= reserved[:, node_rows]
        return free
