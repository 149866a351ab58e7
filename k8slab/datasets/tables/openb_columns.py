"""The GPU and time columns of the published openb pod lists."""

from __future__ import annotations

from typing import Final

import numpy as np
import numpy.typing as npt

from k8slab.datasets.tables.reader import FrameReader
from k8slab.domain.arrays import Ints
from k8slab.domain.columns import NEVER
from k8slab.domain.instants import SECOND_NS

# The trace has no pod limit. No node has the cores for this many pods, so the value never binds.
PODS_PER_NODE: Final = 250


def read_gpu_requests(reader: FrameReader) -> Ints:
    """Return each pod's request in milli-GPU: num_gpu times gpu_milli."""
    gpus, milli = reader.amounts("num_gpu", 0), reader.amounts("gpu_milli", 0)
    _reject_rows(reader, "gpu_milli", milli, milli > 1000, "milli-GPU per device, 1000 or less")
    _reject_rows(reader, "num_gpu", gpus, gpus > 2**20, "a number of GPUs")
    _reject_rows(reader, "num_gpu", gpus, (gpus > 0) & (milli == 0), "0, or milli-GPU per device in gpu_milli")
    _reject_rows(
        reader, "gpu_milli", milli, (gpus > 1) & (milli < 1000), "1000: a pod with several GPUs takes them whole"
    )
    return gpus * milli


def read_times(reader: FrameReader) -> tuple[Ints, Ints]:
    """Return arrival and duration in nanoseconds. A pod runs from scheduled_time, if it has one, to deletion_time."""
    created, deleted = reader.durations_from_seconds("creation_time"), reader.durations_from_seconds("deletion_time")
    if (created == NEVER).any():
        reader.fail(int(np.argmax(created)), "creation_time", None, "whole seconds")
    _reject_rows(reader, "creation_time", created // SECOND_NS, created > deleted, "no later than deletion_time")
    scheduled = reader.durations_from_seconds("scheduled_time") if "scheduled_time" in reader else created
    started = np.where(scheduled == NEVER, created, scheduled)
    return created, np.where(deleted == NEVER, NEVER, np.maximum(deleted - started, 0))


def _reject_rows(reader: FrameReader, column: str, values: Ints, invalid: npt.NDArray[np.bool_], expected: str) -> None:
    if invalid.any():
        row = int(np.argmax(invalid))
        reader.fail(row, column, int(values[row]), expected)
