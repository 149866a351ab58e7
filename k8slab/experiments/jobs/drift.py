"""Detect a load that drifts from block to block.

Samples treat the blocks of a trace as independent. That holds for busy and quiet days in random order, and for a daily
cycle. It fails if each block starts at the level at which the block before it ended: the trace then shows only a few of
the levels that the load can take, and its samples mix them.
"""

from __future__ import annotations

from typing import Final

import numpy as np

from k8slab.datasets.traces.resampling import Blocks, work_seconds
from k8slab.domain.arrays import Floats, Ints

# The ends of blocks and the starts of the next blocks must have this correlation.
_LEAST_CORRELATION: Final = 0.2
# Their covariance must also exceed that of independent jobs by this many standard errors.
_LEAST_ERRORS: Final = 1.5


def load_drifts(blocks: Blocks) -> bool:
    """Return whether the number or the size of the jobs drifts over the blocks of a trace."""
    position = (blocks.trace.jobs["submit_s"].to_numpy() - blocks.start_s) / blocks.length_s
    is_used = position < blocks.count
    position = position[is_used]
    if _carries_over(position, np.ones(len(position)), blocks.count):
        return True
    for work in work_seconds(blocks.trace).values():
        # The square root keeps a few huge jobs from hiding a change in all others.
        sizes = np.sqrt(work[is_used])
        if np.ptp(sizes) > 0 and _carries_over(position, sizes - sizes.mean(), blocks.count):
            return True
    return False


def _carries_over(position: Floats, values: Floats, count: int) -> bool:
    """Return whether the sum of `values` late in a block predicts the sum early in the next block.

    position : float64[jobs]  the submit time of each job, in blocks
    """
    block = position.astype(np.int64)
    lateness = position - block
    ends = _deviations(block, values * lateness, count)
    starts = _deviations(block, values * (1 - lateness), count)
    spread = ends.std() * starts.std()
    # Subtracting the means gives independent blocks a correlation of -1 / count, which is added back.
    covariance = np.mean(ends[:-1] * starts[1:]) + spread / count
    # With Poisson arrivals, the variance of a sum of values is the expected sum of their squares.
    noise = np.linalg.norm(values * lateness) * np.linalg.norm(values * (1 - lateness)) / count
    return bool(covariance > max(_LEAST_CORRELATION * spread, _LEAST_ERRORS * noise / np.sqrt(count - 1)))


def _deviations(block: Ints, values: Floats, count: int) -> Floats:
    sums = np.bincount(block, values, count)
    return np.asarray(sums - sums.mean())
