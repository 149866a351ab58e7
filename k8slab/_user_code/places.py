"""The places in which the user's code keeps its values, for a check that is cheap enough for each step of a run.

Nothing is hashed. Numbers and texts are compared by value, other objects by identity, and lists and arrays by their
first items.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from itertools import islice
from operator import getitem
from types import FunctionType, ModuleType, SimpleNamespace
from typing import Any, Final
from weakref import WeakValueDictionary

import numpy as np

from k8slab._user_code.fingerprint import SCALARS, is_pandas
from k8slab._user_code.source_code import is_user_module, loaded_values
from k8slab._user_code.user_values import Variable, is_users, label_of

_MAX_PLACES: Final = 200
_MAX_ITEMS: Final = 64
_MAX_NUMBERS: Final = 1024
_Getter = Callable[[Any, Any], Any]


@dataclass(eq=False)
class Place:
    """A variable, attribute or entry. All runs that read it share this object.

    latest   : its value when the latest of these runs began
    is_state : whether a run has changed it
    """

    get: _Getter
    holder: Any
    key: Any
    latest: Any = None
    is_state: bool = False

    def read(self) -> Any:
        """Return the present value, or None if it has been deleted."""
        try:
            return self.get(self.holder, self.key)
        except (KeyError, AttributeError, ValueError):
            return None


_PLACES: Final[WeakValueDictionary[tuple[int, Any], Place]] = WeakValueDictionary()


def note_start(variables: Iterable[Variable]) -> dict[Place, set[str]]:
    """Note that a run begins with these variables. Return the places nearest to its code, with their labels."""
    nearest = sorted(variables, key=lambda variable: len(variable.path))
    places: dict[Place, set[str]] = {}
    for label, get, holder, key in islice((item for variable in nearest for item in _places_in(variable)), _MAX_PLACES):
        place = _PLACES.setdefault((id(holder), key), Place(get, holder, key))
        place.latest = place.read()
        places.setdefault(place, set()).add(label)
    return places


def differ(first: Any, second: Any) -> bool:
    """Return whether two results of `Place.read` differ."""
    if first is second:
        return False
    if type(first) is type(second) is tuple:
        return len(first) != len(second) or any(map(differ, first, second))
    return type(first) is not type(second) or not isinstance(first, SCALARS) or bool(first != second)


def _places_in(variable: Variable) -> Iterator[tuple[str, _Getter, Any, Any]]:
    value = variable.value
    is_module = isinstance(value, ModuleType) and is_user_module(value.__name__)
    if isinstance(value, dict | set) or is_pandas(value):
        yield variable.label, _length, value, len
    if isinstance(value, FunctionType) and is_users(value):
        yield f"the code of {value.__qualname__}", getattr, value, "__code__"
        cells = dict(zip(value.__code__.co_freevars, value.__closure__ or (), strict=True))
        for name in loaded_values(value):
            if name in cells:
                yield label_of(variable, name), getattr, cells[name], "cell_contents"
            else:
                yield label_of(variable, name), getitem, value.__globals__, name
    elif (type(value) is list and variable.label) or (type(value) is np.ndarray and value.dtype.kind in "biuf"):
        yield variable.label, _first_items, value, _MAX_ITEMS if type(value) is list else _MAX_NUMBERS
    elif isinstance(value, dict):
        yield from ((variable.label, dict.get, value, key) for key in list(islice(value, _MAX_ITEMS)))
    elif is_module or is_users(value) or isinstance(value, SimpleNamespace):
        for name in [name for name in getattr(value, "__dict__", ()) if name[:2] != "__"][:_MAX_ITEMS]:
            yield f"{value.__name__}.{name}" if is_module else label_of(variable, name), _member, value, name


def _length(items: Any, _key: Any) -> int:
    return len(items)


def _member(owner: Any, name: str) -> Any:
    return vars(owner)[name]


def _first_items(items: Any, count: int) -> Any:
    return (len(items), *items[:count]) if isinstance(items, list) else items.flat[:count].tobytes()
