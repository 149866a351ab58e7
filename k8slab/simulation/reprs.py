"""The text by which manifests identify the inputs of a run."""

from dataclasses import fields
from typing import Any


def repr_without_default(value: Any, *names: str) -> str:
    """Return the repr of a dataclass, without those of the named fields that have their defaults.

    Runs that do not use a newer field thus keep the manifest that earlier releases gave them.
    """
    shown = [item for item in fields(value) if item.repr]
    shown = [item for item in shown if item.name not in names or getattr(value, item.name) != item.default]
    arguments = ", ".join(f"{item.name}={getattr(value, item.name)!r}" for item in shown)
    return f"{type(value).__qualname__}({arguments})"
