"""The tree of waiting jobs finds what a linear scan finds."""

import numpy as np

from k8slab.kernels.jobs.waiting_tree import insert, next_waiting, remove


def test_search_equals_a_linear_scan():
    rng, tree, waiting = np.random.default_rng(0), np.zeros((64, 4), dtype=np.int64), {}
    for _ in range(1000):
        position = int(rng.integers(30))
        if waiting.pop(position, None) is None:
            waiting[position] = rng.integers(0, 9, 2), int(rng.integers(9)), 1 << int(rng.integers(3))
            insert(tree, position, *waiting[position])
        else:
            remove(tree, position)
        start, window_ns, (free, spare) = int(rng.integers(33)), int(rng.integers(9)), rng.integers(0, 9, (2, 2))
        shapes, spare_shapes = rng.integers(8, size=2).tolist()
        expected = [
            position
            for position, (total, estimate_ns, bit) in waiting.items()
            if position >= start and bit & shapes and (total <= free).all()
            if estimate_ns <= window_ns or (bit & spare_shapes and (total <= spare).all())
        ]
        assert next_waiting(tree, start, free, spare, window_ns, shapes, spare_shapes) == min(expected, default=-1)
