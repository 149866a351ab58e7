"""Derive a recommendation from histograms: percentiles, margin, confidence, minimum and bounds. Pure functions.

Follows vertical-pod-autoscaler/pkg/recommender/logic. Amounts are integer mCPU and bytes, truncated at each step as
upstream. The conformance suite checks the scalar functions, and tests/reference/naive_vertical.py combines them into
the reference implementation for `VerticalRecommender`.
"""

import math
from dataclasses import dataclass
from typing import Final

MAX_AMOUNT: Final = 10**14
CONFIDENCE_INTERVAL_NS: Final = 24 * 3600 * 10**9
SAFETY_MARGIN: Final = 0.15
POD_MIN_CPU_MILLI: Final = 25
POD_MIN_MEMORY_BYTES: Final = 250 * 2**20
OOM_MIN_BUMP_BYTES: Final = 100 * 2**20
OOM_BUMP_RATIO: Final = 1.2
TARGET, LOWER, UPPER = 0.9, 0.5, 0.95


@dataclass(frozen=True)
class Amounts:
    """CPU and memory amounts."""

    cpu_milli: int
    memory_bytes: int


@dataclass(frozen=True)
class SampleHistory:
    """The times of a container's first and last samples, and its number of CPU samples."""

    first_ns: int
    last_ns: int
    cpu_samples: int


def amount_of(value: float) -> int:
    """Truncate a float to an integer amount between 0 and 10^14.

    >>> amount_of(3.99), amount_of(-1.0), amount_of(float("inf"))
    (3, 0, 100000000000000)
    """
    if not value > 0:
        return 0
    return MAX_AMOUNT if value > MAX_AMOUNT else int(value)


def confidence(history: SampleHistory, interval_ns: int = CONFIDENCE_INTERVAL_NS) -> float:
    """Return the history length in days: the lesser of its time span and its CPU samples at one per minute."""
    minutes = interval_ns / (60 * 10**9)
    return min((history.last_ns - history.first_ns) / interval_ns, history.cpu_samples / minutes)


def with_confidence(amounts: Amounts, multiplier: float, exponent: float, confidence_days: float) -> Amounts:
    """Return amount * (1 + multiplier / confidence) ^ exponent, which widens bounds for short histories."""
    factor = math.pow(1.0 + (multiplier / confidence_days if confidence_days > 0 else math.inf), exponent)
    return _scaled(amounts, factor)


def with_margin(amounts: Amounts, fraction: float = SAFETY_MARGIN) -> Amounts:
    """Return the amounts increased by a fraction."""
    more = _scaled(amounts, fraction)
    return Amounts(amounts.cpu_milli + more.cpu_milli, amounts.memory_bytes + more.memory_bytes)


def at_least(amounts: Amounts, minimum: Amounts) -> Amounts:
    """Return the amounts raised to a per-resource minimum."""
    return Amounts(max(amounts.cpu_milli, minimum.cpu_milli), max(amounts.memory_bytes, minimum.memory_bytes))


def _scaled(amounts: Amounts, factor: float) -> Amounts:
    def scaled(amount: int) -> int:
        # Zero stays zero even if the factor is infinite.
        return amount_of(amount * factor) if amount else 0

    return Amounts(scaled(amounts.cpu_milli), scaled(amounts.memory_bytes))
