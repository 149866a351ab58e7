"""Find out whether some methods of a user's object draw random numbers."""

from __future__ import annotations

from collections.abc import Collection
from types import FunctionType
from typing import Any, Final

from k8slab._user_code.source_code import draws_random_numbers, is_random_source, names_in
from k8slab._user_code.user_values import is_users, variables_of

# The attributes that Python reads although no code names them.
_IMPLICIT: Final = ("__class__", "__bases__", "__call__")


def has_own_generator(owner: object, methods: Collection[str]) -> bool:
    """Return whether these methods can reach a generator, or the module `random` or `numpy.random`."""
    values, _ = _reachable(owner, methods)
    functions = [value for value in values if isinstance(value, FunctionType) and is_users(value)]
    return any(map(is_random_source, values)) or any(map(draws_random_numbers, functions))


def reads_attribute(owner: object, methods: Collection[str], attribute: str) -> bool:
    """Return whether these methods or their helpers read an attribute of this name, from any object."""
    _, names = _reachable(owner, methods)
    return attribute in names


def _reachable(owner: object, methods: Collection[str]) -> tuple[list[Any], set[str]]:
    """Return the values that the methods can reach, and the names in their code.

    An attribute counts only if that code names it. This leaves out what only a constructor or a training method uses.
    """
    # `variables_of` does not look into the classes of installed packages, so their methods are named here.
    roots = [owner, *(getattr(type(owner), name, None) for name in methods)]
    variables = variables_of(roots)
    values: dict[int, Any] = {id(roots): roots}
    names = {*methods, *_IMPLICIT}
    known = 0
    while known < len(values):
        known = len(values)
        for path, _, holder, value in variables:
            is_attribute = is_users(holder) and not isinstance(holder, FunctionType)
            if path and id(holder) in values and (not is_attribute or path[-1] in names):
                values[id(value)] = value
                if isinstance(value, FunctionType):
                    names |= names_in(value.__code__)
    return list(values.values()), names
