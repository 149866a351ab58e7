"""Make a job of each instance of a task, for a trace whose instances start and end independently."""

from dataclasses import replace

import numpy as np

from k8slab import limits
from k8slab.domain.cluster.job_columns import STAGE
lazy from k8slab.datasets.traces.trace import Trace


def with_job_per_instance(trace: Trace) -> Trace:
    """Return a trace with a row TASK/NUMBER for each instance. A task stays the stage for which its children wait."""
    tasks = trace.jobs
    counts = tasks["pods"].to_numpy()
    if not trace._has_instances or (counts == 1).all():
        return trace
    limits.PODS.check(counts.sum(dtype=np.float64), f"{trace.card.file} (select fewer tasks with Trace.window)")
    task_of_job = np.repeat(np.arange(len(tasks)), counts)
    jobs = tasks.take(task_of_job).reset_index(drop=True)
    numbers = jobs.groupby(task_of_job).cumcount().astype(str)
    names = jobs["job"].where(jobs["pods"] == 1, jobs["job"] + "/" + numbers)
    stages = jobs.get(STAGE, jobs["job"])
    return replace(trace, jobs=jobs.assign(job=names, pods=1, **{STAGE: stages}))
