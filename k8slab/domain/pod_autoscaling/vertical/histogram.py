"""Exponentially decaying histograms of container usage.

Follows vertical-pod-autoscaler/pkg/recommender/util. Simulations run the compiled version of `DecayingHistogram`,
`kernels/pod_autoscaling/vertical.py`. They are compared by `test_recommender_matches_scalar_rule`.
"""

import math
from dataclasses import dataclass
from typing import Final, Protocol

import numpy as np
import numpy.typing as npt

from k8slab.errors import InputError

EPSILON: Final = 1e-4
# The reference time is shifted before a weight can exceed 2 ** MAX_DECAY_EXPONENT.
MAX_DECAY_EXPONENT: Final = 100
HALF_LIFE_NS: Final = 24 * 3600 * 10**9


class Buckets(Protocol):
    """A mapping from values to buckets 0 .. count - 1."""

    @property
    def count(self) -> int: ...
    @property
    def epsilon(self) -> float: ...
    def find(self, value: float) -> int: ...
    def start(self, bucket: int) -> float: ...


@dataclass(frozen=True)
class ExponentialBuckets:
    """Buckets that grow by `ratio`: bucket n starts at first_bucket_size * (ratio^n - 1) / (ratio - 1)."""

    max_value: float
    first_bucket_size: float
    ratio: float = 1.05
    epsilon: float = EPSILON

    def __post_init__(self) -> None:
        if self.max_value <= 0 or self.first_bucket_size <= 0 or self.ratio <= 1 or self.epsilon <= 0:
            raise InputError(f"{self}: expected max_value, first_bucket_size and epsilon above 0, and ratio above 1")

    @property
    def count(self) -> int:
        return math.ceil(self._position(self.max_value)) + 1

    def find(self, value: float) -> int:
        if value < self.first_bucket_size:
            return 0
        return min(int(self._position(value)), self.count - 1)

    def start(self, bucket: int) -> float:
        return self.first_bucket_size * (_power(self.ratio, bucket) - 1) / (self.ratio - 1)

    def _position(self, value: float) -> float:
        return math.log(value * (self.ratio - 1) / self.first_bucket_size + 1) / math.log(self.ratio)


def _power(base: float, exponent: int) -> float:
    """Exponentiate by squaring, with the same rounding as Go.

    Python uses C's pow, which can move a bucket boundary by one byte.
    """
    power = 1.0
    while exponent:
        if exponent & 1:
            power *= base
        base *= base
        exponent >>= 1
    return power


CPU_CORES: Final = ExponentialBuckets(1000.0, 0.01)
MEMORY_BYTES: Final = ExponentialBuckets(1e12, 1e7)


class DecayingHistogram:
    """A weighted histogram in which a sample's weight halves with each half-life of age.

    `half_life_ns=None` disables decay.
    """

    def __init__(self, buckets: Buckets, half_life_ns: int | None = HALF_LIFE_NS) -> None:
        if half_life_ns is not None and half_life_ns <= 0:
            raise InputError(f"half-life is {half_life_ns:,} ns; expected a value above 0")
        self.buckets = buckets
        self.half_life_ns = half_life_ns
        self._weights: npt.NDArray[np.float64] = np.zeros(buckets.count)
        self._total = 0.0
        self._reference_ns: int | None = None

    def add(self, value: float, weight: float, at_ns: int) -> None:
        """Add a sample. Raises InputError if the weight is negative."""
        if not weight >= 0:
            raise InputError(f"sample weight is {weight!r}; expected 0 or more")
        decayed = weight * self._decay(at_ns)
        self._weights[self.buckets.find(value)] += decayed
        self._total += decayed

    def percentile(self, quantile: float) -> float:
        """Return the end of the first bucket at which the cumulative weight reaches `quantile`, or 0 if empty.

        The last bucket is unbounded, so its start is returned instead. A quantile below 0 selects the first non-empty
        bucket, and a quantile above 1 selects the last.
        """
        filled = np.flatnonzero(self._weights >= self.buckets.epsilon)
        if not len(filled):
            return 0.0
        first, last = int(filled[0]), int(filled[-1])
        threshold, partial, bucket = quantile * self._total, 0.0, first
        while bucket < last:
            partial += float(self._weights[bucket])
            if partial >= threshold:
                break
            bucket += 1
        return self.buckets.start(min(bucket + 1, self.buckets.count - 1))

    def _decay(self, at_ns: int) -> float:
        if self.half_life_ns is None:
            return 1.0
        reference_ns = self._reference_ns
        if reference_ns is None or at_ns > reference_ns + self.half_life_ns * MAX_DECAY_EXPONENT:
            reference_ns = self._shift(at_ns, self.half_life_ns)
        return float(2.0 ** ((at_ns - reference_ns) / self.half_life_ns))

    def _shift(self, at_ns: int, half_life_ns: int) -> int:
        """Move the reference time near `at_ns` in whole half-lives, so that weights scale by exact powers of two."""
        rounded_ns = (at_ns + half_life_ns // 2) // half_life_ns * half_life_ns
        if self._reference_ns is not None:
            factor = 2.0 ** ((self._reference_ns - rounded_ns) // half_life_ns)
            # As upstream, scale only from the first to the last non-empty bucket. Residues outside are unchanged.
            filled = np.flatnonzero(self._weights >= self.buckets.epsilon)
            if len(filled):
                self._weights[filled[0] : filled[-1] + 1] *= factor
            self._total *= factor
        self._reference_ns = rounded_ns
        return rounded_ns
