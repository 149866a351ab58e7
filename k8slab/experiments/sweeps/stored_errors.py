"""The part of a run's error that a sweep may store. A message or a source line can hold a credential."""

import re
from functools import cache
from pathlib import Path, PurePath
from typing import Final

_PACKAGE: Final = Path(__file__).parents[2]
_HEADING: Final = "Traceback (most recent call last):"
_FRAME: Final = re.compile(r'^[ |]*  File "(.*)", line \d+, in [\w<>]+$', re.MULTILINE)
_TYPE: Final = re.compile(r"(\w+)(?:: (.*))?", re.DOTALL)
_WORD: Final = re.compile(r"[\w./-]*\w")
# A longer run of digits can be a key.
_NUMBER: Final = re.compile(r"-?\d{1,6}(\.\d{1,6})?[a-zA-Z]{0,3}")


def stored_error(error: str, traceback: str) -> tuple[str, str]:
    """Return the type of an error, and the file, line and function of each frame.

    The message stays only if k8slab raised the error, and if it has nothing but k8slab's own words and short numbers.

    error     : the type and the message, as in "KeyError: 'a'"
    traceback : as Python prints it, or as this function has returned it
    """
    if (parts := _TYPE.fullmatch(error)) is None:  # The worker died, so there is no exception.
        return error, ""
    kind, message = parts.groups("")
    frames = list(_FRAME.finditer(traceback))
    # An error of k8slab may quote the one that caused it.
    innermost = [files[-1] for part in traceback.split(_HEADING) if (files := _FRAME.findall(part))]
    is_raised_here = bool(innermost) and all(_PACKAGE.name in PurePath(file).parts[:-1] for file in innermost)
    is_own = is_raised_here and all(_NUMBER.fullmatch(word) or word in _own_words() for word in _WORD.findall(message))
    shown = error if is_own else kind
    return shown, "\n".join([_HEADING, *(frame[0] for frame in frames), shown, ""])


@cache
def _own_words() -> frozenset[str]:
    """Return the words in k8slab's source, which is public."""
    return frozenset(word for file in _PACKAGE.rglob("*.py") for word in _WORD.findall(file.read_text("utf-8")))
