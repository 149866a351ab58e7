"""A kernel with the types of its arguments, and the compilation of such pairs by several processes together."""

import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import cached_property
from typing import Any, Final

lazy from filelock import FileLock, Timeout
lazy from numba import typeof
lazy from numba.core.compiler_lock import global_compiler_lock

from k8slab._interrupts import call_in_thread
from k8slab.kernels._numba import compile_notice
from k8slab.kernels._numba.argument_types import sample
from k8slab.kernels._numba.cache_entry import UNCACHED, CacheEntry
from k8slab.kernels._numba.lost_time import SECONDS_PER_BYTE, add_lost_time
lazy from k8slab.kernels._numba.deferred import DeferredKernel

_POLL_S: Final = 0.05
# About the time that Numba takes for one line of a kernel.
_LINE_S: Final = 0.01
# No kernel takes this long to compile, so the process that holds the lock was suspended.
MAX_WAIT_S: Final = 120.0


class Specialization:
    """One kernel for one set of argument types. The properties and `compile` import Numba.

    lost_s        : the CPU time that this process has lost without its machine code
    lost_by_all_s : the same for all processes that share the disk cache, as of the last `sync`
    is_optional   : whether its caller does without it, and so does not interpret it
    is_saved      : whether its machine code has been seen in the disk cache
    is_compiled   : whether its calls go to Numba from now on
    """

    def __init__(self, kernel: DeferredKernel, argument_types: tuple[Any, ...]) -> None:
        self.kernel = kernel
        self.argument_types = argument_types
        self.lost_s = self.lost_by_all_s = 0.0
        # The part of `lost_s` that the disk cache has, or None before the first `sync`.
        self._synced_s: float | None = None
        self.is_optional = False
        self.is_saved = False
        self.is_compiled = False

    @cached_property
    def signature(self) -> tuple[Any, ...]:
        """Numba's types of the arguments."""
        return tuple(typeof(value) for value in sample(self.argument_types))

    @cached_property
    def entry(self) -> CacheEntry:
        """The place in the disk cache."""
        self.kernel.load()
        try:
            return self.kernel.cache.entry(self.signature)
        except TypeError, ValueError:  # An argument has no sample, such as a list. Only a call can compile it.
            return UNCACHED

    @cached_property
    def compile_s(self) -> float:
        """An estimate of the time to compile, from the lines of the kernel and of all kernels that it can call."""
        functions = [self.kernel.py_func]
        for function in functions:
            called = (getattr(function.__globals__.get(name), "py_func", None) for name in function.__code__.co_names)
            functions += {each for each in called if each is not None and each not in functions}
        return _LINE_S * sum(len({line for *_, line in each.__code__.co_lines()}) for each in functions)

    def sync(self) -> None:
        """Update `is_saved` and `lost_by_all_s` from the disk cache, unless little was lost since the last time."""
        steps = int((self.lost_s - (self._synced_s or 0.0)) / SECONDS_PER_BYTE)
        if steps > 0 or self._synced_s is None:
            self._synced_s = (self._synced_s or 0.0) + steps * SECONDS_PER_BYTE
            if not self.check_saved():
                self.lost_by_all_s = max(self.lost_s, add_lost_time(self.entry.files(".lost"), steps))

    def check_saved(self) -> bool:
        """Update and return `is_saved`."""
        self.is_saved = self.is_saved or self.entry.exists()
        return self.is_saved

    def compile(self) -> None:
        """Load the machine code from the disk cache, or else compile and save it."""
        # The next call compiles again, and raises the error with the caller's traceback.
        with suppress(Exception):
            call_in_thread(self.kernel.load().compile, self.signature)
        self.is_compiled = True

    def compile_unless_claimed(self) -> bool:
        """Call `compile`, unless another process is compiling the specialization. Return whether it was called."""
        self.check_saved()
        with _claim(self.entry, wait_s=0) as is_ours:
            if is_ours:
                self.compile()
        return is_ours

    def compile_or_wait(self) -> None:
        """Call `compile`, but first wait for any process that is compiling the specialization."""
        deadline_s = time.monotonic() + MAX_WAIT_S
        with compile_notice.waiting():
            while not self.compile_unless_claimed():
                if time.monotonic() > deadline_s:
                    self.compile()
                    return
                threading.Event().wait(_POLL_S)
                compile_notice.report_wait(True)


@contextmanager
def _claim(entry: CacheEntry, wait_s: float) -> Iterator[bool]:
    """Hold the lock of an entry that is not saved yet. Yield False if another process still holds it after `wait_s`."""
    with ExitStack() as held:
        is_ours = True
        if not entry.exists() and (path := entry.lock_file()) is not None:
            try:
                held.enter_context(FileLock(path, timeout=wait_s))
            except Timeout:
                is_ours = False
            except OSError, NotImplementedError:
                pass  # On a file system without locks, two processes may compile the same kernel.
        yield is_ours


@contextmanager
def sole_compiler(entry: CacheEntry) -> Iterator[None]:
    """Wait for any process that compiles an entry, and keep others from compiling it during the block.

    The entry's lock is always taken before Numba's compiler lock. A thread that has the latter already does not wait,
    so that no two threads wait for each other.
    """
    entry = UNCACHED if global_compiler_lock.is_locked() else entry
    if entry.stems and not entry.exists():
        compile_notice.notify()
    with _claim(entry, MAX_WAIT_S):
        yield
