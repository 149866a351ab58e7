"""Call a queue's allocation function, check its answer, and apply it."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from copy import deepcopy
from functools import cached_property
from itertools import groupby
from numbers import Integral, Real
from typing import Any, NamedTuple

import numpy as np

from k8slab.application.jobs.active_job import ActiveJob, JobInputs
from k8slab.application.jobs.preemptive_pass import JobStopperPort
from k8slab.application.jobs.progress import StopReason
from k8slab.application.jobs.queued_job import sort_positions
from k8slab.application.jobs.scheduling_pass import QueueParts, SchedulingPass
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.columns import NEVER
from k8slab.domain.devices import MILLI_PER_GPU, milli_units
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.ports.state import is_terminating
from k8slab.domain.resources import CPU, MEMORY
from k8slab.errors import InputError, PluginError
from k8slab.units import counted, duration_ns, format_duration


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

    Attributes
    ----------
    now_s : float
        The time in seconds.
    cpu, gpus : float
        The cores and the GPUs of all nodes together.
    """

    def __init__(self, parts: QueueParts, pod_rows: Ints, now_ns: int) -> None:
        model = parts.model
        names = parts.table.resources
        free = model.free()
        model.release(free, pod_rows)
        self._state = parts.state
        self._now_ns = now_ns
        self._next_ns = NEVER
        self._rows = np.flatnonzero(model.needs.allowed.any(axis=0))
        amounts = np.maximum(free.resources[self._rows], 0)
        self._milli_cpu = amounts[:, names.index(CPU)]
        self._memory = amounts[:, names.index(MEMORY)]
        self._milli_gpus = amounts @ milli_units(names)
        self.now_s = now_ns / SECOND_NS
        self.cpu = int(self._milli_cpu.sum()) / 1000
        self.gpus = int(self._milli_gpus.sum()) / MILLI_PER_GPU

    @cached_property
    def nodes(self) -> list[NodeCapacity]:
        """The nodes, each with its `name`, `labels`, `cpu`, `memory_bytes` and `gpus`."""
        state: Any = self._state
        cpu = (self._milli_cpu / 1000).tolist()
        memory_bytes = self._memory.tolist()
        gpus = (self._milli_gpus / MILLI_PER_GPU).tolist()
        return [
            NodeCapacity(state.node_name(row), state.node_labels(row), cpu[at], memory_bytes[at], gpus[at])
            for at, row in enumerate(self._rows.tolist())
        ]

    def call_at(self, time_s: float) -> None:
        """Ask for another call at this time. The next call cancels the request, even if it comes earlier.

        Parameters
        ----------
        time_s : float
            A time after `now_s`, in seconds.
        """
        if not isinstance(time_s, Real) or not time_s > self.now_s:
            raise InputError(f"call_at({time_s!r}): expected a time after {self.now_s:g} s")
        at_ns = round(min(time_s * SECOND_NS, NEVER))
        # Rounding must not lead back to the current time step.
        self._next_ns = min(self._next_ns, max(at_ns, self._now_ns + 1))


class _Wanted(NamedTuple):
    """One job's part of an answer: its size, and the row of each pod's node or a mask of the allowed nodes."""

    size: int
    nodes: list[int] | None = None
    allowed: Mask | None = None


class Allocator:
    """Runs a copy of a queue's `allocate`, after each event or in rounds."""

    def __init__(self, parts: QueueParts, inputs: JobInputs, stopper: JobStopperPort) -> None:
        assert parts.queue.allocate is not None
        self._parts = parts
        self._inputs = inputs
        self._stopper = stopper
        self._function = deepcopy(parts.queue.allocate)
        self._period_ns = 0 if parts.queue.every is None else duration_ns(parts.queue.every)
        # The times of the next round, of the call that the function has asked for, and of the last call.
        self._round_ns = NEVER
        self._asked_ns = NEVER
        self._last_ns = -1

    def run(self, now_ns: int) -> int:
        """Allocate if a call is due. Return the time of the next call that needs no event, or NEVER."""
        state = self._parts.state
        progress = self._inputs.progress
        period_ns = self._period_ns
        if not (progress.running or self._parts.tracker.waiting):
            self._round_ns = self._asked_ns = NEVER
            return NEVER
        if period_ns and self._round_ns == NEVER:
            # After an idle time, rounds resume at the next multiple of the period that has had no call.
            earliest_ns = max(now_ns, self._last_ns + 1)
            self._round_ns = earliest_ns + -earliest_ns % period_ns
        if not period_ns or now_ns >= min(self._round_ns, self._asked_ns):
            ending = {job for job, pods in progress.running.items() if is_terminating(state, pods).any()}
            active = {*progress.running, *self._parts.tracker.waiting} - ending
            self._allocate(np.fromiter(active, dtype=np.int64), now_ns)
            progress.update_timed_speeds(now_ns)
            self._last_ns = now_ns
            self._round_ns = (now_ns // period_ns + 1) * period_ns if period_ns else NEVER
        return min(self._round_ns, self._asked_ns)

    def _allocate(self, jobs: Ints, now_ns: int) -> None:
        parts = self._parts
        inputs = self._inputs
        inputs.now_ns = now_ns
        jobs = parts.table.by_submission(jobs)
        jobs = jobs[sort_positions(parts.queue.order, inputs, jobs)]
        inputs.progress.position[jobs] = np.arange(len(jobs))
        views = {ActiveJob(inputs, job): job for job in jobs.tolist()}
        capacity = Capacity(parts, np.concatenate([jobs[:0], *(view.pod_rows for view in views)]), now_ns)
        where = f"queue {parts.queue.name} at {format_duration(now_ns)}"
        try:
            answer = self._function(list(views), capacity)
        except Exception as error:
            raise PluginError(f"{where}: allocate failed with {type(error).__name__}: {error}") from error
        if not isinstance(answer, Mapping):
            raise PluginError(f"{where}: allocate returned {type(answer).__name__}; expected a dict from job to size")
        self._asked_ns = capacity._next_ns
        try:
            self._apply(self._changes(answer, views), now_ns)
        except InputError as error:
            raise PluginError(f"{where}: infeasible allocation: {error}") from None

    def _changes(self, answer: Mapping[Any, Any], views: Mapping[ActiveJob, int]) -> dict[int, _Wanted]:
        """Return the jobs whose size or nodes the answer changes. Those that it omits must wait."""
        omitted = {view: 0 for view in views if view not in answer}
        changes = {}
        for view, value in {**answer, **omitted}.items():
            if view not in views:
                raise InputError(f"the key {view!r} is not one of the jobs of this call")
            wanted = self._read(view, value)
            if not _is_unchanged(view, wanted):
                changes[views[view]] = wanted
        return changes

    def _read(self, job: ActiveJob, value: Any) -> _Wanted:
        state: Any = self._parts.state
        if isinstance(value, tuple) and len(value) == 2 and isinstance(value[1], Mapping):
            allowed = np.ones(state.node_count, dtype=np.bool_)
            for key, label in value[1].items():
                allowed &= False if (column := state.node_label(key)) is None else column.equals(label)
            if value[0] and not allowed.any():
                raise InputError(f"job {job.name} was given nodes with the labels {dict(value[1])}, and there are none")
            return self._read(job, value[0])._replace(allowed=allowed)
        if isinstance(value, Sequence) and not isinstance(value, str) and all(isinstance(n, str) for n in value):
            if -1 in (rows := [state.node_row(name) for name in value]):
                raise InputError(f"job {job.name} was given node {value[rows.index(-1)]!r}, which does not exist")
            return self._read(job, len(value))._replace(nodes=rows)
        if not isinstance(value, Integral) and not (isinstance(value, float) and value.is_integer()):
            expected = "a number of pods, a node name for each pod, or (number, node labels)"
            raise InputError(f"job {job.name} was given {value!r}; expected {expected}")
        size = int(value)
        if size not in (0, job.size) and not job.min_size <= size <= job.max_size:
            sizes = counted(job.max_size, "pod")
            if job.min_size < job.max_size:
                sizes = f"{job.min_size:,} to {sizes}"
            raise InputError(f"job {job.name} was given size {size:,}; it runs with {sizes}, or waits with 0")
        return _Wanted(size)

    def _apply(self, changes: Mapping[int, _Wanted], now_ns: int) -> None:
        """Stop every running job that changes, and only then start jobs, so that they find the freed capacity."""
        parts = self._parts
        progress = self._inputs.progress
        for job, wanted in changes.items():
            if job in progress.running:
                self._stopper.unbind_job(job)
                reason: StopReason = "resize" if wanted.size else (parts.queue.preemption or "suspend")
                progress.stop(job, reason, now_ns)
        starts = [(job, wanted) for job, wanted in changes.items() if wanted.size]
        # The jobs with the least freedom go first.
        for job, wanted in sorted(starts, key=lambda item: (item[1].nodes is None, item[1].allowed is None)):
            _Placing(parts, self._inputs).start(job, wanted)
        progress.sync(now_ns)


def _is_unchanged(job: ActiveJob, wanted: _Wanted) -> bool:
    if wanted.size != job.size:
        return False
    if wanted.nodes is not None:
        return Counter(wanted.nodes) == Counter(job.node_rows.tolist())
    return wanted.allowed is None or bool(wanted.allowed[job.node_rows].all())


class _Placing(SchedulingPass):
    """Starts jobs with given sizes. The placement policy applies its filters, and chooses among the allowed nodes."""

    def start(self, job: int, wanted: _Wanted) -> None:
        """Bind `wanted.size` pods of a waiting job. Raises InputError if they do not fit."""
        waiting = self._waiting[job]
        pods = waiting.pods
        for count, allowed, description in self._groups(wanted):
            self._waiting[job] = waiting._replace(pods=pods[:count], needed=count)
            placed = self._place(job, allowed)
            if placed is None:
                reason = self._shortage(pods[:count], allowed)
                name = self._parts.table.name_of(job)
                raise InputError(f"{counted(count, 'pod')} of job {name} cannot run on {description}: {reason}")
            self._parts.bind(placed.pods, placed.nodes)
            pods = pods[count:]
            # Later groups must stay in the topology domain of this one.
            waiting = waiting._replace(peer_node=placed.nodes.item(0))
            self._free = self._parts.model.free()

    def _groups(self, wanted: _Wanted) -> list[tuple[int, Mask | None, str]]:
        """Return each group of pods that is placed together: its size, its allowed nodes, and their description."""
        if wanted.nodes is None:
            return [(wanted.size, wanted.allowed, "the nodes" if wanted.allowed is None else "the allowed nodes")]
        state = self._parts.state
        rows = np.arange(state.node_count)
        return [(len(list(run)), rows == row, f"node {state.node_name(row)}") for row, run in groupby(wanted.nodes)]

    def _shortage(self, pods: Ints, allowed: Mask | None) -> str:
        needs = self._parts.model.needs
        usable = needs.allowed[needs.node_class[pods[0]]]
        if allowed is not None:
            usable = usable & allowed
        if not usable.any():
            return "they are ruled out by the node's state, taints or labels"
        needed = needs.request[pods].sum(axis=0)
        free = np.maximum(self._free.resources[usable], 0).sum(axis=0)
        if (needed > free).any():
            at = int(np.argmax(needed > free))
            resource = self._parts.state.schema.columns[at]
            return f"they need {needed[at]:,} {resource}, and the other jobs leave {free[at]:,}"
        return "the free capacity is fragmented, or a filter rejects them. Name the nodes to control the placement"
