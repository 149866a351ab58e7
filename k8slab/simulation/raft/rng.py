"""Seeded random streams, one per purpose."""

from collections.abc import Sequence
from math import log1p
from zlib import crc32

import numpy as np


class RandomStream:
    """A random stream determined by a seed and a purpose, so that extra draws do not affect other streams.

    Values are drawn from NumPy in blocks, because a single draw costs about a microsecond.
    """

    def __init__(self, seed: int, purpose: str) -> None:
        self._generator = np.random.default_rng([seed, crc32(purpose.encode())])
        self._block: list[float] = []

    def uniform(self) -> float:
        """Return a uniform value in [0, 1)."""
        if not self._block:
            self._block = self._generator.random(256).tolist()
        return self._block.pop()

    def chance(self, probability: float) -> bool:
        return probability > 0.0 and self.uniform() < probability

    def between(self, low: int, high: int) -> int:
        """Return a uniform integer from `low` to `high` inclusive."""
        return low + int(self.uniform() * (high - low + 1))

    def exponential(self, mean: int) -> int:
        """Return an exponentially distributed value, rounded down to an integer."""
        return int(-mean * log1p(-self.uniform()))

    def pick[Item](self, items: Sequence[Item]) -> Item:
        return items[int(self.uniform() * len(items))]
