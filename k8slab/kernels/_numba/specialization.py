"""A kernel with the types of its arguments, and the compilation of such pairs by several processes together."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import cached_property
from typing import TYPE_CHECKING, Any, Final

from k8slab.kernels._numba import compile_notice
from k8slab.kernels._numba.argument_types import sample
from k8slab.kernels._numba.cache_entry import UNCACHED, CacheEntry
from k8slab.kernels._numba.interpreted_time import InterpretedTime

if TYPE_CHECKING:
    from k8slab.kernels._numba.deferred import DeferredKernel

_POLL_S: Final = 0.05
# No kernel takes this long to compile, so the process that holds the lock was suspended.
MAX_WAIT_S: Final = 120.0


class Specialization:
    """One kernel for one set of argument types. The properties and `compile` import Numba.

    interpreted_s : the CPU time for which this process has run the specialization as Python
    is_saved      : whether its machine code has been seen in the disk cache
    is_compiled   : whether its calls go to Numba from now on
    """

    def __init__(self, kernel: DeferredKernel, argument_types: tuple[Any, ...]) -> None:
        self.kernel = kernel
        self.argument_types = argument_types
        self.interpreted_s = 0.0
        self.is_saved = False
        self.is_compiled = False

    @cached_property
    def signature(self) -> tuple[Any, ...]:
        """Numba's types of the arguments."""
        from numba import typeof

        return tuple(typeof(value) for value in sample(self.argument_types))

    @cached_property
    def entry(self) -> CacheEntry:
        """The place in the disk cache."""
        self.kernel.load()
        try:
            return self.kernel.cache.entry(self.signature)
        except (TypeError, ValueError):  # An argument has no sample, such as a list. Only a call can compile it.
            return UNCACHED

    @cached_property
    def saved_time(self) -> InterpretedTime:
        """The interpreted time of all processes that share the disk cache."""
        return InterpretedTime(self.entry.files(".interpreted"))

    def check_saved(self) -> bool:
        """Update and return `is_saved`."""
        self.is_saved = self.is_saved or self.entry.exists()
        return self.is_saved

    def compile(self) -> None:
        """Load the machine code from the disk cache, or else compile and save it."""
        # The next call compiles again, and raises the error with the caller's traceback.
        with suppress(Exception):
            self.kernel.load().compile(self.signature)
        self.is_compiled = True

    def compile_unless_claimed(self) -> bool:
        """Call `compile`, unless another process is compiling the specialization. Return whether it was called."""
        self.check_saved()
        with _claim(self.entry, wait_s=0) as is_ours:
            if is_ours:
                self.compile()
        return is_ours


@contextmanager
def _claim(entry: CacheEntry, wait_s: float) -> Iterator[bool]:
    """Hold the lock of an entry that is not saved yet. Yield False if another process still holds it after `wait_s`."""
    with ExitStack() as held:
        is_ours = True
        if not entry.exists() and (path := entry.lock_file()) is not None:
            from filelock import FileLock, Timeout

            try:
                held.enter_context(FileLock(path, timeout=wait_s))
            except Timeout:
                is_ours = False
            except (OSError, NotImplementedError):
                pass  # On a file system without locks, two processes may compile the same kernel.
        yield is_ours


@contextmanager
def sole_compiler(entry: CacheEntry) -> Iterator[None]:
    """Wait for any process that compiles an entry, and keep others from compiling it during the block.

    The entry's lock is always taken before Numba's compiler lock. A thread that has the latter already does not wait,
    so that no two threads wait for each other.
    """
    from numba.core.compiler_lock import global_compiler_lock

    entry = UNCACHED if global_compiler_lock.is_locked() else entry
    if entry.stems and not entry.exists():
        compile_notice.notify()
    with _claim(entry, MAX_WAIT_S):
        yield


def compile_all(specializations: Sequence[Specialization], on_progress: Callable[[int, int], None]) -> None:
    """Compile the specializations in order, and load those that other processes compile meanwhile.

    on_progress : receives the number of finished specializations and their total
    """
    remaining = list(specializations)
    deadline_s = time.monotonic() + MAX_WAIT_S
    while remaining:
        on_progress(len(specializations) - len(remaining), len(specializations))
        finished = next((each for each in remaining if each.compile_unless_claimed()), None)
        if finished is not None:
            remaining.remove(finished)
            deadline_s = time.monotonic() + MAX_WAIT_S
        elif time.monotonic() > deadline_s:
            remaining.pop(0).compile()
        else:
            threading.Event().wait(_POLL_S)
