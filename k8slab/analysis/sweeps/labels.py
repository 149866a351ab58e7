"""Parameter values as text."""

from __future__ import annotations

from collections.abc import Mapping

# A number or string as it is, or the name of any other value.
Label = str | int | float | bool


def label_text(label: Label) -> str:
    """Return a label for display, without floating-point noise."""
    return f"{label:.10g}" if isinstance(label, float) else str(label)


def describe_combination(labels: Mapping[str, Label]) -> str:
    """Return a combination as text.

    >>> describe_combination({"policy": "best-fit", "weight": 0.1 + 0.2})
    'policy=best-fit, weight=0.3'
    """
    return ", ".join(f"{name}={label_text(label)}" for name, label in labels.items())
