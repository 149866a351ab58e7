"""The GPU and time columns of the published openb pod lists."""

from typing import Final

import numpy as np

from k8slab.datasets.tables.reader import FrameReader
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.instants import SECOND_NS

# The trace has no pod limit. No node has the cores for this many pods, so the value never binds.
PODS_PER_NODE: Final = 250


def read_gpu_requests(reader: FrameReader) -> Ints:
    """Return each pod's request in milli-GPU: num_gpu times gpu_milli."""
    gpus, milli = reader.amounts("num_gpu", 0), reader.amounts("gpu_milli", 0)
    reader.reject(milli > 1000, "gpu_milli", "milli-GPU per device, 1000 or less", milli)
    reader.reject(gpus > 2**20, "num_gpu", "a number of GPUs", gpus)
    reader.reject((gpus > 0) & (milli == 0), "num_gpu", "0, or milli-GPU per device in gpu_milli", gpus)
    reader.reject((gpus > 1) & (milli < 1000), "gpu_milli", "1000: a pod with several GPUs takes them whole", milli)
    return gpus * milli


def read_times(reader: FrameReader) -> tuple[Ints, Ints]:
    """Return arrival and duration in nanoseconds. A pod runs from scheduled_time, if it has one, to deletion_time."""
    created, deleted = reader.durations_from_seconds("creation_time"), reader.durations_from_seconds("deletion_time")
    reader.reject(created == NEVER, "creation_time", "whole seconds")
    reader.reject(created > deleted, "creation_time", "no later than deletion_time", created // SECOND_NS)
    scheduled = reader.durations_from_seconds("scheduled_time") if "scheduled_time" in reader else created
    started = np.where(scheduled == NEVER, created, scheduled)
    return created, np.where(deleted == NEVER, NEVER, np.maximum(deleted - started, 0))
