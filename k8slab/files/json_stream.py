"""Parse JSON that is too large to hold as text, reducing each element of its lists as soon as it has been parsed.

The standard library's decoder parses the elements. This module only steps through the two outer levels.
"""

import json
import re
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final, Never

import numpy as np

from k8slab.errors import InputError
from k8slab.files.documents import check_depth, json_error_text, parse_errors

# Receives an element, and the fields of the enclosing document that precede it.
Reduce = Callable[[Any, Mapping[str, Any]], Any]

_SPACE: Final = re.compile(r"[ \t\r\n]*+")
# A token that is cut off at the end of the buffer, such as a number or an escape, is shorter than this.
_MARGIN: Final = 64
# Most elements are shorter than this. The decoder's error for one that is cut off scans the whole buffer.
_LOOKAHEAD: Final = 2**17


def stream_documents(
    chunks: Iterator[str], origin: str, reduce: Reduce, comment: tuple[str, str] | None = None
) -> list[Any]:
    """Parse concatenated JSON documents, and raise the same errors as `parse_documents`.

    `reduce` replaces each element of a top-level array or of a top-level object's "items", and each other top-level
    object. `comment` gives the start and the end of text to skip between documents, up to the end of its last line.

    >>> stream_documents(iter(['{"items": [1,', ' 2]} [3]']), "x", lambda item, document: item * 10)
    [{'items': [10, 20]}, [30]]
    """
    buffer = _Buffer(chunks, origin)
    documents = []
    with parse_errors(origin, "JSON"):
        while first := buffer.peek():
            if comment and buffer.accept(comment[0]):
                buffer.skip_past(comment[1])
                buffer.skip_past("\n")
            elif first == "[":
                documents.append(_array(buffer, reduce, {}))
            elif first == "{":
                documents.append(_document(buffer, reduce))
            elif not buffer.accept("---") and (value := buffer.value()) is not None:
                # A separator and a null document are skipped. Any other scalar is a document.
                documents.append(value)
    return documents


def _document(buffer: _Buffer, reduce: Reduce) -> Any:
    document: dict[str, Any] = {}
    for _ in buffer.entries("{", "}"):
        if buffer.peek() != '"':
            buffer.fail("Expecting property name enclosed in double quotes")
        name = buffer.value()
        if not buffer.accept(":"):
            buffer.fail("Expecting ':' delimiter")
        is_list = name == "items" and buffer.peek() == "["
        document[name] = _array(buffer, reduce, document) if is_list else buffer.value()
    return document if "items" in document else reduce(document, {})


def _array(buffer: _Buffer, reduce: Reduce, document: Mapping[str, Any]) -> list[Any]:
    return [reduce(buffer.value(), document) for _ in buffer.entries("[", "]")]


def _count_lines(text: str) -> int:
    """Count the line breaks, three times as fast as `str.count`."""
    return int(np.count_nonzero(np.frombuffer(text.encode(errors="surrogatepass"), dtype=np.uint8) == ord("\n")))


class _Buffer:
    """A window on the text, which drops what has been consumed whenever it grows."""

    def __init__(self, chunks: Iterator[str], origin: str) -> None:
        self._chunks = chunks
        self._origin = origin
        self._decode = json.JSONDecoder().raw_decode
        self._text = ""  # the window
        self._position = 0  # the index in `_text` of the first character that has not been consumed
        # The location of the window's first character in the whole input, for error messages. `_grow` updates it.
        self._line = 1
        self._column = 1

    def peek(self) -> str:
        """Skip white space and return the next character, or "" at the end."""
        while True:
            self._position = _SPACE.match(self._text, self._position).end()  # type: ignore[union-attr]
            if len(self._text) - self._position > _MARGIN or not self._grow():
                return self._text[self._position : self._position + 1]

    def accept(self, token: str) -> bool:
        """Consume a short token if it comes next."""
        self.peek()
        found = self._text.startswith(token, self._position)
        self._position += len(token) if found else 0
        return found

    def entries(self, opening: str, closing: str) -> Iterator[None]:
        """Consume the punctuation of an array or object, and yield wherever the caller must consume an entry."""
        self.accept(opening)
        if self.accept(closing):
            return
        yield
        while self.accept(","):
            yield
        if not self.accept(closing):
            self.fail("Expecting ',' delimiter")

    def value(self) -> Any:
        """Consume one complete value."""
        self.peek()
        # Read ahead if little text is left and much has been consumed, so that the value is rarely cut off.
        unconsumed = len(self._text) - self._position
        if unconsumed < _LOOKAHEAD and self._position > _LOOKAHEAD:
            self._grow()
        while True:
            try:
                value, end = self._decode(self._text, self._position)
            except json.JSONDecodeError as error:
                may_be_cut = len(self._text) - error.pos < _MARGIN or error.msg.startswith("Unterminated")
                if not (may_be_cut and self._grow()):
                    self._position = error.pos
                    self.fail(error.msg)
            else:
                # A value that ends near the end of the window may be a number that is cut off, so parse it again.
                if len(self._text) - end > _MARGIN or not self._grow():
                    self._position = end
                    return check_depth(value)

    def skip_past(self, marker: str) -> None:
        """Consume the text up to and including a marker, or all of it."""
        while (found := self._text.find(marker, self._position)) < 0:
            self._position = max(self._position, len(self._text) - len(marker))
            if not self._grow():
                self._position = len(self._text)
                return
        self._position = found + len(marker)

    def fail(self, problem: str) -> Never:
        """Raise InputError for the current position."""
        at_end = self._position >= len(self._text)
        raise InputError(f"{self._origin}: {json_error_text(problem, *self._location(), at_end)}") from None

    def _location(self) -> tuple[int, int]:
        """Return the line and the column of the current position in the whole input, both from 1."""
        lines = _count_lines(self._text[: self._position])
        if lines == 0:
            return self._line, self._column + self._position
        last_line_break = self._text.rfind("\n", 0, self._position)
        return self._line + lines, self._position - last_line_break

    def _grow(self) -> bool:
        """At least double the unconsumed text, so that a long value is parsed few times. Return False at the end."""
        parts = [self._text[self._position :]]
        missing = max(len(self._text) - self._position, 1)
        while missing > 0 and (chunk := next(self._chunks, None)) is not None:
            parts.append(chunk)
            missing -= len(chunk)
        if len(parts) == 1:
            return False
        self._line, self._column = self._location()
        self._text = "".join(parts)
        self._position = 0
        return True
