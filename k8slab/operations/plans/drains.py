"""Find nodes that a plain drain empties, and their order.

The scheduler spreads pods, so it needs more room than a chosen packing. How much more depends on the order in which it
gets the pods, which follows the order of the nodes.
"""

from __future__ import annotations

from collections import Counter
from typing import Final, NamedTuple

import numpy as np

from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.domain.notices import Notice
from k8slab.experiments.progress import progress_bar
from k8slab.kernels.plans.drains import Orders
from k8slab.operations.plans.drain_estimate import DrainEstimate
from k8slab.operations.plans.effort import TOLERANCE, Effort
from k8slab.operations.plans.model import Problem
from k8slab.operations.plans.settled import Settled
from k8slab.operations.what_if.answers import ChangeAnswer
from k8slab.operations.what_if.change import Change
from k8slab.operations.what_if.evaluation import Evaluation

# The walks of the first search and of each one after a failed simulation, and how many of them take `Effort.limit`.
_WALKS: Final = 12
_LATER_WALKS: Final = 2
_WALKS_PER_LIMIT: Final = 4
# The numbers of shuffled orders that a drain should also pass, as far as that costs no node. The last one that a
# cluster can afford decides which nodes depend on the order.
_SHUFFLES: Final = (1, 4, 16, 64)
_PODS_IN_ALL_SHUFFLES: Final = 100_000
# The failed simulations after which another drain of the same cost is tried, in a cluster of up to so many pods. Each
# later one gives up twice as many nodes as the last, which ends the search soon.
_CAREFUL_SIMULATIONS: Final = 6
_SMALL_CLUSTER: Final = 2000
# The share of a tight drain's nodes that is given up at once, because a failed simulation of a large drain takes long.
_MARGIN: Final = 0.01
# A node that stays makes room for the failing pods of about so many nodes.
_RELIEF: Final = 3
# After a walk that finds no larger drain, the next one aims at this many times less.
_STEP_DIVISOR: Final = 4
_CHANCE: Final = "depends-on-order"


class ConfirmedDrain(NamedTuple):
    """The nodes whose drain is ok, in order, and that drain.

    order_dependent : those of `nodes` of which a pod fails in some shuffled order
    unevaluated     : why the drain of more nodes could not be confirmed
    """

    nodes: Ints
    order_dependent: Ints
    answer: ChangeAnswer | None
    unevaluated: tuple[Notice, ...]

    @property
    def notices(self) -> tuple[Notice, ...]:
        """The notices of the drain."""
        return () if self.answer is None else self.answer.notices


class DrainSearch:
    """Chooses drains with a fast estimate of the scheduler, and confirms one with the simulation of `drain`.

    rows : int64[P]  the state row of each pod of the model
    """

    def __init__(
        self, cluster: Settled, problem: Problem, rows: Ints, cost: Floats, is_optional: Mask, effort: Effort
    ) -> None:
        self._cluster = cluster
        self._home = problem.model.home
        self._rows = rows
        self._cost = cost
        self._is_optional = is_optional.copy()
        self._effort = effort
        self._estimate = DrainEstimate(cluster, problem, rows, effort.seed)
        self._orders = self._estimate.simulated
        self._effort_per_walk = effort.limit(len(rows)) // _WALKS_PER_LIMIT + 1
        self._shuffles = [count for count in _SHUFFLES if count == 1 or count * len(rows) <= _PODS_IN_ALL_SHUFFLES]
        self._careful_simulations = _CAREFUL_SIMULATIONS if len(cluster.pods) <= _SMALL_CLUSTER else 0

    def run(self, closed: Mask) -> ConfirmedDrain:
        """Return the most expensive drain that was found, which costs at most as much as the nodes `closed`."""
        ceiling = float(self._cost[closed].sum())
        nodes = self._largest_pods_first(np.flatnonzero(closed))
        self._protect_jobs(closed)
        unevaluated: tuple[Notice, ...] = ()
        failures = 0
        walks = _WALKS
        has_failed = np.zeros_like(closed)
        while True:
            nodes = self._promising(nodes[self._is_optional[nodes]], ceiling, walks)
            if not len(nodes):
                return ConfirmedDrain(nodes, nodes, None, unevaluated)
            answer = self._simulate(nodes)
            blame = self._blame(answer, nodes)
            if answer.ok and not blame.any():
                return ConfirmedDrain(nodes, self._order_dependent(nodes), answer, unevaluated)
            doubts = tuple(notice for notice in answer.unevaluated if notice.code != _CHANCE)
            if doubts and not unevaluated:
                unevaluated = doubts
                self._exclude_unevaluated()
                continue
            failures += 1
            # The estimate misses a rule about the pods of a node that fails twice.
            failed = nodes[blame > 0]
            self._is_optional[failed[has_failed[failed]]] = False
            has_failed[failed] = True
            excess = failures - self._careful_simulations
            nodes = self._reduced(nodes, blame, max(2 ** max(excess - 1, 0), len(failed) // _RELIEF))
            walks = _LATER_WALKS if excess <= 0 else 0
            if walks:
                self._orders = self._estimate.with_shuffled(self._orders, failures, by_node=False)

    def _protect_jobs(self, closed: Mask) -> None:
        """Of a Job that cannot lose all its pods, evict only those that the verified plan moves."""
        owners = self._cluster.state.pod_owner[self._rows]
        homes = self._home[np.isin(owners, owners[self._cluster.beyond_retries(self._rows)])]
        self._is_optional[homes] &= closed[homes]

    def _largest_pods_first(self, nodes: Ints) -> Ints:
        first_pod = np.full(len(self._cost), len(self._home))
        np.minimum.at(first_pod, self._home, np.arange(len(self._home)))
        return nodes[np.argsort(first_pod[nodes], kind="stable")]

    def _promising(self, nodes: Ints, ceiling: float, walks: int) -> Ints:
        """Return a drain that costs at most `ceiling`, and in whose estimate no pod fails."""
        with self._effort.interruptible():
            while True:
                blame = self._estimate.blame(nodes, self._orders)
                if not blame.any():
                    break
                nodes = self._reduced(nodes, blame, max(1, int(np.count_nonzero(blame)) // _RELIEF))
        if walks and not self._effort.interrupted:
            nodes = self._enlarged(nodes, ceiling, walks)
            nodes = self._less_fragile(nodes, ceiling)
        is_tight = self._cost[nodes].sum() < ceiling - TOLERANCE
        return nodes[: len(nodes) - int(_MARGIN * len(nodes))] if is_tight else nodes

    def _enlarged(self, nodes: Ints, ceiling: float, walks: int) -> Ints:
        """Return a drain that costs more, if walks find one. The step grows with each success."""
        end = self._estimate.effort + walks * self._effort_per_walk
        step = 0.0
        with (
            self._effort.interruptible(),
            progress_bar("searching for a drain", walks, show=self._effort.progress) as bar,
        ):
            while self._estimate.effort < end and (cost := self._cost[nodes].sum()) < ceiling - TOLERANCE:
                floor = min(cost + step, (cost + ceiling) / 2) + TOLERANCE / 2
                larger = self._walk(nodes, floor, ceiling, self._orders)
                if larger is None:
                    step /= _STEP_DIVISOR
                else:
                    nodes = larger
                    step = self._cost[nodes].sum() - cost
                bar.set_completed(min(walks, walks - (end - self._estimate.effort) // self._effort_per_walk))
        return nodes

    def _less_fragile(self, nodes: Ints, ceiling: float) -> Ints:
        """Return a drain that costs as much, and that passes as many shuffled orders as possible."""
        with self._effort.interruptible():
            for count in self._shuffles:
                orders = self._estimate.with_shuffled(self._orders, count, by_node=True)
                if self._effort.interrupted or not len(nodes):
                    break
                other = self._walk(nodes, self._cost[nodes].sum() - TOLERANCE, ceiling, orders)
                if other is None:
                    break
                nodes = other
        return nodes

    def _walk(self, nodes: Ints, floor: float, ceiling: float, orders: Orders) -> Ints | None:
        limits = float(floor), ceiling + TOLERANCE
        optional = np.flatnonzero(self._is_optional)
        return self._estimate.walk(nodes, optional, self._cost, limits, orders, self._effort_per_walk)

    def _order_dependent(self, nodes: Ints) -> Ints:
        none = self._orders._replace(counts=np.zeros_like(self._orders.counts))
        blame = self._estimate.blame(nodes, self._estimate.with_shuffled(none, self._shuffles[-1], by_node=True))
        return nodes[blame > 0]

    def _reduced(self, nodes: Ints, blame: Floats, count: int) -> Ints:
        """Return a drain without the `count` nodes that have the most blame for their cost."""
        order = np.argsort(-(blame + TOLERANCE) / (self._cost[nodes] + TOLERANCE), kind="stable")
        return np.delete(nodes, order[:count])

    def _simulate(self, nodes: Ints) -> ChangeAnswer:
        """Simulate a drain. The first Ctrl-C starts that again, because no plan is shown without it."""
        change = Change(drain=[self._cluster.nodes.names[node] for node in nodes.tolist()])
        while True:
            with self._effort.interruptible():
                return Evaluation(self._cluster.baseline, change).change_answer()

    def _blame(self, answer: ChangeAnswer, nodes: Ints) -> Floats:
        """Count the pods of each drained node that fail, or that return because they tolerate the cordon."""
        names = [self._cluster.nodes.names[node] for node in nodes.tolist()]
        returning = answer.moved[answer.moved["to_node"].isin(names)]
        counts = Counter([*answer.failed["from_node"], *returning["from_node"]])
        return np.array([counts[name] for name in names], dtype=np.float64)

    def _exclude_unevaluated(self) -> None:
        """Keep the nodes of the workloads whose new pods cannot be evaluated. Halving finds those workloads."""
        subjects = np.unique([self._cluster.subject(row) for row in self._rows.tolist()], return_inverse=True)[1]
        groups = [np.unique(subjects)]
        while groups:
            group = groups.pop()
            pods = np.isin(subjects, group)
            if not self._is_optional[self._home[pods]].any() or not self._cluster.unevaluated(self._rows[pods]):
                continue
            if len(group) == 1:
                self._is_optional[self._home[pods]] = False
            else:
                groups += np.array_split(group, 2)
