"""Faults of nodes that are added during a run.

They are subject to the same faults as the initial nodes. Each draws from random streams named after the node.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import TypeAlias

import numpy as np

from k8slab.domain.arrays import Ints
from k8slab.domain.columns import Codes, Names
from k8slab.domain.streams import Streams
from k8slab.simulation.health.fault_base import Fault
from k8slab.simulation.health.fault_times import (
    DOWN,
    NO_FAULTS,
    FaultTargets,
    FaultTimes,
    Weibull,
    arrivals,
    fault_times,
    together,
)
from k8slab.simulation.health.faults import CorrelatedFailures, GroupFailures, ListedFailures


@dataclass(frozen=True)
class Newcomer:
    """A node that is added during a run.

    neighbors : label -> (row, name) of the other existing nodes that have the same value of that label
    """

    row: int
    name: str
    labels: Mapping[str, str]
    at_ns: int
    neighbours: Callable[[str], list[tuple[int, str]]]

    @cached_property
    def alone(self) -> FaultTargets:
        """Fault targets that consist of only this node."""
        first = np.zeros(1, dtype=np.int32)
        return FaultTargets(Names([self.name]), {key: Codes(first, (value,)) for key, value in self.labels.items()})


@dataclass(frozen=True)
class Beginning:
    """The initial nodes of a run, and the faults that one specification drew for them."""

    targets: FaultTargets
    drawn: FaultTimes
    until_ns: int
    streams: Streams


Draw: TypeAlias = Callable[[Newcomer], FaultTimes]


def drawing_for(fault: Fault, beginning: Beginning) -> Draw:
    """Return a function that draws this fault for each added node. Its result may include neighbors.

    An added node shares the outages of its group, if the fault's `values` include that group. A fault that names its
    nodes does not affect added nodes. Any other fault is drawn as for a single-node cluster that starts when the node
    is added.
    """
    if isinstance(fault, CorrelatedFailures):
        return _Correlated(fault, beginning).draw
    if isinstance(fault, GroupFailures):
        return lambda node: _with_its_group(fault, beginning, node)
    if isinstance(fault, ListedFailures):
        return lambda node: _listed(fault, node)
    if getattr(fault, "nodes", ()) or type(fault).draw is Fault.draw:
        return lambda node: NO_FAULTS
    return lambda node: _alone(fault, beginning, node)


def _alone(fault: Fault, beginning: Beginning, node: Newcomer) -> FaultTimes:
    rng = beginning.streams.generator(f"faults/{fault.name}/{node.name}")
    found = fault.draw(node.alone, beginning.until_ns - node.at_ns, rng)
    if not len(found.start_ns):
        return found
    return found._replace(start_ns=found.start_ns + node.at_ns, node_row=np.full_like(found.node_row, node.row))


def _with_its_group(fault: GroupFailures, beginning: Beginning, node: Newcomer) -> FaultTimes:
    value = node.labels.get(fault.label)
    if value is None or (fault.values and value not in fault.values):
        return NO_FAULTS
    column = beginning.targets.labels.get(fault.label, Codes.none(0))
    known = np.flatnonzero(column.equals(value)) if value in column.values else np.zeros(0, dtype=np.int64)
    if len(known):
        found = beginning.drawn.take(beginning.drawn.node_row == known[0])
    else:
        # Seed a new group from its name, so that all nodes added to it fail together.
        rng = beginning.streams.generator(f"faults/{fault.name}/{fault.label}={value}")
        group = FaultTargets(Names([node.name]), {fault.label: Codes.of([value])})
        found = replace(fault, values=()).draw(group, beginning.until_ns, rng)
    return _from(found, node)


def _listed(fault: ListedFailures, node: Newcomer) -> FaultTimes:
    parts = []
    for number, event in enumerate(fault.events):
        if "label" in event and node.labels.get(event["label"]) == event["value"]:
            at, duration, effect, value = fault.event(number)
            one = np.array([at], dtype=np.int64), effect, np.array([node.row]), np.array([duration], dtype=np.int64)
            parts.append(fault_times(*one, value))
    return _from(together(parts), node)


def _from(found: FaultTimes, node: Newcomer) -> FaultTimes:
    """Assign faults to the node, clipped to the time it is added. It can join an outage in progress."""
    found = found.take(found.end_ns > node.at_ns)
    if not len(found.start_ns):
        return found
    start = np.maximum(found.start_ns, node.at_ns)
    return found._replace(
        start_ns=start, duration_ns=found.end_ns - start, node_row=np.full_like(found.node_row, node.row)
    )


@dataclass
class _Correlated:
    """Correlated failures of added nodes, which both follow their neighbors' failures and cause their own.

    primary_failures : label value -> [(node name, failure times)], for initial and added nodes
    """

    fault: CorrelatedFailures
    beginning: Beginning
    cases: dict[str, list[tuple[str, Ints]]] = field(default_factory=dict)

    def __post_init__(self) -> None:
        targets, label = self.beginning.targets, self.fault.label
        rng = self.beginning.streams.generator(f"faults/{self.fault.name}")
        at, struck = self.fault.strikes(targets, self.beginning.until_ns, rng)
        for row in np.unique(struck).tolist():
            value = targets.labels[label][row]
            assert value is not None, f"node row {row} failed but has no label {label!r}"
            self.cases.setdefault(value, []).append((targets.names[row], at[struck == row]))

    def draw(self, node: Newcomer) -> FaultTimes:
        value = node.labels.get(self.fault.label)
        if value is None:
            return NO_FAULTS
        rng = self.beginning.streams.generator(f"faults/{self.fault.name}/{node.name}")
        until = self.beginning.until_ns - node.at_ns
        strikes = node.at_ns + arrivals(1 / self.fault.ns("mtbf"), until, rng)
        parts = [self._down(strikes, node.row, rng)]
        cases = self.cases.setdefault(value, [])
        # Use one stream per pair of nodes, so that the draw does not depend on which other nodes exist.
        for other, at in cases:
            parts.append(self._follow(at[at >= node.at_ns], node.row, f"{other}/{node.name}"))
        for row, name in node.neighbours(self.fault.label) if len(strikes) else ():
            parts.append(self._follow(strikes, row, f"{node.name}/{name}"))
        cases.append((node.name, strikes))
        found = together(parts)
        return found.take(found.start_ns < self.beginning.until_ns)

    def _follow(self, at: Ints, row: int, pair: str) -> FaultTimes:
        if not len(at):
            return NO_FAULTS
        rng = self.beginning.streams.generator(f"faults/{self.fault.name}/{pair}")
        at = at[rng.random(len(at)) < self.fault.probability]
        return self._down(at + Weibull(self.fault.ns("lag")).draw(len(at), rng), row, rng)

    def _down(self, at: Ints, row: int, rng: np.random.Generator) -> FaultTimes:
        lasting = self.fault.weibull("repair", "repair_shape").draw(len(at), rng)
        return fault_times(at, DOWN, np.full(len(at), row, dtype=np.int64), lasting)
