"""Run a search for a fixed effort, with a progress bar, and stop early at Ctrl-C."""

import math
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from typing import Final, cast

import numpy as np

from k8slab._interrupts import OutOfTime, end_of_wrap_up_s, time_limit
from k8slab.domain.arrays import Ints
from k8slab.errors import Interrupted
from k8slab.experiments.progress import progress_bar
from k8slab.kernels.plans.packing import EFFORT, Model, Packing
from k8slab.kernels.plans.search import Fleet, Search, anneal, close_in_turn
from k8slab.operations.plans.answers.plan import NOT_SIMULATED, Plan
from k8slab.validation import check_positive

TOLERANCE: Final = 1e-6
# The default effort of a search, in nodes and pods that are looked at.
_BASE_EFFORT: Final = 30_000_000
_EFFORT_PER_POD: Final = 10_000
# A small problem gets this much for each pod instead of the whole base effort.
_BASE_EFFORT_PER_POD: Final = 300_000
# Python handles Ctrl-C only between kernel calls, so one call gets at most this effort.
_EFFORT_PER_CALL: Final = 1_000_000
# A search has this many rounds of annealing.
_ROUNDS: Final = 100
# Before the annealing, each kernel call tries to close this many nodes, with this limit on displacing other pods.
_NODES_PER_CALL: Final = 32
_FIRST_EJECTIONS: Final = 20
# The temperature falls from this share of a typical node's cost to 0, several times.
_TEMPERATURE: Final = 0.08
_ROUNDS_PER_COOLING: Final = 20
# Annealing accepts some steps that raise the cost, and with many nodes these steps add up. So beyond this many nodes,
# the temperature falls in proportion: it is half as high with twice as many nodes.
_NODES_AT_FULL_HEAT: Final = 20
# A search without a bound only refines a solution. It accepts no worse step, and gets this many times less effort.
_REFINING_DIVISOR: Final = 4
# The CPU time for describing a plan after its simulation was given up.
_UNSIMULATED_S: Final = 0.4


def ends_of_calls(packing: Packing, effort: int) -> Iterator[int]:
    """Yield the total effort at which each kernel call must end, until `effort` more is spent or a call ends early."""
    end = int(packing.totals[EFFORT])
    last = end + effort
    while end <= packing.totals[EFFORT] < last:
        end = min(int(packing.totals[EFFORT]) + _EFFORT_PER_CALL, last)
        yield end


def _close(model: Model, packing: Packing, fleet: Fleet, search: Search, nodes: Ints, ejections: int) -> None:
    """Call `close_in_turn`. With failure domains, each node costs a trial of every domain, so it gets its own call."""
    for batch in np.split(nodes, len(nodes)) if fleet.domains else [nodes]:
        close_in_turn(model, packing, fleet, search, batch, ejections)


class Effort:
    """The limits of one question's searches.

    factor      : multiplies the default effort
    interrupted : whether the user has pressed Ctrl-C
    unsimulated : returns the best plan so far, before its commands are simulated, or is None
    """

    def __init__(self, factor: float, seed: int, *, progress: bool) -> None:
        check_positive(factor, "effort")
        self.factor = factor
        self.seed = seed
        self.progress = progress
        self.interrupted = False
        self.unsimulated: Callable[[], Plan] | None = None
        self._end_s = math.inf

    def answer[P: Plan](self, ask: Callable[[], P], *, may_skip_simulation: bool = True) -> P:
        """Return the result of `ask`, unless that takes too long after Ctrl-C.

        The result is then the plan of `unsimulated`, which is not ok. Without one, this raises Interrupted.
        """
        with suppress(OutOfTime), time_limit(lambda: self._end_s):
            return ask()
        if self.unsimulated is not None and may_skip_simulation:
            end_s = time.process_time() + _UNSIMULATED_S
            with suppress(OutOfTime), time_limit(lambda: end_s):
                plan = self.unsimulated()
                return cast(P, replace(plan, interrupted=True, unevaluated=(*plan.unevaluated, NOT_SIMULATED)))
        raise Interrupted("interrupted before a plan was verified")

    def limit(self, pods: int) -> int:
        """Return the effort for a search that may move this many pods."""
        return int(self.factor * (min(_BASE_EFFORT, _BASE_EFFORT_PER_POD * pods) + _EFFORT_PER_POD * pods))

    @contextmanager
    def interruptible(self) -> Iterator[None]:
        """Leave the block at the first Ctrl-C. A second one ends the question."""
        try:
            yield
        except KeyboardInterrupt:
            if self.interrupted:
                raise
            self.interrupted = True
            self._end_s = end_of_wrap_up_s()
            with progress_bar("", 1, show=self.progress, announce=False) as bar:
                bar.print_message("Verifying the best plan so far.")

    def verify[T](self, simulate: Callable[[], T]) -> T:
        """Return the result of a simulation. The first Ctrl-C starts it again, because no plan is ok without it."""
        while True:
            with self.interruptible():
                return simulate()

    def improve(
        self, model: Model, packing: Packing, fleet: Fleet, search: Search, first: Ints, bound: float | None
    ) -> None:
        """Try to close (empty) the nodes `first` in turn, and then anneal until the best cost reaches a lower bound."""
        if self.interrupted or not fleet.is_optional.any():
            return
        per_round = self.limit(len(model.home)) // (_REFINING_DIVISOR if bound is None else 1) // _ROUNDS + 1
        with self.interruptible(), progress_bar("searching for a plan (%)", _ROUNDS, show=self.progress) as bar:
            # An ejection displaces a pod to make room for another. Ejections may use half of the effort limit.
            end_of_ejections = packing.totals[EFFORT] + per_round * _ROUNDS // 2
            must_survive_loss = fleet.domains != 0
            for start in range(0, len(first), _NODES_PER_CALL):
                if packing.totals[EFFORT] < end_of_ejections:
                    ejections = _FIRST_EJECTIONS
                elif must_survive_loss:
                    # To close a node, such a plan checks that the pods still fit after the failure of each node or
                    # zone. These checks are slow even without ejections.
                    break
                else:
                    ejections = 0
                _close(model, packing, fleet, search, first[start : start + _NODES_PER_CALL], ejections)
                bar.tick()

            typical_cost = float(np.median(fleet.cost[fleet.is_optional]))
            for number in range(_ROUNDS):
                if bound is not None and search.best_cost[0] <= bound + TOLERANCE:
                    break
                cooling = 1 - (number % _ROUNDS_PER_COOLING + 1) / _ROUNDS_PER_COOLING
                heat = 0.0 if bound is None else cooling * min(1, _NODES_AT_FULL_HEAT / max(len(first), 1))
                for call, end in enumerate(ends_of_calls(packing, per_round)):
                    anneal(model, packing, fleet, search, _TEMPERATURE * typical_cost * heat, end, call > 0)
                    bar.tick()
                bar.advance()
