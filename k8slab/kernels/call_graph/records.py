"""The state of a call graph, as arrays of records. Times are in seconds, and amounts of CPU in cores.

A "request" comes from a user. A "call" is one attempt to call one service, on behalf of a user or of another call. A
"route" is a row of the table of calls, or the way from the users to the entry service of a kind of request.

Each class below only declares the fields of a NumPy record. A field that names another record holds its index, or NONE.
"""

import math
from typing import Any, Final, NamedTuple, Protocol, cast, overload

import numpy as np
import numpy.typing as npt

from k8slab.kernels.arrays import Floats, Ints

NONE: Final = -1
# The period of a CPU quota, which is the kubelet's default.
QUOTA_PERIOD_S: Final = 0.1
# The value of `Service.sigma` for exponential CPU times.
EXPONENTIAL: Final = -1.0

# The balancers.
RANDOM: Final = 0
ROUND_ROBIN: Final = 1
LEAST_REQUEST: Final = 2
SAME_ZONE: Final = 3

# What happens when the timer of a replica fires.
CALL_IS_COMPUTED: Final = 0
QUOTA_RUNS_OUT: Final = 1
QUOTA_IS_REFILLED: Final = 2

# Why `advance` has returned.
REACHED_END: Final = 0
NEEDS_RECORDS: Final = 1
PAUSED: Final = 2

# The buckets of the histograms are 2 % wide. They reach from 10 microseconds to about 3 hours, and the first and the
# last also hold all times beyond.
BUCKET_COUNT: Final = 1050
SHORTEST_BUCKET_S: Final = 1e-5
BUCKETS_PER_LOG: Final = 1 / math.log(1.02)


class Call:
    """One attempt. Its record is in use while the caller awaits it, or the network or the callee holds it."""

    # Its place in a heap: that of its replica while it computes, or that of the network while it travels.
    key: float
    order: int  # breaks ties between equal keys
    child: int
    sibling: int  # also the next call in a replica's queue, and the next free record

    route: int
    service: int
    parent: int  # the call that has made it, or NONE for a user
    replica: int
    replica_life: int  # the `life` of the replica when the call reached it
    seed: np.uint64
    attempt: int  # 0 for the first
    sent_s: float
    first_sent_s: float  # when the first attempt was sent
    one_way_s: float  # half of the round trip

    # Its neighbors in its service's list of awaited calls.
    older: int
    newer: int

    # Its progress through its own calls.
    next_route: int
    repeats_left: int  # the calls that it still has to make on the route before `next_route`
    awaited_count: int

    is_awaited: bool
    is_held: bool
    is_reply: bool  # whether it is on its way back
    has_failed: bool


class Replica:
    """One pod of a service."""

    service: int
    node: int
    next_on_node: int
    zone: int
    weight: float  # its CPU request
    limit: float  # infinite without one
    life: int  # grows whenever it loses its calls

    # The first call in its heap of running calls, and the ends of its queue of calls that wait for a thread.
    first_running: int
    first_queued: int
    last_queued: int
    running_count: int
    queued_count: int
    held_count: int  # also counts the calls that wait for their own calls
    awaited_count: int  # the calls that a balancer has given it, and that are still awaited

    # The fields from here on hold at `settled_s`.
    settled_s: float
    clock: float  # the CPU time that each running call has got
    wanted: float  # the cores that it could use
    speed: float  # the cores that it gets
    quota: float  # the CPU time that is left in this period
    period_end_s: float
    next_event: int

    # Counters, which the caller reads and resets.
    used_s: float  # CPU time
    occupied_s: float  # the time that calls have been running or queued, summed over the calls
    busy_periods: int
    throttled_periods: int

    is_working: bool
    is_paused: bool
    is_throttled: bool
    is_period_counted: bool


class Node:
    """The part of a node that the graph can use."""

    cores: float
    wanted: float  # by all its replicas
    first_replica: int
    is_full: bool


class Service:
    """The settings of a service, and the state of those who call it."""

    sigma: float
    timeout_s: float
    retries: int
    threads: int
    max_in_flight: int
    balancer: int

    turn: int  # the counter of round robin
    oldest: int  # the ends of its list of awaited calls
    newest: int


class Route:
    """The calls from one service to another, for one kind of request."""

    kind: int
    service: int  # the destination
    count: float  # for each call of the source. A fraction is a probability
    cpu_s: float  # the mean CPU time of a call
    # The routes that such a call follows in turn, from the first up to the end.
    first_route: int
    end_route: int
    is_parallel: bool


class Kind:
    """A kind of request. Its rate is a step function, from `piece` up to `end_piece` of `Graph.rates`."""

    route: int
    goal_s: float
    seed: np.uint64
    piece: int
    end_piece: int
    arrived_count: int
    in_flight: int


class Tally:
    """Counters of the calls of a service, or of users' requests. The caller reads and resets them."""

    started: int
    finished: int
    failed: int
    missed: int
    total_s: float  # of the finished ones
    dropped: int  # calls that the service has rejected or lost, or for which it had no endpoint
    backed_up: int  # those of them that a replica rejected while most of its calls waited for other services
    network_s: float


class Engine:
    """The values of which there is only one."""

    seed: np.uint64
    first_free: int
    free_count: int
    spare_count: int  # the most records that one event can need
    first_message: int  # the first call in the heap of the network
    next_order: int


class ReplicaChange:
    """The state that a replica has from some time on. See `Replica`."""

    replica: int
    node: int
    zone: int
    weight: float
    limit: float
    is_working: bool
    is_paused: bool
    is_restarted: bool  # whether its process has ended at this instant


class Records[Fields](Protocol):
    """A NumPy array of records. Python reads its columns by name, and kernels read its records by index."""

    @overload
    def __getitem__(self, key: int) -> Fields: ...
    @overload
    def __getitem__(self, key: str) -> npt.NDArray[Any]: ...
    def __setitem__(self, key: str, value: object) -> None: ...
    def __len__(self) -> int: ...


def new_records[Fields](fields: type[Fields], count: int, /, **columns: object) -> Records[Fields]:
    """Return records with these columns, and with zeros in all others."""
    array = np.zeros(count, np.dtype(list(fields.__annotations__.items()), align=True))
    for name, values in columns.items():
        array[name] = values
    return cast(Records[Fields], array)


def joined_records[Fields](first: Records[Fields], second: Records[Fields]) -> Records[Fields]:
    """Return the records of both arrays."""
    return cast(Records[Fields], np.concatenate([np.asarray(first), np.asarray(second)], dtype=np.asarray(first).dtype))


class Graph(NamedTuple):
    """All state of a call graph with S services, K kinds of request, R replicas and Z zones.

    engine          : one record
    tallies         : [S + K]  the services, and then the kinds
    route_calls     : int64[routes]  the attempts on each route. The caller reads and resets them
    bucket_counts   : int64[S + K, BUCKET_COUNT]  the histogram of each tally. The caller reads and resets them
    bucket_bounds_s : float64[S + K, BUCKET_COUNT, 2]  the shortest and the longest time in each bucket with a count
    endpoints       : the replicas that get calls, sorted by service and zone
    endpoint_starts : int64[S, Z + 1]  where the endpoints of each service and zone begin, and where the last ones end
    round_trips_s   : float64[Z, Z]
    rate_starts_s   : when each of `rates` begins
    rates           : the requests per second of all kinds, one kind after another
    timer_times_s   : the tree of timers; see `ordering.set_timer`. Its slots are the arrivals of the K kinds, the
                      timeouts of the S services, and then the R replicas
    timer_slots     : the slot of each of these times
    """

    engine: Records[Engine]
    calls: Records[Call]
    replicas: Records[Replica]
    nodes: Records[Node]
    services: Records[Service]
    routes: Records[Route]
    kinds: Records[Kind]
    tallies: Records[Tally]
    route_calls: Ints
    bucket_counts: Ints
    bucket_bounds_s: Floats
    endpoints: Ints
    endpoint_starts: Ints
    round_trips_s: Floats
    rate_starts_s: Floats
    rates: Floats
    timer_times_s: Floats
    timer_slots: Ints
