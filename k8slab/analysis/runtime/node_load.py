"""The running pods, and the requests that count against the ready nodes.

A share of the ready nodes leaves out the pods on all other nodes. A pod on a machine that is down does not run, even
before the control plane notices the outage.
"""

from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import NEVER
from k8slab.simulation.runtime.history import Outages, StepFunction
lazy from k8slab.simulation.runtime.history import History
lazy from k8slab.simulation.runtime.world import World


class NodeChanges(NamedTuple):
    """The K changes of one step function per node, in order of time."""

    at_ns: Ints
    node: Ints
    change: npt.NDArray[Any]

    def total(self) -> StepFunction:
        """Return the sum over all nodes."""
        return StepFunction(self.at_ns, self.change)

    def peaks(self, nodes: int, start_ns: int = 0) -> Ints:
        """Return int64[nodes]: the highest value of each function from a time on. Each starts at 0."""
        order = self.node.argsort(kind="stable")
        node = self.node[order]
        values = _sums_since(self.change[order], node.searchsorted(node))
        is_early = self.at_ns[order] < start_ns
        peaks = np.zeros(nodes, dtype=np.int64)
        np.add.at(peaks, node[is_early], self.change[order][is_early])
        np.maximum.at(peaks, node[~is_early], values[~is_early])
        return peaks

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


def running(world: World, history: History) -> StepFunction:
    """Return the number of pods on machines that are up, without those in their start delay."""
    at_ns, node, _, sign = history.bindings()
    if world.start_delays is not None:
        starts = [(start.node, start.bound_ns, start.end_ns) for start in world.start_delays.starts]
        nodes, from_ns, to_ns = np.array(starts, dtype=np.int64).reshape(-1, 3).T
        at_ns, node = np.concatenate([at_ns, from_ns, to_ns]), np.concatenate([node, nodes, nodes])
        sign = np.concatenate([sign, np.repeat([-1, 1], len(nodes))])
        order = at_ns.argsort(kind="stable")
        at_ns, node, sign = at_ns[order], node[order], sign[order]
    return NodeChanges(at_ns, node, sign).outside(downtimes(world)).total()


def requested(history: History, resource: int) -> StepFunction:
    """Return the requests of the pods on the nodes that are ready and not cordoned."""
    return NodeChanges(*history.request_changes(resource)).outside(history.outages).total()
