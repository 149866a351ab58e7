"""Let schedulers that take time work through their jobs in the order of a queue policy."""

from bisect import bisect_right
from collections.abc import Iterator, Mapping
from operator import itemgetter

import numpy as np

from k8slab.application.jobs.capacity import tenant_shares
from k8slab.application.jobs.queue_policy import QueuePolicy, submit_time
from k8slab.application.jobs.queued_job import OrderInputs, sort_positions
from k8slab.application.scheduling.timed import TimedScheduler
from k8slab.domain.arrays import Floats, Ints
from k8slab.policies.engine.static_tables import allowed_nodes_of_all
from k8slab.policies.resident.static_rows import bare_snapshot
from k8slab.simulation.runtime.world import World


class QueueOrder:
    """Sorts the pods of a `TimedScheduler`. Each job is one pod, and the pods of no job go first.

    With `when_blocked="wait"`, a job whose attempt has failed blocks the later ones, as long as it would fit a node
    once the running jobs have ended. So it blocks none while no job runs.
    """

    def __init__(
        self, world: World, scheduler: TimedScheduler, queue: QueuePolicy, weights: Mapping[str, float]
    ) -> None:
        self._world = world
        self._state = world.state
        self._decisions = scheduler.decisions
        self._queue = queue
        self._weights = weights
        self.table = world.jobs.new_table() if world.parts.progress is None else world.parts.progress.table
        self._register(np.flatnonzero(world.state.pod_node >= 0))
        self._blockers = [(0, -1)]  # the time of each call, and the row of the pod that blocked from then on, or -1

    def __call__(self, rows: Ints, now_ns: int) -> Iterator[int]:
        """Yield those of the queued pods that a scheduler may take, in order."""
        table = self.table
        self._register(rows)
        jobs = table.jobs_of(rows)
        yield from rows[jobs < 0].tolist()
        failed = table.jobs_of(self._decisions.unschedulable) if self._queue.when_blocked == "wait" else jobs[:0]
        ordered = table.by_submission(np.union1d(jobs[jobs >= 0], failed[failed >= 0]))
        if self._queue.order is not submit_time and len(ordered) > 1:
            inputs = OrderInputs(table, now_ns, self._shares, self._world.parts.progress, has_journal=True)
            ordered = ordered[sort_positions(self._queue.order, inputs, ordered)]
        self._blockers.append((now_ns, -1))
        is_queued, has_failed = np.isin(ordered, jobs), np.isin(ordered, failed)
        for position, row in enumerate(table.leaders(ordered).tolist()):
            if is_queued[position]:
                yield row
            if has_failed[position] and self._gains_by_waiting(row):
                self._blockers[-1] = (now_ns, row)
                return

    def blocker_at(self, now_ns: int) -> int:
        """Return the row of the pod that blocked the later jobs at a time, or -1."""
        return self._blockers[bisect_right(self._blockers, now_ns, key=itemgetter(0)) - 1][1]

    def _register(self, rows: Ints) -> None:
        """Enter the new pods of Jobs."""
        rows = rows[(self._state.pod_owner[rows] >= 0) & (self.table.jobs_of(rows) < 0)]
        if len(rows):
            self._world.jobs.register(self.table, rows, self._world.clock.now())
            if self._world.parts.progress is not None:
                self._world.parts.progress.grow()

    def _running(self) -> Ints:
        bound = np.flatnonzero(self._state.pod_node >= 0)
        return bound[self.table.jobs_of(bound) >= 0]

    def _shares(self) -> Floats:
        return tenant_shares(self._state, self.table, self._running(), self._weights)

    def _gains_by_waiting(self, row: int) -> bool:
        """Return whether a pod would fit a node once the running jobs have ended."""
        state, running = self._state, self._running()
        free = (state.allocatable - state.requested).T
        np.add.at(free, state.pod_node[running], state.pod_request[running])
        snapshot = bare_snapshot(state.node_columns(), state.pod_columns(np.array([row])))
        fits = allowed_nodes_of_all(self._world.policy, snapshot)[0] & (state.pod_request[row] <= free).all(axis=1)
        return bool(len(running) and fits.any())
