"""The services, routes and kinds of request of a `CallGraph`, checked and as numbers.

A "route" is a row of the table of calls, or the way from the users to the entry service of a kind of request.
"""

import math
from collections import defaultdict
from collections.abc import Mapping, Sequence
from graphlib import CycleError, TopologicalSorter
from typing import Any, Final, NamedTuple

from k8slab.datasets.tables.calls import USERS
from k8slab.datasets.tables.measures import CheckedTable
from k8slab.domain.instants import SECOND_NS
from k8slab.errors import InputError, UnknownName
from k8slab.kernels.call_graph.records import LEAST_REQUEST, NONE, RANDOM, ROUND_ROBIN, SAME_ZONE
from k8slab.limits import CALLS_PER_REQUEST, MAX_INT32, SERVICES
from k8slab.simulation.call_graph.rates import Rate
from k8slab.units import duration_ns, listed
from k8slab.validation import check_integer, check_number, is_number
lazy from k8slab.simulation.call_graph.settings import CallGraph

BALANCERS: Final = {
    "random": RANDOM,
    "round-robin": ROUND_ROBIN,
    "least-request": LEAST_REQUEST,
    "same-zone": SAME_ZONE,
}
# These also apply to the services that a mapping leaves out.
SERVICE_DEFAULTS: Final[Mapping[str, Any]] = {
    "timeout": "30s",
    "retries": 0,
    "threads": None,
    "sigma": None,
    "balancer": "random",
    "max_in_flight": 10_000,
}
_MAX_RETRIES: Final = 100
# Above this, most of the CPU time belongs to calls that are too rare to be sampled.
_MAX_SIGMA: Final = 3
# A CPU time or a goal of this length that also exceeds the timeout has the wrong unit.
_IMPLAUSIBLE_S: Final = 30


class Service(NamedTuple):
    """The settings of one service. See `CallGraph`."""

    name: str
    timeout_s: float
    retries: int
    threads: int | None
    sigma: float | None
    balancer: str
    max_in_flight: int


class Route(NamedTuple):
    """The calls from one service to another, for one kind of request.

    kind, source, destination : indices. The source of the users' requests is NONE
    per_request               : the calls for each call of the source
    next_routes               : the routes on which each of these calls makes its own
    """

    kind: int
    source: int
    destination: int
    per_request: float
    is_parallel: bool
    cpu_s: float
    next_routes: range


class Kind(NamedTuple):
    """A kind of request. `route` leads to its entry, and one request causes `call_count` calls on average."""

    name: str
    route: int
    rate: Rate
    goal_s: float
    call_count: float


class Topology(NamedTuple):
    """A checked graph. Its only kind has the name "" if the table has no kinds."""

    services: tuple[Service, ...]
    routes: tuple[Route, ...]
    kinds: tuple[Kind, ...]


class _Row(NamedTuple):
    """A row of the result of `read_calls`."""

    kind: str
    source: str
    destination: str
    per_request: float = 1.0
    parallel: bool = False
    cpu_time_s: float = math.nan


def topology_of(graph: CallGraph) -> Topology:
    """Return the topology of a graph. Raises InputError if its arguments do not fit together."""
    rows = _rows_of(graph)
    names = list(dict.fromkeys(name for row in rows for name in (row.source, row.destination) if name != USERS))
    SERVICES.check(len(names), "CallGraph")
    given = {argument: _by_service(graph, argument, names) for argument in ("cpu_time", *SERVICE_DEFAULTS)}
    services = [_service(name, given) for name in names]
    index_of = {USERS: NONE} | {name: index for index, name in enumerate(names)}

    rows_by_kind = defaultdict(list)
    for row in rows:
        rows_by_kind[row.kind].append(row)
    rates = _by_kind(graph.rate, "rate", list(rows_by_kind), is_shared=len(rows_by_kind) == 1)
    goals = _by_kind(graph.goal, "goal", list(rows_by_kind), is_shared=True)

    routes: list[Route] = []
    kinds: list[Kind] = []
    for kind, own_rows in rows_by_kind.items():
        by_source = _rows_by_source(own_rows)
        # The routes of each source are adjacent, and those of the users come first.
        spans = {}
        end = len(routes)
        for source, calls in by_source.items():
            spans[source] = range(end, end + len(calls))
            end += len(calls)
        for row in (row for calls in by_source.values() for row in calls):
            route = Route(
                kind=len(kinds),
                source=index_of[row.source],
                destination=index_of[row.destination],
                per_request=row.per_request,
                is_parallel=row.parallel,
                cpu_s=_cpu_time_s(row, given["cpu_time"], services[index_of[row.destination]]),
                next_routes=spans.get(row.destination, range(0)),
            )
            routes.append(route)
        first = spans[USERS].start
        goal_s = _goal_s(goals[kind], services[routes[first].destination])
        kinds.append(Kind(kind, first, rates[kind], goal_s, _calls_per_request(by_source)))
    return Topology(tuple(services), tuple(routes), tuple(kinds))


def _rows_of(graph: CallGraph) -> list[_Row]:
    if isinstance(graph.calls, CheckedTable):
        return [_Row(**row) for row in graph.calls.frame.to_dict("records")]
    if not isinstance(graph.cpu_time, Mapping) or len(graph.cpu_time) != 1:
        raise InputError(
            'CallGraph: without calls, cpu_time must name the one service, as in cpu_time={"web": "8ms"}. For '
            'several services, pass calls such as {"source": ["web"], "destination": ["db"]}'
        )
    return [_Row("", USERS, str(name)) for name in graph.cpu_time]


def _rows_by_source(rows: Sequence[_Row]) -> dict[str, list[_Row]]:
    """Group the rows of one kind, with the users first and each caller before its callees."""
    subject = f"the calls of the kind {rows[0].kind!r}" if rows[0].kind else "the calls"
    sorter: TopologicalSorter[str] = TopologicalSorter()
    by_source = defaultdict(list)
    for row in rows:
        sorter.add(row.destination, row.source)
        by_source[row.source].append(row)
    try:
        order = [USERS, *sorter.static_order()]
    except CycleError as error:
        raise InputError(
            f"CallGraph: {subject} form a cycle, {' -> '.join(error.args[1])}. Remove one of these rows, and add its "
            "CPU time to that of its source"
        ) from None

    called = {row.destination for row in rows}
    uncalled = [source for source in by_source if source != USERS and source not in called]
    entries = [*(row.destination for row in by_source[USERS]), *uncalled]
    if len(entries) > 1:
        raise InputError(
            f"CallGraph: {subject} have several entries, {listed(map(repr, entries))}; expected one service that only "
            "the users call. Check the names, remove the rows of the other entries, or give each entry its own rows "
            "with a column kind"
        )
    if uncalled:
        by_source[USERS] = [_Row(rows[0].kind, USERS, uncalled[0])]
    return {source: by_source[source] for source in order if source in by_source}


def _calls_per_request(by_source: Mapping[str, Sequence[_Row]]) -> float:
    """Return the mean number of calls that a request causes, without retries."""
    received: dict[str, float] = defaultdict(float, {USERS: 1.0})
    for source, rows in by_source.items():
        for row in rows:
            received[row.destination] += received[source] * row.per_request
            # A rare call with very many calls of its own does not show in the mean.
            CALLS_PER_REQUEST.check(max(row.per_request, received[row.destination]), f"CallGraph, {row.destination!r}")
    count = sum(received.values()) - received[USERS]
    CALLS_PER_REQUEST.check(count, "CallGraph")
    return count


def matching_names(name: str, candidates: Sequence[str]) -> list[str]:
    """Return the candidate that equals a name, or else those that only add a namespace to it, as in "shop/web"."""
    return [name] if name in candidates else [other for other in candidates if other.endswith(f"/{name}")]


def _by_service(graph: CallGraph, argument: str, names: Sequence[str]) -> dict[str, Any]:
    """Return the values of an argument for the services that have one."""
    values = getattr(graph, argument)
    if not isinstance(values, Mapping):
        return dict.fromkeys(names, values)
    found = {}
    for key, value in values.items():
        matches = matching_names(str(key), names)
        if len(matches) != 1:
            raise UnknownName("service", str(key), matches or names, f"In CallGraph, {argument}.")
        found[matches[0]] = value
    return found


def _by_kind(values: Any, argument: str, kinds: Sequence[str], *, is_shared: bool) -> dict[str, Any]:
    """Return the value of an argument for each kind. With `is_shared`, one value may stand for all."""
    if not isinstance(values, Mapping):
        if not is_shared:
            example = ", ".join(f"{kind!r}: ..." for kind in kinds)
            raise InputError(f"CallGraph: the calls have several kinds, so each needs its own {argument}={{{example}}}")
        return dict.fromkeys(kinds, values)
    if kinds == [""]:
        raise InputError(f"CallGraph: {argument} is a mapping by kind, but the calls have no column kind")
    for key in values:
        if key not in kinds:
            raise UnknownName("kind of request", str(key), kinds, f"In CallGraph, {argument}.")
    if missing := [repr(kind) for kind in kinds if kind not in values]:
        raise InputError(f"CallGraph: {argument} has no value for {listed(missing)}; expected one for each kind")
    return dict(values)


def _service(name: str, given: Mapping[str, Mapping[str, Any]]) -> Service:
    value = {argument: given[argument].get(name, default) for argument, default in SERVICE_DEFAULTS.items()}
    where = {argument: f"CallGraph, {argument} of {name!r}" for argument in SERVICE_DEFAULTS}
    if not isinstance(value["balancer"], str) or value["balancer"] not in BALANCERS:
        raise UnknownName("balancer", str(value["balancer"]), BALANCERS, "In CallGraph.")
    return Service(
        name=name,
        timeout_s=_seconds(value["timeout"], where["timeout"]),
        retries=check_integer(value["retries"], where["retries"], 0, _MAX_RETRIES),
        threads=None if value["threads"] is None else check_integer(value["threads"], where["threads"], 1, MAX_INT32),
        sigma=None if value["sigma"] is None else check_number(value["sigma"], where["sigma"], 0, _MAX_SIGMA),
        balancer=value["balancer"],
        max_in_flight=check_integer(value["max_in_flight"], where["max_in_flight"], 1, MAX_INT32),
    )


def _cpu_time_s(row: _Row, cpu_times: Mapping[str, Any], service: Service) -> float:
    if not math.isnan(row.cpu_time_s):
        return row.cpu_time_s
    if service.name not in cpu_times:
        raise InputError(f"CallGraph: cpu_time has no value for {service.name!r}; expected one for each service")
    where = f"CallGraph, cpu_time of {service.name!r}"
    seconds = _seconds(cpu_times[service.name], where)
    if seconds >= max(service.timeout_s, _IMPLAUSIBLE_S):
        raise InputError(
            f"{where}: {cpu_times[service.name]!r} means {seconds:g} s, which exceeds the timeout. For milliseconds, "
            'write a time such as "8ms"'
        )
    return seconds


def _goal_s(goal: Any, entry: Service) -> float:
    seconds = _seconds(goal, "CallGraph, goal")
    if is_number(goal) and seconds > max(entry.timeout_s, _IMPLAUSIBLE_S):
        raise InputError(
            f'CallGraph: goal={goal!r} means {goal:g} s, which exceeds the timeout. For milliseconds, pass "{goal:g}ms"'
        )
    return seconds


def _seconds(duration: Any, where: str) -> float:
    return duration_ns(duration, where, least_ns=1) / SECOND_NS
