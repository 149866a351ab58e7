"""On-disk cache of compiled kernels, in which any fault costs only a recompile.

Numba writes its index before the data file and reuses data file names. After a failed write, or a race between two
processes, the index can point to machine code for an older source or another signature. Here each data file records
what it was compiled for and carries a checksum. An entry that fails either check is a cache miss.
"""

from __future__ import annotations

import hashlib
import pickle
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

from numba.core import config
from numba.core.caching import FunctionCache, IndexDataCacheFile, NullCache

from k8slab.kernels._numba import compile_notice
from k8slab.kernels._numba.sources import source_hash


def cache_for(function: Callable[..., Any]) -> Any:
    """Return the cache for a kernel, or one that stores nothing if no folder is writable."""
    try:
        return _KernelCache(function)
    except (RuntimeError, OSError):
        return _NoCache()


class _VerifiedFiles(IndexDataCacheFile):
    """Numba's index and data files, with each data file verified when it is loaded."""

    def save(self, key: Any, data: Any) -> None:
        payload = self._dump((key, data))
        super().save(key, (self._checksum(payload), payload))

    def load(self, key: Any) -> Any:
        entry = super().load(key)
        if entry is None:
            return None
        checksum, payload = entry
        if checksum != self._checksum(payload):
            return None
        stored_key, data = pickle.loads(payload)
        return data if stored_key == key else None

    def _checksum(self, payload: bytes) -> bytes:
        return hashlib.sha256(repr((self._version, self._source_stamp)).encode() + payload).digest()

    def _load_index(self) -> Any:
        try:
            return super()._load_index()
        except Exception:  # a damaged pickle can raise anything; the next save replaces it
            return {}


class _KernelCache(FunctionCache):
    """Numba's function cache, keyed by all the kernel's source files instead of only the one that defines it."""

    def __init__(self, function: Callable[..., Any]) -> None:
        super().__init__(function)
        stamp = source_hash(Path(function.__code__.co_filename))
        if config.CACHE_DIR:
            # Numba names the folder after the source's path. The hash lets installations at other paths share it.
            self._cache_path = str(Path(config.CACHE_DIR, f"k8slab-{stamp[:16]}"))
        self._cache_file = _VerifiedFiles(self._cache_path, self._impl.filename_base, stamp)

    def load_overload(self, sig: Any, target_context: Any) -> Any:
        try:
            overload = super().load_overload(sig, target_context)
        except Exception:  # a damaged data file
            overload = None
        if overload is None:
            compile_notice.notify()
        return overload

    def save_overload(self, sig: Any, data: Any) -> None:
        with suppress(OSError):
            Path(self._cache_path).mkdir(parents=True, exist_ok=True)
            super().save_overload(sig, data)


class _NoCache(NullCache):
    """Stores nothing, but still announces each compilation."""

    def load_overload(self, sig: Any, target_context: Any) -> None:
        compile_notice.notify()
