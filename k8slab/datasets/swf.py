"""`swf`: read a job log in the Standard Workload Format as a workload."""

from os import PathLike

from k8slab.datasets.traces.loading import load_trace
from k8slab.datasets.workload import Workload
from k8slab.units import Quantity


def swf(path: str | PathLike[str], *, cores_per_pod: int = 16, memory_per_core: Quantity = "1Gi") -> Workload:
    """Read a job log in the Standard Workload Format as a workload with arrival times and durations.

    A job's pods arrive at its submit time, run for its run time, and request one core per processor. They form a
    gang. The user becomes the namespace, and the job number the label "job". Jobs whose run time or processor count
    is unknown are skipped with a notice. `load_trace` returns the jobs themselves.

    Parameters
    ----------
    path : str or path
        An .swf file, which may be compressed with gzip or zip.
    cores_per_pod : int, default 16
        A job with more processors is split into pods of this size and one pod for the remainder.
    memory_per_core : str or number, default "1Gi"
        The memory request per core, as a Kubernetes quantity, for jobs without memory data.

    Returns
    -------
    Workload
        The pods, with `arrival_ns`, `duration_ns` and any runtime estimates.

    Raises
    ------
    InputError
        If the file is not a valid log. The message names the file and the line.
    """
    return load_trace(path, "swf").workload(cores_per_pod=cores_per_pod, memory_per_core=memory_per_core)
