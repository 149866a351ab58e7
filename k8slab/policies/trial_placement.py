"""Trial placement on hypothetical nodes with a policy's NumPy plugins, for pods with inter-pod constraints.

The rules match kernels.node_autoscaling.repacking, which handles pods without such constraints. A pod takes the
best-scoring feasible node, or the lowest feasible row if the policy has no scores.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import cache
from typing import NamedTuple

import numpy as np

from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.claims.index import DeviceMatcher
from k8slab.domain.claims.ledger import ClaimLedger, LedgerSource
from k8slab.domain.claims.subjects import claiming_pods
from k8slab.domain.columns import NodeColumns, PlacedPods, PodColumns
from k8slab.domain.devices import DeviceAllocations
from k8slab.domain.node_autoscaling.node_template import NodeTemplate, with_templates
from k8slab.domain.pod_spec import HOSTNAME
from k8slab.policies.plugins.base import Filter
from k8slab.policies.plugins.pod_topology_spread import SKEWED, PodTopologySpread
from k8slab.policies.policy import Policy
from k8slab.policies.results import Evaluation
from k8slab.policies.snapshot import SchedulingSnapshot


def filters_only(policy: Policy, *, scoring: bool) -> Policy:
    """Return the policy for autoscaler trials: no preemption or sampling, and scores only if `scoring`."""
    return policy.map_profiles(
        lambda profile: replace(
            profile,
            post_filter=None,
            sampling=None,
            scores=profile.scores if scoring else (),
            ties="lowest",
            filters=profile.filters if scoring else tuple(map(_without_soft_defaults, profile.filters)),
        )
    )


def _without_soft_defaults(item: Filter) -> Filter:
    """Drop the default spread constraints that only scores use, so that their pods are not counted."""
    if type(item) is not PodTopologySpread:
        return item
    return PodTopologySpread(tuple(constraint for constraint in item.defaults or () if constraint.hard))


def fill_by_policy(policy: Policy, nodes: NodeColumns, pods: PodColumns, reserved: Sequence[int] = ()) -> Ints:
    """Place pods in order, and return their nodes, int64[P], or -1. The first already have the nodes `reserved`."""
    if not reserved:
        return policy.place(nodes, pods).node_rows
    snapshot = _snapshot_with(policy, nodes, pods, reserved)
    targets = [*reserved]
    for pod in range(len(reserved), len(pods)):
        targets.append(policy.evaluate_snapshot(snapshot, pod).chosen)
        if targets[-1] >= 0:
            snapshot.assume(pod, targets[-1])
    return np.array(targets, dtype=np.int64)


def _snapshot_with(policy: Policy, nodes: NodeColumns, pods: PodColumns, reserved: Sequence[int]) -> SchedulingSnapshot:
    """Return a snapshot in which the first pods are on the nodes `reserved`."""
    snapshot = policy.snapshot(nodes, pods)
    if reserved:
        snapshot.assume_all(np.arange(len(reserved)), np.array(reserved, dtype=np.int64))
    return snapshot


class TrialCluster(NamedTuple):
    """The cluster to which an autoscaler adds nodes.

    upcoming : the nodes that are booting, whose rows follow those of `nodes`
    pods     : the pods to place, of which the first already have the nodes `reserved`
    """

    nodes: NodeColumns
    upcoming: Sequence[NodeTemplate]
    pods: PodColumns
    reserved: Sequence[int] = ()

    def snapshot(self, policy: Policy, added: Sequence[NodeTemplate]) -> SchedulingSnapshot:
        """Return a snapshot with these new nodes as its last rows."""
        return _snapshot_with(policy, with_templates(self.nodes, [*self.upcoming, *added]), self.pods, self.reserved)


def fits_new_node(policy: Policy, cluster: TrialCluster, template: NodeTemplate, pods: Sequence[int]) -> list[bool]:
    """Return whether each of these pods, alone, passes the filters on a node that is added to the cluster."""
    snapshot = cluster.snapshot(policy, [template])
    return [bool(policy.evaluate_snapshot(snapshot, pod).feasible[-1]) for pod in pods]


def pack_by_policy(
    policy: Policy, cluster: TrialCluster, template: NodeTemplate, groups: Sequence[Ints], max_nodes: int
) -> tuple[int, list[int]]:
    """Pack pods onto new nodes. Return the number of nodes used, and of pods placed from each group.

    The rules match `pack_new` in kernels.node_autoscaling.repacking.

    groups    : the pod indices of each group, in the order in which they are tried
    max_nodes : the maximum number of new nodes
    """
    packing = _Packing(policy, cluster, template, max_nodes)
    placed = [packing.pack(group.tolist()) for group in groups]
    return len(packing.used), placed


class _Packing:
    """Adds nodes one at a time. Each addition rebuilds the snapshot with all placements so far."""

    def __init__(self, policy: Policy, cluster: TrialCluster, template: NodeTemplate, max_nodes: int) -> None:
        self._policy = policy
        self._cluster = cluster
        self._template = template
        self._pods = cluster.pods
        self._max_nodes = max_nodes
        self._first_new = len(cluster.nodes) + len(cluster.upcoming)
        self._full = False
        self._added = 0
        # Among the new nodes, where the next search begins.
        self._start = 0
        self._placements: list[tuple[int, int]] = []
        self.used: set[int] = set()

    def pack(self, group: Sequence[int]) -> int:
        placed = 0
        while placed < len(group) and self._added and self._place_on_added(group[placed]):
            placed += 1
        while placed < len(group) and not self._full and self._place_on_new(group[placed]):
            placed += 1
        return placed

    def _place_on_added(self, pod: int) -> bool:
        in_turn = self._first_new + (self._start + np.arange(self._added)) % self._added
        if not self._place(pod, in_turn):
            return False
        self._start = self._placements[-1][1] - self._first_new + 1
        return True

    def _place_on_new(self, pod: int) -> bool:
        if self._added:
            last = self._first_new + self._added - 1
            if self._place(pod, np.array([last])):
                return True
            if self._spreads_over_hosts(pod) and self._was_skewed(last) and self._place(pod, np.arange(last)):
                return True
            if last not in self.used:
                return False
        if self._added == self._max_nodes:
            self._full = True
            return False
        self._added += 1
        self._rebuild_snapshot()
        return self._place(pod, np.array([self._first_new + self._added - 1]))

    def _spreads_over_hosts(self, pod: int) -> bool:
        spread = self._pods.spec(pod).spread or ()
        return any(item.topology_key == HOSTNAME for item in spread)

    def _was_skewed(self, node: int) -> bool:
        """Return whether the node rejected the latest pod because of topology spread, not capacity."""
        first = int(self._evaluation.refused_by[node])
        return any(
            index == first and item.reason == SKEWED and item.nodes[node] for index, item in self._evaluation.refusals
        )

    def _place(self, pod: int, candidates: Ints) -> bool:
        """Place a pod on the first of the best feasible nodes among these rows, and return whether there is one."""
        self._evaluation = evaluation = self._policy.evaluate_snapshot(self._snapshot, pod)
        feasible: Mask = evaluation.feasible[candidates]
        if not feasible.any():
            return False
        total = np.where(feasible, evaluation.total[candidates], -np.inf)
        node = int(candidates[np.argmax(total)])
        self._snapshot.assume(pod, node)
        self._placements.append((pod, node))
        self.used.add(node)
        return True

    def _rebuild_snapshot(self) -> None:
        self._snapshot = self._cluster.snapshot(self._policy, [self._template] * self._added)
        if self._placements:
            pods, nodes = (np.array(part, dtype=np.int64) for part in zip(*self._placements, strict=True))
            self._snapshot.assume_all(pods, nodes)


def drain_by_policy(
    policy: Policy, nodes: NodeColumns, removed: Mask, pods: PodColumns, reserved: Sequence[int] = ()
) -> tuple[list[int], Evaluation | None]:
    """Place pods in order, without the nodes in `removed`, bool[N]. The first pods already have the nodes `reserved`.

    Returns the nodes of the other pods up to the first that does not fit, and the evaluation of that pod or None.
    """
    snapshot = _snapshot_with(policy, without_nodes(nodes, removed), pods, reserved)
    return _place_in_order(policy, snapshot, len(reserved))


class SeparateDrains:
    """Drains single nodes, each from the same cluster. `pods` are all pods that may have to move."""

    def __init__(self, policy: Policy, nodes: NodeColumns, pods: PodColumns) -> None:
        self._policy = policy
        self._nodes = replace(nodes, nominated=None, bound=None if nodes.bound is None else cache(nodes.bound))
        self._snapshot = policy.snapshot(self._nodes, pods)

    def drain(self, node: int, pods: Ints) -> tuple[list[int], Evaluation | None]:
        """Return `drain_by_policy` for one node, and for the pods with these indices."""
        removed = np.arange(len(self._nodes)) == node
        if self._snapshot.devices is not None:  # GPU plugins read all running pods.
            return drain_by_policy(self._policy, self._nodes, removed, self._snapshot.pods.take(pods))
        return _place_in_order(self._policy, self._snapshot.without_nodes(without_nodes(self._nodes, removed), pods), 0)


def _place_in_order(policy: Policy, snapshot: SchedulingSnapshot, first: int) -> tuple[list[int], Evaluation | None]:
    targets: list[int] = []
    for pod in range(first, len(snapshot.pods)):
        evaluation = policy.evaluate_snapshot(snapshot, pod)
        if evaluation.chosen < 0:
            return targets, evaluation
        snapshot.assume(pod, evaluation.chosen)
        targets.append(evaluation.chosen)
    return targets, None


def without_nodes(nodes: NodeColumns, removed: Mask) -> NodeColumns:
    """Return the columns without the nodes in `removed`, bool[N], and without their pods."""
    bound = nodes.bound

    def remaining() -> PlacedPods:
        placed = bound() if bound is not None else PlacedPods.none(nodes.schema)
        kept = np.flatnonzero(~removed[placed.node_rows])
        return _remaining(placed, kept)

    claims = _displacing(nodes, lambda placed: removed[placed.node_rows])
    return replace(nodes, alive=nodes.alive & ~removed, bound=remaining, nominated=None, devices=None, claims=claims)


def without_pods(nodes: NodeColumns, removed: Callable[[PodColumns], Mask]) -> NodeColumns:
    """Return the columns without the bound pods for which `removed` returns True."""
    placed = nodes.bound() if nodes.bound is not None else PlacedPods.none(nodes.schema)
    is_removed = removed(placed.pods)
    requested = nodes.requested.copy()
    np.subtract.at(requested.T, placed.node_rows[is_removed], placed.pods.requests[is_removed])
    kept = np.flatnonzero(~is_removed)
    remaining = _remaining(placed, kept)
    claims = _displacing(nodes, lambda _: is_removed)
    return replace(nodes, requested=requested, bound=lambda: remaining, devices=None, claims=claims)


def _displacing(nodes: NodeColumns, is_displaced: Callable[[PlacedPods], Mask]) -> LedgerSource | None:
    """Return the claims of these nodes after some of their bound pods have left."""
    source, bound = nodes.claims, nodes.bound
    if source is None or bound is None:
        return source

    def ledger(matcher: DeviceMatcher) -> ClaimLedger:
        result, placed = source(matcher), bound()
        result.displace(claiming_pods(placed.pods.take(np.flatnonzero(is_displaced(placed)))).values())
        return result

    return ledger


def _remaining(placed: PlacedPods, rows: Ints) -> PlacedPods:
    """Return these running pods, on the nodes and GPU devices that they hold."""
    devices = None if placed.devices is None else DeviceAllocations(*(column[rows] for column in placed.devices))
    return PlacedPods(placed.pods.take(rows), placed.node_rows[rows], devices)
