"""Find nodes that a plain drain empties, and their order.

The scheduler spreads pods, so it needs more room than a chosen packing. How much more depends on the order in which it
gets the pods, which follows the order of the nodes.
"""

from __future__ import annotations

from collections import Counter
from functools import partial
from typing import Final, NamedTuple

import numpy as np

from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.domain.notices import Notice
from k8slab.experiments.progress import progress_bar
from k8slab.kernels.plans.drains import Orders
from k8slab.operations.plans.answers.consolidation import drain_steps
from k8slab.operations.plans.drain_estimate import DrainEstimate, shuffle_counts
from k8slab.operations.plans.effort import TOLERANCE, Effort
from k8slab.operations.plans.model import Problem
from k8slab.operations.plans.rehearsal import Rehearsal, rehearse
from k8slab.operations.plans.reserves import Reserves
from k8slab.operations.plans.settled import Settled
from k8slab.operations.plans.simulated_cluster import Harm, harms_of
from k8slab.operations.what_if.answers import ChangeAnswer
from k8slab.operations.what_if.caveats import ONE_ORDER
from k8slab.operations.what_if.change import Change
from k8slab.operations.what_if.evaluation import Evaluation
from k8slab.operations.what_if.findings.table import outcomes_of

# The walks of the first search and of each one after a failed simulation, and how many of them take `Effort.limit`.
_WALKS: Final = 12
_LATER_WALKS: Final = 2
_WALKS_PER_LIMIT: Final = 4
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
    """The nodes whose drain does no harm, in order. Without any, there are no simulations.

    rehearsal   : the simulations of the commands
    answer      : the simultaneous drain
    unevaluated : why the drain of more nodes could not be confirmed
    last_harm   : what the last drain that a simulation rejected would do
    """

    nodes: Ints
    rehearsal: Rehearsal | None
    answer: ChangeAnswer | None
    unevaluated: tuple[Notice, ...]
    last_harm: str = ""

    @property
    def notices(self) -> tuple[Notice, ...]:
        """The notices of the drain. The rehearsal has tried more than one order."""
        return () if self.answer is None else tuple(item for item in self.answer.notices if item != ONE_ORDER)


class _Simulated(NamedTuple):
    """The harm that a drain does. If its commands do none, their simulations and that of the simultaneous drain."""

    harms: list[Harm]
    rehearsal: Rehearsal | None = None
    answer: ChangeAnswer | None = None


class DrainSearch:
    """Chooses drains with a fast estimate of the scheduler, and confirms one with simulations.

    rows : int64[P]  the state row of each pod of the model
    """

    def __init__(
        self,
        cluster: Settled,
        problem: Problem,
        rows: Ints,
        cost: Floats,
        is_optional: Mask,
        effort: Effort,
        reserves: Reserves,
    ) -> None:
        self._cluster = cluster
        self._home = problem.model.home
        self._rows = rows
        self._cost = cost
        self._is_optional = is_optional.copy()
        self._effort = effort
        self._reserves = reserves
        self._estimate = DrainEstimate(cluster, problem, rows, reserves.amounts, effort.seed)
        self._orders = self._estimate.simulated
        self._effort_per_walk = effort.limit(len(rows)) // _WALKS_PER_LIMIT + 1
        self._shuffles = shuffle_counts(len(rows))
        self._careful_simulations = _CAREFUL_SIMULATIONS if len(cluster.pods) <= _SMALL_CLUSTER else 0

    def run(self, closed: Mask) -> ConfirmedDrain:
        """Return the most expensive drain that was found, which costs at most as much as the nodes `closed`."""
        ceiling = float(self._cost[closed].sum())
        nodes = self._largest_pods_first(np.flatnonzero(closed))
        self._protect_jobs(closed)
        unevaluated: tuple[Notice, ...] = ()
        last_harm = ""
        failures = 0
        walks = _WALKS
        has_failed = np.zeros_like(closed)
        while True:
            nodes = self._promising(nodes[self._is_optional[nodes]], ceiling, walks)
            if not len(nodes):
                return ConfirmedDrain(nodes, None, None, unevaluated, last_harm)
            harms, rehearsal, answer = self._effort.verify(partial(self._simulate, nodes))
            if answer is not None and answer.ok and not harms:
                return ConfirmedDrain(nodes, rehearsal, answer, unevaluated, last_harm)
            last_harm = harms[0].text if harms else last_harm
            blame = self._blame(harms, nodes)
            doubts = () if answer is None else tuple(item for item in answer.unevaluated if item.code != _CHANCE)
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
                nodes = self._relieved(nodes, blame)
        if walks and not self._effort.interrupted:
            nodes = self._enlarged(nodes, ceiling, walks)
        nodes = self._robust(nodes, ceiling, may_walk=walks > 0)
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

    def _robust(self, nodes: Ints, ceiling: float, *, may_walk: bool) -> Ints:
        """Return a drain that passes ever more shuffled orders. If no walk finds one of equal cost, it loses nodes."""
        with self._effort.interruptible():
            for count in self._shuffles:
                orders = self._estimate.with_shuffled(self._orders, count, by_node=True)
                while (blame := self._estimate.blame(nodes, orders)).any():
                    floor = self._cost[nodes].sum() - TOLERANCE
                    is_searched = may_walk and not self._effort.interrupted
                    other = self._walk(nodes, floor, ceiling, orders) if is_searched else None
                    nodes = self._relieved(nodes, blame) if other is None else other
        return nodes

    def _walk(self, nodes: Ints, floor: float, ceiling: float, orders: Orders) -> Ints | None:
        limits = float(floor), ceiling + TOLERANCE
        optional = np.flatnonzero(self._is_optional)
        return self._estimate.walk(nodes, optional, self._cost, limits, orders, self._effort_per_walk)

    def _relieved(self, nodes: Ints, blame: Floats) -> Ints:
        return self._reduced(nodes, blame, max(1, int(np.count_nonzero(blame)) // _RELIEF))

    def _reduced(self, nodes: Ints, blame: Floats, count: int) -> Ints:
        """Return a drain without the `count` nodes that have the most blame for their cost."""
        order = np.argsort(-(blame + TOLERANCE) / (self._cost[nodes] + TOLERANCE), kind="stable")
        return np.delete(nodes, order[:count])

    def _simulate(self, nodes: Ints) -> _Simulated:
        """Simulate the commands of a drain, and if they do no harm, the eviction of all its pods at once."""
        baseline = self._cluster.baseline
        names = [self._cluster.nodes.names[node] for node in nodes.tolist()]
        evicted = int(np.isin(self._home, nodes).sum())
        at_least = baseline.order_count(evicted) if evicted > 1 else 0
        rehearsal = rehearse(baseline, drain_steps(names), self._cluster.fail_on, self._reserves.check, at_least)
        if rehearsal.harms:
            return _Simulated(rehearsal.harms)
        answer = Evaluation(baseline, Change(drain=names), self._cluster.fail_on).change_answer()
        return _Simulated(list(harms_of(outcomes_of(answer))), rehearsal, answer)

    def _blame(self, harms: list[Harm], nodes: Ints) -> Floats:
        """Count the harm that the pods of each drained node cause."""
        counts = Counter(harm.node for harm in harms)
        return np.array([counts[self._cluster.nodes.names[node]] for node in nodes.tolist()], dtype=np.float64)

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
