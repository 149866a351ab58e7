"""Explain a name in a per-node plugin that does not exist. Numba reports such a name without its line."""

import inspect
import re
from collections.abc import Iterable
from difflib import get_close_matches
from types import FunctionType, ModuleType
from typing import Final, NamedTuple

_UNKNOWN_NAME: Final = re.compile(r"NameError: name '(\w+)' is not defined|AttributeError: .* has no attribute '(\w+)'")


class Typo(NamedTuple):
    """Where an unknown name stands, and the known name that is most like it, or ""."""

    file: str
    line: int
    suggestion: str


def find_typo(cause: str, functions: Iterable[FunctionType]) -> Typo | None:
    """Return the first use of the unknown name that the cause of a compile error gives. None for another cause."""
    match = _UNKNOWN_NAME.match(cause)
    if match is None:
        return None
    variable, attribute = match.groups()
    name = variable or attribute
    for function in functions:
        words_by_line = _words_by_line(function)
        line = next((number for number, words in words_by_line.items() if name in words), None)
        if line is not None:
            used = {word for words in words_by_line.values() for word in words}
            known = {*used, *function.__globals__} if variable else _module_members(function, used)
            suggestion = next(iter(get_close_matches(name, known - {name}, n=1)), "")
            return Typo(inspect.getfile(function), line, suggestion)
    return None


def _words_by_line(function: FunctionType) -> dict[int, list[str]]:
    """Return the names in each line of a function, apart from comments. It is empty if there is no source."""
    try:
        lines, first_line = inspect.getsourcelines(function)
    except OSError:
        return {}
    return {number: re.findall(r"\w+", line.partition("#")[0]) for number, line in enumerate(lines, first_line)}


def _module_members(function: FunctionType, used: Iterable[str]) -> set[str]:
    """Return the names in the modules that a function uses, such as NumPy."""
    values = map(function.__globals__.get, used)
    return {name for value in values if isinstance(value, ModuleType) for name in dir(value)}
