"""Compilation in a background thread, for callers that hold a lock or a Lease and so cannot wait for it.

Numba announces each compilation after it has missed its disk cache. Inside `without_compiling`, a listener answers by
passing the kernel and its argument types to a thread and aborting the call. This module imports Numba on first use.
"""

import logging
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from importlib import import_module
from typing import Any, Final

from k8slab._interrupts import call_in_thread
from k8slab.kernels._numba.cache_entry import UNCACHED
from k8slab.kernels._numba.deferred import KERNEL_OF
from k8slab.kernels._numba.specialization import sole_compiler
from k8slab.kernels._numba.tiers import defers_compiling, without_interpreting

_LOG: Final = logging.getLogger("k8slab")
# For each thread, `depth` is the number of nested compilations in progress: a kernel compiles the kernels that it
# calls, and only the outermost compilation is moved to the background.
_ACTIVE: Final = threading.local()
# The kernels that a background thread is compiling now, and the kernels for which such a compilation raised an error.
_COMPILING: Final[set[Any]] = set()
_FAILED: Final[set[Any]] = set()


class KernelNotReady(Exception):
    """A kernel is being compiled in the background. Discard what the call has changed, and use NumPy for now."""


@contextmanager
def without_compiling() -> Iterator[None]:
    """Raise KernelNotReady instead of compiling a kernel, or of waiting for the compiler. Cached kernels are loaded."""
    if _COMPILING:
        raise KernelNotReady
    _listen()
    with without_interpreting(defer=True):
        yield


@cache
def _listen() -> None:
    event = call_in_thread(import_module, "numba.core.event")

    class Listener(event.Listener):  # type: ignore[name-defined]
        def on_start(self, event: Any) -> None:
            _ACTIVE.depth = getattr(_ACTIVE, "depth", 0) + 1
            if _ACTIVE.depth == 1 and defers_compiling():
                _defer(event.data["dispatcher"], event.data["args"])

        def on_end(self, event: Any) -> None:
            _ACTIVE.depth = max(getattr(_ACTIVE, "depth", 0) - 1, 0)

    event.register("numba:compile", Listener())


def _defer(kernel: Any, types: Any) -> None:
    """Start compiling a kernel in a thread and raise KernelNotReady, or return to let the caller compile it."""
    # The caller compiles a user's plugin, because the NumPy fallback needs the plugin too. The caller also compiles a
    # kernel that has failed in the background, so that the caller gets the error.
    if kernel in _FAILED or not (kernel.py_func.__module__ or "").startswith("k8slab.kernels."):
        return
    _COMPILING.add(kernel)
    threading.Thread(target=_compile, args=[kernel, types], name="k8slab-worker-compile", daemon=False).start()
    raise KernelNotReady


def _compile(kernel: Any, types: Any) -> None:
    name, started_s = kernel.py_func.__name__, time.monotonic()
    _LOG.info("Compiling the kernel %s in the background. NumPy makes the same decisions until it is ready.", name)
    try:
        with sole_compiler(KERNEL_OF[kernel].cache.entry(tuple(types)) if kernel in KERNEL_OF else UNCACHED):
            kernel.compile(types)
        _LOG.info("Compiled the kernel %s in %.0f s.", name, time.monotonic() - started_s)
    except Exception:
        _FAILED.add(kernel)
    finally:
        _COMPILING.discard(kernel)
