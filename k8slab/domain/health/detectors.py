"""Failure detectors, which compute from heartbeat arrival times when a node is suspected.

Each arrival sets a new deadline. The node is suspected from that deadline until the next arrival. A node with
timely heartbeats therefore causes no events, and a node that stops sending causes one, at a time that is known
from its last heartbeat.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass, fields
from datetime import timedelta
from inspect import getattr_static, isfunction
from numbers import Integral
from statistics import NormalDist
from typing import Any, Final, NamedTuple, Protocol, cast, runtime_checkable

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Ints
from k8slab.domain.health.node_lifecycle.heartbeats import GRACE_NS
from k8slab.domain.instants import MILLISECOND_NS, SECOND_NS
from k8slab.errors import InputError, PluginError, UnknownName
from k8slab.units import duration_ns
from k8slab.validation import check_integer, check_positive, is_number

_Time = str | float | timedelta


@runtime_checkable
class FailureDetector(Protocol):
    """Protocol for failure detectors: any object with `memory` and `deadlines`.

    A detector may also define `patience_ns`. This guarantees that it never suspects a node after a heartbeat gap of
    at most that length, so the simulation can skip shorter faults.

    In a simulation, a detector first receives perfect heartbeats from before the run, at negative times, which fill
    its `memory`. A detector that learns thus begins by expecting a network without faults. With
    ``Health(heartbeat_history=False)``, it receives only the last of them. Added nodes never have a history.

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


@dataclass(frozen=True, init=False)
class FixedTimeout:
    """Failure detector that suspects a node a fixed time after its last heartbeat.

    Parameters
    ----------
    timeout_ns : str or int
        Time without a heartbeat after which the node is suspected: a duration such as "20s", or nanoseconds.
    timeout : str or float, optional
        The same setting, for which a number means seconds.

    Attributes
    ----------
    memory : int
        Number of arrivals on which a deadline depends; always 1.

    Raises
    ------
    InputError
        If the timeout is missing or not positive, or is a number of nanoseconds below one millisecond.

    Examples
    --------
    >>> FixedTimeout("20s") == FixedTimeout(timeout=20) == FixedTimeout(20 * 10**9)
    True
    """

    timeout_ns: int
    memory = 1

    def __init__(self, timeout_ns: _Time | None = None, *, timeout: _Time | None = None) -> None:
        if timeout_ns is None and timeout is None:
            raise InputError('FixedTimeout: timeout is missing; expected a duration such as "20s"')
        _set_time(self, "timeout", timeout_ns, timeout)
        self.__post_init__()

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


@dataclass(frozen=True, init=False)
class LeaseMonitor:
    """Failure detector of the node lifecycle controller, which checks node leases periodically.

    A heartbeat is dated by the first pass at or after its arrival. The node becomes Unknown at the first pass that
    is strictly more than `grace_ns` later, which is between grace and grace + 2 periods after the heartbeat. This
    is the closed form of `NodeMonitor.observe`.

    Parameters
    ----------
    grace_ns : str or int, default "50s"
        Node monitor grace period (``--node-monitor-grace-period``): a duration, or nanoseconds.
    period_ns : str or int, default "5s"
        Time between passes (``--node-monitor-period``): a duration, or nanoseconds.
    grace, period : str or float, optional
        The same settings, for which a number means seconds.

    Examples
    --------
    >>> LeaseMonitor().deadlines(np.array([1, 5], dtype=np.int64) * SECOND_NS) // SECOND_NS
    array([60, 60])
    """

    grace_ns: int = GRACE_NS
    period_ns: int = 5 * SECOND_NS
    memory = 1

    def __init__(
        self,
        grace_ns: _Time = GRACE_NS,
        period_ns: _Time = 5 * SECOND_NS,
        *,
        grace: _Time | None = None,
        period: _Time | None = None,
    ) -> None:
        _set_time(self, "grace", grace_ns, grace)
        _set_time(self, "period", period_ns, period)
        self.__post_init__()

    def __post_init__(self) -> None:
        for name in ("grace_ns", "period_ns"):
            check_positive(getattr(self, name), f"{self}: {name}", allow_infinity=True)

    @property
    def patience_ns(self) -> int:
        """Longest heartbeat gap that never causes suspicion, in nanoseconds."""
        # No heartbeat is dated before its arrival.
        return self.grace_ns

    def deadlines(self, arrivals_ns: Ints) -> Ints:
        """Return, for each arrival, the time of the first pass that finds it expired.

        Parameters
        ----------
        arrivals_ns : ndarray of int64, shape (K,)
            Heartbeat arrival times in nanoseconds, ascending.

        Returns
        -------
        ndarray of int64, shape (K,)
            When the node is suspected if no later heartbeat arrives, in nanoseconds.
        """
        seen = -(-arrivals_ns // self.period_ns) * self.period_ns
        return ((seen + self.grace_ns) // self.period_ns + 1) * self.period_ns


@dataclass(frozen=True, init=False)
class PhiAccrual:
    """Failure detector that adapts its timeout to the observed heartbeat intervals.

    A node is suspected once the probability of so long a gap falls to ``10**-threshold``.

    Parameters
    ----------
    threshold : float, default 8.0
        Value of phi at which the node is suspected; at most 300.
    window : int, default 100
        Number of recent intervals from which the mean and standard deviation are estimated.
    expected_ns : str or int, default "10s"
        Interval assumed until one has been observed. This and the next two are durations, or nanoseconds.
    min_deviation_ns : str or int, default "500ms"
        Lower bound on the standard deviation. Without it, perfectly regular heartbeats would make a delay of one
        millisecond look like a failure.
    longest_ns : str or int, default "120s"
        Intervals longer than this are treated as outages and excluded from the estimates.
    expected, min_deviation, longest : str or float, optional
        The same settings, for which a number means seconds.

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

    def __init__(
        self,
        threshold: float = 8.0,
        window: int = 100,
        expected_ns: _Time = 10 * SECOND_NS,
        min_deviation_ns: _Time = 500 * MILLISECOND_NS,
        longest_ns: _Time = 120 * SECOND_NS,
        *,
        expected: _Time | None = None,
        min_deviation: _Time | None = None,
        longest: _Time | None = None,
    ) -> None:
        object.__setattr__(self, "threshold", threshold)
        object.__setattr__(self, "window", window)
        _set_time(self, "expected", expected_ns, expected)
        _set_time(self, "min_deviation", min_deviation_ns, min_deviation)
        _set_time(self, "longest", longest_ns, longest)
        self.__post_init__()

    def __post_init__(self) -> None:
        for name in ("threshold", "window", "expected_ns", "min_deviation_ns", "longest_ns"):
            check_positive(getattr(self, name), f"{self}: {name}", allow_infinity=True)
        check_integer(self.window, f"{self}: window")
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


def _set_time(detector: object, name: str, given_ns: Any, standard: _Time | None) -> None:
    """Set the field `{name}_ns` from the argument of that name, or from the argument `name`."""
    where = f"{type(detector).__name__}, {name}"
    if standard is not None:
        if given_ns != getattr(type(detector), f"{name}_ns", None):  # the default
            raise InputError(f"{where}: got both {name} and {name}_ns; expected one of them")
        value = duration_ns(standard, where, least_ns=1)
    elif is_number(given_ns) and not isinstance(given_ns, np.timedelta64):
        if 0 < given_ns < MILLISECOND_NS:
            raise InputError(f'{where}: {given_ns:g} means {given_ns:g} ns. For seconds, pass "{given_ns:g}s".')
        # Deadlines must be integers, also for a number such as 20e9.
        value = math.ceil(given_ns) if math.isfinite(given_ns) else given_ns
    else:
        value = duration_ns(given_ns, where, least_ns=1)
    object.__setattr__(detector, f"{name}_ns", value)


DETECTORS: Final[dict[str, type]] = {"lease": LeaseMonitor, "timeout": FixedTimeout, "phi": PhiAccrual}


def as_detector(value: Any, where: str) -> FailureDetector:
    """Return a detector as it is, or build one from a mapping such as {"kind": "timeout", "timeout": "20s"}.

    Raises InputError for any other value.
    """
    if callable(getattr(value, "deadlines", None)):
        if isinstance(value, type) and isfunction(getattr_static(value, "deadlines")):
            raise InputError(f"{where}: got the class {value.__name__}; expected an instance, {value.__name__}(...)")
        if not isinstance(memory := getattr(value, "memory", None), Integral):
            raise InputError(
                f"{where}: {type(value).__name__}.memory is {memory!r}; expected the number of recent heartbeats on "
                "which a deadline depends, such as memory = 1"
            )
        return cast(FailureDetector, value)
    if not isinstance(value, Mapping):
        raise InputError(
            f'{where}: {value!r} is not a failure detector; expected one such as FixedTimeout("20s"), LeaseMonitor() '
            "or PhiAccrual() from k8slab.simulation, or an object with memory and deadlines(arrivals_ns)"
        )
    arguments = dict(value)
    if "kind" not in arguments:
        raise InputError(f"{where}: kind is missing; expected one of {', '.join(DETECTORS)}")
    kind = str(arguments.pop("kind"))
    if kind not in DETECTORS:
        raise UnknownName("kind", kind, DETECTORS, f"In {where}.")
    known = [item.name.removesuffix("_ns") for item in fields(DETECTORS[kind])]
    for key in arguments:
        if key not in known:
            raise UnknownName("key", str(key), known, f"In {where}.")
    return cast(FailureDetector, DETECTORS[kind](**arguments))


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
