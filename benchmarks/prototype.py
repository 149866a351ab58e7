"""A minimal max-tree scheduler, which serves as a machine-independent yardstick for `schedule()`.

Each leaf holds one node's integer scores for all request classes, and each inner row the maximum of eight children.
It checks only CPU and memory and breaks ties by the lowest row, so its placements differ from those of `schedule()`.
"""

from collections.abc import Callable

import numpy as np
from numba import njit

from k8slab import Cluster, Workload

FANOUT = 8


def prototype(cluster: Cluster, workload: Workload) -> Callable[[], np.ndarray]:
    """Return a function that computes int64[P], the node of each pod."""
    requests, classes = np.unique(workload.requests[:, :2], axis=0, return_inverse=True)
    demand, capacity = np.ascontiguousarray(requests.T.astype(float)), cluster.allocatable[:2].astype(float)
    return lambda: _place(classes.ravel().astype(np.int64), demand, capacity)


@njit
def _score(row, free0, free1, cap0, cap1, demand):
    for c in range(row.shape[0]):
        left0, left1 = free0 - demand[0, c], free1 - demand[1, c]
        use = np.floor((np.floor(left0 * 100.0 / cap0) + np.floor(left1 * 100.0 / cap1)) * 0.5)
        difference = abs((cap0 - left0) / cap0 - (cap1 - left1) / cap1)
        score = use + np.floor((1.0 - difference * 0.5) * 100.0) + 1.0
        row[c] = np.int16(score) if (left0 >= 0.0) and (left1 >= 0.0) else np.int16(0)


@njit
def _place(pod_class, demand, capacity):
    nodes, classes, free = capacity.shape[1], demand.shape[1], capacity.copy()
    sizes = [nodes]
    while sizes[-1] > 1:
        sizes.append((sizes[-1] + FANOUT - 1) // FANOUT)
    levels = [np.zeros((-(-size // FANOUT) * FANOUT, classes), np.int16) for size in sizes]
    for node in range(nodes):
        _score(levels[0][node], free[0, node], free[1, node], capacity[0, node], capacity[1, node], demand)
    for level in range(1, len(sizes)):
        for row in range(sizes[level]):
            for k in range(FANOUT):
                for c in range(classes):
                    levels[level][row, c] = max(levels[level][row, c], levels[level - 1][row * FANOUT + k, c])
    chosen, maxima = np.full(pod_class.shape[0], -1), np.zeros(classes, np.int16)
    for pod in range(pod_class.shape[0]):
        c, node = pod_class[pod], 0
        best = levels[-1][0, c]
        if best == 0:
            continue
        for level in range(len(sizes) - 2, -1, -1):
            node *= FANOUT
            while levels[level][node, c] != best:
                node += 1
        chosen[pod] = node
        free[0, node] -= demand[0, c]
        free[1, node] -= demand[1, c]
        _score(levels[0][node], free[0, node], free[1, node], capacity[0, node], capacity[1, node], demand)
        for level in range(1, len(sizes)):
            node //= FANOUT
            above, below = levels[level][node], levels[level - 1]
            for c in range(classes):
                maxima[c] = below[node * FANOUT, c]
            for k in range(1, FANOUT):
                row = below[node * FANOUT + k]
                for c in range(classes):
                    maxima[c] = max(maxima[c], row[c])
            same = True
            for c in range(classes):
                same = same & (maxima[c] == above[c])
            if same:
                break
            for c in range(classes):
                above[c] = maxima[c]
    return chosen
