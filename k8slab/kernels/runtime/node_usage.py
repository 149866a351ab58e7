"""NumPy kernels for the usage of N nodes in B time bins.

They are not compiled, because they call the loads, which are Python objects, and loop only inside NumPy.
"""

from collections.abc import Callable
from typing import Any

import numpy as np
import numpy.typing as npt

from k8slab.kernels.arrays import Floats, Ints

Array = npt.NDArray[Any]


def node_integrals(at: Array, node: Array, change: Array, edges: Array, nodes: int) -> Floats:
    """Return float64[nodes, B]: the integral over each bin of one step function per node.

    Entry k changes the function of `node[k]` by `change[k]` at the position `at[k]`. All functions start at 0.
    """
    bins = len(edges) - 1
    inside = at < edges[-1]
    at = at[inside]
    change = change[inside].astype(np.float64)
    time_bin = np.searchsorted(edges, at, side="right") - 1
    cell = node[inside].astype(np.int64) * bins + time_bin
    # A bin's integral has two parts. The changes of earlier bins give a level that holds for the whole bin.
    net_change = np.bincount(cell, change, nodes * bins).reshape(nodes, bins)
    level_at_start = np.cumsum(net_change, axis=1) - net_change
    # Each change within the bin counts for the rest of the bin.
    rest_of_bin = edges[time_bin + 1] - at
    within_bin = np.bincount(cell, change * rest_of_bin, nodes * bins).reshape(nodes, bins)
    # Rounding can leave a tiny negative rest on an empty node.
    return np.asarray(np.maximum(within_bin + level_at_start * np.diff(edges), 0.0))


def interval_integrals(start: Array, end: Array, node: Array, amount: Array, edges: Array, nodes: int) -> Floats:
    """Return float64[nodes, B]: the integral over each bin of the amounts that K intervals put on their nodes."""
    return node_integrals(np.append(start, end), np.tile(node, 2), np.append(amount, -amount), edges, nodes)


def add_shared_load(
    used: Floats, integrals: Callable[[Ints], Floats], ready_ns: Ints, serving_ns: Ints, node: Array, edges_ns: Ints
) -> None:
    """Add the integrals of a load, which the ready pods of one workload share equally, to `used`, float64[N, B].

    integrals  : returns the integrals of the load between ascending times, in mCPU * ns
    ready_ns   : int64[2, R]   the starts and ends of the intervals in which a pod takes a share
    serving_ns : int64[2, K]   the parts of those intervals in which the share counts as used
    node       : int[K]        the node of each such part
    edges_ns   : int64[B + 1]  encloses all intervals
    """
    grid = np.sort(np.concatenate([edges_ns, ready_ns.ravel(), serving_ns.ravel()]))
    grid = grid[np.diff(grid, prepend=-1) > 0]
    starts_ns, ends_ns = np.sort(ready_ns)
    replicas = starts_ns.searchsorted(grid[:-1], side="right") - ends_ns.searchsorted(grid[:-1], side="right")
    # The CPU time that one replica has used from the start of the run up to each time of the grid. A pod that serves
    # from a to b uses cpu_time(b) - cpu_time(a).
    cpu_time = np.append(0.0, np.cumsum(integrals(grid) / np.maximum(replicas, 1)))
    # So a node's usage is the integral of its number of pods, with `cpu_time` in place of the time.
    start, end = cpu_time[grid.searchsorted(serving_ns)]
    edges = cpu_time[grid.searchsorted(edges_ns)]
    # Integrate only the nodes that ran the workload. `host` is each interval's position among those nodes.
    hosts, host = np.unique(node, return_inverse=True)
    used[hosts] += interval_integrals(start, end, host, np.ones(len(host)), edges, len(hosts))
