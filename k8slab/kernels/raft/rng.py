"""A sequential random number generator for the Raft kernels."""

import numpy as np

from k8slab.kernels._numba.jit import no_refcount_kernel
from k8slab.kernels.choice import mix


@no_refcount_kernel
def uniform(rng):
    """Advance `rng` (uint64[1]) and return a value in [0, 1). SplitMix64 (Steele, Lea, Flood, OOPSLA 2014)."""
    rng[0] += np.uint64(0x9E3779B97F4A7C15)
    return float(mix(rng[0]) >> np.uint64(11)) * 2.0**-53
