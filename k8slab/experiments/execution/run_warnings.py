"""The warnings of the runs of a sweep or a backtest, which it collects so that it can issue each only once."""

from __future__ import annotations

import threading
import warnings
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from typing import NamedTuple


class RunWarning(NamedTuple):
    """A warning in a form that a worker process can return."""

    message: str
    category: type[Warning]
    filename: str
    line: int


@contextmanager
def recorded_warnings(recorded: list[RunWarning]) -> Iterator[None]:
    """Append the warnings that pass the current filters to a list, instead of showing them.

    Only the main thread records, because `catch_warnings` in several threads can leave its state in place for good.
    """
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    with warnings.catch_warnings(record=True) as caught:
        try:
            yield
        finally:
            recorded.extend(map(_portable, caught))


def issue_once(recorded: Iterable[RunWarning], issued: set[str]) -> None:
    """Issue the warnings whose messages are not yet in `issued`, and add these messages."""
    for message, category, filename, line in recorded:
        if message not in issued:
            issued.add(message)
            # The constructor of a warning may take any arguments, so it is not called.
            warnings.warn_explicit(Warning.__new__(category, message), category, filename, line)


def _portable(caught: warnings.WarningMessage) -> RunWarning:
    """Return a warning with the nearest of its classes that can be pickled, and rebuilt from the message alone."""
    import cloudpickle

    message = str(caught.message)
    for category in caught.category.__mro__:
        with suppress(Exception):  # The class is the user's, so any error is possible.
            if issubclass(category, Warning) and str(Warning.__new__(category, message)) == message:
                cloudpickle.dumps(category)
                break
    return RunWarning(message, category, caught.filename, caught.lineno)
