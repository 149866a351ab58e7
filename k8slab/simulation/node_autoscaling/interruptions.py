"""Interrupts spot nodes.

A spot node gets a warning, and its machine is terminated some time later. If its Node object still exists then, the
control plane finds out as it does for any outage. Once the node is not ready, the cloud controller deletes the object,
and the garbage collector deletes its pods.
"""

import heapq
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

import numpy as np

from k8slab.application.custom_controllers.node_manager import NodeManager
from k8slab.application.health.node_changes import is_deleted
from k8slab.application.node_autoscaling.karpenter.controller import Karpenter
from k8slab.application.runtime.calendar import Rank
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.cluster.pod_spec import ZONE
from k8slab.domain.instants import HOUR_NS, SECOND_NS
from k8slab.domain.models import NODE_STATES, NodeState
from k8slab.domain.serial_numbers import serial_numbers
from k8slab.errors import UnknownName
from k8slab.simulation.health.cloud_faults import SPOT_WARNING, SpotFault, SpotInterruptions
from k8slab.simulation.health.fault_times import DOWN, PERMANENT_NS, draw_poisson_times, fault_times
from k8slab.simulation.node_autoscaling.instance_types import TYPE_LABEL
from k8slab.simulation.node_autoscaling.replacements import GroupReplacements, is_being_removed
from k8slab.simulation.runtime.world import World

# The interval at which the cloud controller looks for unready nodes without a machine.
_MONITOR_NS: Final = 5 * SECOND_NS
_UNREADY: Final = (NODE_STATES.index(NodeState.UNKNOWN), NODE_STATES.index(NodeState.NOT_READY))
_HANDLER: Final = "termination-handler"


class Offering(NamedTuple):
    """An instance type in a zone. Both are "" if a node lacks the label."""

    instance_type: str
    zone: str


class _Step(NamedTuple):
    """A scheduled step of one interruption.

    at_ns    : when the step is due
    sequence : orders the steps that are due at the same time
    node_row : the interrupted node
    action   : is called with the node row and the time
    """

    at_ns: int
    sequence: int
    node_row: int
    action: Callable[[int, int], None]


def _ensure_replacements(world: World, nodes: NodeManager) -> GroupReplacements | None:
    """Return the controller that all faults share, or None if the run has no node groups that replace nodes."""
    cloud = world.parts.cloud
    # Karpenter launches nodes for pods, and not to keep a size.
    if cloud is None or world.find_controller(Karpenter) is not None:
        return None
    replacements = world.find_controller(GroupReplacements)
    if replacements is None:
        replacements = GroupReplacements(world, cloud, nodes)
        world.calendar.add(replacements)
    return replacements


def spot_offerings(world: World, fault: SpotFault) -> set[Offering]:
    """Return the types and zones of the nodes that the fault can reclaim, including nodes that may be launched."""
    state = world.state
    cloud = world.parts.cloud
    labels = [state.node_labels(row) for row in range(len(world.cluster))]
    labels += [group.node_labels() for group in (() if cloud is None else cloud.node_groups)]
    return {offering_of(node_labels) for node_labels in labels if fault.reclaims(node_labels)}


def offering_of(labels: Mapping[str, str]) -> Offering:
    return Offering(labels.get(TYPE_LABEL, ""), labels.get(ZONE, ""))


class SpotInterrupter:
    """Warns the nodes that a subclass chooses for one fault, and terminates them."""

    rank: int = Rank.FAULTS
    watches_pods = False
    watches_nodes = False

    def __init__(self, world: World, fault: SpotFault, nodes: NodeManager) -> None:
        self.name = f"spot-interruptions/{fault.name}"
        self._world = world
        self._fault = fault
        self._nodes = nodes
        self._karpenter = world.find_controller(Karpenter)
        self._replacements = _ensure_replacements(world, nodes)
        self._steps: list[_Step] = []
        self._sequence = serial_numbers()

    def next_ns(self, now_ns: int) -> int | None:
        return self._steps[0].at_ns if self._steps else None

    def run_once(self, now_ns: int) -> None:
        state = self._world.state
        while self._steps and self._steps[0].at_ns <= now_ns:
            step = heapq.heappop(self._steps)
            # An autoscaler or a controller may have removed the node since the step was scheduled.
            if state.node_alive[step.node_row] and not is_deleted(state, step.node_row):
                step.action(step.node_row, now_ns)

    def _schedule(self, at_ns: int, node_row: int, action: Callable[[int, int], None]) -> None:
        heapq.heappush(self._steps, _Step(at_ns, next(self._sequence), node_row, action))

    def _warn(self, node_row: int, now_ns: int) -> None:
        if node_row in self._nodes.interrupted:  # Another fault came first.
            return
        fault = self._fault
        world = self._world
        end_ns = now_ns + fault.ns("warning", least_ns=0)
        self._nodes.interrupted[node_row] = end_ns
        self._schedule(end_ns, node_row, self._terminate)
        world.sink.emit(
            "faults",
            start_ns=now_ns,
            end_ns=min(end_ns, world.until_ns),
            fault=fault.name,
            node_row=node_row,
            pod_row=-1,
            detail=SPOT_WARNING,
        )
        groups = self._groups_like(node_row)
        self._on_warning(groups, now_ns)
        # Karpenter handles the warnings of only its own nodes.
        if self._karpenter is not None and self._nodes.group_of()[node_row] >= 0:
            self._karpenter.interrupt(node_row, groups, now_ns)
        elif fault.termination_handler:
            assert world.parts.evictor is not None
            world.parts.evictor.drain(node_row, SPOT_WARNING, now_ns, owner=_HANDLER)

    def _on_warning(self, groups: list[int], now_ns: int) -> None:
        """React to the warning of a node, given the groups that launch such nodes."""

    def _groups_like(self, node_row: int) -> list[int]:
        """Return the node groups that launch spot nodes of the same type in the same zone."""
        cloud = self._world.parts.cloud
        offering = offering_of(self._world.state.node_labels(node_row))
        labels = [group.node_labels() for group in (() if cloud is None else cloud.node_groups)]
        return [
            number
            for number, group_labels in enumerate(labels)
            if offering_of(group_labels) == offering and self._fault.reclaims(group_labels)
        ]

    def _terminate(self, node_row: int, now_ns: int) -> None:
        parts = self._world.parts
        assert parts.lives is not None
        assert parts.node_faults is not None
        outage = fault_times(np.array([now_ns]), DOWN, np.array([node_row]), np.array([PERMANENT_NS]))
        parts.lives.add(self._fault, outage, parts.node_faults)
        if parts.cloud is not None:
            parts.cloud.reclaim(node_row, now_ns)
        self._schedule(now_ns + _MONITOR_NS, node_row, self._delete_once_unready)

    def _delete_once_unready(self, node_row: int, now_ns: int) -> None:
        if self._world.state.node_state[node_row] not in _UNREADY:
            self._schedule(now_ns + _MONITOR_NS, node_row, self._delete_once_unready)
            return
        # A group does not replace a node that was about to be scaled down.
        was_wanted = not is_being_removed(self._world, self._nodes, node_row)
        self._nodes.delete(node_row, now_ns, "cloud", SPOT_WARNING)
        group = int(self._nodes.group_of()[node_row])
        if self._replacements is not None and group >= 0 and was_wanted:
            self._replacements.replace(group, now_ns)


class RandomInterrupter(SpotInterrupter):
    """Draws the interruptions of one `SpotInterruptions`.

    Each node and each offering has its own random stream, so that two runs with the same seed are comparable.
    """

    _fault: SpotInterruptions

    def __init__(self, world: World, fault: SpotInterruptions, nodes: NodeManager) -> None:
        super().__init__(world, fault, nodes)
        # With `together`, the times of the events that can interrupt the nodes of each offering, drawn on first use.
        self._events_ns: dict[Offering, Ints] = {}
        # A key of `rates` is an instance type, a zone, or "type/zone".
        known = {name for offering in spot_offerings(world, fault) for name in (*offering, "/".join(offering))}
        unknown = fault.rates.keys() - known
        if unknown:
            key = next(iter(unknown))
            raise UnknownName("spot instance type or zone", key, known, f"In {fault.where('rates')}.")

    def add_nodes(self, node_rows: Ints, joined_ns: int) -> None:
        """Draw the interruptions of nodes that join at this time."""
        state = self._world.state
        for row in node_rows.tolist():
            at_ns = self.warning_ns(row, state.node_name(row), state.node_labels(row), joined_ns)
            if at_ns < NEVER:
                self._schedule(at_ns, row, self._warn)

    def warning_ns(self, row: int, name: str, labels: Mapping[str, str], joined_ns: int) -> int:
        """Return when a node that joins at this time gets its warning, or NEVER."""
        fault = self._fault
        world = self._world
        offering = offering_of(labels)
        per_ns = fault.rate_of(*offering) / HOUR_NS
        if not (per_ns and fault.reclaims(labels)):
            return NEVER
        rng = world.streams.generator(f"faults/{fault.name}/{name}")
        if not fault.together:
            at_ns = joined_ns + rng.exponential(1 / per_ns)
            return int(at_ns) if at_ns < world.until_ns else NEVER
        # An event takes each node with the probability `together`, so events must be that much more frequent.
        if offering not in self._events_ns:
            shared = world.streams.generator(f"faults/{fault.name}/{offering.instance_type}/{offering.zone}")
            self._events_ns[offering] = draw_poisson_times(per_ns / fault.together, world.until_ns, shared)
        events_ns = self._events_ns[offering]
        # Draw how many events the node survives. It is interrupted by the next event after those since it joined.
        survived = int(rng.geometric(fault.together)) - 1
        event = int(np.searchsorted(events_ns, joined_ns, side="right")) + survived
        return int(events_ns[event]) if event < len(events_ns) else NEVER

    def _on_warning(self, groups: list[int], now_ns: int) -> None:
        cloud = self._world.parts.cloud
        if cloud is not None and (unavailable_ns := self._fault.ns("unavailable", least_ns=0)):
            for group in groups:
                cloud.reject_launches(group, now_ns, now_ns + unavailable_ns)
