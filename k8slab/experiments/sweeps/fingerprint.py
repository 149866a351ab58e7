"""Hashes of code and data, by which a sweep decides whether a stored run is still valid."""

import functools
import hashlib
import marshal
import math
from collections.abc import Iterable, Mapping
from dataclasses import fields, is_dataclass
from enum import Enum
from importlib import metadata
from pathlib import Path
from types import FunctionType, NoneType
from typing import Any, Final

import numpy as np

import k8slab
from k8slab._user_code import fingerprint
from k8slab._user_code.fingerprint import is_pandas, state_of
from k8slab._user_code.global_draws import is_global_generator
from k8slab._user_code.source_code import is_filled
from k8slab._user_code.user_values import is_users
from k8slab.datasets import Cluster, Workload
from k8slab.domain.cluster.pod_spec import FEATURE_LABEL_PREFIX
from k8slab.experiments.runtime.run import Run
from k8slab.experiments.saved.ownership import checksum

_PLAIN: Final = frozenset({NoneType, bool, int, float, str, bytes})


class Fingerprinter(fingerprint.Fingerprinter):
    """Tells apart what Python does. Any object but a built-in collection also counts by what pickle would store of it.

    sources    : the origins of the clusters and workloads among the values
    unreadable : the classes of the values that the hashes do not cover
    """

    max_bytes = math.inf

    def __init__(self) -> None:
        super().__init__()
        self.sources: set[str] = set()
        self.unreadable: set[str] = set()

    def digest(self, value: Any) -> str:
        if not isinstance(value, fingerprint.SCALARS) or type(value) in _PLAIN:
            return super().digest(value)
        # A NumPy number has a width, and a subclass of the user's has methods. The members of an enum are in its class.
        attributes = None if isinstance(value, Enum) else getattr(value, "__dict__", None)
        return fingerprint.hash_of([super().digest(value), self.digest(type(value)), self.digest(attributes)])

    def _parts(self, value: Any) -> Iterable[str]:
        try:
            return [*self._content_parts(value), *self._further_parts(value)]
        except RecursionError:
            self.unreadable.add(f"deeply nested {type(value).__name__}")
            return []

    def _content_parts(self, value: Any) -> Iterable[str]:
        # Each `content_hash` omits a few parts that a run can read.
        if isinstance(value, Workload):
            self.sources.add(value.source)
            omitted = value.manifest_limits, value._origin, value._workflow_files
            return [value.content_hash(), self.digest(omitted)]
        if isinstance(value, Cluster):
            self.sources.add(value.source)
            features = {key: column for key, column in value.labels.items() if key.startswith(FEATURE_LABEL_PREFIX)}
            limits = None if value.bound is None else value.bound.manifest_limits
            return [value.content_hash(), self.digest((features, limits))]
        if isinstance(value, Run):
            return [self.digest(value.manifest())]
        if type(value).__name__ in ("Random", "RandomState") and is_global_generator(value):
            return []  # Its state is new in each process. SciPy's distributions refer to it.
        if type(value) in (list, tuple) and _PLAIN.issuperset(map(type, value)):
            return [hashlib.sha256(marshal.dumps(value, 2)).hexdigest()]  # Version 2 does not depend on identities.
        if isinstance(value, Mapping):
            return map(self.digest, (list(value), list(value.values())))
        return super()._parts(value)

    def _further_parts(self, value: Any) -> Iterable[str]:
        """Return what a value has besides its items or its code, such as a class, a default or column types."""
        kind = type(value)
        if is_pandas(value, "DataFrame", "Series", "Index"):
            return map(self.digest, (kind, *_table_details(value)))
        if isinstance(value, np.ndarray | set | frozenset):  # Their pickles would only repeat the items.
            return map(self.digest, (kind, getattr(value, "__dict__", None)))
        package = str(kind.__module__).partition(".")[0]
        if isinstance(value, Mapping | list | tuple) and package not in ("builtins", "k8slab"):
            return self._object_parts(value)
        if isinstance(value, FunctionType):
            return [self.digest(_function_details(value))]
        if isinstance(value, type) and is_users(value) and is_dataclass(value):
            # The methods that `dataclass` generates depend on these.
            defaults = [(field.name, field.default, field.default_factory) for field in fields(value)]
            return [repr(vars(value).get("__dataclass_params__")), self.digest(defaults)]
        return []

    def _object_parts(self, value: Any) -> Iterable[str]:
        unreadable = set(self.unreadable)
        if (state := state_of(value)) is None:
            self.unreadable.add(type(value).__name__)
        parts = [self.digest(type(value)), self.digest(state)]
        # A resource, such as a lock, a file or a connection, is no data. The repeated runs check what is read from it.
        if hasattr(type(value), "__enter__"):
            self.unreadable = unreadable
        return parts


def _table_details(table: Any) -> tuple[Any, ...]:
    """Return the labels and types of a pandas object. Its pickle would also depend on the layout of its memory."""
    if is_pandas(table, "DataFrame"):
        return table.columns, table.attrs
    labels = (table.name, table.attrs) if is_pandas(table) else (list(table.names), getattr(table, "freqstr", None))
    return labels, repr(table.dtype), getattr(table.dtype, "categories", None)


def _function_details(function: FunctionType) -> Any:
    """Return the attributes of a user's function, or the arguments from which a library has made a function."""
    if is_users(function):
        return vars(function)
    is_made = "<locals>" in function.__qualname__ and "__wrapped__" not in vars(function)
    return [cell.cell_contents for cell in function.__closure__ or () if is_made and is_filled(cell)]


def package_digest() -> str:
    """Return a hash of k8slab's source and of NumPy's version, which determines the random numbers."""
    files = sorted(Path(k8slab.__file__).parent.rglob("*.py"))
    return fingerprint.hash_of([k8slab.__version__, np.__version__, *(file_digest(file) for file in files)])


def installed_packages() -> dict[str, str]:
    """Return a hash of each installed package, by name. It also changes if other code keeps the same version."""
    digests: dict[str, str] = {}
    for package in metadata.distributions():  # In the order of sys.path.
        # Scripts, whose paths begin with "..", contain the path of the environment.
        records = (package.read_text("RECORD") or "").splitlines()
        modules = sorted(line for line in records if ".py," in line and not line.startswith(".."))
        headers = package.metadata
        if "Name" in headers and "Version" in headers:  # An interrupted installation can leave neither.
            digests.setdefault(headers["Name"], fingerprint.hash_of([headers["Version"], *modules]))
    return digests


def file_digest(path: str | Path) -> str:
    """Return the hash of a file's content; empty if it cannot be read."""
    try:
        status = Path(path).stat()
        return _file_digest(Path(path), status.st_ino, status.st_size, status.st_ctime_ns)
    except OSError:
        return ""


@functools.lru_cache(maxsize=4096)
def _file_digest(path: Path, *_version: int) -> str:
    return checksum(path)[:32]
