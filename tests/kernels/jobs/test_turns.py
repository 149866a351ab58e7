"""The kernels that skip waiting jobs agree with counting, on each node, the pods that fit."""

import numpy as np
import pytest

from k8slab.kernels.jobs import capacity, turns

NODES, SHAPES, JOBS = 5, 4, 12


def zeros(*size):
    return np.zeros(size, dtype=np.int64)


class Case:
    """Job j has the pod j. The jobs that are not in `waiting` run on `node[j]`."""

    def __init__(self, seed):
        rng = np.random.default_rng(seed)
        shape = rng.integers(SHAPES, size=JOBS)
        self.request = rng.integers(1, 5, (SHAPES, 2))[shape]
        self.copies = rng.integers(0, 4, SHAPES)[shape]
        self.least = self.request * np.maximum(self.copies, 1)[:, None]
        self.allowed = (rng.random((SHAPES, NODES)) < 0.8)[shape]
        self.free = rng.integers(-1, 5, (NODES, 2))
        self.node = rng.integers(NODES, size=JOBS)
        self.queue = rng.permutation(JOBS)
        self.is_waiting = rng.random(JOBS) < 0.5
        everyone = np.arange(JOBS)
        self.needs = capacity.PodNeeds(
            self.request, zeros(JOBS), everyone, self.allowed, zeros(NODES), zeros(4), zeros(4, 0)
        )
        self.waiting = turns.WaitingJobs(shape, self.least, everyone, self.copies, np.arange(NODES), zeros(4))

    def free_capacity(self):
        return capacity.FreeCapacity(self.free.copy(), zeros(NODES, 0), np.maximum(self.free, 0).sum(axis=0))

    def fits(self, job, without=()):
        free = self.free.copy()
        for other in without:
            free[self.node[other]] += self.request[other]
        free = np.maximum(free, 0)
        count = (free // self.request[job]).min(axis=1)[self.allowed[job]].sum()
        return count >= self.copies[job] and (free.sum(axis=0) >= self.least[job]).all()


@pytest.mark.parametrize("seed", range(30))
def test_jobs_with_room_are_kept_in_order(seed):
    case = Case(seed)
    jobs = case.queue.copy()
    lacks_room, has_room = np.zeros((2, SHAPES), dtype=np.bool_)
    count = turns.keep_with_room(case.free_capacity(), case.needs, case.waiting, jobs, lacks_room, has_room)
    assert jobs[:count].tolist() == [job for job in case.queue if case.fits(job)]
    assert lacks_room[case.waiting.shape].tolist() == [not case.fits(job) for job in range(JOBS)]


@pytest.mark.parametrize("seed", range(60))
def test_first_job_within_reach_fits_without_the_later_running_jobs(seed):
    case = Case(seed)
    (places,) = case.is_waiting[case.queue].nonzero()
    (running_places,) = (~case.is_waiting[case.queue]).nonzero()
    pods = case.queue[running_places]
    running = turns.QueuedPods(running_places, pods, case.node[pods], zeros(len(pods), 0))
    fits = [case.fits(case.queue[place], without=pods[running_places > place]) for place in places]
    out_of_reach = np.zeros(SHAPES, dtype=np.bool_)
    first = turns.first_within_reach(
        case.free_capacity(), case.needs, case.waiting, case.queue, places, running, out_of_reach
    )
    assert first == [*fits, True].index(True)
    assert set(out_of_reach.nonzero()[0]) == set(case.waiting.shape[case.queue[places[:first]]])
