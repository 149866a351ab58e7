"""Failure detectors, which compute from heartbeat arrival times when a node is suspected.

Each arrival sets a new deadline. The node is suspected from that deadline until the next arrival. A node with
timely heartbeats therefore causes no events, and a node that stops sending causes one, at a time that is known
from its last heartbeat.
"""

from __future__ import annotations

from dataclasses import dataclass
from statistics import NormalDist
from typing import Any, Final, NamedTuple, Protocol, runtime_checkable

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Ints
from k8slab.domain.health.node_lifecycle.heartbeats import GRACE_NS
from k8slab.domain.instants import SECOND_NS
from k8slab.errors import InputError, PluginError
from k8slab.validation import check_positive

MILLISECOND_NS: Final = 1_000_000


@runtime_checkable
class FailureDetector(Protocol):
    """Protocol for failure detectors: any object with `memory` and `deadlines`.

    A detector may also define `patience_ns`. This guarantees that it never suspects a node after a heartbeat gap of
    at most that length, so the simulation can skip shorter faults.

    Attributes
    ----------
    memory : int
        Maximum number of recent arrivals on which a deadline depends.
    """

    @property
    def memory(self) -> int: ...

    def deadlines(self, arrivals_ns: Ints) -> Ints:
        """Return, for each arrival, when the node is suspected if no later heartbeat arrives.

        Parameters
        ----------
        arrivals_ns : ndarray of int64, shape (K,)
            Heartbeat arrival times in nanoseconds, ascending.

        Returns
        -------
        ndarray of int64, shape (K,)
            Deadlines in nanoseconds. Deadline k may depend only on arrivals 0 to k, and must not precede arrival k.
        """


@dataclass(frozen=True)
class FixedTimeout:
    """Failure detector that suspects a node a fixed time after its last heartbeat.

    Parameters
    ----------
    timeout_ns : int
        Time without a heartbeat after which the node is suspected, in nanoseconds.

    Attributes
    ----------
    memory : int
        Number of arrivals on which a deadline depends; always 1.

    Raises
    ------
    InputError
        If `timeout_ns` is not positive.
    """

    timeout_ns: int
    memory = 1

    def __post_init__(self) -> None:
        check_positive(self.timeout_ns, f"{self}: timeout_ns", allow_infinity=True)

    @property
    def patience_ns(self) -> int:
        """Longest heartbeat gap that never causes suspicion, in nanoseconds."""
        return self.timeout_ns

    def deadlines(self, arrivals_ns: Ints) -> Ints:
        """Return each arrival time plus the timeout.

        Parameters
        ----------
        arrivals_ns : ndarray of int64, shape (K,)
            Heartbeat arrival times in nanoseconds, ascending.

        Returns
        -------
        ndarray of int64, shape (K,)
            When the node is suspected if no later heartbeat arrives, in nanoseconds.
        """
        return arrivals_ns + self.timeout_ns


@dataclass(frozen=True)
class LeaseMonitor:
    """Failure detector of the node lifecycle controller, which checks node leases periodically.

    A heartbeat is dated by the first pass at or after its arrival. The node becomes Unknown at the first pass that
    is strictly more than `grace_ns` later, which is between grace and grace + 2 periods after the heartbeat. This
    is the closed form of `NodeMonitor.observe`.

    Parameters
    ----------
    grace_ns : int, default 50 s
        Node monitor grace period, in nanoseconds.
    period_ns : int, default 5 s
        Time between passes, in nanoseconds.

    Examples
    --------
    >>> LeaseMonitor().deadlines(np.array([1, 5], dtype=np.int64) * SECOND_NS) // SECOND_NS
    array([60, 60])
    """

    grace_ns: int = GRACE_NS
    period_ns: int = 5 * SECOND_NS
    memory = 1

    def __post_init__(self) -> None:
        for name in ("grace_ns", "period_ns"):
            check_positive(getattr(self, name), f"{self}: {name}", allow_infinity=True)

    @property
    def patience_ns(self) -> int:
        """Longest gap that never causes suspicion: no heartbeat is dated before its arrival."""
        return self.grace_ns

    def deadlines(self, arrivals_ns: Ints) -> Ints:
        """Return, for each arrival, the time of the first pass that finds it expired."""
        seen = -(-arrivals_ns // self.period_ns) * self.period_ns
        return ((seen + self.grace_ns) // self.period_ns + 1) * self.period_ns


@dataclass(frozen=True)
class PhiAccrual:
    """Failure detector that adapts its timeout to the observed heartbeat intervals.

    A node is suspected once the probability of so long a gap falls to ``10**-threshold``.

    Parameters
    ----------
    threshold : float, default 8.0
        Value of phi at which the node is suspected; at most 300.
    window : int, default 100
        Number of recent intervals from which the mean and standard deviation are estimated.
    expected_ns : int, default 10 s
        Interval assumed until one has been observed, in nanoseconds.
    min_deviation_ns : int, default 500 ms
        Lower bound on the standard deviation, in nanoseconds. Without it, perfectly regular heartbeats would make
        a delay of one millisecond look like a failure.
    longest_ns : int, default 120 s
        Intervals longer than this, in nanoseconds, are treated as outages and excluded from the estimates.

    Raises
    ------
    InputError
        If a parameter is not positive, or `threshold` exceeds 300.

    Notes
    -----
    From Hayashibara, Defago, Yared and Katayama, "The phi accrual failure detector" (SRDS 2004), section 4:
    ``phi(t) = -log10(P_later(t - t_last))``, where ``P_later`` is the tail of a normal distribution with the mean
    and variance of the last `window` intervals. Phi reaches the threshold at
    ``t = t_last + mean + deviation * Q(10**-threshold)``, where ``Q`` is the inverse of the normal tail.

    Intervals are measured in milliseconds, so that their sums are exact integers.
    """

    threshold: float = 8.0
    window: int = 100
    expected_ns: int = 10 * SECOND_NS
    min_deviation_ns: int = 500 * MILLISECOND_NS
    longest_ns: int = 120 * SECOND_NS

    def __post_init__(self) -> None:
        for name in ("threshold", "window", "expected_ns", "min_deviation_ns", "longest_ns"):
            check_positive(getattr(self, name), f"{self}: {name}", allow_infinity=True)
        if self.threshold > 300:
            raise InputError(f"{self}: probability 10^-{self.threshold:g} is too small; expected a threshold <= 300")

    @property
    def memory(self) -> int:
        """Maximum number of recent arrivals on which a deadline depends."""
        return self.window + 1

    @property
    def deviations(self) -> float:
        """Number of standard deviations above the mean at which phi reaches the threshold."""
        return -NormalDist().inv_cdf(10.0**-self.threshold)

    def deadlines(self, arrivals_ns: Ints) -> Ints:
        """Return, for each arrival, the time at which phi reaches the threshold.

        Parameters
        ----------
        arrivals_ns : ndarray of int64, shape (K,)
            Heartbeat arrival times in nanoseconds, ascending.

        Returns
        -------
        ndarray of int64, shape (K,)
            When the node is suspected if no later heartbeat arrives, in nanoseconds.
        """
        mean_ms, deviation_ms = self._interval_stats(np.diff(arrivals_ns))
        wait_ns = (mean_ms + self.deviations * deviation_ms) * MILLISECOND_NS
        return arrivals_ns + np.maximum(wait_ns, 0).astype(np.int64)

    def _interval_stats(self, intervals_ns: Ints) -> tuple[npt.NDArray[np.float64], npt.NDArray[np.float64]]:
        """Return the mean and standard deviation of the intervals after each arrival, in milliseconds."""
        ms = intervals_ns // MILLISECOND_NS
        valid = intervals_ns <= self.longest_ns
        sums = _prefix_sums(ms[valid])
        squares = _prefix_sums((ms * ms)[valid])
        # Number of valid intervals up to each arrival; the first arrival has none.
        last = np.concatenate([[0], np.cumsum(valid)])
        first = np.maximum(last - self.window, 0)
        count = last - first
        total, square = sums[last] - sums[first], squares[last] - squares[first]
        divisor = np.maximum(count, 1)
        mean = total / divisor
        deviation = np.sqrt(divisor * square - total * total) / divisor
        floor = self.min_deviation_ns / MILLISECOND_NS
        expected = self.expected_ns / MILLISECOND_NS
        # One interval has no deviation. Like Akka, start with a quarter of the expected interval.
        mean = np.where(count > 0, mean, expected)
        return mean, np.maximum(np.where(count > 1, deviation, expected / 4), floor)


class Suspicions(NamedTuple):
    """Intervals in which a detector suspected nodes, sorted by node and then by time.

    node_rows : int64[S]
    start_ns  : int64[S]
    end_ns    : int64[S]  the next heartbeat's arrival, or the end of the run
    """

    node_rows: Ints
    start_ns: Ints
    end_ns: Ints


def suspected(detector: FailureDetector, arrivals_ns: Ints, until_ns: int) -> tuple[Ints, Ints]:
    """Return the intervals in which one node is suspected, as (start, end), each int64[S].

    arrivals_ns : int64[K], ascending; the node is not suspected before the first arrival
    until_ns    : the end of the last interval, if no heartbeat ends it

    Raises PluginError unless the detector returns K integer deadlines, none of which precedes its arrival.
    """
    if not len(arrivals_ns):
        return arrivals_ns[:0], arrivals_ns[:0]
    deadlines = _checked_deadlines(detector, arrivals_ns)
    ends = np.append(arrivals_ns[1:], until_ns)
    late = deadlines < ends
    return deadlines[late], ends[late]


def _checked_deadlines(detector: FailureDetector, arrivals_ns: Ints) -> Ints:
    deadlines: Any = np.asarray(detector.deadlines(arrivals_ns))
    name = type(detector).__name__
    if deadlines.shape != arrivals_ns.shape or deadlines.dtype.kind not in "iu":
        raise PluginError(
            f"detector {name}: returned deadlines of shape {deadlines.shape} and dtype {deadlines.dtype} for "
            f"{len(arrivals_ns):,} arrivals; expected int64[{len(arrivals_ns)}], in nanoseconds"
        )
    early = deadlines < arrivals_ns
    if early.any():
        k = int(np.argmax(early))
        raise PluginError(
            f"detector {name}: deadline {int(deadlines[k]):,} ns is before its arrival at {int(arrivals_ns[k]):,} ns"
        )
    return np.asarray(deadlines, dtype=np.int64)


def _prefix_sums(values: Ints) -> Ints:
    return np.concatenate([[0], np.cumsum(values)])
