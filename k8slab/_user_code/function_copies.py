"""Copy one function with global and closure variables of its own. `frozen_code` copies whole settings with these.

A function that calls `eval` or a method named `query`, as in pandas, can read any variable by a computed name. It gets
no such copy, so an earlier result follows its later edits, with a warning.
"""

import builtins
import functools
import types
from collections.abc import Callable, Mapping
from typing import Any, Final

from k8slab._user_code.source_code import is_filled, loaded_values, names_in, operands
from k8slab._user_code.source_hash import normalized_source

# The entry in the globals of a detached function that holds the user's own function.
_ORIGINAL: Final = "__k8slab_original__"
_MODULE_ATTRIBUTES: Final = ("__name__", "__package__", "__file__", "__builtins__")
# Code that uses these reads variables by computed names. pandas has `eval` and `query`.
_DYNAMIC_READS: Final = ("globals", "eval", "exec", "query")


def with_variables(function: types.FunctionType, values: Mapping[str, Any]) -> types.FunctionType:
    """Return a copy of a function in which some of its `referenced_values` are replaced."""
    cells = zip(function.__code__.co_freevars, function.__closure__ or (), strict=True)
    closure = tuple(types.CellType(values[name]) if name in values else cell for name, cell in cells)
    replaced_globals = {name: value for name, value in values.items() if name not in function.__code__.co_freevars}
    namespace = function.__globals__ | replaced_globals if replaced_globals else function.__globals__
    result = with_globals(function, namespace, closure)
    if replaced_globals and namespace.get(function.__name__) is function:  # for recursive calls
        namespace[function.__name__] = result
    return result


def with_globals(function: Any, namespace: dict[str, Any], closure: Any = None) -> types.FunctionType:
    """Return a copy of a function with other globals, and optionally with another closure."""
    closure = closure or function.__closure__
    result = types.FunctionType(function.__code__, namespace, function.__name__, function.__defaults__, closure)
    result.__kwdefaults__ = function.__kwdefaults__
    result.__qualname__ = function.__qualname__
    vars(result).update(vars(function))
    return result


def can_detach(function: types.FunctionType, assigned: frozenset[str]) -> bool:
    """Return whether a function works with globals of its own, if the running code assigns these names."""
    code = function.__code__
    names = operands(code, "LOAD_GLOBAL", "STORE_GLOBAL")
    if names & assigned or not names_in(code).isdisjoint(_DYNAMIC_READS):
        return False
    if "__wrapped__" in vars(function) and len(vars(function)) > 1:  # A decorator may keep state in the attributes.
        return False
    return all(name in function.__globals__ or hasattr(builtins, name) for name in names)


def detached(function: types.FunctionType, shared: frozenset[str]) -> types.FunctionType:
    """Return a copy of a function with its own globals, and its own closure variables apart from `shared`."""
    code = function.__code__
    normalized_source(code, id(code))  # `code_hash` needs it, and the file may be edited before that is called.
    # The other globals are left out, because they would keep all earlier results of a notebook alive.
    names = function.__globals__.keys() & {*names_in(code), *_MODULE_ATTRIBUTES}
    namespace = {name: function.__globals__[name] for name in names} | {_ORIGINAL: original_of(function)}
    closure = tuple(
        types.CellType(cell.cell_contents) if is_filled(cell) and name not in shared else cell
        for name, cell in zip(code.co_freevars, function.__closure__ or (), strict=True)
    )
    result = types.FunctionType(code, namespace, function.__name__, function.__defaults__, closure)
    for name in (*functools.WRAPPER_ASSIGNMENTS, "__kwdefaults__"):
        setattr(result, name, getattr(function, name))
    result.__dict__ = vars(function)  # The attributes may be state, so they stay shared.
    return result


def original_of(function: Any) -> Any:
    """Return the function of which this one is a `detached` copy, or else the function itself."""
    original = function.__globals__.get(_ORIGINAL, function)
    # A nested function has the globals of the copy that created it.
    return original if original.__qualname__ == function.__qualname__ else function


def update_variables(function: types.FunctionType, change: Callable[[Any], Any], shared: frozenset[str]) -> None:
    """Apply `change` to each variable and default of a `detached` function, in place."""
    cells = dict(zip(function.__code__.co_freevars, function.__closure__ or (), strict=True))
    for name, value in loaded_values(function).items():
        if name not in cells:
            function.__globals__[name] = change(value)
        elif name not in shared:
            cells[name].cell_contents = change(value)
    function.__defaults__ = tuple(map(change, function.__defaults__ or ())) or None
    function.__kwdefaults__ = {name: change(value) for name, value in (function.__kwdefaults__ or {}).items()} or None
    if "__wrapped__" in vars(function):
        function.__dict__ = vars(function) | {"__wrapped__": change(vars(function)["__wrapped__"])}
