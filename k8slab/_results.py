"""The base classes of results that cache what they compute, and of results that hold frames."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import cache, cached_property
from typing import TYPE_CHECKING, Any, ClassVar, Final, TypeVar

from k8slab._suggestions import SuggestsNames

_T = TypeVar("_T")
# True within `unedited_frames`.
_is_computing: Final = ContextVar("is_computing", default=False)
# These modules read attributes and items on behalf of their caller.
_INTERMEDIARIES: Final = ("collections.abc", "_collections_abc", "dataclasses")


def lent(result: object, name: str, value: _T) -> _T:
    """Return a frame of a result to the code that has called the calling function.

    k8slab gets the frame itself. Other code gets a copy, and the same copy each time, so it can read its edits back.
    From pandas 3, the copy shares each column until that is edited.
    """
    caller: Any = inspect.currentframe()
    caller = caller.f_back.f_back
    while caller.f_back and caller.f_globals.get("__name__") in _INTERMEDIARIES:
        caller = caller.f_back
    if str(caller.f_globals.get("__name__")).startswith("k8slab."):
        return value
    copies = vars(result).setdefault("_lent_for_computing" if _is_computing.get() else "_lent", {})
    if name not in copies or copies[name][0] is not value:
        pandas = sys.modules["pandas"]
        copies[name] = value, pandas.DataFrame.copy(value, deep=pandas.__version__.startswith("2."))
    copy: _T = copies[name][1]
    return copy


@contextmanager
def unedited_frames() -> Iterator[None]:
    """Lend separate copies in the block, for user's code that computes a part of a result."""
    token = _is_computing.set(True)
    try:
        yield
    finally:
        _is_computing.reset(token)


class LendsFrames:
    # The base of results whose attributes include frames. Editing such a frame changes no metric, text or plot.
    # This class has no docstring, which a subclass without its own would show in help().

    if not TYPE_CHECKING:  # Type checkers would otherwise accept every attribute.

        def __getattribute__(self, name):
            value = object.__getattribute__(self, name)
            return lent(self, name, value) if _is_frame(type(value)) and not name.startswith("_") else value


@cache
def _is_frame(kind: type) -> bool:
    return issubclass(kind, getattr(sys.modules.get("pandas"), "DataFrame", ()))


class DropsCachedValues(SuggestsNames):
    # A pickle holds the values of the cached properties that had been read. Those of an earlier release may lack what
    # today's code expects, so they are computed again. A new plain attribute needs a class-level default instead.
    # This class has no docstring, which a subclass without its own would show in help().

    # The cached properties whose values cannot be computed from the rest of a pickle.
    _kept_on_loading: ClassVar[tuple[str, ...]] = ()

    def __setstate__(self, state: Any) -> None:
        # The state is a pair if a user's subclass has slots.
        attributes, slots = state if isinstance(state, tuple) else (state, {})
        vars(self).update({name: value for name, value in (attributes or {}).items() if not self._is_dropped(name)})
        for name, value in slots.items():
            object.__setattr__(self, name, value)

    @classmethod
    def _is_dropped(cls, name: str) -> bool:
        """Return whether `name` is a cached property of k8slab. Those of a user's subclass keep their values."""
        member = getattr(cls, name, None)
        is_own_cache = isinstance(member, cached_property) and member.func.__module__.startswith("k8slab.")
        return is_own_cache and name not in cls._kept_on_loading
