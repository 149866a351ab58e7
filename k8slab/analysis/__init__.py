"""Analysis of results: tidy frames, plots and reports.

Importing this package loads neither matplotlib nor jinja2. The plot and report modules load them.
"""

from k8slab._lazy import lazy_getattr
from k8slab.analysis.frames import FRAMES, Column, check_frame, describe
from k8slab.analysis.utilization import (
    imbalance_percent,
    stranded,
    utilization,
    utilization_over_time,
    utilization_quantiles,
)

__all__ = [
    "FRAMES",
    "Column",
    "check_frame",
    "describe",
    "imbalance_percent",
    "stranded",
    "utilization",
    "utilization_over_time",
    "utilization_quantiles",
]
__getattr__ = lazy_getattr(__name__)
