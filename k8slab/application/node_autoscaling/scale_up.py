"""Scale-up planning of cluster-autoscaler: find the pods that need new nodes, estimate each group and choose one."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Final

import numpy as np

from k8slab import kernels
from k8slab.application.node_autoscaling.cluster_snapshot import NOTHING_KEPT, ClusterSnapshot, Kept
from k8slab.application.node_autoscaling.feasibility import Fits
from k8slab.application.node_autoscaling.new_pod_delay import YoungPods
from k8slab.application.node_autoscaling.node_provider import ManagedGroup, NodeProviderPort
from k8slab.domain.arrays import Ints
from k8slab.domain.columns import Codes32
from k8slab.domain.devices import counts_devices
from k8slab.domain.node_autoscaling.cluster_autoscaler.backoff import GroupBackoff
from k8slab.domain.node_autoscaling.cluster_autoscaler.estimator import decreasing_order
from k8slab.domain.node_autoscaling.cluster_autoscaler.expanders import ExpansionOption
from k8slab.domain.node_autoscaling.cluster_autoscaler.limiter import cluster_capacity_limit, min_limit
from k8slab.domain.node_autoscaling.cluster_autoscaler.snapshot import NodeShape, PodShape
from k8slab.domain.ports import ClusterStatePort
from k8slab.domain.resources import CPU, MEMORY, PODS
from k8slab.kernels.runtime.fast_forward_columns import NONE_UPCOMING, Upcoming
from k8slab.policies.policy import Policy
from k8slab.policies.trial_placement import fill_by_policy, pack_by_policy

_UNREADY: Final = "not ready for scale-up"
_BACKOFF: Final = "in backoff after failed scale-up"
_AT_MAX: Final = "max node group size reached"
_CLUSTER_FULL: Final = "max cluster size reached"
_NOBODY: Final[Ints] = np.zeros(0, dtype=np.int64)
_DESCRIBED: Final = "node(s) didn't match the pod's tolerations or affinity"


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
    """

    group: int
    count: int
    helped: Ints
    kept: Kept
    unhelped: Ints
    reasons: dict[int, str] = field(default_factory=dict)
    options: int = 0
    too_early: bool = False

    def told(self) -> str:
        """Summarize why no group fits, as in "2 max node group size reached, 1 Insufficient cpu"."""
        counts = Counter(self.reasons.values())
        return ", ".join(f"{count} {reason}" for reason, count in sorted(counts.items(), key=lambda one: one[::-1]))


_NO_PLAN: Final = ScaleUpPlan(-1, 0, _NOBODY, NOTHING_KEPT, _NOBODY)


class ScaleUp:
    """Plans one scale-up. `expander` chooses among the expansion options, or returns None."""

    def __init__(
        self,
        state: ClusterStatePort,
        provider: NodeProviderPort,
        fits: Fits,
        snapshot: ClusterSnapshot,
        policy: Policy,
        backoff: GroupBackoff,
        choose: Callable[[Sequence[ExpansionOption]], ExpansionOption | None],
        limits: ScaleUpLimits,
        young: YoungPods,
    ) -> None:
        self._state = state
        self._provider = provider
        self._fits = fits
        self._snapshot = snapshot
        self._policy = policy
        self._backoff = backoff
        self._choose = choose
        self._limits = limits
        self._young = young
        self._has_devices = counts_devices(state.schema.names)
        self._rows = [state.schema.index(name) for name in (CPU, MEMORY, PODS)]
        self._node_shapes = [self._node_shape(group) for group in provider.groups]
        self._shapes: dict[int, PodShape] = {}
        self._rooms: Ints = np.array([group.template.room for group in provider.groups], dtype=np.int64)

    def plan(self, pod_rows: Ints, now_ns: int, unready: Sequence[bool]) -> ScaleUpPlan:
        """Plan a scale-up for these pending pods, without changing the state.

        unready : by group index, whether the group has too many unready nodes to scale up
        """
        if not len(pod_rows):
            return _NO_PLAN
        pods, promised = self._without_promised(pod_rows)
        # Use ~ because negating the lowest int32 priority overflows.
        pods = pods[(~self._state.pod_priority[pods]).argsort(kind="stable")]
        nodes = self._room_anyway(pods, self._fits.class_of(pods), promised)
        nowhere = nodes < 0
        there = (nodes < self._state.node_count) ^ nowhere
        kept = Kept(pods[there], nodes[there].astype(np.int64, copy=False))
        if len(promised.pods):
            kept = Kept(np.concatenate([promised.pods, kept.pods]), np.concatenate([promised.nodes, kept.nodes]))
        left = self._young.old_enough(pods[nowhere], now_ns)
        if not len(left):
            return ScaleUpPlan(-1, 0, _NOBODY, kept, _NOBODY)
        if self._young.are_all_new(left, now_ns):
            return ScaleUpPlan(-1, 0, _NOBODY, kept, _NOBODY, too_early=True)
        return self._best(left, self._fits.class_of(left), kept, now_ns, unready)

    # -- pods that need new nodes -------------------------------------------------------

    def upcoming(self) -> Upcoming:
        """Return the upcoming nodes and the pods that may use them, or none if GPU devices are tracked."""
        if self._has_devices:
            return NONE_UPCOMING
        fits = self._fits
        return Upcoming(self._snapshot.upcoming(), self._rooms, fits.classes(), fits.request, fits.on_template)

    def _without_promised(self, pods: Ints) -> tuple[Ints, Kept]:
        """Return the pods without a live nominated node, and reservations for those that have one."""
        nodes = self._state.pod_nominated[pods].astype(np.int64)
        promised = nodes >= 0
        if not np.count_nonzero(promised):
            return pods, NOTHING_KEPT
        promised[promised] = self._state.node_alive[nodes[promised]]
        return pods[~promised], Kept(pods[promised], nodes[promised])

    def _room_anyway(self, pods: Ints, classes: Codes32, promised: Kept) -> Ints:
        """Place the pods on existing nodes, then on upcoming nodes. Return each pod's node, or -1."""
        coming = np.arange(len(self._provider.groups)).repeat(self._snapshot.upcoming())
        if self._slow(classes):
            groups, state = self._provider.groups, self._state
            templates = [groups[group].template for group in coming.tolist()]
            return fill_by_policy(self._policy, self._snapshot.node_columns(), templates, state.pod_columns(pods))
        return self._snapshot.find_room(classes, promised, coming, self._rooms)

    def _slow(self, classes: Codes32) -> bool:
        return bool(self._policy.scores) or self._fits.any_relational(classes)

    # -- expansion options ----------------------------------------------------------------

    def _best(self, pods: Ints, classes: Codes32, kept: Kept, now_ns: int, unready: Sequence[bool]) -> ScaleUpPlan:
        members: dict[int, list[int]] = {}
        for place, pod_class in enumerate(classes.tolist()):
            members.setdefault(pod_class, []).append(place)
        sizes = self.sizes()
        reasons: dict[int, str] = {}
        options: list[tuple[ExpansionOption, int, Ints]] = []
        helped_by_any = np.zeros(len(pods), dtype=np.bool_)
        for number, group in enumerate(self._provider.groups):
            most, reasons[number] = (0, _UNREADY) if unready[number] else self._most(group, number, sizes, now_ns)
            if most < 1:
                continue
            count, helped = self._estimate(group, number, pods, members, most)
            if group.all_or_nothing and count:
                count = group.max_size
            if not count or not len(helped):
                reasons[number] = self._why_not(group, number, int(classes[0]))
                continue
            helped_by_any[helped] = True
            if len(helped) < len(pods):
                left = np.ones(len(pods), dtype=np.bool_)
                left[helped] = False
                why = self._why_not(group, number, int(classes[np.argmax(left)]))
                reasons[number] = _AT_MAX if count >= most else why
            options.append((self._option(group, number, count, classes[helped]), number, helped))
        best = self._choose([option for option, _, _ in options]) if options else None
        unhelped = pods[~helped_by_any]
        if best is None:
            return ScaleUpPlan(-1, 0, _NOBODY, kept, unhelped, reasons)
        _, number, helped = next(one for one in options if one[0] is best)
        return ScaleUpPlan(number, best.node_count, pods[helped], kept, unhelped, reasons, len(options))

    def sizes(self) -> Ints:
        """Return the target size of each group, int64[G], which includes upcoming nodes."""
        return self._snapshot.upcoming() + self._snapshot.counts().by_group

    def _most(self, group: ManagedGroup, number: int, sizes: Ints, now_ns: int) -> tuple[int, str]:
        """Return how many nodes may be added to the group, and the reason if that is 0."""
        if self._backoff.holds(group.name, now_ns):
            return 0, _BACKOFF
        room = group.max_size - int(sizes[number])
        if group.limit is not None:
            alike = sum(int(sizes[k]) for k, other in enumerate(self._provider.groups) if other.kind == group.kind)
            room = min(room, group.limit - alike)
        whole = self._snapshot.counts().there + sum(self._snapshot.upcoming().tolist())
        of_cluster = cluster_capacity_limit(self._limits.max_nodes_total, whole)
        most = min_limit(self._limits.max_nodes_per_scale_up, of_cluster)
        if room < 1 or (group.all_or_nothing and room < group.max_size):
            return 0, _AT_MAX
        if most < 0 or (group.all_or_nothing and 0 < most < group.max_size):
            return 0, _CLUSTER_FULL
        return min_limit(most, room), ""

    def _estimate(
        self, group: ManagedGroup, number: int, pods: Ints, members: dict[int, list[int]], most: int
    ) -> tuple[int, Ints]:
        """Return the number of nodes needed, and the indices of the pods that they would run.

        members : the pod indices of each class, in input order
        """
        classes = [*members]
        order = [classes[k] for k in decreasing_order([*map(self._shape, classes)], self._node_shapes[number])]
        kinds, groups = np.array(order, dtype=np.int32), [members[c] for c in order]
        if self._slow(kinds):
            count, placed = pack_by_policy(
                self._policy, self._snapshot.node_columns(), group.template, self._state.pod_columns(pods),
                [np.array(one) for one in groups], most,
            )  # fmt: skip
        else:
            count, placed = self._pack(number, kinds, [*map(len, groups)], most)
        helped = [place for one, n in zip(groups, placed, strict=True) for place in one[:n]]
        return count, np.array(sorted(helped), dtype=np.int64)

    def _pack(self, number: int, kinds: Codes32, counts: list[int], most: int) -> tuple[int, list[int]]:
        fits = self._fits
        placed = np.zeros(len(kinds), dtype=np.int64)
        taken = np.zeros(len(self._state.schema), dtype=np.int64)
        used = kernels.repacking.pack_new(
            kinds, np.array(counts, dtype=np.int64), fits.request, np.ascontiguousarray(fits.on_template[:, number]),
            self._rooms[number], min(most, sum(counts) + len(counts)), placed, taken,
        )  # fmt: skip
        return int(used), placed.tolist()

    # -- expander inputs and reasons -------------------------------------------------------

    def _shape(self, pod_class: int) -> PodShape:
        if pod_class not in self._shapes:
            request = self._fits.request[pod_class]
            self._shapes[pod_class] = PodShape(int(request[self._rows[0]]), int(request[self._rows[1]]))
        return self._shapes[pod_class]

    def _node_shape(self, group: ManagedGroup) -> NodeShape:
        has = group.template.allocatable[self._rows]
        return NodeShape(int(has[0]), int(has[1]), int(has[2]), group.template.labels)

    def _option(self, group: ManagedGroup, number: int, count: int, classes: Codes32) -> ExpansionOption:
        # Pods of one class share a shape, which avoids creating one per pod.
        kinds = sorted(classes.tolist())
        names, shapes = tuple(f"class-{c}" for c in kinds), tuple(self._shape(c) for c in kinds)
        return ExpansionOption(group.name, count, names, shapes, self._node_shapes[number], gpu=group.gpu)

    def _why_not(self, group: ManagedGroup, number: int, pod_class: int) -> str:
        """Return why a pod class does not fit the group's nodes."""
        if not self._fits.on_template[pod_class, number]:
            return _DESCRIBED
        request, room = self._fits.request[pod_class], group.template.room
        names = self._state.schema.names
        short = [name for name, want, has in zip(names, request, room, strict=True) if want > max(has, 0)]
        return f"Insufficient {short[0]}" if short else "node(s) didn't satisfy the pod's rules about other pods"
