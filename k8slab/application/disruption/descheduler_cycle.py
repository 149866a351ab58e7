"""The cluster as one cycle of the descheduler sees it: which pods are evictable, and where they fit.

Shapes use n bound pods, N nodes and R resources. "Upstream" is the Kubernetes descheduler.

Labels, specs and taints are dictionary-encoded: a column has distinct `values`, and `codes` that index them, with -1
for no value. Several functions compute one result for each value, append the result for no value, and index that
array with the codes, so that -1 selects the appended result.
"""

from collections import Counter
from collections.abc import Callable, Collection
from functools import cached_property
from typing import Final

import numpy as np

from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import Codes, PodColumns, Taint, Taints, Tolerations
from k8slab.domain.cluster.pod_spec import PLAIN, PodSpec, PodTerm, Selector
from k8slab.domain.cluster.resources import CPU, MEMORY
from k8slab.domain.cluster.selectors import selector_mask, selects
from k8slab.domain.cluster.state_codes import CORDONED, READY
from k8slab.domain.cluster.taints import any_untolerated
from k8slab.domain.disruption.descheduler_policy import CREATED_AGO, STARTED_AGO, PodScope, Protections, Strategy
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.node_autoscaling.disruption_labels import (
    ALWAYS_DESCHEDULE,
    LOCAL_STORAGE,
    PREFER_NO_EVICTION,
    SCRATCH_STORAGE,
)
from k8slab.domain.ports import ClusterStatePort, UsagePort
from k8slab.domain.ports.state import is_terminating
from k8slab.policies.plugins.node_affinity import matching_nodes

_CORDON: Final = Taint("node.kubernetes.io/unschedulable", "", "NoSchedule")


class Cycle:
    """The bound pods and the nodes at the start of a cycle. A pod is an index into `rows`.

    An evicted pod keeps its requests on its node until the cycle ends, and nothing is reserved for its replacement.

    rows, node : int64[n]  the row and the node of each pod
    ready      : bool[N]   the ready nodes, including cordoned ones
    considered : bool[N]   those of them that the policy selects
    is_evicted : bool[n]   the pods that this cycle has evicted so far
    """

    def __init__(
        self,
        state: ClusterStatePort,
        now_ns: int,
        node_selector: Selector,
        *,
        created_ns: Ints,
        is_daemon: Callable[[Ints], Mask],
        has_budget: Callable[[Ints], Mask],
        usage: UsagePort | None = None,
    ) -> None:
        self._usage = usage
        self.state = state
        self.now_ns = now_ns
        self.rows: Ints = np.flatnonzero(state.pod_node >= 0)
        self.node: Ints = state.pod_node[self.rows].astype(np.int64)
        self.pods = state.pod_columns(self.rows)
        self.nodes = state.node_columns()
        self.requested: Ints = state.requested.copy()
        self.ready: Mask = state.node_alive & np.isin(state.node_state, (READY, CORDONED))
        self.cordoned: Mask = state.node_state == CORDONED
        self.considered: Mask = self.ready & self.nodes_matching(node_selector)
        self.is_evicted: Mask = np.zeros(len(self.rows), dtype=np.bool_)
        self._created_ns = created_ns[self.rows]
        self._is_daemon = is_daemon
        self._has_budget = has_budget
        # The results of `allowed_nodes` by spec code and tolerations, and of `selected` by its arguments.
        self._allowed: dict[tuple[int, Tolerations], Mask] = {}
        self._selected: dict[tuple[Selector | None, tuple[str, ...]], Mask] = {}

    def amounts(self, *, by_usage: bool) -> tuple[Ints, Ints]:
        """Return the requests of the pods, int64[n, R], and their sums on the nodes, int64[R, N].

        With `by_usage`, the CPU and the memory are the amounts in use instead.
        """
        of_pods = self.state.pod_request[self.rows]
        of_nodes = self.requested.copy()
        if by_usage:
            assert self._usage is not None
            used = self._usage.usage(self.rows, self.now_ns)
            for resource in map(self.state.schema.index, (CPU, MEMORY)):
                np.add.at(of_nodes[resource], self.node, used[:, resource] - of_pods[:, resource])
                of_pods[:, resource] = used[:, resource]
        return of_pods, of_nodes

    # -- pods ---------------------------------------------------------------------------------

    def namespace(self, pod: int) -> str:
        return self.pods.namespaces[pod] or ""

    def tolerations(self, pod: int) -> Tolerations:
        return self.pods.tolerations[pod] or ()

    def has_label(self, key: str) -> Mask:
        """Return the pods that have a label, whatever its value is."""
        column = self.pods.labels.get(key)
        return np.zeros(len(self.rows), dtype=np.bool_) if column is None else column.codes >= 0

    def number_in_label(self, key: str) -> Ints:
        """Return each pod's value of a label that holds an integer, or 0."""
        column = self.pods.labels.get(key)
        if column is None:
            return np.zeros(len(self.rows), dtype=np.int64)
        return np.array([*map(int, column.values), 0], dtype=np.int64)[column.codes]

    def with_spec(self, test: Callable[[PodSpec], object]) -> Mask:
        """Return the pods whose spec passes a test."""
        specs = self.pods.specs
        return np.array([bool(test(spec)) for spec in (*specs.values, PLAIN)], dtype=np.bool_)[specs.codes]

    def selected(self, selector: Selector | None, namespaces: tuple[str, ...]) -> Mask:
        """Return the pods in these namespaces that match a selector. Do not modify the array."""
        key = (selector, namespaces)
        if key not in self._selected:
            matches = selector_mask(selector, self.pods.labels, len(self.rows))
            self._selected[key] = matches & _is_among(self.pods.namespaces, namespaces)
        return self._selected[key]

    def rivals(self, pod: int, term: PodTerm) -> Mask:
        """Return the other pods that an anti-affinity term of a pod selects. Upstream ignores namespace selectors."""
        matches = self.selected(term.selector, term.namespaces or (self.namespace(pod),)).copy()
        matches[pod] = False
        return matches

    def owner(self, pod: int) -> object:
        """Return a key of the pod's direct controller, or None if it has none."""
        return _owner_key(self.pods, pod, int(self.state.pod_owner[self.rows[pod]]))

    @cached_property
    def age_ns(self) -> Ints:
        """The time since each pod's creation. The label CREATED_AGO adds a pod's age at the start of the run."""
        return self.now_ns - self._created_ns + self.number_in_label(CREATED_AGO) * SECOND_NS

    @cached_property
    def _running_ns(self) -> Ints:
        started_ns = self.state.pod_started[self.rows]
        # The pods that a run starts with can have a date there, instead of a time of the run.
        started_ns = np.where((started_ns < 0) | (started_ns > self.now_ns), 0, started_ns)
        return np.asarray(self.now_ns - started_ns + self.number_in_label(STARTED_AGO) * SECOND_NS)

    # -- the DefaultEvictor -------------------------------------------------------------------

    def evictable(self, strategy: Strategy) -> Mask:
        """Return the pods on the considered nodes that are in a strategy's scope and are not protected.

        The evict annotation overrides every protection, also that of a terminating pod.
        """
        is_protected = self._protected(strategy.protections) | self.terminating()
        is_allowed = self.has_label(ALWAYS_DESCHEDULE) | ~is_protected
        return np.asarray(self.considered[self.node] & self._in_scope(strategy.scope) & is_allowed)

    def terminating(self) -> Mask:
        """Return the pods that this cycle has evicted, or that were terminating before."""
        return np.asarray(self.is_evicted | is_terminating(self.state, self.rows))

    def passes_last_check(self, pod: int, protections: Protections) -> bool:
        """Return whether a pod passes the checks that apply just before its eviction, also to annotated pods."""
        if protections.namespace_selector:
            namespace = self.namespace(pod)
            labels = {
                "kubernetes.io/metadata.name": namespace,
                **dict(self.state.objects.namespaces.get(namespace, ())),
            }
            if not selects(protections.namespace_selector, labels):
                return False
        if not protections.node_fit:
            return True
        return self.fits_elsewhere(pod, self.ready & self.nodes_matching(protections.fit_nodes))

    def _protected(self, rules: Protections) -> Mask:
        protected = self._owned_by(("Node",))  # static pods
        protected |= ~selector_mask(rules.selector, self.pods.labels, len(self.rows))
        if rules.bare:
            protected |= (self.state.pod_owner[self.rows] < 0) & self.with_spec(lambda spec: spec.owner is None)
        if rules.daemon_sets:
            protected |= self._is_daemon(self.rows) | self._owned_by(("DaemonSet",))
        if rules.local_storage:
            protected |= self.has_label(LOCAL_STORAGE) | self.has_label(SCRATCH_STORAGE)
        if rules.volume_claims:
            protected |= self.with_spec(_has_volume_claim)
        if rules.resource_claims:
            protected |= self.with_spec(lambda spec: spec.claims is not None and spec.claims.devices)
        if rules.without_budget:
            protected |= ~self._has_budget(self.rows)
        if rules.priority is not None:
            protected |= self.state.pod_priority[self.rows] >= rules.priority
        if rules.min_replicas > 1:
            protected |= self._has_few_replicas(rules.min_replicas)
        if rules.min_age_ns:
            protected |= self._running_ns < rules.min_age_ns
        if rules.prefer_no_eviction:
            protected |= self.has_label(PREFER_NO_EVICTION)
        return protected

    def _in_scope(self, scope: PodScope) -> Mask:
        in_scope = selector_mask(scope.selector, self.pods.labels, len(self.rows))
        in_scope = in_scope & ~_is_among(self.pods.namespaces, scope.excluded_namespaces)
        in_scope &= ~self._owned_by(scope.excluded_owner_kinds)
        if scope.included_namespaces:
            in_scope &= _is_among(self.pods.namespaces, scope.included_namespaces)
        if scope.included_owner_kinds:
            in_scope &= self._owned_by(scope.included_owner_kinds)
        return np.asarray(in_scope)

    def _owned_by(self, kinds: Collection[str]) -> Mask:
        return self.with_spec(lambda spec: spec.owner is not None and spec.owner.kind in kinds)

    def _has_few_replicas(self, minimum: int) -> Mask:
        rows = np.flatnonzero(self.state.pod_alive)
        pods = self.state.pod_columns(rows)
        workloads = self.state.pod_owner[rows].tolist()
        replicas = Counter(_owner_key(pods, index, workload) for index, workload in enumerate(workloads))
        owners = map(self.owner, range(len(self.rows)))
        return np.array([owner is not None and replicas[owner] < minimum for owner in owners], dtype=np.bool_)

    # -- nodes --------------------------------------------------------------------------------

    def nodes_matching(self, selector: Selector) -> Mask:
        return selector_mask(selector, self.nodes.labels, len(self.nodes))

    def taints(self, node: int) -> Taints:
        """Return the taints of a node, including that of a cordon."""
        taints = self.state.node_taints(node)
        return (*taints, _CORDON) if self.cordoned[node] and _CORDON not in taints else taints

    def tolerated_nodes(self, tolerations: Tolerations) -> Mask:
        """Return the nodes without a NoSchedule or NoExecute taint that these tolerations lack."""
        column = self.nodes.taints
        hard = ([taint for taint in taints if taint.effect != "PreferNoSchedule"] for taints in column.values)
        rejects = np.array([*(any_untolerated(taints, tolerations) for taints in hard), False], dtype=np.bool_)
        tolerated = ~rejects[column.codes]
        return np.asarray(tolerated & ~self.cordoned if any_untolerated([_CORDON], tolerations) else tolerated)

    def allowed_nodes(self, pod: int) -> Mask:
        """Return the nodes whose labels and taints allow a pod. Do not modify the array."""
        key = (int(self.pods.specs.codes[pod]), self.tolerations(pod))
        if key not in self._allowed:
            matching = matching_nodes(self.pods.spec(pod), self.nodes)
            self._allowed[key] = matching & self.tolerated_nodes(self.tolerations(pod))
        return self._allowed[key]

    def fitting_nodes(self, pod: int) -> Mask:
        """Return the nodes on which the descheduler thinks that a pod fits.

        Unlike the scheduler, it ignores spread constraints, host ports and volumes, applies anti-affinity only within
        one node, and never uses a cordoned node.
        """
        request = self.state.pod_request[self.rows[pod]][:, None]
        has_room = ((request <= self.state.allocatable - self.requested) | (request == 0)).all(axis=0)
        # The pod's current node already counts the pod's requests.
        has_room[self.node[pod]] = True
        fitting: Mask = self.allowed_nodes(pod) & ~self.cordoned & has_room
        for term in self.pods.spec(pod).anti_affinity:
            if term.topology_key in self.nodes.labels:
                # Rule out the nodes of the pods that the term selects, if these nodes have the topology label.
                occupied = self.node[self.rivals(pod, term)]
                has_label = self.nodes.labels[term.topology_key].codes[occupied] >= 0
                fitting[occupied[has_label]] = False
        return fitting

    def fits_elsewhere(self, pod: int, nodes: Mask) -> bool:
        """Return whether a pod fits on one of these nodes other than its own."""
        fitting = self.fitting_nodes(pod) & nodes
        fitting[self.node[pod]] = False
        return bool(fitting.any())


def _is_among(column: Codes[str], values: Collection[str]) -> Mask:
    return np.array([*(value in values for value in column.values), "" in values], dtype=np.bool_)[column.codes]


def _owner_key(pods: PodColumns, index: int, workload: int) -> object:
    controller = pods.spec(index).owner
    if workload < 0 and controller is None:
        return None
    return pods.namespaces[index], workload, controller


def _has_volume_claim(spec: PodSpec) -> bool:
    return spec.claims is not None and any(not volume.ephemeral for volume in spec.claims.volumes)
