"""The text by which manifests identify the inputs of a run."""

from __future__ import annotations

from dataclasses import fields
from typing import Any


def repr_without_default(value: Any, name: str) -> str:
    """Return the repr of a dataclass, without one field if it has its default.

    Runs that do not use a newer field thus keep the manifest that earlier releases gave them.
    """
    shown = [item for item in fields(value) if item.repr]
    shown = [item for item in shown if item.name != name or getattr(value, name) != item.default]
    arguments = ", ".join(f"{item.name}={getattr(value, item.name)!r}" for item in shown)
    return f"{type(value).__qualname__}({arguments})"
