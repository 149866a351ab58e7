"""Comparison of computed results with recorded results. Only recorded keys are compared."""

import json
import math
from collections.abc import Iterator, Mapping
from typing import Any, Final

from k8slab.conformance.runner import Difference
from k8slab.errors import QuantityError
from k8slab.units import parse_quantity

# Relative tolerances, because recorded values were printed with few digits.
_TOLERANCE_BY_KIND: Final = {"utilization": 0.01}
_DEFAULT_TOLERANCE: Final = 1e-6
# These keys hold sets, written as lists.
_SETS: Final = ("taints", "no_execute", "disrupted_pods")
# These keys hold quantities, so 1Gi equals 1024Mi.
_AMOUNTS: Final = ("usage", "used_after", "requests", "limits", "result")


def differences(expected: Mapping[str, Any], actual: Mapping[str, Any], kind: str) -> Iterator[Difference]:
    """Yield a difference for each recorded value that is missing from `actual` or does not match."""
    for key, recorded in expected.items():
        if key not in actual:
            yield Difference(key, _text(recorded), "nothing")
        else:
            yield from _differences(recorded, actual[key], key, kind)
    if "error" in actual and "error" not in expected:
        yield Difference("error", "none", str(actual["error"]))


def _differences(recorded: Any, got: Any, path: str, kind: str) -> Iterator[Difference]:
    top = path.split("/")[0]
    if top in _SETS and isinstance(recorded, list) and isinstance(got, list):
        recorded = sorted(recorded, key=_text)
        got = sorted(got, key=_text)
    if isinstance(recorded, dict) and isinstance(got, dict) and (top in _AMOUNTS or recorded.keys() == got.keys()):
        for key in sorted({*recorded, *got}):
            if key in recorded and key in got:
                yield from _differences(recorded[key], got[key], f"{path}/{key}", kind)
            else:
                yield Difference(f"{path}/{key}", _text(recorded.get(key)), _text(got.get(key)))
    elif not _equal(recorded, got, top, kind):
        yield Difference(path, _text(recorded), _text(got))


def _equal(recorded: Any, got: Any, top: str, kind: str) -> bool:
    """Return whether two values match. `top` is the top-level key that holds them, and `kind` is the kind of case."""
    if isinstance(recorded, bool) or isinstance(got, bool):  # True must not equal 1.
        return recorded is got
    if isinstance(recorded, list) and isinstance(got, list):
        return len(recorded) == len(got) and all(_equal(a, b, top, kind) for a, b in zip(recorded, got, strict=True))
    if isinstance(recorded, float) or isinstance(got, float):
        relative = _TOLERANCE_BY_KIND.get(kind, _DEFAULT_TOLERANCE)
        return _is_number(recorded) and _is_number(got) and math.isclose(recorded, got, rel_tol=relative)
    if top in _AMOUNTS and isinstance(recorded, str) and isinstance(got, str):
        return _same_amount(recorded, got)
    return bool(recorded == got)


def _same_amount(recorded: str, got: str) -> bool:
    try:
        return parse_quantity(recorded) == parse_quantity(got)
    except QuantityError:
        return recorded == got


def _is_number(value: Any) -> bool:
    return isinstance(value, int | float)


def _text(value: Any) -> str:
    return json.dumps(value, sort_keys=True)
