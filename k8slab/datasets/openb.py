"""The openb trace of a production GPU cluster, from embedded frequency tables or the published CSV files."""

import csv
from dataclasses import replace
from importlib import resources
from os import PathLike
from pathlib import Path
from typing import Final

import numpy as np

from k8slab.datasets import _parts
from k8slab.datasets.cluster import Cluster
from k8slab.datasets.tables.files import read_table
from k8slab.datasets.tables.frames import read_cluster, read_workload
from k8slab.datasets.tables.headings import GPU_MODEL, GPU_SPEC, LABEL, OPENB_NODES, OPENB_PODS, QOS
from k8slab.datasets.tables.openb_columns import PODS_PER_NODE
from k8slab.datasets.tables.reader import FrameReader
from k8slab.datasets.workload import Workload
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import Codes, Names
from k8slab.domain.cluster.resources import GPU, ResourceSchema
from k8slab.errors import InputError, UnknownName

ARRIVAL_SEED: Final = 2023

OPENB_SOURCE: Final = "github.com/alibaba/clusterdata, folder cluster-trace-gpu-v2023"
OPENB_CITATION: Final = (
    "Weng et al.: Beware of Fragmentation: Scheduling GPU-Sharing Workloads with Fragmentation Gradient Descent. "
    "USENIX ATC 2023."
)
OPENB_CARD: Final = """\
openb, from Alibaba's cluster-trace-gpu-v2023: a production cluster that runs machine learning jobs.
The cluster has 1,213 GPU nodes with 6,212 GPUs of seven models. The 8,152 pods of the default list
together request 98 % of the GPUs, 80 % of the cores and 60 % of the memory.

Embedded data  frequency tables only: 15 node shapes and 151 pod shapes (cores, memory, GPUs) with
               their counts. Node and arrival order are a fixed shuffle, not the trace's. Times,
               QoS and names are omitted; openb(path=DIR) reads the published CSVs instead.
GPU units      one scalar resource "gpu", in milli-GPU per node (8 GPUs are 8000). A pod that
               shares a GPU requests less than 1000. A share must fit on one GPU.
Source         github.com/alibaba/clusterdata, folder cluster-trace-gpu-v2023. The simulator
               repository github.com/hkust-adsl/kubernetes-scheduler-simulator holds the same CSVs.
Terms          the trace may be used for research or study; its repository has no license file. The
               simulator repository is Apache-2.0. The tables here are counts taken from the trace.
Please cite    Weng, Yang, Yu, Wang, Tang, Yang, Zhang: Beware of Fragmentation: Scheduling
               GPU-Sharing Workloads with Fragmentation Gradient Descent. USENIX ATC 2023.
"""
_EMBEDDED: Final = f"openb, embedded shapes\n{OPENB_CARD}"


def openb(
    path: str | PathLike[str] | None = None, pods: str = "default", nodes: str = "gpu"
) -> tuple[Cluster, Workload]:
    """Load the nodes and pods of Alibaba's openb GPU trace. `OPENB_CARD` gives its source and terms of use.

    The resources are cpu, memory, pods and gpu (in milli-GPU). Nodes have the label "gpu-model". Pods read from CSV
    files have the labels "gpu-spec" (the accepted models) and "qos".

    Parameters
    ----------
    path : str or path, optional
        The folder of the published CSV files. By default the embedded node and pod shapes are used.
    pods : str, default "default"
        The pod list, as named in openb_pod_list_NAME.csv ("default", "gpuspec33", "multigpu20", ...), or a .csv file.
    nodes : str, default "gpu"
        "gpu", "all" (which includes nodes without GPUs), or a .csv file.

    Returns
    -------
    cluster : Cluster
        The nodes.
    workload : Workload
        The pods.

    Raises
    ------
    InputError
        If a list is not available or a file is invalid. The message names the file, line and column.

    Examples
    --------
    >>> cluster, workload = openb()
    >>> cluster
    Cluster(1,213 nodes, 107,018 cores, 480.5 TiB, 6,212 gpu)
    >>> workload
    Workload(8,152 pods, 151 distinct requests, 85,436 cores, 289.5 TiB, 6,086.8 gpu)
    """
    if path is None and not pods.endswith(".csv") and not nodes.endswith(".csv"):
        if (pods, nodes) != ("default", "gpu"):
            raise InputError(
                f"openb(pods={pods!r}, nodes={nodes!r}): only pods='default' and nodes='gpu' are embedded; "
                "pass path=FOLDER of the published CSVs for the rest"
            )
        return _embedded_cluster(), _embedded_workload()
    folder = Path() if path is None else Path(path)
    return (
        _read_nodes(_file(folder, "openb_node_list_", nodes, "_node.csv", "node list")),
        _read_pods(_file(folder, "openb_pod_list_", pods, ".csv", "pod list")),
    )


def _embedded_cluster() -> Cluster:
    table = _table("openb_node_shapes.csv")
    shape = _shuffled(table)
    cpu, mib, gpus = _numbers(table, "cpu_milli", "memory_mib", "gpu")[shape].T
    allocatable = _parts.freeze(np.stack([cpu, mib * 2**20, np.full(len(shape), PODS_PER_NODE), gpus * 1000]))
    names = Names(prefix="node-", count=len(shape))
    labels = {GPU_MODEL: Codes.of(row["model"] for row in table).take(shape)}
    return Cluster.of(names, allocatable, ResourceSchema.of([GPU]), labels=labels, source=_EMBEDDED)


def _embedded_workload() -> Workload:
    table = _table("openb_pod_shapes.csv")
    shape = _shuffled(table)
    cpu, mib, gpus, milli = _numbers(table, "cpu_milli", "memory_mib", "num_gpu", "gpu_milli")[shape].T
    requests = _parts.freeze(np.stack([cpu, mib * 2**20, np.ones_like(cpu), gpus * milli], axis=1))
    return Workload.of(Names(prefix="pod-", count=len(shape)), requests, ResourceSchema.of([GPU]), source=_EMBEDDED)


def _table(file: str) -> list[dict[str, str]]:
    text = resources.files("k8slab.datasets").joinpath(file).read_text(encoding="utf-8")
    return list(csv.DictReader(text.splitlines()))


def _numbers(table: list[dict[str, str]], *columns: str) -> Ints:
    return np.array([[int(row[column]) for column in columns] for row in table], dtype=np.int64)


def _shuffled(table: list[dict[str, str]]) -> Ints:
    """Repeat each shape index by its count, and shuffle with a fixed seed."""
    shape = np.repeat(np.arange(len(table)), _numbers(table, "count")[:, 0])
    rng = np.random.default_rng(ARRIVAL_SEED)
    rng.shuffle(shape)
    return shape


def _file(folder: Path, prefix: str, name: str, suffix: str, what: str) -> Path:
    if name.endswith(".csv"):
        return Path(name) if Path(name).is_file() else folder / name
    if not folder.is_dir():
        raise InputError(f"cannot read openb from {str(folder)!r}: there is no such folder")
    file = folder / f"{prefix}{name}{suffix}"
    if not file.is_file():
        known = [other.name.removeprefix(prefix).removesuffix(suffix) for other in folder.glob(f"{prefix}*{suffix}")]
        raise UnknownName(what, name, known, f"(no file {file.name} in {str(folder)!r})")
    return file


def _read_nodes(file: Path) -> Cluster:
    reader = FrameReader(read_table(file, OPENB_NODES, "an openb node list"))
    for heading, column in (("gpu", GPU), ("model", LABEL + GPU_MODEL)):
        if column not in reader:
            raise InputError(f"{file.name}: no column {heading!r}; expected sn, cpu_milli, memory_mib, gpu and model")
    return replace(read_cluster(Cluster, reader), source=f"openb, {file.name}\n{OPENB_CARD}")


def _read_pods(file: Path) -> Workload:
    reader = FrameReader(read_table(file, OPENB_PODS, "an openb pod list"))
    reader.table.used.add(reader.table.headings.get("pod_phase", ""))  # The published study places every phase.
    return replace(read_workload(Workload, reader), source=f"openb, {file.name}\n{OPENB_CARD}")


__all__ = ["GPU_MODEL", "GPU_SPEC", "OPENB_CARD", "QOS", "openb"]
