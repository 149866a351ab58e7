"""Counter-based random numbers: each draw is a pure function of a seed and a key."""

import numpy as np

from k8slab.kernels._numba.jit import inlined_kernel, no_refcount_kernel

GOLDEN = np.uint64(0x9E3779B97F4A7C15)
FIRST, SECOND = np.uint64(0xBF58476D1CE4E5B9), np.uint64(0x94D049BB133111EB)


@inlined_kernel
def mixed(seed: np.uint64, key: int) -> np.uint64:
    """Derive a seed from a seed and a key, with the splitmix64 mixer (Steele, Lea and Flood, OOPSLA 2014)."""
    state = (seed ^ np.uint64(key)) + GOLDEN
    state = (state ^ (state >> np.uint64(30))) * FIRST
    state = (state ^ (state >> np.uint64(27))) * SECOND
    return state ^ (state >> np.uint64(31))


@inlined_kernel
def as_fraction(seed: np.uint64) -> float:
    """Turn the result of `mixed` into a number in (0, 1)."""
    return float((np.float64(seed >> np.uint64(11)) + 0.5) / 2.0**53)


@no_refcount_kernel
def uniform(seed, rows, attempts, drawn):
    """Draw a number in (0, 1) for each row and attempt.

    seed           : uint64
    rows, attempts : int64[n]
    drawn          : float64[n]  output
    """
    for i in range(rows.shape[0]):
        drawn[i] = as_fraction(mixed(mixed(seed, rows[i]), attempts[i]))


@no_refcount_kernel
def find_faulted(after_ns, rows, start_ns, end_ns, indices):
    """Find the containers that a fault hits before they end, and return their number.

    after_ns               : int64[P]  the time from container start to the fault, or NEVER
    rows, start_ns, end_ns : int64[n]
    indices                : int64[n]  output: indices into `rows`
    """
    count = 0
    for i in range(rows.shape[0]):
        if after_ns[rows[i]] < end_ns[i] - start_ns[i]:
            indices[count] = i
            count += 1
    return count
