"""Arithmetic on resource lists, which map resource names to amounts.

Based on apiserver/pkg/quota/v1/resources.go. A missing resource differs from an amount of 0: a quota does not
constrain resources that it does not list.
"""

from collections.abc import Collection, Mapping
from fractions import Fraction

type Amount = Fraction | int
type ResourceList = Mapping[str, Amount]


def equals(a: ResourceList, b: ResourceList) -> bool:
    """Return whether both lists have the same resources and amounts."""
    return a.keys() == b.keys() and all(a[name] == b[name] for name in a)


def exceeded(a: ResourceList, b: ResourceList) -> list[str]:
    """Return the resources in both lists for which `a` is greater than `b`."""
    return sorted(name for name in a if name in b and a[name] > b[name])


def maximum(a: ResourceList, b: ResourceList) -> dict[str, Amount]:
    """Return the larger amount of each resource in either list."""
    return {name: max(a.get(name, b.get(name, 0)), b.get(name, a.get(name, 0))) for name in {**a, **b}}


def add(a: ResourceList, b: ResourceList) -> dict[str, Amount]:
    """Return the sum for each resource in either list."""
    return {name: a.get(name, 0) + b.get(name, 0) for name in {**a, **b}}


def subtract(a: ResourceList, b: ResourceList) -> dict[str, Amount]:
    """Return the difference for each resource in either list."""
    return {name: a.get(name, 0) - b.get(name, 0) for name in {**a, **b}}


def subtract_floor_zero(a: ResourceList, b: ResourceList) -> dict[str, Amount]:
    """Return the difference, with negative amounts replaced by 0."""
    return {name: max(0, amount) for name, amount in subtract(a, b).items()}


def remove_zeros(a: ResourceList) -> dict[str, Amount]:
    """Return the list without its zero amounts."""
    return {name: amount for name, amount in a.items() if amount != 0}


def negative(a: ResourceList) -> list[str]:
    """Return the resources with a negative amount."""
    return sorted(name for name, amount in a.items() if amount < 0)


def format_amount(amount: Amount) -> str:
    """Format an amount for a message.

    >>> format_amount(Fraction(1, 10)), format_amount(2**30)
    ('0.1', '1,073,741,824')
    """
    return f"{int(amount):,}" if amount == int(amount) else f"{float(amount):g}"


def mask(a: ResourceList, names: Collection[str]) -> dict[str, Amount]:
    """Return only the resources in `names`."""
    return {name: amount for name, amount in a.items() if name in names}
