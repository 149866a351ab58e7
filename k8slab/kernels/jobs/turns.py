"""Skip the waiting jobs of a pass that surely cannot start, with one test for each shape.

The test is that of `capacity`, for a job's identical pods on all nodes. It ignores topology domains, so a job that
passes it may still not fit.

A pass is one visit of the queue. A shape is a group of jobs with the same needs, and a job "has room" if it passes the
test. J jobs, S shapes, N nodes, R resources, D GPU devices per node.
"""

from typing import NamedTuple

from k8slab.kernels._numba.jit import inlined_kernel, no_refcount_kernel
from k8slab.kernels.arrays import Ints, Mask
from k8slab.kernels.jobs.capacity import FreeCapacity, PodNeeds, add_pod, covers, packs


class WaitingJobs(NamedTuple):
    """What the waiting jobs need. The rows of other jobs are arbitrary.

    shape  : int64[J]     equal for jobs that need the same
    least  : int64[J, R]  a lower bound on the total request
    sample : int64[J]     one of the job's pods
    copies : int64[J]     a lower bound on the number of pods like `sample` that must fit
    nodes  : int64[N]     all nodes
    pods   : int64[.]     scratch, at least as long as any value of `copies`
    """

    shape: Ints
    least: Ints
    sample: Ints
    copies: Ints
    nodes: Ints
    pods: Ints


class QueuedPods(NamedTuple):
    """The n bound pods of the running jobs.

    place     : int64[n]     the place of each pod's job in the queue, ascending
    pod, node : int64[n]
    units     : int64[n, D]  what each pod holds of its node's devices
    """

    place: Ints
    pod: Ints
    node: Ints
    units: Ints


@inlined_kernel
def _has_room(free: FreeCapacity, needs: PodNeeds, waiting: WaitingJobs, job: int) -> bool:
    if not covers(free.total, waiting.least[job]):
        return False
    pods = waiting.pods[: waiting.copies[job]]
    for i in range(pods.shape[0]):
        pods[i] = waiting.sample[job]
    return bool(packs(free, needs, pods, pods.shape[0], waiting.nodes))


@no_refcount_kernel
def keep_with_room(
    free: FreeCapacity, needs: PodNeeds, waiting: WaitingJobs, jobs: Ints, lacks_room: Mask, has_room: Mask
) -> int:
    """Move the jobs that may fit the free capacity to the front of `jobs`, in order, and return their number.

    lacks_room, has_room : bool[S]  the shapes whose test is known to fail or to pass. New results are added
    """
    count = 0
    for job in jobs:
        shape = waiting.shape[job]
        if not lacks_room[shape] and not has_room[shape]:
            has_room[shape] = _has_room(free, needs, waiting, job)
            lacks_room[shape] = not has_room[shape]
        if not lacks_room[shape]:
            jobs[count] = job
            count += 1
    return count


@no_refcount_kernel
def first_within_reach(
    free: FreeCapacity,
    needs: PodNeeds,
    waiting: WaitingJobs,
    queue: Ints,
    places: Ints,
    running: QueuedPods,
    out_of_reach: Mask,
) -> int:
    """Return the index in `places` of the first job that may fit if all later running jobs stop; len(places) if none.

    `free` starts as the current free capacity, and is changed.

    queue        : int64[.]  the waiting and the running jobs, in order
    places       : int64[k]  the places in `queue` of some waiting jobs, ascending
    out_of_reach : bool[S]   the shapes whose test has failed at an earlier place. New failures are added
    """
    # The running pods from this index on are released in `free`. For each job, the two inner loops move this boundary
    # until exactly the pods of the later jobs are released.
    released = running.place.shape[0]
    for turn in range(places.shape[0]):
        job = queue[places[turn]]
        if out_of_reach[waiting.shape[job]]:
            continue
        while released > 0 and running.place[released - 1] > places[turn]:
            released -= 1
            add_pod(free, needs, running.pod[released], running.node[released], running.units[released], 1)
        while released < running.place.shape[0] and running.place[released] <= places[turn]:
            add_pod(free, needs, running.pod[released], running.node[released], running.units[released], -1)
            released += 1
        if _has_room(free, needs, waiting, job):
            return turn
        out_of_reach[waiting.shape[job]] = True
    return int(places.shape[0])
