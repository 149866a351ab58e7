"""Scale-up planning of cluster-autoscaler: find the pods that need new nodes, estimate each group and choose one.

Pending pods first go to existing nodes and to upcoming nodes, which have been requested but have not joined. The rest
are packed on new nodes of each group, which gives one expansion option per group, and the expander chooses an option.

Throughout, `number` is the index of a node group, `sizes` has each group's target size, and `room` is the CPU and
memory that the cluster's limits still allow to be added. A pod class is a set of pods that are equal for scheduling;
see `FeasibilityCache`. A trial is a scheduling simulation with the policy's plugins.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from functools import lru_cache
from itertools import compress
from typing import Final, NamedTuple

import numpy as np

from k8slab import kernels
from k8slab.application.node_autoscaling.cluster_snapshot import (
    NO_RESERVATIONS,
    ClusterSnapshot,
    PendingPlacement,
    Reservations,
)
from k8slab.application.node_autoscaling.feasibility import FeasibilityCache
from k8slab.application.node_autoscaling.node_provider import ManagedGroup, NodeProviderPort
from k8slab.application.node_autoscaling.pod_ages import NewPodDelay
from k8slab.application.node_autoscaling.resource_totals import ResourceRange, ResourceTotals
from k8slab.application.node_autoscaling.similar_groups import BalancingRules, SimilarGroups
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import Codes32
from k8slab.domain.cluster.reservations import move_reservations
from k8slab.domain.cluster.resources import CPU, MEMORY, PODS
from k8slab.domain.node_autoscaling.cluster_autoscaler.backoff import GroupBackoff
from k8slab.domain.node_autoscaling.cluster_autoscaler.balancing import balance
from k8slab.domain.node_autoscaling.cluster_autoscaler.estimator import decreasing_order
from k8slab.domain.node_autoscaling.cluster_autoscaler.expanders import ExpansionOption
from k8slab.domain.node_autoscaling.cluster_autoscaler.limiter import GroupSize, cluster_capacity_limit, min_limit
from k8slab.domain.node_autoscaling.cluster_autoscaler.snapshot import NodeShape, PodShape
from k8slab.domain.ports import ClusterStatePort
from k8slab.policies.policy import Policy
from k8slab.policies.trials.packing import EquivalentPods, fit_new_node, pack_on_new_nodes
from k8slab.policies.trials.trial import Trial

_UNREADY: Final = "not ready for scale-up"
_BACKOFF: Final = "in backoff after failed scale-up"
_AT_MAX: Final = "max node group size reached"
_CLUSTER_FULL: Final = "max cluster size reached"
_NO_PODS: Final[Ints] = np.zeros(0, dtype=np.int64)
_NO_MATCH: Final = "node(s) didn't match the pod's tolerations or affinity"


@dataclass(frozen=True)
class ScaleUpLimits:
    """Scale-up flags.

    max_nodes_total        : the maximum cluster size, or 0 for no limit
    max_nodes_per_scale_up : the most nodes that one scan may add
    resources              : limits on the capacity of all nodes; scale-down respects their minimums
    balancing              : None unless a scale-up is divided among similar groups
    """

    max_nodes_total: int = 0
    max_nodes_per_scale_up: int = 1000
    resources: tuple[ResourceRange, ...] = ()
    balancing: BalancingRules | None = None


@dataclass(frozen=True, eq=False)
class ScaleUpPlan:
    """The result of scale-up planning.

    pending   : the pods that need no scale-up, and their nodes
    increases : by group index, the number of nodes to add; the expander's choice is first, if it gets any
    helped    : int64[.]  pods that would run on the new nodes
    unhelped  : int64[.]  pods that no group can run now
    reasons   : by group index, why the group could not run a pod
    options   : number of groups that could run some pod
    too_early : whether all pods are too new, which postpones both scale-up and scale-down
    is_final  : whether the plan does nothing, and stays the same for as long as the pods and nodes do. Only then may
                later scans be skipped
    """

    pending: PendingPlacement
    increases: dict[int, int] = field(default_factory=dict)
    helped: Ints = field(default_factory=lambda: _NO_PODS)
    unhelped: Ints = field(default_factory=lambda: _NO_PODS)
    reasons: dict[int, str] = field(default_factory=dict)
    options: int = 0
    too_early: bool = False
    is_final: bool = False

    def format_reasons(self) -> str:
        """Summarize why no group fits, as in "2 max node group size reached, 1 Insufficient cpu"."""
        counts = Counter(self.reasons.values())
        return ", ".join(f"{count} {reason}" for reason, count in sorted(counts.items(), key=lambda item: item[::-1]))


class _Demand(NamedTuple):
    """The pods that need new nodes.

    pods    : int64[n]  the rows of the pods
    classes : int32[n]  the pod class of each pod
    members : by pod class, the indices of its pods in `pods`
    trial   : the cluster with the other pending pods, or None if only single-node filters matter
    """

    pods: Ints
    classes: Codes32
    members: dict[int, list[int]]
    trial: Trial | None


class _Candidate(NamedTuple):
    """One possible scale-up.

    option : the expansion option that the expander sees
    groups : the groups that would share the new nodes, starting with the option's group
    helped : the indices in `_Demand.pods` of the pods that would get a node
    """

    option: ExpansionOption
    groups: list[int]
    helped: Ints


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
        totals: ResourceTotals,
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
        self._totals = totals
        self._similar = SimilarGroups(state, provider, snapshot, limits.balancing)
        self._pod_delay = pod_delay
        self._resource_rows = [state.schema.index(name) for name in (CPU, MEMORY, PODS)]
        # By group: the allocatable for the estimator, and the capacity for the expander.
        self._node_shapes = [self._node_shape(group, group.template.allocatable) for group in provider.groups]
        self._capacities = [self._node_shape(group, group.template.capacity) for group in provider.groups]
        # By pod class: the cached result of `_shape`.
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
            return ScaleUpPlan(self._snapshot.without_pending_pods(), is_final=True)
        pods, nominated = self._split_nominated(pod_rows)
        nominated = nominated.joined(Reservations(*move_reservations(self._state)))
        # Use ~ because negating the lowest int32 priority overflows.
        pods = pods[(~self._state.pod_priority[pods]).argsort(kind="stable")]
        pending, unplaced = self._place_without_scale_up(pods, nominated)
        remaining = self._pod_delay.old_enough(unplaced, now_ns)
        # A pod that is still too new can change the plan just by getting older. A plan is also not assumed to repeat if
        # the policy has scores, or an unknown filter or field, whose result may depend on anything.
        is_final = len(remaining) == len(unplaced) and not (self._policy.scores or self._feasibility.is_custom)
        if not len(remaining):
            return ScaleUpPlan(pending, is_final=is_final)
        if self._pod_delay.are_all_new(remaining, now_ns):
            return ScaleUpPlan(pending, too_early=True)
        with self._demand(remaining, pending) as demand:
            plan = self._best_plan(demand, pending, now_ns, unready)
        # A plan with an option may add nodes, and a backoff ends without any change to the pods or nodes.
        return replace(plan, is_final=is_final and not plan.options and _BACKOFF not in plan.reasons.values())

    # -- pods that need new nodes -------------------------------------------------------

    def _split_nominated(self, pods: Ints) -> tuple[Ints, Reservations]:
        """Return the pods without a live nominated node, and reservations for the other pods."""
        nodes = self._state.pod_nominated[pods].astype(np.int64)
        has_nomination = nodes >= 0
        if not np.count_nonzero(has_nomination):
            return pods, NO_RESERVATIONS
        # A nomination counts only if its node still exists.
        nominated = has_nomination & self._state.node_alive[nodes]
        return pods[~nominated], Reservations(pods[nominated], nodes[nominated])

    def _place_without_scale_up(self, pods: Ints, nominated: Reservations) -> tuple[PendingPlacement, Ints]:
        """Place the pods on existing nodes, then on upcoming nodes. Also return the pods that fit neither."""
        classes = self._feasibility.class_of(pods)
        templates = self._snapshot.upcoming_templates()
        if self._needs_plugins(classes):
            with self._snapshot.trial(pods, templates, nominated) as trial:
                nodes = trial.place(pods)
        else:
            upcoming = np.arange(len(self._provider.groups)).repeat(self._provider.upcoming())
            nodes = self._snapshot.simulate_first_fit(classes, nominated, upcoming, self._available)
        on_upcoming = nodes >= self._state.node_count
        on_existing = (nodes >= 0) & ~on_upcoming
        reserved = nominated.joined(Reservations(pods[on_existing], nodes[on_existing]))
        booting = Reservations(pods[on_upcoming], nodes[on_upcoming])
        return PendingPlacement(reserved, booting, templates), pods[nodes < 0]

    def _needs_plugins(self, classes: Codes32) -> bool:
        return bool(self._policy.scores) or self._feasibility.any_relational(classes)

    @contextmanager
    def _demand(self, pods: Ints, pending: PendingPlacement) -> Iterator[_Demand]:
        classes = self._feasibility.class_of(pods)
        members: dict[int, list[int]] = {}
        for index, pod_class in enumerate(classes.tolist()):
            members.setdefault(pod_class, []).append(index)
        if self._needs_plugins(classes):
            with self._snapshot.trial(pods, pending.upcoming, pending.all()) as trial:
                yield _Demand(pods, classes, members, trial)
        else:
            yield _Demand(pods, classes, members, None)

    # -- expansion options ----------------------------------------------------------------

    def _best_plan(
        self, demand: _Demand, pending: PendingPlacement, now_ns: int, unready: Sequence[bool]
    ) -> ScaleUpPlan:
        """Build an expansion option for each group that can grow, and return the plan for the expander's choice."""
        sizes = self.sizes()
        room = self._totals.room()
        reasons = {
            number: _UNREADY if unready[number] else self._skip_reason(number, sizes, room, now_ns)
            for number in range(len(sizes))
        }
        runnable = {number: self._runnable_classes(number, demand) for number, reason in reasons.items() if not reason}
        candidates: list[_Candidate] = []
        helped_by_any = np.zeros(len(demand.pods), dtype=np.bool_)
        for number, classes in runnable.items():
            # A similar group shares the scale-up only if it can run all the pod classes that this group can run.
            similar = [k for k in self._similar.of(number) if k in runnable and {*classes} <= {*runnable[k]}]
            candidate, reasons[number] = self._candidate([number, *similar], classes, demand, sizes)
            if candidate is not None:
                helped_by_any[candidate.helped] = True
                candidates.append(candidate)
        plan = ScaleUpPlan(pending, unhelped=demand.pods[~helped_by_any], reasons=reasons, options=len(candidates))
        best = self._expander([candidate.option for candidate in candidates]) if candidates else None
        if best is None:
            return plan
        chosen = next(candidate for candidate in candidates if candidate.option is best)
        return replace(plan, increases=self._increases(chosen, sizes, room), helped=demand.pods[chosen.helped])

    def sizes(self) -> Ints:
        """Return the target size of each group, int64[G], which includes upcoming nodes."""
        return self._provider.upcoming() + self._snapshot.counts().by_group

    def _skip_reason(self, number: int, sizes: Ints, room: Ints, now_ns: int) -> str:
        """Return why a group cannot grow now, or ""."""
        group = self._provider.groups[number]
        if self._backoff.is_backed_off(group.name, now_ns):
            return _BACKOFF
        # The smallest scale-up of the group: an all-or-nothing group grows only to its full size.
        least = group.max_size if group.all_or_nothing else 1
        if self._headroom(number, sizes) < least:
            return _AT_MAX
        max_nodes = self._max_nodes_in_scan()
        allows_too_few = max_nodes < 0 or 0 < max_nodes < least  # A negative limit allows no node, and 0 any number.
        if allows_too_few:
            return _CLUSTER_FULL
        exceeded = self._totals.exceeded_by(number, least, room)
        return f"max cluster {', '.join(exceeded)} limit reached" if exceeded else ""

    def _headroom(self, number: int, sizes: Ints) -> int:
        """Return how many nodes a group can add, within its maximum size and the limit of its instance type."""
        groups = self._provider.groups
        group = groups[number]
        headroom = group.max_size - sizes.item(number)
        if group.limit is None:
            return headroom
        same_type = sum(sizes.item(k) for k, other in enumerate(groups) if other.kind == group.kind)
        return min(headroom, group.limit - same_type)

    def _max_nodes_in_scan(self) -> int:
        """Return the most nodes that this scan may add: 0 for no limit, and a negative number for no node."""
        cluster_size = self._snapshot.counts().total + sum(self._provider.upcoming().tolist())
        cluster_limit = cluster_capacity_limit(self._limits.max_nodes_total, cluster_size)
        return min_limit(self._limits.max_nodes_per_scale_up, cluster_limit)

    def _runnable_classes(self, number: int, demand: _Demand) -> list[int]:
        """Return the pod classes whose first pod passes the filters on a new node of a group."""
        classes = [*demand.members]
        if demand.trial is None:
            request = self._feasibility.request[classes]
            has_room = ((request <= 0) | (request <= self._available[number])).all(axis=1)
            fits = (has_room & self._feasibility.on_template[classes, number]).tolist()
        else:
            first = [demand.pods.item(demand.members[pod_class][0]) for pod_class in classes]
            fits = fit_new_node(demand.trial, self._provider.groups[number].template, first)
        return list(compress(classes, fits))

    def _candidate(
        self, groups: list[int], classes: list[int], demand: _Demand, sizes: Ints
    ) -> tuple[_Candidate | None, str]:
        """Return the option of the first group, if it helps a pod, and the reason if some pod is not helped."""
        number = groups[0]
        group = self._provider.groups[number]
        max_nodes = min_limit(self._max_nodes_in_scan(), sum(self._headroom(k, sizes) for k in groups))
        count, helped = self._estimate(number, classes, demand, max_nodes) if classes else (0, _NO_PODS)
        reason = ""
        if len(helped) < len(demand.pods):
            # The first pod that is not helped supplies the reason.
            unhelped_classes = np.delete(demand.classes, helped)
            is_at_max = count >= max_nodes or (count > 0 and group.all_or_nothing)
            reason = _AT_MAX if is_at_max else self._rejection_reason(group, number, int(unhelped_classes[0]))
        if not count:
            return None, reason
        option = self._option(group, number, group.max_size if group.all_or_nothing else count, demand.classes[helped])
        return _Candidate(option, groups, helped), reason

    def _increases(self, chosen: _Candidate, sizes: Ints, room: Ints) -> dict[int, int]:
        """Cut the chosen option to the limits on resources, and divide it among its groups."""
        # As upstream, the expander has compared the options before this cut.
        total, _ = self._totals.take(chosen.groups[0], chosen.option.node_count, room)
        bounds = [GroupSize(sizes.item(k), self._provider.groups[k].max_size) for k in chosen.groups]
        increases = {}
        new_sizes = sizes.copy()
        for number, share in zip(chosen.groups, balance(bounds, total), strict=True):
            count, room = self._totals.take(number, min(share, self._headroom(number, new_sizes)), room)
            if count > 0:
                increases[number] = count
                new_sizes[number] += count
        return increases

    def _estimate(self, number: int, classes: list[int], demand: _Demand, max_nodes: int) -> tuple[int, Ints]:
        """Return the number of nodes that these pod classes need, and the indices of the pods that get a node."""
        shapes = [self._shape(pod_class) for pod_class in classes]
        order = [classes[k] for k in decreasing_order(shapes, self._node_shapes[number])]
        members = [demand.members[pod_class] for pod_class in order]
        if demand.trial is None:
            pod_counts = [len(indices) for indices in members]
            count, placed = self._pack(number, np.array(order, dtype=np.int32), pod_counts, max_nodes)
        else:
            pods = self._state.pod_columns(demand.pods)
            groups = [EquivalentPods(demand.pods[indices], pods.spec(indices[0])) for indices in members]
            template = self._provider.groups[number].template
            count, placed = pack_on_new_nodes(demand.trial, template, groups, max_nodes)
        # `placed` has the number of pods of each class that got a node. These are the first pods of the class.
        helped = [index for indices, n in zip(members, placed, strict=True) for index in indices[:n]]
        return count, np.array(sorted(helped), dtype=np.int64)

    def _pack(self, number: int, class_ids: Codes32, counts: list[int], max_nodes: int) -> tuple[int, list[int]]:
        """Pack `counts` pods of each class onto new nodes of a group.

        Return the number of nodes that get a pod, and the number of placed pods of each class.
        """
        feasibility = self._feasibility
        placed = np.zeros(len(class_ids), dtype=np.int64)
        taken = np.zeros(len(self._state.schema), dtype=np.int64)
        # The kernel allocates a row for each node that it may add, so a large limit is cut to what it can use: a node
        # for each pod, and for each class a node that stays empty because the class does not fit.
        node_limit = min(max_nodes, sum(counts) + len(counts))
        used = kernels.repacking.pack_new(
            class_ids,
            np.array(counts, dtype=np.int64),
            feasibility.request,
            np.ascontiguousarray(feasibility.on_template[:, number]),
            self._available[number],
            node_limit,
            placed,
            taken,
        )
        return int(used), placed.tolist()

    # -- expander inputs and reasons -------------------------------------------------------

    def _shape(self, pod_class: int) -> PodShape:
        """Return the CPU and memory requests of a pod class."""
        if pod_class not in self._shapes:
            request = self._feasibility.request[pod_class]
            self._shapes[pod_class] = PodShape(
                int(request[self._resource_rows[0]]), int(request[self._resource_rows[1]])
            )
        return self._shapes[pod_class]

    def _node_shape(self, group: ManagedGroup, amounts: Ints) -> NodeShape:
        cpu_milli, memory_bytes, pods = amounts[self._resource_rows].tolist()
        return NodeShape(cpu_milli, memory_bytes, pods, group.template.labels)

    def _option(self, group: ManagedGroup, number: int, count: int, classes: Codes32) -> ExpansionOption:
        # Pods of one class share a shape, which avoids creating one per pod.
        class_ids = sorted(classes.tolist())
        names = tuple(f"class-{class_id}" for class_id in class_ids)
        shapes = tuple(self._shape(class_id) for class_id in class_ids)
        return ExpansionOption(group.name, count, names, shapes, self._capacities[number], gpu=group.gpu)

    def _rejection_reason(self, group: ManagedGroup, number: int, pod_class: int) -> str:
        """Return why a pod class does not fit the group's nodes."""
        if not self._feasibility.on_template[pod_class, number]:
            return _NO_MATCH
        request = self._feasibility.request[pod_class]
        available = group.template.available
        names = self._state.schema.names
        short = [name for name, needed, free in zip(names, request, available, strict=True) if needed > max(free, 0)]
        if short:
            return f"Insufficient {short[0]}"
        claims = "volumes, resource claims or " if self._feasibility.has_claims(pod_class) else ""
        return f"node(s) didn't satisfy the pod's {claims}inter-pod constraints"
