"""Checks of arguments, with one form of error message.

`where` names the argument, including its owner if it has one: `"Deployment 'web': replicas"`.
"""

import math
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from numbers import Integral, Real
from typing import Any, Final, TypeGuard

from k8slab.errors import InputError

MAX_SEED: Final = 2**63 - 1


def is_integer(value: object) -> TypeGuard[int]:
    """Return whether `value` is a Python or NumPy integer. A bool is not."""
    return isinstance(value, Integral) and not isinstance(value, bool)


def is_number(value: object) -> bool:
    """Return whether `value` is a Python or NumPy real number. A bool is not."""
    return isinstance(value, Real) and not isinstance(value, bool)


def check_integer(value: Any, where: str, minimum: int | None = None, maximum: int | None = None) -> int:
    """Return `value` as an int. Raises InputError unless it is an integer within the inclusive bounds."""
    if not (is_integer(value) and _within(value, minimum, maximum)):
        raise InputError(f"{where}={value!r}; expected an integer{_describe_bounds(minimum, maximum)}")
    return int(value)


def check_number(value: Any, where: str, minimum: int | None = None, maximum: int | None = None) -> float:
    """Return `value` as a float. Raises InputError unless it is a finite number within the inclusive bounds."""
    if not (is_number(value) and -math.inf < value < math.inf and _within(value, minimum, maximum)):
        raise InputError(f"{where}={value!r}; expected a number{_describe_bounds(minimum, maximum)}")
    return float(value)


def check_positive(value: Any, where: str, *, allow_infinity: bool = False) -> float:
    """Return `value` as a float. Raises InputError unless it is a number above 0."""
    if not (is_number(value) and value > 0 and (allow_infinity or value < math.inf)):
        raise InputError(f"{where}={value!r}; expected a number above 0")
    return float(value)


def check_seed(seed: object) -> int:
    """Return `seed` as an int. Raises InputError unless it is an integer from 0 to 2**63 - 1."""
    return check_integer(seed, "seed", 0, MAX_SEED)


def check_unique(names: Iterable[object], plural: str, remedy: str = "expected unique names") -> None:
    """Raise InputError for the first name that occurs more than once. `plural` says what is named, such as "faults"."""
    for name, count in Counter(map(str, names)).items():
        if count > 1:
            raise InputError(f"two {plural} are named {name!r}; {remedy}")


@contextmanager
def error_context(where: object) -> Iterator[None]:
    """Put `where` before the message of an InputError of the block."""
    try:
        yield
    except InputError as error:
        raise InputError(f"{where}: {error}") from error


def _within(value: float, minimum: int | None, maximum: int | None) -> bool:
    return (minimum is None or value >= minimum) and (maximum is None or value <= maximum)


def _describe_bounds(minimum: int | None, maximum: int | None) -> str:
    if maximum is None:
        return "" if minimum is None else f", {minimum} or more"
    return f", {maximum} or less" if minimum is None else f" from {minimum} to {maximum}"


def check_custom_metrics(metrics: Any) -> None:
    """Raise InputError unless the argument `metrics` is None, or holds functions by name."""
    try:
        is_valid = all(map(callable, dict(metrics or {}).values()))
    except TypeError, ValueError:
        is_valid = False
    if not is_valid:
        raise InputError(
            "metrics must map names to functions that take the result of a run and return a number. To choose among "
            "the existing metrics, pass their names as metric=[...]"
        )
