"""Applies a `SpotCapacity`: limits the launches of spot nodes, and interrupts those beyond the capacity.

A machine counts against the capacity from its launch to its termination. One that has got its warning still blocks a
launch, but is no part of the excess.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

import numpy as np
lazy import pandas as pd

from k8slab.application.custom_controllers.node_manager import NodeManager
from k8slab.application.health.node_changes import is_deleted
from k8slab.application.node_autoscaling.cluster_autoscaler import ClusterAutoscaler
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.cluster.pod_spec import ZONE
from k8slab.domain.cluster.spot import SPOT_LABELS
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.notices import Notice
from k8slab.errors import InputError
from k8slab.simulation.health.cloud_faults import SpotCapacity
from k8slab.simulation.health.fault_base import has_labels
from k8slab.simulation.health.fault_times import PERMANENT_NS
from k8slab.simulation.node_autoscaling.cloud import INTERRUPTED, Lease
from k8slab.simulation.node_autoscaling.instance_types import TYPE_LABEL
from k8slab.simulation.node_autoscaling.interruptions import Offering, SpotInterrupter, offering_of, spot_offerings
from k8slab.simulation.node_autoscaling.providers import type_name
from k8slab.simulation.runtime.world import World
from k8slab.units import format_duration, listed


class _Source(NamedTuple):
    """A node group, or a node without one.

    labels     : the labels of its nodes
    type_names : the names of a group's instance type. A spot offer has a name of its own besides that of its machine
    """

    labels: Mapping[str, str]
    type_names: tuple[str, ...] = ()


def _ungrouped_nodes(world: World, nodes: NodeManager) -> dict[int, _Source]:
    """Return the nodes without a group, by row."""
    rows = np.flatnonzero(world.state.node_alive & (nodes.group_of() < 0)).tolist()
    return {row: _Source(world.state.node_labels(row)) for row in rows}


def _groups(world: World) -> list[_Source]:
    groups = () if world.parts.cloud is None else world.parts.cloud.node_groups
    return [_Source(item.node_labels(), (item.instance_type.name, type_name(item.instance_type))) for item in groups]


class CapacityPool:
    """The capacity of one zone and instance type of a trace, and the machines that count against it. A `LaunchLimit`.

    zone, instance_type : "" stands for all
    at_ns, available    : int64[S]  each count holds from its time. The first time is 0
    next_fall_ns        : no excess can arise before this time
    """

    def __init__(self, world: World, nodes: NodeManager, key: Offering, rows: pd.DataFrame, end_ns: int) -> None:
        self._state = world.state
        self._nodes = nodes
        self.instance_type, self.zone = key
        at_ns = np.rint(rows["time_s"].to_numpy() * SECOND_NS).astype(np.int64)
        # The steps begin with the last count at or before the start of the run, or else with the first count.
        first = max(int(np.searchsorted(at_ns, 0, side="right")) - 1, 0)
        self.at_ns: Ints = np.append(0, at_ns[first + 1 :])
        self.available: Ints = rows["available"].to_numpy()[first:]
        self._end_ns = end_ns
        self.next_fall_ns = 0
        # The nodes that can be launched without a call of `add` at that very time.
        self.unannounced = 0
        # All machines so far, and those that may still exist. A node without a group has a lease only here.
        self._leases: list[Lease] = []
        self._held: list[Lease] = []

    def add(self, leases: list[Lease], now_ns: int) -> None:
        if leases:
            self._leases += leases
            self._held += leases
            self.next_fall_ns = min(self.next_fall_ns, self._fall_ns(now_ns))

    def room(self, now_ns: int) -> int:
        return max(self.available.item(self._step(now_ns)) - len(self._machines(now_ns)), 0)

    def next_rise_ns(self, now_ns: int) -> int:
        step = self._step(now_ns)
        return self._first_ns(step, self.available[step:] > self.available[step], default=self._end_ns)

    def excess(self, now_ns: int, rng: np.random.Generator) -> list[Lease]:
        """Choose the machines to interrupt, and plan the next check."""
        staying = [lease for lease in self._machines(now_ns) if not self._is_leaving(lease.node_row)]
        self.next_fall_ns = self._fall_ns(now_ns)
        count = len(staying) - self.available.item(self._step(now_ns))
        if 0 < count < len(staying):
            return [staying[k] for k in sorted(rng.choice(len(staying), count, replace=False))]
        return staying if count > 0 else []

    def holdings(self, removed_ns: Ints) -> tuple[Ints, Ints]:
        """Return the launch and the end of each machine, given the time at which each node was removed."""
        ends_ns = [
            lease.ended_ns if lease.group >= 0 else min(removed_ns[lease.node_row], self._termination_ns(lease))
            for lease in self._leases
        ]
        return np.array([lease.launched_ns for lease in self._leases], np.int64), np.array(ends_ns, np.int64)

    def _machines(self, now_ns: int) -> list[Lease]:
        self._held = [lease for lease in self._held if self._exists(lease, now_ns)]
        return self._held

    def _exists(self, lease: Lease, now_ns: int) -> bool:
        if lease.group >= 0:
            return lease.ended_ns == NEVER
        return bool(self._state.node_alive[lease.node_row]) and now_ns < self._termination_ns(lease)

    def _termination_ns(self, lease: Lease) -> int:
        return self._nodes.interrupted.get(lease.node_row, NEVER)

    def _is_leaving(self, node_row: int) -> bool:
        return node_row >= 0 and (node_row in self._nodes.interrupted or is_deleted(self._state, node_row))

    def _fall_ns(self, now_ns: int) -> int:
        """Return the next change to a count below the present machines, so that other changes cost no time."""
        step = self._step(now_ns) + 1
        return self._first_ns(step, self.available[step:] < len(self._held) + self.unannounced, default=NEVER)

    def _step(self, now_ns: int) -> int:
        return int(self.at_ns.searchsorted(now_ns, side="right")) - 1

    def _first_ns(self, step: int, is_wanted: np.ndarray, default: int) -> int:
        """Return the time of the first wanted step. `is_wanted` begins at `step`."""
        return self.at_ns.item(step + int(is_wanted.argmax())) if is_wanted.any() else default


class CapacityInterrupter(SpotInterrupter):
    """Keeps the spot nodes within the trace of one `SpotCapacity`. Raises InputError if it covers none of them."""

    _fault: SpotCapacity

    def __init__(self, world: World, fault: SpotCapacity, nodes: NodeManager) -> None:
        super().__init__(world, fault, nodes)
        self._rng = world.streams.generator(f"faults/{fault.name}/excess")
        self._end_ns = fault._end_ns
        self.notices = list(fault._trace.notices)
        self.pools: list[CapacityPool] = []
        self._ungrouped = _ungrouped_nodes(world, nodes)
        self._groups = _groups(world)
        offerings = spot_offerings(world, fault)
        unused = []
        for (instance_type, zone), rows in fault._trace.changes.groupby(["instance_type", "zone"]):
            key = Offering(str(instance_type), str(zone))
            if (pool := self._new_pool(key, rows)) is not None:
                self.pools.append(pool)
            else:
                unused.append(key)
        found = f"The spot nodes are {_text(offerings)}" if offerings else "No node or group has a spot label"
        if not self.pools:
            raise InputError(
                f"fault {fault.name!r}: the trace has {_text(unused)}, which matches no spot node or offering. "
                f"{found}. Use the nodes' zones and types in the trace, and label them karpenter.sh/capacity-type=spot "
                "or name their label in `nodes`"
            )
        if unused:
            message = f"The fault {fault.name!r} has capacity for {_text(unused)}, which was not used. {found}."
            self.notices.append(Notice("unused-spot-capacity", message, len(unused)))
        if (first_ns := round(fault._trace.changes["time_s"].min() * SECOND_NS)) > 0:
            message = (
                f"The trace of {fault.name!r} begins at {format_duration(first_ns)}. Its first counts hold before."
            )
            self.notices.append(Notice("late-spot-capacity", message))

    def _new_pool(self, key: Offering, rows: pd.DataFrame) -> CapacityPool | None:
        """Return the pool of a zone and type, or None if it covers no node and no group."""
        cloud = self._world.parts.cloud
        leases = [Lease(-1, 0, 0, node_row=row) for row, node in self._ungrouped.items() if self._applies(key, node)]
        groups = [number for number, group in enumerate(self._groups) if self._applies(key, group)]
        if not (leases or groups):
            return None
        pool = CapacityPool(self._world, self._nodes, key, rows, self._end_ns)
        pool.add(leases, 0)
        if cloud is not None:
            pool.add([lease for lease in cloud.leases if lease.group in groups], 0)
            for group in groups:
                cloud.limits[group].append(pool)
            # cluster-autoscaler makes the launches of a fast-forward interval at its end.
            if self._world.find_controller(ClusterAutoscaler) is not None:
                pool.unannounced = sum(cloud.groups[group].max_size for group in groups)
        return pool

    def _applies(self, key: Offering, source: _Source) -> bool:
        """Return whether the limit of a zone and type applies to a node or a group."""
        instance_type, zone = offering_of(source.labels)
        is_matched = key.instance_type in ("", instance_type, *source.type_names) and key.zone in ("", zone)
        return is_matched and self._fault.reclaims(source.labels)

    def _covers(self, source: _Source) -> bool:
        return any(self._applies(Offering(pool.instance_type, pool.zone), source) for pool in self.pools)

    def check_coverage(self, interrupters: Sequence[CapacityInterrupter]) -> None:
        """Raise InputError if the fault selects nodes that none of the run's traces covers.

        Such nodes would be unlimited and never interrupted, so an autoscaler would move all pods to them.
        """
        selected = [item for item in (*self._ungrouped.values(), *self._groups) if self._fault.reclaims(item.labels)]
        uncovered = [item.labels for item in selected if not any(other._covers(item) for other in interrupters)]
        if not uncovered:
            return
        covered = [item.labels for item in selected if self._covers(item)]
        raise InputError(
            f"fault {self._fault.name!r}: the trace has no row for {_text(set(map(offering_of, uncovered)))}, so these "
            "spot nodes would be unlimited and never interrupted. Add rows for them, or remove them from the cluster "
            f"and its autoscaler. {self._how_to_select(covered, uncovered)}"
        )

    def _how_to_select(self, covered: list[Mapping[str, str]], uncovered: list[Mapping[str, str]]) -> str:
        """Return a sentence with the value of `nodes` that selects only nodes that the trace covers."""
        first = covered[0]
        selecting = dict(self._fault.nodes) or {key: first[key] for key in SPOT_LABELS if key in first}
        for keys in ((ZONE,), (TYPE_LABEL,), (ZONE, TYPE_LABEL)):
            nodes = selecting | {key: first[key] for key in keys if key in first}
            if not any(has_labels(labels, nodes) for labels in uncovered):
                break
        if all(has_labels(labels, nodes) for labels in covered):
            return f"To leave them unlimited on purpose, pass nodes={nodes}"
        return f"To leave them unlimited on purpose, use one fault for each part of the trace, such as nodes={nodes}"

    def next_ns(self, now_ns: int) -> int | None:
        # A run to completion is stopped once it passes the end of the trace.
        end_ns = self._end_ns + 1 if self._end_ns < min(self._world.until_ns, PERMANENT_NS) else NEVER
        step_ns = super().next_ns(now_ns)
        at_ns = min(end_ns, NEVER if step_ns is None else step_ns, *(pool.next_fall_ns for pool in self.pools))
        return at_ns if at_ns < NEVER else None

    def run_once(self, now_ns: int) -> None:
        if self._end_ns < PERMANENT_NS:
            self._fault._check_length(now_ns, is_final=False)
        for pool in self.pools:
            if pool.next_fall_ns <= now_ns:
                self._interrupt(pool.excess(now_ns, self._rng), now_ns)
        super().run_once(now_ns)

    def _interrupt(self, leases: list[Lease], now_ns: int) -> None:
        for lease in leases:
            if lease.node_row >= 0:
                self._warn(lease.node_row, now_ns)
        # A machine that is still booting has no node to warn, and ends at once.
        if booting := [lease for lease in leases if lease.node_row < 0]:
            assert self._world.parts.cloud is not None
            self._world.parts.cloud.cancel(booting, now_ns, INTERRUPTED)
            if self._replacements is not None:
                for lease in booting:
                    self._replacements.replace(lease.group, now_ns)


def _text(offerings: Iterable[Offering]) -> str:
    return listed(sorted(" in ".join(filter(None, offering)) or "any type and zone" for offering in offerings))
