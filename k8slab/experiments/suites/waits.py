"""What the longest waits say about a suite of job traces: inputs that decide nothing, and starvation."""

from collections.abc import Mapping, Sequence
from typing import Final

import numpy as np

from k8slab.domain.arrays import Floats
from k8slab.domain.notices import Notice
from k8slab.units import counted, shortened

STARVATION: Final = "starvation"

_MAX_NAMED: Final = 5
_STARVING_FACTOR: Final = 2
# The longest wait is noisy, so one input among many is no evidence.
_STARVING_SHARE: Final = 0.25


def no_wait_notice(names: Sequence[str], input_count: int) -> Notice:
    """Name the inputs in which no job waits."""
    if len(names) == input_count > 1:
        return Notice("no-waits", "No job waits in any input.", len(names))
    named = shortened(names, _MAX_NAMED)
    verb = "decides" if len(names) == 1 else "decide"
    return Notice("no-waits", f"No job waits in {named}, which {verb} nothing.", len(names))


def starvation_notice(longest_s: Mapping[str, Floats], leader: str, baseline: str) -> Notice | None:
    """Return a notice if the leader doubles the longest wait of the baseline, or else of another policy.

    longest_s : for each policy, float64[inputs]  the longest wait of a job, or NaN if it is unknown
    """
    counts = {name: _starving_inputs(longest_s[leader], waits_s) for name, waits_s in longest_s.items()}
    other = baseline if counts[baseline] else max(counts, key=counts.__getitem__)
    if not counts[other]:
        return None
    inputs = counted(counts[other], "input")
    message = f"{leader} starves jobs: it at least doubles {other}'s longest wait on {inputs}."
    return Notice(STARVATION, message, counts[other])


def _starving_inputs(own_s: Floats, other_s: Floats) -> int:
    """Count the inputs on which a policy's longest wait is at least twice that of another policy.

    The count is returned only if this happens often, or if it also holds for the sums over all inputs. Otherwise the
    result is 0.
    """
    has_waits = own_s + other_s > 0
    own_s = own_s[has_waits]
    other_s = other_s[has_waits]
    doubled = int(np.count_nonzero(own_s >= _STARVING_FACTOR * other_s))
    halved = int(np.count_nonzero(other_s >= _STARVING_FACTOR * own_s))
    is_frequent = doubled > halved and doubled >= _STARVING_SHARE * len(own_s)
    holds_on_average = own_s.sum() >= _STARVING_FACTOR * other_s.sum()
    return doubled if is_frequent or holds_on_average else 0
