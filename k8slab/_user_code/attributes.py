"""Find the attributes that the user's code reads."""

from __future__ import annotations

import inspect
from functools import partial
from types import FunctionType
from typing import Any

from k8slab._user_code.source_code import loaded_values, names_in


def is_used_by_own_code(kind: type, name: str) -> bool:
    """Whether another method of a class refers to this name."""
    for base in kind.__mro__:
        for key, member in vars(base).items():
            function = member.fget if isinstance(member, property) else member
            if key != name and inspect.isfunction(function) and name in names_in(inspect.unwrap(function).__code__):
                return True
    return False


def attribute_names(value: Any, seen: set[int]) -> set[str]:
    """Return the attribute names in the code of a callable, and of the functions that it refers to."""
    if id(value) in seen or not callable(value):
        return set()
    seen.add(id(value))
    if isinstance(value, partial):
        return attribute_names(value.func, seen)
    if isinstance(value, FunctionType):
        names = set(names_in(value.__code__))
        # Only the same module counts, because k8slab's own helpers read every attribute.
        called = [item for item in loaded_values(value).values() if _is_helper(item, value.__module__)]
    else:
        # For a bound method or a callable object, all methods of its class count.
        owner = type(getattr(value, "__self__", value))
        names = set()
        called = [item for base in owner.__mro__ for item in vars(base).values() if isinstance(item, FunctionType)]
    return names.union(*(attribute_names(item, seen) for item in called))


def _is_helper(value: object, module: str) -> bool:
    return isinstance(value, FunctionType) and value.__module__ == module
