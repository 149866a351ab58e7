"""Search an object of any kind, whose pod templates can be at any depth."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any


def nested_fields(value: Any) -> Iterator[tuple[str, Any]]:
    """Yield the name and the value of each field of a parsed object, and of all objects within it."""
    if isinstance(value, list):
        for item in value:
            yield from nested_fields(item)
    elif isinstance(value, Mapping):
        for key, child in value.items():
            yield key, child
            yield from nested_fields(child)


def metadata_keys(content: Any) -> Iterator[str]:
    """Yield the keys of the labels and annotations of an object and of the templates that it holds."""
    for name, value in nested_fields(content):
        if name in ("labels", "annotations") and isinstance(value, Mapping):
            yield from map(str, value)


def list_items(content: Any, name: str) -> list[Any]:
    """Return the items of all lists of one name in an object, such as its containers."""
    return [item for key, value in nested_fields(content) if key == name and isinstance(value, list) for item in value]
