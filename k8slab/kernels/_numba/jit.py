"""The only place where numba is configured, and where compiled code is kept on disk."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from numba import njit, version_info

_COUNTS: Final = "_nrt"
_INLINED: Final = "forceinline"
# `_calling` is made of what numba calls internal. A numba that it wasn't tried with compiles its own, slower way.
_TRIED: Final = ((0, 68),)


def kernel(function: Callable[..., Any]) -> Callable[..., Any]:
    """Compile a function over arrays: cached on disk, numpy's division, the GIL released.

    Kernels may call those of other files: the cache knows all of them.
    """
    return _cached(function, counts=True)


def borrowing_kernel(function: Callable[..., Any]) -> Callable[..., Any]:
    """A kernel that makes no array and keeps none: compiled without reference counts.

    For kernels that hand NamedTuples of many arrays to one another: each hand-over would count
    every array up and down, which made placing pods by FGD 2.7 times slower. The option is numba's
    own but not public; a numba without it compiles the same kernel with the counts.
    """
    return _cached(function, counts=False)


def inlined_kernel(function: Callable[..., Any]) -> Callable[..., Any]:
    """A borrowing kernel whose code is put into that of each kernel that calls it.

    For small ones, called for every pod and level, that take NamedTuples of arrays: each call would copy seventy
    numbers for ten arrays, which took a third of the time of placing a pod.
    """
    return _cached(function, counts=False, inlined=True)


def _cached(function: Callable[..., Any], *, counts: bool, inlined: bool = False) -> Callable[..., Any]:
    options: dict[str, Any] = {"error_model": "numpy", "nogil": True}
    try:
        from numba.core.options import DefaultOptions

        from k8slab.kernels._numba.cache import cache_for
    except ImportError:
        # A numba that has moved these internals still compiles the kernel, once per process.
        compiled = njit(**options)(function)
    else:
        # Always set explicitly: otherwise a kernel inherits these options from its caller.
        private = {_COUNTS: counts, _INLINED: inlined}
        options |= {name: value for name, value in private.items() if hasattr(DefaultOptions, name)}
        compiled = _dispatcher(function, options, version_info.short)
        compiled._cache = cache_for(function)
    dispatcher: Callable[..., Any] = compiled
    return dispatcher


def _dispatcher(function: Callable[..., Any], options: dict[str, Any], version: tuple[int, int]) -> Any:
    if version not in _TRIED:
        return njit(**options)(function)
    from k8slab.kernels._numba.dispatcher import Kernel

    return Kernel(function, options)
