"""Convert Pod and Node entities, which use floats, to exact integer columns."""

import math
from collections.abc import Hashable, Mapping, Sequence
from functools import lru_cache
from typing import Any, Final

import numpy as np

from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import NOT_STARTED, Codes, Names, NodeColumns, PodColumns, Taints, Tolerations
from k8slab.domain.cluster.pod_spec import PodSpec
from k8slab.domain.cluster.resources import CPU, MEMORY, PODS, ResourceSchema
from k8slab.domain.cluster.taints import parse_taint, parse_toleration
from k8slab.domain.models import NODE_STATES, Node, NodeState, Pod, PodPhase
from k8slab.errors import InputError
from k8slab.units import bytes_to_mib, cores_to_milli, mib_to_bytes, milli_to_cores

# Node entities have no pod limit.
UNLIMITED_PODS: Final = 2**31 - 1
# The limit for all inputs: float64 is exact up to here, and no machine has 8 PiB of memory.
_MAX_AMOUNT: Final = 2**53
_TOLERANCE: Final = 1e-9


def ceil_milli(cores: float, where: str) -> int:
    """Convert cores to milli-CPU, rounding up; negative values give 0. Raises InputError if not finite or too large."""
    return _bounded(cores_to_milli(_not_negative(cores, where)), where, cores)


def ceil_bytes(mib: float, where: str) -> int:
    """Convert MiB to bytes, under the rules of `ceil_milli`."""
    return _bounded(mib_to_bytes(_not_negative(mib, where)), where, mib)


def floor_milli(cores: float, where: str) -> int:
    """Like `ceil_milli`, but round down, so that capacity is never overstated."""
    milli = ceil_milli(cores, where)
    return milli if milli_to_cores(milli) <= cores + _TOLERANCE else max(milli - 1, 0)


def floor_bytes(mib: float, where: str) -> int:
    """Like `ceil_bytes`, but round down, so that capacity is never overstated."""
    amount = ceil_bytes(mib, where)
    return amount if bytes_to_mib(amount) <= mib + _TOLERANCE else max(amount - 1, 0)


def check_pod(pod: Pod) -> None:
    """Raise InputError for a pod with a phase, priority, count, label or amount that no column can hold."""
    where = f"pod {pod.pod_id!r}"
    if not isinstance(pod.phase, PodPhase):
        raise InputError(f"{where}: phase is {pod.phase!r}; expected a PodPhase")
    if not -(2**31) <= pod.priority < 2**31:
        raise InputError(f"{where}: priority is {pod.priority!r}; expected an int32")
    if not -(2**31) <= pod.restart_count < 2**31:
        raise InputError(f"{where}: restart_count is {pod.restart_count!r}; expected an int32")
    _check_labels(where, pod.labels)
    request_of(pod)


def check_node(node: Node) -> None:
    """Raise InputError for a node with a state, label or amount that no column can hold."""
    where = f"node {node.node_id!r}"
    if not isinstance(node.state, NodeState):
        raise InputError(f"{where}: state is {node.state!r}; expected a NodeState")
    _check_labels(where, node.labels)
    allocatable_of(node)
    used_of(node)


def request_of(pod: Pod) -> dict[str, int]:
    """Return a pod's requests by resource. Raises InputError if one is negative, NaN or too large."""
    for name, amount in (("cpu_request", pod.cpu_request), ("memory_request", pod.memory_request)):
        if amount < 0:
            raise InputError(f"pod {pod.pod_id!r}: {name} is {amount!r}; expected 0 or more")
    return {
        CPU: ceil_milli(pod.cpu_request, f"pod {pod.pod_id!r}: cpu_request"),
        MEMORY: ceil_bytes(pod.memory_request, f"pod {pod.pod_id!r}: memory_request"),
        PODS: 1,
    }


def spec_of(pod: Pod) -> PodSpec:
    """Return a pod's image and limits as a template for replicas. Raises InputError like `ceil_milli`."""
    cpu = ceil_milli(pod.cpu_limit, f"pod {pod.pod_id!r}: cpu_limit")
    memory = ceil_bytes(pod.memory_limit, f"pod {pod.pod_id!r}: memory_limit")
    return PodSpec(images=(pod.container_image,), limits=((CPU, cpu), (MEMORY, memory)))


def allocatable_of(node: Node) -> dict[str, int]:
    """Return a node's allocatable amounts by resource. Raises InputError like `ceil_milli`."""
    return {
        CPU: floor_milli(node.cpu_allocatable, f"node {node.node_id!r}: cpu_allocatable"),
        MEMORY: floor_bytes(node.memory_allocatable, f"node {node.node_id!r}: memory_allocatable"),
        PODS: UNLIMITED_PODS,
    }


def used_of(node: Node) -> dict[str, int]:
    """Return a node's reported usage by resource. Raises InputError like `ceil_milli`."""
    return {
        CPU: ceil_milli(node.cpu_used, f"node {node.node_id!r}: cpu_used"),
        MEMORY: ceil_bytes(node.memory_used, f"node {node.node_id!r}: memory_used"),
        PODS: len(node.pods),
    }


def extended_amounts(schema: ResourceSchema, amounts: Sequence[int]) -> dict[str, int]:
    """Return the nonzero amounts of the resources for which entities have no field."""
    return {name: amount for name, amount in zip(schema.names[3:], amounts[3:], strict=True) if amount}


def tracked_vector(schema: ResourceSchema, amounts: Mapping[str, int], where: str) -> Ints:
    """Return amounts as int64[R]. Raises InputError if an orchestrator with this schema would ignore one."""
    if unknown := [name for name, amount in amounts.items() if amount and name not in schema.names]:
        raise InputError(
            f"{where} has {', '.join(unknown)}, which this orchestrator does not track. "
            f"Create it with resources={[*schema.names[3:], *unknown]}"
        )
    return np.array([amounts.get(name, 0) for name in schema.names], dtype=np.int64)


def taints_of(node: Node) -> Taints:
    """Parse a node's taints, ignoring empty strings."""
    return tuple(parse_taint(text) for text in map(str.strip, node.taints) if text)


def tolerations_of(pod: Pod) -> Tolerations:
    """Parse a pod's tolerations, ignoring empty strings."""
    return parse_tolerations(pod.tolerations)


def parse_tolerations(texts: Sequence[str]) -> Tolerations:
    """Parse tolerations in the form of `Pod.tolerations`."""
    return tuple(parse_toleration(text) for text in map(str.strip, texts) if text)


def node_columns_of(nodes: Sequence[Node]) -> NodeColumns:
    """Build the columns of these nodes, with the resources cpu, memory and pods."""
    schema = ResourceSchema()
    states = np.array([NODE_STATES.index(node.state) for node in nodes], dtype=np.int8)
    return NodeColumns(
        schema=schema,
        names=Names(node.node_id for node in nodes),
        allocatable=_stack(schema, [allocatable_of(node) for node in nodes]).T,
        requested=_stack(schema, [used_of(node) for node in nodes]).T,
        alive=np.ones(len(nodes), dtype=np.bool_),
        state=states,
        taints=Codes.of(taints_of(node) for node in nodes),
        labels=_labels([node.labels for node in nodes]),
        arrays={},
        images=Codes.none(len(nodes)),
    )


def pod_columns_of(pods: Sequence[Pod], schema: ResourceSchema, first_row: int = 0) -> PodColumns:
    """Build the columns of these pods, numbered from `first_row`."""
    if len(pods) == 1:  # The scheduler's usual case, which takes half the time with shared columns.
        pod = pods[0]
        return PodColumns(
            schema=schema,
            names=Names([pod.pod_id]),
            requests=schema.vector(request_of(pod))[None],
            rows=np.array([first_row]),
            namespaces=one_row(pod.namespace),
            tolerations=one_row(tolerations_of(pod)),
            priority=np.array([pod.priority], dtype=np.int32),
            labels={key: Codes.of([value]) for key, value in pod.labels.items()},
            specs=one_row(None),
            terminating=np.zeros(1, dtype=np.int8),
            started_ns=np.array([NOT_STARTED]),
        )
    return PodColumns(
        schema=schema,
        names=Names(pod.pod_id for pod in pods),
        requests=_stack(schema, [request_of(pod) for pod in pods]),
        rows=np.arange(first_row, first_row + len(pods)),
        namespaces=Codes.of(pod.namespace for pod in pods),
        tolerations=Codes.of(tolerations_of(pod) for pod in pods),
        priority=np.array([pod.priority for pod in pods], dtype=np.int32),
        labels=_labels([pod.labels for pod in pods]),
        specs=Codes.none(len(pods)),
        terminating=np.zeros(len(pods), dtype=np.int8),
        started_ns=np.full(len(pods), NOT_STARTED),
    )


@lru_cache(1024)
def one_row(value: Hashable) -> Codes[Any]:
    """Return a column with one row. It is shared, so do not write to it."""
    return Codes.of([value])


def pod_arguments(pods: PodColumns) -> dict[str, Any]:
    """Return the arguments of a state's `add_pods` that create these pods."""
    return {
        "names": list(pods.names),
        "requests": pods.requests,
        "namespaces": pods.namespaces,
        "tolerations": pods.tolerations,
        "priority": pods.priority,
        "labels": dict(pods.labels),
        "specs": pods.specs,
    }


def _check_labels(where: str, labels: Mapping[str, str]) -> None:
    for key, value in labels.items():
        if not isinstance(key, str) or not isinstance(value, str):
            raise InputError(f"{where}: label {key!r} is {value!r}; expected a string key and value")


def _labels(labels: Sequence[dict[str, str]]) -> dict[str, Codes[str]]:
    keys = dict.fromkeys(key for entry in labels for key in entry)
    return {key: Codes.of(entry.get(key) for entry in labels) for key in keys}


def _stack(schema: ResourceSchema, amounts: Sequence[dict[str, int]]) -> Ints:
    rows = np.zeros((len(amounts), len(schema)), dtype=np.int64)
    for row, entry in enumerate(amounts):
        rows[row] = schema.vector(entry)
    return rows


def _not_negative(amount: float, where: str) -> float:
    if not math.isfinite(amount):
        raise InputError(f"{where} is {amount!r}; expected a finite number")
    return max(amount, 0)


def _bounded(amount: int, where: str, original: float) -> int:
    if amount > _MAX_AMOUNT:
        raise InputError(f"{where} is {original!r}, which is too large; expected at most 2^53 milli-CPU or bytes")
    return amount
