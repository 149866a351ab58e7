"""Choose the spare nodes with which no pod fails in the estimate of a drain.

A spare node is a new node beyond the nodes of the plan. The blame of an old node is the size of its pods that find no
other node (see `DrainEstimate`). The search opens candidates, so that they take pods, until no blame is left.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple

import numpy as np

from k8slab.domain.arrays import Floats, Ints
from k8slab.kernels.plans.drains import Orders
from k8slab.operations.plans.drain_estimate import DrainEstimate, shuffle_counts
from k8slab.operations.plans.effort import TOLERANCE
from k8slab.operations.plans.model import read_problem
from k8slab.operations.plans.settled import Settled

# Up to so many pods, the estimate tries each kind for each spare node.
_FEW_PODS: Final = 1000
# Up to so many spare nodes, the estimate also tries to do without each of them.
_MAX_PRUNED: Final = 40
# The blame of pods that fill a node, which counts both CPU and memory.
_BLAME_PER_NODE: Final = 2


class NodeKind(NamedTuple):
    """A kind of new node.

    model     : the name of the node that it copies
    allowance : how many nodes of its instance type the catalog allows besides those of the plan
    """

    model: str
    instance_type: int
    price_per_hour: float
    allowance: int


def within_limits(wanted: Iterable[NodeKind], spare: Iterable[NodeKind]) -> list[NodeKind]:
    """Return the wanted nodes that the catalog allows besides `spare`."""
    used = Counter(kind.instance_type for kind in spare)
    allowed = []
    for kind in wanted:
        if used[kind.instance_type] < kind.allowance:
            used[kind.instance_type] += 1
            allowed.append(kind)
    return allowed


class SpareSearch:
    """One search in a cluster that has the old nodes, the nodes of the plan, and the candidates.

    order      : the old nodes, in the order of their drain
    candidates : by node name, the possible spare nodes
    suitable   : by old node, a kind that suits its largest pod
    """

    def __init__(
        self,
        cluster: Settled,
        order: Sequence[str],
        candidates: Mapping[str, NodeKind],
        suitable: Mapping[str, NodeKind],
        seed: int,
    ) -> None:
        row_of = cluster.nodes.names.row
        self._nodes: Ints = np.array([row_of(name) for name in order], dtype=np.int64)
        self._suitable = [suitable.get(name) for name in order]
        rows = cluster.relocating[np.isin(cluster.state.pod_node[cluster.relocating], self._nodes)]
        home = cluster.state.pod_node[rows].astype(np.int64)
        problem = read_problem(cluster.policy, cluster.without(rows), cluster.state.pod_columns(rows), home)
        no_headroom = np.zeros((2, len(cluster.nodes)), dtype=np.int64)
        self._estimate = DrainEstimate(cluster, problem, rows[problem.order], no_headroom, seed)
        self._shuffles = shuffle_counts(len(rows))
        self._tries_each_kind = len(rows) <= _FEW_PODS
        # The spare nodes so far by row, and the rows of each kind's other candidates. `_open` moves a node between
        # them.
        self._opened: dict[int, NodeKind] = {}
        self._unused: dict[NodeKind, list[int]] = {kind: [] for kind in candidates.values()}
        for name, kind in candidates.items():
            self._unused[kind].append(row_of(name))
            self._estimate.set_open(row_of(name), is_open=False)

    def run(self) -> list[NodeKind]:
        """Return spare nodes with which every pod finds a node, or none if the candidates are not enough.

        The result of a drain depends on the order in which pods are scheduled. So each round tries more shuffled
        orders than the last, and adds spare nodes until no pod fails in any of them.
        """
        estimate = self._estimate
        for count in self._shuffles:
            orders = estimate.with_shuffled(estimate.simulated, count, by_node=True)
            while (blame := estimate.blame(self._nodes, orders)).any():
                # The blame is a sum over the shuffled orders and the simulated order. Convert it to a number of nodes.
                lacking = int(blame.sum() / (count + 1) / _BLAME_PER_NODE)
                kinds = self._next_kinds(blame, orders, lacking)
                if not kinds:
                    return []
                for kind in kinds:
                    self._open(kind)
        if len(self._opened) <= _MAX_PRUNED:
            self._prune(orders)
        return list(self._opened.values())

    def _next_kinds(self, blame: Floats, orders: Orders, lacking: int) -> list[NodeKind]:
        """Return the kinds to add next: the best one if there are few pods, or else `lacking` kinds without a trial."""
        # The old nodes with any blame, the most blamed first.
        crowded = np.argsort(-blame, kind="stable")[: np.count_nonzero(blame)].tolist()
        suitable = [kind for index in crowded if (kind := self._suitable[index])]
        # The kinds that still have an unused candidate, the suitable kinds first.
        available = [kind for kind in (*suitable, *self._unused) if self._unused[kind]]
        if self._tries_each_kind:
            return self._best_kind(available, blame, orders)
        return within_limits(available, self._opened.values())[: max(lacking, 1)]

    def _best_kind(self, available: list[NodeKind], blame: Floats, orders: Orders) -> list[NodeKind]:
        """Return a list with the kind that removes the most blame for its price. It is empty if no kind is allowed."""
        allowed = [kind for kind in dict.fromkeys(available) if within_limits([kind], self._opened.values())]
        if not allowed:
            return []
        relief_per_price = []
        for kind in allowed:
            relief = blame.sum() - self._blame_with(kind, orders)
            relief_per_price.append(relief / (kind.price_per_hour + TOLERANCE))
        return [allowed[int(np.argmax(relief_per_price))]]

    def _blame_with(self, kind: NodeKind, orders: Orders) -> float:
        node = self._unused[kind][-1]
        self._estimate.set_open(node, is_open=True)
        blame = self._estimate.blame(self._nodes, orders)
        self._estimate.set_open(node, is_open=False)
        return float(blame.sum())

    def _open(self, kind: NodeKind) -> None:
        if self._unused[kind]:
            node = self._unused[kind].pop()
            self._opened[node] = kind
            self._estimate.set_open(node, is_open=True)

    def _prune(self, orders: Orders) -> None:
        """Drop the spare nodes that later ones have made unnecessary, the most expensive first."""
        for node in sorted(self._opened, key=lambda node: -self._opened[node].price_per_hour):
            self._estimate.set_open(node, is_open=False)
            if self._estimate.fails(self._nodes, orders):
                self._estimate.set_open(node, is_open=True)
            else:
                del self._opened[node]
