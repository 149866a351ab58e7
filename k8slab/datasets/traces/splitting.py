"""Choose the size of the pods into which a job's total requests are split.

A job consists of units: its GPUs, or else its cores. Each pod gets the same number of units and their share of the
other resources, and the last pod gets the remainder. Reservations and the compiled queue loop are exact for such gangs.
"""

from dataclasses import dataclass
from typing import Final

import numpy as np
lazy import pandas as pd

from k8slab.datasets.cluster import Cluster
from k8slab.datasets.tables.column import Numbers
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.devices import MILLI_PER_GPU, MILLI_PER_UNIT
from k8slab.domain.cluster.overcommit import physical_size
from k8slab.domain.cluster.resources import CPU, GPU, MEMORY

_GPUS_PER_POD: Final = 8


@dataclass(frozen=True)
class NodeSizes:
    """What the schedulable nodes of a cluster offer.

    Attributes
    ----------
    free : float64[sizes, 3]
        Each distinct free capacity, in milli-CPU, bytes and milli-GPU.
    counts : int64[sizes]
        The number of nodes with it.
    gpu_resource : str
        The name under which the nodes offer GPUs.
    bytes_per_core, cores_per_gpu
        The lowest ratio of any node.
    """

    free: Numbers
    counts: Ints
    gpu_resource: str
    bytes_per_core: int
    cores_per_gpu: float

    @classmethod
    def of(cls, cluster: Cluster) -> NodeSizes:
        """Measure a cluster."""
        offered = {name for name, total in zip(cluster.schema.names, cluster.totals(), strict=True) if total}
        resource = next((name for name in MILLI_PER_UNIT if name in offered), GPU)
        amounts = np.zeros((2, 3, len(cluster)))
        for at, name in enumerate((CPU, MEMORY, resource)):
            if name in offered:
                row = cluster.schema.index(name)
                amounts[:, at] = np.stack([physical_size(cluster)[row], cluster.requested()[row]])
        amounts[:, 2] *= MILLI_PER_UNIT[resource]
        total, used = amounts[:, :, cluster.states == 0]
        cpu, memory, gpu = total
        free, counts = np.unique(np.maximum(total - used, 0).T, axis=0, return_counts=True)
        bytes_per_core = (memory[cpu > 0] * 1000 // cpu[cpu > 0]).min(initial=2**62)
        return cls(free, counts, resource, int(bytes_per_core), (cpu[gpu > 0] / gpu[gpu > 0]).min(initial=2**20))

    def widest_pod(self, totals: Ints, units: int, limit: int) -> int:
        """Return the most units per pod, up to `limit`, with which the nodes hold a job.

        If they are too few, return the most that one node holds, so that the job fits once there are more.
        """
        needed = totals > 0
        per_node = np.floor(self.free[:, needed] * units / totals[needed]).min(axis=1, initial=units)
        for width in np.unique(np.append(np.clip(per_node, 1, limit), 1))[::-1].tolist():
            full, remainder = divmod(units, width)
            slots = per_node // width @ self.counts
            if slots > full or (slots == full and (per_node % width >= remainder).any()):
                return int(width)
        return int(min(per_node.max(initial=0), limit)) or limit


def split_totals(totals: Ints, recorded: Numbers, nodes: NodeSizes | None, gpus: int | None) -> tuple[Ints, Ints]:
    """Return the units of each job, and the units of its pods.

    Parameters
    ----------
    totals : int64[jobs, 3]
        Milli-CPU, bytes and milli-GPU, with 0 for unknown amounts.
    recorded : float64[jobs]
        The number of nodes on which each job ran, or NaN. A pod is at most that fraction of its job, rounded up.
    nodes : NodeSizes, optional
        The nodes that the pods must fit.
    gpus : int, optional
        The most GPUs in a pod.
    """
    cpu, _, gpu = totals.T
    count = np.nan_to_num(recorded, nan=1).clip(1, 2**40).astype(np.int64)
    units = np.where(cpu > 0, -(-cpu // 1000), count)
    units = np.where(gpu > 0, np.where(gpu % MILLI_PER_GPU, 1, gpu // MILLI_PER_GPU), units)
    width = -(-units // count)
    if gpus is not None or nodes is None:
        is_limited = (gpu > 0) & (np.isnan(recorded) | (gpus is not None))
        width = np.where(is_limited, np.minimum(width, gpus or _GPUS_PER_POD), width)
    if nodes is None:
        return units, width
    shapes = pd.DataFrame(np.column_stack([totals, units, width]))
    fitted = [nodes.widest_pod(row[:3], *row[3:].tolist()) for row in shapes.drop_duplicates().to_numpy()]
    return units, np.array(fitted)[shapes.groupby(list(shapes), sort=False).ngroup()]
