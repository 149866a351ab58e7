"""Lower bounds on the cost of the open nodes, and exact solutions of small problems, from SciPy's HiGHS.

Both leave out spread, affinity, and anti-affinity between classes. Every valid plan therefore satisfies their
constraints, whereas their solutions still have to be verified.

The terms are those of `kernels.plans.packing`. An open node is part of the plan. A pod's home is the node on which it
stays while that node is open, or -1. A class is a group of equal pods, and its mask is the set of nodes that it may
use. There are N nodes, P pods, R resources and Q demands. Each demand is scaled so that the open nodes must supply 1.
"""

from __future__ import annotations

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
    popular = np.argsort(-np.bincount(mask_of[pods], minlength=len(model.allowed)), kind="stable")[:_MAX_SETS]
    found = []
    for nodes in (model.allowed.any(axis=0), *model.allowed[popular]):
        # The pods whose mask has no node outside the set.
        inside = pods & ~np.asarray((model.allowed & ~nodes).any(axis=1))[mask_of]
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
    # The last argument of `solve` is 0 to allow fractions of nodes, and 1 for whole nodes.
    relaxed = solve(cost, constraints, Bounds(fewest, most), 0)
    if relaxed.status != _OPTIMAL:
        return Cover(float(cost @ fewest), fewest)
    if relaxed.x[most > 1].sum() > MAX_WHOLE_NODES:
        # Only choose whether to round each count up or down. The bound remains that of the fractional solution.
        rounded = solve(cost, constraints, Bounds(np.floor(relaxed.x + 1e-9), np.ceil(relaxed.x - 1e-9)), 1)
        if rounded.x is not None:
            return Cover(float(relaxed.fun), rounded.x)
    elif np.count_nonzero(fewest < most) <= _MAX_INTEGERS:
        whole = solve(cost, constraints, Bounds(fewest, most), 1)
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

    # The variables are whether each node stays, and then by class and node the number of pods that arrive.
    # The first constraint places all pods of each class: those on the nodes that stay, plus those that arrive.
    # The second lets pods arrive only on nodes that stay: arrivals - most * stays <= 0.
    each_node = sparse.identity(nodes)
    arriving = sparse.hstack([at_home, sparse.kron(sparse.identity(classes), np.ones((1, nodes)))])
    only_open = sparse.vstack([sparse.diags(-row.astype(np.float64)) for row in most])
    constraints = [
        LinearConstraint(arriving, at_home.sum(axis=1), at_home.sum(axis=1)),
        LinearConstraint(sparse.hstack([only_open, sparse.identity(nodes * classes)]), ub=0),
    ]
    for resource in problem.exact.tolist():
        # The arrivals on each node must fit its spare capacity. Dividing by `unit` keeps the coefficients small.
        unit = max(int(spare[:, resource].max()), 1)
        used = sparse.kron(model.request[None, :, resource] / unit, each_node)
        constraints.append(LinearConstraint(sparse.hstack([sparse.diags(-spare[:, resource] / unit), used]), ub=0))
    # A node that is not optional has the lower bound 1, so it stays.
    lowest = np.append(~is_optional, np.zeros(most.size))
    result = solve(
        np.append(cost, np.zeros(most.size)), constraints, Bounds(lowest, np.append(np.ones(nodes), most)), 1
    )
    if result.x is None:
        return 0.0, None

    # Hand out the arrivals of each class to its pods whose home node goes. Arrivals [2, 0, 1] give the nodes 0, 0, 2.
    values = np.round(result.x).astype(np.int64)
    is_open = values[:nodes] > 0
    node_of = model.home.copy()
    for number, arrivals in enumerate(values[nodes:].reshape(classes, nodes)):
        node_of[(model.class_of == number) & ~is_open[model.home]] = np.repeat(np.arange(nodes), arrivals)
    return float(result.mip_dual_bound), Solution(node_of, is_open)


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
        return milp(cost, constraints=constraints, bounds=bounds, integrality=integrality, options=options)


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
