"""Base class of all faults, and validation of their fields."""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import Any, ClassVar, Final

import numpy as np

from k8slab.errors import InputError
from k8slab.simulation.health.fault_times import PERMANENT_NS, FaultTargets, FaultTimes, Weibull, combine_faults
from k8slab.units import duration_ns, is_permanent

# The fields that say how long a fault lasts. Only these can be permanent.
_LENGTHS: Final = ("repair", "duration")


@dataclass(frozen=True, kw_only=True)
class Fault:
    """Base class of fault specifications. All parameters are keyword-only.

    Parameters
    ----------
    name : str, optional
        Name of the fault in frames and of its random stream. Defaults to `kind`. Faults with the same name would
        draw the same numbers, so names must be unique within a run.
    enabled : bool, default True
        If False, the fault is omitted. This does not change the draws of other faults.

    Attributes
    ----------
    kind : str
        Name of the fault type in a scenario's ``[[fault]]`` table.
    """

    kind: ClassVar[str]
    name: str = ""
    enabled: bool = True

    def __post_init__(self) -> None:
        if not self.name:
            object.__setattr__(self, "name", self.kind)
        if not isinstance(self.enabled, bool):
            raise InputError(f"{self.where('enabled')}: {self.enabled!r}; expected true or false")
        if isinstance(nodes := getattr(self, "nodes", None), Mapping):
            check_labels(nodes, self.where("nodes"))
        self.check()

    def check(self) -> None:
        """Validate the fields.

        Raises
        ------
        InputError
            If a field is invalid.
        """

    def draw(self, targets: FaultTargets, until_ns: int, rng: np.random.Generator) -> FaultTimes:
        """Draw the node faults of a run. Pod faults return an empty result.

        Parameters
        ----------
        targets : FaultTargets
            The nodes that can be affected.
        until_ns : int
            End of the run, in nanoseconds. Only faults that start before this time are returned.
        rng : numpy.random.Generator
            Source of random numbers.

        Returns
        -------
        FaultTimes
            One row per fault and affected node.
        """
        return combine_faults([])

    def where(self, key: str) -> str:
        """Return the location of field `key`, for error messages."""
        return f"fault {self.name!r}, {key}"

    def ns(self, key: str, *, least_ns: int = 1) -> int:
        """Return the duration field `key` in nanoseconds. Raises InputError if it is below `least_ns`."""
        if self._lasts_for_good(key):
            return PERMANENT_NS
        return _span_ns(getattr(self, key), self.where(key), least_ns)

    def weibull(self, mean: str, shape: str = "") -> Weibull:
        """Return the Weibull distribution defined by the fields named `mean` and `shape`; by default exponential."""
        mean_ns = self.ns(mean)
        value = check_weibull_shape(getattr(self, shape), self.where(shape)) if shape else 1.0
        # Shape 0 makes the length constant. Any other shape would let some permanent faults end.
        return Weibull(mean_ns, 0.0 if self._lasts_for_good(mean) else value)

    def _lasts_for_good(self, key: str) -> bool:
        return key in _LENGTHS and is_permanent(getattr(self, key))

    def ns_range(self, key: str) -> tuple[int, int]:
        """Return (min, max) in nanoseconds for field `key`, which holds one duration or a pair."""
        value = getattr(self, key)
        ends = tuple(value) if isinstance(value, list | tuple) else (value, value)
        if len(ends) != 2:
            raise InputError(f"{self.where(key)}: {value!r}; expected a duration or a (min, max) pair")
        low, high = (duration_ns(end, self.where(key), least_ns=1) for end in ends)
        if low > high:
            raise InputError(f"{self.where(key)}: minimum {ends[0]!r} is above maximum {ends[1]!r}")
        return low, high


def _span_ns(value: Any, where: str, least_ns: int) -> int:
    return (
        _cached_ns(value, where, least_ns) if isinstance(value, str) else duration_ns(value, where, least_ns=least_ns)
    )


# Cached because it is called for every added node, and parsing a string takes as long as a draw.
@lru_cache(maxsize=1024)
def _cached_ns(text: str, where: str, least_ns: int) -> int:
    return duration_ns(text, where, least_ns=least_ns)


def has_labels(labels: Mapping[str, str], wanted: Mapping[str, str]) -> bool:
    """Return whether a node's labels include all the wanted ones."""
    return wanted.items() <= labels.items()


def check_labels(value: Any, where: str) -> None:
    if not isinstance(value, Mapping) or not all(isinstance(text, str) for item in value.items() for text in item):
        raise InputError(f'{where}: {value!r}; expected node labels and their values as text, such as {{"pool": "a"}}')


def check_number(value: Any, where: str) -> float:
    if isinstance(value, bool) or not isinstance(value, int | float):
        raise InputError(f"{where}: {value!r}; expected a number")
    return float(value)


def check_weibull_shape(value: Any, where: str) -> float:
    if not 0 <= check_number(value, where) <= 100 or 0 < check_number(value, where) < 0.05:
        raise InputError(f"{where}: {value!r}; expected a Weibull shape from 0.05 to 100, or 0 for a constant")
    return check_number(value, where)


def check_factor(value: Any, where: str) -> float:
    if not 1 <= check_number(value, where) < float("inf"):
        raise InputError(f"{where}: {value!r}; expected a factor of 1 or more")
    return check_number(value, where)


def check_probability(value: Any, where: str) -> float:
    if not 0 <= check_number(value, where) <= 1:
        raise InputError(f"{where}: {value!r}; expected a probability from 0 to 1")
    return check_number(value, where)


def check_probability_below_one(value: Any, where: str) -> float:
    if not 0 <= check_number(value, where) < 1:
        raise InputError(f"{where}: {value!r}; expected a probability of at least 0 and less than 1")
    return check_number(value, where)
