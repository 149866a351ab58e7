"""The `Pool` adapter for a `dask.distributed` client.

The job travels as a worker plugin. The scheduler sends a plugin once to each worker, including workers that join or
restart later. Scattered data would instead be lost with the workers that hold it.
"""

import os
import platform
import time
import uuid
from collections.abc import Sequence
from concurrent.futures import CancelledError, Future
from contextlib import suppress
from typing import Any, Final

lazy from distributed import Client, KilledWorker, WorkerPlugin, get_worker

from k8slab._user_code.random_use import SERVER_DRAWS
from k8slab.errors import InputError, K8slabError
from k8slab.experiments.execution.job import Job, ReceivedJob
from k8slab.experiments.execution.run_warnings import THREAD_RECORDER
from k8slab.extras import install_hint

# An adaptive cluster grows with its queue, so some tasks are queued even if there are no workers yet.
_MIN_QUEUED_TASKS: Final = 64
# A Dask task costs several milliseconds, so tasks that are about as short are sent in batches.
_BATCH_S: Final = 0.05
_MAX_BATCH: Final = 16
_RECOUNT_THREADS_S: Final = 5.0
_CONNECT_TIMEOUT_S: Final = 10
_REGISTER_ATTEMPTS: Final = 3

_Task = tuple[int, Future[Any]]


def connect(address: str) -> Client:
    """Return a client of the scheduler at this address. Raises InputError if it cannot be reached."""
    try:
        return _client_type()(address, timeout=_CONNECT_TIMEOUT_S, set_as_default=False)
    except InputError:
        raise
    except (OSError, ValueError) as error:
        raise InputError(f"cannot connect to the Dask scheduler at {address!r}: {error}") from error


def check_client(client: Any) -> None:
    """Raise InputError unless the argument is a connected, synchronous Dask client."""
    if not isinstance(client, _client_type()):
        raise InputError(
            f"client has type {type(client).__name__}; expected a dask.distributed.Client, such as "
            "Client(cluster) or Client(address)"
        )
    if client.asynchronous or client.status != "running":
        state = "asynchronous" if client.asynchronous else client.status
        raise InputError(f"the Dask client is {state}; expected a running, synchronous client")


def _client_type() -> Any:
    try:
        return Client
    except ImportError as error:
        raise InputError(f"running on Dask needs dask.distributed. Run: {install_hint('dask')}") from error


class DaskPool:
    """The workers of a Dask cluster. The scheduler repeats the tasks of a worker that dies."""

    def __init__(self, job: Job, client: Any) -> None:
        try:
            payload = job.serialize_with_user_modules()
        except Exception as error:
            raise InputError(
                f"cannot send the function and its inputs to the Dask workers: {error}. Create open files, locks and "
                "connections inside the function"
            ) from error
        self._client = client
        self._name = f"k8slab-{uuid.uuid4().hex}"
        self._unfinished: set[Any] = set()
        self._batch_size = 1
        self._closed = False
        self._threads = 0
        self._recount_at = 0.0
        self._register(_job_plugin(payload))

    def capacity(self) -> int:
        if self._client.status != "running":
            raise K8slabError("the connection to the Dask scheduler was lost")
        if time.monotonic() >= self._recount_at:
            with suppress(OSError):  # the status reports a lost connection
                self._threads = sum(self._client.nthreads().values())
            self._recount_at = time.monotonic() + _RECOUNT_THREADS_S
        return max(_MIN_QUEUED_TASKS, 3 * self._threads * self._batch_size)

    def submit(self, indices: Sequence[int]) -> list[Future[Any]]:
        tasks: list[_Task] = [(index, Future()) for index in indices]
        size = self._batch_size
        for start in range(0, len(tasks), size):
            self._send(tasks[start : start + size])
        return [future for _, future in tasks]

    def _send(self, batch: list[_Task]) -> None:
        remote = self._client.submit(k8slab_tasks, self._name, tuple(index for index, _ in batch), pure=False)
        self._unfinished.add(remote)
        self._client.loop.add_callback(self._forward, remote, batch)

    async def _forward(self, remote: Any, batch: list[_Task]) -> None:
        """Pass the results of a batch to its futures, and send again what the worker did not get to."""
        try:
            results, seconds = await remote
            self._batch_size = min(2 * len(results), _MAX_BATCH) if seconds < _BATCH_S / 2 else 1
            for (_, future), result in zip(batch, results, strict=False):
                future.set_result(result)
            if not self._closed:
                for task in batch[len(results) :]:
                    self._send([task])
        except BaseException as error:
            for _, future in batch:
                if not future.done():
                    future.set_exception(error)
        self._unfinished.discard(remote)

    def lost_worker(self, future: Future[Any]) -> bool:
        if isinstance(future.exception(), CancelledError):
            raise K8slabError("the Dask scheduler canceled the runs: it was stopped or restarted, or the client closed")
        return isinstance(future.exception(), KilledWorker)

    def close(self) -> None:
        self._closed = True
        if self._client.status == "running":
            with suppress(OSError, KeyError):  # a worker is leaving, or is too new to have the plugin
                self._client.cancel(list(self._unfinished))
                self._client.unregister_worker_plugin(self._name)

    def _register(self, plugin: Any) -> None:
        for attempts_left in reversed(range(_REGISTER_ATTEMPTS)):
            try:
                self._client.register_plugin(plugin, name=self._name)
                return
            except OSError as error:  # a worker left during the transfer
                if not attempts_left:
                    raise K8slabError(f"cannot send the function to the Dask workers: {error}") from error


def _job_plugin(payload: bytes) -> Any:
    class JobPlugin(WorkerPlugin):
        def __init__(self, payload: bytes) -> None:
            self.payload = payload
            self.caller = platform.node(), os.getpid()

        def setup(self, worker: object) -> None:
            self.job, self.payload = ReceivedJob(self.payload), b""

    return JobPlugin(payload)


def k8slab_tasks(plugin: str, indices: Sequence[int]) -> tuple[list[Any], float]:
    """Run tasks on a worker until they have taken `_BATCH_S`, and return their results and the time.

    Dask's dashboard and logs show the name of this function.
    """
    received = get_worker().plugins[plugin]
    THREAD_RECORDER.is_enabled = received.caller != (platform.node(), os.getpid())
    job, results, started = received.job, [], time.perf_counter()
    for index in indices:
        with SERVER_DRAWS.set(True):
            results.append(job.run(index))
        if time.perf_counter() - started > _BATCH_S:
            break
    return results, time.perf_counter() - started
