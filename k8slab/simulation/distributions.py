"""Distributions of durations, such as lifetimes, repair times and times between failures.

Parameters are duration strings such as "10m", or numbers of seconds. Samples are int64 arrays in nanoseconds.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass, field, fields
from datetime import timedelta
from typing import Any, Protocol, TypeGuard

import numpy as np
import numpy.typing as npt

from k8slab.domain.array_inputs import as_integers
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import NEVER
from k8slab.errors import InputError
from k8slab.units import duration_ns
from k8slab.validation import check_positive

Duration = str | int | float | timedelta
# Samples are capped at 146 years, so that a time plus a duration fits in int64.
LONGEST_NS = NEVER // 2


class Distribution(Protocol):
    """A distribution of durations."""

    def draw(self, count: int, rng: np.random.Generator) -> Ints:
        """Draw durations. The number of values taken from `rng` must not depend on outside state.

        Parameters
        ----------
        count : int
            The number of samples.
        rng : numpy.random.Generator
            The random number generator.

        Returns
        -------
        ndarray of int64, shape (count,)
            Non-negative durations in nanoseconds.
        """


@dataclass(frozen=True)
class Fixed:
    """A constant duration.

    Parameters
    ----------
    value : str or float
        The duration, such as "10m", or a number of seconds.
    """

    value: Duration

    def __post_init__(self) -> None:
        duration_ns(self.value, "Fixed, value")

    def draw(self, count: int, rng: np.random.Generator) -> Ints:
        """Draw durations.

        Parameters
        ----------
        count : int
            The number of samples.
        rng : numpy.random.Generator
            The random number generator.

        Returns
        -------
        ndarray of int64, shape (count,)
            Non-negative durations in nanoseconds.
        """
        return np.full(count, duration_ns(self.value), dtype=np.int64)


@dataclass(frozen=True)
class Exponential:
    """An exponential (memoryless) distribution.

    Parameters
    ----------
    mean : str or float
        The mean duration, such as "10m", or a number of seconds.

    Examples
    --------
    >>> Exponential("1s").draw(3, np.random.default_rng(0)).tolist()
    [679931903, 1019597101, 19806662]
    """

    mean: Duration

    def __post_init__(self) -> None:
        duration_ns(self.mean, "Exponential, mean", least_ns=1)

    def draw(self, count: int, rng: np.random.Generator) -> Ints:
        """Draw durations.

        Parameters
        ----------
        count : int
            The number of samples.
        rng : numpy.random.Generator
            The random number generator.

        Returns
        -------
        ndarray of int64, shape (count,)
            Non-negative durations in nanoseconds.
        """
        return whole_ns(rng.exponential(duration_ns(self.mean), count))


@dataclass(frozen=True)
class Weibull:
    """A Weibull distribution, commonly used for times to failure.

    Parameters
    ----------
    mean : str or float
        The mean duration, such as "10m", or a number of seconds.
    shape : float, default 1.0
        Values below 1 model early failures, and values above 1 model wear-out.
    """

    mean: Duration
    shape: float = 1.0

    def __post_init__(self) -> None:
        duration_ns(self.mean, "Weibull, mean", least_ns=1)
        check_positive(self.shape, "Weibull: shape")

    def draw(self, count: int, rng: np.random.Generator) -> Ints:
        """Draw durations.

        Parameters
        ----------
        count : int
            The number of samples.
        rng : numpy.random.Generator
            The random number generator.

        Returns
        -------
        ndarray of int64, shape (count,)
            Non-negative durations in nanoseconds.
        """
        scale = duration_ns(self.mean) / math.gamma(1 + 1 / self.shape)
        return whole_ns(scale * rng.weibull(self.shape, count))


@dataclass(frozen=True)
class LogNormal:
    """A log-normal distribution: many short durations and a few very long ones, like job lifetimes.

    Parameters
    ----------
    median : str or float
        The median duration, such as "10m", or a number of seconds.
    sigma : float, default 1.0
        The standard deviation of the logarithm.
    """

    median: Duration
    sigma: float = 1.0

    def __post_init__(self) -> None:
        duration_ns(self.median, "LogNormal, median", least_ns=1)
        check_positive(self.sigma, "LogNormal: sigma")

    def draw(self, count: int, rng: np.random.Generator) -> Ints:
        """Draw durations.

        Parameters
        ----------
        count : int
            The number of samples.
        rng : numpy.random.Generator
            The random number generator.

        Returns
        -------
        ndarray of int64, shape (count,)
            Non-negative durations in nanoseconds.
        """
        return whole_ns(duration_ns(self.median) * np.exp(self.sigma * rng.standard_normal(count)))


@dataclass(frozen=True)
class Uniform:
    """A uniform distribution.

    Parameters
    ----------
    low, high : str or float
        The inclusive bounds, as durations such as "10m" or numbers of seconds.
    """

    low: Duration
    high: Duration

    def __post_init__(self) -> None:
        low, high = duration_ns(self.low, "Uniform, low"), duration_ns(self.high, "Uniform, high")
        if low > high:
            raise InputError(f"Uniform: low {self.low!r} is above high {self.high!r}")

    def draw(self, count: int, rng: np.random.Generator) -> Ints:
        """Draw durations.

        Parameters
        ----------
        count : int
            The number of samples.
        rng : numpy.random.Generator
            The random number generator.

        Returns
        -------
        ndarray of int64, shape (count,)
            Non-negative durations in nanoseconds.
        """
        return rng.integers(duration_ns(self.low), duration_ns(self.high), count, endpoint=True)


@dataclass(frozen=True)
class Empirical:
    """A distribution that picks uniformly from measured durations.

    Parameters
    ----------
    values : tuple of str or float
        One or more durations, such as "10m", or numbers of seconds.
    """

    values: tuple[Duration, ...]
    _ns: Ints = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        if not len(self.values):
            raise InputError("Empirical: values is empty; expected at least one duration")
        spans = [duration_ns(value, "Empirical, values") for value in self.values]
        object.__setattr__(self, "_ns", np.array(spans, dtype=np.int64))

    def draw(self, count: int, rng: np.random.Generator) -> Ints:
        """Draw durations.

        Parameters
        ----------
        count : int
            The number of samples.
        rng : numpy.random.Generator
            The random number generator.

        Returns
        -------
        ndarray of int64, shape (count,)
            Non-negative durations in nanoseconds.
        """
        return self._ns[rng.integers(len(self._ns), size=count)]


DISTRIBUTIONS = {
    "fixed": Fixed, "exponential": Exponential, "weibull": Weibull,
    "lognormal": LogNormal, "uniform": Uniform, "empirical": Empirical,
}  # fmt: skip


def is_distribution(value: object) -> TypeGuard[Distribution]:
    """Return whether a value is a distribution, and not a duration, a function or a class."""
    return hasattr(value, "draw") and not isinstance(value, type)


def as_distribution(value: Distribution | Duration) -> Distribution:
    """Return `value` as a distribution, converting a duration to `Fixed`. Raises InputError otherwise."""
    if isinstance(value, Duration):
        return Fixed(value)
    if not hasattr(value, "draw"):
        raise InputError(f'{value!r} is not a distribution; expected one such as Exponential("10m"), or a duration')
    return value


def distribution_from_table(table: Mapping[str, Any], where: str) -> Distribution:
    """Return the distribution of a table such as {"kind": "exponential", "mean": "10m"}, or raise InputError."""
    kind = table.get("kind")
    if not isinstance(kind, str) or kind not in DISTRIBUTIONS:
        raise InputError(f"{where}: kind={kind!r}; expected one of {', '.join(DISTRIBUTIONS)}")
    constructor = DISTRIBUTIONS[kind]
    known = [entry.name for entry in fields(constructor) if entry.init]
    arguments = {key: value for key, value in table.items() if key != "kind"}
    for key in arguments:
        if key not in known:
            raise InputError(f"{where}: {kind} has no parameter {key!r}; expected one of {', '.join(known)}")
    try:
        distribution: Distribution = constructor(**arguments)
    except (TypeError, InputError) as error:
        raise InputError(f"{where}: {error}") from error
    return distribution


def table_of(distribution: Any) -> dict[str, Any] | None:
    """Return the input of `distribution_from_table` for one of k8slab's distributions, and otherwise None."""
    kind = {constructor: kind for kind, constructor in DISTRIBUTIONS.items()}.get(type(distribution))
    if kind is None:
        return None
    return {"kind": kind} | {item.name: getattr(distribution, item.name) for item in fields(distribution) if item.init}


def draw_durations(value: Distribution | Duration, count: int, rng: np.random.Generator) -> Ints:
    """Draw from a distribution, which may be a user's. Raises InputError unless it returns `count` valid durations."""
    drawn = as_distribution(value).draw(count, rng)
    return as_integers(drawn, f"the result of {type(value).__name__}.draw", (count,), 0)


def whole_ns(spans: npt.NDArray[np.float64]) -> Ints:
    """Truncate float nanoseconds to integers, capped at LONGEST_NS."""
    return np.minimum(spans, float(LONGEST_NS)).astype(np.int64)
