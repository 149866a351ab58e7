"""The attributes of a plugin's `node` and `pod`, and the float64 arrays that hold them.

The node array has R rows each of allocatable, requested, and measured usage minus requested, then the number of GPUs,
then the declared inputs. The pod array has one row for each input that some plugin reads.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from functools import lru_cache
from typing import Final, NamedTuple

import numpy as np

from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.columns import NEVER, NodeColumns, PodColumns
from k8slab.domain.devices import tracked_devices
from k8slab.domain.resources import PODS, ResourceSchema
from k8slab.errors import PluginError, UnknownName
from k8slab.policies.node_plugins.function import NodeFunction, Reads

TIME: Final = "time_s"
DURATION: Final = "duration_s"
PRIORITY: Final = "priority"
GPU_FREE: Final = "gpu_free"
# How each amount is computed from the rows allocatable, requested and usage offset.
_AMOUNTS: Final = {
    "allocatable": ("{}", (0,)),
    "requested": ("{}", (1,)),
    "free": ("max({} - {}, 0.0)", (0, 1)),
    "usage": ("max({} + {}, 0.0)", (1, 2)),
}


class Field(NamedTuple):
    """An attribute of `node` or `pod`.

    expression : Python source, with {} for each value that it reads
    rows       : the row of each value in the node or pod array
    length     : the length of a tuple, -1 for an array, or 0 for a number
    """

    expression: str
    rows: tuple[int, ...]
    length: int = 0


def _identifiers(schema: ResourceSchema) -> list[str]:
    """Return each resource's column as an identifier, such as cpu_milli or nvidia_com_gpu."""
    return [re.sub(r"\W", "_", column) for column in schema.columns]


def _vector(fields: Sequence[Field], schema: ResourceSchema) -> Field:
    """Return a tuple of the fields of all resources except pods."""
    parts = [field for field, name in zip(fields, schema.names, strict=True) if name != PODS]
    expression = "".join(f"{part.expression}, " for part in parts)
    return Field(f"({expression})", tuple(row for part in parts for row in part.rows), len(parts))


@lru_cache(maxsize=64)
def _standard_node_fields(schema: ResourceSchema) -> Mapping[str, Field]:
    count = len(schema)
    fields: dict[str, Field] = {}
    for amount, (expression, blocks) in _AMOUNTS.items():
        each = [Field(expression, tuple(block * count + r for block in blocks)) for r in range(count)]
        fields |= {f"{amount}_{name}": field for name, field in zip(_identifiers(schema), each, strict=True)}
        fields[amount] = _vector(each, schema)
    return fields | {
        "pod_count": fields[f"requested_{PODS}"],
        GPU_FREE: Field("carray(gpus, (i + 1) * gpu_stride)[i * gpu_stride :][: int({})]", (3 * count,), -1),
        TIME: Field("time_s", ()),
    }


def reads_usage(function: NodeFunction) -> bool:
    """Return whether a function reads measured usage."""
    return any(name.partition("_")[0] == "usage" for name in function.node.names - function.declared.keys())


class Layout:
    """The rows that hold the inputs of some functions.

    node_fields, pod_fields : for each function, the attributes that it reads
    pod_inputs : what each row of the pod array holds: a resource's index, PRIORITY, DURATION or a workload array's name
    """

    def __init__(self, functions: Sequence[NodeFunction], pods: PodColumns) -> None:
        self._functions = functions
        self._schema = pods.schema
        self.pod_inputs: list[int | str] = []
        self.node_fields: list[dict[str, Field]] = []
        self.pod_fields = [self._pod_fields(function, pods) for function in functions]
        standard, row = _standard_node_fields(pods.schema), 3 * len(pods.schema) + 1
        for function in functions:
            for name in function.declared.keys() & standard.keys():
                raise PluginError(f"plugin {function.name!r} declares {name!r}, a standard input; use another name")
            declared = {name: Field("{}", (row + i,)) for i, name in enumerate(function.declared)}
            row += len(declared)
            fields = {**standard, **declared}
            hint = "Declare labels and arrays in the decorator, as in @node_score(rack=k8slab.label('rack').number())."
            self.node_fields.append({name: fields[name] for name in _used(function, "node", fields, hint)})

    def _pod_fields(self, function: NodeFunction, pods: PodColumns) -> dict[str, Field]:
        resources = {name: r for r, name in enumerate(_identifiers(pods.schema))}
        standard = [*resources, "request", PRIORITY, DURATION]
        for name in function.pod.lines.keys() & pods.arrays.keys() & {*standard}:
            raise PluginError(f"plugin {function.name!r}: pod.{name} is a standard input; rename the workload's array")
        fields = {}
        hint = "Attach your own columns with workload.with_arrays(...)."
        for name in _used(function, "pod", [*standard, *pods.arrays], hint):
            if name == "request":
                fields[name] = _vector([self._pod_row(r) for r in range(len(pods.schema))], pods.schema)
            else:
                fields[name] = self._pod_row(resources.get(name, name))
        return fields

    def _pod_row(self, source: int | str) -> Field:
        if source not in self.pod_inputs:
            self.pod_inputs.append(source)
        return Field("{}", (self.pod_inputs.index(source),))

    @property
    def reads_gpus(self) -> bool:
        """Whether a function reads the free share of each GPU."""
        return any(GPU_FREE in fields for fields in self.node_fields)

    @property
    def pod_attributes(self) -> list[str]:
        """The pod inputs other than requests."""
        return [source for source in self.pod_inputs if isinstance(source, str)]

    def node_values(self, nodes: NodeColumns) -> Floats:
        """Return the node array, float64[., N]."""
        count = len(self._schema)
        values = np.zeros((3 * count + 1, len(nodes)))
        values[:count], values[count : 2 * count] = nodes.allocatable, nodes.requested
        if nodes.usage_offset is not None and any(map(reads_usage, self._functions)):
            values[2 * count : 3 * count] = nodes.usage_offset()
        if self.reads_gpus:
            values[3 * count] = (tracked_devices(self._schema.names, nodes.allocatable)[0] > 0).sum(axis=1)
        declared = [_declared(function, name, nodes) for function in self._functions for name in function.declared]
        return np.vstack([values, *declared]) if declared else values

    def pod_values(self, pods: PodColumns, rows: Ints | slice = slice(None)) -> Floats:
        """Return the pod array, float64[., n], for some of the pods."""
        values = np.empty((len(self.pod_inputs), len(pods.priority[rows])))
        for row, source in zip(values, self.pod_inputs, strict=True):
            row[:] = pod_input(pods, source, rows)
        return values


def pod_input(pods: PodColumns, source: int | str, rows: Ints | slice = slice(None)) -> Floats:
    """Return one input, float64[n], of some pods. source : see `Layout.pod_inputs`"""
    if isinstance(source, int):
        return pods.requests[rows, source].astype(np.float64)
    if source == PRIORITY:
        return pods.priority[rows].astype(np.float64)
    if source != DURATION:
        return pods.arrays[source][rows].astype(np.float64)
    if pods.duration_ns is None:
        return np.full(len(pods.priority[rows]), np.inf)
    return np.where(pods.duration_ns[rows] == NEVER, np.inf, pods.duration_ns[rows] / 1e9)


def _used(function: NodeFunction, argument: str, known: Iterable[str], hint: str) -> list[str]:
    """Return the known attributes that a function reads from an argument. Raises UnknownName for any other."""
    reads: Reads = getattr(function, argument)
    known = list(known)
    for name, line in reads.lines.items():
        if name not in known:
            where = f"In plugin {function.name!r}:\n{function.location(line)}"
            raise UnknownName(f"{argument} attribute", name, known, f"{hint} {where}")
    return sorted(reads.names.intersection(known))


def _declared(function: NodeFunction, name: str, nodes: NodeColumns) -> Floats:
    source = function.declared[name]
    values = np.asarray(source.read(nodes))
    if values.dtype.kind not in "biuf":
        raise PluginError(
            f"plugin {function.name!r}: input {name}={source.describe} is text; declare a boolean or a number, such as "
            f'{source.describe} == "a" or {source.describe}.number()'
        )
    return values.astype(np.float64)
