"""Faults of a cloud provider: it reclaims spot nodes, or has no capacity for some launches."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import ClassVar, Final

lazy import pandas as pd

from k8slab.domain.cluster.spot import is_spot
from k8slab.domain.dates import Dates, with_attributes
from k8slab.domain.instants import SECOND_NS
from k8slab.errors import InputError
from k8slab.simulation.distributions import Duration
from k8slab.simulation.health.fault_base import Fault, check_labels, check_number, check_probability, has_labels
from k8slab.simulation.health.fault_times import PERMANENT_NS
from k8slab.units import format_duration
lazy from k8slab.datasets.tables.capacity_trace import CapacityTrace
lazy from k8slab.datasets.tables.column_mapping import ColumnMapping, Columns, Units
lazy from k8slab.files.text import TextSource

type _TraceSource = TextSource | pd.DataFrame | pd.Series | Mapping[str, object] | CapacityTrace
type _Columns = Columns
type _Units = Units

# The detail of the rows in the frame of faults that last from a warning until the termination.
SPOT_WARNING: Final = "spot interruption"
# One interruption per node and minute.
_MAX_RATE: Final = 60
# The number of events is the rate divided by `together`.
_MIN_TOGETHER: Final = 0.01


class SpotFault(Fault):
    """A fault that reclaims spot nodes, each after a warning. A subclass has these fields."""

    termination_handler: bool
    nodes: Mapping[str, str]

    def check(self) -> None:
        if not isinstance(self.termination_handler, bool):
            raise InputError(
                f"{self.where('termination_handler')}: {self.termination_handler!r}; expected true or false"
            )
        self.ns("warning", least_ns=0)
        check_labels(self.nodes, self.where("nodes"))

    def reclaims(self, labels: Mapping[str, str]) -> bool:
        """Return whether the fault applies to a node.

        Parameters
        ----------
        labels : mapping of str to str
            The labels of the node.

        Returns
        -------
        bool
            Whether they include `nodes`, or else mark the node as spot capacity.
        """
        return has_labels(labels, self.nodes) if self.nodes else is_spot(labels)


@dataclass(frozen=True, kw_only=True)
class SpotInterruptions(SpotFault):
    """The cloud provider reclaims spot nodes at random, each after a warning.

    A node is a spot node if it has the label with which Karpenter, EKS, GKE or AKS marks one, such as
    ``karpenter.sh/capacity-type=spot``.

    Parameters
    ----------
    per_hour : float, default 0.05
        The mean number of interruptions per hour of one spot node.
    rates : mapping of str to float, optional
        Other values of `per_hour`, for "TYPE/ZONE", an instance type or a zone. They apply in this order.
    together : float, default 0.0
        The probability with which one event takes each node of an instance type in a zone, from 0.01 to 1. At 0, nodes
        are interrupted independently. It does not change the rate of a node.
    warning : str or float, default "2m"
        The time from the warning to the termination. It is two minutes on AWS, and 30 s on Google Cloud and Azure.
    termination_handler : bool, default False
        Whether a node is drained at its warning, as by the AWS Node Termination Handler. Karpenter always drains its
        own nodes.
    unavailable : str or float, default 0
        How long after a warning the cloud launches no spot node of that type in that zone.
    nodes : mapping of str to str, optional
        The labels of the nodes to reclaim, in place of the providers' labels.
    name : str, default "spot"
        Name of the fault in frames and of its random stream; unique within a run.
    enabled : bool, default True
        If False, the fault is omitted without changing the draws of other faults.

    Examples
    --------
    >>> SpotInterruptions(rates={"m5.large": 0.2, "m5.large/zone-a": 0.5}).rate_of("m5.large", "zone-b")
    0.2
    """

    kind: ClassVar[str] = "spot"
    per_hour: float = 0.05
    rates: Mapping[str, float] = field(default_factory=dict)
    together: float = 0.0
    warning: Duration = "2m"
    termination_handler: bool = False
    unavailable: Duration = 0
    nodes: Mapping[str, str] = field(default_factory=dict)

    def check(self) -> None:
        if not isinstance(self.rates, Mapping):
            raise InputError(f'{self.where("rates")}: {self.rates!r}; expected a mapping such as {{"m5.large": 0.2}}')
        rates = {"per_hour": self.per_hour} | {f"rates, {key}": rate for key, rate in self.rates.items()}
        for key, rate in rates.items():
            if not 0 <= check_number(rate, self.where(key)) <= _MAX_RATE:
                raise InputError(f"{self.where(key)}: {rate!r}; expected 0 to {_MAX_RATE} interruptions per node hour")
        if 0 < check_probability(self.together, self.where("together")) < _MIN_TOGETHER:
            raise InputError(f"{self.where('together')}: {self.together!r}; expected 0, or {_MIN_TOGETHER} to 1")
        self.ns("unavailable", least_ns=0)
        super().check()

    def rate_of(self, instance_type: str, zone: str) -> float:
        """Return the interruptions per hour of one node: the most specific entry of `rates`, or else `per_hour`."""
        keys = (f"{instance_type}/{zone}", instance_type, zone)
        return next((self.rates[key] for key in keys if key in self.rates), self.per_hour)


@dataclass(frozen=True, kw_only=True)
class SpotCapacity(SpotFault):
    """The cloud provider has only as many spot nodes as a recorded trace says.

    The count includes booting nodes. When it falls, the excess is interrupted, chosen by the seed. Launches beyond it
    fail. Zones and instance types without a row are unlimited.

    Parameters
    ----------
    trace : path, table or mapping
        A table with a time and `available`, and optionally `zone` and `instance_type`. A row without a zone or a type
        limits the total of all zones or types. Or a mapping from each zone to one of SkyPilot's JSON files, or to a
        Series of counts by time. Times are dates, or seconds from the start of the run.
    warning : str or float, default "2m"
        The time from the warning to the termination.
    termination_handler : bool, default False
        Whether a node is drained at its warning. Karpenter always drains its own nodes.
    nodes : mapping of str to str, optional
        The labels of the nodes to limit, in place of the providers' spot labels. A run is refused if it can have such a
        node in a zone or of a type for which no trace has a row.
    columns, units : mapping, optional
        The heading and the unit of each field of a table, as for `Cluster.load`.
    start : str or datetime, optional
        The date to put at time 0. By default, the run places dates on its clock.
    name : str, default "spot-capacity"
        Name of the fault in frames and of its random stream; unique within a run.
    enabled : bool, default True
        If False, the fault is omitted without changing the draws of other faults.

    Notes
    -----
    A count holds until the next one, and the first also holds before its time. A run may not outlast the trace, which
    ends at its last time, or one step later if it has three or more evenly spaced times. A trace with only one time is
    a constant limit.

    Examples
    --------
    >>> SpotCapacity({"time_s": [0, 600, 3600], "zone": "a", "available": [8, 2, 2]}).trace
    <CapacityTrace: 2 steps over 1h, ...>
    """

    kind: ClassVar[str] = "spot-capacity"
    trace: _TraceSource = field(kw_only=False)
    warning: Duration = "2m"
    termination_handler: bool = False
    nodes: Mapping[str, str] = field(default_factory=dict)
    columns: _Columns = field(default=None, repr=False, compare=False)
    units: _Units = field(default=None, repr=False, compare=False)
    start: str | datetime | None = field(default=None, repr=False, compare=False)

    def check(self) -> None:
        super().check()
        mapping = ColumnMapping.of(self.columns, self.units, start=self.start)
        if not isinstance(self.trace, CapacityTrace):
            trace = CapacityTrace(self.trace, mapping, self.start, f"fault {self.name!r}")
            vars(self).update(trace=trace, columns=None, units=None, start=None)  # A copy does not read it again.
        elif mapping or self.start is not None:
            raise InputError(f"{self.where('trace')}: it has been read. Pass its source with columns, units or start")

    @property
    def _trace(self) -> CapacityTrace:
        assert isinstance(self.trace, CapacityTrace)
        return self.trace

    @property
    def __k8slab_dates__(self) -> Dates | None:
        return self._trace.dates

    def __k8slab_from_date__(self, start_s: float) -> SpotCapacity:
        return with_attributes(self, trace=self._trace.from_date(start_s))

    @property
    def _end_ns(self) -> int:
        return round(min(self._trace.end_s * SECOND_NS, PERMANENT_NS))

    def _check_length(self, until_ns: int, *, is_final: bool = True) -> None:
        """Raise InputError if a run outlasts the trace. Unless `is_final`, the run lasts at least until that time."""
        if until_ns > self._end_ns:
            end_s = max(self._end_ns, 0) // SECOND_NS
            length = f"lasts {format_duration(until_ns)}" if is_final else "has not completed by then"
            raise InputError(
                f"fault {self.name!r}: the trace ends after {format_duration(end_s * SECOND_NS)}, but the run "
                f"{length}. Use until={end_s} (--until {end_s}s) or less, or extend the trace: a last row sets its end"
            )


@dataclass(frozen=True, kw_only=True)
class UnavailableOfferings(Fault):
    """A period in which the cloud provider rejects the launches of some nodes. Running nodes are not affected.

    Parameters
    ----------
    at : str or float
        The start of the period, as a duration such as "1h" or in seconds.
    duration : str or float, optional
        The length of the period. By default it never ends.
    nodes : mapping of str to str
        The labels of the nodes that cannot be launched, such as ``{"karpenter.sh/capacity-type": "spot"}``. A node must
        have all of them.
    name : str, default "unavailable"
        Name of the fault; unique within a run.
    enabled : bool, default True
        If False, the fault is omitted.
    """

    kind: ClassVar[str] = "unavailable"
    at: Duration
    duration: Duration | None = None
    nodes: Mapping[str, str]

    def check(self) -> None:
        self.ns("at", least_ns=0)
        self.ns("duration")
        check_labels(self.nodes, self.where("nodes"))
