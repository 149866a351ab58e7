"""A disk cache that uses only Numba's public API, for a Numba that is newer than the tested one.

`njit(cache=True)` notices changes only in the kernel's own file. Each kernel therefore gets a cache folder whose name
has hashes of all its source files and of Numba's settings. Unlike `cache`, this module reads no read-only folder.
"""

import os
import tempfile
from collections.abc import Callable
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Any, Final

import numba
from numba.core import event

from k8slab.kernels._numba import compile_notice
from k8slab.kernels._numba.cache_entry import UNCACHED, CacheEntry, saved_in
from k8slab.kernels._numba.code_settings import settings_hash
from k8slab.kernels._numba.sources import source_hash

_FOLDER_OF: Final[dict[Any, Path | None]] = {}


class PublicCache:
    """The cache folder of one kernel. All signatures share one entry, because Numba's index format is private."""

    def __init__(self, folder: Path | None) -> None:
        self._folder = folder

    def entry(self, signature: tuple[Any, ...]) -> CacheEntry:
        """Return the kernel's entry. Loads nothing."""
        folder = self._folder
        if folder is None:
            return UNCACHED
        return CacheEntry(exists=lambda: any(folder.glob("*/*.nbc")), stems=[folder / "kernel"])


def njit_cached(function: Callable[..., Any], options: dict[str, Any]) -> tuple[Any, PublicCache]:
    """Return the dispatcher of a kernel, and its cache."""
    _listen()
    folder = _writable_folder(function)
    config: Any = numba.config
    configured = config.CACHE_DIR
    # Numba reads the setting when it creates the dispatcher.
    config.CACHE_DIR = str(folder)
    try:
        dispatcher = numba.njit(cache=folder is not None, **options)(function)
    finally:
        config.CACHE_DIR = configured
    _FOLDER_OF[dispatcher] = folder
    return dispatcher, PublicCache(folder)


def _writable_folder(function: Callable[..., Any]) -> Path | None:
    source = Path(function.__code__.co_filename)
    # Numba's key for a closure pickles its variables, which fails for a local kernel.
    if not source.is_file() or function.__closure__:
        return None
    config: Any = numba.config
    preferred = Path(config.CACHE_DIR) if config.CACHE_DIR else source.with_name("__pycache__")
    fallback = Path(os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache"), "numba")
    name = f"{function.__name__}-numba-{numba.__version__}-{settings_hash()}"
    for root in (preferred, fallback):
        folder = root / f"k8slab-{source_hash(source)[:16]}" / name
        with suppress(OSError):
            folder.mkdir(parents=True, exist_ok=True)
            tempfile.TemporaryFile(dir=folder).close()
            return folder
    return None


@cache
def _listen() -> None:
    """Announce and record the compilations of kernels. Numba reports only those that miss its cache."""

    class Listener(event.Listener):
        def on_start(self, event: Any) -> None:
            if event.data["dispatcher"] in _FOLDER_OF:
                compile_notice.notify()

        def on_end(self, event: Any) -> None:
            if event.data["dispatcher"] in _FOLDER_OF:
                saved_in.append(_FOLDER_OF[event.data["dispatcher"]])

    event.register("numba:compile", Listener())
