"""Give a run its own copy of an allocation function's state, which the queue's other functions and speeds share."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from copy import deepcopy
from dataclasses import replace
from functools import partial
from types import FunctionType, MethodType
from typing import Any, NamedTuple

from k8slab.application.jobs.queue_policy import FUNCTIONS, QueuePolicy
from k8slab.application.jobs.speed import Speed
from k8slab.policies.source_code import referenced_values, with_variables


class OwnFunctions(NamedTuple):
    """The queue and the speed functions of one run, and whether a speed function shares the queue's state."""

    queue: QueuePolicy
    speeds: list[Speed]
    shares_state: bool


def copy_allocator(queue: QueuePolicy, speeds: Sequence[Speed]) -> OwnFunctions:
    """Copy `queue.allocate`, and make every function that refers to a part of it refer to the copy."""
    copies: dict[int, Any] = {}
    functions = {"allocate": deepcopy(queue.allocate, copies)}
    for name in FUNCTIONS:
        if name not in functions and (function := getattr(queue, name)) is not None:
            functions[name] = _referring_to(copies, function, set())
    own_speeds = [_referring_to(copies, speed, set()) for speed in speeds]
    shares_state = any(own is not speed for own, speed in zip(own_speeds, speeds, strict=True))
    changes: dict[str, Any] = functions
    return OwnFunctions(replace(queue, **changes), own_speeds, shares_state)


def _referring_to(copies: dict[int, Any], function: Callable[..., Any], seen: set[int]) -> Any:
    """Return a function that uses the copies in place of their originals, or `function` if it uses none of those."""
    if id(function) in seen:
        return function
    seen = seen | {id(function)}
    if isinstance(function, FunctionType):
        changed = {}
        for name, value in referenced_values(function).items():
            is_helper = isinstance(value, FunctionType) and value.__globals__ is function.__globals__
            is_followed = is_helper or isinstance(value, MethodType)
            own = _referring_to(copies, value, seen) if is_followed else copies.get(id(value), value)
            if own is not value:
                changed[name] = own
        return with_variables(function, changed) if changed else function
    if isinstance(function, partial):
        parts = [getattr(function.func, "__self__", None), *function.args, *function.keywords.values()]
    else:
        owner = getattr(function, "__self__", function)
        parts = [owner, *getattr(owner, "__dict__", {}).values()]
    return deepcopy(function, copies) if any(id(part) in copies for part in parts) else function
