"""Stand-ins for Numba's objects, so that a kernel module can be imported, and run as Python, without importing Numba.

Importing Numba and loading a first kernel take longer than all the kernel calls of a small question.
"""

import threading
from collections.abc import Callable
from contextlib import suppress
from functools import cache, update_wrapper
from importlib import import_module
from typing import Any, Final

lazy from numba import extending, typeof
lazy from numba.extending import typeof_impl

from k8slab._interrupts import call_in_thread
from k8slab.kernels._numba import tiers
from k8slab.kernels._numba.disabled_jit import explaining_disabled_jit, is_jit_disabled
from k8slab.kernels._numba.specialization import sole_compiler
lazy from k8slab.kernels._numba.cache_entry import KernelCache

_LOADING: Final = threading.RLock()
# The kernel of each dispatcher that has been created.
KERNEL_OF: Final[dict[Any, DeferredKernel]] = {}


class DeferredKernel:
    """A kernel whose dispatcher is created when it is first needed. It has the attributes of that dispatcher."""

    # With `__call__` in a slot, a call reaches the dispatcher without a Python frame in between.
    __slots__ = ("__call__", "__dict__", "__weakref__")
    __qualname__: str
    __call__: Callable[..., Any]
    cache: KernelCache  # set together with the dispatcher

    def __init__(self, function: Callable[..., Any], create: Callable[[DeferredKernel], Any]) -> None:
        update_wrapper(self, function)
        self.py_func = function
        self._create = create
        self._dispatcher: Any = None
        # `use_dispatcher` replaces this method with the dispatcher, at the first call that needs machine code.
        self.__call__ = self._call_uncompiled

    def __getattr__(self, name: str) -> Any:
        """Return an attribute of the dispatcher."""
        if name.startswith("__"):
            raise AttributeError(name)
        return getattr(self.load(), name)

    def __reduce__(self) -> str:
        return self.__qualname__

    def load(self) -> Any:
        """Return Numba's dispatcher. The first call imports Numba, which Ctrl-C would leave half imported."""
        return call_in_thread(self._load) if self._dispatcher is None else self._dispatcher

    def _load(self) -> Any:
        with _LOADING:
            if self._dispatcher is None:
                register_kernel_type()
                _register_intrinsics(self.py_func)
                with explaining_disabled_jit():
                    dispatcher = self._create(self)
                KERNEL_OF[dispatcher] = self
                self._dispatcher = dispatcher
        return self._dispatcher

    def use_dispatcher(self) -> Any:
        """Return Numba's dispatcher, and send all later calls straight to it."""
        self.__call__ = self.load()
        return self.__call__

    def interpreted_version(self, args: tuple[Any, ...]) -> Callable[..., Any] | None:
        """Return the function that interprets a call with `args`, or else provide its machine code and return None.

        The dispatcher calls this for arguments for which it has no machine code.
        """
        interpreted = tiers.interpreted_version(self, args)
        if interpreted is None and not tiers.defers_compiling():
            # After an error, the dispatcher compiles again, and raises it with its own explanation.
            with suppress(Exception):
                signature = tuple(map(self.load().typeof_pyval, args))
                with sole_compiler(self.cache.entry(signature)):
                    call_in_thread(self.load().compile, signature)
        return interpreted

    def _call_uncompiled(self, *args: Any, **keywords: Any) -> Any:
        interpreted = None if keywords else self.interpreted_version(args)
        if interpreted is None and is_jit_disabled():
            with explaining_disabled_jit():
                return self.load()(*args, **keywords)
        return (interpreted or self.use_dispatcher())(*args, **keywords)


@cache
def register_kernel_type() -> None:
    """Let compiled functions call a DeferredKernel as they would call its dispatcher."""
    typeof_impl.register(DeferredKernel, lambda kernel, context: typeof(kernel.load()))


class _DeferredIntrinsic:
    """Stands in for an intrinsic until the dispatcher of a kernel that calls it is created."""

    def __init__(self, definition: Callable[..., Any]) -> None:
        update_wrapper(self, definition)
        self._definition = definition
        self._intrinsic: Any = None

    def __call__(self, *args: Any) -> Any:
        raise NotImplementedError(f"{self._definition.__name__} works only in a compiled kernel")

    def load(self) -> Any:
        """Return Numba's intrinsic."""
        if self._intrinsic is None:
            self._intrinsic = extending.intrinsic(self._definition)
        return self._intrinsic


def _register_intrinsics(function: Callable[..., Any]) -> None:
    """Replace the stand-ins that a kernel calls with Numba's intrinsics, in the kernel's module."""
    names = function.__globals__
    for name in function.__code__.co_names:
        if isinstance(names.get(name), _DeferredIntrinsic):
            names[name] = names[name].load()


def intrinsic(definition: Callable[..., Any]) -> Callable[..., Any]:
    """Define a function that emits LLVM code, as `numba.extending.intrinsic` does."""
    return _DeferredIntrinsic(definition)


class _DeferredModule:
    """A module that is imported when one of its names is read."""

    def __init__(self, name: str) -> None:
        self._name = name

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)
        return getattr(import_module(self._name), name)


# What the definitions of intrinsics use.
cgutils: Any = _DeferredModule("numba.core.cgutils")
ir: Any = _DeferredModule("llvmlite.ir")
types: Any = _DeferredModule("numba.core.types")
