"""The time that a kernel has lost without machine code, kept in the cache so that a repeated run gets compiled."""

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

# A file grows by one byte for this much time, so processes can append to it without a lock.
SECONDS_PER_BYTE: Final = 0.01


def add_lost_time(files: Sequence[Path], steps: int) -> float:
    """Append `steps` bytes to the first writable file, and return the time in all files."""
    if steps:
        for path in files:
            with suppress(OSError):
                path.parent.mkdir(parents=True, exist_ok=True)
                with path.open("ab") as file:
                    file.write(bytes(steps))
                break
    return SECONDS_PER_BYTE * sum(map(_size, files))


def _size(path: Path) -> int:
    try:
        return path.stat().st_size
    except OSError:
        return 0
