"""Hashes of code and data, by which a sweep decides whether a stored run is still valid.

A hash covers everything that a value refers to, and is the same in every process. The user's functions count by their
bytecode, which is what runs even if the file has changed since. Functions of installed packages count by name.
`policies.source_code.code_hash` differs: it ignores the content of objects, and stored manifests depend on its value.
"""

from __future__ import annotations

import dataclasses
import functools
import hashlib
import types
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path, PurePath
from typing import Any

import numpy as np
import pandas as pd

import k8slab
from k8slab.datasets import Cluster, Workload
from k8slab.experiments.runtime.run import Run
from k8slab.policies.node_plugins.function import NodeFunction
from k8slab.policies.source_code import is_user_module, values_read

_SCALARS = (type(None), bool, int, float, complex, str, bytes, range, PurePath, np.generic, np.dtype)


class Fingerprinter:
    """Hashes values, each only once. `sources` collects the origins of the clusters and workloads among them."""

    def __init__(self) -> None:
        self.sources: set[str] = set()
        # The value is kept so that its id is not reused.
        self._known: dict[int, tuple[object, str]] = {}

    def digest(self, value: Any) -> str:
        """Return the hash of a value."""
        if isinstance(value, _SCALARS):
            return _hash([repr(value.item() if isinstance(value, np.generic) else value)])
        if id(value) not in self._known:
            self._known[id(value)] = value, "cycle"
            try:
                parts = list(self._parts(value))
            except RecursionError:  # the far end of a very deep structure counts only by its type
                parts = []
            self._known[id(value)] = value, _hash([type(value).__qualname__, *parts])
        return self._known[id(value)][1]

    def dependencies(self, function: Callable[..., Any]) -> dict[str, str]:
        """Return the hashes of a function and of each value that it reads, under names that suit a message."""
        if not isinstance(function, types.FunctionType):
            return {"the function or its arguments": self.digest(function)}
        values = {f"{name!r}": self.digest(value) for name, value in sorted(values_read(function).items())}
        defaults = self.digest((function.__defaults__, function.__kwdefaults__))
        return {"the function's code": self.digest(function.__code__), "a default argument": defaults, **values}

    def _parts(self, value: Any) -> Iterable[str]:
        match value:
            case Cluster() | Workload():
                self.sources.add(value.source)
                return [value.content_hash()]
            case Run():
                return [self.digest(value.manifest())]
            case np.ndarray() if value.dtype != object:
                return [str(value.dtype), str(value.shape), hashlib.sha256(value.tobytes()).hexdigest()]
            case np.ndarray() | pd.Series() | pd.Index():
                return self._sequence_parts(value)
            case pd.DataFrame():
                return [self.digest(value.index), *(self.digest(item) for item in value.items())]
            case Mapping():
                return sorted(self.digest(key) + self.digest(item) for key, item in value.items())
            case set() | frozenset():
                return sorted(map(self.digest, value))
            case list() | tuple():
                return map(self.digest, value)
            case _:
                return self._code_parts(value)

    def _sequence_parts(self, values: Any) -> Iterator[str]:
        if isinstance(values, pd.Series):
            yield self.digest(values.index)
        array = np.asarray(values)
        yield self.digest(array.tolist() if array.dtype == object else array)

    def _code_parts(self, value: Any) -> Iterable[str]:
        match value:
            case types.CodeType():
                return map(self.digest, (value.co_code, value.co_consts, value.co_names, value.co_varnames))
            case types.FunctionType() if is_user_module(value.__module__):
                return map(self.digest, self.dependencies(value).items())
            case types.FunctionType():
                # A decorator from a library wraps the user's function.
                return [value.__module__, value.__qualname__, self.digest(getattr(value, "__wrapped__", None))]
            case types.MethodType():
                return map(self.digest, (value.__func__, value.__self__))
            case types.ModuleType():
                return [value.__name__]
            case type() if is_user_module(value.__module__):
                return map(self.digest, (value.__bases__, _class_members(value)))
            case type():
                return [value.__module__, value.__qualname__]
            case _:
                return map(self.digest, (type(value), _state(value)))


def package_digest() -> str:
    """Return a hash of k8slab's source and of NumPy's version, which determines the random numbers."""
    files = sorted(Path(k8slab.__file__).parent.rglob("*.py"))
    return _hash([k8slab.__version__, np.__version__, *(file_digest(file) for file in files)])


def file_digest(path: str | Path) -> str:
    """Return the hash of a file's content; empty if it cannot be read."""
    try:
        status = Path(path).stat()
        return _file_digest(Path(path), status.st_ino, status.st_size, status.st_ctime_ns)
    except OSError:
        return ""


@functools.lru_cache(maxsize=4096)
def _file_digest(path: Path, *_version: int) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()[:32]


def _hash(parts: Iterable[str]) -> str:
    return hashlib.sha256("\0".join(parts).encode(errors="backslashreplace")).hexdigest()[:32]


def _class_members(kind: type) -> dict[str, Any]:
    """Return the methods and constants of a class, without the bookkeeping that Python adds."""
    return {
        name: member
        for name, member in vars(kind).items()
        if isinstance(member, types.FunctionType) or not name.startswith(("__", "_abc_"))
    }


def _state(value: Any) -> Any:
    """Return what determines the behavior of an object, without its caches."""
    if isinstance(value, NodeFunction):
        return value.function, value.name, value.declared
    for wrapped in ("py_func", "__wrapped__", "fget"):  # numba, decorators and properties
        if hasattr(type(value), wrapped) or wrapped in getattr(value, "__dict__", ()):
            return getattr(value, wrapped)
    if isinstance(value, functools.cached_property):
        return value.func
    if dataclasses.is_dataclass(value):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value) if field.init}
    try:
        reduced = value.__reduce_ex__(4)
    except Exception:  # a lock, a file or a connection, which is not data
        return None
    if isinstance(reduced, str):
        return reduced
    return [_without_caches(type(value), list(part) if isinstance(part, Iterator) else part) for part in reduced]


def _without_caches(kind: type, state: Any) -> Any:
    if not isinstance(state, dict):
        return state
    cached = {name for name in state if isinstance(getattr(kind, str(name), None), functools.cached_property)}
    return {name: item for name, item in state.items() if name not in cached}
