"""Build the node arrays and the limits that Karpenter's scheduling simulation reads. See `node_claims_columns`.

Shapes: N node rows, C pod classes, G launch options, K pools, R resources.
"""

import numpy as np

from k8slab.kernels._numba.jit import kernel
from k8slab.kernels.arrays import Ints, Mask
from k8slab.kernels.node_autoscaling.disruption import Codes8, Codes32
from k8slab.kernels.node_autoscaling.node_claims import lower_starts


@kernel
def list_nodes(
    existing: Ints,
    alive: Mask,
    node_state: Codes8,
    ready: int,
    marked: Mask,
    allocatable: Ints,
    requested: Ints,
    upcoming: Ints,
    available: Ints,
    request: Ints,
    was_open: Mask,
    free: Ints,
    start: Ints,
) -> tuple[Ints, Mask]:
    """Return `ClaimNodes.row` and `is_open`, and update `free` and `start`. Upcoming nodes get the rows from N on.

    existing  : int64[m]     node rows in search order
    ready     : the code of the only schedulable node state
    allocatable, requested : int64[R, N]
    upcoming  : int64[u]     launch option of each upcoming node
    available : int64[G, R]  free capacity of an empty node
    request   : int64[C, R]
    was_open  : bool[>= N]   updated: whether each node was schedulable when `start` was last lowered
    """
    count = existing.shape[0]
    rows = np.empty(count + upcoming.shape[0], dtype=np.int64)
    is_open = np.empty(rows.shape[0], dtype=np.bool_)
    for index in range(count):
        node = existing[index]
        rows[index] = node
        # A node that has become schedulable or has gained capacity may fit pod classes whose search starts after it.
        has_gained = not was_open[node]
        is_open[index] = alive[node] and node_state[node] == ready and not marked[node]
        was_open[node] = is_open[index]
        if not is_open[index]:
            continue
        for r in range(free.shape[1]):
            amount = allocatable[r, node] - requested[r, node]
            has_gained = has_gained or amount > free[node, r]
            free[node, r] = amount
        if has_gained:
            lower_starts(index, free[node], request, start)
    for index in range(upcoming.shape[0]):
        node = alive.shape[0] + index
        rows[count + index] = node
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
