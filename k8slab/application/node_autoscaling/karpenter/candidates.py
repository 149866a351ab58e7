"""Find Karpenter's disruption candidates, and record why other nodes are blocked."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from datetime import datetime, timedelta
from itertools import chain
from typing import NamedTuple

import numpy as np

from k8slab.application.disruption.budgets import DisruptionBudgets
from k8slab.application.node_autoscaling.karpenter.pods import BLOCKED_BY, DisruptedPods
from k8slab.application.node_autoscaling.karpenter.pools import WHEN_EMPTY, Offerings, Pool
from k8slab.application.node_autoscaling.node_provider import NodeProviderPort
from k8slab.application.node_autoscaling.running_pods import MOVES, STAYS
from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.domain.columns import NEVER, with_room
from k8slab.domain.models import NODE_STATES, NodeState
from k8slab.domain.node_autoscaling.disruption_labels import DO_NOT_DISRUPT
from k8slab.domain.node_autoscaling.karpenter.budgets import ActiveBudget, NodeBudget, allowed_for
from k8slab.domain.ports import VERBS, ClusterStatePort, Record

# Pod events that restart a node's consolidate_after timer.
_POD_EVENTS = np.isin(VERBS, ("BOUND", "LEAVING", "UNBOUND", "FINISHED", "POD_REMOVED"))
_NODE_ADDED = VERBS.index("NODE_ADDED")
_NOT_READY, _UNKNOWN = map(NODE_STATES.index, (NodeState.NOT_READY, NodeState.UNKNOWN))


class Candidates(NamedTuple):
    """Nodes that may be disrupted now.

    rows       : int64[N]
    pool       : int64[N]
    price      : float64[N]  per hour
    cost       : float64[N]  disruption cost
    pod_counts : int64[N]    number of pods to reschedule
    """

    rows: Ints
    pool: Ints
    price: Floats
    cost: Floats
    movers: Ints

    @property
    def empty(self) -> Mask:
        """bool[N]: the nodes that have no pods to reschedule."""
        return np.asarray(self.movers == 0)

    def take(self, places: Ints | slice) -> Candidates:
        """Return the candidates at these indices, in that order."""
        rows, pool, price, cost, movers = self
        return Candidates(rows[places], pool[places], price[places], cost[places], movers[places])


class CandidateFinder:
    """Finds disruption candidates from the nodes and their recent pod events.

    marked : returns the nodes that are marked for deletion, bool[N]
    starts : the UTC date at time 0, for budgets with a schedule
    """

    def __init__(
        self,
        state: ClusterStatePort,
        provider: NodeProviderPort,
        pods: DisruptedPods,
        budgets: DisruptionBudgets,
        pools: Sequence[Pool],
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
        self._touched: Ints = np.zeros(state.node_count, dtype=np.int64)
        self._nominated: Ints = self._touched.copy()
        self._joined: Ints = self._touched.copy()
        # Each node's pool, or -1 for an unmanaged node.
        self._pool: Ints = np.zeros(0, dtype=np.int64)
        self._activity: dict[NodeBudget, tuple[bool, int]] = {}
        self._after = np.array([pool.consolidate_after_ns for pool in pools], dtype=np.int64)
        # The blocked nodes of the last `find`, by row, with the reason.
        self.blocked: dict[int, str] = {}
        self.changes_ns = NEVER
        # By pool: the node count, and the count of disrupted or unready nodes. Cached until the next `find`.
        self._counted: tuple[list[int], list[int]] | None = None

    def heed(self, done: Record) -> None:
        """Record the times of pod events and node additions."""
        self._grow()
        if _NODE_ADDED in done.verb.tobytes():
            joined = done.verb == _NODE_ADDED
            self._touched[done.node[joined]] = self._joined[done.node[joined]] = done.at_ns[joined]
        nodes = done.places(self._state.pod_node)
        (counts,) = (_POD_EVENTS.take(done.verb) & (nodes >= 0)).nonzero()
        counts = counts[self._pods.owned_kinds(done.pod[counts]) != STAYS]
        np.maximum.at(self._touched, nodes[counts], done.at_ns[counts])

    def nominate(self, node_rows: Ints, until_ns: int) -> None:
        """Protect nodes from disruption until `until_ns`, because pending pods are planned for them."""
        self._grow()
        self._nominated[node_rows] = until_ns

    def _grow(self) -> None:
        count = self._state.node_count
        if count > len(self._pool):
            of = self._provider.group_of()[len(self._pool) :]
            self._pool = np.concatenate([self._pool, np.where(of >= 0, self._offerings.pool[of], -1)])
            self._touched, self._nominated, self._joined = (
                with_room(column, count) for column in (self._touched, self._nominated, self._joined)
            )

    # -- candidates -----------------------------------------------------------------------------

    def _managed(self) -> Mask:
        """Return which nodes are alive and belong to a pool, bool[N]."""
        self._grow()
        return np.asarray(self._state.node_alive & (self._pool >= 0))

    def find(self, now_ns: int, among: Ints | None = None) -> Candidates:
        """Return all candidates by row, or those in `among` in the order given.

        For the nodes examined, this sets `blocked`, and sets `next_change_ns` to the earliest time at which the result
        can change without any event.
        """
        self._counted, self.blocked = None, {}
        # As upstream, cordoned and unready nodes can be candidates.
        able = self._managed() & ~self._marked()
        alone = self._state.node_label(DO_NOT_DISRUPT)
        if alone is not None:
            self._block(able, np.flatnonzero(able & alone.equals("true")), f"node has {DO_NOT_DISRUPT}")
        nodes = able.nonzero()[0] if among is None else among[able[among]]
        later = self._not_before_ns(nodes)
        self.changes_ns = int(later.compress(later > now_ns).min(initial=NEVER))
        nodes = nodes.compress(later <= now_ns)
        self._block_by_pods(able, nodes[self._pods.burden().is_held[nodes]])
        if self._budgets.budgets:
            self._block_by_budgets(able, nodes, now_ns)
        return self._made(nodes[able[nodes]] if self.blocked else nodes)

    def _not_before_ns(self, nodes: Ints) -> Ints:
        """Return the earliest time at which each of these nodes may be disrupted."""
        touched = self._touched[nodes]
        quiet = touched + np.minimum(self._after[self._pool[nodes]], NEVER - touched)
        return np.asarray(np.maximum(quiet, self._nominated[nodes]))

    def _block(self, able: Mask, nodes: Ints, why: str) -> None:
        for node in nodes.tolist():
            if able[node]:
                self.blocked[node] = why
                able[node] = False

    def _block_by_pods(self, able: Mask, nodes: Ints) -> None:
        """Block these nodes, each of which has a blocking pod. The reason names the first such pod."""
        if not len(nodes):
            return
        rows, home = self._pods.on(nodes)
        kinds = self._pods.holds(rows)
        (holding,) = (kinds > STAYS).nonzero()
        first = holding[np.diff(home[holding], prepend=-1) > 0]
        for node, row, kind in zip(nodes.tolist(), rows[first].tolist(), kinds[first].tolist(), strict=True):
            self.blocked[node] = f"{BLOCKED_BY[kind]}: {self._state.pod_name(row)}"
        able[nodes] = False

    def _block_by_budgets(self, able: Mask, nodes: Ints, now_ns: int) -> None:
        rows, home = self._pods.on(nodes)
        evicted = self._pods.kinds(rows) == MOVES
        rows, nodes = rows[evicted], nodes[home[evicted]]
        state, among = self._state, self._budgets.among(rows)
        for number, places in among.items():
            if self._budgets.status(number, now_ns).disruptions_allowed > 0:
                continue
            budget, mine = self._budgets.budgets[number], np.array(places)
            if budget.spec.unhealthy_pod_eviction_policy == "AlwaysAllow":
                mine = mine[state.pod_ready_ns[rows[mine]] <= now_ns]
            if len(mine):
                self._block(able, np.unique(nodes[mine]), f"pdb {budget.name} prevents pod evictions")
                ready_ns = state.pod_ready_ns[self._budgets.members(number)]
                self.changes_ns = min(self.changes_ns, int(ready_ns[ready_ns > now_ns].min(initial=NEVER)))
        held_by = np.bincount(np.fromiter(chain.from_iterable(among.values()), dtype=np.int64))
        # The eviction API rejects a pod with several budgets, whatever they allow.
        for place in np.flatnonzero(held_by > 1).tolist():
            why = f"several pdbs prevent pod evictions: {state.pod_name(int(rows[place]))}"
            self._block(able, nodes[place : place + 1], why)

    def _made(self, nodes: Ints) -> Candidates:
        burden, price = self._pods.burden(), self._offerings.price.take(self._provider.group_of()[nodes])
        return Candidates(nodes, self._pool[nodes], price, 1.0 + burden.cost[nodes], burden.movers[nodes])

    def older_than(self, spans_ns: Ints, now_ns: int) -> Candidates:
        """Return the nodes that have reached their pool's maximum age and are not marked for deletion."""
        nodes = np.flatnonzero(self._managed() & ~self._marked())
        return self._made(nodes[now_ns - self._joined[nodes] >= spans_ns[self._pool[nodes]]])

    def consolidatable(self, found: Candidates) -> Ints:
        """Return the indices of non-empty candidates whose pool allows consolidating them."""
        allowed = np.array([pool.consolidation != WHEN_EMPTY for pool in self._pools], dtype=np.bool_)
        return np.flatnonzero(~found.empty & allowed[found.pool])

    def pool_totals(self, number: int) -> tuple[float, float]:
        """Return the total hourly price and the total disruption cost of a pool's nodes."""
        nodes = self._made(np.flatnonzero(self._managed() & (self._pool == number)))
        return float(nodes.price.sum()), float(nodes.cost.sum())

    # -- budgets ----------------------------------------------------------------------------------

    def allowed(self, reason: str, now_ns: int) -> dict[int, int]:
        """Return how many more nodes of each pool may be disrupted for a reason, as of the last `find`.

        Lowers `next_change_ns` to the next change in a budget's schedule.
        """
        nodes, disrupted = self._counted = self._counted or self._count()
        return {
            number: max(0, allowed_for(reason, self._active(one, now_ns), nodes[number]) - disrupted[number])
            for number, one in enumerate(self._pools)
        }

    def _count(self) -> tuple[list[int], list[int]]:
        there, state = self._managed(), self._state.node_state
        # A cordoned node is neither being disrupted nor NotReady, so it does not use the budget.
        busy = there & (self._marked() | (state == _NOT_READY) | (state == _UNKNOWN))
        pools = [self._pool == number for number in range(len(self._pools))]
        each = ([int(np.count_nonzero(nodes & mine)) for mine in pools] for nodes in (there, busy))
        return next(each), next(each)

    def _active(self, pool: Pool, now_ns: int) -> list[ActiveBudget]:
        found = []
        for budget in pool.budgets:
            active, until_ns = self._activity.get(budget, (False, 0))
            if until_ns <= now_ns:
                active, until = budget.active_until(self._starts + timedelta(microseconds=now_ns // 1000))
                until_ns = NEVER if until is None else (until - self._starts) // timedelta(microseconds=1) * 1000
                self._activity[budget] = (active, until_ns)
            self.changes_ns = min(self.changes_ns, until_ns)
            found.append(ActiveBudget(budget, active))
        return found
