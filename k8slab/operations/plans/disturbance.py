"""Among drains that save the same, find one that disturbs less.

A drain is a list of nodes in the order in which they are emptied. `Disturbances` measures what a drain does to the
workloads, and `GentleSearch` exchanges drained nodes for other nodes of the same total cost.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator
from itertools import combinations, product
from math import comb
from typing import Final, NamedTuple

import numpy as np
from scipy import sparse

from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.operations.plans.settled import Settled
from k8slab.simulation.disruption.evictor import ensure_evictor

# Prices are equal if they agree in so many decimals.
_DECIMALS: Final = 7
# One search compares at most so many exchanges, and forms at most so many sets of nodes of one size.
_MAX_EXCHANGES: Final = 20_000
_MAX_SETS: Final = 2000
# The most nodes that leave a drain in one exchange, and the most that join it.
_MAX_EXCHANGED: Final = 6


class Disturbance(NamedTuple):
    """What a drain does to the workloads. An earlier field outweighs the later ones.

    outages : the workloads, other than Jobs, that lose all their pods at once
    """

    outages: int
    restarted_jobs: int
    evicted_pods: int


class Exchange(NamedTuple):
    """The nodes that stay after all, and the nodes of the same total cost that are drained instead."""

    spared: tuple[int, ...]
    drained: tuple[int, ...]


class Disturbances:
    """Measures the drains of one cluster."""

    def __init__(self, cluster: Settled) -> None:
        rows = cluster.relocating
        subjects, subject_of = np.unique([cluster.subject(row) for row in rows.tolist()], return_inverse=True)
        entries = np.ones(len(rows), dtype=np.int64), (subject_of, cluster.state.pod_node[rows])
        # int64[workload, node]: the number of pods. A pod without a workload counts as a workload of its own.
        self._pods = sparse.csr_array(entries, shape=(len(subjects), len(cluster.nodes)))
        # The following arrays are by workload. `_can_go_down` says whether evicting all its pods counts as an outage.
        self._replicas = np.bincount(subject_of, minlength=len(subjects))
        self._is_job = np.zeros(len(subjects), dtype=np.bool_)
        self._is_job[subject_of] = [cluster.pods[row].is_batch for row in rows.tolist()]
        self._can_go_down = ~self._is_job
        world = cluster.baseline.steady_state().world
        _, budgets = ensure_evictor(world)
        for number, pods in budgets.group_by_budget(rows).items():
            # A budget that allows fewer evictions than a workload has pods keeps one of them ready.
            allowed = budgets.status(number, world.clock.now()).disruptions_allowed
            covered = subject_of[pods]
            self._can_go_down[covered[self._replicas[covered] > max(allowed, 1)]] = False

    def of(self, is_drained: Mask) -> Disturbance:
        """Return the disturbance of a drain."""
        evicted = self._pods @ is_drained
        return Disturbance(
            outages=int(np.count_nonzero(self._can_go_down & (evicted == self._replicas))),
            restarted_jobs=int(np.count_nonzero(evicted[self._is_job])),
            evicted_pods=int(evicted.sum()),
        )

    def ranks(self) -> Ints:
        """Return the position of each node, int64[N], if the nodes are sorted by their share of all disturbance."""
        by_node = self._pods.T
        outages = by_node @ (self._can_go_down & (self._replicas == 1))
        jobs = by_node @ self._is_job
        # lexsort sorts the nodes by its last key first, and argsort turns that order into a position for each node.
        return np.argsort(np.lexsort((by_node.sum(axis=1), jobs, outages)))


class GentleSearch:
    """Exchanges the nodes of one drain for others, for as long as that lowers its disturbance.

    feasible     : returns the nodes of a drain in an order in which their pods find other nodes, or None
    is_exhausted : returns whether the effort for `feasible` is used up
    """

    def __init__(
        self,
        disturbances: Disturbances,
        cost: Floats,
        feasible: Callable[[Ints], Ints | None],
        is_exhausted: Callable[[], bool],
    ) -> None:
        self._disturbances = disturbances
        self._cost = cost
        self._feasible = feasible
        self._is_exhausted = is_exhausted
        self._ranks = disturbances.ranks()
        # The best drain so far, as a list and as a mask, and its disturbance. `_adopt` sets all three.
        self._nodes: Ints = np.zeros(0, dtype=np.int64)
        self._is_drained: Mask = np.zeros(len(cost), dtype=np.bool_)
        self._lowest = Disturbance(0, 0, 0)
        # The packed masks of the drains that `feasible` has rejected.
        self._infeasible: set[bytes] = set()

    def run(self, nodes: Ints, is_optional: Mask) -> Ints:
        """Return a drain of the same cost. Only nodes of `is_optional` join it."""
        self._adopt(nodes)
        self._exchange_in_bulk(self._extreme_pairs(is_optional))
        compared = 0
        has_improved = True
        while has_improved and self._lowest.evicted_pods:
            has_improved = False
            for exchange in self._exchanges(is_optional):
                compared += 1
                if compared > _MAX_EXCHANGES or self._is_exhausted():
                    return self._nodes
                has_improved = self._try([exchange])
                if has_improved:
                    break
        return self._nodes

    def _adopt(self, nodes: Ints) -> None:
        self._nodes = nodes
        self._is_drained = np.isin(np.arange(len(self._cost)), nodes)
        self._lowest = self._disturbances.of(self._is_drained)

    def _try(self, exchanges: list[Exchange]) -> bool:
        """Make some exchanges if together they lower the disturbance and are feasible. Return whether they are made."""
        joining = [node for item in exchanges for node in item.drained]
        is_drained = self._is_drained.copy()
        is_drained[[node for item in exchanges for node in item.spared]] = False
        is_drained[joining] = True
        key = np.packbits(is_drained).tobytes()
        if key in self._infeasible or self._disturbances.of(is_drained) >= self._lowest:
            return False
        nodes = self._feasible(np.append(self._nodes[is_drained[self._nodes]], joining))
        if nodes is None:
            self._infeasible.add(key)
            return False
        self._adopt(nodes)
        return True

    def _exchange_in_bulk(self, exchanges: list[Exchange]) -> None:
        """Make all exchanges at once, or else each half of them. A large drain has no time for single exchanges."""
        if not exchanges or self._is_exhausted():
            return
        is_made = self._try(exchanges)
        if not is_made and len(exchanges) > 1:
            self._exchange_in_bulk(exchanges[: len(exchanges) // 2])
            self._exchange_in_bulk(exchanges[len(exchanges) // 2 :])

    def _extreme_pairs(self, is_optional: Mask) -> list[Exchange]:
        """Pair the busiest drained nodes with the least busy others of the same cost."""
        others = self._by_cost(self._others(is_optional), 1)
        pairs: list[Exchange] = []
        for cost, drained in self._by_cost(self._busiest_first(), 1).items():
            pairs += map(Exchange, drained, others.get(cost, ()), strict=False)
        return [item for item in pairs if self._ranks[item.spared[0]] > self._ranks[item.drained[0]]]

    def _exchanges(self, is_optional: Mask) -> Iterator[Exchange]:
        """Yield the exchanges, the smallest first. For a dozen nodes of one price, this covers every exchange."""
        drained = self._busiest_first()
        others = self._others(is_optional)
        for leaving, joining in sorted(product(_sizes(len(drained)), _sizes(len(others))), key=sum):
            replacements = self._by_cost(others, joining)
            for cost, spared in self._by_cost(drained, leaving).items():
                yield from map(Exchange._make, product(spared, replacements.get(cost, ())))

    def _busiest_first(self) -> list[int]:
        return sorted(self._nodes.tolist(), key=lambda node: -self._ranks[node])

    def _others(self, is_optional: Mask) -> list[int]:
        """Return the nodes that may join the drain, the least busy first."""
        return sorted(np.flatnonzero(is_optional & ~self._is_drained).tolist(), key=lambda node: self._ranks[node])

    def _by_cost(self, nodes: list[int], size: int) -> dict[float, list[tuple[int, ...]]]:
        """Return the sets of `size` nodes by their total cost."""
        cost = self._cost.tolist()
        sets = defaultdict(list)
        for chosen in combinations(nodes, size):
            sets[round(sum(cost[node] for node in chosen), _DECIMALS)].append(chosen)
        return sets


def _sizes(nodes: int) -> list[int]:
    """Return the sizes of the sets to form from so many nodes."""
    sizes = range(1, min(nodes, _MAX_EXCHANGED) + 1)
    return [size for size in sizes if size == 1 or comb(nodes, size) <= _MAX_SETS]
