"""Scale-up planning of cluster-autoscaler: find the pods that need new nodes, estimate each group and choose one."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from functools import lru_cache
from typing import Final

import numpy as np

from k8slab import kernels
from k8slab.application.node_autoscaling.cluster_snapshot import NO_RESERVATIONS, ClusterSnapshot, Reservations
from k8slab.application.node_autoscaling.feasibility import FeasibilityCache
from k8slab.application.node_autoscaling.new_pod_delay import NewPodDelay
from k8slab.application.node_autoscaling.node_provider import ManagedGroup, NodeProviderPort
from k8slab.domain.arrays import Ints
from k8slab.domain.columns import Codes32
from k8slab.domain.devices import has_device_resources
from k8slab.domain.node_autoscaling.cluster_autoscaler.backoff import GroupBackoff
from k8slab.domain.node_autoscaling.cluster_autoscaler.estimator import decreasing_order
from k8slab.domain.node_autoscaling.cluster_autoscaler.expanders import ExpansionOption
from k8slab.domain.node_autoscaling.cluster_autoscaler.limiter import cluster_capacity_limit, min_limit
from k8slab.domain.node_autoscaling.cluster_autoscaler.snapshot import NodeShape, PodShape
from k8slab.domain.ports import ClusterStatePort
from k8slab.domain.resources import CPU, MEMORY, PODS
from k8slab.kernels.runtime.fast_forward_columns import NO_UPCOMING_NODES, UpcomingNodes
from k8slab.policies.policy import Policy
from k8slab.policies.trial_placement import fill_by_policy, pack_by_policy

_UNREADY: Final = "not ready for scale-up"
_BACKOFF: Final = "in backoff after failed scale-up"
_AT_MAX: Final = "max node group size reached"
_CLUSTER_FULL: Final = "max cluster size reached"
_NO_PODS: Final[Ints] = np.zeros(0, dtype=np.int64)
_NO_MATCH: Final = "node(s) didn't match the pod's tolerations or affinity"


@dataclass(frozen=True)
class ScaleUpLimits:
    """The maximum cluster size (0 for no limit), and the maximum number of nodes in one scale-up."""

    max_nodes_total: int = 0
    max_nodes_per_scale_up: int = 1000


@dataclass(frozen=True, eq=False)
class ScaleUpPlan:
    """The result of scale-up planning.

    group, count : the group and the number of nodes to add; -1 and 0 if there is no scale-up
    helped       : int64[.]  pods that would run on the new nodes
    reserved     : pods that fit on existing nodes, and those nodes; excludes pods that fit on upcoming nodes
    unhelped     : int64[.]  pods that no group can run now
    reasons      : by group index, why the group could not run a pod
    options      : number of groups that could run some pod
    too_early    : whether all pods are too new, which postpones both scale-up and scale-down
    is_final     : whether the plan does nothing, and stays the same for as long as the pods and nodes do
    """

    group: int
    count: int
    helped: Ints
    reserved: Reservations
    unhelped: Ints
    reasons: dict[int, str] = field(default_factory=dict)
    options: int = 0
    too_early: bool = False
    is_final: bool = False

    def format_reasons(self) -> str:
        """Summarize why no group fits, as in "2 max node group size reached, 1 Insufficient cpu"."""
        counts = Counter(self.reasons.values())
        return ", ".join(f"{count} {reason}" for reason, count in sorted(counts.items(), key=lambda item: item[::-1]))


_NO_PLAN: Final = ScaleUpPlan(-1, 0, _NO_PODS, NO_RESERVATIONS, _NO_PODS, is_final=True)


def _available_capacity(groups: tuple[ManagedGroup, ...]) -> Ints:
    """Return the free capacity of an empty node of each group, int64[G, R]."""
    return np.array([group.template.available for group in groups], dtype=np.int64)


class ScaleUpPlanner:
    """Plans one scale-up. `expander` chooses among the expansion options, or returns None."""

    def __init__(
        self,
        state: ClusterStatePort,
        provider: NodeProviderPort,
        feasibility: FeasibilityCache,
        snapshot: ClusterSnapshot,
        policy: Policy,
        backoff: GroupBackoff,
        expander: Callable[[Sequence[ExpansionOption]], ExpansionOption | None],
        limits: ScaleUpLimits,
        pod_delay: NewPodDelay,
    ) -> None:
        self._state = state
        self._provider = provider
        self._feasibility = feasibility
        self._snapshot = snapshot
        self._policy = policy
        self._backoff = backoff
        self._expander = expander
        self._limits = limits
        self._pod_delay = pod_delay
        self._has_devices = has_device_resources(state.schema.names)
        self._resource_rows = [state.schema.index(name) for name in (CPU, MEMORY, PODS)]
        self._node_shapes = [self._node_shape(group) for group in provider.groups]
        self._shapes: dict[int, PodShape] = {}
        self._available_of = lru_cache(maxsize=1)(_available_capacity)

    @property
    def _available(self) -> Ints:
        return self._available_of(self._provider.groups)

    def plan(self, pod_rows: Ints, now_ns: int, unready: Sequence[bool]) -> ScaleUpPlan:
        """Plan a scale-up for these pending pods, without changing the state.

        unready : by group index, whether the group has too many unready nodes to scale up
        """
        if not len(pod_rows):
            return _NO_PLAN
        pods, nominated = self._split_nominated(pod_rows)
        # Use ~ because negating the lowest int32 priority overflows.
        pods = pods[(~self._state.pod_priority[pods]).argsort(kind="stable")]
        nodes = self._place_without_scale_up(pods, self._feasibility.class_of(pods), nominated)
        unplaced = nodes < 0
        on_existing = (nodes < self._state.node_count) ^ unplaced
        reserved = Reservations(pods[on_existing], nodes[on_existing].astype(np.int64, copy=False))
        if len(nominated.pods):
            reserved = Reservations(
                np.concatenate([nominated.pods, reserved.pods]), np.concatenate([nominated.nodes, reserved.nodes])
            )
        remaining = self._pod_delay.old_enough(pods[unplaced], now_ns)
        is_final = len(remaining) == unplaced.sum() and not (self._policy.scores or self._feasibility.is_custom)
        if not len(remaining):
            return ScaleUpPlan(-1, 0, _NO_PODS, reserved, _NO_PODS, is_final=is_final)
        if self._pod_delay.are_all_new(remaining, now_ns):
            return ScaleUpPlan(-1, 0, _NO_PODS, reserved, _NO_PODS, too_early=True)
        plan = self._best_plan(remaining, self._feasibility.class_of(remaining), reserved, now_ns, unready)
        return replace(plan, is_final=is_final and not plan.options and _BACKOFF not in plan.reasons.values())

    # -- pods that need new nodes -------------------------------------------------------

    def upcoming(self) -> UpcomingNodes:
        """Return the upcoming nodes and the pods that may use them, or none if GPU devices are tracked."""
        if self._has_devices:
            return NO_UPCOMING_NODES
        feasibility = self._feasibility
        return UpcomingNodes(
            self._snapshot.upcoming(),
            self._available,
            feasibility.classes(),
            feasibility.request,
            feasibility.on_template,
        )

    def _split_nominated(self, pods: Ints) -> tuple[Ints, Reservations]:
        """Return the pods without a live nominated node, and reservations for those that have one."""
        nodes = self._state.pod_nominated[pods].astype(np.int64)
        nominated = nodes >= 0
        if not np.count_nonzero(nominated):
            return pods, NO_RESERVATIONS
        nominated[nominated] = self._state.node_alive[nodes[nominated]]
        return pods[~nominated], Reservations(pods[nominated], nodes[nominated])

    def _place_without_scale_up(self, pods: Ints, classes: Codes32, nominated: Reservations) -> Ints:
        """Place the pods on existing nodes, then on upcoming nodes. Return each pod's node, or -1."""
        upcoming = np.arange(len(self._provider.groups)).repeat(self._snapshot.upcoming())
        if self._needs_plugins(classes):
            groups, state = self._provider.groups, self._state
            templates = [groups[group].template for group in upcoming.tolist()]
            return fill_by_policy(self._policy, self._snapshot.node_columns(), templates, state.pod_columns(pods))
        return self._snapshot.simulate_first_fit(classes, nominated, upcoming, self._available)

    def _needs_plugins(self, classes: Codes32) -> bool:
        return bool(self._policy.scores) or self._feasibility.any_relational(classes)

    # -- expansion options ----------------------------------------------------------------

    def _best_plan(
        self, pods: Ints, classes: Codes32, reserved: Reservations, now_ns: int, unready: Sequence[bool]
    ) -> ScaleUpPlan:
        members: dict[int, list[int]] = {}
        for index, pod_class in enumerate(classes.tolist()):
            members.setdefault(pod_class, []).append(index)
        sizes = self.sizes()
        reasons: dict[int, str] = {}
        options: list[tuple[ExpansionOption, int, Ints]] = []
        helped_by_any = np.zeros(len(pods), dtype=np.bool_)
        for number, group in enumerate(self._provider.groups):
            max_nodes, reasons[number] = (
                (0, _UNREADY) if unready[number] else self._max_increase(group, number, sizes, now_ns)
            )
            if max_nodes < 1:
                continue
            count, helped = self._estimate(group, number, pods, members, max_nodes)
            if group.all_or_nothing and count:
                count = group.max_size
            if not count or not len(helped):
                reasons[number] = self._rejection_reason(group, number, int(classes[0]))
                continue
            helped_by_any[helped] = True
            if len(helped) < len(pods):
                remaining = np.ones(len(pods), dtype=np.bool_)
                remaining[helped] = False
                reason = self._rejection_reason(group, number, int(classes[np.argmax(remaining)]))
                reasons[number] = _AT_MAX if count >= max_nodes else reason
            options.append((self._option(group, number, count, classes[helped]), number, helped))
        best = self._expander([option for option, _, _ in options]) if options else None
        unhelped = pods[~helped_by_any]
        if best is None:
            return ScaleUpPlan(-1, 0, _NO_PODS, reserved, unhelped, reasons, len(options))
        _, number, helped = next(item for item in options if item[0] is best)
        return ScaleUpPlan(number, best.node_count, pods[helped], reserved, unhelped, reasons, len(options))

    def sizes(self) -> Ints:
        """Return the target size of each group, int64[G], which includes upcoming nodes."""
        return self._snapshot.upcoming() + self._snapshot.counts().by_group

    def _max_increase(self, group: ManagedGroup, number: int, sizes: Ints, now_ns: int) -> tuple[int, str]:
        """Return how many nodes may be added to the group, and the reason if that is 0."""
        if self._backoff.is_backed_off(group.name, now_ns):
            return 0, _BACKOFF
        headroom = group.max_size - int(sizes[number])
        if group.limit is not None:
            same_type = sum(int(sizes[k]) for k, other in enumerate(self._provider.groups) if other.kind == group.kind)
            headroom = min(headroom, group.limit - same_type)
        cluster_size = self._snapshot.counts().total + sum(self._snapshot.upcoming().tolist())
        cluster_limit = cluster_capacity_limit(self._limits.max_nodes_total, cluster_size)
        max_nodes = min_limit(self._limits.max_nodes_per_scale_up, cluster_limit)
        if headroom < 1 or (group.all_or_nothing and headroom < group.max_size):
            return 0, _AT_MAX
        if max_nodes < 0 or (group.all_or_nothing and 0 < max_nodes < group.max_size):
            return 0, _CLUSTER_FULL
        return min_limit(max_nodes, headroom), ""

    def _estimate(
        self, group: ManagedGroup, number: int, pods: Ints, members: dict[int, list[int]], max_nodes: int
    ) -> tuple[int, Ints]:
        """Return the number of nodes needed, and the indices of the pods that they would run.

        members : the pod indices of each class, in input order
        """
        classes = [*members]
        order = [classes[k] for k in decreasing_order([*map(self._shape, classes)], self._node_shapes[number])]
        class_ids, groups = np.array(order, dtype=np.int32), [members[c] for c in order]
        if self._needs_plugins(class_ids):
            count, placed = pack_by_policy(
                self._policy,
                self._snapshot.node_columns(),
                group.template,
                self._state.pod_columns(pods),
                [np.array(indices) for indices in groups],
                max_nodes,
            )
        else:
            count, placed = self._pack(number, class_ids, [*map(len, groups)], max_nodes)
        helped = [index for indices, n in zip(groups, placed, strict=True) for index in indices[:n]]
        return count, np.array(sorted(helped), dtype=np.int64)

    def _pack(self, number: int, class_ids: Codes32, counts: list[int], max_nodes: int) -> tuple[int, list[int]]:
        feasibility = self._feasibility
        placed = np.zeros(len(class_ids), dtype=np.int64)
        taken = np.zeros(len(self._state.schema), dtype=np.int64)
        used = kernels.repacking.pack_new(
            class_ids,
            np.array(counts, dtype=np.int64),
            feasibility.request,
            np.ascontiguousarray(feasibility.on_template[:, number]),
            self._available[number],
            min(max_nodes, sum(counts) + len(counts)),
            placed,
            taken,
        )
        return int(used), placed.tolist()

    # -- expander inputs and reasons -------------------------------------------------------

    def _shape(self, pod_class: int) -> PodShape:
        if pod_class not in self._shapes:
            request = self._feasibility.request[pod_class]
            self._shapes[pod_class] = PodShape(
                int(request[self._resource_rows[0]]), int(request[self._resource_rows[1]])
            )
        return self._shapes[pod_class]

    def _node_shape(self, group: ManagedGroup) -> NodeShape:
        allocatable = group.template.allocatable[self._resource_rows]
        return NodeShape(int(allocatable[0]), int(allocatable[1]), int(allocatable[2]), group.template.labels)

    def _option(self, group: ManagedGroup, number: int, count: int, classes: Codes32) -> ExpansionOption:
        # Pods of one class share a shape, which avoids creating one per pod.
        class_ids = sorted(classes.tolist())
        names, shapes = tuple(f"class-{c}" for c in class_ids), tuple(self._shape(c) for c in class_ids)
        return ExpansionOption(group.name, count, names, shapes, self._node_shapes[number], gpu=group.gpu)

    def _rejection_reason(self, group: ManagedGroup, number: int, pod_class: int) -> str:
        """Return why a pod class does not fit the group's nodes."""
        if not self._feasibility.on_template[pod_class, number]:
            return _NO_MATCH
        request, available = self._feasibility.request[pod_class], group.template.available
        names = self._state.schema.names
        short = [name for name, needed, free in zip(names, request, available, strict=True) if needed > max(free, 0)]
        if short:
            return f"Insufficient {short[0]}"
        claims = "volumes, resource claims or " if self._feasibility.has_claims(pod_class) else ""
        return f"node(s) didn't satisfy the pod's {claims}inter-pod constraints"
