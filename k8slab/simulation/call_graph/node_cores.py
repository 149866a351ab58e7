"""The cores of a node that the services can use: what its other pods leave, and at least their share by requests."""

from typing import Final, NamedTuple

import numpy as np

from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.domain.cluster.resources import CPU
from k8slab.simulation.overcommit.container_steps import Containers, Steps, sums_by_group
from k8slab.simulation.overcommit.delivered import capacity_for_pods
lazy from k8slab.simulation.runtime.world import World

# The kubelet gives a pod without a CPU request the weight of this one.
LEAST_MILLI: Final = 2


class NodeCores(NamedTuple):
    """The cores of nodes from some times on. The arrays are [n], sorted by time."""

    at_ns: Ints
    node: Ints
    cores: Floats


def node_cores(world: World, containers: Containers, is_own: Mask, own_requests: Steps) -> NodeCores:
    """Return the changes on the nodes of the containers `is_own`, which are those of the services."""
    state = world.state
    capacity = capacity_for_pods(state, state.schema.index(CPU))
    neighbors = np.flatnonzero(~is_own & np.isin(containers.node, containers.node[is_own]))
    if not len(neighbors):
        order = containers.start_ns[is_own].argsort(kind="stable")
        node = containers.node[is_own][order].astype(np.int64)
        return NodeCores(containers.start_ns[is_own][order], node, np.maximum(capacity[node], LEAST_MILLI) / 1000)

    used = containers.demand(neighbors, CPU).capped(containers.limits(neighbors, CPU))
    requests = own_requests, containers.requests(neighbors, CPU)
    weights = [steps._replace(amount=np.maximum(steps.amount, LEAST_MILLI)) for steps in requests]
    at_ns, node, (used_milli, own_weight, other_weight) = _sums_by_node(containers, [used, *weights])
    share = np.maximum(own_weight, 1) / np.maximum(own_weight + other_weight, 1)
    milli = np.maximum(capacity[node] - used_milli, capacity[node] * share)
    rows = np.flatnonzero(own_weight > 0)
    rows = rows[at_ns[rows].argsort(kind="stable")]
    return NodeCores(at_ns[rows], node[rows], np.maximum(milli[rows], LEAST_MILLI) / 1000)


def _sums_by_node(containers: Containers, functions: list[Steps]) -> tuple[Ints, Ints, list[Ints]]:
    """Return the times and the nodes at which any function changes, and each function's sum on that node then."""
    times_ns, nodes, changes = [], [], []
    for steps in functions:
        # A step adds its amount when it begins, and subtracts it when it ends. Whole mCPU keep the sums exact.
        amount = np.rint(steps.amount).astype(np.int64)
        times_ns.append(np.append(steps.at_ns, steps.ends_ns(containers.end_ns)))
        nodes.append(np.tile(containers.node[steps.container], 2))
        changes.append(np.append(amount, -amount))
    at_ns = np.concatenate(times_ns)
    node = np.concatenate(nodes, dtype=np.int64)
    order = np.lexsort((at_ns, node))
    at_ns = at_ns[order]
    node = node[order]
    change = np.concatenate(changes)[order]
    function = np.repeat(np.arange(len(functions)), [len(part) for part in changes])[order]
    is_last_at_time = (np.diff(at_ns, append=-1) != 0) | (np.diff(node, append=-1) != 0)
    sums = [sums_by_group(node, change * (function == number))[is_last_at_time] for number in range(len(functions))]
    return at_ns[is_last_at_time], node[is_last_at_time], sums
