"""A counter for objects that are copied or pickled."""

import sys
from collections.abc import Iterator


def serial_numbers(start: int = 0) -> Iterator[int]:
    """Count from `start`. Unlike `itertools.count`, it can be copied and pickled."""
    return iter(range(start, sys.maxsize))
