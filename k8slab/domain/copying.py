"""Copies with changes: a mapping without some keys, and a deep copy in which the memo can replace functions."""

from collections.abc import Container, Mapping
from copy import deepcopy
from functools import partial
from itertools import islice
from types import BuiltinFunctionType, FunctionType
from typing import Any

from k8slab.domain.streams import report_copies


def without_keys[T](mapping: Mapping[str, T], keys: Container[str]) -> dict[str, T]:
    """Return the entries of a mapping that have none of the keys."""
    return {key: value for key, value in mapping.items() if key not in keys}


def deepcopy_replacing[T](value: T, memo: dict[int, Any]) -> T:
    """Return `deepcopy(value, memo)`, with the functions replaced that the memo has by their ids.

    `deepcopy` returns a function without looking it up in the memo.

    >>> deepcopy_replacing({"steps": [(min, 1)]}, {id(min): max})
    {'steps': [(<built-in function max>, 1)]}
    """
    known = len(memo)
    copied = deepcopy(value, memo)
    report_copies(memo)
    # Read from the end, so that the time does not grow with the earlier copies in the memo.
    for key, item in list(islice(reversed(memo.items()), len(memo) - known)):
        if key != id(memo):  # There, `deepcopy` keeps the originals alive.
            _replace_in(item, memo)
    result: T = _replaced(copied, memo)
    return result


def _replace_in(item: Any, memo: dict[int, Any]) -> None:
    """Replace the functions that a new copy holds directly, or in tuples."""
    if isinstance(item, partial):
        rebuild: Any = item
        rebuild.__setstate__(_replaced((item.func, item.args, item.keywords, vars(item)), memo))
    for container in item, getattr(item, "__dict__", None):
        if isinstance(container, list | dict):
            entries = container.items() if isinstance(container, dict) else enumerate(container)
            for key, old in list(entries):
                if (new := _replaced(old, memo)) is not old:
                    container[key] = new


def _replaced(item: Any, memo: dict[int, Any]) -> Any:
    if isinstance(item, FunctionType | BuiltinFunctionType):
        return memo.get(id(item), item)
    if isinstance(item, tuple):
        parts = [_replaced(part, memo) for part in item]
        if any(new is not old for new, old in zip(parts, item, strict=True)):
            return tuple.__new__(type(item), parts)
    return item
