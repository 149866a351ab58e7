"""Conversion between internal times (int64 nanoseconds since the Unix epoch) and the UTC datetimes of entities."""

from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from typing import Final

from k8slab.domain.models import utc_now

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
SECOND_NS: Final = 1_000_000_000
MILLISECOND_NS: Final = 1_000_000
HOUR_NS: Final = 3600 * SECOND_NS
DAY_NS: Final = 24 * HOUR_NS


def to_ns(timestamp: datetime) -> int:
    """Convert a datetime exactly to nanoseconds since the Unix epoch. A naive datetime is treated as UTC.

    >>> to_ns(datetime(1970, 1, 1, 0, 0, 1, 5))
    1000005000
    """
    aware = timestamp if timestamp.tzinfo is not None else timestamp.replace(tzinfo=UTC)
    return (aware - _EPOCH) // timedelta(microseconds=1) * 1000


def from_ns(time_ns: int) -> datetime:
    """Convert nanoseconds since the Unix epoch to a UTC datetime, truncated to microseconds."""
    return _EPOCH + timedelta(microseconds=time_ns // 1000)


class UtcTime:
    """The system time, which a service uses if it is given no clock."""

    def now(self) -> int:
        return to_ns(utc_now())


def total_ns(durations_ns: Iterable[int]) -> int:
    """Return the exact sum of the durations of many pods or nodes. A sum in int64 overflows at 292 years."""
    return sum(map(int, durations_ns))
