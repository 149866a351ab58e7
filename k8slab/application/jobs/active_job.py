"""What speed functions and allocation functions can read about one job."""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Protocol

import numpy as np

from k8slab.application.jobs.queued_job import OrderInputs, QueuedJob
from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.cluster.overcommit import physical_size_in
from k8slab.domain.cluster.resources import CPU
from k8slab.domain.cluster.state_codes import SUCCEEDED
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.ports import ClockPort, ClusterStatePort
from k8slab.errors import InputError
lazy from k8slab.application.jobs.progress import JobProgress


class LoopPort(Protocol):
    """A compiled loop that is calling an allocation function. Its jobs start, stop and end with all their pods.

    The loop keeps the progress of jobs up to date, but the cluster state and the tracker are those of its start.

    active  : the jobs that wait or run
    ended   : the jobs that have completed since the loop started
    node_of : int64[P]  the node of each running pod
    """

    active: set[int]
    ended: set[int]
    node_of: Ints

    def request(self, stops: list[int], starts: list[int]) -> None:
        """Let the loop stop some jobs, and then start others in this order, once the call has returned."""

    def leave(self) -> None:
        """Bring the cluster state and the tracker up to date. The loop then ends, and Python completes the pass."""


class JobInputs(OrderInputs):
    """The inputs of `ActiveJob`, which all jobs of a run share.

    `ActiveJob` sets `read_neighbors` when a function reads anything that depends on other pods, and `read_time` when
    it reads anything that depends on the time. The caller of a speed function resets both flags before the call, and
    learns from them when to evaluate the speed again.

    cpu_usage  : takes pod rows, and returns the milli-CPU that each uses while it runs, int64[n]
    cpu_demand : the same without CPU limits
    call_ns    : the time of the current call of a speed or allocation function, or None between calls
    loop       : set while a compiled loop calls the allocation function. Only the nodes and the requests in `state`
                 are then valid, so read anything else from `current_state`
    needed_state : whether `current_state` has been called since the `Allocator` last reset this flag
    """

    progress: JobProgress
    read_neighbors = False
    call_ns: int | None = None
    loop: LoopPort | None = None
    needed_state = False

    def __init__(
        self,
        inputs: OrderInputs,
        state: ClusterStatePort,
        clock: ClockPort,
        cpu_usage: Callable[[Ints], Ints],
        cpu_demand: Callable[[Ints], Ints],
    ) -> None:
        vars(self).update(vars(inputs))
        self.state = state
        self.cpu_usage = cpu_usage
        self.cpu_demand = cpu_demand
        self._clock = clock
        self.shares = partial(self._current_shares, inputs.shares)

    def current_state(self) -> ClusterStatePort:
        """Return the cluster state as of now. This ends a compiled loop, because the state is behind it."""
        self.needed_state = True
        loop = self.loop
        if loop is not None:
            self.loop = None
            loop.leave()
        return self.state

    def _current_shares(self, shares: Callable[[], Floats]) -> Floats:
        self.current_state()
        return shares()

    @property
    def now_ns(self) -> int:  # type: ignore[override]
        """The present, so that a job that is kept beyond a call stays up to date."""
        return self._clock.now() if self.call_ns is None else self.call_ns


class ActiveJob(QueuedJob):
    """A running or waiting job, as speed and allocation functions see it.

    It has the attributes of `QueuedJob`, as plain values. It can be kept for the whole run, also as a dictionary key,
    and always describes the job as it is when it is read.

    Parameters
    ----------
    inputs : JobInputs
        The state of the run.
    job : int
        The job's number.
    trial : sequence of two int64[n], optional
        Pods and their nodes. The job then appears as if it ran these pods on these nodes, until the sequence is
        emptied.
    """

    _inputs: JobInputs
    # The job's number. The name is plural because a `QueuedJob` can stand for an array of jobs.
    _jobs: int

    def __init__(self, inputs: JobInputs, job: int, trial: Sequence[Ints] | None = None) -> None:
        super().__init__(inputs, job)
        self._trial = trial

    def __eq__(self, other: object) -> bool:
        return isinstance(other, ActiveJob) and other._jobs == self._jobs

    def __hash__(self) -> int:
        return self._jobs

    def __repr__(self) -> str:
        return f"<ActiveJob {self.name}>"

    @property
    def name(self) -> str:
        """The trace's id of the job, or else the name of its gang or its pod."""
        return self._table.name_of(self._jobs)

    @property
    def number(self) -> int:
        """A number that identifies the job within its run."""
        return self._jobs

    @property
    def pod_rows(self) -> Ints:
        """int64[size]: the rows of the running pods."""
        pods = self._trial[0] if self._trial else self._inputs.progress.running.get(self._jobs)
        # `members[:0]` is an empty array of pod rows.
        return self._table.members[:0] if pods is None else pods

    @property
    def node_rows(self) -> Ints:
        """int64[size]: the row of each running pod's node."""
        if self._trial:
            return self._trial[1]
        loop = self._inputs.loop
        node_of = self._inputs.state.pod_node if loop is None else loop.node_of
        return node_of[self.pod_rows].astype(np.int64)

    @property
    def size(self) -> int:
        """The number of running pods; 0 if the job waits."""
        return len(self.pod_rows)

    @property
    def min_size(self) -> int:
        """The fewest pods with which the job can run."""
        min_count: int = self._table.min_count.item(self._jobs)
        loop = self._inputs.loop
        if min_count == 1 or (loop is not None and self._jobs in loop.ended):
            return 1
        phases: list[int] = self._inputs.state.pod_phase[self._table.pods_of(self._jobs)].tolist()
        return max(min_count - phases.count(SUCCEEDED), 1)

    @property
    def max_size(self) -> int:
        """The most pods with which the job can run."""
        return len(self._unfinished_pods)

    @property
    def _unfinished_pods(self) -> Ints:
        """The rows of the job's existing pods that are pending or running, whose phase codes are below SUCCEEDED."""
        state = self._inputs.state
        pods = self._table.pods_of(self._jobs)
        loop = self._inputs.loop
        if loop is not None and self._jobs in loop.active:
            return pods
        if loop is not None and self._jobs in loop.ended:
            return pods[:0]
        if len(pods) == 1:  # most jobs, and NumPy is slow for one pod
            pod = pods.item(0)
            return pods if state.pod_alive.item(pod) and state.pod_phase.item(pod) < SUCCEEDED else pods[:0]
        return pods[state.pod_alive[pods] & (state.pod_phase[pods] < SUCCEEDED)]

    @property
    def is_elastic(self) -> bool:
        """Whether the trace gives the job a range of sizes, from `min_size` to `max_size`."""
        # `nominal` is the size of an elastic job in the trace, and 0 for any other job.
        return bool(self._table.nominal.item(self._jobs))

    @property
    def scale(self) -> float:
        """For an elastic job, `size` divided by the size in the trace. For any other job, 1."""
        nominal = self._table.nominal.item(self._jobs)
        return self.size / nominal if nominal else 1.0

    @property
    def resumes_in_s(self) -> float:
        """The part of its start or restart cost that the job has yet to pay. Infinite if it waits or is stalled."""
        self._inputs.read_time = True
        resume_ns = self._inputs.progress.resume_ns.item(self._jobs)
        return np.inf if resume_ns == NEVER else max(resume_ns - self._inputs.now_ns, 0) / SECOND_NS

    @property
    def nodes(self) -> list[str]:
        """The name of each running pod's node."""
        return [self._inputs.state.node_name(row) for row in self.node_rows.tolist()]

    @property
    def neighbors(self) -> list[ActiveJob]:
        """The other jobs that run on this job's nodes."""
        self._inputs.read_neighbors = True
        jobs = self._table.jobs_of(self._inputs.current_state().pods_on(np.unique(self.node_rows)))
        # A pod that belongs to no job has the job -1.
        return [ActiveJob(self._inputs, job) for job in np.unique(jobs).tolist() if job not in (-1, self._jobs)]

    @property
    def gpu_indexes(self) -> list[tuple[int, ...]]:
        """The indexes of each running pod's GPUs on its node. They are empty if GPUs are pooled."""
        state = self._inputs.current_state()
        return [tuple(np.flatnonzero(units).tolist()) for units in state.pod_devices.amounts[self.pod_rows]]

    @property
    def gpu_neighbors(self) -> list[ActiveJob]:
        """The other jobs that have a share of one of this job's GPUs."""
        own_gpus = self._gpus()
        return [other for other in self.neighbors if own_gpus & other._gpus()]

    def _gpus(self) -> set[tuple[int, int]]:
        pods = zip(self.node_rows.tolist(), self.gpu_indexes, strict=True)
        return {(node, index) for node, indexes in pods for index in indexes}

    def speed_on(self, nodes: Sequence[str]) -> float:
        """Return the speed that the job would have with one pod on each of these nodes.

        Parameters
        ----------
        nodes : sequence of str
            The node of each pod. Their free capacity does not matter.

        Returns
        -------
        float
            The seconds of work per second, according to the run's `speed`.
        """
        rows = np.array([self._inputs.state.node_row(name) for name in nodes], dtype=np.int64)
        pods = self._table.pods_of(self._jobs)
        if (rows < 0).any() or not 0 < len(rows) <= len(pods):
            raise InputError(f"speed_on({list(nodes)}): expected 1 to {len(pods):,} names of existing nodes")
        speeds = self._inputs.progress.speeds
        if speeds is None:
            return ActiveJob(self._inputs, self._jobs, trial=(pods[: len(rows)], rows)).scale
        return speeds.speed_on(self._jobs, pods[: len(rows)], rows, self._inputs.now_ns)

    def node_labels(self, key: str) -> list[str | None]:
        """Return a label of each running pod's node, such as its GPU model or rack.

        Parameters
        ----------
        key : str
            The label's key.

        Returns
        -------
        list of str or None
            None for a node without the label.
        """
        state = self._inputs.state
        column = state.node_label(key)
        return [None if column is None else column[row] for row in self.node_rows.tolist()]

    def node_load(self, resource: str = CPU) -> Floats:
        """Return the requests of all pods on each running pod's node, divided by the node's physical amount.

        Parameters
        ----------
        resource : str, default "cpu"
            The resource.

        Returns
        -------
        float64[size]
        """
        state = self._inputs.current_state()
        index = state.schema.index(resource)
        return self._load(index, state.requested[index, self.node_rows], lambda pods: state.pod_request[pods, index])

    def usage_load(self) -> Floats:
        """Like ``node_load("cpu")``, for the CPU that the pods use within their limits, instead of their requests.

        Returns
        -------
        float64[size]
        """
        state = self._inputs.current_state()
        nodes = self.node_rows
        usage = self._inputs.cpu_usage
        pods = state.pods_on(np.unique(nodes))
        used = np.bincount(state.pod_node[pods], usage(pods), state.node_count)
        return self._load(state.schema.index(CPU), used[nodes], usage)

    def unthrottled_share(self) -> Floats:
        """Return the share of each running pod's CPU demand that its limit allows.

        Returns
        -------
        float64[size]
        """
        self._inputs.current_state()  # The demand depends on when each pod started.
        demand = self._inputs.cpu_demand(self.pod_rows)
        return np.where(demand > 0, self._inputs.cpu_usage(self.pod_rows) / np.maximum(demand, 1), 1.0)

    def _load(self, resource: int, used: Floats | Ints, amounts: Callable[[Ints], Ints]) -> Floats:
        """Return the amount used on each pod's node, divided by the node's capacity.

        used    : for each of the job's pods, the total amount of the bound pods on its node
        amounts : takes pod rows, and returns the amount of each pod
        """
        self._inputs.read_neighbors = True
        state = self._inputs.state
        pods = self.pod_rows
        nodes = self.node_rows
        if self._trial:
            # `used` lacks the trial's pods that are not bound yet.
            is_unbound = state.pod_node[pods] < 0
            added_by_node = np.bincount(nodes, amounts(pods) * is_unbound)
            used = used + added_by_node[nodes]
        return np.asarray(used / np.maximum(physical_size_in(state, nodes)[resource], 1))
