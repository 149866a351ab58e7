"""Compiled victim selection on a changing cluster state. See `kernels.scheduling.preemption`."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Final, NamedTuple

import numpy as np

from k8slab.domain.api_objects import DisruptionBudget
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.columns import LEAVING, Codes32, NodeColumns, PodColumns, to_read
from k8slab.domain.devices import SLICING_LABEL, asked_units
from k8slab.domain.pod_spec import PodTerm, Selector
from k8slab.domain.ports import VERBS, ClusterStatePort
from k8slab.domain.selectors import selects
from k8slab.policies.engine.compiled import OF_OTHER_PODS
from k8slab.policies.engine.preemption import (
    Searches,
    device_search,
    empty_nodes,
    knows_rules,
    protected,
    protects,
    work_for,
)
from k8slab.policies.feasibility import tracks_devices
from k8slab.policies.filtering import refused, refused_one
from k8slab.policies.gpu_allocation import free_devices
from k8slab.policies.plugins import PodTopologySpread
from k8slab.policies.plugins.base import UNSCHEDULABLE, Decision
from k8slab.policies.plugins.gpu_fit import model_codes
from k8slab.policies.policy import Policy
from k8slab.policies.results import Evaluation
from k8slab.policies.snapshot import Snapshot
from k8slab.policies.ties import draw01

if TYPE_CHECKING:
    from k8slab.kernels.scheduling.preemption import DeviceSearch, Known, Nodes, Work

_PREEMPTED: Final = LEAVING.index("preempted")
_DESCRIBES: Final = [code for code, verb in enumerate(VERBS) if verb.startswith("NODE_")]
_POD_UPDATED: Final = VERBS.index("POD_UPDATED")
# The minimum number of nodes or pods that can be added before the arrays are rebuilt.
_RESERVE: Final = 64


class Found(NamedTuple):
    """The result of a search: the node and the pod rows of the victims; -1 and an empty array if there is none."""

    node_row: int
    victims: Ints


class Chances(NamedTuple):
    """The nodes on which preemption might help a pod with inter-pod constraints.

    node_rows : int64[K]  ascending
    blocked   : bool[K]   whether the pods that cannot be preempted still exclude it from the node
    """

    node_rows: Ints
    lost: Mask


def without_pods(nodes: NodeColumns) -> NodeColumns:
    """Return the nodes without their bound and nominated pods."""
    return replace(nodes, bound=None, bound_specs=(), nominated=None)


class Victims:
    """Selects victims as a policy's post_filter does, if potential victims affect the preemptor only by resources.

    The pod lists follow the state's journal, and the dry run for a node is cached until that node changes.

    seed : as in `Policy.preempt`
    """

    _work: Work

    def __init__(self, policy: Policy, state: ClusterStatePort, *, seed: int = 0) -> None:
        self._policy = policy
        self._state = state
        self._seed = seed
        spreads = [item for item in policy.filters if isinstance(item, PodTopologySpread)]
        self._able = knows_rules(policy) and not any(one.hard for item in spreads for one in item.defaults or ())
        self._specs = 0
        self._apart: list[PodTerm] = []
        self._read = -1
        self._at: Codes32 = np.zeros(0, dtype=np.int32)
        self._meant: list[tuple[str, Selector | None]] | None = None

    def can(self, pod: PodColumns) -> bool:
        """Return whether no inter-pod filter applies to this single pod, so that `find` needs no `candidates`."""
        self._hear_of_specs()
        spec = pod.spec(0)
        heeds = spec.ports or spec.gates or spec.affinity or spec.anti_affinity or any(one.hard for one in spec.spread)
        return self._able and not heeds and not (self._apart and self._is_kept_away(pod))

    def chances(self, snapshot: Snapshot, judged: Evaluation) -> Chances | None:
        """Return the candidate nodes for the first pod of a snapshot, which has inter-pod constraints.

        Returns None if the kernel does not apply, for example because a potential victim affects those constraints.

        evaluation : the policy's result for the pod, with no feasible node
        """
        self._hear_of_specs()
        if not self._able or snapshot.pods.spec(0).gates or self._some_who_may_go_matter(snapshot):
            return None
        filters, decision = self._policy.filters, Decision.on(snapshot, 0)
        heeding = [index for index in judged.active if isinstance(filters[index], OF_OTHER_PODS)]
        kept_away = np.zeros(len(snapshot.nodes), dtype=np.bool_)
        for _, refusal in refused(filters, heeding, decision):
            kept_away |= refusal.nodes
        for node in snapshot.nominating_nodes(0):
            kept_away[node] = bool(refused_one(filters, heeding, decision.only(node), node))
        rows = np.flatnonzero(judged.code == UNSCHEDULABLE)
        return Chances(rows, kept_away[rows])

    @staticmethod
    def _some_who_may_go_matter(snapshot: Snapshot) -> bool:
        """Return whether a bound pod of lower priority affects the first pod's inter-pod filters."""
        there, spec = snapshot.bound, snapshot.pods.spec(0)
        lower = np.flatnonzero(there.pods.priority < snapshot.pods.priority[0])
        kins = np.unique(there.kin[lower]) if len(there.kin) else there.kin
        codes = np.unique(there.pods.specs.codes[lower]) if spec.ports else ()
        taken = (port for code in codes if code >= 0 for port in there.pods.specs.values[code].ports)
        return any(counter.told[kins].any() for counter in snapshot.counters) or any(
            port.conflicts(own) for port in taken for own in spec.ports
        )

    def find(
        self, pod: PodColumns, promised: int, budgets: Sequence[DisruptionBudget], chances: Chances | None = None
    ) -> Found | None:
        """Select victims for a single pod.

        Returns None if the pod may not preempt, is still waiting for earlier victims to terminate, or fits without
        preemption.

        nominated_row : the pod's nominated node, or -1
        budgets       : the current disruption budgets
        candidates    : required for an unschedulable pod that `supports` rejects
        """
        if not pod.spec(0).may_preempt:
            return None
        self._catch_up()
        self._heed(budgets)
        state, priority = self._state, int(pod.priority[0])
        others = np.flatnonzero(state.pod_nominated >= 0)
        others = others[(state.pod_priority[others] >= priority) & (others != state.pod_row(pod.names[0]))]
        there, amounts = state.pod_nominated[others], state.pod_request[others]
        self._charge(there, amounts)
        if tracks_devices(self._policy):
            self._work = self._work._replace(gpus=self._device_search(pod, there, amounts))
        found = self._search(pod, priority, promised, chances)
        self._charge(there, -amounts)
        return found

    def _device_search(self, pod: PodColumns, nominated_to: Codes32, requests: Ints) -> DeviceSearch:
        """Return the GPU state for one pod, which must leave room for these requests of nominated pods."""
        nodes, names = self._state.node_columns(), self._state.schema.names
        free, size = free_devices(nodes)
        held = np.zeros((self._state.pod_count, free.shape[1]), dtype=np.int64)
        if nodes.bound is not None and (placed := nodes.bound()).devices is not None:
            held[placed.pods.rows, : placed.devices.amounts.shape[1]] = placed.devices.amounts
        nominated = np.column_stack([nominated_to, asked_units(names, requests)])
        return device_search(int(asked_units(names, pod.requests)[0]), free, size, held, nominated)

    def _search(self, pod: PodColumns, priority: int, promised: int, chances: Chances | None) -> Found | None:
        from k8slab.kernels.scheduling import preemption

        state, searches, nodes, work = self._state, self._searches, self._nodes, self._work
        request = to_read(pod.requests[0])
        if chances is None:
            key = request.tobytes(), pod.tolerations[0], pod.specs[0], priority, int(model_codes(pod)[0])
            known = searches.known(key, lambda: Snapshot(without_pods(state.node_columns()), pod), 0)
        else:
            known = self._known_of(chances)
        potential = known.potential[: known.size]
        free = nodes.allocatable[potential] - nodes.requested[potential]
        roomy = potential[((request <= free) | (request <= 0) | ~searches.checked).all(axis=1)].tolist()
        gpus = work.gpus
        if chances is None and any(gpus is None or preemption.has_devices(gpus, row, gpus.free[row]) for row in roomy):
            return None
        if promised in potential and self._waits_for_others(promised, priority):
            return None
        draw = draw01(self._seed, int(pod.rows[0])) if self._policy.ties == "random" else 0.0
        node, count = preemption.find_victims(
            request, priority, searches.checked, searches.limit, draw, known, nodes, self._guests, work
        )
        return Found(node, np.sort(work.victims[:count]).astype(np.int64))

    def _known_of(self, chances: Chances) -> Known:
        """Return a new dry run cache in which the blocked nodes are already ruled out."""
        from k8slab.kernels.scheduling.preemption import COSTS, NO_CANDIDATE, Known

        rows, lost = chances
        version = np.where(lost, self._nodes.version[rows], -1).astype(np.int32)
        costs = np.full((len(rows), COSTS), NO_CANDIDATE, dtype=np.int64)
        return Known(len(rows), rows.astype(np.int32), version, costs)

    def _waits_for_others(self, node: int, priority: int) -> bool:
        state, there = self._state, self._state.pods_on(node)
        return bool(((state.pod_priority[there] < priority) & (state.pod_leaving[there] == _PREEMPTED)).any())

    def _is_kept_away(self, pod: PodColumns) -> bool:
        """Return whether the anti-affinity of any known pod spec, bound or not, selects this pod."""
        labels, namespace = pod.labels_of(0), pod.namespaces[0] or ""
        of_namespace = self._state.objects.namespaces.get(namespace, {})
        return any(
            selects(term.selector, labels) and (namespace in term.namespaces or selects(term.among, of_namespace))
            for term in self._apart
        )

    def _charge(self, node_rows: Codes32, amounts: Ints) -> None:
        """Add amounts, int64[n, R], to the requested resources of these nodes."""
        np.add.at(self._nodes.requested, node_rows, amounts)
        self._nodes.version[node_rows] += 1

    # -- Synchronization with the state --------------------------------------------------

    def _hear_of_specs(self) -> None:
        """Collect the anti-affinity terms of new pod specs, and check that the kernel still applies."""
        specs = self._state.pod_columns(np.zeros(0, dtype=np.int64)).specs.values
        for spec in specs[self._specs :]:
            self._apart += spec.anti_affinity
            # The state's requested amounts omit adjustments, so they would be wrong for such a pod's node.
            self._able &= not any(item.held for item in spec.adjustments)
        self._specs = len(specs)
        if tracks_devices(self._policy) and self._state.node_label(SLICING_LABEL) is not None:
            self._able = False  # the kernel does not model MIG slices

    def _catch_up(self) -> None:
        """Apply the changes to the state since the last call."""
        from k8slab.kernels.scheduling.preemption import HELD, NEXT, PRIORITY, STARTED, move

        state = self._state
        if self._read == state.version:
            return
        record = state.record(max(self._read, 0))
        if self._read < 0 or state.pod_count > len(self._at) or state.node_count > len(self._nodes.version):
            self._begin()
            moved = np.flatnonzero(state.pod_node >= 0)
        else:
            moved = np.unique(record.pod[record.pod >= 0])
            if np.isin(record.verb, _DESCRIBES).any():
                self._searches = Searches(self._policy, state.schema, len(self._nodes.version))
        if (record.verb == _POD_UPDATED).any():
            self._meant = None
        self._read = state.version
        now = np.empty((len(moved), HELD + len(state.schema)), dtype=np.int64)
        now[:, NEXT] = -1
        now[:, PRIORITY], now[:, STARTED] = state.pod_priority[moved], state.pod_started[moved]
        now[:, HELD:] = state.pod_request[moved]
        move(moved, now, state.pod_node[moved], self._at, self._nodes, self._guests)
        for mine, theirs in ((self._nodes.allocatable, state.allocatable), (self._nodes.requested, state.requested)):
            changed = np.flatnonzero((mine[: state.node_count] != theirs.T).any(axis=1))
            mine[changed] = theirs[:, changed].T
            self._nodes.version[changed] += 1

    def _begin(self) -> None:
        """Allocate empty arrays with spare capacity."""
        from k8slab.kernels.scheduling.preemption import HELD, Guests

        state, resources = self._state, len(self._state.schema)
        pods, nodes = (count + count // 4 + _RESERVE for count in (state.pod_count, state.node_count))
        nothing = np.zeros((resources, nodes), dtype=np.int64)
        self._at = np.full(pods, -1, dtype=np.int32)
        self._nodes: Nodes = empty_nodes(nothing, nothing)
        self._guests = Guests(np.empty((pods, HELD + resources), dtype=np.int64), *protected([], 0))
        self._work = work_for(nothing.shape, pods, ())
        self._searches = Searches(self._policy, state.schema, nodes)
        self._meant = None

    def _heed(self, budgets: Sequence[DisruptionBudget]) -> None:
        """Update the pods that each budget covers, and its allowed disruptions."""
        state, meant = self._state, [(budget.namespace, budget.selector) for budget in budgets]
        allowed = np.array([budget.allowed for budget in budgets], dtype=np.int64)
        if meant != self._meant:
            self._meant = meant
            self._guests = self._guests._replace(protected=np.zeros(1, np.int32), budgets=np.zeros(0, np.int32))
            self._work = self._work._replace(allowed=allowed, left=allowed.copy(), most=np.zeros_like(allowed))
            self._nodes.version[:] += 1
        known, charged = len(self._guests.protected) - 1, self._guests.budgets
        if budgets and known < state.pod_count:
            pods = state.pod_columns(np.arange(known, state.pod_count))
            start, more = protected([protects(budget, pods) for budget in budgets], len(pods))
            start = np.concatenate([self._guests.protected, len(charged) + start[1:]]).astype(np.int32)
            self._guests = self._guests._replace(protected=start, budgets=np.concatenate([charged, more]))
        work = self._work
        if ((np.minimum(allowed, work.allowed) < work.most) & (allowed != work.allowed)).any():
            # The change affects the budget violations on some node, so invalidate all dry runs.
            self._nodes.version[:] += 1
        work.allowed[:] = work.left[:] = allowed
