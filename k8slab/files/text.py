"""Read any input as text: a path, standard input or an open file, compressed or not.

Text is UTF-8, unless a byte order mark says UTF-16. Other encodings cannot be told apart, so they are refused.
"""

import gzip
import io
import sys
import zlib
from collections.abc import Generator, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from os import PathLike
from pathlib import Path
from typing import IO, Any, Final

import webencodings

from k8slab.errors import InputError
from k8slab.files.archives import is_tar
from k8slab.files.chunks import ChunkStream, join, peek
from k8slab.files.inputs import record_input
from k8slab.units import format_bytes

type TextSource = str | PathLike[str] | IO[Any]

STDIN: Final = "-"
MAX_INPUT_BYTES: Final = 4 * 2**30
# Compressed input may always expand to this size, and beyond it by the ratio below.
MIN_EXPANSION_BYTES: Final = 256 * 2**20
MAX_EXPANSION_RATIO: Final = 250
# The format of an input is recognized in this many bytes.
SNIFFED_BYTES: Final = 2**16

# Larger chunks leave the CPU cache while they are decoded and parsed.
_CHUNK_BYTES: Final = 2**20
_GZIP_MAGIC: Final = b"\x1f\x8b"


def named_stream(content: bytes, name: str) -> io.BytesIO:
    """Return content that was already read as an open file with its name."""
    stream = io.BytesIO(content)
    stream.name = name
    return stream


def source_name(source: TextSource) -> str:
    """Return the short name of a source for messages: its file name, or "standard input"."""
    if not isinstance(source, str | PathLike):
        return Path(str(getattr(source, "name", "the input"))).name
    return "standard input" if str(source) == STDIN else Path(source).name


def read_text(source: TextSource, what: str = "text") -> str:
    """Read, decompress and decode an input. Line endings are not changed.

    Parameters
    ----------
    source : str, path or open file
        "-" is standard input.
    what : str, default "text"
        What the caller expects, for messages: "cannot read {what} from ...".

    Raises
    ------
    InputError
        If the input is unreadable, corrupt, too large or not text.
    """
    return decode(read_bytes(source, what), source_name(source))


def read_bytes(source: TextSource, what: str = "text") -> bytes:
    """Read an input as `read_text` does, but do not decode it. gzip is recognized by content."""
    with _read_errors(source, what):
        return join(read_chunks(source, what))


def read_chunks(source: TextSource, what: str = "text") -> Generator[bytes]:
    """Like `read_bytes`, but yield the content piece by piece."""
    name = source_name(source)
    with _read_errors(source, what), _open_source(source, name) as file:
        start, chunks = peek(_limited_chunks(file, name), len(_GZIP_MAGIC))
        if not start.startswith(_GZIP_MAGIC):
            yield from chunks
            return
        with ChunkStream(chunks, name) as raw, io.BufferedReader(raw) as compressed:
            yield from _limited_chunks(gzip.GzipFile(fileobj=compressed), name, compressed)


@contextmanager
def _read_errors(source: TextSource, what: str) -> Iterator[None]:
    is_path = isinstance(source, str | PathLike) and str(source) != STDIN
    failure = f"cannot read {what} from {repr(str(source)) if is_path else source_name(source)}"
    try:
        yield
    except FileNotFoundError as error:
        raise InputError(f"{failure}: there is no such file") from error
    except IsADirectoryError as error:
        raise InputError(f"{failure}: it is a folder; expected a file") from error
    except EOFError as error:
        raise InputError(f"{failure}: the gzip data is truncated. Copy or download the file again.") from error
    except (gzip.BadGzipFile, zlib.error) as error:
        raise InputError(f"{failure}: the gzip data is corrupt. Copy or download the file again.") from error
    except (OSError, UnicodeError) as error:
        raise InputError(f"{failure}: {getattr(error, 'strerror', None) or error}") from error
    except MemoryError:
        raise InputError(f"{failure}: it does not fit in memory") from None


def _expansion_limit(compressed_bytes: int) -> int:
    """Return the number of bytes to which compressed data of a given size may expand."""
    return min(MAX_INPUT_BYTES, max(MIN_EXPANSION_BYTES, MAX_EXPANSION_RATIO * compressed_bytes))


def read_limited(stream: IO[Any] | io.BufferedIOBase, name: str, compressed: IO[bytes] | None = None) -> bytes:
    """Read a stream to its end, and raise InputError as soon as it exceeds the size limit.

    If the stream decompresses `compressed`, the limit depends on how much of `compressed` has been consumed.
    """
    return join(_limited_chunks(stream, name, compressed))


def _limited_chunks(
    stream: IO[Any] | io.BufferedIOBase, name: str, compressed: IO[bytes] | None = None
) -> Iterator[bytes]:
    total = 0
    while chunk := stream.read(_CHUNK_BYTES):
        chunk = chunk.encode() if isinstance(chunk, str) else chunk
        total += len(chunk)
        limit = MAX_INPUT_BYTES if compressed is None else _expansion_limit(compressed.tell())
        if total > limit:
            raise _too_large(name, limit)
        yield chunk


def decode(content: bytes, name: str) -> str:
    """Decode text, and drop a byte order mark.

    Raises InputError, which starts with `name` and the line, if the content is in another encoding or is not text.

    >>> decode("Zürich".encode(), "a.csv"), decode("Zürich".encode("utf-16"), "a.csv")
    ('Zürich', 'Zürich')
    """
    if is_tar(content):
        raise InputError(f"{name} is a tar archive. Extract it, and give the folder or the file in it.")
    try:
        return "".join(decode_chunks([content], name))
    except MemoryError:
        raise InputError(f"{name}: it does not fit in memory") from None


def decode_chunks(chunks: Iterable[bytes], name: str) -> Iterator[str]:
    """Like `decode`, but piece by piece."""
    line = 1
    try:
        texts, _ = webencodings.iter_decode(chunks, "utf-8", errors="strict")
        for number, text in enumerate(texts):
            # UTF-32, and UTF-16 without a mark, can decode without an error. Their ASCII characters leave NULs.
            if "\0" in text:
                raise _not_text(name, line, text)
            # Some programs add a mark to a text that has one.
            yield text.lstrip("\ufeff") if number == 0 else text
            line += text.count("\n")
    except UnicodeDecodeError as error:
        raise _not_text(name, line, error.object[: error.start].decode(error.encoding)) from None


def _not_text(name: str, first_line: int, decoded: str) -> InputError:
    """Return the error for the first NUL in a decoded text, or else for its end."""
    valid = decoded.partition("\0")[0]
    line = first_line + (valid.count("\n") or valid.count("\r"))
    return InputError(f'{name}, line {line}: not UTF-8 text. Save the file as UTF-8 (in Excel, as "CSV UTF-8").')


def text_start(content: bytes) -> str:
    """Return the start of any content as text, to recognize its format. Invalid bytes are replaced."""
    return str(webencodings.decode(content[:SNIFFED_BYTES], "utf-8")[0]).lstrip("\ufeff")


def starts_as_json(content: bytes) -> bool:
    """Return whether content starts with a JSON object or array."""
    return text_start(content).lstrip().startswith(("{", "["))


def _open_source(source: TextSource, name: str) -> AbstractContextManager[IO[Any]]:
    if not isinstance(source, str | PathLike):
        if not hasattr(source, "read"):
            raise InputError(f"the input has type {type(source).__name__}; expected a path or an open file")
        return nullcontext(source)
    if str(source) == STDIN:
        if sys.stdin is None or sys.stdin.isatty():
            raise InputError('"-" means standard input, but nothing is piped in. Pipe the data in, or name a file.')
        record_input(0)
        return nullcontext(getattr(sys.stdin, "buffer", sys.stdin))
    if Path(source).stat().st_size > MAX_INPUT_BYTES:
        raise _too_large(name, MAX_INPUT_BYTES)
    record_input(source)
    return Path(source).open("rb")


def _too_large(name: str, limit: int) -> InputError:
    remedy = "Use a smaller input." if limit >= MAX_INPUT_BYTES else "If that size is right, decompress the file first."
    return InputError(f"{name}: the uncompressed content is larger than the limit of {format_bytes(limit)}. {remedy}")
