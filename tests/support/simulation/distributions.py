"""A two-sample test for equal distributions."""

from typing import Any

import numpy as np
from scipy.special import kolmogorov


def ks_p_value(one: Any, other: Any) -> float:
    """Return the asymptotic p-value of the two-sample Kolmogorov-Smirnov test.

    scipy.stats has this test too, but takes two seconds to import in each test process.
    """
    one, other = np.sort(one), np.sort(other)
    both = np.concatenate([one, other])
    below = [np.searchsorted(each, both, side="right") / len(each) for each in (one, other)]
    size = len(one) * len(other) / len(both)
    return float(kolmogorov(np.abs(below[0] - below[1]).max() * np.sqrt(size)))
