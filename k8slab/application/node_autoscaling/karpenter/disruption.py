"""Karpenter's disruption methods: emptiness, multi-node consolidation and single-node consolidation.

The methods are tried in this order, and produce one command at a time.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Final

import numpy as np

from k8slab.application.node_autoscaling.karpenter.candidates import CandidateFinder, Candidates
from k8slab.application.node_autoscaling.karpenter.pods import DisruptionClassifier
from k8slab.application.node_autoscaling.karpenter.pools import BALANCED, Offerings, PoolConfig
from k8slab.application.node_autoscaling.karpenter.reasons import KeepReasons
from k8slab.application.node_autoscaling.karpenter.simulation import (
    DRAINING,
    MOVING,
    MULTIPLE_CLAIMS,
    NEEDS_UPCOMING,
    NO_CAPACITY,
    PENDING,
    TOO_EXPENSIVE,
    SchedulingSimulator,
    SimulationInput,
    SimulationResult,
    SingleNodeSearch,
)
from k8slab.application.node_autoscaling.node_provider import NodeProviderPort
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.node_autoscaling.karpenter.consolidation import (
    MAX_CONSOLIDATION_NODES,
    candidate_order,
    cheaper_options,
    interleave_pools,
    largest_prefix,
    spot_options,
    within_budgets,
)
from k8slab.domain.node_autoscaling.karpenter.disruption_cost import ConsolidationMove, approves, balanced_score

EMPTINESS, MULTI, SINGLE = METHODS = ("emptiness", "multi-node consolidation", "single-node consolidation")
METHOD_REASONS: Final = {EMPTINESS: "Empty", MULTI: "Underutilized", SINGLE: "Underutilized"}
_KEEP_REASONS: Final = {
    NO_CAPACITY: "not all pods would find a node",
    MULTIPLE_CLAIMS: "can't be removed without launching more than one node",
    NEEDS_UPCOMING: "its pods would need a node that isn't there yet",
    TOO_EXPENSIVE: "can't be replaced with a cheaper node",
}
_BUDGET_EXHAUSTED: Final = "the pool's disruption budget allows none now"


@dataclass(frozen=True, eq=False)
class DisruptionCommand:
    """A disruption command: the nodes to delete, and their replacement.

    savings : reduction of the hourly price if the cheapest option is launched
    cost    : disruption cost
    options : bool[G]  launch options of the replacement, or None if there is no replacement
    """

    method: str
    nodes: Candidates
    savings: float
    cost: float
    options: Mask | None = None

    @property
    def reason(self) -> str:
        """The disruption reason that budgets and events use."""
        return METHOD_REASONS[self.method]


class DisruptionPlanner:
    """Proposes and validates disruption commands.

    unplaced : takes a time, and returns the pending pods and the pods on nodes that are marked for deletion
    """

    def __init__(
        self,
        simulator: SchedulingSimulator,
        finder: CandidateFinder,
        pods: DisruptionClassifier,
        provider: NodeProviderPort,
        pools: Sequence[PoolConfig],
        offerings: Offerings,
        unplaced: Callable[[int], tuple[Ints, Ints]],
        reasons: KeepReasons,
        *,
        spot_to_spot: bool = False,
    ) -> None:
        self._simulator = simulator
        self._finder = finder
        self._pods = pods
        self._provider = provider
        self._pools = pools
        self._offerings = offerings
        self._unplaced = unplaced
        self._spot_to_spot = spot_to_spot
        self._reasons = reasons
        self._scan_ns = 0
        self._cached_unplaced: tuple[Ints, Ints] | None = None
        self._reason_ids = np.array(
            [reasons.intern(_KEEP_REASONS.get(outcome, "")) for outcome in range(max(_KEEP_REASONS) + 1)]
        )

    def find_candidates(self, now_ns: int) -> Candidates:
        """Start a scan, and return the candidates by decreasing price / disruption cost."""
        candidates = self._find(now_ns)
        self._reasons.begin()
        blocked = self._finder.blocked
        if blocked:
            self._reasons.record(np.array([*blocked]), np.array([*map(self._reasons.intern, blocked.values())]))
        return candidates.take(candidate_order(candidates.price, candidates.cost))

    def _find(self, now_ns: int, among: Ints | None = None) -> Candidates:
        self._scan_ns, self._cached_unplaced = now_ns, None
        return self._finder.find(now_ns, among)

    def propose(self, method: str, candidates: Candidates, usable: Mask, now_ns: int) -> DisruptionCommand | None:
        """Return the command that a method proposes for these candidates, or None."""
        indices = candidates.empty.nonzero()[0] if method == EMPTINESS else self._finder.consolidatable(candidates)
        if not len(indices):
            return None
        allowed = self._finder.allowed(METHOD_REASONS[method], now_ns)
        if method == EMPTINESS:
            return self._emptiness(candidates, allowed)
        if method == SINGLE:
            indices = indices[interleave_pools(candidates.pool[indices])]
            open_pools = np.array([allowed[number] > 0 for number in range(len(self._pools))], dtype=np.bool_)
            within_budget = open_pools[candidates.pool[indices]]
        else:
            within_budget = within_budgets(candidates.pool[indices], allowed)
        self._reasons.record(candidates.rows[indices[~within_budget]], _BUDGET_EXHAUSTED)
        chosen = candidates.take(indices[within_budget])
        if not len(chosen.rows):
            return None
        return self._multi_node(chosen, usable) if method == MULTI else self._single_node(chosen, usable)

    def validate(self, command: DisruptionCommand, usable: Mask, now_ns: int) -> DisruptionCommand | None:
        """Return the command if it is still valid, or None. An emptiness command may lose some nodes."""
        if command.method == EMPTINESS:
            nodes = self._find(now_ns, np.sort(command.nodes.rows))
            return self._emptiness(nodes, self._finder.allowed(command.reason, now_ns))
        nodes = self._find(now_ns, command.nodes.rows)
        if len(nodes.rows) < len(command.nodes.rows) or nodes.empty.any():
            return None
        if not within_budgets(nodes.pool, self._finder.allowed(command.reason, now_ns)).all():
            return None
        inputs, node_index = self._build_input(nodes, usable)
        result = self._simulator.simulate_removal(inputs, nodes.rows, np.arange(len(node_index)))
        if result is None or len(result.claims) != (command.options is not None):
            return None
        if command.options is not None and (command.options & ~result.claims[0].options).any():
            return None
        return replace(command, nodes=nodes)

    # -- emptiness --------------------------------------------------------------------------------

    def _emptiness(self, candidates: Candidates, allowed: dict[int, int]) -> DisruptionCommand | None:
        (indices,) = candidates.empty.nonzero()
        if not len(indices):
            return None
        within_budget = within_budgets(candidates.pool[indices], allowed)
        self._reasons.record(candidates.rows[indices[~within_budget]], _BUDGET_EXHAUSTED)
        nodes = candidates.take(indices[within_budget])
        if not len(nodes.rows):
            return None
        return DisruptionCommand(EMPTINESS, nodes, float(nodes.price.sum()), float(nodes.cost.sum()))

    # -- consolidation ----------------------------------------------------------------------------

    def _build_input(self, candidates: Candidates, usable: Mask) -> tuple[SimulationInput, Ints]:
        """Build the simulation input from the unplaced pods, followed by the pods of the candidates.

        Also returns each pod's candidate index, which is ascending and is -1 for the unplaced pods.
        """
        pending, draining = self._cached_unplaced = self._cached_unplaced or self._unplaced(self._scan_ns)
        moving, node_index = self._pods.reschedulable_pods(candidates.rows)
        counts = (len(pending), len(draining), len(moving))
        role = np.repeat(np.array([PENDING, DRAINING, MOVING], dtype=np.int8), counts)
        inputs = self._simulator.build_input(np.concatenate([pending, draining, moving]), role, usable)
        return inputs, np.concatenate([np.full(counts[0] + counts[1], -1), node_index])

    def _multi_node(self, candidates: Candidates, usable: Mask) -> DisruptionCommand | None:
        candidates = candidates.take(slice(MAX_CONSOLIDATION_NODES))
        if len(candidates.rows) < 2:
            return None
        inputs, node_index = self._build_input(candidates, usable)

        def attempt(length: int) -> DisruptionCommand | None:
            result = self._simulator.simulate_removal(
                inputs, candidates.rows[:length], np.arange(node_index.searchsorted(length))
            )
            return None if result is None else self._command(MULTI, candidates.take(slice(length)), result)

        return largest_prefix(len(candidates.rows), attempt)

    def _single_node(self, candidates: Candidates, usable: Mask) -> DisruptionCommand | None:
        inputs, node_index = self._build_input(candidates, usable)
        search = SingleNodeSearch.create(
            inputs,
            candidates.rows,
            candidates.price,
            self._provider.group_of()[candidates.rows].astype(np.int64),
            node_index,
        )
        begin, count = 0, len(candidates.rows)
        command = None
        while command is None and begin < count:
            begin = self._simulator.find_consolidatable(inputs, search, begin)
            if begin < count:
                command = self._try_candidate(candidates, inputs, node_index, begin)
                begin += 1
        kept = search.outcome >= min(_KEEP_REASONS)
        self._reasons.record(candidates.rows[kept], self._reason_ids[search.outcome[kept]])
        return command

    def _try_candidate(
        self, candidates: Candidates, inputs: SimulationInput, node_index: Ints, index: int
    ) -> DisruptionCommand | None:
        nodes = candidates.take(np.array([index]))
        result = self._simulator.simulate_removal(
            inputs, nodes.rows, np.flatnonzero((node_index == index) | (node_index < 0))
        )
        assert result is not None
        return self._command(SINGLE, nodes, result)

    def _command(self, method: str, nodes: Candidates, result: SimulationResult) -> DisruptionCommand | None:
        """Return the command for a successful simulation, if it saves money and the pools' policies accept it."""
        options, price, cost = None, 0.0, float(nodes.cost.sum())
        if result.claims:
            groups = self._provider.group_of()[nodes.rows]
            offerings, claimed = self._offerings, result.claims[0].options
            if offerings.spot[groups].all() and (claimed & offerings.spot).any():
                # As upstream, only spot replaces spot if a spot option fits, and this is decided before prices.
                claimed = claimed & offerings.spot
            options = cheaper_options(claimed, offerings.price, offerings.kind, offerings.kind[groups], nodes.price)
            options, reason = spot_options(
                options, offerings.price, offerings.spot, offerings.spot[groups], spot_to_spot=self._spot_to_spot
            )
            if not options.any():
                self._record_reason(nodes, reason or _KEEP_REASONS[TOO_EXPENSIVE])
                return None
            price = float(offerings.price[options].min())
        if not self._is_balanced(nodes, price):
            return None
        return DisruptionCommand(method, nodes, float(nodes.price.sum()) - price, cost, options)

    def _is_balanced(self, nodes: Candidates, price: float) -> bool:
        """Return whether each pool with the Balanced policy accepts its share of the move."""
        for number in sorted({*nodes.pool.tolist()}):
            pool = self._pools[number]
            if pool.consolidation != BALANCED:
                continue
            in_pool = nodes.pool == number
            pool_price = float(nodes.price[in_pool].sum())
            share = pool_price / max(float(nodes.price.sum()), 1e-300)
            move = ConsolidationMove(
                pool_price - price * share, float(nodes.cost[in_pool].sum()), *self._finder.pool_totals(number)
            )
            if not approves(move, pool.k):
                self._record_reason(nodes, f"Balanced: score {balanced_score(move):.2f} is below {1 / pool.k:g}")
                return False
        return True

    def _record_reason(self, nodes: Candidates, reason: str) -> None:
        if len(nodes.rows) == 1:
            self._reasons.record(nodes.rows, reason)
