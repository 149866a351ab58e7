"""The sizes of figures and tables for a paper."""

from typing import Final

from k8slab.errors import InputError, UnknownName
from k8slab.validation import is_number

# In inches: one column and both columns of a two-column paper.
WIDTHS: Final = {"column": 3.33, "page": 7.0}
_MAX_SIZE: Final = 100


def checked_size(size: float, name: str) -> float:
    """Return a size in inches or points, or raise InputError."""
    if not is_number(size) or not 0 < size <= _MAX_SIZE:
        raise InputError(f"{name} is {size!r}; expected a positive number up to {_MAX_SIZE}")
    return float(size)


def width_inches(width: str | float) -> float:
    """Return the argument `width` of `save_figure` or `to_latex` in inches."""
    if isinstance(width, str) and width not in WIDTHS:
        raise UnknownName("width", width, WIDTHS, "A number is a width in inches.")
    return WIDTHS[width] if isinstance(width, str) else checked_size(width, "width")
