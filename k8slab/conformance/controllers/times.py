"""Conversion between the seconds used in cases and the nanoseconds used in the domain."""

from typing import overload

from k8slab.domain.instants import SECOND_NS


@overload
def ns(seconds: float) -> int: ...
@overload
def ns(seconds: None) -> None: ...
def ns(seconds: float | None) -> int | None:
    """Convert seconds to nanoseconds, rounding a fractional value. None stays None."""
    if seconds is None:
        return None
    return seconds * SECOND_NS if isinstance(seconds, int) else round(seconds * SECOND_NS)


def seconds(time_ns: int) -> int | float:
    """Convert nanoseconds to seconds, as an int if the result is whole."""
    return time_ns // SECOND_NS if time_ns % SECOND_NS == 0 else time_ns / SECOND_NS
