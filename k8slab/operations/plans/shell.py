"""Write shell commands and comments in lines of readable length."""

from __future__ import annotations

import shlex
import textwrap
from collections.abc import Iterable
from typing import Final

from k8slab.units import comment

WIDTH: Final = 100
_CONTINUATION: Final = " \\"
_INDENT: Final = "  "


def command(start: str, *parts: str) -> str:
    r"""Return a command that continues on further lines. Each part is already quoted, and stays on one line.

    >>> print(command("kubectl cordon", "a" * 50, "b" * 50).replace("a" * 50, "a").replace("b" * 50, "b"))
    kubectl cordon a \
      b
    """
    lines = [start]
    for part in parts:
        if len(f"{lines[-1]} {part}{_CONTINUATION}") <= WIDTH:
            lines[-1] += f" {part}"
        else:
            lines.append(f"{_INDENT}{part}")
    return f"{_CONTINUATION}\n".join(lines)


def quoted(words: Iterable[str]) -> list[str]:
    """Return each word as one argument of a command."""
    return [shlex.quote(word) for word in words]


def comment_lines(text: str) -> str:
    """Return a comment. A line break in a name cannot end it."""
    escaped = comment(text).removeprefix("# ")
    return "\n".join(f"# {line}" for line in wrapped(escaped, WIDTH - len("# ")))


def wrapped(text: str, width: int = WIDTH, indent: str = "") -> list[str]:
    """Break a text at its spaces only, so that names stay whole."""
    return textwrap.wrap(text, width, subsequent_indent=indent, break_long_words=False, break_on_hyphens=False)
