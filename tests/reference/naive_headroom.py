"""The headroom of nodes and the peaks of loads, computed from scratch."""

import numpy as np


def free(capacity, pod_node, charges):
    """Return each node's capacity less the charges of its pods."""
    left = capacity.copy()
    for node, charge in zip(pod_node, charges, strict=True):
        if node >= 0:
            left[node] -= charge
    return left


def negative_entries(free):
    """Return the number of negative entries for CPU and for memory."""
    return [int((free[:, :2] < 0).sum()), int((free[:, 2:] < 0).sum())]


def peak(load, from_s, until_s):
    """Return the highest value of a load at any whole second of a span."""
    return int(load.at(np.arange(from_s, until_s) * 10**9).max())


def largest_share(peak, ready_ns, from_ns):
    """Return the most that one of some pods gets of a constant load, from a time on."""
    times = [max(at_ns, from_ns) for at_ns in ready_ns]
    return max((peak // sum(ready <= at_ns for ready in ready_ns) for at_ns in times), default=0)
