"""Kernel decorators. This is the only module that configures Numba and its disk cache."""

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from k8slab.kernels._numba import versions
from k8slab.kernels._numba.deferred import DeferredKernel
lazy from k8slab.kernels._numba.cache import cache_for
lazy from k8slab.kernels._numba.dispatcher import Kernel
lazy from k8slab.kernels._numba.public_cache import njit_cached

_REFCOUNT_OPTION: Final = "_nrt"
_INLINE_OPTION: Final = "forceinline"


def kernel(function: Callable[..., Any]) -> Callable[..., Any]:
    """Compile a function over arrays, with disk caching, NumPy division semantics and the GIL released.

    A kernel may call kernels in other files: the cache key covers all of them.
    """
    return DeferredKernel(function, partial(_create_dispatcher, refcounts=True))


def no_refcount_kernel(function: Callable[..., Any]) -> Callable[..., Any]:
    """Compile a kernel without reference counting. It must not allocate or retain arrays.

    Use this for kernels that pass NamedTuples of many arrays to each other. Each call would otherwise increment and
    decrement the count of every array, which makes FGD placement 2.7 times slower. The Numba option is private, so a
    Numba that is newer than the tested one compiles the kernel with reference counting.
    """
    return DeferredKernel(function, partial(_create_dispatcher, refcounts=False))


def inlined_kernel(function: Callable[..., Any]) -> Callable[..., Any]:
    """Compile a kernel without reference counting, and inline it into its callers.

    Use this for small kernels that take NamedTuples of arrays and run for every pod and tree level. A call copies
    seventy words for ten arrays, which adds up to a third of the time to place a pod.
    """
    return DeferredKernel(function, partial(_create_dispatcher, refcounts=False, inlined=True))


def _create_dispatcher(deferred: DeferredKernel, *, refcounts: bool, inlined: bool = False) -> Any:
    # Always set inlining and reference counting explicitly: otherwise a kernel inherits them from its caller.
    options: dict[str, Any] = {"error_model": "numpy", "nogil": True, _INLINE_OPTION: inlined}
    if versions.is_newer_than_tested():
        dispatcher, deferred.cache = njit_cached(deferred.py_func, options)
        return dispatcher

    options[_REFCOUNT_OPTION] = refcounts
    dispatcher = Kernel(deferred.py_func, options, deferred.interpreted_version)
    dispatcher._cache = deferred.cache = cache_for(deferred.py_func)
    return dispatcher
