"""Select the running jobs that a waiting job preempts. `application.jobs.preemptive_pass` explains the rules."""

from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.kernels._numba.jit import inlined_kernel, no_refcount_kernel
from k8slab.kernels.arrays import Ints
from k8slab.kernels.jobs.capacity import Domains, FreeCapacity, PodNeeds, add_pod, covers, first_domain, fits_any


class RunningJobs(NamedTuple):
    """The n pods of k running jobs.

    bounds    : int64[k + 1]  job i has the pods from `bounds[i]` up to `bounds[i + 1]`
    pod, node : int64[n]
    units     : int64[n, D]   what each pod holds of its node's devices
    """

    bounds: Ints
    pod: Ints
    node: Ints
    units: Ints


@no_refcount_kernel
def fill_in_order(left: Ints, requests: Ints, fits: npt.NDArray[np.bool_]) -> None:
    """Subtract each of the requests, int64[n, R], that fits what is `left`, int64[R], and mark it in `fits`."""
    for i in range(requests.shape[0]):
        fits[i] = covers(left, requests[i])
        if fits[i]:
            for r in range(left.shape[0]):
                left[r] -= requests[i, r]


@inlined_kernel
def _add_job(free: FreeCapacity, needs: PodNeeds, running: RunningJobs, job: int, sign: int) -> None:
    for i in range(running.bounds[job], running.bounds[job + 1]):
        add_pod(free, needs, running.pod[i], running.node[i], running.units[i], sign)


@no_refcount_kernel
def _has_useful_node(free: FreeCapacity, needs: PodNeeds, running: RunningJobs, job: int, pods: Ints) -> bool:
    """Return whether a node of a running job fits one of the pods. If not, the job makes no difference to them."""
    i = running.bounds[job]
    while i < running.bounds[job + 1] and not fits_any(free, needs, pods, running.node[i]):
        i += 1
    return bool(i < running.bounds[job + 1])


@no_refcount_kernel
def select_victims(
    free: FreeCapacity, needs: PodNeeds, pods: Ints, needed: int, domains: Domains, running: RunningJobs, jobs: Ints
) -> int:
    """Release running jobs in order until `needed` of the pods fit, and put back those that turn out not to be needed.

    Returns the number of jobs that were tried, or 0 if all of them do not make room. The pods must not fit at first.

    jobs : int64[m]  the candidates, as positions in `running`. Those that are put back become -1
    """
    count = 0
    fits = False
    while count < jobs.shape[0] and not fits:
        _add_job(free, needs, running, jobs[count], 1)
        if _has_useful_node(free, needs, running, jobs[count], pods):
            fits = first_domain(free, needs, pods, needed, domains, 0) >= 0
        count += 1
    if not fits:
        return 0
    # The last victim is needed, but earlier ones may have freed nodes that the pods do not use. Those that are most
    # entitled to run are put back first.
    for k in range(count - 2, -1, -1):
        is_useful = _has_useful_node(free, needs, running, jobs[k], pods)
        _add_job(free, needs, running, jobs[k], -1)
        if is_useful and first_domain(free, needs, pods, needed, domains, 0) < 0:
            _add_job(free, needs, running, jobs[k], 1)
        else:
            jobs[k] = -1
    return count
