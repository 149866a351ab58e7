"""Give a run its own copy of an allocation function's state, which the queue's other functions and speeds share."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from types import FunctionType, MethodType, SimpleNamespace
from typing import Any, Final, NamedTuple

from k8slab._user_code.closures import copy_around_resources
from k8slab._user_code.function_copies import with_variables
from k8slab._user_code.source_code import is_user_module, loaded_values
from k8slab.application.jobs.queue_policy import FUNCTIONS, QueuePolicy
from k8slab.application.jobs.speed import Speed
from k8slab.domain.copying import deepcopy_replacing
from k8slab.domain.notices import Notice

_SCALARS: Final = (int, float, str, bool, type(None))


class OwnFunctions(NamedTuple):
    """The queue and the speed functions of one run, and whether a speed function shares the queue's state."""

    queue: QueuePolicy
    speeds: list[Speed]
    shares_state: bool
    notices: list[Notice]


def copy_allocator(queue: QueuePolicy, speeds: Sequence[Speed], made: Mapping[int, Any]) -> OwnFunctions:
    """Copy `queue.allocate`, and make every function that refers to a part of it refer to the copy.

    made : by the id of the original, the values that the run has already copied for its controllers or its policy
    """
    copies = {**made, **{id(item): item for item in made.values()}}
    functions: dict[str, Any] = {"allocate": copy_around_resources(queue.allocate, copies)}
    for name in FUNCTIONS:
        if name not in functions and (function := getattr(queue, name)) is not None:
            functions[name] = _referring_to(copies, function)
    own_speeds = [_referring_to(copies, speed) for speed in speeds]
    shares_state = any(own is not speed for own, speed in zip(own_speeds, speeds, strict=True))
    own_queue = replace(queue, **functions)
    return OwnFunctions(own_queue, own_speeds, shares_state, _other_instance_notices(own_queue, own_speeds))


def _referring_to(copies: dict[int, Any], value: Any, callers: frozenset[int] = frozenset()) -> Any:
    """Return a value that uses the copies in place of their originals, or `value` if it uses none of those."""
    if id(value) in copies:
        return copies[id(value)]
    reachable = _reachable(value, _parts)
    if id(value) in callers or copies.keys().isdisjoint(reachable):
        return value
    own = partial(_referring_to, copies, callers=callers | {id(value)})
    if isinstance(value, FunctionType):
        changed = {name: new for name, old in loaded_values(value).items() if (new := own(old)) is not old}
        result = with_variables(value, changed)
        result.__defaults__ = value.__defaults__ and tuple(map(own, value.__defaults__))
        result.__kwdefaults__ = {name: own(item) for name, item in (value.__kwdefaults__ or {}).items()}
        return result
    # `deepcopy` leaves a function as it is, unless its memo has a replacement.
    for key, item in reachable.items():
        if isinstance(item, FunctionType) and (function := own(item)) is not item:
            copies[key] = function
    return deepcopy_replacing(value, copies)


def _reachable(value: Any, parts: Callable[[Any], list[Any]]) -> dict[int, Any]:
    """Return a value and all that it refers to, by id."""
    found: dict[int, Any] = {}
    pending = [value]
    while pending:
        item = pending.pop()
        if type(item) not in _SCALARS and id(item) not in found:
            found[id(item)] = item
            pending += parts(item)
    return found


def _parts(value: Any) -> list[Any]:
    """Return the references of a value that a copy can replace. A library's data objects are not searched."""
    if isinstance(value, type):
        return []
    if isinstance(value, FunctionType):
        if str(value.__module__).startswith("k8slab."):
            return []
        return [*loaded_values(value).values(), value.__defaults__, value.__kwdefaults__]
    if isinstance(value, MethodType):
        return [value.__self__, *_attributes(value.__self__)]
    if isinstance(value, partial):
        return [value.func, value.args, value.keywords]
    if isinstance(value, dict | frozendict):
        return list(value.values())
    if isinstance(value, list | tuple):
        return list(value)
    if callable(value) or isinstance(value, SimpleNamespace) or is_user_module(type(value).__module__):
        return _attributes(value)
    return []


def _attributes(value: Any) -> list[Any]:
    return list(getattr(value, "__dict__", {}).values())


def _parts_and_methods(value: Any) -> list[Any]:
    """Like `_parts`, with the methods of a user's classes. A copy shares these, and the variables that they read."""
    classes = [kind for kind in type(value).__mro__ if is_user_module(kind.__module__)]
    return [*_parts(value), *(item for kind in classes for item in vars(kind).values())]


def _other_instance_notices(queue: QueuePolicy, speeds: list[Speed]) -> list[Notice]:
    """Report speeds that still read another object of the allocator's class, such as the original."""
    allocator = getattr(queue.allocate, "__self__", queue.allocate)
    kind = type(allocator)
    if not is_user_module(kind.__module__):
        return []
    read = _reachable(speeds, _parts_and_methods)
    others = {key for key, item in read.items() if type(item) is kind}
    if not others or others <= _reachable(allocator, _parts).keys():
        return []
    message = (
        f"A speed function refers to another {kind.__name__} than the copy that queue {queue.name} calls, so it does "
        "not see the state of this run. Make the speed a method of the object that allocates."
    )
    return [Notice("other-allocator", message)]
