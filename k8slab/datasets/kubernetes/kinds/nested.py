"""Search an object of any kind, whose pod templates can be at any depth."""

from collections.abc import Iterator, Mapping
from typing import Any


def nested_fields(value: Any) -> list[tuple[str, Any]]:
    """Return the name and the value of each field of a parsed object, and of all objects within it."""
    fields: list[tuple[str, Any]] = []
    _collect_fields(value, fields)
    return fields


def _collect_fields(value: Any, fields: list[tuple[str, Any]]) -> None:
    # A what-if answer searches thousands of pods. Nested generators, and the test for Mapping, would be slow.
    if isinstance(value, list):
        for item in value:
            _collect_fields(item, fields)
    elif type(value) is dict or isinstance(value, Mapping):
        for field in value.items():
            fields.append(field)
            if type(field[1]) is not str:
                _collect_fields(field[1], fields)


def metadata_keys(content: Any) -> Iterator[str]:
    """Yield the keys of the labels and annotations of an object and of the templates that it holds."""
    for name, value in nested_fields(content):
        if name in ("labels", "annotations") and isinstance(value, Mapping):
            yield from map(str, value)


def list_items(content: Any, name: str) -> list[Any]:
    """Return the items of all lists of one name in an object, such as its containers."""
    return [item for key, value in nested_fields(content) if key == name and isinstance(value, list) for item in value]
