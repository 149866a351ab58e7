"""Explain a name in a per-node plugin that does not exist. Numba reports such a name without its line."""

import dis
import re
from collections.abc import Iterable
from difflib import get_close_matches
from types import FunctionType, ModuleType
from typing import Final, NamedTuple

_UNKNOWN_NAME: Final = re.compile(r"NameError: name '(\w+)' is not defined|AttributeError: .* has no attribute '(\w+)'")


class Typo(NamedTuple):
    """Where an unknown name is read, and the known name that is most like it, or ""."""

    file: str
    line: int | None
    suggestion: str


def find_typo(cause: str, functions: Iterable[FunctionType]) -> Typo | None:
    """Return the first use of the unknown name that the cause of a compile error gives. None for another cause."""
    match = _UNKNOWN_NAME.match(cause)
    if match is None:
        return None
    variable, attribute = match.groups()
    name = variable or attribute
    for function in functions:
        code = function.__code__
        reads = (item for item in dis.get_instructions(code) if item.argval == name and item.opcode in dis.hasname)
        if (read := next(reads, None)) is not None:
            known = [*code.co_varnames, *function.__globals__] if variable else _module_members(function)
            suggestion = next(iter(get_close_matches(name, known, n=1)), "")
            return Typo(code.co_filename, read.line_number, suggestion)
    return None


def _module_members(function: FunctionType) -> list[str]:
    """Return the names in the modules that a function uses, such as NumPy."""
    used = (function.__globals__.get(name) for name in function.__code__.co_names)
    return [name for value in used if isinstance(value, ModuleType) for name in dir(value)]
