"""The CPU and memory that the pods on each node got, and where they wanted more than there was.

A container is one uninterrupted run of a pod; see `Containers`. Shapes use C containers, P pods, N nodes and B time
bins. "Hosts" are the H nodes of one batch of containers.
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

# The hosts times the bins of one batch, which bounds the memory.
_MAX_CELLS: Final = 10_000_000
# The bins in which the throttling of a load is compared with its other losses.
_LOAD_BINS: Final = 48


class Throttling(NamedTuple):
    """The CPU that pods wanted and did not get, in mCPU * ns.

    by_node   : float64[N]
    by_owner  : float64[W + 1, B]  by workload, between `edges_ns`. The last row is for the pods of no workload
    overloads : for each batch of nodes, its part of `Delivery.overloads`
    """

    by_node: Floats
    by_owner: Floats
    edges_ns: Ints
    overloads: list[Outages]


class Delivery:
    """What the containers of a finished run got of one resource, which is CPU or memory.

    Computing the delivered amounts is slow, so it is done only for the nodes on which they can differ from the demand.
    """

    def __init__(self, run: RunRecord, containers: Containers, resource: str) -> None:
        self._run = run
        self._state = run.world.state
        self._resource = resource
        self._containers = containers
        self._all = np.arange(len(self._containers.pod))
        self._capacity = capacity_for_pods(self._state, self._state.schema.index(resource))

    @cached_property
    def _peaks(self) -> Floats:
        """float64[C]: an upper bound on the demand of each container."""
        return self._containers.peak_demand(self._resource, while_serving=True)

    @cached_property
    def _lowest_limits(self) -> Floats:
        """float64[C]: the lowest limit that each container had, or infinity."""
        lowest = np.full(len(self._all), np.inf)
        limits = self._containers.limits(self._all, self._resource)
        np.minimum.at(lowest, limits.container, limits.amount)
        return lowest

    @cached_property
    def _may_be_short(self) -> Mask:
        """bool[N]: the nodes that could not hold their pods if all were at their peaks."""
        return self._short_at(self._peaks)

    def _short_at(self, demand: Floats) -> Mask:
        """Return bool[N]: the nodes that could not hold their pods if each container had a constant demand."""
        highest = self._highest_sums(Steps(self._all, self._containers.start_ns, demand))
        return np.asarray(highest > self._capacity + ROUNDING)

    @cached_property
    def nodes(self) -> Mask:
        """bool[N]: the nodes that may lack capacity, or that have a container whose peak exceeds its lowest limit."""
        contended = self._may_be_short.copy()
        contended[self._containers.node[self._peaks > self._lowest_limits]] = True
        return contended

    def _highest_sums(self, steps: Steps) -> Floats:
        """Return float64[N]: the highest sum of the steps on each node."""
        intervals, level = self._sums(steps)
        highest = np.zeros(len(self._capacity))
        np.maximum.at(highest, intervals.node, level)
        return highest

    def _sums(self, steps: Steps) -> tuple[Outages, Floats]:
        """Return the intervals in which the sum of the steps on a node is constant, and that sum."""
        # Each step adds its amount to its node when it begins, and subtracts it when it ends.
        node = np.tile(self._containers.node[steps.container], 2)
        at_ns = np.append(steps.at_ns, steps.ends_ns(self._containers.end_ns))
        order = np.lexsort((at_ns, node))
        node = node[order]
        at_ns = at_ns[order]
        # The changes on each node add up to zero, so one running sum serves all nodes.
        level = np.cumsum(np.append(steps.amount, -steps.amount)[order])
        # A level counts only if it lasts: the next change is on the same node, at a later time.
        holds = (np.diff(node, append=-1) == 0) & (np.diff(at_ns, append=0) > 0)
        return Outages(node[holds], at_ns[holds], np.roll(at_ns, -1)[holds]), level[holds]

    def overloads(self) -> Iterator[Outages]:
        """Yield the intervals in which the pods of a node wanted more than it had, within their limits."""
        containers = self._containers
        if self._resource == CPU:
            yield from self.throttling.overloads
            return
        for chosen in containers.by_whole_nodes(self._may_be_short):
            intervals, level = self._sums(containers.demand(chosen, MEMORY).capped(containers.limits(chosen, MEMORY)))
            is_over = level > self._capacity[intervals.node] + ROUNDING
            yield Outages(*(column[is_over] for column in intervals))

    def occupied(self) -> Outages:
        """Return the intervals in which containers ran on each node. They may overlap."""
        return Outages(self._containers.node, self._containers.start_ns, self._containers.end_ns)

    def pod_peaks(self) -> Floats:
        """Return float64[P]: a bound on the demand of each pod, or 0 if it never ran."""
        peaks = np.zeros(self._state.pod_count)
        np.maximum.at(peaks, self._containers.pod, self._containers.peak_demand(self._resource))
        return peaks

    def by_node(self, edges_ns: Ints) -> Floats:
        """Return float64[N, B]: what the pods on `nodes` got in each bin, in amount * ns. Other rows are 0."""
        total = np.zeros((len(self.nodes), len(edges_ns) - 1))
        for chosen in self._containers.by_whole_nodes(self.nodes):
            hosts = np.unique(self._containers.node[chosen])
            total[hosts] = self._integrals(chosen, hosts, edges_ns)
        return total

    def outside(self, outages: Outages, edges_ns: Ints) -> Floats:
        """Return float64[B]: the sum of `by_node`, without the outages. No node changes its readiness within a bin."""
        total = np.zeros(len(edges_ns) - 1)
        batch_size = np.clip(_MAX_CELLS // len(edges_ns), 1, BATCH_SIZE)
        for chosen in self._containers.by_whole_nodes(self.nodes, batch_size):
            hosts = np.unique(self._containers.node[chosen])
            integrals = self._integrals(chosen, hosts, edges_ns)
            on_hosts = np.isin(outages.node, hosts)
            outage_host = hosts.searchsorted(outages.node[on_hosts])
            first_bins = edges_ns.searchsorted(outages.start_ns[on_hosts])
            stop_bins = edges_ns.searchsorted(outages.end_ns[on_hosts])
            for host, first, stop in zip(outage_host, first_bins, stop_bins, strict=True):
                integrals[host, first:stop] = 0
            total += integrals.sum(axis=0)
        return total

    def _integrals(self, chosen: Ints, hosts: Ints, edges_ns: Ints) -> Floats:
        """Return float64[H, B]: what the containers on each host got in each bin, in amount * ns.

        `chosen` has all containers of the hosts, which are sorted. The edges enclose the run.
        """
        containers = self._containers
        bins = len(edges_ns) - 1
        # `used` is a flattened [H, B] table. A container writes to the cell `cell_of_bin_0[container] + bin`.
        cell_of_bin_0 = hosts.searchsorted(containers.node) * bins
        used = np.zeros(len(hosts) * bins)

        demand = containers.demand(chosen, self._resource)
        if self._resource == CPU:
            # The CPU is shared by requests and capped by limits.
            available = np.zeros(len(used))
            add_cpu_shares(containers, chosen, demand, self._capacity, edges_ns, cell_of_bin_0, used, available)
        else:
            steps = demand.capped(containers.limits(chosen, MEMORY))
            ends_ns = steps.ends_ns(containers.end_ns)
            integrate_steps(steps.container, steps.at_ns, ends_ns, steps.amount, edges_ns, cell_of_bin_0, used)
        return used.reshape(len(hosts), bins)

    @cached_property
    def throttling(self) -> Throttling:
        """The CPU that pods did not get. One pass gives all parts, because it takes most of the time of the metrics."""
        containers, world = self._containers, self._run.world
        bins = _LOAD_BINS if world.usage.loads_by_owner else 1
        edges_ns = np.array([self._run.until_ns * edge // bins for edge in range(bins + 1)])
        if self._run._window.start_ns not in edges_ns:
            edges_ns = np.sort(np.append(edges_ns, self._run._window.start_ns))
            bins += 1
        found = Throttling(
            np.zeros(len(self._capacity)), np.zeros((len(world.workloads.names) + 1, bins)), edges_ns, []
        )
        for chosen in containers.by_whole_nodes(self.nodes):
            cells = chosen.searchsorted(self._all) * bins
            wanted, got, available = np.zeros((3, len(chosen) * bins))
            demand = containers.demand(chosen, CPU)
            ends_ns = demand.ends_ns(containers.end_ns)
            integrate_steps(demand.container, demand.at_ns, ends_ns, demand.amount, edges_ns, cells, wanted)
            overloads = add_cpu_shares(containers, chosen, demand, self._capacity, edges_ns, cells, got, available)
            found.overloads.append(overloads)
            withheld = np.where(np.isclose(got, wanted, rtol=1e-9), 0, wanted - got).reshape(-1, bins)
            np.add.at(found.by_node, containers.node[chosen], withheld.sum(axis=1))
            np.add.at(found.by_owner, self._state.pod_owner[containers.pod[chosen]], withheld)
        return found

    def withheld_percent(self) -> float:
        """Return the percentage of the CPU demand that pods did not get."""
        start_ns = self._run._window.start_ns
        shortfall = float(self.throttling.by_owner[:, self.throttling.edges_ns[:-1] >= start_ns].sum())
        return 100 * shortfall / self._containers.total_demand(self._resource, start_ns) if shortfall else 0.0
