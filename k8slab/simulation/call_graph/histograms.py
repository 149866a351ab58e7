"""Histograms of response times, from which percentiles are read. Their size does not depend on the requests."""

from typing import NamedTuple

import numpy as np

from k8slab.domain.arrays import Floats, Ints
from k8slab.kernels.call_graph.records import BUCKET_COUNT


class Histograms(NamedTuple):
    """The buckets that are not empty in `row_count` histograms, sorted by row and time.

    row, bucket, count    : int64[n]
    shortest_s, longest_s : float64[n]  the times in each bucket lie between these
    """

    row_count: int
    row: Ints
    bucket: Ints
    count: Ints  # type: ignore[assignment]
    shortest_s: Floats
    longest_s: Floats

    @classmethod
    def of(cls, counts: Ints, bounds_s: Floats) -> Histograms:
        """Copy the buckets from arrays like `Graph.bucket_counts` and `Graph.bucket_bounds_s`."""
        cells = np.flatnonzero(counts != 0)
        row, bucket = np.divmod(cells, BUCKET_COUNT)
        shortest_s, longest_s = bounds_s.reshape(-1, 2)[cells].T
        return cls(len(counts), row, bucket, counts.ravel()[cells], shortest_s, longest_s)

    def of_rows(self, rows: slice) -> Histograms:
        """Return some consecutive histograms."""
        first_row, end_row, _ = rows.indices(self.row_count)
        kept = slice(*self.row.searchsorted([first_row, end_row]))
        return Histograms(
            row_count=end_row - first_row,
            row=self.row[kept] - first_row,
            bucket=self.bucket[kept],
            count=self.count[kept],
            shortest_s=self.shortest_s[kept],
            longest_s=self.longest_s[kept],
        )

    def quantiles_s(self, level: float) -> Floats:
        """Return float64[row_count]: a quantile of each histogram, or NaN for an empty one."""
        totals = np.bincount(self.row, self.count, self.row_count)
        has_times = totals > 0
        # Number the times of all rows from 0, so that one search serves them all.
        ends = self.count.cumsum()
        rank = (totals.cumsum() - totals + level * totals)[has_times]
        found = ends.searchsorted(rank)
        # The times are taken to be evenly spread within their bucket.
        share_above = (ends[found] - rank) / self.count[found]
        quantiles_s = np.full(self.row_count, np.nan)
        quantiles_s[has_times] = self.longest_s[found] - share_above * (self.longest_s - self.shortest_s)[found]
        return quantiles_s


class HistogramSums:
    """Adds up histograms."""

    def __init__(self, row_count: int) -> None:
        self._counts = np.zeros((row_count, BUCKET_COUNT), dtype=np.int64)
        self._bounds_s = np.full((row_count, BUCKET_COUNT, 2), [np.inf, 0.0])

    def add(self, histograms: Histograms, targets: Ints, sign: int = 1) -> None:
        """Add each histogram to the row that `targets` gives it. The sign -1 subtracts them."""
        cells = targets[histograms.row] * BUCKET_COUNT + histograms.bucket
        np.add.at(self._counts.ravel(), cells, sign * histograms.count)
        np.minimum.at(self._bounds_s.ravel(), 2 * cells, histograms.shortest_s)
        np.maximum.at(self._bounds_s.ravel(), 2 * cells + 1, histograms.longest_s)

    def histograms(self) -> Histograms:
        """Return the sums."""
        return Histograms.of(self._counts, self._bounds_s)
