"""Notices about input that was skipped, changed or is not modeled."""

import warnings
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from functools import cached_property, wraps
from typing import Any, Final

from k8slab._suggestions import caller_level
from k8slab.errors import InputWarning

# The codes of lines that are no data, and of the way in which a cell was read. These readings need no warning.
SKIPPED_TEXT: Final = "skipped-text"
READ_AS: Final = "read-as"
# A run has continued from a value that another has changed.
SHARED_VALUES: Final = "shared-values"
# The files of a trace, which only `FileTransfers` reads.
UNUSED_FILES: Final = "unused-files"


@dataclass(frozen=True)
class Notice:
    """A part of the input that was skipped, changed or is not modeled.

    Parameters
    ----------
    code : str
        A stable identifier of the cause, such as ``"other-scheduler"``.
    message : str
        The text for users. It includes the count.
    count : int, default 1
        The number of objects, pods or rows concerned.
    """

    code: str
    message: str
    count: int = 1

    def __str__(self) -> str:
        return self.message


# The list of the innermost `collected_warnings` block. Each thread has its own value.
_collected: Final[ContextVar[list[str] | None]] = ContextVar("collected", default=None)
# The lists of the open `observed_notices` blocks.
_observers: Final[ContextVar[tuple[list[Notice], ...]]] = ContextVar("observers", default=())


@contextmanager
def observed_notices(notices: list[Notice]) -> Iterator[None]:
    """Also append each `InputWarning` of this thread to a list, unless an inner block collects it."""
    token = _observers.set((*_observers.get(), notices))
    try:
        yield
    finally:
        _observers.reset(token)


class KeepsNotices:
    """An input that remembers the warnings with which it was made, so that each run that uses it can list them."""

    # As a cached property, it is no part of the hashes in a sweep's journal.
    @cached_property
    def __k8slab_notices__(self) -> tuple[Notice, ...]:
        return ()


def keep_notices(item: KeepsNotices, notices: Iterable[Notice]) -> None:
    """Add notices to those of an input, which may be frozen."""
    if added := tuple(notices):
        vars(item)["__k8slab_notices__"] = tuple(dict.fromkeys([*item.__k8slab_notices__, *added]))


def keeping_notices[**Arguments, Made](make: Callable[Arguments, Made]) -> Callable[Arguments, Made]:
    """Decorate an initializer of a `KeepsNotices`, or a function that returns one, so that it keeps the warnings."""

    @wraps(make)
    def make_and_keep(*args: Arguments.args, **keywords: Arguments.kwargs) -> Made:
        issued: list[Notice] = []
        with observed_notices(issued):
            made = make(*args, **keywords)
        item: Any = args[0] if made is None else made
        keep_notices(item, issued)
        return made

    return make_and_keep


@contextmanager
def collected_warnings() -> Iterator[list[str]]:
    """Yield a list that receives the message of each `InputWarning` of this thread, instead of issuing it.

    `warnings.catch_warnings` would also catch those of other threads, and can leave its filters in place for good.
    """
    messages: list[str] = []
    token = _collected.set(messages)
    observers_token = _observers.set(())
    try:
        yield messages
    finally:
        _observers.reset(observers_token)
        _collected.reset(token)


def warn_of_input(message: str) -> None:
    """Issue an `InputWarning` for the first caller outside this package, unless this thread collects them."""
    emit_warnings([Notice("warning", message)])


def emit_warnings(notices: Iterable[Notice]) -> None:
    """Issue an `InputWarning` for each notice that needs one, attributed to the first caller outside this package."""
    for notice in notices:
        for observer in _observers.get():
            observer.append(notice)
        if notice.code in (SKIPPED_TEXT, READ_AS):
            continue
        messages = _collected.get()
        if messages is None:
            warnings.warn(notice.message, InputWarning, stacklevel=caller_level())
        else:
            messages.append(notice.message)
