"""Independent named random streams derived from one seed."""

from __future__ import annotations

from hashlib import sha256
from struct import unpack_from

import numpy as np

from k8slab.validation import check_integer


class Streams:
    """A factory of random number generators that depend only on the seed and a name.

    Adding a subsystem or a draw does not affect the other streams, and neither does the order of creation.

    >>> streams = Streams(seed=7)
    >>> bool(streams.generator("faults").random() == Streams(seed=7).generator("faults").random())
    True
    """

    def __init__(self, seed: int) -> None:
        check_integer(seed, "seed", 0)
        self.seed = int(seed)

    def sequence(self, name: str) -> np.random.SeedSequence:
        """Return the seed sequence of a stream, whose spawn key is a hash of the name."""
        digest = sha256(name.encode()).digest()
        key = unpack_from("<4I", digest)
        return np.random.SeedSequence(self.seed, spawn_key=key)

    def generator(self, name: str) -> np.random.Generator:
        """Return a new generator at the start of a stream. Keep it: another call restarts the stream."""
        return np.random.default_rng(self.sequence(name))
