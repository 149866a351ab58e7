"""Find the nodes that can go together while the pods of the other nodes stay.

`Consolidation.plan` has three stages:

1. A fast search on a simplified model finds a cheap set of nodes that holds all pods, and a lower bound on that cost.
2. The policy's real filters verify the solution. Where they reject a pod, more nodes are kept.
3. The solution chooses each pod's destination, which kubectl cannot do. So `DrainSearch` finds the nodes that a plain
   drain can empty, with the scheduler choosing.

An open node stays, a closed node goes, and an optional node is one that may go. A pod's home is its current node.
"Room" is free capacity. Nodes are numbered by their rows in the cluster state. Pods are numbered as in the model, and
`Consolidation._rows` gives the state's row of each.
"""

import math
from collections.abc import Collection
from dataclasses import replace
from functools import partial
from typing import Final, NamedTuple

import numpy as np

from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import NodeColumns
from k8slab.domain.notices import Notice
from k8slab.kernels.plans.search import Fleet, first_stranded, new_search
from k8slab.operations.plans.answers import ConsolidationPlan
from k8slab.operations.plans.answers.disruptions import Disruptions
from k8slab.operations.plans.bounds import (
    Solution,
    cheapest_cover,
    checked_bound,
    demands,
    exact_removal,
    supply_matrix,
)
from k8slab.operations.plans.commands.steps import LEAST_MINUTES
from k8slab.operations.plans.drains import ConfirmedDrain, DrainSearch
from k8slab.operations.plans.effort import TOLERANCE, Effort
from k8slab.operations.plans.given_up import given_up, risks
from k8slab.operations.plans.limits import UNPRICED_TYPE, Cause, limits_frame, nodes_left_alone, why_open
from k8slab.operations.plans.model import read_problem
from k8slab.operations.plans.new_nodes.node_caveats import price_caveats
from k8slab.operations.plans.reserves import Reserves
from k8slab.operations.plans.settled import Settled
from k8slab.operations.plans.sizing.trial import Trial
from k8slab.operations.plans.verification import Verifier
from k8slab.operations.removal.drain_blockers import WORDING, BlockCause
from k8slab.operations.what_if import caveats
from k8slab.operations.what_if.steady_state import SteadyState
from k8slab.simulation.node_autoscaling.instance_catalogue import InstanceCatalogue
from k8slab.units import counted

# By how much of a node's cost the search prefers to keep the node with the most room, and the one with the most pods.
_PREFER_LARGE: Final = 0.3
_PREFER_BUSY: Final = 0.05
# With prices, these preferences are this many times weaker.
_WEAKER_WITH_PRICES: Final = 10
# The most rejected pods of one verification whose cause is looked up.
_MAX_EXPLAINED: Final = 50
# The share of the nodes of the rejected pods that stays before the next verification. The room for a CronJob displaces
# few pods from many nodes.
_KEPT_SHARE: Final = 1 / 2
_KEPT_SHARE_FOR_CRON_JOBS: Final = 1 / 8
# The most further searches. The search does not see that moved pods take the room for a CronJob.
_SEARCHES_WITH_CRON_JOBS: Final = 2
_VIRTUAL: Final = Cause("it is a virtual node")
_NEEDED_BY_CRON_JOB: Final = "the next run of this CronJob needs the node"
_NOT_DRAINABLE: Final = Cause("it could go with chosen destinations, but no drain of it was verified")
_NEEDED_IN_REPLAY: Final = Cause("the replay of the new requests needs it")


class _Verified(NamedTuple):
    """A solution that passes the filters, and its moved pods in an order in which each passes them."""

    solution: Solution
    moved: Ints


def consolidate(
    cluster: Settled,
    prices: InstanceCatalogue | None,
    effort: Effort,
    reserves: Reserves,
    trial: Trial | None,
) -> ConsolidationPlan:
    """Return the plan of `ClusterWhatIf.consolidate`. With a trial, it keeps the nodes that the replay needs."""
    reserves.require_second_zone()
    plan = first = Consolidation(cluster, prices, effort, reserves).plan()
    if trial is None:
        return plan
    # The trial replays the usage history on the nodes that remain. While it needs some of the drained nodes, keep those
    # and plan again among the others.
    costs = np.zeros(len(cluster.nodes)) if prices is None else cluster.prices(prices)
    needed: list[str] = []
    while True:
        cheapest_first = sorted(plan.drainable, key=lambda name: costs[cluster.state.node_row(name)])
        more = effort.verify(partial(trial.needed_nodes, cluster, plan.drainable, cheapest_first))
        if not more:
            break
        needed += more
        remaining = set(plan.drainable) - set(more)
        plan = Consolidation(cluster, prices, effort, reserves, only=remaining, needed=needed).plan()
    # The bound of a search among fewer nodes does not hold for all plans.
    return replace(plan, bound=first.bound, replayed=trial.result(len(needed)), interrupted=effort.interrupted)


class Consolidation:
    """One search for a consolidation. A node costs its price, or 1 without a catalog.

    only   : the nodes that may go, if not all may
    needed : the other nodes that stay because a replay needs them
    """

    def __init__(
        self,
        cluster: Settled,
        prices: InstanceCatalogue | None,
        effort: Effort,
        reserves: Reserves,
        *,
        only: Collection[str] | None = None,
        needed: Collection[str] = (),
    ) -> None:
        self._cluster = cluster
        self._reserves = reserves
        self._effort = effort
        self._catalogue = prices
        self._has_prices = prices is not None
        # By node, whether it may go. Virtual nodes and nodes with a drain blocker may not.
        self._is_optional = cluster.machines.copy()
        self._is_optional[[item.node for item in cluster.blockers]] = False
        cost = np.ones(len(cluster.nodes)) if prices is None else cluster.prices(prices)
        self._left_alone = dict.fromkeys(np.flatnonzero(np.isnan(cost)).tolist(), UNPRICED_TYPE)
        self._left_alone |= nodes_left_alone(cluster, prices)
        self._is_optional[list(self._left_alone)] = False
        self._needed = [cluster.state.node_row(name) for name in needed]
        if only is not None:
            self._is_optional &= [name in only for name in cluster.nodes.names]
        # A node that must stay costs 0, because it is the same in every solution.
        self._cost = np.where(self._is_optional, cost, 0.0)
        # The model has the pods that may have to move. All other pods only reduce the capacity of their nodes.
        rows = self._movable_rows()
        home = cluster.state.pod_node[rows].astype(np.int64)
        self._problem = read_problem(cluster.policy, self._without(rows), cluster.state.pod_columns(rows), home)
        self._rows = rows[self._problem.order]
        # The nodes as the search sees them. `_best_verified` narrows the optional ones for its further searches.
        self._fleet = self._new_fleet()
        # By node, why a verification has kept it. `_verified` and its helpers write this, and `_causes` reads it.
        self._rejections: dict[int, Cause] = {}

    def _movable_rows(self) -> Ints:
        """Return the state rows of the pods that may have to move."""
        cluster = self._cluster
        rows = cluster.relocating
        if self._reserves.survive:
            # The nodes that must stay can be lost too, so every pod of a workload may have to move.
            has_workload = [bool(cluster.pods[row].workload) for row in rows.tolist()]
            return np.asarray(rows[has_workload])
        nodes = cluster.state.pod_node[rows]
        return np.asarray(rows[self._is_optional[nodes]])

    def plan(self) -> ConsolidationPlan:
        """Search, verify the result, and find the nodes that a plain drain empties."""
        cluster = self._cluster
        found, lowest_cost = self._search()
        best, moved = self._best_verified(found)
        no_drain = ConfirmedDrain(np.zeros(0, dtype=np.int64), None, None, ())
        self._effort.unsimulated = partial(self._answer, _Verified(best, moved), no_drain, lowest_cost)
        reserves = self._reserves
        search = DrainSearch(cluster, self._problem, self._rows, self._cost, self._is_optional, self._effort, reserves)
        closed_by_search = cluster.nodes.alive & ~best.is_open
        drain = search.run(closed_by_search)
        return self._answer(self._as_drained(drain, best) or _Verified(best, moved), drain, lowest_cost)

    def _answer(self, verified: _Verified, drain: ConfirmedDrain, lowest_cost: float) -> ConsolidationPlan:
        cluster = self._cluster
        reserves = self._reserves
        best, moved = verified
        closed = cluster.nodes.alive & ~best.is_open
        end = None if drain.rehearsal is None else drain.rehearsal.end
        stranded = reserves.stranded(end)
        disruptions = Disruptions() if drain.rehearsal is None else drain.rehearsal.disruptions
        names = cluster.nodes.names
        rows = self._rows[moved]
        saving = float(self._cost[closed].sum())
        cost = float(self._cost[~closed].sum())
        # The most that any plan can save: this saving, plus the distance of the remaining cost from its lower bound.
        bound = saving + (cost - checked_bound(lowest_cost, cost))
        drain_saving = float(self._cost[drain.nodes].sum())
        unpriced = cluster.unpriced(self._catalogue, np.union1d(np.flatnonzero(closed), drain.nodes))
        is_priced = ~np.isin(list(names), unpriced)
        return ConsolidationPlan(
            question="Which nodes can go together?",
            inputs=cluster.baseline.inputs() | {"effort": self._effort.factor},
            notices=tuple(dict.fromkeys([*cluster.notices(), *drain.notices, *self._caveats(drain.nodes)])),
            unevaluated=tuple(dict.fromkeys(cluster.unevaluated(rows) or drain.unevaluated)),
            moves=cluster.moves(rows, [names[node] for node in best.node_of[moved].tolist()]),
            usage=cluster.usage_after(rows, best.node_of[moved], best.is_open),
            limits=limits_frame(self._causes(self._after(drain), closed), names),
            interrupted=self._effort.interrupted,
            removed=[names[node] for node in np.flatnonzero(closed).tolist()],
            drainable=[names[node] for node in drain.nodes.tolist()],
            bound=bound if self._has_prices else round(bound),
            saving_per_hour=saving if self._has_prices and is_priced[closed].all() else None,
            drain_saving_per_hour=drain_saving if self._has_prices and is_priced[drain.nodes].all() else None,
            unpriced=unpriced,
            drain=drain.answer,
            order_dependent=[],
            orders=0 if drain.rehearsal is None else drain.rehearsal.orders,
            disruptions=disruptions,
            timeout_minutes=LEAST_MINUTES if drain.rehearsal is None else drain.rehearsal.timeout_minutes,
            rejected_harm=drain.last_harm,
            headroom=reserves.headroom,
            survive=reserves.survive,
            stranded=stranded,
            already_stranded=stranded,
            given_up=() if end is None else (*risks(disruptions), *self._given_up(end)),
        )

    def _best_verified(self, found: Solution) -> _Verified:
        """Return the result of `_verified` for a solution, or for a later search if that keeps fewer nodes."""
        results = [self._verified(found)]
        further_searches = _SEARCHES_WITH_CRON_JOBS if self._reserves.cron_jobs.needed else 1
        for _ in range(further_searches):
            # The nodes that the last search closed, but that its verification had to keep.
            verified, _moved = results[-1]
            rejected = verified.is_open & ~found.is_open
            if not rejected.any() or self._effort.interrupted:
                break
            # A rule that the search does not know keeps these nodes. Other nodes may be able to go in their place.
            self._fleet = self._fleet._replace(is_optional=self._fleet.is_optional & ~rejected)
            found, _lowest = self._search()
            results.append(self._verified(found))
        costs = [self._cost[solution.is_open].sum() for solution, _moved in results]
        return results[costs.index(min(costs))]

    def _as_drained(self, drain: ConfirmedDrain, best: Solution) -> _Verified | None:
        """Return the result of `_verified` for the nodes that the drain leaves, if they should replace `best`.

        They should if they differ from the nodes of `best`, cost no more, and pass the verification unchanged.
        """
        after = self._after(drain)
        saves_less = self._cost[after.is_open].sum() > self._cost[best.is_open].sum() + TOLERANCE
        if drain.answer is None or saves_less or (after.is_open == best.is_open).all():
            return None
        verified = self._verified(after)
        return verified if (verified.solution.is_open == after.is_open).all() else None

    def _after(self, drain: ConfirmedDrain) -> Solution:
        """Return the nodes that a drain leaves, with the pods where the scheduler puts them."""
        cluster = self._cluster
        is_open = cluster.nodes.alive.copy()
        is_open[drain.nodes] = False
        if drain.answer is None:
            return Solution(self._problem.model.home, is_open)
        landed = dict(zip(drain.answer.moved["pod"], drain.answer.moved["to_node"], strict=True))
        pods = [cluster.pods[row] for row in self._rows.tolist()]
        node_of = np.array([cluster.state.node_row(landed.get(pod.name, pod.node)) for pod in pods], dtype=np.int64)
        return Solution(node_of, is_open)

    def _given_up(self, end: SteadyState) -> tuple[Notice, ...]:
        cron_jobs = self._reserves.cron_jobs
        return *given_up(self._cluster, self._problem, self._rows, end), *cron_jobs.given_up(cron_jobs.missing_at(end))

    def _kept_for_cron_jobs(self, is_open: Mask) -> dict[int, str]:
        """Return the optional open nodes without which a CronJob has too little room, each with such a CronJob."""
        cron_jobs = self._reserves.cron_jobs
        kept: dict[int, str] = {}
        for name, count in cron_jobs.needed.items():
            capacity = cron_jobs.capacity_now[name]
            # By node: whether the other open nodes together hold fewer than `count` pods of the CronJob.
            is_needed = is_open & self._is_optional & (capacity[is_open].sum() - capacity < count)
            kept |= dict.fromkeys(np.flatnonzero(is_needed).tolist(), name)
        return kept

    def _without(self, rows: Ints) -> NodeColumns:
        """Return the nodes without these pods, and without the headroom."""
        return self._reserves.subtracted_from(self._cluster.without(rows))

    def _new_fleet(self) -> Fleet:
        """Describe the nodes for the search. They form one group without a limit, and each demand is scaled to 1."""
        problem = self._problem
        model = problem.model
        nodes = len(self._cost)
        supply = supply_matrix(demands(problem, np.ones(len(self._rows), dtype=np.bool_)), nodes)
        supply = np.ascontiguousarray(np.hstack([supply, self._reserves.cron_jobs.supply()]))
        room = np.maximum(problem.room, 0) @ model.scale
        pods = np.bincount(model.home, minlength=nodes)
        preference = _PREFER_LARGE * room / max(room.max(), TOLERANCE) + _PREFER_BUSY * pods / pods.max(initial=1)
        return Fleet(
            cost=self._cost,
            guide=self._cost * (1 - (preference / _WEAKER_WITH_PRICES if self._has_prices else preference)),
            is_optional=self._is_optional,
            supply=supply,
            demand=np.ones(supply.shape[1]),
            group_of=np.zeros(nodes, dtype=np.int64),
            group_limit=np.array([nodes]),
            failure_domain=self._reserves.domain_of,
            domains=int(self._reserves.domain_of.max()) + 1,
            is_exempt=np.zeros(len(self._rows), dtype=np.bool_),
        )

    def _search(self) -> tuple[Solution, float]:
        """Return the best solution that was found, and a lower bound on the cost of the nodes that stay."""
        problem = self._problem
        fleet = self._fleet
        model = problem.model
        alive = self._cluster.nodes.alive
        packing = problem.packing(model.home, alive, self._effort.seed)
        search = new_search(fleet, packing)
        if fleet.domains:
            # Exempt the pods that cannot survive a loss now either. `first_stranded` exempts pods only if it is given
            # spare nodes, so it gets one that is open already, which adds no capacity.
            first_stranded(model, packing, fleet, search, 0, np.flatnonzero(alive)[:1])
        lowest = 0.0
        with self._effort.interruptible():
            # A linear program gives the lower bound. It must keep the nodes that are not optional, and may keep any.
            cover = cheapest_cover(
                fleet.cost, fleet.supply, (alive & ~fleet.is_optional).astype(float), alive.astype(float)
            )
            lowest = self._rounded(cover.bound)
            room = np.maximum(problem.room, 0) @ model.scale
            load = np.bincount(model.home, model.size[model.class_of], minlength=len(room))
            # The order in which to try closing nodes. `lexsort` sorts by its last key first: the nodes that the linear
            # program does without, then the highest cost per unit of room, and then the lowest load.
            order = np.lexsort((load, -fleet.cost / (room + TOLERANCE), np.round(cover.counts)))
            self._effort.improve(model, packing, fleet, search, order[fleet.is_optional[order]], lowest)
        best = Solution(search.best_nodes, search.best_open)
        # If a gap to the bound remains, an integer program may close it. Its solution ignores the loss of nodes or
        # zones, so with failure domains only its bound is used.
        if search.best_cost[0] > lowest + TOLERANCE and not self._effort.interrupted:
            with self._effort.interruptible():
                bound, exact = exact_removal(problem, fleet.cost, fleet.is_optional)
                lowest = max(lowest, self._rounded(bound))
                if exact is not None and not fleet.domains:
                    exact = self._verified(exact._replace(is_open=exact.is_open & alive)).solution
                    best = min(best, exact, key=lambda item: fleet.cost[item.is_open].sum())
        return best, lowest

    def _rounded(self, bound: float) -> float:
        """Round a lower bound up if it counts nodes."""
        return bound if self._has_prices else math.ceil(bound - TOLERANCE)

    def _verified(self, solution: Solution) -> _Verified:
        """Return a solution that passes the filters and has room for the CronJobs.

        While a CronJob lacks room, each round sets more capacity aside for it, which the moved pods may not use. If
        there is no more to set aside, the round keeps more nodes instead. It then verifies the moves again.
        """
        cron_jobs = self._reserves.cron_jobs
        held = np.zeros_like(self._cluster.nodes.allocatable)  # by resource and node, the capacity that is set aside
        solution, moved = self._filtered(solution, held)
        while cron_jobs.needed and not solution.is_open[self._is_optional].all():
            after = self._cluster.after_moves(self._rows[moved], solution.node_of[moved])
            missing = cron_jobs.required(cron_jobs.missing(after, solution.is_open))
            if not missing:
                break
            name, pods = missing.most_common(1)[0]
            was_open = solution.is_open.copy()
            now_held = np.maximum(held, cron_jobs.held_on(solution.is_open, missing))
            if (now_held == held).all():
                solution.is_open[self._more_for_cron_job(name, pods, was_open)] = True
            held = now_held
            solution, moved = self._filtered(solution, held)
            newly_kept = np.flatnonzero(solution.is_open & ~was_open).tolist()
            self._rejections |= dict.fromkeys(newly_kept, Cause(_NEEDED_BY_CRON_JOB, name))
        return _Verified(solution, moved)

    def _filtered(self, solution: Solution, held: Ints) -> _Verified:
        """Return a solution that passes the filters. Each round tries all moves, and keeps more nodes if some fail.

        held : int64[R, N]  the resources that the moved pods may not use
        """
        cluster = self._cluster
        home = self._problem.model.home
        is_open = self._with_total_headroom(solution.is_open)
        while True:
            # `rows` and `homes` are by position in `moved`. `rejected` and the keys of `reasons` are such positions.
            moved = np.flatnonzero(~is_open[home])
            rows = self._rows[moved]
            homes = home[moved]
            if rejected := cluster.beyond_retries(rows):
                reasons = dict.fromkeys(rejected, WORDING[BlockCause.JOB_FAILS].text)
            else:
                verifier = self._verifier(rows, held)
                rejected = verifier.place(range(len(moved)), solution.node_of[moved], is_open)
                if not rejected:
                    node_of = home.copy()
                    node_of[moved] = verifier.node_of
                    return _Verified(Solution(node_of, is_open), moved[verifier.sequence])
                reasons = {pod: verifier.obstacle(pod, is_open) for pod in rejected[:_MAX_EXPLAINED]}
            for position, reason in reasons.items():
                self._rejections[int(homes[position])] = Cause(reason, cluster.subject(int(rows[position])))
            # Keep only a share of the rejected pods' nodes, because each can also take rejected pods from the others.
            rejected_homes = np.unique(homes[rejected])
            share = _KEPT_SHARE_FOR_CRON_JOBS if held.any() else _KEPT_SHARE
            kept_count = math.ceil(len(rejected_homes) * share)
            is_open[rejected_homes[:kept_count]] = True

    def _verifier(self, rows: Ints, held: Ints) -> Verifier:
        """Return a verifier for the moves of the pods in `rows`, on nodes that lack the resources `held`."""
        nodes = self._without(rows)
        reduced = replace(nodes, allocatable=nodes.allocatable - held)
        return Verifier(self._cluster.policy, reduced, self._cluster.state.pod_columns(rows))

    def _more_for_cron_job(self, name: str, pods: int, is_open: Mask) -> Ints:
        """Return further nodes to keep, at least one, that together have room for `pods` pods of a CronJob."""
        closed = np.flatnonzero(self._is_optional & ~is_open)
        capacity = np.minimum(self._reserves.cron_jobs.capacity_now[name][closed], pods)
        # Take the nodes by their cost per pod until their capacities add up to enough. The tolerances avoid a division
        # by zero, and put the nodes without any capacity last.
        order = np.argsort((self._cost[closed] + TOLERANCE) / (capacity + TOLERANCE**2), kind="stable")
        enough = np.searchsorted(np.cumsum(capacity[order]), min(pods, capacity.sum())) + 1
        return closed[order[:enough]]

    def _with_total_headroom(self, is_open: Mask) -> Mask:
        """Return `is_open` with further nodes, largest first, until all open nodes together have the headroom.

        The search keeps the headroom only on nodes that receive pods. Nodes that are full already count in this total.
        """
        is_open = is_open.copy()
        closed = np.flatnonzero(self._cluster.nodes.alive & ~is_open)
        room = self._problem.room[closed] @ self._problem.model.scale
        for node in closed[np.argsort(-room, kind="stable")].tolist():
            if self._reserves.is_kept_in_total(is_open):
                break
            is_open[node] = True
            self._rejections[node] = Cause("the other nodes together would have less than the headroom")
        return is_open

    def _causes(self, after: Solution, removable: Mask) -> dict[int, Cause]:
        """Return why each node stays after the drain. The nodes `removable` could go with chosen destinations."""
        cluster = self._cluster
        packing = self._problem.packing(after.node_of, after.is_open, self._effort.seed)
        causes = why_open(self._problem, packing, self._fleet, lambda pod: cluster.subject(int(self._rows[pod])))
        survives = f" that survives the loss of a {self._reserves.survive}" if self._reserves.survive else ""
        unknown = Cause(f"the search found no verified plan without it{survives}")
        # The first two loops only fill gaps. The causes after them are more certain, and overwrite earlier ones.
        for node, name in self._kept_for_cron_jobs(after.is_open).items():
            causes.setdefault(node, Cause(_NEEDED_BY_CRON_JOB, name))
        for node in np.flatnonzero(after.is_open & self._is_optional).tolist():
            causes.setdefault(node, _NOT_DRAINABLE if removable[node] else self._rejections.get(node, unknown))
        causes |= dict.fromkeys(self._needed, _NEEDED_IN_REPLAY)
        causes |= self._left_alone
        # In reverse, so that the first blocker of a node wins.
        for item in reversed(cluster.blockers):
            causes[item.node] = Cause(
                item.text_with_hint, cluster.subject(item.pod) if item.pod in cluster.pods else ""
            )
        causes |= dict.fromkeys(np.flatnonzero(cluster.nodes.alive & ~cluster.machines).tolist(), _VIRTUAL)
        return causes

    def _caveats(self, drained: Ints) -> list[Notice]:
        cluster = self._cluster
        found = [] if cluster.baseline.dump.of("PodDisruptionBudget") else [caveats.NO_BUDGETS]
        if count := len(cluster.pending):
            message = f"The plan leaves no room for {counted(count, 'pod')} that cannot be scheduled now."
            found.append(Notice("already-pending", message, count))
        if self._reserves.survive and (count := int((cluster.nodes.alive & ~cluster.machines).sum())):
            message = f"The loss of {counted(count, 'virtual node')} is left out, since the provider replaces those."
            found.append(Notice("virtual-nodes", message, count))
        found += self._reserves.cron_jobs.caveats()
        if self._catalogue is not None:
            found += price_caveats(cluster, self._catalogue, drained)
        return found
