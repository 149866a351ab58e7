"""Find nodes that a plain drain empties. The scheduler spreads pods, so it needs more room than a chosen packing."""

from __future__ import annotations

from typing import Final, NamedTuple

import numpy as np

from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.domain.notices import Notice
from k8slab.domain.pod_spec import ZONE
from k8slab.domain.resources import CPU, MEMORY
from k8slab.experiments.cluster_what_if.answers import ChangeAnswer
from k8slab.experiments.cluster_what_if.change import Change
from k8slab.experiments.cluster_what_if.evaluation import Evaluation
from k8slab.experiments.plans.effort import TOLERANCE, Effort
from k8slab.experiments.plans.model import Problem
from k8slab.experiments.plans.settled import Settled
from k8slab.experiments.progress import progress_bar
from k8slab.kernels.plans.drains import Scoring, try_drains
from k8slab.kernels.plans.packing import EFFORT

# The most orders by workload and the most random orders of an estimate. Large clusters get fewer.
_WORKLOAD_ORDERS: Final = 4
_RANDOM_ORDERS: Final = 64
_EFFORT_PER_ESTIMATE: Final = 3_000_000
_SWAPS: Final = 600

# A swap is kept if it makes the failing pods larger by at most about this share.
_LENIENCE: Final = 0.8
# The failed simulations after which another set of the same cost is tried, in a cluster of up to so many pods. Each
# later one gives up twice as many nodes as the last, which ends the search soon.
_CAREFUL_SIMULATIONS: Final = 8
_SMALL_CLUSTER: Final = 2000
# The search for a set with one more node, in a small cluster. Blame sums the `size` of the failing pods.
_STARTS: Final = 6
_SWAPS_PER_START: Final = 1200
_FURTHER_EFFORT: Final = 4
_FURTHER_SIMULATIONS: Final = 16
_HOPELESS_BLAME: Final = 0.5
_CHANCE: Final = "depends-on-order"


class Drain(NamedTuple):
    """The nodes, bool[N], whose drain is ok, and that drain.

    unevaluated : why the drain of more nodes could not be confirmed
    """

    nodes: Mask
    answer: ChangeAnswer | None = None
    unevaluated: tuple[Notice, ...] = ()

    @property
    def notices(self) -> tuple[Notice, ...]:
        """The notices of the drain."""
        return () if self.answer is None else self.answer.notices


class DrainSearch:
    """Chooses sets with a fast estimate of the scheduler, and confirms one with the simulation of `drain`.

    rows : int64[P]  the state row of each pod of the model
    """

    def __init__(
        self, cluster: Settled, problem: Problem, rows: Ints, cost: Floats, is_optional: Mask, effort: Effort
    ) -> None:
        self._cluster = cluster
        self._model = problem.model
        self._rows = rows
        self._cost = cost
        self._is_optional = is_optional.copy()
        self._effort = effort
        self._packing = problem.packing(problem.model.home, cluster.nodes.alive, effort.seed)
        self._limit = 2 * effort.limit(len(rows))
        self._random = np.random.default_rng(effort.seed)
        self._refuted: dict[bytes, Floats] = {}
        self._careful_simulations = _CAREFUL_SIMULATIONS if len(cluster.pods) <= _SMALL_CLUSTER else 0
        self._scoring = _scoring(cluster, problem, rows)
        self._affordable_orders = max(_EFFORT_PER_ESTIMATE // max(len(rows) * len(cost), 1), 1)
        # The simulation creates the new pods by workload, forward or backward.
        forward = self._scoring.replicas
        count = min(self._affordable_orders, _WORKLOAD_ORDERS)
        self._orders = np.array([forward[::-1] if number % 2 else forward for number in range(count)])

    def order_dependent(self, closed: Mask) -> Mask:
        """Return the nodes of a drain without which no pod fails in an estimate with random orders of the pods."""
        count = min(self._affordable_orders, _RANDOM_ORDERS)
        orders = np.array([self._random.permutation(len(self._rows)) for _ in range(count)])
        remaining = closed
        while (blame := self._estimate(remaining, orders)).any():
            remaining = self._reduced(remaining, blame, max(1, int(np.count_nonzero(blame)) // 4))
        return closed & ~remaining

    def run(self, closed: Mask) -> Drain:
        """Return the most expensive set that was found, starting from the nodes `closed`, bool[N]."""
        drain = self._first_confirmed(closed)
        ceiling = self._cost[closed].sum()
        with self._effort.interruptible():
            while self._careful_simulations and not self._effort.interrupted:
                larger = self._enlarged(drain, ceiling)
                if larger is None:
                    break
                drain = larger
        return drain

    def _enlarged(self, drain: Drain, ceiling: float) -> Drain | None:
        """Return a drain of one more node, or None. It simulates the best sets even if pods fail in their estimates.

        In a tight drain, the result depends on ties that only the simulation breaks as the scheduler does.
        """
        blames = self._sets_of_one_more(drain.nodes, ceiling)
        for key in sorted(blames, key=blames.__getitem__)[: int(_FURTHER_SIMULATIONS * self._effort.factor)]:
            closed = np.frombuffer(key, dtype=np.bool_)
            if blames[key] > _HOPELESS_BLAME:
                break
            answer = self._simulate(closed)
            if answer.ok and not self._blame(answer, closed).any():
                return Drain(closed, answer, drain.unevaluated)
        return None

    def _sets_of_one_more(self, closed: Mask, ceiling: float) -> dict[bytes, float]:
        """Search sets with one more node and a higher cost, from several starts. Return the total blame of each."""
        optional = np.flatnonzero(self._is_optional)
        size = np.count_nonzero(closed) + 1
        floor = self._cost[closed].sum() + TOLERANCE
        blames: dict[bytes, float] = {}
        if size > len(optional) or floor > ceiling:
            return blames

        def blame_of(nodes: Mask) -> float:
            if not floor < self._cost[nodes].sum() <= ceiling + TOLERANCE:
                return np.inf
            if (key := nodes.tobytes()) not in blames:
                blames[key] = float(self._estimate(nodes, self._orders[:2]).sum())
            return blames[key]

        self._limit = self._packing.totals[EFFORT] + self._effort.limit(len(self._rows)) * _FURTHER_EFFORT
        for start in range(_STARTS):
            current = np.isin(np.arange(len(closed)), self._random.choice(optional, size, replace=False))
            if start == 0:
                current = closed.copy()
                current[self._pick(self._is_optional & ~closed)] = True
            for _ in range(int(_SWAPS_PER_START * self._effort.factor)):
                if not self._may_search or size == len(optional):
                    break
                swapped = current.copy()
                swapped[self._pick(current)] = False
                swapped[self._pick(self._is_optional & ~current)] = True
                if blame_of(swapped) <= blame_of(current) * (1 + _LENIENCE * self._random.random()):
                    current = swapped
            blame_of(current)
        return blames

    def _first_confirmed(self, closed: Mask) -> Drain:
        """Give up nodes, or swap them, until the estimate and then the simulation find no failing pod."""
        ceiling = self._cost[closed].sum()
        unevaluated: tuple[Notice, ...] = ()
        simulations = 0
        has_failed = np.zeros_like(closed)
        with progress_bar("simulating drains", _CAREFUL_SIMULATIONS, show=self._effort.progress) as bar:
            while True:
                with self._effort.interruptible():
                    closed = self._promising(closed, ceiling)
                    if not closed.any():
                        return Drain(closed, None, unevaluated)
                    answer = self._simulate(closed)
                    blame = self._blame(answer, closed)
                    if answer.ok and not blame.any():
                        return Drain(closed, answer, unevaluated)
                    doubts = tuple(notice for notice in answer.unevaluated if notice.code != _CHANCE)
                    if doubts and not unevaluated:
                        unevaluated = doubts
                        self._exclude_unevaluated()
                        closed = closed & self._is_optional
                        continue
                    simulations += 1
                    bar.set_completed(min(simulations, _CAREFUL_SIMULATIONS))
                    self._refuted[closed.tobytes()] = np.where(closed, blame + TOLERANCE, 0)
                    # The estimate misses a rule about the pods of a node that fails twice.
                    self._is_optional &= ~(has_failed & (blame > 0))
                    has_failed |= blame > 0
                    closed = closed & self._is_optional
                    excess = simulations - self._careful_simulations
                    if excess > 0 or not self._may_search:
                        closed = self._reduced(
                            closed, blame, max(2 ** max(excess - 1, 0), int(np.count_nonzero(blame)))
                        )
                        ceiling = self._cost[closed].sum()

    @property
    def _may_search(self) -> bool:
        return bool(self._packing.totals[EFFORT] < self._limit) and not self._effort.interrupted

    def _promising(self, closed: Mask, ceiling: float) -> Mask:
        """Return a set that costs at most `ceiling`, and in whose estimate no pod fails."""
        while True:
            closed, blame = self._improved(closed, ceiling)
            if not blame.any():
                break
            closed = self._reduced(closed, blame, max(1, int(np.count_nonzero(blame)) // 4))
        for node in np.argsort(-self._cost, kind="stable").tolist():
            is_affordable = self._cost[closed].sum() + self._cost[node] <= ceiling + TOLERANCE
            if self._is_optional[node] and not closed[node] and is_affordable and self._may_search:
                larger = closed.copy()
                larger[node] = True
                if not self._judge(larger).any():
                    closed = larger
        return closed

    def _improved(self, closed: Mask, ceiling: float) -> tuple[Mask, Floats]:
        """Swap nodes for others that cost at least as much, so that fewer pods fail. Return the set and its blame."""
        best = closed
        blame = least_blame = self._judge(closed)
        for _ in range(int(_SWAPS * self._effort.factor)):
            if not blame.any() or not self._may_search:
                break
            kept = self._pick(blame > 0 if self._random.random() < 0.5 else closed)
            extra = self._cost - self._cost[kept]
            is_affordable = self._cost[closed].sum() + extra <= ceiling + TOLERANCE
            others = self._is_optional & ~closed & (extra >= 0) & is_affordable
            if not others.any():
                continue
            swapped = closed.copy()
            swapped[kept] = False
            swapped[self._pick(others)] = True
            new_blame = self._judge(swapped)
            if new_blame.sum() <= blame.sum() * (1 + _LENIENCE * self._random.random()):
                closed = swapped
                blame = new_blame
            if blame.sum() < least_blame.sum():
                best = closed
                least_blame = blame
        return best, least_blame

    def _pick(self, nodes: Mask) -> int:
        rows = np.flatnonzero(nodes)
        return int(rows[self._random.integers(len(rows))])

    def _judge(self, closed: Mask) -> Floats:
        """Return the blame from the simulation if that has refuted the drain, and otherwise from an estimate."""
        refuted = self._refuted.get(closed.tobytes())
        return self._estimate(closed, self._orders) if refuted is None else refuted

    def _estimate(self, closed: Mask, orders: Ints) -> Floats:
        """Return for each node the size of its pods that fail, float64[N], as the mean over some orders."""
        model = self._model
        misses = np.zeros(len(model.home), dtype=np.int64)
        self._packing.is_open[:] = self._cluster.nodes.alive & ~closed
        try_drains(model, self._packing, self._scoring, orders, misses)
        return np.bincount(model.home, misses * model.size[model.class_of], minlength=len(closed)) / len(orders)

    def _reduced(self, closed: Mask, blame: Floats, count: int) -> Mask:
        """Return the set without the `count` nodes that have the most blame for their cost."""
        nodes = np.flatnonzero(closed)
        order = np.argsort(-(blame[nodes] + TOLERANCE) / (self._cost[nodes] + TOLERANCE), kind="stable")
        reduced = closed.copy()
        reduced[nodes[order[:count]]] = False
        return reduced

    def _simulate(self, closed: Mask) -> ChangeAnswer:
        names = [self._cluster.nodes.names[node] for node in np.flatnonzero(closed).tolist()]
        return Evaluation(self._cluster.baseline, Change(drain=names)).change_answer()

    def _blame(self, answer: ChangeAnswer, closed: Mask) -> Floats:
        """Count the pods of each drained node that fail, or that return because they tolerate the cordon."""
        row_of = self._cluster.nodes.names.row
        moved = answer.moved
        returning = moved[[bool(closed[row_of(name)]) for name in moved["to_node"]]] if len(moved) else moved
        blame = np.zeros(len(closed))
        for name in (*answer.failed["from_node"], *returning["from_node"]):
            if name and closed[row_of(name)]:
                blame[row_of(name)] += 1
        return blame

    def _exclude_unevaluated(self) -> None:
        """Keep the nodes of the workloads whose new pods cannot be evaluated. Halving finds those workloads."""
        subjects = np.unique([self._cluster.subject(row) for row in self._rows.tolist()], return_inverse=True)[1]
        groups = [np.unique(subjects)]
        while groups:
            group = groups.pop()
            pods = np.isin(subjects, group)
            if not self._is_optional[self._model.home[pods]].any() or not self._cluster.unevaluated(self._rows[pods]):
                continue
            if len(group) == 1:
                self._is_optional[self._model.home[pods]] = False
            else:
                groups += np.array_split(group, 2)


def _scoring(cluster: Settled, problem: Problem, rows: Ints) -> Scoring:
    nodes = cluster.nodes
    zones, zone_of = np.unique(cluster.label(ZONE), return_inverse=True)
    workload_of = np.unique(cluster.state.pod_owner[rows], return_inverse=True)[1]
    capacity = nodes.allocatable[[nodes.schema.index(CPU), nodes.schema.index(MEMORY)]].T
    return Scoring(
        resources=np.array([problem.resources.index(CPU), problem.resources.index(MEMORY)]),
        capacity=np.ascontiguousarray(np.maximum(capacity, 1), dtype=np.float64),
        zone_of=zone_of,
        workload_of=workload_of,
        workload_start=np.append(0, np.cumsum(np.bincount(workload_of))),
        replicas=np.argsort(workload_of, kind="stable"),
        on_node=np.zeros(len(nodes), dtype=np.int64),
        in_zone=np.zeros(len(zones), dtype=np.int64),
        feasible=np.zeros(len(nodes), dtype=np.int64),
    )
