"""Karpenter's disruption methods: emptiness, multi-node consolidation and single-node consolidation.

The methods are tried in this order, and produce one command at a time.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Final

import numpy as np

from k8slab.application.node_autoscaling.karpenter.candidates import CandidateFinder, Candidates
from k8slab.application.node_autoscaling.karpenter.pods import DisruptedPods
from k8slab.application.node_autoscaling.karpenter.pools import BALANCED, Offerings, Pool
from k8slab.application.node_autoscaling.karpenter.reasons import Reasons
from k8slab.application.node_autoscaling.karpenter.simulation import (
    LEAVING,
    MOVING,
    NO_ROOM,
    NOT_YET,
    PENDING,
    TOO_DEAR,
    TOO_MANY,
    Moves,
    Scene,
    Trial,
    TrialScheduler,
)
from k8slab.application.node_autoscaling.node_provider import NodeProviderPort
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.node_autoscaling.karpenter.consolidation import (
    MOST_NODES,
    candidate_order,
    cheaper_options,
    interleaved,
    largest_prefix,
    spot_options,
    within_budgets,
)
from k8slab.domain.node_autoscaling.karpenter.disruption_cost import Move, approves, balanced_score

EMPTINESS, MULTI, SINGLE = METHODS = ("emptiness", "multi-node consolidation", "single-node consolidation")
REASON: Final = {EMPTINESS: "Empty", MULTI: "Underutilized", SINGLE: "Underutilized"}
_WHY: Final = {
    NO_ROOM: "not all pods would find a node",
    TOO_MANY: "can't be removed without launching more than one node",
    NOT_YET: "its pods would need a node that isn't there yet",
    TOO_DEAR: "can't be replaced with a cheaper node",
}
_BUDGET: Final = "the pool's disruption budget allows none now"


@dataclass(frozen=True, eq=False)
class Command:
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
        return REASON[self.method]


class Disruption:
    """Proposes and validates disruption commands.

    unplaced : takes a time, and returns the pending pods and the pods on nodes that are marked for deletion
    """

    def __init__(
        self,
        trials: TrialScheduler,
        finder: CandidateFinder,
        pods: DisruptedPods,
        provider: NodeProviderPort,
        pools: Sequence[Pool],
        offerings: Offerings,
        unplaced: Callable[[int], tuple[Ints, Ints]],
        reasons: Reasons,
        *,
        spot_to_spot: bool = False,
    ) -> None:
        self._trials = trials
        self._finder = finder
        self._pods = pods
        self._provider = provider
        self._pools = pools
        self._offerings = offerings
        self._unplaced = unplaced
        self._spot_to_spot = spot_to_spot
        self._reasons = reasons
        self._looked_ns = 0
        self._others: tuple[Ints, Ints] | None = None
        self._why = np.array([reasons.number(_WHY.get(outcome, "")) for outcome in range(max(_WHY) + 1)])

    def look(self, now_ns: int) -> Candidates:
        """Start a scan, and return the candidates by decreasing price / disruption cost."""
        found = self._find(now_ns)
        self._reasons.begin()
        blocked = self._finder.blocked
        if blocked:
            self._reasons.say(np.array([*blocked]), np.array([*map(self._reasons.number, blocked.values())]))
        return found.take(candidate_order(found.price, found.cost))

    def _find(self, now_ns: int, among: Ints | None = None) -> Candidates:
        self._looked_ns, self._others = now_ns, None
        return self._finder.find(now_ns, among)

    def propose(self, method: str, found: Candidates, usable: Mask, now_ns: int) -> Command | None:
        """Return the command that a method proposes for these candidates, or None."""
        allowed = self._finder.allowed(REASON[method], now_ns)
        if method == EMPTINESS:
            return self._emptiness(found, allowed)
        places = self._finder.consolidatable(found)
        if method == SINGLE:
            places = places[interleaved(found.pool[places])]
            open_pools = np.array([allowed[number] > 0 for number in range(len(self._pools))], dtype=np.bool_)
            free = open_pools[found.pool[places]]
        else:
            free = within_budgets(found.pool[places], allowed)
        self._reasons.say(found.rows[places[~free]], _BUDGET)
        chosen = found.take(places[free])
        if not len(chosen.rows):
            return None
        return self._multi(chosen, usable) if method == MULTI else self._single(chosen, usable)

    def still_holds(self, command: Command, usable: Mask, now_ns: int) -> Command | None:
        """Return the command if it is still valid, or None. An emptiness command may lose some nodes."""
        if command.method == EMPTINESS:
            nodes = self._find(now_ns, np.sort(command.nodes.rows))
            return self._emptiness(nodes, self._finder.allowed(command.reason, now_ns))
        nodes = self._find(now_ns, command.nodes.rows)
        if len(nodes.rows) < len(command.nodes.rows) or nodes.empty.any():
            return None
        if not within_budgets(nodes.pool, self._finder.allowed(command.reason, now_ns)).all():
            return None
        scene, home = self._scene(nodes, usable)
        trial = self._trials.without(scene, nodes.rows, np.arange(len(home)))
        if trial is None or len(trial.claims) != (command.options is not None):
            return None
        if command.options is not None and (command.options & ~trial.claims[0].options).any():
            return None
        return replace(command, nodes=nodes)

    # -- emptiness --------------------------------------------------------------------------------

    def _emptiness(self, found: Candidates, allowed: dict[int, int]) -> Command | None:
        (places,) = found.empty.nonzero()
        if not len(places):
            return None
        free = within_budgets(found.pool[places], allowed)
        self._reasons.say(found.rows[places[~free]], _BUDGET)
        nodes = found.take(places[free])
        if not len(nodes.rows):
            return None
        return Command(EMPTINESS, nodes, float(nodes.price.sum()), float(nodes.cost.sum()))

    # -- consolidation ----------------------------------------------------------------------------

    def _scene(self, found: Candidates, usable: Mask) -> tuple[Scene, Ints]:
        """Build the simulation input from the unplaced pods, followed by the pods of the candidates.

        Also returns each pod's candidate index, which is ascending and is -1 for the unplaced pods.
        """
        waiting, leaving = self._others = self._others or self._unplaced(self._looked_ns)
        movers, home = self._pods.movers(found.rows)
        counts = (len(waiting), len(leaving), len(movers))
        duty = np.repeat(np.array([PENDING, LEAVING, MOVING], dtype=np.int8), counts)
        scene = self._trials.scene(np.concatenate([waiting, leaving, movers]), duty, usable)
        return scene, np.concatenate([np.full(counts[0] + counts[1], -1), home])

    def _multi(self, found: Candidates, usable: Mask) -> Command | None:
        found = found.take(slice(MOST_NODES))
        if len(found.rows) < 2:
            return None
        scene, home = self._scene(found, usable)

        def attempt(length: int) -> Command | None:
            trial = self._trials.without(scene, found.rows[:length], np.arange(home.searchsorted(length)))
            return None if trial is None else self._command(MULTI, found.take(slice(length)), trial)

        return largest_prefix(len(found.rows), attempt)

    def _single(self, found: Candidates, usable: Mask) -> Command | None:
        scene, home = self._scene(found, usable)
        moves = Moves.of(scene, found.rows, found.price, self._provider.group_of()[found.rows].astype(np.int64), home)
        begin, count = 0, len(found.rows)
        command = None
        while command is None and begin < count:
            begin = self._trials.first_move(scene, moves, begin)
            if begin < count:
                command = self._try_one(found, scene, home, begin)
                begin += 1
        kept = moves.outcome >= min(_WHY)
        self._reasons.say(found.rows[kept], self._why[moves.outcome[kept]])
        return command

    def _try_one(self, found: Candidates, scene: Scene, home: Ints, place: int) -> Command | None:
        nodes = found.take(np.array([place]))
        trial = self._trials.without(scene, nodes.rows, np.flatnonzero((home == place) | (home < 0)))
        assert trial is not None
        return self._command(SINGLE, nodes, trial)

    def _command(self, method: str, nodes: Candidates, trial: Trial) -> Command | None:
        """Return the command for a successful simulation, if it saves money and the pools' policies accept it."""
        options, price, cost = None, 0.0, float(nodes.cost.sum())
        if trial.claims:
            of = self._provider.group_of()[nodes.rows]
            offerings, claimed = self._offerings, trial.claims[0].options
            if offerings.spot[of].all() and (claimed & offerings.spot).any():
                # As upstream, only spot replaces spot if a spot option fits, and this is decided before prices.
                claimed = claimed & offerings.spot
            options = cheaper_options(
                claimed, offerings.price, offerings.kind, offerings.kind[of], nodes.price
            )
            options, why = spot_options(
                options, offerings.price, offerings.spot, offerings.spot[of], spot_to_spot=self._spot_to_spot
            )
            if not options.any():
                self._tell(nodes, why or _WHY[TOO_DEAR])
                return None
            price = float(offerings.price[options].min())
        if not self._is_balanced(nodes, price):
            return None
        return Command(method, nodes, float(nodes.price.sum()) - price, cost, options)

    def _is_balanced(self, nodes: Candidates, price: float) -> bool:
        """Return whether each pool with the Balanced policy accepts its share of the move."""
        for number in sorted({*nodes.pool.tolist()}):
            pool = self._pools[number]
            if pool.consolidation != BALANCED:
                continue
            mine = nodes.pool == number
            paid = float(nodes.price[mine].sum())
            share = paid / max(float(nodes.price.sum()), 1e-300)
            move = Move(paid - price * share, float(nodes.cost[mine].sum()), *self._finder.pool_totals(number))
            if not approves(move, pool.k):
                self._tell(nodes, f"Balanced: score {balanced_score(move):.2f} is below {1 / pool.k:g}")
                return False
        return True

    def _tell(self, nodes: Candidates, why: str) -> None:
        if len(nodes.rows) == 1:
            self._reasons.say(nodes.rows, why)
