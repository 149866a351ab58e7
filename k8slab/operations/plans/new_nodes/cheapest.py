"""Find the cheapest new nodes for all pods.

A kind is an instance type in one zone and node pool (see `node_kinds`), and is identified by its index in
`Offers.kinds`. The search has four steps:

1. A cover of the pods' total demand (see `bounds`) suggests how many nodes of each kind are needed.
2. The candidates are these nodes and some more. A candidate is open if the plan uses it. Greedy placement and then
   annealing choose the open candidates.
3. Each open node shrinks to the cheapest kind that still holds its pods.
4. The scheduler's filters verify the placement, and further candidates open for the pods that they reject.

If the result is far from its bound, steps 2 to 4 are repeated from the current kinds, and from the largest ones. Last,
the current nodes become candidates too, which keep their pods, and win at the same price.

`node_search` has step 1 and the greedy placement, and `verified_nodes` has steps 3 and 4.

In every `Problem` here, the new nodes come first, and the existing nodes that stay follow them. See `plans.model` for
the classes and masks of a problem.
"""

from collections import defaultdict
from copy import copy
from dataclasses import replace
from typing import Final

import numpy as np
import pandas as pd

from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.notices import Notice
from k8slab.errors import InputError
from k8slab.kernels.plans.search import new_search
from k8slab.operations.plans.answers import CheapestNodesPlan
from k8slab.operations.plans.bounds import checked_bound, supply_matrix
from k8slab.operations.plans.cron_jobs import NO_ROOM
from k8slab.operations.plans.effort import TOLERANCE, Effort
from k8slab.operations.plans.limits import Cause, limits_frame, nodes_left_alone, why_open
from k8slab.operations.plans.model import Problem
from k8slab.operations.plans.new_nodes.cron_job_nodes import CronJobRoom
from k8slab.operations.plans.new_nodes.current_nodes import QUESTION, CurrentNodes
from k8slab.operations.plans.new_nodes.matching_nodes import matching_nodes, substitutes
from k8slab.operations.plans.new_nodes.migration import Migration
from k8slab.operations.plans.new_nodes.node_caveats import node_caveats, price_caveats, type_caveats
from k8slab.operations.plans.new_nodes.node_search import (
    Candidates,
    NodeSearch,
    Survive,
    allows_any,
)
from k8slab.operations.plans.new_nodes.offers import Offers
from k8slab.operations.plans.new_nodes.spare_nodes import NodeKind
from k8slab.operations.plans.new_nodes.type_limit import GroupTypes
from k8slab.operations.plans.new_nodes.verified_nodes import (
    Verified,
    shrink_and_verify,
    unplaced_pods,
    verify,
)
from k8slab.operations.plans.settled import Settled, usage, with_pods
from k8slab.operations.plans.sizing.trial import Trial
from k8slab.operations.removal.drain_blockers import WORDING, BlockCause
from k8slab.simulation.node_autoscaling.instance_catalogue import InstanceCatalogue

# A spare node for the drain may be the most economical kind up to each of these shares of the plan's highest price.
_SPARE_PRICES: Final = (1, 1 / 2, 1 / 4, 1 / 8)
# A result that exceeds its bound by a larger factor than this gets a second search, or also a third.
_NEAR_BOUND: Final = 1.03
_FAR_FROM_BOUND: Final = 1.3
# A current node is well used if it costs at most this many times as much as its pods do on the cheapest nodes.
_WELL_USED: Final = 1.15
_IRREPLACEABLE: Final = "the node stays, because no new node has the size, labels, volume or devices for its pod"


def _lost_runs(plan: CheapestNodesPlan) -> int:
    """Return the number of CronJobs for whose next run a plan leaves no room."""
    return sum(notice.count for notice in plan.given_up if notice.code == NO_ROOM)


class CheapestNodes:
    """One search for new nodes. Call `plan`, then `with_migration` on its result, and optionally `with_type_limit`."""

    def __init__(
        self, cluster: Settled, catalogue: InstanceCatalogue, headroom: float, survive: Survive | None, effort: Effort
    ) -> None:
        self._original = cluster
        self._catalogue = catalogue
        self._headroom = headroom
        self._survive = survive
        self._effort = effort
        offers = Offers(cluster, catalogue, headroom)
        if not offers.kinds:
            raise InputError(f"no instance type of {catalogue.source} has room for the cluster's DaemonSet pods")
        if survive is Survive.ZONE and len({kind.zone for kind in offers.kinds}) == 1:
            raise InputError("the nodes are in one zone, so no plan survives its loss; expected at least two zones")
        self._use(offers)
        # By name, the existing nodes that stay because no new node suits one of their pods, or that are left alone.
        self._kept = self._irreplaceable(self._search.one_of_each)
        if self._kept:
            offers.keep(self._kept)
            self._use(offers)
        self._kept |= {cluster.nodes.names[node]: cause for node, cause in nodes_left_alone(cluster, catalogue).items()}

    def _use(self, offers: Offers) -> None:
        """Start a search among these offers."""
        self._search = NodeSearch(offers, self._catalogue, self._survive, self._effort)
        self._matching = matching_nodes(self._original, offers, self._search.one_of_each)
        self._chosen_kinds: Ints = np.zeros(0, dtype=np.int64)  # the kinds of the latest plan
        self._gentle: Verified | None = None  # a result that may cost more, but moves few pods

    def plan(self) -> CheapestNodesPlan:
        """Search, and verify the result."""
        found, bound = self._improved(self._search.first_solution(self._search.one_of_each))
        for start, factor in (
            (self._search.like_current_nodes, _NEAR_BOUND),
            (self._search.largest_first, _FAR_FROM_BOUND),
        ):
            if self._search.price[found.candidates.kinds[found.chosen]].sum() > factor * bound:
                found, bound = min((found, bound), self._improved(start()), key=lambda result: result[0].rank())
        if self._matching:
            refined, self._gentle = self._with_current_nodes(found)
            most_kept_first = sorted((refined, self._gentle), key=Verified.pods_to_move)
            found = min(*most_kept_first, found, key=Verified.rank)
        return self._answer(found, bound)

    def _with_current_nodes(self, found: Verified) -> tuple[Verified, Verified]:
        """Return two results in which current nodes keep their pods: the cheapest, and one that moves few."""
        old = found.candidates
        kinds = np.append(old.kinds, list(self._matching.values()))
        numbers = {name: number for number, name in enumerate(self._matching, start=len(old.kinds))}
        problem = self._search.problem(kinds, numbers)
        home = problem.model.home
        order = np.argsort(old.problem.order)[problem.order]
        node_of = found.node_of()[order]
        is_chosen = np.isin(np.arange(len(problem.room)), found.chosen)
        fleet = self._search.new_fleet(problem, kinds)._replace(is_exempt=old.fleet.is_exempt[order])
        fleet = self._search.with_demands(fleet, problem, kinds, node_of >= 0)
        # The preference grows with a node's pods, and falls in the order of `_matching`.
        preference = np.zeros(len(problem.room))
        preference[len(old.kinds) : len(kinds)] = np.linspace(1, 0.5, len(numbers))
        preference *= 1 + np.bincount(home[home >= 0], minlength=len(preference))
        cost = fleet.cost - TOLERANCE * preference / preference.max()
        sizes = problem.model.size[problem.model.class_of]
        shares = np.bincount(home[home >= 0], sizes[home >= 0] / sizes.sum(), len(cost))
        is_well_used = fleet.cost < _WELL_USED * shares * fleet.cost[is_chosen].sum()
        # New nodes are closed first, so that they do not take the pods of current ones for no gain.
        in_turn = np.lexsort((-self._search.kind_economy[kinds], preference[: len(kinds)]))

        def refined(nodes: Ints, is_open: Mask, is_optional: Mask) -> Verified:
            biased = fleet._replace(cost=cost, guide=cost, is_optional=is_optional)
            packing = problem.packing(nodes, is_open, self._effort.seed)
            search = new_search(biased, packing)
            first = in_turn[(is_open & is_optional)[in_turn]]
            self._effort.improve(problem.model, packing, biased, search, first, bound=None)
            by_type = np.bincount(fleet.group_of, search.best_open, len(self._search.limit))
            if (search.best_open == is_chosen).all() or (by_type > self._search.limit).any():
                return found
            packing = problem.packing(search.best_nodes, search.best_open, self._effort.seed)
            return verify(self._search, Candidates(kinds, old.spare, old.rows[order], problem, packing, fleet, search))

        at_home = np.where(home < 0, node_of, home)
        gentle = refined(at_home, is_chosen | (preference > 0), fleet.is_optional & ~is_well_used)
        return refined(node_of, is_chosen, fleet.is_optional), gentle

    def _improved(self, candidates: Candidates) -> tuple[Verified, float]:
        """Return the verified result of annealing a first placement, and a lower bound on its price."""
        problem = candidates.problem
        bound = self._search.bound(candidates, self._search.one_of_each)
        packing = candidates.packing
        # The search first tries to close the open candidates, the least economical first.
        first = candidates.spare[packing.is_open[candidates.spare]][::-1].copy()
        self._effort.improve(problem.model, packing, candidates.fleet, candidates.search, first, bound)
        packing = problem.packing(candidates.search.best_nodes, candidates.search.best_open, self._effort.seed)
        return shrink_and_verify(self._search, candidates._replace(packing=packing)), bound

    def with_type_limit(
        self, plan: CheapestNodesPlan, max_types: int, current: CurrentNodes, trial: Trial | None
    ) -> CheapestNodesPlan:
        """Return the best plan with at most so many types in each node group, from the result of `with_migration`."""
        groups = GroupTypes(self._search.offers.kinds)
        used = self._kinds_of(plan)
        limited = plan
        if groups.most_types(used) > max_types:
            limited, most_types = self._limited(groups, used, max_types, current, trial)
            if most_types > max_types:
                message = f"One node group gets {most_types} types, because no plan was found with at most {max_types}."
                limited = replace(limited, notices=(*limited.notices, Notice("type-limit", message)))
        # A plan that holds fewer pods, or gives up the room of a CronJob, is cheaper for that reason.
        holds_the_same = len(plan.unplaced) == len(limited.unplaced) and _lost_runs(plan) == _lost_runs(limited)
        is_comparable = holds_the_same and not (plan.unpriced or plan.harm or limited.harm)
        cost = max(limited.drain_cost_per_hour - plan.drain_cost_per_hour, 0.0) if is_comparable else None
        # The bound of a search among fewer types does not hold for all plans.
        bound = min(plan.bound, limited.cost_per_hour)
        return replace(limited, bound=bound, max_types=max_types, max_types_cost_per_hour=cost)

    def _limited(
        self, groups: GroupTypes, used: Ints, max_types: int, current: CurrentNodes, trial: Trial | None
    ) -> tuple[CheapestNodesPlan, int]:
        """Return the best plan of a few choices of types, and the most types that it has in a group."""
        choices = {mask.tobytes(): mask for mask in self._type_choices(groups, used, max_types)}
        found = []
        for is_offered in choices.values():
            search = copy(self)
            search._use(self._search.offers.only(is_offered))
            plan = search.with_migration(search.plan(), current, trial)
            found.append((plan, groups.most_types(self._kinds_of(plan))))

        def rank(item: tuple[CheapestNodesPlan, int]) -> tuple[int, int, bool, int, int, float]:
            plan, most_types = item
            excess = max(most_types, max_types)
            cost = plan.drain_cost_per_hour
            return len(plan.unplaced), len(plan.stranded), bool(plan.harm), excess, _lost_runs(plan), cost

        return min(found, key=rank)

    def _type_choices(self, groups: GroupTypes, used: Ints, max_types: int) -> list[Mask]:
        """Return the best types for the total demand: among those that the plan has, and among all candidates."""
        problem = self._search.one_of_each
        model = problem.model
        count = len(self._search.price)
        allowed = model.allowed[:, :count]
        supply = supply_matrix(self._search.first_demands(problem), len(problem.room))[:count]
        # `supply` is the share of each demand that one node meets. If a kind's lowest positive share is 0.3, then 4
        # nodes meet every demand that the kind can meet, and more are never needed.
        lowest_share = np.where(supply > 0, supply, 1).min(axis=1, initial=1)
        most = np.minimum(np.ceil(1 / lowest_share), self._search.limit[self._search.type_of])
        choices = []
        # `most * is_candidate` allows no nodes of the other kinds. `sets` has the masks that some candidate satisfies.
        for kinds in (used, np.append(used, np.flatnonzero(self._search.candidate_counts))):
            is_candidate = groups.like(kinds)
            sets = allowed[(allowed & is_candidate).any(axis=1)]
            choices.append(groups.cheapest(self._search.price, supply, most * is_candidate, sets, max_types))
        return choices

    def _kinds_of(self, plan: CheapestNodesPlan) -> Ints:
        """Return the kinds of the new and spare nodes of a plan."""
        if not plan.creates_nodes:
            return np.zeros(0, dtype=np.int64)
        frames = [plan.nodes] if plan.spare is None else [plan.nodes, plan.spare]
        used = {pair for frame in frames for pair in zip(frame["instance_type"], frame["like"], strict=True)}
        return np.flatnonzero([(kind.instance_type.name, kind.like) in used for kind in self._search.offers.kinds])

    def _irreplaceable(self, one_of_each: Problem) -> dict[str, Cause]:
        """Return the nodes with a pod that no new node suits, as with a local volume, unless all nodes have one."""
        model = one_of_each.model
        cluster = self._search.offers.cluster
        fits_no_kind = ~allows_any(model, model.allowed)
        rows = self._search.offers.rows[one_of_each.order][fits_no_kind]
        causes = {cluster.pods[row].node: Cause(_IRREPLACEABLE, cluster.subject(row)) for row in rows.tolist()}
        causes.pop("", None)  # A Pending pod has no node to keep.
        return causes if len(causes) < self._search.offers.replaced.sum() else {}

    def _answer(self, verified: Verified, bound: float) -> CheapestNodesPlan:
        offers = self._search.offers
        cluster = offers.cluster
        candidates = verified.candidates
        verifier = verified.verifier
        kinds = self._chosen_kinds = candidates.kinds[verified.chosen]
        placed = np.array(verifier.sequence, dtype=np.int64)
        rows = candidates.rows[placed]
        moves = cluster.moves(rows, [verified.names[node] for node in verifier.node_of[placed].tolist()])
        unplaced = unplaced_pods(self._search, candidates, verifier)
        stranded = [cluster.pods[row].name for row in candidates.rows[verified.stranded].tolist()]
        after = offers.nodes(kinds, verified.names, with_headroom=False)
        after = with_pods(after, cluster.state.pod_columns(rows).requests, verifier.node_of[placed])
        causes = why_open(
            candidates.problem,
            candidates.packing,
            candidates.fleet,
            lambda pod: cluster.subject(int(candidates.rows[pod])),
        )
        # Renumber the causes from candidates to the nodes of the plan, which the kept nodes follow.
        number_of = {node: number for number, node in enumerate(verified.chosen.tolist())}
        causes = {number_of[node]: cause for node, cause in causes.items() if node in number_of}
        causes |= dict(enumerate(self._kept.values(), start=len(verified.names)))
        cost = float(self._search.price[kinds].sum())
        current = float(self._original.prices(self._catalogue)[offers.replaced].sum())
        unpriced = self._original.unpriced(self._catalogue, np.flatnonzero(offers.replaced))
        return CheapestNodesPlan(
            question=QUESTION,
            inputs=self._original.baseline.inputs()
            | {"effort": self._effort.factor, "catalogue": self._catalogue.source},
            notices=(
                *self._original.notices(),
                *node_caveats(self._original, offers, after.take(np.arange(len(kinds)))),
                *price_caveats(self._original, self._catalogue, np.flatnonzero(offers.replaced)),
            ),
            unevaluated=tuple(cluster.unevaluated(rows)),
            moves=moves,
            usage=pd.concat([usage(self._original.nodes, "before"), usage(after, "after")], ignore_index=True),
            limits=limits_frame(causes, [*verified.names, *self._kept]),
            interrupted=self._effort.interrupted,
            nodes=self._node_frame(kinds, verified.names),
            cost_per_hour=cost,
            bound=checked_bound(bound, cost),
            current_cost_per_hour=None if unpriced else current,
            unpriced=unpriced,
            replaced=[self._original.nodes.names[node] for node in np.flatnonzero(offers.replaced).tolist()],
            kept=sorted(self._kept),
            not_recreated=moves.loc[moves["workload"] == "", "pod"].tolist(),
            unplaced=unplaced,
            stranded=stranded,
            headroom=self._headroom,
            survive=None if self._survive is None else self._survive.value,
        )

    def with_migration(
        self, plan: CheapestNodesPlan, current: CurrentNodes, trial: Trial | None = None
    ) -> CheapestNodesPlan:
        """Simulate the commands of the result of `plan`, and add the spare nodes that they need.

        The result creates no node if a consolidation of the current ones is no more expensive.
        """
        best = self._migrated(plan, trial)
        # A tight packing can need so many spare nodes that moving far fewer pods costs no more.
        evicted = best.moves["from_node"].isin(best.replaced).sum()
        if self._gentle is not None and 2 * self._gentle.pods_to_move() < evicted:
            highest = best.drain_cost_per_hour + TOLERANCE
            if self._gentle.rank() <= (len(plan.unplaced), len(plan.stranded), highest):
                other = self._migrated(self._answer(self._gentle, plan.bound), trial)
                best = other if other.commands and other.drain_cost_per_hour <= highest else best
        return current.or_cheaper(best)

    def _migrated(self, plan: CheapestNodesPlan, trial: Trial | None) -> CheapestNodesPlan:
        """Return the latest result of `_answer` with its spare nodes, and with the current nodes that match."""
        offers = self._search.offers
        chosen = self._chosen_kinds
        # By instance type, how many more nodes the catalog allows.
        allowance = self._search.limit - np.bincount(self._search.type_of[chosen], minlength=len(self._search.limit))
        room = CronJobRoom(self._original, offers, self._search.price)
        others = np.setdiff1d(np.union1d(self._spare_kinds(), room.kinds), chosen)
        kinds = np.append(chosen, others)
        names = [*plan.nodes["node"], *(f"spare-kind-{kind}" for kind in others.tolist())]
        new_nodes = {
            name: NodeKind(
                offers.model_name(kind),
                int(self._search.type_of[kind]),
                float(self._search.price[kind]),
                int(allowance[self._search.type_of[kind]]),
            )
            for name, kind in zip(names, kinds.tolist(), strict=True)
        }
        table = self._node_frame(kinds, names)
        by_number = dict(zip(kinds.tolist(), new_nodes.values(), strict=True))
        reusable = {name: by_number[kind] for name, kind in self._matching.items() if kind in by_number}
        planned = {name: new_nodes[name] for name in plan.nodes["node"]}
        # A loss was tested only with the pods where the search has put them.
        alike = substitutes(reusable, planned, plan.moves, exact=self._survive is not None)
        models = offers.cluster.baseline.dump
        # If the commands do harm while the matching nodes stay, all nodes are replaced.
        for staying, spare in ((alike, reusable), ({}, {})):
            renamed = {staying.get(name, name): kind for name, kind in new_nodes.items()}
            migration = Migration(self._original, plan._keeping(staying), models, renamed, table, self._effort, spare)
            best = migration.add_spare_nodes(room, by_number, trial)
            if not (best.harm and reusable):
                break
        used = [offers.kinds[kind] for kind in self._kinds_of(best).tolist()]
        notices = (*best.notices, *self._drain_blockers(best.replaced), *type_caveats(self._original, used))
        if best.remaining and best.unevaluated:
            rows = offers.rows[[offers.cluster.pods[row].node not in best.remaining for row in offers.rows.tolist()]]
            best = replace(best, unevaluated=tuple(offers.cluster.unevaluated(rows)))
        return replace(best, notices=notices)

    def _spare_kinds(self) -> Ints:
        """Return further kinds for spare nodes: in each pool of the plan, the most economical of several sizes."""
        chosen = self._chosen_kinds
        pools = np.unique([kind.like for kind in self._search.offers.kinds], return_inverse=True)[1]
        found = []
        for pool in np.unique(pools[chosen]).tolist():
            for share in _SPARE_PRICES:
                affordable = np.flatnonzero(
                    (pools == pool) & (self._search.price <= share * self._search.price[chosen].max())
                )
                found += affordable[np.argsort(self._search.kind_economy[affordable], kind="stable")[:1]].tolist()
        return np.setdiff1d(np.array(found, dtype=np.int64), chosen)

    def _node_frame(self, kinds: Ints, names: list[str]) -> pd.DataFrame:
        offers = [self._search.offers.kinds[kind] for kind in kinds.tolist()]
        frame = pd.DataFrame({"node": names}, dtype=object)
        frame["instance_type"] = [offer.instance_type.name for offer in offers]
        frame["zone"] = [offer.zone for offer in offers]
        frame["price_per_hour"] = self._search.price[kinds]
        frame["like"] = [offer.like for offer in offers]
        frame["group"] = [offer.group for offer in offers]
        frame["capacity_type"] = ["spot" if offer.is_spot else "on-demand" for offer in offers]
        return frame

    def _drain_blockers(self, drained: list[str]) -> list[Notice]:
        """Return what stands against emptying the old nodes. The new nodes do not depend on it."""
        cluster = self._original
        is_drained = np.isin(list(cluster.nodes.names), drained)
        pods: defaultdict[str, list[int]] = defaultdict(list)
        for item in cluster.blockers:
            if is_drained[item.node] and item.pod in cluster.pods and cluster.pods[item.pod].workload:
                pods[item.text].append(item.pod)
        moving = cluster.relocating[is_drained[cluster.state.pod_node[cluster.relocating]]]
        if failing := moving[cluster.beyond_retries(moving)].tolist():
            pods[WORDING[BlockCause.JOB_FAILS].text] = failing
        return [
            Notice("drain-blocker", f"The drain would wait for, or harm, {cluster.listed(rows)}: {reason}.", len(rows))
            for reason, rows in pods.items()
        ]
