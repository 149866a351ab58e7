"""Count the successes of pods, and release the pods whose last parent has finished.

A stage is a job of a trace, or several jobs of one name. It is finished when all its pods have succeeded. A pod is
"held" if it is past its arrival time, and its stage has an unfinished parent. The controller of dependencies and the
three compiled loops share one `Stages`, and update it in place. S stages, P pod rows.
"""

from typing import Final, NamedTuple

import numpy as np

from k8slab.kernels._numba.jit import inlined_kernel, no_refcount_kernel
from k8slab.kernels.arrays import Ints
from k8slab.kernels.runtime.timers import pop, sift_up


class Stages(NamedTuple):
    """The dependencies of a run. All arrays are empty if it has none.

    of_pod       : int64[P]      -1 for a pod without a stage, which also holds for later rows
    arrival_ns   : int64[P]      the time in the trace
    pods_left    : int64[S]      the pods that have not succeeded
    parents_left : int64[S]      the unfinished parents
    first_child  : int64[S + 1]  where each stage begins in `children`
    first_pod    : int64[S + 1]  where each stage begins in `pods`
    released     : int64[2, P]   a heap of the rows of the released pods. Its second row is 0
    heap_size    : int64[1]
    slot         : int64[P]      scratch: each pod's index in the input of a fast-forward interval, if it is there
    """

    of_pod: Ints
    arrival_ns: Ints
    pods_left: Ints
    parents_left: Ints
    first_child: Ints
    children: Ints
    first_pod: Ints
    pods: Ints
    released: Ints
    heap_size: Ints
    slot: Ints


_EMPTY: Final = np.zeros(0, dtype=np.int64)
NO_STAGES: Final = Stages._make([_EMPTY] * len(Stages._fields))._replace(released=_EMPTY.reshape(2, 0))


@inlined_kernel
def _stage_of(stages: Stages, pod: int) -> int:
    return int(stages.of_pod[pod]) if pod < stages.of_pod.shape[0] else -1


@inlined_kernel
def has_unfinished_parent(stages: Stages, pod: int) -> bool:
    stage = _stage_of(stages, pod)
    return bool(stage >= 0 and stages.parents_left[stage] > 0)


@no_refcount_kernel
def count_success(stages: Stages, pod: int, next_arrival_ns: int) -> None:
    """Count a pod, and release the held pods that no longer wait. Pods from `next_arrival_ns` on are not held yet."""
    stage = _stage_of(stages, pod)
    if stage < 0:
        return
    stages.pods_left[stage] -= 1
    if stages.pods_left[stage] > 0:
        return
    for child in stages.children[stages.first_child[stage] : stages.first_child[stage + 1]]:
        stages.parents_left[child] -= 1
        if stages.parents_left[child] > 0:
            continue
        for row in stages.pods[stages.first_pod[child] : stages.first_pod[child + 1]]:
            if stages.arrival_ns[row] < next_arrival_ns:
                stages.released[0, stages.heap_size[0]] = row
                sift_up(stages.released, stages.heap_size[0])
                stages.heap_size[0] += 1


@no_refcount_kernel
def undo_success(stages: Stages, pod: int) -> None:
    """Reverse `count_success`, and forget all released pods."""
    stage = _stage_of(stages, pod)
    if stage < 0:
        return
    if stages.pods_left[stage] == 0:
        for child in stages.children[stages.first_child[stage] : stages.first_child[stage + 1]]:
            stages.parents_left[child] += 1
    stages.pods_left[stage] += 1
    stages.heap_size[0] = 0


@inlined_kernel
def has_released(stages: Stages) -> bool:
    return bool(stages.heap_size.shape[0] > 0 and stages.heap_size[0] > 0)


@no_refcount_kernel
def take_released(stages: Stages) -> int:
    """Remove and return the lowest row of a released pod."""
    stages.heap_size[0] -= 1
    pop(stages.released, stages.heap_size[0])
    return int(stages.released[0, stages.heap_size[0]])


@no_refcount_kernel
def release(stages: Stages, succeeded: Ints, next_arrival_ns: int, rows: Ints) -> int:
    """Count pods, write those that they release to `rows` in ascending order, and return their number."""
    for pod in succeeded:
        count_success(stages, pod, next_arrival_ns)
    count = int(stages.heap_size[0])
    for at in range(count):
        rows[at] = take_released(stages)
    return count


@no_refcount_kernel
def list_followers(stages: Stages, rows: Ints, count: int, before_ns: int) -> int:
    """Append the pods that `rows[:count]` would release, then those that these would, and so on, until `rows` is full.

    Return the new count. The stages end unchanged.
    """
    done = 0
    while done < count < rows.shape[0]:
        count_success(stages, rows[done], before_ns)
        done += 1
        while has_released(stages) and count < rows.shape[0]:
            rows[count] = take_released(stages)
            count += 1
    for pod in rows[:done]:
        undo_success(stages, pod)
    return count
