"""What the pods of a run used, summed by node or over the ready nodes. N is the number of nodes, and B of time bins.

Both sums follow the rules of `RunRecord.pod_usage`. A pod uses resources while its containers run. A workload's load is
divided among its ready pods, and the share of a pod that does not serve is lost.
"""

from functools import cached_property, partial
from typing import Final, NamedTuple

import numpy as np

from k8slab.analysis.runtime import node_load, sampled_usage
from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.domain.cluster.resources import CPU, MEMORY, PODS
from k8slab.kernels.runtime.node_usage import add_shared_load, interval_integrals
from k8slab.policies.selection.classes import RowsByCode
from k8slab.simulation.overcommit.building import ratios_in
from k8slab.simulation.workloads.availability import PodIntervals, outside_outages
from k8slab.simulation.workloads.usage import load_integrals
lazy from k8slab.analysis.overcommit.delivery import Delivery
lazy from k8slab.analysis.runtime.record import RunRecord

BINS: Final = 336  # 30 minutes per bin in a run of one week


class Totals(NamedTuple):
    """The integrals of one resource over the nodes that are ready and not cordoned, float64[B] in amount * ns.

    `requested` is a share of `capacity`, which includes any overcommit, and `used` is a share of `physical`.
    """

    capacity: Floats
    requested: Floats
    used: Floats
    physical: Floats


class ClusterUsage:
    """The usage of a finished run.

    edges_ns      : the edges of the bins of `frames.utilization`
    fine_edges_ns : those edges and each change of the ready nodes, so that the capacity is constant between two
    """

    def __init__(self, run: RunRecord) -> None:
        self._run = run
        self._world = run.world
        self.edges_ns = np.linspace(0, run.until_ns, BINS + 1).astype(np.int64)
        self.edges_ns[-1] = run.until_ns  # Floats round times above 104 days.
        self.fine_edges_ns = np.union1d(self.edges_ns, np.append(run.history.ready_nodes.at_ns, run._window.start_ns))

    @cached_property
    def totals(self) -> dict[str, Totals]:
        """By resource, the integrals between `fine_edges_ns`."""
        history = self._run.history
        edges_ns = self.fine_edges_ns
        lengths_ns = np.diff(edges_ns).astype(np.float64)
        ratios = ratios_in(self._world)
        totals = {}
        for resource, name in enumerate(self._world.state.schema.names):
            if name == PODS:
                continue
            capacity = history.usable(resource).value_at(edges_ns[:-1]) * lengths_ns
            physical = history.physical(resource).value_at(edges_ns[:-1]) * lengths_ns if name in ratios else capacity
            requested = node_load.requested(history, resource).means(edges_ns) * lengths_ns
            used = self._on_ready_nodes(resource, edges_ns) if len(lengths_ns) else lengths_ns
            # A load can demand more CPU than the nodes have, and its pods are then throttled.
            totals[name] = Totals(capacity, requested, np.minimum(used, physical) if name == CPU else used, physical)
        return totals

    def by_node(self, resource: int, edges_ns: Ints) -> Floats:
        """Return float64[N, B]: the usage of each node's pods, in amount * ns."""
        world = self._world
        runs = self._run._container_runs
        used = self._demand(resource, runs, self._serving, edges_ns, world.state.node_count)
        if (series := world.usage.series) and resource in series.sampled_resources:
            used += sampled_usage.integrals_by_node(runs, series, resource, edges_ns, world.state.node_count)
        if (delivery := self._delivery(resource)) is not None:
            used = np.where(delivery.contended_nodes[:, None], delivery.by_node(edges_ns), used)
        return used

    def _on_ready_nodes(self, resource: int, edges_ns: Ints) -> Floats:
        """Return float64[B]: the sum of `by_node` over the nodes that are ready and not cordoned."""
        outages = self._run.history.outages
        used = np.zeros(len(edges_ns) - 1)
        is_delivered = np.zeros(self._world.state.node_count, dtype=np.bool_)
        if (delivery := self._delivery(resource)) is not None:
            used += delivery.total_outside_outages(outages, edges_ns)
            is_delivered = delivery.contended_nodes
        runs, serving = (_on_one_node(_without_nodes(intervals, is_delivered)) for intervals in self._outside_outages)
        used += self._demand(resource, runs, serving, edges_ns, 1)[0]
        if (series := self._world.usage.series) and resource in series.sampled_resources:
            whole_runs = _without_nodes(self._run._container_runs, is_delivered)
            used += sampled_usage.integrals_outside(whole_runs, series, resource, edges_ns, outages)
        # Rounding can leave a tiny negative rest.
        return np.maximum(used, 0.0)

    def _delivery(self, resource: int) -> Delivery | None:
        """Return what replaces the demand on the contended nodes, if pods may have got less than that."""
        name = self._world.state.schema.names[resource]
        return self._run.deliveries[name] if name in (CPU, MEMORY) and self._world.may_have_withheld(name) else None

    def _demand(self, resource: int, runs: PodIntervals, serving: PodIntervals, edges_ns: Ints, nodes: int) -> Floats:
        """Return float64[nodes, B]: the constant usage during `runs`, and the shares of loads during `serving`."""
        world = self._world
        amounts = world.usage.steady(resource)[runs.pod_rows]
        used = interval_integrals(runs.start_ns, runs.end_ns, runs.node_rows, amounts, edges_ns, nodes)
        if world.state.schema.names[resource] != CPU or not world.usage.loads_by_owner:
            return used
        ready = self._run._ready_intervals
        ready_of = RowsByCode(world.state.pod_owner[ready.pod_rows], len(world.workloads.names))
        serving_of = RowsByCode(world.state.pod_owner[serving.pod_rows], len(world.workloads.names))
        ready_ns = np.stack([ready.start_ns, ready.end_ns])
        serving_ns = np.stack([serving.start_ns, serving.end_ns])
        for owner, load in world.usage.loads_by_owner.items():
            own = serving_of[owner]
            integrals = partial(load_integrals, load)
            add_shared_load(
                used, integrals, ready_ns[:, ready_of[owner]], serving_ns[:, own], serving.node_rows[own], edges_ns
            )
        return used

    @cached_property
    def _serving(self) -> PodIntervals:
        """When pods served. Only loads need this, so a run without one gets no intervals."""
        if not self._world.usage.loads_by_owner:
            return PodIntervals(*np.zeros((4, 0), dtype=np.int64))
        return self._run._serving_intervals

    @cached_property
    def _outside_outages(self) -> tuple[PodIntervals, PodIntervals]:
        """When pods ran, and when they served, on nodes that were ready and not cordoned."""
        outages = self._run.history.outages
        return outside_outages(self._run._container_runs, *outages), outside_outages(self._serving, *outages)


def _without_nodes(intervals: PodIntervals, nodes: Mask) -> PodIntervals:
    if not nodes.any():
        return intervals
    is_kept = ~nodes[intervals.node_rows]
    return PodIntervals(*(column[is_kept] for column in intervals))


def _on_one_node(intervals: PodIntervals) -> PodIntervals:
    return intervals._replace(node_rows=np.zeros_like(intervals.node_rows))
