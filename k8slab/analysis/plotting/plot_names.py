"""Wraps and shortens the long names on an axis."""

import re
import textwrap
from collections.abc import Sequence
from itertools import pairwise
from typing import Final

_NAME_BREAK: Final = re.compile(r"(?<=[\s=/_-])|(?=[+(])|(?<=[a-z])(?=[A-Z])")
_WRAPPED_WORD: Final = re.compile(r"(?<=[=/_-])\n")


def wrap_name(name: str, limit: int) -> str:
    """Wrap a name such as "first-fit+spare_cpu(cores=12)", which may have no spaces, at its punctuation."""
    if longest_line([name]) <= limit:
        return name
    name = _WRAPPED_WORD.sub("", name)
    if longest_line(name.split()) <= limit:
        return textwrap.fill(name, limit, break_on_hyphens=False)
    lines = [""]
    for part in _NAME_BREAK.split(name):
        if lines[-1] and len(lines[-1] + part.rstrip()) > limit:
            lines.append("")
        lines[-1] += part
    return "\n".join(textwrap.fill(line, limit) for line in lines)


def longest_line(names: Sequence[str]) -> int:
    """Return the number of characters in the longest line of any name."""
    return max((len(line) for name in names for line in name.splitlines()), default=0)


def lines_needed(names: Sequence[str]) -> float:
    """Return the height, in lines, of evenly spaced rows whose names do not overlap."""
    lines = [name.count("\n") + 1 for name in names]
    # Each name is centered on its row.
    return len(names) * max(((upper + lower) / 2 for upper, lower in pairwise(lines)), default=sum(lines))


def without_shared_ends(names: Sequence[str], limit: int) -> list[str]:
    """While the names exceed `limit`, replace their common last words, and then their first, with an ellipsis.

    >>> without_shared_ends(["ip-10-7.ec2.internal", "ip-10-17.ec2.internal"], 12)
    ['ip-10-7…', 'ip-10-17…']
    """
    for _ in ("end", "start"):
        # The second reversal restores the names.
        names = [name[::-1] for name in names]
        starts = [names[0][: mark.end()] for mark in re.finditer(r"[._-]", names[0])]
        shared = [start for start in starts if all(name.startswith(start) for name in names)]
        if shared and len(names) > 1 and longest_line(names) > limit:
            names = ["…" + name.removeprefix(shared[-1]) for name in names]
    return list(names)
