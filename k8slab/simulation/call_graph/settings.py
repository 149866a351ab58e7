"""The arguments of a call graph."""

from collections.abc import Mapping
from dataclasses import KW_ONLY, dataclass
from typing import Any

from k8slab.datasets.tables.calls import read_round_trips
from k8slab.datasets.tables.measures import CheckedTable, TableSource
from k8slab.domain.notices import Notice
from k8slab.errors import InputError
from k8slab.files.data_frames import as_pandas
from k8slab.simulation.call_graph.rates import RateLike, checked_rate
from k8slab.simulation.call_graph.replies import read_calls_or_reply
from k8slab.simulation.call_graph.topology import SERVICE_DEFAULTS, topology_of
from k8slab.simulation.distributions import Duration

type ByName[Value] = Value | Mapping[str, Value]


@dataclass(frozen=True)
class CallGraph:
    """Users' requests, and the calls between services that they cause. Every request is simulated.

    A call first computes on a replica of its service. It then makes its own calls, and replies when they have replied.
    The CPU time of the calls is the CPU usage of the pods. Pass the graph to ``Simulation(call_graph=...)``.

    `cpu_time`, `timeout`, `retries`, `threads`, `sigma`, `balancer` and `max_in_flight` take one value for all
    services, or a mapping by the name of the called service. Users call the entry service, so its values apply to them.

    Parameters
    ----------
    calls : path, pandas.DataFrame or mapping of columns, optional
        One row for each call, in the order in which its source makes them. `source` and `destination` name Deployments
        or StatefulSets. The entry is the service that no other calls. Omit the table for a single service.
        These columns are optional:

        - `per_request`: how often each call of the source makes this call, by default once. A fraction is a
          probability.
        - `parallel`: whether the calls start together, also with those of adjacent parallel rows.
        - `kind`: the kind of request to which the row belongs. Each kind has its own entry.
        - `cpu_time`: the CPU time of these calls, in place of that of their destination.
        - `total`: in place of `per_request`, all such calls of a period. A row without a source then gives the number
          of the users' requests.

        A reply of Jaeger's ``/api/dependencies``, or of an instant query of Istio's metrics, is a table of totals.
        Jaeger's rows from a service to itself are skipped, because they count spans within a call.
    cpu_time : str, float or mapping
        The mean CPU time of one call, such as "8ms", or in seconds.
    rate : float, pandas.Series, RecordedLoad, path or mapping
        The requests per second, which arrive as a Poisson process. A pandas Series is indexed by time, and each value
        holds until the next. With several kinds of request, pass a mapping by kind. A heading that names a count, such
        as "RequestCount", is refused, and a neutral one, such as "value", is read as per second.
    goal : str, float or mapping
        A request misses the goal if it takes longer, or fails. It can be a mapping by kind.
    timeout : str, float or mapping, default "30s"
        How long a caller waits for each attempt. The callee keeps working after that.
    retries : int or mapping, default 0
        How often a failed call is repeated. A retry is immediate, and chooses a replica again.
    threads : int or mapping, optional
        The most calls that compute at once on a replica, such as 1 for Node.js. Others wait in order. By default, all
        calls share the replica's CPU. A call holds no thread while it waits for its own calls.
    sigma : float or mapping, optional
        The spread of CPU times, from 0 to 3. They are log-normal, and this is the standard deviation of their
        logarithm. By default, they are exponential.
    balancer : {"random", "round-robin", "least-request", "same-zone"} or mapping, default "random"
        How a call finds a ready replica. "least-request" takes the less busy of two random ones. "same-zone" takes a
        random one in the caller's zone, or any other if there is none.
    max_in_flight : int or mapping, default 10000
        A replica that holds this many calls rejects further ones.
    round_trips : path, pandas.DataFrame or mapping of columns, optional
        The columns `source` and `destination`, which name zones, and `round_trip`, such as "2ms". A row also serves the
        opposite direction. By default, and within a zone that has no row, the network takes no time.

    Raises
    ------
    InputError
        If an argument is invalid, or the calls form a cycle. `Simulation` raises it if a service has no workload.

    Notes
    -----
    A service of a graph cannot also have a `ResponseTime`. Neither can it have a `load` or a recorded CPU usage,
    because its calls decide what it uses.

    Examples
    --------
    >>> import k8slab
    >>> from k8slab.simulation import Deployment
    >>> calls = {"source": ["web"], "destination": ["db"], "per_request": [2]}
    >>> graph = CallGraph(calls, cpu_time={"web": "8ms", "db": "2ms"}, rate=100, goal="100ms")
    >>> services = [Deployment("web", {"cpu": 1}, replicas=2), Deployment("db", {"cpu": 1})]
    >>> simulation = k8slab.Simulation(k8slab.Cluster.synthetic(nodes=2), services, call_graph=graph)
    """

    calls: TableSource | CheckedTable | None = None
    _: KW_ONLY
    cpu_time: ByName[Duration]
    rate: ByName[RateLike]
    goal: ByName[Duration]
    timeout: ByName[Duration] = SERVICE_DEFAULTS["timeout"]
    retries: ByName[int] = SERVICE_DEFAULTS["retries"]
    threads: ByName[int | None] = SERVICE_DEFAULTS["threads"]
    sigma: ByName[float | None] = SERVICE_DEFAULTS["sigma"]
    balancer: ByName[str] = SERVICE_DEFAULTS["balancer"]
    max_in_flight: ByName[int] = SERVICE_DEFAULTS["max_in_flight"]
    round_trips: TableSource | CheckedTable | None = None

    def __post_init__(self) -> None:
        checked: dict[str, Any] = {}
        for argument, read in (("calls", read_calls_or_reply), ("round_trips", read_round_trips)):
            if not isinstance(table := getattr(self, argument), CheckedTable | None):
                checked[argument] = read(table)
        for argument in ("cpu_time", "goal", *SERVICE_DEFAULTS):
            # A column of a frame works like a mapping. Copying keeps the user's later edits out of the graph.
            if hasattr(values := as_pandas(getattr(self, argument)), "items"):
                checked[argument] = dict(values.items())
        if isinstance(self.rate, Mapping):
            if not all(isinstance(kind, str) for kind in self.rate):
                raise InputError("CallGraph: a mapping gives the rate by kind. For rates by time, pass pd.Series(rate)")
            checked["rate"] = {
                kind: checked_rate(rate, f"CallGraph, rate of {kind!r}") for kind, rate in self.rate.items()
            }
        else:
            checked["rate"] = checked_rate(self.rate, "CallGraph, rate")
        vars(self).update(checked)
        topology_of(self)

    @property
    def notices(self) -> tuple[Notice, ...]:
        """The parts of the tables that were skipped."""
        tables = [table for table in (self.calls, self.round_trips) if isinstance(table, CheckedTable)]
        return tuple(notice for table in tables for notice in table.notices)
