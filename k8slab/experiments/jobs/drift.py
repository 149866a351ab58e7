"""Detect a load that drifts from block to block.

Samples treat the blocks of a trace as independent. That holds for busy and quiet days in random order, and for a daily
cycle. It fails if each block starts at the level at which the block before it ended: the trace then shows only a few of
the levels that the load can take, and its samples mix them.

The test is a Bayes factor on the sums of each quarter of a block. It compares an autoregressive level with two models
under which resampling is valid: a steady level, and an independent level for each block.
"""

from functools import lru_cache
from typing import Final, NamedTuple

import numpy as np

from k8slab.datasets.traces.resampling import Blocks, work_seconds
from k8slab.domain.arrays import Floats

# Each block is cut into this many parts.
_PARTS: Final = 4
# The correlation time of the drift, in blocks.
_MEMORY: Final = 3
# The variances of the level that each model considers, as multiples of the variance of Poisson arrivals.
_VARIANCES: Final = np.geomspace(0.1, 100, 16)
# The limit is slightly below 0, because a missed drift gives a wrong interval, and a false one only a warning.
_LEAST_LOG_FACTOR: Final = -0.1
# The time of a decomposition is cubic in its size, so a long trace is examined in segments of at most so many blocks.
_SEGMENT_BLOCKS: Final = 40


class _Spectrum(NamedTuple):
    """The eigendecomposition of a model's covariance, without the mean of each part of a block.

    values  : float64[K]                  the variance of the level along each eigenvector
    vectors : float64[blocks * parts, K]  the eigenvectors
    """

    values: Floats
    vectors: Floats

    def log_likelihoods(self, sums: Floats, variances: Floats) -> Floats:
        """Return the log-likelihood of standardized sums for each variance of the level, up to a constant."""
        # Along the eigenvectors, the sums are independent and normal. `totals`, float64[variances, K], has their
        # variances: 1 for the noise of the arrivals, plus the variance of the level.
        totals = 1 + variances[:, None] * self.values
        return np.asarray(-0.5 * (np.log(totals) + (sums @ self.vectors) ** 2 / totals).sum(axis=1))


class _Models(NamedTuple):
    """A level that drifts, and a level that is independent in each block."""

    drifting: _Spectrum
    independent: _Spectrum


def load_drifts(blocks: Blocks) -> bool:
    """Return whether the number or the size of the jobs may drift over the blocks of a trace."""
    # The submit time of each job, in blocks. The jobs after the last complete block are not used.
    position = (blocks.trace.jobs["submit_s"].to_numpy() - blocks.start_s) / blocks.length_s
    is_used = position < blocks.count
    position = position[is_used]
    # Each series has one value per job: 1 to count the jobs, and the deviation of the size for CPUs and for GPUs.
    series = [np.ones(len(position))]
    for work in work_seconds(blocks.trace).values():
        # The square root keeps a few huge jobs from hiding a change in all others.
        sizes = np.sqrt(work[is_used])
        if np.ptp(sizes) > 0:
            series.append(sizes - sizes.mean())
    factors = (_log_bayes_factor(_standardized_sums(position, values, blocks.count)) for values in series)
    return any(factor > _LEAST_LOG_FACTOR for factor in factors)


def _standardized_sums(position: Floats, values: Floats, count: int) -> Floats:
    """Return the sum of `values` in each part of each block, in standard errors, as float64[count, parts].

    position : float64[jobs]  the submit time of each job, in blocks
    """
    part = (position * _PARTS).astype(np.int64)
    sums = np.bincount(part, values, count * _PARTS).reshape(count, _PARTS)
    # With Poisson arrivals, the variance of a sum of values is the expected sum of their squares.
    variances = np.bincount(part, values**2, count * _PARTS).reshape(count, _PARTS).mean(axis=0)
    return np.asarray(sums / np.sqrt(np.where(variances > 0, variances, 1)))


def _log_bayes_factor(sums: Floats) -> float:
    """Return the logarithm of the evidence for a drift, against a steady or an independent level at equal odds."""
    # The log-likelihood of each model, for each variance of the level. A steady level has the variance 0.
    drifting = np.zeros(len(_VARIANCES))
    independent = np.zeros(len(_VARIANCES))
    steady = 0.0
    for segment in np.array_split(sums, -(-len(sums) // _SEGMENT_BLOCKS)):
        models = _models(len(segment))
        drifting += models.drifting.log_likelihoods(segment.ravel(), _VARIANCES)
        independent += models.independent.log_likelihoods(segment.ravel(), _VARIANCES)
        steady += models.independent.log_likelihoods(segment.ravel(), np.zeros(1))[0]
    # Average each model over its variances, and the two valid models with each other.
    return _log_mean(drifting) - _log_mean(np.array([steady, _log_mean(independent)]))


def _log_mean(logarithms: Floats) -> float:
    """Return the logarithm of the mean of some numbers, given their logarithms."""
    return float(np.logaddexp.reduce(logarithms) - np.log(len(logarithms)))


@lru_cache(maxsize=_SEGMENT_BLOCKS)
def _models(count: int) -> _Models:
    """Return both models for a segment of `count` blocks."""
    times = np.arange(count * _PARTS) / _PARTS  # The start of each part, in blocks.
    # A cycle within the blocks is no drift, so only the contrasts between blocks count. The eigenvectors of the
    # centering matrix, without the first and constant one, are an orthonormal basis of these contrasts.
    centering = np.eye(count) - 1 / count
    _, eigenvectors = np.linalg.eigh(centering)
    between_blocks = eigenvectors[:, 1:]
    # The same contrasts for each of the parts of a block.
    contrasts = np.kron(between_blocks, np.eye(_PARTS))

    def spectrum(covariance: Floats) -> _Spectrum:
        values, vectors = np.linalg.eigh(contrasts.T @ covariance @ contrasts)
        return _Spectrum(values, contrasts @ vectors)

    # With a drift, the correlation of two parts decays with their distance. With independent levels, it is 1 within a
    # block and 0 between blocks.
    distance = np.abs(times[:, None] - times)
    block = times // 1
    is_same_block = block[:, None] == block
    return _Models(
        drifting=spectrum(np.exp(-distance / _MEMORY)), independent=spectrum(is_same_block.astype(np.float64))
    )
