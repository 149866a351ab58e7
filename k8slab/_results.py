"""The base class of results that cache what they compute."""

from __future__ import annotations

from functools import cached_property
from typing import Any, ClassVar

from k8slab._suggestions import SuggestsNames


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
