"""Arrival processes, which draw pod arrival times as sorted arrays."""

from dataclasses import dataclass, field
from typing import ClassVar, Final, Protocol

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Ints
from k8slab.domain.dates import Dates
from k8slab.domain.instants import SECOND_NS
from k8slab.errors import InputError
from k8slab.limits import BURSTS, PODS
from k8slab.simulation.distributions import Duration
from k8slab.units import duration_ns


class ArrivalProcess(Protocol):
    """A process that generates arrival times."""

    def times(self, until_ns: int, rng: np.random.Generator) -> Ints:
        """Draw the arrival times of a run.

        Parameters
        ----------
        until_ns : int
            The end of the run, in nanoseconds.
        rng : numpy.random.Generator
            The random number generator.

        Returns
        -------
        ndarray of int64
            Sorted times in [0, until_ns).
        """


@dataclass(frozen=True)
class Poisson:
    """A Poisson process: independent arrivals at a constant rate.

    Parameters
    ----------
    every : str or float
        The mean time between arrivals, such as "5s", or a number of seconds.
    """

    every: Duration

    def __post_init__(self) -> None:
        duration_ns(self.every, "Poisson, every", least_ns=1)

    def times(self, until_ns: int, rng: np.random.Generator) -> Ints:
        """Draw the arrival times of a run.

        Parameters
        ----------
        until_ns : int
            The end of the run, in nanoseconds.
        rng : numpy.random.Generator
            The random number generator.

        Returns
        -------
        ndarray of int64
            Sorted times in [0, until_ns).
        """
        return _uniform(until_ns / duration_ns(self.every), until_ns, rng)


@dataclass(frozen=True)
class Diurnal:
    """A Poisson process whose rate follows a cosine, by default over one day.

    Durations are strings such as "5s", or numbers of seconds.

    Parameters
    ----------
    every : str or float
        The mean time between arrivals, over a full period.
    swing : float, default 0.5
        The amplitude relative to the mean rate, from 0 (constant) to 1 (no arrivals at the trough).
    peak : str or float, default "14h"
        The time of the highest rate within each period.
    period : str or float, default "24h"
        The length of one cycle.
    """

    every: Duration
    swing: float = 0.5
    peak: Duration = "14h"
    period: Duration = "24h"

    def __post_init__(self) -> None:
        duration_ns(self.every, "Diurnal, every", least_ns=1)
        duration_ns(self.peak, "Diurnal, peak")
        duration_ns(self.period, "Diurnal, period", least_ns=1)
        if not 0 <= self.swing <= 1:
            raise InputError(f"Diurnal: swing={self.swing!r}; expected a number from 0 to 1")

    def times(self, until_ns: int, rng: np.random.Generator) -> Ints:
        """Draw the arrival times of a run.

        Parameters
        ----------
        until_ns : int
            The end of the run, in nanoseconds.
        rng : numpy.random.Generator
            The random number generator.

        Returns
        -------
        ndarray of int64
            Sorted times in [0, until_ns).
        """
        peak, period = duration_ns(self.peak), duration_ns(self.period)
        # Thinning (Lewis and Shedler 1979): draw at the peak rate, and keep each arrival in proportion to its rate.
        drawn = _uniform(until_ns / duration_ns(self.every) * (1 + self.swing), until_ns, rng)
        rate = 1 + self.swing * np.cos(2 * np.pi * ((drawn - peak) % period) / period)
        return drawn[rng.random(len(drawn)) * (1 + self.swing) < rate]


@dataclass(frozen=True)
class Bursts:
    """A two-state Markov-modulated Poisson process that alternates between quiet periods and bursts.

    The lengths of both are exponentially distributed. Durations are strings such as "5s", or numbers of seconds.

    Parameters
    ----------
    every : str or float
        The mean time between arrivals in a quiet period.
    burst_every : str or float
        The mean time between arrivals in a burst.
    quiet : str or float, default "50m"
        The mean length of a quiet period.
    burst : str or float, default "10m"
        The mean length of a burst.
    """

    every: Duration
    burst_every: Duration
    quiet: Duration = "50m"
    burst: Duration = "10m"

    def __post_init__(self) -> None:
        for name in ("every", "burst_every", "quiet", "burst"):
            duration_ns(getattr(self, name), f"Bursts, {name}", least_ns=1)

    def times(self, until_ns: int, rng: np.random.Generator) -> Ints:
        """Draw the arrival times of a run.

        Parameters
        ----------
        until_ns : int
            The end of the run, in nanoseconds.
        rng : numpy.random.Generator
            The random number generator.

        Returns
        -------
        ndarray of int64
            Sorted times in [0, until_ns).
        """
        means = duration_ns(self.quiet), duration_ns(self.burst)
        gaps = duration_ns(self.every), duration_ns(self.burst_every)
        cycles = until_ns / sum(means)
        BURSTS.check(cycles, "Bursts, until / (quiet + burst)")
        PODS.check(cycles * (means[0] / gaps[0] + means[1] / gaps[1]), "expected arrivals (until / every)")
        parts, start, bursting = [], 0.0, False
        while start < until_ns:
            stop = min(start + rng.exponential(means[bursting]), float(until_ns))
            parts.append(int(start) + _uniform((stop - start) / gaps[bursting], int(stop) - int(start), rng))
            start, bursting = stop, not bursting
        return np.concatenate(parts) if parts else np.zeros(0, dtype=np.int64)


@dataclass(frozen=True, eq=False)
class Replay:
    """Recorded arrival times.

    Parameters
    ----------
    at_ns : array_like of int
        Nanoseconds since the start of the run, in any order. Times at or after the end of the run are ignored.
        Timedeltas are accepted too, and so are datetimes, which the run places on its clock.
    """

    at_ns: npt.ArrayLike
    _sorted: Ints = field(init=False, repr=False)
    __k8slab_dates__: Dates | None = field(default=None, init=False, repr=False)
    __k8slab_start_remedy__: ClassVar = 'Subtract "{0}" from its dates, or give its table in a scenario start = "{0}"'

    def __post_init__(self) -> None:
        kind = getattr(getattr(self.at_ns, "dtype", None), "kind", "")
        if kind in ("m", "M"):
            typed = np.asarray(self.at_ns, dtype=f"{kind}8[ns]")
            if kind == "M" and len(typed):
                seconds = typed.astype(np.int64) / SECOND_NS
                object.__setattr__(
                    self, "__k8slab_dates__", Dates.of_arrivals(float(seconds.min()), float(seconds.max()))
                )
            object.__setattr__(
                self, "at_ns", (typed - typed.min() if kind == "M" and len(typed) else typed).astype(np.int64)
            )
        times = np.sort(np.asarray(self.at_ns, dtype=np.int64))
        if len(times) and times[0] < 0:
            raise InputError(f"Replay: at_ns contains {times[0]:,}; expected 0 (the start of the run) or more")
        object.__setattr__(self, "_sorted", times)

    def __k8slab_from_date__(self, start_s: float) -> Replay:
        assert self.__k8slab_dates__ is not None
        return Replay(self._sorted + self.__k8slab_dates__.offset_ns(start_s))

    def times(self, until_ns: int, rng: np.random.Generator) -> Ints:
        """Return the recorded times that fall within a run.

        Parameters
        ----------
        until_ns : int
            The end of the run, in nanoseconds.
        rng : numpy.random.Generator
            Unused.

        Returns
        -------
        ndarray of int64
            Sorted times in [0, until_ns).
        """
        return self._sorted[: np.searchsorted(self._sorted, until_ns)]


ARRIVALS: Final = {"poisson": Poisson, "diurnal": Diurnal, "bursts": Bursts}


def _uniform(mean: float, until_ns: int, rng: np.random.Generator) -> Ints:
    """Draw a Poisson-distributed number of times, uniformly over [0, until_ns), and sort them."""
    PODS.check(mean, "expected arrivals (until / every)")
    return np.sort(rng.integers(0, max(until_ns, 1), size=int(rng.poisson(mean)) if until_ns > 0 else 0))
