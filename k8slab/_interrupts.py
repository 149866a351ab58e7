"""Ctrl-C: delaying it until the work can stop cleanly, and keeping it out of libraries.

Python raises KeyboardInterrupt in the main thread, between any two instructions. That can leave a state half changed
or a package half imported. It comes late during a call of compiled code, and is dropped in a finalizer or a C callback.

Only Python's default handler is ever replaced, as in `asyncio.Runner`. A program's own handler and SIG_IGN stay.
"""

import signal
import sys
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import copy_context
from queue import Empty, SimpleQueue
from types import FrameType
from typing import Final, cast

# How long Ctrl-C waits for a clean stop. This leaves a second for the rest of a call.
GRACE_S: Final = 1.0
# The CPU time after Ctrl-C for work that completes a partial result, such as its metrics.
WRAP_UP_S: Final = 1.6
_POLL_S: Final = 0.05
# This function of importlib is on the stack during every import.
_IMPORT: Final = "_find_and_load"
# Only type checkers know this class, and an alias is not evaluated.
type _Unraisable = sys.UnraisableHookArgs


class Interrupts:
    """The handler of SIGINT during one `watching_interrupts` block.

    is_pending : whether Ctrl-C was pressed during the block
    pressed_s  : the process's CPU time at the first Ctrl-C of this block or of an inner one, or None
    """

    def __init__(self, grace_s: float, acknowledge: Callable[[], None] | None) -> None:
        self.is_pending = False
        self.pressed_s: float | None = None
        self.grace_s = grace_s
        self.acknowledge = acknowledge
        self._is_closed = False
        self._timers: list[threading.Timer] = []
        self._unraisable_hook: Callable[[_Unraisable], object] | None = None

    def __call__(self, number: int, frame: FrameType | None) -> None:
        is_first = not self.is_pending
        self.is_pending = True
        if self._is_closed:
            return
        if is_first:
            self.pressed_s = time.process_time()
            self._unraisable_hook = sys.unraisablehook
            sys.unraisablehook = self._repeat_if_dropped
            if self.acknowledge is not None:
                # Another thread prints, because this one may have been interrupted while it printed.
                self._start_timer(0, self.acknowledge)
        if self.grace_s and is_first:
            self._start_timer(self.grace_s, _send_interrupt)
        elif self.grace_s and _is_in_own_import(frame):
            self._start_timer(_POLL_S, _send_interrupt)
        else:
            self._cancel_timers()
            raise KeyboardInterrupt

    def close(self) -> None:
        """Raise nothing more, and send no further signal."""
        self._is_closed = True
        self._cancel_timers()
        for timer in self._timers:
            timer.join()
        if self._unraisable_hook is not None:
            sys.unraisablehook = self._unraisable_hook

    def _start_timer(self, delay_s: float, function: Callable[[], None]) -> None:
        timer = threading.Timer(delay_s, function)
        timer.daemon = True
        timer.start()
        self._timers.append(timer)

    def _cancel_timers(self) -> None:
        for timer in self._timers:
            if timer.function is _send_interrupt:
                timer.cancel()

    def _repeat_if_dropped(self, dropped: _Unraisable) -> None:
        if isinstance(dropped.exc_value, KeyboardInterrupt):
            self._start_timer(_POLL_S, _send_interrupt)
        elif self._unraisable_hook is not None:
            self._unraisable_hook(dropped)


@contextmanager
def watching_interrupts(
    *, at_once: bool = False, acknowledge: Callable[[], None] | None = None
) -> Iterator[Interrupts]:
    """End the block with KeyboardInterrupt after Ctrl-C, even if its code drops that or turns it into another error.

    The block has GRACE_S to notice `is_pending` and stop. After that, or at a second Ctrl-C, KeyboardInterrupt is
    raised wherever the block is, except in an import.

    at_once     : whether to raise it at the first Ctrl-C instead
    acknowledge : is called in another thread after the first Ctrl-C. Inner blocks inherit it
    """
    grace_s = 0.0 if at_once else GRACE_S
    outer = signal.getsignal(signal.SIGINT)
    if not _may_handle_interrupts():
        yield Interrupts(grace_s, acknowledge)
        return
    # A block shares the handler of an outer block that delays Ctrl-C, so that both of them stop.
    is_shared = isinstance(outer, Interrupts) and outer.grace_s > 0
    handler = Interrupts(grace_s, acknowledge)
    if isinstance(outer, Interrupts):
        handler.acknowledge = acknowledge or outer.acknowledge
        handler = outer if is_shared else handler
    try:
        try:
            signal.signal(signal.SIGINT, handler)
            yield handler
        finally:
            try:
                if not is_shared:
                    handler.close()
            finally:
                signal.signal(signal.SIGINT, outer)
                if isinstance(outer, Interrupts):
                    outer.pressed_s = handler.pressed_s or outer.pressed_s
    except Exception as error:
        if not handler.is_pending or isinstance(error, KeyboardInterrupt):
            raise
        raise KeyboardInterrupt from error
    if handler.is_pending:
        raise KeyboardInterrupt


def end_of_wrap_up_s() -> float:
    """Return the process's CPU time at which the work that follows a Ctrl-C must end."""
    handler = signal.getsignal(signal.SIGINT)
    pressed_s = handler.pressed_s if isinstance(handler, Interrupts) else None
    return (pressed_s or time.process_time()) + WRAP_UP_S


class OutOfTime(KeyboardInterrupt):
    """A `time_limit` has ended its block."""


@contextmanager
def time_limit(end_s: Callable[[], float]) -> Iterator[None]:
    """Raise OutOfTime in the block once `time.process_time()` reaches `end_s()`. This bounds the work after Ctrl-C."""
    if not _may_handle_interrupts():
        yield
        return
    done = threading.Event()

    def watch() -> None:
        while not done.wait(_POLL_S):
            if time.process_time() >= end_s():
                _send_interrupt()
                return

    watcher = threading.Thread(target=watch, daemon=True)
    try:
        try:
            try_to_start(watcher)
            yield
        finally:
            done.set()
            if watcher.is_alive():
                watcher.join()
    except KeyboardInterrupt:
        if time.process_time() < end_s():
            raise
        raise OutOfTime from None


def call_in_thread[**P, T](function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Make a long call of a library. Ctrl-C ends only the wait, at once, and the call finishes in the background."""
    # Another thread would hang if it needed the module that this one is importing.
    if threading.current_thread() is not threading.main_thread() or is_importing():
        return function(*args, **kwargs)
    results: list[T] = []
    # It gets the call's error, or None. Unlike an event, it is written in C, so Ctrl-C cannot leave it half locked.
    ended: SimpleQueue[BaseException | None] = SimpleQueue()
    unclaimed = threading.Lock()

    def call_once() -> None:
        if not unclaimed.acquire(blocking=False):
            return
        try:
            results.append(function(*args, **kwargs))
        except BaseException as error:
            ended.put(error)
        else:
            ended.put(None)

    thread = threading.Thread(target=copy_context().run, args=[call_once], name="k8slab-worker-call", daemon=True)
    if not try_to_start(thread):
        call_once()
    errors: list[BaseException | None] = []
    while not errors:
        with suppress(Empty):  # A signal does not end a wait on Windows, or if another thread receives it.
            errors.append(ended.get(timeout=_POLL_S))
    if errors[0] is not None:
        raise cast(BaseException, errors.pop())  # A variable would make a cycle with the traceback.
    return results[0]


def try_to_start(thread: threading.Thread) -> bool:
    """Start a thread, and return False if the system cannot start threads."""
    try:
        with unmasking_interrupts():
            thread.start()
    except RuntimeError:
        return False
    return True


@contextmanager
def unmasking_interrupts() -> Iterator[None]:
    """Enclose a wait for a `threading.Event`, which `Thread.start` also makes.

    Ctrl-C can arrive just after the wait has released its lock. The event then releases the lock again, and the
    RuntimeError of that replaces KeyboardInterrupt. This block raises the original exception instead.
    """
    handled = sys.exception()
    try:
        yield
    except RuntimeError as error:
        if error.__context__ is None or error.__context__ is handled:
            raise
        raise error.__context__ from None


def is_importing() -> bool:
    """Return whether the calling thread is executing the body of a module that it imports."""
    return any(frame.f_code.co_name == _IMPORT for frame, _ in traceback.walk_stack(sys._getframe()))


def is_own_frame(frame: FrameType) -> bool:
    """Return whether a frame runs k8slab's code."""
    return str(frame.f_globals.get("__name__")).startswith("k8slab.")


def _may_handle_interrupts() -> bool:
    handler = signal.getsignal(signal.SIGINT)
    is_standard = handler is signal.default_int_handler or isinstance(handler, Interrupts)
    return is_standard and threading.current_thread() is threading.main_thread()


def _is_in_own_import(innermost: FrameType | None) -> bool:
    """Return whether an import has begun within a call of k8slab. A user's whole study can be one import, too."""
    has_import = False
    for frame, _ in traceback.walk_stack(innermost):
        has_import = has_import or frame.f_code.co_name == _IMPORT
        if has_import and is_own_frame(frame):
            return True
    return False


def _send_interrupt() -> None:
    """Send SIGINT to the main thread, which also ends a sleep."""
    if sys.platform == "win32":
        signal.raise_signal(signal.SIGINT)
    else:
        signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGINT)
