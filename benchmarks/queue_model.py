"""A fast model of a pool of processors without preemption, for measurements that need millions of runs."""

from typing import Final, NamedTuple

import numba
import numpy as np

from k8slab.domain.arrays import Floats, Ints


class Jobs(NamedTuple):
    """The jobs of a run, in the order of submission. `lot` is a random number that every copy of a job keeps."""

    submit_s: Floats
    duration_s: Floats
    width: Ints
    lot: Floats


class Queue(NamedTuple):
    """A queue that starts jobs in the order of `sign` times a field of `Jobs`, with or without EASY backfilling."""

    field: str
    sign: int
    backfills: bool = False

    def waits(self, jobs: Jobs, processors: int) -> Floats:
        """Return the wait of each job in seconds."""
        key = self.sign * getattr(jobs, self.field).astype(np.float64)
        return _waits(jobs.submit_s, jobs.duration_s, jobs.width, key, processors, self.backfills)


QUEUES: Final = {
    "fcfs": Queue("submit_s", 1),
    "easy": Queue("submit_s", 1, backfills=True),
    "sjf": Queue("duration_s", 1),
    "last first": Queue("submit_s", -1),
    "random": Queue("lot", 1),
    "reverse random": Queue("lot", -1),
}


@numba.njit(inline="always")
def _insert(items: Ints, first: int, end: int, item: int, key: Floats) -> None:
    """Add an item to `items[first:end]`, which is sorted by key, after the items with an equal key."""
    while end > first and key[items[end - 1]] > key[item]:
        items[end] = items[end - 1]
        end -= 1
    items[end] = item


@numba.njit
def _waits(submit_s: Floats, duration_s: Floats, width: Ints, key: Floats, free: int, backfills: bool) -> Floats:
    count = len(submit_s)
    wait_s = np.zeros(count)
    end_s = np.zeros(count)
    # jobs[ended:started] run, in the order of their ends, and jobs[started:arrived] wait, in the order of the queue.
    jobs = np.zeros(count, np.int64)
    arrived = started = ended = 0
    while started < count:
        now_s = submit_s[arrived] if arrived < count else np.inf
        if ended < started:
            now_s = min(now_s, end_s[jobs[ended]])
        while ended < started and end_s[jobs[ended]] <= now_s:
            free += width[jobs[ended]]
            ended += 1
        while arrived < count and submit_s[arrived] <= now_s:
            _insert(jobs, started, arrived, arrived, key)
            arrived += 1
        # The first job that does not fit starts at `reserved_s`, and leaves `spare` processors.
        reserved_s = np.inf
        spare = 0
        for position in range(started, arrived):
            job = jobs[position]
            if width[job] > free and (not backfills or not free):
                break
            if width[job] > free and position == started:
                spare = free - width[job]
                for running in range(ended, started):
                    if spare < 0 or end_s[jobs[running]] <= reserved_s:
                        spare += width[jobs[running]]
                        reserved_s = end_s[jobs[running]]
            needs_spare = now_s + duration_s[job] > reserved_s
            if width[job] > free or (needs_spare and width[job] > spare):
                continue
            if needs_spare:
                spare -= width[job]
            free -= width[job]
            wait_s[job] = now_s - submit_s[job]
            end_s[job] = now_s + duration_s[job]
            for skipped in range(position, started, -1):
                jobs[skipped] = jobs[skipped - 1]
            _insert(jobs, ended, started, job, end_s)
            started += 1
    return wait_s
