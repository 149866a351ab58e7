"""The two sizes of every benchmark.

`pytest benchmarks --small` runs small inputs in one round and asserts the answers, but judges no time or memory.
"""

import os
from typing import Final, TypeVar

T = TypeVar("T")

# `--small` sets this variable, so that the processes that a benchmark starts have the same size.
SMALL: Final = os.environ.get("K8SLAB_SMALL_BENCHMARKS") == "1"


def sized(full: T, small: T) -> T:
    """Return the value for this run's size: a size of an input, or the answer that belongs to it."""
    return small if SMALL else full


def assert_cost(is_within_limit: bool, message: str = "the time or memory is above its limit") -> None:
    """Assert a limit on time or memory. It applies only at the full size."""
    assert SMALL or is_within_limit, message
