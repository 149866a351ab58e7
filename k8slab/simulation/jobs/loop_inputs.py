"""Convert the job scheduler's state to the inputs of `kernels.jobs.queue_loop`."""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

import numpy as np

from k8slab.application.jobs.capacity import share_capacity
from k8slab.application.jobs.queue_policy import dominant_share
from k8slab.application.jobs.queued_job import OrderInputs, sort_positions
from k8slab.application.jobs.scheduler import JobScheduler
from k8slab.application.jobs.scheduling_pass import QueueParts
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.columns import NEVER
from k8slab.domain.ports.state import is_terminating
from k8slab.errors import PluginError
from k8slab.kernels.jobs import loop_state
from k8slab.kernels.jobs.capacity import Domains, FreeCapacity, RunningPods
from k8slab.kernels.jobs.loop_state import Conditions, Loop, LoopJobs, LoopState, Placing
from k8slab.kernels.runtime.fast_forward_columns import EventBuffer
from k8slab.kernels.scheduling.score_index import scratch_for
from k8slab.policies.engine.compiled import group_equal_rows
from k8slab.policies.incremental.indexed_placer import IndexView
from k8slab.simulation.runtime.world import World

MODES: Final = {"wait": loop_state.BLOCK, "skip": loop_state.SKIP, "backfill": loop_state.BACKFILL}
# From this many request classes per node on, scoring all nodes for each pod costs less than updating the index.
SCAN_CLASSES_PER_NODE: Final = 1.0


class LoopInputs:
    """The constant inputs of the loop, for the jobs that are known when it first runs.

    The loop handles a job that needs all its pods, if the capacity test is exact for them. The time steps that involve
    any other pod are left to Python.

    rows    : int64[n]  the pods of the handled jobs
    handled : bool[J]
    staggered : int64[k]  those of `rows` whose job's pods arrive at different times
    """

    def __init__(self, world: World, scheduler: JobScheduler) -> None:
        self._world, self._scheduler, self._parts = world, scheduler, scheduler.parts
        state, table, model = world.state, self._parts.table, self._parts.model
        jobs, members, all_rows = slice(table.count), table.members[: table.member_count], np.arange(state.pod_count)
        first, size, job_of = table.first[jobs].copy(), table.size[jobs].copy(), table.jobs_of(all_rows)
        is_odd = state.pod_owner >= 0
        is_odd[members] |= model.irregular_pods(members, first)
        self.handled: Mask = (table.min_count[jobs] == size) & ~table.per_job(np.logical_or, is_odd)
        self.rows: Ints = members[self.handled[job_of[members]]]
        at_ns, arriving = world.arrivals.ahead(NEVER)
        arrival_ns = np.full(len(all_rows), -1)
        arrival_ns[arriving] = at_ns
        is_staggered = table.per_job(np.minimum, arrival_ns) < table.per_job(np.maximum, arrival_ns)
        self.staggered = self.rows[is_staggered[job_of[self.rows]]]
        leader, last = members[first], members[np.minimum(first + size, len(members)) - 1]
        keys = [*table.total[jobs].T, model.needs.node_class[leader], table.topology[jobs], table.priority[jobs]]
        keys += [self.handled, *(state.pod_request[last].T if len(members) > len(first) else ())]
        shape, samples = group_equal_rows(np.column_stack([size, *(key for key in keys if (key != key[0]).any())]))
        singles = leader[samples[(size[samples] == 1) & self.handled[samples]]]
        self._singles = singles[np.argsort(state.pod_priority[singles], kind="stable")]
        bits = 1 << np.minimum(_ranks(np.argsort(-np.bincount(shape))), loop_state.SHARED_BIT.bit_length() - 1)
        mode, order, scan_order, reorders = _initial_order(self._parts)
        tenant_end = np.cumsum(np.bincount(table.tenant[jobs], minlength=len(table.tenants)))
        self._jobs = LoopJobs(
            job_of,
            world.kubelets.lifetime(all_rows),
            members,
            first,
            size,
            table.estimate_ns,
            table.tenant,
            table.topology,
            shape.astype(np.int64),
            table.total,
            bits,
            _ranks(order),
            scan_order,
            _ranks(scan_order),
            tenant_end,
            mode,
            reorders,
        )

    def waiting_jobs(self) -> Ints | None:
        """Return the waiting jobs, or None unless the loop handles each of them and all their pods wait."""
        if len(self._scheduler.queue):
            return None  # pods that belong to no job get freed capacity first
        table, waiting, changed = self._parts.table, self._parts.tracker.waiting, self._parts.model.changed_jobs
        self.handled[[job for job in changed if job < len(self.handled)]] = False
        changed.clear()
        jobs = np.fromiter(waiting, dtype=np.int64, count=len(waiting))
        if jobs.max(initial=-1) >= len(self.handled) or not self.handled[jobs].all():
            return None
        return jobs if sum([len(item.pods) for item in waiting.values()]) == table.size[jobs].sum() else None

    def new_loop(self, watched_nodes: Collection[int], max_events: int) -> Loop:
        """Return a loop with the current pods and nodes, in which no job waits yet."""
        state, model, jobs = self._world.state, self._parts.model, self._jobs
        pods, bound = state.pod_count, np.flatnonzero(state.pod_node >= 0)
        running = RunningPods(_ints(pods), _ints(pods), np.arange(pods), _ints(pods), _ints(pods, model.device_count))
        running.node[bound], running.units[bound] = model.held(bound)
        keys = [model.domains_by(key)[0] for key in range(-1, len(self._parts.table.topology_keys))]
        bounds = [item.bounds + number * state.node_count for number, item in enumerate(keys)]
        domains = Domains(np.concatenate([item.nodes for item in keys]), np.concatenate(bounds))
        stop_nodes = self._world.kubelets.unreachable(keys[0].nodes)
        stop_nodes[list(watched_nodes)] = True
        conditions = Conditions(
            *self._world.arrivals.ahead(NEVER),
            self._stop_pods(bound, stop_nodes),
            stop_nodes,
            self._scheduler.may_wait_for_nodes(),
            self._singles[self._scheduler.may_preempt(self._singles)],
            state.pod_priority.astype(np.int32),
            np.cumsum([0, *map(len, bounds)]),
            share_capacity(state),
            self._scheduler.tenant_weights(),
        )
        # A call stops after the time at which it reaches the limit, and each pod has at most three events.
        size, free = max_events + 3 * pods, model.free()
        events = EventBuffer(_ints(size), np.zeros(size, dtype=np.int8), _ints(size), _ints(size))
        future, loop_state_ = FreeCapacity(*map(np.copy, free)), self._new_state(conditions, bound, running)
        return Loop(
            jobs,
            conditions,
            loop_state_,
            model.needs,
            free,
            future,
            model.drained(),
            keys[0].nodes,
            domains,
            running,
            events,
        )

    def _stop_pods(self, bound: Ints, stop_nodes: Mask) -> Mask:
        state, kubelets, job_of = self._world.state, self._world.kubelets, self._jobs.job_of
        # A gang that has started in part cannot wait as a whole.
        started = self.staggered[state.pod_last_node[self.staggered] >= 0]
        stops = np.ones(state.pod_count, dtype=np.bool_)
        stops[: len(job_of)] = ~np.append(self.handled, False)[job_of]
        stops[self.staggered[np.isin(job_of[self.staggered], job_of[started])]] = True
        stops |= is_terminating(state) | (kubelets.at_risk() & (state.pod_node < 0))
        if stop_nodes.any():
            jobs, is_watched = self._parts.table.jobs_of(bound), stop_nodes[state.pod_node[bound]]
            stops[bound[np.isin(jobs, jobs[is_watched])]] = True
        return stops

    def _new_state(self, conditions: Conditions, bound: Ints, running: RunningPods) -> LoopState:
        """Return the state of the bound pods, and sort the jobs' pods into `running`."""
        state, tracker, jobs = self._world.state, self._parts.tracker, self._jobs
        count, pods, resources = len(jobs.rank), state.pod_count, len(conditions.capacity)
        used = tracker.used[: len(conditions.weight)].copy()
        new = LoopState(
            _ints(loop_state.COUNTERS),
            _ints(count),
            np.zeros(count, dtype=np.bool_),
            _ints(2, pods),
            _ints(2, count),
            _ints(2 << count.bit_length(), resources + 2),
            _ints(count),
            _ints(resources),
            _ints(pods),
            used,
            (used / conditions.capacity).max(axis=1) / conditions.weight,
            _ints(2, pods),
            _ints(pods),
            _ints(0),
            *_ints(4, len(jobs.shape_bit)),
        )
        np.add.at(new.arrived, jobs.job_of[np.intersect1d(self.staggered, state.pending_rows())], 1)
        due_ns = self._world.kubelets.due_ns(bound)
        order = np.argsort(due_ns, kind="stable")
        new.timers[:, : len(bound)] = due_ns[order], bound[order]
        rows = np.fromiter(tracker.running, dtype=np.int64)
        new.expected_ns[rows] = end_ns = np.fromiter(tracker.running.values(), dtype=np.int64)
        order = np.lexsort((rows, end_ns))
        running.end_ns[: len(rows)], running.row[: len(rows)] = end_ns[order], rows[order]
        new.counts[[loop_state.TIMERS, loop_state.RUNNING]] = len(bound), len(rows)
        return new

    def new_placing(self, view: IndexView, running: RunningPods) -> Placing:
        """Return the score index as the loop reads it. `view` has the columns of `rows`."""
        index, state = view.scores, self._world.state
        if index.gpus is not None:
            held, bound = _ints(state.pod_count, index.gpus.free.shape[1]), state.pod_node >= 0
            held[bound, : running.units.shape[1]] = running.units[bound]
            index = index._replace(gpus=index.gpus._replace(held=held))
        position, column = np.full(state.node_count, -1), _ints(state.pod_count)
        position[view.node_rows], column[self.rows] = np.arange(len(view.node_rows)), view.columns
        single = index._replace(amount=index.amount[:, :, :1].copy())
        scans = index.amount.shape[2] >= SCAN_CLASSES_PER_NODE * len(view.node_rows)
        return Placing(
            index,
            view.node_rows,
            position,
            column,
            *view.tie_break,
            scans,
            single,
            scratch_for(single),
            scratch_for(index),
            *_ints(5, state.node_count),
        )


def _initial_order(parts: QueueParts) -> tuple[int, Ints, Ints, bool]:
    """Return the kernel's mode, the jobs in queue and in scan order, and whether a function must sort them anew."""
    queue, table, mode = parts.queue, parts.table, MODES[parts.queue.when_blocked]
    jobs = np.argsort(table.submit_ns[: table.count], kind="stable")
    if queue.order is dominant_share and queue.when_blocked == "skip":
        return loop_state.BY_SHARE, jobs, jobs[np.argsort(table.tenant[jobs], kind="stable")], False
    inputs = OrderInputs(table, NEVER, lambda: np.ones(len(table.tenants)))
    try:
        return mode, *sort_jobs(parts, inputs, jobs), inputs.read_time or inputs.read_share
    except PluginError:
        return mode, jobs, jobs, True  # the made-up time may be the cause; a real pass reports a real error


def sort_jobs(parts: QueueParts, inputs: OrderInputs, jobs: Ints) -> tuple[Ints, Ints]:
    """Return the jobs in the queue's order, and in the order of backfilling."""
    jobs = jobs[np.lexsort((jobs, parts.table.submit_ns[jobs]))]
    jobs, backfill_order = jobs[sort_positions(parts.queue.order, inputs, jobs)], parts.queue.backfill_order
    return jobs, jobs if backfill_order is None else jobs[sort_positions(backfill_order, inputs, jobs)]


def _ranks(order: Ints) -> Ints:
    ranks = np.empty_like(order)
    ranks[order] = np.arange(len(order))
    return ranks


def _ints(*shape: int) -> Ints:
    return np.zeros(shape, dtype=np.int64)
