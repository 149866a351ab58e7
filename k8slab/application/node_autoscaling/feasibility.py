"""A cache of static filter results for pod classes on nodes and node templates.

Pods with equal requests, tolerations, spec, profile and GPU models form a class. A bool[C, N] matrix records which
nodes pass the static filters (labels and taints) for each class. A new class costs one filter pass over the nodes, and
a new node of a group copies its template's column. Other results are memoized by node description.

A class is relational if the matrix and the free capacity do not suffice to tell where its pods fit, as with pod
affinity, host ports or GPU devices. Callers run the filter plugins for such pods. Each class has a sample, the pod on
which the filters are evaluated. In the array shapes, C counts classes, N nodes, G node groups and R resources.
"""

from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from typing import Any

import numpy as np

from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import Codes32, NodeColumns, PodColumns
from k8slab.domain.cluster.devices import device_requests
from k8slab.domain.cluster.pod_spec import PLAIN, PodSpec
from k8slab.domain.cluster.state_codes import READY
from k8slab.domain.cluster.taints import any_untolerated, soft_tainted_nodes, soft_taints
from k8slab.domain.node_autoscaling.karpenter.preferences import RelaxationPolicy, relaxations
from k8slab.domain.node_autoscaling.node_template import NodeTemplate, template_columns
from k8slab.domain.ports import EVENT_TYPES, ClusterStatePort, Record
from k8slab.policies.claims.filters import ClaimFilter
from k8slab.policies.engine.compiled import is_static, unsupported_field
from k8slab.policies.engine.static_tables import allowed_nodes_of_all
from k8slab.policies.feasibility import gpu_feasible, tracks_devices
from k8slab.policies.incremental.node_classes import ignores_hostnames, ignores_node_labels, node_key
from k8slab.policies.plugins import (
    Decision,
    Filter,
    GpuDeviceFit,
    InterPodAffinity,
    NodePorts,
    NodeResourcesFit,
    PodTopologySpread,
)
from k8slab.policies.plugins.gpu_fit import model_codes
from k8slab.policies.pod_class_index import KeyColumns, PodClassIndex
from k8slab.policies.policy import Policy
from k8slab.policies.snapshot import SchedulingSnapshot

_NODE_UPDATED, _POD_UPDATED = map(EVENT_TYPES.index, ("NODE_UPDATED", "POD_UPDATED"))


class FeasibilityCache:
    """Pod classes, and the nodes and templates that each class may use.

    policy     : supplies the filters
    templates  : template of each node group
    group_of   : returns the group of each node, int32[N], or -1; a group's new nodes match its template
    relaxation : Karpenter's relaxation policy, or None; a class with relaxable preferences counts as relational
    uncached   : the user's filters that `policy` has as static, although their answers may change

    request     : int64[C, R]
    on_template : bool[C, G]   whether the class passes the template's static filters
    relational  : bool[C]      whether feasibility depends on more than a node's labels, taints and free capacity
    is_custom   : whether a filter or a field is unknown, so that results may depend on anything
    """

    def __init__(
        self,
        policy: Policy,
        state: ClusterStatePort,
        templates: Sequence[NodeTemplate],
        group_of: Callable[[], Codes32],
        *,
        relaxation: RelaxationPolicy | None = None,
        uncached: Sequence[Filter] = (),
    ) -> None:
        self.uncached = uncached
        # The last answers of each of those filters, for the templates followed by the nodes.
        self._answers: Mask = np.zeros((len(uncached), 0), dtype=np.bool_)
        self._policy = policy
        self._state = state
        self._group_of = group_of
        self.relaxation = relaxation
        self._columns = template_columns(templates, state.schema)
        self._classes = PodClassIndex(self._key_columns)
        # The pod rows below this number have a class. `sync` classifies the later rows.
        self._pod_count = 0
        nodes = state.node_columns()
        self._any_anti_affinity = any(_has_anti_affinity(spec) for spec in nodes.bound_specs)
        # All PreferNoSchedule taints seen so far.
        self._soft_taints = soft_taints([*(template.taints for template in templates), *nodes.taints.values])
        self.is_custom = not all(_is_supported_filter(item) for profile in policy.profiles for item in profile.filters)
        self.request: Ints = np.zeros((0, len(state.schema)), dtype=np.int64)
        self.on_template: Mask = np.zeros((0, len(templates)), dtype=np.bool_)
        self.relational: Mask = np.zeros(0, dtype=np.bool_)
        # The node rows below this number have a column in `_on_node`. The initial nodes count from the start, so that
        # they never copy the column of their group's template, from which they can differ.
        self._node_count = state.node_count
        self._on_node: Mask = np.zeros((0, self._node_count), dtype=np.bool_)
        # The nodes that were updated since the last `matrix`, which evaluates them again.
        self._stale: set[int] = set()
        # Node description -> bool[C]. Many nodes get the same labels and taints during a run.
        self._by_description: dict[Any, Mask] = {}
        # Whether a node's description may leave out its labels, or its hostname. `_add_classes` sets both.
        self._ignores_labels = False
        self._ignores_hostnames = True

    def class_of(self, pod_rows: Ints) -> Codes32:
        """Return the class of each of these pods, int32[n]."""
        self.sync()
        return self._classes.class_of[pod_rows].astype(np.int32)

    def any_relational(self, classes: Codes32) -> bool:
        """Return whether any of these classes is `relational`."""
        return bool(np.count_nonzero(self.relational) and np.count_nonzero(self.relational[classes]))

    def has_claims(self, pod_class: int) -> bool:
        """Return whether the pods of a class have volumes or resource claims."""
        return self._state.pod_columns(np.array([self._classes.samples[pod_class]])).spec(0).claims is not None

    def needs_devices(self, requests: Ints) -> Mask:
        """Return which of these requests, int64[n, R], must be checked against single GPU devices."""
        return (device_requests(self._state.schema.names, requests) > 0) & tracks_devices(self._policy)

    def has_devices(self, pod_row: int) -> Mask:
        """Return which nodes, bool[N], have free GPU devices for a pod now."""
        state, rows = self._state, np.array([pod_row])
        if not self.needs_devices(state.pod_request[rows])[0]:
            return np.ones(state.node_count, dtype=np.bool_)
        return gpu_feasible(self._policy, state.node_columns(), state.pod_columns(rows))

    def apply_events(self, record: Record, closed: Collection[int] = ()) -> None:
        """Apply journal events, which can change the labels and taints of nodes and the classes of pods.

        closed : nodes that will never take a pod again. Their results are not updated
        """
        event_types = record.event_type.tobytes()
        if _NODE_UPDATED in event_types:
            self._stale.update(record.node[record.event_type == _NODE_UPDATED].tolist())
            self._stale.difference_update(closed)
        if _POD_UPDATED in event_types:
            rows = record.pod[(record.event_type == _POD_UPDATED) & (record.pod < self._pod_count)]
            self._classify(rows)

    def follow_uncached(self) -> None:
        """Call the uncached filters, and evaluate the templates and nodes again if an answer has changed."""
        if not self.uncached or not self._classes.samples:
            return
        sample = np.array(self._classes.samples, dtype=np.int64)
        pod = self._state.pod_columns(sample[:1])
        groups = [nodes for nodes in (self._columns, self._state.node_columns()) if len(nodes)]
        decisions = [Decision.on(SchedulingSnapshot(nodes, pod), 0) for nodes in groups]
        earlier = self._answers
        self._answers = np.hstack([[item.refuse(one)[0].nodes for item in self.uncached] for one in decisions])
        if not earlier.size or (self._answers[:, : earlier.shape[1]] != earlier).any():
            self.on_template = self._run_static_filters(self._columns, sample)
            self._by_description.clear()
            self._stale.update(np.flatnonzero(self._state.node_alive).tolist())

    @property
    def updated_nodes(self) -> Collection[int]:
        """The nodes whose results the next `matrix` evaluates again."""
        return self._stale

    def on_node(self) -> Mask:
        """Return which nodes each class may use, bool[C, N], ignoring free capacity and node state."""
        return self.matrix()[:, : self._node_count]

    def matrix(self) -> Mask:
        """Return `on_node` with spare columns, bool[C, >= N], which keeps the array contiguous."""
        self.sync()
        if self._stale:
            self._evaluate_nodes(sorted(self._stale))
            self._stale.clear()
        return self._on_node

    def is_open(self) -> Mask:
        """Return which nodes are alive, ready and not cordoned, bool[N]."""
        return np.asarray(self._state.node_alive & (self._state.node_state == READY))

    # -- incremental updates -------------------------------------------------------------

    def sync(self) -> None:
        """Classify new pods and evaluate new nodes."""
        count = self._state.pod_count
        if count > self._pod_count:
            self._classes.make_room(count)
            rows = np.arange(self._pod_count, count)
            self._pod_count = count
            self._classify(rows)
        nodes = self._state.node_count
        if nodes > self._node_count:
            new = range(self._node_count, nodes)
            if nodes > self._on_node.shape[1]:
                # At least double the columns, so that the matrix is seldom copied.
                more = np.zeros((len(self._classes.samples), max(nodes, 64)), dtype=np.bool_)
                self._on_node = np.concatenate([self._on_node, more], axis=1)
            self._node_count = nodes
            self._evaluate_nodes(new)

    def _classify(self, rows: Ints) -> None:
        if not len(rows):
            return
        new_samples = self._classes.classify(self._state.pod_columns(rows))
        if new_samples:
            self._add_classes(np.array(new_samples, dtype=np.int64))

    def _key_columns(self, pods: PodColumns) -> KeyColumns:
        """Return the columns in which the pods of one class are equal."""
        profiles = self._policy.profile_indices(pods)
        return [*pods.requests.T, pods.tolerations.codes, pods.specs.codes, profiles, model_codes(pods)]

    def _add_classes(self, sample: Ints) -> None:
        """Append a row to each array for the new classes, of which `sample` has one pod each."""
        pods = self._state.pod_columns(sample)
        self._ignores_labels = ignores_node_labels(self._policy, pods)
        self._by_description.clear()
        specs = [pods.spec(index) for index in range(len(pods))]
        self._ignores_hostnames = self._ignores_hostnames and ignores_hostnames(self._policy, specs)
        self._any_anti_affinity = self._any_anti_affinity or any(_has_anti_affinity(spec) for spec in specs)
        self.is_custom |= bool(unsupported_field(self._policy, pods.specs.values))

        # An unknown filter, or the anti-affinity of any pod, can affect every class, including the existing classes.
        all_relational = self.is_custom or self._any_anti_affinity
        relational = np.array([all_relational or _is_relational(spec) for spec in specs], dtype=np.bool_)
        relational |= self.needs_devices(pods.requests)
        self.relational = np.concatenate([self.relational | all_relational, relational | self._can_relax(pods)])

        # Run the static filters on the templates and on the nodes. The new rows get the matrix's spare columns too.
        self.request = np.concatenate([self.request, pods.requests])
        static = self._run_static_filters(self._columns, sample)
        self.on_template = np.concatenate([self.on_template, static])
        new_rows = np.zeros((len(sample), self._on_node.shape[1]), dtype=np.bool_)
        if self._node_count:
            # The state may contain nodes that `sync` has not processed yet.
            on_all_nodes = self._run_static_filters(self._state.node_columns(), sample)
            new_rows[:, : self._node_count] = on_all_nodes[:, : self._node_count]
        self._on_node = np.concatenate([self._on_node, new_rows])

    def _can_relax(self, pods: PodColumns) -> Mask:
        """Return which of these pods, bool[n], have a preference that Karpenter can relax."""
        relaxation = self.relaxation
        if relaxation is None:
            return np.zeros(len(pods), dtype=np.bool_)
        without_taints = relaxation._replace(taints=False)
        can_relax = np.zeros(len(pods), dtype=np.bool_)
        for pod in range(len(pods)):
            # The first relaxation step is the unchanged pod.
            if len(relaxations(pods.spec(pod), without_taints)) > 1:
                can_relax[pod] = True
            elif relaxation.taints:
                can_relax[pod] = any_untolerated(self._soft_taints, pods.tolerations[pod] or ())
        return can_relax

    def _run_static_filters(self, nodes: NodeColumns, sample: Ints) -> Mask:
        """Return which nodes pass the static filters for each of these pods, bool[n, N]."""
        count = len(nodes)
        # Readiness changes over time, so `is_open` checks it separately.
        ready = replace(
            nodes,
            state=np.zeros(count, dtype=np.int8),
            alive=np.ones(count, dtype=np.bool_),
            bound=None,
            nominated=None,
            devices=None,
        )
        policy = self._policy.map_profiles(
            lambda profile: replace(profile, filters=tuple(filter(is_static, profile.filters)))
        )
        pods = self._state.pod_columns(sample)
        snapshot = policy.snapshot(ready, pods)
        feasible = allowed_nodes_of_all(policy, snapshot)
        if self.relaxation is not None and not self.relaxation.taints and soft_taints(nodes.taints.values):
            # These taints are never relaxed.
            feasible &= [~soft_tainted_nodes(nodes.taints, pods.tolerations[pod] or ()) for pod in range(len(sample))]
        return feasible

    def _evaluate_nodes(self, nodes: Sequence[int]) -> None:
        """Evaluate the filters on these nodes. A group's node uses its template's result until it is updated."""
        group = self._group_of()
        others = []  # the nodes that cannot use a template's result
        for row in nodes:
            if row in self._stale or group.item(row) < 0:
                others.append(row)
            else:
                self._on_node[:, row] = self.on_template[:, group.item(row)]
        if not others:
            return
        columns = self._state.node_columns()
        self._update_soft_taints(columns)
        if not self._classes.samples:
            return

        # Run the filters on one node of each new description, and then give every node the result of its description.
        descriptions = {row: node_key(columns, row, self._ignores_labels, self._ignores_hostnames) for row in others}
        new = {key: row for row, key in descriptions.items() if key not in self._by_description}
        if new:
            results = self._run_static_filters(
                columns.take(np.array([*new.values()])), np.array(self._classes.samples, dtype=np.int64)
            )
            self._by_description.update(zip(new, results.T, strict=True))
        for row, key in descriptions.items():
            self._on_node[:, row] = self._by_description[key]

    def _update_soft_taints(self, nodes: NodeColumns) -> None:
        """Mark more classes as relational if a new PreferNoSchedule taint appeared."""
        if self.relaxation is None:
            return
        new = soft_taints(nodes.taints.values) - self._soft_taints
        if new:
            self._soft_taints |= new
            self.relational |= self._can_relax(self._state.pod_columns(np.array(self._classes.samples, dtype=np.int64)))


def _is_supported_filter(item: object) -> bool:
    if isinstance(item, NodeResourcesFit):
        return not (item.ignored or item.ignored_groups)
    if isinstance(item, ClaimFilter):
        return True
    return is_static(item) or type(item) in (NodePorts, PodTopologySpread, InterPodAffinity, GpuDeviceFit)


def _has_anti_affinity(spec: PodSpec) -> bool:
    return bool(spec.anti_affinity)


def _is_relational(spec: PodSpec) -> bool:
    if spec == PLAIN:
        return False
    spreads = any(constraint.hard for constraint in spec.spread)
    # An adjustment that affects only scores does not change feasibility.
    adjusts_requests = any(item.held for item in spec.adjustments)
    return bool(spec.ports or spec.affinity or spec.anti_affinity or spreads or adjusts_requests or spec.claims)
