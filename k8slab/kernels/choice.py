"""Tie-breaking among the highest-scoring nodes: the lowest row, or a random row keyed by the pod."""

from __future__ import annotations

import numpy as np

from k8slab.kernels._numba.jit import kernel


@kernel
def mix(x):
    """Apply the splitmix64 finalizer, a bit-mixing bijection (Steele, Lea and Flood, OOPSLA 2014)."""
    x ^= x >> np.uint64(30)
    x *= np.uint64(0xBF58476D1CE4E5B9)
    x ^= x >> np.uint64(27)
    x *= np.uint64(0x94D049BB133111EB)
    x ^= x >> np.uint64(31)
    return x


@kernel
def draw01(seed, pod_row):
    """Return a random number in [0, 1) that depends only on the seed and the pod.

    Earlier draws have no effect, so two policies with the same seed draw the same number for the same pod.
    """
    golden = np.uint64(0x9E3779B97F4A7C15)
    x = mix(mix(np.uint64(seed) + golden) + golden * (np.uint64(pod_row) + np.uint64(1)))
    return np.float64(x >> np.uint64(11)) * 2.0**-53


@kernel
def select_lowest(score, feasible):
    """Return the lowest feasible row with the highest score, or -1 if there is none. score : float64[N]"""
    best = -np.inf
    row = -1
    for i in range(score.shape[0]):
        if feasible[i] and score[i] > best:
            best = score[i]
            row = i
    return row


@kernel
def select_random(score, feasible, seed, pod_row):
    """Return a uniformly random feasible row with the highest score, or -1 if there is none."""
    best = -np.inf
    ties = 0
    for i in range(score.shape[0]):
        if feasible[i] and score[i] > best:
            best = score[i]
            ties = 1
        elif feasible[i] and score[i] == best:
            ties += 1
    skip = int(draw01(seed, pod_row) * ties)
    for i in range(score.shape[0]):
        if feasible[i] and score[i] == best:
            if skip == 0:
                return i
            skip -= 1
    return -1
