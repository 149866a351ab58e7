"""Helpers for tests that write files."""

from contextlib import contextmanager

import pytest


def contents(folder, hidden=True):
    """The bytes of every readable file below the folder, by relative path."""
    files = {path.relative_to(folder).as_posix(): path for path in folder.rglob("*") if path.is_file()}
    return {name: path.read_bytes() for name, path in files.items() if hidden or not name.startswith(".")}


@contextmanager
def file_size_limit(size):
    """Make writes beyond `size` bytes fail, as `ulimit -f` does."""
    resource = pytest.importorskip("resource")
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (size, limits[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)
