"""When a suite calls an autoscaler, relative to the samples of the load.

A real load can rise at any time, so it waits half a period on average for the autoscaler's next call. A recorded load
rises only at its samples, and an autoscaler that ran at those very times would never wait.
"""

from typing import Final

import numpy as np

from k8slab.datasets.suites.loads import ServiceLoad
from k8slab.domain.instants import SECOND_NS
from k8slab.simulation.pod_autoscaling.metrics import RESOLUTION_NS

# One phase is tried for each second of the period, within these limits. The default HPA then keeps its offset of 7 s.
_MIN_PHASES: Final = 10
_MAX_PHASES: Final = 300


def neutral_phase_ns(load: ServiceLoad, period_ns: int) -> int:
    """Return the offset of periodic calls at which the load's rises, weighted by size, wait about half a period."""
    rises = np.diff(load.cpu_milli).clip(min=0)
    # An autoscaler can see a sample from the next scrape on.
    visible_ns = -(-load.edges_ns[1:-1] // RESOLUTION_NS) * RESOLUTION_NS
    count = min(max(period_ns // SECOND_NS, _MIN_PHASES), _MAX_PHASES)
    phases_ns = np.arange(count) * (period_ns // count)
    if not rises.any():
        return int(phases_ns[count // 2])
    waits = np.array([np.average((phase - visible_ns) % period_ns / period_ns, weights=rises) for phase in phases_ns])
    return int(phases_ns[np.abs(waits - 0.5).round(6).argmin()])
