"""The result of one conformance case, and comparison of JSON values."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any, Literal

Case = dict[str, Any]
Tier = Literal["A", "B", "C", "timed", "statistical"]


@dataclass(frozen=True)
class CaseResult:
    """The result of one case.

    passed      : whether everything that the tier requires matches
    tier        : "A" for pure functions and single rules; "B" for the state that a cluster agrees on; "C" for one
                  member, including every message; "timed" for B with tick-driven elections; "statistical" for a match
                  within a tolerance
    actual      : the observed values, in the schema of the expected values
    differences : a description of each mismatch; those that the tier does not require start with "beyond"
    """

    passed: bool
    tier: Tier
    actual: Any
    differences: list[str] = field(default_factory=list)


def compare_exactly(tier: Tier, expected: Any, actual: Any) -> CaseResult:
    """Return the outcome of a case that must match exactly."""
    mismatches = list(differences("", expected, actual))
    return CaseResult(not mismatches, tier, actual, mismatches)


def differences(path: str, expected: Any, actual: Any) -> Iterator[str]:
    """Yield a description of each difference between two JSON values."""
    if isinstance(expected, dict) and isinstance(actual, dict):
        for key in sorted(expected.keys() | actual.keys()):
            where = f"{path}.{key}" if path else str(key)
            if key not in actual:
                yield f"{where}: expected {expected[key]!r}, but it is missing"
            elif key not in expected:
                yield f"{where}: unexpected {actual[key]!r}"
            else:
                yield from differences(where, expected[key], actual[key])
    elif isinstance(expected, list) and isinstance(actual, list) and len(expected) == len(actual):
        for position, (expected_item, actual_item) in enumerate(zip(expected, actual, strict=True)):
            yield from differences(f"{path}[{position}]", expected_item, actual_item)
    elif type(expected) is not type(actual) or expected != actual:
        yield f"{path or 'value'}: expected {expected!r}, got {actual!r}"


def changed_fields(before: dict[str, Any], after: dict[str, Any]) -> dict[str, Any]:
    """Return the fields of `after` that are new or differ from `before`."""
    return {key: value for key, value in after.items() if key not in before or before[key] != value}
