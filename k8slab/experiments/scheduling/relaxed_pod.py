"""Run a policy's filters on a pod with some of its constraints relaxed.

`smallest_change` uses this module to test its candidates. A relaxation is a set of `Constraint`s to lift. Most of them
are lifted by editing a copy of the pod. The "external" ones are lifted by editing the policy's filters or other pods.
N nodes, R resources. Nodes are numbered by their rows.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from functools import cached_property
from typing import Final

import numpy as np

from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import (
    Codes,
    NodeColumns,
    PlacedPods,
    PodColumns,
    Toleration,
)
from k8slab.domain.cluster.devices import GPU_MEMORY, MILLI_PER_GPU, SPEC_LABEL, DeviceAllocations, milli_units
from k8slab.domain.cluster.pod_spec import PodSpec, PodTerm, SpreadConstraint
from k8slab.domain.cluster.resources import PODS
from k8slab.domain.cluster.selectors import selector_mask
from k8slab.experiments.scheduling.constraints import BUILTIN_FILTERS, Constraint, PodConstraints, Relaxation
from k8slab.policies.current_pods import concat_pods
from k8slab.policies.filtering import FilterResult
from k8slab.policies.plugins import Decision, Filter, GpuDeviceFit, NodeAffinity, PodTopologySpread
from k8slab.policies.plugins.gpu_fit import has_accepted_model
from k8slab.policies.snapshot import SchedulingSnapshot
lazy from k8slab.policies import Policy

# These kinds are relaxed in the cluster or in the policy, not in the pod.
_EXTERNAL_KINDS: Final = ("existing anti-affinity", "default spread", "added node affinity")


class RelaxedPod:
    """A pod whose feasible nodes can be computed under different relaxations.

    evaluations : the number of relaxations that have been run through the filters
    """

    def __init__(self, policy: Policy, nodes: NodeColumns, pods: PodColumns, pod: int) -> None:
        self.nodes = nodes
        self.pods = pods.take(np.array([pod]))  # The pod is row 0 of these columns and of every snapshot of them.
        self.name = self.pods.names[0]
        self.constraints = PodConstraints(policy, nodes, self.pods)
        self.evaluations = 0
        self._policy = policy
        self._all_constraints = frozenset(self.constraints.all)
        self._taints = frozenset(self.constraints.of_kind("taint"))
        # The feasible nodes of each relaxation that `evaluate` has run.
        self._feasible_cache: dict[Relaxation, Mask] = {}
        # The results of `_nodes_without`, by the set of anti-affinity terms that it has removed.
        self._nodes_cache: dict[Relaxation, NodeColumns] = {}

    # -- single constraints ---------------------------------------------------------------

    @cached_property
    def rejections(self) -> dict[Constraint, Ints]:
        """The rows of the nodes that each constraint rejects, whichever other constraints are relaxed.

        Affinity and spread constraints are omitted because they cannot be evaluated in isolation.
        """
        kinds = ("node name", "node selector", "node affinity", "added node affinity", "host port", "anti-affinity")
        independent = self.constraints.of_kind(*kinds, "request", "pods")
        # With all other constraints relaxed, the infeasible nodes are those that the remaining constraint rejects.
        self.evaluate([self._all_constraints - {constraint} for constraint in independent])
        rejections = {
            constraint: np.flatnonzero(self.nodes.alive & ~self.feasible_nodes(self._all_constraints - {constraint}))
            for constraint in independent
        }
        for constraint in self.constraints.of_kind("gpu model"):
            # On a node with no free GPU capacity the relaxed request is zero, so the GPU model does not matter.
            rejected = self._has_free_gpu & ~has_accepted_model(self.nodes, self.pods, 0)
            rejections[constraint] = np.flatnonzero(self.nodes.alive & rejected)
        # `PodConstraints` already knows the rejected nodes of the remaining kinds.
        return rejections | self.constraints.rows

    def custom_filter_rejections(self, rows: Ints) -> Iterator[tuple[Constraint, Ints]]:
        """Yield each custom filter with the nodes among `rows` that it rejects.

        The filter sees the pod with its requests reduced to what is free on the node, and otherwise unchanged.
        """
        custom = self.constraints.of_kind("filter")
        if not custom or not len(rows):
            return
        # The pod limit belongs to the node, so it reduces no request.
        is_pod_limit = np.array([name == PODS for name in self.nodes.schema.names])
        reductions = np.where(is_pod_limit[:, None], 0, self.reductions[:, rows])
        # Nodes that need equal reductions share one variant of the pod. `variant_of` has the variant of each of `rows`.
        distinct, variant_of = np.unique(reductions, axis=1, return_inverse=True)
        copies = self._copies(distinct.shape[1])
        plugins = [self._policy.filters[constraint.value] for constraint in custom]
        snapshot = SchedulingSnapshot(self.nodes, replace(copies, requests=copies.requests - distinct.T), plugins)
        for constraint, plugin in zip(custom, plugins, strict=True):
            rejected = np.zeros(len(self.nodes), dtype=np.bool_)
            for variant in range(distinct.shape[1]):
                variant_rows = rows[variant_of.reshape(-1) == variant]
                result = FilterResult.compute((plugin,), Decision.on(snapshot, variant))
                rejected[variant_rows] = ~result.feasible[variant_rows]
            yield constraint, np.flatnonzero(rejected)

    @cached_property
    def reductions(self) -> Ints:
        """int64[R, N]: the reduction that each request needs to fit; for "pods", the increase of the pod limit."""
        request = self.pods.requests[0]
        names = self.nodes.schema.names
        reductions = np.zeros((len(names), len(self.nodes)), dtype=np.int64)
        for constraint in self.constraints.of_kind("request", "pods"):
            row = names.index(constraint.resource)
            rejected = self.rejections[constraint]
            shortfall = request[row] - self._free[row, rejected]
            reductions[row, rejected] = (
                shortfall if constraint.resource == PODS else np.minimum(shortfall, request[row])
            )
        return reductions

    @cached_property
    def _free(self) -> Ints:
        """int64[R, N]: the free capacity after adding the nominated pods that take precedence over this pod."""
        snapshot = self._snapshot
        free = _free_capacity(snapshot)
        for node in snapshot.nominating_nodes(0):
            with snapshot.trial(node) as trial:
                for row in snapshot.nominated_to(node, 0):
                    trial.add(snapshot.nominated, row)
                free[:, node] = np.minimum(free[:, node], _free_capacity(snapshot)[:, node])
        return free

    @cached_property
    def _snapshot(self) -> SchedulingSnapshot:
        """A snapshot of the cluster, with GPU devices if the policy tracks them."""
        filters = [item for item in self._policy.filters if isinstance(item, GpuDeviceFit)]
        return SchedulingSnapshot(self.nodes, self.pods, filters)

    @property
    def _has_free_gpu(self) -> Mask:
        """bool[N]: the nodes with free capacity of a GPU resource that the pod requests."""
        requested = (milli_units(self.nodes.schema.names) > 0) & (self.pods.requests[0] > 0)
        return np.asarray((self._free[requested] > 0).any(axis=0))

    @cached_property
    def spread_relevant_rows(self) -> Ints:
        """The nodes that could make other nodes feasible if the pod's spread constraints counted them."""
        constraints: list[SpreadConstraint]
        constraints = [item.value for item in self.constraints.of_kind("spread", "default spread")]
        if any(constraint.min_domains > 1 for constraint in constraints):
            return np.flatnonzero(self.nodes.alive)
        placed = self.constraints.placed
        matching = placed.pods.namespaces.equals(self.pods.namespaces[0] or "")
        if self.pods.spec(0).spread:
            labels = placed.pods.labels
            matching &= np.logical_or.reduce(
                [selector_mask(item.selector, labels, len(matching)) for item in constraints]
            )
        # The selector of a default constraint is not known here, so any pod in the namespace may match.
        return np.unique(placed.node_rows[matching])

    # -- filtering --------------------------------------------------------------------------

    def is_evaluated(self, relaxation: Relaxation) -> bool:
        """Return whether this relaxation has been evaluated."""
        return relaxation in self._feasible_cache

    def feasible_nodes(self, relaxation: Relaxation) -> Mask:
        """Return the feasible nodes under a relaxation, as bool[N]. Gates and custom filters are ignored."""
        if relaxation not in self._feasible_cache:
            self.evaluate([relaxation])
        return self._feasible_cache[relaxation]

    def evaluate(self, relaxations: Sequence[Relaxation], filters: tuple[type, ...] = BUILTIN_FILTERS) -> None:
        """Filter the nodes under each relaxation, and cache the results.

        Relaxations that differ only in the pod run as one batch.
        """
        batches: dict[Relaxation, list[Relaxation]] = {}
        for relaxation in relaxations:
            batches.setdefault(_external_part(relaxation), []).append(relaxation)
        for batch in batches.values():
            requests = np.stack([self._request(relaxation) for relaxation in batch])
            self._feasible_cache.update(zip(batch, self._run_filters(batch, requests, filters), strict=True))
        self.evaluations += len(relaxations)

    def fits_node(self, relaxation: Relaxation, node_row: int) -> bool:
        """Return whether all built-in filters accept a node under a relaxation, with minimally reduced requests."""
        names = self.nodes.schema.names
        resources = _resources(relaxation)
        # Reduce each relaxed request by what this node lacks.
        is_relaxed = np.array([name in resources for name in names])
        reduction = is_relaxed * self.reductions[:, node_row]
        if PODS in resources:
            # A relaxed pod limit is modeled as a request for no pod.
            reduction[names.index(PODS)] = self.pods.requests[0, names.index(PODS)]
        (feasible,) = self._run_filters([relaxation], self.pods.requests - reduction, BUILTIN_FILTERS)
        return bool(feasible[node_row])

    def _run_filters(self, relaxations: Sequence[Relaxation], requests: Ints, kinds: tuple[type, ...]) -> list[Mask]:
        """Return the feasible nodes of each relaxation. All relaxations must have the same external constraints.

        requests : int64[relaxations, R]  the pod's requests under each relaxation
        kinds    : the classes of the filters to run
        """
        external = _external_part(relaxations[0])
        copies = self._copies(len(relaxations))
        relaxed = replace(
            copies,
            requests=requests,
            labels={**copies.labels, **self._models(relaxations)},
            specs=Codes.of(self._spec(relaxation) for relaxation in relaxations),
            tolerations=Codes.of(self._tolerations(relaxation) for relaxation in relaxations),
        )
        filters = tuple(item for item in self._filters(external) if isinstance(item, kinds))
        snapshot = SchedulingSnapshot(self._nodes_without(external), relaxed, filters)
        return [FilterResult.compute(filters, Decision.on(snapshot, row)).feasible for row in range(len(relaxations))]

    def _copies(self, count: int) -> PodColumns:
        return self.pods.take(np.zeros(count, dtype=np.int64))

    def _request(self, relaxation: Relaxation) -> Ints:
        """Return the requests with the relaxed ones set to zero, which fits wherever a reduced request fits."""
        return np.where([name in _resources(relaxation) for name in self.nodes.schema.names], 0, self.pods.requests[0])

    def _spec(self, relaxation: Relaxation) -> PodSpec:
        """Return the pod's spec without the relaxed constraints. A relaxed spread constraint becomes soft."""
        removed = {(item.kind, item.value) for item in relaxation}

        def remaining[V](kind: str, values: Iterable[V]) -> tuple[V, ...]:
            return tuple(value for value in values if (kind, value) not in removed)

        spec = self.pods.spec(0)
        return replace(
            spec,
            node_name="" if ("node name", spec.node_name) in removed else spec.node_name,
            node_selector=remaining("node selector", spec.node_selector),
            node_required=None if ("node affinity", True) in removed else spec.node_required,
            affinity=remaining("affinity", spec.affinity),
            anti_affinity=remaining("anti-affinity", spec.anti_affinity),
            spread=_soften(spec.spread, {value for kind, value in removed if kind == "spread"}),
            ports=remaining("host port", spec.ports),
        )

    def _models(self, relaxations: Sequence[Relaxation]) -> dict[str, Codes[str]]:
        """Return the label column of accepted GPU models for each relaxation, if the pod has that label."""
        label = self.pods.labels.get(SPEC_LABEL)
        if label is None:
            return {}
        accepts_any = [any(item.kind == "gpu model" for item in relaxation) for relaxation in relaxations]
        return {SPEC_LABEL: Codes.of(None if is_relaxed else label[0] for is_relaxed in accepts_any)}

    def _tolerations(self, relaxation: Relaxation) -> tuple[Toleration, ...]:
        existing = self.pods.tolerations[0] or ()
        added = relaxation & self._taints
        if added and added == self._taints:
            return (*existing, Toleration(operator="Exists"))  # one wildcard instead of a toleration per taint
        return (*existing, *(Toleration(key, "Equal", value) for key, value in sorted(item.value for item in added)))

    def _filters(self, external: Relaxation) -> tuple[Filter, ...]:
        """Return the policy's built-in filters, with its default spread and added node affinity relaxed as given."""
        soft = {item.value for item in external if item.kind == "default spread"}
        drop_added = any(item.kind == "added node affinity" for item in external)

        def relaxed(item: Filter) -> Filter:
            if isinstance(item, NodeAffinity) and drop_added:
                return replace(item, added_required=None)
            if isinstance(item, PodTopologySpread) and soft:
                return replace(item, defaults=_soften(item.defaults or (), soft))
            return item

        return tuple(relaxed(item) for item in self._policy.filters if isinstance(item, BUILTIN_FILTERS))

    def _nodes_without(self, external: Relaxation) -> NodeColumns:
        """Return the node columns with the relaxed anti-affinity terms removed from existing pods."""
        removed = frozenset(item for item in external if item.kind == "existing anti-affinity")
        if removed and removed not in self._nodes_cache:
            terms = {item.value for item in removed}
            nominated = self.nodes.nominated
            placed = _pods_without_terms(self.constraints.placed, terms)
            self._nodes_cache[removed] = replace(
                self.nodes,
                bound=lambda: placed,
                bound_specs=tuple(_spec_without_terms(spec, terms) for spec in self.nodes.bound_specs),
                nominated=None if nominated is None else _pods_without_terms(nominated, terms),
            )
        return self._nodes_cache[removed] if removed else self.nodes


def _free_capacity(snapshot: SchedulingSnapshot) -> Ints:
    """Return the free capacity, int64[R, N]. For per-device GPUs it is the most that one pod could get."""
    free = snapshot.nodes.allocatable - snapshot.nodes.requested
    if snapshot.devices is not None:
        for row, unit in enumerate(milli_units(snapshot.nodes.schema.names).tolist()):
            # `unit` is the milli-GPU in one unit of a GPU resource, and 0 for any other resource.
            if unit:
                free[row] = np.minimum(free[row], snapshot.devices.max_request(0) // unit)
                # Multi-GPU requests take whole devices, even if unattributed usage leaves a fraction of one free.
                whole_gpu = MILLI_PER_GPU // unit
                free[row] -= np.where(free[row] > whole_gpu, free[row] % whole_gpu, 0)
            elif snapshot.nodes.schema.names[row] == GPU_MEMORY:
                free[row] = np.minimum(free[row], snapshot.devices.max_request(0))
    return np.asarray(free)


def _external_part(relaxation: Relaxation) -> Relaxation:
    return frozenset(item for item in relaxation if item.kind in _EXTERNAL_KINDS)


def _resources(relaxation: Relaxation) -> set[str]:
    return {item.resource for item in relaxation if item.resource}


def _soften(constraints: Iterable[SpreadConstraint], soft: set[SpreadConstraint]) -> tuple[SpreadConstraint, ...]:
    return tuple(replace(item, hard=False) if item in soft else item for item in constraints)


def _spec_without_terms(spec: PodSpec, terms: set[PodTerm]) -> PodSpec:
    if terms.isdisjoint(spec.anti_affinity):
        return spec
    return replace(spec, anti_affinity=tuple(term for term in spec.anti_affinity if term not in terms))


def _pods_without_terms(placed: PlacedPods, terms: set[PodTerm]) -> PlacedPods:
    specs = placed.pods.specs
    # Specs that differed only in a removed term become equal, and a Codes column must not repeat a value.
    merged = Codes.of(_spec_without_terms(spec, terms) for spec in specs.values)
    codes = np.append(merged.codes, np.int32(-1))[specs.codes]  # the appended entry keeps code -1 (no spec) at -1
    return PlacedPods(replace(placed.pods, specs=Codes(codes, merged.values)), placed.node_rows, placed.devices)


# -- columns ---------------------------------------------------------------------------


def _placed_pods(snapshot: SchedulingSnapshot, requested: Ints) -> PlacedPods:
    """Return the pods on a snapshot's nodes: first those that were bound from the start, and then those placed since.

    Also subtracts the adjustments to their requests from `requested`, int64[R, N], because a new snapshot adds the
    adjustments again.
    """
    residents = [(pod_ref, node) for node in range(len(snapshot.nodes)) for pod_ref in snapshot.residents(node)]
    device_table = snapshot.devices  # None if GPU devices are not tracked
    parts = []
    for pod_set in (snapshot.bound, snapshot.incoming):
        pairs = [(pod_ref.row, node) for pod_ref, node in residents if pod_ref.pod_set is pod_set]
        rows, node_rows = np.array(pairs, dtype=np.int64).reshape(-1, 2).T
        adjustments = pod_set.extras(rows)[0]  # by pod and resource
        for resource, amounts in enumerate(adjustments.T):
            np.subtract.at(requested[resource], node_rows, amounts)
        held = None if device_table is None else device_table.held_by(pod_set, rows)
        parts.append(PlacedPods(pod_set.pods.take(rows), node_rows, held))
    return _concat_placed(parts[0], parts[1])


def _concat_placed(first: PlacedPods, second: PlacedPods) -> PlacedPods:
    """Join two sets of placed pods. Either both have GPU device allocations, or neither has."""
    devices = None
    if first.devices is not None and second.devices is not None:
        field_pairs = zip(first.devices, second.devices, strict=True)
        devices = DeviceAllocations(*(np.concatenate(pair) for pair in field_pairs))
    node_rows = np.concatenate([first.node_rows, second.node_rows])
    return PlacedPods(concat_pods(first.pods, second.pods), node_rows, devices)


def current_node_columns(snapshot: SchedulingSnapshot, pod: int) -> NodeColumns:
    """Return a snapshot's nodes with their bound and assumed pods, as input for a new snapshot.

    Only the nominated pods that take precedence over the snapshot's pod in row `pod` are kept.
    """
    requested = snapshot.nodes.requested.copy()
    placed = _placed_pods(snapshot, requested)
    nominees = [(row, node) for node in snapshot.nominating_nodes(pod) for row in snapshot.nominated_to(node, pod)]
    rows, node_rows = np.array(nominees, dtype=np.int64).reshape(-1, 2).T
    ledger = None if snapshot.claims is None else snapshot.claims.ledger
    return replace(
        snapshot.nodes,
        requested=requested,
        bound=lambda: placed,
        bound_specs=placed.pods.specs.values,
        nominated=PlacedPods(snapshot.nominated.pods.take(rows), node_rows),
        claims=snapshot.nodes.claims if ledger is None else lambda _: ledger.copy(),
    )
