"""The moments behind `wait_causes`, in the form that a saved run keeps for the explorer."""

from typing import NamedTuple

import numpy as np
lazy import pandas as pd

from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import NEVER


class WaitChecks(NamedTuple):
    """The cause of a wait at each of some moments, in order of time.

    pod_row : the position in `frames.pods` of the pod, which stands for its job if the waits are those of jobs
    sampled : whether the moments are a sample of equal weights. If not, there is one at each change of the state.
    """

    pod_row: list[int]
    at_ns: list[int]
    cause: list[str]
    sampled: bool


def wait_checks(checked: pd.DataFrame, arrived_ns: Ints) -> WaitChecks:
    """Convert the result of `with_causes`. `arrived_ns` is int64[P], the arrival time of each pod of the state."""
    has_arrived = arrived_ns < NEVER
    # A job that waits for another may never get a pod.
    checked = checked[has_arrived[checked["pod"]]]
    pod_row = (np.cumsum(has_arrived) - 1)[checked["pod"]]
    sampled = bool(checked["sampled"].any())
    return WaitChecks(pod_row.tolist(), checked["at_ns"].tolist(), checked["cause"].tolist(), sampled)
