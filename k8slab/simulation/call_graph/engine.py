"""Owns the arrays of `kernels/call_graph/`, and lets them grow. It knows pods and nodes only by their rows."""

import math
from collections.abc import Sequence
from typing import Final, NamedTuple

import numpy as np

from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.kernels.call_graph import records
from k8slab.kernels.call_graph.records import NONE, Graph, joined_records, new_records
from k8slab.limits import CALLS_IN_FLIGHT, MAX_INT32
from k8slab.simulation.call_graph.histograms import Histograms
from k8slab.simulation.call_graph.topology import BALANCERS, Topology
lazy from k8slab.kernels.call_graph.changes import change_nodes, change_replicas, settle_replicas
lazy from k8slab.kernels.call_graph.events import advance, start_arrivals

# The counters of a service or a kind of request. Those of replicas are summed by service.
_OF_TALLIES: Final = tuple(records.Tally.__annotations__)
_OF_REPLICAS: Final = ("occupied_s", "busy_periods", "throttled_periods")
COUNTERS: Final[tuple[str, ...]] = (*_OF_TALLIES, *_OF_REPLICAS)
_FIRST_CALL_RECORDS: Final = 1024


class PodStates(NamedTuple):
    """The states of n pods. Each array is [n]. See `ReplicaChange`.

    is_endpoint : whether the balancers choose it. That does not depend on whether it works
    """

    pod: Ints
    service: Ints
    node: Ints
    zone: Ints
    weight: Floats
    limit: Floats
    is_working: Mask
    is_paused: Mask
    is_restarted: Mask
    is_endpoint: Mask


class Counts(NamedTuple):
    """What has happened in a period. The T rows are the services, and then the kinds of request.

    counters    : float64[len(COUNTERS), T]
    in_flight   : int64[T]  at its end, the calls that the replicas held, and the requests that users awaited
    route_calls : int64[routes]
    used_s      : float64[R]  the CPU time of each of `RequestEngine.pods`
    """

    counters: Floats
    in_flight: Ints
    histograms: Histograms
    route_calls: Ints
    used_s: Floats


class RequestEngine:
    """Simulates the calls of a graph from time 0 on. A deep copy continues like the original.

    pods : int64[R]  the pod of each replica, in the order in which they first worked or were ready
    """

    def __init__(self, topology: Topology, rates: Sequence[tuple[Floats, Floats]], seeds: Ints) -> None:
        """`rates` has the `rate_steps` of each kind. `seeds` has one seed for each kind, and then one more."""
        service_count = len(topology.services)
        row_count = service_count + len(topology.kinds)
        spare_count = 1 + sum(math.ceil(route.per_request) for route in topology.routes)
        self.graph = Graph(
            engine=new_records(
                records.Engine, 1, seed=seeds[-1], first_free=NONE, first_message=NONE, spare_count=spare_count
            ),
            calls=new_records(records.Call, 0),
            replicas=new_records(records.Replica, 0),
            nodes=new_records(records.Node, 0),
            services=_service_records(topology),
            routes=_route_records(topology),
            kinds=_kind_records(topology, [len(values) for _, values in rates], seeds[:-1]),
            tallies=new_records(records.Tally, row_count),
            route_calls=np.zeros(len(topology.routes), dtype=np.int64),
            bucket_counts=np.zeros((row_count, records.BUCKET_COUNT), dtype=np.int64),
            bucket_bounds_s=np.zeros((row_count, records.BUCKET_COUNT, 2)),
            endpoints=np.zeros(0, dtype=np.int64),
            endpoint_starts=np.zeros((service_count, 2), dtype=np.int64),
            round_trips_s=np.zeros((1, 1)),
            rate_starts_s=np.concatenate([starts_s for starts_s, _ in rates], dtype=np.float64),
            rates=np.concatenate([values for _, values in rates], dtype=np.float64),
            timer_times_s=np.zeros(0),
            timer_slots=np.zeros(0, dtype=np.int64),
        )
        self.now_s = 0.0
        self.pods: Ints = np.zeros(0, dtype=np.int64)
        self._replica_of_pod: Ints = np.zeros(0, dtype=np.int64)
        self._is_endpoint: Mask = np.zeros(0, dtype=np.bool_)
        self._has_started = False
        self._grow_timers()

    @property
    def active_pods(self) -> Ints:
        """The pods that work or are endpoints."""
        return np.asarray(self.pods[self._is_endpoint | self.graph.replicas["is_working"]])

    def advance(self, until_s: float) -> None:
        """Simulate all events before a time."""
        if not self._has_started:  # This waits until here, so that checking a simulation compiles nothing.
            start_arrivals(self.graph)
            self._has_started = True
        while (status := advance(self.graph, float(until_s))) != records.REACHED_END:
            if status == records.NEEDS_RECORDS:
                self._add_call_records()
        self.now_s = float(until_s)

    def set_round_trips(self, round_trips_s: Floats) -> None:
        """Set the times between all zones, float64[Z, Z], before a pod is in a new one."""
        self.graph = self.graph._replace(round_trips_s=round_trips_s)
        self._list_endpoints()

    def set_cores(self, nodes: Ints, cores: Floats) -> None:
        """Set the cores that the replicas on some nodes can use together, from now on."""
        if (missing := int(nodes.max()) + 1 - len(self.graph.nodes)) > 0:
            added = new_records(records.Node, max(missing, len(self.graph.nodes)), first_replica=NONE)
            self.graph = self.graph._replace(nodes=joined_records(self.graph.nodes, added))
        change_nodes(self.graph, nodes, cores, self.now_s)

    def set_pods(self, states: PodStates) -> None:
        """Give pods their states from now on. The node of a working pod must have its cores."""
        replicas = self._replicas_of(states)
        is_known = replicas != NONE
        replicas = replicas[is_known]
        fields = [name for name in PodStates._fields if name in records.ReplicaChange.__annotations__]
        columns = {name: getattr(states, name)[is_known] for name in fields}
        is_endpoint = states.is_endpoint[is_known]
        has_new_zone = self.graph.replicas["zone"][replicas] != columns["zone"]
        changes = new_records(records.ReplicaChange, len(replicas), replica=replicas, **columns)
        change_replicas(self.graph, changes, self.now_s)
        if (has_new_zone | (self._is_endpoint[replicas] != is_endpoint)).any():
            self._is_endpoint[replicas] = is_endpoint
            self._list_endpoints()

    def take_counts(self) -> Counts:
        """Return what has happened since the last call."""
        graph = self.graph
        settle_replicas(graph, self.now_s)
        row_count = len(graph.tallies)
        service = graph.replicas["service"]
        counters = [graph.tallies[name] for name in _OF_TALLIES]
        counters += [np.bincount(service, graph.replicas[name], row_count) for name in _OF_REPLICAS]
        held = np.bincount(service, graph.replicas["held_count"], len(graph.services))
        counts = Counts(
            counters=np.array(counters, dtype=np.float64),
            in_flight=np.concatenate([held.astype(np.int64), graph.kinds["in_flight"]]),
            histograms=Histograms.of(graph.bucket_counts, graph.bucket_bounds_s),
            route_calls=graph.route_calls.copy(),
            used_s=graph.replicas["used_s"].copy(),
        )
        for name in _OF_TALLIES:
            graph.tallies[name] = 0
        for name in (*_OF_REPLICAS, "used_s"):
            graph.replicas[name] = 0
        graph.route_calls[:] = 0
        graph.bucket_counts[counts.histograms.row, counts.histograms.bucket] = 0
        return counts

    def overdue_count(self) -> int:
        """Return the number of unfinished requests that have already missed their goal."""
        calls = self.graph.calls
        is_request = calls["is_awaited"] & (calls["parent"] == NONE)
        goals_s = self.graph.kinds["goal_s"][self.graph.routes["kind"][calls["route"][is_request]]]
        return int(np.count_nonzero(self.now_s - calls["first_sent_s"][is_request] > goals_s))

    def _replicas_of(self, states: PodStates) -> Ints:
        """Return the replica of each pod, or NONE. A pod gets one when it first works or is an endpoint."""
        if (missing := int(states.pod.max()) + 1 - len(self._replica_of_pod)) > 0:
            unknown = np.full(max(missing, len(self._replica_of_pod)), NONE)
            self._replica_of_pod = np.append(self._replica_of_pod, unknown)
        is_new = (self._replica_of_pod[states.pod] == NONE) & (states.is_working | states.is_endpoint)
        if count := int(is_new.sum()):
            self._replica_of_pod[states.pod[is_new]] = len(self.pods) + np.arange(count)
            self.pods = np.append(self.pods, states.pod[is_new])
            self._is_endpoint = np.append(self._is_endpoint, np.zeros(count, dtype=np.bool_))
            added = new_records(
                records.Replica, count, service=states.service[is_new], limit=math.inf, first_running=NONE
            )
            self.graph = self.graph._replace(replicas=joined_records(self.graph.replicas, added))
            self._grow_timers()
        return self._replica_of_pod[states.pod]

    def _list_endpoints(self) -> None:
        graph = self.graph
        zone_count = len(graph.round_trips_s)
        endpoints = np.flatnonzero(self._is_endpoint)
        keys = graph.replicas["service"][endpoints] * zone_count + graph.replicas["zone"][endpoints]
        order = keys.argsort(kind="stable")
        first_keys = np.arange(len(graph.services))[:, None] * zone_count + np.arange(zone_count + 1)
        self.graph = graph._replace(endpoints=endpoints[order], endpoint_starts=keys[order].searchsorted(first_keys))

    def _grow_timers(self) -> None:
        """Build a larger tree if the timers do not fit. See `ordering.set_timer`."""
        graph = self.graph
        slot_count = len(graph.tallies) + len(graph.replicas)
        old_size = len(graph.timer_times_s) // 2
        if slot_count <= old_size:
            return
        size = 1 << (slot_count - 1).bit_length()
        times_s = np.full(2 * size, math.inf)
        times_s[size : size + old_size] = graph.timer_times_s[old_size:]
        slots = np.arange(-size, size)
        while size > 1:
            left = np.arange(size, 2 * size, 2)
            earlier = left + (times_s[left + 1] < times_s[left])
            times_s[left // 2] = times_s[earlier]
            slots[left // 2] = slots[earlier]
            size //= 2
        self.graph = graph._replace(timer_times_s=times_s, timer_slots=slots)

    def _add_call_records(self) -> None:
        graph = self.graph
        old_count = len(graph.calls)
        CALLS_IN_FLIGHT.check(old_count + 1, f"CallGraph, at {self.now_s:,.0f} s")
        count = min(max(old_count, _FIRST_CALL_RECORDS), CALLS_IN_FLIGHT.maximum - old_count)
        # Each new record points to the next, and the last to the records that were free already.
        next_free = np.append(old_count + np.arange(1, count), graph.engine["first_free"])
        graph.engine["first_free"] = old_count
        graph.engine["free_count"] += count
        added = new_records(records.Call, count, sibling=next_free)
        self.graph = graph._replace(calls=joined_records(graph.calls, added))


def _service_records(topology: Topology) -> records.Records[records.Service]:
    services = topology.services
    return new_records(
        records.Service,
        len(services),
        sigma=[records.EXPONENTIAL if service.sigma is None else service.sigma for service in services],
        timeout_s=[service.timeout_s for service in services],
        retries=[service.retries for service in services],
        threads=[service.threads or MAX_INT32 for service in services],
        max_in_flight=[service.max_in_flight for service in services],
        balancer=[BALANCERS[service.balancer] for service in services],
        oldest=NONE,
        newest=NONE,
    )


def _route_records(topology: Topology) -> records.Records[records.Route]:
    routes = topology.routes
    return new_records(
        records.Route,
        len(routes),
        kind=[route.kind for route in routes],
        service=[route.destination for route in routes],
        count=[route.per_request for route in routes],
        cpu_s=[route.cpu_s for route in routes],
        first_route=[route.next_routes.start for route in routes],
        end_route=[route.next_routes.stop for route in routes],
        is_parallel=[route.is_parallel for route in routes],
    )


def _kind_records(topology: Topology, piece_counts: Sequence[int], seeds: Ints) -> records.Records[records.Kind]:
    ends = np.cumsum(piece_counts)
    return new_records(
        records.Kind,
        len(topology.kinds),
        route=[kind.route for kind in topology.kinds],
        goal_s=[kind.goal_s for kind in topology.kinds],
        seed=seeds,
        piece=ends - piece_counts,
        end_piece=ends,
    )
