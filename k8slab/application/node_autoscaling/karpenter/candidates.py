"""Find Karpenter's disruption candidates, and record why other nodes are blocked.

A candidate is a node of a pool that Karpenter may delete or replace now. Each scan calls `CandidateFinder.find` first.
The other queries of the scan add to its `blocked` and `next_change_ns`, and reuse its counts. A node is settling while
its pool's `consolidate_after` has not passed since its last pod event. "Budget" means a pool's limit on disrupted nodes
in `allowed` and `_active_budgets`, and a PodDisruptionBudget elsewhere.
"""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from datetime import datetime, timedelta
from itertools import chain
from typing import NamedTuple

import numpy as np

from k8slab import kernels
from k8slab.application.disruption.budgets import DisruptionBudgets
from k8slab.application.node_autoscaling.karpenter.pods import BLOCKED_BY, DisruptionClassifier, NodeDisruptionCosts
from k8slab.application.node_autoscaling.karpenter.pools import WHEN_EMPTY, Offerings, PoolConfig
from k8slab.application.node_autoscaling.node_provider import NodeProviderPort
from k8slab.application.node_autoscaling.running_pods import MOVES, STAYS
from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.domain.cluster.columns import NEVER, with_room
from k8slab.domain.cluster.reservations import move_reservations
from k8slab.domain.cluster.state_codes import NODE_ADDED_EVENT
from k8slab.domain.models import NODE_STATES, NodeState
from k8slab.domain.node_autoscaling.disruption_labels import DO_NOT_DISRUPT
from k8slab.domain.node_autoscaling.karpenter.budgets import ActiveBudget, allowed_disruptions
from k8slab.domain.node_autoscaling.karpenter.consolidation import order_by_cost
from k8slab.domain.ports import EVENT_TYPES, ClusterStatePort

# Pod events that restart a node's consolidate_after timer.
_POD_EVENTS = np.isin(EVENT_TYPES, ("BOUND", "LEAVING", "UNBOUND", "FINISHED", "POD_REMOVED"))
# A cordoned node is neither being disrupted nor NotReady, so it does not use a budget.
_IS_UNREADY = np.array([state in (NodeState.NOT_READY, NodeState.UNKNOWN) for state in NODE_STATES])
# What draining a node costs apart from the eviction of its pods (PerNodeBaseDisruptionCost in Karpenter).
_NODE_BASE_COST = 1.0


class Candidates(NamedTuple):
    """Nodes that may be disrupted now.

    rows       : int64[N]    node row
    pool       : int64[N]    index of the node's pool
    price      : float64[N]  per hour
    cost       : float64[N]  disruption cost: a base cost for the node, plus the eviction costs of its pods
    pod_counts : int64[N]    number of pods to reschedule
    """

    rows: Ints
    pool: Ints
    price: Floats
    cost: Floats
    pod_counts: Ints

    @property
    def empty(self) -> Mask:
        """bool[N]: the nodes that have no pods to reschedule."""
        return np.asarray(self.pod_counts == 0)

    def take(self, indices: Ints | slice) -> Candidates:
        """Return the candidates at these indices, in that order."""
        rows, pool, price, cost, pod_counts = self
        return Candidates(rows[indices], pool[indices], price[indices], cost[indices], pod_counts[indices])

    def where(self, mask: Mask) -> Candidates:
        """Return the candidates that are set in `mask`, bool[N]."""
        (indices,) = mask.nonzero()
        return self if len(indices) == len(mask) else self.take(indices)


class CandidateFinder:
    """Finds disruption candidates from the nodes and their recent pod events.

    marked : returns the nodes that are marked for deletion, bool[N]
    starts : the UTC date at time 0, for budgets with a schedule
    """

    def __init__(
        self,
        state: ClusterStatePort,
        provider: NodeProviderPort,
        pods: DisruptionClassifier,
        budgets: DisruptionBudgets,
        pools: Sequence[PoolConfig],
        offerings: Offerings,
        marked: Callable[[], Mask],
        starts: datetime,
    ) -> None:
        self._state = state
        self._provider = provider
        self._pods = pods
        self._budgets = budgets
        self._pools = pools
        self._offerings = offerings
        self._marked = marked
        self._starts = starts
        self._version = state.version
        # By node row: the time of its last pod event, the end of its protection by `nominate`, and when it joined.
        self._last_event_ns: Ints = np.zeros(state.node_count, dtype=np.int64)
        self._nominated_until_ns: Ints = self._last_event_ns.copy()
        self._joined_ns: Ints = self._last_event_ns.copy()
        # Each node's group and pool, or -1 for an unmanaged node.
        self._group: Ints = np.zeros(0, dtype=np.int64)
        self._pool = self._group
        # The last entry is for the group -1 of an unmanaged node.
        self._pool_of_group = np.append(offerings.pool, -1)
        # By pool: its budgets, and whether the schedule of each is active. This holds until `_active_until_ns`.
        self._active: list[tuple[ActiveBudget, ...]] = []
        self._active_until_ns = 0
        self._consolidate_after_ns = np.array([pool.consolidate_after_ns for pool in pools], dtype=np.int64)
        self._expire_after_ns = np.array([pool.expire_after_ns for pool in pools], dtype=np.int64)
        self._has_delays = bool(self._consolidate_after_ns.any())
        self._consolidates = np.array([pool.consolidation != WHEN_EMPTY for pool in pools], dtype=np.bool_)
        # The blocked nodes of the last `find`, by row, with the reason.
        self.blocked: dict[int, str] = {}
        # When the results of this scan can change without an event. `find` sets it, and the other queries lower it.
        self.next_change_ns = NEVER
        # By pool: the node count, and the count of disrupted or unready nodes. Cached until the next `find`.
        self._cached_counts: tuple[list[int], list[int]] | None = None
        # The result of `allowed` for each reason, also until the next `find`.
        self._allowed: dict[str, dict[int, int]] = {}

    def set_history(self, ages_ns: Mapping[str, int], pod_event_ages_ns: Mapping[str, int]) -> None:
        """Record how long before time 0 initial nodes joined and had their last pod event, both by name."""
        for times_ns, ages in ((self._joined_ns, ages_ns), (self._last_event_ns, pod_event_ages_ns)):
            for name, age_ns in ages.items():
                row = self._state.node_row(name)
                if row >= 0:
                    times_ns[row] = -age_ns

    def _read_journal(self) -> None:
        """Record the times of new pod events and node additions."""
        version = self._state.version
        if version == self._version:
            return
        record = self._state.record(self._version)
        self._version = version
        # Each event type is one byte, so this equals `(record.event_type == NODE_ADDED_EVENT).any()`, without the mask.
        if NODE_ADDED_EVENT in record.event_type.tobytes():
            joined = record.event_type == NODE_ADDED_EVENT
            self._last_event_ns[record.node[joined]] = self._joined_ns[record.node[joined]] = record.at_ns[joined]
        kernels.disruption.record_pod_events(
            *record, _POD_EVENTS, self._state.pod_node, self._pods.all_statuses(), self._last_event_ns
        )

    def nominate(self, node_rows: Ints, until_ns: int) -> None:
        """Protect nodes from disruption until `until_ns`, because pending pods are planned for them."""
        self._grow()
        self._nominated_until_ns[node_rows] = until_ns

    def _grow(self) -> None:
        count = self._state.node_count
        if count > len(self._pool):
            self._group = self._provider.group_of().astype(np.int64)
            self._pool = self._pool_of_group[self._group]
        if count > len(self._joined_ns):
            self._last_event_ns, self._nominated_until_ns, self._joined_ns = (
                with_room(column, count) for column in (self._last_event_ns, self._nominated_until_ns, self._joined_ns)
            )

    # -- candidates -----------------------------------------------------------------------------

    def _managed(self) -> Mask:
        """Return which nodes are alive and belong to a pool, bool[N]."""
        self._grow()
        return np.asarray(self._state.node_alive & (self._pool >= 0))

    def find(self, now_ns: int, among: Ints | None = None) -> Candidates:
        """Return all candidates by row, or the candidates in `among` in the order given.

        For the nodes examined, this sets `blocked`, and sets `next_change_ns` to the earliest time at which the result
        can change without any event.
        """
        self._cached_counts = None
        self.blocked = {}
        self._allowed = {}
        self._grow()
        self._read_journal()
        alive = self._state.node_alive
        # As upstream, cordoned and unready nodes can be candidates.
        excluded = self._block_protected(self._marked())
        nodes, next_ns = kernels.disruption.settled_nodes(
            alive.nonzero()[0] if among is None else among,
            alive,
            excluded,
            self._pool,
            self._consolidate_after_ns,
            self._last_event_ns,
            self._nominated_until_ns,
            now_ns,
        )
        self.next_change_ns = min(next_ns, self._pods.next_protection_end_ns)
        costs = self._pods.node_costs()
        return self._as_candidates(self._without(nodes, self._block_by_evictions(nodes, costs, now_ns)), costs)

    def find_drifted(self, now_ns: int) -> Candidates:
        """Return the drifted nodes that may be replaced now, by row. This adds to the results of the last `find`.

        `consolidate_after` does not delay drift.
        """
        has_drifted = self._offerings.drifted[self._provider.group_of()]
        excluded = self._block_protected(self._marked() | ~has_drifted)
        (nodes,) = (self._managed() & ~excluded).nonzero()
        nominated_until_ns = self._nominated_until_ns[nodes]
        self._expect_change(nominated_until_ns, now_ns)
        nodes = nodes[nominated_until_ns <= now_ns]
        # A termination grace period ends every drain, so pods and their budgets do not block drift in such a pool.
        waits_for_pods = np.array([pool.grace_ns == NEVER for pool in self._pools], dtype=np.bool_)
        costs = self._pods.node_costs()
        can_be_blocked = waits_for_pods[self._pool[nodes]]
        blocked = self._block_by_evictions(nodes[can_be_blocked], costs, now_ns)
        return self._as_candidates(self._without(nodes, blocked), costs)

    def settling(self, now_ns: int) -> Ints:
        """Return the nodes whose last pod event is less than their pool's finite `consolidate_after` ago."""
        if not self._has_delays:
            return self._pool[:0]
        (nodes,) = self._managed().nonzero()
        last_event_ns = self._last_event_ns[nodes]
        delay_ns = self._consolidate_after_ns[self._pool[nodes]]
        # A sum that would reach NEVER is replaced by NEVER.
        settled_ns = np.where(delay_ns < NEVER - np.maximum(last_event_ns, 0), last_event_ns + delay_ns, NEVER)
        self._expect_change(settled_ns, now_ns)
        return np.asarray(nodes[(settled_ns > now_ns) & (settled_ns != NEVER)])

    def _expect_change(self, times_ns: Ints, now_ns: int) -> None:
        """Lower `next_change_ns` to the first of these times that is in the future."""
        self.next_change_ns = min(self.next_change_ns, int(times_ns[times_ns > now_ns].min(initial=NEVER)))

    def _block_protected(self, excluded: Mask) -> Mask:
        """Block the managed nodes with do-not-disrupt or a move's reservation, and add them to `excluded`, bool[N]."""
        _, targets = move_reservations(self._state)
        if len(targets):
            is_target = self._managed() & ~excluded & np.isin(np.arange(len(excluded)), targets)
            self.blocked.update(dict.fromkeys(np.flatnonzero(is_target).tolist(), "a move has reserved room on it"))
            excluded = excluded | is_target
        do_not_disrupt = self._state.node_label(DO_NOT_DISRUPT)
        if do_not_disrupt is None:
            return excluded
        protected = self._managed() & ~excluded & do_not_disrupt.equals("true")
        self.blocked.update(dict.fromkeys(np.flatnonzero(protected).tolist(), f"node has {DO_NOT_DISRUPT}"))
        return np.asarray(excluded | protected)

    def _block_by_evictions(self, nodes: Ints, costs: NodeDisruptionCosts, now_ns: int) -> dict[int, str]:
        """Block each of these nodes that has a pod which cannot be evicted now, and return the reasons by node."""
        is_blocked = costs.is_blocked[nodes]
        reasons = self._blocking_pods(nodes[is_blocked]) if np.count_nonzero(is_blocked) else {}
        if self._budgets.budgets:
            for blocked, reason in self._blocking_budgets(nodes, now_ns):
                for node in blocked.tolist():
                    reasons.setdefault(node, reason)
        self.blocked.update(reasons)
        return reasons

    @staticmethod
    def _without(nodes: Ints, blocked: Collection[int]) -> Ints:
        return nodes[~np.isin(nodes, list(blocked))] if blocked else nodes

    def _blocking_pods(self, nodes: Ints) -> dict[int, str]:
        """Return the reasons of these nodes, each of which has a blocking pod. A reason names the first such pod."""
        rows, node_index = self._pods.pods_on(nodes)
        statuses = self._pods.blocking_statuses(rows)
        # MOVES and STAYS are the two lowest drain statuses. Every higher status is a reason that blocks the drain.
        (blocking,) = (statuses > STAYS).nonzero()
        # The pods are grouped by node, so a node's first blocking pod is where the node index rises.
        first = blocking[np.diff(node_index[blocking], prepend=-1) > 0]
        pods = zip(nodes.tolist(), rows[first].tolist(), statuses[first].tolist(), strict=True)
        return {node: f"{BLOCKED_BY[status]}: {self._state.pod_name(row)}" for node, row, status in pods}

    def _blocking_budgets(self, nodes: Ints, now_ns: int) -> Iterator[tuple[Ints, str]]:
        """Yield each subset of `nodes` on which disruption budgets prevent an eviction, with the reason."""
        rows, node_index = self._pods.pods_on(nodes)
        evicted = (self._pods.statuses(rows) == MOVES) & ~self._pods.is_exempt_from_drains(rows)
        # The pods that a drain would evict, and the node of each. All indices below are into these two arrays.
        pods = rows[evicted]
        node_of_pod = nodes[node_index[evicted]]
        state = self._state
        indices_by_budget = self._budgets.group_by_budget(pods)
        for number, indices in indices_by_budget.items():
            if self._budgets.status(number, now_ns).disruptions_allowed > 0:
                continue
            budget = self._budgets.budgets[number]
            covered = np.array(indices)
            # With this policy, the eviction API admits unready pods even if the budget is used up.
            if budget.spec.unhealthy_pod_eviction_policy == "AlwaysAllow":
                is_ready = state.pod_ready_ns[pods[covered]] <= now_ns
                covered = covered[is_ready]
            if len(covered):
                # A pod that becomes ready can raise the budget without an event.
                self._expect_change(state.pod_ready_ns[self._budgets.members(number)], now_ns)
                yield np.unique(node_of_pod[covered]), f"pdb {budget.name} prevents pod evictions"

        # The eviction API rejects a pod with several budgets, whatever they allow.
        all_indices = np.fromiter(chain.from_iterable(indices_by_budget.values()), dtype=np.int64)
        budget_count_of_pod = np.bincount(all_indices)
        for index in np.flatnonzero(budget_count_of_pod > 1).tolist():
            name = state.pod_name(int(pods[index]))
            yield node_of_pod[index : index + 1], f"several pdbs prevent pod evictions: {name}"

    def _as_candidates(self, nodes: Ints, costs: NodeDisruptionCosts | None = None) -> Candidates:
        costs = costs or self._pods.node_costs()
        price = self._offerings.price[self._group[nodes]]
        cost = _NODE_BASE_COST + costs.cost[nodes]
        return Candidates(nodes, self._pool[nodes], price, cost, costs.pod_counts[nodes])

    def by_disruption_cost(self, candidates: Candidates, now_ns: int) -> Candidates:
        """Return the candidates in the order of `order_by_cost`."""
        rows = candidates.rows
        cost = self._pods.node_costs().total_cost[rows]
        age_ns = now_ns - self._joined_ns[rows]
        return candidates.take(order_by_cost(cost, age_ns, self._expire_after_ns[candidates.pool]))

    def older_than(self, spans_ns: Ints, now_ns: int) -> Candidates:
        """Return the nodes that have reached their pool's maximum age and are not marked for deletion."""
        nodes = np.flatnonzero(self._managed() & ~self._marked())
        self._read_journal()
        return self._as_candidates(nodes[now_ns - self._joined_ns[nodes] >= spans_ns[self._pool[nodes]]])

    def among(self, rows: Sequence[int]) -> Candidates:
        """Return the nodes in `rows` that exist and belong to a pool."""
        nodes = np.array(rows, dtype=np.int64)
        return self._as_candidates(nodes[self._managed()[nodes]])

    def least_costly(self, pool: int, count: int) -> Candidates:
        """Return the nodes to remove from a pool: first the empty nodes, and last the nodes with a blocking pod."""
        nodes = self._as_candidates(np.flatnonzero(self._managed() & ~self._marked() & (self._pool == pool)))
        is_blocked = self._pods.node_costs().is_blocked[nodes.rows]
        # `lexsort` sorts by its last key first, and False sorts before True.
        return nodes.take(np.lexsort((nodes.cost, ~nodes.empty, is_blocked))[:count])

    def consolidatable(self, candidates: Candidates) -> Candidates:
        """Return the non-empty candidates whose pool allows consolidating them."""
        return candidates.where(np.logical_and(candidates.pod_counts, self._consolidates[candidates.pool]))

    def pool_totals(self, number: int) -> tuple[float, float]:
        """Return the total hourly price and the total disruption cost of a pool's nodes."""
        nodes = self._as_candidates(np.flatnonzero(self._managed() & (self._pool == number)))
        return float(nodes.price.sum()), float(nodes.cost.sum())

    # -- budgets ----------------------------------------------------------------------------------

    def allowed(self, reason: str, now_ns: int) -> dict[int, int]:
        """Return how many more nodes of each pool may be disrupted for a reason, as of the last `find`.

        Lowers `next_change_ns` to the next change in a budget's schedule.
        """
        if reason not in self._allowed:
            if self._cached_counts is None:
                self._cached_counts = self._count()
            nodes, disrupted = self._cached_counts
            allowed = self._allowed[reason] = {}
            for number, budgets in enumerate(self._active_budgets(now_ns)):
                allowed[number] = max(0, allowed_disruptions(reason, budgets, nodes[number]) - disrupted[number])
        return self._allowed[reason]

    def _count(self) -> tuple[list[int], list[int]]:
        """Return two lists by pool: the number of nodes, and the number of marked or unready nodes."""
        state = self._state
        nodes, disrupted = kernels.disruption.count_by_pool(
            self._pool, state.node_alive, self._marked(), state.node_state, _IS_UNREADY, len(self._pools)
        ).tolist()
        return nodes, disrupted

    def _active_budgets(self, now_ns: int) -> list[tuple[ActiveBudget, ...]]:
        """Return the budgets of each pool, and lower `next_change_ns` to the next change in their schedules."""
        if self._active_until_ns <= now_ns:
            now = self._starts + timedelta(microseconds=now_ns // 1000)
            # By budget: whether it is active now, and the date at which that changes, or None.
            activity = {budget: budget.active_until(now) for pool in self._pools for budget in pool.budgets}
            self._active = [
                tuple(ActiveBudget(rule, activity[rule][0]) for rule in pool.budgets) for pool in self._pools
            ]
            ends = [until - self._starts for _, until in activity.values() if until is not None]
            self._active_until_ns = min(ends) // timedelta(microseconds=1) * 1000 if ends else NEVER
        self.next_change_ns = min(self.next_change_ns, self._active_until_ns)
        return self._active
