"""Write shell commands and comments in lines of readable length."""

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
    return f"{_CONTINUATION}\n".join(filled(start, parts))


def filled(start: str, parts: Iterable[str]) -> list[str]:
    """Return lines with as many parts as fit before a continuation. All but the first are indented."""
    lines = [start]
    for part in parts:
        if len(f"{lines[-1]} {part}{_CONTINUATION}") <= WIDTH:
            lines[-1] += f" {part}"
        else:
            lines.append(f"{_INDENT}{part}")
    return lines


def quoted(words: Iterable[str]) -> list[str]:
    """Return each word as one argument of a command."""
    return [shlex.quote(word) for word in words]


def comment_lines(text: str) -> str:
    """Return a comment. A line break in a name cannot end it."""
    escaped = comment(text).removeprefix("# ")
    lines = textwrap.wrap(escaped, WIDTH - len("# "), break_long_words=False, break_on_hyphens=False)
    return "\n".join(f"# {line}" for line in lines)
