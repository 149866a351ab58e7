"""The warnings of the runs of a sweep or a backtest, which it collects so that it can issue each only once."""

import threading
import warnings
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, nullcontext, suppress
from typing import Final, NamedTuple

lazy import cloudpickle

from k8slab.analysis.reports.cautions import kinds_of
from k8slab.errors import InputWarning


class RunWarning(NamedTuple):
    """A warning in a form that a worker process can return."""

    message: str
    category: type[Warning]
    filename: str
    line: int


class _SharedRecorder:
    """One `catch_warnings` block for all threads, which is open while any of them makes a run."""

    def __init__(self) -> None:
        self.is_enabled = False
        self._lock = threading.Lock()
        self._block = ExitStack()
        self._caught: list[warnings.WarningMessage] = []
        self._runs = 0

    @contextmanager
    def recording(self, recorded: list[RunWarning]) -> Iterator[None]:
        """Record during a run. The run that ends next gets a warning, whichever thread has issued it."""
        with self._lock:
            if not self._runs:
                self._caught = self._block.enter_context(warnings.catch_warnings(record=True))
            self._runs += 1
        try:
            yield
        finally:
            with self._lock:
                self._runs -= 1
                if not self._runs:
                    self._block.close()
                while self._caught:
                    recorded.append(_portable(self._caught.pop(0)))


# A worker enables it if the caller is in another process, and so cannot see the warnings of its threads.
THREAD_RECORDER: Final = _SharedRecorder()


@contextmanager
def recorded_warnings(recorded: list[RunWarning]) -> Iterator[None]:
    """Append the warnings that pass the current filters to a list, instead of showing them.

    Only the main thread has its own `catch_warnings`, because overlapping blocks can leave their state in place.
    """
    if threading.current_thread() is not threading.main_thread():
        with THREAD_RECORDER.recording(recorded) if THREAD_RECORDER.is_enabled else nullcontext():
            yield
        return
    with warnings.catch_warnings(record=True) as caught:
        try:
            yield
        finally:
            recorded.extend(map(_portable, caught))


def issue_once(recorded: Sequence[RunWarning], issued: set[str]) -> None:
    """Issue the warnings of one run that are not in `issued`, and add them. Those of k8slab may differ in numbers."""
    kinds = kinds_of(warning.message for warning in recorded if issubclass(warning.category, InputWarning))
    for message, category, filename, line in recorded:
        keys = {message, kinds.get(message, message)}
        is_new = issued.isdisjoint(keys)
        issued |= keys
        if is_new:
            # The constructor of a warning may take any arguments, so it is not called.
            warnings.warn_explicit(Warning.__new__(category, message), category, filename, line)


def _portable(caught: warnings.WarningMessage) -> RunWarning:
    """Return a warning with the nearest of its classes that can be pickled, and rebuilt from the message alone."""
    message = str(caught.message)
    for category in caught.category.__mro__:
        with suppress(Exception):  # The class is the user's, so any error is possible.
            if issubclass(category, Warning) and str(Warning.__new__(category, message)) == message:
                cloudpickle.dumps(category)
                break
    return RunWarning(message, category, caught.filename, caught.lineno)
