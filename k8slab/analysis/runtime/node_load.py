"""The requests and usage that count against the ready nodes.

A share of the ready nodes leaves out the pods on all other nodes. A pod on a machine that is down uses nothing, even
before the control plane notices the outage. B is the number of time bins, and P the number of pods.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.domain.columns import NEVER
from k8slab.domain.resources import CPU, MEMORY
from k8slab.simulation.runtime.history import Outages, StepFunction
from k8slab.simulation.workloads.availability import PodIntervals, outside_outages, ready_intervals
from k8slab.simulation.workloads.usage import load_sampler

if TYPE_CHECKING:
    from k8slab.analysis.runtime.record import RunRecord
    from k8slab.simulation.runtime.history import History
    from k8slab.simulation.runtime.world import World


class NodeChanges(NamedTuple):
    """The K changes of one step function per node, in order of time."""

    at_ns: Ints
    node: Ints
    change: npt.NDArray[Any]

    def total(self) -> StepFunction:
        """Return the sum over all nodes."""
        return StepFunction(self.at_ns, self.change)

    def outside(self, *outages: Outages) -> NodeChanges:
        """Return the same functions, but with the value 0 during the outages of their nodes. These may overlap."""
        all_outages = Outages(*map(np.concatenate, zip(*outages, strict=True)))
        is_affected = np.isin(self.node, all_outages.node, kind="table")
        if not is_affected.any():
            return self

        unaffected = self._take(~is_affected)
        zeroed = self._take(is_affected)._zeroed(all_outages)
        columns = zip(unaffected, zeroed, strict=True)
        result = NodeChanges(*map(np.concatenate, columns))
        return result._take(result.at_ns.argsort(kind="stable"))

    def _zeroed(self, outages: Outages) -> NodeChanges:
        """Do the work of `outside`, but return the changes sorted by node and then by time."""
        has_end = outages.end_ns < NEVER
        ends_ns = outages.end_ns[has_end]
        # The entries are the original changes, the starts of the outages, and their ends.
        at_ns = np.concatenate([self.at_ns, outages.start_ns, ends_ns])
        node = np.concatenate([self.node, outages.node, outages.node[has_end]])
        no_changes = np.zeros(len(outages.start_ns) + len(ends_ns), dtype=self.change.dtype)
        value_change = np.concatenate([self.change, no_changes])
        outage_change = np.concatenate(
            [np.zeros_like(self.at_ns), np.ones_like(outages.start_ns), -np.ones_like(ends_ns)]
        )

        order = np.lexsort((at_ns, node))
        sorted_node = node[order]
        first_of_node = sorted_node.searchsorted(sorted_node)
        # After each entry: the node's value, and the number of its outages that are in progress.
        value = _sums_since(value_change[order], first_of_node)
        open_outages = _sums_since(outage_change[order], first_of_node)
        level = value * (open_outages == 0)

        # Turn the levels back into changes. Each node starts at 0.
        is_first = first_of_node == np.arange(len(order))
        previous_level = np.where(is_first, 0, np.roll(level, 1))
        return NodeChanges(at_ns[order], sorted_node, level - previous_level)

    def _take(self, chosen: npt.NDArray[Any]) -> NodeChanges:
        return NodeChanges(*(column[chosen] for column in self))


def _sums_since(values: npt.NDArray[Any], first: Ints) -> npt.NDArray[Any]:
    """Return the sum of `values[first[k] : k + 1]` for each k."""
    sums = np.cumsum(values)
    return np.asarray(sums - (sums - values)[first])


def downtimes(world: World) -> Outages:
    """Return the intervals in which machines were down, whether or not that was detected."""
    if world.parts.node_faults is None:
        return Outages(*np.zeros((3, 0), dtype=np.int64))
    return Outages(*world.parts.node_faults.down)


def bound(history: History, weight: npt.NDArray[Any]) -> NodeChanges:
    """Return the sum of a per-pod weight, shape [P], over the pods on each node."""
    at_ns, node, pod, sign = history.bindings()
    return NodeChanges(at_ns, node, sign * weight[pod])


def running(world: World, history: History) -> StepFunction:
    """Return the number of pods on machines that are up."""
    at_ns, node, _, sign = history.bindings()
    return NodeChanges(at_ns, node, sign).outside(downtimes(world)).total()


def requested(history: History, resource: int) -> StepFunction:
    """Return the requests of the pods on the nodes that are ready and not cordoned."""
    return NodeChanges(*history.request_changes(resource)).outside(history.outages).total()


def used(run: RunRecord, resource: int, edges: Ints) -> Floats:
    """Return float64[B], the mean usage per bin on the nodes that are ready and not cordoned."""
    world = run.world
    outages = run.history.outages
    name = world.state.schema.names[resource]
    if world.delivered is None or name not in (CPU, MEMORY):
        return _demand(world, run.history, resource, edges, outages)

    # On `delivery.nodes`, the pods may have got less than their demand, so `delivery` gives their usage. On all other
    # nodes, the usage is the demand.
    delivery = run.deliveries[name]
    left_out = _with_endless_outages(outages, delivery.nodes)
    delivered = delivery.outside(outages, edges) / np.maximum(np.diff(edges), 1)
    return np.asarray(delivered + _demand(world, run.history, resource, edges, left_out))


def _with_endless_outages(outages: Outages, nodes: Mask) -> Outages:
    """Replace the outages of some nodes with one that lasts for the whole run, so that `_demand` leaves them out."""
    rows = np.flatnonzero(nodes)
    is_kept = ~nodes[outages.node]
    return Outages(
        node=np.append(outages.node[is_kept], rows),
        start_ns=np.append(outages.start_ns[is_kept], np.zeros_like(rows)),
        end_ns=np.append(outages.end_ns[is_kept], np.full(len(rows), NEVER)),
    )


def _demand(world: World, history: History, resource: int, edges: Ints, outages: Outages) -> Floats:
    """Return float64[B], the mean demand per bin outside the outages. Shared CPU loads are sampled at bin centers."""
    left_out = outages, downtimes(world)
    means = bound(history, world.usage.steady(resource)).outside(*left_out).total().means(edges)
    if (series := world.usage.series) and resource in series.resources:
        from k8slab.analysis.runtime.sampled_usage import integrals_outside

        means += integrals_outside(world, series, resource, edges, outages) / np.maximum(np.diff(edges), 1)
    if world.state.schema.names[resource] == CPU and world.usage.loads_by_owner:
        centers = (edges[:-1] + edges[1:]) // 2
        sample = load_sampler(centers)
        shares = _shares_of_loads(world, history, left_out, centers)
        for load, share in zip(world.usage.loads_by_owner.values(), shares, strict=True):
            means += share * sample(load)
    # Rounding can leave a tiny negative rest.
    return np.asarray(np.maximum(means, 0.0))


def _shares_of_loads(world: World, history: History, left_out: tuple[Outages, ...], at_ns: Ints) -> Floats:
    """Return, for each workload with a load, the fraction of the load at each time that is outside `left_out`.

    A workload's ready pods share its load. While none is ready, its bound pods do.
    """
    outages = Outages(*map(np.concatenate, zip(*left_out, strict=True)))
    # The bound pods at a time are those that have been bound, minus those that have been released.
    changed_ns, node, pod, sign = history.bindings()
    since_change = pod, node, changed_ns, np.full(len(pod), NEVER)
    since_binding = PodIntervals(*(column[sign > 0] for column in since_change))
    since_release = PodIntervals(*(column[sign < 0] for column in since_change))

    def total_and_outside(intervals: PodIntervals) -> Ints:
        outside = outside_outages(intervals, *outages)
        return np.stack([_pods_at(world, intervals, at_ns), _pods_at(world, outside, at_ns)])

    bound_pods = total_and_outside(since_binding) - total_and_outside(since_release)
    ready_pods = total_and_outside(ready_intervals(world))
    total, outside = np.where(ready_pods[0] > 0, ready_pods, bound_pods)
    return np.asarray(outside / np.maximum(total, 1))


def _pods_at(world: World, intervals: PodIntervals, at_ns: Ints) -> Ints:
    """Return, for each workload with a load, the number of its intervals that contain each of some ascending times."""
    owner = world.state.pod_owner[intervals.pod_rows]
    # The last row takes the pods without a workload, and the last column the changes after the last time.
    changes = np.zeros((len(world.workloads.names) + 1, len(at_ns) + 1), dtype=np.int64)
    np.add.at(changes, (owner, at_ns.searchsorted(intervals.start_ns)), 1)
    np.subtract.at(changes, (owner, at_ns.searchsorted(intervals.end_ns)), 1)
    return np.asarray(np.cumsum(changes[list(world.usage.loads_by_owner), :-1], axis=1))
