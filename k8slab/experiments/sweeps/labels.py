"""The labels by which tables show the values of a sweep's parameter."""

import math
import textwrap
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import fields, is_dataclass
from enum import Enum
from pathlib import PurePath
from types import MethodType
from typing import Any, Final

import numpy as np

from k8slab._user_code.algorithm import Algorithm
from k8slab._user_code.fingerprint import stable_repr
from k8slab._user_code.redaction import Opaque, redacted_value
from k8slab.analysis.trials.labels import Label
from k8slab.application.jobs.queue_policy import QUEUES
from k8slab.errors import InputError
from k8slab.policies import ALL_POLICY_NAMES

_MAX_WIDTH: Final = 60
_MAX_DEPTH: Final = 4
_BUILT_IN_NAMES: Final = frozenset({*ALL_POLICY_NAMES, *QUEUES})


def distinct_labels(name: str, values: Sequence[Any]) -> list[Label]:
    """Label the values of the parameter `name`. Those that a name or a short text cannot tell apart show their fields.

    Different objects that still have the same label are numbered.
    """
    plain = list(map(label_of, values))
    counts = Counter(plain)
    is_cut = any(_name_of(value) is None and len(_text(value)) > _MAX_WIDTH for value in values)
    unclear = [
        position
        for position, value in enumerate(values)
        if not _is_plain(value) and (counts[plain[position]] > 1 or (is_cut and _name_of(value) is None))
    ]
    by_difference = dict(zip(unclear, _by_difference([values[position] for position in unclear]), strict=True))
    labels: dict[Label, Any] = {}
    for position, value in enumerate(values):
        label = by_difference.get(position) or plain[position]
        if label in labels:
            if value is labels[label] or np.isscalar(value):
                raise InputError(f"the value {label!r} of {name!r} is listed twice; remove one of them")
            label = f"{label} #{position + 1}"
        labels[label] = value
    return list(labels)


def label_of(value: Any) -> Label:
    """Return a number or string unchanged, and a name or a short description for any other value."""
    if isinstance(value, np.generic):
        value = value.item()
    if isinstance(value, int | str) and not isinstance(value, Enum):
        return value
    if isinstance(value, float) and math.isfinite(value):
        return float(value)
    if isinstance(value, PurePath):
        return str(value)
    return _name_of(value) or textwrap.shorten(_text(value), _MAX_WIDTH, placeholder="...")


def label_among(value: Any, labels: Sequence[Label]) -> Label:
    """Return the label that a value has got among others, or else its `label_of`."""
    if (plain := label_of(value)) in labels or _is_plain(value):
        return plain
    entries = [f"{path}={text}" for path, text in _fields(value).items()]
    for label in labels:
        shown = [entry for entry in entries if f"{entry}," in f"{str(label).removesuffix(')')},"]
        if label == f"{_title(value)}({', '.join(shown)})":
            return label
    return plain


def _is_plain(value: Any) -> bool:
    return np.isscalar(value) or isinstance(value, PurePath)


def _name_of(value: Any) -> str | None:
    if isinstance(value, MethodType):
        return Algorithm(value).name
    names = (getattr(value, attribute, None) for attribute in ("title", "name", "__name__"))
    return next((name for name in names if isinstance(name, str)), None)


def _title(value: Any) -> str:
    return _name_of(value) or type(value).__name__


def _text(value: Any) -> str:
    return stable_repr(redacted_value(value, shown=_BUILT_IN_NAMES))


def _by_difference(values: Sequence[Any]) -> Iterator[str]:
    """Yield the title of each value, with the fields in which those of that title differ. "" if nothing tells."""
    described = [(_title(value), _fields(value)) for value in values]
    sizes = Counter(title for title, _ in described)
    counts = Counter((title, *entry) for title, entries in described for entry in entries.items())
    for title, entries in described:
        differing = [f"{path}={text}" for path, text in entries.items() if counts[title, path, text] < sizes[title]]
        if differing:
            yield f"{title}({', '.join(differing)})"
        else:
            yield title if sizes[title] == 1 < len(sizes) else ""


def _fields(value: Any) -> dict[str, str]:
    """Return the text of each field, by a path such as "arrivals.every" or "[2]"."""
    owner = value.__self__ if isinstance(value, MethodType) else value
    found = _leaves(redacted_value(owner, shown=_BUILT_IN_NAMES), "", depth=0)
    return {path.removeprefix("."): text for path, text in found if path}


def _leaves(value: Any, path: str, depth: int) -> Iterator[tuple[str, str]]:
    if isinstance(value, Mapping):
        parts = {f"[{key}]": item for key, item in value.items()}
    elif isinstance(value, list | tuple):
        parts = {f"[{position}]": item for position, item in enumerate(value)}
    elif is_dataclass(value) and not type(value).__module__.startswith("k8slab.datasets."):
        parts = {f".{field.name}": getattr(value, field.name, None) for field in fields(value) if field.repr}
    elif type(value).__module__.startswith("k8slab.") or isinstance(value, Opaque | Enum) or callable(value):
        parts = {}
    else:
        parts = {f".{name}": item for name, item in getattr(value, "__dict__", {}).items()}
    if not parts or depth == _MAX_DEPTH:
        yield path, value if isinstance(value, str) else str(label_of(value) if callable(value) else _short(value))
        return
    for key, item in parts.items():
        yield from _leaves(item, path + key, depth + 1)


def _short(value: Any) -> str:
    return textwrap.shorten(stable_repr(value), _MAX_WIDTH, placeholder="...")
