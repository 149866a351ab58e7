"""Compiles copies of the user's functions with Numba, once for each content: their code and all that they read."""

import threading
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property, partial
from numbers import Real
from types import FunctionType
from typing import Any, Final

import numpy as np

from k8slab._user_code.fingerprint import Fingerprinter
from k8slab._user_code.frozen_code import FunctionCopier, copy_of_data
from k8slab._user_code.function_copies import original_of
from k8slab._user_code.source_code import called_functions, is_helper_of, values_read
from k8slab._user_code.user_values import is_users
lazy from k8slab._user_code.foreign_code import check_runnable
lazy from k8slab.kernels._numba import user_functions
lazy from k8slab.kernels._numba.callbacks import inlined
lazy from k8slab.kernels._numba.user_functions import definition_of

# Numba unrolls the code for a tuple, so a longer list becomes an array.
_MAX_TUPLE_LENGTH: Final = 64
_COMPILED: Final[dict[str, Any]] = {}
# Held while the user's functions are copied for Numba, or refreshed.
COMPILING: Final = threading.RLock()


@dataclass(eq=False)
class CompiledCopy:
    """Takes the place of a function that Numba compiles. Copies with equal content share their machine code.

    options    : the arguments of Numba's decorator
    signatures : the only types for which to compile, if the decorator has named any
    """

    py_func: FunctionType
    options: dict[str, Any]
    signatures: tuple[Any, ...] = ()
    is_vectorized: bool = False

    @classmethod
    def of(cls, value: Any) -> CompiledCopy | None:
        """Describe a result of `numba.jit` or `numba.vectorize`. Return None for any other value."""
        if type(value).__module__.startswith("numba."):
            return None if (definition := definition_of(value)) is None else cls(*definition)
        return value if isinstance(value, cls) else None

    @cached_property
    def compiled(self) -> Any:
        """Numba's function."""
        check_runnable(called_functions(self.py_func))
        key = _ContentHasher(self.py_func).digest(self)
        with COMPILING:
            if key not in _COMPILED:
                _COMPILED[key] = NumbaCopier(self.py_func).copy(self)
            return _COMPILED[key]

    def __call__(self, *args: Any, **keywords: Any) -> Any:
        return self.compiled(*args, **keywords)

    def __getattr__(self, name: str) -> Any:
        # Numba reads `_numba_type_` if this object is passed to another compiled function.
        if name.startswith("__") or name == "compiled":
            return object.__getattribute__(self.py_func if name in ("__name__", "__qualname__") else self, name)
        return getattr(self.compiled, name)

    def with_function(self, function: FunctionType) -> CompiledCopy:
        """Return the same decorator, applied to another function."""
        return CompiledCopy(function, self.options, self.signatures, self.is_vectorized)

    def __reduce__(self) -> tuple[Any, ...]:
        return CompiledCopy, (self.py_func, self.options, self.signatures, self.is_vectorized)


class NumbaCopier(FunctionCopier):
    """Copies the function `root` into a form that Numba accepts: with compiled helpers, and without lists.

    A short list becomes a tuple, whose operators mean the same. With `uses_arrays` it becomes an array, which NumPy's
    functions need in compiled code.
    """

    def __init__(self, root: FunctionType, *, uses_arrays: bool = False) -> None:
        super().__init__()
        self._root = root
        self._uses_arrays = uses_arrays

    def _copy(self, value: Any) -> Any:
        if (compiled := CompiledCopy.of(value)) and is_helper_of(compiled.py_func, self._root):
            wrap = partial(user_functions.decorated, options=compiled.options, is_vectorized=compiled.is_vectorized)
            if compiled.options.get("forceobj"):
                return wrap(compiled.py_func)
            return user_functions.limited_to(self.function(compiled.py_func, wrap, key=value), compiled.signatures)
        if isinstance(value, FunctionType) and is_helper_of(value, self._root):
            original = original_of(value)
            return original if user_functions.is_overloaded(original) else self.function(value, inlined)
        if type(value) is list:
            return self._list(value)
        return super()._copy(value) if type(value) is tuple else copy_of_data(value)

    def copy(self, value: Any, names: frozenset[str] = frozenset()) -> Any:
        # A block `with numba.objmode` runs as Python, so it can use functions and lists as they are.
        return value if "objmode" in names and isinstance(value, FunctionType | list) else super().copy(value, names)

    def _list(self, items: list[Any]) -> Any:
        with suppress(ValueError):  # rows of different lengths
            array = np.array(items)
            is_numeric = array.dtype.kind in "biuf"
            if is_numeric and (self._uses_arrays or not 0 < array.size <= _MAX_TUPLE_LENGTH):
                return array
            if is_numeric and isinstance(items[0], Real | list):
                items = array.tolist()  # Only a tuple whose items have one type can be indexed by a variable.
        return tuple(map(self.copy, items))


class _ContentHasher(Fingerprinter):
    """Hashes what shapes the machine code of the function `root`. The hashes are valid only in this process."""

    def __init__(self, root: FunctionType) -> None:
        super().__init__()
        self._root = root

    def _parts(self, value: Any) -> Iterable[str]:
        if (compiled := CompiledCopy.of(value)) and is_helper_of(compiled.py_func, self._root):
            return [
                self.digest(compiled.py_func),
                repr((compiled.options, compiled.signatures, compiled.is_vectorized)),
            ]
        if isinstance(value, FunctionType) and is_helper_of(value, self._root):
            return map(self.digest, self.dependencies(value).items())
        # The compiled code keeps a library's function alive, so its id stays unique.
        return [str(id(value))] if callable(value) and not is_users(value) else super()._parts(value)


def content_key(function: FunctionType) -> str:
    """Return a hash of a function's code and of all that it reads, without its own defaults."""
    return _ContentHasher(function).digest((function.__code__, values_read(function)))
