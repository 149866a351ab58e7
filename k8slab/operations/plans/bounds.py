"""Lower bounds on the cost of the open nodes, and exact solutions of small problems, from SciPy's HiGHS.

Both leave out spread, affinity, and anti-affinity between classes. Every valid plan therefore satisfies their
constraints, whereas their solutions still have to be verified.

The terms are those of `kernels.plans.packing`. An open node is part of the plan. A pod's home is the node on which it
stays while that node is open, or -1. A class is a group of equal pods, and its mask is the set of nodes that it may
use. There are N nodes, P pods, R resources and Q demands. Each demand is scaled so that the open nodes must supply 1.
"""

import ctypes
import os
import sys
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any, Final, NamedTuple

import numpy as np
from scipy import sparse
from scipy.optimize import Bounds, LinearConstraint, milp

from k8slab._interrupts import call_in_thread
from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.errors import K8slabError
from k8slab.operations.plans.model import Problem

# The most node sets and the most pod classes that get a demand of their own.
_MAX_SETS: Final = 24
_MAX_CLASSES: Final = 48
# The most variables for which integer solutions are sought, and HiGHS's limit on branching.
_MAX_INTEGERS: Final = 200
_MAX_EXACT_VARIABLES: Final = 400
_MAX_BRANCHES: Final = 300
# With more new nodes than this, the relaxation is only rounded. The integer program is slow, and gains little.
MAX_WHOLE_NODES: Final = 50
# The share of a cost by which a bound may exceed it. HiGHS accepts errors of 1e-6 in its constraints.
_ROUNDING_ERROR: Final = 1e-5
_OPTIMAL: Final = 0  # the status of a solved problem in SciPy's result
# SciPy's values for the integrality of the variables.
_FRACTIONS: Final = 0
_INTEGERS: Final = 1
_STDOUT: Final = 1  # the file descriptor
# If two threads silenced stdout at once, the second would restore the silenced one.
_STDOUT_LOCK: Final = threading.Lock()


class Demand(NamedTuple):
    """What the open nodes must supply together, such as the CPU of all pods that must run in one zone.

    supply   : float64[N]  each node's share of the demand
    pods     : bool[P]     the pods of the model that cause it
    resource : the resource, or "" for one place per pod
    """

    supply: Floats
    pods: Mask
    resource: str


class Cover(NamedTuple):
    """A lower bound on the cost, and how many of each kind of node a solution with about that cost opens."""

    bound: float
    counts: Floats


class Solution(NamedTuple):
    """The node of each pod of the model, and the open nodes."""

    node_of: Ints
    is_open: Mask


def demands(problem: Problem, pods: Mask, usable: Mask | bool = True) -> list[Demand]:
    """Return the demands of some pods, bool[P], on the usable nodes. The most important come first."""
    model = problem.model
    spare = _spare_room(problem)
    mask_of = model.mask_of[model.class_of]  # by pod, its row of `model.allowed`

    # The first kind of demand: a set of nodes must have the resources for all pods that can run only within that set.
    # The sets are all allowed nodes, and then the masks with the most pods.
    pods_by_mask = np.bincount(mask_of[pods], minlength=len(model.allowed))
    popular = np.argsort(-pods_by_mask, kind="stable")[:_MAX_SETS]
    found = []
    for nodes in (model.allowed.any(axis=0), *model.allowed[popular]):
        mask_reaches_outside = np.asarray((model.allowed & ~nodes).any(axis=1))
        inside = pods & ~mask_reaches_outside[mask_of]
        for resource in problem.exact.tolist():
            amounts = np.where(inside, model.request[model.class_of, resource], 0).astype(np.float64)
            if total := amounts.sum():
                supply = np.where(nodes & usable, spare[:, resource], 0) + _at_home(problem, amounts)
                found.append(Demand(supply / total, inside, problem.resources[resource]))

    # The second kind: the nodes must have a place for each pod of a class. This catches capacity that is too fragmented
    # to use. The classes that take the most in total come first, with size 1 for a class of one pod per node.
    counts = np.bincount(model.class_of[pods], minlength=len(model.request))
    pressure = counts * np.where(problem.is_apart, 1.0, model.size)
    for pod_class in np.argsort(-pressure, kind="stable")[:_MAX_CLASSES].tolist():
        inside = pods & (model.class_of == pod_class)
        if total := inside.sum():
            at_home = _at_home(problem, inside.astype(np.float64))
            most = np.where(usable, _further_pods(problem, pod_class, spare, at_home), 0)
            found.append(Demand((np.minimum(most, total) + at_home) / total, inside, ""))

    # Keep one of the demands that have the same supply.
    return list({item.supply.tobytes(): item for item in found}.values())


def supply_matrix(found: Sequence[Demand], nodes: int) -> Floats:
    """Return each node's share of each demand, float64[N, Q]."""
    return np.ascontiguousarray(np.array([item.supply for item in found]).reshape(len(found), nodes).T)


def cheapest_cover(
    cost: Floats, supply: Floats, fewest: Floats, most: Floats, limits: Sequence[LinearConstraint] = ()
) -> Cover:
    """Choose from `fewest` to `most` of each of K kinds of node, so that `supply`, float64[K, Q], meets all demands."""
    if not supply.shape[1]:
        return Cover(float(cost @ fewest), fewest)
    constraints = [LinearConstraint(sparse.csr_array(supply.T), lb=1 - 1e-9), *limits]
    relaxed = solve(cost, constraints, Bounds(fewest, most), _FRACTIONS)
    if relaxed.status != _OPTIMAL:
        return Cover(float(cost @ fewest), fewest)
    if relaxed.x[most > 1].sum() > MAX_WHOLE_NODES:
        # Only choose whether to round each count up or down. The bound remains that of the fractional solution.
        rounded = solve(cost, constraints, Bounds(np.floor(relaxed.x + 1e-9), np.ceil(relaxed.x - 1e-9)), _INTEGERS)
        if rounded.x is not None:
            return Cover(float(relaxed.fun), rounded.x)
    elif np.count_nonzero(fewest < most) <= _MAX_INTEGERS:
        whole = solve(cost, constraints, Bounds(fewest, most), _INTEGERS)
        if whole.x is not None:
            return Cover(max(float(whole.mip_dual_bound), float(relaxed.fun)), whole.x)
    return Cover(float(relaxed.fun), relaxed.x)


def exact_removal(problem: Problem, cost: Floats, is_optional: Mask) -> tuple[float, Solution | None]:
    """Return a lower bound on the cost of the nodes that stay, and the best solution found. Large problems get 0."""
    model = problem.model
    nodes = len(cost)
    classes = len(model.request)
    if nodes * classes > _MAX_EXACT_VARIABLES:
        return 0.0, None
    spare = _spare_room(problem)
    # Both `at_home` and `most` are by class and node: the pods that are there now, and the most that could arrive.
    at_home = np.zeros((classes, nodes))
    np.add.at(at_home, (model.class_of, model.home), 1)
    most = np.array([_further_pods(problem, number, spare, at_home[number]) for number in range(classes)])

    # The first N variables say whether each node stays. The others are by class and node: the pods that arrive.
    # A node that is not optional has the lower bound 1, so it stays.
    variable_cost = np.append(cost, np.zeros(most.size))
    lowest = np.append(~is_optional, np.zeros(most.size))
    highest = np.append(np.ones(nodes), most)
    constraints = _removal_constraints(problem, spare, at_home, most)
    result = solve(variable_cost, constraints, Bounds(lowest, highest), _INTEGERS)
    if result.x is None:
        return 0.0, None

    # Hand out the arrivals of each class to its pods whose home node goes. Arrivals [2, 0, 1] give the nodes 0, 0, 2.
    values = np.round(result.x).astype(np.int64)
    is_open = values[:nodes] > 0
    arrivals_by_class = values[nodes:].reshape(classes, nodes)
    must_move = ~is_open[model.home]
    node_of = model.home.copy()
    for pod_class, arrivals in enumerate(arrivals_by_class):
        node_of[must_move & (model.class_of == pod_class)] = np.repeat(np.arange(nodes), arrivals)
    return float(result.mip_dual_bound), Solution(node_of, is_open)


def _removal_constraints(problem: Problem, spare: Ints, at_home: Floats, most: Ints) -> list[LinearConstraint]:
    """Return the constraints of `exact_removal`. Each matrix has columns for the stays, and then for the arrivals."""
    classes, nodes = at_home.shape

    # For each class: the pods on the nodes that stay, plus the pods that arrive, are all its pods.
    class_sizes = at_home.sum(axis=1)
    sum_over_nodes = sparse.kron(sparse.identity(classes), np.ones((1, nodes)))
    constraints = [LinearConstraint(sparse.hstack([at_home, sum_over_nodes]), class_sizes, class_sizes)]

    # For each class and node: pods arrive only if the node stays, so -most * stays + arrivals <= 0.
    minus_most = sparse.vstack([sparse.diags(-row.astype(np.float64)) for row in most])
    constraints.append(LinearConstraint(sparse.hstack([minus_most, sparse.identity(nodes * classes)]), ub=0))

    # For each resource and node: -spare * stays + the requests of the arrivals <= 0.
    for resource in problem.exact.tolist():
        unit = max(int(spare[:, resource].max()), 1)  # Dividing by this keeps the coefficients small.
        minus_spare = sparse.diags(-spare[:, resource] / unit)
        requests = sparse.kron(problem.model.request[None, :, resource] / unit, sparse.identity(nodes))
        constraints.append(LinearConstraint(sparse.hstack([minus_spare, requests]), ub=0))
    return constraints


def checked_bound(bound: float, cost: float) -> float:
    """Return a lower bound without its rounding error. Raises K8slabError if a plan of this cost disproves it."""
    if not bound <= cost + _ROUNDING_ERROR * max(cost, 1):
        raise K8slabError(
            f"the plan's nodes cost {cost:g}, which is less than the lower bound of {bound:g}. "
            "This is a fault in k8slab; please report it"
        )
    return min(bound, cost)


def _spare_room(problem: Problem) -> Ints:
    """Return what is free on each node, int64[N, R], while all pods are on their home nodes."""
    model = problem.model
    has_home = model.home >= 0
    spare = problem.room.copy()
    np.subtract.at(spare, model.home[has_home], model.request[model.class_of[has_home]])
    return np.maximum(spare, 0)


def _at_home(problem: Problem, amounts: Floats) -> Floats:
    """Return the sum of the pods' amounts on each home node."""
    # The shift by 1 puts the pods without a home (-1) into a first bin, which is dropped.
    return np.bincount(problem.model.home + 1, amounts, minlength=len(problem.room) + 1)[1:].astype(np.float64)


def _further_pods(problem: Problem, pod_class: int, spare: Ints, at_home: Floats) -> Ints:
    """Return the most pods of a class that each node can take, int64[N], besides the `at_home` that it has of them."""
    return np.where(problem.is_apart[pod_class] & (at_home > 0), 0, problem.most_pods(pod_class, spare))


def solve(cost: Floats, constraints: Any, bounds: Bounds, integrality: int | Floats) -> Any:
    """Return SciPy's result for a linear program, with a limit on the branching."""
    options = {"node_limit": _MAX_BRANCHES}
    with _STDOUT_LOCK, _silent_stdout():
        return call_in_thread(
            milp, cost, constraints=constraints, bounds=bounds, integrality=integrality, options=options
        )


@contextmanager
def _silent_stdout() -> Iterator[None]:
    """Discard what C++ code prints. HiGHS prints some messages even if its log is turned off."""
    sys.stdout.flush()
    saved = os.dup(_STDOUT)
    try:
        with open(os.devnull, "wb") as sink:
            os.dup2(sink.fileno(), _STDOUT)
        yield
    finally:
        _flush_c_streams()
        os.dup2(saved, _STDOUT)
        os.close(saved)


def _flush_c_streams() -> None:
    """Write out what the C library has buffered, which it would otherwise do at exit, after the JSON."""
    if os.name == "posix":
        ctypes.CDLL(None).fflush(None)
