"""The requests and usage that count against the ready nodes.

A share of the ready nodes leaves out the pods on all other nodes. A pod on a machine that is down uses nothing, even
before the control plane notices the outage. B is the number of time bins, and P the number of pods.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.columns import NEVER
from k8slab.domain.resources import CPU, MEMORY
from k8slab.simulation.runtime.history import Outages, StepFunction
from k8slab.simulation.workloads.availability import ready_intervals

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
        node, start_ns, end_ns = map(np.concatenate, zip(*outages, strict=True))
        is_affected = np.isin(self.node, node)
        if not is_affected.any():
            return self

        # Add an entry without a change at each start and each end of an outage. `toggles` is 1 for a start, -1 for an
        # end, and 0 for the original changes.
        affected = self._take(is_affected)
        ends = end_ns < NEVER
        toggles = np.concatenate([np.zeros_like(affected.at_ns), np.ones_like(start_ns), -np.ones_like(end_ns[ends])])
        merged = NodeChanges(
            np.concatenate([affected.at_ns, start_ns, end_ns[ends]]),
            np.concatenate([affected.node, node, node[ends]]),
            np.concatenate(
                [affected.change, np.zeros(len(toggles) - len(affected.change), dtype=affected.change.dtype)]
            ),
        )

        # Sort by node and time. `first` is the first entry of each entry's node.
        order = np.lexsort((merged.at_ns, merged.node))
        merged = merged._take(order)
        first = merged.node.searchsorted(merged.node)
        # The value after each entry is the sum of the node's changes, or 0 while any outage is in progress.
        level = _sums_since(merged.change, first) * (_sums_since(toggles[order], first) == 0)

        # Turn the values back into changes, and join them with the changes of the other nodes.
        previous = np.where(first == np.arange(len(first)), 0, np.roll(level, 1))
        columns = zip(self._take(~is_affected), merged._replace(change=level - previous), strict=True)
        result = NodeChanges(*map(np.concatenate, columns))
        return result._take(result.at_ns.argsort(kind="stable"))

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
    # nodes, the usage is the demand. To leave the former nodes out of the demand, give them an endless outage in
    # place of their own outages.
    delivery = run.deliveries[name]
    (nodes,) = delivery.nodes.nonzero()
    is_of_other_node = ~delivery.nodes[outages.node]
    endless = nodes, np.zeros_like(nodes), np.full(len(nodes), NEVER)
    left_out = Outages(
        *(np.append(column[is_of_other_node], added) for column, added in zip(outages, endless, strict=True))
    )
    delivered = delivery.outside(outages, edges) / np.maximum(np.diff(edges), 1)
    return np.asarray(delivered + _demand(world, run.history, resource, edges, left_out))


def _demand(world: World, history: History, resource: int, edges: Ints, outages: Outages) -> Floats:
    """Return float64[B], the mean demand per bin outside the outages. Shared CPU loads are sampled at bin centers."""
    left_out = outages, downtimes(world)
    means = bound(history, world.usage.steady(resource)).outside(*left_out).total().means(edges)
    if (series := world.usage.series) and resource in series.resources:
        from k8slab.analysis.runtime.sampled_usage import integrals_outside

        means += integrals_outside(world, series, resource, edges, outages) / np.maximum(np.diff(edges), 1)
    if world.state.schema.names[resource] == CPU and world.usage.loads_by_owner:
        centers = (edges[:-1] + edges[1:]) // 2
        shares = _shares_of_loads(world, history, left_out, centers)
        for load, share in zip(world.usage.loads_by_owner.values(), shares, strict=True):
            means += share * load.at(centers)
    # Rounding can leave a tiny negative rest.
    return np.asarray(np.maximum(means, 0.0))


def _shares_of_loads(world: World, history: History, left_out: tuple[Outages, ...], at_ns: Ints) -> Iterator[Floats]:
    """Yield, for each workload with a load, the fraction of the load at each time that is outside `left_out`.

    A workload's ready pods share its load. While none is ready, its bound pods do.
    """
    owners = list(world.usage.loads_by_owner)
    outages = Outages(*map(np.concatenate, zip(*left_out, strict=True)))
    if not len(outages.node):
        yield from (np.where(history.pods_of(owner).value_at(at_ns) > 0, 1.0, 0.0) for owner in owners)
        return
    pod_owner = world.state.pod_owner
    bound_ns, node, pod, sign = history.bindings()
    bound_pods = _by_owner(NodeChanges(bound_ns, node, sign), pod_owner[pod], owners)
    ready = ready_intervals(world)
    signs = np.repeat([1, -1], len(ready.pod_rows))
    readiness = NodeChanges(np.concatenate([ready.start_ns, ready.end_ns]), np.tile(ready.node_rows, 2), signs)
    ready_pods = _by_owner(readiness, np.tile(pod_owner[ready.pod_rows], 2), owners)
    # The ready pods come second, so their fraction overwrites that of the bound pods whenever any pod is ready.
    for bound_and_ready in zip(bound_pods, ready_pods, strict=True):
        share = np.zeros(len(at_ns))
        for pods in bound_and_ready:
            is_relevant = np.isin(outages.node, pods.node)
            counted = pods.outside(Outages(*(column[is_relevant] for column in outages)))
            total = pods.total().value_at(at_ns)
            np.divide(counted.total().value_at(at_ns), total, out=share, where=total > 0)
        yield share


def _by_owner(changes: NodeChanges, owner: npt.NDArray[Any], owners: list[int]) -> Iterator[NodeChanges]:
    """Yield the changes of each of `owners` in order of time. One sort spares each workload a pass over all changes."""
    order = np.lexsort((changes.at_ns, owner))
    starts = owner[order].searchsorted(owners)
    stops = owner[order].searchsorted(owners, side="right")
    for start, stop in zip(starts, stops, strict=True):
        yield changes._take(order[start:stop])
