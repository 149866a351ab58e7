"""The pauses in which a job writes its periodic checkpoints.

A job works for `interval_ns`, writes for `cost_ns`, and so on. Times count from when it last began to work. As plain
Python, these functions also take arrays as their first argument, so they multiply by a condition instead of branching.
"""

from typing import Any

from k8slab.kernels._numba.jit import inlined_kernel
from k8slab.kernels.jobs.capacity import NEVER


@inlined_kernel
def written_by(at_ns: Any, interval_ns: int, cost_ns: int) -> Any:
    """Return how long a job has been writing by a time."""
    into_write_ns = at_ns % (interval_ns + cost_ns) - interval_ns
    return at_ns // (interval_ns + cost_ns) * cost_ns + into_write_ns * (into_write_ns > 0)


@inlined_kernel
def pauses_ns(work_ns: Any, interval_ns: int, cost_ns: int) -> Any:
    """Return how long the checkpoints interrupt this much work, but at most NEVER. No checkpoint follows its end."""
    if cost_ns == 0:
        return 0
    count = (work_ns - 1) // interval_ns * (work_ns > 0)
    most = NEVER // cost_ns
    return count * (count <= most) * cost_ns + NEVER * (count > most)
