"""The mark on k8slab's own generators. It has its own module, so that `streams` does not load `numpy.random`."""

import numpy as np


class StreamSeed(np.random.SeedSequence):
    """Marks a generator that k8slab has derived from the seed, also in copies and in those spawned from it."""
