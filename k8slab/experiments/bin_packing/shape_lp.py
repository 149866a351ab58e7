"""Bounds from a linear program that spreads classes of pods over groups of nodes.

The LP may split pods, and it pools the capacity of each group. Its dual gives a price for each group and constraint.
*Any* prices that are not negative imply a bound (Lagrangian relaxation). So the LP can run on a sample of the classes,
and the bound, which is then computed over all classes, depends on neither the sample nor the solver's tolerances.
"""

from dataclasses import dataclass
from typing import Final

import numpy as np
lazy from scipy.optimize import linprog
lazy from scipy.sparse import csr_matrix

from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.policies.bin_packing.instance import distinct_rows

_MAX_GROUPS: Final = 24
_MAX_CLASSES: Final = 160
# At most k pods of a node each take more than 1/(k + 1) of a resource. k = 0 stands for the capacity itself.
_PARTS: Final = (0, 1, 2, 3)
_EPSILON: Final = 1e-9
_UNPLACED_COST: Final = 10.0  # in nodes; keeps the LP feasible if the sample is not


@dataclass(frozen=True)
class NodeGroup:
    """Nodes with similar free capacity.

    largest : int64[R]  the most that one of them has free
    total   : float64[R]  the sum of their free capacity
    in_use  : whether the nodes count as used, whatever is placed
    """

    count: int
    largest: Ints
    total: Floats
    in_use: bool

    def usage(self, sizes: Ints, constraint: int) -> Floats:
        """Return how much of one node's constraint each pod takes. A node's pods take at most 1 together."""
        part, resource = divmod(constraint, len(self.largest))
        share: Floats = sizes[:, resource] / max(self.largest[resource], 1)
        return np.maximum(np.ceil((part + 1) * share - _EPSILON) - 1, 0) / part if part else share

    def limit(self, constraint: int) -> float:
        """Return how much of a constraint all the nodes have together."""
        part, resource = divmod(constraint, len(self.largest))
        if part or not self.in_use:  # a placement may use only the largest of the optional nodes
            return self.count
        return float(self.total[resource] / max(self.largest[resource], 1))

    def fits(self, sizes: Ints) -> Mask:
        """Return which pods fit on the largest node."""
        return np.asarray((sizes <= self.largest).all(axis=1))


def group_nodes(free: Ints, in_use: Mask) -> list[NodeGroup]:
    """Group equal nodes, or if there are too many shapes, nodes that are equal on ever coarser logarithmic scales."""
    keys, group = distinct_rows(np.column_stack([in_use, free]))
    for step in (0.125, 0.25, 0.5, 1, 2, 4, 64, np.inf):
        if len(keys) > _MAX_GROUPS:
            keys, group = distinct_rows(np.column_stack([in_use, np.ceil(np.log2(free + 1.0) / step).astype(np.int64)]))
    members = [free[group == index] for index in range(len(keys))]
    return [
        NodeGroup(len(nodes), nodes.max(axis=0), nodes.sum(axis=0, dtype=np.float64), bool(key[0]))
        for nodes, key in zip(members, keys, strict=True)
    ]


def most_value(groups: list[NodeGroup], sizes: Ints, counts: Ints, values: Floats) -> float:
    """Return an upper bound on the total value of the pods that can be placed together."""
    scale = float(values.max(initial=0))
    if not scale:
        return 0.0
    prices = _prices(groups, sizes, counts, values=values / scale, node_cost=0, required_share=0)
    costs, worth = _evaluate(groups, prices, sizes)
    return scale * float(worth.sum() + counts @ np.maximum(values / scale - costs, 0))


def fewest_nodes(groups: list[NodeGroup], sizes: Ints, counts: Ints, required: int) -> float:
    """Return a lower bound on the nodes in use when any `required` of the pods are placed. Each fits some group."""
    prices = _prices(
        groups, sizes, counts, values=np.zeros(len(sizes)), node_cost=1, required_share=required / counts.sum()
    )
    costs, worth = _evaluate(groups, prices, sizes)
    balance = np.array([group.count for group in groups]) - worth
    in_use = np.array([group.in_use for group in groups])
    return cheapest_total(costs, counts, required) + float(np.where(in_use, balance, np.minimum(balance, 0)).sum())


def cheapest_total(costs: Floats, counts: Ints, required: int) -> float:
    """Return the total cost of the `required` cheapest pods."""
    order = np.argsort(costs, kind="stable")
    taken = np.diff(np.minimum(np.cumsum(counts[order]), required), prepend=0)
    return float(taken @ costs[order])


def _evaluate(groups: list[NodeGroup], prices: Floats, sizes: Ints) -> tuple[Floats, Floats]:
    """Return the cost of each class in its cheapest group, and the worth of each group's capacity."""
    costs, worth = np.full(len(sizes), np.inf), np.zeros(len(groups))
    for index, group in enumerate(groups):
        here = np.zeros(len(sizes))
        for constraint in np.flatnonzero(prices[index]).tolist():
            here += prices[index, constraint] * group.usage(sizes, constraint)
            worth[index] += prices[index, constraint] * group.limit(constraint)
        costs = np.minimum(costs, np.where(group.fits(sizes), here, np.inf))
    return costs, worth


def _sample(sizes: Ints, counts: Ints) -> tuple[Ints, Floats]:
    """Return some classes and the pods that each stands for, evenly spaced in sorted order."""
    if len(sizes) <= _MAX_CLASSES:
        return np.arange(len(sizes)), counts.astype(np.float64)
    order, step = np.lexsort(sizes.T), counts.sum() / _MAX_CLASSES
    picked = order[np.searchsorted(np.cumsum(counts[order]), (np.arange(_MAX_CLASSES) + 0.5) * step)]
    classes, repeats = np.unique(picked, return_counts=True)
    return classes, repeats * step


def _prices(
    groups: list[NodeGroup], sizes: Ints, counts: Ints, *, values: Floats, node_cost: float, required_share: float
) -> Floats:
    """Return the dual prices, float64[groups, constraints], of the LP that minimizes cost minus value.

    values         : float64[classes]  the gain for each placed pod
    node_cost      : the cost of each node in use
    required_share : the share of the pods below which each missing pod has a cost
    """
    classes, weights = _sample(sizes, counts)
    sample = sizes[classes]
    group_of, class_of = np.nonzero(np.array([group.fits(sample) for group in groups]))
    # The columns of the variables: the pods of each class and group, the used share of each group, the missing pods.
    placed = np.arange(len(class_of))
    used = len(placed) + np.arange(len(groups))
    missing = len(placed) + len(groups)

    objective = np.zeros(missing + 1)
    objective[placed] = -values[classes][class_of]
    objective[used] = [node_cost * group.count for group in groups]
    objective[missing] = node_cost * _UNPLACED_COST
    bounds = [(0, None)] * len(placed) + [(int(group.in_use), 1) for group in groups] + [(0, None)]

    # The pods in a group take no more of a constraint than its nodes in use have.
    rows, labels = [], []
    for index, group in enumerate(groups):
        columns = placed[group_of == index]
        for constraint, usage in _useful_constraints(group, sample[class_of[columns]]):
            row = np.zeros_like(objective)
            row[columns] = usage
            row[used[index]] = -group.limit(constraint)
            rows.append(row)
            labels.append((index, constraint))
    # No class places more pods than it has, and the placed and the missing pods add up to the required share.
    supply = np.zeros((len(classes), len(objective)))
    supply[class_of, placed] = 1
    demand = np.zeros_like(objective)
    demand[placed] = demand[missing] = -1

    matrix = csr_matrix(np.vstack([*rows, supply, demand]))
    limits = np.concatenate([np.zeros(len(rows)), weights, [-required_share * weights.sum()]])
    solved = linprog(objective, A_ub=matrix, b_ub=limits, bounds=bounds, method="highs", options={"presolve": False})
    prices = np.zeros((len(groups), len(_PARTS) * sizes.shape[1]))
    if solved.status == 0 and rows:
        prices[tuple(np.transpose(labels))] = np.maximum(-solved.ineqlin.marginals[: len(rows)], 0)
    return prices


def _useful_constraints(group: NodeGroup, sizes: Ints) -> list[tuple[int, Floats]]:
    """Return the constraints that no earlier one implies, with the usage of each pod."""
    kept: list[tuple[int, Floats]] = []
    loads = np.zeros((1, len(sizes)))
    for constraint in range(len(_PARTS) * len(group.largest)):
        usage = group.usage(sizes, constraint)
        load = usage / max(group.limit(constraint), _EPSILON)
        if not (loads >= load).all(axis=1).any():
            kept.append((constraint, usage))
            loads = np.vstack([loads, load])
    return kept
