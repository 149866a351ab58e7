"""Vectors packed into 64-bit words, so that one subtraction compares several dimensions.

Each dimension has a bit field that can hold its capacity, and one guard bit above it. Free space is stored with all
guard bits set. Subtracting a size clears a guard bit exactly if the size is too large in that dimension.
"""

import numpy as np

from k8slab.kernels._numba.jit import inlined_kernel
from k8slab.kernels.arrays import Ints

_WORD_BITS = 63  # the sign bit stays clear


def to_words(sizes: Ints, capacity: Ints) -> tuple[Ints, Ints, Ints]:
    """Return the sizes as int64[items, W], the free space of an empty bin as int64[W], and the guards as int64[W].

    sizes : int64[items, dims], at most `capacity`, which is below 2**62
    """
    fields = []
    word = shift = 0
    for amount in capacity.tolist():
        bits = amount.bit_length()
        if shift + bits + 1 > _WORD_BITS:
            word, shift = word + 1, 0
        fields.append((word, shift, bits))
        shift += bits + 1
    packed = np.zeros((len(sizes), word + 1), dtype=np.int64)
    empty, guards = np.zeros((2, word + 1), dtype=np.int64)
    for dim, (word, shift, bits) in enumerate(fields):
        packed[:, word] |= sizes[:, dim] << shift
        empty[word] |= capacity[dim] << shift
        guards[word] |= 1 << (shift + bits)
    return packed, empty | guards, guards


@inlined_kernel
def fits(free: Ints, column: int, sizes: Ints, item: int, guards: Ints) -> bool:
    """Return whether sizes[item] fits into free[:, column]. free : int64[W, N]; sizes : int64[items, W]"""
    missing = 0
    for word in range(len(guards)):
        missing |= ~(free[word, column] - sizes[item, word]) & guards[word]
    return missing == 0
