"""Tell the effect of a remedy from chance, by its results on further seeds."""

import math
from collections.abc import Sequence
from enum import StrEnum
from typing import Final, NamedTuple

# An effect below this percentage is not worth a recommendation.
NEGLIGIBLE_PERCENT: Final = 5.0
# A seed with less than this part of the mean wait says nothing about a remedy that leaves its wait the same.
_LEAST_WAIT: Final = 0.01
# The level of the one-sided sign test. The least evidence that passes is a shorter wait on four of four seeds.
_LEVEL: Final = 1 / 16


class SeedCheck(StrEnum):
    """What further seeds show about a remedy."""

    SAME = "same result"
    CONFIRMED = "confirmed"
    CHANCE = "may be chance"
    TOO_FEW = "too few seeds"
    OTHER_SUBJECT = "not comparable"


class Pair(NamedTuple):
    """The subject's total wait with one seed, without and with a remedy."""

    before_ns: float
    after_ns: float


class Spread(NamedTuple):
    """The effect of a remedy on further seeds.

    seeds           : the number of further seeds on which the subject waited
    removed_percent : the share of the sum of their waits that the remedy removes
    low_percent, high_percent : the least and the most that it removes on one seed
    """

    check: SeedCheck
    seeds: int = 0
    removed_percent: float = math.nan
    low_percent: float = math.nan
    high_percent: float = math.nan


def spread_of(pairs: Sequence[Pair]) -> Spread:
    """Judge a remedy by its pairs of runs. They exclude the first seed, on which it was chosen."""
    least_ns = _LEAST_WAIT * sum(pair.before_ns for pair in pairs) / len(pairs)
    telling = [pair for pair in pairs if pair.before_ns > least_ns or pair.after_ns != pair.before_ns]
    if not telling:
        return Spread(SeedCheck.TOO_FEW)
    percents = [_removed_percent(pair.before_ns, pair.after_ns) for pair in telling]
    total = _removed_percent(sum(pair.before_ns for pair in pairs), sum(pair.after_ns for pair in pairs))
    count = len(telling)
    # The sign test: the probability of at least so many shorter waits, if each seed were a toss of a coin.
    shorter = sum(percent > 0 for percent in percents)
    p_value = sum(math.comb(count, more) for more in range(shorter, count + 1)) / 2**count
    if total < NEGLIGIBLE_PERCENT:
        check = SeedCheck.CHANCE
    elif p_value <= _LEVEL:
        check = SeedCheck.CONFIRMED
    elif shorter == count:
        check = SeedCheck.TOO_FEW
    else:
        check = SeedCheck.CHANCE
    return Spread(check, count, total, min(percents), max(percents))


def _removed_percent(before_ns: float, after_ns: float) -> float:
    """Return the share of a wait that was removed. It is minus infinity if there was no wait before."""
    return 100 * (1 - after_ns / before_ns) if before_ns else -math.inf
