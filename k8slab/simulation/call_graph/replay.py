"""What happened to the pods of the services and to their nodes, as a list of changes for the engine.

The journal says when pods ran and were ready, as for all other outcomes of a run. Reading it takes far longer than a
quiet step of the engine, so a `Replay` also covers some future steps. It holds until the journal has news for it.
"""

from collections.abc import Iterator
from typing import Final, NamedTuple

import numpy as np

from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.domain.cluster.resources import CPU, MEMORY
from k8slab.domain.instants import SECOND_NS
from k8slab.simulation.call_graph.engine import PodStates, RequestEngine
from k8slab.simulation.call_graph.node_cores import LEAST_MILLI, NodeCores, node_cores
from k8slab.simulation.call_graph.service_limits import service_limits
from k8slab.simulation.call_graph.zones import Zones
from k8slab.simulation.overcommit.container_steps import Activity, Containers, Steps, latest_before, pod_limits
from k8slab.simulation.overcommit.pod_containers import PodContainers
from k8slab.simulation.pod_autoscaling.metrics import RESOLUTION_NS
from k8slab.simulation.runtime.container_runs import container_lives, container_runs
from k8slab.simulation.runtime.excerpts import Excerpts
from k8slab.simulation.workloads.availability import Excerpt, PodIntervals, ready_intervals
from k8slab.simulation.workloads.serving import serving_intervals
from k8slab.state.migrations import Migrations
lazy from k8slab.simulation.runtime.settings import RunInputs
lazy from k8slab.simulation.runtime.world import World

# A replay covers four times as many steps as the last one was used for, within these bounds.
_MIN_STEPS: Final = 8
_MAX_STEPS: Final = 240


class Replay(NamedTuple):
    """The changes from the start of a step until `until_ns`. The first ones restate all that holds at the start.

    pod_times_ns : int64[n]  ascending: from when each of `pod_states` holds
    runs         : when the containers of the services ran, whether or not they worked
    """

    from_ns: int
    until_ns: int
    times_ns: Ints
    pod_times_ns: Ints
    pod_states: PodStates
    cores: NodeCores
    round_trips_s: Floats
    runs: PodIntervals

    def run(self, engine: RequestEngine, from_ns: int, until_ns: int) -> None:
        """Advance an engine from one time to another, and apply each change at its time."""
        if len(engine.graph.round_trips_s) < len(self.round_trips_s):
            engine.set_round_trips(self.round_trips_s)
        for at_ns in self.times_ns[slice(*self.times_ns.searchsorted([from_ns, until_ns]))].tolist():
            engine.advance(at_ns / SECOND_NS)
            for rows in _rows_at(self.cores.at_ns, at_ns):
                engine.set_cores(self.cores.node[rows], self.cores.cores[rows])
            for rows in _rows_at(self.pod_times_ns, at_ns):
                engine.set_pods(PodStates._make(column[rows] for column in self.pod_states))
        engine.advance(until_ns / SECOND_NS)


def _rows_at(times_ns: Ints, at_ns: int) -> Iterator[slice]:
    """Yield the slice of the ascending times that equal one time, if there are any."""
    first, end = times_ns.searchsorted([at_ns, at_ns + 1]).tolist()
    if first < end:
        yield slice(first, end)


class Replays:
    """Reads the replays of a run, one step after another.

    owners : the workload of each service
    """

    def __init__(self, world: World, inputs: RunInputs, owners: Ints, zones: Zones) -> None:
        self._world = world
        self._zones = zones
        # By workload, its service or -1. The last entry is for the owner -1, a pod without a workload.
        self._service_of = np.full(len(world.workloads.names) + 1, -1)
        self._service_of[owners] = np.arange(len(owners))
        self._excerpts = Excerpts(world, owners.tolist())
        self._limits = pod_limits(world, inputs)
        self._containers = PodContainers(world, inputs)
        self._last: Replay | None = None
        # What the last replay knew of resizes and outages, which can change without an entry in the journal.
        self._resize_count = 0
        self._outages: object = None

    def covering(self, from_ns: int, until_ns: int, active_pods: Ints) -> Replay:
        """Return a replay from the start of a step until the present, given the `active_pods` of the engine."""
        world = self._world
        last = self._last
        resize_count = world.sink.count("right_sizing")
        outages = None if world.parts.node_faults is None else world.parts.node_faults.down
        has_news = resize_count != self._resize_count or outages is not self._outages
        if last is not None and until_ns <= last.until_ns and not has_news and not self._excerpts.is_outdated():
            return last

        self._resize_count = resize_count
        self._outages = outages
        used_steps = 0 if last is None else (from_ns - last.from_ns) // RESOLUTION_NS
        ahead_ns = min(max(4 * used_steps, _MIN_STEPS), _MAX_STEPS) * RESOLUTION_NS
        self._last = self._read(from_ns, max(min(from_ns + ahead_ns, world.until_ns), until_ns), active_pods)
        return self._last

    def _read(self, from_ns: int, until_ns: int, active_pods: Ints) -> Replay:
        """Derive the changes between two times from the recent journal, assuming that nothing new happens."""
        world = self._world
        excerpt = self._excerpts.between(from_ns, until_ns, active_pods)
        runs = container_runs(world, excerpt)
        ready = ready_intervals(world, excerpt)
        resizes = self._excerpts.resizes_since(from_ns)
        activity = Activity(runs, ready, serving_intervals(world, ready, excerpt), resizes)
        # A run in which pods can be throttled tracks their limits in `world.delivered`. Prefer these, because they also
        # follow a vertical autoscaler that sizes single containers.
        if world.delivered is not None:
            self._limits = {CPU: world.delivered.cpu_limits, MEMORY: world.delivered.memory_limits}
            self._containers = world.delivered.containers
        edges_ns = np.append(np.arange(from_ns, until_ns, RESOLUTION_NS), until_ns)
        containers = Containers(world, activity, self._limits, edges_ns, world.until_ns)
        is_own = self._is_own(containers.pod)
        requests = containers.requests(np.flatnonzero(is_own), CPU)

        # First find the times at which a pod of a service changes, and then its state at each of them.
        timelines = _Timelines(
            # A terminating pod is not ready, but it still works.
            working=self._own(serving_intervals(world, runs, excerpt)),
            ready=self._own(ready),
            paused=self._own(_pauses(Migrations.of(world.state), from_ns)),
            exits=self._exits(excerpt),
            requests=requests._replace(container=containers.pod[requests.container]),
        )
        at_ns, pods = timelines.changes(from_ns, until_ns, active_pods)
        cores = node_cores(world, containers, is_own, requests)
        states = self._states(timelines, pods, at_ns)
        return Replay(
            from_ns=from_ns,
            until_ns=until_ns,
            times_ns=np.union1d(at_ns, cores.at_ns),
            pod_times_ns=at_ns,
            pod_states=states,
            cores=cores,
            round_trips_s=self._zones.round_trips_s,
            runs=self._own(runs).within(from_ns, until_ns),
        )

    def _is_own(self, pods: Ints) -> Mask:
        return np.asarray(self._service_of[self._world.state.pod_owner[pods]] >= 0)

    def _own(self, intervals: PodIntervals) -> PodIntervals:
        """Return the intervals of the pods of the services, sorted by pod and time."""
        rows = np.flatnonzero(self._is_own(intervals.pod_rows))
        rows = rows[np.lexsort((intervals.start_ns[rows], intervals.pod_rows[rows]))]
        return PodIntervals._make(column[rows] for column in intervals)

    def _exits(self, excerpt: Excerpt) -> PodIntervals:
        """Return an interval of 1 ns wherever a process ended. Another can follow it without a gap."""
        pods = excerpt.journal["pod_row"]
        pods = pods[pods >= 0]
        lives = container_lives(self._world, pods[self._is_own(pods)], excerpt)
        has_ended = lives.last >= 0
        end_ns = lives.end_ns[has_ended]
        return PodIntervals(lives.pod[has_ended], lives.node[has_ended], end_ns, end_ns + 1)

    def _states(self, timelines: _Timelines, pods: Ints, at_ns: Ints) -> PodStates:
        """Return the state of each pod at its time."""
        state = self._world.state
        working_node = _nodes_at(timelines.working, pods, at_ns)
        ready_node = _nodes_at(timelines.ready, pods, at_ns)
        is_working = working_node >= 0
        node = np.where(is_working, working_node, ready_node)
        zone = np.zeros(len(pods), dtype=np.int64)
        zone[node >= 0] = self._zones.of_nodes(state, node[node >= 0])
        request, limit = np.zeros((2, len(pods)))
        request[is_working] = timelines.requests.at(pods[is_working], at_ns[is_working])
        sizes = pods[is_working], request[is_working], at_ns[is_working]
        limit[is_working] = service_limits(self._world, self._limits[CPU], self._containers, *sizes)
        return PodStates(
            pod=pods,
            service=self._service_of[state.pod_owner[pods]],
            node=node,
            zone=zone,
            weight=np.maximum(request, LEAST_MILLI) / 1000,
            limit=limit / 1000,
            is_working=is_working,
            is_paused=_nodes_at(timelines.paused, pods, at_ns) >= 0,
            is_restarted=_nodes_at(timelines.exits, pods, at_ns) >= 0,
            is_endpoint=ready_node >= 0,
        )


class _Timelines(NamedTuple):
    """What the pods of the services did. All parts are sorted by pod and time.

    working  : when their applications ran and did not hang, on machines that were up
    paused   : the downtimes of live moves, in which a pod keeps its calls
    requests : their CPU requests, with the pod in place of the container
    """

    working: PodIntervals
    ready: PodIntervals
    paused: PodIntervals
    exits: PodIntervals
    requests: Steps

    def changes(self, from_ns: int, until_ns: int, active_pods: Ints) -> tuple[Ints, Ints]:
        """Return the times and the pods of all changes, in that order. Each known pod has one at the start."""
        times_ns = [np.full(len(active_pods), from_ns), self.exits.start_ns, self.requests.at_ns]
        pods = [active_pods, self.exits.pod_rows, self.requests.container]
        for intervals in (self.working, self.ready, self.paused):
            current = intervals.within(from_ns, until_ns)
            times_ns += [current.start_ns, current.end_ns]
            pods += [current.pod_rows, current.pod_rows]
        at_ns = np.concatenate(times_ns)
        pod = np.concatenate(pods, dtype=np.int64)
        order = np.lexsort((pod, at_ns))
        at_ns = at_ns[order]
        pod = pod[order]
        is_first = (np.diff(at_ns, prepend=-1) != 0) | (np.diff(pod, prepend=-1) != 0)
        is_kept = is_first & (from_ns <= at_ns) & (at_ns < until_ns)
        return at_ns[is_kept], pod[is_kept]


def _pauses(moves: Migrations, from_ns: int) -> PodIntervals:
    """Return the downtimes of live moves that had not ended by a time. Their nodes are all 0."""
    rows = np.flatnonzero(moves.resume_ns > np.maximum(moves.pause_ns, from_ns))
    return PodIntervals(moves.pod[rows], np.zeros_like(rows), moves.pause_ns[rows], moves.resume_ns[rows])


def _nodes_at(intervals: PodIntervals, pods: Ints, at_ns: Ints) -> Ints:
    """Return the node of the interval that holds each pod at its time, or -1."""
    if not len(intervals.pod_rows):
        return np.full(len(pods), -1)
    found = latest_before(intervals.pod_rows, intervals.start_ns, pods, at_ns)
    holds = (found >= 0) & (intervals.pod_rows[found] == pods) & (at_ns < intervals.end_ns[found])
    return np.where(holds, intervals.node_rows[found], -1).astype(np.int64)
