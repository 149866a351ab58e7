"""Scale-down planning of cluster-autoscaler: find unneeded nodes, and select those that are due for deletion.

A node goes through three stages. It is eligible if its utilization is below the threshold. It is unneeded if a
simulated drain also finds other nodes for its pods. It is overdue once it has been unneeded for long enough. In each
scan, the controller calls `update_nodes`, `update_unneeded`, `overdue` and `select_deletions`, in that order.

The drain simulations take K `candidates` and the `rows` of their pods: the pods of candidate k are `rows[offsets[k] :
offsets[k + 1]]`. Each pod has a status: it MOVES, it STAYS with its node, or, with any status above STAYS, it blocks
the drain.
"""

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Final

import numpy as np
import numpy.typing as npt

from k8slab import kernels
from k8slab.application.disruption.budgets import DisruptionBudgets
from k8slab.application.node_autoscaling.cluster_snapshot import (
    BudgetUse,
    ClusterSnapshot,
    PendingPlacement,
    Reservations,
)
from k8slab.application.node_autoscaling.decision_log import DecisionLog, FailedDrains, Unneeded
from k8slab.application.node_autoscaling.feasibility import FeasibilityCache
from k8slab.application.node_autoscaling.node_deletion import ghost_nodes
from k8slab.application.node_autoscaling.node_provider import ManagedGroup, NodeProviderPort
from k8slab.application.node_autoscaling.resource_totals import ResourceTotals
from k8slab.application.node_autoscaling.running_pods import MOVES, STAYS, DrainClassifier, DrainStatuses
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import NEVER, with_room
from k8slab.domain.cluster.reservations import move_reservations
from k8slab.domain.cluster.resources import CPU, MEMORY, is_gpu
from k8slab.domain.models import NODE_STATES, NodeState
from k8slab.domain.node_autoscaling.cluster_autoscaler.deletion_budget import (
    AtomicGroup,
    DeletionBudget,
    Deletions,
    GroupNodes,
    crop_to_budget,
)
from k8slab.domain.node_autoscaling.cluster_autoscaler.scale_down import (
    UNNEEDED_NS,
    UNREADY_NS,
    UTILIZATION_THRESHOLD,
)
from k8slab.domain.node_autoscaling.cluster_autoscaler.utilization import IgnoredPods
from k8slab.domain.node_autoscaling.disruption_labels import SCALE_DOWN_DISABLED
from k8slab.domain.ports import ClusterStatePort
from k8slab.policies.policy import Policy
from k8slab.policies.trials.trial import DRAINED, Drains
lazy from k8slab.kernels.node_autoscaling.scale_down import EligibilityRules

_IS_READY: Final = np.array([state not in (NodeState.NOT_READY, NodeState.UNKNOWN) for state in NODE_STATES])


@dataclass(frozen=True)
class ScaleDownRules:
    """Scale-down flags.

    unready_enabled : whether unready nodes may be removed
    ignored         : pods excluded from both usage and capacity
    recheck_ns      : delay before an unremovable node is simulated again
    gpu_utilization_threshold : replaces `utilization_threshold` on nodes with GPUs
    """

    utilization_threshold: float = UTILIZATION_THRESHOLD
    unneeded_ns: int = UNNEEDED_NS
    unready_ns: int = UNREADY_NS
    unready_enabled: bool = True
    ignored: IgnoredPods = field(default_factory=IgnoredPods)
    recheck_ns: int = 300 * 10**9
    budget: DeletionBudget = field(default_factory=DeletionBudget)
    gpu_utilization_threshold: float = UTILIZATION_THRESHOLD


class ScaleDownPlanner:
    """Tracks unneeded nodes. `deleting_nodes` returns the nodes that are being deleted."""

    def __init__(
        self,
        state: ClusterStatePort,
        provider: NodeProviderPort,
        feasibility: FeasibilityCache,
        snapshot: ClusterSnapshot,
        policy: Policy,
        classifier: DrainClassifier,
        budgets: DisruptionBudgets,
        rules: ScaleDownRules,
        totals: ResourceTotals,
        deleting_nodes: Callable[[], list[int]],
        decisions: DecisionLog,
    ) -> None:
        self._decisions = decisions
        self._state = state
        self._provider = provider
        self._feasibility = feasibility
        self._snapshot = snapshot
        self._policy = policy
        self._classifier = classifier
        self._budgets = budgets
        self._rules = rules
        self._totals = totals
        self._deleting_nodes = deleting_nodes
        self._ignores_pods = rules.ignored != IgnoredPods()
        names = state.schema.names
        self._no_requests: Ints = np.zeros((0, len(names)), dtype=np.int64)
        gpus = [row for row, name in enumerate(names) if is_gpu(name)]
        self._gpu_rows = np.array(gpus, dtype=np.int64)
        self._resource_rows = np.array([names.index(name) for name in (CPU, MEMORY)], dtype=np.int64)
        thresholds = [_threshold(group, rules) for group in provider.groups]
        # By group. Without any group it has one entry, so that the group -1 of an unmanaged node is a valid index.
        self._threshold = np.array(thresholds or [rules.utilization_threshold], dtype=np.float64)
        self._gpu = np.array([group.gpu for group in provider.groups], dtype=np.bool_)
        self._min_size: Ints = np.array([group.min_size for group in provider.groups], dtype=np.int64)
        # int64[G, 2]: how long an unready node and a ready node must be unneeded.
        self._unneeded_times_ns = np.array(
            [_unneeded_times(group, rules) for group in provider.groups], dtype=np.int64
        ).reshape(-1, 2)
        # Unneeded nodes, in simulation order.
        self._unneeded: Ints = np.zeros(0, dtype=np.int64)
        # By node row: whether its utilization makes it eligible, and since when it has been unneeded.
        self._is_eligible: Mask = np.zeros(0, dtype=np.bool_)
        self._since_ns: Ints = np.zeros(0, dtype=np.int64)
        # By node whose simulated drain failed: the time before which the node is not simulated again.
        self._recheck_at_ns: dict[int, int] = {}

    # -- unneeded nodes ---------------------------------------------------------------------

    @property
    def unneeded(self) -> dict[int, int]:
        """The unneeded nodes by row, with the time since which each has been unneeded."""
        return {node: self._since_ns.item(node) for node in self._unneeded.tolist()}

    @property
    def unneeded_rows(self) -> list[int]:
        """The unneeded nodes, in simulation order."""
        rows: list[int] = self._unneeded.tolist()
        return rows

    def reset(self) -> None:
        """Clear the unneeded nodes and their timers."""
        self._since_ns[self._unneeded] = NEVER
        self._unneeded = self._unneeded[:0]

    def take(self, nodes: list[int]) -> list[int]:
        """Remove nodes from the unneeded set, and return since when each was unneeded."""
        since_ns = [self._since_ns.item(node) for node in nodes]
        self._since_ns[nodes] = NEVER
        self._unneeded = self._unneeded[self._since_ns[self._unneeded] != NEVER]
        return since_ns

    def update_nodes(self, nodes: Ints) -> None:
        """Update the eligibility of changed nodes."""
        if not len(nodes):
            return
        count = self._state.node_count
        self._is_eligible = with_room(self._is_eligible, count)
        self._since_ns = with_room(self._since_ns, count, NEVER)
        ignored = self._ignored_requests(nodes)
        kernels.scale_down.update_eligibility(
            nodes, self._snapshot.nodes(), ignored, self._eligibility_rules, self._is_eligible
        )

    def _ignored_requests(self, nodes: Ints) -> Ints:
        """Return the requests on these nodes that are excluded from usage and capacity, int64[K, R].

        Returns int64[0, R] if no pods are ignored, so that the feature costs nothing when it is off.
        """
        if not self._ignores_pods:
            return self._no_requests
        rows, node_index = self._snapshot.pods_on(nodes)
        ignored = self._classifier.is_ignored(rows, self._rules.ignored)
        requests = np.zeros((len(nodes), len(self._state.schema)), dtype=np.int64)
        np.add.at(requests, node_index[ignored], self._state.pod_request[rows[ignored]])
        return requests

    @cached_property
    def _eligibility_rules(self) -> EligibilityRules:
        return kernels.scale_down.EligibilityRules(
            self._rules.unready_enabled, self._threshold, self._resource_rows, self._gpu, self._gpu_rows
        )

    def update_unneeded(self, now_ns: int, pending: PendingPlacement, sizes: Ints) -> None:
        """Recompute the unneeded nodes. A node that stays unneeded keeps its timer.

        sizes : int64[G]  target size of each group
        """
        if self.next_recheck_ns() <= now_ns:
            self._recheck_at_ns = {node: until for node, until in self._recheck_at_ns.items() if until > now_ns}
        candidates = self._candidates(pending.reserved, sizes)
        removable = self._find_removable(candidates, pending, now_ns) if len(candidates) else candidates
        # A newly unneeded node has the time NEVER, so the minimum starts its timer now.
        since_ns = np.minimum(self._since_ns[removable], now_ns)
        self._log_unneeded(removable, since_ns, now_ns)
        if len(removable) or len(self._unneeded):
            self.reset()
            self._unneeded = removable
            self._since_ns[removable] = since_ns

    def _log_unneeded(self, nodes: Ints, since_ns: Ints, now_ns: int) -> None:
        """Log the unneeded nodes if they have changed. Newly unneeded nodes are last in `nodes`."""
        log = self._decisions.unneeded
        has_new = len(nodes) > 0 and since_ns.item(-1) == now_ns
        if has_new or len(nodes) != (len(log[-1].nodes) if log else 0):
            log.append(Unneeded(now_ns, nodes, since_ns))

    def next_recheck_ns(self) -> int:
        """Return when the next unremovable node is due for a recheck."""
        return min(self._recheck_at_ns.values(), default=NEVER)

    def utilization(self, node: int) -> float:
        """Return the larger of CPU and memory utilization, GPU utilization for a GPU node, or NaN if unknown."""
        ignored = self._ignored_requests(np.array([node]))
        return float(kernels.scale_down.utilization(node, self._snapshot.nodes(), ignored, 0, self._eligibility_rules))

    def _candidates(self, reserved: Reservations, sizes: Ints) -> Ints:
        """Return the eligible nodes: the nodes that are already unneeded first, then the others by row.

        Nodes of a group at its minimum size are excluded, because their pods would take capacity on removable nodes.
        """
        eligible = self._is_eligible[: self._state.node_count].copy()
        eligible[self._excluded_nodes()] = False
        if len(reserved.pods):
            # The pending pods that are expected on a node raise its utilization, which can make the node ineligible.
            kernels.scale_down.apply_reservations(
                *reserved,
                self._state.pod_request,
                self._snapshot.nodes(),
                self._ignored_requests(reserved.nodes),
                self._eligibility_rules,
                eligible,
            )
        rows: Ints = eligible.nonzero()[0]
        if len(rows):
            group_can_shrink = sizes > self._min_size
            groups = self._provider.group_of()[rows]
            rows = rows[group_can_shrink.take(groups)]
            # A node that is not yet unneeded has the time NEVER, so it sorts last.
            rows = rows[self._since_ns[rows].argsort(kind="stable")]
        return rows

    def _excluded_nodes(self) -> Ints:
        """Return the nodes that are ineligible whatever their utilization, possibly with duplicates."""
        _, move_targets = move_reservations(self._state)
        excluded = np.array([*self._deleting_nodes(), *self._recheck_at_ns, *move_targets.tolist()], dtype=np.int64)
        disabled = self._state.node_label(SCALE_DOWN_DISABLED)
        return excluded if disabled is None else np.concatenate([excluded, np.flatnonzero(disabled.equals("true"))])

    def eligibility_thresholds(self, sizes: Ints) -> tuple[npt.NDArray[np.float64], Ints] | None:
        """Return the utilization at which each node becomes eligible, and the resource rows that count.

        The thresholds are float64[N], with -1 for nodes that cannot become eligible. Returns None if a node is already
        unneeded, a group has GPUs, or some pods are ignored or expendable.
        """
        if len(self._unneeded) or self._gpu.any() or self._ignores_pods or self._classifier.has_expendable:
            return None
        groups = self._provider.group_of()
        threshold = self._threshold.copy()
        (groups_at_minimum,) = (sizes <= self._min_size).nonzero()
        threshold[groups_at_minimum] = -1.0
        node_thresholds = np.where(groups < 0, -1.0, threshold[groups])
        node_thresholds[self._excluded_nodes()] = -1.0
        return node_thresholds, self._resource_rows

    def _find_removable(self, candidates: Ints, pending: PendingPlacement, now_ns: int) -> Ints:
        """Simulate drains in order and return the removable candidates. Delay the recheck of the others."""
        candidates, rows, offsets = self._snapshot.list_pods_to_evict(candidates, pending.reserved)
        statuses = self._classifier.base_statuses(rows)
        self._classifier.release_old_system_pods(rows, statuses, now_ns)
        every_pod_blocks = np.count_nonzero(statuses > STAYS) == len(rows)
        if every_pod_blocks:
            # There is nothing to simulate: exactly the nodes without pods are removable.
            removable = offsets[1:] == offsets[:-1]
        else:
            removable = self._simulate_drains(candidates, offsets, rows, statuses, pending, now_ns)
        if not removable.all():
            self._recheck_at_ns.update(dict.fromkeys(candidates[~removable].tolist(), now_ns + self._rules.recheck_ns))
            self._log_unremovable(candidates, offsets, rows, statuses, removable, now_ns)
        return np.asarray(candidates[removable])

    def _log_unremovable(
        self, candidates: Ints, offsets: Ints, rows: Ints, statuses: DrainStatuses, removable: Mask, now_ns: int
    ) -> None:
        """Log the candidates whose drains failed, with the blocking pods and the budgets that explain it."""
        candidate_of_pod = np.arange(len(candidates)).repeat(np.diff(offsets))
        blocking_pod_counts = np.bincount(candidate_of_pod[statuses > STAYS], minlength=len(candidates))
        is_blocked = blocking_pod_counts > 0
        budget_of_node: dict[int, str] = {}
        # Budgets need to be examined only if a drain failed without a blocking pod.
        if not (removable | is_blocked).all():
            for budget, covered in self._budgets.group_by_budget(rows).items():
                # `covered` and `moving` are indices into `rows`.
                moving = np.array(covered)[statuses[covered] == MOVES]
                kept = self._kept_by_budget(budget, rows[moving], candidate_of_pod[moving], removable, now_ns)
                for node in candidates[kept].tolist():
                    budget_of_node[node] = self._budgets.budgets[budget].name
        failed = FailedDrains(now_ns, candidates[~removable], is_blocked[~removable], budget_of_node)
        self._decisions.failed_drains.append(failed)

    def _kept_by_budget(self, budget: int, pods: Ints, candidate_of_pod: Ints, removable: Mask, now_ns: int) -> Ints:
        """Return the indices of the candidates that have a pod for which a budget has no eviction left.

        pods             : int64[n]  the rows of the budget's pods that would have to move
        candidate_of_pod : int64[n]  the index of each pod's candidate
        removable        : bool[K]   the candidates whose drains succeed, and so use up the budget for later candidates
        """
        evictions_by_candidate = np.bincount(candidate_of_pod, minlength=len(removable)) * removable
        allowed = self._budgets.status(budget, now_ns).disruptions_allowed
        left_after_candidate = allowed - np.cumsum(evictions_by_candidate)
        has_none_left = left_after_candidate[candidate_of_pod] < 1
        # A pod that is marked safe to evict does not keep its node.
        keeps_node = has_none_left & ~self._classifier.is_safe_to_evict(pods)
        return np.asarray(candidate_of_pod[keeps_node])

    def _simulate_drains(
        self,
        candidates: Ints,
        offsets: Ints,
        rows: Ints,
        statuses: DrainStatuses,
        pending: PendingPlacement,
        now_ns: int,
    ) -> Mask:
        """Return which candidates are removable, bool[K]."""
        budgets = self._disruption_budgets(rows, now_ns)
        classes = self._feasibility.class_of(rows)
        if self._policy.scores or self._feasibility.any_relational(classes[statuses == MOVES]):
            return self._simulate_with_plugins(candidates, offsets, rows, statuses, pending, budgets)
        excluded = np.array(self._deleting_nodes(), dtype=np.int64)
        return self._snapshot.simulate_drains(
            candidates, offsets, classes, statuses, excluded, pending.reserved, budgets
        )

    def _disruption_budgets(self, rows: Ints, now_ns: int) -> BudgetUse:
        """Return the disruption budgets that cover at least one of these pods."""
        pods_by_budget = self._budgets.group_by_budget(rows)
        protected = np.zeros((len(pods_by_budget), len(rows)), dtype=np.bool_)
        for budget_index, places in enumerate(pods_by_budget.values()):
            for place in places:
                protected[budget_index, place] = True
        allowed = [self._budgets.status(number, now_ns).disruptions_allowed for number in pods_by_budget]
        exempt = self._classifier.is_safe_to_evict(rows) if allowed else np.zeros(len(rows), dtype=np.bool_)
        return BudgetUse(protected, exempt, np.array(allowed, dtype=np.int64))

    def _simulate_with_plugins(
        self,
        candidates: Ints,
        offsets: Ints,
        rows: Ints,
        statuses: DrainStatuses,
        pending: PendingPlacement,
        budgets: BudgetUse,
    ) -> Mask:
        """Return which candidates are removable, bool[K], using the policy's plugins.

        The arguments are as for `ClusterSnapshot.simulate_drains`, but with pod rows instead of classes.
        """
        drains, is_blocked = _pods_to_move(Drains(candidates, offsets, rows, *budgets), statuses)
        drains = _with_reserved_daemons(drains, pending.reserved, self._classifier.base_statuses(pending.reserved.pods))
        drains = drains._replace(ghosts=ghost_nodes(self._state, drains.nodes, drains.pods))
        # Pods on upcoming nodes count for spread and anti-affinity, but no pod moves to such a node.
        # An overhead of all its allocatable leaves a node without free capacity.
        full = {template: replace(template, overhead=template.allocatable) for template in set(pending.upcoming)}
        upcoming = [full[template] for template in pending.upcoming]
        with self._snapshot.trial(drains.pods, upcoming, pending.all()) as trial:
            for node in self._deleting_nodes():
                trial.remove_node(node)
            outcomes = trial.drain_in_order(drains)
        removable = np.zeros(len(candidates), dtype=np.bool_)
        # `outcomes` has an entry for each candidate that is not blocked.
        removable[~is_blocked] = outcomes == DRAINED
        return removable

    # -- nodes that are due for deletion ----------------------------------------------------

    def overdue(self, now_ns: int) -> Ints:
        """Return the nodes that have been unneeded for long enough."""
        nodes = self._unneeded
        return nodes[self._expiry_ns() < now_ns] if len(nodes) else nodes

    def next_overdue_ns(self, after_ns: int) -> int:
        """Return the first time after `after_ns` at which an unneeded node becomes overdue."""
        if not len(self._unneeded):
            return NEVER
        # A node is overdue strictly after its expiry, hence the extra nanosecond.
        return min((at_ns + 1 for at_ns in self._expiry_ns().tolist() if at_ns >= after_ns), default=NEVER)

    def _expiry_ns(self) -> Ints:
        """Return when each unneeded node's timer expires, given the readiness that the next scan will see."""
        nodes = self._unneeded
        ready = _IS_READY.take(self._state.node_state[nodes])
        groups = self._provider.group_of()[nodes]
        # `take` indexes the flattened int64[G, 2] table, so this reads the entry [group, ready] of each node.
        delay_ns = self._unneeded_times_ns.take(2 * groups + ready)
        return np.asarray(self._since_ns[nodes] + delay_ns)

    def select_deletions(self, overdue: Ints, sizes: Ints, ongoing: Ints, in_progress: tuple[int, int]) -> Deletions:
        """Select the nodes to delete now, within the minimum sizes and resources, and the deletion budget.

        sizes, ongoing : int64[G]  target size and deletions in progress of each group
        in_progress    : numbers of empty-node deletions and drains in progress
        """
        empty, drain = self._split_by_group(overdue, (sizes - ongoing - self._min_size).tolist())
        # An all-or-nothing group is removed only as a whole. It has a target size and a number of joined nodes.
        atomic = {
            group.name: AtomicGroup(int(sizes[number]), int(sizes[number] - self._provider.upcoming()[number]))
            for number, group in enumerate(self._provider.groups)
            if group.all_or_nothing
        }
        return crop_to_budget(self._rules.budget, empty, drain, atomic, *in_progress)

    def _split_by_group(self, nodes: Ints, remaining: list[int]) -> tuple[list[GroupNodes], list[GroupNodes]]:
        """Split nodes by group into empty nodes and nodes to drain. Batch form of the domain's `removable`.

        remaining : how many nodes each group may lose
        """
        eviction_counts = self._snapshot.count_pods_to_evict(nodes)[0]
        is_empty = eviction_counts == 0
        has_pods = set(nodes[~is_empty].tolist())
        ordered = np.concatenate([nodes[is_empty], nodes[~is_empty]])
        within_sizes = []
        for node, group in zip(ordered.tolist(), self._provider.group_of()[ordered].tolist(), strict=True):
            if remaining[group] > 0:
                remaining[group] -= 1
                within_sizes.append(node)
        removable = self._totals.above_minimum(within_sizes, self._deleting_nodes())
        empty = [node for node in removable if node not in has_pods]
        return self._by_group(empty), self._by_group([node for node in removable if node in has_pods])

    def _by_group(self, nodes: list[int]) -> list[GroupNodes]:
        """Group nodes for the deletion budget, which takes names. A node's row, as text, serves as its name."""
        members: dict[str, list[str]] = {}
        for node, number in zip(nodes, self._provider.group_of()[nodes].tolist(), strict=True):
            members.setdefault(self._provider.groups[number].name, []).append(str(node))
        return [GroupNodes(name, tuple(rows)) for name, rows in members.items()]


def _pods_to_move(listed: Drains, statuses: DrainStatuses) -> tuple[Drains, Mask]:
    """Return the drains of the nodes that no pod blocks, with only the pods that move, and the blocked nodes."""
    node_index = np.arange(len(listed.nodes)).repeat(np.diff(listed.offsets))
    is_blocked = np.zeros(len(listed.nodes), dtype=np.bool_)
    is_blocked[node_index[statuses > STAYS]] = True
    moves = (statuses == MOVES) & ~is_blocked[node_index]
    counts = np.bincount(node_index[moves], minlength=len(listed.nodes))[~is_blocked]
    drains = Drains(
        nodes=listed.nodes[~is_blocked],
        offsets=np.concatenate([[0], np.cumsum(counts)]),
        pods=listed.pods[moves],
        protected=listed.protected[:, moves],
        exempt=listed.exempt[moves],
        allowed=listed.allowed,
    )
    return drains, is_blocked


def _with_reserved_daemons(drains: Drains, reserved: Reservations, statuses: DrainStatuses) -> Drains:
    """Return the drains with the pending node-bound pods, such as DaemonSet pods, that are expected on their nodes.

    `statuses` has the status of each reserved pod. A running pod with the status STAYS ends with its node, but a
    pending one needs a node like any other pod.
    """
    stays = statuses == STAYS
    for pod, node in zip(reserved.pods[stays].tolist(), reserved.nodes[stays].tolist(), strict=True):
        for drain in np.flatnonzero(drains.nodes == node).tolist():
            drains = _with_pod(drains, drain, pod)
    return drains


def _with_pod(drains: Drains, drain: int, pod: int) -> Drains:
    """Return the drains with one more pod, which has no budget, at the end of the drain with this index."""
    end = drains.offsets[drain + 1]
    offsets = drains.offsets.copy()
    offsets[drain + 1 :] += 1
    return drains._replace(
        offsets=offsets,
        pods=np.insert(drains.pods, end, pod),
        protected=np.insert(drains.protected, end, False, axis=1),
        exempt=np.insert(drains.exempt, end, False),
    )


def _threshold(group: ManagedGroup, rules: ScaleDownRules) -> float:
    if group.utilization_threshold is not None:
        return group.utilization_threshold
    return rules.gpu_utilization_threshold if group.gpu else rules.utilization_threshold


def _unneeded_times(group: ManagedGroup, rules: ScaleDownRules) -> list[int]:
    """Return how long an unready node and a ready node of a group must be unneeded."""
    unready_ns = rules.unready_ns if group.unready_ns is None else group.unready_ns
    ready_ns = rules.unneeded_ns if group.unneeded_ns is None else group.unneeded_ns
    # A node is overdue only after its time has passed, so 0 becomes -1, which makes the node overdue at once.
    return [unready_ns or -1, ready_ns or -1]
