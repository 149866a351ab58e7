"""The orders of the shipped preemptive queues. They use only the public attributes of `QueuedJob`.

Their rules for ties and timers are those of the simulator of Gu et al., "Tiresias", NSDI 2019.
"""

from dataclasses import dataclass
from typing import Any

import numpy as np

from k8slab.application.jobs.queued_job import QueuedJob


def _width(job: QueuedJob) -> Any:
    """Return the GPUs of a job, or its cores if it has none."""
    gpus = job.gpus
    return np.where(gpus > 0, gpus, np.maximum(job.cpu, 0.001))


def remaining_time(job: QueuedJob) -> Any:
    """Order jobs from the least remaining work to the most. Ties keep their previous order."""
    return job.remaining_s, job.position


def remaining_service(job: QueuedJob) -> Any:
    """Order jobs by their remaining work multiplied by their GPUs. Ties keep their previous order."""
    return job.remaining_s * _width(job), job.position


def priority_then_running(job: QueuedJob) -> Any:
    """Order jobs from the highest priority to the lowest, and running jobs first among equals."""
    return -job.priority, np.where(job.running, 0, 1)


@dataclass(frozen=True)
class TiresiasOrder:
    """Order jobs by queue. A job moves to the next queue when its attained GPU time reaches that queue's threshold."""

    thresholds: tuple[float, ...]

    def threshold(self, job: QueuedJob) -> Any:
        """Return the threshold of the job's queue, whose number is the first part of its key."""
        limit: Any = np.inf
        for queue, threshold in enumerate(self.thresholds):
            limit = np.where(job.last_key == queue, threshold, limit)
        return limit

    def __call__(self, job: QueuedJob) -> Any:
        running = job.running
        moves = running & (job.attained_s * _width(job) >= self.threshold(job))
        # Within a queue, running jobs come first, then waiting jobs, and last those that have just moved there.
        group = np.where(moves, 2, np.where(running, 0, 1))
        queue = job.last_key + np.where(moves, 1, 0)
        return queue, group, np.where(moves, 0, job.position)


class TiresiasTimer(TiresiasOrder):
    """Return the time until a running job is checked against its threshold."""

    def __call__(self, job: QueuedJob) -> Any:
        limit = self.threshold(job)
        width = _width(job)
        attained_s = job.attained_s
        # The first formula is the simulator's. With several GPUs, it can come after the threshold is reached.
        delay_s = np.where(width >= 1, np.floor((limit - attained_s) / width), limit / width - attained_s)
        return np.where(job.running, np.maximum(delay_s, 1), np.inf)
