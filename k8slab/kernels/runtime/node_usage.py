"""NumPy kernels for the usage of N nodes in B time bins.

They are not compiled, because they call the loads, which are Python objects, and loop only inside NumPy.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple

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


class SampledLoad(NamedTuple):
    """A CPU demand in S steps.

    at        : returns the demand at any times
    bounds_ns : int64[S + 1]  ascending
    demand    : int64[S]      the demand in the middle of each step
    """

    at: Callable[[Ints], Ints]
    bounds_ns: Ints
    demand: Ints


def add_shared_load(used: Floats, load: SampledLoad, at_ns: Ints, node: Array, change: Ints, edges_ns: Ints) -> None:
    """Add the integrals of a load, which the running pods of one workload share equally, to `used`, float64[N, B].

    at_ns, node, change : [K]           the changes of the number of pods on each node, in order of time
    edges_ns            : int64[B + 1]  some of the load's bounds, including the first and the last
    """
    count = at_ns.searchsorted(edges_ns[-1])
    change = change[:count]
    # Each change splits a step of the load, and both parts are evaluated again. A part may have no length.
    next_bound = load.bounds_ns.searchsorted(at_ns[:count], side="right")
    changes_in_grid = next_bound + np.arange(count)
    grid = np.insert(load.bounds_ns, next_bound, at_ns[:count])
    demand = np.insert(load.demand, next_bound, 0)
    parts = np.append(changes_in_grid - 1, changes_in_grid)
    demand[parts] = load.at((grid[parts] + grid[parts + 1]) // 2)
    replicas = np.maximum(np.append(0, np.cumsum(change)), 1.0)
    load_per_replica = demand / np.repeat(replicas, np.diff(changes_in_grid, prepend=0, append=len(demand)))
    # The CPU time that one replica has used from the start of the run up to each time of the grid. A pod that runs
    # from a to b uses cpu_time(b) - cpu_time(a).
    cpu_time = np.zeros(len(grid))
    np.cumsum(load_per_replica * np.diff(grid), out=cpu_time[1:])
    # So a node's usage is the integral of its number of pods, with `cpu_time` in place of the time.
    cpu_time_at_edges = cpu_time[grid.searchsorted(edges_ns)]
    # Integrate only the nodes that ran the workload. `host` is each change's position among those nodes.
    moves = np.flatnonzero(change)
    hosts, host = np.unique(node[moves], return_inverse=True)
    used[hosts] += node_integrals(cpu_time[changes_in_grid[moves]], host, change[moves], cpu_time_at_edges, len(hosts))
