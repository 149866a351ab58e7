"""A counter for objects that are copied or pickled."""

import sys
from collections.abc import Iterator


def serial_numbers(start: int = 0) -> Iterator[int]:
    """Count from `start`. Copying or pickling `itertools.count` warns from Python 3.12, and fails from 3.14."""
    return iter(range(start, sys.maxsize))
