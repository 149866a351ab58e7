"""Find nodes that a plain drain empties, and their order.

The scheduler spreads pods, so it needs more room than a chosen packing. How much more depends on the order in which it
gets the pods, which follows the order of the nodes.

A drain is an array of nodes in order, and its cost is the total price of these nodes, which is what it saves. The
search starts from the nodes that a verified plan with chosen destinations removes. It uses two terms of
`DrainEstimate`. The blame of a node measures its pods that find no other node. A walk is a local search for a drain
without blame whose cost lies between a floor and a ceiling.
"""

from collections import Counter
from functools import cache, partial
from typing import Final, NamedTuple

import numpy as np

from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.domain.notices import Notice
from k8slab.experiments.progress import progress_bar
from k8slab.kernels.plans.drains import Orders
from k8slab.operations.plans.answers.consolidation import drain_steps
from k8slab.operations.plans.commands.rehearsal import Rehearsal, rehearse
from k8slab.operations.plans.commands.simulated_cluster import Harm, harms_of
from k8slab.operations.plans.disturbance import Disturbances, GentleSearch
from k8slab.operations.plans.drain_estimate import DrainEstimate, shuffle_counts
from k8slab.operations.plans.effort import TOLERANCE, Effort
from k8slab.operations.plans.model import Problem
from k8slab.operations.plans.reserves import Reserves
from k8slab.operations.plans.settled import Settled
from k8slab.operations.what_if.answers import ChangeAnswer
from k8slab.operations.what_if.caveats import ONE_ORDER
from k8slab.operations.what_if.change import Change
from k8slab.operations.what_if.evaluation import Evaluation
from k8slab.operations.what_if.findings.table import outcomes_of

# The number of walks in the first search, and in each search after a failed simulation.
_WALKS: Final = 12
_LATER_WALKS: Final = 2
# This many walks together get the effort of `Effort.limit`.
_WALKS_PER_LIMIT: Final = 4
# After each of the first failed simulations, walks look for another drain of the same cost. Each later failure gives
# up twice as many nodes as the last, which ends the search soon.
_CAREFUL_SIMULATIONS: Final = 6
# A cluster with more pods than this has no careful simulations.
_SMALL_CLUSTER: Final = 2000
# The share of a tight drain's nodes that is given up at once, because a failed simulation of a large drain takes long.
_MARGIN: Final = 0.01
# A node that stays makes room for the failing pods of about so many nodes.
_RELIEF: Final = 3
# After a walk that finds no larger drain, the next one aims at this many times less.
_STEP_DIVISOR: Final = 4
# The search for a drain that disturbs less gets the effort of so many walks.
_GENTLE_WALKS: Final = 8
# With more failure domains, only the simulation tries their loss after an exchange of nodes.
_MAX_ESTIMATED_LOSSES: Final = 30
# The code of the notice that an answer depends on the order of the pods.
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

    @property
    def is_harmless(self) -> bool:
        """Whether the drain is confirmed."""
        return self.answer is not None and self.answer.ok and not self.harms

    @property
    def doubts(self) -> tuple[Notice, ...]:
        """What could not be evaluated, apart from the order of the pods."""
        return () if self.answer is None else tuple(item for item in self.answer.unevaluated if item.code != _CHANCE)


class DrainSearch:
    """Chooses drains with a fast estimate of the scheduler, and confirms one with simulations.

    rows        : int64[P]  the state row of each pod of the model
    cost        : float64[N]  what the removal of each node saves
    is_optional : bool[N]  the nodes that may be drained. The search narrows a copy as it learns which nodes must stay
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
        # The orders of pods that every drain must pass in the estimate. `run` adds more after a failed simulation.
        self._orders = self._estimate.simulated
        self._effort_per_walk = effort.limit(len(rows)) // _WALKS_PER_LIMIT + 1
        self._shuffles = shuffle_counts(len(rows))
        self._careful_simulations = _CAREFUL_SIMULATIONS if len(cluster.pods) <= _SMALL_CLUSTER else 0
        # The nodes that may take the place of others of the same cost, if their drain disturbs less.
        self._is_exchangeable = is_optional.copy()
        self._disturbances = Disturbances(cluster)
        # The rows of the pods whose Job survives only so many evictions.
        self._fragile = rows[np.isfinite(cluster.tolerated_evictions(rows))]

    def run(self, closed: Mask) -> ConfirmedDrain:
        """Return the most expensive drain that was found, which costs at most as much as the nodes `closed`.

        Each round chooses a drain with the estimate and simulates it. A harmless drain is the result. The first time
        that a simulation cannot evaluate some pods, their nodes are excluded. After any other failure, the drain loses
        its most blamed nodes.

        closed : bool[N]  the nodes that the verified plan removes
        """
        if not self._reserves.is_empty:
            # The walks do not know all reserves, but any part of the verified plan leaves more room.
            self._is_optional &= closed
        ceiling = float(self._cost[closed].sum())
        nodes = self._largest_pods_first(np.flatnonzero(closed))
        self._protect_jobs(closed)
        self._protect_cron_jobs(closed)
        unevaluated: tuple[Notice, ...] = ()
        last_harm = ""
        failures = 0
        walks = _WALKS
        has_failed = np.zeros_like(closed)
        while True:
            nodes = self._promising(nodes[self._is_optional[nodes]], ceiling, walks)
            if not len(nodes):
                return ConfirmedDrain(nodes, None, None, unevaluated, last_harm)
            nodes, simulated = self._gentlest(nodes, is_doubtful=failures > 0)
            harms, rehearsal, answer = simulated
            if simulated.is_harmless:
                return ConfirmedDrain(nodes, rehearsal, answer, unevaluated, last_harm)
            last_harm = harms[0].text if harms else last_harm
            blame = self._blame(harms, nodes)
            if simulated.doubts and not unevaluated:
                unevaluated = simulated.doubts
                self._exclude_unevaluated(self._is_optional)
                continue
            failures += 1
            blamed = nodes[blame > 0]
            # If a node fails twice, the estimate misses a rule about its pods, so the node must stay.
            blamed_again = blamed[has_failed[blamed]]
            self._is_optional[blamed_again] = False
            has_failed[blamed] = True
            nodes = self._reduced(nodes, blame, self._nodes_to_give_up(failures, len(blamed)))
            harms_only_cron_jobs = bool(harms) and all(harm.cron_job for harm in harms)
            if failures > 1 and harms_only_cron_jobs:
                # The estimate does not keep room for CronJobs, so a walk would fill the nodes again.
                ceiling = float(self._cost[nodes].sum())
            if failures <= self._careful_simulations:
                walks = _LATER_WALKS
                self._orders = self._estimate.with_shuffled(self._orders, failures, by_node=False)
            else:
                walks = 0

    def _nodes_to_give_up(self, failures: int, blamed_count: int) -> int:
        """Return how many nodes a drain loses after a failed simulation.

        The least number is 1. After the careful simulations, it is 1, 2, 4 and so on for each further failure.
        """
        doublings = max(failures - self._careful_simulations - 1, 0)
        return max(1 << doublings, blamed_count // _RELIEF)

    def _gentlest(self, nodes: Ints, *, is_doubtful: bool) -> tuple[Ints, _Simulated]:
        """Return a confirmed drain of the same cost that disturbs less, or else this one, and its simulation.

        An exchange replaces some nodes of the drain by others. The nodes that it brings in have "joined" the drain.

        is_doubtful : whether to simulate `nodes` before any exchange. This costs an extra simulation if `nodes` is
                      harmless, and saves one otherwise
        """
        # `nodes` is simulated at most once, and only when the result is needed.
        simulate_given = cache(lambda: self._effort.verify(partial(self._simulate, nodes)))
        if is_doubtful and not simulate_given().is_harmless:
            return nodes, simulate_given()
        is_exchangeable = self._is_exchangeable.copy()
        for _ in range(1 + self._careful_simulations):
            gentler = self._exchanged(nodes, is_exchangeable)
            has_joined = ~np.isin(gentler, nodes)
            if not has_joined.any():
                break
            simulated = self._effort.verify(partial(self._simulate, gentler))
            if simulated.is_harmless:
                return gentler, simulated
            if not simulate_given().is_harmless:  # The saving may be out of reach.
                break
            # The exchange has caused the failure. Before the next attempt, exclude the nodes that cannot be evaluated,
            # or else the blamed nodes that have joined, or else the last node that has joined.
            is_blamed = has_joined & (self._blame(simulated.harms, gentler) > 0)
            if simulated.doubts:
                self._exclude_unevaluated(is_exchangeable)
            elif is_blamed.any():
                is_exchangeable[gentler[is_blamed]] = False
            else:
                is_exchangeable[gentler[has_joined][-1]] = False
        return nodes, simulate_given()

    def _exchanged(self, nodes: Ints, is_exchangeable: Mask) -> Ints:
        """Return the drain of the same cost that disturbs the least, as far as the estimate and the effort show."""
        if self._effort.interrupted:
            return nodes
        estimate = self._estimate
        end = estimate.effort + _GENTLE_WALKS * self._effort_per_walk
        orders = estimate.with_shuffled(self._orders, self._shuffles[-1], by_node=True)

        def feasible(other: Ints) -> Ints | None:
            if not self._keeps_reserves(other):
                return None
            for ordered in (other, self._largest_pods_first(other)):
                if not estimate.fails(ordered, orders):
                    return ordered if self._survives_like(ordered, nodes) else None
            return None

        search = GentleSearch(self._disturbances, self._cost, feasible, lambda: estimate.effort >= end)
        with self._effort.interruptible():
            return search.run(nodes, is_exchangeable)
        return nodes  # Ctrl-C has ended the search.

    def _keeps_reserves(self, nodes: Ints) -> bool:
        """Return whether a drain fails no Job, and leaves the total headroom and nodes that suit the CronJobs."""
        cluster = self._cluster
        is_open = cluster.nodes.alive.copy()
        is_open[nodes] = False
        fragile_nodes = cluster.state.pod_node[self._fragile]
        evicted_fragile = self._fragile[~is_open[fragile_nodes]]
        if cluster.beyond_retries(evicted_fragile):
            return False
        return self._reserves.is_kept_in_total(is_open) and self._reserves.cron_jobs.may_fit(is_open)

    def _survives_like(self, nodes: Ints, original: Ints) -> bool:
        """Return whether the loss of each failure domain causes no more blame after `nodes` than after `original`."""
        domain_of = self._reserves.domain_of
        orders = self._estimate.simulated

        def stranded(drained: Ints, domain: int) -> float:
            lost = np.setdiff1d(np.flatnonzero(domain_of == domain), drained)
            return float(self._estimate.blame(np.append(drained, lost), orders).sum())

        domains = np.unique(np.delete(domain_of, nodes))
        if len(domains) > _MAX_ESTIMATED_LOSSES:
            return True
        return all(
            stranded(nodes, domain) <= stranded(original, domain) + TOLERANCE
            for domain in domains[domains >= 0].tolist()
        )

    def _protect_jobs(self, closed: Mask) -> None:
        """Of a Job that cannot lose all its pods, evict only those that the verified plan moves."""
        owners = self._cluster.state.pod_owner[self._rows]
        fragile_jobs = owners[self._cluster.beyond_retries(self._rows)]
        homes = self._home[np.isin(owners, fragile_jobs)]
        self._is_optional[homes] &= closed[homes]

    def _protect_cron_jobs(self, closed: Mask) -> None:
        """Keep the walks away from enough of the verified plan's nodes to hold each CronJob."""
        cron_jobs = self._reserves.cron_jobs
        staying = self._cluster.nodes.alive & ~closed
        held = cron_jobs.held_on(staying, cron_jobs.needed)  # by resource and node
        self._is_optional &= ~held.any(axis=0)

    def _largest_pods_first(self, nodes: Ints) -> Ints:
        """Sort nodes by their largest pod. The model numbers its pods from the largest down."""
        first_pod = np.full(len(self._cost), len(self._home))
        np.minimum.at(first_pod, self._home, np.arange(len(self._home)))
        return nodes[np.argsort(first_pod[nodes], kind="stable")]

    def _promising(self, nodes: Ints, ceiling: float, walks: int) -> Ints:
        """Return a drain that costs at most `ceiling`, and in whose estimate no pod fails."""
        # Drop nodes until no pod fails, let walks add nodes again, and then test the drain in shuffled orders.
        with self._effort.interruptible():
            while True:
                blame = self._estimate.blame(nodes, self._orders)
                if not blame.any():
                    break
                nodes = self._relieved(nodes, blame)
        if walks and not self._effort.interrupted:
            nodes = self._enlarged(nodes, ceiling, walks)
        nodes = self._robust(nodes, ceiling, may_walk=walks > 0)
        # A drain that had to stay below the ceiling has little free capacity left.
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
                # Aim to gain `step`, but at most half of the distance to the ceiling.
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
        """Return a drain without some of its blamed nodes."""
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

    def _exclude_unevaluated(self, may_go: Mask) -> None:
        """Keep the nodes of the workloads whose new pods cannot be evaluated. Halving finds those workloads."""
        names = [self._cluster.subject(row) for row in self._rows.tolist()]
        _, workload_of_pod = np.unique(names, return_inverse=True)
        groups = [np.unique(workload_of_pod)]
        while groups:
            group = groups.pop()
            pods = np.isin(workload_of_pod, group)
            if not may_go[self._home[pods]].any() or not self._cluster.unevaluated(self._rows[pods]):
                continue
            if len(group) == 1:
                may_go[self._home[pods]] = False
            else:
                groups += np.array_split(group, 2)
