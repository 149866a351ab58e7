"""Helpers for inputs that are read piece by piece."""

import io
from collections.abc import Iterable, Iterator
from itertools import chain
from typing import Any


class ChunkStream(io.RawIOBase):
    """An open binary file that reads from an iterator. It can put back what was already read from a pipe."""

    def __init__(self, chunks: Iterable[bytes], name: str) -> None:
        self.name = name
        self._chunks = filter(None, chunks)
        self._current = memoryview(b"")
        self._position = 0

    def readable(self) -> bool:
        return True

    def tell(self) -> int:
        return self._position

    def readinto(self, target: Any) -> int:
        self._current = self._current or memoryview(next(self._chunks, b""))
        count = min(len(target), len(self._current))
        target[:count], self._current = self._current[:count], self._current[count:]
        self._position += count
        return count


def peek(chunks: Iterator[bytes], size: int) -> tuple[bytes, Iterator[bytes]]:
    """Return at least the first `size` bytes, or all if there are fewer, and an iterator over all bytes."""
    head = bytearray()
    while len(head) < size and (chunk := next(chunks, None)) is not None:
        head += chunk
    return (start := bytes(head)), chain([start], chunks)


def join(chunks: Iterable[bytes]) -> bytes:
    """Concatenate chunks without holding the content twice."""
    content = io.BytesIO()
    content.writelines(chunks)
    return content.getvalue()
