"""The amounts that suggest a missing or a wrong unit, in tables and in arguments."""

from collections.abc import Iterator, Mapping
from decimal import Decimal
from typing import Any, Final

from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.cluster.resources import CPU, is_scalar, unit_of
from k8slab.domain.notices import warn_of_input
from k8slab.errors import InputError
from k8slab.units import Quantity, parse_quantity

MIN_PLAUSIBLE_BYTES: Final = 4 * 2**20
MAX_PLAUSIBLE_NODE_CORES: Final = 999
MAX_PLAUSIBLE_POD_CORES: Final = 199
# A pod can use several times its request, but from this multiple on, a wrong unit is more likely.
IMPLAUSIBLE_SHARE: Final = 10
PLAIN_CPU: Final = "Plain numbers are cores. Pass units={'cpu': 'm'} to RecordedUsage for millicores, or else 'cores'"


def is_implausible_amount(resource: str, value: float | Floats | Ints, max_cores: float) -> Any:
    """Return whether a value in cores or bytes, or each of an array, suggests a missing unit."""
    if unit_of(resource) == "bytes":
        return (value > 0) & (value < (2**20 if resource.startswith("hugepages") else MIN_PLAUSIBLE_BYTES))
    return (value > max_cores) & (resource == CPU)


def likely_memory_unit(number: float) -> str:
    """Return the unit that a plain number of memory probably has."""
    return "Gi" if number < 100 else "Mi"


def with_unit(resource: str, amount: int | float) -> Quantity:
    """Return an amount in millicores, bytes or devices as a quantity that `check_units` accepts."""
    if unit_of(resource) == "milli":
        return f"{amount}m"
    return f"{Decimal(str(amount)) / 1000:f}k" if is_implausible_amount(resource, amount, 0) else amount


def from_manifest(
    resource: str, quantity: Quantity, where: str, max_cores: float = MAX_PLAUSIBLE_POD_CORES
) -> Quantity:
    """Return a manifest's quantity so that `check_units` accepts it. An implausible one warns, and keeps its value."""
    doubt = next(_doubts({resource: quantity}, where, max_cores), None)
    if doubt is None:
        return quantity
    warn_of_input(doubt)
    return with_unit(resource, float(parse_quantity(quantity) * (1000 if resource == CPU else 1)))


def check_units(quantities: Mapping[str, Quantity], where: str, max_cores: float = MAX_PLAUSIBLE_POD_CORES) -> None:
    """Raise InputError for a quantity of CPU, memory or storage that is implausible, unless it has a fitting unit."""
    if doubts := list(_doubts(quantities, where, max_cores)):
        raise InputError(doubts[0])


def _doubts(quantities: Mapping[str, Quantity], where: str, max_cores: float) -> Iterator[str]:
    for resource, quantity in quantities.items():
        value = float(parse_quantity(quantity))
        if is_scalar(resource) or not is_implausible_amount(resource, value, max_cores):
            continue
        text = str(quantity).strip()
        is_plain = not text[-1].isalpha()
        meaning = f"{where}, {resource}={text} means {value:,.10g}"
        if resource == CPU:
            if is_plain:
                yield f'{meaning} cores. Write "{text}m" for millicores, or "{1000 * value:.0f}m" for cores.'
        elif is_plain:
            yield f'{meaning} bytes. Add a unit, as in "{text}{likely_memory_unit(value)}".'
        elif text.endswith("m"):
            yield f'{meaning} bytes, because the unit m is milli. Did you mean "{text[:-1]}Mi"?'
