"""Run the local search of `kernels.bin_packing.search`, starting from the best heuristic."""

import functools
import math
import time
from collections.abc import Callable
from typing import Final

import numpy as np

from k8slab.domain.arrays import Ints
from k8slab.kernels.bin_packing import search as kernels
from k8slab.policies.bin_packing.heuristics import FIRST_FIT, HEURISTICS, run_heuristic
from k8slab.policies.bin_packing.instance import Instance
from k8slab.policies.bin_packing.lower_bounds import quick_bounds

_MAX_STRIDE: Final = 128
_ITERATIONS_PER_CALL: Final = 200
# dot and l2-gap compare every item with every class. Beyond this product, their time is better spent on the search.
_MAX_COMPARISONS: Final = 10**8


def search(
    instance: Instance, seed: int, deadline: float, iterations: float, report: Callable[[int], None]
) -> tuple[Ints, int]:
    """Return the best assignment found, and the number of iterations.

    The search ends at a lower bound, after `iterations`, or when `time.perf_counter()` passes the deadline. `report`
    is called periodically with the iterations so far.
    """
    assignment = _best_heuristic(instance, deadline)
    if time.perf_counter() > deadline:
        return assignment, 0
    target = max(quick_bounds(instance).values())
    state, bins, done = _new_state(instance, assignment, seed), int(assignment.max()) + 1, 0
    while bins > target and done < iterations and time.perf_counter() < deadline:
        bins = kernels.search(state, int(min(_ITERATIONS_PER_CALL, iterations - done)), target)
        done = int(state.counters[kernels.ITERATION])
        report(done)
    return state.best, done


@functools.cache
def load_kernels() -> None:
    """Compile or load everything that a search uses, so that this does not count toward its time limit."""
    for capacity in ([10, 10], [2**40 + 1, 2**40 + 3]):  # the second needs the floating-point kernels
        instance = Instance.of(np.array([[4, 4], [7, 7]]), np.array(capacity))
        state = _new_state(instance, _best_heuristic(instance, math.inf), 0)
        kernels.search(state, 0, max(quick_bounds(instance).values()))


def _best_heuristic(instance: Instance, deadline: float) -> Ints:
    """Run the heuristics until the deadline. The first one always finishes."""
    best = run_heuristic(instance, "ffd-l2")
    assert best is not None
    is_small = len(instance) * len(instance.sizes) <= _MAX_COMPARISONS
    for name in HEURISTICS if is_small else FIRST_FIT:
        other = None if name == "ffd-l2" else run_heuristic(instance, name, deadline)
        if other is not None and other.max() < best.max():
            best = other
    return best


def _new_state(instance: Instance, assignment: Ints, seed: int) -> kernels.SearchState:
    """Set up a search from a solution without empty bins."""
    sizes, empty, guards = instance.words
    items, bins = len(instance), int(assignment.max()) + 1
    per_bin = math.ceil(items / bins) + 1
    stride = min(1 + per_bin * (per_bin + 1) // 2, _MAX_STRIDE)
    entries = -(-bins * stride // kernels.BLOCK) * kernels.BLOCK
    by_class = (instance.shares.mean(axis=1) * kernels.BIN_VOLUME).astype(np.int64) + 1
    volumes = np.append(by_class[instance.classes], 0)

    def zeros(*shape: int) -> Ints:
        return np.zeros(shape, dtype=np.int64)

    state = kernels.SearchState(
        sizes=np.vstack([sizes[instance.classes], zeros(len(empty))]),
        empty=empty,
        guards=guards,
        volumes=volumes,
        weights=volumes.copy(),
        tabu_until=zeros(items + 1),
        following=zeros(items),
        heads=np.full(bins, -1),
        loads=zeros(bins),
        pool=zeros(items),
        members=zeros(items),
        stride=stride,
        room=zeros(len(empty), entries),
        costs=np.full(entries, kernels.UNUSED),
        leaving=zeros(entries, 2),
        counters=np.array([bins, 0, 0]),
        rng=np.random.SeedSequence(seed).generate_state(1, np.uint64).astype(np.uint64),
        best=assignment.copy(),
    )
    kernels.start_search(state)
    return state
