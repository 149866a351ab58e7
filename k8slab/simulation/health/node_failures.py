"""Faults of nodes: random outages of single nodes or of groups, and listed failures."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import date
from typing import Any, ClassVar, Final, NamedTuple

import numpy as np
lazy import pandas as pd

from k8slab.application.health.node_changes import checked_taint
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.api_parsing import expect_list
from k8slab.domain.cluster.columns import Taint
from k8slab.domain.cluster.pod_spec import ZONE
from k8slab.domain.dates import Dates, with_attributes
from k8slab.domain.notices import KeepsNotices, keeping_notices
from k8slab.errors import InputError, UnknownName
from k8slab.files.data_frames import as_pandas
from k8slab.simulation.distributions import Duration
from k8slab.simulation.health.fault_base import Fault, check_factor, check_probability
from k8slab.simulation.health.fault_times import (
    DELETE,
    DOWN,
    EFFECTS,
    LATE,
    PERMANENT_NS,
    SLOW,
    TAINT,
    FaultTargets,
    FaultTimes,
    Weibull,
    combine_faults,
    draw_poisson_times,
    draw_renewals,
    fault_times,
)
from k8slab.simulation.reprs import repr_without_default
from k8slab.units import duration_ns, is_permanent
lazy from k8slab.datasets.tables.column_mapping import ColumnMapping, Columns, Units
lazy from k8slab.datasets.tables.failures import events_at, from_start, read_failures
lazy from k8slab.files.text import TextSource

_DATE: Final = re.compile(r"\d+[-/.]\d+[-/.]\d|[A-Z][a-z]{2},? .*\d{4}")
# The effect of a listed failure that names none.
DEFAULT_EFFECT: Final = "down"


class _Outages(Fault):
    """Outages that alternate with uptimes. A subclass has the fields of both distributions."""

    steady_state: bool | None

    def __repr__(self) -> str:
        return repr_without_default(self, "steady_state")

    def check(self) -> None:
        self.weibull("mtbf", "shape")
        self.weibull("repair", "repair_shape")
        if not isinstance(self.steady_state, bool | np.bool_ | None):
            raise InputError(f"{self.where('steady_state')}: {self.steady_state!r}; expected true or false")

    def _draw_outages(self, count: int, until_ns: int, rng: np.random.Generator) -> tuple[Ints, Ints, Ints]:
        uptime = self.weibull("mtbf", "shape")
        downtime = self.weibull("repair", "repair_shape")
        return draw_renewals(count, uptime, downtime, until_ns, rng, steady_state=bool(self.steady_state))


@dataclass(frozen=True, kw_only=True, repr=False)
class NodeFailures(_Outages):
    """Independent node outages. Each node fails and recovers by its own renewal process.

    Parameters
    ----------
    mtbf : str or float
        Mean uptime of a node between outages, as a duration such as "30d" or in seconds.
    repair : str, float or None, default "10m"
        Mean duration of an outage. With None or "never", a node fails for good.
    shape : float, default 1.0
        Weibull shape of the uptime, from 0.05 to 100, or 0 for a constant. At 1 the uptime is exponential; below 1
        failures cluster, and above 1 they are more regular.
    repair_shape : float, default 1.0
        Weibull shape of the outage duration; 0 makes it constant.
    nodes : sequence of str or mapping of str to str, default ()
        The names of the affected nodes, or their labels, which also select nodes that join later. Empty means all.
    steady_state : bool, optional
        With True, nodes have random ages, so that a run of any length has ``repair / (mtbf + repair)`` of them down on
        average. Those that start within an outage are already NotReady, and their pods have moved to other nodes.
        With False, all nodes start new. So they do by default, but if nodes are repaired, and a `shape` other than 0
        or 1 then changes the expected number of failures by over 10 %, the run is refused until this is given.
    name : str, default "node"
        Name of the fault in frames and of its random stream; unique within a run.
    enabled : bool, default True
        If False, the fault is omitted without changing the draws of other faults.
    """

    kind: ClassVar[str] = "node"
    mtbf: Duration
    repair: Duration | None = "10m"
    shape: float = 1.0
    repair_shape: float = 1.0
    nodes: Sequence[str] | Mapping[str, str] = ()
    steady_state: bool | None = None

    def draw(self, targets: FaultTargets, until_ns: int, rng: np.random.Generator) -> FaultTimes:
        rows = targets.rows(self.nodes)
        index, start, duration = self._draw_outages(len(rows), until_ns, rng)
        return fault_times(start, DOWN, rows[index], duration)


@dataclass(frozen=True, kw_only=True, repr=False)
class GroupFailures(_Outages):
    """Outages in which all nodes with the same value of a label fail and recover together.

    Parameters
    ----------
    mtbf : str or float
        Mean uptime of one group between outages, as a duration such as "30d" or in seconds.
    label : str
        Node label whose values define the groups.
    repair : str, float or None, default "1h"
        Mean duration of an outage. With None or "never", a node fails for good.
    shape : float, default 1.0
        Weibull shape of the uptime: 1 is exponential and 0 is constant.
    repair_shape : float, default 1.0
        Weibull shape of the outage duration.
    values : sequence of str, default ()
        Label values of the affected groups. Empty means all groups.
    steady_state : bool, optional
        Whether groups have random ages at the start, as for `NodeFailures`.
    name : str, default "group"
        Name of the fault in frames and of its random stream; unique within a run.
    enabled : bool, default True
        If False, the fault is omitted without changing the draws of other faults.
    """

    kind: ClassVar[str] = "group"
    mtbf: Duration
    label: str
    repair: Duration | None = "1h"
    shape: float = 1.0
    repair_shape: float = 1.0
    values: Sequence[str] = ()
    steady_state: bool | None = None

    def draw(self, targets: FaultTargets, until_ns: int, rng: np.random.Generator) -> FaultTimes:
        groups = targets.groups(self.label, self.values)
        index, start, duration = self._draw_outages(len(groups), until_ns, rng)
        return _expand_groups(groups, index, start, duration, DOWN)


@dataclass(frozen=True, kw_only=True, repr=False)
class RackFailures(GroupFailures):
    """Outages in which all nodes of a rack fail and recover together.

    Parameters
    ----------
    mtbf : str or float
        Mean uptime of one rack between outages, as a duration such as "30d" or in seconds.
    label : str, default "rack"
        Node label that identifies the rack.
    repair : str, float or None, default "1h"
        Mean duration of an outage. With None or "never", a node fails for good.
    shape : float, default 1.0
        Weibull shape of the uptime: 1 is exponential and 0 is constant.
    repair_shape : float, default 1.0
        Weibull shape of the outage duration.
    values : sequence of str, default ()
        Names of the affected racks. Empty means all racks.
    steady_state : bool, optional
        Whether racks have random ages at the start, as for `NodeFailures`.
    name : str, default "rack"
        Name of the fault in frames and of its random stream; unique within a run.
    enabled : bool, default True
        If False, the fault is omitted without changing the draws of other faults.
    """

    kind: ClassVar[str] = "rack"
    label: str = "rack"


@dataclass(frozen=True, kw_only=True, repr=False)
class ZoneFailures(GroupFailures):
    """Outages in which all nodes of a zone fail and recover together.

    Parameters
    ----------
    mtbf : str or float
        Mean uptime of one zone between outages, as a duration such as "30d" or in seconds.
    label : str, default "topology.kubernetes.io/zone"
        Node label that identifies the zone.
    repair : str, float or None, default "1h"
        Mean duration of an outage. With None or "never", a node fails for good.
    shape : float, default 1.0
        Weibull shape of the uptime: 1 is exponential and 0 is constant.
    repair_shape : float, default 1.0
        Weibull shape of the outage duration.
    values : sequence of str, default ()
        Names of the affected zones. Empty means all zones.
    steady_state : bool, optional
        Whether zones have random ages at the start, as for `NodeFailures`.
    name : str, default "zone"
        Name of the fault in frames and of its random stream; unique within a run.
    enabled : bool, default True
        If False, the fault is omitted without changing the draws of other faults.
    """

    kind: ClassVar[str] = "zone"
    label: str = ZONE


@dataclass(frozen=True, kw_only=True)
class CorrelatedFailures(Fault):
    """Node outages that spread to some neighboring nodes after a short delay.

    Parameters
    ----------
    mtbf : str or float
        Mean time between primary failures of one node, as a duration such as "30d" or in seconds.
    label : str, default "rack"
        Nodes with the same value of this label are neighbors.
    probability : float, default 0.2
        Probability that each neighbor also fails.
    lag : str or float, default "30s"
        Mean of the exponential delay until a neighbor fails.
    repair : str, float or None, default "10m"
        Mean duration of an outage. With None or "never", a node fails for good.
    repair_shape : float, default 1.0
        Weibull shape of the outage duration: 1 is exponential and 0 is constant.
    name : str, default "correlated"
        Name of the fault in frames and of its random stream; unique within a run.
    enabled : bool, default True
        If False, the fault is omitted without changing the draws of other faults.
    """

    kind: ClassVar[str] = "correlated"
    mtbf: Duration
    label: str = "rack"
    probability: float = 0.2
    lag: Duration = "30s"
    repair: Duration | None = "10m"
    repair_shape: float = 1.0

    def check(self) -> None:
        self.ns("mtbf")
        self.ns("lag")
        self.weibull("repair", "repair_shape")
        check_probability(self.probability, self.where("probability"))

    def draw(self, targets: FaultTargets, until_ns: int, rng: np.random.Generator) -> FaultTimes:
        primary_ns, failed = self.strikes(targets, until_ns, rng)
        if not len(primary_ns):
            return combine_faults([])
        # These arrays have one entry for each pair of a primary failure and a node in its group. The primary node fails
        # at once, and each other node may follow after a lag.
        failure, member, is_primary = _neighborhoods(targets.groups(self.label), failed)
        follows = is_primary | (rng.random(len(failure)) < self.probability)
        lag = np.where(is_primary, 0, Weibull(self.ns("lag")).draw(len(failure), rng))
        start = (primary_ns[failure] + lag)[follows]
        duration = self.weibull("repair", "repair_shape").draw(len(start), rng)
        times = fault_times(start, DOWN, member[follows], duration)
        return times.take(times.start_ns < until_ns)

    def strikes(self, targets: FaultTargets, until_ns: int, rng: np.random.Generator) -> tuple[Ints, Ints]:
        """Draw the primary failures. Return (time in ns, node row), each int64[A], by time."""
        # The empty array lets the concatenation work without any group.
        nodes = np.concatenate([*targets.groups(self.label), np.zeros(0, dtype=np.int64)])
        at_ns = draw_poisson_times(len(nodes) / self.ns("mtbf"), until_ns, rng)
        if not len(at_ns):
            return at_ns, nodes[:0]
        return at_ns, nodes[rng.integers(0, len(nodes), len(at_ns))]


class ListedEvent(NamedTuple):
    """An event of `ListedFailures`. `effect` indexes EFFECTS. The `amount` of a taint is the number of its event."""

    at_ns: int
    duration_ns: int
    effect: int
    amount: float


@dataclass(frozen=True, kw_only=True)
class ListedFailures(Fault, KeepsNotices):
    """An explicit list of node faults.

    Parameters
    ----------
    events : sequence of mapping, or DataFrame
        One mapping or row per fault, with these keys. An empty cell omits its key.

        - ``at``, ``duration``: start time and length, as durations such as "10m" or in seconds. Without a duration,
          the fault lasts for good. The start times may instead all be dates, also in the index of a frame.
        - ``node``, or ``label`` and ``value``: the affected node, or all nodes with that label value. A node
          that joins during the event is affected too, except by a deletion or a permanent taint.
        - ``effect``: one of these; by default "down".

          - "down": the machine is off.
          - "partition": its pods run, but it cannot reach the API server, so no pod starts, ends or is deleted.
          - "not_ready": its kubelet reports NotReady.
          - "silent", "late", "slow": its heartbeats are lost, delayed, or slowed down along with its probes.
          - "taint": it has the taint ``taint``, such as "maintenance=true:NoExecute".
          - "delete": its Node object is deleted, as by `ClusterActions.delete_node`. This takes no duration.

        - ``amount``: the heartbeat delay for "late", or the slowdown factor for "slow".
    start : str or datetime, optional
        The date to put at time 0, if events have dates or Unix times. By default, the run places dates on its clock.
    name : str, default "list"
        Name of the fault in frames; unique within a run.
    enabled : bool, default True
        If False, the fault is omitted without changing the draws of other faults.

    Notes
    -----
    A partition cannot be combined with checkpoints, speeds, elastic jobs or a preemptive queue, and the pods of a
    partitioned node report no metrics. The containers of a node that was down restart when it returns. A node that is
    not ready still stops its evicted pods.

    A pod on a partitioned node cannot report its completion, so it runs again if it is evicted. If the other pods of
    its gang have completed by then, they do not run again.

    Examples
    --------
    >>> ListedFailures(events=[{"at": "1h", "duration": "10m", "node": "node-3"}]).kind
    'list'
    """

    kind: ClassVar[str] = "list"
    events: Sequence[Mapping[str, Any]]
    start: str | date | None = field(default=None, repr=False, compare=False)
    _KEYS: ClassVar = ("at", "duration", "node", "label", "value", "effect", "amount", "taint")

    @classmethod
    @keeping_notices
    def from_file(
        cls,
        file: TextSource | pd.DataFrame,
        *,
        columns: Columns = None,
        units: Units = None,
        start: str | date | None = None,
        where: Mapping[str | int, Any] | None = None,
        **settings: Any,
    ) -> ListedFailures:
        """Read a log with one row per failure.

        Parameters
        ----------
        file : str, Path, open file or DataFrame
            A table whose fields are the keys of `events`. The field end may replace duration.
        columns, units : mapping, optional
            The heading and the unit of each field, as for `Cluster.load`.
        start : str or datetime, optional
            The date to put at time 0. By default, the run places dates and Unix times on its clock.
        where : mapping, optional
            Read only the rows that have these values, by heading, such as ``{"site": "north"}``.
        **settings
            `name` and `enabled`.

        Returns
        -------
        ListedFailures
            The failures. One that is in progress at `start` begins at time 0. A row without a node is skipped with a
            warning.
        """
        events = read_failures(file, ColumnMapping.of(columns, units, where, start), start, cls._checked_event)
        return cls(events=events, **settings)

    def check(self) -> None:
        given = as_pandas(self.events)
        if hasattr(given, "itertuples") and given.index.dtype.kind in "mM" and "at" not in given:
            given = given.rename_axis("at")
        events = expect_list(given, self.where("events"), 'mappings such as {"at": "1h", "node": "a"}', Mapping)
        if not isinstance(self.events, Sequence):
            object.__setattr__(self, "events", list(events))
        # A user's subclass may have its own field named start.
        has_start = self.start is not None and type(self) is ListedFailures
        if events and (has_start or any(_DATE.match(str(event.get("at"))) for event in events)):
            object.__setattr__(self, "events", from_start(events, self.start, f"fault {self.name!r}"))
            object.__setattr__(self, "start", None)  # A copy must not shift the events again.
        for number in range(len(self.events)):
            self.event(number)

    @property
    def __k8slab_dates__(self) -> Dates | None:
        return getattr(self.events, "dates", None)

    def __k8slab_from_date__(self, start_s: float) -> ListedFailures:
        assert self.__k8slab_dates__ is not None
        seconds = np.array([event["at"] for event in self.events]) + self.__k8slab_dates__.offset_ns(start_s) / 1e9
        return with_attributes(self, events=events_at(self.events, seconds, f"fault {self.name!r}"))

    def draw(self, targets: FaultTargets, until_ns: int, rng: np.random.Generator) -> FaultTimes:
        parts = []
        for number in range(len(self.events)):
            at_ns, duration, effect, value = self.event(number)
            rows = self._rows(self.events[number], targets)
            start = np.full(len(rows), at_ns, dtype=np.int64)
            parts.append(fault_times(start, effect, rows, np.full(len(rows), duration, dtype=np.int64), value))
        times = combine_faults(parts)
        return times.take(times.start_ns < until_ns)

    def event(self, number: int) -> ListedEvent:
        """Validate and return ``events[number]``."""
        return self._checked_event(self.events[number], f"fault {self.name!r}, events[{number}]", number)

    @classmethod
    def _checked_event(cls, event: Mapping[str, Any], where: str, number: int = 0) -> ListedEvent:
        for key in event:
            if key not in cls._KEYS:
                hint = f"in {where}."
                if key == "zone":
                    hint += f" For a zone, write 'label': {ZONE!r}, 'value': {event[key]!r}."
                else:
                    hint += f" Found: {', '.join(map(str, event))}. To map the headings of a table, use"
                    hint += " ListedFailures.from_file(table, columns={'at': 'HEADING', 'node': 'HEADING', ...})."
                raise UnknownName("key", key, cls._KEYS, hint, likely="label" if key == "zone" else None)
        if "at" not in event:
            raise InputError(f"{where}: missing 'at'; expected a time such as '10m'")
        target_keys = {key for key in ("node", "label", "value") if key in event}
        if target_keys not in ({"node"}, {"label", "value"}):
            raise InputError(f"{where}: {dict(event)}; expected either a node, or a label and its value")
        effect = event.get("effect", DEFAULT_EFFECT)
        if effect not in EFFECTS:
            raise UnknownName("effect", effect, EFFECTS, f"in {where}.")
        code = EFFECTS.index(effect)
        at_ns = duration_ns(event["at"], f"{where}, at")
        duration = cls._duration_ns(event, code, where)
        amount = cls._amount(event, code, where)
        if (code == TAINT) != ("taint" in event):
            raise InputError(f"{where}: the effect 'taint' needs a taint; other effects take none")
        if code == TAINT:
            checked_taint(event["taint"], f"{where}, taint")
            amount = number
        return ListedEvent(at_ns, duration, code, amount)

    def taint(self, number: int) -> Taint:
        """Validate and return the taint of ``events[number]``."""
        return checked_taint(self.events[number]["taint"], f"fault {self.name!r}, events[{number}], taint")

    @staticmethod
    def _duration_ns(event: Mapping[str, Any], effect: int, where: str) -> int:
        if is_permanent(event.get("duration")):
            return PERMANENT_NS
        if effect == DELETE:
            raise InputError(f"{where}: a deleted node does not return; remove the duration")
        return duration_ns(event["duration"], f"{where}, duration", least_ns=1)

    @staticmethod
    def _amount(event: Mapping[str, Any], effect: int, where: str) -> float:
        if (effect in (LATE, SLOW)) != ("amount" in event):
            raise InputError(f"{where}: 'late' (a delay) and 'slow' (a factor) need an amount; other effects take none")
        if effect == LATE:
            return duration_ns(event["amount"], f"{where}, amount")
        return check_factor(event["amount"], f"{where}, amount") if effect == SLOW else 0.0

    @staticmethod
    def _rows(event: Mapping[str, Any], targets: FaultTargets) -> Ints:
        if "node" in event:
            return targets.rows([str(event["node"])])
        return targets.groups(event["label"], [str(event["value"])])[0]


def _expand_groups(groups: Sequence[Ints], index: Ints, start: Ints, duration: Ints, effect: int) -> FaultTimes:
    """Return one fault for each node of each affected group. `index` has the group of each outage."""
    size_by_group = np.array([len(group) for group in groups], dtype=np.int64)
    size = size_by_group[index]  # the number of nodes in each outage
    rows = np.concatenate([*(groups[group] for group in index.tolist()), np.zeros(0, dtype=np.int64)])
    return fault_times(np.repeat(start, size), effect, rows, np.repeat(duration, size))


def _neighborhoods(groups: Sequence[Ints], failed: Ints) -> tuple[Ints, Ints, Any]:
    """List the nodes in the group of each primary failure.

    groups : the node rows of each group
    failed : the node row of each primary failure

    Returns three arrays with one entry per pair of a failure and a node in its group: the index of the failure, the
    node, and whether the node is the one that failed. For example, the groups [4, 5] and [6] with failed = [5, 6] give
    [0, 0, 1], [4, 5, 6] and [False, True, True].
    """
    # `nodes` lists the groups one after another, and group g begins at `group_start[g]`.
    nodes = np.concatenate(groups)
    group_size = np.array([len(group) for group in groups], dtype=np.int64)
    group_of_position = np.repeat(np.arange(len(groups)), group_size)
    group_start = np.cumsum(group_size) - group_size

    # Look up each failed node in `nodes` to find its group.
    positions_by_row = np.argsort(nodes)
    rank_of_failed = np.searchsorted(nodes[positions_by_row], failed)
    position_of_failed = positions_by_row[rank_of_failed]
    group_of_failure = group_of_position[position_of_failed]

    # Each failure has one pair per member of its group. In the example, `member_number` is [0, 1, 0].
    pair_count = group_size[group_of_failure]
    first_pair = np.cumsum(pair_count) - pair_count
    failure_of_pair = np.repeat(np.arange(len(failed)), pair_count)
    member_number = np.arange(len(failure_of_pair)) - first_pair[failure_of_pair]
    group_of_pair = group_of_failure[failure_of_pair]
    member = nodes[group_start[group_of_pair] + member_number]
    return failure_of_pair, member, member == failed[failure_of_pair]
