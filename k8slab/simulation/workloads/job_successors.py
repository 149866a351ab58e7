"""The pods that Jobs create during a fast-forward interval.

A Job without failed or terminating pods creates one pod for each that succeeds, until it has created enough for its
completions. The lifetimes of those pods are drawn in advance, without advancing the Job's random stream. The compiled
loop assigns their rows, and the pods that it used are created afterwards.
"""

from collections import Counter
from typing import Final, NamedTuple, Protocol

import numpy as np

from k8slab.application.workloads.controller import WorkloadController
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import Codes32
from k8slab.kernels.runtime.fast_forward_columns import ADDED, EventBuffer, Successors

# The limits on the completions and new pods that one interval prepares. Within them, the number follows the demand.
_MIN_PODS: Final = 64
_MAX_PODS: Final = 4096


class PreparedPods(NamedTuple):
    """The m pods that Jobs may create, ordered by Job and then by time. Every array is int64[m].

    sample      : the row of an earlier pod from the same template
    lifetime_ns : 0 for the last pod of a Job that has more, so that the interval ends before that pod
    """

    owner: Ints
    sample: Ints
    lifetime_ns: Ints


class PodInitializerPort(Protocol):
    """Draws the lifetimes and the usage of the pods of workloads."""

    def next_lifetimes(self, owner: int, count: int) -> Ints | None:
        """Return the lifetimes of a Job's next pods without consuming them, or None if they are unknown."""

    def initialize_steps(self, rows: Ints, owner: int, at_ns: Ints) -> None:
        """Initialize pods with the draws that they would get if each were created at its time."""


class JobSuccessors:
    """Prepares the pods of Jobs for one interval at a time, and creates them afterwards."""

    def __init__(self, workloads: WorkloadController, initializer: PodInitializerPort) -> None:
        self._workloads = workloads
        self._state = workloads.state
        self._initializer = initializer
        self._limit = _MIN_PODS
        # By Job that the interval covers, the number of pods that it has yet to create.
        self._uncreated: dict[int, int] = {}

    def cover(self, pending: Ints, completing: Ints) -> int:
        """Select the Jobs of these pods. Return how many of the completing pods, in order, the interval may include."""
        self._uncreated, owners = {}, self._state.pod_owner[completing]
        (owned,) = (owners >= 0).nonzero()
        included = len(completing)
        for count, index in enumerate(owned[: self._limit + 1].tolist()):
            if count == self._limit or not self._try_to_cover(owners.item(index)):
                included = index
                break
        if len(pending):
            for owner in sorted({*self._state.pod_owner[pending].tolist()} - {-1})[: self._limit]:
                self._try_to_cover(owner)
        return included

    def _try_to_cover(self, owner: int) -> bool:
        workloads = self._workloads
        if owner in self._uncreated:
            return True
        if workloads.spec(owner).kind != "Job" or (uncreated := workloads.jobs.steady_uncreated(owner)) is None:
            return False
        sample = workloads.pods(owner)[-1:]
        if not self._state.plain(sample)[0] or self._initializer.next_lifetimes(owner, 0) is None:
            return False
        # A pod from a dump, or one that was resized, can differ from the template.
        is_typical = sample[0] >= workloads.existing_pods
        if uncreated and not (is_typical and (self._state.pod_request[sample] == workloads.request(owner)).all()):
            return False
        self._uncreated[owner] = uncreated
        return True

    def prepare(self, arriving: Ints, pending: Ints, completing: Ints) -> tuple[PreparedPods, Successors] | None:
        """Return the pods that the selected Jobs may create, and the loop's input for them; None without such Jobs."""
        if not self._uncreated:
            return None
        owners, lifetimes, samples = np.array(sorted(self._uncreated)), [], []
        rows, completing_owners = np.concatenate([arriving, pending]), self._state.pod_owner[completing]
        due = Counter(completing_owners.tolist())
        for owner in owners.tolist():
            count = min(self._uncreated[owner], max(self._limit // len(owners), 2 * due[owner]) + 1)
            lifetime_ns = self._initializer.next_lifetimes(owner, count)
            assert lifetime_ns is not None
            if count < self._uncreated[owner]:
                lifetime_ns[-1] = 0
            lifetimes.append(lifetime_ns)
            samples.append(self._workloads.pods(owner).item(-1))
        counts = np.array([*map(len, lifetimes)])
        pods = PreparedPods(owners.repeat(counts), np.repeat(samples, counts), np.concatenate(lifetimes))
        end = len(rows) + counts.cumsum()
        job_of_pod = _positions(owners, np.concatenate([self._state.pod_owner[rows], pods.owner]))
        job_of_completion = _positions(owners, completing_owners)
        return pods, Successors(job_of_pod, job_of_completion, end - counts, end, self._state.pod_count)

    def create(self, prepared: PreparedPods, rows: Ints, events: EventBuffer) -> None:
        """Reserve the pods that the events add. rows : of `prepared`, as the loop left them"""
        first = self._state.pod_count
        at_ns = events.at_ns[(events.event_type == ADDED) & (events.pod >= first)]
        if len(at_ns):
            # The loop also gives rows to the pods of a step that it then rolls back.
            (used,) = ((rows >= first) & (rows < first + len(at_ns))).nonzero()
            owners = prepared.owner[used[rows[used].argsort()]]
            created = self._workloads.reserve(owners)
            for owner in {*owners.tolist()}:
                self._initializer.initialize_steps(created[owners == owner], owner, at_ns[owners == owner])

    def finish(self, succeeded: Ints, now_ns: int) -> None:
        """Count the pods that succeeded in the interval, once its events are in the state."""
        owners = self._state.pod_owner[succeeded]
        counts = Counter(owners[owners >= 0].tolist())
        self._limit = min(max(4 * counts.total(), _MIN_PODS), _MAX_PODS)
        for owner, count in counts.items():
            self._workloads.record_successes(owner, count, now_ns)


def _positions(owners: Ints, values: Codes32 | Ints) -> Ints:
    """Return the position of each value in the ascending `owners`, or -1."""
    positions = owners.searchsorted(values)
    return np.where(owners.take(positions, mode="clip") == values, positions, -1)
