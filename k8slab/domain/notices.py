"""Notices about input that was skipped, changed or is not modeled."""

from __future__ import annotations

import sys
import warnings
from collections.abc import Iterable
from dataclasses import dataclass

from k8slab.errors import InputWarning


@dataclass(frozen=True)
class Notice:
    """A part of the input that was skipped, changed or is not modeled.

    Parameters
    ----------
    code : str
        A stable identifier of the cause, such as ``"other-scheduler"``.
    message : str
        The text for users. It includes the count.
    count : int, default 1
        The number of objects, pods or rows concerned.
    """

    code: str
    message: str
    count: int = 1

    def __str__(self) -> str:
        return self.message


def emit_warnings(notices: Iterable[Notice]) -> None:
    """Issue one `InputWarning` per notice, attributed to the first caller outside this package."""
    level, frame = 1, sys._getframe()
    while frame.f_back and frame.f_globals.get("__name__", "").partition(".")[0] in ("k8slab", "contextlib"):
        level, frame = level + 1, frame.f_back
    for notice in notices:
        warnings.warn(notice.message, InputWarning, stacklevel=level)
