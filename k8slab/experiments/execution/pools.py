"""The `Pool` port, and its adapters for the local machine."""

import os
import signal
import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from concurrent.futures.process import BrokenProcessPool
from contextlib import contextmanager, suppress
from multiprocessing import Pipe, resource_tracker
from typing import Any, Protocol
lazy from multiprocessing.connection import Connection

lazy from loky import ProcessPoolExecutor

from k8slab.experiments.execution.job import Job, ReceivedJob
from k8slab.kernels._numba import compile_notice

# The stop event of a pool's thread, and the job of a pool's process.
_worker = threading.local()


class Pool(Protocol):
    """Workers that run the tasks of one job."""

    def capacity(self) -> int:
        """Return the number of unfinished tasks that the pool accepts."""

    def submit(self, indices: Sequence[int]) -> list[Future[Any]]:
        """Start tasks. Each future has the result or the exception of one."""

    def lost_worker(self, future: Future[Any]) -> bool:
        """Return whether a finished future failed because its worker died."""

    def close(self) -> None:
        """Abandon the unfinished tasks, and release the workers."""


class _Cancelled(Exception):
    """Ends a task whose result is no longer needed."""


def checkpoint(*_progress: object) -> None:
    """End the calling task if its thread pool was closed. Long tasks call this, because threads cannot be killed."""
    stop = getattr(_worker, "stop", None)
    if stop is not None and stop.is_set():
        raise _Cancelled


# A task that waits for kernels to compile ends after the current kernel.
compile_notice.wait_listeners.append(checkpoint)


class ThreadPool:
    """Threads that share the inputs. They use every core only if the tasks spend their time in kernels."""

    def __init__(self, job: Job, workers: int) -> None:
        self._job = job
        self._workers = workers
        self._stop = threading.Event()
        # Each thread starts by setting its `_worker.stop` to this pool's event, which `checkpoint` reads.
        self._threads = ThreadPoolExecutor(workers, "k8slab-worker", setattr, (_worker, "stop", self._stop))

    def capacity(self) -> int:
        return 4 * self._workers

    def submit(self, indices: Sequence[int]) -> list[Future[Any]]:
        return [self._threads.submit(self._job.run, index) for index in indices]

    def lost_worker(self, future: Future[Any]) -> bool:
        return False

    def close(self) -> None:
        self._stop.set()
        self._threads.shutdown(wait=False, cancel_futures=True)


class ProcessPool:
    """Worker processes. Each has its own executor, so that the death of one loses only the task that it was running."""

    def __init__(self, job: Job, workers: int) -> None:
        self._payload = job.serialize_for_processes()
        self._workers = workers
        # Nothing is sent through this pipe. The workers watch its reading end to notice that the parent has gone.
        self._pipe_ends = Pipe(duplex=False)
        # The latest task of each executor, by its position in `_executors`, which is called its slot.
        self._last_task: dict[int, Future[Any]] = {}
        self._executors = [self._new_executor() for _ in range(workers)]

    def capacity(self) -> int:
        return self._workers

    def submit(self, indices: Sequence[int]) -> list[Future[Any]]:
        return [self._submit_one(index) for index in indices]

    def _submit_one(self, index: int) -> Future[Any]:
        slot = next(slot for slot in range(self._workers) if self._is_idle(slot))
        with _block_sigint():
            try:
                future: Future[Any] = self._executors[slot].submit(_run_in_process, index)
            except BrokenProcessPool:
                self._executors[slot].shutdown(kill_workers=True)
                self._executors[slot] = self._new_executor()
                future = self._executors[slot].submit(_run_in_process, index)
        self._last_task[slot] = future
        return future

    def lost_worker(self, future: Future[Any]) -> bool:
        return isinstance(future.exception(), BrokenProcessPool)

    def close(self) -> None:
        for executor in self._executors:
            executor.shutdown(kill_workers=True)
        for pipe_end in self._pipe_ends:
            pipe_end.close()

    def _is_idle(self, slot: int) -> bool:
        return slot not in self._last_task or self._last_task[slot].done()

    def _new_executor(self) -> Any:
        # Unlike multiprocessing, loky needs no `if __name__ == "__main__"`. It starts the process with the first task.
        return ProcessPoolExecutor(1, initializer=_start_process, initargs=(self._pipe_ends[0], self._payload))


def _start_process(pipe: Connection, payload: bytes) -> None:
    """Keep the job, and exit when the parent's end of the pipe closes, which also happens if the parent is killed."""

    def watch() -> None:
        with suppress(EOFError, OSError):
            pipe.recv_bytes()
        os._exit(1)

    _worker.job = ReceivedJob(payload)
    threading.Thread(target=watch, name="k8slab-parent-watch", daemon=True).start()


def _run_in_process(index: int) -> Any:
    return _worker.job.run(index)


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
