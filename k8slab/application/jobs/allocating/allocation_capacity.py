"""`Capacity`: what an allocation function can divide among the jobs, and what else it can ask for.

`Allocator` creates a `Capacity` for each call of the function. The function's requests (`reject`, `call_at` and
`follow`) are only recorded in it, and `Allocator` carries them out after the call. A job's room is the nodes and GPU
devices that its pods occupy; see `Room`.
"""

from collections import Counter
from collections.abc import Mapping
from functools import cached_property
from numbers import Integral, Real
from types import MappingProxyType
from typing import NamedTuple

import numpy as np

from k8slab.application.jobs.active_job import ActiveJob
from k8slab.application.jobs.allocating.amounts import GPUS, dominant_share, request, total, usual_size
from k8slab.application.jobs.allocating.bids import Bid
from k8slab.application.jobs.allocating.reservations import Demand, Profile, Room, nodes_with_labels
from k8slab.application.jobs.tracker import WaitingJob
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.cluster.devices import MILLI_PER_GPU, MODEL_LABELS
from k8slab.domain.cluster.resources import CPU, MEMORY
from k8slab.domain.instants import SECOND_NS
from k8slab.errors import InputError
lazy from k8slab.application.jobs.scheduling_pass import QueueParts
lazy from k8slab.kernels.jobs.capacity import FreeCapacity, PodNeeds


class NodeCapacity(NamedTuple):
    """What one node offers to jobs.

    Attributes
    ----------
    name : str
        The node's name.
    labels : dict of str to str
        The node's labels.
    cpu : float
        In cores.
    memory_bytes : int
        In bytes.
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
    """The resources that running pods hold.

    room     : the rows of the n running pods, with the node and the GPU devices that each pod occupies
    jobs     : int64[n]  the job of each pod
    job_list : `jobs` as a list
    """

    room: Room
    jobs: Ints
    job_list: list[int]

    @classmethod
    def of(cls, parts: QueueParts, pods: Ints) -> Holdings:
        """Return what these running pods hold."""
        jobs = parts.table.job_of[pods]
        return cls(Room(pods, *parts.model.held(pods)), jobs, jobs.tolist())


class Supply:
    """The schedulable nodes and what they offer. Calls share one instance until `free` or `needs` is replaced.

    free  : what each node would have free if none of the jobs ran
    needs : the requests and the allowed nodes of all pods
    rows  : the rows of the nodes that at least one class of pods may use. The `node_` arrays are in this order
    bids  : the last bid of each job on these nodes, by the job's number
    """

    def __init__(self, parts: QueueParts, free: FreeCapacity, needs: PodNeeds) -> None:
        names = parts.table.resources
        self.free = free
        self.needs = needs
        self.bids: dict[int, Bid] = {}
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

    The resources are what the schedulable nodes would have free if none of the jobs ran. For planning by node, see
    `k8slab.application.jobs.planning`.

    Parameters
    ----------
    parts : QueueParts
        The state of the queue.
    pod_rows : int64[n]
        The running pods of the jobs.
    now_ns : int
        The time.
    previous : Capacity, optional
        The capacity of the previous call, whose values are reused if they still hold.

    Attributes
    ----------
    now_s : float
        The time in seconds.
    now_ns : int
        The exact time in nanoseconds.
    cpu, gpus : float
        The cores and the GPUs of all nodes together.
    memory_bytes : int
        The memory of all nodes together.
    """

    # What the running pods hold, once `_holdings` has read it.
    _known_holdings: Holdings | None = None

    def __init__(self, parts: QueueParts, pod_rows: Ints, now_ns: int, previous: Capacity | None = None) -> None:
        # The private attributes are shared with `Allocator`, `Division` and `Profile`.
        model = parts.model
        inputs = parts.allocator_inputs
        assert inputs is not None
        self._version: int = parts.state.version
        self._needs: PodNeeds = model.needs
        self._parts = parts
        self._inputs = inputs
        self._pod_rows = pod_rows
        # By job, the number of its running pods.
        self._sizes: dict[int, int]
        # In a compiled loop, pods start and end while the state keeps its version.
        if previous and inputs.loop is None and previous._version == self._version and previous._needs is self._needs:
            self._sizes = previous._sizes
            self._known_holdings = previous._known_holdings
        else:
            self._sizes = dict(Counter(parts.table.job_of[pod_rows].tolist()))
        self._free = model.without(pod_rows) if inputs.loop is None else model.shared_drained()
        self._state = parts.state
        # The jobs that the function has passed to `reject`.
        self._rejected: list[ActiveJob] = []
        # The reservations that the function has made for its answer.
        self._profile: Profile | None = None
        # The earliest time that the function has passed to `call_at`.
        self._next_ns = NEVER
        supply = None if previous is None else previous._supply
        if supply is None or supply.free is not self._free or supply.needs is not self._needs:
            supply = Supply(parts, self._free, self._needs)
        self._supply: Supply = supply
        self.now_ns = now_ns
        self.now_s = now_ns / SECOND_NS
        self.cpu = supply.cpu
        self.gpus = supply.gpus
        self.memory_bytes = supply.memory_bytes

    @property
    def _holdings(self) -> Holdings:
        self._inputs.current_state()
        if self._known_holdings is None:
            self._known_holdings = Holdings.of(self._parts, self._pod_rows)
        return self._known_holdings

    @cached_property
    def nodes(self) -> list[NodeCapacity]:
        """The nodes, each with its `name`, `labels`, `cpu`, `memory_bytes` and `gpus`."""
        state = self._state
        supply = self._supply
        cpu = (supply.node_milli_cpu / 1000).tolist()
        memory_bytes = supply.node_memory_bytes.tolist()
        gpus = (supply.node_milli_gpus / MILLI_PER_GPU).tolist()
        return [
            NodeCapacity(state.node_name(row), state.node_labels(row), cpu[index], memory_bytes[index], gpus[index])
            for index, row in enumerate(supply.rows.tolist())
        ]

    @property
    def sizes(self) -> Mapping[int, int]:
        """The number of pods of each running job, by the job's number. This is faster than asking each job."""
        return MappingProxyType(self._sizes)

    @property
    def has_elastic_jobs(self) -> bool:
        """Whether any job of the run so far is elastic."""
        return self._parts.table.has_elastic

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
        # `fits_drained` is a cached test of a job as it waits in the queue, on nodes on which no job runs. It gives
        # the answer if all the job's pods wait, the job needs its minimum size, and `_free` is the capacity it tests.
        # In a compiled loop, the job may have started since, which does not change the answer.
        waits_with_all_pods = queued is not None and len(queued.pods) == len(pods) and queued.needed == job.min_size
        if waits_with_all_pods and not labels and model.is_drained(self._free):
            return model.fits_drained(job.number)  # Jobs with the same needs share one cached result.
        waiting = WaitingJob(pods, job.min_size, is_extra=False, peer_node=-1)
        if labels and not model.fits_on(self._free, waiting, self.nodes_with_labels(labels)):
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
        self.call_at_ns(round(min(time_s * SECOND_NS, NEVER)))

    def call_at_ns(self, at_ns: int) -> None:
        """Like `call_at`, with an exact time.

        Parameters
        ----------
        at_ns : int
            The time in nanoseconds. `NEVER` asks for no call. A time up to `now_ns` asks for a call one nanosecond
            from now.
        """
        if not isinstance(at_ns, Integral):
            raise InputError(f"call_at_ns({at_ns!r}): expected an integer number of nanoseconds")
        # Rounding must not lead back to the current time step.
        self._next_ns = min(self._next_ns, max(int(at_ns), self.now_ns + 1))

    # -- Planning by node ------------------------------------------------------------------

    def bid(self, job: ActiveJob) -> Bid:
        """Return what a job asks for at its size in the trace.

        Parameters
        ----------
        job : ActiveJob
            A job of this call.

        Returns
        -------
        Bid
            The same object as in the last call, unless the job's pods or the capacity have changed.
        """
        self._inputs.current_state()
        number = job.number
        waiting = self._parts.tracker.waiting.get(number)
        running = job._inputs.progress.running.get(number)
        last = self._supply.bids.get(number)
        # Both objects are replaced when the job's pods change, so the same objects mean that the bid still holds.
        if last is not None and last.sources[0] is waiting and last.sources[1] is running:
            return last
        size = usual_size(job)
        amounts = request(job, size)
        bid = Bid(
            sources=(waiting, running),
            size=size,
            demand=self.demand(job, size),
            milli_gpus=amounts.item(GPUS),
            share=dominant_share(amounts, total(self)),
            least=min(job.min_size, size) if job.is_elastic else size,
            could_run=running is not None or self.could_run(job),
        )
        self._drop_old_bids()
        self._supply.bids[number] = bid
        return bid

    def _drop_old_bids(self) -> None:
        """Drop the bids of the jobs that have ended, once they are more than half of all bids."""
        waiting = self._parts.tracker.waiting
        bids = self._supply.bids
        if len(bids) > 2 * (len(waiting) + len(self._sizes)):
            self._supply.bids = {job: bid for job, bid in bids.items() if job in waiting or job in self._sizes}

    def demand(self, job: ActiveJob, size: int) -> Demand:
        """Return the pods that a job needs room for if it starts with a given size.

        Parameters
        ----------
        job : ActiveJob
            A job of this call.
        size : int
            The number of pods.

        Returns
        -------
        Demand
        """
        return Demand.of_pods(job.number, job._unfinished_pods[:size], self)

    def room_of(self, job: ActiveJob) -> Room:
        """Return the nodes and GPU devices on which a job runs.

        Parameters
        ----------
        job : ActiveJob
            A job of this call.

        Returns
        -------
        Room
        """
        self._inputs.current_state()
        pods = job.pod_rows
        return Room(pods, *self._parts.model.held(pods))

    def node_names(self, rows: Ints) -> list[str]:
        """Return the names of nodes, as `ActiveJob.speed_on` takes them.

        Parameters
        ----------
        rows : int64[n]
            The rows of the nodes, such as `Room.nodes`.

        Returns
        -------
        list of str
        """
        return [self._state.node_name(row) for row in rows.tolist()]

    def node_mask(self, rows: Ints) -> Mask:
        """Return a mask that selects some nodes, as `Division.grant` takes it.

        Parameters
        ----------
        rows : int64[n]
            The rows of the nodes, such as `Room.nodes`.

        Returns
        -------
        bool[N]
        """
        mask = np.zeros(self._state.node_count, dtype=np.bool_)
        mask[rows] = True
        return mask

    def nodes_with_labels(self, labels: Mapping[str, str]) -> Mask:
        """Return a mask that selects the nodes with some labels, as `Division.grant` takes it.

        Parameters
        ----------
        labels : mapping of str to str
            A node must have all of these labels.

        Returns
        -------
        bool[N]
        """
        return nodes_with_labels(self._state, labels)

    def follow(self, profile: Profile) -> None:
        """Make the starts of this call's answer keep to a plan.

        If a job has a reservation that begins now, the placement policy may choose any nodes for it that break no
        other reservation. If the policy finds none, the job gets its reserved nodes.

        Parameters
        ----------
        profile : Profile
            The reservations, made in this call.
        """
        if not isinstance(profile, Profile) or profile._capacity is not self:
            raise InputError("follow: expected a Profile that was made with the capacity of this call")
        self._profile = profile
