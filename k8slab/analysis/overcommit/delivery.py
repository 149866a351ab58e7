"""Computes, after a run, how much CPU or memory the pods got, and when they wanted more than their node had.

A pod's demand is what it would use without any restriction. It gets less if that exceeds its limit or, for the CPU, if
the pods of its node want more than the node's capacity. The CPU that it does not get is throttled.

A container is one uninterrupted run of a pod on a node; see `Containers`. Its demand, requests and limits are step
functions over time. `Steps` holds such functions as three columns: the index of the container, the time at which a step
begins, and the amount until the container's next step or its end. To bound the memory, containers are processed in
batches, each of which has all containers of some nodes.

Shapes use C containers, P pods, N nodes, W workloads, and B time bins between B + 1 `edges_ns`.
"""

from collections.abc import Iterator
from functools import cached_property
from typing import Final, NamedTuple

import numpy as np

from k8slab.analysis.overcommit.pod_usage import ROUNDING, add_cpu_shares
from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.domain.cluster.resources import CPU, MEMORY
from k8slab.simulation.overcommit.container_steps import BATCH_SIZE, Containers, Steps
from k8slab.simulation.overcommit.delivered import capacity_for_pods
from k8slab.simulation.runtime.history import Outages
lazy from k8slab.analysis.runtime.record import RunRecord
lazy from k8slab.kernels.overcommit.cpu_shares import integrate_steps

# Intervals of time on nodes, as the columns `node`, `start_ns` and `end_ns`. The class is named after its first use.
NodeIntervals = Outages

# The most nodes times bins in one batch, which bounds the memory.
_MAX_CELLS: Final = 10_000_000
# If a workload serves a load of requests, the throttling is needed over time, in this many bins. Another module
# combines it bin by bin with the load that was lost for other causes.
_LOAD_BINS: Final = 48


class Throttling(NamedTuple):
    """The CPU that pods wanted and did not get, in mCPU * ns.

    by_node   : float64[N]
    by_owner  : float64[W + 1, B]  by workload and time bin. The last row is for the pods of no workload
    edges_ns  : int64[B + 1]       the edges of these bins
    overloads : for each batch, the intervals in which the pods of a node wanted more CPU than it had
    """

    by_node: Floats
    by_owner: Floats
    edges_ns: Ints
    overloads: list[NodeIntervals]


class Delivery:
    """What the containers of a finished run got of one resource, which is CPU or memory.

    Computing the delivered amounts is slow, so it is done only for the `contended_nodes`. On the other nodes, each pod
    got its demand. `throttling` and `withheld_percent` apply only to the CPU.
    """

    def __init__(self, run: RunRecord, containers: Containers, resource: str) -> None:
        self._run = run
        self._state = run.world.state
        self._resource = resource
        self._containers = containers
        self._all_containers = np.arange(len(self._containers.pod))
        self._capacity = capacity_for_pods(self._state, self._state.schema.index(resource))  # float64[N]

    # -- finding the contended nodes -----------------------------------------------------

    @cached_property
    def contended_nodes(self) -> Mask:
        """bool[N]: the nodes that may lack capacity, or that have a container whose peak exceeds its lowest limit."""
        is_contended = self._may_lack_capacity.copy()
        is_contended[self._containers.node[self._peaks > self._lowest_limits]] = True
        return is_contended

    @cached_property
    def _peaks(self) -> Floats:
        """float64[C]: an upper bound on the demand of each container.

        A pod has a share of its workload's load only while it is ready, so the load at other times is left out.
        """
        return self._containers.peak_demand(self._resource, while_serving=True)

    @cached_property
    def _lowest_limits(self) -> Floats:
        """float64[C]: the lowest limit that each container had, or infinity."""
        lowest = np.full(len(self._all_containers), np.inf)
        limits = self._containers.limits(self._all_containers, self._resource)
        np.minimum.at(lowest, limits.container, limits.amount)
        return lowest

    @cached_property
    def _may_lack_capacity(self) -> Mask:
        """bool[N]: the nodes that would at some time be overloaded if each container were always at its peak."""
        constant_peaks = Steps(self._all_containers, self._containers.start_ns, self._peaks)
        intervals, sums = self._sum_by_node(constant_peaks)
        highest_sum = np.zeros(len(self._capacity))
        np.maximum.at(highest_sum, intervals.node, sums)
        return np.asarray(highest_sum > self._capacity + ROUNDING)

    def _sum_by_node(self, steps: Steps) -> tuple[NodeIntervals, Floats]:
        """Add up the step functions on each node. Return the intervals in which a sum is constant, and the sums."""
        # Each step makes two changes: it adds its amount to its node when it begins, and subtracts it when it ends.
        node = np.tile(self._containers.node[steps.container], 2)
        at_ns = np.append(steps.at_ns, steps.ends_ns(self._containers.end_ns))
        change = np.append(steps.amount, -steps.amount)
        order = np.lexsort((at_ns, node))
        node = node[order]
        at_ns = at_ns[order]
        # The changes on each node add up to zero, so one running sum serves all nodes.
        sums = np.cumsum(change[order])
        # A sum counts only if it lasts: the next change is on the same node, at a later time. The last one never does.
        is_next_on_same_node = np.diff(node, append=-1) == 0
        is_next_later = np.diff(at_ns, append=0) > 0
        lasts = is_next_on_same_node & is_next_later
        next_ns = np.roll(at_ns, -1)
        return NodeIntervals(node[lasts], at_ns[lasts], next_ns[lasts]), sums[lasts]

    # -- overloads and peaks -------------------------------------------------------------

    def overloads(self) -> Iterator[NodeIntervals]:
        """Yield the intervals in which the pods of a node wanted more than it had, within their limits."""
        containers = self._containers
        if self._resource == CPU:
            yield from self.throttling.overloads
            return
        for batch in containers.by_whole_nodes(self._may_lack_capacity):
            usage = containers.demand(batch, MEMORY).capped(containers.limits(batch, MEMORY))
            intervals, sums = self._sum_by_node(usage)
            is_overloaded = sums > self._capacity[intervals.node] + ROUNDING
            yield NodeIntervals(*(column[is_overloaded] for column in intervals))

    def occupied(self) -> NodeIntervals:
        """Return the intervals in which containers ran on each node. They may overlap."""
        return NodeIntervals(self._containers.node, self._containers.start_ns, self._containers.end_ns)

    def pod_peaks(self) -> Floats:
        """Return float64[P]: a quick upper bound on the demand of each pod, or 0 if it never ran."""
        peaks = np.zeros(self._state.pod_count)
        np.maximum.at(peaks, self._containers.pod, self._containers.peak_demand(self._resource))
        return peaks

    # -- delivered amounts ---------------------------------------------------------------

    def by_node(self, edges_ns: Ints) -> Floats:
        """Return float64[N, B]: what the pods on each contended node got in each bin, in amount * ns. Others have 0."""
        total = np.zeros((len(self.contended_nodes), len(edges_ns) - 1))
        for batch in self._containers.by_whole_nodes(self.contended_nodes):
            batch_nodes = np.unique(self._containers.node[batch])
            total[batch_nodes] = self._delivered(batch, batch_nodes, edges_ns)
        return total

    def total_outside_outages(self, outages: Outages, edges_ns: Ints) -> Floats:
        """Return float64[B]: the sum of `by_node` over the nodes, without the times of their outages.

        The start and the end of each outage must be among the edges.
        """
        total = np.zeros(len(edges_ns) - 1)
        batch_size = np.clip(_MAX_CELLS // len(edges_ns), 1, BATCH_SIZE)
        for batch in self._containers.by_whole_nodes(self.contended_nodes, batch_size):
            batch_nodes = np.unique(self._containers.node[batch])
            delivered = self._delivered(batch, batch_nodes, edges_ns)
            is_in_batch = np.isin(outages.node, batch_nodes)
            node_indices = batch_nodes.searchsorted(outages.node[is_in_batch])
            first_bins = edges_ns.searchsorted(outages.start_ns[is_in_batch])
            stop_bins = edges_ns.searchsorted(outages.end_ns[is_in_batch])
            for node_index, first, stop in zip(node_indices, first_bins, stop_bins, strict=True):
                delivered[node_index, first:stop] = 0
            total += delivered.sum(axis=0)
        return total

    def _delivered(self, batch: Ints, batch_nodes: Ints, edges_ns: Ints) -> Floats:
        """Return float64[nodes, B]: what the containers of a batch got on each of its nodes, in amount * ns.

        `batch_nodes` is ascending. The edges enclose the run.
        """
        bin_count = len(edges_ns) - 1
        # The kernels add to a flattened table: container c and bin b go to the cell `first_cell[c] + b`. Here the table
        # has a row for each node, which its containers share. The entries of other batches' containers are not read.
        first_cell = batch_nodes.searchsorted(self._containers.node) * bin_count
        delivered = np.zeros(len(batch_nodes) * bin_count)
        demand = self._containers.demand(batch, self._resource)
        if self._resource == CPU:
            self._add_delivered_cpu(batch, demand, edges_ns, first_cell, out=delivered)
        else:
            usage = demand.capped(self._containers.limits(batch, MEMORY))
            self._add_integrals(usage, edges_ns, first_cell, out=delivered)
        return delivered.reshape(len(batch_nodes), bin_count)

    def _add_integrals(self, steps: Steps, edges_ns: Ints, first_cell: Ints, *, out: Floats) -> None:
        """Add the integral of each container's step function over each bin to its cell of `out`."""
        ends_ns = steps.ends_ns(self._containers.end_ns)
        integrate_steps(steps.container, steps.at_ns, ends_ns, steps.amount, edges_ns, first_cell, out)

    def _add_delivered_cpu(
        self, batch: Ints, demand: Steps, edges_ns: Ints, first_cell: Ints, *, out: Floats
    ) -> NodeIntervals:
        """Like `_add_integrals`, for the CPU that the containers got. Return the intervals of overloaded nodes.

        The containers of a node share its CPU in proportion to their requests, and within their limits.
        """
        return add_cpu_shares(
            self._containers,
            batch,
            demand,
            self._capacity,
            edges_ns,
            cell_of_bin_0=first_cell,
            used=out,
            available=np.zeros(len(out)),  # a second output, which is not needed here
        )

    # -- throttling ----------------------------------------------------------------------

    @cached_property
    def throttling(self) -> Throttling:
        """The CPU that pods did not get. One pass gives all parts, because it takes most of the time of the metrics."""
        containers = self._containers
        edges_ns = self._throttling_edges_ns()
        bin_count = len(edges_ns) - 1
        by_node = np.zeros(len(self._capacity))
        by_owner = np.zeros((len(self._run.world.workloads.names) + 1, bin_count))
        overloads = []
        for batch in containers.by_whole_nodes(self.contended_nodes):
            # As in `_delivered`, but the flattened tables have a row for each container of the batch, in its order.
            first_cell = batch.searchsorted(self._all_containers) * bin_count
            wanted = np.zeros(len(batch) * bin_count)
            delivered = np.zeros(len(batch) * bin_count)
            demand = containers.demand(batch, CPU)
            self._add_integrals(demand, edges_ns, first_cell, out=wanted)
            overloads.append(self._add_delivered_cpu(batch, demand, edges_ns, first_cell, out=delivered))

            # The two integrals are rounded differently, and that must not count as throttling.
            is_satisfied = np.isclose(delivered, wanted, rtol=1e-9)
            withheld = np.where(is_satisfied, 0, wanted - delivered).reshape(len(batch), bin_count)
            np.add.at(by_node, containers.node[batch], withheld.sum(axis=1))
            # A pod without a workload has the owner -1, which selects the last row.
            np.add.at(by_owner, self._state.pod_owner[containers.pod[batch]], withheld)
        return Throttling(by_node, by_owner, edges_ns, overloads)

    def _throttling_edges_ns(self) -> Ints:
        """Return the edges of equal bins over the run, plus the end of the warm-up, which the metrics leave out."""
        bin_count = _LOAD_BINS if self._run.world.usage.loads_by_owner else 1
        edges_ns = np.array([self._run.until_ns * edge // bin_count for edge in range(bin_count + 1)])
        warmup_end_ns = self._run._window.start_ns
        return edges_ns if warmup_end_ns in edges_ns else np.sort(np.append(edges_ns, warmup_end_ns))

    def withheld_percent(self) -> float:
        """Return the percentage of the CPU demand after the warm-up that pods did not get."""
        warmup_end_ns = self._run._window.start_ns
        is_after_warmup = self.throttling.edges_ns[:-1] >= warmup_end_ns
        withheld = float(self.throttling.by_owner[:, is_after_warmup].sum())
        return 100 * withheld / self._containers.total_demand(self._resource, warmup_end_ns) if withheld else 0.0
