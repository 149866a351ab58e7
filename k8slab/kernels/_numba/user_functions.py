"""Read how a user has decorated a function for Numba, and decorate a copy of it in the same way."""

from types import FunctionType
from typing import Any

import numba
from numba.core.registry import CPUDispatcher, cpu_target
from numba.np.ufunc.dufunc import DUFunc


def definition_of(value: Any) -> tuple[FunctionType, dict[str, Any], tuple[Any, ...], bool] | None:
    """Return the function, the options, the declared signatures and whether `vectorize` was used, or else None."""
    if isinstance(value, CPUDispatcher):
        signatures = () if getattr(value, "_can_compile", True) else tuple(value.nopython_signatures)
        return value.py_func, {**value.targetoptions, "locals": dict(value.locals)}, signatures, False
    if isinstance(value, DUFunc) and (dispatcher := getattr(value, "_dispatcher", None)):
        signatures = tuple(dispatcher.overloads) if getattr(value, "_frozen", False) else ()
        return dispatcher.py_func, dict(dispatcher.targetoptions), signatures, True
    return None


def decorated(function: FunctionType, options: dict[str, Any], is_vectorized: bool) -> Any:
    """Apply Numba's decorator, without compiling."""
    decorator: Any = numba.vectorize if is_vectorized else numba.jit
    return decorator(**options)(function)


def limited_to(compiled: Any, signatures: tuple[Any, ...]) -> Any:
    """Compile the result of `decorated` for these signatures and no others. Without any, leave it as it is."""
    add: Any = compiled.add if isinstance(compiled, DUFunc) else compiled.compile
    for signature in signatures:
        add(signature)
    if signatures:
        compiled.disable_compile()
    return compiled


def is_overloaded(function: FunctionType) -> bool:
    """Return whether compiled code has another implementation of a function, from `numba.extending.overload`."""
    context = cpu_target.typing_context
    context.refresh()
    try:
        templates = context.resolve_value_type(function).templates
    except ValueError:
        return False
    # The overload of `register_jitable` only returns the function itself.
    return any(getattr(item, "_overload_func", item).__module__ != "numba.core.extending" for item in templates)
