"""The six constructive heuristics. Each returns the bin of every item."""

import math
import time
from typing import Final

import numpy as np

from k8slab.domain.arrays import Ints
from k8slab.kernels.bin_packing import heuristics as kernels
from k8slab.policies.bin_packing.instance import Instance

FIRST_FIT: Final = ("ff", "ffd-l1", "ffd-l2", "ffd-linf")
HEURISTICS: Final = (*FIRST_FIT, "dot", "l2-gap")
# Kernels return after this much work, so that Python can handle Ctrl-C and deadlines.
_ITEMS_PER_CALL: Final = 2**13
_COMPARISONS_PER_CALL: Final = 2**21


def run_heuristic(instance: Instance, name: str, deadline: float = math.inf) -> Ints | None:
    """Return the bin of each item, or None if `time.perf_counter()` passes the deadline first."""
    if name in FIRST_FIT:
        return _first_fit(instance, _order(instance, name), deadline)
    return _fill_bins(instance, name == "l2-gap", deadline)


def _order(instance: Instance, name: str) -> Ints:
    """Sort by decreasing size. The keys are exact, because ties matter."""
    if name == "ff":
        return np.arange(len(instance))
    scaled, _ = instance.scaled(2 if name == "ffd-l2" else 1)
    keys = scaled.max(axis=1) if name == "ffd-linf" else (scaled**2 if name == "ffd-l2" else scaled).sum(axis=1)
    return np.argsort(-keys[instance.classes], kind="stable")


def _first_fit(instance: Instance, order: Ints, deadline: float) -> Ints | None:
    sizes, empty, guards = instance.words
    free = np.repeat(empty[:, None], (len(order) // kernels.BLOCK + 1) * kernels.BLOCK, axis=1)
    classes, starts, bins = instance.classes[order], np.zeros(len(sizes), dtype=np.int64), np.empty_like(order)
    for first in range(0, len(order), _ITEMS_PER_CALL):
        if time.perf_counter() > deadline:
            return None
        part = slice(first, first + _ITEMS_PER_CALL)
        kernels.first_fit(sizes, guards, classes[part], free, starts, bins[part])
    assignment = np.empty_like(bins)
    assignment[order] = bins
    return assignment


def _fill_bins(instance: Instance, by_gap: bool, deadline: float) -> Ints | None:
    shares, common = instance.scaled(2)
    if shares.dtype == object:
        shares, common = instance.shares, 1
    full = np.full(len(instance.capacity), common, dtype=shares.dtype)
    by_class, ends = np.argsort(instance.classes, kind="stable"), np.cumsum(instance.counts)
    heads, following = by_class[ends - instance.counts], np.empty_like(by_class)
    following[by_class] = np.roll(by_class, -1)
    following[by_class[ends - 1]] = -1
    bins, used = np.empty_like(by_class), 0
    while (heads >= 0).any():
        if time.perf_counter() > deadline:
            return None
        used = kernels.fill_bins(
            *instance.words, shares, full, by_gap, heads, following, bins, used, _COMPARISONS_PER_CALL
        )
    return bins
