"""Keeps plugins and Numba functions up to date with the user's edits, including those that %autoreload applies.

Numba reads a function's variables only once, when it compiles the function.
"""

import linecache
import re
import sys
from contextlib import suppress
from types import FunctionType
from typing import Any, Final
from weakref import WeakKeyDictionary

from k8slab._user_code.compiled_code import COMPILING, CompiledCopy, content_key
from k8slab._user_code.source_code import loaded_values, unwrapped
from k8slab._user_code.user_values import code_in, is_users, variables_of

# The `content_key` that each of the user's own Numba functions had when `refresh` last saw it.
_REFRESHED: Final[WeakKeyDictionary[Any, str]] = WeakKeyDictionary()


def reloaded(function: Any) -> Any:
    """Under %autoreload, return what the definition of a function now yields in its module. Otherwise return None.

    IPython updates the functions that were imported by name, but not the objects that decorators have made of them.
    """
    function = unwrapped(function)
    if "IPython.extensions.autoreload" not in sys.modules or not isinstance(function, FunctionType):
        return None
    members = getattr(sys.modules.get(function.__module__), "__dict__", None)
    if function.__module__ == "__main__" or function.__globals__ is not members:
        return None
    # With several definitions, the name does not tell which of them was imported.
    source = "".join(linecache.getlines(function.__code__.co_filename))
    definitions = re.findall(rf"^def {re.escape(function.__qualname__)}\(", source, re.MULTILINE)
    return function.__globals__.get(function.__name__) if len(definitions) == 1 else None


def refresh(value: Any) -> None:
    """Bring the plugins and Numba functions that a value depends on up to date with the user's edits, in place."""
    with COMPILING:
        has_reloaded = True
        while has_reloaded:  # A reloaded definition can have other helpers.
            has_reloaded = False
            for variable in variables_of(value):
                has_reloaded |= _refresh_one(variable.value)


def compiled_parts(setting: Any) -> list[Any]:
    """Return the compiled plugins and the user's Numba functions that a setting depends on."""
    values = (variable.value for variable in variables_of(code_in(setting)))
    return [value for value in values if hasattr(type(value), "__k8slab_frozen__") or _is_users_dispatcher(value)]


def _refresh_one(value: Any) -> bool:
    """Update one object, and return whether it took a reloaded definition."""
    if hasattr(type(value), "__k8slab_refresh__"):
        return bool(value.__k8slab_refresh__())
    if isinstance(value, FunctionType) and is_users(value):
        return _import_reloaded_helpers(value)
    if not _is_users_dispatcher(value):
        return False
    key = content_key(value.py_func)
    if _REFRESHED.get(value) != key and (value.signatures or value in _REFRESHED):
        with suppress(Exception):  # If it no longer compiles, its next call reports that.
            value.recompile()
    _REFRESHED[value] = key
    return False


def _import_reloaded_helpers(function: FunctionType) -> bool:
    """Bind the names of imported Numba functions to their reloaded definitions, and return whether any changed.

    %autoreload updates only the plain functions that were imported by name. This changes the user's namespace, and
    not a copy, because classes and stepped runs call the user's own functions.
    """
    has_changed = False
    for name, helper in loaded_values(function).items():
        if _is_users_dispatcher(helper) and name not in function.__code__.co_freevars:
            latest = reloaded(helper.py_func)
            if latest is not helper and _is_users_dispatcher(latest):
                function.__globals__[name] = latest
                has_changed = True
    return has_changed


def _is_users_dispatcher(value: Any) -> bool:
    """Return whether a value is the result of `numba.jit` for a function of the user's."""
    compiled = None if isinstance(value, CompiledCopy) else CompiledCopy.of(value)
    return compiled is not None and not compiled.is_vectorized and is_users(compiled.py_func)
