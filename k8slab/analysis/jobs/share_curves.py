"""The data of the plot of tenant shares. Saved runs keep it in place of the simulation state."""

from typing import Final, NamedTuple

import numpy as np

from k8slab.analysis.jobs.job_frames import bin_edges, busy_window, tenant_shares
from k8slab.analysis.jobs.outcomes import JobOutcomes

_BINS: Final = 120
_MAX_TENANTS: Final = 6


class ShareCurves(NamedTuple):
    """The dominant share of the tenants, in percent of the cluster, as means per time bin.

    Attributes
    ----------
    edges_ns : list of int
        The edges of the bins.
    largest : list of (str, list of float)
        The name and the shares of each of the largest tenants.
    others : int
        The number of other tenants.
    others_percent : list of float
        The sum of their shares.
    """

    edges_ns: list[int]
    largest: list[tuple[str, list[float]]]
    others: int
    others_percent: list[float]


def share_curves(outcomes: JobOutcomes) -> ShareCurves:
    """Compute the curves over the time in which the cluster had jobs."""
    edges_ns = bin_edges(busy_window(outcomes), _BINS)
    percent, names = 100 * tenant_shares(outcomes, edges_ns), list(outcomes.table.tenants)
    order = np.argsort(-percent.sum(axis=1), kind="stable")
    largest = [(names[tenant], percent[tenant].tolist()) for tenant in order[:_MAX_TENANTS].tolist()]
    others = order[_MAX_TENANTS:]
    return ShareCurves(edges_ns.tolist(), largest, len(others), percent[others].sum(axis=0).tolist())
