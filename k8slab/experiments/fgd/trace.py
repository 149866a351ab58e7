"""The inputs of the FGD study: a trace's pods, shuffled and resampled to 130 % of GPU capacity, and ranked nodes."""

import functools
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import numpy as np
import numpy.typing as npt

from k8slab.datasets import Cluster, Workload, openb
from k8slab.datasets.openb import GPU_MODEL, GPU_SPEC
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.devices import MAX_DEVICES
from k8slab.domain.cluster.resources import CPU, GPU, MEMORY
from k8slab.errors import InputError
from k8slab.experiments.fgd.go_random import GoRandom
from k8slab.kernels.scheduling.gpu import WHOLE, GpuNodes, PodShapes, TypicalPods, idle_nodes
from k8slab.policies.gpu_shapes import (
    Shape,
    accepted_models,
    build_typical,
    count_pods_by_shape,
    most_frequent,
    pod_shapes,
    to_kernel_shapes,
)

# The paper's 17 traces, by figure number. gpushare20 has no published values.
FIGURES: Final = {
    "7": ("default",),
    "11": ("gpushare40", "gpushare60", "gpushare80", "gpushare100"),
    "12": ("multigpu20", "multigpu30", "multigpu40", "multigpu50"),
    "13": ("gpuspec10", "gpuspec20", "gpuspec25", "gpuspec33"),
    "14": ("cpu050", "cpu100", "cpu200", "cpu250"),
}
TRACES: Final = tuple(trace for traces in FIGURES.values() for trace in traces)
LOAD_TENTHS: Final = 13  # total demand, in tenths of GPU capacity
# Ten clients in the authors' simulator each draw one number after the pods are resampled and before the nodes are
# ranked.
WATCHERS: Final = 10


@dataclass(frozen=True, eq=False)
class Trace:
    """A cluster and the pods of a trace as kernel inputs, both sorted by name.

    nodes      : the free capacity of the empty cluster
    pod_shape  : int64[P]  row in `shapes`
    pod_memory : int64[P]  bytes
    pod_milli  : int64[P]  milli-GPU, summed over the pod's devices
    source     : description of the input
    digest     : hash of the cluster and the pods, which identifies stale results
    inputs     : the cluster and the workload, in their own order
    """

    name: str
    node_names: tuple[str, ...]
    nodes: GpuNodes
    models: tuple[str, ...]
    pod_names: tuple[str, ...]
    pod_shape: Ints
    pod_memory: Ints
    pod_milli: Ints
    shape_names: tuple[Shape, ...]
    shapes: PodShapes
    typical: TypicalPods
    source: str
    digest: str
    inputs: tuple[Cluster, Workload] | None = None

    @property
    def gpus(self) -> int:
        """The number of GPUs in the cluster."""
        return int(self.nodes.devices.sum())

    def arrivals(self, seed: int) -> Arrivals:
        """Shuffle the pods, resample them to 130 % of GPU capacity and rank the nodes, all from `seed`."""
        random = GoRandom(seed)
        random.skip(1)
        pods = list(range(len(self.pod_names)))
        random.shuffle(pods)
        pods = self._resample(pods, random)
        random.skip(WATCHERS)
        rank = np.array(random.perm(len(self.node_names)), dtype=np.int64)
        return Arrivals(np.array(pods, dtype=np.int64), np.argsort(rank), *random.state())

    def _resample(self, pods: list[int], random: GoRandom) -> list[int]:
        """Remove random pods while demand exceeds the target, or append random clones while it is below."""
        target = self.gpus * WHOLE * LOAD_TENTHS // 10
        milli = self.pod_milli.tolist()
        # The authors' loop counts at most one GPU per clone against the target, so a multi-GPU clone may overshoot.
        per_device = np.minimum(self.pod_milli, WHOLE).tolist()
        demand = sum(milli)
        if demand >= target:
            while demand > target:
                demand -= milli[pods.pop(random.intn(len(pods)))]
            return pods
        # Only a draw that exceeds the target ends the loop, so pods without GPUs are still added at the target.
        clone = random.intn(len(milli))
        while demand + per_device[clone] <= target:
            pods.append(clone)
            demand += milli[clone]
            clone = random.intn(len(milli))
        return pods


@dataclass(frozen=True, eq=False)
class Arrivals:
    """The inputs of a run that depend on the seed.

    pod_rows       : int64[A]  pod rows of the trace in arrival order; clones repeat a row
    node_rows      : int64[N]  node rows of the trace by rank; the first wins ties
    words, cursors : the `GoRandom` state from which 01-Random continues to draw
    """

    pod_rows: Ints
    node_rows: Ints
    words: npt.NDArray[np.uint64]
    cursors: Ints


def read_trace(folder: Path | None, name: str) -> Trace:
    """Read a trace from the folder of the published CSVs, or the embedded "default" trace if it is None.

    Raises InputError, with the file, line and column, for invalid input.
    """
    files = ("the embedded nodes", "the embedded pods")
    if folder is not None:
        files = ("openb_node_list_gpu_node.csv", f"openb_pod_list_{name}.csv")
    stamps = tuple(_stamp(folder / file) for file in files) if folder is not None else ()
    return _read_trace(folder, name, files, stamps)


def _stamp(file: Path) -> tuple[int, int]:
    """Return the modification time and size of a file, as a cache key."""
    try:
        status = file.stat()
    except OSError:
        return (0, 0)  # the reader reports the error
    return status.st_mtime_ns, status.st_size


@functools.lru_cache(maxsize=len(TRACES))
def _read_trace(folder: Path | None, name: str, files: tuple[str, str], stamps: tuple[tuple[int, int], ...]) -> Trace:
    node_file, pod_file = files
    cluster, workload = openb(folder, pods=name)
    _check_devices(cluster, node_file)
    _check_models(workload, pod_file, cluster)
    if not workload.requests[:, workload.schema.index(GPU)].any():
        raise InputError(f"{pod_file}: no pod requests a GPU; expected pods with num_gpu > 0 to reach 130 % load")
    return trace_of(name, cluster, workload)


def trace_of(name: str, cluster: Cluster, workload: Workload) -> Trace:
    """Build an FGD trace from a cluster and a workload.

    Both need the resource "gpu" (in milli-GPU) and the labels that `datasets.openb` sets.

    Parameters
    ----------
    name : str
        The name of the trace in results.
    cluster : Cluster
        The nodes.
    workload : Workload
        The pods.

    Returns
    -------
    Trace
        The nodes and pods as kernel inputs, sorted by name.
    """
    by_name = np.argsort(np.array(cluster.names, dtype=object), kind="stable")
    models = cluster.labels[GPU_MODEL].values
    pods_by_name = np.argsort(np.array(workload.names, dtype=object), kind="stable")
    requests = workload.requests[pods_by_name]
    memory, gpu = (requests[:, workload.schema.index(resource)] for resource in (MEMORY, GPU))
    index: dict[Shape, int] = {}
    pod_shape = np.array([index.setdefault(shape, len(index)) for shape in pod_shapes(workload.take(pods_by_name))])
    shape_names = tuple(index)
    return Trace(
        name,
        tuple(cluster.names[row] for row in by_name.tolist()),
        _empty_nodes(cluster, by_name),
        models,
        tuple(workload.names[row] for row in pods_by_name.tolist()),
        pod_shape,
        memory,
        gpu,
        shape_names,
        to_kernel_shapes(shape_names, models),
        build_typical(most_frequent(count_pods_by_shape(shape_names, pod_shape)), len(pod_shape), models),
        workload.source.partition("\n")[0],
        f"{cluster.content_hash()[:32]}{workload.content_hash()[:32]}",
        (cluster, workload),
    )


def _check_devices(cluster: Cluster, file: str) -> None:
    gpus = cluster.allocatable[cluster.schema.index(GPU)]
    missing = cluster.labels[GPU_MODEL].codes < 0
    for bad, column, value, expected in (
        (gpus == 0, "gpu", "", "1 or more: the policies of this study place pods on nodes with GPUs"),
        (gpus > MAX_DEVICES * WHOLE, "gpu", "", f"{MAX_DEVICES} or less"),
        (missing, "model", "missing", "the model of its GPUs"),
    ):
        if bad.any():
            row = int(np.argmax(bad))
            where = f"{file}, line {row + 2} (node {cluster.names[row]!r})"
            raise InputError(f"{where}: {column} is {value or gpus[row] // WHOLE}; expected {expected}")


def _check_models(workload: Workload, file: str, cluster: Cluster) -> None:
    specs = workload.labels.get(GPU_SPEC) or Codes.none(len(workload))
    known = cluster.labels[GPU_MODEL].values
    for code, spec in enumerate(specs.values):
        unknown = [model for model in accepted_models(spec) if model not in known]
        if unknown:
            row = int(np.argmax(specs.codes == code))
            raise InputError(
                f"{file}, line {row + 2} (pod {workload.names[row]!r}): gpu_spec is {spec!r}, but no node has the "
                f"model {unknown[0]!r}; expected models from the node list, joined by |: {', '.join(sorted(known))}"
            )


def _empty_nodes(cluster: Cluster, rows: Ints) -> GpuNodes:
    allocatable = cluster.allocatable[:, rows]
    cpu, memory, gpu = (allocatable[cluster.schema.index(resource)].copy() for resource in (CPU, MEMORY, GPU))
    devices = gpu // WHOLE
    model = cluster.labels[GPU_MODEL].codes[rows].astype(np.int64)
    return idle_nodes(cpu, memory, devices, model, int(devices.max()))
