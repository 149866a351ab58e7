"""First-fit kernels that pack pods onto new nodes and simulate the drain of existing nodes.

Shapes: N nodes, C pod classes, R resources. Only filters that depend on a single node are supported. Amounts are exact
int64. Nodes are tried in row order, so results are deterministic.
"""

import numpy as np

from k8slab.kernels._numba.jit import kernel


@kernel
def _fits(request, c, free, node):
    """Return whether a pod of class c fits. The node may be overcommitted on resources not requested."""
    fits = True
    for r in range(request.shape[1]):
        fits = fits and (request[c, r] <= 0 or request[c, r] <= free[node, r])
    return fits


@kernel
def _charge(request, c, free, node, sign):
    for r in range(request.shape[1]):
        free[node, r] -= sign * request[c, r]


@kernel
def pack_new(group_class, group_count, request, allowed, available, max_nodes, placed, taken):
    """Pack pods onto new nodes of one template by first-fit decreasing. Return the number of nodes used.

    group_class : int32[G]     class of each group of equivalent pods, in packing order
    group_count : int64[G]
    request     : int64[C, R]
    allowed     : bool[C]      whether the class may use the template
    available   : int64[R]     free capacity of an empty node
    max_nodes   : maximum number of nodes to add
    placed      : int64[G]     output: pods placed from each group
    taken       : int64[R]     output: their total request

    Implements `domain.node_autoscaling.cluster_autoscaler.estimator`. A group's pods first go round the nodes
    already added, each search starting after the last match, and the rest go to new nodes. A new node that receives no
    pod is kept, and no further node is added while it is empty.
    """
    free = np.empty((max_nodes, available.shape[0]), dtype=np.int64)
    empty = np.ones(max_nodes, dtype=np.bool_)
    added = used = start = 0
    stop = False
    taken[:] = 0
    for g in range(group_class.shape[0]):
        c, remaining = group_class[g], group_count[g]
        misses = 0
        while remaining > 0 and misses < added and allowed[c]:
            node = (start + misses) % added
            if _fits(request, c, free, node):
                _charge(request, c, free, node, 1)
                used += 1 if empty[node] else 0
                empty[node] = False
                remaining -= 1
                start = node + 1
                misses = 0
            else:
                misses += 1
        while remaining > 0 and not stop:
            if added and empty[added - 1]:
                break  # Another empty node would reject the pod too.
            if added == max_nodes:
                stop = True
                break
            # Copy by element: for a slice assignment numba also compiles the shape error message, which takes 5 s.
            for r in range(available.shape[0]):
                free[added, r] = available[r]
            added += 1
            node = added - 1
            while remaining > 0 and allowed[c] and _fits(request, c, free, node):
                _charge(request, c, free, node, 1)
                used += 1 if empty[node] else 0
                empty[node] = False
                remaining -= 1
        placed[g] = group_count[g] - remaining
        for r in range(available.shape[0]):
            taken[r] += placed[g] * request[c, r]
    return used


@kernel
def _drain_node(node, head, next_pod, pod_class, request, allowed, free, is_open, destination):
    """Move all pods of a node to other nodes and return -1, or undo and return the pod that does not fit.

    destination : int64[P]  output: new node of each pod
    """
    pod = head[node]
    while pod >= 0:
        c, destination[pod] = pod_class[pod], -1
        for other in range(free.shape[0]):
            if other != node and is_open[other] and allowed[c, other] and _fits(request, c, free, other):
                destination[pod] = other
                _charge(request, c, free, other, 1)
                break
        if destination[pod] < 0:
            moved = head[node]
            while moved != pod:
                _charge(request, pod_class[moved], free, destination[moved], -1)
                moved = next_pod[moved]
            return pod
        pod = next_pod[pod]
    return -1


@kernel
def simulate_each_drain(nodes, head, next_pod, pod_class, request, allowed, free, is_open, target, unplaced):
    """Simulate the drain of each node independently.

    nodes     : int64[K]
    head      : int64[N]       first pod to move from each node, or -1
    next_pod  : int64[P]       next pod on the same node, or -1
    pod_class : int32[P]
    request   : int64[C, R]
    allowed   : bool[C, >= N]  whether the class passes the node's static filters
    free      : int64[N, R]    restored before the kernel returns
    is_open   : bool[N]        whether the node is schedulable
    target    : int64[P]       output: new node of each pod on a removable node; other entries are unchanged
    unplaced  : int64[K]       output: the first pod that does not fit, or -1 if the node is removable
    """
    destination = np.empty(target.shape[0], dtype=np.int64)
    for k in range(nodes.shape[0]):
        node = nodes[k]
        unplaced[k] = _drain_node(node, head, next_pod, pod_class, request, allowed, free, is_open, destination)
        pod = head[node]
        while unplaced[k] < 0 and pod >= 0:
            target[pod] = destination[pod]
            _charge(request, pod_class[pod], free, target[pod], -1)
            pod = next_pod[pod]


@kernel
def link_pods_by_node(pods, nodes, head, last, next_pod):
    """Build linked lists of `pods` by `nodes`, both int64[n], in input order. The outputs are -1 on entry."""
    for i in range(pods.shape[0]):
        pod, node = pods[i], nodes[i]
        if head[node] < 0:
            head[node] = pod
        else:
            next_pod[last[node]] = pod
        last[node] = pod
