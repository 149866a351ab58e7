"""Compiling on idle cores while the caller goes on interpreting.

A thread keeps `CompilerProcess`es supplied with the specializations that the process interprets. While the process is
idle, as between two cells of a notebook, the thread also loads the finished machine code.
"""

import atexit
import multiprocessing
import os
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from functools import cache
from typing import Final

lazy from loky import cpu_count

from k8slab._interrupts import try_to_start
from k8slab.kernels._numba.compiler_process import CompilerProcess
from k8slab.kernels._numba.specialization import Specialization

# Each process needs its own copy of the compiler in memory, and few runs have more than three large kernels.
_MAX_PROCESSES: Final = 3
_POLL_S: Final = 0.05
# The process is idle if it has used less than this share of a core for this long.
_IDLE_SHARE: Final = 0.2
_IDLE_AFTER_S: Final = 0.5


@cache
def idle_core_count() -> int:
    """Return the number of cores that a run on one core leaves idle."""
    return int(cpu_count()) - 1


def _may_start_processes() -> bool:
    # The workers of a sweep use all cores, and share the compiling among themselves.
    is_worker = multiprocessing.parent_process() is not None
    # In a frozen program, `sys.executable` would start the program itself.
    is_python = bool(sys.executable) and not getattr(sys, "frozen", False)
    return is_python and not is_worker


class BackgroundCompiler:
    """Compiles specializations in child processes, and ends the children together with this process.

    pending : returns the specializations that are not compiled, the most urgent first
    """

    def __init__(self, pending: Callable[[], list[Specialization]]) -> None:
        self._pending = pending
        self._processes: list[CompilerProcess] = []
        # The work that `_distribute` last sent to the children.
        self._sent: list[Specialization] = []
        # Every specialization that `_distribute` has seen. These start no further child, so a failure is not repeated.
        self._attempted: set[Specialization] = set()
        # `start` sets the thread, and the thread resets this attribute when it runs out of work.
        self._thread: threading.Thread | None = None
        self._stop = threading.Event()
        # The thread holds this lock during each step, so that no fork or exit finds it inside Numba.
        self._step_lock = threading.Lock()
        self._start_lock = threading.Lock()
        atexit.register(self.close)
        if hasattr(os, "register_at_fork"):
            os.register_at_fork(
                before=self._step_lock.acquire, after_in_parent=self._step_lock.release, after_in_child=self._detach
            )

    def start(self) -> None:
        """Start the thread, unless it is running or has nothing new to compile."""
        # An import takes seconds in the thread, which waits for the GIL after each of its file operations.
        # The calling thread therefore fills the cache of `idle_core_count`, whose first call imports loky.
        if "numba" in sys.modules:
            idle_core_count()
        with self._start_lock:
            if self._thread is not None or self._attempted.issuperset(self._pending()):
                return
            self._thread = threading.Thread(target=self._run, name="k8slab-compiler", daemon=True)
            if not try_to_start(self._thread):  # The caller then compiles everything.
                self._stop.set()

    def close(self) -> None:
        """End the thread and the children for good."""
        self._stop.set()
        with self._step_lock:
            self._stop_processes()

    def _run(self) -> None:
        activity = _Activity()
        has_work = True
        while has_work and not self._stop.wait(_POLL_S):
            with self._step_lock:
                has_work = not self._stop.is_set() and self._step(activity)
        with self._step_lock:
            self._stop_processes()
        self._thread = None

    def _step(self, activity: _Activity) -> bool:
        """Update the work of the children, and load a finished kernel. Return whether another step is needed."""
        is_idle = activity.is_idle()
        pending = self._pending()
        # A busy process that has not needed Numba so far is probably about to exit.
        if "numba" not in sys.modules and not is_idle:
            return True
        # `check_saved` updates `is_saved`, which the second list reads. Compiling a saved specialization only loads it.
        saved = [each for each in pending if each.check_saved()]
        missing = [each for each in pending if not each.is_saved]
        # A child ends with this process, which will probably not live longer than it has so far. For an interpreted
        # kernel, the attempt is worth its cost anyway.
        age_s = time.process_time()
        missing = [each for each in missing if is_idle or not each.is_optional or each.compile_s <= age_s]
        if saved and is_idle:
            saved[0].compile()
        if not _may_start_processes():
            return bool(pending)
        # The first child starts only if it would not compete with this process for a core.
        if self._processes or is_idle or idle_core_count() > 0:
            self._distribute(missing)
        # Go on while there is machine code to load, a child to watch, or work that was not handed out yet.
        return bool(saved or self._processes) or not self._attempted.issuperset(pending)

    def _distribute(self, missing: list[Specialization]) -> None:
        """Send the specializations to the children, and start as many children as they need."""
        new = [each for each in missing if each not in self._attempted]
        self._attempted.update(new)
        self._stop_dead_processes()
        # Without a writable cache, a child could not hand over its work.
        if any(each.entry.lock_file() for each in new):
            self._start_processes(min(len(missing), max(idle_core_count(), 1), _MAX_PROCESSES))
        if missing != self._sent or new:
            self._sent = missing
            for process in self._processes:
                process.send(missing)

    def _start_processes(self, count: int) -> None:
        with suppress(OSError):  # The caller compiles what the children do not.
            while len(self._processes) < count:
                self._processes.append(CompilerProcess())

    def _stop_dead_processes(self) -> None:
        for process in [process for process in self._processes if not process.is_alive()]:
            process.stop()
            self._processes.remove(process)

    def _stop_processes(self) -> None:
        while self._processes:
            self._processes.pop().stop()

    def _detach(self) -> None:
        """Forget the parent's thread and children after a fork. An open pipe would keep the children alive."""
        while self._processes:
            self._processes.pop().close_pipe()
        self._thread = None
        self._start_lock = threading.Lock()
        self._step_lock.release()


class _Activity:
    """Tells whether the other threads of this process use the CPU. Only the compiler's thread calls it."""

    def __init__(self) -> None:
        # The start of the current quiet period, and the CPU time of the other threads at that moment. `is_idle` starts
        # a new period whenever those threads have used more CPU time than an idle period allows.
        self._since_s = time.monotonic()
        self._cpu_s = _cpu_of_other_threads_s()

    def is_idle(self) -> bool:
        now_s = time.monotonic()
        cpu_s = _cpu_of_other_threads_s()
        if cpu_s - self._cpu_s > _IDLE_SHARE * _IDLE_AFTER_S:
            self._since_s = now_s
            self._cpu_s = cpu_s
        return now_s - self._since_s >= _IDLE_AFTER_S


def _cpu_of_other_threads_s() -> float:
    return time.process_time() - time.thread_time()
