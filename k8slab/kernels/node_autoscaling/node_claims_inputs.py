"""Build the node arrays and the limits that Karpenter's scheduling simulation reads. See `node_claims_columns`.

Shapes: N node rows, E journal events, G launch options, K pools, R resources.
"""

from __future__ import annotations

import numpy as np

from k8slab.kernels._numba.jit import kernel
from k8slab.kernels.arrays import Ints, Mask
from k8slab.kernels.node_autoscaling.disruption import Codes8, Codes32, node_of_event
from k8slab.kernels.node_autoscaling.node_claims import lower_starts


@kernel
def read_changed_nodes(
    event_pod: Ints,
    event_node: Ints,
    pod_node: Codes32,
    alive: Mask,
    allocatable: Ints,
    requested: Ints,
    position: Ints,
    request: Ints,
    free: Ints,
    start: Ints,
) -> None:
    """Update `free` for the nodes of these events, and apply `lower_starts` to the live ones.

    allocatable, requested : int64[R, N]
    """
    is_done = np.zeros(alive.shape[0], dtype=np.bool_)
    live = np.empty(event_pod.shape[0], dtype=np.int64)
    count = 0
    for event in range(event_pod.shape[0]):
        node = node_of_event(event_pod[event], event_node[event], pod_node)
        if node < 0 or is_done[node]:
            continue
        is_done[node] = True
        for r in range(free.shape[1]):
            free[node, r] = allocatable[r, node] - requested[r, node]
        if alive[node]:
            live[count] = node
            count += 1
    lower_starts(live[:count], position, request, free, start)


@kernel
def list_nodes(
    existing: Ints,
    alive: Mask,
    node_state: Codes8,
    ready: int,
    marked: Mask,
    upcoming: Ints,
    available: Ints,
    free: Ints,
) -> tuple[Ints, Mask]:
    """Return `ClaimNodes.row` and `is_open`, and write the capacity of the upcoming nodes to `free`, from row N on.

    existing  : int64[m]     node rows in search order
    ready     : the code of the only schedulable node state
    upcoming  : int64[u]     launch option of each upcoming node
    available : int64[G, R]  free capacity of an empty node
    """
    count = existing.shape[0]
    rows = np.empty(count + upcoming.shape[0], dtype=np.int64)
    is_open = np.empty(rows.shape[0], dtype=np.bool_)
    for index in range(count):
        node = rows[index] = existing[index]
        is_open[index] = alive[node] and node_state[node] == ready and not marked[node]
    for index in range(upcoming.shape[0]):
        node = rows[count + index] = alive.shape[0] + index
        is_open[count + index] = True
        for r in range(free.shape[1]):
            free[node, r] = available[upcoming[index], r]
    return rows, is_open


@kernel
def remaining_limits(
    limits: Ints, option_of: Codes32, alive: Mask, marked: Mask, upcoming: Ints, pool: Ints, taken: Ints
) -> Ints:
    """Return the limits, int64[K, R], less what the upcoming nodes and the live, unmarked ones take.

    option_of : int32[N]     -1 for a node in no pool
    upcoming  : int64[G]     number of upcoming nodes
    pool      : int64[G]
    taken     : int64[G, R]  what a node takes of its pool's limits
    """
    sizes = upcoming.copy()
    for node in range(alive.shape[0]):
        if alive[node] and not marked[node] and option_of[node] >= 0:
            sizes[option_of[node]] += 1
    remaining = limits.copy()
    for option in range(sizes.shape[0]):
        if sizes[option] > 0:
            for r in range(remaining.shape[1]):
                remaining[pool[option], r] -= sizes[option] * taken[option, r]
    return remaining
