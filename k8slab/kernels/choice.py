"""Finding the highest score, and breaking ties: by the lowest row, or by a random number keyed by the pod."""

import numpy as np

from k8slab.kernels._numba.jit import inlined_kernel, kernel, no_refcount_kernel
from k8slab.kernels.arrays import Floats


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
def seed_for_retry(seed: np.uint64, retries: int) -> np.uint64:
    """Return a seed for `draw01` that differs for each number of retries. Without any, it is `seed` itself."""
    return np.uint64(draw01(seed, -1 - retries) * 2.0**53) if retries else np.uint64(seed)


@no_refcount_kernel
def count_above(total: Floats, threshold: float) -> int:
    """Count the totals that exceed `threshold` or are NaN."""
    count = 0
    for i in range(total.shape[0]):
        count += not total[i] <= threshold
    return count


@no_refcount_kernel
def highest(total: Floats) -> float:
    """Return the maximum of some values, of which none is NaN."""
    # Only a maximum of integers compiles to vector instructions.
    best = _flip_negative(np.float64(-np.inf).view(np.int64))
    for i in range(total.shape[0]):
        best = max(best, _flip_negative(np.float64(total[i]).view(np.int64)))
    return float(np.int64(_flip_negative(best)).view(np.float64))


@inlined_kernel
def _flip_negative(bits: np.int64) -> np.int64:
    """Map the bits of a float to an integer that sorts like the float, or back."""
    return bits ^ ((bits >> 63) & 0x7FFF_FFFF_FFFF_FFFF)


@no_refcount_kernel
def find_tied(total: Floats, best: float, rank: int) -> int:
    """Return the row with this rank among the rows whose total is `best`, or -1."""
    for i in range(total.shape[0]):
        if total[i] == best:
            if rank == 0:
                return i
            rank -= 1
    return -1
