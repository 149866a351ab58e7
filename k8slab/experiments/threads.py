"""Run tasks on a thread pool. Kernels release the GIL, so the threads use every core and share the inputs."""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from itertools import islice
from typing import Final, TypeVar

Task = TypeVar("Task")
Result = TypeVar("Result")
Checkpoint = Callable[..., None]

_POLL_S: Final = 0.2  # keeps Ctrl-C and the progress bar responsive


class _Cancelled(Exception):
    """Ends a task whose result is no longer needed."""


def run_in_threads(
    run: Callable[[Task, Checkpoint], Result],
    tasks: Iterable[Task],
    workers: int | None,
    on_poll: Callable[[], None],
    *,
    join: bool = False,
) -> Iterator[tuple[Task, Result]]:
    """Yield each task with the result of `run(task, checkpoint)`, in order of completion.

    `run` calls `checkpoint()` regularly; the call ends the task once the caller has stopped iterating.
    `workers=None` uses one thread per core. `on_poll` runs in the calling thread several times per second.
    With `join`, the iterator waits for the running tasks before it closes.
    """
    workers = workers or os.cpu_count() or 1
    stop = threading.Event()

    def checkpoint(*_progress: object) -> None:
        if stop.is_set():
            raise _Cancelled

    pool = ThreadPoolExecutor(workers, thread_name_prefix="k8slab-worker")
    remaining = iter(tasks)
    submitted: dict[Future[Result], Task] = {}
    try:
        while True:
            # A short queue keeps memory and the cost of wait() independent of the number of tasks.
            for task in islice(remaining, 4 * workers - len(submitted)):
                submitted[pool.submit(run, task, checkpoint)] = task
            if not submitted:
                return
            wait(submitted, timeout=_POLL_S, return_when=FIRST_COMPLETED)
            for future in [future for future in submitted if future.done()]:
                yield submitted.pop(future), future.result()
            on_poll()
    finally:
        stop.set()
        pool.shutdown(wait=join, cancel_futures=True)
