"""Run long tasks in worker processes, for Python code that the GIL would limit to one core."""

from __future__ import annotations

import os
import signal
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, wait
from concurrent.futures.process import BrokenProcessPool
from contextlib import contextmanager, suppress
from multiprocessing import Pipe, resource_tracker
from pickle import PicklingError
from threading import Thread, Timer
from typing import TYPE_CHECKING, Final, Generic, TypeVar

from k8slab.errors import InputError, K8slabError
from k8slab.limits import WORKERS

if TYPE_CHECKING:
    from multiprocessing.connection import Connection

    from loky import ProcessPoolExecutor

Task = TypeVar("Task")
Result = TypeVar("Result")
# Starting a worker takes about this long, so shorter work is faster in the calling process.
POOL_START_DELAY_S: Final = 4.0


def run_in_processes(
    call: Callable[[Task], Result],
    tasks: Sequence[Task],
    workers: int | None = None,
    tick: Callable[[], None] = lambda: None,
) -> Iterator[tuple[int, Result]]:
    """Yield the index and the result of each task, in order of completion.

    workers : the number of processes. 1 runs all tasks in this process. None starts here and adds one process per core
        after a few seconds
    tick : called periodically while waiting for the workers

    Raises InputError if `workers` is less than 1 and K8slabError if a worker dies. Exceptions from tasks propagate.
    Closing the iterator kills the workers.
    """
    from loky import cpu_count

    if workers is not None and workers < 1:
        raise InputError(f"workers={workers}: expected 1 or more, or None for one per core")
    WORKERS.check(workers, "workers")
    pending = deque(enumerate(tasks))
    pool = _WorkerPool(call, pending, workers or cpu_count())
    start_timer = Timer(POOL_START_DELAY_S, pool.submit_pending)
    try:
        if len(tasks) > 1 and workers is None:
            start_timer.start()
        elif len(tasks) > 1:
            pool.submit_pending()
        while pending:
            index, task = pending.popleft()
            yield index, call(task)
        _cancel_timer(start_timer)
        yield from pool.results(tick)
    finally:
        _cancel_timer(start_timer)
        pool.shutdown()


def _cancel_timer(timer: Timer) -> None:
    timer.cancel()
    if timer.is_alive():
        timer.join()


class _WorkerPool(Generic[Task, Result]):
    """Worker processes that take over the tasks that have not started."""

    def __init__(self, call: Callable[[Task], Result], pending: deque[tuple[int, Task]], count: int) -> None:
        self._call = call
        self._pending = pending
        self._count = count
        self._submitted: dict[Future[Result], tuple[int, Task]] = {}
        self._pool: ProcessPoolExecutor | None = None
        self._pipe_ends: tuple[Connection, ...] = ()

    def submit_pending(self) -> None:
        """Submit all pending tasks, unless one process is enough or the system cannot start processes."""
        # Unlike multiprocessing, loky needs no `if __name__ == "__main__"` and can pickle classes defined in a
        # notebook.
        from loky import ProcessPoolExecutor

        count = min(self._count, len(self._pending))
        if self._count == 1 or not count:
            return
        try:
            self._pipe_ends = Pipe(duplex=False)
            self._pool = ProcessPoolExecutor(count, initializer=_exit_with_parent, initargs=self._pipe_ends[:1])
        except OSError:
            return
        with _block_sigint():
            while self._pending:
                index, task = self._pending.popleft()
                self._submitted[self._pool.submit(self._call, task)] = index, task

    def results(self, tick: Callable[[], None]) -> Iterator[tuple[int, Result]]:
        """Yield the results in order of completion."""
        waiting = set(self._submitted)
        while waiting:
            done, waiting = wait(waiting, timeout=0.2, return_when=FIRST_COMPLETED)
            tick()
            for future in done:
                index, task = self._submitted[future]
                try:
                    yield index, future.result()
                except PicklingError:  # the task cannot be sent to a worker, so run it here
                    yield index, self._call(task)
                except BrokenProcessPool as error:
                    text = "a worker process ran out of memory or was killed; try fewer workers"
                    raise K8slabError(text) from error

    def shutdown(self) -> None:
        """Kill the workers, even if they are busy."""
        if self._pool is not None:
            self._pool.shutdown(kill_workers=True)
        for pipe_end in self._pipe_ends:
            pipe_end.close()


def _exit_with_parent(pipe: Connection) -> None:
    """End this worker when the parent's end of the pipe closes, which also happens if the parent is killed."""

    def watch() -> None:
        with suppress(EOFError, OSError):
            pipe.recv_bytes()
        os._exit(1)

    Thread(target=watch, name="k8slab-parent-watch", daemon=True).start()


@contextmanager
def _block_sigint() -> Iterator[None]:
    """Block SIGINT where supported, so that workers started in the block ignore Ctrl-C. The parent stops them."""
    if not hasattr(signal, "pthread_sigmask"):
        yield
        return
    # Start the resource tracker first: starting it with the first worker would unblock SIGINT in this thread.
    resource_tracker.ensure_running()
    previous_mask = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT})
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, previous_mask)
