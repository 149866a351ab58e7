"""The score of a pod autoscaler on a load, and its lower bound. Released suites depend on both, so neither may change.

A replica serves one core of load. An autoscaler is charged its replica-hours, including those of starting replicas, and
PENALTY replica-hours for each core-hour of load that it leaves unserved. Its score is that charge divided by the bound.
"""

import math
from typing import Final

import numpy as np

from k8slab.domain.arrays import Floats

# Leaving 1 % of the load unserved costs as much as spare replicas for 20 % of the load.
PENALTY: Final = 20


def charged_hours(replica_hours: float, unserved_core_hours: float) -> float:
    """Return the replica-hours with the charge for unserved load."""
    return replica_hours + PENALTY * unserved_core_hours


def foresight_hours(cores: Floats, hours: Floats, startup_hours: float) -> float:
    """Return the fewest charged replica-hours of any autoscaler that knows the whole load in advance.

    The k-th serving replica serves the load between k - 1 and k cores, whatever the others do. So each replica is a
    separate choice between serving and not serving in each step, which dynamic programming solves. Replicas that serve
    from time 0 have no startup, as in a run. Later ones pay for theirs.

    cores : float64[steps]  the load in each step
    hours : float64[steps]  the length of each step

    >>> foresight_hours(np.array([1.0, 3.0]), np.array([1.0, 1.0]), startup_hours=0.25)
    4.5
    """
    below = np.arange(math.ceil(cores.max()))
    # For each replica, the least charge so far if it serves in the current step, and if it does not.
    serving = np.zeros(len(below))
    absent = np.zeros(len(below))
    for load, length in zip(cores.tolist(), hours.tolist(), strict=True):
        started = np.minimum(serving, absent + startup_hours)
        absent = np.minimum(serving, absent) + PENALTY * length * (load - below).clip(0, 1)
        serving = started + length
    return float(np.minimum(serving, absent).sum())
