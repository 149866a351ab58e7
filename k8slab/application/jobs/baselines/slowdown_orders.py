"""The orders WFP3 and F1, as given by Carastan-Santos and de Camargo (SC 2017).

Each function uses only NumPy and the public attributes of a job, so that it can be copied on its own.
"""

from typing import Any

import numpy as np

lazy from k8slab.application.jobs.planning import QueuedJob


def wfp3(job: QueuedJob) -> Any:
    """Order jobs from the highest (wait / estimate)³ * width to the lowest. The order of the queue "wfp3".

    It favors jobs that have waited long for their length, and wide ones. The width is the number of GPUs, or of cores
    for a job without GPUs. An estimate below one second counts as one second.

    Parameters
    ----------
    job : QueuedJob
        A waiting job.

    Returns
    -------
    float
        The negated priority.
    """
    width = np.where(job.gpus > 0, job.gpus, np.maximum(job.cpu, 0.001))
    ratio = job.wait_s / np.maximum(job.estimate_s, 1)
    # The compiled loop can evaluate a product, but it would call Python for a power.
    return -ratio * ratio * ratio * width


def f1(job: QueuedJob) -> Any:
    """Order jobs by log10(estimate) * width + 870 * log10(submit time). The order of the queue "f1".

    Carastan-Santos and de Camargo, "Obtaining Dynamic Scheduling Policies with Simulation and Machine Learning", SC
    2017, fitted it to 256 cores. The submit time counts from the start of the run and matters less as it grows, so
    a late window of a log is ordered differently on its own than within the log. The width is as in `wfp3`, and a
    time below one second counts as one second.

    Parameters
    ----------
    job : QueuedJob
        A waiting job.

    Returns
    -------
    float
        The score. The lowest starts first.
    """
    # A width of 0 would give NaN for a job that never ends.
    width = np.where(job.gpus > 0, job.gpus, np.maximum(job.cpu, 0.001))
    return np.log10(np.maximum(job.estimate_s, 1)) * width + 870 * np.log10(np.maximum(job.submit_s, 1))
