"""What the rest of the package needs to know about the disk cache, for any version of Numba."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NamedTuple, Protocol

# The folder that received each kernel that this process compiled, or None if no folder was writable.
saved_in: list[Path | None] = []


class CacheEntry(NamedTuple):
    """The place of one specialization of a kernel in the disk cache.

    exists : returns whether the cache has the machine code now
    stems  : for each cache folder, a path to which the entry's other files add a suffix
    """

    exists: Callable[[], bool]
    stems: Sequence[Path]

    def files(self, suffix: str) -> list[Path]:
        """Return the entry's file with this suffix in each cache folder."""
        return [stem.with_name(stem.name + suffix) for stem in self.stems]

    def lock_file(self) -> Path | None:
        """Return the file that a process locks while it compiles the entry, or None if no folder is writable."""
        for path in self.files(".lock"):
            with suppress(OSError):
                path.parent.mkdir(parents=True, exist_ok=True)
                path.open("ab").close()
                return path
        return None


UNCACHED: Final = CacheEntry(exists=lambda: False, stems=())


class KernelCache(Protocol):
    """The disk cache of one kernel."""

    def entry(self, signature: tuple[Any, ...]) -> CacheEntry:
        """Return the entry for the Numba types of a call's arguments. Loads nothing."""
