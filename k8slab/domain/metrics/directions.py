"""The directions in which a metric can be better. `domain/metric.py` gives each metric its own."""

from typing import Final

from k8slab.domain.arrays import Floats

HIGHER: Final = "higher"
LOWER: Final = "lower"
# The closer to 0 the better, from either side.
ZERO: Final = "zero"


def as_cost(values: Floats, direction: str | None) -> Floats:
    """Convert values so that lower is better. Without a direction, they stay as they are."""
    if direction == ZERO:
        return abs(values)
    return -values if direction == HIGHER else values
