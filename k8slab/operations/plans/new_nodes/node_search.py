"""Choose the candidates for new nodes, place the pods on them, and bound the price. `cheapest` defines the terms."""

from enum import StrEnum
from typing import Final, NamedTuple

import numpy as np
from scipy.optimize import LinearConstraint

from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.domain.cluster.resources import is_extended
from k8slab.kernels.plans.packing import RULE_KIND, SKEW, Model, Packing
from k8slab.kernels.plans.search import Fleet, Search, fill, first_stranded, new_search
from k8slab.operations.plans.bounds import Cover, Demand, cheapest_cover, demands, supply_matrix
from k8slab.operations.plans.effort import TOLERANCE, Effort
from k8slab.operations.plans.model import Problem, read_problem
from k8slab.operations.plans.new_nodes.offers import Offers
from k8slab.simulation.node_autoscaling.instance_catalogue import InstanceCatalogue

# Besides those of the bound's solution, the search gets this many of the most economical kinds, and of the cheapest.
_ECONOMICAL_KINDS: Final = 36
_CHEAP_KINDS: Final = 12
# Of each kind, the search gets more nodes than the bound needs: a fixed number, one for every 4 nodes of that kind, and
# one for every 50 of all kinds.
_SPARE_NODES: Final = 4
_OWN_NODES_PER_SPARE: Final = 4
_ALL_NODES_PER_SPARE: Final = 50
_NO_LIMIT: Final = 2**62
# The most attempts at a first solution. Each attempt triples the candidates of the kinds that were used up.
_MAX_DOUBLINGS: Final = 8
# The first placement takes the largest pods first, with each of these amounts of noise. Without noise, all pods of one
# shape come together, and fill nodes that would suit a later shape better.
_SIZE_NOISE: Final = (0.0, 0.3, 0.6, 1.0)
# With topology spread, each zone starts with at least this fraction of an even share of the demand.
_BALANCE: Final = 0.95


class Survive(StrEnum):
    """What a plan can lose any one of."""

    NODE = "node"
    ZONE = "zone"


class Candidates(NamedTuple):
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


def allows_any(model: Model, allowed: Mask) -> Mask:
    """Return for each pod whether its mask has a node in `allowed`, which is a part of `model.allowed`."""
    mask_of_pod = model.mask_of[model.class_of]
    has_node = np.asarray(allowed.any(axis=1))
    return np.asarray(has_node[mask_of_pod])


class NodeSearch:
    """The first placements and the bounds of one search among some offers.

    price, type_of   : by kind, the price and the number of the instance type
    limit            : by instance type, the most nodes that the catalog allows
    one_of_each      : the problem with one new node of each kind, in which node k has kind k
    candidate_counts : by kind, the number of candidates. Set by `first_solution`
    kind_economy     : by kind, what the pods would cost on its nodes. Set by `first_solution`
    """

    def __init__(self, offers: Offers, catalogue: InstanceCatalogue, survive: Survive | None, effort: Effort) -> None:
        kinds = offers.kinds
        numbers = {name: number for number, name in enumerate(catalogue)}
        self.offers = offers
        self.survive = survive
        self.effort = effort
        self.limit = np.array([_NO_LIMIT if item.limit is None else item.limit for item in catalogue.values()])
        self.price = np.array([float(kind.instance_type.price_per_hour) for kind in kinds])
        self._zone = np.unique([kind.zone for kind in kinds], return_inverse=True)[1]
        self.type_of = np.array([numbers[kind.instance_type.name] for kind in kinds])
        self.one_of_each = self.problem(np.arange(len(kinds)))
        self.candidate_counts: Ints = np.zeros(0, dtype=np.int64)
        self.kind_economy: Floats = np.zeros(0)

    def problem(self, kinds: Ints, homes: dict[str, int] | None = None) -> Problem:
        """Return the problem of placing all pods on one node for each of `kinds`. `homes` numbers the current ones."""
        offers = self.offers
        nodes = offers.nodes(kinds)
        pods = offers.cluster.state.pod_columns(offers.rows)
        home = np.array([(homes or {}).get(offers.cluster.pods[row].node, -1) for row in offers.rows.tolist()], int)
        return read_problem(offers.policy, nodes, pods, home, np.arange(len(nodes)) < len(kinds))

    def _demands(self, problem: Problem, kinds: Ints, pods: Mask, is_exempt: Mask) -> list[Demand]:
        """Return what the nodes must supply for some pods, also while any one zone is lost if that is required."""
        found = demands(problem, pods)
        if self.survive is Survive.ZONE:
            zones = self._for_nodes(problem, self._zone[kinds], -1)
            for zone in np.unique(self._zone).tolist():
                found += demands(problem, pods & ~is_exempt, zones != zone)
        return found

    def _cover(self, found: list[Demand]) -> Cover:
        """Return the cheapest numbers of nodes of each kind that meet some demands, within the limits of the types."""
        count = len(self.price)
        supply = np.ascontiguousarray(np.array([item.supply[:count] for item in found]).reshape(len(found), count).T)
        limited = [number for number in np.unique(self.type_of).tolist() if self.limit[number] < _NO_LIMIT]
        limits = [LinearConstraint((self.type_of == number)[None] * 1.0, ub=self.limit[number]) for number in limited]
        return cheapest_cover(self.price, supply, np.zeros(count), np.full(count, np.inf), limits)

    def first_demands(self, one_of_each: Problem) -> list[Demand]:
        """Return the demands of the pods that some kind admits. A pod with only one zone need not survive its loss."""
        model = one_of_each.model
        allowed = model.allowed[:, : len(self.price)]
        # The number of zones in each mask, and then for each pod.
        zones = np.array([len(set(self._zone[mask].tolist())) for mask in allowed], dtype=np.int64)
        zones_of_pod = zones[model.mask_of[model.class_of]]
        return self._demands(one_of_each, np.arange(len(self.price)), zones_of_pod > 0, zones_of_pod < 2)

    def first_solution(self, one_of_each: Problem) -> Candidates:
        """Place the pods on about the nodes that their total demand needs, and on more nodes where that fails."""
        model = one_of_each.model
        kinds = np.arange(len(self.price))
        can_run = allows_any(model, model.allowed[:, : len(kinds)])
        found = self.first_demands(one_of_each)
        # The first demands are the totals of the resources.
        totals = found[: len(one_of_each.exact)]
        if (model.rules[:, RULE_KIND] == SKEW).any():
            found += self._even_shares(one_of_each, totals)
        needed = np.floor(self._cover(found).counts + TOLERANCE).astype(np.int64)
        economy = self.kind_economy = self._economy(one_of_each, can_run)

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
        self.candidate_counts = counts
        return candidates

    def like_current_nodes(self) -> Candidates:
        """Place the pods on nodes like the current ones, and open the cheapest candidates where that fails."""
        current = np.array([len(kind.in_use) for kind in self.offers.kinds])
        is_within_limit = np.bincount(self.type_of, current, len(self.limit)) <= self.limit
        needed = current * is_within_limit[self.type_of]
        kinds = np.repeat(np.arange(len(needed)), np.maximum(needed, self.candidate_counts))
        return self._filled(kinds, needed, self.price)

    def largest_first(self) -> Candidates:
        """Place the pods on the most expensive candidates. Large nodes waste less if the pods are large."""
        kinds = np.repeat(np.arange(len(self.price)), self.candidate_counts)
        return self._filled(kinds, np.zeros_like(self.candidate_counts), -self.price)

    def _promising_kinds(self, one_of_each: Problem, economy: Floats) -> Mask:
        """Return the most economical and the cheapest kinds, which get candidates even if the cover has none."""
        model = one_of_each.model
        allowed = model.allowed[:, : len(self.price)]  # By mask and kind.
        is_promising = np.zeros(len(self.price), dtype=np.bool_)

        # The kinds of a pool for a few pods must not displace the kinds for all the other pods. So the economy of a
        # kind is divided by the number of pods that may use the kind.
        pods_by_mask = np.bincount(model.mask_of[model.class_of], minlength=len(allowed))
        pods_by_kind = pods_by_mask @ allowed
        cost_per_pod = economy / np.maximum(pods_by_kind, TOLERANCE)
        is_promising[np.argsort(cost_per_pod, kind="stable")[:_ECONOMICAL_KINDS]] = True
        is_promising[np.argsort(self.price, kind="stable")[:_CHEAP_KINDS]] = True

        # In each zone, each mask also gets its most economical kind and its cheapest kind.
        for zone in np.unique(self._zone).tolist():
            usable = allowed & (self._zone == zone)
            has_usable_kind = usable.any(axis=1)
            for cost in (economy, self.price):
                best_kind_by_mask = np.where(usable, cost, np.inf).argmin(axis=1)
                is_promising[best_kind_by_mask[has_usable_kind]] = True
        return is_promising

    def _economy(self, one_of_each: Problem, pods: Mask) -> Floats:
        """Return what some pods would cost on nodes of each kind. Devices do not count, since most kinds have none."""
        model = one_of_each.model
        count = len(self.price)
        counted = [row for row in one_of_each.exact if not is_extended(one_of_each.resources[row])]
        by_class = model.request[:, counted] * np.bincount(model.class_of, pods, len(model.request))[:, None]
        room = np.maximum(one_of_each.room[:count, counted], 1)
        # By kind, the nodes that all pods would fill, and that the pods which may use the kind would fill.
        needed = (by_class.sum(axis=0) / room).max(axis=1, initial=TOLERANCE)
        filled = (model.allowed[model.mask_of, :count].T @ by_class / room).max(axis=1, initial=TOLERANCE)
        # A node that is too large for its pool stays partly empty, at the full price.
        return np.asarray(self.price * needed / np.minimum(filled, 1))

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

    def _filled(self, kinds: Ints, needed: Ints, economy: Floats) -> Candidates:
        """Return the best of several greedy placements on these nodes, of which `needed` of each kind start open."""
        problem = self.problem(kinds)
        model = problem.model
        # `kinds` is sorted, so this numbers the nodes of each kind from 0: [3, 3, 7] gives [0, 1, 0].
        number_in_kind = np.arange(len(kinds)) - np.searchsorted(kinds, kinds)
        is_open = self._for_nodes(problem, number_in_kind < needed[kinds], False)
        spare = np.argsort(economy[kinds], kind="stable")
        rows = self.offers.rows[problem.order]
        random = np.random.default_rng(self.effort.seed)

        # The pods of spot nodes may also use on-demand nodes, so they must not take the room of those that need them.
        is_spot = self._for_nodes(problem, np.array([kind.is_spot for kind in self.offers.kinds])[kinds], False)
        may_use_spot = allows_any(model, model.allowed & is_spot)

        def placed(noise: float) -> Candidates:
            packing = problem.packing(model.home, is_open, self.effort.seed)
            fleet = self.new_fleet(problem, kinds)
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
            return Candidates(kinds, spare, rows, problem, packing, fleet, search)

        best = min(map(placed, _SIZE_NOISE), key=Candidates.rank)
        fleet = self.with_demands(best.fleet, problem, kinds, best.packing.node_of >= 0)
        search = new_search(fleet, best.packing)._replace(best_fallback=best.search.fallback)
        return best._replace(fleet=fleet, search=search)

    def with_demands(self, fleet: Fleet, problem: Problem, kinds: Ints, pods: Mask) -> Fleet:
        """Return the fleet with the demands of some pods."""
        found = self._demands(problem, kinds, pods, fleet.is_exempt)
        return fleet._replace(supply=supply_matrix(found, len(problem.room)), demand=np.ones(len(found)))

    def new_fleet(self, problem: Problem, kinds: Ints) -> Fleet:
        """Return the fleet of these new nodes, still without demands."""
        domains = {Survive.NODE: np.arange(len(kinds)), Survive.ZONE: self._zone[kinds], None: np.full(len(kinds), -1)}
        cost = self._for_nodes(problem, self.price[kinds], 0.0)
        return Fleet(
            cost=cost,
            guide=cost,
            is_optional=np.arange(len(cost)) < len(kinds),
            supply=np.zeros((len(cost), 0)),
            demand=np.zeros(0),
            group_of=self._for_nodes(problem, self.type_of[kinds], 0),
            group_limit=self.limit,
            failure_domain=self._for_nodes(problem, domains[self.survive], -1),
            domains=int(domains[self.survive].max()) + 1,
            is_exempt=np.zeros(len(problem.order), dtype=np.bool_),
        )

    def bound(self, candidates: Candidates, one_of_each: Problem) -> float:
        """Return a lower bound on the price of any nodes for the pods that the first solution places."""
        rows = self.offers.rows[one_of_each.order]
        placed = np.isin(rows, candidates.rows[candidates.packing.node_of >= 0])
        is_exempt = np.isin(rows, candidates.rows[candidates.fleet.is_exempt])
        with self.effort.interruptible():
            return self._cover(self._demands(one_of_each, np.arange(len(self.price)), placed, is_exempt)).bound
        return 0.0

    @staticmethod
    def _for_nodes(problem: Problem, values: np.ndarray, default: object) -> np.ndarray:
        """Extend an array over the new nodes to the nodes that stay."""
        return np.append(values, np.full(len(problem.room) - len(values), default, dtype=values.dtype))
