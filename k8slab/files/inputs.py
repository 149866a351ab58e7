"""The files that this process has read or that its inputs name, so that no result overwrites them."""

import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from os import PathLike

# Device and inode identify a file under any name or link. Size and modification time guard against reused inodes.
_Identity = tuple[int, int, int, int]
_inputs: dict[_Identity, str] = {}
_observed: ContextVar[set[str] | None] = ContextVar("observed", default=None)


def record_input(source: str | PathLike[str] | int) -> None:
    """Protect a file, given by path or by the descriptor of stdin. Pipes and missing files are ignored."""
    if identity := _identify(source):
        _inputs[identity] = "stdin" if isinstance(source, int) else os.fspath(source)
        if (observed := _observed.get()) is not None and not isinstance(source, int):
            observed.add(os.fspath(source))


def protect_file(path: str | PathLike[str]) -> None:
    """Protect a file that an input names, although this process does not read it. A missing file is ignored."""
    if identity := _identify(path):
        _inputs.setdefault(identity, os.fspath(path))


@contextmanager
def observed_inputs() -> Iterator[set[str]]:
    """Yield a set that receives the paths of the files that this thread reads in the block."""
    observed: set[str] = set()
    token = _observed.set(observed)
    try:
        yield observed
    finally:
        _observed.reset(token)


def forget_input(path: str | PathLike[str]) -> None:
    """Allow results to replace a file that was read, such as the manifest of a repeated run."""
    if identity := _identify(path):
        _inputs.pop(identity, None)


def input_name(path: str | PathLike[str]) -> str | None:
    """Return the name under which the file was read, or None if it is not an input."""
    identity = _identify(path)
    return _inputs.get(identity) if identity else None


def _identify(source: str | PathLike[str] | int) -> _Identity | None:
    try:
        status = os.stat(source)
    except OSError, ValueError:
        return None
    if not stat.S_ISREG(status.st_mode):
        return None
    return status.st_dev, status.st_ino, status.st_size, status.st_mtime_ns
