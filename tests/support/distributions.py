"""Whether two samples may be of one distribution."""

from __future__ import annotations

from typing import Any

import numpy as np
from scipy.special import kolmogorov


def chance_of(one: Any, other: Any) -> float:
    """Kolmogorov and Smirnov's test: how often two samples of one distribution are as far apart, if both are large.

    scipy.stats has it as well, but takes two seconds to import, in each process of the tests.
    """
    one, other = np.sort(one), np.sort(other)
    both = np.concatenate([one, other])
    below = [np.searchsorted(each, both, side="right") / len(each) for each in (one, other)]
    size = len(one) * len(other) / len(both)
    return float(kolmogorov(np.abs(below[0] - below[1]).max() * np.sqrt(size)))
