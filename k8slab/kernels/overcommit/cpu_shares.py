"""Weighted max-min sharing of a node's CPU, which is the long-run result of cgroup weights and quotas.

Each pod gets `min(demand, limit, weight * level)`, where the level is the highest that the node's capacity allows.
The BestEffort pods of a node count as one pod, as their common cgroup does, and divide its share equally.
All amounts are float64 in mCPU, and an infinite limit means none.
"""

from typing import Final, NamedTuple

import numpy as np

from k8slab.kernels._numba.jit import kernel
from k8slab.kernels.arrays import Floats, Ints

# The bounds of the kubelet's MilliCPUToShares, in pkg/kubelet/cm/helpers_linux.go.
_MIN_SHARES: Final = 2.0
_MAX_SHARES: Final = 262144.0
_SHARES_PER_CORE: Final = 1024.0
# The request that marks a BestEffort pod. A Burstable pod without a CPU request has the request 0.
BEST_EFFORT: Final = -1.0
# A request with the highest weight, with which a pod gets its demand before the others.
FIRST_SERVED: Final = _MAX_SHARES

# The kinds of events. The first three set an input of a container.
DEMAND: Final = 0
REQUEST: Final = 1
LIMIT: Final = 2
START: Final = 3
END: Final = 4


class CpuEvents(NamedTuple):
    """K changes of containers, sorted by node and time. A container's START precedes its END."""

    container: Ints
    at_ns: Ints
    kind: Ints
    value: Floats


@kernel
def share_cpu(capacity: float, demand: Floats, request: Floats, limit: Floats, used: Floats, available: Floats) -> None:
    """Share the CPU of one node among n pods.

    demand, request, limit : float64[n]
    used      : float64[>= n]  output
    available : float64[>= n]  output: what a pod would get if it alone had an infinite demand
    """
    wanted = np.minimum(demand, limit)
    weight = np.minimum(np.maximum(np.floor(request * _SHARES_PER_CORE / 1000.0), _MIN_SHARES), _MAX_SHARES)
    members = np.flatnonzero(request == BEST_EFFORT)
    if members.shape[0] < 2:
        _share_by_weight(capacity, wanted, weight, limit, used, available)
        return

    # The first member stands for the cgroup, which has the least weight (setCPUCgroupConfig in
    # pkg/kubelet/cm/qos_container_manager_linux.go). The other members want nothing at this level.
    first = members[0]
    wanted_by_member = wanted[members]
    group_limit = limit.copy()
    group_limit[first] = np.inf
    for pod in members:
        wanted[pod] = 0.0
    wanted[first] = wanted_by_member.sum()
    _share_by_weight(capacity, wanted, weight, group_limit, used, available)

    used_by_member = np.empty(members.shape[0])
    available_by_member = np.empty(members.shape[0])
    _share_by_weight(
        available[first], wanted_by_member, weight[members], limit[members], used_by_member, available_by_member
    )
    for k in range(members.shape[0]):
        used[members[k]] = used_by_member[k]
        available[members[k]] = available_by_member[k]


@kernel
def _share_by_weight(
    capacity: float, wanted: Floats, weight: Floats, limit: Floats, used: Floats, available: Floats
) -> None:
    """Share a capacity among n cgroups of one parent. `wanted` is within `limit`. See `share_cpu` for the outputs."""
    count = wanted.shape[0]
    order = np.argsort(wanted / weight)
    # In this order, the pods are satisfied one by one as the level rises.
    satisfied_at = wanted[order] / weight[order]
    # By position k in this order: the sum of what the first k pods want, and the total weight of the remaining pods.
    # At a level that satisfies exactly k pods, the node uses wanted_before[k] + weight_from[k] * level.
    wanted_before = np.zeros(count + 1)
    weight_from = np.zeros(count + 1)
    for k in range(count):
        wanted_before[k + 1] = wanted_before[k] + wanted[order[k]]
        weight_from[count - 1 - k] = weight_from[count - k] + weight[order[count - 1 - k]]
    # Count the pods that get all that they want before the capacity runs out.
    satisfied = 0
    while satisfied < count and wanted_before[satisfied] + weight_from[satisfied] * satisfied_at[satisfied] <= capacity:
        satisfied += 1
    for k in range(count):
        pod = order[k]
        if k >= satisfied:
            # The unsatisfied pods divide the rest by weight. A higher demand would gain them nothing.
            used[pod] = weight[pod] * (capacity - wanted_before[satisfied]) / weight_from[satisfied]
            available[pod] = used[pod]
            continue
        # With an infinite demand, this pod is never satisfied. Bisect for the number of pods that still are.
        low = k + 1
        high = satisfied
        while low < high:
            middle = (low + high) // 2
            total = wanted_before[middle] - wanted[pod] + (weight_from[middle] + weight[pod]) * satisfied_at[middle]
            if total <= capacity:
                low = middle + 1
            else:
                high = middle
        # This pod would share what the satisfied pods leave with the pods from position `low` on.
        rest = capacity - wanted_before[low] + wanted[pod]
        used[pod] = wanted[pod]
        available[pod] = min(limit[pod], max(wanted[pod], rest * weight[pod] / (weight_from[low] + weight[pod])))


@kernel
def share_cpu_by_node(
    capacity: Floats, node: Ints, demand: Floats, request: Floats, limit: Floats, used: Floats
) -> None:
    """Apply `share_cpu` to each node. `capacity` is float64[N], and the other arrays are [n], sorted by node."""
    available = np.empty_like(used)
    start = 0
    for stop in range(1, node.shape[0] + 1):
        if stop == node.shape[0] or node[stop] != node[start]:
            own = slice(start, stop)
            share_cpu(capacity[node[start]], demand[own], request[own], limit[own], used[own], available[own])
            start = stop


@kernel
def integrate_shares(
    events: CpuEvents, capacity: Floats, edges_ns: Ints, cell_of_bin_0: Ints, used: Floats, available: Floats
) -> Floats:
    """Add up the results of `share_cpu` over time, for C containers and B bins.

    Returns float64[K]: by how much the demands, within their limits, exceed the capacity from each event to the next.

    capacity        : float64[C]    the CPU of each container's node
    edges_ns        : int64[B + 1]  they enclose all events
    cell_of_bin_0   : int64[C]      a container's result for bin b is at this index plus b
    used, available : float64[cells]  outputs, in mCPU * ns
    """
    count = capacity.shape[0]
    # The current DEMAND, REQUEST and LIMIT of each container.
    inputs = np.zeros((LIMIT + 1, count))
    # `running[:size]` lists the containers that run on the current node, and `position` has their indices in it.
    running = np.empty(count, dtype=np.int64)
    position = np.empty(count, dtype=np.int64)
    used_now = np.empty(count)
    available_now = np.empty(count)
    excess = np.zeros(events.at_ns.shape[0])
    size = 0
    for event in range(events.at_ns.shape[0]):
        container = events.container[event]
        kind = events.kind[event]
        if kind == START:
            running[size] = container
            position[container] = size
            size += 1
        elif kind == END:
            # The last container of the list takes the place of the one that ends.
            size -= 1
            running[position[container]] = running[size]
            position[running[size]] = position[container]
        else:
            inputs[kind, container] = events.value[event]
        # While a container runs, the next event is on the same node.
        if size == 0 or events.at_ns[event + 1] == events.at_ns[event]:
            continue

        # The shares stay constant until the next event. Add them to each bin that this interval overlaps.
        on_node = running[:size]
        demand = inputs[DEMAND][on_node]
        request = inputs[REQUEST][on_node]
        limit = inputs[LIMIT][on_node]
        share_cpu(capacity[on_node[0]], demand, request, limit, used_now, available_now)
        excess[event] = -capacity[on_node[0]]
        for k in range(size):
            excess[event] += min(demand[k], limit[k])
        from_ns = events.at_ns[event]
        to_ns = events.at_ns[event + 1]
        time_bin = np.searchsorted(edges_ns, from_ns, side="right") - 1
        while edges_ns[time_bin] < to_ns:
            span_ns = min(to_ns, edges_ns[time_bin + 1]) - max(from_ns, edges_ns[time_bin])
            for k in range(size):
                used[cell_of_bin_0[on_node[k]] + time_bin] += used_now[k] * span_ns
                available[cell_of_bin_0[on_node[k]] + time_bin] += available_now[k] * span_ns
            time_bin += 1
    return excess


@kernel
def integrate_steps(
    container: Ints, from_ns: Ints, to_ns: Ints, amount: Floats, edges_ns: Ints, cell_of_bin_0: Ints, total: Floats
) -> None:
    """Add K intervals of constant amounts to `total`, in amount * ns. See `integrate_shares` for the cells."""
    for k in range(container.shape[0]):
        time_bin = np.searchsorted(edges_ns, from_ns[k], side="right") - 1
        while from_ns[k] < to_ns[k] and edges_ns[time_bin] < to_ns[k]:
            span_ns = min(to_ns[k], edges_ns[time_bin + 1]) - max(from_ns[k], edges_ns[time_bin])
            total[cell_of_bin_0[container[k]] + time_bin] += amount[k] * span_ns
            time_bin += 1
