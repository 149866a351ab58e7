"""`Capacity`: what an allocation function can divide among the jobs, and what else it can ask for."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from functools import cached_property
from numbers import Real
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np

from k8slab.application.jobs.active_job import ActiveJob
from k8slab.application.jobs.reservations import Profile, Room, nodes_with_labels
from k8slab.application.jobs.scheduling_pass import QueueParts
from k8slab.application.jobs.tracker import WaitingJob
from k8slab.domain.arrays import Ints
from k8slab.domain.columns import NEVER
from k8slab.domain.devices import MILLI_PER_GPU, MODEL_LABELS
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.resources import CPU, MEMORY
from k8slab.errors import InputError

if TYPE_CHECKING:
    from k8slab.kernels.jobs.capacity import FreeCapacity, PodNeeds


class NodeCapacity(NamedTuple):
    """What one node offers to jobs.

    Attributes
    ----------
    name : str
    labels : dict of str to str
    cpu : float
        In cores.
    memory_bytes : int
    gpus : float
        In devices.
    """

    name: str
    labels: dict[str, str]
    cpu: float
    memory_bytes: int
    gpus: float

    @property
    def gpu_label(self) -> dict[str, str]:
        """The label that names the node's GPU model, as a selector for an answer. Empty if it has none."""
        return next(({key: self.labels[key]} for key in MODEL_LABELS if key in self.labels), {})


class Holdings(NamedTuple):
    """The room of the running pods, the job of each as int64[n] and as a list, and the number of them in each job."""

    room: Room
    jobs: Ints
    job_list: list[int]
    sizes: dict[int, int]

    @classmethod
    def of(cls, parts: QueueParts, pods: Ints) -> Holdings:
        """Return what these running pods hold."""
        jobs = parts.table.job_of[pods]
        job_list = jobs.tolist()
        return cls(Room(pods, *parts.model.held(pods)), jobs, job_list, dict(Counter(job_list)))


class Supply:
    """The schedulable nodes and what they offer, which stays the same from call to call while `free` and `needs` do."""

    def __init__(self, parts: QueueParts, free: FreeCapacity, needs: PodNeeds) -> None:
        names = parts.table.resources
        self.free = free
        self.needs = needs
        self.rows = np.logical_or.reduce(needs.allowed).nonzero()[0]
        amounts = np.maximum(free.resources.take(self.rows, axis=0), 0)
        self.node_milli_cpu = amounts[:, names.index(CPU)]
        self.node_memory_bytes = amounts[:, names.index(MEMORY)]
        self.node_milli_gpus = amounts @ parts.table.milli_gpus
        self.cpu = int(np.add.reduce(self.node_milli_cpu)) / 1000
        self.gpus = int(np.add.reduce(self.node_milli_gpus)) / MILLI_PER_GPU
        self.memory_bytes: int = sum(self.node_memory_bytes.tolist())


class Capacity:
    """The second argument of an allocation function: the resources that it can divide among the jobs.

    That is what the schedulable nodes would have free if none of these jobs ran.

    Parameters
    ----------
    parts : QueueParts
        The state of the queue.
    pod_rows : int64[n]
        The running pods of the jobs.
    now_ns : int
        The time.
    previous : Capacity, optional
        That of the previous call, whose values are reused if they still hold.

    Attributes
    ----------
    now_s : float
        The time in seconds.
    cpu, gpus : float
        The cores and the GPUs of all nodes together.
    memory_bytes : int
        Their memory.
    """

    def __init__(self, parts: QueueParts, pod_rows: Ints, now_ns: int, previous: Capacity | None = None) -> None:
        model = parts.model
        self._version: int = parts.state.version
        self._needs: PodNeeds = model.needs
        is_unchanged = previous is not None and previous._version == self._version and previous._needs is self._needs
        self._holdings: Holdings = previous._holdings if previous and is_unchanged else Holdings.of(parts, pod_rows)
        self._sizes = self._holdings.sizes
        self._parts = parts
        self._free = model.without(self._holdings.room)
        self._state = parts.state
        self._rejected: list[ActiveJob] = []
        # The reservations that a built-in function has made for its answer.
        self._profile: Profile | None = None
        self._now_ns = now_ns
        self._next_ns = NEVER
        supply = None if previous is None else previous._supply
        if supply is None or supply.free is not self._free or supply.needs is not self._needs:
            supply = Supply(parts, self._free, self._needs)
        self._supply: Supply = supply
        self.now_s = now_ns / SECOND_NS
        self.cpu = supply.cpu
        self.gpus = supply.gpus
        self.memory_bytes = supply.memory_bytes

    @cached_property
    def nodes(self) -> list[NodeCapacity]:
        """The nodes, each with its `name`, `labels`, `cpu`, `memory_bytes` and `gpus`."""
        state: Any = self._state
        supply = self._supply
        cpu = (supply.node_milli_cpu / 1000).tolist()
        memory_bytes = supply.node_memory_bytes.tolist()
        gpus = (supply.node_milli_gpus / MILLI_PER_GPU).tolist()
        return [
            NodeCapacity(state.node_name(row), state.node_labels(row), cpu[at], memory_bytes[at], gpus[at])
            for at, row in enumerate(supply.rows.tolist())
        ]

    def could_run(self, job: ActiveJob, labels: Mapping[str, str] | None = None) -> bool:
        """Return whether a job would fit the nodes with its fewest pods, if it had them to itself.

        Parameters
        ----------
        job : ActiveJob
            A job of this call.
        labels : mapping of str to str, optional
            Consider only the nodes with these labels.

        Returns
        -------
        bool
        """
        model = self._parts.model
        pods = self._parts.table.pods_of(job.number)
        queued = self._parts.tracker.waiting.get(job.number)
        is_whole = queued is not None and len(queued.pods) == len(pods) and queued.needed == job.min_size
        if is_whole and not labels and model.is_drained(self._free):
            return model.fits_drained(job.number)  # which is kept for each shape of job
        waiting = WaitingJob(pods, job.min_size, is_extra=False, peer_node=-1)
        if labels and not model.fits_on(self._free, waiting, nodes_with_labels(self._state, labels)):
            return False
        return model.fits(self._free, job.number, waiting)

    def reject(self, job: ActiveJob) -> None:
        """Refuse a waiting job for good. It gets the status "rejected", and no later call sees it.

        Parameters
        ----------
        job : ActiveJob
            A job of this call that the answer leaves out.
        """
        if not isinstance(job, ActiveJob) or job.size:
            raise InputError(f"reject({job!r}): expected a job that waits. Leave a running job out of one answer first")
        if (self._state.pod_owner[self._parts.table.pods_of(job.number)] >= 0).any():
            raise InputError(f"job {job.name} cannot be rejected, because its controller would create it again")
        self._rejected.append(job)

    def call_at(self, time_s: float) -> None:
        """Ask for another call at this time. The next call cancels the request, even if it comes earlier.

        Parameters
        ----------
        time_s : float
            A time after `now_s`, in seconds.
        """
        if not isinstance(time_s, Real) or not time_s > self.now_s:
            raise InputError(f"call_at({time_s!r}): expected a time after {self.now_s:g} s")
        self._call_at_ns(round(min(time_s * SECOND_NS, NEVER)))

    def _call_at_ns(self, at_ns: int) -> None:
        # Rounding must not lead back to the current time step.
        self._next_ns = min(self._next_ns, max(at_ns, self._now_ns + 1))
