"""Copies of settings for display, in which a checksum replaces each text of the user's objects and variables.

Such a text may be a credential, and results are shared. Whatever describes a setting must therefore describe its
`redacted` copy. The copy keeps numbers, amounts, names, and the fields that k8slab defines. No repr or property of a
user's class contributes text to it.
"""

import re
from collections import deque
from collections.abc import Callable, Container, Mapping, Set
from copy import copy
from dataclasses import fields, is_dataclass
from datetime import date, time, timedelta
from enum import Enum
from functools import lru_cache, partial
from inspect import isroutine
from numbers import Number
from types import EllipsisType, MethodType, NoneType, SimpleNamespace
from typing import Any, Final

import numpy as np

from k8slab._signatures import field_types
from k8slab._user_code.fingerprint import hash_of, is_library_object, slot_names, stable_repr
from k8slab._user_code.source_code import KNOWN_PACKAGES, is_user_module

_MAX_DEPTH: Final = 12
_MAX_ITEMS: Final = 1000
# Enough to tell settings apart, and too few to identify a password.
_CHECKSUM_DIGITS: Final = 4
# The empty text, a duration or a quantity with a unit, a main resource, or a checksum.
_HARMLESS: Final = re.compile(
    r"|(?:\d{1,6}(?:\.\d{1,6})? ?(?:[nmu]s|[smhdw%]|min|[kKMGT]i?(?:B(?:/s)?)?) ?){1,4}|cpu|memory|<\w+ [0-9a-f]{4}>\+*"
)
# The attributes of the controller protocol that hold texts. Frames and errors show them too.
_CONTROLLER_TEXTS: Final = ("name", "period", "watches", "scaled_workloads")


class Opaque:
    """Takes the place of a value whose parts are not shown, such as a path, a table or a library's object."""

    def __init__(self, original: Any) -> None:
        self.original = original
        self.name = type(original).__name__

    def __repr__(self) -> str:
        text = stable_repr(self.original)
        kind: Any = type(self.original)
        has_only_the_class = kind.__repr__ is object.__repr__
        return text if has_only_the_class else f"<{self.name} {_checksum(text)}>"

    def __str__(self) -> str:
        # The repr of a trained model changes as it learns.
        return self.name if is_library_object(self.original) else repr(self)


def redacted(setting: Any) -> Any:
    """Return a value that was passed to k8slab, with stand-ins for the user's objects in it. Plain texts stay."""
    return _Redactor().setting(setting)


def redacted_value(value: Any, shown: Container[str] = ()) -> Any:
    """Return the value of a user's variable or attribute, with a checksum in place of each text but those `shown`.

    >>> redacted_value({"cpu": [0.5, "90s", "hunter2"]})
    {'cpu': [0.5, '90s', '<text f52f>']}
    """
    return _Redactor(shown).value(value)


def redacted_attributes(owner: object, attributes: Mapping[str, Any]) -> dict[str, Any]:
    """Redact attributes of an object that was passed to k8slab."""
    return _Redactor().attributes(attributes, partial(is_shown_attribute, owner))


def is_shown_attribute(owner: object, name: str) -> bool:
    """Return whether an attribute of an object that was passed to k8slab keeps its own texts."""
    kind = type(owner)
    if _is_built_in(kind) or name in (_CONTROLLER_TEXTS if hasattr(kind, "reconcile") else ("name",)):
        return True
    return _is_inherited_field(kind, name)


class _Redactor:
    """Visits each object once. `setting` and `value` correspond to `redacted` and `redacted_value`."""

    def __init__(self, shown: Container[str] = ()) -> None:
        self._shown = shown
        self._depth = 0
        # The original is kept so that its id is not reused.
        self._copies: dict[tuple[int, str], tuple[Any, Any]] = {}

    def setting(self, setting: Any) -> Any:
        return setting if isinstance(setting, str | int | float) else self._once(self._copy_setting, setting)

    def value(self, value: Any) -> Any:
        if isinstance(value, str) and not isinstance(value, Enum):
            text = str.__str__(value)
            return text if text in self._shown or _HARMLESS.fullmatch(text) else f"<text {_checksum(text)}>"
        return value if _has_no_text(value) else self._once(self._copy_value, value)

    def attributes(self, attributes: Mapping[str, Any], is_shown: Callable[[str], bool]) -> dict[str, Any]:
        return {name: self.setting(item) if is_shown(name) else self.value(item) for name, item in attributes.items()}

    def _once(self, convert: Callable[[Any], Any], value: Any) -> Any:
        if self._depth >= _MAX_DEPTH:
            return ...
        key = id(value), convert.__name__
        if key not in self._copies:
            self._copies[key] = value, ...  # for a cycle
            self._depth += 1
            self._copies[key] = value, convert(value)
            self._depth -= 1
        return self._copies[key][1]

    def _copy_setting(self, setting: Any) -> Any:
        kind = type(setting)
        if isinstance(setting, partial | MethodType | SimpleNamespace | Enum) or _is_foreign(kind):
            is_object = _has_readable_attributes(setting)
            return self._stand_in(setting, partial(is_shown_attribute, setting)) if is_object else self.value(setting)
        if isinstance(setting, list | tuple):
            items = [self.setting(item) for item in setting]
            if all(item is original for item, original in zip(items, setting, strict=True)):
                return setting
            return getattr(kind, "_make", kind)(items)
        if isinstance(setting, Mapping):
            return {**setting, **changed} if (changed := self._changed(setting)) else setting
        # Clusters and workloads are data.
        if not is_dataclass(kind) or kind.__module__.startswith("k8slab.datasets."):
            return setting
        changed = self._changed(_attributes_of(setting))
        shown = copy(setting) if changed else setting
        for name, item in changed.items():
            object.__setattr__(shown, name, item)
        return shown

    def _changed(self, settings: Mapping[Any, Any]) -> dict[Any, Any]:
        pairs = ((key, item, self.setting(item)) for key, item in settings.items())
        return {key: shown for key, item, shown in pairs if shown is not item}

    def _copy_value(self, value: Any) -> Any:
        if isinstance(value, Enum):
            return _enum_stand_in(value)
        if _is_built_in(type(value)) and not isinstance(value, Mapping):
            return self.setting(value)
        if isinstance(value, MethodType):
            return MethodType(value.__func__, self.value(value.__self__))
        if isinstance(value, partial) and callable(function := self.value(value.func)):
            keywords = {name: self.value(item) for name, item in value.keywords.items()}
            return partial(function, *map(self.value, value.args), **keywords)
        if _has_readable_attributes(value):
            return self._stand_in(value, partial(_is_inherited_field, type(value)))
        if isinstance(value, Mapping | Set | list | tuple | deque) and len(value) <= _MAX_ITEMS:
            return self._collection(value)
        return Opaque(value)

    def _collection(self, values: Any) -> Any:
        if isinstance(values, Mapping):
            entries = {}
            for key, item in values.items():
                shown = self.value(key)
                while isinstance(shown, str) and shown in entries:  # Two keys have the same checksum.
                    shown += "+"
                entries[tuple(shown) if isinstance(shown, list) else shown] = self.value(item)
            return entries
        items = [self.value(item) for item in values]
        if isinstance(values, Set):
            return tuple(sorted(items, key=stable_repr))
        return tuple(items) if isinstance(values, tuple) else items

    def _stand_in(self, original: Any, is_shown: Callable[[str], bool]) -> Any:
        kind: type = type(original)
        stand_in: Any = object.__new__(_stand_in_class(kind))
        vars(stand_in).update(self.attributes(_attributes_of(original), is_shown))
        return stand_in


def _checksum(text: str) -> str:
    return hash_of([text])[:_CHECKSUM_DIGITS]


def _is_built_in(kind: type) -> bool:
    return kind.__module__.startswith("k8slab.")


def _is_foreign(kind: type) -> bool:
    """Return whether a class is the user's, or is from a library that k8slab does not know."""
    return is_user_module(kind.__module__) or kind.__module__.partition(".")[0] not in KNOWN_PACKAGES


def _has_no_text(value: Any) -> bool:
    if isinstance(value, np.ndarray | np.generic):
        return value.dtype.kind in "biufcmM" and not _is_foreign(type(value))
    if isinstance(value, Number | date | time | timedelta | range):
        return not _is_foreign(type(value))
    return isinstance(value, NoneType | EllipsisType | type | sentinel) or (
        isroutine(value) and _is_plain_routine(value)
    )


def _is_plain_routine(routine: Any) -> bool:
    # `isroutine` also accepts any object with `__get__`, as that of a decorator.
    return not isinstance(routine, MethodType | partial) and not _is_foreign(type(routine))


def _has_readable_attributes(value: Any) -> bool:
    """Return whether a value is an object whose attributes, and not its items, describe it."""
    if isinstance(value, Enum | Number | str | type | partial):
        return False
    if isinstance(value, Mapping | Set | list | tuple):
        return hasattr(value, "_asdict") and _is_foreign(type(value))
    if isinstance(value, SimpleNamespace) or (is_dataclass(value) and _is_foreign(type(value))):
        return True
    return is_user_module(type(value).__module__) and not is_library_object(value)


def _attributes_of(value: Any) -> dict[str, Any]:
    """Return the fields of a dataclass or a named tuple, or else the public attributes."""
    if is_dataclass(value):
        return {field.name: getattr(value, field.name, None) for field in fields(value)}
    if isinstance(value, tuple):
        return dict(zip(getattr(value, "_fields", ()), value, strict=False))
    slots = [name for name in slot_names(type(value)) if hasattr(value, name)]
    attributes = {name: getattr(value, name) for name in slots} | getattr(value, "__dict__", {})
    return {name: item for name, item in attributes.items() if not name.startswith("_")}


def _built_in_settings_class(kind: type) -> Any:
    """Return the nearest base that is one of k8slab's dataclasses, or None."""
    return next((base for base in kind.__mro__ if _is_built_in(base) and is_dataclass(base)), None)


def _is_inherited_field(kind: type, name: str) -> bool:
    base = _built_in_settings_class(kind)
    return base is not None and any(field.name == name for field in fields(base))


@lru_cache(maxsize=256)
def _stand_in_class(kind: Any) -> type:
    """Return a class with the name, the fields and the built-in base of a user's class, but none of its code."""
    base = _built_in_settings_class(kind)
    members: dict[str, Any] = {"__module__": kind.__module__, "__qualname__": kind.__qualname__}
    members["__annotations__"] = field_types(kind)
    if is_dataclass(kind):
        members["__dataclass_fields__"] = kind.__dataclass_fields__
    if kind.__repr__ is not (base or object).__repr__:
        members["__repr__"] = _repr_of_attributes
    return type(kind.__name__, (base or object,), members)


def _repr_of_attributes(stand_in: Any) -> str:
    names = [field.name for field in fields(stand_in) if field.repr] if is_dataclass(stand_in) else vars(stand_in)
    arguments = ", ".join(f"{name}={getattr(stand_in, name)!r}" for name in names)
    return f"{type(stand_in).__qualname__}({arguments})"


def _enum_stand_in(member: Enum) -> Enum:
    """Return a member with the same names. They are code, whereas its value may be any text."""
    if _is_built_in(type(member)):
        return member
    kind: Any = Enum(type(member).__name__, {str(member.name): redacted_value(member.value)})  # type: ignore[misc]
    stand_in: Enum = next(iter(kind))
    return stand_in
