"""Whether a tighter packing would hold some pods. It is first-fit decreasing, on whole classes of equal pods."""

from typing import Final

import numpy as np

from k8slab.domain.arrays import Ints

# Each class costs one pass over the nodes. Beyond this many, sizes are rounded down to a grid.
_MAX_CLASSES: Final = 32
# The steps of that grid on the largest node.
_GRID_STEPS: Final = 16


def can_pack(capacity: Ints, requests: Ints) -> bool:
    """Return whether pods, int64[P, R], can be packed on empty nodes, int64[R, N].

    If the pods have very many sizes, the smallest count only in the totals, so the answer can be optimistic.
    """
    if (requests.sum(axis=0) > capacity.sum(axis=1)).any():
        return False
    largest = np.maximum(capacity.max(axis=1, initial=0), 1)
    sizes, counts = _classes(requests)
    if len(sizes) > _MAX_CLASSES:
        step = np.maximum(largest // _GRID_STEPS, 1)
        sizes, counts = _classes(requests // step * step)
    free = capacity.copy()
    # Place one class at a time, starting with the class that needs the largest fraction of any resource of a node.
    for row in np.argsort(-(sizes / largest).max(axis=1), kind="stable")[:_MAX_CLASSES].tolist():
        size = sizes[row]
        count = counts.item(row)
        requested = size > 0
        # By node, how many pods of this class fit.
        slots = (free[requested] // size[requested, None]).min(axis=0, initial=count)
        if slots.sum() < count:
            return False
        # Fill the nodes in order: each takes the pods that the earlier nodes have left, up to its slots.
        earlier = np.cumsum(slots) - slots
        free -= size[:, None] * np.clip(count - earlier, 0, slots)
    return True


def can_share_devices(devices: Ints, units: Ints) -> bool:
    """Return whether requests for devices, int64[P], can be packed on devices of these capacities, int64[D]."""
    size = int(devices.max(initial=0))
    if not size:
        return True
    # Split each request into whole devices and a remainder, and pack the devices as nodes with one resource.
    whole = np.full((units // size).sum(), size)
    return can_pack(devices[None, :], np.concatenate([whole, units % size])[:, None])


def _classes(requests: Ints) -> tuple[Ints, Ints]:
    first, counts = equal_rows(requests)
    return requests[first], counts


def equal_rows(rows: Ints) -> tuple[Ints, Ints]:
    """Return the first index and the count of each distinct row, sorted by the last column first.

    This is several times as fast as np.unique along an axis.
    """
    order = np.lexsort(rows.T)
    is_first = np.ones(len(order), dtype=np.bool_)
    is_first[1:] = (rows[order[1:]] != rows[order[:-1]]).any(axis=1)
    first = np.flatnonzero(is_first)
    return order[first], np.diff(first, append=len(order))
