"""Faults of nodes that are added during a run.

They are subject to the same faults as the initial nodes. Each draws from random streams named after the node.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property

import numpy as np

from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import Codes, Names
from k8slab.domain.notices import warn_of_input
from k8slab.domain.streams import Streams
from k8slab.simulation.health.fault_base import Fault, has_labels
from k8slab.simulation.health.fault_times import (
    DELETE,
    DOWN,
    NO_FAULTS,
    PERMANENT_NS,
    TAINT,
    FaultTargets,
    FaultTimes,
    Weibull,
    checked_faults,
    combine_faults,
    draw_poisson_times,
    fault_times,
)
from k8slab.simulation.health.node_failures import CorrelatedFailures, GroupFailures, ListedFailures, NodeFailures


@dataclass(frozen=True)
class AddedNode:
    """A node that is added during a run.

    neighbors : label -> (row, name) of the other existing nodes that have the same value of that label
    """

    row: int
    name: str
    labels: Mapping[str, str]
    at_ns: int
    neighbors: Callable[[str], list[tuple[int, str]]]

    @cached_property
    def targets(self) -> FaultTargets:
        """Fault targets that consist of only this node."""
        first = np.zeros(1, dtype=np.int32)
        return FaultTargets(Names([self.name]), {key: Codes(first, (value,)) for key, value in self.labels.items()})


@dataclass(frozen=True)
class InitialFaults:
    """The initial nodes of a run, and the faults that one specification drew for them."""

    targets: FaultTargets
    drawn: FaultTimes
    until_ns: int
    streams: Streams


type FaultSampler = Callable[[AddedNode], FaultTimes]


def make_fault_sampler(fault: Fault, initial: InitialFaults) -> FaultSampler:
    """Return a function that draws this fault for each added node. Its result may include neighbors.

    An added node shares the outages of its group, if the fault's `values` include that group. A fault that names its
    nodes does not affect added nodes. Any other fault is drawn as for a single-node cluster that starts when the node
    is added.
    """
    if isinstance(fault, CorrelatedFailures):
        return _CorrelatedSampler(fault, initial).draw
    if isinstance(fault, GroupFailures):
        return lambda node: _draw_for_group(fault, initial, node)
    if isinstance(fault, ListedFailures):
        return lambda node: _draw_listed(fault, node)
    nodes = getattr(fault, "nodes", ())
    # A fault that does not override `draw` affects no node. A list of node names cannot include an added node.
    if type(fault).draw is Fault.draw or (nodes and not isinstance(nodes, Mapping)):
        return lambda node: NO_FAULTS
    labels = dict(nodes)
    return lambda node: _draw_independent(fault, initial, node) if has_labels(node.labels, labels) else NO_FAULTS


def _draw_independent(fault: Fault, initial: InitialFaults, node: AddedNode) -> FaultTimes:
    rng = initial.streams.generator(f"faults/{fault.name}/{node.name}")
    drawn = fault.draw(node.targets, initial.until_ns - node.at_ns, rng)
    times = checked_faults(drawn, max(1, len(initial.targets.names)), fault.where("draw"))
    if times.node_row.any():
        warn_of_input(
            f"{fault.where('draw')}: a node_row is not among the targets, so the fault affects each added node. "
            "Choose rows from targets.names"
        )
    if isinstance(fault, NodeFailures) and fault.steady_state:
        times = times.take(times.start_ns > 0)  # The machine has a random age, but it is up when it joins.
    if not len(times.start_ns):
        return times
    return times._replace(start_ns=times.start_ns + node.at_ns, node_row=np.full_like(times.node_row, node.row))


def _draw_for_group(fault: GroupFailures, initial: InitialFaults, node: AddedNode) -> FaultTimes:
    """Give a node the outages of its group: those of any initial member, or else newly drawn ones."""
    value = node.labels.get(fault.label)
    if value is None or (fault.values and value not in fault.values):
        return NO_FAULTS
    column = initial.targets.labels.get(fault.label, Codes.none(0))
    members = np.flatnonzero(column.equals(value)) if value in column.values else np.zeros(0, dtype=np.int64)
    if len(members):
        times = initial.drawn.take(initial.drawn.node_row == members[0])
    else:
        # Seed a new group from its name, so that all nodes added to it fail together.
        rng = initial.streams.generator(f"faults/{fault.name}/{fault.label}={value}")
        group = FaultTargets(Names([node.name]), {fault.label: Codes.of([value])})
        times = replace(fault, values=()).draw(group, initial.until_ns, rng)
    return _clip_to_node(times, node)


def _draw_listed(fault: ListedFailures, node: AddedNode) -> FaultTimes:
    parts = []
    for number, event in enumerate(fault.events):
        if "label" in event and node.labels.get(event["label"]) == str(event["value"]):
            at, duration, effect, value = fault.event(number)
            if effect in (TAINT, DELETE) and duration == PERMANENT_NS and at < node.at_ns:
                continue  # A deletion or a lasting taint happens once, to the nodes that exist then.
            start_ns = np.array([at], dtype=np.int64)
            duration_ns = np.array([duration], dtype=np.int64)
            parts.append(fault_times(start_ns, effect, np.array([node.row]), duration_ns, value))
    return _clip_to_node(combine_faults(parts), node)


def _clip_to_node(times: FaultTimes, node: AddedNode) -> FaultTimes:
    """Assign faults to the node, clipped to the time it is added. It can join an outage in progress."""
    times = times.take(times.end_ns > node.at_ns)
    if not len(times.start_ns):
        return times
    start = np.maximum(times.start_ns, node.at_ns)
    return times._replace(
        start_ns=start, duration_ns=times.end_ns - start, node_row=np.full_like(times.node_row, node.row)
    )


@dataclass
class _CorrelatedSampler:
    """Correlated failures of added nodes, which both follow their neighbors' failures and cause their own.

    primary_failures : label value -> [(node name, failure times)], for initial and added nodes
    """

    fault: CorrelatedFailures
    initial: InitialFaults
    primary_failures: dict[str, list[tuple[str, Ints]]] = field(default_factory=dict)

    def __post_init__(self) -> None:
        targets, label = self.initial.targets, self.fault.label
        # This is the stream from which the initial faults were drawn, so `strikes` repeats their primary failures.
        rng = self.initial.streams.generator(f"faults/{self.fault.name}")
        at, failed = self.fault.strikes(targets, self.initial.until_ns, rng)
        for row in np.unique(failed).tolist():
            value = targets.labels[label][row]
            assert value is not None, f"node row {row} failed but has no label {label!r}"
            self.primary_failures.setdefault(value, []).append((targets.names[row], at[failed == row]))

    def draw(self, node: AddedNode) -> FaultTimes:
        """Draw three kinds of outage: the node's primary failures, those that it follows, and those that it causes."""
        value = node.labels.get(self.fault.label)
        if value is None:
            return NO_FAULTS
        rng = self.initial.streams.generator(f"faults/{self.fault.name}/{node.name}")
        until = self.initial.until_ns - node.at_ns
        failures = node.at_ns + draw_poisson_times(1 / self.fault.ns("mtbf"), until, rng)
        parts = [self._down(failures, node.row, rng)]
        primaries = self.primary_failures.setdefault(value, [])
        # Use one stream per pair of nodes, so that the draw does not depend on which other nodes exist.
        for other, at in primaries:
            parts.append(self._follow(at[at >= node.at_ns], node.row, f"{other}/{node.name}"))
        if len(failures):
            for row, name in node.neighbors(self.fault.label):
                parts.append(self._follow(failures, row, f"{node.name}/{name}"))
        primaries.append((node.name, failures))
        times = combine_faults(parts)
        return times.take(times.start_ns < self.initial.until_ns)

    def _follow(self, at: Ints, row: int, pair: str) -> FaultTimes:
        """Draw the outages by which a node follows a neighbor's failures at times `at`. `pair` names the stream."""
        if not len(at):
            return NO_FAULTS
        rng = self.initial.streams.generator(f"faults/{self.fault.name}/{pair}")
        at = at[rng.random(len(at)) < self.fault.probability]
        return self._down(at + Weibull(self.fault.ns("lag")).draw(len(at), rng), row, rng)

    def _down(self, at: Ints, row: int, rng: np.random.Generator) -> FaultTimes:
        duration = self.fault.weibull("repair", "repair_shape").draw(len(at), rng)
        return fault_times(at, DOWN, np.full(len(at), row, dtype=np.int64), duration)
