"""Timestamps in the formats of the Kubernetes API."""

from datetime import UTC, datetime, timedelta


def micro_time(at_ns: int) -> str:
    """Format a MicroTime, as in Events and Leases.

    >>> micro_time(1_500_000_000)
    '1970-01-01T00:00:01.500000Z'
    """
    return f"{datetime(1970, 1, 1, tzinfo=UTC) + timedelta(microseconds=at_ns // 1000):%Y-%m-%dT%H:%M:%S.%f}Z"


def second_time(at_ns: int) -> str:
    """Format a Time, as in conditions."""
    return micro_time(at_ns).partition(".")[0] + "Z"
