"""Copies the user's compiled functions, so that later edits do not affect a result."""

from types import FunctionType, ModuleType
from typing import Any

from k8slab._user_code.compiled_code import CompiledCopy
from k8slab._user_code.frozen_code import FunctionCopier, copy_of_data
from k8slab._user_code.source_code import values_read
from k8slab._user_code.user_values import is_users


class Freezer(FunctionCopier):
    """Also copies the user's compiled helpers. The copies share lists and arrays with the originals."""

    def _copy(self, value: Any) -> Any:
        if (compiled := CompiledCopy.of(value)) and is_users(compiled.py_func):
            return self.function(compiled.py_func, compiled.with_function, key=value)
        return super()._copy(value)


def frozen_with_data(function: FunctionType) -> FunctionType:
    """Return a copy that also has its own lists and arrays, for a function that cannot change them."""
    freezer = Freezer()
    copied: FunctionType = freezer.function(function)
    freezer.update_copies(copy_of_data)
    return copied


def needs_copy(value: Any) -> bool:
    """Return whether a value is a user's Numba function that compiles, or follows edits, only as a copy."""
    compiled = None if isinstance(value, CompiledCopy) else CompiledCopy.of(value)
    if compiled is None or not is_users(compiled.py_func):
        return False
    values = [item for item in values_read(compiled.py_func).values() if not isinstance(item, ModuleType)]
    return any(compiled.is_vectorized or isinstance(item, list | FunctionType) for item in values)
