"""The JSON bodies of stored objects. Field names, including those of `Pod` and `Node`, are part of the format."""

import math
from collections.abc import Sequence
from datetime import datetime
from functools import cache
from typing import Any, NamedTuple

import msgspec
import numpy as np

from k8slab.domain.cluster.pod_spec import PodSpec
from k8slab.domain.models import Node, Pod, PodPhase
from k8slab.domain.ports.object_store import Body, StoreError
from k8slab.errors import InputError


class Containers(msgspec.Struct, frozen=True, gc=False, omit_defaults=True):
    """The images, the limits and the rest of the `PodSpec` that a Deployment's pod has from its template."""

    images: tuple[str, ...]
    limits: tuple[tuple[str, int], ...]
    constraints: PodSpec | None = None


class _PodRow(msgspec.Struct, gc=False, kw_only=True, omit_defaults=True):
    """The columns of a pod's row that `Pod` has no field for. Names of nodes are "" for none.

    bound       : whether the pod holds resources on `pod.node_id`
    owner       : the number of its Deployment, or -1
    terminating : an index into `TERMINATING_STATES`
    extended    : the requests for other resources, by name
    devices     : the units that it holds of each device of its node
    """

    cpu_milli: int
    memory_bytes: int
    bound: bool
    last_node: str
    nominated_node: str
    owner: int
    terminating: int
    started_ns: int
    runs_ns: int
    ready_ns: int
    unready_ns: int
    startup_ns: int
    containers: Containers | None
    extended: tuple[tuple[str, int], ...] = ()
    devices: tuple[int, ...] = ()


class StoredPod(_PodRow):
    """The body of a pod."""

    pod: Pod


class _PodColumns(msgspec.Struct, gc=False):
    namespace: str
    node_id: str
    phase: PodPhase
    restart_count: int
    labels: dict[str, str]
    tolerations: tuple[str, ...]
    priority: int


class PodSummary(_PodRow):
    """The parts of a `StoredPod` that the state has columns for. Parsing only these halves the time of a restart."""

    pod: _PodColumns


class StoredNode(msgspec.Struct, omit_defaults=True):
    """A node. Binding a pod does not rewrite it, so its usage and `pods` are computed again after loading.

    allocatable, unattributed : exact amounts of cpu, memory and pods
    extended : the allocatable amounts of other resources
    claims  : the pods that the node lists although they are not bound to it
    removed : the node is kept only so that its name is not used again
    position : orders the nodes, because a node that is added again reuses its old row. 0 before format 4
    """

    node: Node
    allocatable: list[int]
    unattributed: list[int]
    claims: list[str]
    removed: bool
    extended: dict[str, int] = {}
    position: int = 0


class Loaded[Value](NamedTuple):
    """The objects of one kind that were read, in order of creation, and the names of those that do not exist."""

    names: list[str]
    values: list[Value]
    bodies: list[str]
    gone: set[str]


def encode(value: object, what: str) -> Body:
    """Return a dataclass or struct as JSON values. Raises InputError if they could not be loaded again."""
    try:
        body: Body = _with_finite_floats(msgspec.to_builtins(value, enc_hook=_as_builtin))
        value_type: type = type(value)
        _decoder(value_type).decode(msgspec.json.encode(body))
    except (TypeError, ValueError, OverflowError, RecursionError, msgspec.MsgspecError) as error:
        raise InputError(f"cannot store {what}: {error}") from None
    return body


def decode_all(bodies: Sequence[str], names: Sequence[str], value_type: type, where: str) -> list[Any]:
    """Parse the bodies of named objects. Raises StoreError for the first one that is invalid."""
    decode = _decoder(value_type).decode
    values: list[Any] = []
    try:
        values.extend(map(decode, bodies))
    except msgspec.MsgspecError as error:
        raise StoreError(f"{where} {names[len(values)]!r} is damaged: {error}. Correct or delete its row") from None
    return values


@cache
def _decoder(value_type: type) -> msgspec.json.Decoder[Any]:
    return msgspec.json.Decoder(value_type, strict=False)  # accepts "inf" and "nan" as floats


def _as_builtin(value: object) -> object:
    if isinstance(value, datetime):  # msgspec takes no subclass, such as pandas.Timestamp.
        return datetime.combine(value.date(), value.timetz())
    if isinstance(value, np.generic | np.ndarray):
        return value.tolist()
    raise TypeError(f"a value of type {type(value).__name__} has no JSON form")


def _with_finite_floats(value: Any) -> Any:
    """Replace infinity and NaN, which JSON lacks, with strings."""
    kind = type(value)
    if kind is dict:
        return {key: _with_finite_floats(item) for key, item in value.items()}
    if kind is list or kind is tuple:
        return [_with_finite_floats(item) for item in value]
    return str(value) if kind is float and not math.isfinite(value) else value
