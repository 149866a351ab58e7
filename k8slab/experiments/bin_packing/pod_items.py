"""Turn a workload and a node shape into items and a bin, and list what that leaves out."""

from collections.abc import Callable, Mapping
from typing import Any, Final, NamedTuple

import numpy as np

from k8slab.datasets import Cluster, Workload
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.cluster.devices import MILLI_PER_GPU, SLICE_LABEL, SPEC_LABEL
from k8slab.domain.cluster.job_columns import TOPOLOGY_KEY
from k8slab.domain.cluster.pod_spec import PodSpec
from k8slab.domain.cluster.resources import GPU, PODS
from k8slab.domain.notices import Notice
from k8slab.errors import InputError
from k8slab.experiments.scheduling.orders import is_per_node
from k8slab.units import counted, format_amount

_EXAMPLE: Final = "cpu=16,memory=64Gi"
_SPEC_CONSTRAINTS: Final[dict[str, Callable[[PodSpec], object]]] = {
    "node names, selectors and node affinity": lambda spec: (
        spec.node_name or spec.node_selector or spec.node_required is not None or spec.node_preferred
    ),
    "pod affinity and anti-affinity": lambda spec: spec.pod_terms,
    "topology spread": lambda spec: spec.spread,
    "host ports": lambda spec: spec.ports,
    "volumes and resource claims": lambda spec: spec.claims,
    "scheduling gates": lambda spec: spec.gates,
}


class PodItems(NamedTuple):
    """Pods as items: their sizes, int64[n, D], the bin's capacity, int64[D], and notices of what is not considered."""

    sizes: Ints
    capacity: Ints
    dimensions: tuple[str, ...]
    notices: tuple[Notice, ...]


def pod_items(workload: Workload, shape: Any) -> PodItems:
    """Return the pods of a workload as items for nodes of one shape."""
    node = _node(shape)
    schema = workload.schema.union(node.schema)
    sizes, capacity = workload.with_schema(schema).requests, node.with_schema(schema).allocatable
    capacity = capacity[[node.with_schema(schema).schema.index(name) for name in schema.names], 0]
    too_large = np.flatnonzero((sizes > capacity).any(axis=1))
    if len(too_large):
        pod = int(too_large[0])
        row = int(np.argmax(sizes[pod] > capacity))
        wanted, offered = (format_amount(schema.names[row], int(amount)) for amount in (sizes[pod, row], capacity[row]))
        raise InputError(
            f"the node is too small for {counted(len(too_large), 'pod')}. For example, {workload.names[pod]!r} "
            f"requests {schema.names[row]} {wanted}, and the node has {offered}. Use a larger node shape."
        )
    used = sizes.any(axis=0) | (np.array(schema.names) == PODS)
    names = tuple(name for name, is_used in zip(schema.names, used, strict=True) if is_used)
    return PodItems(sizes[:, used], capacity[used], names, _ignored_constraints(workload, node))


def _node(shape: Any) -> Cluster:
    """Return a cluster whose nodes all have the given shape."""
    if isinstance(shape, str):
        pairs = [part.partition("=") for part in shape.split(",")]
        if not all(key.strip() and value.strip() for key, _, value in pairs):
            raise InputError(f"the node shape is {shape!r}; expected resources and quantities such as {_EXAMPLE}")
        shape = {key.strip(): value.strip() for key, _, value in pairs}
    if isinstance(shape, Mapping):
        return Cluster.from_frame(
            {"node": ["shape"], **{key: [value] for key, value in shape.items()}}, source="the node shape"
        )
    if not isinstance(shape, Cluster) or not len(shape):
        raise InputError(
            f"capacity has type {type(shape).__name__}; for a workload, expected a node shape such as "
            "{'cpu': 16, 'memory': '64Gi'}, or a Cluster of identical nodes"
        )
    if (shapes := np.unique(shape.allocatable, axis=1).shape[1]) > 1:
        raise InputError(
            f"the cluster has {shapes:,} node shapes, but bin packing needs one. Give a shape such as {_EXAMPLE}, or "
            "compare policies on the cluster, which also reports a bound."
        )
    return shape


def _ignored_constraints(workload: Workload, node: Cluster) -> tuple[Notice, ...]:
    found: dict[str, Mask] = {
        name: np.array([*(bool(has(spec)) for spec in workload.specs.values), False])[workload.specs.codes]
        for name, has in _SPEC_CONSTRAINTS.items()
    }
    found["one DaemonSet or static pod per node"] = is_per_node(workload)
    labels = {SPEC_LABEL: "GPU models", SLICE_LABEL: "MIG slices", TOPOLOGY_KEY: "the topology of gangs"}
    found |= {name: workload.labels[key].codes >= 0 for key, name in labels.items() if key in workload.labels}
    if GPU in workload.schema.names:
        gpu_milli = workload.requests[:, workload.schema.index(GPU)]
        found["that a GPU share must fit on one device"] = gpu_milli % MILLI_PER_GPU > 0
    if workload.duration_ns is not None:
        found["arrival and end times"] = workload.duration_ns != NEVER
    if any(node.taints.values):
        found["taints and tolerations"] = np.ones(len(workload), dtype=np.bool_)
    counts = {name: int(mask.sum()) for name, mask in found.items()}
    counts["the pods that already run on the nodes"] = len(node.bound or ())
    return tuple(
        Notice("not-considered", f"packing does not consider {name} ({counted(count, 'pod')})", count)
        for name, count in counts.items()
        if count
    )
