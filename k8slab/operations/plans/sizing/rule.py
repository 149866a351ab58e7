"""The rule that turns samples of usage into a request: a percentile, a margin and a floor."""

import math
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

import numpy as np

from k8slab.domain.arrays import Floats
from k8slab.domain.cluster.resources import CPU, MEMORY
from k8slab.errors import InputError, UnknownName
from k8slab.units import Quantity, amount, format_amount
from k8slab.validation import check_number

type ByResource = float | Mapping[str, float]
type Floor = Mapping[str, Quantity]

RESOURCES: Final = (CPU, MEMORY)
# Requests are whole millicores and bytes. These are the units in a core and in a byte.
UNITS: Final = {CPU: 1000, MEMORY: 1}
_NAMES: Final = {CPU: "CPU", MEMORY: "memory"}
_HIGHEST: Final = 100
# A larger margin is far more likely a percentage than a share.
_MAX_MARGIN: Final = 4
_MIN_MEMORY_FLOOR: Final = 2**20
# The error of a product such as 0.9 * 1000 must not round a request up.
_DECIMALS: Final = 4


@dataclass(frozen=True)
class SizingRule:
    """The settings of each resource. `floor` is in millicores and bytes, and applies to each container."""

    percentile: Mapping[str, float]
    margin: Mapping[str, float]
    floor: Mapping[str, int]

    @classmethod
    def of(cls, percentile: ByResource = _HIGHEST, margin: ByResource = 0, floor: Floor | None = None) -> SizingRule:
        """Read the arguments of a plan. Raises InputError if one is invalid."""
        percentiles = _by_resource(percentile, "percentile", _HIGHEST)
        for value in percentiles.values():
            if check_number(value, "percentile", 0, _HIGHEST) <= 1:
                raise InputError(f"percentile={value!r}; expected a percentage above 1, such as 95")
        margins = _by_resource(margin, "margin", 0)
        for value in margins.values():
            if check_number(value, "margin", 0) > _MAX_MARGIN:
                raise InputError(f"margin={value!r}; expected a share up to {_MAX_MARGIN}, such as 0.15 for 15%")
        if not isinstance(floor, Mapping | None):
            raise InputError(f'floor={floor!r}; expected amounts by resource, as in {{"cpu": "10m", "memory": "64Mi"}}')
        quantities = _by_resource(floor or {}, "floor", 0)
        floors = {resource: amount(resource, value, f"floor, {resource}") for resource, value in quantities.items()}
        if min(floors.values()) < 0 or 0 < floors[MEMORY] < _MIN_MEMORY_FLOOR:
            raise InputError(f"floor={floor!r}; expected amounts of 0 or more, and memory with a unit, as in 64Mi")
        return cls(percentiles, margins, floors)

    def request(self, resource: str, samples: Floats) -> int:
        """Return the millicores or bytes for samples in cores or bytes, without the floor."""
        usage = float(np.percentile(samples, self.percentile[resource]))
        return math.ceil(round(usage * UNITS[resource] * (1 + self.margin[resource]), _DECIMALS))

    def describe(self) -> str:
        """Return the rule as a sentence."""
        if self == SizingRule.of():
            return "The new requests are the highest usage in the table, without a margin for peaks that it lacks."
        cpu, memory = (self._describe(resource) for resource in RESOURCES)
        return f"The new requests are {cpu}, and {memory}."

    def _describe(self, resource: str) -> str:
        text = f"the highest {_NAMES[resource]} usage"
        if self.percentile[resource] < _HIGHEST:
            text = f"percentile {self.percentile[resource]:g} of {_NAMES[resource]} usage"
        if self.margin[resource]:
            text += f" plus {100 * self.margin[resource]:g}%"
        if self.floor[resource]:
            text += f" (at least {format_amount(resource, self.floor[resource])})"
        return text


def _by_resource(value: Any, argument: str, default: float) -> dict[str, Any]:
    if not isinstance(value, Mapping):
        return dict.fromkeys(RESOURCES, value)
    for resource in value:
        if resource not in RESOURCES:
            raise UnknownName("resource", str(resource), RESOURCES, f"In {argument}.")
    return {resource: value.get(resource, default) for resource in RESOURCES}


def divided(total: int, weights: Mapping[str, int], limits: Mapping[str, int]) -> dict[str, int]:
    """Divide an amount in proportion to positive weights, into whole units that add up to it.

    A share stops at its limit, and the others take the rest.

    >>> divided(100, {"a": 1, "b": 1, "c": 1}, {}), divided(100, {"a": 1, "b": 1}, {"b": 10})
    ({'a': 33, 'b': 33, 'c': 34}, {'a': 90, 'b': 10})
    """
    shares = {}
    remaining_weight = sum(weights.values())
    # The shares that reach their limit soonest come first, so that the later shares get what they leave.
    for name in sorted(weights, key=lambda name: limits.get(name, math.inf) / weights[name]):
        shares[name] = min(total * weights[name] // remaining_weight, limits.get(name, total))
        total -= shares[name]
        remaining_weight -= weights[name]
    return {name: shares[name] for name in weights}
