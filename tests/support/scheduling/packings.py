"""Packing problems that are small enough to solve by hand, and the kernels of plans as plain Python."""

import numpy as np
from scipy import sparse

from k8slab.kernels.plans import drains, packing, search
from k8slab.operations.plans import model
from k8slab.operations.plans.model import Problem


def ints(*values):
    return np.array(values, dtype=np.int64)


def mask(flags):
    """Return the mask that a text such as "101" stands for."""
    return np.array([flag == "1" for flag in flags], dtype=np.bool_)


def problem_of(room, requests, home=None, *, class_of=None, allowed=None, apart=(), slots=None, counted=(), rules=()):
    """Return a problem with one counter. Amounts are numbers for CPU alone, or pairs of CPU and memory.

    requests : by class; by default each pod has its own
    allowed  : by class, a text for `mask`
    slots    : by node, 1 + its domain; by default each node has its own
    counted  : the classes whose pods add 1 to the counter
    rules    : by class, a kind and a limit
    """
    room = ints(*room).reshape(len(room), -1)
    request = ints(*requests).reshape(len(requests), -1)
    classes = range(len(request))
    class_of = ints(*(class_of or classes))
    slots = slots or range(1, len(room) + 1)
    built = packing.Model(
        class_of=class_of,
        home=ints(*(home or [-1] * len(class_of))),
        request=request,
        size=request.sum(axis=1).astype(float),
        scale=np.ones(room.shape[1]),
        mask_of=ints(*classes),
        allowed=np.array([mask(flags) for flags in allowed or ["1" * len(room)] * len(request)]),
        slot=np.array([slots], dtype=np.int32),
        layout_of=ints(0),
        counter_start=ints(0, max(slots) + 1),
        gain_start=np.cumsum([0, *(number in counted for number in classes)]),
        gains=ints(*[(0, 1)] * len(counted)).reshape(-1, 2),
        rule_start=np.cumsum([0, *(number in rules for number in classes)]),
        rules=ints(*[(0, *rules[number]) for number in sorted(rules)]).reshape(-1, 3),
    )
    counts = sparse.coo_array((1, max(slots) + 1), dtype=np.int32)
    resources = ("cpu", "memory")[: room.shape[1]]
    return Problem(built, np.arange(len(class_of)), resources, room, counts, np.isin(classes, apart))


def packing_of(problem, nodes=None, is_open=None):
    """Return a packing in which, by default, the pods are at home and all nodes are open."""
    nodes = problem.model.home if nodes is None else ints(*nodes)
    return problem.packing(nodes, mask(is_open or "1" * len(problem.room)), 0)


def fleet_of(problem, cost=None, **fields):
    """Return a fleet of optional nodes, without demands, limits or failure domains."""
    nodes = len(problem.room)
    cost = np.array(cost or [1] * nodes, dtype=float)
    fleet = search.Fleet(
        cost=cost,
        guide=cost,
        is_optional=np.ones(nodes, dtype=np.bool_),
        supply=np.zeros((nodes, 0)),
        demand=np.zeros(0),
        group_of=np.zeros(nodes, dtype=np.int64),
        group_limit=ints(nodes),
        failure_domain=np.full(nodes, -1),
        domains=0,
        is_exempt=np.zeros(len(problem.order), dtype=np.bool_),
    )
    return fleet._replace(**fields)


def interpret(monkeypatch):
    """Run the kernels uncompiled. Return a list from which they take their random numbers, or 0.5 if it is empty."""
    draws = []
    for module in (packing, search, drains, model):
        for name, value in list(vars(module).items()):
            if name in ("uniform", "draw01"):
                monkeypatch.setattr(module, name, lambda *_: draws.pop(0) if draws else 0.5)
            elif hasattr(value, "py_func"):
                monkeypatch.setattr(module, name, value.py_func)
    return draws


def record_calls(monkeypatch, owner, name, results=None):
    """Return a list that collects the arguments of a function's calls. `results`, if given, replace its own."""
    calls = []
    function = getattr(owner, name)
    scripted = iter(results or ())

    def recording(*arguments, **keywords):
        calls.append(arguments)
        return function(*arguments, **keywords) if results is None else next(scripted)

    monkeypatch.setattr(owner, name, recording)
    return calls
