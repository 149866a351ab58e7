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

In every `Problem` here, the new nodes come first, and the existing nodes that stay follow them. See `plans.model` for
the classes and masks of a problem.
"""

from collections import defaultdict
from copy import copy
from dataclasses import replace
from enum import StrEnum
from typing import Final, NamedTuple

import numpy as np
import pandas as pd
from scipy.optimize import LinearConstraint

from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.domain.cluster.resources import is_extended
from k8slab.domain.notices import Notice
from k8slab.errors import InputError
from k8slab.kernels.plans.packing import RULE_KIND, SKEW, Model, Packing
from k8slab.kernels.plans.search import NO_DOMAIN, Fleet, Search, fill, first_stranded, new_search, open_node_for
from k8slab.operations.plans.answers import CheapestNodesPlan
from k8slab.operations.plans.bounds import Cover, Demand, cheapest_cover, checked_bound, demands, supply_matrix
from k8slab.operations.plans.cron_jobs import NO_ROOM
from k8slab.operations.plans.effort import TOLERANCE, Effort
from k8slab.operations.plans.limits import Cause, limits_frame, nodes_left_alone, why_open
from k8slab.operations.plans.model import Problem, read_problem
from k8slab.operations.plans.new_nodes.cron_job_nodes import CronJobRoom
from k8slab.operations.plans.new_nodes.current_nodes import QUESTION, CurrentNodes
from k8slab.operations.plans.new_nodes.matching_nodes import matching_nodes, substitutes
from k8slab.operations.plans.new_nodes.migration import Migration
from k8slab.operations.plans.new_nodes.node_caveats import node_caveats, price_caveats, type_caveats
from k8slab.operations.plans.new_nodes.offers import Offers
from k8slab.operations.plans.new_nodes.shrinking import Kinds, Layout, shrunk_kinds
from k8slab.operations.plans.new_nodes.spare_nodes import NodeKind
from k8slab.operations.plans.new_nodes.type_limit import GroupTypes
from k8slab.operations.plans.settled import Settled, usage, with_pods
from k8slab.operations.plans.sizing.trial import Trial
from k8slab.operations.plans.verification import Verifier
from k8slab.operations.removal.drain_blockers import WORDING, BlockCause
from k8slab.simulation.node_autoscaling.instance_catalogue import InstanceCatalogue

# Besides those of the bound's solution, the search gets this many of the most economical kinds, and of the cheapest.
_ECONOMICAL_KINDS: Final = 36
_CHEAP_KINDS: Final = 12
# Of each kind, the search gets more nodes than the bound needs: a fixed number, one for every 4 nodes of that kind, and
# one for every 50 of all kinds.
_SPARE_NODES: Final = 4
_OWN_NODES_PER_SPARE: Final = 4
_ALL_NODES_PER_SPARE: Final = 50
# A spare node for the drain may be the most economical kind up to each of these shares of the plan's highest price.
_SPARE_PRICES: Final = (1, 1 / 2, 1 / 4, 1 / 8)
_NO_LIMIT: Final = 2**62
# The most attempts at a first solution. Each attempt triples the candidates of the kinds that were used up.
_MAX_DOUBLINGS: Final = 8
# The first placement takes the largest pods first, with each of these amounts of noise. Without noise, all pods of one
# shape come together, and fill nodes that would suit a later shape better.
_SIZE_NOISE: Final = (0.0, 0.3, 0.6, 1.0)
# The most rounds in which the verification opens nodes for rejected pods.
_MAX_REPAIRS: Final = 12
# With topology spread, each zone starts with at least this fraction of an even share of the demand.
_BALANCE: Final = 0.95
# A result that exceeds its bound by a larger factor than this gets a second search, or also a third.
_NEAR_BOUND: Final = 1.03
_FAR_FROM_BOUND: Final = 1.3
# A current node is well used if it costs at most this many times as much as its pods do on the cheapest nodes.
_WELL_USED: Final = 1.15
_IRREPLACEABLE: Final = "the node stays, because no new node has the size, labels, volume or devices for its pod"


class Survive(StrEnum):
    """What a plan can lose any one of."""

    NODE = "node"
    ZONE = "zone"


class _Candidates(NamedTuple):
    """The state of a search among some new nodes.

    kinds : the kind of each candidate node
    spare : the candidate nodes, the most economical first, which is the order in which to open them
    rows  : the state row of each pod of the model
    """

    kinds: Ints
    spare: Ints
    rows: Ints
    problem: Problem
    packing: Packing
    fleet: Fleet
    search: Search

    def rank(self) -> tuple[int, int, float]:
        """Return what makes a placement worse: pods without a node, pods without a second node, and the price."""
        price = self.fleet.cost[self.packing.is_open].sum()
        return int((self.packing.node_of < 0).sum()), int(self.fleet.is_exempt.sum()), float(price)


class _Verified(NamedTuple):
    """A placement that has passed the filters.

    chosen   : the candidates that the plan has, which have `names`
    verifier : has placed the pods on them
    stranded : the pods that pass the filters on no other node if their node or zone is lost
    diverged : the candidates that the filters added, or on which they rejected a pod
    """

    candidates: _Candidates
    chosen: Ints
    names: list[str]
    verifier: Verifier
    stranded: list[int]
    diverged: Ints

    def rank(self) -> tuple[int, int, float]:
        """Return the same as `_Candidates.rank`."""
        price = self.candidates.fleet.cost[self.chosen].sum()
        return int((self.verifier.node_of < 0).sum()), len(self.stranded), round(float(price), 9)

    def pods_to_move(self) -> int:
        """Return the number of pods that do not stay on a current node."""
        return int((self.node_of() != self.candidates.problem.model.home).sum())

    def node_of(self) -> Ints:
        """Return the candidate of each pod, or -1."""
        # The verifier numbers only the chosen nodes. Its -1 selects the appended -1.
        return np.asarray(np.append(self.chosen, -1)[self.verifier.node_of])


def _lost_runs(plan: CheapestNodesPlan) -> int:
    """Return the number of CronJobs for whose next run a plan leaves no room."""
    return sum(notice.count for notice in plan.given_up if notice.code == NO_ROOM)


def _allows_any(model: Model, allowed: Mask) -> Mask:
    """Return for each pod whether its mask has a node in `allowed`, which is a part of `model.allowed`."""
    mask_of_pod = model.mask_of[model.class_of]
    has_node = np.asarray(allowed.any(axis=1))
    return np.asarray(has_node[mask_of_pod])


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
        # By instance type, the most nodes that the catalog allows.
        self._limit = np.array([_NO_LIMIT if item.limit is None else item.limit for item in catalogue.values()])
        offers = Offers(cluster, catalogue, headroom)
        if not offers.kinds:
            raise InputError(f"no instance type of {catalogue.source} has room for the cluster's DaemonSet pods")
        if survive is Survive.ZONE and len({kind.zone for kind in offers.kinds}) == 1:
            raise InputError("the nodes are in one zone, so no plan survives its loss; expected at least two zones")
        self._use(offers)
        # By name, the existing nodes that stay because no new node suits one of their pods, or that are left alone.
        self._kept = self._irreplaceable(self._one_of_each)
        if self._kept:
            offers.keep(self._kept)
            self._use(offers)
        self._kept |= {cluster.nodes.names[node]: cause for node, cause in nodes_left_alone(cluster, catalogue).items()}

    def _use(self, offers: Offers) -> None:
        """Start a search among these offers."""
        kinds = offers.kinds
        numbers = {name: number for number, name in enumerate(self._catalogue)}
        self._offers = offers
        # By kind: the price, the number of the zone, and the number of the instance type.
        self._price = np.array([float(kind.instance_type.price_per_hour) for kind in kinds])
        self._zone = np.unique([kind.zone for kind in kinds], return_inverse=True)[1]
        self._type = np.array([numbers[kind.instance_type.name] for kind in kinds])
        # The problem with one new node of each kind, in which node k has kind k.
        self._one_of_each = self._problem(np.arange(len(kinds)))
        self._matching = matching_nodes(self._original, offers, self._one_of_each)
        # What `plan` has found: the kinds of the plan, the candidates of each kind, and each kind's `_economy`.
        self._chosen_kinds: Ints = np.zeros(0, dtype=np.int64)
        self._candidate_counts: Ints = np.zeros(0, dtype=np.int64)
        self._kind_economy: Floats = np.zeros(0)
        self._gentle: _Verified | None = None  # a result that may cost more, but moves few pods

    def plan(self) -> CheapestNodesPlan:
        """Search, and verify the result."""
        found, bound = self._improved(self._first_solution(self._one_of_each))
        for start, factor in ((self._like_current_nodes, _NEAR_BOUND), (self._largest_first, _FAR_FROM_BOUND)):
            if self._price[found.candidates.kinds[found.chosen]].sum() > factor * bound:
                found, bound = min((found, bound), self._improved(start()), key=lambda result: result[0].rank())
        if self._matching:
            refined, self._gentle = self._with_current_nodes(found)
            most_kept_first = sorted((refined, self._gentle), key=_Verified.pods_to_move)
            found = min(*most_kept_first, found, key=_Verified.rank)
        return self._answer(found, bound)

    def _with_current_nodes(self, found: _Verified) -> tuple[_Verified, _Verified]:
        """Return two results in which current nodes keep their pods: the cheapest, and one that moves few."""
        old = found.candidates
        kinds = np.append(old.kinds, list(self._matching.values()))
        numbers = {name: number for number, name in enumerate(self._matching, start=len(old.kinds))}
        problem = self._problem(kinds, numbers)
        home = problem.model.home
        order = np.argsort(old.problem.order)[problem.order]
        node_of = found.node_of()[order]
        is_chosen = np.isin(np.arange(len(problem.room)), found.chosen)
        fleet = self._new_fleet(problem, kinds)._replace(is_exempt=old.fleet.is_exempt[order])
        fleet = self._with_demands(fleet, problem, kinds, node_of >= 0)
        # The preference grows with a node's pods, and falls in the order of `_matching`.
        preference = np.zeros(len(problem.room))
        preference[len(old.kinds) : len(kinds)] = np.linspace(1, 0.5, len(numbers))
        preference *= 1 + np.bincount(home[home >= 0], minlength=len(preference))
        cost = fleet.cost - TOLERANCE * preference / preference.max()
        sizes = problem.model.size[problem.model.class_of]
        shares = np.bincount(home[home >= 0], sizes[home >= 0] / sizes.sum(), len(cost))
        is_well_used = fleet.cost < _WELL_USED * shares * fleet.cost[is_chosen].sum()
        # New nodes are closed first, so that they do not take the pods of current ones for no gain.
        in_turn = np.lexsort((-self._kind_economy[kinds], preference[: len(kinds)]))

        def refined(nodes: Ints, is_open: Mask, is_optional: Mask) -> _Verified:
            biased = fleet._replace(cost=cost, guide=cost, is_optional=is_optional)
            packing = problem.packing(nodes, is_open, self._effort.seed)
            search = new_search(biased, packing)
            first = in_turn[(is_open & is_optional)[in_turn]]
            self._effort.improve(problem.model, packing, biased, search, first, bound=None)
            by_type = np.bincount(fleet.group_of, search.best_open, len(self._limit))
            if (search.best_open == is_chosen).all() or (by_type > self._limit).any():
                return found
            packing = problem.packing(search.best_nodes, search.best_open, self._effort.seed)
            return self._verified(_Candidates(kinds, old.spare, old.rows[order], problem, packing, fleet, search))

        at_home = np.where(home < 0, node_of, home)
        gentle = refined(at_home, is_chosen | (preference > 0), fleet.is_optional & ~is_well_used)
        return refined(node_of, is_chosen, fleet.is_optional), gentle

    def _improved(self, candidates: _Candidates) -> tuple[_Verified, float]:
        """Return the verified result of annealing a first placement, and a lower bound on its price."""
        problem = candidates.problem
        bound = self._bound(candidates, self._one_of_each)
        packing = candidates.packing
        # The search first tries to close the open candidates, the least economical first.
        first = candidates.spare[packing.is_open[candidates.spare]][::-1].copy()
        self._effort.improve(problem.model, packing, candidates.fleet, candidates.search, first, bound)
        packing = problem.packing(candidates.search.best_nodes, candidates.search.best_open, self._effort.seed)
        return self._shrunk_and_verified(candidates._replace(packing=packing)), bound

    def with_type_limit(
        self, plan: CheapestNodesPlan, max_types: int, current: CurrentNodes, trial: Trial | None
    ) -> CheapestNodesPlan:
        """Return the best plan with at most so many types in each node group, from the result of `with_migration`."""
        groups = GroupTypes(self._offers.kinds)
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

    # -- the limit on types ----------------------------------------------------------------------

    def _limited(
        self, groups: GroupTypes, used: Ints, max_types: int, current: CurrentNodes, trial: Trial | None
    ) -> tuple[CheapestNodesPlan, int]:
        """Return the best plan of a few choices of types, and the most types that it has in a group."""
        choices = {mask.tobytes(): mask for mask in self._type_choices(groups, used, max_types)}
        found = []
        for is_offered in choices.values():
            search = copy(self)
            search._use(self._offers.only(is_offered))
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
        problem = self._one_of_each
        model = problem.model
        count = len(self._price)
        allowed = model.allowed[:, :count]
        supply = supply_matrix(self._first_demands(problem), len(problem.room))[:count]
        # `supply` is the share of each demand that one node meets. If a kind's lowest positive share is 0.3, then 4
        # nodes meet every demand that the kind can meet, and more are never needed.
        lowest_share = np.where(supply > 0, supply, 1).min(axis=1, initial=1)
        most = np.minimum(np.ceil(1 / lowest_share), self._limit[self._type])
        choices = []
        # `most * is_candidate` allows no nodes of the other kinds. `sets` has the masks that some candidate satisfies.
        for kinds in (used, np.append(used, np.flatnonzero(self._candidate_counts))):
            is_candidate = groups.like(kinds)
            sets = allowed[(allowed & is_candidate).any(axis=1)]
            choices.append(groups.cheapest(self._price, supply, most * is_candidate, sets, max_types))
        return choices

    def _kinds_of(self, plan: CheapestNodesPlan) -> Ints:
        """Return the kinds of the new and spare nodes of a plan."""
        if not plan.creates_nodes:
            return np.zeros(0, dtype=np.int64)
        frames = [plan.nodes] if plan.spare is None else [plan.nodes, plan.spare]
        used = {pair for frame in frames for pair in zip(frame["instance_type"], frame["like"], strict=True)}
        return np.flatnonzero([(kind.instance_type.name, kind.like) in used for kind in self._offers.kinds])

    # -- the search ------------------------------------------------------------------------------

    def _problem(self, kinds: Ints, homes: dict[str, int] | None = None) -> Problem:
        """Return the problem of placing all pods on one node for each of `kinds`. `homes` numbers the current ones."""
        offers = self._offers
        nodes = offers.nodes(kinds)
        pods = offers.cluster.state.pod_columns(offers.rows)
        home = np.array([(homes or {}).get(offers.cluster.pods[row].node, -1) for row in offers.rows.tolist()], int)
        return read_problem(offers.policy, nodes, pods, home, np.arange(len(nodes)) < len(kinds))

    def _irreplaceable(self, one_of_each: Problem) -> dict[str, Cause]:
        """Return the nodes with a pod that no new node suits, as with a local volume, unless all nodes have one."""
        model = one_of_each.model
        cluster = self._offers.cluster
        fits_no_kind = ~_allows_any(model, model.allowed)
        rows = self._offers.rows[one_of_each.order][fits_no_kind]
        causes = {cluster.pods[row].node: Cause(_IRREPLACEABLE, cluster.subject(row)) for row in rows.tolist()}
        causes.pop("", None)  # A Pending pod has no node to keep.
        return causes if len(causes) < self._offers.replaced.sum() else {}

    def _demands(self, problem: Problem, kinds: Ints, pods: Mask, is_exempt: Mask) -> list[Demand]:
        """Return what the nodes must supply for some pods, also while any one zone is lost if that is required."""
        found = demands(problem, pods)
        if self._survive is Survive.ZONE:
            zones = self._for_nodes(problem, self._zone[kinds], -1)
            for zone in np.unique(self._zone).tolist():
                found += demands(problem, pods & ~is_exempt, zones != zone)
        return found

    def _cover(self, found: list[Demand]) -> Cover:
        """Return the cheapest numbers of nodes of each kind that meet some demands, within the limits of the types."""
        count = len(self._price)
        supply = np.ascontiguousarray(np.array([item.supply[:count] for item in found]).reshape(len(found), count).T)
        limited = [number for number in np.unique(self._type).tolist() if self._limit[number] < _NO_LIMIT]
        limits = [LinearConstraint((self._type == number)[None] * 1.0, ub=self._limit[number]) for number in limited]
        return cheapest_cover(self._price, supply, np.zeros(count), np.full(count, np.inf), limits)

    def _first_demands(self, one_of_each: Problem) -> list[Demand]:
        """Return the demands of the pods that some kind admits. A pod with only one zone need not survive its loss."""
        model = one_of_each.model
        allowed = model.allowed[:, : len(self._price)]
        # The number of zones in each mask, and then for each pod.
        zones = np.array([len(set(self._zone[mask].tolist())) for mask in allowed], dtype=np.int64)
        zones_of_pod = zones[model.mask_of[model.class_of]]
        return self._demands(one_of_each, np.arange(len(self._price)), zones_of_pod > 0, zones_of_pod < 2)

    def _first_solution(self, one_of_each: Problem) -> _Candidates:
        """Place the pods on about the nodes that their total demand needs, and on more nodes where that fails."""
        model = one_of_each.model
        kinds = np.arange(len(self._price))
        can_run = _allows_any(model, model.allowed[:, : len(kinds)])
        found = self._first_demands(one_of_each)
        # The first demands are the totals of the resources.
        totals = found[: len(one_of_each.exact)]
        if (model.rules[:, RULE_KIND] == SKEW).any():
            found += self._even_shares(one_of_each, totals)
        needed = np.floor(self._cover(found).counts + TOLERANCE).astype(np.int64)
        economy = self._kind_economy = self._economy(one_of_each, can_run)

        is_offered = (needed > 0) | self._promising_kinds(one_of_each, economy)

        # Place the pods, and try again with more candidates while any kind has all its candidates open.
        spare = _SPARE_NODES + needed // _OWN_NODES_PER_SPARE + needed.sum() // _ALL_NODES_PER_SPARE
        counts = np.where(is_offered, needed + spare, 0)
        for _ in range(_MAX_DOUBLINGS):
            candidates = self._filled(np.repeat(kinds, counts), needed, economy)
            is_open = candidates.packing.is_open[: len(candidates.kinds)]
            opened = np.bincount(candidates.kinds[is_open], minlength=len(kinds))
            is_exhausted = is_offered & (opened == counts)
            if not is_exhausted.any():
                break
            counts[is_exhausted] *= 3
        self._candidate_counts = counts
        return candidates

    def _like_current_nodes(self) -> _Candidates:
        """Place the pods on nodes like the current ones, and open the cheapest candidates where that fails."""
        current = np.array([len(kind.in_use) for kind in self._offers.kinds])
        is_within_limit = np.bincount(self._type, current, len(self._limit)) <= self._limit
        needed = current * is_within_limit[self._type]
        kinds = np.repeat(np.arange(len(needed)), np.maximum(needed, self._candidate_counts))
        return self._filled(kinds, needed, self._price)

    def _largest_first(self) -> _Candidates:
        """Place the pods on the most expensive candidates. Large nodes waste less if the pods are large."""
        kinds = np.repeat(np.arange(len(self._price)), self._candidate_counts)
        return self._filled(kinds, np.zeros_like(self._candidate_counts), -self._price)

    def _promising_kinds(self, one_of_each: Problem, economy: Floats) -> Mask:
        """Return the most economical and the cheapest kinds, which get candidates even if the cover has none."""
        model = one_of_each.model
        allowed = model.allowed[:, : len(self._price)]  # By mask and kind.
        is_promising = np.zeros(len(self._price), dtype=np.bool_)

        # The kinds of a pool for a few pods must not displace the kinds for all the other pods. So the economy of a
        # kind is divided by the number of pods that may use the kind.
        pods_by_mask = np.bincount(model.mask_of[model.class_of], minlength=len(allowed))
        pods_by_kind = pods_by_mask @ allowed
        cost_per_pod = economy / np.maximum(pods_by_kind, TOLERANCE)
        is_promising[np.argsort(cost_per_pod, kind="stable")[:_ECONOMICAL_KINDS]] = True
        is_promising[np.argsort(self._price, kind="stable")[:_CHEAP_KINDS]] = True

        # In each zone, each mask also gets its most economical kind and its cheapest kind.
        for zone in np.unique(self._zone).tolist():
            usable = allowed & (self._zone == zone)
            has_usable_kind = usable.any(axis=1)
            for cost in (economy, self._price):
                best_kind_by_mask = np.where(usable, cost, np.inf).argmin(axis=1)
                is_promising[best_kind_by_mask[has_usable_kind]] = True
        return is_promising

    def _economy(self, one_of_each: Problem, pods: Mask) -> Floats:
        """Return what some pods would cost on nodes of each kind. Devices do not count, since most kinds have none."""
        model = one_of_each.model
        count = len(self._price)
        counted = [row for row in one_of_each.exact if not is_extended(one_of_each.resources[row])]
        by_class = model.request[:, counted] * np.bincount(model.class_of, pods, len(model.request))[:, None]
        room = np.maximum(one_of_each.room[:count, counted], 1)
        # By kind, the nodes that all pods would fill, and that the pods which may use the kind would fill.
        needed = (by_class.sum(axis=0) / room).max(axis=1, initial=TOLERANCE)
        filled = (model.allowed[model.mask_of, :count].T @ by_class / room).max(axis=1, initial=TOLERANCE)
        # A node that is too large for its pool stays partly empty, at the full price.
        return np.asarray(self._price * needed / np.minimum(filled, 1))

    def _even_shares(self, problem: Problem, totals: list[Demand]) -> list[Demand]:
        """Return demands that spread the first nodes over the zones. They are a guess, and no part of the bound."""
        zones = self._for_nodes(problem, self._zone, -1)
        factor = (self._zone.max() + 1) / _BALANCE
        shares = [
            item._replace(supply=item.supply * (zones == zone) * factor)
            for item in totals
            for zone in set(self._zone.tolist())
        ]
        return [item for item in shares if item.supply.any()]

    def _filled(self, kinds: Ints, needed: Ints, economy: Floats) -> _Candidates:
        """Return the best of several greedy placements on these nodes, of which `needed` of each kind start open."""
        problem = self._problem(kinds)
        model = problem.model
        # `kinds` is sorted, so this numbers the nodes of each kind from 0: [3, 3, 7] gives [0, 1, 0].
        number_in_kind = np.arange(len(kinds)) - np.searchsorted(kinds, kinds)
        is_open = self._for_nodes(problem, number_in_kind < needed[kinds], False)
        spare = np.argsort(economy[kinds], kind="stable")
        rows = self._offers.rows[problem.order]
        random = np.random.default_rng(self._effort.seed)

        # The pods of spot nodes may also use on-demand nodes, so they must not take the room of those that need them.
        is_spot = self._for_nodes(problem, np.array([kind.is_spot for kind in self._offers.kinds])[kinds], False)
        may_use_spot = _allows_any(model, model.allowed & is_spot)

        def placed(noise: float) -> _Candidates:
            packing = problem.packing(model.home, is_open, self._effort.seed)
            fleet = self._new_fleet(problem, kinds)
            search = new_search(fleet, packing)
            sizes = model.size[model.class_of] * random.lognormal(sigma=noise, size=len(rows))
            waiting = np.lexsort((-sizes, may_use_spot))
            while True:  # A pod with affinity may need one that comes later.
                fill(model, packing, fleet, search, waiting, spare)
                left = waiting[packing.node_of[waiting] < 0]
                if len(left) == len(waiting):
                    break
                waiting = left
            # This call opens the further nodes that the pods need after the loss of a failure domain.
            first_stranded(model, packing, fleet, search, 0, spare)
            return _Candidates(kinds, spare, rows, problem, packing, fleet, search)

        best = min(map(placed, _SIZE_NOISE), key=_Candidates.rank)
        fleet = self._with_demands(best.fleet, problem, kinds, best.packing.node_of >= 0)
        search = new_search(fleet, best.packing)._replace(best_fallback=best.search.fallback)
        return best._replace(fleet=fleet, search=search)

    def _with_demands(self, fleet: Fleet, problem: Problem, kinds: Ints, pods: Mask) -> Fleet:
        found = self._demands(problem, kinds, pods, fleet.is_exempt)
        return fleet._replace(supply=supply_matrix(found, len(problem.room)), demand=np.ones(len(found)))

    def _new_fleet(self, problem: Problem, kinds: Ints) -> Fleet:
        """Return the fleet of these new nodes, still without demands."""
        domains = {Survive.NODE: np.arange(len(kinds)), Survive.ZONE: self._zone[kinds], None: np.full(len(kinds), -1)}
        cost = self._for_nodes(problem, self._price[kinds], 0.0)
        return Fleet(
            cost=cost,
            guide=cost,
            is_optional=np.arange(len(cost)) < len(kinds),
            supply=np.zeros((len(cost), 0)),
            demand=np.zeros(0),
            group_of=self._for_nodes(problem, self._type[kinds], 0),
            group_limit=self._limit,
            failure_domain=self._for_nodes(problem, domains[self._survive], -1),
            domains=int(domains[self._survive].max()) + 1,
            is_exempt=np.zeros(len(problem.order), dtype=np.bool_),
        )

    def _bound(self, candidates: _Candidates, one_of_each: Problem) -> float:
        """Return a lower bound on the price of any nodes for the pods that the first solution places."""
        rows = self._offers.rows[one_of_each.order]
        placed = np.isin(rows, candidates.rows[candidates.packing.node_of >= 0])
        is_exempt = np.isin(rows, candidates.rows[candidates.fleet.is_exempt])
        with self._effort.interruptible():
            return self._cover(self._demands(one_of_each, np.arange(len(self._price)), placed, is_exempt)).bound
        return 0.0

    @staticmethod
    def _for_nodes(problem: Problem, values: np.ndarray, default: object) -> np.ndarray:
        """Extend an array over the new nodes to the nodes that stay."""
        return np.append(values, np.full(len(problem.room) - len(values), default, dtype=values.dtype))

    # -- the verification ------------------------------------------------------------------------

    def _shrunk_and_verified(self, candidates: _Candidates) -> _Verified:
        """Return the placement on the cheapest kinds with which the filters need no further nodes."""
        packing = candidates.packing
        shrunk = self._shrunk(candidates, packing.node_of, np.flatnonzero(packing.is_open))
        first = self._verified(shrunk)
        has_shrunk = shrunk is not candidates
        may_have_stranded_pods = has_shrunk and bool(first.stranded)
        if not len(first.diverged) and not may_have_stranded_pods:
            return first

        # The search does not know every filter, so the filters have changed the placement or found stranded pods.
        # Verify the placement without shrinking.
        plain = self._verified(candidates) if has_shrunk else first
        # Then shrink its nodes, including the nodes that the filters added, except where a smaller kind has failed.
        was_shrunk = shrunk.kinds[first.diverged] != candidates.kinds[first.diverged]
        too_small = first.diverged[was_shrunk]
        again = self._shrunk(candidates, plain.node_of(), np.setdiff1d(plain.chosen, too_small))
        last = plain if again is candidates else self._verified(again)
        return min(plain, first, last, key=_Verified.rank)

    def _shrunk(self, candidates: _Candidates, node_of: Ints, nodes: Ints) -> _Candidates:
        """Return the candidates with this placement and with cheaper kinds for some nodes, or else `candidates`."""
        is_open = candidates.packing.is_open
        fallback = np.where(node_of >= 0, candidates.search.best_fallback, -1)
        # Each problem sorts the pods in its own order. `order` gives, for each pod of another problem, the number of
        # the same pod in `candidates.problem`.
        index_of_pod = np.argsort(candidates.problem.order)
        order = index_of_pod[self._one_of_each.order]
        layout = Layout(
            candidates.kinds, np.flatnonzero(is_open), node_of[order], fallback[order], candidates.fleet.failure_domain
        )
        pools = np.array([kind.pool for kind in self._offers.kinds])
        kinds = shrunk_kinds(self._one_of_each, Kinds(self._price, pools, self._type, self._limit), layout, nodes)
        if (kinds == candidates.kinds).all():
            return candidates
        problem = self._problem(kinds)
        order = index_of_pod[problem.order]
        packing = problem.packing(node_of[order], is_open, self._effort.seed)
        fleet = self._new_fleet(problem, kinds)._replace(is_exempt=candidates.fleet.is_exempt[order])
        search = new_search(fleet, packing)._replace(best_fallback=fallback[order])
        return _Candidates(kinds, candidates.spare, candidates.rows[order], problem, packing, fleet, search)

    def _verified(self, candidates: _Candidates) -> _Verified:
        """Place the pods with the filters, and add nodes for those that they reject, as when GPU shares do not fit."""
        packing = candidates.packing
        search = new_search(candidates.fleet, packing)
        planned = np.flatnonzero(packing.node_of >= 0).tolist()
        pods = self._offers.cluster.state.pod_columns(candidates.rows)
        was_open = packing.is_open.copy()
        for attempt in range(_MAX_REPAIRS):
            chosen = np.flatnonzero(packing.is_open)
            names = [f"new-node-{number}" for number in range(len(chosen))]
            nodes = self._offers.nodes(candidates.kinds[chosen], names)
            verifier = Verifier(self._offers.policy, nodes, pods)
            is_new = np.arange(len(nodes)) < len(chosen)
            # The verifier has only the chosen nodes, so searchsorted translates a candidate to its position among them.
            rejected = verifier.place(planned, np.searchsorted(chosen, packing.node_of), is_new)
            model = candidates.problem.model
            # Open nodes for the first 1, 2, 4, ... rejected pods. The result is -1 for a pod that gets no new node.
            added = [
                open_node_for(model, packing, candidates.fleet, search, pod, candidates.spare, NO_DOMAIN)
                for pod in rejected[: 2**attempt]
            ]
            if max(added, default=-1) < 0:
                break
        diverged = chosen[~was_open[chosen]]
        if len(diverged) or rejected:
            has_left = np.append(chosen, -1)[verifier.node_of] != packing.node_of
            diverged = np.union1d(diverged, packing.node_of[has_left])
        verified = _Verified(candidates, chosen, names, verifier, [], diverged)
        return verified._replace(stranded=self._stranded(candidates, verified))

    def _stranded(self, candidates: _Candidates, verified: _Verified) -> list[int]:
        """Return the pods that pass the filters on no other node if their node or zone is lost."""
        if self._survive is None:
            return []
        verifier = verified.verifier
        # The failure domain of each chosen node. The appended -1 is for the pods without a node.
        domains = np.append(candidates.fleet.failure_domain[verified.chosen], -1)
        fallback = candidates.search.best_fallback
        # By pod, the verifier's number of the node that the search reserved for it after a loss, or -1.
        wanted = np.where(fallback >= 0, np.searchsorted(verified.chosen, fallback), -1)
        stranded = []
        for domain in np.unique(domains[:-1]).tolist():
            pods = np.flatnonzero(domains[verifier.node_of] == domain).tolist()
            stranded += verifier.rehearse(pods, wanted, np.flatnonzero(domains[:-1] != domain))
        return stranded

    def _answer(self, verified: _Verified, bound: float) -> CheapestNodesPlan:
        offers = self._offers
        cluster = offers.cluster
        candidates = verified.candidates
        verifier = verified.verifier
        kinds = self._chosen_kinds = candidates.kinds[verified.chosen]
        placed = np.array(verifier.sequence, dtype=np.int64)
        rows = candidates.rows[placed]
        moves = cluster.moves(rows, [verified.names[node] for node in verifier.node_of[placed].tolist()])
        unplaced = self._unplaced(candidates, verifier)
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
        cost = float(self._price[kinds].sum())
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
        offers = self._offers
        chosen = self._chosen_kinds
        # By instance type, how many more nodes the catalog allows.
        allowance = self._limit - np.bincount(self._type[chosen], minlength=len(self._limit))
        room = CronJobRoom(self._original, offers, self._price)
        others = np.setdiff1d(np.union1d(self._spare_kinds(), room.kinds), chosen)
        kinds = np.append(chosen, others)
        names = [*plan.nodes["node"], *(f"spare-kind-{kind}" for kind in others.tolist())]
        new_nodes = {
            name: NodeKind(
                offers.model_name(kind),
                int(self._type[kind]),
                float(self._price[kind]),
                int(allowance[self._type[kind]]),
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
            best = migration.confirmed(room, by_number, trial)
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
        pools = np.unique([kind.like for kind in self._offers.kinds], return_inverse=True)[1]
        found = []
        for pool in np.unique(pools[chosen]).tolist():
            for share in _SPARE_PRICES:
                affordable = np.flatnonzero((pools == pool) & (self._price <= share * self._price[chosen].max()))
                found += affordable[np.argsort(self._kind_economy[affordable], kind="stable")[:1]].tolist()
        return np.setdiff1d(np.array(found, dtype=np.int64), chosen)

    def _node_frame(self, kinds: Ints, names: list[str]) -> pd.DataFrame:
        offers = [self._offers.kinds[kind] for kind in kinds.tolist()]
        frame = pd.DataFrame({"node": names}, dtype=object)
        frame["instance_type"] = [offer.instance_type.name for offer in offers]
        frame["zone"] = [offer.zone for offer in offers]
        frame["price_per_hour"] = self._price[kinds]
        frame["like"] = [offer.like for offer in offers]
        frame["group"] = [offer.group for offer in offers]
        frame["capacity_type"] = ["spot" if offer.is_spot else "on-demand" for offer in offers]
        return frame

    def _unplaced(self, candidates: _Candidates, verifier: Verifier) -> pd.DataFrame:
        """Return the pods without a new node, with the scheduler's message."""
        offers = self._offers
        model = candidates.problem.model
        pods = np.flatnonzero(verifier.node_of < 0)
        rows = candidates.rows[pods]
        frame = offers.cluster.moves(rows, [""] * len(rows)).drop(columns="to_node")
        one_of_each = offers.nodes(np.arange(len(offers.kinds)))
        one_of_each = replace(one_of_each, alive=np.arange(len(one_of_each)) < len(offers.kinds))
        alone = Verifier(offers.policy, one_of_each, offers.cluster.state.pod_columns(rows))
        reasons: dict[int, str] = {}
        for index, pod_class in enumerate(model.class_of[pods].tolist()):
            if pod_class in reasons:
                continue
            if model.allowed[model.mask_of[pod_class]].any():
                reasons[pod_class] = f"On the nodes of the plan, {verifier.why_not(int(pods[index]))}"
            else:
                reasons[pod_class] = f"With one empty node of each kind, {alone.why_not(index)}"
        frame["reason"] = [reasons[pod_class] for pod_class in model.class_of[pods].tolist()]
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
