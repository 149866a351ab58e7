"""The warnings of a sweep's runs, which the sweep collects so that it can issue each only once."""

from __future__ import annotations

import threading
import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple


class RunWarning(NamedTuple):
    """The arguments of `warnings.warn_explicit`."""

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
            recorded.extend(RunWarning(str(one.message), one.category, one.filename, one.lineno) for one in caught)
