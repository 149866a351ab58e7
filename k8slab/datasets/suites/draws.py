"""Random draws that are the same on every machine and with every version of NumPy.

NumPy may change the streams of its generators, and a released suite must not change. These draws come from SHAKE-256,
and use only arithmetic that IEEE 754 defines exactly, so no logarithm or exponential.
"""

import hashlib
from typing import Any

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Floats, Ints


class Draws:
    """A sequence of draws that depends only on its key."""

    def __init__(self, key: str) -> None:
        self._key = key
        self._calls = 0

    def uniform(self, count: int) -> Floats:
        """Return multiples of 2**-53 in [0, 1)."""
        self._calls += 1
        bits = hashlib.shake_256(f"{self._key}/{self._calls}".encode()).digest(8 * count)
        return np.asarray((np.frombuffer(bits, dtype="<u8") >> np.uint64(11)) / 2.0**53)

    def below(self, limit: int | Ints, count: int) -> Ints:
        """Return integers from 0 to `limit` - 1."""
        return (self.uniform(count) * limit).astype(np.int64)

    def choice(self, values: npt.ArrayLike, count: int) -> npt.NDArray[Any]:
        """Return values with equal probabilities."""
        options = np.asarray(values)
        return options[self.below(len(options), count)]

    def weighted(self, weights: npt.ArrayLike, count: int) -> Ints:
        """Return indices with probabilities in proportion to the weights."""
        bounds = np.cumsum(np.asarray(weights, dtype=np.float64))
        # Each index owns an interval as long as its weight. A draw selects the interval into which it falls.
        return np.asarray(np.searchsorted(bounds[:-1], self.uniform(count) * bounds[-1], side="right"))

    def permutation(self, count: int) -> Ints:
        """Return the numbers below `count` in random order."""
        return np.argsort(self.uniform(count), kind="stable")
