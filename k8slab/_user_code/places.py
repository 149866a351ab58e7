"""The places in which the user's code keeps its values, for a check that is cheap enough for each step of a run.

Nothing is hashed. Numbers and texts are compared by value, other objects by identity, and collections and arrays by
their first items.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from itertools import islice
from operator import getitem, is_
from types import FunctionType, ModuleType, SimpleNamespace
from typing import Any, Final
from weakref import WeakValueDictionary

import numpy as np

from k8slab._user_code.fingerprint import SCALARS, is_pandas
from k8slab._user_code.source_code import is_user_module, loaded_values
from k8slab._user_code.user_values import Variable, code_in, is_users, label_of, variables_of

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
        except KeyError, AttributeError, ValueError:
            return None


_PLACES: Final[WeakValueDictionary[tuple[int, Any], Place]] = WeakValueDictionary()


class Watch:
    """Notices each change of the values that a setting's code reads, whoever makes it."""

    def __init__(self, setting: Any) -> None:
        self._labels = _places_of(variables_of(code_in(setting)))
        self._values = {place: place.read() for place in self._labels}

    def take_changes(self) -> set[str]:
        """Name what has changed since the last call."""
        names: set[str] = set()
        for place, old in self._values.items():
            if differ(old, new := place.read()):
                self._values[place] = new
                names |= self._labels[place]
        return names


def note_start(variables: Iterable[Variable]) -> dict[Place, set[str]]:
    """Note that a run begins with these variables. Return their places, with the labels of each."""
    places = _places_of(variables)
    for place in places:
        place.latest = place.read()
    return places


def differing(values: Mapping[Place, Any]) -> list[Place]:
    """Return the places that no longer have these values, and are not state."""
    return [place for place, old in values.items() if not place.is_state and differ(old, place.read())]


def differ(first: Any, second: Any) -> bool:
    """Return whether two results of `Place.read` differ."""
    if first is second:
        return False
    if type(first) is type(second) is tuple:
        return len(first) != len(second) or (
            not all(map(is_, first, second, strict=False)) and any(map(differ, first, second, strict=False))
        )
    return type(first) is not type(second) or not isinstance(first, SCALARS) or bool(first != second)


def is_table(value: Any) -> bool:
    """Return whether a value is a frame, or so large that its places do not cover it."""
    if isinstance(value, np.ndarray):
        return value.size > _MAX_NUMBERS
    return len(value) > _MAX_ITEMS if isinstance(value, list | tuple | dict) else is_pandas(value)


def _places_of(variables: Iterable[Variable]) -> dict[Place, set[str]]:
    """Return the places with their labels. The rows of a table have none."""
    places: dict[Place, set[str]] = {}
    in_tables: set[tuple[str, ...]] = set()
    for variable in sorted(variables, key=lambda variable: len(variable.path)):
        is_in_table = variable.path[:-1] in in_tables
        if is_in_table or (variable.label and is_table(variable.value)):
            in_tables.add(variable.path)
        for label, get, holder, key in () if is_in_table else _places_in(variable):
            places.setdefault(_PLACES.setdefault((id(holder), key), Place(get, holder, key)), set()).add(label)
    return places


def _places_in(variable: Variable) -> Iterator[tuple[str, _Getter, Any, Any]]:
    value = variable.value
    is_module = isinstance(value, ModuleType) and is_user_module(value.__name__)
    if variable.label and (isinstance(value, list | dict | set | deque) or is_pandas(value)):
        yield variable.label, _length, value, len
    if isinstance(value, FunctionType) and is_users(value):
        yield f"the code of {value.__qualname__}", getattr, value, "__code__"
        cells = dict(zip(value.__code__.co_freevars, value.__closure__ or (), strict=True))
        for name in loaded_values(value):
            if name in cells:
                yield label_of(variable, name), getattr, cells[name], "cell_contents"
            else:
                yield label_of(variable, name), getitem, value.__globals__, name
    elif type(value) is np.ndarray and value.dtype.kind in "biuf":
        yield variable.label, _first_numbers, value, _MAX_NUMBERS
    elif isinstance(value, dict) and not is_table(value):
        yield from ((variable.label, dict.get, value, key) for key in list(value))
    elif isinstance(value, list | dict | set | deque) and variable.label:
        yield variable.label, _first_items, value, iter
    elif is_module or is_users(value) or isinstance(value, SimpleNamespace):
        for name in [name for name in getattr(value, "__dict__", ()) if name[:2] != "__"]:
            yield f"{value.__name__}.{name}" if is_module else label_of(variable, name), _member, value, name


def _length(items: Any, _key: Any) -> int:
    return len(items)


def _member(owner: Any, name: str) -> Any:
    return vars(owner)[name]


def _first_items(items: Any, _key: Any) -> tuple[Any, ...]:
    return tuple(islice(items.values() if isinstance(items, dict) else items, _MAX_ITEMS))


def _first_numbers(array: Any, count: int) -> Any:
    return (array.ravel() if array.flags.c_contiguous else array.flat)[:count].tobytes()
