"""Serialize frozen dataclasses to and from JSON, for structured table cells and files."""

import json
from collections.abc import Mapping
from dataclasses import MISSING, Field, fields, is_dataclass
from functools import lru_cache
from types import UnionType
from typing import Any, get_args, get_origin, get_type_hints

from k8slab.files.documents import parse_json


def to_json(value: object) -> str:
    """Serialize a value to one line of JSON, omitting fields that have their default value.

    >>> from k8slab.domain.cluster.pod_spec import HostPort, PodSpec
    >>> to_json(PodSpec(ports=(HostPort(80),)))
    '{"ports":[{"port":80}]}'
    """
    return json.dumps(_encode(value), separators=(",", ":"), ensure_ascii=False)


def from_json(kind: Any, text: str) -> Any:
    """Parse the output of `to_json` as a dataclass, or a tuple or mapping of them. Raises ValueError on a mismatch.

    >>> from k8slab.domain.cluster.pod_spec import PodSpec
    >>> from_json(PodSpec, '{"gates":["quota"]}').gates
    ('quota',)
    """
    return from_parsed_json(kind, parse_json(text, "the value"))


def _encode(value: object) -> Any:
    if is_dataclass(value) and not isinstance(value, type):
        values = [(field, getattr(value, field.name)) for field in _fields(type(value))]
        return {field.name: _encode(part) for field, part in values if part != _default(field)}
    if isinstance(value, Mapping):
        return {key: _encode(item) for key, item in value.items()}
    return [_encode(item) for item in value] if isinstance(value, tuple) else value


def from_parsed_json(kind: Any, data: Any) -> Any:
    """Validate a parsed JSON value against a type annotation, and convert it."""
    origin, parts = get_origin(kind), get_args(kind)
    if origin is UnionType:
        return from_parsed_json(next((part for part in parts if type(data) is part), parts[0]), data)
    if origin is tuple:
        return _decode_tuple(parts, data)
    if is_dataclass(kind):
        return _decode_dataclass(kind, data)
    if isinstance(origin, type) and issubclass(origin, Mapping):
        return {key: from_parsed_json(parts[1], item) for key, item in _check_type(dict, data).items()}
    return _check_type(kind, data)


def _decode_tuple(parts: tuple[Any, ...], data: Any) -> tuple[Any, ...]:
    items = _check_type(list, data)
    kinds = [parts[0]] * len(items) if parts[-1] is Ellipsis else parts
    if len(kinds) != len(items):
        raise ValueError(f"{len(items)} values; expected {len(kinds)}")
    return tuple(from_parsed_json(kind, item) for kind, item in zip(kinds, items, strict=True))


def _decode_dataclass(kind: Any, data: Any) -> Any:
    content, hints = _check_type(dict, data), _hints(kind)
    unknown = set(content) - {field.name for field in _fields(kind)}
    missing = {field.name for field in _fields(kind) if _default(field) is MISSING} - set(content)
    if unknown or missing:
        raise ValueError(f"{kind.__name__} has unknown fields {sorted(unknown)} and missing fields {sorted(missing)}")
    return kind(**{name: from_parsed_json(hints[name], item) for name, item in content.items()})


def _check_type[T](kind: type[T], data: Any) -> T:
    if type(data) is not kind:  # rejects a bool in place of an int
        raise ValueError(f"found a value of type {type(data).__name__}; expected {kind.__name__}")
    return data


@lru_cache
def _fields(kind: type[Any]) -> tuple[Field[Any], ...]:
    return tuple(field for field in fields(kind) if field.init)


@lru_cache
def _hints(kind: type[Any]) -> dict[str, Any]:
    return get_type_hints(kind)


def _default(field: Field[Any]) -> Any:
    return field.default_factory() if field.default_factory is not MISSING else field.default
