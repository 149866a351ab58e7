"""The check of an argument that takes one of the Raft API's models or setups."""

from __future__ import annotations

from dataclasses import fields
from typing import Any

from k8slab.errors import InputError


def check_component(value: object, kind: Any, argument: str) -> None:
    """Raise InputError unless a value is an instance of the dataclass `kind`, or has all its fields."""
    if not isinstance(value, kind) and not all(hasattr(value, field.name) for field in fields(kind)):
        raise InputError(f"{argument} is {value!r}; expected k8slab.raft.{kind.__name__}(...)")
